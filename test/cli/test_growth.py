#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What commands, metrics and the web page show of added nodes, migrations and a grid that fills up."""

import json
import os
import re
import shutil
import unittest
import urllib.request

from cli import run, start
from lib import case
from lib.grid import Grid, Port, neighbours
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until
from lib.web import Web

MIB = 1 << 20


class GrowingGrid(Grid):
    """A grid whose last initial node exports metrics."""

    def __init__(self, **options):
        super().__init__(**options)
        self.metrics_port, self.old_config = Port(), None

    def __exit__(self, *failure):
        self.metrics_port.close()
        super().__exit__(*failure)

    def launch(self, node=0, arguments=(), **options):
        return super().launch(
            node,
            [*arguments, *[f"--metrics-port={self.metrics_port.number}"] * (node == self.initial_nodes - 1)],
            **options,
        )

    def list_node(self, **options):
        """Keeps the former file as `old_config`."""
        self.old_config = shutil.copy(self.config, self.path("old.cfg"))
        return super().list_node(**options)

    def metrics(self):
        with urllib.request.urlopen(
            f"http://127.0.0.1:{self.metrics_port.number}/metrics", timeout=PATIENCE_S
        ) as response:
            return {name: float(value) for name, value in re.findall(r"(?m)^(\w+) (\S+)$", response.read().decode())}

    def json(self, *arguments, config=None):
        return json.loads(run("--json", *arguments, config=config or self.config).stdout)

    def findings(self, check):
        return [(finding["state"], finding["text"]) for finding in self.json("doctor") if finding["check"] == check]

    def load(self, name, keys):
        return self.mcomp(
            "dict",
            "load",
            name,
            "-",
            stdin=b"".join(b'{"key":"%d","value":"%s"}\n' % (key, b"x" * 3000) for key in keys),
            check=False,
        )


