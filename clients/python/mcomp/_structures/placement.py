# SPDX-License-Identifier: Apache-2.0
"""Creates and grows the regions of dictionaries, job queues and logs."""

from __future__ import annotations

import itertools
import zlib
from typing import TYPE_CHECKING, Any

from .._base import names, wire
from .._data import allocator, region_requests, regions
from .._data.growth import refresh_nodes
from .._data.driver import Steps
from .._data.regions import Directory, RegionInfo
from .._data.retries import NO_RETRIES
from ..errors import (
    Aborted,
    AlreadyExists,
    Error,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    ResourceExhausted,
)
from .requests import REGION_GONE_ERRORS, explain_old_server, node_request, send_open
from .single_flight import run_in_turn
from .waits import Missing

if TYPE_CHECKING:
    from .parts import Structure

KIB, MIB = 1 << 10, 1 << 20
# alignment and length bounds of regions whose size the user does not specify
ALIGNMENT, LENGTH_MIN, LENGTH_MAX = 64 * KIB, MIB, 256 * MIB
FREE_DIVISOR = 16  # the default length is 1/FREE_DIVISOR of the node's free space
GROWTH = 4  # if its node does not migrate, a region is placed so that it can grow by this factor
# a part has a header, and a table with one slot for each BYTES_PER_SLOT of its length
HEADER_BYTES, SLOTS_MIN, BYTES_PER_SLOT = 4 * KIB, 8192, KIB
DICT_SLOT_BYTES, QUEUE_SLOT_BYTES = 4, 12
# enum MigrationMode; with this and higher values, the node migrates parts that run out of space
MIGRATION_COMPATIBLE = 2


def round_up(length: int) -> int:
    """Rounds a length up to whole blocks."""
    return -(-length // ALIGNMENT) * ALIGNMENT


def _small_length(structure: Structure, expected: int) -> int:
    """Returns the length of a part that starts small: 1 MiB of blocks, and the slot table of a part of `expected`
    bytes."""
    slots = 1 << (max(SLOTS_MIN, expected // BYTES_PER_SLOT) - 1).bit_length()
    return (
        round_up(HEADER_BYTES + slots * (QUEUE_SLOT_BYTES if "jobs" in structure.options else DICT_SLOT_BYTES))
        + LENGTH_MIN
    )


def given_length(structure: Structure) -> int:
    """Returns the length of each part if the user has specified a size, or else 0."""
    if structure.length is None:
        return 0
    return structure.length if structure.nodes == 1 else max(LENGTH_MIN, round_up(structure.length // structure.nodes))


def may_start_small(structure: Structure) -> bool:
    """Returns false for a log or cache, whose size is its capacity."""
    return "log" not in structure.options and not structure.options.get("dict", {}).get("cache")


def _list_choices(structure: Structure, directory: Directory, node: int) -> list[tuple[int, int, int]]:
    """Returns the (length, alignment, OpenPart.expected_bytes) to try for a new part on a node, the best first."""
    if structure.length is not None:
        return [(given_length(structure), ALIGNMENT, 0)]
    length = max(LENGTH_MIN, min(directory.free_bytes(node) // FREE_DIVISOR, LENGTH_MAX) // ALIGNMENT * ALIGNMENT)
    if may_start_small(structure) and structure.grid._options.hellos[node].migration >= MIGRATION_COMPATIBLE:
        return [(_small_length(structure, length), ALIGNMENT, length)]
    # other clients use the same alignment, which leaves each region space to grow
    return [(length, 1 << (GROWTH * length - 1).bit_length(), 0), (length, ALIGNMENT, 0)]


def _check_node_support(node: int) -> Steps[None]:
    """Checks that the node supports data structures, so that no unusable region is created on it. A node that does
    rejects the empty request as invalid."""
    try:
        yield node_request(node, wire.OPEN_PART, b"")
    except InvalidArgument:
        pass
    except Error as error:
        raise explain_old_server(error, node) from None


def create_region(
    structure: Structure, name: str, number: int, parent: RegionInfo | None, is_read: bool
) -> Steps[tuple[RegionInfo, int]]:
    """Creates the region of part `number`, or finds the one that another client has just created. Returns it and the
    value for OpenPart.expected_bytes. Raises NotFound if `parent`, the first part, no longer exists. With `is_read`, raises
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
    try:
        return (yield from region_requests.send_create(structure.grid._options, fields)) or (
            yield from _place_region(structure, name, number, parent)
        )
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


def _place_region(
    structure: Structure, name: str, number: int, parent: RegionInfo | None
) -> Steps[tuple[RegionInfo, int]]:
    """Chooses the node and length of a part's region, and creates it. Hashes the name to spread structures over the
    nodes."""
    config, last_error = structure.grid.config, ResourceExhausted("")
    first = zlib.crc32(names.stored_name(structure.region).partition("/")[2].encode()) + number
    for attempt in itertools.count():
        if attempt >= config.total_nodes and attempt >= (yield refresh_nodes()):
            break
        # added nodes come last, since older clients cannot use them
        node = (first + attempt) % config.nodes if attempt < config.nodes else attempt
        directory = yield from allocator.load_or_create(config)
        yield from _check_node_support(node)
        for length, alignment, expected in _list_choices(structure, directory, node):
            spec = regions.region_spec(config, name, length, None, None, alignment, node, None)
            try:
                return (
                    yield from run_in_turn(
                        ("create", id(structure.grid)), allocator.create(config, spec, node, False, parent)
                    )
                ), expected
            except ResourceExhausted as error:
                last_error = error
    raise last_error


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
