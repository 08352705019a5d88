#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Failover between a node's two processes. When one dies, freezes or stops, the other continues with every acknowledged
byte. See docs/internals/replication.md."""

import contextlib
import glob
import os
import shutil
import signal
import socket
import subprocess
import unittest

from lib import case
from lib.grid import PROGRAMS, Port, program
from lib.pairs import BACKUP, WAITING, Pairs
from lib.waiting import PATIENCE, PATIENCE_S, wait_for_end, wait_until
from lib.wire import Closed, Connection, Malformed

assert "hammer" in PROGRAMS
K = 1 << 20


def write_text(grid: Pairs, address: int, text: str) -> None:
    grid.mcomp("write", address, "--text", text)


def read(grid: Pairs, address: int, length: int) -> bytes:
    return grid.mcomp("read", address, length, "--raw").stdout


class Refusals(unittest.TestCase):
    def test_two_copies_need_three_machines(self) -> None:
        with Pairs(start=False) as grid:
            environment = {name: value for name, value in os.environ.items() if name != "MCOMP_FEW_NODES"}
            command = [program("mcompd"), "--config", grid.config, "--node", "0"]
            done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
            self.assertEqual(done.returncode, 1)
            self.assertIn("copies = 2 needs at least 3 nodes", done.stderr)
            grid.write_config(copies=1)
            done = subprocess.run([*command, "--second"], env=environment, capture_output=True, text=True, check=False)
            self.assertEqual(done.returncode, 2)
            self.assertIn("--second is for grids with copies = 2", done.stderr)

    def test_options_that_conflict_with_second(self) -> None:
        with Pairs(start=False) as grid:
            self.assertEqual(grid.run("--second", "--restore", "file").returncode, 2)
            done = subprocess.run(
                [program("mcompd"), "--config", grid.config, "--second"], capture_output=True, text=True, check=False
            )
            self.assertEqual(done.returncode, 2)
            self.assertIn("--node", done.stderr)

    def test_each_side_has_one_process(self) -> None:
        with Pairs() as grid:
            for arguments, process in (([], grid.servers[0]), (["--second"], grid.seconds[0])):
                with contextlib.closing(Port()) as port:
                    other = grid.run(*arguments, "--listen", f"127.0.0.1:{port.number}")
                self.assertEqual(other.returncode, 1)
                self.assertIn(f"in use by process {process.pid}", other.stderr)


class Takeover(unittest.TestCase):
    def test_memory_is_lost_on_either_side_in_turn(self) -> None:
        with Pairs(nodes=3) as grid:
            expected = b""
            for turn in range(4):
                write_text(grid, 100 * turn, f"turn {turn}")
                expected += f"turn {turn}".encode()
                grid.wait_for_copies(0)
                # The sides alternate, unless a stall or a failback has switched them.
                second = grid.serves(second=True)
                grid.lose(second=second)
                self.assertEqual(b"".join(read(grid, 100 * i, 6) for i in range(turn + 1)), expected)
                write_text(grid, 50, "the other one goes on")
                (grid.start_second if second else grid.start)(0)
                grid.wait_for_copies(0)
            grid.assert_copies_are_equal()

    def test_frozen_primary_serves_no_stale_data(self) -> None:
        with Pairs(nodes=3) as grid, Connection(grid.port()) as early:
            write_text(grid, 0, "old")
            grid.servers[0].kill(signal.SIGSTOP)
            early.send("read", address=0, length=3)
            write_text(grid, 0, "new")
            grid.servers[0].kill(signal.SIGCONT)
            # the other process is primary now, so the client must retry there
            with self.assertRaises((Closed, ConnectionError)):
                while (response := early.receive())["status"] != "OK":
                    pass
                self.fail(response)
            grid.wait_for_copies(0)
            self.assertEqual(read(grid, 0, 3), b"new")
            grid.assert_copies_are_equal()

    def test_primary_continues_without_an_unresponsive_backup(self) -> None:
        with Pairs(nodes=3) as grid:
            grid.seconds[0].kill(signal.SIGSTOP)
            write_text(grid, 0, "alone")
            self.assertEqual(grid.status()["copies"], 1)
            grid.seconds[0].kill(signal.SIGCONT)
            grid.wait_for_copies(0)
            grid.assert_copies_are_equal()

    def test_rolling_restart_fails_no_request(self) -> None:
        """No request fails, including plain writes, which a client cannot retry if their outcome is unknown."""
        with Pairs(nodes=3) as grid:

            def hammer() -> subprocess.Popen:
                return subprocess.Popen(
                    [program("hammer"), "torn", grid.config, "64", "256", "2", "2", "3000"],
                    stderr=subprocess.PIPE,
                    text=True,
                )

            load = hammer()

            def keep_load_running() -> subprocess.Popen:
                if load.poll() is None:
                    return load
                self.assertEqual(load.returncode, 0, load.stderr.read())
                load.stderr.close()
                return hammer()

            for node in range(3):
                self.assertEqual(grid.kill(node, signal.SIGTERM), 0)
                load = keep_load_running()
                wait_until(lambda node=node: grid.serves(node, second=True), what="the second process to take over")
                grid.start(node)
                grid.wait_for_copies(node)
                self.assertEqual(grid.kill_second(node, signal.SIGTERM), 0)
                load = keep_load_running()
                wait_until(lambda node=node: grid.serves(node), what="the home process to take over")
                grid.start_second(node)
                grid.wait_for_copies(node)
            code = wait_for_end(load)
            self.assertEqual(code, 0, load.stderr.read())
            load.stderr.close()
            grid.assert_copies_are_equal()

    def test_revoked_rights_stay_revoked_after_a_takeover(self) -> None:
        with Pairs(nodes=2, tls=True) as grid:
            authority = grid.authorities[grid.name]
            authority.user("eve")
            environment = {**os.environ, **authority.certificate("user-eve").environment()}
            command = [program("mcomp"), "--config", grid.config, "--timeout", PATIENCE, "write", str(K), "--text", "x"]

            def may_write() -> bool:
                return subprocess.run(command, env=environment, capture_output=True, check=False).returncode == 0

            grid.write_config(**{'user "eve"': 'read = "all"  write = "all"'})
            grid.servers[1].kill(signal.SIGHUP)
            grid.seconds[1].kill(signal.SIGHUP)
            wait_until(may_write, what="the rights to count")
            grid.write_config()
            grid.servers[1].kill(signal.SIGHUP)
            wait_until(lambda: not may_write(), what="the rights to go")
            grid.wait_for_copies(1)
            grid.kill(1)
            wait_until(lambda: grid.serves(1, second=True), what="the second process to take over")
            self.assertFalse(may_write())

    def test_node_fails_back_to_its_home_process(self) -> None:
        with Pairs(nodes=3) as grid:
            grid.kill(1)
            write_text(grid, K, "away")
            grid.start(1)
            wait_until(lambda: grid.serves(1), what="the node to go home")
            self.assertEqual(read(grid, K, 4), b"away")
            self.assertEqual(grid.status(1, second=True)["copy_role"], BACKUP)  # a failback needs no resync
            grid.assert_copies_are_equal()

    def test_slow_link_does_not_drop_the_backup(self) -> None:
        """Sending a single record takes longer than the timeout for an unresponsive backup."""
        with (
            Pairs(nodes=1, segment_size="32MiB", server="max_message = 32MiB") as grid,
            Connection(grid.port(), timeout_s=PATIENCE_S) as client,
        ):
            grid.cables[0].each_s = 0.008  # 4 s for the whole write

            def is_written_without_resync() -> bool:
                filled = grid.servers[0].log().count("op=fill")
                self.assertEqual(client.call("write", address=0, data=os.urandom(32 << 20))["status"], "OK")
                grid.wait_for_copies()
                return grid.servers[0].log().count("op=fill") == filled

            wait_until(is_written_without_resync, what="a long write that the backup has, too")
            grid.cables[0].each_s = 0

    def test_primary_continues_if_the_backup_has_a_smaller_max_message(self) -> None:
        with Pairs(nodes=1, server="max_message = 1MiB") as grid:
            self.assertEqual(grid.kill_second(0, signal.SIGTERM), 0)
            grid.write_config(server="max_message = 64KiB")
            grid.start_second(0)
            grid.wait_for_copies(0)
            with Connection(grid.port(), timeout_s=PATIENCE_S) as client:
                self.assertEqual(client.call("write", address=0, data=os.urandom(K))["status"], "OK")
            self.assertIn("the same max_message", grid.servers[0].log())
            grid.wait_for_copies(0)
            grid.assert_copies_are_equal()


class Startup(unittest.TestCase):
    def test_only_copy_is_served_without_the_council(self) -> None:
        """Two copies are switched on in a grid with data, one node after another."""
        with Pairs(nodes=3, start=False) as grid:
            grid.write_config(copies=1)
            for node in range(3):
                grid.servers[node] = grid.launch(node)
            for server in grid.servers.values():
                server.wait_notice("READY=1")  # before READY, SIGTERM would kill the server immediately
            write_text(grid, 0, "here before")
            grid.stop()
            grid.write_config()
            grid.servers[0] = grid.launch()
            self.assertEqual(read(grid, 0, 11), b"here before")
            grid.start(1, 2)
            grid.start_second(0)
            grid.wait_for_copies()
            self.assertEqual(read(grid, 0, 11), b"here before")
            grid.assert_copies_are_equal()

    def test_one_of_two_copies_waits_for_the_council(self) -> None:
        with Pairs(nodes=3) as grid:
            write_text(grid, 0, "both have it")
            for node in range(3):
                grid.kill(node)
                grid.kill_second(node)
            grid.servers[0] = grid.launch()
            wait_until(lambda: grid.status().get("copy_role") == WAITING, what="the process to answer")
            with Connection(grid.port(), hello=False) as client:
                response = client.call("hello", protocol_version=1)
                self.assertEqual(response["status"], "UNAVAILABLE")
                self.assertIn("council", response["message"])
            grid.start_second()
            grid.start(1, 2)
            grid.wait_for_copies()
            self.assertEqual(read(grid, 0, 12), b"both have it")

    def test_lost_memory_is_not_served_as_zeros(self) -> None:
        with Pairs(nodes=3) as grid:
            write_text(grid, 0, "hello")
            grid.wait_for_copies(0)
            grid.lose()
            wait_until(lambda: grid.serves(second=True), what="the second process to take over")
            grid.lose(second=True)
            grid.start(0)
            grid.start_second(0)
            wait_until(lambda: grid.status(second=True).get("lost_ns"), what="the last copy to be missed")
            done = grid.mcomp("read", 0, 5, "--timeout", "1s", check=False)
            self.assertNotEqual(done.returncode, 0)


class NewCouncil(unittest.TestCase):
    """All voters have lost their directories, so no record says which process served which node."""

    def delete_council_files(self, grid: Pairs) -> None:
        """Deletes the voters' files. The home processes must be stopped."""
        for path in glob.glob(grid.path("state/*.council")):
            shutil.rmtree(path)

    def test_newer_copy_wins(self) -> None:
        """Node 1 was last served by its second process, the others by their home processes. One second process also
        loses its memory."""
        with Pairs(nodes=3) as grid:
            for node in range(3):
                write_text(grid, node * K, "old")
            grid.wait_for_copies()
            grid.kill(1)
            write_text(grid, K, "new")
            for node in range(3):
                grid.kill_second(node)
            for node in (0, 2):
                write_text(grid, node * K, "new")
            for node in (0, 2):
                grid.kill(node)
            self.delete_council_files(grid)
            self.assertEqual(grid.run("--second", "--reset", node=2).returncode, 0)
            for node in range(3):
                grid.servers[node] = grid.launch(node)
            for node in range(3):
                wait_until(
                    lambda node=node: "start that, or a new one" in grid.status(node).get("copy_text", ""),
                    what=f"home process {node} to wait",
                )
            grid.start_second()
            grid.wait_for_copies()
            self.assertEqual([read(grid, node * K, 3) for node in range(3)], [b"new"] * 3)
            grid.assert_copies_are_equal()

    def test_running_processes_join_the_new_council(self) -> None:
        """Second processes keep their memory, roles and rows from the old council, while all voters lose their
        directories."""
        with Pairs(nodes=3) as grid:
            for node in range(3):
                write_text(grid, node * K, "old")
            grid.wait_for_copies()
            grid.kill(1)
            write_text(grid, K, "new")
            for node in (0, 2):
                grid.kill(node)
            self.delete_council_files(grid)
            for node in range(3):
                grid.servers[node] = grid.launch(node)
            grid.wait_for_copies()
            self.assertEqual([read(grid, node * K, 3) for node in range(3)], [b"old", b"new", b"old"])
            grid.assert_copies_are_equal()


