#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Copying snapshot files between machines, for nodes with separate directories and with a shared one."""

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import unittest

from lib import case
from lib.grid import Grid, program
from lib.snapshots import SCHEMA, Exchange, File, crc32c, files, status, take
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Connection, decode, encode, frame, take_varint

K = 3 << 20
COPYING, KEPT, SHARED, UNWANTED = 1, 2, 3, 4


class SeparateDisks(Grid):
    """A grid in which each node has its own snapshot directory, as on separate machines."""

    def __enter__(self):
        super().__enter__()
        try:
            self.start()
            for node in range(self.nodes):
                os.mkdir(self.path(f"machine{node}"))
                shutil.copy(self.config, self.path(f"machine{node}"))
                self.start_machine(node)
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def start_machine(self, node):
        common, self.config = self.config, self.path(f"machine{node}/mcomp.cfg")
        self.start_snapd(node)
        self.config = common

    def snapshot_directory(self, node):
        return self.path(f"machine{node}/snapshots")

    def snapshot_names(self, node):
        """Returns the names of the node's complete snapshot files."""
        return files(self.snapshot_directory(node))[0]

    def fill(self, text):
        for node in range(self.nodes):
            with Connection(self.port(node)) as connection:
                answer = connection.call("write", address=node * K + 70000, data=text * 30000)
                assert answer["status"] == "OK", answer


def machines(nodes, snapshot="interval = 0", **options):
    return SeparateDisks(nodes=nodes, segment_size=K, snapd=True, start=False, snapshot=snapshot, **options)


