# SPDX-License-Identifier: Apache-2.0
"""Extracts the values from the result of a DictGet or DictGetMany while it is still in the receive buffer. The protobuf
library would copy each value three times, and spend more on a short one than the node does."""

from __future__ import annotations

import struct
from typing import Any

from .._base import wire
from .._base.wire import take_varint
from .values import DATA_TAG, TEXT_TAG

COPIED_BYTES_MAX = 32768  # a shorter result is copied first, since bytes are faster to slice than a memoryview
DictEntry = wire.MESSAGES["mcomp.v1.DictEntry"]
_unpack_four_bytes = struct.Struct("4B").unpack_from


def parse_values(result: wire.Buffer) -> list[Any]:
    """Returns an item for each entry: None for a missing key, bytes or str, or else the Value message. Raises
    Malformed."""
    at, end = 0, len(result)
    is_copy = end <= COPIED_BYTES_MAX
    data: Any = bytes(result) if is_copy else memoryview(result)
    values: list[Any] = []
    try:
        while at < end and data[at] == 0x0A:  # any other field is one that a later server has added
            size, begin = data[at + 1], at + 2
            if size > 0x7F:
                size, begin = size - 0x80 + (data[begin] << 7), begin + 1
                if size > 0x3FFF:
                    size, begin = take_varint(data, at + 1, end)
                    if begin < 0:
                        raise wire.Malformed("truncated entry")
            at = begin + size
            if at > end:
                raise wire.Malformed("truncated entry")
            if size < 4:
                values.append(_parse_entry(data[begin:at]) if size else None)
                continue
            field, value_size, tag, length = _unpack_four_bytes(data, begin)
            if value_size < 0x80 or field != 0x12:
                start, header_size = begin + 4, 2
            elif 1 < tag < 0x80 and (low := data[begin + 4]) > 0x7F:  # both lengths have two bytes
                value_size, tag, start, header_size = value_size - 0x80 + (tag << 7), length, begin + 6, 3
                length = low - 0x80 + (data[begin + 5] << 7)
            else:
                value_size, tag_at = take_varint(data, begin + 1, at)
                length, start = take_varint(data, tag_at + 1, at)
                tag, header_size = data[tag_at], start - tag_at
            stop = start + length
            if field != 0x12 or header_size + length != value_size or stop > at:
                tag = 0
            if tag == TEXT_TAG:
                try:
                    values.append(data[start:stop].decode() if is_copy else str(data[start:stop], "utf-8"))
                except UnicodeDecodeError:
                    values.append(bytes(data[start:stop]))
            elif tag == DATA_TAG:
                values.append(data[start:stop] if is_copy else data[start:stop].tobytes())
            else:
                values.append(_parse_entry(data[begin:at]))
    except IndexError:
        raise wire.Malformed("truncated entry") from None
    return values


def _parse_entry(data: wire.Buffer) -> Any:
    entry = wire.parse(DictEntry, bytes(data))
    return entry.value if entry.version else None
