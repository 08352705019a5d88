# SPDX-License-Identifier: Apache-2.0
"""usage: write_contents.py CONFIG CONTENTS STAGE FEATURE...

Writes data with the Python client that PYTHONPATH selects, and records it in the JSON file CONTENTS. Stage 0 creates
everything, and later stages change some of it. make_golden.py lists the features."""

from __future__ import annotations

import collections
import json
import os
import re
import sys
from pathlib import Path
from typing import Any

import mcomp
from fingerprint import fingerprint, fingerprint_table

from lib.waiting import PATIENCE_S, wait_until

CENTURY_S = 100 * 365 * 86400  # for whatever must not expire while the files are in use
KIB = 1024
VALUES = ["", "grüße 😀", b"\0\xff", 0, -(2**63), 2**63 - 1, 0.5, True, None, [1, "a"], {"cart": [3, 7], "who": {}}]
LONG_NAME = "https://example.org/" + "größe/" * 25


def pattern(seed: object, length: int) -> bytes:
    """Returns bytes that compress well, but in which a misplaced piece shows."""
    pieces = (f"{seed} {piece} ".encode().ljust(KIB, b".") for piece in range(length // KIB + 1))
    return b"".join(pieces)[:length]


class Writer:
    """Has a method for each feature that concerns the contents."""

    def __init__(self, grid: Any, contents: dict[str, dict[str, Any]], stage: int) -> None:
        self.grid, self.stage = grid, stage
        self.contents = collections.defaultdict(dict, contents)
        self.held: list[object] = []

    def put(self, name: str, items: dict[str, object], kind: str = "dict", **options: object) -> None:
        handle = getattr(self.grid, kind)(name, **options)
        for key, value in items.items():
            handle[key] = value
            self.contents[kind].setdefault(name, {})[key] = fingerprint(value)

    def put_job(self, name: str, value: object, **options: object) -> int:
        number = self.grid.jobs(name).put(value, **options)
        self.contents["waiting jobs"].setdefault(name, []).append([number, fingerprint(value)])
        return number

    def write_region(self, name: str, data: bytes, **options: object) -> None:
        self.grid.create_region(name, len(data), exist_ok=True, **options).write(0, data)
        self.contents["regions"][name] = fingerprint(data)

    def try_to_create(self, name: str) -> bool:
        try:
            self.grid.create_region(name, 64)
        except mcomp.ResourceExhausted:
            return False
        return True

    def addresses(self) -> None:
        boundary = self.grid.config.segment_size
        for address, length in (0, 8), (4095, 70 * KIB), (boundary - 100, 200):
            data = pattern(self.stage, length)
            self.grid.transaction().write(address, data).commit()
            self.contents["addresses"][str(address)] = [length, fingerprint(data)]

    def regions(self) -> None:
        if self.stage == 0:
            self.grid.create_region("by-address", 128 * KIB, at=0)
            self.grid.create_region("boundary", 8 * KIB, at=self.grid.config.segment_size - 4 * KIB)
            self.grid.create_region("dropped", 4 * KIB)
            self.grid.drop_region("dropped")
            self.grid.create_region("matrix", dtype="<f8", shape=(3, 4))
            self.contents["missing regions"]["dropped"] = True
        self.write_region(f"stage/{self.stage}", pattern(self.stage, 5000))
        rows = [[self.stage + row + column / 4 for column in range(4)] for row in range(3)]
        self.grid.region("matrix").array()[:] = rows
        self.contents["arrays"]["matrix"] = ["<f8", rows]

    def locks(self) -> None:
        with self.grid.lock("released") as lock:
            self.contents["locks"]["released"] = lock.number
        if self.stage == 1:
            lock = self.grid.lock("abandoned", lease=1)
            self.held.append(lock)
            self.contents["locks"]["abandoned"] = lock.number

    def dictionaries(self) -> None:
        self.put("values", {f"{self.stage}/{i}": value for i, value in enumerate(VALUES)})
        self.put("values", {"overwritten": self.stage, "deleted": 1, "in pieces": pattern(self.stage, 20 * KIB)})
        values = self.grid.dict("values")
        del values["deleted"], self.contents["dict"]["values"]["deleted"]
        values.add("counter", 2)
        self.contents["dict"]["values"]["counter"] = fingerprint(2 * self.stage + 2)
        values.put("expired", 1, expire=0.001)
        wait_until(lambda: "expired" not in values)
        values.put("expiring", self.stage, expire=CENTURY_S)
        self.contents["dict"]["values"]["expiring"] = fingerprint(self.stage)
        self.contents["expiring"]["values"] = ["expiring"]
        self.put("spread", {f"{self.stage}/{i}": i for i in range(20)}, nodes="all")
        self.put("pages", {f"/{self.stage}": pattern(self.stage, 300)}, "cache", size="1MiB")

    def limiters(self, name: str = "buckets", **options: bool) -> None:
        limiter = self.grid.limiter(name, 3, per=CENTURY_S, **options)
        for used in 1, 2, 3:
            key = f"{self.stage}/{used}"
            assert all(limiter.allow(key) for _ in range(used))
            record = {"limit": 3, "per": CENTURY_S, "strict": options.get("strict", False), "used": {}}
            self.contents["limiters"].setdefault(name, record)["used"][key] = used

    def strict_limiters(self) -> None:
        self.limiters("windows", strict=True)

    def queues(self) -> None:
        if self.stage == 0:
            queue = self.grid.jobs("mails", attempts=1)
            queue.put("done")
            queue.take().done()
            self.contents["failed jobs"]["mails"] = [[queue.put("failed"), fingerprint("failed")]]
            queue.take().retry()
            queue.put("delayed", delay=CENTURY_S)
            self.contents["delayed jobs"]["mails"] = 1
        for value in {"stage": self.stage}, pattern(self.stage, 3000):
            self.put_job("mails", value)
        if self.stage == 1:
            queue = self.grid.jobs("abandoned", lease=1, pause=0)
            self.put_job("abandoned", "taken")
            self.held.append(queue.take())

    def job_keys(self) -> None:
        key = f"key {self.stage}"
        self.contents["job keys"].setdefault("mails", {})[key] = self.put_job("mails", "unique", key=key)

    def logs(self) -> None:
        overflow = [pattern(i, 30 * KIB) for i in range(40 if self.stage == 0 else 1)]
        for name, values in ("events", VALUES), ("wrapped", overflow):
            log = self.grid.log(name, "1MiB")
            entries = self.contents["logs"].get(name, []) + [[log.append(one), fingerprint(one)] for one in values]
            first = log.state().first
            assert (first > 1) == (name == "wrapped")
            self.contents["logs"][name] = [entry for entry in entries if entry[0] >= first]

    def tables(self) -> None:
        for name, width, options in (
            ("adam", 400, {"optimizer": mcomp.Adam(0.1), "ids": str}),  # a row has two segments
            ("adagrad", 3, {"optimizer": mcomp.Adagrad(0.1, rowwise=True), "ids": "uint64"}),
            ("served", 5, {"dtype": "bfloat16"}),
        ):
            table = self.grid.table(name, width, nodes=1, **options)
            ids = [f"größe {one}" if table.id_type == "str" else one for one in range(self.stage, self.stage + 4)]
            values = [[(row + column) / 7 for column in range(width)] for row in range(3)]
            (table.step if table.optimizer else table.put)(ids[:3], values)
            del table[ids[0]]
            self.contents["tables"][name] = fingerprint_table(table)

    def tracking_tables(self) -> None:
        table = self.grid.table("tracking", 3, nodes=1, track_idle=True)
        table[[self.stage, self.stage + 1]] = self.stage + 0.5
        self.contents["tables"]["tracking"] = fingerprint_table(table)
        self.contents["tracking tables"]["tracking"] = [0, len(table)]

    def logged_updates(self) -> None:
        """A journal records these updates as operations, since they are long enough."""
        region = self.grid.create_region("logged", dtype="<f4", shape=(256, 32), exist_ok=True)
        array = region.array()
        array += 1 / 3
        array *= 0.99
        array[:, 3] = range(256)
        self.contents["regions"]["logged"] = fingerprint(region.read())

    def long_names(self) -> None:
        for name in LONG_NAME, "ana@example.org":
            self.put(name, {str(self.stage): name}, size="1MiB")
            self.write_region(name, pattern(self.stage, 100))
            with self.grid.lock(f"{name} lock") as lock:
                self.contents["locks"][f"{name} lock"] = lock.number

    def split_dictionaries(self) -> None:
        if self.stage == 0:
            self.put("split", {str(i): pattern(i, 1000) * 3 for i in range(1000)})
            wait_until(lambda: any(re.fullmatch(r"dict-\d+/split", one.name) for one in self.grid.regions()))
        self.put("split", {str(i): self.stage for i in range(10)})

    def long_values(self) -> None:
        if self.stage == 0:
            self.put("long", {"value": pattern("long", 1100 * KIB)})

    def large_directory(self) -> None:
        if self.stage == 0:
            for i in range(1010):
                wait_until(lambda i=i: self.try_to_create(f"many/{i}"))  # the servers enlarge it in the background
            self.write_region("last of many", pattern("last", 64))
            self.contents["region counts"]["many/"] = 1010

    def added_node(self) -> None:
        self.write_region("added", pattern(self.stage, 5000), node=len(self.grid.config.addresses) - 1)


def main() -> None:
    config, path, stage, *features = sys.argv[1:]
    writer = Writer(mcomp.Grid(config, timeout=PATIENCE_S), json.loads(Path(path).read_text()), int(stage))
    for feature in features:
        getattr(writer, feature)()
    Path(path).write_text(json.dumps(writer.contents))
    os._exit(0)  # abandons the locks and jobs that are still held


if __name__ == "__main__":
    main()
