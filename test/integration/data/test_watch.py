#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""MapQuery and Watch on the wire: who was written to, and who is told of it."""
import itertools
import select
import signal
import threading
import time
import unittest

from lib import case
from lib.grid import Grid
from lib.snapshots import take
from lib.stalls import Late, repeat_if_stalled
from lib.txn import Session, said, write
from lib.wire import Closed, Connection

K = 1 << 20
PAGE = 4096


def watch(connection, address, length, seen=(), wait_ms=60000):
    answer = connection.call("watch", address=address, length=length, seen=seen, wait_ms=wait_ms)
    return answer["watch"]["pages"] if answer["status"] == "OK" else answer["status"]


class Map(unittest.TestCase):
    def test_writes_are_counted_in_their_cells(self):
        with Grid(nodes=2) as grid, Connection(grid.port(1)) as node:
            before = int(time.time())
            node.call("write", address=K + 10, data=b"x" * 100)
            node.call("write", address=K + PAGE - 1, data=b"xx")
            node.call("fetch_add", address=K + 8 * PAGE, delta=1)
            found = node.call("map", address=K, length=K, cell_bytes=2 * PAGE)["map"]
            self.assertEqual(found["writes"], [3, 0, 0, 0, 1] + [0] * 123)
            self.assertEqual(found["pages_written"], [2, 0, 0, 0, 1] + [0] * 123)
            self.assertEqual(found["pages_changed"], found["pages_written"])
            self.assertEqual([bool(at) for at in found["last_write_s"]], [bool(count) for count in found["writes"]])
            self.assertGreaterEqual(found["last_write_s"][0], before - 2)
            self.assertLessEqual(found["last_write_s"][0], found["now_s"] + 2)
            odd = node.call("map", address=K + PAGE, length=8 * PAGE, cell_bytes=3 * PAGE)["map"]
            self.assertEqual(odd["writes"], [1, 0, 1])
            grid.kill(1)
            grid.start(1)
            with Connection(grid.port(1)) as again:
                self.assertEqual(again.call("map", address=K, length=K, cell_bytes=K)["map"]["writes"], [4])

    def test_what_has_changed_since_a_snapshot(self):
        with Grid(nodes=1, snapd=True) as grid, Connection(grid.port(0)) as node:
            node.call("write", address=PAGE, data=b"before")
            answer = take(grid)
            self.assertEqual(answer["status"], "OK", answer["message"])
            since = int(answer["take_snapshot"]["file"].split("-")[-2], 16)
            node.call("write", address=5 * PAGE, data=b"since")
            found = node.call("map", address=0, length=8 * PAGE, cell_bytes=PAGE, since_round=since)["map"]
            self.assertEqual(found["pages_written"], [0, 1, 0, 0, 0, 1, 0, 0])
            self.assertEqual(found["pages_changed"], [0, 0, 0, 0, 0, 1, 0, 0])

    def test_bad_queries_are_refused(self):
        with Grid(nodes=2) as grid, Connection(grid.port(0)) as node:
            for status, address, length, cell in (("INVALID_ARGUMENT", 1, PAGE, PAGE), ("INVALID_ARGUMENT", 0, 0, PAGE), ("INVALID_ARGUMENT", 0, PAGE, 0),
                                                  ("INVALID_ARGUMENT", 0, PAGE, 100), ("WRONG_NODE", K, PAGE, PAGE), ("WRONG_NODE", 0, 2 * K, K),
                                                  ("OUT_OF_RANGE", 2 * K, PAGE, PAGE), ("INVALID_ARGUMENT", 0, (1 << 64) - PAGE, PAGE)):
                answer = node.call("map", address=address, length=length, cell_bytes=cell)
                self.assertEqual((answer["status"], bool(answer["message"])), (status, True), (address, length, cell))


