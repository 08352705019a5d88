# SPDX-License-Identifier: Apache-2.0
"""Region epochs keep an open region from accessing bytes that now belong to another region. See "Epochs" in
docs/internals/regions.md for the rules and why they suffice."""

from __future__ import annotations

import bisect
import contextlib
import copy
import dataclasses
import functools
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from .._base.units import Duration
from .._base.wire import WORD_BYTES
from .._conn.ops import Epochs
from .._structures.single_flight import run_shared
from .._txn.plan import WAIT_MAX_S
from ..errors import Aborted, CompareFailed, Error, NotFound, Outcome, Span, Status, TimedOut, make_error
from . import calls
from .calls import Call, Items, Swap, move, multi, read, status
from .region_requests import check_visible
from .driver import Steps
from .regions import RegionInfo, look_up, search
from .retries import NO_RETRIES

if TYPE_CHECKING:
    from ..config import Config
    from .regions import RegionBase

T = TypeVar("T")
Buffers = Sequence[tuple[int, memoryview]]  # (address, buffer) pairs to read into or write from
Ranges = Sequence[tuple[int, int]]  # (address, length) pairs
MARGIN_S = 0.4  # a node's wait ends up to this long before the caller's timeout, so that its response arrives in time


def get_cached_epochs(region: RegionBase, extents: Ranges) -> Epochs | None:
    """Returns the epochs of the nodes that store these ranges, or None if the region must be validated again."""
    options, epochs = region.grid._options, {}
    size = options.config.segment_size
    for address, length in extents:
        end = address + length
        while address < end:
            node = address // size
            epoch = epochs[node] = region.epochs.get(node, -1)
            if epoch != options.region_epochs.get(node):
                return None
            address = (node + 1) * size
        # read the length after the epochs, because validation stores a reduced length before it stores them
        info = region.info
        if end > info.address + info.length:
            return None
    return epochs


def are_stale(region: RegionBase, epochs: Epochs) -> bool:
    """Returns true if a node has since reported a different epoch."""
    return not epochs.items() <= region.grid._options.region_epochs.items()


def renew(region: RegionBase, extents: Ranges, epochs: dict[int, int]) -> None:
    """Updates the epochs of a call that has waited, if the region has been validated again meanwhile. Otherwise the
    node would refuse each queued call once after a restart."""
    if are_stale(region, epochs):
        epochs.update(get_cached_epochs(region, extents) or ())


def confirm(region: RegionBase, extents: Ranges) -> Steps[Epochs]:
    """Checks that the region still exists, unless its epochs on the nodes of these ranges are current, and returns
    those epochs. Raises NotFound, or OutOfRange if a restored snapshot made the region shorter."""
    epochs = get_cached_epochs(region, extents)
    if epochs is None:
        nodes = {node for extent in extents for node, _, _ in region.grid.config.by_node(*extent)}
        shared = yield from run_shared(("confirm", id(region), *sorted(nodes)), _reload_entry(region, nodes))
        epochs = dict(shared)  # renew() may change it
        for address, length in extents:
            region.address(address - region.info.address, length)
    return epochs


def _find_entry(config: Config, info: RegionInfo, nodes: set[int]) -> Steps[RegionInfo | None]:
    """Returns the region that now has this one's name. While the directory's node is down, each of the nodes can vouch
    for its own memory. Only the directory can say that the region is gone or shorter."""
    with contextlib.suppress(NotFound):
        for node in nodes:
            directory = yield from search(config, info.name, [node])
            found = directory.find(info.name).info
            if not directory.is_cached:
                return found
            if not found.is_same(info) or found.length < info.length:
                return (yield from look_up(config, info.name))
        return info
    return None


def _reload_entry(region: RegionBase, nodes: set[int]) -> Steps[Epochs]:
    config, known, info = region.grid.config, region.grid._options.region_epochs, region.info
    for node in nodes:
        if node not in known:
            yield status(config, node)  # the handshake reports the node's epoch
    current = {node: known[node] for node in nodes}
    found = yield from _find_entry(config, info, nodes)
    if found is None or not found.is_same(info):
        if found is None:
            # the directory also hides a region once the user's pattern is removed
            yield from check_visible(region.grid._options, info.name)
        raise NotFound(
            f"region {info.name} was dropped, or an older snapshot was restored"
            + ("; there is another region of that name: open it" if found else "")
        )
    if found.length < info.length:
        region.info = dataclasses.replace(info, length=found.length, shape=found.shape)
    region.epochs.update(current)
    return current


def fetch(region: RegionBase, address: int, length: int) -> Steps[bytes]:
    """Reads from a region. Raises NotFound if it no longer exists."""
    extents = [(address, length)]
    retries = NO_RETRIES
    while True:
        epochs = get_cached_epochs(region, extents) or (yield from confirm(region, extents))
        try:
            call = read(region.grid.config, address, length, epochs)
            call.epoch_source = region, extents, epochs
            value: bytes = yield call
            return value
        except Aborted as error:  # a node's epoch has changed: validate again
            retries = yield from retries.pause(error)


