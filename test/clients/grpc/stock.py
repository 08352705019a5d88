#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: stock.py [Python|Go|Java|Rust|Grpcurl]...

Stock gRPC clients, with generated code only, call every method: without TLS on `mcomp dev`, and with TLS on a test
grid. Also runs the examples of docs/use/grpc.md.

Each language has a driver, started as `driver ADDRESS [TLS-NAME CA CERT KEY]`. For each input line "METHOD REQUEST" it
calls that method of the generated stub. It prints "response MESSAGE" for each response, and then "status CODE OUTCOME
TEXT". Messages and the text are in hexadecimal."""

import contextlib
import json
import os
import pathlib
import random
import re
import subprocess
import tempfile
import unittest

import failover
import toolchains
from lib import case
from lib.certificates import Authority
from lib.gateway import SERVICE, Status, api
from lib.grid import Grid, program
from lib.python_client import mcomp
from lib.snapshots import assert_in_time, repeat_if_late
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S

HOUR_MS = 3600_000


class CallError(Exception):
    def __init__(self, code, outcome, text):
        super().__init__(code, outcome, text)
        self.code, self.outcome, self.text = code, outcome, text


def create_table(config):
    """gRPC only reads tables."""
    with mcomp.Grid(config, timeout=PATIENCE_S) as client:
        client.table("items", 2)[[1, -2]] = [[1, 0], [0.5, 2]]


class Driver:
    """Has the methods of the service, which take the fields of their requests."""

    def __init__(self, process):
        self.process = process
        self.succeeded = set()

    def __getattr__(self, method):
        def call(**fields):
            print(
                method,
                getattr(api, f"{method}Request")(**fields).SerializeToString().hex(),
                file=self.process.stdin,
                flush=True,
            )
            responses = []
            while (words := self.process.stdout.readline().rstrip("\n").split(" "))[0] == "response":
                responses.append(getattr(api, f"{method}Response").FromString(bytes.fromhex(words[1])))
            _, code, outcome, text = words
            if int(code):
                raise CallError(int(code), outcome, bytes.fromhex(text).decode())
            self.succeeded.add(method)
            return responses if method == "FetchSnapshot" else responses[0]

        return call


