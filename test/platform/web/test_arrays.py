#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Arrays and tables on the page of `mcomp web`, and the view in the address bar."""

import os
import signal
import unittest.mock

import numpy as np

from lib import case
from lib.grid import Grid
from lib.names import NamesGrid
from lib.page import SharedBrowserCase, load_array
from lib.python_client import mcomp
from lib.replicated import HOME, ReplicatedGrid
from lib.snapshots import take
from lib.waiting import PATIENCE_S

FIRST_CELLS = "[...document.querySelectorAll('.elements td')].slice(0, 2).map((cell) => cell.textContent).join('|')"
# Returns the centre of the heat map's pixels with a colour, on the screen, and their share of all pixels.
FIND_COLOUR = """((colour) => {
    const canvas = document.querySelector('.heat'), {width, height} = canvas;
    canvas.scrollIntoView({block: 'center'});
    const box = canvas.getBoundingClientRect(), copy = new OffscreenCanvas(width, height).getContext('2d');
    copy.drawImage(canvas, 0, 0);
    const {data} = copy.getImageData(0, 0, width, height);
    let x = 0, y = 0, count = 0;
    for (let i = 0; i < width * height; i++)
        if (colour.every((value, n) => data[4 * i + n] === value)) [x, y, count] = [x + i %% width, y + i / width, count + 1];
    return [box.left + x / count / width * box.width, box.top + y / count / height * box.height, count / width / height];
})(%s)"""
REQUESTS = "performance.getEntriesByType('resource').filter(({name}) => name.includes('api/%s')).length"
RED, ORANGE = [255, 23, 68], [255, 157, 46]


