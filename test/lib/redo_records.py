# SPDX-License-Identifier: Apache-2.0
"""Reads the redo records in a segment, and suspends its server in the middle of a change. See
docs/internals/segment.md#layout."""

from __future__ import annotations

import os
import signal
import struct
from pathlib import Path

from lib.stall_meter import read_stat
from lib.waiting import wait_until

WRITE, UPDATE = 1, 4  # values of enum redo_valid
TAILS_AT, TAIL_BYTES, TAIL_CURRENT_AT, ATTACH_COUNT_AT, OWNER_PID_AT = 512, 256, 1024, 1032, 1040
SAMPLES = 200


def list_valid_records(segment: Path) -> list[int]:
    """Returns the kind of each worker's valid record. Omits the first record, which a backup reuses."""
    with segment.open("rb", buffering=0) as file:
        header = file.read(4096)
        start, length, stride = struct.unpack_from("<QQQ", header, TAILS_AT + TAIL_BYTES * header[TAIL_CURRENT_AT] + 16)
        marks = (os.pread(file.fileno(), 1, at)[0] for at in range(start + stride, start + length, stride))
        return [mark for mark in marks if mark]


def _read_number(segment: Path, offset: int, length: int) -> int:
    with segment.open("rb", buffering=0) as file:
        return int.from_bytes(os.pread(file.fileno(), length, offset), "little")


def read_server_pid(segment: Path) -> int:
    return _read_number(segment, OWNER_PID_AT, 4)


def read_attach_count(segment: Path) -> int:
    """The count grows with each start of a server, and with each change of its role."""
    return _read_number(segment, ATTACH_COUNT_AT, 8)


def try_to_suspend(segment: Path, kind: int) -> bool:
    """Briefly watches for a valid record of this kind. Returns True if it has suspended the server while the record is
    still valid. Otherwise the server keeps running."""
    if not any(kind in list_valid_records(segment) for _ in range(SAMPLES)):
        return False
    pid = read_server_pid(segment)
    os.kill(pid, signal.SIGSTOP)
    tasks = Path(f"/proc/{pid}/task")
    wait_until(lambda: all(read_stat(str(task))[0] in b"Tt" for task in tasks.iterdir()), what="the server to stop")
    if kind in list_valid_records(segment):
        return True
    os.kill(pid, signal.SIGCONT)
    return False
