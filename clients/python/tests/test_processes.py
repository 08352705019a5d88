# SPDX-License-Identifier: Apache-2.0
"""Errors, grids, arrays, transactions and snapshots can be copied, and passed to other processes with any start
method."""

import asyncio
import concurrent.futures
import copy
import inspect
import json
import multiprocessing
import os
import pickle
import select
import signal
import threading
import unittest
from unittest import mock

from support import VECTORS, stopped, without_direct_reads
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp

K = 1 << 16
SPANS = (mcomp.Span(4096, 8, mcomp.Outcome.UNKNOWN), mcomp.Span(0, 1, mcomp.Outcome.DONE))
EXTRA_FIELDS = {
    "CompareFailed": {"mismatches": [mcomp.Mismatch(1, b"found"), mcomp.Mismatch(2, None)]},
    "DataLoss": {"part": "block"},
    "StepRefused": {"step": 1, "reason": "present"},
}
START_METHODS = ("fork", "spawn", "forkserver")


def sample_errors():
    """Returns one instance of each error class."""
    kinds = [
        kind
        for _, kind in inspect.getmembers(mcomp, inspect.isclass)
        if issubclass(kind, mcomp.Error) and kind is not mcomp.ConfigError
    ]
    samples = [kind("what was wrong", node=1, spans=SPANS, **EXTRA_FIELDS.get(kind.__name__, {})) for kind in kinds]
    return [*samples, mcomp.ConfigError("mcomp.cfg", 3, "what was wrong")]


def fail(number):
    raise sample_errors()[number]


def use_handles(grid, array, transaction):
    """Uses the objects, in another process or as copies."""
    array[1] += 1
    return grid.read(0, 8), transaction.commit().adds, [int(one) for one in array]


def open_sockets():
    """Returns the sockets that this process has open."""
    found = set()
    for name in os.listdir("/proc/self/fd"):
        try:
            target = os.readlink(f"/proc/self/fd/{name}")
        except FileNotFoundError:
            continue
        if target.startswith("socket:"):
            found.add(target)
    return found


class Errors(unittest.TestCase):
    def assert_same_error(self, found, error):
        self.assertEqual(
            (type(found), str(found), repr(found), found.args, vars(found)),
            (type(error), str(error), repr(error), error.args, vars(error)),
        )

    def test_pickled_and_copied(self):
        self.assertGreater(len(sample_errors()), 12)
        for error in sample_errors():
            error.note = "added by the program"
            for protocol in range(pickle.HIGHEST_PROTOCOL + 1):
                self.assert_same_error(pickle.loads(pickle.dumps(error, protocol)), error)
            self.assert_same_error(copy.copy(error), error)
            self.assert_same_error(copy.deepcopy(error), error)

    def test_raised_in_another_process(self):
        for start in START_METHODS:
            with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(start)) as pool:
                for number, error in enumerate(sample_errors()):
                    found = pool.submit(fail, number).exception()
                    found.__dict__.pop("__notes__", None)
                    self.assert_same_error(found, error)


