#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Bursts of each kind of call on a call queue of the C library."""

from __future__ import annotations

from lib import case
from lib.grid import Grid
from library_case import LibraryCase


class Library(LibraryCase):
    def test_no_call_fails_or_needs_more_requests(self) -> None:
        with Grid(nodes=2, segment_size="64MiB", migration="full") as grid:
            self.run_group(grid, "burst_user", "20000")  # more than a client may have locks


if __name__ == "__main__":
    case.main()