class Copies(unittest.TestCase):
    def take(self, grid, node=0):
        answer = take(grid, node)
        self.assertEqual(answer["status"], "OK", answer["message"])
        return answer["take_snapshot"]["file"]

    def test_each_file_is_on_another_node_too(self):
        with machines(3) as grid:
            grid.fill(b"one")
            name = self.take(grid)
            wait_until(lambda: grid.snapshot_names(1) == [name], what="the copy")
            self.assertEqual(grid.snapshot_names(2), [])
            own, copy = (File(os.path.join(grid.snapshot_directory(node), name)) for node in (0, 1))
            self.assertTrue(own.image() == copy.image())
            self.assertEqual(own.header, copy.header)
            grid.mcomp("snapshot", "verify", os.path.join(grid.snapshot_directory(1), name))
            wait_until(lambda: status(grid)["files_without_copy"] == 0, what="the leader to know")
            [listed] = json.loads(grid.mcomp("--json", "snapshot", "list").stdout)
            self.assertEqual((listed["file"], listed["nodes"]), (name, [0, 1]))
            self.assertRegex(grid.mcomp("snapshot", "list").stdout.decode(), rf" 0, 1 \(1 machine\) +{name}\n")
            # Lose the disk that the snapshot was written to, and restore from the copy.
            shutil.rmtree(grid.snapshot_directory(0))
            [listed] = json.loads(grid.mcomp("--json", "snapshot", "list").stdout)
            is_copied_back = listed["nodes"] == [0, 1] and grid.snapshot_names(0) == [name]
            self.assertTrue(listed["nodes"] == [1] or is_copied_back, listed)
            grid.fill(b"two")
            grid.mcomp("snapshot", "restore", "--yes", os.path.join(grid.snapshot_directory(1), name))
            for node in range(3):
                self.assertEqual(grid.mcomp("read", node * K + 70000, 6).stdout, b"oneone")

    def test_compressed_file_is_copied_to_the_configured_number_of_nodes(self):
        with machines(3, 'interval = 0 compression = "zstd" copies = 3') as grid:
            grid.fill(b"compressed")
            name = self.take(grid)
            for node in (1, 2):
                wait_until(lambda node=node: grid.snapshot_names(node) == [name], what=f"the copy on node {node}")
                grid.mcomp("snapshot", "verify", os.path.join(grid.snapshot_directory(node), name))
            self.assertLess(os.path.getsize(os.path.join(grid.snapshot_directory(2), name)), 200000)

    def test_copies_can_be_disabled(self):
        with machines(2, "interval = 0 copies = 1") as grid:
            self.take(grid)
            self.take(grid)
            self.assertEqual((grid.snapshot_names(1), status(grid)["files_without_copy"]), ([], 0))

    def test_each_node_keeps_its_newest(self):
        with machines(2, "interval = 0 keep = 2") as grid:
            names = []
            for _ in range(4):
                names.append(self.take(grid))
                wait_until(lambda: names[-1] in grid.snapshot_names(1), what="the copy")
            wait_until(lambda: grid.snapshot_names(1) == names[-2:], what="the old copies to go")
            self.assertEqual(grid.snapshot_names(0), names[-2:])

    def test_another_node_takes_the_copy_if_the_first_cannot(self):
        with machines(3) as grid:
            grid.fill(b"two")
            # Node 1 cannot write, because a file is in the place of its directory.
            with open(grid.snapshot_directory(1), "w", encoding="utf-8"):
                pass
            name = self.take(grid)
            wait_until(lambda: grid.snapshot_names(2) == [name], what="the copy on node 2")
            os.unlink(grid.snapshot_directory(1))
            second = self.take(grid)
            wait_until(lambda: any(second in grid.snapshot_names(node) for node in (1, 2)), what="the second copy")

    def test_missing_copy_is_reported(self):
        with machines(2) as grid:
            with open(grid.snapshot_directory(1), "w", encoding="utf-8"):
                pass  # a file in the place of the directory
            name = self.take(grid)
            wait_until(lambda: status(grid)["copy_problem"], what="the leader to know")
            self.assertEqual(status(grid)["files_without_copy"], 1)
            self.assertIn(grid.snapshot_directory(1), status(grid)["copy_problem"])
            for command in (("snapshot", "status"), ("doctor",)):
                self.assertIn(
                    "1 snapshot is on too few nodes",
                    grid.mcomp(*command, check=False).stdout.decode(),
                )
            self.assertEqual(
                (
                    grid.snapshot_names(0),
                    json.loads(grid.mcomp("--json", "snapshot", "status").stdout)["files_without_copy"],
                ),
                ([name], 1),
            )
            os.unlink(grid.snapshot_directory(1))
            wait_until(lambda: grid.snapshot_names(1) == [name], what="the copy")
            wait_until(lambda: not status(grid)["copy_problem"], what="the leader to know that all is well")

    def test_copy_completes_after_a_snapshot_process_is_killed(self):
        with machines(2) as grid:
            grid.fill(b"three")
            name = self.take(grid)
            grid.kill_snapd(1)
            grid.start_machine(1)
            wait_until(lambda: name in grid.snapshot_names(1), what="the copy")
            self.assertEqual(files(grid.snapshot_directory(1))[1], [])
            self.assertIn(name, grid.snapshot_names(0))

    def test_snapshots_survive_replacing_each_disk_in_turn(self):
        with machines(2) as grid:
            grid.fill(b"four")
            names = [self.take(grid), self.take(grid)]
            wait_until(lambda: grid.snapshot_names(1) == names, what="the copies")
            for node in (0, 1):
                grid.kill_snapd(node)
                shutil.rmtree(grid.snapshot_directory(node))
                grid.start_machine(node)
                wait_until(lambda node=node: grid.snapshot_names(node) == names, what=f"new copies on node {node}")
            self.assertEqual(grid.mcomp("snapshot", "read", names[0], 70000, 4).stdout, b"four")

    def test_shared_directory_has_each_file_once(self):
        with Grid(nodes=3, segment_size=K, snapd=True) as grid:
            name = self.take(grid)
            path = os.path.join(grid.path("snapshots"), name)
            before = os.stat(path)
            wait_until(
                lambda: status(grid)["files_without_copy"] == 0, what="the leader to know that there is nothing to copy"
            )
            header = {**File(path).header, "padding": b""}
            with Exchange(grid, 1) as exchange:
                answer = exchange.call(
                    "copy",
                    node=0,
                    name=name,
                    bytes=before.st_size,
                    header=header,
                    inode=before.st_ino,
                    changed_ns=before.st_mtime_ns,
                )
            self.assertEqual(answer["copy"]["outcome"], SHARED)
            after = os.stat(path)
            self.assertEqual((before.st_ino, before.st_mtime_ns), (after.st_ino, after.st_mtime_ns))
            self.assertEqual(files(grid.path("snapshots")), ([name], []))

    def test_invalid_requests_are_rejected(self):
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            name = self.take(grid)
            header = {**File(os.path.join(grid.path("snapshots"), name)).header, "padding": b""}
            with Exchange(grid, 0) as exchange:
                for wrong in ("", "../mcomp.cfg", f"../snapshots/{name}", name + ".tmp", f"x{name}"):
                    self.assertEqual(exchange.call("pull_file", name=wrong)["status"], "INVALID_ARGUMENT", wrong)
                    self.assertEqual(
                        exchange.call("copy", node=1, name=wrong, header=header)["status"], "INVALID_ARGUMENT", wrong
                    )
                self.assertEqual(exchange.call("copy", node=1, name=name)["status"], "INVALID_ARGUMENT")
                self.assertEqual(exchange.call("copy", node=0, name=name, header=header)["status"], "INVALID_ARGUMENT")
                self.assertEqual(exchange.call("copy", node=2, name=name, header=header)["status"], "INVALID_ARGUMENT")
                self.assertEqual(exchange.call("pull_file", name=name.replace("-0000", "-00ff"))["status"], "NOT_FOUND")
                end = exchange.call("pull_file", name=name, address=1 << 63)
                self.assertTrue(end["pull"]["complete"])

    def test_pulls_wait_for_buffers(self):
        """A connection gets one response at a time. Further requests wait, also behind clients that leave without reading."""
        with machines(1) as grid, contextlib.ExitStack() as stack:
            grid.fill(os.urandom(30))
            name = self.take(grid)
            readers = [stack.enter_context(Exchange(grid)) for _ in range(6)]
            expected = readers[0].call("pull_file", name=name)["pull"]
            self.assertTrue(expected["chunk"])
            requests = [{"id": i, "grid": grid.name, "pull_file": {"name": name}} for i in range(1, 21)]
            for reader in readers:
                reader.raw(b"".join(frame(encode("Request", request, SCHEMA)) for request in requests))
            for reader in readers[:4]:
                reader.close()
            for _ in requests:
                for reader in readers[4:]:
                    response = reader.receive()
                    self.assertEqual(response["status"], "OK", response["message"])
                    self.assertEqual(response["pull"], expected)

    def test_stalled_readers_do_not_block_a_fetch(self):
        """More clients than there are buffers request parts, and never read them."""
        with Grid(segment_size="2MiB", snapd=True, snapshot="interval = 0") as grid, contextlib.ExitStack() as stack:
            grid.mcomp("write", "0", stdin=os.urandom(1 << 20))
            name = take(grid)["take_snapshot"]["file"]
            for _ in range(20):
                reader = stack.enter_context(Exchange(grid))
                for _ in range(16):
                    reader.send("pull_file", name=name)
            with Exchange(grid) as exchange:

                def fetch():
                    self.assertTrue(exchange.call("pull_file", name=name)["pull"]["chunk"])
                    return "does not read its responses" in grid.snapds[0].log()

                wait_until(fetch, what="a stalled reader to be closed")
            self.assertIn("other fetches need their buffers", grid.snapds[0].log())


