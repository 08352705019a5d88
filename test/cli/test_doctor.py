#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp doctor: all well, and each thing that it is there to find."""
import contextlib
import ctypes
import json
import os
import pathlib
import re
import resource
import shutil
import signal
import socket
import subprocess
import unittest
import urllib.request

from cli import run
from lib import case
from lib.grid import SHARED_MEMORY, Grid, JournaledGrid, Port
from lib.pairs import Pairs
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.stalls import Late, assert_answered, timing, with_timeout_option
from lib.waiting import PATIENCE, idle, wait_until

MADV_COLLAPSE = 25  # of Linux 6.1


class Doctor(unittest.TestCase):
    def findings(self, grid, config=None, time_out=PATIENCE):
        """(exit code, {check: [(state, text), …]})"""
        done = run("--json", "--timeout", time_out, "doctor", config=config or grid.config)
        found = {}
        for finding in json.loads(done.stdout):
            found.setdefault(finding["check"], []).append((finding["state"], finding["text"]))
        return done.returncode, found

    def findings_without(self, grid, time_out, *dead):
        """Like findings(), but raises Late if a node that is not dead missed the timeout."""
        code, found = self.findings(grid, time_out=time_out)
        assert_answered("\n".join(text for findings in found.values() for _, text in findings))
        with timing():  # the live nodes probe each other within the same timeout
            self.assertEqual([text for state, text in found.get("network", ()) if state == "bad" and "refused" not in text], [])
        if "clocks" not in found or any("not checked" in text for _, text in found["memory"]):
            raise Late(f"a request timed out: {found}")
        for _, text in found["servers"]:
            if text == "no server responds" or set(re.findall(r"[\d-]+", text.partition("likewise for")[2])) - set(map(str, dead)):
                raise Late(text)
        return code, found

    def test_a_node_without_its_volume_does_not_have_its_data_on_disk(self):
        with JournaledGrid(nodes=2, snapd=True) as grid:
            grid.mcomp("write", "1MiB", "--text", "lost")
            grid.mcomp("snapshot", "now")
            grid.mcomp("write", 0, "--text", "newer")  # so node 1 cannot go back to the snapshot by itself
            self.assertIn("2 of 2 nodes have all their data on disk", str(self.findings(grid)))
            grid.kill(1)
            for path in (*pathlib.Path(SHARED_MEMORY).glob(f"mcomp.{grid.name}.1*"), *pathlib.Path(grid.path("")).rglob(f"{grid.name}.1.*")):
                path.unlink()
            grid.start(1)
            wait_until(lambda: "power cut would" not in str(self.findings(grid)), what="a new journal")
            code, found = self.findings(grid)
            self.assertEqual((code, "have all their data" in str(found)), (1, False), found)

    def test_a_sound_grid(self):
        with Grid(nodes=2, snapd=True) as grid:
            grid.mcomp("snapshot", "now")
            code, found = self.findings(grid)
            self.assertEqual(code, 0, found)
            for check in ("servers", "configuration", "clocks", "network", "snapshots"):
                self.assertEqual([state for state, _ in found[check]], ["ok"], found)
            text = run("doctor", config=grid.config).stdout
            self.assertRegex(text, r"(?m)^ok    servers        2 of 2 answer$")

    def test_machines_may_differ_in_retired_settings_and_trust(self) -> None:
        with Grid(nodes=2, settings='defaults = "0.8" strict_names = true') as grid:
            grid.settings = "trusted_network = true"
            grid.write_config()
            grid.kill(0)
            grid.restart(0)
            self.assertEqual([state for state, _ in self.findings(grid)[1]["configuration"]], ["ok"])

    def test_two_copies_on_one_machine_are_not_called_safe(self):
        with ReplicatedGrid(segment_size=1 << 20) as grid:
            self.assertEqual([(state, "node 0 has both on one machine" in text) for state, text in self.findings(grid)[1]["copies"]], [("hint", True)])
            grid.list_node()
            done = run("copies", "--wait", "1ms", "--timeout", "1s", config=grid.config)
            self.assertEqual((done.returncode, "node 3, home process" in done.stderr), (1, True), "a node that has yet to join has no copies")

    def wait_for_finding(self, grid: Grid, check: str, pattern: str, time_out: str = PATIENCE) -> None:
        wait_until(lambda: any(re.search(pattern, f"{state} {text}") for state, text in self.findings(grid, time_out=time_out)[1].get(check, ())), what=pattern)

    def test_a_second_process_gets_the_same_checks(self) -> None:
        with ReplicatedGrid(segment_size=1 << 20, tls=True, snapd=True) as grid:
            self.wait_for_finding(grid, "council", "^ok .* 3 of 3 members")
            # Only the process that gets SIGHUP switches to the renewed copies.
            config, directory = pathlib.Path(grid.config), grid.path(f"tls-{grid.name}")
            shutil.copytree(directory, f"{directory}-new")
            config.write_text(config.read_text(encoding="utf-8").replace(directory, f"{directory}-new"), encoding="utf-8")
            for name in ("node-1", "ca"):
                grid.mcomp("cert", "renew", name, "--days", 2)
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write('user "new" { monitor = true }\n')
            grid.processes[1, SECOND].kill(signal.SIGHUP)
            resource.prlimit(grid.processes[1, SECOND].pid, resource.RLIMIT_NOFILE, (500, 500))
            self.wait_for_finding(grid, "security", "^hint the certificate of node 1's second process expires")
            self.wait_for_finding(grid, "open files", "node 1's second process: the limit of 500")
            self.wait_for_finding(grid, "configuration", "^bad node 0's second process runs with a different")
            wait_until(lambda: b"the CA, as node 1's second process has it, expires" in grid.mcomp("status").stderr, what="a warning of status")
            grid.kill_snapshot_process(2, SECOND)
            self.wait_for_finding(grid, "snapshots", "^bad .*start 'mcomp-snapd --node 2 --second'", "5s")
            # After a takeover, the finding is about the snapshot process next to the new primary.
            grid.kill_process(2, HOME)
            grid.kill_snapshot_process(2, HOME)
            self.wait_for_finding(grid, "snapshots", f"^bad .*:{grid.second_snapshot_ports[2].number}: .*every snapshot fails$", "1s")

    @case.only_in_full_runs
    def test_a_council_loses_its_members(self) -> None:
        with ReplicatedGrid(segment_size=1 << 20, snapd=True) as grid:
            port = Port()
            self.addCleanup(port.close)
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write(f"server {{ second_metrics_port = {port.number} }}\n")
            grid.kill_process(0, SECOND)
            grid.start_processes((0, SECOND))
            grid.processes[0, SECOND].wait_notice("READY=1")

            def has_metrics(*lines: str) -> bool:
                with urllib.request.urlopen(f"http://127.0.0.1:{port.number}/metrics") as response:
                    return set(lines) <= set(response.read().decode().splitlines())
            wait_until(lambda: has_metrics("mcomp_serves 0", "mcomp_council_has_leader 1", "mcomp_snapshot_process_up 1"), what="a healthy standby")
            grid.kill_process(2, HOME)
            self.wait_for_finding(grid, "council", "^bad 2 of 3 .* home process of node 2", "5s")
            grid.kill_process(1, HOME)
            grid.kill_snapshot_process(0, SECOND)
            self.wait_for_finding(grid, "council", "^bad no process can take over .*'mcomp recover'", "3s")
            wait_until(lambda: has_metrics("mcomp_council_has_leader 0", "mcomp_snapshot_process_up 0"), what="both failures")

    def test_a_pending_node_is_no_other_configuration(self) -> None:
        with Grid(nodes=2) as grid:
            grid.list_node()
            grid.kill(0)
            grid.restart(0)
            self.assertEqual([state for state, _ in self.findings(grid)[1]["configuration"]], ["ok"])

    def test_another_configuration_and_a_dead_node(self):
        with Grid(nodes=2) as grid:
            with open(grid.config, encoding="utf-8") as file:
                other = file.read() + "\nserver { max_connections = 17 }\n"
            path = grid.path("other.cfg")
            with open(path, "w", encoding="utf-8") as file:
                file.write(other)
            code, found = self.findings(grid, path)
            self.assertEqual((code, [state for state, _ in found["configuration"]]), (0, ["hint"]), "it may be a client's")
            self.assertIn("but not with " + path, found["configuration"][0][1])
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write("server { max_connections = 17 }\n")
            self.assertEqual([state for state, _ in self.findings(grid)[1]["configuration"]], ["hint"], "a file that changed since the start")
            grid.kill(0)
            grid.restart(0)
            code, found = self.findings(grid)
            self.assertEqual((code, [state for state, _ in found["configuration"]]), (1, ["bad"]))
            self.assertIn("node 1 runs with a different mcomp.cfg, or with an older version of it", found["configuration"][0][1])
            grid.kill(1)

            def check(time_out):
                code, found = self.findings_without(grid, time_out, 1)
                self.assertEqual(found.get("clocks"), [("ok", "synchronized")])
                self.assertEqual((code, found["servers"][0][0]), (1, "bad"))
                self.assertNotIn("network", found)
                self.assertIn("read its log", found["servers"][0][1])
                self.assertRegex(found["skipped"][0][1], "^capacity, dictionaries, .* not checked")
            with_timeout_option(self, check)

    def test_one_cause_makes_one_finding(self) -> None:
        with Grid(nodes=6, launcher=("prlimit", "--nofile=100:100")) as grid:
            def assert_one_finding(time_out, dead, check, pattern):
                found = self.findings_without(grid, time_out, *dead)[1]
                self.assertEqual([name for name, findings in found.items() for state, _ in findings if state == "bad"], ["servers"], found)
                self.assertEqual(len(found.get(check, ())), 1, found)
                self.assertRegex(found[check][0][1], pattern)

            grid.kill(2)
            with_timeout_option(self, lambda time_out: assert_one_finding(time_out, [2], "open files", r"^node 0: the limit .*; likewise for nodes 1, 3-5$"))
            grid.kill(4)
            grid.kill(5)
            with_timeout_option(self, lambda time_out: assert_one_finding(time_out, [2, 4, 5], "servers", r"node 2.*; likewise for nodes 4, 5$"))

    def test_copies_that_were_switched_off(self) -> None:
        with Pairs(nodes=3) as grid:
            grid.mcomp("copies", "1")
            self.assertEqual(grid.status()["copy_reason"], 6)  # REASON_CODE_COPIES_OFF
            (state, text), = self.findings(grid)[1]["copies"]
            self.assertEqual(state, "bad")
            self.assertRegex(text, "switched off for nodes 0-2, .* remove copies .* restart the home processes")

    def test_own_data_under_the_name_of_a_log(self) -> None:
        with Grid(nodes=1, segment_size="4MiB") as grid:
            grid.mcomp("region", "create", "log/app", "1MiB")
            grid.mcomp("write", "log/app", "--text", "my own notes")
            (state, text), = self.findings(grid)[1]["logs"]
            self.assertEqual((state, "nothing to do" in text), ("hint", True))

    def test_a_damaged_file_of_labels(self):
        with Grid(snapd=True) as grid:
            grid.mcomp("snapshot", "now", "--label", "best")
            (file,) = pathlib.Path(grid.path("")).rglob("*.labels")
            file.write_bytes(b"damaged")
            self.wait_for_finding(grid, "snapshots", "^bad node 0 cannot read its labels")

    def test_a_primary_at_max_connections_is_not_called_down(self):
        with ReplicatedGrid(server="max_connections = 12", tls=False) as grid, contextlib.ExitStack() as clients:

            def is_reported():
                with contextlib.suppress(OSError):
                    clients.enter_context(socket.create_connection(("127.0.0.1", grid.port(0))))
                found = self.findings(grid, time_out="1s")[1]
                return "has reached max_connections" in str(found.get("connections")) and "process" not in found and found

            for _ in range(12):
                clients.enter_context(socket.create_connection(("127.0.0.1", grid.port(0))))
            self.assertNotIn("has not taken over", str(wait_until(is_reported, what="the cause")))

    def test_nodes_that_do_not_know_each_other(self):
        """They connect, and that is all."""
        with Grid(nodes=3, tls=True) as grid:
            self.assertEqual([state for state, _ in self.findings(grid)[1]["network"]], ["ok"])
            grid.authorities[grid.name].node(1, first_day=-9, last_day=-2)
            grid.kill(1)
            grid.restart(1)
            (state, text), = self.findings(grid)[1]["network"]
            self.assertEqual(state, "bad")
            self.assertRegex(text, "nodes 0, 2 cannot reach node 1: .*expired at")

    def test_a_large_grid_has_a_sample_of_its_links_tested(self) -> None:
        with Grid(nodes=17) as grid:
            self.assertRegex(self.findings(grid)[1]["network"][0][1], "^136 of the 272 links between nodes were tested")
            self.assertIn(b"all nodes can reach each other", grid.mcomp("doctor", "--all-links").stdout)

    @case.only_in_full_runs
    def test_a_broken_link_in_the_sample_has_all_tested(self) -> None:
        with Grid(nodes=17, tls=True) as grid:
            grid.authorities[grid.name].node(16, first_day=-9, last_day=-2)
            grid.kill(16)
            grid.restart(16)
            texts = "\n".join(text for _, text in self.findings(grid)[1]["network"])  # slow handshakes add findings
            self.assertRegex(texts, r"(?m)^nodes 0-15 cannot reach node 16")

    def test_memory_of_an_unreachable_node_is_not_called_intact(self):
        with Grid(nodes=2) as grid:
            grid.kill(1)
            expected = [("ok", "no node that answers is waiting for a recovery")]
            with_timeout_option(self, lambda time_out: self.assertEqual(self.findings_without(grid, time_out, 1)[1].get("memory"), expected))

    def test_nothing_is_said_of_what_nobody_has_answered(self):
        with Grid(nodes=2, start=False) as grid:
            code, found = self.findings(grid, time_out="300ms")
            self.assertEqual((code, set(found)), (1, {"servers"}))

    def test_snapshots_that_cannot_be_written(self):
        with Grid(nodes=1, snapd=True) as grid:
            grid.kill_snapd(0)
            code, found = self.findings(grid)
            self.assertEqual((code, [state for state, _ in found["snapshots"]]), (1, ["bad"]))
            self.assertIn("start mcomp-snapd there", found["snapshots"][0][1])
            grid.start_snapd(0)
            self.assertEqual([state for state, _ in self.findings(grid)[1]["snapshots"]], ["hint"])
            folder = grid.path("snapshots")
            with open(folder, "w", encoding="utf-8"):
                pass  # a file where the folder should be
            code, found = self.findings(grid)
            self.assertEqual((code, found["snapshots"][0][0]), (1, "bad"))
            self.assertIn("cannot write to its folder", found["snapshots"][0][1])
            os.remove(folder)

    def test_a_newest_snapshot_that_is_damaged(self):
        with Grid(nodes=1, snapd=True) as grid:
            grid.mcomp("snapshot", "now")
            (name,) = os.listdir(grid.path("snapshots"))
            os.truncate(grid.path(f"snapshots/{name}"), 100)
            (state, text), = self.findings(grid)[1]["snapshots"]
            self.assertEqual(state, "bad")
            self.assertIn(f"{name}, is damaged", text)

    def test_a_snapshot_of_before_the_process_started(self):
        with Grid(nodes=1, snapd=True) as grid:
            self.assertIn("has none", self.findings(grid)[1]["snapshots"][0][1])
            grid.mcomp("snapshot", "now")
            grid.kill_snapd(0)
            grid.start_snapd(0)
            (state, text), = self.findings(grid)[1]["snapshots"]
            self.assertEqual(state, "ok")
            self.assertRegex(text, "the last one is .* old")

    def test_a_server_without_a_processor(self):
        """Its own latencies do not show that."""
        with Grid(nodes=2) as grid:
            def found_after_a_stop():
                grid.servers[1].kill(signal.SIGSTOP)
                idle(1.5)  # each of its threads has something to do once a second
                grid.servers[1].kill(signal.SIGCONT)
                return [(state, text) for state, text in self.findings(grid)[1].get("processor", []) if "node 1" in text]
            (state, text), = wait_until(found_after_a_stop, what="a server that had to wait")
            self.assertEqual(state, "hint")
            self.assertRegex(text, r"node 1: the server had to wait up to [\d.]+ m?s for a processor in the last 10 s")

    def test_an_operation_log_on_a_full_disk(self):
        with Grid(nodes=1, oplog='file = "ops.log"') as grid:
            self.assertNotIn("operation log", self.findings(grid)[1])
            limits = resource.prlimit(grid.servers[0].pid, resource.RLIMIT_FSIZE)
            resource.prlimit(grid.servers[0].pid, resource.RLIMIT_FSIZE, (0, limits[1]))

            def found_after_a_write():
                grid.mcomp("write", 0, "--text", "x")
                return self.findings(grid)[1].get("operation log", [("", "")])[0]
            state, text = wait_until(lambda: (found := found_after_a_write())[0] == "bad" and found, what="a log that loses lines")
            self.assertRegex(text, r"node 0: write .*ops\.log.*: make room")
            self.assertEqual(self.findings(grid)[0], 1)
            resource.prlimit(grid.servers[0].pid, resource.RLIMIT_FSIZE, limits)
            state, text = wait_until(lambda: (found := found_after_a_write())[0] == "hint" and found, what="a log that is written again")
            self.assertRegex(text, r"has lost \d+ lines since its server started")

    def test_too_few_descriptors(self):
        with Grid(nodes=1, launcher=("prlimit", "--nofile=100:100")) as grid:
            (state, text), = self.findings(grid)[1]["open files"]
            self.assertEqual(state, "hint")
            self.assertIn("node 0: the limit of 100 is too low for max_connections = 4096", text)

    def test_huge_pages_are_an_option_of_the_mount(self):
        own = ["unshare", "--mount", "sh", "-c", "mount -t tmpfs -o size=1400m,huge=advise tmpfs /dev/shm && exec \"$@\"", "sh"]
        if os.geteuid() != 0 or subprocess.run([*own, "true"], capture_output=True, check=False).returncode:
            self.skipTest("needs root, name spaces for mounts, and a kernel with huge pages for tmpfs")
        with Grid(nodes=1, segment_size="1GiB", launcher=own) as grid:
            self.assertNotIn("huge pages", self.findings(grid)[1])
            inside = ["nsenter", f"--target={grid.servers[0].pid}", "--mount"]
            subprocess.run([*inside, "mount", "-o", "remount,huge=never", "/dev/shm"], check=True)
            if ctypes.CDLL(None).madvise(None, ctypes.c_size_t(0), MADV_COLLAPSE) == 0:  # segments get them all the same
                self.assertNotIn("huge pages", self.findings(grid)[1])
                return
            (state, text), = self.findings(grid)[1]["huge pages"]
            self.assertEqual(state, "hint")
            subprocess.run([*inside, "sh", "-c", text[text.index("mount "):text.index(", before")]], check=True)
            self.assertNotIn("huge pages", self.findings(grid)[1])


if __name__ == "__main__":
    case.main()
