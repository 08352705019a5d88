# SPDX-License-Identifier: Apache-2.0
"""Learning the configuration of a grid from its nodes: one tells all but the addresses of the others, and those come with the refusals of reads that belong to
them."""
from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._base import wire
from .._base.url import Files, Url
from .._conn.ops import Piece, PlainOp, Why
from .._data.calls import Call, result
from ..config import MESSAGE_BYTES_MAX, Config, Endpoint, parse_endpoint
from ..errors import InvalidArgument, Outcome, Status, Unauthenticated

if TYPE_CHECKING:
    from .._conn.engine import Engine


class Unknown(Config):
    """A grid of which only addresses are known, of one node or more. Connections claim nothing, and believe what they are told."""

    def __init__(self, addresses: Sequence[str], files: Files, grid: str = "") -> None:  # pylint: disable=super-init-not-called
        ca, cert, key = files
        if not addresses:
            raise InvalidArgument("connect() needs the address of a node, as HOST:PORT")
        self.grid, self.segment_size, self.max_message = grid if any(files) else "", 0, MESSAGE_BYTES_MAX
        self.addresses = tuple(map(parse_endpoint, addresses))
        self.snapshot_addresses, self.second_addresses = (), (None,) * len(addresses)
        self.ca = os.path.abspath(ca) if ca else None
        if any(files) and not grid:
            from .._conn.tls import grid_of  # takes time to load
            cert = cert or os.environ.get("MCOMP_CERT")
            if not cert:
                raise Unauthenticated("which certificate is yours? Give its files as cert and key, or name them in MCOMP_CERT and MCOMP_KEY")
            self.grid = grid_of(cert)


class _Discovery(PlainOp):
    """Ask all nodes that are known for their state. The first that answers is asked where the others are."""

    nodes = 0

    def __init__(self, engine: Engine, timeout: float) -> None:
        super().__init__(engine, timeout)
        self.found: dict[int, Endpoint] = {}
        self.seconds: dict[int, Endpoint] = {}
        for number in range(len(engine.config.addresses)):
            self.add_piece(number, wire.STATUS)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        if piece.kind == wire.READ:
            return [wire.read_request(piece.id, timeout_ms, piece.address, piece.length)]
        request = wire.Request(id=piece.id, timeout_ms=timeout_ms)
        request.status.SetInParent()
        return [wire.frame(request)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if answer.kind != piece.kind or piece.kind != wire.STATUS:
            return False
        told, given, number = answer.full.node_status, self.engine.config.addresses, piece.conn.node
        if not told.node < told.nodes or not told.segment_size:
            return False
        for other in list(self.pieces):
            if other is not piece:
                self.withdraw(other)
        if len(given) == told.nodes and told.node != number:
            self.why = Why(Status.INVALID_ARGUMENT, f"it is node {told.node}: give the addresses of all nodes in their order, or that of one node", number)
            return True
        self.nodes, self.value = told.nodes, (told.grid, told.segment_size)
        self.found = dict(enumerate(given)) if len(given) == told.nodes else {}
        hello, is_pair = piece.conn.told, bool(piece.conn.told.second_address)
        if is_pair and not self.note_place(told.node, hello):
            return False
        self.found.setdefault(told.node, given[number])
        for node in range(told.nodes):
            if node not in self.found or (is_pair and node != told.node):
                self.add_piece(number, wire.READ, node * told.segment_size, 1).index = node
        return True

    def note_place(self, node: int, told: Any) -> bool:
        """Where a node is, says a grid that may know it by another address than we do; then we do not know where its second server is. False: that makes no
        sense."""
        try:
            address, second = parse_endpoint(told.address), parse_endpoint(told.second_address) if told.second_address else None
            if self.found.setdefault(node, address) in (address, second):
                self.found[node] = address
                if second is not None:
                    self.seconds[node] = second
        except ValueError:
            return False
        return True

    def take_refusal(self, piece: Piece, answer: wire.Answer) -> bool:
        if piece.kind != wire.READ or answer.status != Status.WRONG_NODE:
            return False
        if not self.note_place(piece.index, answer.full.wrong_node):
            return False
        self.piece_done(piece)
        return True

    def finish(self) -> None:
        if self.nodes and len(self.found) == self.nodes:
            self.why = None  # of those in whose place another has answered
            config = self.engine.config
            longest = min(conn.max_message for conn in self.engine.connections.values() if conn.max_message)
            nodes = range(self.nodes)
            self.value = *self.value, [self.found[node] for node in nodes], longest, config.ca, (), [self.seconds.get(node) for node in nodes]
        super().finish()

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass


def discover() -> Call[Config]:
    """To be run on a grid that is Unknown."""
    return Call((), lambda engine, timeout: _Discovery(engine, timeout).begin(), lambda op: Config(*result(op))).named("connect")


def learn(url: Url, files: Files, options: dict[str, Any]) -> Config:
    """Ask the nodes at its addresses. Blocks. options: those of a grid that is made to ask."""
    from .grid import Grid
    ca, cert, key = files = (files[0] or os.environ.get("MCOMP_CA"), *files[1:])
    with Grid(Unknown(url.addresses, files, url.grid), ca=ca, cert=cert, key=key, **options) as asking:
        config = asking._run(discover(), None)
    url.check_name(config.grid)
    return config