class ByName(unittest.TestCase):
    """Commands find a snapshot by its name, on whichever node it is stored."""

    def take(self, grid, text):
        grid.fill(text)
        answer = take(grid)
        self.assertEqual(answer["status"], "OK", answer["message"])
        name = answer["take_snapshot"]["file"]
        wait_until(lambda: name in grid.snapshot_names(1), what="the copy")
        return name

    def mcomp(self, grid, *arguments, code=0):
        """Runs mcomp in its own working directory, and asserts that it leaves no temporary file."""
        here, temporary = grid.path("here"), grid.path("temporary")
        for directory in (here, temporary):
            os.makedirs(directory, exist_ok=True)
        done = subprocess.run(
            [program("mcomp"), "-c", grid.config, *map(str, arguments)],
            cwd=here,
            env={**os.environ, "TMPDIR": temporary},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=PATIENCE_S,
            check=False,
        )
        self.assertEqual(done.returncode, code, done.stderr)
        self.assertEqual(os.listdir(temporary), [])
        return done

    def test_snapshots_are_found_after_the_original_disk_is_lost(self):
        with machines(3) as grid:
            first, second = self.take(grid, b"one"), self.take(grid, b"two")
            with open(os.path.join(grid.snapshot_directory(0), first), "rb") as file:
                original = file.read()
            shutil.rmtree(grid.snapshot_directory(0))
            for name, text in ((first, b"oneone"), (second, b"twotwo"), ("newest", b"twotwo")):
                self.assertEqual(self.mcomp(grid, "snapshot", "read", name, K + 70000, 6).stdout, text)
            shown = json.loads(self.mcomp(grid, "--json", "snapshot", "show", "newest").stdout)
            self.assertEqual((shown["file"], shown["grid"]), (second, grid.name))
            self.assertIn(f"{first} is sound", self.mcomp(grid, "snapshot", "verify", first).stdout.decode())
            self.assertIn("3 ranges", self.mcomp(grid, "snapshot", "diff", first, "newest", code=3).stdout.decode())
            self.mcomp(grid, "--timeout", PATIENCE, "snapshot", "restore", "--yes", first)
            self.assertEqual(grid.mcomp("read", 2 * K + 70000, 6).stdout, b"oneone")
            # A fetched copy has the same header as the original.
            self.mcomp(grid, "snapshot", "fetch", first)
            self.mcomp(grid, "snapshot", "fetch", second, grid.path("newest.mcsnap"))
            self.assertEqual(os.listdir(grid.path("here")), [first])
            with open(os.path.join(grid.path("here"), first), "rb") as file:
                self.assertEqual(file.read(4096), original[:4096])
            piped = self.mcomp(grid, "snapshot", "fetch", second, "-").stdout
            with open(grid.path("newest.mcsnap"), "rb") as file:
                self.assertTrue(file.read() == piped)

    def test_local_file_takes_precedence_unless_named_newest(self):
        with machines(2) as grid:
            first, second = self.take(grid, b"one"), self.take(grid, b"two")
            self.mcomp(grid, "snapshot", "fetch", first, second)
            self.assertEqual(self.mcomp(grid, "snapshot", "read", second, 70000, 3).stdout, b"one")
            os.rename(os.path.join(grid.path("here"), second), os.path.join(grid.path("here"), "newest"))
            self.assertIn(b"both a local file", self.mcomp(grid, "snapshot", "read", "newest", 70000, 3, code=1).stderr)
            self.assertEqual(self.mcomp(grid, "snapshot", "read", "./newest", 70000, 3).stdout, b"one")
            self.assertEqual(self.mcomp(grid, "snapshot", "read", second, 70000, 3).stdout, b"two")

    def test_damaged_chunk_is_fetched_from_another_node(self):
        with machines(2) as grid:
            for node in range(2):
                grid.mcomp("write", node * K, "--text", f"of node {node}")
            name = self.take(grid, b"one")
            for node in range(2):  # both files are damaged, in different chunks
                snapshot = File(os.path.join(grid.snapshot_directory(node), name))
                [data] = [chunk["data"] for chunk in snapshot.chunks if chunk["address"] == node * K]
                with open(os.path.join(grid.snapshot_directory(node), name), "r+b") as file:
                    file.seek(snapshot.data.index(data) + 100)
                    file.write(b"damage")
            for node in range(2):
                self.assertEqual(self.mcomp(grid, "snapshot", "read", name, node * K + 70000, 3).stdout, b"one")

    def test_error_messages(self):
        with machines(3) as grid:
            self.assertIn(b"no node has a snapshot", self.mcomp(grid, "snapshot", "show", "newest", code=1).stderr)
            name = self.take(grid, b"one")
            missing = name.replace("-0000", "-00ff")
            self.assertIn(b"(asked: 0, 1, 2)", self.mcomp(grid, "snapshot", "show", missing, code=1).stderr)
            self.assertIn(
                b"snapshot of grid " + grid.name.encode(),
                self.mcomp(grid, "snapshot", "show", "x" + name, code=1).stderr,
            )
            self.assertIn(b"none.mcsnap", self.mcomp(grid, "snapshot", "show", "none.mcsnap", code=1).stderr)
            self.mcomp(grid, "--json", "snapshot", "fetch", name, "-", code=2)
            for path in ("none/", "none/file"):  # reported before anything is fetched
                self.assertIn(
                    b"cannot create a file in folder",
                    self.mcomp(grid, "snapshot", "fetch", missing, grid.path(path), code=1).stderr,
                )
            grid.kill_snapd(2)
            self.assertIn(b"node 2 ", self.mcomp(grid, "snapshot", "show", missing, code=4).stderr)
            done = self.mcomp(grid, "snapshot", "show", "newest")
            self.assertIn(b"others may have a newer one: snapshot process of node 2 ", done.stderr)