class Backup(unittest.TestCase):
    def test_backup_redirects_clients_to_the_primary(self) -> None:
        with Pairs(nodes=3) as grid, Connection(grid.second_port(), hello=False) as client:
            for op in ("hello", "read"):
                response = client.call(op)
                self.assertEqual(response["status"], "UNAVAILABLE")
                self.assertIn(f"served by its home process, at 127.0.0.1:{grid.port()}", response["message"])
                self.assertEqual(response["wrong_node"]["address"], f"127.0.0.1:{grid.port()}")
            status = client.call("status")["node_status"]
            self.assertEqual((status["copy_role"], status["copies"], status["second_process"]), (BACKUP, 2, True))

    def test_clients_cannot_crowd_out_the_council(self) -> None:
        """The council keeps working while every server is at max_connections."""
        with Pairs(nodes=3, server="max_connections = 8") as grid, contextlib.ExitStack() as stack:
            for port in [grid.port(node) for node in range(3)] + [grid.second_port(node) for node in range(3)]:
                for _ in range(16):
                    with contextlib.suppress(Closed, Malformed, OSError):
                        stack.enter_context(Connection(port, hello=False)).call("status")
            grid.kill(2)
            wait_until(
                lambda: grid.serves(2, second=True) or "serving node 2" in grid.seconds[2].log(),
                what="the second process to take over",
            )
            grid.start(2)
            wait_until(lambda: "keeps a copy" in grid.servers[2].log(), what="the home process to be heard")

    def test_records_from_the_wrong_sender_are_refused(self) -> None:
        with Pairs(nodes=3) as grid, Connection(grid.second_port(), hello=False) as stranger:
            sender = {"grid": grid.name, "node": 0, "nodes": 3, "segment_size": K}
            for wrong in (
                {},
                {"sender": {**sender, "node": 1}},
                {"sender": {**sender, "grid": "other"}},
                {"sender": {**sender, "second": True}},
                {"sender": sender, "reign": 5},
                {"sender": sender},
            ):
                response = stranger.call("records", first=0, records=bytes(64), **{"reign": 7, **wrong})
                self.assertIn(
                    response["status"],
                    ("FAILED_PRECONDITION", "INVALID_ARGUMENT", "DATA_LOSS", "PERMISSION_DENIED"),
                    wrong,
                )
            write_text(grid, 0, "hello")
            grid.assert_copies_are_equal()

    def test_malformed_responses_from_the_backup_do_no_harm(self) -> None:
        """The primary continues alone if the backup's port responds with garbage."""
        with Pairs(start=False, tls=False) as grid:
            with socket.create_server(("127.0.0.1", grid.second_port())) as listener:
                grid.servers[0] = grid.launch()
                for nonsense in (b"", b"\x00", b"\x05hello", b"\xff" * 20):
                    peer, _ = listener.accept()
                    with peer, contextlib.suppress(ConnectionError):
                        peer.recv(1 << 16)
                        peer.sendall(nonsense)
                write_text(grid, 0, "hello")
            grid.start_second()
            grid.wait_for_copies()
            grid.assert_copies_are_equal()

    def test_watchdog_is_extended_while_memory_is_allocated(self) -> None:
        """Allocating a large segment takes longer than any watchdog timeout, and happens after the process has reported
        READY."""
        usec = str(4 * PATIENCE_S * 10**6)
        with Pairs(environment={"WATCHDOG_USEC": usec}) as grid:
            for process in (grid.servers[0], grid.seconds[0]):
                for value in ("86400000000", usec):
                    process.wait_notice(f"WATCHDOG_USEC={value}")


if __name__ == "__main__":
    case.main()
