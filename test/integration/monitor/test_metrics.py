#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""GET /metrics: the text that Prometheus reads, by its description, and what else may be asked on that port."""
import contextlib
import ctypes
import http.client
import json
import os
import pathlib
import re
import signal
import socket
import unittest
import urllib.error
import urllib.request

from lib import case, wire
from lib.grid import Grid, Port
from lib.metrics import CONDITIONAL_METRICS
from lib.snapshots import directory, take
from lib.waiting import PATIENCE_S, wait_until

PTRACE_SEIZE, PTRACE_INTERRUPT, PTRACE_DETACH, WALL = 0x4206, 0x4207, 17, 0x40000000
SAMPLE = re.compile(r'([a-z_]+)(?:\{((?:[a-z]+="[^"]*",?)*)\})? (\S+)')


DOCS = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "..", "docs")


def is_stopped(pid):
    with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
        return file.read().rpartition(")")[2].split()[0] == "T"


class Scraped(unittest.TestCase):
    snapd = False
    segment_size = "1MiB"

    def setUp(self):
        self.port = Port()
        self.addCleanup(self.port.close)
        self.grid = self.enterContext(Grid(nodes=1, segment_size=self.segment_size, arguments=(f"--metrics-port={self.port.number}",), snapd=self.snapd))

    def get(self, path, **options):
        request = urllib.request.Request(f"http://127.0.0.1:{self.port.number}{path}", **options)
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
            return answer.headers["Content-Type"], answer.read().decode()

    def samples(self):
        """{(name, labels): value}; each line is a comment or a sample, and each sample's family was declared before."""
        kind, text = self.get("/metrics")
        self.assertTrue(kind.startswith("text/plain; version=0.0.4"))
        found, types = {}, {}
        for line in text.splitlines():
            if line.startswith("#"):
                word, name, rest = line[2:].split(" ", 2)
                if word == "TYPE":
                    self.assertNotIn(name, types)
                    types[name] = rest
                continue
            name, labels, value = SAMPLE.fullmatch(line).groups()
            family = re.sub(r"_(bucket|sum|count)$", "", name)
            self.assertTrue(name in types or types.get(family) == "histogram", line)
            self.assertNotIn((name, labels), found)
            found[name, labels] = float(value)
        return found


def is_io_thread(task):
    try:
        return (task / "comm").read_text() == "io\n"
    except OSError:  # it has exited
        return False


