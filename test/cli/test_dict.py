#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp dict: its output, its effects and its errors."""

from __future__ import annotations

import json
import subprocess
import unittest

from cli import run
from lib import case
from lib.grid import Grid


class Dict(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="4MiB"))

    def dict(self, *arguments: str | int) -> subprocess.CompletedProcess[str]:
        return run("dict", *arguments, config=self.grid.config)

    def output(self, *arguments: str | int) -> str:
        done = self.dict(*arguments)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout

    def assert_fails(self, code: int, text: str, *arguments: str | int) -> None:
        done = self.dict(*arguments)
        self.assertEqual((done.returncode, done.stdout), (code, ""), arguments)
        self.assertIn(text, done.stderr)

    def test_the_empty_name_is_refused(self) -> None:
        for command in ("dict", "put", "", "a", "b"), ("jobs", "put", "", "a"), ("log", "append", "", "a"):
            self.assertIn(b"the name is empty", self.grid.mcomp(*command, check=False).stderr)

    def test_infinite_sums_are_refused(self) -> None:
        self.output("add", "one", "credit", 2.5)
        for delta in "inf", "-inf", "nan":
            self.assert_fails(1, "not finite", "add", "one", "credit", "--", delta)

    def test_entries(self) -> None:
        self.assert_fails(1, "mcomp dict put", "get", "one", "ana")
        self.assertEqual(self.output("add", "two", "n"), "1\n")
        self.grid.mcomp("region", "create", "dict/one", "1MiB")
        self.assert_fails(1, "mcomp dict put", "get", "one", "ana")
        self.output("put", "one", "ana", "a\tb\\")
        self.assertEqual(
            (self.output("get", "one", "ana"), self.output("list", "one")), ("a\tb\\\n", "ana\ta\\x09b\\x5c\n")
        )
        self.assert_fails(1, "there already", "put", "one", "ana", "y", "--if-absent")
        self.assertEqual(
            [
                self.output("add", "one", "n"),
                self.output("add", "one", "n", "--", -5),
                self.output("add", "one", "r", 0.5),
            ],
            ["1\n", "-4\n", "0.5\n"],
        )
        self.assertEqual([self.output("add", "one", "r", "--", delta) for delta in (1, -1)], ["1.5\n", "0.5\n"])
        self.assert_fails(1, "not a number", "add", "one", "ana")
        self.assert_fails(2, "is not a number", "add", "one", "n", "many")
        self.assert_fails(2, "64 bits", "add", "one", "large", 1 << 63)
        self.assert_fails(2, "--type", "put", "one", "n", "many", "--type", "integer")
        self.assert_fails(2, "--type", "put", "one", "n", "{", "--type", "json")
        self.output("put", "one", "j", "[1]", "--type", "json", "--expire", "1h")
        lines = [json.loads(line) for line in self.grid.mcomp("--json", "dict", "list", "one").stdout.splitlines()]
        self.assertEqual(
            {line["key"]: (line["type"], line["value"], line["left_ms"] > 0) for line in lines},
            {
                "ana": ("text", "a\tb\\", False),
                "n": ("integer", "-4", False),
                "r": ("real", "0.5", False),
                "j": ("json", "[1]", True),
            },
        )
        self.assertIn("dictionary: 4 entries", self.output("status", "one"))
        self.assertEqual(self.output("check", "one"), "4 entries, no damage\n")
        self.output("remove", "one", "ana")
        self.assert_fails(1, "no key ana", "remove", "one", "ana")
        self.assert_fails(1, "no key ana", "get", "one", "ana")

    def test_several_keys(self) -> None:
        self.output("create", "d", "--nodes", "all")
        self.output("put", "d", "user:1", "a\tb", "user:2", "", "other", "c", "--expire", "1h")
        self.assertEqual(self.output("get", "d", "user:2", "other", "user:1"), "user:2\t\nother\tc\nuser:1\ta\\x09b\n")
        self.assertEqual(
            (self.output("get", "d", "other", "--list"), self.output("ttl", "d", "other") != "never\n"),
            ("other\tc\n", True),
        )
        done = self.dict("get", "d", "missing", "other", "--json")
        self.assertEqual(
            (done.returncode, json.loads(done.stdout)), (1, {"key": "other", "type": "text", "value": "c"})
        )
        self.assertIn("no key missing", done.stderr)
        self.assertCountEqual(
            self.output("list", "d", "--prefix", "user:", "--keys-only").splitlines(), ["user:1", "user:2"]
        )
        self.assertEqual(self.output("list", "d", "--prefix", "ot"), "other\tc\n")
        self.assert_fails(1, "did you mean d", "get", "dict/d", "other")
        self.assert_fails(1, "did you mean d", "put", "dict/d", "other", "lost")
        self.output("renew", "d", "other", "1w2d")
        self.assert_fails(2, "has no VALUE", "put", "d", "k", "two", "words")
        self.assert_fails(2, "only one key", "put", "d", "a", 1, "b", 2, "--if-absent")
        self.assert_fails(2, "'x' is not of the type", "put", "d", "a", 1, "b", "x", "--type", "integer")
        self.assert_fails(1, "2 of 3 keys were removed", "remove", "d", "user:1", "missing", "user:2")
        self.assertEqual(self.output("list", "d"), "other\tc\n")
        self.assertEqual((self.output("clear", "d"), self.output("list", "d")), ("", ""))

    def test_expiry(self) -> None:
        def hours_left() -> int:
            return round(int(self.output("ttl", "d", "n")) / 3600)

        self.output("add", "d", "n", "--expire", "5h")
        self.output("put", "d", "n", 7, "--type", "integer", "--keep-expiry", "--expire", "9h")
        self.assertEqual((self.output("add", "d", "n", "--if-present"), hours_left()), ("8\n", 5))
        self.output("renew", "d", "n", "2h")
        self.assertEqual(hours_left(), 2)
        self.assert_fails(2, "dict persist", "renew", "d", "n", "0s")
        self.output("persist", "d", "n")
        self.assertEqual(self.output("ttl", "d", "n"), "never\n")
        for command in (("ttl",), ("persist",), ("entry",), ("add", "--if-present")):
            self.assert_fails(1, "no key missing", *command, "d", "missing")
        self.assert_fails(1, "no key missing", "put", "d", "missing", "x", "--if-present")

    def test_versions(self) -> None:
        self.output("put", "d", "k", "a", "--if-version", 0)
        version, left, value = self.output("entry", "d", "k").split("\t")
        self.assertEqual(
            (left, value, json.loads(self.output("entry", "d", "k", "--json"))["version"]), ("never", "a\n", version)
        )
        self.output("put", "d", "k", "b", "--if-version", version)
        for command in (("put", "d", "k", "c"), ("remove", "d", "k")):
            for stale in (version, 0):
                self.assert_fails(3, "mcomp: dict", *command, "--if-version", stale)
            self.assert_fails(2, "--if-version", *command, "--if-version", "")
        version, _, value = self.output("entry", "d", "k").split("\t")
        self.assertEqual(
            (value, self.output("remove", "d", "k", "--if-version", version), self.output("list", "d")), ("b\n", "", "")
        )

    def test_limiters(self) -> None:
        def limiter(action: str, *arguments: str | int) -> tuple[int, str]:
            done = run("limiter", action, "logins", *arguments, config=self.grid.config)
            return done.returncode, done.stdout.partition(", try again in ")[0].strip()

        self.assertEqual(limiter("peek", "ana", 3, "100h"), (1, ""))
        for key, *mode in (("ana",), ("bo", "--strict"), ("cy", "--token-bucket")):
            limit = (key, 3, "100h", *mode)
            self.assertEqual(
                [
                    limiter("allow", *limit, "--count", 2),
                    limiter("peek", *limit),
                    limiter("allow", *limit),
                    limiter("peek", *limit),
                    limiter("allow", *limit),
                    limiter("reset", key),
                    limiter("peek", *limit),
                ],
                [
                    (0, "allowed, 1 left"),
                    (0, "allowed, 1 left"),
                    (0, "allowed, 0 left"),
                    (3, "denied, 0 left"),
                    (3, "denied, 0 left"),
                    (0, ""),
                    (0, "allowed, 3 left"),
                ],
            )

    def test_limiters_are_strict_by_default(self) -> None:
        """After a burst, a bucket has a token again within a fraction of the period."""
        for key, hours, *mode in ("ana", 100), ("bo", 25, "--token-bucket"):
            allow = ("--json", "limiter", "allow", "logins", key, 4, "100h", *mode)
            self.grid.mcomp(*allow, "--count", 4)
            denied = json.loads(self.grid.mcomp(*allow, check=False).stdout)
            self.assertEqual(round(denied["retry_after_ms"] / 3.6e6), hours)

    def test_malformed_values_are_refused(self) -> None:
        for kind, value in ("json", b"{'a': 1}"), ("json", b"[" * 600 + b"]" * 600), ("text", b"\xff\xd8"):
            done = self.grid.mcomp("dict", "put", "d", "k", "--type", kind, "--file", "-", stdin=value, check=False)
            self.assertNotEqual(done.returncode, 0, value)
        self.assertIn(b"--type data", done.stderr)
        self.grid.mcomp("dict", "put", "d", "k", "--type", "data", "--if-absent", "--file", "-", stdin=b"\xff\0")
        self.assertEqual(json.loads(self.output("save", "d", "-")), {"key": "k", "base64": "/wA="})

    def test_check_reports_a_damaged_dictionary(self) -> None:
        self.grid.mcomp("region", "create", "dict/one", "1MiB")
        self.output("put", "one", "ana", "x")
        self.grid.mcomp("write", "dict/one+4096", "--hex", "ff" * 32768, "--force")
        self.assert_fails(1, "damaged", "check", "one")


if __name__ == "__main__":
    case.main()
