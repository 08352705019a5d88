#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The plugin of nbdkit, request by request: what it serves, what it promises, and what happens when nodes die."""
import errno
import os
import re
import signal
import subprocess
import threading
import unittest

from lib import case
from lib.grid import Grid
from lib.nbd import (DISCONNECT, FAST_ZERO, FLUSH, FUA, MULTI_CONN, PLUGIN, READ_ONLY, TRIM, WITH_FAST_ZERO, WITH_FUA, WRITE, WRITE_ZEROES,
                 Disk, Nbdkit, missing, plain_environment)
from lib.snapshots import directory, files, take
from lib.replicated import ReplicatedGrid
from lib.stalls import Late, with_timeout_option
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

TOP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "..")
K = 4100 * 1024  # not a multiple of what disks are divided by
PIECE = 64 * 1024


def pattern(length, seed):
    return bytes((i * 7 + i // 251 + seed) % 251 + 1 for i in range(length))


def three_nodes(**options):
    return Grid(nodes=3, segment_size=K, **options)


def serve(grid, *arguments, timeout=PATIENCE):
    return Nbdkit(PLUGIN, grid.config, f"timeout={timeout}", *arguments)


class Checks(unittest.TestCase):
    def fails(self, number, call, *arguments):
        with self.assertRaises(OSError) as caught:
            call(*arguments)
        self.assertEqual(caught.exception.errno, number, caught.exception)


@unittest.skipIf(missing(), missing())
class Plugin(Checks):
    def test_bytes_of_the_disk_are_those_of_the_grid(self):
        data = pattern(3 * PIECE + 5, 1)
        at = 2 * K - PIECE - 3
        with three_nodes() as grid, serve(grid) as nbdkit, Disk(nbdkit) as disk, Disk(nbdkit) as other:
            self.assertEqual(disk.size, 3 * K)
            promises = FLUSH | FUA | TRIM | WRITE_ZEROES | MULTI_CONN | FAST_ZERO
            self.assertEqual(disk.flags & (promises | READ_ONLY), promises)
            disk.write(at, data, WITH_FUA)
            self.assertEqual(other.read(at - 1, len(data) + 2), b"\0" + data + b"\0")
            self.assertEqual(grid.mcomp("read", at, len(data)).stdout, data)
            grid.mcomp("write", at + 7, stdin=b"grid")
            self.assertEqual(disk.read(at + 7, 4), b"grid")
            for clear, place, length in ((disk.zero, at + 1, PIECE + 1), (disk.trim, at + 2 * PIECE, PIECE + 3)):
                clear(place, length)
                self.assertEqual(other.read(place, length), bytes(length))
            self.assertEqual(other.read(at, 1), data[:1])
            self.assertEqual(other.read(at + PIECE + 2, PIECE - 2), data[PIECE + 2:2 * PIECE])
            self.assertEqual(other.read(at + 3 * PIECE + 3, 2), data[-2:])
            self.fails(errno.EOPNOTSUPP, disk.zero, at, 1, WITH_FAST_ZERO)
            disk.flush()
            self.fails(errno.EINVAL, disk.read, 3 * K - 1, 2)

    @case.only_in_full_runs
    def test_many_requests_at_once_on_many_connections(self):
        with three_nodes() as grid, serve(grid) as nbdkit:
            disks = [Disk(nbdkit) for _ in range(4)]
            tickets = [(disk, disk.send(WRITE, (n * 4 + i) * 100001, data=pattern(100001, n * 4 + i))) for n in range(30) for i, disk in enumerate(disks)]
            for disk, ticket in tickets:
                disk.take(ticket)
            whole = disks[0].read(0, 120 * 100001)
            for i in range(120):
                self.assertEqual(whole[i * 100001:(i + 1) * 100001], pattern(100001, i), i)
            for disk in disks:
                disk.__exit__()

    def test_a_part_of_the_grid(self):
        with three_nodes() as grid, serve(grid, f"offset={K - 10}", "size=20") as nbdkit, Disk(nbdkit) as disk:
            grid.mcomp("write", K - 11, stdin=b"(" + 20 * b"." + b")")
            self.assertEqual(disk.size, 20)
            disk.write(0, b"12345678901234567890")
            self.assertEqual(grid.mcomp("read", K - 11, 22).stdout, b"(12345678901234567890)")
            with serve(grid, f"offset={K}", "-r") as rest, Disk(rest) as second:
                self.assertEqual((second.size, second.read(0, 10)), (2 * K, b"1234567890"))

    def test_names_and_the_disk_keep_out_of_each_other(self):
        """Also when nbdkit has ended, and the server is another."""
        with Grid(segment_size=K) as grid:
            with serve(grid, f"size={K // 2}") as part, Disk(part) as disk:
                grid.mcomp("lock", "first", "--", "true")
                grid.mcomp("region", "create", "first/region", 4096)
                self.assertEqual(grid.mcomp("read", 0, K // 2, "--raw").stdout.strip(b"\0"), b"")
                self.assertIn(b"disk-0 ", grid.mcomp("region", "list").stdout)
                disk.write(0, b"disk")
                self.assertEqual(disk.read(0, 4), b"disk")
            with serve(grid) as nbdkit:
                self.assertRaises(ConnectionError, Disk, nbdkit)
                self.assertIn("covers the names", nbdkit.log())
            with serve(grid, "-r") as nbdkit, Disk(nbdkit) as disk:
                self.assertEqual(disk.read(0, 4), b"disk")
            grid.mcomp("lock", "second", "--", "true")
        with Grid(segment_size=K) as grid:
            with serve(grid) as nbdkit, Disk(nbdkit) as disk:
                disk.write(0, b"disk")
            grid.kill(0)
            grid.start()
            before = grid.mcomp("read", 0, "all").stdout
            for command in (["lock", "third", "--", "true"], ["region", "create", "third", 64]):
                done = grid.mcomp(*command, check=False)
                self.assertEqual(done.returncode, 1)
                self.assertIn(b"a disk takes the last bytes of the grid", done.stderr)
            self.assertEqual(grid.mcomp("read", 0, "all").stdout, before)
            grid.mcomp("region", "create", "third", 64, "--over-disk")
            grid.mcomp("lock", "fourth", "--", "true")

    def test_a_disk_is_not_written_before_its_bytes_are_reserved(self):
        with Grid(nodes=2, segment_size=K) as grid, serve(grid, f"size={K}") as nbdkit:
            grid.kill(1)
            self.assertRaises(ConnectionError, Disk, nbdkit)
            self.assertIn("until its bytes are reserved", nbdkit.log())

    def test_region_is_a_disk(self):
        with three_nodes() as grid:
            grid.mcomp("region", "create", "before", 4096)
            grid.mcomp("region", "create", "image", 2 * K + 4096)  # on all nodes
            with self.assertRaisesRegex(AssertionError, "there is no region .imag.: did you mean image"):
                serve(grid, "region=imag", timeout="5s").__enter__()  # pylint: disable=unnecessary-dunder-call
            with serve(grid, "region=image") as nbdkit, Disk(nbdkit) as disk:
                self.assertEqual(disk.size, 2 * K + 4096)
                data = pattern(disk.size, 3)
                disk.write(0, data)
                self.assertEqual(disk.read(0, disk.size), data)
                self.assertEqual(grid.mcomp("read", "image", "all", "--raw").stdout, data)
                self.fails(errno.EINVAL, disk.read, disk.size, 1)
            self.assertEqual(grid.mcomp("read", "before", 4096, "--raw").stdout, bytes(4096))

    def test_disk_writes_into_no_other_region(self):
        """A region by its name, one by its address, and a part of the grid."""
        with Grid(segment_size=K, snapd=True) as grid:
            grid.mcomp("region", "create", "prices", 2 * PIECE)
            grid.mcomp("write", "prices", "--text", "1000EURO")
            grid.mcomp("snapshot", "now")
            older = os.path.join(directory(grid), files(directory(grid))[0][0])
            grid.mcomp("region", "drop", "prices")
            grid.mcomp("region", "create", "image", PIECE)
            for words in (["region=image"], ["offset=0", f"size={PIECE}"], ["offset=4096", "size=4096"], [f"size={K // 2}"]):
                with self.subTest(words), serve(grid, *words) as nbdkit, Disk(nbdkit) as disk:
                    disk.write(0, b"disk")
                    newer = take(grid)["take_snapshot"]["file"]
                    grid.mcomp("snapshot", "restore", "--yes", older)
                    for _ in range(2):
                        self.fails(errno.EIO, disk.write, 0, b"disk")
                        self.fails(errno.EIO, disk.zero, 0, 4)
                        self.fails(errno.EIO, disk.read, 0, 4)
                    self.assertRegex(nbdkit.log(), "(region image was dropped|region prices has some of these bytes now).*restart nbdkit")
                    self.assertEqual(grid.mcomp("read", "prices", 8, "--raw").stdout, b"1000EURO")
                    grid.mcomp("snapshot", "restore", newer, "--yes")
                    self.assertEqual(disk.read(0, 4), b"disk")
                    disk.write(0, bytes(4))

    def test_dropped_region_is_no_disk(self):
        with Grid(segment_size=K) as grid:
            grid.mcomp("region", "create", "image", PIECE)
            with serve(grid, "region=image") as nbdkit, Disk(nbdkit) as disk:
                disk.write(0, b"disk")
                grid.mcomp("region", "drop", "image")
                grid.mcomp("region", "create", "image", PIECE)
                self.fails(errno.EIO, disk.write, 0, b"disk")
                self.assertIn("region image was dropped, or an older snapshot was restored: restart nbdkit", nbdkit.log())
                self.assertEqual(grid.mcomp("read", "image", 4, "--raw").stdout, bytes(4))
                with self.assertRaises((OSError, AssertionError)):
                    Disk(nbdkit)
                self.assertNotIn("open it", nbdkit.log())

    def test_read_only(self):
        with three_nodes() as grid, serve(grid, "-r") as nbdkit, Disk(nbdkit) as disk:
            self.assertTrue(disk.flags & READ_ONLY)
            self.assertEqual(disk.read(0, 1), b"\0")
            self.fails(errno.EPERM, disk.write, 0, b"x")

    def test_configuration_from_a_pipe(self):
        with three_nodes() as grid, open(grid.config, "rb") as file:
            done = subprocess.run(["nbdkit", "-U", "-", PLUGIN, "config=/dev/stdin", "--run", "true"], input=file.read(), capture_output=True, check=False,
                                  env=plain_environment(), timeout=PATIENCE_S)
            self.assertEqual((done.returncode, done.stderr), (0, b""))

    def test_bad_settings_are_told(self):
        def told(*words, cwd="/"):
            done = subprocess.run(["nbdkit", "-U", "-", PLUGIN, *words, "--run", "true"], capture_output=True, text=True, cwd=cwd, check=False,
                                  env=plain_environment(), timeout=PATIENCE_S)
            self.assertNotEqual(done.returncode, 0, words)
            return done.stderr
        with three_nodes(start=False) as grid:
            for words, text in ((("size=0",), "size: a disk of 0 bytes is not possible"),
                                (("size=1x",), 'size: "1x" is not a size'),
                                (("size=-1",), 'size: "-1" is not a size'),
                                (("offset=10MiB", "size=3MiB"), f"at most {3 * K - (10 << 20)} are possible there"),
                                ((f"offset={3 * K}",), f"offset: {3 * K} lies behind the last byte of grid"),
                                (("offset=1", "offset=2"), "offset: it is there twice"),
                                (("timeout=5",), 'timeout: "5" is not a time'),
                                (("timeout=50000h",), "longer than 49 days"),
                                (("sise=5",), 'no setting "sise"; there are config, region, offset, size, timeout, trusted_users and trusted_network'),
                                (("trusted_network=yes",), "neither true nor false"),
                                (("region=x", "size=1MiB"), "size: region= says where the disk is, and how long"),
                                (("region=7\tup",), "region: "),
                                (("config=other.cfg",), "one nbdkit serves one grid")):
                self.assertIn(text, told(grid.config, *words))
            self.assertIn("/nowhere.cfg", told("config=nowhere.cfg"))
            self.assertIn("mcomp.cfg", told())
            with open(grid.path("bad.cfg"), "w", encoding="utf-8") as file:
                file.write('grid = "x"\nnodes = maybe\n')
            self.assertIn("bad.cfg:2:", told("bad.cfg", cwd=grid.directory))

    def test_manual_and_help_tell_of_the_same_settings(self):
        told = subprocess.run(["nbdkit", PLUGIN, "--help"], capture_output=True, text=True, check=True).stdout.split("\nplugin: ")[1]
        with open(os.path.join(TOP, "docs", "man", "nbdkit-mcomp-plugin.1"), encoding="utf-8") as file:
            manual = file.read()
        with open(os.path.join(TOP, "docs", "use", "disk.md"), encoding="utf-8") as file:
            page = file.read()
        settings = re.findall(r"^(\w+)=", told, re.M)
        self.assertEqual(settings, ["config", "region", "offset", "size", "timeout", "trusted_users", "trusted_network"])
        self.assertEqual(settings, re.findall(r"^\.It Cm (\w+) Ns = ", manual, re.M))
        self.assertEqual(settings, re.findall(r"^\| `(\w+)=", page, re.M))

    def test_configuration_is_found_where_nbdkit_was_started(self):
        with three_nodes() as grid:
            with Nbdkit(PLUGIN, cwd=grid.directory) as nbdkit, Disk(nbdkit) as disk:
                self.assertEqual(disk.size, 3 * K)
            with Nbdkit(PLUGIN, "mcomp.cfg", cwd=grid.directory, foreground=False) as nbdkit, Disk(nbdkit) as disk:
                disk.write(K - 2, b"word")
                self.assertEqual(grid.mcomp("read", K - 2, 4).stdout, b"word")
            url = f"mcomp://127.0.0.1:{grid.port(1)}/{grid.name}"
            for environment in ({"MCOMP_CONFIG": grid.config}, {"MCOMP_URL": url, "MCOMP_CONFIG": "/nowhere/mcomp.cfg"}):
                with Nbdkit(PLUGIN, environment=environment) as nbdkit, Disk(nbdkit) as disk:
                    self.assertEqual(disk.size, 3 * K)
            with Nbdkit(PLUGIN, f"config={url}", foreground=False) as nbdkit, Disk(nbdkit) as disk:
                self.assertEqual(disk.size, 3 * K)


@unittest.skipIf(missing(), missing())
class Failures(Checks):
    def with_timeout(self, check):
        """Runs check(timeout). The plugin reports a request that timed out as EIO."""
        def attempt(timeout):
            try:
                check(timeout)
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                raise Late(f"a request to a live node failed: {error}") from error
        with_timeout_option(self, attempt)

    def test_servers_that_are_killed_are_waited_for(self):
        """Each block has one writer; what it was told to be written last is there in the end, and nobody ever sees half of a page."""
        size, blocks, count = 3 * PIECE, 8, 3
        kills = case.scale(4)
        over = threading.Event()
        written = [dict.fromkeys(range(blocks), 0) for _ in range(count)]
        trouble = []

        def place(writer, block):
            return K - size // 2 + ((block * count + writer) - blocks * count // 2) * size

        def write(nbdkit, writer):
            with Disk(nbdkit) as disk:
                number = 0
                while not over.is_set():
                    number += 1
                    disk.write(place(writer, number % blocks), bytes([number % 255 + 1]) * size)
                    written[writer][number % blocks] = number % 255 + 1

        def look(nbdkit):
            with Disk(nbdkit) as disk:
                while not over.is_set():
                    for writer in range(count):
                        page = disk.read(place(writer, 0) + 4096 - place(writer, 0) % 4096, 4096)
                        self.assertEqual(page, page[:1] * 4096)

        def run(work, *arguments):
            try:
                work(*arguments)
            except BaseException as error:  # pylint: disable=broad-except
                trouble.append(error)
                over.set()

        with three_nodes() as grid, serve(grid) as nbdkit:
            threads = [threading.Thread(target=run, args=(write, nbdkit, writer)) for writer in range(count)]
            threads.append(threading.Thread(target=run, args=(look, nbdkit)))
            for thread in threads:
                thread.start()
            try:
                for i in range(kills):
                    before = [dict(blocks_of) for blocks_of in written]
                    wait_until(lambda: trouble or all(a != b for a, b in zip(written, before)), what="a write on each connection")
                    grid.kill(i % 2)
                    grid.restart(i % 2)
            finally:
                over.set()
                for thread in threads:
                    thread.join()
            self.assertEqual(trouble, [])
            with Disk(nbdkit) as disk:
                for writer in range(count):
                    for block, value in written[writer].items():
                        self.assertEqual(disk.read(place(writer, block), size), bytes([value]) * size, (writer, block))

    def test_with_two_copies_a_process_dies_with_its_memory(self):
        """First the one that serves the node, under writes, and later the other one, which has served it since. In the end all do: that is a loss."""
        def lose(grid, *which):
            for node, side in which:
                grid.kill_process(node, side)
            for node, side in which:
                self.assertEqual(grid.run(*(["--second"] if side else []), "--reset", node=node).returncode, 0)
        count, size = 56, PIECE + 4096
        with ReplicatedGrid(segment_size=K) as grid, serve(grid) as nbdkit, Disk(nbdkit) as disk:
            for turn in range(2):
                side = grid.primary(1)
                tickets = [disk.send(WRITE, K + i * size, data=pattern(size, i + turn)) for i in range(8)]
                lose(grid, (1, side))
                for ticket in tickets:
                    disk.take(ticket)
                for i in range(8, count):
                    disk.write(K + i * size, pattern(size, i + turn))
                grid.start_processes((1, side))
                grid.wait_for_two_copies()
                for i in range(count):
                    self.assertEqual(disk.read(K + i * size, size), pattern(size, i + turn), (turn, i))
            lose(grid, *grid.all_processes())
            grid.start_processes(*grid.all_processes())
            grid.wait_for_two_copies()
            self.fails(errno.EIO, disk.read, K, 4)
            self.assertIn("it has lost its memory", nbdkit.log())

    def test_a_dead_node_fails_its_own_requests_only(self):
        def check(timeout):
            with serve(grid, timeout=timeout) as nbdkit, Disk(nbdkit) as disk, Disk(nbdkit) as other:
                waiting = [disk.send(WRITE, K, data=b"lost") for _ in range(16)]  # as many as one connection can have under way
                other.write(0, b"done")
                self.assertEqual(other.read(0, 4), b"done")
                for ticket in waiting:
                    self.fails(errno.EIO, disk.take, ticket)
                self.assertIn(f"node 1 (127.0.0.1:{grid.port(1)}): cannot be reached", nbdkit.log())
                grid.restart(1)
                try:
                    self.assertEqual(disk.read(K, 4), b"kept")
                finally:
                    grid.kill(1)
        with three_nodes() as grid:
            grid.mcomp("write", K, stdin=b"kept")
            grid.kill(1)
            self.with_timeout(check)

    def test_a_write_that_failed_does_not_come_behind_a_later_one(self):
        def check(timeout):
            with serve(grid, timeout=timeout) as nbdkit, Disk(nbdkit) as disk:
                disk.write(0, b"first")
                grid.servers[0].kill(signal.SIGSTOP)
                try:
                    self.fails(errno.EIO, disk.write, 0, b"stale")
                finally:
                    grid.servers[0].kill(signal.SIGCONT)
                disk.write(0, b"later")
                self.assertEqual(disk.read(0, 5), b"later")
        with three_nodes() as grid:
            self.with_timeout(check)

    def test_a_client_that_has_gone_has_written_what_it_sent(self):
        with three_nodes() as grid, serve(grid, "--verbose") as nbdkit, Disk(nbdkit) as other:
            for times, polite in enumerate((True, False), 1):
                disk = Disk(nbdkit)
                grid.servers[0].kill(signal.SIGSTOP)
                try:
                    disk.send(WRITE, 0, data=b"%d" % times)
                    # nbdkit drops a request if another of its threads sees the disconnection before the request has started.
                    wait_until(lambda: nbdkit.log().count("pwrite count=1 ") == times, what="the start of the write")
                    if polite:
                        disk.send(DISCONNECT)
                    disk.socket.close()
                    wait_until(lambda: nbdkit.log().count("has not answered for") == times, what="a line about what waits, since it is wanted still")
                finally:
                    grid.servers[0].kill(signal.SIGCONT)
                wait_until(lambda: nbdkit.log().count("answers again") == times, what="the node's answer")
                self.assertEqual(other.read(0, 1), b"%d" % times)

    def test_lost_memory_is_no_zeros(self):
        with three_nodes() as grid, serve(grid) as nbdkit, Disk(nbdkit) as disk:
            disk.write(K, b"data")
            grid.kill(1)
            self.assertEqual(grid.run("--reset", node=1).returncode, 0)
            grid.restart(1)
            for _ in range(2):
                self.fails(errno.EIO, disk.read, K, 4)
            self.assertIn("it has lost its memory", nbdkit.log())
            self.assertEqual(disk.read(0, 4), bytes(4))
            with serve(grid) as anew, Disk(anew) as second:
                self.assertEqual(second.read(K, 4), bytes(4))

    def test_requests_that_wait_do_not_keep_nbdkit(self):
        with three_nodes() as grid, serve(grid, timeout="0") as nbdkit, Disk(nbdkit) as disk:
            grid.kill(2)
            ticket = disk.send(WRITE, 2 * K, data=b"never")
            wait_until(lambda: f"node 2 (127.0.0.1:{grid.port(2)}) has not answered for" in nbdkit.log(), what="a line that names the node")
            nbdkit.process.terminate()
            self.fails(errno.ESHUTDOWN, disk.take, ticket)


if __name__ == "__main__":
    case.main()
