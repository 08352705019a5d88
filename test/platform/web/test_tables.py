#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tables on the page of `mcomp web`: for anybody on a plain grid, and with TLS for a user with names."""

import os
import re
import unittest.mock

import numpy as np

from lib import case
from lib.grid import Grid
from lib.names import NamesGrid
from lib.page import BODY, SharedBrowserCase
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until

ID, COLUMN = "[aria-label=Id]", "[aria-label=Column]"
URL = "https://shop.example/products/category/shoes/item-000"


class Tables(SharedBrowserCase):
    user = None  # the environment with the user's certificate

    @classmethod
    def start_grid(cls):
        return cls.enterClassContext(Grid(nodes=2, segment_size="16MiB"))

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.grid = cls.start_grid()
        cls.client = cls.enterClassContext(mcomp.Grid(cls.grid.config, timeout=PATIENCE_S))

    def show(self, name, ids, width=2, /, **options):
        """Opens a new table, in which each row is filled with its position in `ids`, counted from 1."""
        table = self.client.table(name, width, **options)
        table[ids] = np.arange(1, len(ids) + 1).repeat(width).reshape(-1, width)
        self.open_region(self.open(self.grid, environment=self.user), f"dict/{name}")
        self.see(self.page, "Elements", "Stored rows")
        return table

    def wait_for_row(self, *cells):
        wait_until(
            lambda: [row[: len(cells)] for row in self.cells(self.page, "Elements")[:1]] == [[*cells]], what=cells
        )

    def assert_no_errors(self):
        """Only the requests for snapshot processes, which this grid lacks, may have failed."""
        self.assertEqual([one for one in self.page.errors if not re.search("api/(journal|snapshots)", str(one))], [])

    def test_an_id_gives_its_own_row_or_none(self):
        page = self.page
        ids = [f"{URL}1", f"{URL}3", "[CLS]", "CLS", " the", "the", "x[0]", "x[0", "Paris, 2", "Paris", "'s", "1,000"]
        ids += ['"q"', "q", ":", "\n"]
        self.show("ml:words", ids, 3, ids=str)
        for number, text in enumerate(ids[:-1], 1):
            self.enter(page, ID, text)
            self.wait_for_row(text, f"{number}.0")
        for text in "[CLS]", " the", "x[0]", "Paris, 2", "'s", ":":
            self.search(page, f"ml:words[{text}]")
            self.wait_for_row(text, f"{ids.index(text) + 1}.0")
        self.search(page, r'ml:words["\n"]')
        self.wait_for_row(r"\u000a", "16.0")
        self.enter(page, COLUMN, "2")
        wait_until(lambda: self.cells(page, "Elements")[:1] == [[r"\u000a", "16.0"]], what="the last column")

        self.enter(page, ID, f"{URL}2")
        self.see(page, f'The id "{URL}2" is not stored.')
        self.assertEqual(self.cells(page, "Elements"), [])
        self.press(page, "Go to the next stored id")
        self.wait_for_row(f"{URL}3", "2.0")
        self.assertEqual(page.run(f"document.querySelector('{ID}').value"), f"{URL}3")
        self.enter(page, ID, "x" * 1001)
        self.see(page, "at most 1,000 bytes")
        self.search(page, f"ml:words[{URL}0]")
        self.see(page, f'The id "{URL}0" is not stored.')
        self.assert_no_errors()

    def test_a_link_shows_a_number_and_the_options_until_the_table_is_replaced(self):
        page = self.page
        table = self.show("ml:items", np.arange(0, 4000, 2), optimizer=mcomp.Adam(lr=0.25), scale=0.5, seed=2**63 + 1)
        self.see(page, "table, 2,000 rows", "ids int64", "optimizer adam, lr 0.25", "scale 0.5", f"seed {2**63 + 1}")
        for text, problem in ("7", "The id 7 is not stored"), ("x", "are integers"), ("4000", "4000 is not stored"):
            self.enter(page, ID, text)
            self.see(page, problem)
            self.assertEqual(self.cells(page, "Elements"), [])
        self.enter(page, ID, str(2**63))
        self.see(page, f"are from {-(2**63)} to {2**63 - 1}")
        self.enter(page, ID, "1,000")
        self.wait_for_row("1000", "501.0")

        self.reload(page)
        self.wait_for_row("1000", "501.0")
        self.see(page, "Stored rows")
        row, body = "document.querySelector('.elements td')", "document.getElementById('body')"
        page.wait(f"{row}.getBoundingClientRect().bottom < {body}.getBoundingClientRect().bottom", "the row in view")
        self.assert_no_errors()

        table.drop()
        self.client.table("ml:items", 3)[[1000]] = [[7, 8, 9]]
        self.wait_for_row("1000", "7.0", "8.0", "9.0")
        self.see(page, "rows of 3 × float32", "optimizer none")
        self.client.table("ml:items").drop()
        self.see(page, "There is no such region now")
        self.assertNotIn("8.0", page.run(BODY))

    def test_training_counts_as_load(self):
        table = self.client.table("ml:trained", 2, optimizer=mcomp.SGD(lr=0.1))
        page = self.open(self.grid, environment=self.user)
        page.wait("document.querySelector('.chart b').textContent === '0/s'", "an idle grid")

        def train():
            table.step([1, 2], table[[1, 2]])
            figures = page.run("[...document.querySelectorAll('.chart b')].map((one) => one.textContent)")
            return figures[0] not in ("0/s", "–") and figures[1] != "–"

        wait_until(train, what="operations and their latency")


class TablesOfAUserWithNames(Tables):
    @classmethod
    def start_grid(cls):
        cls.enterClassContext(unittest.mock.patch.dict(os.environ))
        rights = 'names = "ml:*"  quota = "16MiB"  monitor = true'
        grid = cls.enterClassContext(NamesGrid({"ml": rights}, nodes=2, segment_size="16MiB"))
        cls.user = grid.credentials("ml")
        return grid

    def test_the_options_of_another_table_are_hidden(self):
        self.client.table("salaries", 1, seed=424242)
        self.client.table("ml:own", 1, seed=424242)
        self.open(self.grid, environment=self.user)
        self.assertIn(b"424242", self.web.get("table-options", name="dict/ml:own", table=1))
        self.assertNotIn(b"424242", self.web.ask("/api/table-options?name=dict/salaries&table=1")[1])


if __name__ == "__main__":
    case.main()
