#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp serve: a snapshot file as a grid that can be read, by the command line and by a client that shares no code with it."""
import json
import os
import random
import shutil
import signal
import socket
import stat
import subprocess
import tempfile
import unittest

import numpy as np
from lib import case
from lib.grid import Grid, neighbours, program
from lib.python_client import mcomp
from lib.snapshots import directory, take
from lib.waiting import PATIENCE_S, wait_for_end
from lib.wire import Connection, request

K = 1 << 20
NODES = 3
BORDER = K - 3


class Serve(unittest.TestCase):
    """One snapshot for all tests: random bytes over the border of nodes 0 and 1, the rest zero."""

    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.mkdtemp(prefix="mcomp-test-")
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        cls.data = random.Random(11).randbytes(200000)
        cls.file = os.path.join(cls.folder, "past.mcsnap")
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            grid.mcomp("write", K - 100000, stdin=cls.data)
            answer = take(grid)
            assert answer["status"] == "OK", answer
            shutil.copy(os.path.join(directory(grid), answer["take_snapshot"]["file"]), cls.file)
        cls.image = bytes(K - 100000) + cls.data + bytes(NODES * K - (K - 100000) - len(cls.data))

    def setUp(self):
        self.ports = neighbours(NODES)
        for port in self.ports:
            self.addCleanup(port.close)
        self.listen = f"127.0.0.1:{self.ports[0].number}"
        self.config = os.path.join(self.folder, f"{self.id()}.cfg")

    def serve(self, *arguments, file=None, stdout=subprocess.PIPE):
        process = subprocess.Popen([program("mcomp"), "serve", file or self.file, "--listen", self.listen, *arguments], stdout=stdout,
                                   stderr=subprocess.PIPE, text=True)
        self.addCleanup(process.stdout.close)
        self.addCleanup(process.stderr.close)
        self.addCleanup(wait_for_end, process)
        self.addCleanup(process.kill)
        return process

    def served(self, file=None):
        """A process that is ready; self.config describes it."""
        process = self.serve("--write-config", self.config, file=file)
        self.assertIn(f"read-only: {NODES} nodes with 1 MiB each on {self.listen} to ", process.stdout.readline())
        return process

    def mcomp(self, *arguments):
        return subprocess.run([program("mcomp"), "-c", self.config, *map(str, arguments)], capture_output=True, timeout=PATIENCE_S, check=False)

    def connect(self, node=0):
        return Connection(self.ports[node].number, hello=node == 0)

    def test_in_a_folder_only_its_owner_can_connect(self):
        folder = tempfile.mkdtemp(prefix="mcomp-test-", dir="/tmp")
        self.addCleanup(shutil.rmtree, folder)
        self.listen = f"{folder}:7300"
        process = self.served()
        sockets = [f"{folder}/{7300 + node}" for node in range(NODES)]
        self.assertEqual([stat.S_IMODE(os.stat(path).st_mode) for path in sockets], [0o600] * NODES)
        self.assertEqual(self.mcomp("read", BORDER, 8).stdout, self.image[BORDER:BORDER + 8])
        self.end(process, signal.SIGKILL)  # which leaves its sockets behind
        self.assertEqual(len(os.listdir(folder)), NODES)
        process = self.served()
        self.assertEqual(self.mcomp("read", BORDER, 8).stdout, self.image[BORDER:BORDER + 8])
        self.end(process)
        self.assertEqual(os.listdir(folder), [])

    def is_refused(self, host, user):
        """Says Hello through a socket that belongs to `user`."""
        os.seteuid(user)
        try:
            connection = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
        finally:
            os.seteuid(0)
        with connection:
            connection.settimeout(PATIENCE_S)
            connection.connect((host, self.ports[0].number))
            connection.sendall(request("hello", 1, 0, protocol_version=1))
            return b"--public" in connection.recv(4096)

    @unittest.skipIf(os.geteuid() != 0, "needs root, to act as a second user")
    def test_other_users_need_the_option_public(self):
        hosts = [("127.0.0.1", "127.0.0.1")]
        if os.path.exists("/proc/net/if_inet6"):
            hosts += [("[::1]", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")]
        for listen, host in hosts:
            self.listen = f"{listen}:{self.ports[0].number}"
            for options in (), ("--public",):
                process = self.serve(*options)
                self.assertIn("read-only", process.stdout.readline())
                self.assertEqual([self.is_refused(host, user) for user in (0, 65534)], [False, not options], host)
                self.end(process)

    def end(self, process, number=signal.SIGTERM):
        process.send_signal(number)
        self.assertIsNotNone(wait_for_end(process))
        return process.stderr.read()

    def test_all_bytes_are_those_of_the_file(self):
        process = self.served()
        out = os.path.join(self.folder, "image")
        self.assertEqual(self.mcomp("save", 0, "all", out).returncode, 0)
        with open(out, "rb") as file:
            self.assertEqual(file.read(), self.image)
        self.assertEqual(self.mcomp("read", BORDER, 6, "--raw").stdout, self.image[BORDER:BORDER + 6])
        status = json.loads(self.mcomp("--json", "status").stdout)
        self.assertEqual([node["state"] for node in status], ["up"] * NODES)
        said = self.end(process)
        self.assertEqual(process.returncode, 0, said)
        self.assertRegex(said, r"served \d+ connections, \d+ requests \(0 refused\), ")

    def test_a_client_that_has_left_is_not_counted_as_refused(self):
        process = self.served()
        process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED)
        socket.create_connection(("127.0.0.1", self.ports[0].number)).close()
        process.send_signal(signal.SIGCONT)
        self.assertEqual(self.mcomp("read", 0, 8).returncode, 0)
        self.assertIn("(0 refused)", self.end(process))

    def test_nothing_can_be_changed(self):
        process = self.served()
        for arguments in (("write", BORDER, "--text", "abcdef"), ("add", 0, 1), ("cas", 0, 0, 1), ("txn", f"write {BORDER} 616263646566")):
            done = self.mcomp(*arguments)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertIn(b"this is a read-only snapshot of grid ", done.stderr)
            self.assertIn(b"nothing was changed", done.stderr)
        done = self.mcomp("snapshot", "restore", "--yes", self.file)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(b"this is a read-only snapshot", done.stderr)
        self.assertEqual(self.mcomp("read", BORDER, 6, "--raw").stdout, self.image[BORDER:BORDER + 6])
        self.end(process)

    def test_arrays_are_computed_by_the_client(self):
        """The first call of each grid does not know yet that its nodes are a snapshot."""
        self.served()
        expected = np.frombuffer(self.data, "u1").reshape(400, 500)
        for read in (lambda a: a.sum(axis=0), lambda a: np.asarray(a[:, 3:9]), lambda a: np.asarray(a[np.arange(0, 400, 7)])):
            with mcomp.Grid(self.config, timeout=PATIENCE_S) as grid:
                array = grid.array(K - 100000, expected.shape, "u1", views=True)
                for _ in range(2):
                    np.testing.assert_array_equal(read(array), read(expected))
                for key in np.s_[:, 3:9], np.arange(0, 400, 7):
                    self.assertRaises(mcomp.PermissionDenied, array.__setitem__, key, 1)
                self.assertRaises(mcomp.PermissionDenied, array.__ixor__, 1)

    def test_transactions_that_only_look(self):
        process = self.served()
        there = self.image[BORDER:BORDER + 6].hex()
        done = self.mcomp("txn", f"compare {BORDER} {there}, read {BORDER} 6, read {2 * K} 2")
        self.assertEqual((done.returncode, done.stderr), (0, b""))
        self.assertIn(b"00 00", done.stdout)
        done = self.mcomp("txn", f"compare {2 * K} 01, read {BORDER} 6")
        self.assertEqual(done.returncode, 3)
        self.assertIn(b"found 00; nothing was changed", done.stderr)
        self.end(process)

    def test_requests_that_are_refused(self):
        process = self.served()
        with self.connect(1) as connection:
            self.assertEqual(connection.call("read", **{"address": K, "length": 1})["status"], "FAILED_PRECONDITION", "no Hello yet")
            self.assertEqual(connection.call("hello", **{"protocol_version": 1, "nodes": 7})["status"], "FAILED_PRECONDITION")
            hello = connection.call("hello", **{"protocol_version": 1, "node_plus_one": 2})["hello"]
            self.assertEqual((hello["segment_size"], hello["nodes"], hello["node"]), (K, NODES, 1))
            answer = connection.call("read", **{"address": 5, "length": 1})
            self.assertEqual((answer["status"], answer["wrong_node"].get("node", 0)), ("WRONG_NODE", 0))
            answer = connection.call("multi", **{"reads": [{"address": K, "length": 1}, {"address": 2 * K - 1, "length": 2}]})
            self.assertEqual((answer["status"], answer["wrong_node"]["node"]), ("WRONG_NODE", 2))
            self.assertEqual(connection.call("read", **{"address": NODES * K, "length": 1})["status"], "OUT_OF_RANGE")
            self.assertEqual(connection.call("read", **{"address": K, "length": 1 << 40})["status"], "OUT_OF_RANGE")
            answer = connection.call("multi", **{"reads": [{"address": K, "length": 3}, {"address": K + 7, "length": 2}]})
            self.assertEqual(answer["multi"]["data"], [self.image[K:K + 3], self.image[K + 7:K + 9]])
            self.assertEqual(connection.call("multi", **{"reads": [{"address": K, "length": 0}] * 1025})["status"], "INVALID_ARGUMENT")
            self.assertEqual(connection.call("list_transactions")["status"], "OK")
            self.assertEqual(connection.call("reduce", operation=1, type=4, address=K, length=8)["status"], "UNIMPLEMENTED")
            self.assertEqual(connection.call("update", rows={"addresses": K.to_bytes(8, "little")})["status"], "PERMISSION_DENIED")
            for op in "create_region", "grow_region", "drop_region":
                self.assertEqual(connection.call(op)["status"], "PERMISSION_DENIED")
        said = self.end(process, signal.SIGINT)
        self.assertIn("(12 refused)", said)

    def test_damage_is_told_and_the_rest_is_served(self):
        damaged = os.path.join(self.folder, "damaged.mcsnap")
        with open(self.file, "rb") as file:
            content = bytearray(file.read())
        at = content.index(self.data[:64]) + 32
        content[at] ^= 1
        with open(damaged, "wb") as file:
            file.write(content)
        process = self.served(file=damaged)
        done = self.mcomp("read", K - 100000, 64, "--raw")
        self.assertEqual((done.returncode, done.stdout), (1, b""))
        self.assertIn(b"CRC-32C of its pages is", done.stderr)
        self.assertEqual(self.mcomp("read", 2 * K, 4, "--raw").stdout, bytes(4))
        self.end(process)

    def test_many_clients_at_once(self):
        process = self.served()
        clients = [subprocess.Popen([program("mcomp"), "-c", self.config, "read", str(K - 100000), str(len(self.data)), "--raw"],
                                    stdout=subprocess.PIPE) for _ in range(8)]
        for client in clients:
            self.assertEqual(client.communicate(timeout=PATIENCE_S)[0], self.data)
        self.end(process)

    def test_a_client_that_takes_nothing_holds_nobody_up(self):
        process = self.served()
        with self.connect(0) as greedy:
            for _ in range(64):
                greedy.send("read", address=0, length=K)
            self.assertEqual(self.mcomp("read", BORDER, 6, "--raw").stdout, self.image[BORDER:BORDER + 6])
        self.end(process)

    def test_what_is_wrong_is_told(self):
        first = self.served()
        cases = ((self.file, self.listen, 1, "the port is in use"), (self.file, "127.0.0.1:65534", 1, "3 nodes need as many ports"),
                 (self.file, "nonsense", 2, "has no port"), (self.config, self.listen, 1, "not a snapshot"), ("/nowhere", self.listen, 1, "No such file"))
        for file, listen, code, text in cases:
            done = subprocess.run([program("mcomp"), "serve", file, "--listen", listen], capture_output=True, text=True, timeout=PATIENCE_S, check=False)
            self.assertEqual((done.returncode, text in done.stderr), (code, True), done.stderr)
        self.end(first)

    def test_it_ends_with_its_reader(self):
        process = self.serve("--json")
        ready = json.loads(process.stdout.readline())
        self.assertEqual((ready["event"], ready["first"], ready["header"]["nodes"]), ("ready", self.listen, NODES))
        process.stdout.close()
        self.assertIsNotNone(wait_for_end(process))

    def test_the_configuration_on_standard_output(self):
        process = self.serve("--write-config", "-")
        text = "".join(process.stdout.readline() for _ in range(5 + NODES))
        self.assertIn(f'address = "{self.listen}"', text)
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(text)
        self.assertEqual(self.mcomp("config", "check").returncode, 0)
        self.assertEqual(self.mcomp("read", BORDER, 6, "--raw").stdout, self.image[BORDER:BORDER + 6])
        self.end(process)


class Structures(unittest.TestCase):
    """Dictionaries, queues and logs are as they were, whatever has become of them since."""

    LISTS = (("dict", "list", "carts"), ("dict", "status", "carts"), ("dict", "get", "carts", "page"), ("dict", "get", "carts", "user7"),
             ("jobs", "status", "mails"), ("jobs", "list", "mails"), ("log", "status", "orders"), ("log", "list", "orders"),
             ("log", "list", "--after", "35", "orders"))

    def lists(self, config):
        """What each command prints. The order of entries means nothing, and times until something ends pass."""
        found = {}
        for words in self.LISTS:
            done = subprocess.run([program("mcomp"), "--json", "-c", config, *words], capture_output=True, text=True, timeout=PATIENCE_S, check=False)
            self.assertEqual(done.returncode, 0, (words, done.stderr))
            lines = [json.loads(line) for line in done.stdout.splitlines()]
            for line in lines:
                for name in ("due_ms", "due_ms_str"):
                    line.pop(name, None)
            found[" ".join(words)] = sorted(lines, key=json.dumps)
        return found

    def test_keys_and_errors_of_jobs(self):
        part, long_value = {"address": 65536, "length": 1 << 20}, {"data": bytes(range(250)) * 40}

        def answers(node):
            pages = [node.call("job_scan", part=part, only_failed=True, limit=2)["job_scan"]]
            while pages[-1]["next"]:
                pages.append(node.call("job_scan", part=part, only_failed=True, limit=2, **{"from": pages[-1]["next"]})["job_scan"])
            self.assertEqual([len(page["jobs"]) for page in pages], [2, 2, 1])
            gets = [node.call("job_get", part=part, **job)["job_get"] for job in ({"key": b"3"}, {"key": b"7"}, {"key": b"x"}, {"number": 1}, {"number": 99})]
            return sorted((job for page in pages for job in page["jobs"]), key=lambda job: job["number"]), gets

        with Grid(nodes=1, segment_size="4MiB", snapd=True) as grid, Connection(grid.port(0)) as node:
            node.call("open_part", part=part, jobs={"attempts": 1})
            for number in range(10):
                node.call("execute_steps", items={"steps": [{"part": part, "job_put_unique": {"key": b"%d" % number, "value": long_value}}]})
            for number in range(5):
                job = node.call("execute_steps", items={"steps": [{"part": part, "job_take": {}}]})["transaction"]["steps"][0]["jobs"][0]
                node.call("execute_steps", items={"steps": [{"part": part, "job_retry": {"number": job["number"], "token": job["token"], "error": b"no"}}]})
            then = answers(node)
            self.assertEqual((then[1][0]["job"]["error"], take(grid)["status"]), (b"no", "OK"))
            port, = neighbours(1)
            self.addCleanup(port.close)
            with subprocess.Popen([program("mcomp"), "-c", grid.config, "serve", "newest", "-w", grid.path("past.cfg"), "--listen", f"127.0.0.1:{port.number}"],
                                  stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
                try:
                    self.assertIn("read-only", process.stdout.readline())
                    with Connection(port.number) as past:
                        self.assertEqual(answers(past), then)
                finally:
                    process.terminate()

    def test_half_created_dictionary_is_empty(self):
        with Grid(nodes=2, segment_size="8MiB", snapd=True) as grid, Connection(grid.port(0)) as first, Connection(grid.port(1)) as second:
            grid.mcomp("dict", "create", "visits", "--nodes", "all")
            grid.mcomp("region", "create", "jobs/mails", "1MiB")
            grid.mcomp("region", "create", "dict/bare", "1MiB", "--node", 0, "--align", "64KiB")  # It has no header yet.
            grid.mcomp("region", "create", "dict/lone", "1MiB", "--node", 0, "--align", "64KiB")  # It has no second part yet.
            lone = {"address": json.loads(grid.mcomp("--json", "region", "show", "dict/lone").stdout)["address"], "length": 1 << 20}
            self.assertEqual(first.call("open_part", part=lone, dict={"parts": 2})["status"], "OK")
            address = json.loads(grid.mcomp("--json", "region", "show", "dict-1/visits").stdout)["address"]
            self.assertEqual((first, second)[address >> 23].call("write", address=address, data=bytes(4096))["status"], "OK")
            grid.mcomp("snapshot", "now")
            past = grid.path("past.cfg")
            ports = neighbours(2)
            for port in ports:
                self.addCleanup(port.close)
            with subprocess.Popen(
                    [program("mcomp"), "-c", grid.config, "serve", "newest", "-w", past, "--listen", f"127.0.0.1:{ports[0].number}"],
                    stdout=subprocess.PIPE) as process:
                try:
                    self.assertIn(b"read-only", process.stdout.readline())
                    with mcomp.Grid(past, timeout=PATIENCE_S) as client:
                        for name in ("visits", "bare", "lone"):
                            self.assertEqual(subprocess.check_output([program("mcomp"), "-c", past, "dict", "list", name], timeout=PATIENCE_S), b"")
                            self.assertEqual((dict(client.dict(name)), client.dict(name).get("key")), ({}, None))
                        self.assertRaisesRegex(mcomp.NotFound, "still being created", client.jobs("mails").counts)
                finally:
                    process.terminate()

    def test_lists_are_those_of_then(self):
        with Grid(nodes=2, segment_size="32MiB", snapd=True) as grid, tempfile.TemporaryDirectory(prefix="mcomp-test-") as folder:
            grid.mcomp("dict", "load", "carts", "-", "--format", "tsv", stdin=b"".join(b"user%d\t%d apples\n" % (i, i) for i in range(9000)))
            grid.mcomp("dict", "put", "carts", "page", "long " * 20000)
            grid.mcomp("dict", "put", "carts", "expired", "x", "--expire", "1ms")
            for i in range(30):
                grid.mcomp("jobs", "put", "mails", f"mail {i}", *(("--delay", "24h") if i % 3 else ()))
            for i in range(40):
                grid.mcomp("log", "append", "orders", f"order {i}, " + "x" * 20000)
            then = self.lists(grid.config)
            self.assertEqual((len(then["dict list carts"]), len(then["jobs list mails"]), len(then["log list orders"])), (9001, 30, 40))
            self.assertEqual(take(grid)["status"], "OK")
            config = os.path.join(folder, "past.cfg")
            ports = neighbours(2)
            process = subprocess.Popen([program("mcomp"), "-c", grid.config, "serve", "newest", "-w", config, "--listen", f"127.0.0.1:{ports[0].number}"],
                                       stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            try:
                self.assertIn("read-only", process.stdout.readline())
                with open(config, encoding="utf-8") as file:
                    self.assertIn(f"{grid.name}-0000", file.readline())
                for words in (("dict", "remove", "carts", "user7"), ("jobs", "take", "mails"), ("log", "append", "orders", "later")):
                    grid.mcomp(*words)
                self.assertEqual(self.lists(config), then)
                done = subprocess.run([program("mcomp"), "-c", config, "dict", "put", "carts", "a", "b"], capture_output=True, text=True, check=False)
                self.assertIn("read-only snapshot", done.stderr)
                done = subprocess.run([program("mcomp"), "-c", config, "log", "list", "--follow", "--after", "40", "orders"], capture_output=True, text=True,
                                      check=False)
                self.assertIn("this is a snapshot, and its log has no entry after 40", done.stderr)
            finally:
                process.terminate()
                process.communicate()
                for port in ports:
                    port.close()

    def test_batches_limiters_and_prefixes_of_a_cleared_dictionary(self):
        with Grid(nodes=1, segment_size="4MiB", snapd=True) as grid, Connection(grid.port(0)) as live:
            part = {"address": 0, "length": K}
            part["id"] = live.call("open_part", part=part, dict={})["open_part"]["id"]
            allow = {"key": b"user:limiter", "count": 2, "limit": 3, "period_ms": 10 ** 9}
            keys = [b"user:%d" % number for number in range(40)] + [b"other"]
            live.call("dict_put_many", part=part, items=[{"key": key, "value": {"text": b"cleared"}} for key in keys])
            for step in ({"dict_clear": {}}, {"dict_allow": allow}, {"dict_put": {"key": keys[0], "value": {"text": b"long " * 2000}}},
                         {"dict_put": {"key": b"other", "value": {"integer": 1}}}):
                self.assertEqual(live.call("execute_steps", items={"steps": [{"part": part, **step}]})["transaction"]["outcome"], 1)

            def read(node):
                peek = node.call("dict_peek", part=part, allow=allow)["dict_peek"]
                return ([entry.get("value") for entry in node.call("dict_get_many", part=part, keys=keys)["dict_get_many"]["entries"]],
                        (peek["allowed"], peek["left"]), {entry["key"] for entry in node.call("dict_scan", part=part, prefix=b"user:")["dict_scan"]["entries"]})
            then = ([{"text": b"long " * 2000}] + [None] * 39 + [{"integer": 1}], (False, 1), {keys[0], b"user:limiter"})
            self.assertEqual(read(live), then)
            self.assertEqual(take(grid)["status"], "OK")
            live.call("execute_steps", items={"steps": [{"part": part, "dict_clear": {}}]})
            (port,) = neighbours(1)
            self.addCleanup(port.close)
            with subprocess.Popen([program("mcomp"), "-c", grid.config, "serve", "newest", "--listen", f"127.0.0.1:{port.number}"], stdout=subprocess.PIPE,
                                  stderr=subprocess.DEVNULL, text=True) as process:
                try:
                    self.assertIn("read-only", process.stdout.readline())
                    with Connection(port.number) as past:
                        self.assertEqual(read(past), then)
                        self.assertIn("read-only snapshot", past.call("dict_remove_many", part=part, keys=keys)["message"])
                finally:
                    process.terminate()


if __name__ == "__main__":
    case.main()
