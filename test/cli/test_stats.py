#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp stats: counts and latencies, of all nodes together and of each."""
import json
import unittest

from cli import run
from lib import case
from lib.grid import Grid
from lib.stalls import assert_answered, with_timeout_option

K = 1 << 20


class Stats(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2))
        for i in range(7):
            self.grid.mcomp("write", 64 * i, stdin=b"12345678")
        self.grid.mcomp("write", K, stdin=b"123")
        self.grid.mcomp("read", 0, 100)

    def operations(self, *arguments):
        told = json.loads(run("--json", "stats", *arguments, config=self.grid.config).stdout)
        return [(node["node"], {operation["operation"]: operation for operation in node["operations"]}) for node in told]

    def test_connecting_and_creating_are_not_errors(self):
        with Grid(nodes=2, segment_size="4MiB", tls=False, server="max_connections = 1") as grid:
            self.assertEqual(run("--connect", f"127.0.0.1:{grid.port()}", "dict", "put", "d", "k", "v").returncode, 0)
            for node in json.loads(grid.mcomp("--json", "status").stdout):
                self.assertEqual([node[kind]["errors"] for kind in ("read", "other")], [0, 0])

    def test_all_nodes_are_added_up(self):
        (node, found), = self.operations()
        self.assertIsNone(node)
        write = found["write"]
        self.assertEqual((write["count"], write["errors"], write["bytes"]), (8, 0, 59))
        self.assertEqual(sum(count for _, count in write["latency_below_ns"]), 8)
        self.assertEqual(write["latency_below_ns"], sorted(write["latency_below_ns"]))
        self.assertTrue(0 < write["p50_ns"] <= write["p99_ns"] <= write["p99.9_ns"] == write["latency_below_ns"][-1][0])
        self.assertTrue(0 < write["mean_ns"] < write["p99.9_ns"])

    def test_each_node_for_itself(self):
        found = self.operations("--each")
        self.assertEqual([(node, operations["write"]["count"]) for node, operations in found], [(0, 7), (1, 1)])
        self.assertNotIn("read", found[1][1])

    def test_the_table(self):
        lines = run("stats", config=self.grid.config).stdout.splitlines()
        self.assertEqual(lines[0].split(), ["NODE", "OPERATION", "COUNT", "ERRORS", "BYTES", "MEAN", "P50", "P90", "P99", "P99.9", "MAX"])
        self.assertEqual([line.split()[:4] for line in lines if " write " in line], [["all", "write", "8", "0"]])

    def test_a_dead_node_is_told(self):
        self.grid.kill(1)

        def check(time_out):
            done = run("--timeout", time_out, "stats", config=self.grid.config)
            assert_answered(done.stderr)
            self.assertEqual(done.returncode, 4)
            self.assertIn("node 1", done.stderr)
            self.assertIn(" write ", done.stdout)
        with_timeout_option(self, check)


if __name__ == "__main__":
    case.main()
