#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The machines and the grid's health in `machine list` and `status`, and the causes that `doctor` reports."""

import json
import os
import re
import signal
import unittest
from pathlib import Path
from unittest import mock

from lib import case
from lib.grid import Grid, JournaledGrid, Port
from lib.incidents import INCIDENTS, SEGMENT_BYTES, IncidentGrid
from lib.replicated import HOME
from lib.waiting import PATIENCE, wait_until
from lib.wire import Connection


def wait_for_output(grid: Grid, pattern: str, *command: str, incident: str = "") -> str:
    def read_match() -> str:
        text = grid.mcomp("--timeout", "3s", *command, check=False).stdout.decode()
        if re.search(pattern, text):
            return text
        if isinstance(grid, IncidentGrid):
            grid.sustain(incident)
        return ""

    return wait_until(read_match, what=f"{pattern} from {command}")


def wait_for_view(grid: Grid, pattern: str, incident: str = "") -> dict:
    return json.loads(wait_for_output(grid, pattern, "--json", "machine", "list", incident=incident))


class Health(unittest.TestCase):
    def test_each_incident_is_named_first(self) -> None:
        with IncidentGrid(snapd=False) as grid:
            wait_for_output(grid, r"; it can lose any one machine\.\n$", "status")
            self.check_revoked_certificate(grid)
            self.check_idle_disk(grid)
            if not case.is_short_run():  # It waits for the next probe.
                self.check_deleted_council(grid)
            for name, cause in INCIDENTS.items():
                with grid.incident(name):
                    if name == "slow_disk":  # the test machine's own disk may be slow too
                        wait_for_output(grid, f"hint +disk +{cause}", "doctor", incident=name)
                        wait_for_view(grid, cause, name)
                        continue
                    wait_for_output(grid, rf"^BAD +\w+ +{cause}.*\n +remedy: .*\n +effect: ", "doctor", incident=name)
                    view = wait_for_view(grid, f"The grid [a-z ]+: {cause}", name)
                    if name == "dead_machine":
                        self.check_dead_machine(grid, view)

    def check_revoked_certificate(self, grid: Grid) -> None:
        config = Path(grid.config)
        original = config.read_text(encoding="utf-8")
        serial = grid.authorities[grid.name].certificate("node-1").serial()
        config.write_text(original.replace("security {", f'security {{ revoked = "{serial}" '), encoding="utf-8")
        text = wait_for_output(grid, r"^BAD +certificate +machine \S+ uses a revoked", "doctor")
        config.write_text(original, encoding="utf-8")
        self.assertNotIn("disks that hang", text)

    def check_idle_disk(self, grid: IncidentGrid) -> None:
        """Nothing but the probe uses this directory, so the cause has no effects."""
        blocker = Path(grid.disk(2, "snapshots"))
        blocker.touch()
        wait_until(lambda: grid.status(2, HOME).get("disk_problem"), what="a failed probe")
        done = grid.mcomp("doctor", check=False)
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stdout, rb"BAD +disk +machine 127.0.0.3 cannot write to its disk \(snapshot directory")
        self.assertNotIn(b"survive the loss of a machine", done.stdout)
        self.assertIn(b"warning: node 2 has a bad disk (snapshot", grid.mcomp("copies", "--wait", PATIENCE).stderr)
        blocker.unlink()
        wait_for_output(grid, "it can lose any one machine", "status")

    def check_deleted_council(self, grid: IncidentGrid) -> None:
        (log,) = Path(grid.disk(2, "")).rglob("*.council/log")
        moved = log.parent.rename(log.parent.with_suffix(".moved"))
        wait_for_view(grid, "machine 127.0.0.3 .*council directory.*its log is missing")
        moved.rename(log.parent)
        wait_for_output(grid, "it can lose any one machine", "status")

    def check_dead_machine(self, grid: Grid, view: dict) -> None:
        dead = view["machines"][1]
        self.assertEqual((dead["state"], dead["nodes"], dead["serves"], dead["version"]), ("down", [0, 1], [], None))
        self.assertIs(view["health"]["can_lose_machine"], False)

        def find_only_cause() -> list[dict]:
            findings = json.loads(grid.mcomp("--json", "--timeout", "5s", "doctor", check=False).stdout)
            roots = [one.get("id") for one in findings if one["state"] == "bad" and "cause" not in one]
            return findings if roots == ["machine_down:127.0.0.2"] else []

        cause, *others = wait_until(find_only_cause, what="one cause for all problems")
        self.assertRegex(cause["remedy"], r"systemctl start mcomp.*mcomp machine replace 127\.0\.0\.2")
        self.assertNotIn(("ok", "servers"), [(one["state"], one["check"]) for one in others])
        self.assertIn("council", [one["check"] for one in others if one.get("cause") == cause["id"]])

    def test_killed_disk_probe_is_replaced(self) -> None:
        with JournaledGrid() as grid, Connection(grid.port(0)) as node:
            server = grid.servers[0].pid
            os.kill(int(Path(f"/proc/{server}/task/{server}/children").read_text(encoding="ascii")), signal.SIGKILL)
            Path(grid.path("journal")).rename(grid.path("moved"))
            Path(grid.path("journal")).touch()
            wait_until(lambda: node.call("status")["node_status"].get("disk_problem"), what="a failed probe")
            Path(grid.path("journal")).unlink()
            Path(grid.path("moved")).rename(grid.path("journal"))

    def test_memory_disk_and_rights(self) -> None:
        with Grid(nodes=2, segment_size=SEGMENT_BYTES, tls=True) as grid:
            grid.mcomp("region", "create", "first", "1MiB")
            before = wait_for_view(grid, r'"memory_used_bytes": ?\d.*"disk_bytes": ?\d')
            grid.mcomp("region", "create", "second", "2MiB")
            after = wait_for_view(grid, r'"memory_used_bytes": ?\d')
            self.assertEqual(before["memory_free_bytes"] - after["memory_free_bytes"], 2 << 20)
            self.assertIn("it cannot afford to lose a machine, because it keeps only one copy", after["health"]["text"])
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write('user "app" { read = "0..4KiB" }\n')
            for node in range(2):
                grid.kill(node)
                grid.restart(node)
            user = grid.authorities[grid.name].user("app").environment()
            with mock.patch.dict(os.environ, user):
                view = json.loads(grid.mcomp("--json", "machine", "list").stdout)
            self.assertEqual(view["health"]["state"], "unknown")
            self.assertEqual((view["memory_free_bytes"], view["machines"][0]["disk_bytes"]), (None, None))

    def test_a_pod_gets_remedies_for_kubernetes(self) -> None:
        with Grid(nodes=2, environment={"MCOMP_RUNNER": "container", "KUBERNETES_SERVICE_HOST": "unused"}) as grid:
            grid.kill(1)
            wait_for_output(grid, r"^BAD +process +the server of node 1 .*\n +remedy: +run 'kubectl ", "doctor")

    def test_remedies_name_the_chart(self) -> None:
        with Grid(nodes=1, tls=True, environment={"MCOMP_RUNNER": "helm"}) as grid:
            with mock.patch.dict(os.environ, grid.authorities[grid.name].user("app").environment()):
                self.assertIn(b"the chart's value 'users'", grid.mcomp("read", 0, 1, check=False).stderr)
            port = Port("127.0.0.1")
            self.addCleanup(port.close)
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write(f'added_node 1 {{ address = "127.0.0.1:{port.number}" }}\n')
            wait_for_output(grid, "node 1 has not joined: .* describe statefulset", "doctor")


if __name__ == "__main__":
    case.main()