class Metrics(Scraped):
    def test_counters_and_histograms(self):
        for _ in range(3):
            self.grid.mcomp("write", 100, stdin=b"12345678")
        # A duration includes sending the response, so the server records it after the client may have exited.
        wait_until(lambda: self.samples()["mcomp_operation_duration_seconds_count", 'operation="write"'] >= 3, what="the duration of the last write")
        found = self.samples()
        self.assertEqual(found["mcomp_operations_total", 'operation="write"'], 3)
        self.assertEqual(found["mcomp_operation_bytes_total", 'operation="write"'], 24)
        self.assertEqual(found["mcomp_segment_bytes", None], 1 << 20)
        wait_until(lambda: self.samples()["mcomp_preserved_bytes", None] == 1 << 19, what="memory for preserved pages: all that preserve_limit allows")
        version = self.grid.mcomp("--version").stdout.decode().split()[1]
        self.assertEqual([labels for name, labels in found if name == "mcomp_info"], [f'grid="{self.grid.name}",node="0",version="{version}"'])
        buckets = [(labels, value) for (name, labels), value in found.items() if name.endswith("_bucket") and 'operation="write"' in labels]
        self.assertEqual([value for _, value in buckets], sorted(value for _, value in buckets))
        self.assertEqual(buckets[-1], ('operation="write",le="+Inf"', 3))
        self.assertEqual(found["mcomp_operation_duration_seconds_count", 'operation="write"'], 3)
        self.assertTrue(0 < found["mcomp_operation_duration_seconds_sum", 'operation="write"'] < PATIENCE_S)

    def test_what_is_not_there_is_told(self):
        for path, options, code in (("/", {}, 404), ("/metrics/x", {}, 404), ("/metrics", {"data": b"x", "method": "POST"}, 405)):
            with self.assertRaises(urllib.error.HTTPError) as caught:
                self.get(path, **options)
            self.assertEqual(caught.exception.code, code)
            caught.exception.close()

    def test_each_method_has_its_answer(self):
        def ask(method, path="/metrics"):
            client = http.client.HTTPConnection("127.0.0.1", self.port.number, timeout=PATIENCE_S)
            self.addCleanup(client.close)
            client.request(method, path, body=b"x" if method in ("POST", "PUT", "PATCH") else None)
            answer = client.getresponse()
            return answer.status, answer.headers, answer.read()
        status, head, body = ask("HEAD")
        self.assertEqual((status, body), (200, b""))
        self.assertEqual(head["Content-Type"], ask("GET")[1]["Content-Type"])
        self.assertGreater(int(head["Content-Length"]), 0)
        for method in ("POST", "PUT", "PATCH", "DELETE", "TRACE", "BREW"):
            status, headers, body = ask(method)
            self.assertEqual((status, headers["Allow"]), (405, "GET, HEAD, OPTIONS"), method)
            self.assertTrue(body)
        for path in ("/metrics", "*"):
            self.assertEqual((ask("OPTIONS", path)[0], ask("OPTIONS", path)[1]["Allow"]), (204, "GET, HEAD, OPTIONS"))
        for method in ("GET", "HEAD", "POST", "OPTIONS"):
            self.assertEqual(ask(method, "/elsewhere")[0], 404)

    def test_a_server_that_stands_still_is_not_alive(self):
        self.assertEqual(self.get("/alive")[1], "alive\n")
        with contextlib.closing(socket.create_connection(("127.0.0.1", self.port.number))) as client:
            client.settimeout(0.2)
            server = self.grid.servers[0]
            self.addCleanup(server.kill, signal.SIGCONT)
            server.kill(signal.SIGSTOP)
            wait_until(lambda: is_stopped(server.pid), what="the server to stand still")
            client.sendall(b"GET /alive HTTP/1.0\r\n\r\n")
            self.assertRaises(TimeoutError, client.recv, 1)
            server.kill(signal.SIGCONT)
            client.settimeout(PATIENCE_S)
            self.assertIn(b" 200 OK", client.recv(100))

    def test_one_thread_that_hangs_is_told(self):
        """By the means of debuggers the I/O thread is stopped."""
        if os.environ.get("MCOMP_SANITIZE") == "thread":
            self.skipTest("the thread of ThreadSanitizer would be stopped, too")
        self.grid.kill(0, signal.SIGTERM)
        self.grid.environment = {"WATCHDOG_USEC": "200000"}
        self.grid.start(0)
        server = self.grid.servers[0]
        server.wait_notice("WATCHDOG=1")
        ptrace = ctypes.CDLL(None, use_errno=True).ptrace
        threads = wait_until(lambda: [int(task.name) for task in pathlib.Path(f"/proc/{server.pid}/task").iterdir() if is_io_thread(task)])
        for thread in threads:
            if ptrace(PTRACE_SEIZE, thread, None, None) or ptrace(PTRACE_INTERRUPT, thread, None, None):
                self.skipTest("other processes may not be traced here")
            self.addCleanup(ptrace, PTRACE_DETACH, thread, None, None)
            os.waitpid(thread, WALL)

        def refusal():
            try:
                self.get("/alive")
            except urllib.error.HTTPError as error:
                with error:
                    return error.code, error.read().decode()
        code, text = wait_until(refusal, what="a refusal")
        self.assertEqual(code, 503)
        self.assertRegex(text, r"I/O thread 0 has not responded for \d+ s")
        wait_until(lambda: "the service manager will stop this process" in server.log(), what="a line in the log")
        for thread in threads:
            self.assertEqual(ptrace(PTRACE_DETACH, thread, None, None), 0)
        wait_until(lambda: not refusal(), what="life")

    def test_signs_of_life_come_early(self):
        """After a freeze of most of the watchdog's time the next one must not be half of it away."""
        self.grid.kill(0, signal.SIGTERM)
        self.grid.environment = {"WATCHDOG_USEC": str(4 * PATIENCE_S * 10**6)}
        self.grid.start(0)
        self.grid.servers[0].wait_notice("WATCHDOG=1", PATIENCE_S)

    def test_a_taken_port_and_a_wrong_one_are_told(self):
        self.grid.kill(0)
        self.port.socket.listen()
        done = self.grid.run(f"--metrics-port={self.port.number}")
        self.assertEqual(done.returncode, 1)
        self.assertIn(f"port {self.port.number}", done.stderr)
        self.assertEqual(self.grid.run("--metrics-port=65536").returncode, 2)

    def test_the_memory_is_named(self):
        status = json.loads(self.grid.mcomp("status", "--json").stdout)[0]
        labels = [labels for name, labels in self.samples() if name == "mcomp_segment_id"]
        self.assertEqual(len(labels), 1)
        self.assertEqual(int(re.fullmatch('id="([0-9a-f]{16})"', labels[0])[1], 16), int(status["segment_id"]))
        self.assertFalse([name for name, _ in self.samples() if "snapshot" in name])  # the node has no snapshot process


