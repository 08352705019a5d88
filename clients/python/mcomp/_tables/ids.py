# SPDX-License-Identifier: Apache-2.0
"""Checks the ids of a call, and divides them among requests without a loop over them."""

from __future__ import annotations

import functools
import operator
import zlib
from collections.abc import Iterable, Iterator
from typing import Any

import numpy as np

from .._base import wire
from .._base.tensors import to_host
from .._structures.layout import Layout, PartLocation
from ..errors import InvalidArgument, ProtocolError

Array = np.ndarray[Any, Any]
INT64, UINT64, TEXT = 1, 2, 3  # TableFormat.IdType
DTYPES = {INT64: np.dtype("<i8"), UINT64: np.dtype("<u8"), TEXT: np.dtype(object)}
PARTS_MAX, TEXT_BYTES_MAX = 64, 1000


@functools.cache
def _crc_tables() -> Array:
    """CRC-32 is linear: that of an id is the XOR of one entry for each of its 16-bit words."""
    zero = zlib.crc32(bytes(8))
    of_byte = np.array(
        [[zlib.crc32((byte << 8 * at).to_bytes(8, "little")) ^ zero for byte in range(256)] for at in range(8)], "u4"
    )
    tables: Array = (of_byte[1::2, :, None] ^ of_byte[::2, None, :]).reshape(4, -1)
    tables[0] ^= np.uint32(zero)
    return tables


def refuse_masked(given: Any, what: str) -> None:
    """Raises InvalidArgument for an array with masked elements, whose hidden values NumPy's conversions would keep."""
    if type(given) is not np.ndarray and isinstance(given, np.ndarray) and np.ma.is_masked(given):
        raise InvalidArgument(f"{what} have masked elements: remove or fill them")


def _refuse_booleans(items: Iterable[Any]) -> None:
    if not {bool, np.bool_}.isdisjoint(map(type, items)):
        raise TypeError("the ids of this table are integers, not bool")


def _convert_integers(given: Any, dtype: np.dtype[Any]) -> Array:
    array = np.asarray(given)
    if array.dtype.kind == "O" or isinstance(given, (list, tuple)):
        _refuse_booleans(np.asarray(given, object).flat if array.ndim != 1 else given)
    if array.dtype == dtype:
        return array
    if array.dtype.kind == "O" or (array.dtype.kind == "f" and isinstance(given, (list, tuple))):
        array = np.asarray(given, object)  # NumPy makes floats of integers that fit no common type
        array = np.array([operator.index(one) for one in array.flat], object).reshape(array.shape)
    elif array.dtype.kind not in "iu" and array.size:
        raise TypeError(f"the ids of this table are integers, not {array.dtype}")
    limits = np.iinfo(dtype)
    if array.size and not limits.min <= int(array.min()) <= int(array.max()) <= limits.max:
        raise InvalidArgument(f"an id is out of range: the ids of this table are {dtype.name}")
    return array.astype(dtype)


def _encode_text(text: Any) -> bytes:
    if not isinstance(text, str):
        raise TypeError(f"the ids of this table are str, not {type(text).__name__}")
    try:
        encoded = text.encode()
    except UnicodeEncodeError:
        encoded = b""
    if not 0 < len(encoded) <= TEXT_BYTES_MAX or 0 in encoded:
        raise InvalidArgument(f"{text[:40]!r} is not an id: use 1 to {TEXT_BYTES_MAX} bytes of UTF-8 without NUL")
    return encoded


