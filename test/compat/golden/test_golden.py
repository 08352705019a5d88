#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Today's programs open the files that each release has written, and find all their contents. See make_golden.py."""

from __future__ import annotations

import json
import tarfile
import tempfile
import unittest
from pathlib import Path
from typing import Any

from fingerprint import fingerprint, fingerprint_table
from frozen_grid import FrozenGrid, archive_of, is_at_least

from lib import case, releases
from lib.grid import program
from lib.python_client import mcomp
from lib.requirements import has_libraft
from lib.waiting import PATIENCE_S


class Reader:
    """Has a method for each section of contents.json. It takes a name and its record, and returns what the grid has in
    the same form. Reading uses up jobs and limits."""

    def __init__(self, client: mcomp.Grid, release: str) -> None:
        self.client, self.release = client, release

    def addresses(self, address: str, record: list[Any]) -> object:
        return [record[0], fingerprint(self.client.read(int(address), record[0]))]

    def regions(self, name: str, _: object) -> object:
        return fingerprint(self.client.region(name).read())

    def missing_regions(self, name: str, _: object) -> object:
        return all(region.name != name for region in self.client.regions())

    def region_counts(self, prefix: str, _: object) -> object:
        return sum(region.name.startswith(prefix) for region in self.client.regions())

    def arrays(self, name: str, _: object) -> object:
        array = self.client.region(name).array().read()
        return [array.dtype.str, array.tolist()]

    def locks(self, name: str, last_number: int) -> object:
        is_abandoned = name == "abandoned"
        if not is_at_least(self.release, "0.5"):  # its region looks like any other, so the bare name is refused
            unittest.TestCase().assertRaises(mcomp.InvalidArgument, self.client.lock, name)
            name += "+0"
        if is_abandoned:  # acquiring it would take seconds, while the server waits for its holder
            return min(self.client.watch_lock(name).number, last_number)
        with self.client.lock(name, timeout=PATIENCE_S) as lock:
            return min(lock.number - 1, last_number)  # numbers may skip, but never go back

    def dict(self, name: str, _: object, kind: str = "dict") -> object:
        handle = getattr(self.client, kind)(name)
        scanned = {key: fingerprint(value) for key, value in handle.items()}
        found = {key: fingerprint(value) for key, value in handle.get_many(scanned).items()}
        assert found == scanned, f"lookups in {name} differ from its scan"
        handle["new"] = 1
        assert handle.pop("new") == 1
        return found

    def cache(self, name: str, record: object) -> object:
        return self.dict(name, record, "cache")

    def expiring(self, name: str, _: object) -> object:
        handle = self.client.dict(name)
        return [key for key in handle if handle.ttl(key) is not None]

    def limiters(self, name: str, record: Any) -> object:
        limit = record["limit"]
        limiter = self.client.limiter(name, limit, per=record["per"], strict=record["strict"])
        used = {key: sum(not limiter.allow(key) for _ in range(limit)) for key in record["used"]}
        return {**record, "used": used}

    def job_keys(self, name: str, keys: Any) -> object:
        return {key: self.client.jobs(name).get(key).number for key in keys}

    def failed_jobs(self, name: str, _: object) -> object:
        return [[job.number, fingerprint(job.data)] for job in self.client.jobs(name).failed()]

    def delayed_jobs(self, name: str, _: object) -> object:
        return self.client.jobs(name).counts().delayed

    def waiting_jobs(self, name: str, record: list[Any]) -> object:
        queue, found = self.client.jobs(name), []
        if name == "abandoned":  # taking it would take seconds, since a restart extends its lease
            return [[number, fingerprint(queue.get(number).data)] for number, _ in record]
        while job := queue.take():
            found.append([job.number, fingerprint(job.data)])
            job.done()
        return found

    def tables(self, name: str, _: object) -> object:
        return fingerprint_table(self.client.table(name))

    def tracking_tables(self, name: str, _: object) -> object:
        """Returns how many rows are older than a century, and than a millisecond. This removes them."""
        table = self.client.table(name)
        return [table.remove_idle(100 * 365 * 86400), table.remove_idle("1ms", max_share=1)]

    def logs(self, name: str, _: object) -> object:
        return [[entry.number, fingerprint(entry.data)] for entry in self.client.log(name).read(wait=0)]


