# SPDX-License-Identifier: Apache-2.0
"""What a user does on the page of `mcomp web`, for tests that have it open in a lib.browser.Browser."""

import io
import json
import unittest

import numpy as np

from lib import browser
from lib.web import Web

TEXT = "document.getElementById('{}').textContent"
BODY = TEXT.format("body")


def load_array(grid, name: str, array) -> None:
    """Creates or overwrites an array in the grid."""
    file = io.BytesIO()
    np.save(file, array)
    grid.mcomp("load", "--npy", "-", name, stdin=file.getvalue())


class PageCase(unittest.TestCase):
    def reload(self, page):
        page.run("new Promise((done) => setTimeout(done))")  # the page records its view in a timer
        page.run("window.is_old = true, location.reload()")
        page.wait("!window.is_old && document.querySelectorAll('#tabs button').length === 4", "the reloaded page")

    def tab(self, page, name):
        page.run(f"[...document.querySelectorAll('#tabs button')].find((one) => one.textContent === '{name}').click()")

    def search(self, page, text):
        page.run(f"document.getElementById('search').value = {text!r}, document.getElementById('find').requestSubmit()")

    def open_region(self, page, name):
        """Waits until the page knows the region, and goes to it."""
        page.run(
            f"{{const s = document.getElementById('search'); s.value = {name!r}; s.dispatchEvent(new Event('input'))}}"
        )
        page.wait(f"[...document.querySelectorAll('#places option')].some((one) => one.value === {name!r})", name)
        self.search(page, name)

    def press(self, page, name):
        """Clicks the panel's first button with this label, once it is enabled."""
        button = f"[...document.querySelectorAll('#body button')].find((one) => one.textContent === {name!r})"
        page.wait(f"((button) => !button.disabled && (button.click(), true))({button})", name)

    def confirm(self, page):
        page.wait("document.querySelector('dialog[open] .danger').click(), true", "the question")

    def enter(self, page, selector, text):
        """Replaces the text of a field, once it is there."""
        field = f"document.querySelector({selector!r})"
        page.wait(f"{field}.value = {text!r}, {field}.dispatchEvent(new Event('input'))", selector)

    def see(self, page, *texts, where="body"):
        """Waits until the element with this id shows all texts."""
        shown = f"document.getElementById({where!r}).innerText"
        page.wait(f"{json.dumps(texts)}.every((text) => {shown}.includes(text))", f"{texts} in #{where}")

    def cells(self, page, label):
        """Returns the texts of a table's rows."""
        rows = f"document.querySelectorAll('table[aria-label={json.dumps(label)}] tbody tr')"
        return page.run(f"[...{rows}].map((row) => [...row.cells].map((cell) => cell.textContent))")

    def wait_for_snapshots(self, page, count):
        page.wait(f"document.getElementById('line').getAttribute('aria-valuemax') === '{count}'", f"{count} snapshots")


class SharedBrowserCase(PageCase):
    """Starts one browser for all cases of a class."""

    @classmethod
    def setUpClass(cls):
        cls.page = cls.enterClassContext(browser.Browser(width=1280))

    def open(self, grid, *options, environment=None):
        """Starts `mcomp web`, and opens its page."""
        self.web = self.enterContext(Web(grid, *options, environment=environment))
        self.addCleanup(self.page.open, "about:blank")
        self.page.open(self.web.address)
        self.page.wait(
            f"location.port === '{self.web.port.number}' && document.querySelectorAll('#tabs button').length === 4"
        )
        self.page.errors.clear()
        return self.page
