# SPDX-License-Identifier: Apache-2.0
"""Opens regions, and has the directory's node create, grow and drop them."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._base import names, wire
from .._conn.ops import NodeOp, Piece
from ..errors import AlreadyExists, Error, InvalidArgument, NotFound
from . import regions
from .calls import Call, explain_old_server, result
from .driver import Steps
from .growth import refresh_nodes
from .regions import RegionInfo
from .retries import NO_RETRIES

if TYPE_CHECKING:
    from .._client.options import Options

CLOCK_STEP_NS = max(1000, int(time.get_clock_info("time").resolution * 1e9))
BYTES_PER_TIMEOUT = 1 << 30  # a request gets the timeout once more for each such amount of memory


class _RegionOp(NodeOp):
    """A request to the directory's node, whose message may have nested and repeated fields."""

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        name = wire.Request.DESCRIPTOR.fields_by_number[piece.kind].name
        return [wire.frame(wire.Request(id=piece.id, timeout_ms=timeout_ms, **{name: self.wanted}))]


class _CreateTrackingTableOp(_RegionOp):
    """CreateRegion under the request number for a table with track_idle. It has the same result."""

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        return [wire.frame(wire.Request(id=piece.id, timeout_ms=timeout_ms, create_tracking_table=self.wanted))]


def _send(
    options: Options, kind: int, fields: dict[str, Any], length: int = 0, tracks_idle: bool = False
) -> Steps[Any]:
    """Sends a request for which the directory's node checks or zeroes `length` bytes, and returns its result."""
    op_type = _CreateTrackingTableOp if tracks_idle else _RegionOp
    operation = wire.Request.DESCRIPTOR.fields_by_number[kind].name
    wire.Request(**{operation: fields})  # raise TypeError here: inside the engine, it would fail all calls in flight
    node, factor = options.config.nodes - 1, 1 + min(length, options.config.total_size) // BYTES_PER_TIMEOUT
    call: Call[Any] = Call(
        (),
        lambda engine, timeout: op_type(engine, timeout * factor, node, kind, fields, lambda _: True).begin(),
        result,
    )
    try:
        return (yield call.named(operation))
    except Error as error:
        raise explain_old_server(error, node, "track_idle" if tracks_idle else f"operation {operation}") from None


def region_key(info: RegionInfo) -> dict[str, Any]:
    """Returns the fields of a RegionKey message."""
    return {"name": names.encode(info.name), "id": info.id, "created_ns": info.created_ns}


def look_up(options: Options, name: str) -> Steps[RegionInfo]:
    """Returns the region with this name. Raises NotFound, or PermissionDenied if the user could not see such a
    region."""
    with contextlib.suppress(NotFound):
        return (yield from regions.look_up(options.config, name, regions.any_node(options.config)))
    yield from check_visible(options, name)
    (yield from regions.search(options.config, "")).find(name)  # the error suggests a similar name
    # It has just been created. A listing's entry will not do, since that of a lock has no slot.
    return (yield from regions.look_up(options.config, name))


def check_visible(options: Options, name: str) -> Steps[None]:
    """Raises PermissionDenied if the directory hides this name from the user."""
    if options.identity is not None:
        yield from _send(options, wire.CHECK_NAME, {"name": names.encode(regions.check_name(name))})


def send_create(options: Options, fields: dict[str, Any], tracks_idle: bool = False) -> Steps[tuple[RegionInfo, int]]:
    """Sends CreateRegion, with `tracks_idle` for part 0 of such a table. Returns the region and the value for
    OpenPart.expected_bytes."""
    config = options.config
    # the creation time tells a repeated request from another client's, so its last digits are random
    created_ns = (
        time.time_ns() // CLOCK_STEP_NS * CLOCK_STEP_NS + int.from_bytes(os.urandom(4), "little") % CLOCK_STEP_NS
    )
    found = yield from _send(
        options, wire.CREATE_REGION, {**fields, "created_ns": created_ns}, fields["length"], tracks_idle
    )
    directory = yield from regions.decode_listed(config, found.directory_slots, [found])
    return directory.entries[0].info, found.expected_bytes


def _format_layout(info: RegionInfo) -> str:
    return f"type {info.dtype} and shape {info.shape}" if info.dtype else f"{info.length} bytes"


