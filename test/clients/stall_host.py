#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: test/clients/stall_host.py CASE MARGIN_MS

Runs repeat_if_stalled() of test/lib/stalls.py for a test case in another language. Each line of standard output is
JSON: {"scale": N} requests an attempt, and {"error": TEXT} fails the case. If the attempt was late, send the reason as
one line with a JSON string. Otherwise close standard input. Stalls are measured in the parent process and its
descendants.
"""

import json
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from lib.stalls import Late, repeat_if_stalled  # noqa: E402


def attempt(scale: int) -> None:
    print(json.dumps({"scale": scale}), flush=True)
    if line := sys.stdin.readline():
        raise Late(json.loads(line))


if __name__ == "__main__":
    try:
        repeat_if_stalled(sys.argv[1], int(sys.argv[2]) / 1000, attempt, root_pid=os.getppid())
    except AssertionError as error:
        print(json.dumps({"error": str(error)}), flush=True)