class PreparedTransfer(Protocol):
    """A faster way to transfer a particular list of buffers."""

    extents: list[tuple[int, int]]  # ranges that cover the buffers

    def call(self, epochs: Epochs) -> Call[None]:
        """Returns the call that transfers all buffers."""


def transfer(
    region: RegionBase, extents: Buffers, write: bool, prepared: PreparedTransfer | None = None
) -> Steps[None]:
    """Reads or writes ranges of a region. Raises NotFound if it no longer exists."""
    retries, remaining, is_repeated = NO_RETRIES, extents, False
    try:
        while remaining:
            ranges = prepared.extents if prepared else [(address, len(view)) for address, view in remaining]
            epochs = get_cached_epochs(region, ranges) or (yield from confirm(region, ranges))
            try:
                call = (
                    prepared.call(epochs) if prepared else transfer_call(region.grid.config, remaining, write, epochs)
                )
                call.epoch_source = region, ranges, epochs
                yield call
                return
            except Aborted as error:
                # A write that also lost its connection may have happened. A failover causes both.
                if error.unknown and not region.grid._options.retry_writes:
                    raise make_error(Status.UNAVAILABLE, str(error), node=error.node, spans=error.spans) from None
                if write:
                    is_repeated |= bool(error.unknown)
                    remaining, prepared = clip_buffers(remaining, error.not_done + error.unknown), None
                retries = yield from retries.pause(error)
    except Error as error:
        if not is_repeated:
            raise
        failure = copy.copy(error)  # concurrent calls share the error of a validation
        failure.spans = tuple(Span(address, len(view), Outcome.UNKNOWN) for address, view in extents)
        raise failure from None


def transfer_call(config: Config, extents: Buffers, write: bool, epochs: Epochs) -> Call[None]:
    """Returns the call that reads or writes the buffers."""
    if len(extents) == 1:
        return move(config, *extents[0], write, epochs)
    return multi(config, () if write else extents, extents if write else (), epochs)


def clip_buffers(extents: Buffers, ranges: Ranges) -> Buffers:
    """Returns the parts of the buffers that overlap the ranges, which must be disjoint."""
    remaining, ranges = [], sorted(ranges)
    starts = [start for start, _ in ranges]
    for address, view in extents:
        low, high = bisect.bisect(starts, address), bisect.bisect(starts, address + len(view))
        for begin, length in ranges[max(0, low - 1) : high]:
            first, end = max(address, begin), min(address + len(view), begin + length)
            if first < end:
                remaining.append((first, view[first - address : end - address]))
    return remaining


def execute(region: RegionBase, extents: Ranges, build_call: Callable[[], Call[T]]) -> Steps[T]:
    """Runs the transaction from build_call(), whose `extents` are in the region. Raises NotFound if the region no
    longer exists."""
    retries = NO_RETRIES
    while True:
        epochs = get_cached_epochs(region, extents) or (yield from confirm(region, extents))
        call = build_call()
        assert call.plan is not None
        call.plan.epochs, call.epoch_source = epochs, (region, extents, epochs)
        try:
            value: T = yield call
            return value
        except CompareFailed:
            raise
        except Aborted as error:
            if error.unknown or not are_stale(region, epochs):
                raise  # aborted by a conflict, not by an epoch change
            retries = yield from retries.pause(error)


def fetch_add(region: RegionBase, offset: int, delta: int) -> Steps[int]:
    """Adds to a 64-bit word in the region."""
    address = region.address(offset, WORD_BYTES)
    return execute(region, [(address, WORD_BYTES)], lambda: calls.fetch_add(region.grid.config, address, delta))


def compare_and_swap(region: RegionBase, offset: int, expected: int, desired: int) -> Steps[Swap]:
    """Compares and swaps a 64-bit word in the region."""
    address = region.address(offset, WORD_BYTES)
    return execute(
        region, [(address, WORD_BYTES)], lambda: calls.compare_and_swap(region.grid.config, address, expected, desired)
    )


def wait(region: RegionBase, offset: int, expected: Any, timeout: Duration | None) -> Steps[None]:
    """Waits until the bytes at the offset equal `expected`. Raises TimedOut."""
    end = time.monotonic() + region.grid._options.resolve_timeout(timeout)
    items = Items(region.grid.config, region).compare(offset, expected)
    while True:
        remaining = max(0.0, end - time.monotonic())
        seconds = remaining - min(remaining / 2, MARGIN_S) if remaining < float("inf") else remaining
        try:
            yield from execute(region, items._places, functools.partial(items._commit, 0, seconds))
            return
        except Aborted as error:
            if seconds <= WAIT_MAX_S:
                raise TimedOut(
                    f"the bytes from byte {offset} of region {region.info.name} on are not the expected ones yet: {error}"
                ) from None