class Snapshots(Scraped):
    snapd = True

    def value(self, name):
        """Waits for a scrape in which the snapshot process responded in time, and returns the metric's value or None."""
        found = wait_until(lambda: (now := self.samples())["mcomp_snapshot_process_up", None] and now, what="a response of the snapshot process")
        return found.get((f"mcomp_snapshot_{name}", None))

    def test_the_last_snapshot(self):
        self.assertEqual((self.value("process_up"), self.value("leads"), self.value("rounds_total")), (1, 1, 0))
        self.assertIsNone(self.value("last_timestamp_seconds"))
        answer = take(self.grid)
        self.assertEqual(answer["status"], "OK", answer["message"])
        header, path = answer["take_snapshot"]["header"], os.path.join(directory(self.grid), answer["take_snapshot"]["file"])
        wait_until(lambda: self.value("last_bytes") == os.path.getsize(path), what="its metrics")
        self.assertAlmostEqual(self.value("last_timestamp_seconds"), header["cut_utc_ns"] / 1e9, places=3)
        self.assertAlmostEqual(self.value("last_duration_seconds"), header["duration_ns"] / 1e9, places=6)
        self.assertAlmostEqual(self.value("last_pause_seconds"), header["longest_pause_ns"] / 1e9, places=6)
        self.assertEqual(self.value("rounds_total"), 1)
        # What is known of the last one outlives the process, and so does the server's way to it.
        self.grid.kill_snapd(0)
        wait_until(lambda: self.samples()["mcomp_snapshot_process_up", None] == 0, what="the end of the process")
        self.grid.start_snapd(0)
        wait_until(lambda: self.value("last_bytes") == os.path.getsize(path), what="its metrics from a new process")
        self.assertEqual(self.value("rounds_total"), 0)

    def test_a_snapshot_process_that_hangs_does_not_make_the_server_look_hung(self):
        snapd = self.grid.snapds[0]
        self.addCleanup(snapd.kill, signal.SIGCONT)
        snapd.kill(signal.SIGSTOP)
        wait_until(lambda: is_stopped(snapd.pid), what="the snapshot process to stand still")

        def is_overtaken():
            with socket.create_connection(("127.0.0.1", self.port.number)) as scrape:
                scrape.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
                for _ in range(2):  # the first may have come to its turn together with the scrape
                    self.assertEqual(self.get("/alive")[1], "alive\n")
                scrape.setblocking(False)
                try:
                    return not scrape.recv(1)
                except BlockingIOError:
                    return True
        wait_until(is_overtaken, what="a sign of life while the snapshot process is waited for")

    def test_all_that_pages_and_rules_name_is_there(self):
        self.grid.mcomp("write", 100, stdin=b"x")
        self.assertEqual(take(self.grid)["status"], "OK")

        def complete_names():
            found = self.samples()
            return found["mcomp_snapshot_process_up", None] and found.get(("mcomp_snapshot_last_bytes", None)) and {name for name, _ in found}
        there = wait_until(complete_names, what="metrics of a snapshot")
        there |= {name.removesuffix("_bucket") for name in there}
        for path in ("prometheus/alerts.yaml", "grafana/mcomp.json", "reference/metrics.md"):
            with open(os.path.join(DOCS, path), encoding="utf-8") as file:
                named = set(re.findall(r"\bmcomp_[a-z_]+[a-z]", file.read()))
            self.assertGreater(len(named), 10, path)
            self.assertEqual(named - there - CONDITIONAL_METRICS, set(), path)


class AddedNode(unittest.TestCase):
    def test_it_takes_the_next_port_on_a_shared_host(self) -> None:
        ports = [Port(), Port(), Port()]
        for port in ports:
            self.addCleanup(port.close)
        first, _, spare = sorted(port.number for port in ports)
        settings = f"metrics_port = {first}  second_metrics_port = {spare - 1}"
        with Grid(nodes=1, tls=False, server=settings) as grid:
            grid.add_node(server=settings)
            with urllib.request.urlopen(f"http://127.0.0.1:{spare}/metrics", timeout=PATIENCE_S) as response:
                self.assertIn(b'node="1",process="home"', response.read())


