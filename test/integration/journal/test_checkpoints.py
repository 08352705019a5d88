#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A checkpoint that a kill or a power cut interrupts is resumed, and the finished checkpoint has every stripe."""

import os
import random
import re
import struct
import unittest

from lib import case
from lib.journaled import Journaled
from lib.waiting import wait_until
from lib.wire import Connection

MIB = 1 << 20
SEGMENT_MIB = 64
BASE_POSITION_AT, UNFINISHED_AT = 64, 488  # offsets in the header (src/storage/journal/format.h)


def header_field(grid: Journaled, offset: int) -> int:
    with open(grid.journal(), "rb") as file:
        return struct.unpack_from("<Q", file.read(512), offset)[0]


class Checkpoints(unittest.TestCase):
    restarts = 0

    def interrupt_checkpoint(self, grid: Journaled, data: bytes, interrupt) -> bool:
        """Rewrites some data until a checkpoint runs, and interrupts it. Returns true if it was resumed in the
        middle."""
        with Connection(grid.port()) as node:
            while not header_field(grid, UNFINISHED_AT):
                node.call("write", address=0, data=data[: MIB // 2])
            base = header_field(grid, BASE_POSITION_AT)
            with open(f"{grid.disk}/slow", "wb"):
                pass
            for _ in range(4):  # Each write waits for a sync, which includes a few more slices of the checkpoint.
                node.call("write", address=0, data=data[:8])
            interrupt()
            is_unfinished = header_field(grid, UNFINISHED_AT)
            os.unlink(f"{grid.disk}/slow")
        grid.start(0)
        wait_until(lambda: not header_field(grid, UNFINISHED_AT), what="the checkpoint to be complete")
        stripes = re.findall(r"checkpoint is resumed at stripe (\d+)", grid.servers[0].log())
        # a power cut may leave too little of a checkpoint, but not every time
        self.restarts += bool(is_unfinished and not stripes)
        self.assertLess(
            self.restarts, 5, "interrupted checkpoints start over, so that repeated takeovers would fill the journal"
        )
        return bool(stripes) and int(stripes[0]) > 0 and header_field(grid, BASE_POSITION_AT) > base

    def test_resumed_checkpoint_has_every_stripe(self) -> None:
        data = random.Random(1).randbytes(SEGMENT_MIB * MIB)
        with Journaled(segment_size=f"{SEGMENT_MIB}MiB") as grid:
            grid.mcomp("write", 0, stdin=data)
            for interrupt in (lambda: grid.kill(0), lambda: grid.cut_power(0)):
                wait_until(
                    lambda interrupt=interrupt: self.interrupt_checkpoint(grid, data, interrupt),
                    what="a checkpoint to be interrupted",
                )
                grid.cut_power(0)
                grid.start(0)
                self.assertTrue(
                    grid.mcomp("read", 0, len(data), "--raw").stdout == data,
                    "the replay from the resumed checkpoint gave other data",
                )


if __name__ == "__main__":
    case.main()
