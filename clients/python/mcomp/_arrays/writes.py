# SPDX-License-Identifier: Apache-2.0
"""Writes elements with transactions, each on one node. Unlike a plain Write, a transaction can be sent again after a
server's crash, without overwriting what others have written since."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

import numpy as np

from .._base import wire
from .._base.wire import MULTI_RANGES_MAX, WORD_BYTES
from .._conn.ops import Op
from .._data import epochs
from .._data.calls import Call, result, run_plan
from .._data.driver import Steps
from .._txn.plan import TAGS, WRITE, Plan, Share
from .._txn.transact import Run
from ..errors import Error
from .requests import Request, Update, create_assignment, execute, list_spans
from .scatter import RUN_BYTES_MAX, RUNS_MIN, Scatter, give_buffer, take_buffer
from .strided import Array, Buffers, Runs, Strided

if TYPE_CHECKING:
    from .._conn.connection import Connection
    from .._conn.engine import Engine
    from .store import GridStore

WRITE_BYTES = 1 << 20  # of each request of a long write: the client sends one while the node stores another
LOGGED_WRITE_BYTES = 2 << 20  # the same with a journal or a backup, which need more in flight
ASSIGN_BYTES = create_assignment(np.dtype("u1"))


class _Ranges(Request, Plan, Share):  # type: ignore[misc]
    """An Execute that writes some ranges of one node."""

    answer_length = 0

    def __init__(self, node: int, buffers: Buffers) -> None:  # pylint: disable=super-init-not-called
        """The buffers must be in address order."""
        self.node, self.buffers, self.mismatches, self.compares = node, buffers, {}, []
        self.changed = [(address, len(view)) for address, view in buffers]
        self.length = sum([length for _, length in self.changed])
        self.extent = buffers[0][0], sum(self.changed[-1]) - buffers[0][0]

    @property
    def shares(self) -> list[Share]:  # type: ignore[override]
        """The only share."""
        return [self]

    def pack(self) -> list[wire.Buffer]:
        packed: list[wire.Buffer] = []
        for address, view in self.buffers:
            packed += wire.item(TAGS[WRITE], address, len(view), 0), view
        return [b"".join(packed)] if self.length < wire.LONG_BYTES * len(self.buffers) else packed

    def encode(self, conn: Connection, number: int, timeout_ms: int, name: bytes) -> list[wire.Buffer]:
        address, view = self.buffers[0]
        offset = conn.share_data(number, view) if len(self.buffers) == 1 else None
        if offset is None:
            return super().encode(conn, number, timeout_ms, name)
        epoch = self.epochs.get(self.node, 0)
        return [wire.shared_write_request(number, timeout_ms, address, offset, len(view), epoch, name)]

    def start(self, engine: Engine, timeout: float) -> Op:
        return Run(engine, timeout, self).begin()


class _Rows(Update):
    """An Update that assigns some runs of a Scatter."""

    buffer: Array | None = None

    def __init__(self, scatter: Scatter, node: int, key: slice) -> None:
        self.scatter, self.key, self.addresses = scatter, key, scatter.addresses[key]
        start, length = int(self.addresses[0]), scatter.runs.length
        extent = start, int(self.addresses[-1]) + length - start
        super().__init__(ASSIGN_BYTES, node, extent, len(self.addresses) * (length + WORD_BYTES))

    @property
    def changed(self) -> list[tuple[int, int]]:  # type: ignore[override]
        """The runs."""
        return [(address, self.scatter.runs.length) for address in self.addresses.tolist()]

    def get_rows(self) -> tuple[int, bytes, Array]:
        scatter, size = self.scatter, len(self.addresses) * self.scatter.runs.length
        self.buffer = take_buffer(size)
        scatter.rows.take(scatter.order[self.key], 0, self.buffer[:size].view(scatter.rows.dtype), "clip")
        return scatter.runs.length, self.addresses.astype("<i8", copy=False).tobytes(), self.buffer[:size]

    def take_data(self, answer: bytes) -> bool:
        if self.buffer is not None:  # the request is committed, so the node ignores the operands of any repetition
            give_buffer(self.buffer)
            self.buffer = None
        return super().take_data(answer)


def _divide_ranges(store: GridStore, buffers: Buffers) -> list[Request]:
    """Returns as few requests for each node as the limits allow. A buffer is only cut if it exceeds them."""
    limit, batches, sizes = store.request_bytes, dict[int, list[list[tuple[int, memoryview]]]](), dict[int, int]()
    for address, view in sorted(buffers, key=lambda buffer: buffer[0]):
        for node, start, length in store.grid.config.by_node(address, len(view)):
            for at in range(start, start + length, limit):
                piece = view[at - address : min(at + limit, start + length) - address]
                own = batches.setdefault(node, [])
                if not own or len(own[-1]) == MULTI_RANGES_MAX or sizes[node] + len(piece) > limit:
                    own.append([])
                    sizes[node] = 0
                own[-1].append((at, piece))
                sizes[node] += len(piece)
    return [_Ranges(node, batch) for node, own in batches.items() for batch in own]


def _commit(store: GridStore, request: _Ranges, operation: str) -> Steps[Any]:
    """Sends one request without a pipeline, which takes half the time."""

    def build_call() -> Call[Any]:
        return run_plan(request, result).named(operation)

    if store.region is None:
        return (yield build_call())
    return (yield from epochs.execute(store.region, request.changed, build_call))


async def _send(store: GridStore, requests: list[Request], operation: str) -> None:
    if len(requests) == 1 and isinstance(requests[0], _Ranges):
        await store.run(_commit(store, requests[0], operation))
        return
    try:
        await execute(store, requests, operation)
    except Error as error:
        error.spans = list_spans(requests)
        raise


async def write_range(store: GridStore, layout: Strided, address: int, view: memoryview) -> None:
    """Writes contiguous elements. If they exceed a request, each has whole rows, and its own timeout."""
    size = store.grid.config.segment_size
    node, offset = divmod(address, size)
    if len(view) <= store.request_bytes and offset + len(view) <= size:
        await store.run(_commit(store, _Ranges(node, [(address, view)]), "write"))
        return
    limit = step = store.request_bytes
    if len(view) > limit:
        shape = layout.in_address_order().shape
        sizes = (math.prod(shape[axis:]) * layout.itemsize for axis in range(1, len(shape) + 1))
        row = next((size for size in sizes if size <= limit), limit)
        step = max(1, min(limit, LOGGED_WRITE_BYTES if store.logs_changes else WRITE_BYTES) // row) * row
    requests: list[Request] = [
        _Ranges(node, [(start, view[start - address : start - address + length])])
        for first in range(0, len(view), step)
        for node, start, length in store.grid.config.by_node(address + first, min(step, len(view) - first))
    ]
    await _send(store, requests, "write")


async def write_runs(store: GridStore, layout: Strided, runs: Runs) -> None:
    """Writes one batch of the layout's runs."""
    sent_bytes = runs.length + WORD_BYTES
    is_packed = len(runs) >= RUNS_MIN and runs.length <= RUN_BYTES_MAX and sent_bytes <= store.request_bytes
    if not is_packed or store.takes_end:
        await _send(store, _divide_ranges(store, runs), "multi")
        return
    scatter = Scatter(store.grid.config, runs, is_slice=layout.offsets is None)
    step = min(scatter.step, store.request_bytes // sent_bytes)
    requests = _divide_ranges(store, [runs[number] for number in scatter.spanning])
    for node, positions in scatter.groups:
        requests += (_Rows(scatter, node, slice(at, min(at + step, positions.stop))) for at in positions[::step])
    await _send(store, requests, "multi")