class GoldenTests:
    """The cases of each release's TestCase."""

    release: str
    maxDiff = None  # noqa: N815

    @classmethod
    def setUpClass(cls) -> None:  # noqa: N802
        cls.top = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="mcomp-golden-", dir="/var/tmp")))
        with tarfile.open(archive_of(cls.release), "r|xz") as archive:
            archive.extractall(cls.top)

    def start(self, name: str, memory: bool, since: str) -> FrozenGrid:
        """Starts a frozen grid, and compares its contents."""
        source = self.top / name
        if not is_at_least(self.release, since):
            self.skipTest(f"{self.release} has no such files")
        if name.startswith("copies") and not has_libraft(program("mcompd")):
            self.skipTest("two copies need libraft 0.22, which this build lacks")
        grid = self.enterContext(FrozenGrid())
        grid.thaw(source, memory)
        # Since 0.9, a journal records which file it is. Without the memory, a copy of an open one must be accepted.
        grid.start(accept_journals=name.endswith("killed") and not memory and is_at_least(self.release, "0.9"))
        self.assert_contents(grid, json.loads((source / "contents.json").read_text()))
        return grid

    def assert_contents(self, grid: FrozenGrid, contents: dict[str, dict[str, object]]) -> None:
        with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
            for section, records in sorted(contents.items()):  # "waiting jobs" is last, since it removes the jobs
                read = getattr(Reader(client, self.release), section.replace(" ", "_"))
                self.assertEqual({name: read(name, record) for name, record in records.items()}, records, section)

    def check_snapshots(self, name: str, since: str) -> None:
        grid = self.start(name, memory=True, since=since)
        for path, contents in json.loads((grid.directory / "snapshots.json").read_text()).items():
            with self.subTest(path):
                grid.mcomp("snapshot", "restore", "--yes", self.top / name / path)
                self.assert_contents(grid, contents)
        if is_at_least(self.release, "0.9"):
            grid.mcomp("snapshot", "verify", "golden")

    def test_segments_after_a_kill(self) -> None:
        self.start("plain/killed", memory=True, since="0.1")

    def test_segments_after_a_stop_and_snapshots(self) -> None:
        self.check_snapshots("plain/stopped", since="0.1")

    def test_state_files_lead_to_the_last_snapshot_after_a_reboot(self) -> None:
        self.start("plain/stopped", memory=False, since="0.2")

    def test_segments_and_journals_after_a_kill(self) -> None:
        self.start("journal/killed", memory=True, since="0.3")

    def test_segments_and_journals_after_a_stop_and_snapshots(self) -> None:
        self.check_snapshots("journal/stopped", since="0.3")

    def test_journals_after_a_kill(self) -> None:
        self.start("journal/killed", memory=False, since="0.3")

    def test_journals_after_a_stop(self) -> None:
        self.start("journal/stopped", memory=False, since="0.3")

    def test_council_and_segments_after_a_stop(self) -> None:
        self.start("copies/stopped", memory=True, since="0.2")

    def test_council_and_journals_after_a_kill(self) -> None:
        if case.is_short_run() and self.release not in ("0.4", releases.LAST):  # the oldest and newest with such files
            self.skipTest("runs in scripts/test long")
        self.start("copies/killed", memory=False, since="0.4")


for version in releases.COMMITS:
    class_name = f"Release_{version.replace('.', '_')}"
    globals()[class_name] = type(class_name, (GoldenTests, unittest.TestCase), {"release": version})

if __name__ == "__main__":
    case.main()