class AddedNodes(unittest.TestCase):
    def test_the_reason_why_a_node_has_not_joined(self):
        with GrowingGrid(nodes=2) as grid:
            grid.list_node()
            status = run("status", config=grid.config)
            self.assertEqual(status.returncode, 0)
            self.assertIn("2 of 2 nodes up", status.stdout)
            self.assertIn("node 2 has not joined: its server does not respond: start 'mcompd --node 2'", status.stdout)

            new_config = shutil.copy(grid.config, grid.path("new.cfg"))
            shutil.copy(grid.old_config, grid.config)
            grid.config, shared_config = new_config, grid.config
            grid.servers[2] = grid.launch(2)
            reason = r"node \d has no added_node 2"
            for config in (new_config, shared_config):
                wait_until(
                    lambda config=config: re.search(
                        f"node 2 has not joined: {reason}", run("status", config=config).stdout
                    ),
                    what="the reason",
                )
            self.assertEqual([node["state"] for node in grid.json("status")], ["up", "up", "joining"])
            # A late response is a reason, too.
            wait_until(lambda: re.search(reason, grid.findings("added nodes")[0][1]), what="the finding")
            self.assertEqual(run("status", "--node", 2, config=new_config).returncode, 1)
            wait_until(lambda: grid.metrics()["mcomp_join_blocked"] == 1, what="the metric")

            shutil.copy(new_config, shared_config)
            wait_until(lambda: "3 of 3 nodes up, 3 MiB" in run("status", config=new_config).stdout, what="the join")
            wait_until(
                lambda: (grid.metrics()["mcomp_nodes"], grid.metrics()["mcomp_join_blocked"]) == (3, 0),
                what="the metrics",
            )
            self.assertEqual(grid.findings("added nodes"), [])

    def test_servers_see_a_replaced_file_in_a_mounted_directory(self):
        """The arrangement of docker/kubernetes."""
        with GrowingGrid(start=False) as grid:
            mounted = grid.path("mounted/mcomp.cfg")
            os.makedirs(mounted)
            shutil.copy(grid.config, mounted)
            grid.config, own_config = mounted, grid.config
            grid.start()
            grid.config = own_config
            node = grid.list_node()
            os.replace(shutil.copy(grid.config, grid.path("edited")), os.path.join(mounted, "mcomp.cfg"))
            grid.start_added(node)
            grid.wait_until_joined(node)
            self.assertEqual([node["state"] for node in grid.json("status", config=mounted)], ["up", "up"])

    def test_commands_with_the_old_file_cover_the_added_node(self):
        with GrowingGrid(migration="off", nodes=2, segment_size="4MiB", snapd=True) as grid:
            grid.mcomp("dict", "put", "sessions", "ana", "here")
            with start("--json", "top", "--interval", "100ms", config=grid.config) as top:
                try:
                    self.assertEqual(len(json.loads(top.stdout.readline())["nodes"]), 2)
                    grid.add_node()
                    wait_until(
                        lambda: [node["state"] for node in json.loads(top.stdout.readline())["nodes"]] == ["up"] * 3,
                        what="the node in top",
                    )
                finally:
                    top.kill()
            old, at = grid.old_config, 8 * MIB + 4096
            self.assertEqual([node["snapshot"]["state"] for node in grid.json("status", config=old)], ["up"] * 3)
            self.assertEqual(grid.json("status", "--node", 2, config=old)[0]["state"], "up")
            self.assertEqual([node["node"] for node in grid.json("stats", "--each", config=old)], [0, 1, 2])
            self.assertEqual(len(grid.json("map", config=old)["nodes"]), 3)
            self.assertIn("3 of 3 answer", run("doctor", config=old).stdout)
            self.assertRegex(grid.findings("capacity")[-1][1], 'added node 2 is empty: .* remove migration = "off"')
            for arguments in (
                ("write", at, "--text", "hello"),
                ("add", at + 8, 1),
                ("cas", at + 8, 1, 2),
                ("txn", f"add {at + 8} 1"),
                ("txn", "list"),
                ("clients", "--node", 2),
                ("bench", "--address", at, "--seconds", "0.1"),
            ):
                self.assertEqual(run(*arguments, config=old).returncode, 0, arguments)
            self.assertEqual(run("read", at, 9, config=old).stdout, "hello\0\0\0\3")
            self.assertIn("hello", run("dump", at, 16, config=old).stdout)
            self.assertEqual(run("read", 12 * MIB, 1, config=old).returncode, 1)
            take(grid)
            wait_until(
                lambda: "hello" in run("snapshot", "read", "--raw", "newest", at, 5, config=old).stdout,
                what="the snapshot",
            )

    def test_the_page_shows_the_added_node_now_and_in_the_past(self):
        with GrowingGrid(nodes=2, segment_size="4MiB", snapd=True) as grid, Web(grid) as web:
            grid.mcomp("region", "create", "first", "4KiB")
            before = take(grid)["take_snapshot"]["file"]
            grid.add_node()
            grid.mcomp("region", "create", "later", "4KiB", "--node", 2)
            grid.mcomp("write", "later", "--text", "hello")
            after = take(grid)["take_snapshot"]["file"]
            address = grid.json("region", "show", "later")["address"]
            wait_until(lambda: web.json("grid")["nodes"] == 3, what="the node count")
            self.assertLessEqual({"join_text", "migration"}, set(web.json("status")[0]))
            for moment in ({}, {"at": after}):
                self.assertEqual(
                    web.get("bytes", pages=f"{address // 4096}-{address // 4096}", **moment)[:6], b"\1hello"
                )
                self.assertIn("later", [region["name"] for region in web.json("regions", **moment)["regions"]])
            two = {"from": before, "to": after}
            self.assertEqual(
                [region["bytes"] for region in web.json("changes", **two)["regions"] if region["name"] == "later"], [5]
            )
            self.assertEqual(len(web.json("places", name="later", **two)["places"]), 1)