class Handles(unittest.TestCase):
    def setUp(self):
        self.enterContext(without_direct_reads())
        self.real = self.enterContext(real.Grid(nodes=2, segment_size="64KiB"))
        self.grid = self.enterContext(
            mcomp.Grid(self.real.config, timeout=PATIENCE_S, max_sessions=3, client_name="me")
        )
        self.handles = self.grid, self.grid.array(K - 8, 2, "i8").shared(), self.grid.transaction().add(8, 1)
        self.grid.write(0, b"together" + bytes(8))

    def test_in_another_process(self):
        for number, start in enumerate(START_METHODS, 1):
            with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(start)) as pool:
                self.assertEqual(
                    pool.submit(use_handles, *self.handles).result(), (b"together", [number - 1], [0, number])
                )

    def test_copied(self):
        for number, change in enumerate(
            (copy.copy, copy.deepcopy, lambda handle: pickle.loads(pickle.dumps(handle))), 1
        ):
            grid, array, transaction = map(change, self.handles)
            if change in (copy.copy, copy.deepcopy):  # these copy an array's elements, as in NumPy
                array = self.handles[1]
            self.assertEqual(use_handles(grid, array, transaction), (b"together", [number - 1], [0, number]))
            self.assertEqual(
                (grid.config.addresses, grid._options.timeout, grid._max_sessions),
                (self.grid.config.addresses, PATIENCE_S, 3),
            )
            transaction.add(16, 1)  # must not affect the original
            grid.close()
            self.assertEqual(self.grid.read(0, 8), b"together")
        self.assertEqual(len(self.handles[2].commit().adds), 1)

    def test_client_name_is_reported(self):
        found = {client["program"]: client for client in json.loads(self.real.mcomp("--json", "clients").stdout)}
        self.assertEqual(
            (found["me"]["library"], found["me"]["process_id"]), (f"python-mcomp/{mcomp.__version__}", os.getpid())
        )
        for argument, name in (
            ("/x/report.py", "report.py"),
            ("/x/tool/__main__.py", "tool"),
            ("-c", "python"),
            ("", "python"),
            ("x" * 99, "x" * 64),
        ):
            with mock.patch("sys.argv", [argument]), mcomp.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                grid.write(0, b"x")
                self.assertIn(
                    name, {client["program"] for client in json.loads(self.real.mcomp("--json", "clients").stdout)}
                )

    def test_asyncio_grid_is_copied(self):
        async def read(grid):
            async with grid:
                return await grid.read(0, 8)

        grid = mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S)
        for one in (pickle.loads(pickle.dumps(grid)), copy.copy(grid), copy.deepcopy(grid), grid):
            self.assertEqual(asyncio.run(read(one)), b"together")

    def run_in_child(self, work):
        """Runs work() in a forked child, and checks that it raises no exception."""
        child = os.fork()
        if child == 0:
            try:
                work()
                os._exit(0)
            except BaseException as error:  # pylint: disable=broad-exception-caught
                os.write(2, f"in the child: {error!r}\n".encode())
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(child, 0)[1], 0)

    def test_forked_child_shares_no_socket(self):
        self.grid.read(0, 2 * K)

        async def main():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                await asyncio.gather(grid.read(0, 2 * K), grid.fetch_add(K, 1))
                mine = open_sockets()
                servers = {conn.sock.fileno() for conn in grid._driver.engine.connections.values()}
                self.assertEqual(len(servers), 2)
                old = {os.readlink(f"/proc/self/fd/{fd}") for fd in servers}
                self.assertLessEqual(old, mine)

                def work():
                    assert not old & open_sockets(), "the child has its parent's sockets"
                    assert self.grid.read(0, 8) == b"together"

                    async def read():
                        assert await grid.read(0, 8) == b"together"
                        await grid.close()

                    asyncio.run(read())

                self.run_in_child(work)
                self.assertEqual(await grid.read(0, 8), b"together")  # the parent's loop still polls its sockets

        asyncio.run(main())

    def test_a_fork_in_a_signal_handler(self):
        """The child returns into the parent's call, and must not touch that call's state."""
        children, is_first = [], iter([True])

        def fork(*_):
            if next(is_first, False):
                children.append(os.fork())

        def disturb():
            # the call is waiting for its response
            wait_until(lambda: any(session.op is not None and session.engine.steady for session in self.grid._sessions))
            # a signal that comes just before the poll does not end it
            wait_until(lambda: children or os.kill(os.getpid(), signal.SIGUSR1))
            self.real.servers[0].kill(signal.SIGCONT)

        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, fork))
        self.grid.fetch_add(0, 0)
        with stopped(self.real.servers[0]):
            threading.Thread(target=disturb, daemon=True).start()
            code = 2
            try:
                self.grid.fetch_add(8, 1)
                code = 1
            except mcomp.Closed:
                code = int(self.grid.read(0, 8) != b"together")
            finally:
                if children == [0]:
                    os._exit(code)
        self.assertEqual((code, os.waitpid(children[0], 0)[1]), (1, 0))
        self.assertEqual(self.grid.fetch_add(8, 0), 1)

    def test_fork_during_a_fast_path_call(self):
        """Like the previous test, but the fork happens while the fast path waits."""
        for call in (
            lambda: self.grid.read(0, 8),
            lambda: self.grid.write(0, b"together"),
            lambda: self.grid.fetch_add(8, 0),
        ):
            call()
            session, parent = next(iter(self.grid._sessions)), os.getpid()

            def fork_and_wait(seconds, wait=session.wait):
                if os.getpid() == parent and not children:
                    children.append(os.fork())
                # the child's sockets are closed
                return wait(seconds) if os.getpid() == parent else [(0, select.POLLNVAL)]

            children, code = [], 2
            try:
                with mock.patch.object(session, "wait", fork_and_wait):
                    call()
                code = 1
            except mcomp.Closed:
                code = int(self.grid.read(0, 8) != b"together")
            finally:
                if children == [0]:
                    os._exit(code)
            self.assertEqual((code, os.waitpid(children[0], 0)[1]), (1, 0))

    def test_successive_event_loops(self):
        grid = mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S)
        for number in range(20):
            self.assertEqual(asyncio.run(grid.fetch_add(8, 1)), number)
        asyncio.run(grid.close())
        self.assertLessEqual(self.grid.status(0).sessions, 1)

    def test_snapshots(self):
        with mcomp.Snapshot(VECTORS / "snapshot" / "one_page.mcsnap") as snapshot:
            for other in (pickle.loads(pickle.dumps(snapshot)), copy.copy(snapshot), copy.deepcopy(snapshot)):
                with other:
                    self.assertEqual((other.header, other.read(0, 4096)), (snapshot.header, snapshot.read(0, 4096)))


if __name__ == "__main__":
    unittest.main()
