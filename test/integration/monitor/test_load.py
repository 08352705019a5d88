#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Every kind of request is part of the load that `mcomp top`, the web page and the dashboard show, unless it is listed
here as upkeep. The page takes its figures from `mcomp --json top`."""

import contextlib
import json
import pathlib
import re
import subprocess
import time
import unittest
import urllib.request

from lib import case, wire
from lib.grid import Grid, Port, program
from lib.waiting import PATIENCE_S

TOP = pathlib.Path(__file__).resolve().parents[3]
# Fields of Request. The first ones do no harm when they are empty.
HARMLESS_UPKEEP = {"status", "stats", "clients", "quotas", "map", "watch", "list_transactions", "check_name"}
HARMLESS_UPKEEP |= {"open_session", "close_session", "keep_owner", "decide", "resolve"}
UPKEEP = HARMLESS_UPKEEP | {"hello", "impersonate", "diagnose", "new_region_epoch", "end_clients", "recover", "reclaim"}
UPKEEP |= {"end_copies", "compare_copies", "restore_begin", "restore_data", "restore_end", "restore_lost"}


def list_requests():
    """Returns the number of each kind of request, as the protocol's definition has them."""
    text = re.sub(r"//.*", "", (TOP / "proto/mcomp.proto").read_text())
    fields = re.search(r"^message Request \{.*?oneof \w+ \{(.*?)\}", text, re.M | re.S)[1]
    return {name: int(number) for name, number in re.findall(r"(\w+) = (\d+)", fields)}


def read_dashboard_filter():
    """Returns the pattern of the operations that the dashboard leaves out of all its rates and latencies."""
    queries = re.findall(r'"expr": (".*operation_duration.*")', (TOP / "docs/grafana/mcomp.json").read_text())
    (pattern,) = {re.search(r'\{operation!~"([^"]*)"\}', json.loads(query))[1] for query in queries}
    return re.compile(pattern)


class Load(unittest.TestCase):
    def setUp(self):
        self.port = self.enterContext(contextlib.closing(Port())).number
        grid = self.enterContext(Grid(tls=False, arguments=(f"--metrics-port={self.port}",)))
        self.node = self.enterContext(wire.Connection(grid.port(), tls=False))
        command = [program("mcomp"), "-c", grid.config, "--json", f"--timeout={PATIENCE_S}s", "top", "--interval=100ms"]
        self.top = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE))
        self.addCleanup(self.top.terminate)
        self.left_out = read_dashboard_filter()

    def count_on_dashboard(self):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics", timeout=PATIENCE_S) as response:
            found = re.findall(r'duration_seconds_count\{operation="(.*)"\} (\d+)', response.read().decode())
        return sum(int(count) for name, count in found if not self.left_out.fullmatch(name))

    def sum_top_until_now(self):
        """Returns the sum of the rates in all unread samples, up to one that was begun after this call."""
        now_ns, total, later = time.time_ns(), 0, 0
        while later < 2:
            sample = json.loads(self.top.stdout.readline())
            total += sample["nodes"][0]["operations_per_s"]
            later += int(sample["time_ns"]) > now_ns
        return total

    def measure(self, *numbers):
        """Sends empty requests. Returns whether top has counted any, and how many the dashboard has."""
        before = self.count_on_dashboard()
        for number in numbers:
            self.node.raw(wire.frame(b"\x08\x01" + wire.varint(number << 3 | wire.LENGTH) + b"\0"))
            self.node.receive()
        return self.sum_top_until_now() > 0, self.count_on_dashboard() - before

    def test_all_but_upkeep_counts(self):
        requests = list_requests()
        del requests["write_shared"]  # the node turns it into a write or an execute, if it has a buffer
        self.assertLess(UPKEEP | {"read", "table_gather"}, requests.keys())
        self.sum_top_until_now()
        for name in sorted(requests.keys() - UPKEEP):
            with self.subTest(name):
                self.assertEqual(self.measure(requests[name]), (True, 1))
        self.assertEqual(self.measure(*(requests[name] for name in sorted(HARMLESS_UPKEEP))), (False, 0))


if __name__ == "__main__":
    case.main()
