# SPDX-License-Identifier: Apache-2.0
"""No region that was opened uses bytes that belong to another one by now. docs/regions.md, "Epochs", has the rules, and why they are enough."""
from __future__ import annotations

import dataclasses
import functools
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Callable, TypeVar

from .._base.wire import WORD_BYTES
from .._conn.ops import Epochs
from .._txn.plan import WAIT_MAX_S
from ..errors import Aborted, CompareFailed, Error, NotFound, Status, TimedOut, make_error
from . import calls
from .calls import Call, Items, Swap, move, multi, read, read_and_write, status
from .regions import ENTRY_BYTES, HEADER, IN_USE, PAGE_BYTES, Directory, Steps, load

if TYPE_CHECKING:
    from ..config import Config
    from .regions import Named

T = TypeVar("T")
Places = Sequence[tuple[int, memoryview]]  # address, and the bytes that are written or read there
Ranges = Sequence[tuple[int, int]]  # address and length
MARGIN_S = 0.4  # so long before the caller's time is over a node says that the bytes are still others, at most


def _current(region: Named, places: Ranges) -> Epochs | None:
    """The epochs of the nodes that have these ranges. None: something has happened since the region was confirmed there."""
    options, epochs = region.grid._options, {}
    size = options.config.segment_size
    for address, length in places:
        end = address + length
        while address < end:
            node = address // size
            epoch = epochs[node] = region.epochs.get(node, -1)
            if epoch != options.region_epochs.get(node):
                return None
            address = (node + 1) * size
        info = region.info  # after the epochs: another thread notes a shorter length before it notes those
        if end > info.address + info.length:
            return None
    return epochs


def are_old(region: Named, epochs: Epochs) -> bool:
    """A node has told of another epoch than these."""
    return not epochs.items() <= region.grid._options.region_epochs.items()


def confirm(region: Named, places: Ranges) -> Steps[Epochs]:
    """Know the epochs of the nodes that have these ranges, and then see that the region is still there, unless that is so already. Returns the epochs.
    Raises NotFound; OutOfRange, if an older snapshot was restored, in which it is shorter."""
    epochs = _current(region, places)
    if epochs is None:
        epochs = yield from _look(region, {node for place in places for node, _, _ in region.grid.config.by_node(*place)})
        for address, length in places:
            region.address(address - region.info.address, length)
    return epochs


def _look(region: Named, nodes: set[int]) -> Steps[Epochs]:
    config, known, info = region.grid.config, region.grid._options.region_epochs, region.info
    for node in nodes:
        if node not in known:
            yield status(config, node)  # the connection tells it
    fresh = {node: known[node] for node in nodes}
    top = config.size - PAGE_BYTES
    header, data = yield read_and_write(config, [(top, HEADER.size), (top - (info.place + 1) * ENTRY_BYTES, ENTRY_BYTES)], ())
    entry = None
    try:
        directory = Directory(config.size, config.segment_size, header)
        entry = directory.decode_entry(info.place, data) if info.place < directory.used else None
    except Error:
        pass  # below, all of it is looked at
    if entry is None or entry.state != IN_USE or not entry.info.is_same(info):
        try:
            names = [one.name for one in (yield from load(config)).regions()]
        except NotFound:
            names = []
        raise NotFound(f"region {info.name} was dropped, or an older snapshot was restored" +
                       ("; there is another region of that name: open it" if info.name in names else ""))
    if entry.info.length < info.length:
        region.info = dataclasses.replace(info, length=entry.info.length, shape=entry.info.shape)
    region.epochs.update(fresh)
    return fresh


def fetch(region: Named, address: int, length: int) -> Steps[bytes]:
    """Read from a region. Raises NotFound if it is gone."""
    places = [(address, length)]
    while True:
        epochs = _current(region, places) or (yield from confirm(region, places))
        try:
            found: bytes = yield read(region.grid.config, address, length, epochs)
            return found
        except Aborted:
            pass  # a node has another epoch by now


def transfer(region: Named, places: Places, write: bool) -> Steps[None]:
    """Read or write some ranges of a region. Raises NotFound if it is gone."""
    while places:
        ranges = [(address, len(view)) for address, view in places]
        epochs = _current(region, ranges) or (yield from confirm(region, ranges))
        try:
            yield _begin(region.grid.config, places, write, epochs)
            return
        except Aborted as error:
            if error.unknown:  # a write whose connection was lost besides
                raise make_error(Status.UNAVAILABLE, str(error), node=error.node, spans=error.spans) from None
            if write:
                places = _left(places, error.not_done)


def _begin(config: Config, places: Places, write: bool, epochs: Epochs) -> Call[None]:
    if len(places) == 1:
        return move(config, *places[0], write, epochs)
    return multi(config, () if write else places, places if write else (), epochs)


def _left(places: Places, ranges: Ranges) -> Places:
    """The parts that lie in some ranges."""
    left = []
    for address, view in places:
        for begin, length in ranges:
            first, end = max(address, begin), min(address + len(view), begin + length)
            if first < end:
                left.append((first, view[first - address:end - address]))
    return left


def execute(region: Named, places: Ranges, make: Callable[[], Call[T]]) -> Steps[T]:
    """Do a transaction, of which these ranges lie in the region. Raises NotFound if that is gone."""
    while True:
        epochs = _current(region, places) or (yield from confirm(region, places))
        call = make()
        assert call.plan is not None
        call.plan.epochs = epochs
        try:
            found: T = yield call
            return found
        except CompareFailed:
            raise
        except Aborted as error:
            if error.unknown or not are_old(region, epochs):
                raise  # others were in the way


def fetch_add(region: Named, offset: int, delta: int) -> Steps[int]:
    """Add to a word of the region."""
    address = region.address(offset, WORD_BYTES)
    return execute(region, [(address, WORD_BYTES)], lambda: calls.fetch_add(region.grid.config, address, delta))


def compare_and_swap(region: Named, offset: int, expected: int, desired: int) -> Steps[Swap]:
    """Replace a word of the region."""
    address = region.address(offset, WORD_BYTES)
    return execute(region, [(address, WORD_BYTES)], lambda: calls.compare_and_swap(region.grid.config, address, expected, desired))


def wait(region: Named, offset: int, expected: Any, timeout: float | None) -> Steps[None]:
    """Until the bytes are the expected ones, or the time is over."""
    end = time.monotonic() + region.grid._options.seconds(timeout)
    items = Items(region.grid.config, region).compare(offset, expected)
    while True:
        left = max(0.0, end - time.monotonic())
        seconds = left - min(left / 2, MARGIN_S) if left < float("inf") else left
        try:
            yield from execute(region, items._places, functools.partial(items._commit, 0, seconds))
            return
        except Aborted as error:
            if seconds <= WAIT_MAX_S:
                raise TimedOut(f"the bytes from byte {offset} of region {region.info.name} on are not the expected ones yet: {error}") from None
