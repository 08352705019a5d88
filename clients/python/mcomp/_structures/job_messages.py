# SPDX-License-Identifier: Apache-2.0
"""Serializes the most frequent messages of job queues by hand, which is faster than the protobuf library."""

from __future__ import annotations

from .._base import wire


def pack_put(value: wire.PackedT) -> wire.PackedT:
    """Returns a JobPut without a delay, for a serialized Value."""
    return wire.field(b"\x0a", value)


def pack_take(lease_ms: int, tolerates_drop: bool = False) -> bytes:
    """Returns a JobTake for one job."""
    return b"\x10" + wire.varint(lease_ms) + (b"\x18\x01" if tolerates_drop else b"")


def pack_change(number: int, token: int) -> bytes:
    """Returns a step that only identifies a taken or failed job. These numbers do not recur, so they are not cached."""
    return b"\x08%b\x10%b" % (wire._varint(number), wire._varint(token))


def pack_select(parts: bytes, wait_ms: int) -> bytes:
    """Returns a JobSelect, given its serialized field `parts`."""
    return parts + b"\x10" + wire.varint(wait_ms)