class Migrations(unittest.TestCase):
    def test_a_split_dictionary_is_shown_and_served_as_one(self):
        keys = 4000
        with GrowingGrid(nodes=2, segment_size="16MiB", snapd=True) as grid:
            grid.add_node()
            self.assertEqual(grid.load("big", range(keys)).returncode, 0)
            wait_until(
                lambda: any(
                    2 in region["nodes"] and region["structure"] for region in grid.json("region", "list")["regions"]
                ),
                what="a part on node 2",
            )
            wait_until(
                lambda: (
                    re.findall(r"(?m)^(dict\S+) .* (\d+) entries", run("region", "list", config=grid.config).stdout)
                    == [("dict/big", str(keys))]
                ),
                what="one row with all entries",
            )
            self.assertGreater(sum(node["migration"]["completed"] for node in grid.json("status")), 0)
            self.assertIn(
                "'mcomp dict save big FILE'", run("save", "dict/big", grid.path("part"), config=grid.config).stderr
            )
            self.assertEqual(grid.findings("dictionaries"), [("ok", "1, undamaged and with free space")])
            take(grid)
            ports = neighbours(3)
            for port in ports:
                self.addCleanup(port.close)
            with start("serve", "newest", "--listen", f"127.0.0.1:{ports[0].number}", config=grid.config) as serve:
                try:
                    self.assertIn(b"3 nodes", serve.stdout.readline())
                    saved = run("--connect", f"127.0.0.1:{ports[0].number}", "dict", "save", "big", "-")
                finally:
                    serve.kill()
            self.assertEqual(
                sorted(int(json.loads(line)["key"]) for line in saved.stdout.splitlines()),
                list(range(keys)),
                saved.stderr,
            )

    def test_watch_follows_a_migration(self):
        with GrowingGrid(segment_size="16MiB") as grid:
            grid.mcomp("dict", "put", "moves", "a", "1")
            region = grid.json("region", "show", "dict/moves")
            grid.mcomp("region", "create", "neighbour", "4KiB", "--at", region["address"] + region["length"])
            with start("--json", "watch", "dict/moves", 64, config=grid.config) as watch:
                try:
                    self.assertEqual(json.loads(watch.stdout.readline())["address"], region["address"])
                    grid.mcomp("region", "grow", "dict/moves", "3MiB")
                    begin = next(event for event in map(json.loads, watch.stdout) if event["event"] == "begin")
                    self.assertEqual(begin["address"], grid.json("region", "show", "dict/moves")["address"])
                finally:
                    watch.kill()
            wait_until(lambda: grid.metrics()["mcomp_migrations_total"] == 1, what="the metric")

    def save_during(self, grid, action):
        """Saves the whole grid into a pipe that stays full while `action` runs. Returns the exit status and the
        messages."""
        with start("save", 0, "all", "-", config=grid.config) as save:
            try:
                self.assertTrue(save.stdout.read(1))
                action()
                messages = save.communicate(timeout=PATIENCE_S)[1]
            finally:
                save.kill()
        return save.returncode, messages.decode()

    def test_save_fails_only_if_a_structure_migrates_meanwhile(self):
        def change_other_regions():
            grid.mcomp("region", "drop", "replaced")
            grid.mcomp("region", "create", "replaced", "2MiB")
            grid.mcomp("dict", "put", "new", "a", "1")

        with GrowingGrid(segment_size="16MiB") as grid:
            grid.mcomp("dict", "put", "moves", "a", "1")
            region = grid.json("region", "show", "dict/moves")
            grid.mcomp("region", "create", "neighbour", "4KiB", "--at", region["address"] + region["length"])
            grid.mcomp("region", "create", "replaced", "4KiB")
            self.assertEqual(self.save_during(grid, change_other_regions), (0, ""))
            code, messages = self.save_during(grid, lambda: grid.mcomp("region", "grow", "dict/moves", "3MiB"))
            self.assertEqual(code, 1)
            self.assertIn("dict/moves has migrated meanwhile", messages)

    def test_doctor_warns_before_the_grid_is_full(self):
        with GrowingGrid(segment_size="16MiB") as grid:
            grid.mcomp("dict", "put", "one", "a", "1")
            self.assertEqual([state for state, _ in grid.findings("capacity")], ["ok"])
            grid.mcomp("region", "create", "other", "13MiB")
            ((state, text),) = grid.findings("capacity")
            self.assertEqual(state, "hint")
            self.assertRegex(text, r"^only [\d.]+ [KM]iB of 16 MiB is free .* add a node")
            metrics = grid.metrics()
            self.assertEqual(metrics["mcomp_capacity_bytes"], 16 * MIB)
            self.assertTrue(
                2 * MIB < metrics["mcomp_capacity_free_bytes"] < 3 * MIB, metrics["mcomp_capacity_free_bytes"]
            )

    def test_doctor_reports_a_full_dictionary_once(self):
        with GrowingGrid(segment_size="12MiB") as grid:
            # The first time, another part may still grow after the refusal, and the node then forgets it.
            for _ in range(2):
                self.assertNotEqual(grid.load("big", range(5000)).returncode, 0)
            ((state, text),) = grid.findings("dictionaries")
            self.assertEqual(state, "bad", text)
            self.assertRegex(text, r"^dict/big has a part that is \d+ % full, .* so new keys are refused: add a node")

    def test_doctor_says_how_to_name_raw_data(self):
        with GrowingGrid(segment_size="16MiB") as grid:
            grid.mcomp("dict", "put", "one", "a", "1")
            grid.mcomp("region", "grow", "dict/one", "4MiB")  # A shorter one would migrate despite the raw data.
            region = grid.json("region", "show", "dict/one")
            grid.mcomp("region", "create", "neighbour", "4KiB", "--at", region["address"] + region["length"])
            grid.mcomp("write", 15 * MIB, "--text", "raw")
            self.assertNotEqual(grid.load("one", range(2000)).returncode, 0)
            self.assertRegex(
                grid.findings("dictionaries")[0][1],
                r"^dict/one is \d+ % full, and cannot grow where it is or move elsewhere",
            )
            self.assertRegex(
                grid.findings("capacity")[-1][1],
                "node 0, because it has data outside all regions, first at 0xf00000: .* --at ADDRESS",
            )
            grid.mcomp("region", "create", "raw", "4KiB", "--at", 15 * MIB)
            self.assertEqual(
                [state for check in ("dictionaries", "capacity") for state, _ in grid.findings(check)], ["ok", "ok"]
            )


if __name__ == "__main__":
    case.main()
