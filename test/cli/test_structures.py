#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""How mcomp region and mcomp doctor report dictionaries, caches, job queues and event logs, in a running grid and in a
snapshot."""

from __future__ import annotations

import json
import os
import unittest
from typing import Any

from cli import run, start
from lib import case, wire
from lib.grid import Grid, neighbours
from lib.snapshots import take
from lib.waiting import wait_until

MIB = 1 << 20
FULL = 4


class Structures(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="4MiB", snapd=True))
        self.connection: wire.Connection = self.enterContext(wire.Connection(self.grid.port(0)))

    def open(self, name: str, at: int, **options: Any) -> dict[str, int]:
        """Creates a structure in a new region of 1 MiB, and returns the part that addresses it."""
        self.grid.mcomp("region", "create", name, "1MiB", "--at", at)
        part = {"address": at, "length": MIB}
        return part | {"id": self.connection.call("open_part", part=part, **options)["open_part"]["id"]}

    def step(self, part: dict[str, int], **step: Any) -> dict[str, Any]:
        result: dict[str, Any] = self.connection.call("execute_steps", items={"steps": [{"part": part, **step}]})[
            "transaction"
        ]
        return result

    def fill(self, part: dict[str, int]) -> None:
        count = 0
        while self.step(part, dict_put={"key": b"%d" % count, "value": {"data": bytes(1000)}})["refusal"] != FULL:
            count += 1

    def structures(self, config: str | None = None) -> dict[str, Any]:
        done = run("--json", "region", "list", config=config or self.grid.config)
        self.assertEqual(done.returncode, 0, done.stderr)
        return {region["name"]: region["structure"] for region in json.loads(done.stdout)["regions"]}

    def findings(self) -> dict[str, list[tuple[str, str]]]:
        found: dict[str, list[tuple[str, str]]] = {}
        for finding in json.loads(run("--json", "doctor", config=self.grid.config).stdout):
            if finding["check"] in ("dictionaries", "queues", "logs"):
                found.setdefault(finding["check"], []).append((finding["state"], finding["text"]))
        return found

    def test_region_commands_show_their_structures(self) -> None:
        self.assertEqual(self.findings(), {})
        plain, cache, queue = (
            self.open("dict/plain", 0, dict={}),
            self.open("dict/pages", MIB, dict={"cache": True}),
            self.open("jobs/mails", 2 * MIB, jobs={}),
        )
        self.grid.mcomp("region", "create", "dict/new", "64KiB")
        self.grid.mcomp("region", "create", "other", "64KiB")
        self.step(plain, dict_put={"key": b"a", "value": {"data": bytes(1000)}})
        for number in range(2000):
            self.step(cache, dict_put={"key": b"%d" % number, "value": {"data": bytes(1000)}})
        for _ in range(2):
            self.step(queue, job_put={"value": {"data": b"x"}})
        held = self.structures()
        self.assertEqual((held["dict/new"], held["other"]), (None, None))
        self.assertEqual(
            {name: (held[name]["kind"], held[name]["damaged"]) for name in ("dict/plain", "dict/pages", "jobs/mails")},
            {"dict/plain": ("dictionary", False), "dict/pages": ("cache", False), "jobs/mails": ("queue", False)},
        )
        self.assertEqual((held["dict/plain"]["entries"], held["jobs/mails"]["entries"]), (1, 2))
        self.assertTrue(1000 < held["dict/plain"]["used_bytes"] < 1100 < held["dict/plain"]["room_bytes"] < MIB)
        self.assertEqual(held["dict/pages"]["entries"] + held["dict/pages"]["dropped"], 2000)
        self.assertGreater(held["dict/pages"]["dropped"], 0)
        cached = f"{held['dict/pages']['entries']} cached entries, "
        for name, text in (("dict/plain", "1 entry, 0 % full"), ("dict/pages", cached), ("jobs/mails", "2 jobs, ")):
            self.assertIn(text, run("region", "show", name, config=self.grid.config).stdout)
            self.assertRegex(run("region", "list", config=self.grid.config).stdout, f"(?m)^{name} .* {text}")
        self.assertEqual(
            {check: [state for state, _ in found] for check, found in self.findings().items()},
            {"dictionaries": ["ok"], "queues": ["ok"]},
        )
        self.check_served_snapshot(plain, held)

    def check_served_snapshot(self, plain: dict[str, int], held: dict[str, Any]) -> None:
        take(self.grid)
        self.step(plain, dict_remove={"key": b"a"})
        ports = neighbours(2)  # one for each node
        for port in ports:
            self.addCleanup(port.close)
        directory, config = self.grid.path("snapshots"), self.grid.path("past.cfg")
        process = start(
            "serve",
            os.path.join(directory, max(os.listdir(directory))),
            "-w",
            config,
            "--listen",
            f"127.0.0.1:{ports[0].number}",
        )
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        wait_until(lambda: os.path.exists(config) or process.poll() is not None, what="a snapshot that is served")
        self.assertIsNone(process.poll(), process.poll() is not None and process.communicate())
        self.assertEqual(self.structures(config), held)
        self.assertEqual(self.structures()["dict/plain"]["entries"], 0)

    def test_expired_entries_neither_count_nor_fill_a_dictionary(self) -> None:
        plain = self.open("dict/sessions", 0, dict={})
        self.step(plain, dict_put={"key": b"stays", "value": {"integer": 1}})
        for number in range(50):
            self.step(plain, dict_put={"key": b"%d" % number, "value": {"data": bytes(1000)}, "expire_ms": 1})
        wait_until(lambda: self.structures()["dict/sessions"]["entries"] == 1)
        self.assertEqual(self.structures()["dict/sessions"]["used_bytes"], 48)

    def test_logs(self) -> None:
        part = self.open("log/orders", 0, log={})
        self.assertEqual(self.structures()["log/orders"]["entries"], 0)
        for _ in range(20):
            self.step(part, log_append={"value": {"data": bytes(50000)}})
        held = self.structures()["log/orders"]
        self.assertEqual(
            (held["kind"], held["entries"], held["dropped"], held["room_bytes"]), ("log", 15, 5, 15 * 65536)
        )
        self.assertIn("15 entries, 98 % full", run("region", "show", "log/orders", config=self.grid.config).stdout)
        self.assertEqual(self.findings(), {"logs": [("ok", "1, undamaged")]})
        self.grid.mcomp(
            "write", "--force", "log/orders+" + str(5 * 65536), "--hex", "ff" * 24
        )  # damages the newest block
        ((state, text),) = self.findings()["logs"]
        self.assertEqual((state, "log/orders is damaged at 0x50000" in text), ("bad", True))

    def test_dictionary_on_several_nodes_is_shown_as_one(self) -> None:
        with Grid(nodes=3, segment_size=4 * MIB) as grid:
            done = json.loads(
                run("--json", "dict", "create", "one", "3MiB", "--nodes", "all", config=grid.config).stdout
            )
            self.assertEqual((done["parts"], done["entries"], done["cache"]), (3, 0, False))
            grid.mcomp(
                "dict",
                "load",
                "one",
                "-",
                stdin="".join(f'{{"key": "{number}", "value": 1}}\n' for number in range(300)).encode(),
            )
            listed = run("region", "list", config=grid.config).stdout.splitlines()
            self.assertEqual(len(listed), 2, listed)
            self.assertRegex(listed[1], r"^dict/one +0x[0-9a-f]+ +3 MiB +0-2 +300 entries, 0 % full ")
            self.assertIn(
                "'mcomp dict status one' shows the whole dictionary",
                run("region", "show", "dict/one", config=grid.config).stdout,
            )
            self.assertIn("300 entries", run("dict", "status", "one", config=grid.config).stdout)
            found = [
                finding["text"]
                for finding in json.loads(run("--json", "doctor", config=grid.config).stdout)
                if finding["check"] == "dictionaries"
            ]
            self.assertEqual(found, ["1, undamaged and with free space"])
            self.assertIn(
                "'mcomp dict save one FILE'", run("save", "dict/one", self.grid.path("one"), config=grid.config).stderr
            )
            self.assertIn(
                "is a part of the dictionary in dict/one",
                run("region", "drop", "dict-1/one", config=grid.config).stderr,
            )
            grid.mcomp("region", "drop", "dict/one")
            self.assertEqual(json.loads(run("--json", "region", "list", config=grid.config).stdout), {"regions": []})
            for nodes in ("0", "4", "many"):
                self.assertNotEqual(run("dict", "create", "one", "--nodes", nodes, config=grid.config).returncode, 0)

    def test_a_full_dictionary_that_cannot_grow(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="4MiB", migration="off"))
        self.connection = self.enterContext(wire.Connection(self.grid.port(0)))
        part = self.open("dict/full", 0, dict={})
        self.fill(part)
        self.assertEqual(self.findings(), {"dictionaries": [("ok", "1, undamaged and with free space")]})
        self.grid.mcomp("write", MIB + 100000, "--text", "in use")
        ((state, text),) = self.findings()["dictionaries"]
        self.assertIn(state, ("hint", "bad"))
        self.assertRegex(text, r"^dict/full is \d\d % full, and cannot grow where it is")

    def test_damage(self) -> None:
        self.open("dict/one", 0, dict={})
        self.open("jobs/mails", MIB, jobs={})
        self.grid.mcomp("write", "--force", "dict/one+65536", "--hex", "ff" * 64)
        self.grid.mcomp("write", "--force", "jobs/mails+36", "--hex", "ff" * 8)
        found = self.findings()
        self.assertEqual(
            [
                (state, "is damaged at 0x" in text)
                for check in ("dictionaries", "queues")
                for state, text in found[check]
            ],
            [("bad", True)] * 2,
        )
        self.assertEqual(
            {name: held["damaged"] for name, held in self.structures().items()}, {"dict/one": True, "jobs/mails": True}
        )
        self.assertIn("damaged at 0x10000", run("region", "list", config=self.grid.config).stdout)
        self.assertEqual(run("doctor", config=self.grid.config).returncode, 1)
        self.grid.mcomp("write", "--force", "jobs/mails", "--text", "other")
        ((state, text),) = self.findings()["queues"]
        self.assertEqual((state, "jobs/mails holds something other" in text), ("hint", True))

    def test_restoring_an_overwritten_dictionary_names_the_remedy(self) -> None:
        self.grid.mcomp("dict", "put", "sessions", "ana", "1")
        take(self.grid)
        for offset in (0, 36, 65536):  # the magic number, a field of the header, a block
            self.grid.mcomp("write", "--force", f"dict/sessions+{offset}", "--hex", "ff" * 64)
            done = run("snapshot", "restore", "--yes", "newest", "dict/sessions", config=self.grid.config)
            self.assertEqual(done.returncode, 1, offset)
            self.assertIn("run 'mcomp region drop dict/sessions'", done.stderr)
            self.grid.mcomp("region", "drop", "dict/sessions")
            self.grid.mcomp("snapshot", "restore", "--yes", "newest", "dict/sessions")
            self.assertEqual(run("dict", "get", "sessions", "ana", config=self.grid.config).stdout.strip(), "1")

    def test_grid_that_is_too_small_for_a_dictionary(self) -> None:
        with Grid(segment_size="4096") as grid:
            done = run("dict", "put", "a", "b", "1", config=grid.config)
        self.assertEqual(done.returncode, 1)
        self.assertIn("segment_size of 8 KiB or more", done.stderr)

    def test_failed_jobs(self) -> None:
        queue = self.open("jobs/mails", 0, jobs={"attempts": 1})
        self.step(queue, job_put={"value": {"data": b"x"}})
        job = self.step(queue, job_take={})["steps"][0]["jobs"][0]
        self.step(queue, job_retry={"number": job["number"], "token": job["token"]})
        ((state, text),) = self.findings()["queues"]
        self.assertEqual(
            (state, "jobs/mails has 1 failed job" in text, "mcomp jobs retry mails" in text), ("hint", True, True)
        )

    def test_region_that_spans_two_nodes_is_reported(self) -> None:
        """A structure's region can span two nodes after a change of segment_size."""
        self.open("dict/wide", 3 * MIB, dict={})
        self.grid.mcomp("region", "drop", "dict/wide")
        self.grid.mcomp("region", "create", "dict/wide", "2MiB", "--at", 3 * MIB)
        ((state, text),) = self.findings()["dictionaries"]
        self.assertEqual((state, "dict/wide extends to the next node" in text), ("bad", True))


if __name__ == "__main__":
    case.main()