class Structures(Scraped):
    """Dictionaries, caches, queues and logs."""
    segment_size = "5MiB"

    def open(self, connection, name, at, **options):
        self.grid.mcomp("region", "create", name, "1MiB", "--at", at)
        part = {"address": at, "length": 1 << 20}
        return part | {"id": connection.call("open_part", part=part, **options)["open_part"]["id"]}

    def step(self, connection, part, **step):
        return connection.call("execute_steps", items={"steps": [{"part": part, **step}]})["transaction"]

    def expect(self, **expected):
        """Wait until there are these figures: METRIC__MIB__LABEL, where MIB is the address."""
        wanted = {tuple(name.split("__")): value for name, value in expected.items()}

        def is_there():
            found = {}
            for (name, labels), value in self.samples().items():
                if name.startswith(("mcomp_structure_", "mcomp_queue_jobs", "mcomp_region_info")):
                    address, label = re.fullmatch('address="0x([0-9a-f]+)",[a-z]+="(.*)"', labels).groups()
                    found[name.removeprefix("mcomp_"), str(int(address, 16) >> 20), label] = value
            return all(found.get(key) == value for key, value in wanted.items())
        wait_until(is_there, what=f"{expected}")

    def test_what_has_expired_or_failed_meanwhile(self):
        with wire.Connection(self.grid.port(0)) as connection:
            plain = self.open(connection, "dict/plain", 0, dict={})
            queue = self.open(connection, "jobs/mails", 2 << 20, jobs={"attempts": 1})
            for expire_ms in 0, 1:
                self.step(connection, plain, dict_put={"key": b"%d" % expire_ms, "value": {"data": b"x"}, "expire_ms": expire_ms})
            self.step(connection, queue, job_put={"value": {"data": b"x"}})
            self.step(connection, queue, job_take={"lease_ms": 1000})
        self.expect(structure_entries__0__dictionary=1, structure_used_bytes__0__dictionary=32, queue_jobs__2__waiting=0, queue_jobs__2__failed=1)

    def test_what_they_have(self):
        with wire.Connection(self.grid.port(0)) as connection:
            plain = self.open(connection, "dict/plain", 0, dict={})
            cache = self.open(connection, "dict/pages", 1 << 20, dict={"cache": True})
            queue = self.open(connection, "jobs/mails", 2 << 20, jobs={"attempts": 1})
            log = self.open(connection, "log/orders", 3 << 20, log={})
            self.expect(structure_entries__0__dictionary=0, structure_entries__1__cache=0, queue_jobs__2__failed=0, structure_entries__3__log=0)
            for _ in range(20):
                self.step(connection, log, log_append={"value": {"data": bytes(50000)}})
            refused = stored = 0
            while not refused:
                refused = self.step(connection, plain, dict_put={"key": b"%d" % stored, "value": {"data": bytes(1000)}})["refusal"]
                stored += not refused
            for number in range(2000):
                self.step(connection, cache, dict_put={"key": b"%d" % number, "value": {"data": bytes(1000)}})
            for _ in range(3):
                self.step(connection, queue, job_put={"value": {"data": b"x"}})
            jobs = [self.step(connection, queue, job_take={})["steps"][0]["jobs"][0] for _ in range(2)]
            self.step(connection, queue, job_retry={"number": jobs[0]["number"], "token": jobs[0]["token"]})
            kept = connection.call("open_part", part=cache, count=True)["open_part"]["dict"]["entries"]
        counts = {"structure_entries__0__dictionary": stored, "structure_entries__1__cache": kept, "structure_dropped_total__1__cache": 2000 - kept,
                  "structure_entries__2__queue": 3, "structure_entries__3__log": 15, "structure_dropped_total__3__log": 5,
                   "queue_jobs__2__waiting": 1, "queue_jobs__2__taken": 1, "queue_jobs__2__failed": 1}
        self.expect(structure_refused_total__0__dictionary=1, structure_refused_total__1__cache=0, structure_damaged__0__dictionary=0, **counts)
        names = {labels for name, labels in self.samples() if name == "mcomp_region_info"}
        self.assertEqual(names, {'address="0x00000000",name="dict/plain"', 'address="0x00100000",name="dict/pages"', 'address="0x00200000",name="jobs/mails"',
                                 'address="0x00300000",name="log/orders"'})
        self.grid.kill(0)
        self.grid.restart(0)
        self.expect(**counts)  # though no program has used them since
        self.grid.mcomp("write", "--force", "dict/plain+65536", "--hex", "ff" * 64)
        self.grid.mcomp("write", "--force", "dict/pages", "--hex", "00" * 64)
        self.expect(structure_damaged__0__dictionary=1, structure_entries__1__cache=None)


if __name__ == "__main__":
    case.main()
