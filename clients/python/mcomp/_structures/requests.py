# SPDX-License-Identifier: Apache-2.0
"""Requests to the parts of dictionaries, job queues and logs, other than steps."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Union

from .._base import wire
from .._conn.ops import NO_EPOCHS, Epochs, NodeOp, Question
from .._data.calls import Call, result
from .._data.epochs import are_stale, confirm
from .._data.driver import Steps
from .._data.regions import RegionBase, RegionInfo
from .._data.retries import NO_RETRIES
from ..errors import Aborted, NotFound, OutOfRange
from .layout import PartLocation

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from ..config import Config

REQUESTS = wire.Request.DESCRIPTOR.fields_by_number
REQUEST_NAMES = {number: one.name for number, one in REQUESTS.items()}  # operation names for hooks
REGION_GONE_ERRORS = (NotFound, OutOfRange)  # the region was dropped or moved, or a restore removed or shortened it
Message = Union[bytes, "dict[str, Any]"]  # a serialized message, or its fields
Parser = Callable[[wire.Buffer], Any] | None  # see Question.parser


class PartOp(NodeOp):
    """A read-only request to a data structure."""

    def __init__(self, engine: Engine, timeout: float, question: Question) -> None:
        super().__init__(engine, timeout, question.node, question.kind, {}, lambda _: True)
        self.question = question

    def encode(self, piece: Any, timeout_ms: int) -> list[wire.Buffer]:
        return self.question.encode(piece.id, timeout_ms)

    def take(self, piece: Any, answer: wire.Answer) -> bool:
        self.value = answer.parse_result(self.question.parser) if answer.kind == piece.kind else None
        return self.value is not None


def node_request(node: int, kind: int, body: bytes, epoch: int = 0, parser: Parser = None) -> Call[Any]:
    """Returns the call that sends a serialized request to a node."""
    question = Question(node, kind, body, epoch, parser)
    call: Call[Any] = Call((), lambda engine, timeout: PartOp(engine, timeout, question).begin(), result)
    call.question, call.operation = question, REQUEST_NAMES[kind]
    return call


def part_request(
    config: Config, part: PartLocation, kind: int, message: Message, epochs: Epochs = NO_EPOCHS, parser: Parser = None
) -> Call[Any]:
    """Returns the call that sends a request to a part. `message` omits the Part field."""
    rest = (
        message
        if isinstance(message, bytes)
        else wire.MESSAGES[REQUESTS[kind].message_type.full_name](**message).SerializeToString()
    )
    node = part.address // config.segment_size
    return node_request(node, kind, part.field + rest, epochs.get(node, 0), parser)


def send_open(grid: Any, info: RegionInfo, seen: Epochs, part_id: int, fields: dict[str, Any]) -> Steps[Any]:
    """Sends OpenPart guarded by epochs, so that the node never acts on another region's bytes. `seen` has the nodes'
    epochs from before `info` was read. Raises one of REGION_GONE_ERRORS if the region is no longer there."""
    region = RegionBase(info)
    region.grid, region.epochs = grid, dict(seen)
    retries = NO_RETRIES
    while True:
        epochs = yield from confirm(region, [(info.address, info.length)])
        try:
            return (yield part_request(grid.config, PartLocation(info, part_id), wire.OPEN_PART, fields, epochs))
        except Aborted as error:
            if not are_stale(region, epochs):
                raise
            retries = yield from retries.pause(error)
