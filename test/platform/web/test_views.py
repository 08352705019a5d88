#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The page of `mcomp web` finds all that the grid has, tells snapshots apart, and keeps its view in the address."""

import json
import pathlib
import subprocess
import sys
import tempfile
import time

import numpy as np

from lib import case
from lib.grid import Grid, JournaledGrid
from lib.page import BODY, TEXT, SharedBrowserCase, load_array
from lib.python_client import mcomp
from lib.snapshots import take
from lib.waiting import PATIENCE_S, idle, wait_until

LONG_NAME = "run-7/model.encoder.layers.11.self_attention.{}_projection.weight"


class Present(SharedBrowserCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.grid = cls.enterClassContext(Grid(segment_size="64MiB"))
        cls.client = cls.enterClassContext(mcomp.Grid(cls.grid.config, timeout=PATIENCE_S))

    def wait_for_first_column(self, label, *texts):
        wait_until(lambda: [row[0] for row in self.cells(self.page, label)] == [*texts], what=texts)

    def test_an_array_is_found_by_its_long_name(self):
        for number, kind in enumerate(("query", "value")):
            load_array(self.grid, LONG_NAME.format(kind), np.full(4, 111 * (number + 1)))
        page = self.open(self.grid)
        self.tab(page, "Data")
        self.see(page, "a hash of an array's long name")
        self.search(page, "query_projection")
        self.see(page, "Type the whole name", where="problem")
        self.search(page, LONG_NAME.format("query"))
        self.see(page, LONG_NAME.format("query"), "111")
        self.search(page, LONG_NAME.format("value") + "[2]")
        self.see(page, "222", "from row 2")
        self.press(page, "‹ All regions")
        self.see(page, LONG_NAME.format("query"), LONG_NAME.format("value"))

    def test_a_search_waits_for_the_page_to_start(self):
        load_array(self.grid, "early", np.full(4, 333))
        page = self.open(self.grid)
        hold = "{const send = fetch, held = new Promise((done) => (window.release = done));"
        hold += "window.fetch = (...request) => held.then(() => send(...request))}"
        script = page.call("Page.addScriptToEvaluateOnNewDocument", source=hold)
        self.addCleanup(page.call, "Page.removeScriptToEvaluateOnNewDocument", **script)
        page.run("location.reload()")
        page.wait("window.release && document.readyState === 'complete'", "the reloaded page")
        self.search(page, "early")
        page.run("release()")
        self.see(page, "333")

    def test_a_time_without_a_journal_has_no_data(self):
        page = self.open(self.grid)
        self.search(page, "@-5s")
        self.see(page, "No data for", where="problem")
        self.see(page, "no data", where="source")

    def test_strings_are_not_numbers_and_open_in_full(self):
        essay = "ab" * 2000 + "the end"
        rows = [("information", np.nan), ("nancy", 1), ("nan", -np.inf), (essay, 2)]
        load_array(self.grid, "notes", np.array(rows, [("text", "U4100"), ("score", "f4")]))
        page = self.open(self.grid)
        self.open_region(page, "notes")
        self.see(page, "nancy")
        marked = "[...document.querySelectorAll('.elements [data-tone=bad]')].map((cell) => cell.textContent)"
        self.assertEqual(page.run(marked), ["nan", "-inf"])
        page.run("document.querySelector('.elements a').click()")
        page.wait(f"document.querySelector('dialog pre').textContent === {essay!r}", "the whole string")
        self.enter(page, "#body input.search", "199,999")
        self.see(page, "a comma separates axes")

    def test_filters_and_pages_survive_reload_and_back(self):
        self.client.dict("kept:people").update({f"key-{number:05}": number for number in range(12345)})
        log, jobs = self.client.log("kept:events"), self.client.jobs("kept:mails", attempts=1)
        for number in range(103):
            log.append(number)
        jobs.put("fails")
        jobs.take(wait=PATIENCE_S).retry()
        jobs.put("waits")
        page = self.open(self.grid, "--write")

        self.open_region(page, "dict/kept:people")
        self.see(page, "12,345 entries")
        self.press(page, "Exact key")
        self.enter(page, "#body input.search", "key-00007")
        self.wait_for_first_column("Entries", "key-00007")
        self.search(page, "log/kept:events")
        self.press(page, "Older ›")
        self.wait_for_first_column("Entries", "3", "2", "1")
        self.reload(page)
        self.wait_for_first_column("Entries", "3", "2", "1")
        page.run("history.go(-2)")
        self.wait_for_first_column("Entries", "key-00007")
        self.assertEqual(page.run("document.querySelector('#body [aria-checked=true]').textContent"), "Exact key")

        self.press(page, "‹ All regions")
        self.enter(page, "#body input.search", "kept:")
        self.press(page, "Entries")
        self.press(page, "jobs/kept:mails")
        self.press(page, "1 waiting")
        self.wait_for_first_column("Entries", "2")
        self.reload(page)
        self.wait_for_first_column("Entries", "2")
        self.press(page, "Remove all failed")
        page.wait("document.querySelector('dialog[open]') !== null", "the question")
        page.run("history.go(-2)")
        self.wait_for_first_column("Regions", "dict/kept:people", "log/kept:events", "jobs/kept:mails")
        self.assertIsNone(page.run("document.querySelector('dialog[open]')"))

    def test_a_lock_shows_the_name_of_its_holders_client(self):
        script = "with mcomp.Grid(config, client_name='billing-worker') as grid, grid.lock('billing'): input()"
        command = [
            sys.executable,
            "-c",
            f"from lib.python_client import mcomp\nconfig = {self.grid.config!r}\n{script}",
        ]
        holder = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE))
        self.addCleanup(holder.terminate)
        self.tab(self.open(self.grid), "Data")
        self.see(self.page, f"{holder.pid}, pid of billing-worker")

    def test_a_client_with_many_small_calls_comes_first(self):
        region = self.client.create_region("traffic", 1 << 20)
        small, large = (
            self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, client_name=name))
            for name in ("small", "large")
        )
        page = self.open(self.grid)
        self.tab(page, "Clients")

        def work():
            large.write(region.address(0), bytes(1 << 16))
            for _ in range(20):
                small.write(region.address(0), b"x")
            rows = [row for row in self.cells(page, "Programs") if row[0] in ("▸ small", "▸ large")]
            return len(rows) == 2 and all(row[2] != "0/s" for row in rows) and rows[0][0] == "▸ small"

        wait_until(work, what="both clients, by their operations")
        self.see(page, "Operations")