class Ids:
    """The ids of a call. `keys` has an integer for each, which is the same for equal ids."""

    def __init__(self, id_type: int, given: Any) -> None:
        self.texts: list[bytes] | None = None  # by key
        self.bytes_max = 8  # of one id in a request
        given = to_host(given)
        refuse_masked(given, "the ids")
        array = np.asarray(given, object) if id_type == TEXT else _convert_integers(given, DTYPES[id_type])
        self.shape, self.flat = array.shape, array.ravel()
        self.keys = self.flat
        if id_type == TEXT:
            numbers: dict[Any, int] = {}
            self.keys = np.array([numbers.setdefault(text, len(numbers)) for text in self.flat.tolist()], "i8")
            self.texts = [_encode_text(text) for text in numbers]
            self.bytes_max = 1 + max(map(len, self.texts), default=0)

    def __len__(self) -> int:
        return len(self.keys)

    def compute_hashes(self, positions: Array | None) -> Array:
        """Returns the CRC-32 of the ids at these positions, or of all."""
        keys = self.keys if positions is None else self.keys.take(positions)
        if self.texts is not None:
            return np.array([zlib.crc32(self.texts[key]) for key in keys.tolist()], "u4")
        words, tables = keys.view("<u2").reshape(-1, 4).T.astype(np.intp, order="C"), _crc_tables()
        hashes: Array = tables[0].take(words[0]) ^ tables[1].take(words[1])
        hashes ^= tables[2].take(words[2]) ^ tables[3].take(words[3])
        return hashes

    def pack(self, keys: Array) -> bytes:
        """Returns a list of ids as requests have it."""
        if self.texts is None:
            return keys.tobytes()
        return b"\0".join([self.texts[key] for key in keys.tolist()]) + b"\0"


def unpack_ids(id_type: int, listed: bytes) -> Array:
    """Parses a list of ids in a response."""
    try:
        if id_type == TEXT:
            return np.array(listed.decode().split("\0")[:-1], object)
        return np.frombuffer(listed, DTYPES[id_type])
    except ValueError:
        raise ProtocolError("a node has sent malformed ids") from None


class Group:
    """The ids that belong to up to PARTS_MAX parts of one node, in the order of the parts."""

    def __init__(self, ids: Ids, node: int, shares: list[tuple[PartLocation, Array]]) -> None:
        self.ids, self.node = ids, node
        self.shares = [(part, len(positions)) for part, positions in shares]
        self.positions = np.concatenate([positions for _, positions in shares], dtype=np.intp)  # in the call
        self.keys = ids.keys.take(self.positions)

    def pack(self, first: int, end: int) -> tuple[list[PartLocation], bytes]:
        """Returns the parts that have a range of these ids, and the field with their TableIds."""
        parts, counts, at = [], [], 0
        for part, length in self.shares:
            count, at = min(end, at + length) - max(first, at), at + length
            if count > 0:
                parts.append(part)
                counts.append(wire.varint(count))
        listed = self.ids.pack(self.keys[first:end])
        fields = [part.field for part in parts]
        fields += wire.field(b"\x12", b"".join(counts)), b"\x1a", wire.varint(len(listed)), listed
        return parts, wire.field(b"\x0a", b"".join(fields))


def route(layout: Layout, segment_size: int, ids: Ids, positions: Array | None, is_change: bool) -> Iterator[Group]:
    """Groups the ids at these positions, or all. For a change, equal ids become adjacent and keep their order."""
    if layout.only and not is_change:
        everything = np.arange(len(ids)) if positions is None else positions
        yield Group(ids, layout.only.address // segment_size, [(layout.only, everything)])
        return
    halves = np.empty((len(ids) if positions is None else len(positions), 2), "<u4")
    halves[:, 0] = np.arange(len(ids)) if positions is None else positions
    halves[:, 1] = ids.compute_hashes(positions)
    tagged = halves.view("<u8").ravel()
    tagged.sort()
    order, hashes = halves[:, 0], halves[:, 1]
    if is_change:
        keys = ids.keys.take(order)
        if ((hashes[1:] == hashes[:-1]) & (keys[1:] != keys[:-1])).any():  # different ids have one hash
            order = order[np.lexsort((keys, hashes))]
    ends = tagged.searchsorted(np.array([last << 32 | 0xFFFFFFFF for last in layout.lasts], "u8"), "right").tolist()
    by_node: dict[int, list[tuple[PartLocation, Array]]] = {}
    for part, first, end in zip(layout.parts, [0, *ends], ends):
        if end > first:
            by_node.setdefault(part.address // segment_size, []).append((part, order[first:end]))
    for node, shares in by_node.items():
        for at in range(0, len(shares), PARTS_MAX):
            yield Group(ids, node, shares[at : at + PARTS_MAX])
