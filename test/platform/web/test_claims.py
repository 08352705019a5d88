#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The page of `mcomp web` says nothing false, does no more than it says, and reads input as the commands do."""

import datetime
import json
import re
import subprocess
import time

import numpy as np

from lib import case
from lib.grid import Grid, program
from lib.journaled import Journaled
from lib.page import BODY, TEXT, SharedBrowserCase, load_array
from lib.python_client import mcomp
from lib.snapshots import take
from lib.waiting import PATIENCE_S, idle, wait_until

INDEX = "#body input.search"


class Claims(SharedBrowserCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(segment_size="128MiB", snapd=True))

    def compare(self, *options):
        page = self.open(self.grid, *options)
        self.wait_for_snapshots(page, 2)
        page.run("document.getElementById('compare').click()")
        return page

    def fail_jobs(self, count):
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as client:
            mails = client.jobs("mails", attempts=1)
            for _ in range(count):
                mails.put("mail")
                mails.take(wait=PATIENCE_S).retry()

    def count_failed(self):
        return len(json.loads(self.grid.mcomp("--json", "jobs", "failed", "mails").stdout)["jobs"])

    def open_failed_jobs(self, count):
        self.fail_jobs(count)
        page = self.open(self.grid, "--write")
        self.open_region(page, "jobs/mails")
        self.see(page, f"{count} failed")
        return page

    def test_values_that_start_with_zeros_are_not_called_zeros(self):
        values = np.full(64, 0.1, "f4")
        self.grid.mcomp("region", "create", "plain", values.nbytes)
        for _ in range(2):
            load_array(self.grid, "weights", values)
            self.grid.mcomp("write", "plain", stdin=values.tobytes())
            take(self.grid)
            values[:4], values[4:] = 0, 0.7
        page = self.compare()
        for name, label, after in (("plain", "What differs", "00 00"), ("weights", "What differs", "0.7")):
            self.press(page, name)
            rows = wait_until(lambda label=label: self.cells(page, label), what="the differences")
            self.assertIn(after, rows[-1][2])
            self.press(page, "‹ All changes")

    def test_an_array_that_was_created_again_differs(self):
        load_array(self.grid, "weights", np.full(4096, 7, "u1"))
        take(self.grid)
        self.grid.mcomp("region", "drop", "weights")
        self.grid.mcomp("region", "create", "other", "--type", "u1", "--shape", 4096)
        self.grid.mcomp("region", "create", "weights", "--type", "u1", "--shape", 4096)
        take(self.grid)
        page = self.compare("--write")
        self.see(page, "Share: pages")
        changed = {row[0]: row[1] for row in self.cells(page, "Changed regions")}
        self.assertEqual(changed, {"weights": "4 KiB", "other": "0 B"})
        self.press(page, "weights")
        self.see(page, "4,096 of 4,096 elements differ")
        page.run("[...document.querySelectorAll('#body .do')].at(-1).click()")
        page.wait("document.querySelector('dialog').textContent.includes('dropped and created again')", "the losses")

    def test_a_moment_in_a_gap_of_the_journal_is_flagged_as_a(self):
        grid = self.enterContext(Journaled(segment_size="4MiB", snapd=True))
        grid.mcomp("write", "0x1000", "--text", "before")
        page = self.open(grid)
        self.see(page, "Click the line", where="hint")
        grid.kill(0)
        idle(7)  # the page tolerates 3 s, and compares with a second ago
        self.search(page, time.strftime("@%H:%M:%S", time.gmtime(time.time() - 2)))
        self.see(page, "This is the grid at", where="problem")
        page.run("document.getElementById('compare').click()")
        page.wait(f"{TEXT.format('problem')}.includes('A is the grid at')", "the warning")

    def test_now_is_the_present_in_a_comparison(self):
        grid = self.enterContext(Journaled(segment_size="4MiB", snapd=True))
        load_array(grid, "weights", np.ones(1000))
        take(grid)
        page = self.open(grid)
        self.see(page, "Click the line", where="hint")
        load_array(grid, "weights", np.where(np.arange(1000) == 900, np.nan, 2))
        self.search(page, "@newest .. @now")
        self.press(page, "weights")
        self.see(page, "1,000 of 1,000 elements differ", "No longer finite: 1, first nan at [900].")

    def test_remove_all_removes_only_the_jobs_that_it_counted(self):
        page = self.open_failed_jobs(3)
        self.press(page, "Remove all failed")
        page.wait("document.querySelector('dialog[open]').textContent.includes('3')", "the question")
        self.fail_jobs(20)
        self.confirm(page)
        self.see(page, "jobs were removed")
        self.assertEqual(self.count_failed(), 20)

    def test_remove_spares_a_job_that_has_failed_again(self):
        page = self.open_failed_jobs(1)
        self.press(page, "Remove")
        self.grid.mcomp("jobs", "retry", "mails", 1)
        self.grid.mcomp("jobs", "work", "mails", "--count", 1, "--", "sh", "-c", "echo again >&2; exit 1")
        self.see(page, "again")
        self.confirm(page)
        self.see(page, "nothing was changed", where="problem")
        self.assertEqual(self.count_failed(), 1)

    def test_a_double_click_retries_one_job(self):
        page = self.open_failed_jobs(3)
        # The second click comes as soon as the next job has moved under the pointer. The page's clock stands still.
        page.run("""new Promise((done) => {
            const find = () => [...document.querySelectorAll('td button')].find((one) => one.textContent === 'Retry');
            const first = find(), original = setTimeout;
            window.setTimeout = (work, ms) => original(work, ms === 1000 ? 1e6 : ms);
            first.click();
            first.click();
            const timer = setInterval(() => find() !== first && (find().click(), clearInterval(timer), done()), 10);
        })""")
        idle(0.5)
        self.assertEqual(self.count_failed(), 2)
        self.see(page, "Job 1 was retried")
        self.assertNotIn("no failed job", page.run("document.body.innerText"))

    def test_an_error_is_in_view(self):
        page = self.open_failed_jobs(50)
        page.run("const last = [...document.querySelectorAll('td button')].at(-1); last.scrollIntoView(); last.click()")
        self.grid.mcomp("jobs", "retry", "mails", 50)
        self.confirm(page)
        alert = "[...document.querySelectorAll('[role=alert]')].find((one) => one.textContent.includes('Job 50'))"
        page.wait(alert + " !== undefined", "the error")
        self.assertGreater(page.run(f"{alert}.getBoundingClientRect().top"), 0)

    def test_a_dropped_array_does_not_show_its_successor(self):
        load_array(self.grid, "old", np.full(512, 111))
        page = self.open(self.grid)
        self.open_region(page, "old")
        self.see(page, "111")
        page.run("""{
            const original = fetch;  // the list of regions is refreshed rarely
            fetch = (url, options) => url.includes('api/regions') ? new Promise(() => {}) : original(url, options);
        }""")
        self.grid.mcomp("region", "drop", "old")
        load_array(self.grid, "new", np.full(512, 987654))
        page.wait(f"/no such region|987654/.test({BODY})", "a refresh")
        self.assertNotRegex(page.run("document.getElementById('body').innerText"), r"987654|\b111\b")

    def test_a_limiter_shows_the_calls_left(self):
        self.grid.mcomp("limiter", "allow", "logins", "ana", 10, "1h")
        page = self.open(self.grid)
        self.open_region(page, "dict/logins")
        self.see(page, "ana")
        self.assertRegex(self.cells(page, "Entries")[0][1], r"^calls count until \d{4}-\d\d-\d\d")
        self.enter(page, ".limiter input", "10")
        self.enter(page, ".limiter input:last-child", "1h")
        self.see(page, "9 calls left")

    def test_a_lock_shows_its_holder_and_waiter(self):
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as client, client.lock("billing", name="ana's job"):
            command = [program("mcomp"), "-c", self.grid.config, "lock", "billing", "--name", "bo", "--", "true"]
            self.addCleanup(self.enterContext(subprocess.Popen(command)).terminate)
            page = self.open(self.grid)
            self.open_region(page, "billing")
            expected = [["ana's job", "holds"], ["bo", "waits"]]
            wait_until(lambda: [row[:2] for row in self.cells(page, "Holders and waiters")] == expected, what="both")
            self.assertNotIn("without a structure", page.run(BODY))


