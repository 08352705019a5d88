#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp dump: walking, searching, following, editing, comparing."""
import os
import unittest

from cli import TOP, run
from lib import case
from lib.grid import Grid
from screen import Screen

K = 1 << 20
GOLDEN = os.path.join(TOP, "test", "compat", "golden", "snapshot-v1.mcsnap")


class Dump(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2))

    def screen(self, *arguments, **options):
        screen = Screen("--timeout", "20s", "dump", *arguments, config=self.grid.config, **options)
        return self.enterContext(screen)

    def test_walking_and_what_bytes_mean(self):
        self.grid.mcomp("write", 0, stdin=(K + 0x40).to_bytes(8, "little") + b"text")
        self.grid.mcomp("write", K + 0x40, stdin=b"\xff\xff\xff\xff")
        screen = self.screen()
        self.assertIn("@.......text....", screen.wait_for(r"^0x0000000000  40 00 10 00 00 00 00 00  74 65 78 74"))
        screen.wait_for(r"^64 bit  little 1048640  1048640  0x100040$")
        screen.press("f")
        screen.wait_for(r"^mcomp dump .* 0x100040  node 1$")
        screen.wait_for(r"^32 bit  little 4294967295  -1 ")
        screen.press("RIGHT", "DOWN")
        screen.wait_for(r" 0x100051  node 1$")
        screen.press("b")
        screen.wait_for(r" 0x0  node 0$")
        screen.press("END")
        screen.wait_for(r" 0x1fffff  node 1$")
        screen.press("g")
        screen.wait_for(r"^go to address:")
        screen.press(*"64KiB", "ENTER")
        screen.wait_for(r" 0x10000  node 0$")
        screen.press("g", *"3MiB", "ENTER")
        screen.wait_for(r"^0x300000 is outside the range 0x0 to 0x1fffff")
        screen.press("q")
        self.assertEqual(screen.end(), 0)

    def test_searching_over_borders(self):
        self.grid.mcomp("write", K - 3, stdin=b"needle")
        screen = self.screen()
        screen.wait_for(r"^mcomp dump ")
        screen.press("/", *"needle", "ENTER")
        screen.wait_for(r" 0xffffd  node 0$")
        screen.press("n")
        screen.wait_for(r"^search: not found before the end")
        screen.press("HOME", "x", *"6e 65 65", "ENTER")
        screen.wait_for(r" 0xffffd  node 0$")
        screen.press("x", *"6", "ENTER")
        screen.wait_for(r"hexadecimal|digit")

    def test_bytes_are_seen_to_change_and_are_edited_after_a_question(self):
        screen = self.screen(0x100, 16)
        screen.wait_for(r"^0x0000000100  00 00")
        self.grid.mcomp("write", 0x101, stdin=b"!")
        screen.wait_for(r"^0x0000000100  00 21 00")
        for answer, byte in (("no", b"\0"), ("yes", b"\x7f")):
            screen.press("e")
            screen.wait_for(r"^new bytes")
            screen.press(*"7f", "ENTER")
            screen.wait_for(r"^write 1 byte at 0x100\?")
            screen.press(*answer, "ENTER")
            screen.wait_for(r"^nothing was written" if answer == "no" else r"^written")
            self.assertEqual(self.grid.mcomp("read", 0x100, 1).stdout, byte)

    def test_a_snapshot_alone_and_beside_the_grid(self):
        whole = run("snapshot", "read", GOLDEN, 0, 16, "--hex").stdout
        with Screen("dump", "--snapshot", GOLDEN) as screen:
            screen.wait_for(r"^mcomp dump  snapshot snapshot-v1.mcsnap  0x0  node 0$")
            self.assertIn(whole[12:35], screen.wait_for(r"^0x0000000000  "))
        screen = self.screen("--beside", GOLDEN, columns=130)
        screen.wait_for(r"^mcomp dump  grid \S+  beside snapshot ")
        first = int(run("snapshot", "diff", "--json", GOLDEN, GOLDEN).returncode)
        self.assertEqual(first, 0)
        screen.press("d")
        screen.wait_for(r" 0x[0-9a-f]+  node \d+$|not found")
        screen.press("e")
        screen.wait_for(r"^only the grid can be edited")

    def test_names_of_places(self):
        """In a dictionary, a queue, a log and a plain region, and between them."""
        with Grid(segment_size="8MiB") as self.grid:
            self.grid.mcomp("region", "create", "prices", 4096, "--at", 0)
            self.grid.mcomp("region", "create", "dict/people", "1MiB", "--at", "1MiB")
            self.grid.mcomp("region", "create", "jobs/mails", "1MiB", "--at", "2MiB")
            self.grid.mcomp("dict", "put", "people", "ana", "needle")
            for mail in ("first mail", "second mail"):
                self.grid.mcomp("jobs", "put", "mails", mail)
            screen = self.screen()
            screen.wait_for(r" 0x0  node 0  prices$")
            screen.press("RIGHT")
            screen.wait_for(r" 0x1  node 0  prices\+0x1$")
            screen.press("g", *"64KiB", "ENTER")
            screen.wait_for(r" 0x10000  node 0$")
            screen.press("/", *"needle", "ENTER")
            screen.wait_for(r"  dict/people: value of ana$")
            screen.press("LEFT")
            screen.wait_for(r"  dict/people: key ana$")
            screen.press("/", *"second", "ENTER")
            screen.wait_for(r"  jobs/mails: job 2$")

    def test_in_a_pipe_it_is_a_hex_dump(self):
        self.grid.mcomp("write", K - 2, stdin=b"hello")
        self.assertEqual(run("dump", K - 2, 5, config=self.grid.config).stdout, run("read", "--hex", K - 2, 5, config=self.grid.config).stdout)
        self.assertEqual(run("dump", "--snapshot", GOLDEN, 0, 64).stdout, run("snapshot", "read", "--hex", GOLDEN, 0, 64).stdout)
        for code, text, arguments in ((1, "fit", (0, 3 * K)), (2, "terminal", ("--beside", GOLDEN)), (1, "No such file", ("--snapshot", "/nowhere"))):
            done = run("dump", *arguments, config=self.grid.config)
            self.assertEqual((done.returncode, done.stdout), (code, ""), arguments)
            self.assertIn(text, done.stderr)


if __name__ == "__main__":
    case.main()
