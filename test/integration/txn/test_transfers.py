#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Transactions through the library and the command line, with real servers that are killed meanwhile: sums are exact, and no lock stays."""
import json
import os
import random
import re
import subprocess
import unittest

from lib import case
from lib.accounts import K, NODES, balances, operation_count, prepared_transactions
from lib.exact import plain
from lib.grid import Grid, program, sanitized
from lib.waiting import wait_until

THREADS = 8
OPERATIONS = case.scale(4000 if not sanitized() else 400, least=100)
KILLS = case.scale(12, least=2)


class Transfers(unittest.TestCase):
    def test_sums_are_exact_when_servers_are_killed(self):
        seed = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
        chance = random.Random(seed)
        with Grid(nodes=NODES, segment_size="1MiB") as grid:
            clients = subprocess.Popen([program("transfers"), grid.config, str(THREADS), str(OPERATIONS), str(seed)], stdout=subprocess.PIPE,
                                       stderr=subprocess.PIPE, text=True)
            kills = 0
            try:
                while kills < KILLS and clients.poll() is None:
                    node = chance.randrange(NODES)
                    seen = operation_count(grid, node)
                    wait_until(lambda: clients.poll() is not None or operation_count(grid, node) > seen + 50)
                    grid.kill(node)
                    grid.start(node)
                    kills += 1
                out, err = clients.communicate()
            finally:
                if clients.poll() is None:
                    clients.kill()
                    clients.communicate()
            self.assertEqual(clients.returncode, 0, err)
            done = {key: int(value) for key, value in re.findall(r"(\w+)=(\d+)", out)}
            print(f"MCOMP_TEST_SEED={seed}, {kills} kills: {out.strip()}", flush=True)
            self.assertGreater(done["transfers"], 0)
            self.assertGreater(kills, 0)
            wait_until(lambda: prepared_transactions(grid) == [])
            accounts = [balances(grid, node) for node in range(NODES)]
            self.assertEqual(sum(sum(node[1:]) for node in accounts) % (1 << 64), 0, "money was made or lost")
            adds = sum(node[0] for node in accounts)
            self.assertGreaterEqual(adds, done["adds"], "an add that was acknowledged is lost")
            self.assertLessEqual(adds, done["adds"] + done["unknown"], "an add happened twice")

    def test_command_line_transfers_between_nodes(self):
        with Grid(nodes=2, segment_size="1MiB") as grid:
            self.assertEqual(grid.mcomp("txn", f"add 0x1000 -5, add {K} 5").stdout.decode(), f"add 0x1000 0\nadd {K:#x} 0\n")
            self.assertEqual(grid.mcomp("txn", stdin=b"read 0x1000 8\n\nread 1MiB 8\n").stdout.decode(),
                             f"read 0x1000 fb ff ff ff ff ff ff ff\nread {K:#x} 05 00 00 00 00 00 00 00\n")
            failed = grid.mcomp("txn", f"compare 0x1000 00; write {K} 07", check=False)
            self.assertEqual(failed.returncode, 3)
            self.assertEqual(failed.stdout, b"")
            self.assertIn(b"compare 0x1000 (item 1) found fb; nothing was changed", failed.stderr)
            for text in (b"write 0 aa\0write 1 bb\n", "write 0 aa\n".encode("utf-16")):
                failed = grid.mcomp("txn", stdin=text, check=False)
                self.assertEqual((failed.returncode, failed.stdout), (2, b""))
                self.assertIn(b"NUL byte", failed.stderr)
            self.assertEqual(grid.mcomp("read", 0, 2).stdout, b"\0\0")
            grid.mcomp("txn", stdin=b"\xef\xbb\xbfwrite 0 aa\r\n\r\nwrite 1 " + b" " * 100000 + b"bb")
            self.assertEqual(grid.mcomp("read", 0, 2).stdout, b"\xaa\xbb")
            grid.mcomp("write", 0, stdin=b"\xef\xbb\xbf\0\r\n")
            self.assertEqual(grid.mcomp("read", 0, 6).stdout, b"\xef\xbb\xbf\0\r\n", "bytes are no text")
            wait_until(lambda: prepared_transactions(grid) == [])
            told = json.loads(grid.mcomp("txn", "--json", f"compare 0x1000 fb, compare {K} 06, read 0 2", check=False).stdout)
            self.assertEqual(told["outcome"], "compare failed")
            self.assertEqual(plain(told["items"][1]), {"item": "compare", "address": K, "length": 1, "result": "differed", "found": "05"})
            self.assertEqual(told["error"]["status"], "ABORTED")
            told = json.loads(grid.mcomp("txn", "--json", f"compare {K} 05, read 0x1000 2, add 8 -1").stdout)
            self.assertEqual((told["outcome"], told["attempts"]), ("committed", 1))
            self.assertEqual([item.get("data") or item.get("before") or item.get("result") for item in told["items"]], ["held", "fbff", "0"])


if __name__ == "__main__":
    case.main()