class Snapshots(SharedBrowserCase):
    def label(self, grid, label):
        return json.loads(grid.mcomp("--json", "snapshot", "now", "--label", label).stdout)["file"]

    def wait_for_file(self, file):
        self.page.wait(f"new URLSearchParams(location.hash.slice(1)).get('at') === {file!r}", file)

    def test_each_time_and_label_opens_its_own_snapshot(self):
        grid = self.enterContext(JournaledGrid(segment_size="4MiB", snapd=True))
        first = self.label(grid, "first")
        self.label(grid, "best")
        page = self.open(grid)
        self.see(page, "Click the line", where="hint")
        self.see(page, "best")
        listed = self.cells(page, "Snapshots")[-1][0]
        self.search(page, f"@{listed}")
        self.wait_for_file(first)
        self.see(page, "snapshot first", where="source")
        self.assertTrue(listed.endswith(page.run(TEXT.format("clock"))))

        self.web.get("snapshots")  # the list is now cached
        best = self.label(grid, "best")
        self.search(page, "@best")
        self.wait_for_file(best)
        self.see(page, "snapshot best", where="source")
        moved, best = best, self.label(grid, "best")
        self.see(page, f"snapshot {moved}", where="source")
        self.search(page, "@best")
        self.wait_for_file(best)

        grid.mcomp("snapshot", "restore", "--yes", "first")
        self.search(page, "@newest")
        self.see(page, f"{best} is abandoned", where="problem")
        self.see(page, "abandoned snapshot best", where="source")
        self.see(page, "Abandoned: a restore", "replaced by a restore")
        marks = ["abandoned" in row[0] for row in self.cells(page, "Snapshots")]
        self.assertEqual(marks, [True] * (len(marks) - 1) + [False])

    def test_a_time_in_an_outage_has_unknown_data(self):
        grid = self.enterContext(JournaledGrid(nodes=2, snapd=True))
        grid.mcomp("write", 0, "--text", "old")
        wait_until(lambda: grid.mcomp("snapshot", "read", "@now", 0, 3, check=False).stdout == b"old")
        grid.kill(1)
        grid.mcomp("write", 0, "--text", "new")
        page = self.open(grid)
        idle(3.5)  # the last mark stands for 3 s
        moment = f"@{time.time():.3f}"
        grid.restart(1)
        wait_until(lambda: grid.mcomp("snapshot", "read", "@now", 0, 3, check=False).stdout == b"new")

        unknown = "the journals lack this moment, so its data is unknown"
        done = grid.mcomp("snapshot", "read", moment, 0, 3, check=False)
        self.assertEqual((done.stdout, unknown in done.stderr.decode()), (b"", True), done.stderr)
        self.search(page, moment)
        self.see(page, unknown, where="problem")
        self.see(page, "no data", where="source")


