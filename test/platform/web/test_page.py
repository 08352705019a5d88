#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the `mcomp web` page in a browser."""

import contextlib
import http.client
import http.server
import os
import tempfile
import threading
import time
import unittest
import unittest.mock
from collections.abc import Iterator

from lib import browser, case
from lib.grid import Grid, Port
from lib.incidents import INCIDENTS, IncidentGrid
from lib.journaled import Journaled
from lib.names import NamesGrid
from lib.page import BODY, TEXT, PageCase
from lib.python_client import mcomp
from lib.snapshots import is_late, repeat_if_late, take
from lib.stalls import Late
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.web import Web

MARKUP = "<img src=x onerror=window.stolen=1>"


@contextlib.contextmanager
def proxy(port: int) -> Iterator[str]:
    """Proxy a port under the path /grid/ and yield that address. Like nginx, the proxy replaces the Host header."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self) -> None:
            if not self.path.startswith("/grid/"):
                self.send_error(404)
                return
            # browsers send no Sec-Fetch-Site to a plain HTTP site
            headers = {
                name: value for name, value in self.headers.items() if name.lower() not in ("host", "sec-fetch-site")
            }
            with (
                contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as upstream,
                contextlib.suppress(OSError),
            ):
                upstream.request(self.command, self.path.removeprefix("/grid"), headers=headers)
                response = upstream.getresponse()
                self.send_response(response.status)
                for header in response.getheaders():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(response.read())

        do_GET = do_POST = forward  # noqa: N815

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/grid/"
        finally:
            server.shutdown()


class Page(PageCase):
    def setUp(self):
        self.assertTrue(browser.path(), "there is no browser: scripts/install-deps clients brings chromium")
        self.grid = self.enterContext(Grid(nodes=2, segment_size="4MiB", snapd=True))

    def open(self, *options, environment=None, is_proxied=False, **size):
        web = self.enterContext(Web(self.grid, *options, environment=environment))
        address = f"{self.enterContext(proxy(web.port.number))}#token={web.token}" if is_proxied else web.address
        page = self.enterContext(browser.Browser(**size))
        page.open(address)
        page.wait("document.querySelectorAll('#tabs button').length === 4")
        return page

    def test_zoom_to_a_word_and_watch_it_change(self):
        self.grid.mcomp("write", "0x401230", "--text", "hello")
        page = self.open()
        self.tab(page, "Map")
        page.run("document.getElementById('map').focus()")
        # One script sends all keys, because the page starts a new address after a pause of 1.2 s.
        page.run(
            "for (const key of '00401230') document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key}))"
        )
        page.wait(f"{BODY}.includes('hello')", "the word")
        self.assertIn("0x00401230", page.run(TEXT.format("body")))
        self.grid.mcomp("write", "0x401230", "--text", "jello")
        page.wait(f"{BODY}.includes('jello')", "the change")
        self.assertEqual(page.errors, [])

    @case.only_in_full_runs
    def test_an_added_node_appears(self):
        page = self.open()
        node = self.grid.list_node()
        page.wait(f"{BODY}.includes('node 2 has not joined')", "the reason")
        self.grid.start_added(node)
        page.wait(f"{BODY}.includes('3 of 3 served') && {TEXT.format('crumbs')}.includes('12 MiB')", "the node")
        self.grid.mcomp("write", "0x801230", "--text", "hello")
        self.search(page, "0x801230")
        page.wait(f"{BODY}.includes('hello')", "its bytes")
        self.assertEqual(page.errors, [])

    def test_keys_and_values_are_text(self):
        self.grid.mcomp("dict", "put", "--", "sessions", MARKUP, MARKUP + "\u202e")
        page = self.open()
        page.wait(
            "[...document.querySelectorAll('#places option')].some((one) => one.value === 'dict/sessions')",
            "the region",
        )
        self.search(page, "dict/sessions")
        page.wait(f"{BODY}.includes('onerror')", "the entry")
        self.assertIn("\\u202e", page.run(BODY))
        self.assertEqual(page.run("document.querySelectorAll('img').length"), 0)
        self.assertIsNone(page.run("window.stolen ?? null"))
        page.run(
            f"const search = document.querySelector('.search'); search.value = {MARKUP!r}; search.dispatchEvent(new Event('input'))"
        )
        page.wait("document.querySelectorAll('#body tbody tr').length === 1", "the entry by its key")
        self.assertEqual(page.errors, [])

    def test_the_list_is_filtered_sorted_and_paged(self) -> None:
        name = f"Zoë & 東京 {MARKUP}+1"
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as grid:
            grid.dict(name)["greeting"] = "word " * 20
            for i in range(101):
                grid.create_region(f"a{i}", 4096)
        page = self.open()
        first = "document.querySelector('#body td').textContent"
        self.tab(page, "Data")
        page.wait(f"{BODY}.includes('1–100 of 102')", "the first page")
        self.press(page, "Next ›")
        self.assertEqual(page.run(first), "a100")
        self.press(page, "Size")
        self.assertEqual(page.run(first), f"dict/{name}")
        page.run("document.querySelector('.search').focus()")
        page.type("ZOE\u0308")
        self.press(page, f"dict/{name}")
        page.wait(f"{BODY}.includes('greeting')", "the entry")
        self.assertTrue(page.run("(a => a.scrollWidth <= a.clientWidth)(document.querySelector('#body td a'))"))
        self.press(page, "‹ All regions")
        self.assertIn("1–1 of 1 matching", page.run(BODY))
        self.assertEqual(page.errors, [])

    def check_incident(self, name: str) -> browser.Browser:
        self.grid = self.enterContext(IncidentGrid())
        page = self.open()
        page.wait(f"{BODY}.includes('3 up') && {BODY}.includes(' free of ')", "machines and memory")
        self.enterContext(self.grid.incident(name))
        page.wait(f"RegExp({INCIDENTS[name]!r}, 'i').test(document.querySelector('.verdict h2').textContent)", name)
        return page

    def test_a_dead_machine_is_named(self) -> None:
        page = self.check_incident("dead_machine")
        page.wait("document.querySelector('[aria-label=Machines] tbody tr').textContent.includes('down')", "its row")
        page.wait("/machine .* down/.test(document.querySelector('[aria-label=Events]').textContent)", "the event")
        page.wait("document.querySelector('.check.bad summary').textContent.includes('consequence')", "the finding")

    @case.only_in_full_runs
    def test_each_incident_is_named(self) -> None:
        for name in INCIDENTS:
            self.check_incident(name)
            self.doCleanups()

    def test_an_array_shows_its_elements(self):
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as grid:
            grid.create_region("prices", shape=(1000, 30), dtype="f4", node=0).array()[500, 20] = 0.1
            grid.create_region("people", shape=2, dtype=[(MARKUP, "U3")], node=1).array()[1] = ("ana",)
        page = self.open()
        page.wait("[...document.querySelectorAll('#places option')].some((one) => one.value === 'people')")
        self.search(page, "people")
        page.wait(f"{BODY}.includes({MARKUP!r}) && {BODY}.includes('1ana')", "the record")
        self.search(page, "prices")
        page.wait(f"{BODY}.includes('array of float32')", "the type")
        page.run(
            "const start = document.querySelector('input.search'); start.value = '500, 20'; start.dispatchEvent(new Event('input'))"
        )
        page.wait("document.querySelectorAll('.elements td')[1]?.textContent === '0.1'", "the element")
        self.assertEqual(page.errors, [])
        self.grid.kill(0)
        page.wait("document.querySelectorAll('.elements td')[1]?.textContent === '?'", "that it is unknown")

    @case.only_in_full_runs
    def test_keys_that_differ_in_spaces_look_different(self):
        for key in ("a b", "a  b"):
            self.grid.mcomp("dict", "put", "sessions", key, "1")
        page = self.open()
        page.wait(
            "[...document.querySelectorAll('#places option')].some((one) => one.value === 'dict/sessions')",
            "the region",
        )
        self.search(page, "dict/sessions")
        page.wait("document.querySelectorAll('#body tbody tr').length === 2", "the entries")
        self.assertCountEqual(
            page.run("[...document.querySelectorAll('#body td:first-child')].map((cell) => cell.innerText)"),
            ["a b", "a  b"],
        )
        page.run(
            "const search = document.querySelector('.search'); search.value = 'a  '; search.dispatchEvent(new Event('input'))"
        )
        page.wait(f"{BODY}.includes('1 shown') && {BODY}.includes('a  b')", "the key with this prefix")
        self.press(page, "Exact key")
        page.wait(f"{BODY}.includes('no such key')", "the search for the whole key")

    @case.only_in_full_runs
    def test_a_failed_job_is_read_and_retried_through_a_proxy(self):
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as grid:
            mails = grid.jobs("mails", attempts=1)
            mails.put(f"to ana {'word ' * 1000}{MARKUP}")
            mails.take(wait=PATIENCE_S).retry()
            for i in range(150):
                mails.put(f"mail {i}")
        page = self.open("--write", is_proxied=True)
        page.wait(
            "[...document.querySelectorAll('#places option')].some((one) => one.value === 'jobs/mails')", "the region"
        )
        self.search(page, "jobs/mails")
        page.wait(f"{BODY}.includes('1 failed')", "the failed job")
        page.run("document.querySelector('#body td a').click()")
        page.wait(f"document.querySelector('dialog pre').textContent.endsWith({MARKUP!r})", "the whole value")
        page.run("document.querySelector('dialog button').click()")
        self.press(page, "Retry")
        page.wait(f"{BODY}.includes('151 waiting')", "the job that waits again")
        self.press(page, "Next ›")
        page.wait(f"{BODY}.includes('mail 149')", "the second page")
        self.assertEqual(page.errors, [])

    def test_failed_jobs_show_their_errors_and_are_removed_or_retried(self):
        for value in (MARKUP, "b", "c"):
            self.grid.mcomp("jobs", "put", "mails", value, "--attempts", 1)
        self.grid.mcomp("jobs", "work", "mails", "--count", 3, "--", "sh", "-c", "cat >&2; exit 1")
        page = self.open("--write")
        page.wait(
            "[...document.querySelectorAll('#places option')].some((one) => one.value === 'jobs/mails')", "the region"
        )
        self.search(page, "jobs/mails")
        page.wait(f"{BODY}.includes({'exit status 1: ' + MARKUP!r})", "the error")
        self.assertEqual(page.run("document.querySelectorAll('img').length"), 0)
        for label, result in (("Remove", "Job 1 was removed"), ("Retry all failed", "2 failed jobs were retried")):
            self.press(page, label)
            self.confirm(page)
            page.wait(f"{BODY}.includes({result!r})", result)
        page.wait(f"{BODY}.includes('2 waiting') && {BODY}.includes('0 failed')", "the new counts")
        self.assertEqual(page.errors, [])

    @case.only_in_full_runs
    def test_breadcrumbs_name_the_opened_region(self):
        for name, size in (("first", "128KiB"), ("second", "640KiB")):
            self.grid.mcomp("region", "create", name, size, "--node", "0")
        page = self.open()
        page.wait("document.querySelectorAll('#places option').length === 2", "the regions")
        self.tab(page, "Map")
        self.search(page, "first")  # the map centres on the enclosing square, whose middle belongs to the second region
        idle(1)
        self.assertRegex(page.run(TEXT.format("crumbs")), "node 0›first$")
        self.assertEqual(page.errors, [])

    def test_a_log_that_grows(self):
        self.grid.mcomp("log", "append", "orders", "apples for ana")
        page = self.open()
        page.wait(
            "[...document.querySelectorAll('#places option')].some((one) => one.value === 'log/orders')", "the region"
        )
        self.search(page, "log/orders")
        page.wait(f"{BODY}.includes('apples for ana')", "the entry")
        self.grid.mcomp("log", "append", "orders", "pears for bo")
        page.wait(
            "document.querySelector('#body tbody tr').textContent.includes('pears for bo')", "the newer one above it"
        )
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
        idle(3)  # keeps the two writes at least 3 s apart
        self.grid.mcomp("write", "0x1000", "--text", "behind")
        self.search(page, "0x1000")
        page.wait(f"{BODY}.includes('behind')", "the bytes of now")
        self.search(page, time.strftime("@%H:%M:%S", time.gmtime(then + 1)))
        page.wait(f"{BODY}.includes('before')", "the bytes of then")
        self.assertTrue(page.run("document.documentElement.hasAttribute('data-past')"))
        page.run("document.getElementById('all').click()")
        page.wait(f"{TEXT.format('legend')}.includes('written since then')", "the meaning of the map")

        self.grid.mcomp("dict", "put", "young", "ana", "1")
        self.search(page, "@now")
        self.tab(page, "Data")
        page.wait(f"{BODY}.includes('dict/young')", "the regions of now")
        self.search(page, "@-30min")
        page.wait(f"{TEXT.format('problem')}.includes('No data for')", "the refusal")
        self.assertNotIn("dict/young", page.run(BODY))
        self.assertIn("No data for", page.run(BODY))

    @case.only_in_full_runs
    def test_restore_from_the_journal_lists_writes_outside_of_regions(self):
        self.grid = self.enterContext(Journaled(segment_size="4MiB", snapd=True))
        page = self.open("--write")
        page.wait("document.getElementById('hint').textContent.includes('Click the line')", "the journal")
        then = page.run("Date.now()") / 1000
        idle(3)
        self.grid.mcomp("write", "0x1000", "--text", "precious")
        idle(2)  # the dialog compares with the grid of a second ago
        self.search(page, time.strftime("@%H:%M:%S", time.gmtime(then + 1)))
        page.wait("!document.getElementById('restore').hidden", "the past")
        page.run("document.getElementById('restore').click()")
        page.wait("!document.querySelector('dialog').textContent.includes('Looking for')", "the losses")
        self.assertIn("outside of regions8 B", page.run("document.querySelector('dialog').textContent"))

    def click_for_snapshot(self, page: browser.Browser, button: str, status: str) -> None:
        """Clicks a button that takes a snapshot, and again if `status` reports a late round. Both are selectors."""

        def attempt() -> None:
            page.run(f"document.querySelector({button!r}).click()")
            page.wait(f"!document.querySelector({button!r})?.disabled", "the end of the action")
            text = page.run(f"document.querySelector({status!r})?.textContent ?? ''")
            if not is_late(text):
                return
            page.errors = [one for one in page.errors if not one.get("entry", {}).get("url", "").endswith("/snapshot")]
            raise Late(text)

        repeat_if_late(attempt)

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
        self.assertEqual(
            page.run("[...document.querySelectorAll('#body tbody td')].map((cell) => cell.textContent)"),
            ["ana", "before", MARKUP],
        )
        self.assertEqual(page.run("document.querySelectorAll('img').length"), 0)
        page.run("document.querySelector('#body td a').click()")
        page.wait(
            "document.querySelector('dialog pre').textContent === 'before'", "the whole value of the earlier moment"
        )
        page.run("document.querySelector('dialog button').click(), document.getElementById('live').click()")
        page.wait(
            "document.querySelector('#body table[aria-label=Entries]').textContent.includes('onerror')",
            "the dictionary of now",
        )
        page.run("document.getElementById('compare').click()")
        self.press(page, "busy")
        page.wait(f"{BODY}.includes('1 place')", "the bytes")
        self.assertEqual(
            page.run("[...document.querySelectorAll('#body tbody td')].slice(1).map((cell) => cell.textContent)"),
            ['"two"', '"six"'],
        )
        page.run("document.querySelector('#body td button').click()")
        page.wait("document.querySelectorAll('.hex .was').length === 3", "the old bytes above the new ones")
        self.assertEqual(page.run("document.querySelector('.hex').textContent.match(/two|six/g)"), ["two", "six"])
        page.run("document.getElementById('before').focus()")
        page.press("ArrowLeft")  # the first snapshot
        page.wait("document.querySelector('.hex')?.textContent.includes('one')", "the bytes of the earlier moment")
        page.run("document.getElementById('compare').click()")
        page.wait(
            "document.getElementById('before').hidden && !document.querySelector('.hex .was')",
            "the end of the comparison",
        )
        self.assertEqual(page.errors, [])

    def test_snapshots_are_listed_with_their_labels(self):
        self.grid.mcomp("snapshot", "now", "--label", "best")
        page = self.open()
        page.wait("[...document.querySelectorAll('td')].some((cell) => cell.textContent === 'best')", "the label")
        self.assertEqual(page.errors, [])

    def test_a_snapshot_is_taken_downloaded_and_restored_through_a_proxy(self):
        self.grid.mcomp("write", "0x1000", "--text", "before")
        page, folder = (
            self.open("--write", is_proxied=True),
            self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")),
        )
        page.wait("!document.getElementById('take').disabled")
        self.click_for_snapshot(page, "#take", "#problem")
        self.wait_for_snapshots(page, 1)
        page.call("Page.setDownloadBehavior", behavior="allow", downloadPath=folder)
        self.press(page, "Download")
        # The file's name can appear before Chromium has renamed its partial download to it.
        wait_until(lambda: [name.rpartition(".")[2] for name in os.listdir(folder)] == ["mcsnap"], what="the file")
        self.assertEqual(
            self.grid.mcomp("snapshot", "read", os.path.join(folder, os.listdir(folder)[0]), "0x1000", "6").stdout,
            b"before",
        )

        self.grid.mcomp("write", "0x1000", "--text", "behind")
        self.press(page, "Restore")
        page.wait("document.querySelector('dialog')?.textContent.includes('outside of regions')", "what would be lost")
        page.run("document.querySelector('dialog .do').click()")  # Cancel
        page.wait("!document.querySelector('dialog')")
        self.assertEqual(self.grid.mcomp("read", "0x1000", "6").stdout, b"behind")
        self.press(page, "Restore")
        self.click_for_snapshot(page, "dialog .danger", "dialog [role=status]")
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
        page.wait("document.documentElement.hasAttribute('data-past')", "the switch, which clears the list of regions")
        page.wait(
            "[...document.querySelectorAll('#places option')].some((one) => one.value === 'dict/sessions')",
            "the region",
        )
        self.search(page, "dict/sessions")
        page.wait(
            "[...document.querySelectorAll('#body .do')].at(-1)?.textContent.startsWith('Bring it back')", "the button"
        )
        page.run("[...document.querySelectorAll('#body .do')].at(-1).click()")
        page.run("document.querySelector('dialog input').click()")  # there is no earlier snapshot
        page.run("document.querySelector('dialog .danger').click()")
        page.wait("!document.querySelector('dialog')", "the end of the restore")
        self.assertEqual(self.grid.mcomp("dict", "get", "sessions", "ana").stdout.strip(), b"before")
        self.assertEqual(self.grid.mcomp("read", "0x1000", "6").stdout, b"behind")
        self.assertEqual(page.errors, [])

    def test_a_page_that_may_not_write_restores_nothing(self):
        take(self.grid)
        page = self.open()
        self.wait_for_snapshots(page, 1)
        page.wait(
            "[...document.querySelectorAll('#body button')].some((one) => one.textContent === 'Restore' && one.disabled)",
            "the list of snapshots",
        )
        self.assertTrue(
            page.run("document.getElementById('take').disabled && document.getElementById('restore').disabled")
        )
        self.assertIn("mcomp web --write", page.run("document.getElementById('take').title"))

    def test_locks_with_holders_and_waiters(self):
        with (
            mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as grid,
            mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as other,
        ):
            with grid.lock("billing", name=MARKUP):
                taker = threading.Thread(target=lambda: other.lock("billing").__exit__(None, None, None))
                taker.start()
                page = self.open()
                self.tab(page, "Data")
                page.wait(
                    "document.querySelector('table[aria-label=Locks] tbody td:last-child')?.textContent === '1'",
                    "the client that waits",
                )
                self.assertIn(MARKUP, page.run("document.querySelector('table[aria-label=Locks] tbody').textContent"))
                self.assertEqual(page.run("document.querySelectorAll('img').length"), 0)
            taker.join()
            page.wait(
                "document.querySelector('table[aria-label=Locks] tbody').textContent.includes('free')", "the free lock"
            )
        self.assertEqual(page.errors, [])

    def test_a_node_that_dies_while_it_is_watched(self):
        page = self.open(width=390, height=844)
        page.wait(f"{BODY}.includes('2 of 2 served')", "both nodes")
        self.grid.kill(1)
        page.wait(f"{BODY}.includes('1 of 2 served')", "the loss")
        # The page rightly says "no data" and "Not live" whenever a sample is late.
        page.wait(f"{TEXT.format('health')} === '▲ 1 node down'", "the warning")
        self.grid.kill(0)
        page.wait(f"{BODY}.includes('0 of 2 served')", "the loss of all")
        page.wait(
            f"{TEXT.format('health')} === '▲ all nodes down' && {TEXT.format('live')} === '▲ Grid down'",
            "both warnings",
        )
        page.wait(
            "document.querySelector('.verdict.bad') && document.querySelector('.check.bad strong').textContent",
            "a finding with its subject",
        )
        self.grid.restart(0)
        self.grid.restart(1)
        page.wait(f"{BODY}.includes('2 of 2 served') && {TEXT.format('live')} === '● Live'", "the nodes again")
        page.wait(
            "document.querySelector('table[aria-label=Events]').textContent.includes('2 of 2 nodes down')", "the event"
        )

    @case.only_in_full_runs
    def test_findings_are_shown_although_the_outage_has_changed(self) -> None:
        self.grid.kill(1)
        page = self.open()
        page.wait(f"{TEXT.format('health')} === '▲ 1 node down'", "the warning")
        page.run("""{
            const original = fetch;
            fetch = async (url, options) => {
                const response = await original(url, options);
                if (url.includes("doctor") && response.ok) await new Promise((done) => (window.deliver = done));
                return response;
            };
        }""")
        page.wait("'deliver' in window", "a delayed result")
        self.grid.kill(0)
        page.wait(f"{TEXT.format('health')} === '▲ all nodes down'", "the second loss")
        page.run("deliver(), delete window.deliver")
        page.wait("'deliver' in window && !!document.querySelector('.check.bad')", "findings during the next run")

    @case.only_in_full_runs
    def test_a_page_outlasts_its_server(self) -> None:
        page, port = self.enterContext(browser.Browser()), self.enterContext(contextlib.closing(Port()))
        with Web(self.grid, port=port) as first:
            page.open(first.address)
            page.wait(f"{BODY}.includes('2 of 2 served')", "both nodes")
        page.wait(f"{TEXT.format('problem')}.includes('Shown is what was known at')", "the warning")
        self.assertEqual([page.run(TEXT.format(name)) for name in ("health", "live")], ["▲ no data", "▲ Not live"])
        self.assertNotIn("2 of 2 served", page.run(BODY))
        with Web(self.grid, "--write", port=port) as second:
            page.open(second.address)  # differs only after #
            page.wait(f"{TEXT.format('rights')} === 'may write' && {BODY}.includes('2 of 2 served')", "the new server")

    def test_missing_rights_are_named(self) -> None:
        self.enterContext(unittest.mock.patch.dict(os.environ))
        self.grid = self.enterContext(Grid(segment_size="4MiB", snapd=True, tls=True, start=False))
        self.grid.write_config(**{'user "app"': 'read = "3840KiB..4MiB"'})  # the directory of regions
        self.grid.start()
        self.grid.start_snapd()
        self.grid.mcomp("dict", "put", "secret", "ana", "1")
        page = self.open(environment=self.grid.authorities[self.grid.name].user("app").environment())
        for text in ("snapshots: not checked", "They cannot be listed", "needs the right monitor"):
            page.wait(f"{BODY}.includes({text!r})", text)
        for untrue in ("none yet", "start mcomp-snapd", "0/s"):
            self.assertNotIn(untrue, page.run(BODY))
        self.tab(page, "Clients")
        page.wait(f"{BODY}.includes('monitor = true')", "the missing right")
        self.tab(page, "Data")
        self.press(page, "dict/secret")
        page.wait(f"{BODY}.includes('may not read')", "the missing right")
        self.assertNotIn("without a structure", page.run(BODY))

    def test_a_user_with_names_sees_its_data_and_quota(self) -> None:
        self.enterContext(unittest.mock.patch.dict(os.environ))
        self.grid = self.enterContext(NamesGrid({"shop": 'names = "shop:*"  read_names = "prices"  quota = "8MiB"'}))
        for name in ("shop:cart", "prices", "payroll"):
            self.grid.mcomp("dict", "put", name, "apples", "3")
        page = self.open(environment=self.grid.credentials("shop"))
        self.tab(page, "Data")
        page.wait(
            f"{BODY}.includes('of 8 MiB and 1 of 100 names') && {BODY}.includes('dictionary, read-only')", "the quota"
        )
        self.assertNotIn("payroll", page.run(BODY))
        self.search(page, "payroll")
        page.wait(f"{TEXT.format('problem')}.includes('that you may see')", "the reason")
        self.press(page, "dict/shop:cart")
        page.wait(f"{BODY}.includes('apples')", "the entry")

    @case.only_in_full_runs
    def test_the_clock_and_the_names_of_regions_fit(self) -> None:
        self.grid.mcomp("region", "create", "a-region-with-a-rather-long-name", "512KiB")
        page = self.open(width=390, height=844)
        self.tab(page, "Map")
        page.run("window.labels = []; CanvasRenderingContext2D.prototype.fillText = (text) => labels.push(text)")
        page.wait("labels.some((text) => text.startsWith('a-region'))", "the name on the map")
        self.search(page, "@-2d")
        page.wait("document.documentElement.hasAttribute('data-past')", "the past")
        for width in (390, 770, 1000):
            page.call("Emulation.setDeviceMetricsOverride", width=width, height=844, deviceScaleFactor=1, mobile=False)
            self.assertTrue(
                page.run(
                    "['#clock', '.time'].map((name) => document.querySelector(name)).every((box) => box.scrollWidth <= box.clientWidth)"
                )
            )

    @case.only_in_full_runs
    def test_a_search_that_fails_says_so_on_a_phone(self):
        page = self.open(width=390, height=844)
        for text, why in (("nowhere", "There is no region with nowhere"), ("@25:61", "Write a time as")):
            self.search(page, text)
            page.wait(f"document.querySelector('#banner').innerText.includes({why!r})", why)
        self.search(page, "0x1000")
        self.assertNotIn("Write a time as", page.run(TEXT.format("problem")))

    def test_without_the_token_there_is_nothing(self):
        web = self.enterContext(Web(self.grid))
        page = self.enterContext(browser.Browser())
        page.open(web.address.partition("#")[0])
        page.wait(f"{TEXT.format('problem')}.includes('open the address that mcomp web has printed')", "the remedy")


if __name__ == "__main__":
    case.main()
