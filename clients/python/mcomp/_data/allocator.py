# SPDX-License-Identifier: Apache-2.0
"""Creates, grows and drops regions by changing the region directory; see docs/internals/regions.md."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Sequence

from .._base.names import shown_name
from ..config import Config
from ..errors import (
    AlreadyExists,
    CompareFailed,
    Error,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    OutOfRange,
    ResourceExhausted,
    Status,
)
from .calls import Items, new_region_epoch, read, write_map
from .driver import Steps
from .growth import refresh_nodes
from .regions import (
    DIRECTORY_BUSY,
    DROPPED,
    ENTRY_BYTES,
    HEADER,
    ID_BYTES,
    IN_USE,
    LOG_PREFIX,
    MAGIC,
    PAGE_BYTES,
    PLACEHOLDER,
    PLACEHOLDER_BYTES,
    VERSION,
    Directory,
    Entry,
    RegionInfo,
    default_directory_pages,
    first_part_name,
    holds_structure,
    load,
    parent_dictionary,
)
from .retries import NO_RETRIES

SCAN_BYTES = 1 << 20  # chunk size when scanning for non-zero bytes
MAP_CELLS = 1024  # cells per request for the map of written pages
ZEROS = bytes(SCAN_BYTES)


def store(config: Config, directory: Directory, *entries: Entry) -> Steps[bool]:
    """Writes the entries atomically; state 0 frees a slot. Returns false, and changes nothing, if another client has
    changed the directory."""
    header = HEADER.pack(
        MAGIC,
        VERSION,
        directory.places,
        directory.generation + 1,
        max(directory.next_id, *(entry.info.id + 1 for entry in entries)),
        max(directory.used, *(entry.place + 1 for entry in entries)),
    )
    items = Items(config).compare(directory.top, directory.header).write(directory.top, header)
    for entry in entries:
        items.write(directory.address_of(entry.place), entry.encode() if entry.state else bytes(ENTRY_BYTES))
    try:
        yield items._commit(0)
    except CompareFailed:
        return False
    return True


def _find_written(config: Config, begin: int, end: int) -> Steps[tuple[int, int]]:
    """Returns the start and end of the next range that may have been written, which may be empty. All bytes from
    `begin` to its start are zero."""
    if end - begin <= SCAN_BYTES:  # a single read will do
        return begin, end
    page, end = begin // PAGE_BYTES * PAGE_BYTES, min(end, (begin // config.segment_size + 1) * config.segment_size)
    pages = -(-(end - page) // PAGE_BYTES)
    cell = -(-pages // MAP_CELLS) * PAGE_BYTES
    try:
        written = [one.pages_written > 0 for one in (yield write_map(config, page, pages * PAGE_BYTES, cell, 0)).cells]
    except Error as error:
        if error.status not in (Status.PERMISSION_DENIED, Status.UNIMPLEMENTED):
            raise
        return begin, end
    if True not in written:
        return end, end
    first = written.index(True)
    return max(begin, page + first * cell), min(end, page + [*written, False].index(False, first) * cell)


def find_used(config: Config, begin: int, end: int) -> Steps[int]:
    """Returns the address of the first non-zero byte, or `end`. Skips pages that were never written."""
    while begin < end:
        begin, until = yield from _find_written(config, begin, end)
        while begin < until:
            data = yield read(config, begin, min(SCAN_BYTES, until - begin))
            if data != ZEROS[: len(data)]:
                return begin + len(data) - len(data.lstrip(b"\0"))
            begin += len(data)
    return end


def find_unused(config: Config, begin: int, end: int, length: int) -> Steps[int]:
    """Returns the start of the first run of zero pages that is as long as the whole pages in `length`, or `end`."""
    found = begin = -(-begin // PAGE_BYTES) * PAGE_BYTES
    while begin < end:
        data = yield read(config, begin, min(SCAN_BYTES, end - begin))
        for at in range(0, len(data), PAGE_BYTES):
            if data[at : at + PAGE_BYTES] != ZEROS[: min(PAGE_BYTES, len(data) - at)]:
                found = begin + at + PAGE_BYTES
            elif begin + at + PAGE_BYTES - found >= length // PAGE_BYTES * PAGE_BYTES:
                return found
        begin += len(data)
    return end


def advance_epochs(config: Config, begin: int, end: int) -> Steps[None]:
    """Starts a new epoch (see epochs.py) on the nodes of a range that changes owner. Call it before checking that a new
    region's bytes are zero, and after dropping a region. Afterwards, no write through a dropped region can reach the
    range."""
    for node, _, _ in config.by_node(begin, end - begin):
        try:
            yield new_region_epoch(config, node, begin, end - begin)
        except Error as error:
            if error.status is not Status.UNIMPLEMENTED:  # older servers have no epochs
                raise


def create_directory(config: Config) -> Steps[None]:
    """Creates the directory if there is none. Safe against concurrent creation."""
    pages = default_directory_pages(config.segment_size)
    begin, top = config.size - pages * PAGE_BYTES, config.size - PAGE_BYTES
    if config.segment_size < pages * PAGE_BYTES:
        raise FailedPrecondition(
            "the grid has no space for a region directory: its nodes need a segment_size of 8 KiB or more"
        )
    used = yield from find_used(config, begin, config.size)
    if used < config.size:
        try:
            yield from load(config)
        except NotFound:
            raise FailedPrecondition(
                f"the region directory needs the grid from {begin:#x} on, and the byte at {used:#x} there is not zero: move "
                "what is in use, and overwrite it with zeros"
            ) from None
        return
    header = HEADER.pack(MAGIC, VERSION, (pages - 1) * PAGE_BYTES // ENTRY_BYTES, 1, 1, 0)
    try:
        yield Items(config).compare(top, bytes(HEADER.size)).write(top, header)._commit(0)
    except CompareFailed:
        pass


def clear_dropped(config: Config, directory: Directory, only: int | None = None) -> Steps[None]:
    """Completes the drop of all dropped regions, or of the one with id `only`: zeroes the bytes and frees the slots."""
    piece = min(SCAN_BYTES, config.max_message // 2)
    for entry in directory.entries:
        if entry.state != DROPPED or only not in (None, entry.info.id):
            continue
        at, end = entry.info.address, entry.info.end
        yield from advance_epochs(config, at, end)
        try:
            while (at := (yield from find_used(config, at, end))) < end:
                length = min(piece, end - at, config.segment_size - at % config.segment_size)
                yield (
                    Items(config)
                    .compare(directory.address_of(entry.place), entry.encode()[:ID_BYTES])
                    .write(at, ZEROS[:length])
                    ._commit(0)
                )
                at += length
        except CompareFailed:  # another client has completed the drop
            continue
        retries = NO_RETRIES
        while True:
            now = yield from load(config)
            mine = [one for one in now.entries if one.info.id == entry.info.id]
            if not mine or (yield from store(config, now, mine[0]._replace(state=0))):
                break
            retries = yield from retries.pause(DIRECTORY_BUSY)


def _choose_address(
    directory: Directory, spec: RegionInfo, node: int | None, used: Sequence[tuple[int, int]]
) -> int | None:
    """Returns the address for a new region, or None if there is no free space."""
    if not spec.in_place:
        return directory.find_space(spec.length, spec.alignment, node, used)
    taken = [entry for entry in directory.entries if entry.info.address < spec.end and entry.info.end > spec.address]
    if spec.end > directory.limit_at(spec.address):
        raise OutOfRange(
            f"a region may extend up to {directory.limit_at(spec.address):#x}: the bytes after that are for the region directory, or beyond "
            "the end of the grid"
        )
    if any(entry.state == IN_USE for entry in taken):
        raise AlreadyExists(f"region {taken[0].info.name} has bytes of this range")
    return None if taken else spec.address


def _find_placeholder(config: Config, directory: Directory) -> Steps[int | None]:
    """Returns the address of the placeholder. If the directory has none, creates it and returns None."""
    found = next((info for info in directory.regions() if info.name == PLACEHOLDER), None)
    if found is None:
        with contextlib.suppress(AlreadyExists):
            yield from create(
                config,
                RegionInfo(PLACEHOLDER, 0, PLACEHOLDER_BYTES, one_node=True, _protected=True),
                config.nodes - 1,
                False,
            )
        return None
    if not found._protected:
        raise FailedPrecondition(
            f"regions on added nodes need the name {PLACEHOLDER}, and a program has taken it: drop that region"
        )
    return found.address


def load_or_create(config: Config) -> Steps[Directory]:
    """Reads the directory, creating it if the grid has none."""
    retries = NO_RETRIES
    while True:
        try:
            return (yield from load(config))
        except NotFound:
            yield from create_directory(config)
        retries = yield from retries.pause(DIRECTORY_BUSY)


def check_node(config: Config, node: int | None) -> Steps[None]:
    """Raises InvalidArgument if a node is given that the grid does not have."""
    if (node or 0) >= config.nodes and (node or 0) >= (yield refresh_nodes()):
        raise InvalidArgument(f"there is no node {node}: the grid has {config.total_nodes}")


def find_existing(infos: Sequence[RegionInfo], spec: RegionInfo, exist_ok: bool) -> RegionInfo | None:
    """Returns the region that has the name of `spec`, or None. Raises AlreadyExists unless `exist_ok` is set and the
    region matches."""
    for info in infos:
        if info.name == spec.name:
            if exist_ok and (info.length, info.dtype, info.shape) == (spec.length, spec.dtype, spec.shape):
                return info
            raise AlreadyExists(
                f"region {info.name} exists already" + (", with another size, type or shape" if exist_ok else "")
            )
    return None


def create(
    config: Config, spec: RegionInfo, node: int | None, exist_ok: bool, parent: RegionInfo | None = None
) -> Steps[RegionInfo]:
    """Creates a region or, with `exist_ok`, returns a matching one. Raises NotFound if the region `parent` is given and
    no longer exists."""
    used: list[tuple[int, int]] = []
    yield from check_node(config, node)
    if node is None and spec.address >= config.size:
        yield refresh_nodes()
    retries = NO_RETRIES
    while True:
        directory = yield from load_or_create(config)
        if parent is not None and not any(
            info.is_same(parent) and info._hashes is None for info in directory.regions()
        ):
            raise NotFound(f"region {parent.name} was dropped")
        existing = find_existing(directory.regions(), spec, exist_ok)
        if existing is not None:
            return existing
        place, address = directory.free_slot(), _choose_address(directory, spec, node, used)
        if address is None or place is None:
            if any(entry.state == DROPPED for entry in directory.entries):
                yield from clear_dropped(config, directory)
            elif place is None:
                raise ResourceExhausted(
                    "the region directory is full: drop one that is not needed, or keep several things in one region"
                )
            elif spec.name == PLACEHOLDER and spec._protected:
                raise ResourceExhausted(
                    f"added nodes cannot be used until node {node} has {spec.length} free bytes for the region {PLACEHOLDER}: save one of "
                    "that node's regions or dictionaries to a file, drop it, create it again on an added node, and load the file"
                )
            elif node is not None or (yield refresh_nodes()) * config.segment_size == directory.total_size:
                hint = " (bytes that are not zero count as in use, also where they have no name)" if used else ""
                raise ResourceExhausted(
                    f"there are no {spec.length} bytes in a row that are free{hint}: drop a region that is not needed, or add a node"
                )
            continue
        info = dataclasses.replace(spec, address=address, id=directory.next_id, created_ns=time.time_ns(), place=place)
        if address >= config.size:
            info = dataclasses.replace(
                info, _protected=True, _placeholder=(yield from _find_placeholder(config, directory))
            )
            if info._placeholder is None:
                continue
        yield from advance_epochs(config, address, info.end)
        at = info.end if spec.in_place else (yield from find_used(config, address, info.end))
        if at < info.end:
            used.append(
                (
                    at // PAGE_BYTES * PAGE_BYTES,
                    (yield from find_unused(config, at + 1, directory.limit_at(address), spec.length)),
                )
            )
        elif (yield from store(config, directory, Entry(place, IN_USE, info))):
            return info
        else:
            retries = yield from retries.pause(DIRECTORY_BUSY)


def grow(config: Config, name: str, length: int) -> Steps[RegionInfo]:
    """Extends a region in place to `length` bytes."""
    retries = NO_RETRIES
    while True:
        directory = yield from load(config)
        entry = directory.find(name)
        info = entry.info
        if length == info.length:
            yield from notify_log_growth(config, info)
            return info
        if name == PLACEHOLDER and info._protected:
            raise FailedPrecondition(f"region {name} stands for the regions on added nodes, and cannot grow")
        row = info.length // info.shape[0] if info.shape else 0 if info.dtype else 1
        if length < info.length or not row or length % row:
            raise InvalidArgument(
                f"region {name} has {info.length} bytes and cannot have {length}: only more"
                + (f", in rows of {row}" if row > 1 else "")
            )
        if info.address >= config.size and info.address + length > directory.limit_at(info.address):
            directory.total_size = (yield refresh_nodes()) * config.segment_size
        others = [
            other for other in directory.entries if info.end <= other.info.address < directory.limit_at(info.address)
        ]
        limit = others[0].info.address if others else directory.limit_at(info.address)
        border = (info.address // config.segment_size + 1) * config.segment_size
        if info.one_node or (info.end <= border < limit and (yield from holds_structure(config, info))):
            limit = min(limit, border)
        if info.address + length > limit and others and others[0].state == DROPPED:
            yield from clear_dropped(config, directory, others[0].info.id)
            continue
        if info.address + length <= limit:
            yield from advance_epochs(config, info.end, info.address + length)
            limit = yield from find_used(config, info.end, info.address + length)
        if info.address + length > limit:
            raise ResourceExhausted(
                f"region {name} cannot have more than {limit - info.address} bytes where it is, since the bytes after it are in use "
                "or on another node"
            )
        info = dataclasses.replace(info, length=length, shape=(length // row, *info.shape[1:]) if info.dtype else ())
        if (yield from store(config, directory, entry._replace(info=info))):
            yield from notify_log_growth(config, info)
            return info
        retries = yield from retries.pause(DIRECTORY_BUSY)


def notify_log_growth(config: Config, info: RegionInfo) -> Steps[None]:
    """Starts a new epoch after a log's region has grown, which makes clients reopen it. A log is never full, so they
    would not otherwise notice."""
    if info.name.startswith(LOG_PREFIX):
        yield from advance_epochs(config, info.address, info.address + 1)


def drop(config: Config, name: str) -> Steps[None]:
    """Drops a region, whose name becomes free at once. A partitioned dictionary is dropped with all its parts."""
    name = shown_name(name)
    retries = NO_RETRIES
    while True:
        directory = yield from load(config)
        by_name = {entry.info.name: entry for entry in directory.entries if entry.state == IN_USE}
        if name in by_name and parent_dictionary(by_name[name].info) in by_name:
            raise FailedPrecondition(f"region {name} is a part of the dictionary in {first_part_name(name)}: drop that")
        if name == PLACEHOLDER and any(entry.info._placeholder is not None for entry in directory.entries):
            raise FailedPrecondition(f"region {name} stands for the regions on added nodes: drop those first")
        dropped = [entry for entry in by_name.values() if name in (entry.info.name, parent_dictionary(entry.info))] or [
            directory.find(name)
        ]
        if (
            yield from store(
                config, directory, *(entry._replace(state=0 if entry.info.in_place else DROPPED) for entry in dropped)
            )
        ):
            break
        retries = yield from retries.pause(DIRECTORY_BUSY)
    for entry in dropped:
        if entry.info.in_place:
            yield from advance_epochs(config, entry.info.address, entry.info.end)
        else:
            yield from clear_dropped(config, (yield from load(config)), entry.info.id)