class Input(SharedBrowserCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.grid = cls.enterClassContext(Grid(segment_size="128MiB", snapd=True))
        load_array(cls.grid, "weights", np.arange(400000, dtype="i4").reshape(-1, 2))
        cls.grid.mcomp("region", "create", "long", "--type", "u1", "--shape", 999999)
        load_array(cls.grid, "ns", np.array([1700000000123456789], "M8[ns]"))
        load_array(cls.grid, "us", np.array([-1], "M8[us]"))
        load_array(cls.grid, "months", np.array([672], "M8[M]"))
        load_array(cls.grid, "odd", np.array([(-0.0, b"\xff")], [("zero", "f4"), ("name", "S2")]))
        load_array(cls.grid, "paths", np.zeros(2, [("pts", [("x", "f4"), ("y", "f4")], (3,))]))
        load_array(cls.grid, "samples", np.array([(np.zeros(128), 42)], [("vector", "f4", (128,)), ("label", "i4")]))
        take(cls.grid)

    def setUp(self):
        self.open(self.grid)

    def show(self, name, *texts):
        self.open_region(self.page, name)
        self.see(self.page, *texts)

    def test_a_comma_in_an_index_separates_axes(self):
        self.show("weights", "Index")
        for text, problem in (("150,000", "without separators"), ("1,200", "out of bounds for axis 1")):
            self.enter(self.page, INDEX, text)
            self.see(self.page, problem)
        for text, row in (("150000", 150000), ("150 001", 150001), ("150.002", 150002), ("150,1", 150)):
            self.enter(self.page, INDEX, text)
            wait_until(
                lambda row=row: [one[0] for one in self.cells(self.page, "Elements")[:1]] == [str(row)], what=text
            )
            self.see(self.page, f"from row {row}")

    def test_an_address_is_typed_on_the_map(self):
        self.tab(self.page, "Map")
        self.page.run(
            "for (const key of [...'0x04E22010', 'Enter']) document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key}))"
        )
        self.see(self.page, "0x04e22010")

    def test_the_header_accepts_the_addresses_of_commands(self):
        self.show("weights", "Index")
        for text, shown in (("4096", "0x00001000"), ("64MiB", "0x04000000"), ("weights+16", "weights + 16")):
            self.search(self.page, text)
            self.see(self.page, shown)
        self.search(self.page, "weights[7, 1]")
        self.see(self.page, "from row 7; columns 1 to 1")

    def test_the_header_accepts_printed_times(self):
        page = self.page
        page.call("Emulation.setTimezoneOverride", timezoneId="Asia/Kolkata")
        self.addCleanup(page.call, "Emulation.setTimezoneOverride", timezoneId="")
        self.wait_for_snapshots(page, 1)
        utc = re.search(r"\d{4}-\d\d-\d\d [\d:.]+ UTC", self.grid.mcomp("snapshot", "list").stdout.decode())[0]
        local = datetime.datetime.fromisoformat(utc[:19]) + datetime.timedelta(hours=5.5)
        self.see(page, f"{local:%H:%M:%S}")
        for text in (utc, f"{local:%I:%M:%S %p}", self.cells(page, "Snapshots")[0][0]):
            self.search(page, f"@{text}")
            page.wait("location.hash.includes('.mcsnap')", f"the snapshot of {text}")
            self.search(page, "@now")
            page.wait("!location.hash.includes('at=')", "the present")

    def test_a_time_is_not_replaced_by_another(self):
        for text, problem in (
            ("@newest .. @now", "needs a journal"),
            ("@newest ..", "with two times"),
            ("@", "Write a time as"),
            ("@-1s .. @-1h", "the earlier time first"),
            ("@-3h .. @-2h .. @-1h", "with two times"),
        ):
            self.search(self.page, text)
            self.see(self.page, problem, where="problem")
            self.assertNotIn("at=", self.page.run("location.hash"))

    def test_a_shape_is_exact(self):
        self.show("long", "uint8, 999,999")
        self.tab(self.page, "Data")
        self.press(self.page, "‹ All regions")
        self.see(self.page, "int32, 200,000 × 2")
        self.assertNotIn(".dtype", self.page.run(BODY))

    def test_times_have_numpys_text(self):
        self.show("ns", "2023-11-14T22:13:20.123456789")
        self.show("us", "1969-12-31T23:59:59.999999")
        self.show("months", "2026-01")

    def test_all_fields_of_a_record_are_reachable(self):
        self.show("paths", "pts.x[2]", "pts.y[2]", "('pts', [('x', '<f4'), ('y', '<f4')], (3,))")
        self.show("samples", "columns 0 to 7 of 129", "first at [0] vector[0]")
        self.enter(self.page, INDEX, "0, 120")
        self.see(self.page, "vector[127]")
        self.press(self.page, "Next columns ›")
        wait_until(lambda: self.cells(self.page, "Elements") == [["0", "42"]], what="the label")

    def test_negative_zero_and_bytes_are_exact(self):
        self.show("odd", "Index")
        self.assertEqual(self.cells(self.page, "Elements"), [["0", "-0.0", r"b'\xff'"]])


if __name__ == "__main__":
    case.main()
