# SPDX-License-Identifier: Apache-2.0
"""Stores the long values of put_many(). They go into transactions instead of batches, because programs rely on their
being stored exactly once."""

from __future__ import annotations

from typing import Any

from .._base import wire
from .._conn.connection import MESSAGE_BYTES_MIN
from .._data.calls import result, run_plan
from .._data.regions import Steps
from ..errors import InvalidArgument, NotFound
from .dict_ops import DictOps
from .layout import Layout, PartLocation
from .parts import STEPS_MAX, Refused, StepPlan, StepShare, pack_step
from .values import COMPATIBLE_BYTES_MAX

TRANSACTION_BYTES_MAX = 512 << 10  # it needs space for both the old and the new values


def get_max_message(grid: Any, node: int) -> int:
    """Returns a length of messages that the node is known to accept."""
    hello = grid._options.hellos.get(node)
    return int(min(grid.config.max_message, hello.max_message if hello else MESSAGE_BYTES_MIN))


def pack_put(item: wire.Packed, suffix: bytes) -> wire.Packed:
    """Converts an element of DictPutMany.items to a DictPut, which starts with the same fields."""
    head = item if isinstance(item, bytes) else item.head
    head = head[wire.take_varint(head, 1, len(head))[1] :]
    return head + suffix if isinstance(item, bytes) else wire.Rope(head, item.content, item.tail + suffix)


class _PutsShare(StepShare):
    """Several puts on one part."""

    def __init__(self, node: int, part: PartLocation, items: list[wire.Rope], suffix: bytes) -> None:
        super().__init__(node, b"")
        self.buffers: list[wire.Buffer] = []
        prefix, tail, varint = part.field, b"", wire.varint
        for item in items:  # Step.dict_put has the same tag as DictPutMany.items
            head, content = item.head, item.content
            if suffix:
                length, at = wire.take_varint(head, 1, len(head))
                head = b"\x12%b%b" % (varint(length + len(suffix)), head[at:])
            length = len(prefix) + len(head) + len(content) + len(suffix)
            self.buffers += b"%b\x2a%b%b%b" % (tail, varint(length), prefix, head), content
            self.length += length
            tail = suffix
        if tail:
            self.buffers.append(tail)

    def pack(self) -> list[wire.Buffer]:
        return self.buffers


def _try_transaction(
    entries: DictOps, layout: Layout, part: PartLocation, items: list[wire.Rope], suffix: bytes
) -> Steps[bool]:
    """Stores all items. Returns False, having stored none, if the part is full or has moved."""
    plan = StepPlan(entries.grid.config, part.address, part.length, b"")
    plan.shares[0] = plan.share = _PutsShare(plan.share.node, part, items, suffix)
    try:
        yield run_plan(plan, result).named("dict_put_many")
    except NotFound:
        entries.forget(layout, part)
        return False
    except Refused:
        return False
    return True


def _pop_keys(keys: list[bytes], items: dict[bytes, wire.Rope], max_bytes: int) -> list[bytes]:
    """Removes and returns as many of the last keys as fit into a transaction, at least one."""
    popped: list[bytes] = []
    while keys and len(popped) < STEPS_MAX:
        item = items[keys[-1]]
        max_bytes -= len(item.head) + len(item.content)
        if max_bytes < 0 and popped:
            break
        popped.append(keys.pop())
    return popped


def name_key(key: bytes, error: InvalidArgument) -> InvalidArgument:
    """Returns an error that says which item of a batch is invalid."""
    return InvalidArgument(f"key {key.decode(errors='backslashreplace')!r}: {error}")


def put_long_items(entries: DictOps, items: dict[bytes, wire.Rope], suffix: bytes) -> Steps[None]:
    """Stores the items, after checking their sizes. `suffix` has the other fields of each DictPut."""
    config = entries.grid.config
    longest = max(items, key=lambda key: len(items[key].content))
    put = pack_put(items[longest], suffix)
    try:
        pack_step(config, "dict_put", put)
    except InvalidArgument as error:
        raise name_key(longest, error) from None
    if len(items[longest].content) > COMPATIBLE_BYTES_MAX:  # first, so that nothing is stored if the node refuses it
        yield from entries.step("dict_put", put, key=longest)
        del items[longest]
    pending = list(reversed(items))
    while pending:
        layout = entries.layout or (yield from entries.get_layout())
        stacks: dict[PartLocation, list[bytes]] = {layout.only: pending} if layout.only else {}
        for key in () if layout.only else pending:
            stacks.setdefault(layout.part_for(key), []).append(key)
        for part, stack in stacks.items():
            while stack:
                max_message = get_max_message(entries.grid, part.address // config.segment_size)
                keys = _pop_keys(stack, items, min(max_message // 2, TRANSACTION_BYTES_MAX))
                if not (yield from _try_transaction(entries, layout, part, [items[key] for key in keys], suffix)):
                    for key in keys:  # a step finds the part again, or grows it
                        yield from entries.step("dict_put", pack_put(items[key], suffix), key=key)
                    if layout is not entries.layout:
                        break
        pending = [key for stack in stacks.values() for key in stack]
