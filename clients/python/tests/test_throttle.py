# SPDX-License-Identifier: Apache-2.0
"""The throttle of multi-node transactions behaves as in the other libraries."""

from __future__ import annotations

import json
import types
import unittest
from typing import Any

from support import VECTORS

from mcomp._conn.line_locks import LineLockRequest, LineLocks

WITHOUT_LINES: Any = types.SimpleNamespace(ranges=list)  # a plan that waits only for its throttle


class Driver:
    """Applies the events of throttle.json."""

    def __init__(self) -> None:
        self.locks = LineLocks()
        self.requests: list[LineLockRequest] = []

    def list_holders(self) -> list[int]:
        return [number for number, one in enumerate(self.requests) if one.granted and one.throttle]

    def apply(self, event: str) -> None:
        if event == "start":
            self.requests.append(LineLockRequest(WITHOUT_LINES, lambda: None, (0, 1)))
            self.locks.enter(self.requests[-1])
        elif event == "conflict":
            self.locks.record_conflict(self.requests[self.list_holders()[-1]], may_queue=True)
        else:
            request = self.requests[self.list_holders()[0]]
            request.succeeded = event == "succeed"
            self.locks.leave(request)


class Throttle(unittest.TestCase):
    def test_vectors(self) -> None:
        for case in json.loads((VECTORS / "throttle.json").read_text(encoding="utf-8"))["cases"]:
            with self.subTest(case["name"]):
                driver = Driver()
                for step in case["steps"]:
                    for _ in range(step["times"]):
                        driver.apply(step["event"])
                    holders = driver.list_holders()
                    self.assertEqual({**step, "holders": len(holders), "last": max(holders, default=-1)}, step)


if __name__ == "__main__":
    unittest.main()