def find_existing(infos: Sequence[RegionInfo], spec: RegionInfo, exist_ok: bool) -> RegionInfo | None:
    """Returns the region that has the name of `spec`, or None. Raises AlreadyExists unless `exist_ok` is set and the
    region matches `spec` or has grown from it."""
    info = next((info for info in infos if info.name == spec.name), None)
    if info is None:
        return None
    if not exist_ok:
        raise AlreadyExists(f"region {info.name} exists already")
    has_same_rows = (info.dtype, len(info.shape), info.shape[1:]) == (spec.dtype, len(spec.shape), spec.shape[1:])
    if has_same_rows and info.length >= spec.length:
        return info
    raise AlreadyExists(
        f"region {info.name} exists already, with {_format_layout(info)}, not {_format_layout(spec)}: "
        f"{'grow' if has_same_rows else 'drop'} it, or choose another name"
    )


def create(options: Options, spec: RegionInfo, node: int | None, exist_ok: bool) -> Steps[RegionInfo]:
    """Creates a region or, with `exist_ok`, returns a matching one."""
    config = options.config
    if node is not None and node >= config.nodes and node >= (yield refresh_nodes()):
        raise InvalidArgument(f"there is no node {node}: the grid has {config.total_nodes}")
    fields = {
        "name": names.encode(spec.name),
        "length": spec.length,
        "node_plus_one": 0 if node is None else node + 1,
        "in_place": spec.in_place,
        "address": spec.address,
        "alignment": 0
        if spec.alignment == regions.default_alignment(spec.length) and not spec.in_place
        else spec.alignment,
        "type": spec.dtype or "",
        "shape": spec.shape,
    }
    retries = NO_RETRIES
    while True:
        # looking first needs no right to create
        infos = (yield from regions.list_regions(config, spec.name, regions.any_node(config))) if exist_ok else []
        existing = find_existing(infos, spec, True)
        if existing is not None:
            return existing
        try:
            return (yield from send_create(options, fields))[0]
        except AlreadyExists:
            if not exist_ok or all(
                info.name != spec.name for info in (yield from regions.list_regions(config, spec.name))
            ):
                raise
        retries = yield from retries.pause(regions.DIRECTORY_BUSY)


def create_or_warn(options: Options, spec: RegionInfo, node: int | None, exist_ok: bool) -> Steps[RegionInfo]:
    """Like create(), and warns if an existing region is not where the application wants it."""
    info = yield from create(options, spec, node, exist_ok)
    nodes = [number for number, _, _ in options.config.by_node(info.address, info.length)]
    if node is not None and nodes != [node]:
        options.warn_ignored(info.name, f"node={node}", "on node " + " and ".join(map(str, nodes)))
    if spec.in_place and info.address != spec.address:
        options.warn_ignored(info.name, f"at={spec.address:#x}", f"at {info.address:#x}")
    elif spec.alignment != regions.default_alignment(spec.length) and info.address % spec.alignment:
        options.warn_ignored(info.name, f"alignment={spec.alignment}", f"at {info.address:#x}")
    return info


def grow(options: Options, name: str, length: int) -> Steps[RegionInfo]:
    """Extends a region in place to `length` bytes."""
    info = yield from look_up(options, name)
    if not 0 < length < 1 << 64:
        raise InvalidArgument(f"region {name} has {info.length} bytes and cannot have {length}: give its new length")
    yield from _send(options, wire.GROW_REGION, {"region": region_key(info), "length": length}, length)
    return (yield from regions.look_up(options.config, name))


def drop(options: Options, name: str) -> Steps[None]:
    """Drops a region, or a partitioned dictionary with all its parts."""
    if options.identity is None and not names.is_name(name):
        raise NotFound(f"there is no region {name!r}")
    yield from _drop_parts(options, regions.check_name(name), "region")


def drop_exactly(options: Options, info: RegionInfo) -> Steps[None]:
    """Drops this region, but no later one with its name."""
    yield from _send(options, wire.DROP_REGION, {"region": region_key(info)}, info.length)


def drop_as(options: Options, name: str, kind: str) -> Steps[None]:
    """Drops a dictionary, if it exists, as a "cache", "limiter" or "table". Raises FailedPrecondition if it holds other
    data."""
    with contextlib.suppress(NotFound):
        yield from _drop_parts(options, name, kind)


def _drop_parts(options: Options, name: str, field: str) -> Steps[None]:
    """Sends DropRegion with the key in `field`."""
    try:
        infos = yield from regions.list_regions(options.config, name)
        parts = [info for info in infos if name in (info.name, regions.parent_dictionary(info))]
        if not parts:
            parts = [(yield from look_up(options, name))]
        length = sum(info.length for info in parts)
        for info in [info for info in parts if info.name == name] or parts:  # the others may have lost their part 0
            yield from _send(options, wire.DROP_REGION, {field: region_key(info)}, length)
    finally:
        options.near_caches.invalidate(name)
