# SPDX-License-Identifier: Apache-2.0
"""Creates and grows the regions of dictionaries, job queues and logs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._base import names
from .._data import region_requests, regions
from .._data.driver import Steps
from .._data.regions import RegionInfo
from .._data.retries import NO_RETRIES
from ..errors import Aborted, AlreadyExists, FailedPrecondition, NotFound, PermissionDenied, ResourceExhausted
from .requests import REGION_GONE_ERRORS, send_open
from .waits import Missing

if TYPE_CHECKING:
    from .parts import Structure

ALIGNMENT, LENGTH_MIN = 64 << 10, 1 << 20  # the size of a block, and the least length of a part that has a given size


def round_up(length: int) -> int:
    """Rounds a length up to whole blocks."""
    return -(-length // ALIGNMENT) * ALIGNMENT


def given_length(structure: Structure) -> int:
    """Returns the length of each part if the user has specified a size, or else 0."""
    if structure.length is None:
        return 0
    return structure.length if structure.nodes == 1 else max(LENGTH_MIN, round_up(structure.length // structure.nodes))


def may_start_small(structure: Structure) -> bool:
    """Returns false for a log or cache, whose size is its capacity."""
    return "log" not in structure.options and not structure.options.get("dict", {}).get("cache")


def create_region(
    structure: Structure, name: str, parent: RegionInfo | None, is_read: bool
) -> Steps[tuple[RegionInfo, int]]:
    """Creates the region of a part, or finds the one that another client has just created. Returns it and the value for
    OpenPart.expected_bytes. Raises NotFound if `parent`, the first part, no longer exists. With `is_read`, raises
    Missing if there is no space for the first part, except for a dictionary with a size on several nodes."""
    fields = {
        "name": names.encode(name),
        "structure": True,
        "length": given_length(structure),
        "may_start_small": may_start_small(structure),
        "first_part": parent and region_requests.region_key(parent),
        "parts": 0 if parent else structure.nodes,
        "for_write": not is_read,
    }
    tracks_idle = structure.tracks_idle and parent is None
    try:
        return (yield from region_requests.send_create(structure.grid._options, fields, tracks_idle))
    except AlreadyExists:
        return (yield from regions.look_up(structure.grid.config, name)), 0
    except Aborted:
        if parent is None:
            raise
        raise NotFound(f"region {parent.name} was dropped") from None
    except ResourceExhausted as error:
        if parent is None and is_read and not (structure.length and structure.nodes > 1):
            raise Missing(str(error), node=error.node) from None
        if parent is None:
            raise
        # the first part stays, since another client may complete and use the dictionary
        raise ResourceExhausted(
            f"{error}; the dictionary is incomplete: make room, or drop the region {parent.name}", node=error.node
        ) from None


def grow_region(grid: Any, name: str, length: int, once: bool = False) -> Steps[RegionInfo]:
    """Extends a region to `length` bytes. If it holds a structure and there is no space after it, asks its node to
    migrate it. With `once`, any change that the node makes is enough, such as a split."""
    retries = NO_RETRIES
    while True:
        try:
            return (yield from region_requests.grow(grid._options, name, length))
        except ResourceExhausted as error:
            no_space = error
        info = yield from regions.look_up(grid.config, name)
        try:
            if info.length < length and (yield from regions.holds_structure(grid.config, info)):
                # succeeds only if the node does not migrate
                yield from send_open(grid, info, {}, 0, {"min_bytes": length})
        except FailedPrecondition as error:
            raise ResourceExhausted(str(error), node=error.node) from None
        except REGION_GONE_ERRORS:
            pass
        except PermissionDenied:  # rights by name leave the old address when the region moves
            if info in (yield from regions.list_regions(grid.config, info.name)):
                raise
        now = yield from regions.look_up(grid.config, name)
        if now.length >= length or (once and now != info):
            return now
        if now == info:
            raise no_space
        retries = yield from retries.pause(no_space)
