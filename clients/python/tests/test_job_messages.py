# SPDX-License-Identifier: Apache-2.0
"""The messages that are serialized by hand match those of the protobuf library."""

from __future__ import annotations

import unittest
from typing import Any

import support  # noqa: F401

from mcomp._base import wire
from mcomp._structures.job_messages import pack_change, pack_put, pack_select, pack_take


def serialize(kind: str, **fields: Any) -> bytes:
    return bytes(wire.MESSAGES[f"mcomp.v1.{kind}"](**fields).SerializeToString())


class JobMessages(unittest.TestCase):
    def test_they_match_generated_code(self) -> None:
        parts = [{"address": 4096, "length": 8192, "id": 7}] * 2
        for number in 1, 127, 128, 1 << 14, 1 << 21, (1 << 32) - 1:
            value, token = {"data": bytes(number % 1000)}, number << 32
            self.assertEqual(pack_put(serialize("Value", **value)), serialize("JobPut", value=value))
            self.assertEqual(pack_take(number), serialize("JobTake", lease_ms=number))
            self.assertEqual(pack_take(number, True), serialize("JobTake", lease_ms=number, tolerates_drop=True))
            self.assertEqual(
                pack_select(serialize("JobSelect", parts=parts), number),
                serialize("JobSelect", parts=parts, wait_ms=number),
            )
            for kind in "JobDone", "JobKeep", "JobRetry":
                self.assertEqual(pack_change(number, token), serialize(kind, number=number, token=token))


if __name__ == "__main__":
    unittest.main()