def create_weights(rows: int) -> np.ndarray:
    """Returns an array with one NaN, and in which 5 % of the rows are zero."""
    weights = np.random.default_rng(1).random((rows, 128), "f4") + 1
    weights[rows // 5 : rows // 4] = 0
    weights[rows * 3 // 4 + 7, 77] = np.nan
    return weights


class Arrays(SharedBrowserCase):
    def wait_for_element(self, index, text):
        self.page.wait(f"{FIRST_CELLS} === '{index}|{text}'", f"{text} in row {index}")

    def find_the_nan(self, name, rows):
        page, nan_row = self.page, rows * 3 // 4 + 7
        self.open_region(page, name)
        self.see(page, f"float32, {rows:,} × 128", f"first at [{nan_row}, 77]")
        figures = {row[0]: row[1:] for row in self.cells(page, "Summary")}
        self.assertEqual(figures["NaNs"][0], "1")
        self.assertEqual(figures["Zero rows"], [f"{rows // 20:,}", f"first at [{rows // 5}]"])
        self.assertEqual(figures["Nodes"][0], "0, 1")
        x, y, share = page.run(FIND_COLOUR % ORANGE)
        self.assertAlmostEqual(share, 0.05, delta=0.01)
        page.click(x, y)
        page.wait(f"{FIRST_CELLS}.endsWith('|0.0')", "a zero row")
        page.click(*page.run(FIND_COLOUR % RED)[:2])
        self.wait_for_element(nan_row, "nan")
        self.assertEqual(page.run("document.querySelectorAll('.elements th')[1].textContent"), "77")

    def test_one_nan_and_ten_thousand_zero_rows_are_found(self):
        grid, weights = self.enterContext(Grid(nodes=2, segment_size="64MiB", snapd=True)), create_weights(200000)
        load_array(grid, "weights", weights)
        page = self.open(grid)
        self.find_the_nan("weights", 200000)
        self.press(page, "↓ Next rows")
        self.wait_for_element(150023, str(weights[150023, 77]))
        self.press(page, "Next columns ›")
        self.wait_for_element(150023, str(weights[150023, 85]))
        page.wait(f"{REQUESTS % 'elements'} > {page.run(REQUESTS % 'elements')}", "a refresh")
        self.assertEqual(page.run(REQUESTS % "summary"), 1, "no timer starts a scan")

        page.run("history.back()")
        self.wait_for_element(150023, str(weights[150023, 77]))
        page.run("history.back()")
        self.wait_for_element(150007, "nan")
        link = page.run("location.href")
        self.assertNotIn(self.web.token, link)
        page.run("window.is_old = true, location.reload()")
        page.wait("!window.is_old")
        self.wait_for_element(150007, "nan")
        self.assertEqual(page.errors, [])

        page.run("sessionStorage.clear(), location.reload()")  # as for somebody who gets the link
        self.see(page, "open the address that mcomp web has printed", where="problem")
        page.open(self.web.address)
        self.wait_for_element(150007, "nan")
        self.assertEqual(page.run("location.href"), link)

    def test_a_table_is_shown_by_id(self):
        grid, weights = (
            self.enterContext(Grid(nodes=2, segment_size="16MiB", snapd=True)),
            np.nan_to_num(create_weights(2000)),
        )
        ids = [f"user, {row:04}" for row in range(2000)]
        client = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S))
        users = client.table("users", 128, ids=str)
        users[ids] = weights
        take(grid)
        page = self.open(grid)
        self.open_region(page, "dict/users")
        self.see(page, "table, ", "of 128 × float32", 'first at ["user, 0400"]')
        page.click(*page.run(FIND_COLOUR % ORANGE)[:2])
        page.wait(f"/^user, 04..[|]0.0$/.test({FIRST_CELLS})", "a zero row")
        self.search(page, 'users["user, 1000", 5]')
        self.wait_for_element(ids[1000], weights[1000, 5].astype(str))
        self.press(page, "↓ Next rows")
        self.wait_for_element(ids[1016], weights[1016, 5].astype(str))
        users[ids] = -weights
        self.press(page, "Load again")
        self.wait_for_element(ids[1016], (-weights[1016, 5]).astype(str))
        loads = page.run(REQUESTS % "elements")
        page.wait(f"{REQUESTS % 'regions'} > {page.run(REQUESTS % 'regions')} + 1", "two refreshes")
        self.assertEqual(page.run(REQUESTS % "elements"), loads, "no timer lists the ids")
        self.search(page, "@newest")
        page.wait("location.hash.includes('.mcsnap')")
        page.run("window.is_old = true, location.reload()")
        page.wait("!window.is_old")
        self.wait_for_element(ids[1016], weights[1016, 5].astype(str))

        weights[3, 5] = 7
        users[ids] = weights
        users[["a"]] = weights[:1]
        del users[ids[4:6]]
        take(grid)
        self.wait_for_snapshots(page, 2)
        page.run("document.getElementById('compare').click()")
        self.press(page, "dict/users")
        self.see(page, "Rows: 1 changed, 1 new, 2 gone; 1,997 the same.")
        self.assertEqual(
            [(row[0], row[2]) for row in self.cells(page, "What differs") if row[0].endswith(", 5]")],
            [
                ('["a", 5]', weights[0, 5].astype(str)),
                ('["user, 0003", 5]', "7.0"),
                ('["user, 0004", 5]', "–"),
                ('["user, 0005", 5]', "–"),
            ],
        )

    def test_a_comparison_names_elements_and_has_a_link(self):
        grid, weights = self.enterContext(Grid(segment_size="4MiB", snapd=True)), np.ones((1000, 16), "f4")
        for _ in range(2):
            load_array(grid, "weights", weights)
            take(grid)
            weights[3, 5], weights[500:510] = np.nan, -0.0
        page = self.open(grid)
        self.wait_for_snapshots(page, 2)
        page.run("document.getElementById('compare').click()")
        self.press(page, "weights")
        for _ in range(2):
            page.wait("!window.is_old")
            self.see(page, "161 of 16,000 elements differ", "In 11 rows: 3, 500–509.")
            self.assertEqual(
                self.cells(page, "What differs")[:2], [["[3, 5]", "1.0", "nan"], ["[500, 0]", "1.0", "-0.0"]]
            )
            page.wait("location.hash.includes('region=')")
            page.run("window.is_old = true, location.reload()")
        page.wait("!window.is_old && document.querySelectorAll('#tabs button').length === 4")
        page.run("location.hash = 'at=lost.mcsnap'")
        self.see(page, "no snapshot lost.mcsnap", where="problem")
        page.run("location.hash = 'at=newest'")
        page.wait("document.getElementById('banner').hidden", "the end of the warning")

    def test_a_comparison_finds_dropped_regions_and_offers_only_possible_restores(self):
        grid = self.enterContext(Grid(segment_size="4MiB", snapd=True))
        for name in ("old", "grown"):
            load_array(grid, name, np.ones(8))
        take(grid)
        for name in ("old", "grown"):
            grid.mcomp("region", "drop", name)
        for name in ("new", "grown"):
            load_array(grid, name, np.ones(9))
        take(grid)
        page = self.open(grid, "--write")
        self.wait_for_snapshots(page, 2)
        page.run("document.getElementById('compare').click()")
        for name, text in ("old", "Bring it back"), ("new", "did not exist then"), ("grown", "another size"):
            self.open_region(page, name)
            self.see(page, text)
            self.assertEqual("Bring it back" in page.run("document.getElementById('body').innerText"), name == "old")

    def test_a_click_near_a_thin_mark_leads_to_the_zero_row(self):
        grid, weights = self.enterContext(Grid(segment_size="4MiB")), np.ones((120000, 2), "f4")
        weights[100001] = 0
        load_array(grid, "weights", weights)
        page = self.open(grid)
        self.open_region(page, "weights")
        self.see(page, "first at [100001]")
        x, y, _ = page.run(FIND_COLOUR % ORANGE)
        page.click(x, y - 4)
        self.wait_for_element(100001, "0.0")

    def test_with_tls_and_a_user_with_names(self):
        self.enterContext(unittest.mock.patch.dict(os.environ))
        grid = self.enterContext(
            NamesGrid(
                {"ml": 'names = "ml:*"  read_names = "weights"  quota = "8MiB"'},
                nodes=2,
                segment_size="4MiB",
                snapd=True,
            )
        )
        load_array(grid, "weights", create_weights(10000))
        load_array(grid, "payroll", np.ones(3))
        with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
            client.table("salaries", 1)[[7]] = client.table("ml:users", 1)[[7]] = [[1.0]]
        take(grid)
        self.open(grid, environment=grid.credentials("ml"))
        self.find_the_nan("weights", 10000)
        for path in ("summary", "elements"):
            self.assertNotIn(b"1.0", self.web.ask(f"/api/{path}?name=payroll")[1])
            self.assertIn(b'"1.0"', self.web.get(path, name="dict/ml:users", table=1))
            for at in ("", "&at=newest"):
                self.assertNotIn(b'"1.0"', self.web.ask(f"/api/{path}?name=dict/salaries&table=1{at}")[1])

    def test_with_two_copies_and_a_hung_node(self):
        grid = self.enterContext(ReplicatedGrid(segment_size="4MiB"))
        load_array(grid, "weights", create_weights(10000))
        page = self.open(grid)
        self.see(page, "3 of 3 served", "started")
        starts = [row for row in self.cells(page, "Events") if "started" in row[1]]
        primary = grid.processes[0, HOME]
        primary.kill(signal.SIGSTOP)
        try:
            self.see(page, "node 0 failed over to its second process")
            page.wait("document.querySelector('[aria-label=Events]').textContent.includes('▲')", "the outage")
            self.find_the_nan("weights", 10000)
        finally:
            primary.kill(signal.SIGKILL)
        self.tab(page, "Overview")
        self.see(page, "node 0 failed over to its second process")
        self.assertEqual(
            [row[1] for row in self.cells(page, "Events") if "started" in row[1]], [row[1] for row in starts]
        )

    @case.only_in_full_runs
    def test_a_hung_node_without_a_copy_gives_no_summary(self):
        grid = self.enterContext(Grid(nodes=2, segment_size="4MiB"))
        load_array(grid, "weights", create_weights(10000))
        page = self.open(grid)
        self.find_the_nan("weights", 10000)
        grid.servers[0].kill(signal.SIGSTOP)
        self.addCleanup(grid.servers[0].kill, signal.SIGCONT)
        self.press(page, "Compute again")
        page.wait("!document.querySelector('.heat')", "the error")
        self.see(page, "unknown", "node 0")


if __name__ == "__main__":
    case.main()