class Comparison(SharedBrowserCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.grid = cls.enterClassContext(Grid(segment_size="64MiB", snapd=True))
        client = cls.enterClassContext(mcomp.Grid(cls.grid.config, timeout=PATIENCE_S))
        cls.rows = sorted(np.random.default_rng(1).choice(500, 60, replace=False) * 2)
        weights, ids = np.ones((1000, 16), "f4"), [f"id {row:03}" for row in range(1000)]
        table, dropped, prices = client.table("t", 16, ids=str), client.table("old", 2), client.dict("prices")
        load_array(cls.grid, "weights", weights)
        table[ids], dropped[[5]] = weights * 3, [[1.5, 2.5]]
        prices.update({f"item {number}": 1000 + number for number in range(201)})
        cls.files = [take(cls.grid)["take_snapshot"]["file"]]
        weights[cls.rows] = 0
        load_array(cls.grid, "weights", weights)
        table[ids] = weights * 3
        del table[["id 001"]]
        dropped.drop()
        cls.grid.mcomp("region", "drop", "dict/prices")
        cls.files.append(take(cls.grid)["take_snapshot"]["file"])

    def compare(self, name):
        page = self.open(self.grid)
        self.search(page, "@{} .. @{}".format(*self.files))
        self.press(page, name)
        return page

    def diff_table(self, name, *arguments):
        return self.grid.mcomp("snapshot", "diff", "--table", name, *arguments, check=False)

    def read_pages(self, count):
        """Returns the rows of all pages."""
        rows = []
        for number in range(1, count + 1):
            if number > 1:
                self.press(self.page, "Next ›")
            self.see(self.page, f"page {number}")
            rows += self.cells(self.page, "What differs")
        self.assertTrue(self.page.run("document.querySelector('.pager').lastChild.disabled"))
        return rows

    def download(self):
        directory = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-"))
        self.page.call("Page.setDownloadBehavior", behavior="allow", downloadPath=directory)
        self.press(self.page, "Download the list of rows")
        path = pathlib.Path(directory, "changed-rows.json")
        return json.loads(wait_until(lambda: path.exists() and path.read_text(), what="the download"))

    def test_all_rows_of_an_array_are_named(self):
        page = self.compare("weights")
        self.see(page, f"In 60 rows: {', '.join(map(str, self.rows))}.")
        indices = [f"[{row}, {column}]" for row in self.rows for column in range(16)]
        self.assertEqual([row[0] for row in self.read_pages(5)], indices)
        self.assertEqual(self.download(), self.rows)

        done = self.grid.mcomp("--json", "snapshot", "diff", *self.files, check=False)
        ranges = [one for one in map(json.loads, done.stdout.splitlines()) if one.get("region") == "weights"]
        self.assertEqual(sorted({one[end] for one in ranges for end in ("first_row", "last_row")}), self.rows)
        self.assertIn(
            b" weights[%d]\n" % self.rows[0], self.grid.mcomp("snapshot", "diff", *self.files, check=False).stdout
        )

    def test_all_ids_of_a_table_are_named_and_lead_to_their_old_rows(self):
        page = self.compare("dict/t")
        ids = sorted(["id 001", *(f"id {row:03}" for row in self.rows)])
        self.see(page, "60 changed, 0 new, 1 gone", "and 12 more in this row")
        rows = [row for row in self.read_pages(2) if row[0].endswith(", 0]")]
        self.assertEqual(rows, [[f'["{one}", 0]', "3.0", "–" if one == "id 001" else "0.0"] for one in ids])
        self.assertNotIn("first changes", page.run(BODY))
        self.assertEqual(self.download(), ids)
        self.press(page, "3.0")
        wait_until(lambda: [row[:2] for row in self.cells(page, "Elements")[:1]] == [[ids[50], "3.0"]], what="its row")
        self.see(page, self.files[0], where="source")

        lines = self.diff_table("t", *self.files).stdout.decode().splitlines()
        self.assertEqual(lines.pop(), "rows: 60 changed, 0 new, 1 gone, 939 the same")
        self.assertCountEqual(lines, [f'{"gone" if one == "id 001" else "changed":7}  t["{one}"]' for one in ids])

    def test_the_command_compares_a_table_that_a_snapshot_lacks(self):
        done = self.diff_table("old", *reversed(self.files), "--json")
        expected = [{"id": "5", "state": "new"}, {"rows": {"changed": 0, "new": 1, "gone": 0, "same": 0}}]
        self.assertEqual((done.returncode, [json.loads(line) for line in done.stdout.splitlines()]), (3, expected))
        self.assertIn(b"A has no table old", done.stderr)
        self.assertEqual(self.diff_table("t", self.files[0], self.files[0]).returncode, 0)
        self.assertIn(b"neither snapshot has a table prices", self.diff_table("prices", *self.files).stderr)

    def test_what_was_dropped_has_its_old_values(self):
        page = self.compare("dict/prices")
        expected = [[f"item {number}", str(1000 + number), "–"] for number in range(201)]
        self.assertCountEqual(self.read_pages(2), expected)
        self.press(page, "‹ All changes")
        self.press(page, "dict/old")
        self.see(page, "dropped")
        self.assertEqual(self.cells(page, "What differs"), [["[5, 0]", "1.5", "–"], ["[5, 1]", "2.5", "–"]])
        self.addCleanup(page.resize, 1280, 900)
        page.resize(390, 720)
        self.assertGreater(page.run("document.getElementById('body').clientHeight"), 400)
        page.wait("[...document.querySelectorAll('.do')].find((one) => /^Open A/.test(one.innerText)).click(), true")
        self.see(page, "Stored rows", "2.5")


if __name__ == "__main__":
    case.main()
