#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp map: the numbers, the text, the picture, the full screen."""
import json
import re
import signal
import struct
import unittest
import zlib

from cli import run
from lib import case
from lib.grid import Grid
from lib.stalls import assert_answered, with_timeout_option
from screen import Screen

K = 1 << 20
PAGE = 4096


def pixels(path):
    """(width, height, function that gives the colour at x, y) of a PNG of 8-bit RGB, by its description alone."""
    with open(path, "rb") as file:
        data = file.read()
    at, packed = 8, b""
    while at < len(data):
        size, kind = struct.unpack(">I4s", data[at:at + 8])
        if kind == b"IHDR":
            width, height, depth, colours = struct.unpack(">IIBB", data[at + 8:at + 18])
        elif kind == b"IDAT":
            packed += data[at + 8:at + 8 + size]
        at += 12 + size
    assert data[:8] == b"\x89PNG\r\n\x1a\n" and (depth, colours) == (8, 2), (depth, colours)
    raw, stride = zlib.decompress(packed), 3 * width
    rows, before = [], bytearray(stride)
    for y in range(height):
        method, row = raw[y * (stride + 1)], bytearray(raw[y * (stride + 1) + 1:(y + 1) * (stride + 1)])
        for x in range(stride):
            left, up, corner = row[x - 3] if x > 2 else 0, before[x], before[x - 3] if x > 2 else 0
            guess = left + up - corner
            paeth = min((left, up, corner), key=lambda value: abs(guess - value))
            row[x] = row[x] + (0, left, up, (left + up) // 2, paeth)[method] & 255
        rows.append(row)
        before = row
    return width, height, lambda x, y: bytes(rows[y][3 * x:3 * x + 3])


class Map(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2))

    def map(self, *arguments):
        return run("map", *arguments, config=self.grid.config)

    def test_json_has_all_numbers_of_all_cells(self):
        self.grid.mcomp("write", K - 1, stdin=b"ab")
        self.grid.mcomp("add", 3 * PAGE, 1)
        found = json.loads(run("--json", "map", 0, 2 * K, "--cell", "64KiB", config=self.grid.config).stdout)
        self.assertEqual((found["cell_bytes"], [len(node["cells"]) for node in found["nodes"]]), (65536, [16, 16]))
        written = {cell["address"]: (cell["writes"], cell["pages_written"], cell["pages_changed"])
                   for node in found["nodes"] for cell in node["cells"] if cell["writes"]}
        self.assertEqual(written, {0: (1, 1, 1), K - 65536: (1, 1, 1), K: (1, 1, 1)})

    def test_text_shows_what_is_written_where_it_is(self):
        self.grid.mcomp("write", 16 * PAGE, stdin=bytes(PAGE * 3))
        lines = self.map(0, K).stdout.splitlines()
        self.assertEqual(lines[0], f"grid {self.grid.name}: 1 MiB from 0x0, 4 KiB per character")
        self.assertEqual(lines[1], "-------- node 0 --------")
        self.assertRegex(lines[2], r"^0x0000000000 {18}[@#%]{3} {45}$")
        self.assertEqual(lines[3], "0x0000040000  " + " " * 64)
        self.assertIn("never written to", lines[-1])
        self.assertRegex(self.map(0, K, "--by", "writes").stdout.splitlines()[2], r"^0x0000000000 {18}@{3} {45}$")

    def test_the_legend_explains_each_character(self):
        pages = [8 * page + 4 for page in range(1, 6)]
        for power, page in enumerate(pages):
            for _ in range(4 ** power if power < 4 else 1):
                self.grid.mcomp("write", page * PAGE, stdin=b"x")
        for by, least in (("writes", 4), ("time", 1), ("changes", 1)):
            *_, cells, legend = self.map(0, K, "--by", by, "--cell", "32KiB").stdout.splitlines()
            letters = set(cells.split("  ", 1)[1]) - {" "}
            self.assertGreaterEqual(len(letters), least, cells)
            self.assertEqual(set(re.findall(r"; (\S): ", legend)), letters, by)
        *_, row, legend = self.map(0, K, "--by", "writes", "--cell", "32KiB").stdout.splitlines()
        for power, page in enumerate(pages[:4]):
            letter = row.split("  ", 1)[1][page // 8]
            more = int(re.search(rf"; {re.escape(letter)}: (\d+) writes? and more", legend)[1])
            self.assertLessEqual(more, 4 ** power)
            self.assertGreater(4 * more, 4 ** power)

    def test_a_dead_node_is_shown_as_not_known(self):
        self.grid.mcomp("write", 0, stdin=b"x")
        self.grid.kill(1)

        def check(time_out):
            done = run("--timeout", time_out, "map", config=self.grid.config)
            assert_answered(done.stderr)
            self.assertEqual(done.returncode, 4)
            self.assertIn("node 1", done.stderr)
            self.assertRegex(done.stdout, r"(?s)node 1.*\?{64}")
            self.assertIn("; ?: not known", done.stdout.splitlines()[-1])
        with_timeout_option(self, check)

    def test_the_picture_has_the_cells_where_they_belong(self):
        self.grid.mcomp("write", K + 2 * PAGE, stdin=bytes(PAGE))
        path = self.grid.path("map.png")
        done = self.map("--png", path)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "", ""))
        width, height, at = pixels(path)
        never, hot = at(150 + 3, 64 + 26 + 3), at(150 + 2 * 7 + 3, 64 + 26 + 2 * 7 + 8 + 26 + 3)
        self.assertEqual(never, bytes([0xe9, 0xeb, 0xee]))
        self.assertTrue(hot[0] > 0xf0 and hot[2] < 0x80, hot)  # yellow
        others = {at(150 + column * 7 + 3, 64 + 26 + row * 7 + node * 48 + 3) for node in range(2) for row in range(2) for column in range(128)}
        self.assertEqual(others, {never, hot})
        self.assertTrue(width > 1000 and height > 300)

    def test_a_picture_that_cannot_be_written_is_told(self):
        done = self.map("--png", self.grid.path("no/such/folder.png"))
        self.assertEqual(done.returncode, 1)
        self.assertIn("No such file", done.stderr)
        done = self.map("--png", "/dev/full")
        self.assertEqual(done.returncode, 1)
        self.assertIn("No space left", done.stderr)

    def test_wrong_usage(self):
        for code, text, arguments in ((2, "multiple of 4096", ("--cell", 100)), (2, "--live", ("--live", "--png", "x")), (2, "terminal", ("--live",)),
                                      (1, "fit", (0, 3 * K)), (1, "the range is empty", (0, 0)), (2, "time|writes|changes", ("--by", "colour"))):
            done = self.map(*arguments)
            self.assertEqual((done.returncode, done.stdout), (code, ""), arguments)
            self.assertIn(text, done.stderr)

    def test_the_full_screen_follows_keys(self):
        self.grid.mcomp("write", K + 16 * PAGE, stdin=b"x")
        with Screen("--timeout", "2s", "map", "--live", config=self.grid.config) as screen:
            screen.wait_for(r"^mcomp map  grid \S+  2 MiB from 0x0  4 KiB per cell")
            self.assertRegex(screen.wait_for(r"^0x0000100000 +\S"), r"^0x0000100000 {18}[@%#*=+]$")
            screen.press("w")
            screen.wait_for(r"^how often: ")
            screen.press("c")
            screen.wait_for(r"^changed: ")
            for _ in range(3):
                screen.press("DOWN")
            screen.wait_for(r"^0xc0000, 4 KiB: ")
            screen.press("+")
            screen.wait_for(r"^mcomp map .* 512 KiB from 0x")
            screen.resize(60, 20)
            screen.wait_for(r"^mcomp map ")
            screen.press("-")
            screen.wait_for(r"^mcomp map .* 2 MiB from 0x0")
            self.grid.kill(0)
            screen.wait_for(r"^node 0: ")
            screen.press("q")
            self.assertEqual(screen.end(), 0)

    def test_the_terminal_is_given_back_after_a_signal(self):
        with Screen("--timeout", "2s", "map", "--live", config=self.grid.config) as screen:
            screen.wait_for(r"^mcomp map ")
            screen.process.send_signal(signal.SIGTERM)
            self.assertEqual(screen.end(), 130)


if __name__ == "__main__":
    case.main()