class FakeSource:
    """A fake snapshot process for node 0 that serves one file. answers(address) returns the body of the response to a
    PullFile, or None to close the connection. `header` is the file's header."""

    def __init__(self, grid, answers, header=None):
        self.answers = answers
        self.header = header
        self.asked = []  # the address of each PullFile request
        self.listening = socket.create_server(("127.0.0.1", grid.snapshot_port(0)))
        self.connections = []
        self.threads = [threading.Thread(target=self.accept)]
        self.threads[0].start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.listening.shutdown(socket.SHUT_RDWR)
        self.listening.close()
        self.threads[0].join()
        for connection in self.connections:
            with contextlib.suppress(OSError):  # already closed
                connection.shutdown(socket.SHUT_RDWR)
        for thread in self.threads[1:]:
            thread.join()

    def accept(self):
        while True:
            try:
                connection, _ = self.listening.accept()
            except OSError:
                return
            self.connections.append(connection)
            self.threads.append(threading.Thread(target=self.serve, args=(connection,)))
            self.threads[-1].start()

    def serve(self, connection):
        with connection:
            try:
                while self.answer(connection):
                    pass
            except ConnectionError:
                pass  # the node is shutting down

    def answer(self, connection):
        data = b""
        while True:
            size, at = take_varint(data, 0)
            if size is not None and len(data) - at >= size:
                break
            more = connection.recv(4096)
            if not more:
                return False
            data += more
        request = decode("Request", data[at : at + size], SCHEMA)
        body = {"round_status": {"node": 0}}
        if "pull_file" in request and request["pull_file"]["header"]:
            body = {"pull": {"header": self.header}}
        elif "pull_file" in request:
            self.asked.append(request["pull_file"]["address"])
            body = self.answers(request["pull_file"]["address"])
        if body is None:
            return False
        connection.sendall(frame(encode("Response", {"id": request["id"], "status": 1, **body}, SCHEMA)))
        return True