class Watch(unittest.TestCase):
    def test_a_change_is_told_with_its_bytes_and_the_number_of_writes(self):
        with Grid(nodes=1) as grid, Connection(grid.port(0)) as node, Connection(grid.port(0)) as writer:
            first = watch(node, PAGE - 4, 8)
            self.assertEqual([(page["index"], page["version"], page["data"]) for page in first], [(0, 1, bytes(4)), (1, 1, bytes(4))])
            number = node.send("watch", address=PAGE - 4, length=8, seen=[1, 1], wait_ms=60000)
            writer.call("write", address=0, data=b"elsewhere, in a page of the range")
            changed = node.receive()
            self.assertEqual((changed["id"], changed["status"]), (number, "OK"))
            self.assertEqual([(page["index"], page["version"], page["data"]) for page in changed["watch"]["pages"]], [(0, 2, bytes(4))])
            for i in range(5):
                writer.call("write", address=PAGE - 1, data=bytes([i + 1] * 2))
            seen = [2, 1]
            while seen != [7, 6]:  # they may be seen in parts
                for page in watch(node, PAGE - 4, 8, seen):
                    seen[page["index"]] = page["version"]
                    data = page["data"]
                    self.assertEqual(data, bytes(3) + data[3:] if page["index"] == 0 else data[:1] + bytes(3))

    def test_versions_of_other_memory_are_not_believed(self):
        with Grid(nodes=1) as grid, Connection(grid.port(0)) as node:
            own = node.hello["segment_id"]
            self.assertEqual(node.call("watch", address=0, length=1, seen=[1], segment_id=own)["watch"], {"pages": [], "segment_id": own})
            again = node.call("watch", address=0, length=1, seen=[1], segment_id=own ^ 1)["watch"]
            self.assertEqual([page["version"] for page in again["pages"]], [1])

    def test_without_a_change_it_ends_with_its_time(self):
        with Grid(nodes=1) as grid, Connection(grid.port(0)) as node:
            self.assertEqual(watch(node, 0, 4, [1], 50), [])
            self.assertEqual(watch(node, 0, 4, [1], 0), [])

    def test_all_changes_arrive_however_busy_others_are(self):
        pages = 300
        with Grid(nodes=1, segment_size="2MiB") as grid, Connection(grid.port(0)) as node, Connection(grid.port(0)) as writer:
            copy, seen, stop = bytearray(pages * PAGE), [0] * pages, threading.Event()

            def write():
                turn = 0
                while not stop.is_set():
                    turn += 1
                    for page in range(20):  # more than an answer holds
                        writer.send("write", address=page * PAGE, data=turn.to_bytes(8, "little"))
                    for page in range(20):
                        writer.receive()
            thread = threading.Thread(target=write)
            thread.start()
            try:
                last = (pages - 1) * PAGE + 17
                with Connection(grid.port(0)) as other:
                    other.call("write", address=last, data=b"rare")
                while copy[last:last + 4] != b"rare":
                    for page in watch(node, 0, pages * PAGE, seen):
                        seen[page["index"]] = page["version"]
                        copy[page["index"] * PAGE:(page["index"] + 1) * PAGE] = page["data"]
            finally:
                stop.set()
                thread.join()
            while changed := watch(node, 0, pages * PAGE, seen, 100):
                for page in changed:
                    seen[page["index"]] = page["version"]
                    copy[page["index"] * PAGE:(page["index"] + 1) * PAGE] = page["data"]
            self.assertEqual(bytes(copy), node.call("read", address=0, length=pages * PAGE)["read"]["data"])

    def test_pages_that_change_all_the_time_do_not_hide_others(self):
        busy, pages, turns = 20, 300, 100  # an answer has 16 pages at most
        with Grid(nodes=1, segment_size="2MiB") as grid, Connection(grid.port(0)) as node:
            seen = [0] * pages
            while 0 in seen:
                for page in watch(node, 0, pages * PAGE, seen):
                    seen[page["index"]] = page["version"]
            node.call("write", address=(pages - 1) * PAGE, data=b"rare")
            for _ in range(turns):
                for page in range(busy):
                    node.call("write", address=page * PAGE, data=b"busy")
                changed = watch(node, 0, pages * PAGE, seen)
                for page in changed:
                    seen[page["index"]] = page["version"]
                if pages - 1 in [page["index"] for page in changed]:
                    return
            self.fail(f"page {pages - 1} was never told of in {turns} answers")

    def test_what_waits_is_answered_when_the_server_ends(self):
        with Grid(nodes=1) as grid, Connection(grid.port(0)) as node:
            number = node.send("watch", address=0, length=1, seen=[1], wait_ms=60000)
            node.call("read", address=0, length=1)
            grid.kill(0, signal.SIGTERM)
            answer = node.receive()
            self.assertEqual((answer["id"], answer["status"], answer["watch"]["pages"]), (number, "OK", []))
            with self.assertRaises(Closed):
                node.receive()

    def lives_on_after(self, grid, wait):
        """Is a connection still good right after it has waited for longer than idle_timeout?"""
        def attempt(_scale):
            with Connection(grid.port(0)) as node:
                try:
                    wait(node)
                    return node.call("read", address=0, length=1)["status"] == "OK"
                except (Closed, ConnectionError) as error:
                    raise Late("the connection was closed as idle") from error
        return repeat_if_stalled(self, 0.25, attempt)

    def test_a_connection_that_waits_for_an_answer_is_not_idle(self):
        with Grid(nodes=1, server='idle_timeout = "500ms"') as grid:
            self.assertTrue(self.lives_on_after(grid, lambda node: self.assertEqual(watch(node, 0, 4, [1], 3000), [])))

    def test_a_connection_that_waits_for_a_transaction_is_not_idle(self):
        with Grid(nodes=2, server='idle_timeout = "500ms"') as grid:
            places = itertools.count(0, PAGE)

            def wait(node):
                """For a transaction that node 1, which has part in it, says nothing of until it is told to go on."""
                place = next(places)
                with Connection(grid.port(0)) as locker, Connection(grid.port(1)) as other:
                    here, there = Session(locker), Session(other)
                    both = [(0, here.id(1)), (1, there.id(1))]
                    grid.servers[1].kill(signal.SIGSTOP)
                    try:
                        self.assertEqual(said(here.prepare(1, both, writes=[write(place, b"locked")])), "PREPARED")
                        number = node.send("read", address=place, length=1)
                        if select.select([node.socket], [], [], 3)[0]:
                            self.fail(node.receive())  # or Closed, since the transaction took longer than idle_timeout
                    finally:
                        grid.servers[1].kill(signal.SIGCONT)
                    self.assertEqual(node.receive()["id"], number)
            self.assertTrue(self.lives_on_after(grid, wait))

    def test_limits_hold_and_end_with_the_connection(self):
        with Grid(nodes=1, segment_size="8MiB") as grid, Connection(grid.port(0)) as node:
            self.assertEqual(watch(node, 0, 1025 * PAGE), "INVALID_ARGUMENT")
            self.assertEqual(watch(node, PAGE - 1, 1024 * PAGE), "INVALID_ARGUMENT")
            self.assertEqual(watch(node, 0, 0), "INVALID_ARGUMENT")
            self.assertEqual(watch(node, 0, PAGE, [1, 1]), "INVALID_ARGUMENT")
            self.assertEqual(watch(node, 0, PAGE, [1], 60001), "INVALID_ARGUMENT")
            self.assertEqual(watch(node, 8 << 20, 1), "OUT_OF_RANGE")
            hogs = []
            while len(hogs) < 100:
                hogs.append(Connection(grid.port(0)))
                for _ in range(9):
                    last = hogs[-1].send("watch", address=0, length=1024 * PAGE, seen=[1] * 1024, wait_ms=60000)
                refused = hogs[-1].receive()  # the ninth at the latest
                self.assertEqual(refused["status"], "RESOURCE_EXHAUSTED")
                if refused["id"] != last:
                    break
            self.assertLess(len(hogs), 100)
            for hog in hogs:
                hog.reset()
            while watch(node, 0, 1, [1], 0) == "RESOURCE_EXHAUSTED":
                pass
            node.send("watch", address=0, length=1, seen=[1], wait_ms=60000)
            node.call("write", address=0, data=b"x")
            self.assertEqual(node.receive()["watch"]["pages"][0]["data"], b"x")


if __name__ == "__main__":
    case.main()
