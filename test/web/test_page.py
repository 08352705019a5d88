#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The page of `mcomp web` in a browser, as people use it."""
import os
import sys
import tempfile
import threading
import time
import unittest

sys.path[:0] = [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", folder) for folder in ("lib", "integration", "../clients/python")]
import browser  # noqa: E402
import case  # noqa: E402
import mcomp  # noqa: E402
from grid import Grid  # noqa: E402
from test_web import Web  # noqa: E402
from journaled import Journaled  # noqa: E402
from snapshots import take  # noqa: E402
from waiting import PATIENCE_S, idle, wait_until  # noqa: E402

TEXT = "document.getElementById('{}').textContent"
BODY = TEXT.format("body")
MARKUP = "<img src=x onerror=window.stolen=1>"


class Page(unittest.TestCase):
    def setUp(self):
        self.assertTrue(browser.path(), "there is no browser: scripts/install-deps clients brings chromium")
        self.grid = self.enterContext(Grid(nodes=2, segment_size="4MiB", snapd=True))

    def open(self, *options, **size):
        web = self.enterContext(Web(self.grid, *options))
        page = self.enterContext(browser.Browser(**size))
        page.open(web.address)
        page.wait("document.querySelectorAll('#tabs button').length === 4")
        return page

    def tab(self, page, name):
        page.run(f"[...document.querySelectorAll('#tabs button')].find((one) => one.textContent === '{name}').click()")

    def search(self, page, text):
        page.run(f"document.getElementById('search').value = {text!r}, document.getElementById('find').requestSubmit()")

    def test_zoom_to_a_word_and_watch_it_change(self):
        self.grid.mcomp("write", "0x401230", "--text", "hello")
        page = self.open()
        page.run("document.getElementById('map').focus()")
        page.type("00401230")
        page.wait(f"{BODY}.includes('hello')", "the word")
        self.assertIn("0x00401230", page.run(TEXT.format("body")))
        self.grid.mcomp("write", "0x401230", "--text", "jello")
        page.wait(f"{BODY}.includes('jello')", "the change")
        self.assertEqual(page.errors, [])

    def test_keys_and_values_are_text(self):
        self.grid.mcomp("dict", "put", "--", "sessions", MARKUP, MARKUP + "\u202e")
        page = self.open()
        page.wait("[...document.querySelectorAll('#places option')].some((one) => one.value === 'dict/sessions')", "the region")
        self.search(page, "dict/sessions")
        page.wait(f"{BODY}.includes('onerror')", "the entry")
        self.assertIn("\\u202e", page.run(BODY))
        self.assertEqual(page.run("document.querySelectorAll('img').length"), 0)
        self.assertIsNone(page.run("window.stolen ?? null"))
        page.run(f"const search = document.querySelector('.search'); search.value = {MARKUP!r}; search.dispatchEvent(new Event('input'))")
        page.wait("document.querySelectorAll('#body tbody tr').length === 1", "the entry by its key")
        self.assertEqual(page.errors, [])

    def test_a_job_that_has_failed_is_tried_again(self):
        with mcomp.Grid(self.grid.config) as grid:
            mails = grid.jobs("mails", attempts=1)
            mails.put("to ana")
            mails.take(wait=PATIENCE_S).retry()
        page = self.open("--write")
        page.wait("[...document.querySelectorAll('#places option')].some((one) => one.value === 'jobs/mails')", "the region")
        self.search(page, "jobs/mails")
        page.wait(f"{BODY}.includes('1 failed')", "the failed job")
        page.run("document.querySelector('#body td button').click()")
        page.wait(f"{BODY}.includes('1 waiting')", "the job that waits again")

    def test_a_log_that_grows(self):
        self.grid.mcomp("log", "append", "orders", "apples for ana")
        page = self.open()
        page.wait("[...document.querySelectorAll('#places option')].some((one) => one.value === 'log/orders')", "the region")
        self.search(page, "log/orders")
        page.wait(f"{BODY}.includes('apples for ana')", "the entry")
        self.grid.mcomp("log", "append", "orders", "pears for bo")
        page.wait("document.querySelector('#body tbody tr').textContent.includes('pears for bo')", "the newer one above it")
        self.assertEqual(page.errors, [])

    def test_the_past(self):
        self.grid.mcomp("write", "0x1000", "--text", "before")
        self.grid.mcomp("snapshot", "now")
        self.grid.mcomp("write", "0x1000", "--text", "behind")
        page = self.open()
        page.wait("document.getElementById('line').getAttribute('aria-valuemax') === '1'", "the snapshot")
        self.search(page, "0x1000")
        page.wait(f"{BODY}.includes('behind')", "the bytes of now")
        page.run("document.getElementById('line').focus()")
        page.press("ArrowLeft")
        page.wait(f"{BODY}.includes('before')", "the bytes of then")
        self.assertTrue(page.run("document.documentElement.hasAttribute('data-past')"))
        page.run("document.getElementById('live').click()")
        page.wait(f"{BODY}.includes('behind')", "the bytes of now again")
        self.assertEqual(page.errors, [])

    def test_any_second_of_a_grid_with_a_journal(self):
        self.grid = self.enterContext(Journaled(segment_size="4MiB", snapd=True))
        self.grid.mcomp("write", "0x1000", "--text", "before")
        page = self.open()
        page.wait("document.getElementById('hint').textContent.includes('Click the line')", "the journal")
        then = page.run("Date.now()") / 1000
        idle(3)  # so much has to lie between both
        self.grid.mcomp("write", "0x1000", "--text", "behind")
        self.search(page, "0x1000")
        page.wait(f"{BODY}.includes('behind')", "the bytes of now")
        self.search(page, time.strftime("@%H:%M:%S", time.gmtime(then + 1)))
        page.wait(f"{BODY}.includes('before')", "the bytes of then")
        self.assertTrue(page.run("document.documentElement.hasAttribute('data-past')"))

    def press(self, page, name):
        """A button of the panel."""
        page.wait(f"[...document.querySelectorAll('#body button')].some((one) => one.textContent === {name!r})", name)
        page.run(f"[...document.querySelectorAll('#body button')].find((one) => one.textContent === {name!r}).click()")

    def wait_for_snapshots(self, page, count):
        page.wait(f"document.getElementById('line').getAttribute('aria-valuemax') === '{count}'", f"{count} snapshots")

    def test_two_moments_are_compared(self):
        for name in ("busy", "cleared"):
            self.grid.mcomp("region", "create", name, "64KiB")
        self.grid.mcomp("write", "cleared", stdin=b"7" * 65536)
        self.grid.mcomp("dict", "put", "sessions", "ana", "before")
        for text in ("one", "two"):
            self.grid.mcomp("write", "busy", "--text", text)
            take(self.grid)
        self.grid.mcomp("write", "busy", "--text", "six")
        self.grid.mcomp("write", "cleared", stdin=bytes(65536))
        self.grid.mcomp("dict", "put", "--", "sessions", "ana", MARKUP)
        take(self.grid)
        page = self.open()
        self.wait_for_snapshots(page, 3)
        page.run("document.getElementById('compare').click()")
        page.wait("document.querySelectorAll('#body tbody tr').length === 3", "the regions that changed")
        rows = page.run("[...document.querySelectorAll('#body tbody tr')].map((row) => row.textContent)")
        self.assertIn("cleared", rows[0], "what changed more than usual comes first")
        self.assertEqual([row.count("▲") for row in rows], [1, 0, 0])
        self.press(page, "dict/sessions")
        page.wait(f"{BODY}.includes('1 changed, 0 new, 0 gone')", "the keys")
        self.assertEqual(page.run("[...document.querySelectorAll('#body tbody td')].map((cell) => cell.textContent)"), ["ana", "before", MARKUP])
        self.assertEqual(page.run("document.querySelectorAll('img').length"), 0)
        self.press(page, "‹ All changes")
        self.press(page, "busy")
        page.wait(f"{BODY}.includes('1 place')", "the bytes")
        self.assertEqual(page.run("[...document.querySelectorAll('#body tbody td')].slice(1).map((cell) => cell.textContent)"), ['"two"', '"six"'])
        page.run("document.querySelector('#body td button').click()")
        page.wait("document.querySelectorAll('.hex .was').length === 3", "the old bytes above the new ones")
        self.assertEqual(page.run("document.querySelector('.hex').textContent.match(/two|six/g)"), ["two", "six"])
        page.run("document.getElementById('before').focus()")
        page.press("ArrowLeft")  # the first snapshot
        page.wait("document.querySelector('.hex')?.textContent.includes('one')", "the bytes of the earlier moment")
        page.run("document.getElementById('compare').click()")
        page.wait("document.getElementById('before').hidden && !document.querySelector('.hex .was')", "the end of the comparison")
        self.assertEqual(page.errors, [])

    def test_a_snapshot_is_taken_downloaded_and_restored(self):
        self.grid.mcomp("write", "0x1000", "--text", "before")
        page, folder = self.open("--write"), self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-"))
        page.wait("!document.getElementById('take').disabled")
        page.run("document.getElementById('take').click()")
        self.wait_for_snapshots(page, 1)
        page.call("Page.setDownloadBehavior", behavior="allow", downloadPath=folder)
        self.press(page, "Download")
        wait_until(lambda: [name for name in os.listdir(folder) if name.endswith(".mcsnap")], what="the file")
        self.assertEqual(self.grid.mcomp("snapshot", "read", os.path.join(folder, os.listdir(folder)[0]), "0x1000", "6").stdout, b"before")

        self.grid.mcomp("write", "0x1000", "--text", "behind")
        self.press(page, "Restore")
        page.wait("document.querySelector('dialog')?.textContent.includes('outside of regions')", "what would be lost")
        page.run("document.querySelector('dialog .do').click()")  # Cancel
        page.wait("!document.querySelector('dialog')")
        self.assertEqual(self.grid.mcomp("read", "0x1000", "6").stdout, b"behind")
        self.press(page, "Restore")
        page.run("document.querySelector('dialog .danger').click()")
        page.wait("!document.querySelector('dialog')", "the end of the restore")
        self.assertEqual(self.grid.mcomp("read", "0x1000", "6").stdout, b"before")
        self.wait_for_snapshots(page, 2)  # with that of what was lost
        self.assertEqual(page.errors, [])

    def test_one_dictionary_comes_back(self):
        self.grid.mcomp("dict", "put", "sessions", "ana", "before")
        take(self.grid)
        self.grid.mcomp("dict", "put", "sessions", "ana", "behind")
        self.grid.mcomp("write", "0x1000", "--text", "behind")
        page = self.open("--write")
        self.wait_for_snapshots(page, 1)
        page.run("document.getElementById('line').focus()")
        page.press("ArrowLeft")
        page.wait("[...document.querySelectorAll('#places option')].some((one) => one.value === 'dict/sessions')", "the region")
        self.search(page, "dict/sessions")
        page.wait("[...document.querySelectorAll('#body .do')].at(-1)?.textContent.startsWith('Bring it back')", "the button")
        page.run("[...document.querySelectorAll('#body .do')].at(-1).click()")
        page.run("document.querySelector('dialog input').click()")  # no snapshot before
        page.run("document.querySelector('dialog .danger').click()")
        page.wait("!document.querySelector('dialog')", "the end of the restore")
        self.assertEqual(self.grid.mcomp("dict", "get", "sessions", "ana").stdout.strip(), b"before")
        self.assertEqual(self.grid.mcomp("read", "0x1000", "6").stdout, b"behind")
        self.assertEqual(page.errors, [])

    def test_a_page_that_may_not_write_restores_nothing(self):
        take(self.grid)
        page = self.open()
        self.wait_for_snapshots(page, 1)
        page.wait("[...document.querySelectorAll('#body button')].some((one) => one.textContent === 'Restore' && one.disabled)", "the list of snapshots")
        self.assertTrue(page.run("document.getElementById('take').disabled && document.getElementById('restore').disabled"))
        self.assertIn("mcomp web --write", page.run("document.getElementById('take').title"))

    def test_locks_with_holders_and_waiters(self):
        with mcomp.Grid(self.grid.config) as grid, mcomp.Grid(self.grid.config) as other:
            with grid.lock("billing", name=MARKUP):
                taker = threading.Thread(target=lambda: other.lock("billing").__exit__(None, None, None))
                taker.start()
                page = self.open()
                self.tab(page, "Data")
                page.wait("document.querySelector('table[aria-label=Locks] tbody td:last-child')?.textContent === '1'", "the client that waits")
                self.assertIn(MARKUP, page.run("document.querySelector('table[aria-label=Locks] tbody').textContent"))
                self.assertEqual(page.run("document.querySelectorAll('img').length"), 0)
            taker.join()
            page.wait("document.querySelector('table[aria-label=Locks] tbody').textContent.includes('free')", "the free lock")
        self.assertEqual(page.errors, [])

    def test_a_node_that_dies_while_it_is_watched(self):
        page = self.open(width=390, height=844)
        page.wait(f"{BODY}.includes('2 of 2 up')", "both nodes")
        self.grid.kill(1)
        page.wait(f"{BODY}.includes('1 of 2 up')", "the loss")
        self.grid.restart(1)
        page.wait(f"{BODY}.includes('2 of 2 up')", "the node again")

    def test_a_search_that_fails_says_so_on_a_phone(self):
        page = self.open(width=390, height=844)
        for text, why in (("nowhere", "There is no region with nowhere"), ("@25:61", "Write a time as")):
            self.search(page, text)
            self.assertIn(why, page.run("document.querySelector('.foot').innerText"))
        self.search(page, "0x1000")
        self.assertNotIn("Write a time as", page.run(TEXT.format("hover")))

    def test_without_the_token_there_is_nothing(self):
        web = self.enterContext(Web(self.grid))
        page = self.enterContext(browser.Browser())
        page.open(web.address.partition("#")[0])
        page.wait(f"{TEXT.format('problem')}.includes('open the address that mcomp web has printed')", "the remedy")


if __name__ == "__main__":
    case.main()