class FetchFromFakeSource(unittest.TestCase):
    """Commands that fetch a file from a node with scripted responses."""

    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=1, segment_size=K, snapd=True, start=False))
        self.name = f"{self.grid.name}-00000100-20260101T000000Z.mcsnap"
        self.header = {
            "grid": self.grid.name,
            "round": 0x100,
            "segment_size": K,
            "nodes": 1,
            "pages_stored": 2,
            "written_by": "a test",
        }

    def test_signal_leaves_no_temporary_file(self):
        temporary = self.grid.path("temporary")
        os.mkdir(temporary)
        is_finished = threading.Event()
        with (
            FakeSource(self.grid, lambda _: is_finished.wait() and None, self.header) as source,
            contextlib.ExitStack() as last,
        ):
            last.callback(is_finished.set)
            for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
                source.asked.clear()
                with subprocess.Popen(
                    [program("mcomp"), "-c", self.grid.config, "--timeout", "0", "snapshot", "show", self.name],
                    env={**os.environ, "TMPDIR": temporary},
                ) as process:
                    last.callback(process.kill)
                    wait_until(lambda: source.asked, what="the question for the first part")
                    process.send_signal(number)
                self.assertEqual((process.returncode, os.listdir(temporary)), (-number, []))

    def test_a_file_that_lacks_pages_is_refused(self):
        with FakeSource(self.grid, lambda _: {"pull": {"complete": True}}, self.header):
            done = self.grid.mcomp("snapshot", "show", self.name, check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn(b"0 pages came, and the file has 2", done.stderr)


class Interrupted(unittest.TestCase):
    """Copies a file of two pages, one in each response."""

    pages = (b"a" * 4096, b"b" * 4096)

    def copy(self, answers, outcomes):
        """Repeats a Copy request to node 1 until it reports one of `outcomes`. Returns all reported outcomes, the
        source, and node 1's files."""
        with Grid(nodes=2, segment_size=K, snapd=True, start=False) as grid:
            grid.start(1)
            grid.start_snapd(1)
            name = f"{grid.name}-00000100-20260101T000000Z.mcsnap"
            header = {
                "grid": grid.name,
                "round": 0x100,
                "cut_utc_ns": 1767225600 * 10**9,
                "segment_size": K,
                "nodes": 2,
                "page_bytes": 4096,
                "chunk_bytes": 262144,
                "pages_stored": 2,
                "written_by": "a test",
            }
            reported = []

            def ask(exchange):
                answer = exchange.call("copy", node=0, name=name, bytes=20000, header=header)
                reported.append(answer["copy"]["outcome"] if answer["status"] == "OK" else answer["status"])
                return reported[-1] in outcomes

            with FakeSource(grid, answers) as source, Exchange(grid, 1) as exchange:
                wait_until(lambda: ask(exchange), what="the outcome")
                grid.kill_snapd(1, signal.SIGTERM)
            found = files(grid.path("snapshots"))
            if found[0]:
                image = File(os.path.join(grid.path("snapshots"), name)).image()
                self.assertEqual((image[:4096], image[K : K + 4096]), self.pages)
            return reported, source, found

    def chunk_response(self, address, crc=None):
        chunk = {
            "address": address,
            "pages": 1,
            "crc32c": crc
            or crc32c(address.to_bytes(8, "little") + (1).to_bytes(8, "little") + self.pages[address // K]),
            "compression": 1,
            "data": self.pages[address // K],
        }
        return {"pull": {"chunk": [chunk], "next_offset": address + 262144, "complete": address == K}}

    def test_copy_resumes_after_a_lost_connection(self):
        broken = []

        def answers(address):
            if address > 0 and not broken:
                return broken.append(True)  # returns None, which closes the connection
            return self.chunk_response(0 if address == 0 else K)

        reported, source, found = self.copy(answers, (KEPT,))
        self.assertEqual(source.asked, [0, 262144, 262144])
        self.assertEqual([word for word in reported if word not in (COPYING, KEPT)], ["UNAVAILABLE"])
        self.assertEqual([len(names) for names in found], [1, 0])

    def test_old_file_is_kept_if_memory_was_lost_after_it(self):
        with Grid(nodes=2, segment_size=K, snapd=True, start=False, snapshot="interval = 0 keep = 1") as grid:
            grid.start(1)
            grid.start_snapd(1)

            def ask(exchange, number, *lost):
                name = f"{grid.name}-{number:08x}-20260101T000000Z.mcsnap"
                header = {
                    "grid": grid.name,
                    "round": number,
                    "cut_utc_ns": 1767225600 * 10**9,
                    "segment_size": K,
                    "nodes": 2,
                    "lost_before": list(lost),
                }
                outcomes = []

                def is_finished():
                    outcomes.append(
                        exchange.call("copy", node=0, name=name, bytes=20000, header=header)["copy"]["outcome"]
                    )
                    return outcomes[-1] != COPYING

                wait_until(is_finished, what="the outcome")
                return outcomes[-1]

            with FakeSource(grid, lambda address: {"pull": {"complete": True}}), Exchange(grid, 1) as exchange:
                self.assertEqual(ask(exchange, 0x300), KEPT)
                self.assertEqual(ask(exchange, 0x100), UNWANTED)
                self.assertEqual(ask(exchange, 0x400, 0x200), KEPT)
                self.assertEqual(ask(exchange, 0x100), KEPT)
                self.assertEqual(ask(exchange, 0x080), UNWANTED)
                grid.kill_snapd(1, signal.SIGTERM)
            self.assertEqual(
                [name.split("-")[-2] for name in files(grid.path("snapshots"))[0]], ["00000100", "00000400"]
            )

    def test_corrupted_chunk_is_rejected(self):
        reported, _, found = self.copy(lambda address: self.chunk_response(0, crc=1), ("DATA_LOSS",))
        self.assertEqual(found, ([], []), reported)

    def test_missing_chunks_are_detected(self):
        reported, _, found = self.copy(lambda address: {"pull": {"next_offset": 0, "complete": True}}, ("DATA_LOSS",))
        self.assertEqual(found, ([], []), reported)


if __name__ == "__main__":
    case.main()
