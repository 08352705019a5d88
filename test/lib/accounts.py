# SPDX-License-Identifier: Apache-2.0
"""Reads the state of a grid in which the program `transfers` moves money between accounts."""

from __future__ import annotations

import json
import struct

K = 1 << 20
NODES = 3
ACCOUNTS, LINE = 64, 64


def balances(grid, node):
    """Returns the balance of each account on the node: the first word of each cache line."""
    data = grid.mcomp("read", node * K, ACCOUNTS * LINE, "--raw").stdout
    return [struct.unpack_from("<Q", data, i * LINE)[0] for i in range(ACCOUNTS)]


def prepared_transactions(grid):
    return json.loads(grid.mcomp("txn", "list", "--json").stdout)


def operation_count(grid, node):
    """Returns the number of operations that the node has served, or 0 while it is down."""
    status = json.loads(grid.mcomp("status", "--json", check=False).stdout)
    return status[node].get("operations", 0)
