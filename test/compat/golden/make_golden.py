#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: PYTHONPATH=test test/compat/golden/make_golden.py RELEASE

Builds a release, lets its programs write some grids, and freezes their files in RELEASE.tar.xz. The archive has the
directories GRID/killed and GRID/stopped. Each has mcomp.cfg, the directories that it names, the shared memory, and:

    contents.json    what was written, for test_golden.py
    snapshots.json   the same for each snapshot, by its path"""

from __future__ import annotations

import json
import lzma
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from fingerprint import fingerprint
from frozen_grid import SEGMENT_MIB, FrozenGrid, archive_of, is_at_least

from lib import redo_records, releases
from lib.grid import SHARED_MEMORY
from lib.waiting import wait_until

# The methods of write_contents.py, and the releases that introduced their features.
FEATURES = {
    "addresses": "0.1",
    "regions": "0.2",
    "locks": "0.2",
    "dictionaries": "0.3",
    "limiters": "0.3",
    "queues": "0.3",
    "logs": "0.3",
    "strict_limiters": "0.4",
    "job_keys": "0.4",
    "added_node": "0.4",
    "long_names": "0.6",
    "tables": "0.9",
    "tracking_tables": "0.10",
    "logged_updates": "0.10",
}
LARGE_FEATURES = {"split_dictionaries": "0.4", "long_values": "0.6", "large_directory": "0.6"}

OPTIONS = {
    'migration = "full"': "0.4",
    "large_values = true": "0.6",
    "protect_structures = true": "0.6",
    "small_structures = true": "0.6",
    "strict_names = true": "0.7",
}
# Each grid's first release, and its settings with their first releases.
GRIDS = {
    "plain": ("0.1", {}),
    "journal": ("0.3", {'journal = "always"': "0.3", "max_regions = 2032": "0.6", **OPTIONS}),
    "copies": ("0.2", {"copies = 2": "0.2", 'journal = "always"': "0.4", 'defaults = "0.8"': "0.8"}),
}

UPDATED_ELEMENTS = 1 << 18  # few enough for one request
UPDATE_PROGRAM = f"""
import sys, mcomp
grid = mcomp.Grid(sys.argv[1], timeout=240)
array = grid.create_region("updated", dtype="<i4", shape=({UPDATED_ELEMENTS},), node=0).array()
while True:
    array += 1
    print(flush=True)
