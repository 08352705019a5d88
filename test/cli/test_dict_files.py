#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp dict load and save: files from programs and spreadsheets, and errors for malformed ones."""

from __future__ import annotations

import json
import subprocess
import unittest
from pathlib import Path

from cli import run, start
from lib import case
from lib.grid import Grid
from lib.waiting import wait_until

MANY = 20000
TYPES = [
    '{"key": "text", "value": "a\\tb\\n\\u0000\\"c\\" é"}',
    '{"key": "integer", "value": -9223372036854775808}',
    '{"key": "real", "value": 0.1}',
    '{"key": "whole", "value": 5.0}',
    '{"key": "endless", "type": "real", "value": "inf"}',
    '{"key": "object", "value": {"b": 0.1, "a": [18446744073709551615, true, "}\\"]"]}}',
    '{"key": "null", "value": null}',
    '{"key": "number", "type": "json", "value": "3"}',
    '{"key": "broken", "type": "json", "base64": "e29vcHM="}',
    '{"key": "bytes", "base64": "AAH/"}',
    '{"key_base64": "/wA=", "value": "x"}',
]


class Files(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="16MiB"))

    def dict(self, *arguments: str, stdin: str | bytes = b"") -> subprocess.CompletedProcess[str]:
        return run(
            "dict", *arguments, config=self.grid.config, stdin=stdin if isinstance(stdin, bytes) else stdin.encode()
        )

    def load(self, text: str | bytes, stored: int, *options: str, name: str = "one") -> None:
        done = self.dict("load", name, "-", *options, stdin=text)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, f"{stored} entries stored\n", ""))

    def assert_load_fails(self, text: str | bytes, message: str, *options: str) -> None:
        done = self.dict("load", "one", "-", *options, stdin=text)
        self.assertEqual((done.returncode, done.stdout), (1, ""), text)
        self.assertIn(message, done.stderr)

    def saved_lines(self, *options: str, name: str = "one") -> list[str]:
        done = self.dict("save", name, "-", *options)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return sorted(done.stdout.splitlines())

    def test_saved_lines_equal_loaded_lines(self) -> None:
        self.load("\ufeff" + "\r\n".join(TYPES), len(TYPES))
        self.assertEqual(self.saved_lines(), sorted(TYPES))
        self.assertEqual(
            self.dict("get", "one", "object").stdout, '{"b": 0.1, "a": [18446744073709551615, true, "}\\"]"]}\n'
        )
        path = self.grid.path("one.jsonl")
        self.assertEqual(self.dict("save", "one", path).stdout, f'{len(TYPES)} entries saved to "{path}"\n')
        self.assertEqual(self.dict("load", "two", path).stdout, f"{len(TYPES)} entries stored\n")
        self.assertEqual(self.saved_lines(name="two"), sorted(TYPES))

    def test_output_of_list_can_be_loaded(self) -> None:
        self.load("\n".join(TYPES[1:4]), 3)
        self.load(self.grid.mcomp("--json", "dict", "list", "one").stdout, 3, name="two")
        self.assertEqual(self.saved_lines(name="two"), sorted(TYPES[1:4]))

    def test_list_prints_all_bytes_of_keys_and_values(self) -> None:
        self.load(
            json.dumps({"key": "a\0b", "value": "c\0d"})
            + "\n"
            + json.dumps({"key_base64": "////" * 100, "value": "x"}),
            2,
        )
        listed = map(json.loads, self.grid.mcomp("--json", "dict", "list", "one").stdout.splitlines())
        self.assertEqual({entry["key"]: entry["value"] for entry in listed}, {"a\0b": "c\0d", "\\xff" * 300: "x"})

    def test_expiry_is_kept(self) -> None:
        self.load('{"key": "a", "value": 1, "left_ms": 3600000}\n{"key": "b", "value": 1}', 2, "--expire", "240h")
        left = {entry["key"]: entry["left_ms"] for entry in map(json.loads, self.saved_lines())}
        self.assertTrue(0 < left["a"] <= 3600000 < left["b"] <= 864000000, left)

    def test_spreadsheet_tables(self) -> None:
        table = 'key,value\r\nana,"5, or ""6"""\r\n\r\n"two\r\nlines",é\r\nbo,\r\nlast, x '.encode("utf-8-sig")
        values = [
            '{"key": "ana", "value": "5, or \\"6\\""}',
            '{"key": "bo", "value": ""}',
            '{"key": "last", "value": " x "}',
            '{"key": "two\\r\\nlines", "value": "é"}',
        ]
        self.load(table, 4, "--format", "csv", "--header")
        self.assertEqual(self.saved_lines(), values)
        for form in ("csv", "csv-semicolon", "tsv"):
            text = self.dict("save", "one", "-", "--format", form).stdout
            self.load(text, 4, "--format", form, name=form)
            self.assertEqual(self.saved_lines(name=form), values)
        self.load("n\t-5\nm\t7\n", 2, "--format", "tsv", "--type", "integer", name="numbers")
        self.assertEqual(self.saved_lines(name="numbers"), ['{"key": "m", "value": 7}', '{"key": "n", "value": -5}'])

    def test_column_names_never_become_an_entry(self) -> None:
        path = Path(self.grid.path("table.csv"))
        for text, problem, *options in (
            ("key,value\nana,12\n", "line 1: .*add --header"),
            ('\ufeff"Key";" VALUE"\r\nana;12\r\n', "line 1: .*add --header"),
            ("value\tkey\t\n12\tana\t\n", "line 1: .*add --header"),
            ("email,Name\nana@example.org,Ana\n", "line 1: .*add --header"),
            ("user_id,score\nana,12\n", "line 1: .*add --header"),
            ("Artikel;Preis\nBirne;1,50\nApfel;2\n", "line 3: .*add --header"),
            ("Report,\n\nname,value\nana,12\n", "line 3: .*column names"),
            ("Report,\nname,price\nana,12\n", "line 1: .*title", "--header"),
            ("Report,2027\nkey,value\nana,12\n", "line 2: .*only in the first line", "--header"),
            ("key,value\n" + "ana,12\n" * 10000 + "key,value\n", "line 10002: .*column names", "--header"),
            ("key,value,note\nana,12,\n", "line 1: there are 3 columns", "--header"),
        ):
            path.write_bytes(text.encode())
            done = self.dict("load", "one", str(path), *options)
            self.assertEqual(done.returncode, 1, text)
            self.assertRegex(done.stderr, f"{problem}.*nothing was stored")
        self.assert_load_fails("Report,\nkey,value\nana,12\n", "nothing was stored", "--format", "csv")
        self.assertIn("there is no", self.dict("status", "one").stderr)
        self.load("Value,Key\n12,ana\n5,bo\n", 2, "--format", "csv", "--header", "--type", "integer")
        self.assertEqual(self.saved_lines(), ['{"key": "ana", "value": 12}', '{"key": "bo", "value": 5}'])
        self.load("key,value\nvalue,key\n", 2, "--format", "csv", "--no-header")

    def test_line_endings_and_empty_cells(self) -> None:
        values = ['{"key": "a", "value": "1"}', '{"key": "b", "value": "2"}']
        for number, text in enumerate(
            (
                "k,v\ra,1\rb,2\r",
                "k,v\r\r\na,1\r\r\nb,2\r\r\n",
                ",,\nk,v,\na,1,\n \t\nb,2,,\n,,\n,",
                "sep=;\r\nk;v\r\na;1\r\nb;2",
            )
        ):
            self.load(text, 2, "--format", "csv", "--header", name=f"n{number}")
            self.assertEqual(self.saved_lines(name=f"n{number}"), values, text)
        self.assert_load_fails("a,1\rb,2\r\nc\r", "line 3: there is no value", "--format", "csv")

    def test_separator_is_detected_from_the_first_line(self) -> None:
        path = self.grid.path("prices.csv")
        for number, text in enumerate(("name;price\r\napple;0,3\r\n", '\n"name, in full"\tprice\napple\t0,3')):
            with open(path, "w", encoding="utf-8") as file:
                file.write(text)
            self.assertEqual(self.dict("load", f"n{number}", path, "--header").stdout, "1 entry stored\n")
            self.assertEqual(self.saved_lines(name=f"n{number}"), ['{"key": "apple", "value": "0,3"}'])
        self.dict("save", "n0", path, "--format", "csv-semicolon")
        self.dict("load", "again", path)
        self.assertEqual(self.saved_lines(name="again"), self.saved_lines(name="n0"))

    def test_ambiguous_separator_is_not_guessed(self) -> None:
        """In locales with a decimal comma, spreadsheets use semicolons in .csv files."""
        path = self.grid.path("prices.csv")
        for text, options in (
            ("apple;0,3\npear;0,45\n", ()),
            ("name;price,net\napple;0,3\n", ("--header",)),
            ("apple\t0,3\n", ()),
        ):
            with open(path, "w", encoding="utf-8") as file:
                file.write(text)
            done = self.dict("load", "one", path, *options)
            self.assertEqual(done.returncode, 1, text)
            self.assertRegex(done.stderr, "line 1: .*--format.*nothing was stored")
        self.assertEqual(self.dict("load", "one", path, "--format", "csv").stdout, "1 entry stored\n")
        for number, (key, value) in enumerate((("a;b", "c\td"), ("sep=", ""))):  # saved files are never ambiguous
            self.dict("put", f"from{number}", key, value)
            self.dict("save", f"from{number}", path)
            self.assertEqual(self.dict("load", f"to{number}", path).stdout, "1 entry stored\n")
            self.assertEqual(self.saved_lines(name=f"to{number}"), self.saved_lines(name=f"from{number}"))

    def test_table_options_are_refused_for_json(self) -> None:
        for options in (("--header",), ("--type", "integer")):
            done = self.dict("load", "one", "-", *options, stdin='{"a": "1"}\n')
            self.assertEqual(done.returncode, 2)
            self.assertIn(f"{options[0]} is for tables", done.stderr)

    def test_single_object_is_distinguished_from_entry_lines(self) -> None:
        objects = (
            '{"keyboard": 5, "mouse": 3}',
            '{"type": "x", "b": 3}',
            '{"value": {"key": 1}, "b": "key"}',
            '{"a": [\n{"x": 1}], "b":\n{}}',
            '{\n"the": 5,\n"key": 3,\n"value": 2\n}',
        )
        for number, text in enumerate(objects):
            self.load(text, len(json.loads(text)), name=f"n{number}")
            self.assertEqual(
                {entry["key"]: entry["value"] for entry in map(json.loads, self.saved_lines(name=f"n{number}"))},
                json.loads(text),
            )
        # multi-line objects, as jq prints them without -c
        for text in (json.dumps({"key": "a", "value": 1}, indent=2), json.dumps({"id": "a"}, indent=2) * 2):
            self.assert_load_fails(text, "line 1: an entry goes on over several lines")
        self.assert_load_fails('[{"key": "a", "value": 1}]', "line 1: it begins a list")
        self.assertEqual(self.saved_lines(), [])
        self.load(f'{{"value": "{"x" * 70000}", "key": "a"}}\n{{"value": 1, "key": "b"}}', 2)
        self.assertEqual(self.dict("get", "one", "b").stdout, "1\n")

    def test_one_object(self) -> None:
        """Loads a dict as json.dump() writes it, on one line or indented."""
        entries = {
            "text": 'a "b" } \\',
            "": 0,
            "number": -5,
            "real": 0.1,
            "true": True,
            "type": [1, [2, {"x y": None}]],
            "é\n": {"z": 1, "a": []},
        }
        del entries[""]
        many = {f"{number}": {"x" * (number % 90): [number, 1 / (number + 1)]} for number in range(5000)}
        for name, given in (("few", entries), ("many", many)):
            for indent in (None, 4):
                self.load(json.dumps(given, indent=indent), len(given), name=f"{name}{indent}")
                self.assertEqual(
                    {
                        entry["key"]: entry["value"]
                        for entry in map(json.loads, self.saved_lines(name=f"{name}{indent}"))
                    },
                    given,
                )
        self.assertEqual(self.dict("get", "few4", "type").stdout, '[1,[2,{"x y":null}]]\n')
        self.load("{}\n", 0, name="few4")
        self.load("{\n}\n", 0, name="few4")
        for text, message in (
            ("{\n", "a closing quote or brace is missing"),
            ('{"x": 1}}', "line 1: there is text after the end"),
            ('{\n"x": 1 2}', 'line 2: key "x": it is not valid JSON: '),
            ('{"x": }', "not valid JSON"),
            ('{"x": 1,\n}', "line 2: there is a comma"),
            ('{"x": [1\0]}', "it has a byte 0"),
            ('{"x": "y', "a closing quote or brace is missing"),
            ("{x: 1}", "there is no key in quotes"),
            ('{"x" 1}', "there is no colon"),
        ):
            self.assert_load_fails(text, message)

    def test_error_names_the_invalid_line(self) -> None:
        good = '{"key": "a", "value": 1}\n'
        self.assert_load_fails(good * 2 + '{"key": "b", "value": }', "line 3: it is not valid JSON at character")
        self.assert_load_fails(
            good + "ana,5\n", 'line 2: it does not begin with {"key": ...: if the file is a table, use --format'
        )
        self.assert_load_fails('{"key": 5, "value": 1}', 'line 1: "key" is not a string')
        self.assert_load_fails('{"id": 5, "value": 1}\n' * 2, 'line 1: an entry has no "id"')
        self.assert_load_fails('{"key": "a"}', '"value" is missing')
        self.assert_load_fails('{"key": "a", "value": 18446744073709551616}', "does not fit into 64 bits")
        self.assert_load_fails('{"key": "a", "value": 1, "left_ms": "1h"}', '"left_ms" is the number of milliseconds')
        self.assert_load_fails(
            '{"key": "a", "type": "integer", "value": "x"}', 'the value "x" is not of the type integer'
        )
        for malformed in "A", "A===", "AA=A", "AAEC    ", "AA-_":
            self.assert_load_fails(json.dumps({"key": "a", "base64": malformed}), "texts in base64")
        self.assert_load_fails('{"key": "a", "type": "integer", "base64": "AQAAAAAAAAA="}', "a number cannot be in")
        self.assert_load_fails('{"key": "a", "value": 1, "base64": "AAEC"}', "remove one of them")
        self.assert_load_fails('{"key": "a", "key_base64": "AAEC", "value": 1}', "remove one of them")
        self.assert_load_fails("a,1e999\n", "is not of the type", "--format", "csv", "--type", "real")
        self.assert_load_fails("a,5\0x\n", "is not of the type", "--format", "csv", "--type", "integer")
        self.assert_load_fails(good + '{"key": "", "value": 1}', "line 2: the key has 0 bytes: use 1 to 1024")
        self.assert_load_fails("a,b,c\n", "line 1: there are 3 columns", "--format", "csv")
        self.assert_load_fails(
            "a;b\n", "line 1: there is no value after the key: if the columns have another separator", "--format", "csv"
        )
        self.assert_load_fails('a,b\nc,"d\ne\n', "line 2: the quote in line 2 is never closed", "--format", "csv")
        self.assert_load_fails('a,"b"c\n', "line 1: there is text after the closing quote", "--format", "csv")
        self.assert_load_fails(
            "a,b\ngrün,5\n".encode("latin-1"), "line 2: it is not in UTF-8: save the file as UTF-8", "--format", "csv"
        )
        self.assert_load_fails(
            "a,5\nb,many\n", 'line 2: the value "many" is not of the type', "--format", "csv", "--type", "integer"
        )
        self.assert_load_fails("a,5\n".encode("utf-16"), "it is not in UTF-8: save the file", "--format", "csv")
        self.assert_load_fails('{"key": "grün", "value": 1}\n'.encode("latin-1"), "line 1: it is not in UTF-8")
        self.assertEqual(self.saved_lines(), ['{"key": "a", "value": "b"}'])

    def test_many_entries_load_and_the_last_duplicate_wins(self) -> None:
        """The entries exceed the dictionary's initial size, so it grows during the load."""
        lines = [f'{{"key": "{number}", "value": "{number} {"x" * 100}"}}' for number in range(MANY)]
        twice = [line.replace('"value": "', '"value": "old ') for line in lines[-300:]]
        self.load("\n".join(lines[:-300] + [line for pair in zip(twice, lines[-300:]) for line in pair]), MANY + 300)
        self.assertEqual(self.saved_lines(), sorted(lines))
        done = self.dict("load", "one", "-", "--if-absent", stdin=twice[0] + '\n{"key": "new", "value": 1}')
        self.assertEqual(done.stdout, "1 entry stored, 1 were there already\n")
        self.assertEqual(len(self.saved_lines()), MANY + 1)

    def test_a_slow_pipe(self) -> None:
        """Each entry is stored as it arrives, without waiting for a full batch or the end of the input."""
        with start("dict", "load", "one", "-", config=self.grid.config, stdin=subprocess.PIPE) as process:
            for number in range(3):
                process.stdin.write(
                    b'{"key": "last", "value": %d}\n{"ke' % number
                    if number == 0
                    else b'y": "last", "value": %d}\n{"ke' % number
                )
                process.stdin.flush()
                wait_until(
                    lambda number=number: self.dict("get", "one", "last").stdout == f"{number}\n",
                    what="the entry to be stored",
                )
            process.stdin.write(b'y": "last", "value": 3}')
            self.assertEqual(process.communicate()[0], b"4 entries stored\n")

    def test_next_dictionary_leaves_space_to_grow(self) -> None:
        """A dictionary of the default size can grow to four times that size before it reaches its neighbour."""
        with Grid(nodes=1, segment_size="64MiB") as self.grid:
            for name in ("one", "two"):
                self.grid.mcomp("dict", "put", name, "x", "1")
            self.load("\n".join(f'{{"key": "{number}", "value": "{"x" * 1000}"}}' for number in range(8000)), 8000)
            self.assertEqual(len(self.saved_lines()), 8001)

    def test_full_grid_is_reported(self) -> None:
        lines = [f'{{"key": "{number}", "value": "{"x" * 3900}"}}' for number in range(8000)]
        done = self.dict("load", "one", "-", stdin="\n".join(lines))
        self.assertEqual(done.returncode, 1)
        self.assertRegex(
            done.stderr,
            r"line \d+: one is full, and its region dict\S*/one of .* cannot grow: .*; \d+ entries were stored",
        )


if __name__ == "__main__":
    case.main()
