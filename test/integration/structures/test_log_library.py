#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Event logs in the C library: every call, regions that grow or move, and a waiting reader during server kills."""

from __future__ import annotations

from lib import case
from library_case import LibraryCase


class Library(LibraryCase):
    def test_calls(self) -> None:
        self.run_groups("log_user", "calls", "moves", "queue", "replaced", "gaps", nodes=2)

    def test_each_entry_is_appended_and_read_once_across_server_kills(self) -> None:
        self.open(1)
        self.run_during_kills("log_user", "append", "3000")


if __name__ == "__main__":
    case.main()