"""


class Recorder:
    def __init__(self, release: str, name: str, grid: FrozenGrid) -> None:
        self.release, self.name, self.grid = release, name, grid
        self.nodes = 3 if name == "copies" else 2
        self.contents = grid.directory / "contents.json"
        self.snapshots: dict[str, object] = {}
        self.stage = 0

    def has(self, since: str) -> bool:
        return is_at_least(self.release, since)

    def select(self, table: dict[str, str]) -> list[str]:
        return [item for item, since in table.items() if self.has(since)]

    def configure(self, added: int, snapshot: str) -> None:
        lines = [f'grid = "{self.name}"', f'segment_size = "{SEGMENT_MIB}MiB"', f"nodes = {self.nodes}"]
        lines += self.select(GRIDS[self.name][1])
        ports = {"address": 7100, "snapshot_address": 7200}
        if self.name == "copies":
            ports |= {"second_address": 7110, "second_snapshot_address": 7210}
        for node in range(self.nodes + added):
            addresses = " ".join(f'{key} = "127.0.0.1:{port + node}"' for key, port in ports.items())
            lines.append(f"{'node' if node < self.nodes else 'added_node'} {node} {{ {addresses} }}")
        lines.append(f'snapshot {{ {snapshot} keep = 1000 takeover = "1h" }}')
        self.grid.config.write_text("\n".join(lines) + "\n")

    def build_environment(self) -> dict[str, str]:
        client = os.path.join(releases.sources(releases.COMMITS[self.release]), "clients", "python")
        return {**os.environ, "PYTHONPATH": f"{client}:{releases.TOP}/test"}

    def write(self) -> None:
        features = self.select(FEATURES | (LARGE_FEATURES if self.name == "journal" else {}))
        script = Path(__file__).with_name("write_contents.py")
        command = [sys.executable, script, self.grid.config, self.contents, str(self.stage), *features]
        subprocess.run(command, env=self.build_environment(), check=True)
        self.stage += 1

    def interrupt_update(self) -> None:
        """Suspends the server of node 0 in an update in place, which the next server must finish."""
        segment = Path(SHARED_MEMORY, f"mcomp.{self.name}.0")
        command = [sys.executable, "-c", UPDATE_PROGRAM, self.grid.config]
        with subprocess.Popen(command, env=self.build_environment(), stdout=subprocess.PIPE) as client:
            try:
                wait_until(lambda: redo_records.try_to_suspend(segment, redo_records.UPDATE), what="an update")
            finally:
                client.kill()
            count = len(client.communicate()[0]) + 1
        contents = json.loads(self.contents.read_text())
        contents["regions"]["updated"] = fingerprint(count.to_bytes(4, "little") * UPDATED_ELEMENTS)
        self.contents.write_text(json.dumps(contents))

    def record_snapshot(self, name: str) -> None:
        path = min(self.grid.directory.rglob(name)).relative_to(self.grid.directory)
        self.snapshots[str(path)] = json.loads(self.contents.read_text())

    def take_snapshot(self) -> None:
        label = ["--label", "golden"] if self.has("0.9") else []
        self.record_snapshot(json.loads(self.grid.mcomp("--json", "snapshot", "now", *label))["file"])

    def wait_for_differential(self) -> None:
        now_ns = time.time_ns()

        def find() -> list[str]:
            entries = json.loads(self.grid.mcomp("--json", "snapshot", "list"))
            return [one["file"] for one in entries if "base" in one and int(one["header"]["cut_utc_ns"]) > now_ns]

        self.record_snapshot(wait_until(find, what="a differential")[0].replace(".mcsnap", ".mcdiff"))

    def freeze(self, number: signal.Signals, target: Path) -> None:
        self.grid.stop(number)
        (self.grid.directory / "snapshots.json").write_text(json.dumps(self.snapshots))
        self.grid.freeze(target)

    def run(self, target: Path) -> None:
        added = int(self.name == "journal" and self.has("0.4"))
        self.contents.write_text("{}")
        self.configure(0, "interval = 0")
        self.grid.start()
        if added:
            self.configure(added, "interval = 0")
            self.grid.start(self.nodes)
            self.grid.mcomp("copies", "--wait", "4min")
        self.write()
        self.take_snapshot()
        self.write()
        if self.name == "plain" and self.has("0.9"):
            self.interrupt_update()
        self.freeze(signal.SIGKILL, target / "killed")

        periodic = 'interval = "3s" full_interval = "1h"' if self.has("0.5") else "interval = 0"
        self.configure(added, f'{periodic} compression = "zstd"')
        self.grid.start()
        self.write()
        self.take_snapshot()
        if self.has("0.5"):
            self.write()
            self.wait_for_differential()
        self.freeze(signal.SIGTERM, target / "stopped")


def main() -> None:
    if len(sys.argv) != 2 or sys.argv[1] not in releases.COMMITS:
        sys.exit(f"{__doc__}\n\nThe releases are in test/lib/releases.py.")
    release = sys.argv[1]
    with tempfile.TemporaryDirectory(prefix="mcomp-golden-", dir="/var/tmp") as top:
        for name, (since, _) in GRIDS.items():
            with FrozenGrid(release) as grid:
                recorder = Recorder(release, name, grid)
                if recorder.has(since):
                    recorder.run(Path(top, name))
        tar = subprocess.check_output(["tar", "-c", "--sparse", "--sort=name", "--numeric-owner", "-C", top, "."])
    filters = [{"id": lzma.FILTER_LZMA2, "preset": 3, "dict_size": 64 << 20}]  # large enough to find the copies
    archive_of(release).write_bytes(lzma.compress(tar, filters=filters))


if __name__ == "__main__":
    main()
