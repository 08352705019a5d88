# SPDX-License-Identifier: Apache-2.0
"""Locates the parts of a structure, and maps keys to them. See "Dictionaries on several nodes" and "Split dictionaries"
in docs/reference/protocol.md."""

from __future__ import annotations

import bisect
import zlib
from collections import defaultdict
from collections.abc import Iterable, Sequence

from .._base import wire
from .._data.regions import RegionInfo, parent_dictionary
from ..errors import DataLoss

HASHES = 1 << 32  # number of values of crc32
Hashes = tuple[int, int]  # the first and the last hash of a part's keys


def equal_range(number: int, parts: int) -> Hashes:
    """Returns the hashes of part `number` of a dictionary that was created with `parts` parts, and has never been
    split."""
    return -(-number * HASHES // parts), -(-(number + 1) * HASHES // parts) - 1


def toggle_id(seed_or_id: int, info: RegionInfo) -> int:
    """Converts a dictionary's seed to the id of the part in this region, or that id back to the seed. Without a hash
    range, both are the same."""
    first, last = info._hashes or (0, 0)
    return seed_or_id ^ (first << 32 | last)


def list_split_parts(name: str, regions: Iterable[RegionInfo]) -> list[RegionInfo]:
    """Returns the regions of the split dictionary whose first region has this name, sorted by hash range. Raises
    DataLoss."""
    parts = sorted(
        (info._hashes, info.place, info)
        for info in regions
        if info._hashes and name in (info.name, parent_dictionary(info))
    )
    if [first for (first, _), _, _ in parts] + [HASHES] != [0] + [last + 1 for (_, last), _, _ in parts]:
        raise DataLoss(
            f"the parts of {name} in the region directory do not cover each key once: drop it, and then restore it by name from a snapshot"
        )
    return [info for _, _, info in parts]


class PartLocation:
    """The location and id of one part of a structure, as in the Part message, and the hashes of its keys."""

    def __init__(self, info: RegionInfo, part_id: int, hashes: Hashes = (0, HASHES - 1)) -> None:
        self.info, self.address, self.length, self.id = info, info.address, info.length, part_id
        self.first, self.last = info._hashes or hashes
        self.field = wire.field(
            b"\x0a",
            wire.MESSAGES["mcomp.v1.Part"](address=info.address, length=info.length, id=part_id).SerializeToString(),
        )


class Layout:
    """All parts of a structure, sorted by hash range. Immutable."""

    def __init__(self, parts: Sequence[PartLocation]) -> None:
        self.parts, self.lasts = parts, [part.last for part in parts]
        self.only = parts[0] if len(parts) == 1 else None

    def part_at(self, key_hash: int) -> PartLocation:
        """Returns the part that stores the keys with this hash."""
        return self.parts[bisect.bisect_left(self.lasts, key_hash)]

    def part_for(self, key: bytes) -> PartLocation:
        """Returns the part that stores the key."""
        return self.only or self.parts[bisect.bisect_left(self.lasts, zlib.crc32(key))]

    def group(self, keys: Sequence[bytes], indexes: list[int]) -> list[tuple[PartLocation, list[int]]]:
        """Returns each part that stores any of the keys at these indexes, with those indexes in the same order."""
        if self.only:
            return [(self.only, indexes)]
        groups: dict[int, list[int]] = defaultdict(list)
        lasts, search, crc32 = self.lasts, bisect.bisect_left, zlib.crc32
        for index in indexes:
            groups[search(lasts, crc32(keys[index]))].append(index)
        return [(self.parts[number], group) for number, group in groups.items()]
