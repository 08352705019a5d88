# SPDX-License-Identifier: Apache-2.0
"""The blocking client against real servers: every call, servers that are killed and stopped, threads, a fork."""
import array
import ctypes
import math
import os
import pickle
import signal
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from support import stopped, without_direct_reads
from lib import grid as real
from lib.stalls import Late, assert_answered, timing, with_short_timeout
from lib.waiting import PATIENCE_S, wait_until

import numpy as np

import mcomp
from mcomp._client.session import _Session

K = 1 << 16


class Grids(unittest.TestCase):
    """With three servers, and a client that is patient."""

    @classmethod
    def setUpClass(cls):
        cls.real = real.Grid(nodes=3, segment_size="64KiB", server='max_message = "16KiB"')
        cls.enterClassContext(cls.real)

    def setUp(self):
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))


class Calls(Grids):
    def test_write_and_read_across_nodes(self):
        data = os.urandom(2 * K)
        self.grid.write(K // 2, data)
        self.assertEqual(self.grid.read(K // 2, len(data)), data)
        self.assertEqual(self.real.mcomp("read", K - 5, 10).stdout, data[K // 2 - 5:][:10])

    def test_buffers_are_used_as_they_are(self):
        self.grid.write(0, memoryview(b"..hello..")[2:7])
        buffer = bytearray(b"-" * 9)
        self.grid.readinto(0, memoryview(buffer)[2:7])
        self.assertEqual(buffer, b"--hello--")
        self.assertRaises(TypeError, self.grid.readinto, 0, b"hello")
        self.assertRaises(TypeError, self.grid.write, 0, "hello")

    def test_nothing_is_allowed_up_to_the_end(self):
        self.assertEqual(self.grid.read(3 * K, 0), b"")
        self.grid.write(3 * K, b"")
        self.assertRaises(mcomp.OutOfRange, self.grid.read, 3 * K + 1, 0)

    def test_out_of_range_says_so_and_sends_nothing(self):
        for address, length in ((3 * K - 1, 2), (-1, 1), (0, -1), (1 << 64, 1)):
            with self.assertRaises(mcomp.OutOfRange):
                self.grid.read(address, length)
        with self.assertRaises(mcomp.OutOfRange) as caught:
            self.grid.write(3 * K - 1, b"ab")
        self.assertEqual(caught.exception.not_done, [(3 * K - 1, 2)])

    def test_numbers(self):
        self.grid.write(4093, bytes(8))
        self.assertEqual([self.grid.fetch_add(4093, delta) for delta in (5, -6, 1, 0)], [0, 5, 2 ** 64 - 1, 0])
        self.assertEqual(self.grid.compare_and_swap(4093, 0, -1), (True, 0))
        self.assertFalse(self.grid.compare_and_swap(4093, 0, 7))
        self.assertEqual(self.grid.compare_and_swap(4093, 0, 7).found, 2 ** 64 - 1)
        self.assertTrue(self.grid.compare_and_swap(4093, -1, 7))
        self.assertRaises(mcomp.InvalidArgument, self.grid.fetch_add, K - 7, 1)
        self.assertRaises(mcomp.InvalidArgument, self.grid.fetch_add, 0, 1 << 64)

    def test_integers_of_any_kind(self):
        class Number:
            def __index__(self):
                return 5
        five = Number()
        self.grid.write(five, b"hello")
        self.assertEqual((self.grid.read(five, five), self.grid.multi([(five, five)], [(five, b"j")])), (b"hello", [b"hello"]))
        self.grid.write(five, bytes(8))
        self.assertEqual([self.grid.fetch_add(five, five), self.grid.compare_and_swap(five, five, five).found, self.grid.read_atomic(five, five)[0]], [0, 5, 5])
        self.assertRaises(TypeError, self.grid.read, 5.0, 1)

    def test_multi_reads_before_it_writes(self):
        self.grid.write(K - 2, b"abcd")
        self.assertEqual(self.grid.multi([(K - 2, 4), (K, 1), (7, 0)], [(K - 1, b"XY")]), [b"abcd", b"c", b""])
        self.assertEqual(self.grid.read(K - 2, 4), b"aXYd")
        with self.assertRaisesRegex(mcomp.InvalidArgument, "overlap at 0x5"):
            self.grid.multi((), [(5, b"xx"), (0, b"abcdef")])

    def test_multi_of_more_than_a_request_holds(self):
        places = [(i * 16, os.urandom(9)) for i in range(4096)]
        self.grid.multi((), places)
        self.assertEqual(self.grid.multi([(address, len(data)) for address, data in places]), [data for _, data in places])
        long = os.urandom(50000)
        self.grid.multi((), [(K + 1, b"."), (K + 2, long), (K + 60000, b".")])
        self.assertEqual(self.grid.multi([(K + 1, 1), (K + 2, len(long)), (K + 2, 3)]), [b".", long, long[:3]])

    def test_status(self):
        status = self.grid.status(2)
        self.assertEqual((status.node, status.nodes, status.grid, status.segment_size), (2, 3, self.real.name, K))
        self.assertEqual(status.process_id, self.real.servers[2].pid)
        self.assertEqual(status.restore_state, mcomp.RestoreState.NONE)
        self.assertGreater(status.round_trip, 0)
        self.assertRaises(mcomp.OutOfRange, self.grid.status, 3)

    def test_bad_options(self):
        for options in ({"timeout": -1}, {"timeout": math.nan}, {"connect_timeout": 0}, {"max_sessions": 0}):
            self.assertRaises(ValueError, mcomp.Grid, self.real.config, **options)
        self.assertRaises(ValueError, self.grid.read, 0, 1, timeout=-1)
        self.assertRaises(FileNotFoundError, mcomp.Grid, "/no/such/file")
        self.assertRaises(IsADirectoryError, mcomp.Grid, "/")

    def test_all_errors_at_the_start_are_ours(self):
        for call, text in ((lambda: mcomp.Grid("/no/such/file"), "/no/such/file: No such file"), (lambda: mcomp.Grid("::1"), "::1"),
                           (lambda: mcomp.Grid("10.0.0.1:7100"), r"Grid\.connect\('10\.0\.0\.1:7100'\)"),
                           (lambda: mcomp.Grid.connect("localhost"), "HOST:PORT"),
                           (lambda: mcomp.Config("x y", 4096, ["a:1"]), "is no name"), (lambda: mcomp.Grid(self.real.config, timeout=-1), "timeout")):
            with self.assertRaisesRegex(mcomp.Error, text) as caught:
                call()
            self.assertEqual(str(pickle.loads(pickle.dumps(caught.exception))), str(caught.exception))

    def test_buffers_of_all_kinds(self):
        for given in (array.array("d", [1, 2]), np.array(["2026-02-03", "2026-02-04"], "M8[s]"), np.array("2026-02-03", "M8[D]"), np.float64(3),
                      np.ones((2, 3)), np.array([(1, 2.5)], [("a", "u1"), ("b", "f8")]), np.array([(1, "2026-02-03")], [("a", "u1"), ("b", "M8[s]")]),
                      np.zeros(0), b"", b"x"):
            self.grid.write(4096, given)
            self.assertEqual(self.grid.read(4096, len(bytes(given) if isinstance(given, bytes) else given.tobytes())),
                             given if isinstance(given, bytes) else given.tobytes())
            if isinstance(given, np.ndarray):
                back = np.zeros_like(given)
                self.grid.readinto(4096, back)
                self.assertTrue((back == given).all())
        for given in (np.ones((3, 4))[:, 1], np.zeros(4, "M8[s]")[::2], np.ones((2, 3)).T):
            self.assertRaises((TypeError, ValueError), self.grid.write, 4096, given)
            with self.assertRaisesRegex(TypeError, "read into a new array"):
                self.grid.readinto(4096, given)

    def test_references_to_objects_stay_out_of_the_grid(self):
        self.grid.write(4096, bytes(16))
        for given in (np.array(["a", "b"], "O"), np.array([("a", 1)], [("name", "O"), ("b", "i8")]), (ctypes.py_object * 2)("a", "b")):
            for call in (self.grid.write, self.grid.readinto):
                with self.assertRaisesRegex(TypeError, "references to Python objects"):
                    call(4096, given)
        self.assertEqual(self.grid.read(4096, 16), bytes(16))
        self.grid.write(4096, np.array([(1, 2)], [("O", "i8"), ("b", "i8")]))  # only a name

    def test_closed(self):
        self.grid.close()
        with self.assertRaises(mcomp.Closed) as caught:
            self.grid.write(0, b"x")
        self.assertEqual(caught.exception.not_done, [(0, 1)])
        self.grid.close()

    def test_another_configuration_writes_nothing(self):
        config = self.grid.config
        with mcomp.Grid(mcomp.Config(config.grid, 2 * K, config.addresses)) as other:
            with self.assertRaisesRegex(mcomp.FailedPrecondition, "65536.*131072|131072.*65536") as caught:
                other.write(0, b"x")
        self.assertEqual((caught.exception.node, caught.exception.not_done), (0, [(0, 1)]))


class Transactions(Grids):
    def test_all_or_nothing_on_two_nodes(self):
        a, b = 0, K + 8
        self.grid.write(a, (100).to_bytes(8, "little"))
        self.grid.write(b, bytes(8))
        move = self.grid.transaction().compare(a, 100).read(a, 1).add(a, -40).add(b, 40).write(2 * K, b"done")
        self.assertEqual(move.commit(), ([b"d"], [100, 0]))
        with self.assertRaises(mcomp.CompareFailed) as caught:
            move.commit()
        self.assertEqual(caught.exception.mismatches, ((0, (60).to_bytes(8, "little")),))
        self.assertEqual(caught.exception.unknown, [])
        self.assertEqual((self.grid.fetch_add(a, 0), self.grid.fetch_add(b, 0), self.grid.read(2 * K, 4)), (60, 40, b"done"))
        self.assertEqual(self.grid.prepared(0), [])

    def test_ranges_that_span_nodes(self):
        self.grid.write_atomic(K - 3, b"abcdef")
        self.assertEqual(self.grid.read_atomic(K - 3, 6), b"abcdef")
        self.assertEqual(self.grid.transaction().compare(K - 1, b"cd").read(K - 2, 4).commit().reads, [b"bcde"])
        with self.assertRaises(mcomp.CompareFailed) as caught:
            self.grid.transaction().compare(0, b"").compare(K - 1, b"cX").commit()
        self.assertEqual(caught.exception.mismatches, ((1, None),))

    def test_mcas(self):
        words = [0, K, 2 * K]
        for address in words:
            self.grid.write(address, bytes(8))
        self.assertTrue(self.grid.mcas([(address, 0, address + 1) for address in words]))
        self.assertFalse(self.grid.mcas([(0, 1, 5), (K, 0, 5)]))
        self.assertEqual([self.grid.fetch_add(address, 0) for address in words], [1, K + 1, 2 * K + 1])

    def test_waiting_for_compares(self):
        self.grid.write(4096, bytes(8))
        take = self.grid.transaction().compare(4096, 1).write(4096, 2).read(4096, 1)
        taken = []
        waiting = threading.Thread(target=lambda: taken.append(take.commit(wait=60)), daemon=True)
        waiting.start()
        self.grid.fetch_add(4096, 1)
        waiting.join()
        self.assertEqual(taken, [([b"\1"], [])])
        self.assertRaises(mcomp.CompareFailed, take.commit, wait=0.001)
        self.assertRaises((mcomp.TimedOut, mcomp.Conflict), take.commit, wait=60, timeout=0.05)  # the latter if the node's answer comes late
        self.assertRaises(mcomp.InvalidArgument, self.grid.transaction().compare(0, 1).add(K, 1).commit, wait=1)
        self.assertRaises(ValueError, take.commit, wait=-1)

    def test_threads_that_wait_hold_up_no_other_call(self):
        with mcomp.Grid(self.real.config, max_sessions=2, timeout=PATIENCE_S) as grid:
            grid.write(4096, bytes(64))
            lock = grid.find_lock("leader")

            def take(i):
                grid.transaction().compare(4096 + 8 * i, 1).write(4096 + 8 * i, 2).commit(wait=60)
            with ThreadPoolExecutor(9) as pool:
                waiting = [pool.submit(take, i) for i in range(8)] + [pool.submit(grid.watch_lock, lock, seen=grid.watch_lock(lock))]
                wait_until(lambda: len(grid._sessions) >= 9)
                for i in range(8):
                    self.assertEqual(grid.fetch_add(4096 + 8 * i, 1), 0)
                with grid.lock_at(lock):
                    for one in waiting:
                        one.result()
                wait_until(lambda: len(grid._sessions) <= 4)

    def test_what_can_never_be(self):
        made = self.grid.transaction()
        self.assertRaises(mcomp.OutOfRange, made.read, 3 * K, 1)
        self.assertRaises(mcomp.InvalidArgument, made.add, K - 1, 1)
        with self.assertRaisesRegex(mcomp.InvalidArgument, "overlap"):
            made.write(0, b"abc").add(2, 1).commit()
        with self.assertRaisesRegex(mcomp.InvalidArgument, "max_message"):
            self.grid.write_atomic(0, bytes(20000))
        with self.assertRaisesRegex(mcomp.InvalidArgument, "1025 ranges"):
            many = self.grid.transaction()
            for i in range(1025):
                many.read(i, 1)
            many.commit()
        self.assertEqual(self.grid.transaction().commit(), ([], []))


class Threads(Grids):
    def test_many_threads_count_right(self):
        self.grid.write(0, bytes(8))
        few = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, max_sessions=3))

        def work(number):
            for i in range(25):
                few.fetch_add(0, 1)
                few.write(K + 64 * number, bytes([number]) * 64)
                self.assertEqual(few.read(K + 64 * number, 64), bytes([number]) * 64)
        threads = [threading.Thread(target=work, args=(number,), daemon=True) for number in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(few.fetch_add(0, 0), 200)

    def test_a_forked_child_has_its_own_connections(self):
        self.grid.write(0, bytes(8))
        self.grid.fetch_add(0, 1)
        child = os.fork()
        if child == 0:
            try:
                self.grid.fetch_add(0, 10)
                os._exit(0)
            finally:
                os._exit(1)
        self.grid.fetch_add(0, 100)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.assertEqual(self.grid.fetch_add(0, 0), 111)


class Failures(unittest.TestCase):
    def setUp(self):
        self.enterContext(without_direct_reads())
        self.real = self.enterContext(real.Grid(nodes=2, segment_size="64KiB"))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))

    def test_a_killed_server_that_comes_back(self):
        self.grid.write(K, b"hello")
        self.grid.fetch_add(K + 8, 1)
        self.real.kill(1)

        def write(timeout):
            with self.assertRaises(mcomp.Error) as caught:
                self.grid.write(K - 1, b"ab", timeout=timeout)
            assert_answered(caught.exception)
            self.assertIsInstance(caught.exception, mcomp.Unavailable)
            with timing():
                self.assertIn("Connection refused", str(caught.exception))
                self.assertTrue(caught.exception.done, "node 0 has not answered")
            self.assertEqual((caught.exception.node, caught.exception.done, caught.exception.not_done), (1, [(K - 1, 1)], [(K, 1)]))
        with_short_timeout(self, write)
        found = []
        waiting = threading.Thread(target=lambda: found.extend([self.grid.read(K, 5), self.grid.fetch_add(K + 8, 1)]), daemon=True)
        waiting.start()
        self.real.restart(1)
        waiting.join()
        self.assertEqual(found, [b"hello", 1])

    def test_a_stopped_server_is_a_time_out_and_the_connection_lives(self):
        server = self.enterContext(real.Grid(segment_size="64KiB"))  # of one node: others connect to it, too, when they have new memory
        grid = self.enterContext(mcomp.Grid(server.config, timeout=PATIENCE_S))
        grid.write(0, bytes(8))
        accepted = grid.status(0).connections_accepted

        def time_out(timeout):
            with self.assertRaises(mcomp.TimedOut) as caught:
                grid.write(0, b"x", timeout=timeout)
            if "accepted no requests" in str(caught.exception):
                raise Late("the write was not sent")
            self.assertEqual(caught.exception.unknown, [(0, 1)])
            with self.assertRaises(TimeoutError) as caught:
                grid.read(0, 1, timeout=timeout)
            self.assertEqual((caught.exception.unknown, caught.exception.not_done), ([], [(0, 1)]))
            with self.assertRaises(mcomp.TimedOut) as caught:
                grid.fetch_add(8, 1, timeout=timeout)
        with stopped(server.servers[0]):
            with_short_timeout(self, time_out)
        self.assertEqual(grid.read(0, 1), b"x")
        self.assertEqual(grid.status(0).connections_accepted, accepted)

    def test_what_is_cut_off_in_the_middle_is_whole_or_not_there(self):
        """The caller has his buffer back, while the node still waits for the rest of a frame."""
        with real.Grid(segment_size="32MiB", server='max_message = "16MiB"') as server, \
                mcomp.Grid(server.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S) as grid:
            data = bytearray(b"a" * (16 << 20))
            grid.read(0, 1)
            with stopped(server.servers[0]):
                with self.assertRaises(mcomp.TimedOut) as caught:
                    grid.write(0, data, timeout=0.1)
                data[:] = bytes(len(data))
                self.assertRaises(mcomp.TimedOut, grid.read, 0, len(data), timeout=0.1)
            found = set(grid.read(0, len(data)))
            self.assertIn(found, [{ord("a")}, {0}] if caught.exception.unknown else [{0}])
            self.assertEqual(grid.status(0).connections_accepted, 1)

    def test_an_interrupted_call_leaves_the_grid_usable(self):
        class Interrupted(Exception):
            pass

        def interrupt(*_):
            if armed.is_set():
                armed.clear()
                raise Interrupted
        armed, wait = threading.Event(), _Session.wait

        def signal_and_wait(session, seconds):
            if armed.is_set() and threading.current_thread() is threading.main_thread():  # from another thread, it could come between two waits
                signal.raise_signal(signal.SIGUSR1)
            return wait(session, seconds)
        self.enterContext(mock.patch.object(_Session, "wait", signal_and_wait))
        server = self.enterContext(real.Grid(segment_size="64KiB"))  # a single node, which no other node connects to
        grid = self.enterContext(mcomp.Grid(server.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S))
        grid.write(0, b"hello")
        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, interrupt))
        accepted = grid.status(0).connections_accepted
        for call in (lambda: grid.read(0, 5), lambda: grid.multi([(0, 5), (8, 5)]), lambda: grid.fetch_add(8, 1)):
            with stopped(server.servers[0]):
                armed.set()
                self.assertRaises(Interrupted, call)
            self.assertEqual(grid.read(0, 5), b"hello")
        self.assertEqual(grid.status(0).connections_accepted, accepted)  # what was waited for was given up in order

    def test_more_threads_than_sessions_wait_for_each_other(self):
        with mcomp.Grid(self.real.config, max_sessions=1, timeout=PATIENCE_S) as few:
            few.read(0, 1)
            with stopped(self.real.servers[0]):
                reading = threading.Thread(target=few.read, args=(0, 1), daemon=True)
                reading.start()
                wait_until(lambda: not few._idle)
                with self.assertRaisesRegex(mcomp.TimedOut, "max_sessions") as caught:
                    few.write(K, b"x", timeout=0.01)
                self.assertEqual(caught.exception.not_done, [(K, 1)])
            few.write(K, b"x")
            reading.join()

    def test_close_ends_the_wait_for_a_session(self):
        few, errors = mcomp.Grid(self.real.config, max_sessions=1, timeout=PATIENCE_S), []

        def read():
            try:
                few.read(0, 1)
            except mcomp.Closed as error:
                errors.append(error)
        few.read(0, 1)
        with stopped(self.real.servers[0]):
            threads = [threading.Thread(target=read, daemon=True) for _ in range(3)]
            for thread in threads:
                thread.start()
            wait_until(lambda: len(few._waiting) == 2)
            few.close()
            wait_until(lambda: len(errors) == 2)
        for thread in threads:  # the first was under way, and ends
            thread.join()
        self.assertEqual((len(errors), few._idle), (2, []))

    def test_adds_are_done_once_while_the_server_is_killed(self):
        done = threading.Event()
        count = [0, 0]

        def work(number):
            while not done.is_set():
                self.grid.fetch_add(8 * number, 1)
                count[number] += 1
        threads = [threading.Thread(target=work, args=(number,), daemon=True) for number in range(2)]
        for thread in threads:
            thread.start()
        for _ in range(5):
            before = sum(count)
            wait_until(lambda: sum(count) > before + 20)
            self.real.kill(0)
            self.real.restart(0)
        done.set()
        for thread in threads:
            thread.join()
        self.assertEqual([self.grid.fetch_add(8 * number, 0) for number in range(2)], count)

    def test_no_write_fails_while_the_server_is_restarted_in_order(self):
        done, failures, count = threading.Event(), [], [0] * 8

        def work(number):
            while not done.is_set() and not failures:
                try:
                    self.grid.write(8 * number, bytes(8))
                    count[number] += 1
                except mcomp.Error as error:
                    failures.append(error)
        threads = [threading.Thread(target=work, args=(number,), daemon=True) for number in range(8)]
        for thread in threads:
            thread.start()
        for _ in range(4):
            before = sum(count)
            wait_until(lambda: sum(count) > before + 100 or failures)
            self.real.kill(0, signal.SIGTERM)
            self.real.restart(0)
        done.set()
        for thread in threads:
            thread.join()
        self.assertEqual(failures, [])


if __name__ == "__main__":
    unittest.main()
