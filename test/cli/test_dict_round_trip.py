#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp dict load reads everything that mcomp dict save writes, in every format. The entries are random.
MCOMP_TEST_SEED changes them."""

from __future__ import annotations

import base64
import csv
import io
import json
import math
import os
import random
import re
import struct
import unittest

from cli import run
from lib import case
from lib.grid import Grid

SEED = int(os.environ.get("MCOMP_TEST_SEED") or 1)
ENTRIES = 1500
PIECES = [
    "a",
    "7",
    "é",
    "😀",
    " ",
    "'",
    '"',
    ",",
    ";",
    "\t",
    "\r",
    "\n",
    "\r\n",
    "\0",
    "\\",
    "=",
    "+",
    "-",
    "@",
    "＝",
    "=1+1",
    "-5",
    "sep=",
    "\ufeff",
    "\x1b[2J",
    "\x7f",
    "\x9b",
    "\u202e",
    "\u2028",
    "{",
    "}",
    "key",
    "e",
]
JSON_TEXTS = [
    '{"id":18446744073709551615}',
    "[-9223372036854775809, 0.1]",
    "18446744073709551615",
    "1e999",
    "[1e999]",
    '"text"',
    '"\\u0000"',
    '"\\ud800"',
    '{"\\u0000":1}',
    '{"a":1,"a":2}',
    "null",
    "true",
    '{"value": "}\\"]", "left_ms": 1}',
    '["\x9b\u202e"]',
    "[1\0]",
    "3\0",
    "{oops",
    "",
    *("[" * depth + "]" * depth for depth in (900, 2047, 2048, 2049)),
]
TABLES = {"csv": ",", "csv-semicolon": ";", "tsv": "\t"}

Entries = dict[bytes, tuple[str, bytes, bool]]  # maps a key to its type, its value, and whether the entry expires


def random_text(rng: random.Random, least: int = 0) -> bytes:
    return "".join(rng.choices(PIECES, k=rng.randint(least, 5))).encode()


def random_value(rng: random.Random) -> tuple[str, bytes]:
    real = rng.choice(
        [0.0, -0.0, 5.0, 5e-324, 1e16, math.inf, -math.inf, math.nan, *struct.unpack("d", rng.randbytes(8))]
    )
    integer = rng.choice([0, -1, -(1 << 63), (1 << 63) - 1, rng.getrandbits(60)])
    return rng.choice(
        [
            ("text", random_text(rng)),
            ("text", rng.randbytes(3)),
            ("data", rng.randbytes(rng.choice([0, 1, 2, 3, 5000]))),
            ("json", rng.choice(JSON_TEXTS).encode()),
            ("integer", str(integer).encode()),
            ("real", repr(real).encode()),
        ]
    )


def encode(entries: Entries) -> bytes:
    """Encodes entries as unambiguous JSON lines, with explicit types and base64."""
    lines = []
    for key, (kind, value, expires) in entries.items():
        field = (
            {"value": value.decode()} if kind in ("integer", "real") else {"base64": base64.b64encode(value).decode()}
        )
        lines.append(
            json.dumps(
                {"key_base64": base64.b64encode(key).decode(), "type": kind, **field, "left_ms": 86400000 * expires}
            )
        )
    return "\n".join(lines).encode()


def decode_line(line: str) -> tuple[bytes, tuple[str, bytes, bool]]:
    entry = json.loads(line)
    key = entry["key"].encode() if "key" in entry else base64.b64decode(entry["key_base64"])
    kind = entry.get("type") or (
        "data" if "base64" in entry else {str: "text", int: "integer", float: "real"}.get(type(entry["value"]), "json")
    )
    if "base64" in entry:
        value = base64.b64decode(entry["base64"])
    elif kind == "json" and "type" not in entry:
        value = re.sub(r'^\{"key\w*": "(?:[^"\\]|\\.)*", "value": (.*?)(, "left_ms": \d{8})?\}$', r"\1", line).encode()
    else:
        value = (repr(float(entry["value"])) if kind == "real" else str(entry["value"])).encode()
    return key, (kind, value, "left_ms" in entry)


class RoundTrip(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=1, segment_size="64MiB"))
        self.rng = random.Random(SEED)

    def store(self, name: str, entries: Entries) -> None:
        self.grid.mcomp("dict", "load", name, "-", stdin=encode(entries))

    def assert_entries(self, name: str, expected: Entries) -> None:
        found = dict(map(decode_line, self.grid.mcomp("dict", "save", name, "-").stdout.decode().split("\n")[:-1]))
        self.assertEqual(
            [
                (key, found.get(key), expected.get(key))
                for key in {*found, *expected}
                if found.get(key) != expected.get(key)
            ][:3],
            [],
        )

    def copy(self, source: str, target: str, *options: str) -> bytes:
        """Saves a dictionary, and loads the file into another. Returns the file."""
        saved: bytes = self.grid.mcomp("dict", "save", source, "-", *options).stdout
        self.assertEqual(self.grid.mcomp("dict", "load", target, "-", *options, stdin=saved).stderr, b"")
        return saved

    def test_json_keeps_types_values_and_expiry(self) -> None:
        rng = self.rng
        entries = {
            rng.choice([random_text(rng, 1), rng.randbytes(4)]): (*random_value(rng), rng.random() < 0.5)
            for _ in range(ENTRIES)
        }
        entries |= {f"json {number}".encode(): ("json", text.encode(), True) for number, text in enumerate(JSON_TEXTS)}
        self.store("from", entries)
        self.copy("from", "to")
        self.assert_entries("to", entries)

    def test_tables_drop_expiry_only_on_request(self) -> None:
        self.store("from", {b"token": ("text", b"abc", True)})
        for form in TABLES:
            path = self.grid.path(f"expiring.{form}")
            done = run("dict", "save", "from", path, "--format", form, config=self.grid.config)
            self.assertEqual((done.returncode, os.path.exists(path)), (1, False))
            self.assertRegex(done.stderr, "--format json.*--no-expiry")
        for form in "csv", "json":
            saved = self.grid.mcomp("dict", "save", "from", "-", "--format", form, "--no-expiry").stdout
            self.grid.mcomp("dict", "load", form, "-", "--format", form, stdin=saved)
            self.assert_entries(form, {b"token": ("text", b"abc", False)})

    def test_tables_drop_types_only_on_request(self) -> None:
        for kind, form in ("integer", "csv"), ("real", "tsv"), ("json", "csv-semicolon"), ("data", "csv"):
            entries = {b"a": (kind, b"[1]" if kind == "json" else b"1.5" if kind == "real" else b"1", False)}
            self.store(kind, entries)
            path = self.grid.path(kind)
            done = run("dict", "save", kind, path, "--format", form, config=self.grid.config)
            self.assertEqual((done.returncode, os.path.exists(path)), (1, False))
            self.assertRegex(done.stderr, f"type {kind}.*--format json.*--no-types")
            self.grid.mcomp("dict", "save", kind, path, "--format", form, "--no-types")
            self.grid.mcomp("dict", "load", f"{kind}-copy", path, "--format", form, "--type", kind)
            self.assert_entries(f"{kind}-copy", entries)

    def test_tables_keep_texts_and_have_no_formulas(self) -> None:
        entries = {random_text(self.rng, 1): ("text", random_text(self.rng), False) for _ in range(ENTRIES)}
        self.store("from", entries)
        for form, separator in TABLES.items():
            saved = self.copy("from", form, "--format", form)
            self.assert_entries(form, entries)
            cells = [
                cell
                for row in csv.reader(io.StringIO(saved.decode().replace("\0", ""), newline=""), delimiter=separator)
                for cell in row
            ]
            self.assertEqual(len(cells), 2 * len(entries))
            self.assertEqual(
                [
                    cell
                    for cell in cells
                    if re.match(r" *[-=+@＝\t\r]", cell) and not re.fullmatch(r" *-\d[-+\de,]*", cell)
                ],
                [],
            )
        self.copy("from", "verbatim", "--format", "csv", "--verbatim")
        self.assert_entries("verbatim", entries)

    def test_any_entry_can_be_the_first_of_a_table(self) -> None:
        for number, key in enumerate(("\ufeffa", "sep=", "sep=,", " ", "'")):
            entries = {key.encode(): ("text", b"", False)}
            self.store(f"from{number}", entries)
            self.copy(f"from{number}", f"to{number}", "--format", "tsv")
            self.assert_entries(f"to{number}", entries)

    def test_numbers_stay_numbers_in_a_table(self) -> None:
        self.store("from", {b"a": ("real", b"-1e-07", False)})
        saved = self.grid.mcomp("dict", "save", "from", "-", "--format", "csv", "--no-types").stdout
        self.assertEqual(saved, b"a,-1e-07\n")

    def test_a_table_that_a_spreadsheet_saved_again(self) -> None:
        """The spreadsheet has dropped the quotes around fields with an apostrophe."""
        load, table = ("dict", "load", "to", "-", "--format", "csv"), b"bo,'tis\r\nana,'+49 30\r\n"
        done = self.grid.mcomp(*load, stdin=table, check=False)
        self.assertRegex(done.stderr, b"line 2: an apostrophe .*--verbatim.*nothing was stored")
        self.grid.mcomp(*load, "--verbatim", stdin=table)
        self.assert_entries("to", {b"ana": ("text", b"'+49 30", False), b"bo": ("text", b"'tis", False)})

    def test_binary_values_cannot_be_saved_as_a_table(self) -> None:
        self.store("from", {b"face": ("data", b"\xff\xd8", False)})
        done = run("dict", "save", "from", self.grid.path("faces.csv"), "--no-types", config=self.grid.config)
        self.assertEqual((done.returncode, os.path.exists(self.grid.path("faces.csv"))), (1, False))
        self.assertRegex(done.stderr, '"face" has bytes that are not UTF-8.*--format json')


if __name__ == "__main__":
    case.main()