@contextlib.contextmanager
def dev_grid():
    """Runs `mcomp dev`, and yields the address of its first node."""
    for name in ("MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"):  # an earlier test's grid with TLS has set them
        os.environ.pop(name, None)
    with subprocess.Popen(
        [program("mcomp"), "dev", "--free-ports", "--size", "32MiB", "--no-web", "--json"],
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield re.search(r"127\.0\.0\.1:\d+", json.loads(process.stdout.readline())["url"])[0]
        finally:
            process.terminate()
            process.wait(PATIENCE_S)


def verify_snapshot(path):
    subprocess.run([program("mcomp"), "snapshot", "verify", path], stdout=subprocess.DEVNULL, check=True)


class EveryMethod:
    """The tests of each language, whose class adds build()."""

    def test_without_tls(self):
        command = self.build()["driver"]
        with dev_grid() as address:
            create_table(f"mcomp://{address}")
            self.call_every_method([*command, address])

    def test_with_tls(self):
        command = self.build()["driver"]
        with Grid(nodes=2, segment_size="32MiB", snapd=True, tls=True) as grid:
            files = grid.authorities[grid.name].certificate("admin-test")
            create_table(grid.config)
            self.call_every_method(
                [*command, f"127.0.0.1:{grid.port(1)}", f"{grid.name}.mcomp", files.ca, files.cert, files.key]
            )

    def call_every_method(self, command):
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            grid = Driver(process)
            for check in (
                self.check_bytes,
                self.check_dictionaries,
                self.check_jobs,
                self.check_failed_jobs,
                self.check_logs,
                self.check_tables,
                self.check_transactions,
                self.check_locks,
                self.check_snapshots,
                self.check_errors,
            ):
                check(grid)
        self.assertEqual(process.returncode, 0)
        self.assertEqual(grid.succeeded, set(SERVICE.methods_by_name))

    def check_bytes(self, grid):
        data = random.Random(1).randbytes(grid.GetGrid().max_transfer_bytes)
        grid.CreateResource(name="prices", size_bytes=len(data) + 8, region={})
        grid.Write(region="prices", offset=8, data=data)
        address = grid.DescribeResource(region="prices").region.address
        self.assertTrue(grid.Read(address=address, length=len(data)).data == bytes(8) + data[:-8])

    def check_dictionaries(self, grid):
        values = {
            "a\0b": {"data": b"\xff\0"},
            "gr\u00fc\u00df \U0001f600": {"text": "\u20ac"},
            "min": {"integer": -(2**63)},
            "real": {"real": 0.5},
            "json": {"json": '{"a":[1]}'},
        }
        for key, value in values.items():
            self.assertTrue(grid.Put(dictionary="d", key=key, value=value, if_version=0).stored)
        entry = grid.Get(dictionary="d", binary_key=b"a\0b").entry
        self.assertFalse(
            grid.Put(dictionary="d", key="a\0b", value={"text": "late"}, if_version=entry.version + 1).stored
        )
        found, token = {}, ""
        while True:
            page = grid.Scan(dictionary="d", page_token=token)
            found.update((entry.key, entry.value) for entry in page.entries)
            if not (token := page.next_page_token):
                break
        self.assertEqual(found, {key: api.Value(**value) for key, value in values.items()})
        self.assertEqual(grid.Increment(dictionary="d", key="max", integer=2**63 - 1).value.integer, 2**63 - 1)
        self.assertTrue(grid.SetTtl(dictionary="d", key="max", ttl_ms=HOUR_MS).HasField("entry"))
        self.assertGreater(grid.Get(dictionary="d", key="max").entry.ttl_ms, 0)
        self.assertEqual(grid.Delete(dictionary="d", key="real", return_previous=True).previous.real, 0.5)
        self.assertEqual(
            [grid.RateLimit(dictionary="d", key="ip", limit=1, period_ms=HOUR_MS).allowed for _ in range(2)],
            [True, False],
        )
        grid.Clear(dictionary="d")
        self.assertFalse(grid.Get(dictionary="d", key="min").HasField("entry"))
        self.assertTrue(grid.DropResource(dictionary="d").dropped)

    def check_jobs(self, grid):
        first = grid.PutJob(queue="q", value={"text": "ana"}, dedup_key="mail")
        self.assertEqual(
            grid.PutJob(queue="q", value={"text": "ana"}, dedup_key="mail"),
            api.PutJobResponse(id=first.id, duplicate=True),
        )
        job = grid.TakeJob(queue="q", lease_ms=HOUR_MS).job
        self.assertEqual((job.id, job.value.text, job.attempts), (first.id, "ana", 1))
        self.assertTrue(grid.RenewJob(job_token=job.job_token, lease_ms=HOUR_MS).renewed)
        self.assertEqual(grid.GetJob(queue="q", dedup_key="mail").job.state, api.JOB_STATE_LEASED)
        self.assertEqual([grid.FinishJob(job_token=job.job_token).finished for _ in range(2)], [True, False])
        self.assertTrue(
            grid.CancelJob(queue="q", id=grid.PutJob(queue="q", value={"integer": 1}, delay_ms=HOUR_MS).id).cancelled
        )
        self.assertFalse(grid.TakeJob(queue="q", wait_ms=10).HasField("job"))

    def check_failed_jobs(self, grid):
        def fail_job():
            self.assertTrue(
                grid.RetryJob(
                    job_token=grid.TakeJob(queue="once", lease_ms=HOUR_MS).job.job_token, error="no route"
                ).returned
            )

        grid.CreateResource(name="once", queue={"max_attempts": 1})
        grid.PutJob(queue="once", value={"integer": 1})
        fail_job()
        self.assertEqual([job.last_error for job in grid.ListJobs(queue="once", failed_only=True).jobs], ["no route"])
        self.assertEqual(grid.RetryFailedJobs(queue="once").retried_count, 1)
        fail_job()
        self.assertEqual(grid.DeleteFailedJobs(queue="once").deleted_count, 1)

    def check_logs(self, grid):
        self.assertEqual([grid.AppendLog(log="events", value={"text": text}).number for text in "ab"], [1, 2])
        self.assertEqual([entry.value.text for entry in grid.ReadLog(log="events", after=1).entries], ["b"])

    def check_tables(self, grid):
        self.assertEqual(grid.GetRows(table="items", ids=[-2, 3]).weights, [0.5, 2, 0, 0])
        self.assertEqual(grid.SearchRows(table="items", query=[0, 1], limit=1).ids, [-2])

    def check_transactions(self, grid):
        transfer = [
            {"increment": {"dictionary": "accounts", "key": key, "integer": delta}}
            for key, delta in (("ana", -5), ("bo", 5))
        ]
        responses = [
            grid.Transact(operations=transfer, idempotency_key={"dictionary": "requests", "key": "1"}) for _ in range(2)
        ]
        self.assertEqual(
            [(response.committed, response.duplicate) for response in responses], [(True, False), (True, True)]
        )
        results = grid.Batch(
            operations=[{"get": {"dictionary": "accounts", "key": key}} for key in ("ana", "bo")]
        ).results
        self.assertEqual([result.get.entry.value.integer for result in results], [-5, 5])

    def check_locks(self, grid):
        def hold_and_release(_scale):
            lock = grid.AcquireLock(lock="billing", holder="worker 7", wait_ms=10_000)
            holders = [holder.name for holder in grid.WatchLock(lock="billing").holders]
            if not lock.acquired:
                raise Late("the lock was not granted")
            renewed = grid.RenewLock(lock_token=lock.lock_token).renewed
            grid.ReleaseLock(lock_token=lock.lock_token)
            self.assertFalse(grid.RenewLock(lock_token=lock.lock_token).renewed)
            if not renewed or not holders:
                raise Late("the lease has expired")
            return holders

        self.assertEqual(repeat_if_stalled(self, 1, hold_and_release), ["worker 7"])

    def check_snapshots(self, grid):
        def call(method, **fields):
            """Repeats the call if a stall made a round or a snapshot process miss its time limit."""

            def attempt():
                try:
                    response = method(**fields)
                except CallError as error:
                    if error.code in (Status.UNAVAILABLE.value[0], Status.UNKNOWN.value[0]):
                        raise Late(error.text) from error
                    assert_in_time(error.text)
                    raise
                if getattr(response, "unreachable_nodes", None):
                    raise Late(f"unreachable nodes: {response.unreachable_nodes}")
                return response

            return repeat_if_late(attempt)

        label = f"label-{os.urandom(4).hex()}"
        labeled = call(grid.TakeLabeledSnapshot, label=label).snapshot.name
        self.assertEqual([one.name for one in call(grid.ListSnapshots).snapshots if label in one.labels], [labeled])
        self.assertEqual(grid.RestoreSnapshot(name=label, tables=[{"source": "items", "target": "live"}]).rows, [2])
        call(grid.DeleteLabel, label=label)
        name = call(grid.TakeSnapshot).snapshot.name
        self.assertIn(name, [snapshot.name for snapshot in call(grid.ListSnapshots).snapshots])
        with tempfile.NamedTemporaryFile() as file:
            file.writelines(response.data for response in call(grid.FetchSnapshot, name=name))
            file.flush()
            verify_snapshot(file.name)

    def check_errors(self, grid):
        for call, status, text in (
            (lambda: grid.Write(region="missing", data=b"x"), Status.NOT_FOUND, "missing"),
            (lambda: grid.Put(dictionary="d", key="k"), Status.INVALID_ARGUMENT, "value is required"),
        ):
            with self.assertRaises(CallError) as caught:
                call()
            self.assertEqual((caught.exception.code, caught.exception.outcome), (status.value[0], "not-applied"))
            self.assertIn(text, caught.exception.text)


class Python(EveryMethod, unittest.TestCase):
    build = staticmethod(toolchains.build_python)


class Go(EveryMethod, unittest.TestCase):
    build = staticmethod(toolchains.build_go)


class Java(EveryMethod, unittest.TestCase):
    build = staticmethod(toolchains.build_java)

    def test_example(self):
        command = self.build()["example"]
        with dev_grid() as address, tempfile.TemporaryDirectory() as directory:
            output = subprocess.run(
                [*command, address], cwd=directory, stdout=subprocess.PIPE, text=True, timeout=PATIENCE_S, check=True
            ).stdout
            self.assertEqual(output, "hello\nvisits: 1\n")
            verify_snapshot(f"{directory}/backup.mcsnap")

    def test_failover(self) -> None:
        failover.check_counter(self, self.build()["counter"], has_locks=True)

    def test_full_grid(self) -> None:
        failover.check_full_grid(self, self.build()["drain"])

    @case.only_in_full_runs
    def test_slow_takeover(self) -> None:
        failover.check_slow_takeover(self, self.build()["counter"])

    def test_certificate_must_be_of_the_grid(self) -> None:
        with Grid(nodes=1, tls=True) as grid, tempfile.TemporaryDirectory() as directory:
            files = grid.authorities[grid.name].certificate("admin-test")
            other_ca = Authority(directory, grid.name).ca
            for name, ca, cause in (("other", files.ca, "is not for other.mcomp"), (grid.name, other_ca, "PKIX")):
                command = [*self.build()["probe"], f"127.0.0.1:{grid.port(0)}", name, ca, files.cert, files.key]
                done = subprocess.run(command, stderr=subprocess.PIPE, text=True, timeout=PATIENCE_S, check=False)
                self.assertIn(cause, done.stderr)


class Rust(EveryMethod, unittest.TestCase):
    build = staticmethod(toolchains.build_rust)

    def test_example(self):
        command = self.build()["example"]
        with dev_grid() as address:
            output = subprocess.run(
                [*command, f"http://{address}"], stdout=subprocess.PIPE, text=True, timeout=PATIENCE_S, check=True
            ).stdout
        self.assertEqual(output, "job 1 finished: true\n")

    def test_failover(self) -> None:
        failover.check_counter(self, self.build()["counter"], has_locks=False)

    def test_full_grid(self) -> None:
        failover.check_full_grid(self, self.build()["drain"])

    @case.only_in_full_runs
    def test_stalled_handshake(self) -> None:
        failover.check_stalled_handshake(self.build()["counter"])


class Grpcurl(unittest.TestCase):
    def test_the_commands_of_the_manual(self):
        page = (toolchains.TOP / "docs/use/grpc.md").read_text(encoding="utf-8")
        steps = re.findall(r"^\$ (grpcurl -plaintext .*)\n((?:(?!\$ |```).*\n)*)", page, re.M)
        self.assertGreaterEqual(len(steps), 4)
        environment = {
            **os.environ,
            "PATH": f"{toolchains.find_grpcurl().parent}:{pathlib.Path(program('mcomp')).parent}:{os.environ['PATH']}",
        }
        with dev_grid() as address, tempfile.TemporaryDirectory() as directory:
            for command, expected in steps:
                done = subprocess.run(
                    ["bash", "-o", "pipefail", "-c", command.replace("127.0.0.1:7100", address)],
                    cwd=directory,
                    env=environment,
                    stdout=subprocess.PIPE,
                    text=True,
                    timeout=PATIENCE_S,
                    check=True,
                )
                self.assertEqual("".join(done.stdout.split()), "".join(expected.split()), command)
            verify_snapshot(f"{directory}/backup.mcsnap")


if __name__ == "__main__":
    case.main()
