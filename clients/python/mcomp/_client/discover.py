# SPDX-License-Identifier: Apache-2.0
"""Discovers a grid's configuration from its nodes. One node's status has everything except the other nodes' addresses.
Those come from the WRONG_NODE errors that it returns for reads of their segments."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._base import wire
from .._base.url import Files, Url
from .._conn.identify import Identifier
from .._conn.ops import Op, Piece, PlainOp, Why
from .._data.calls import Call, result
from ..config import MESSAGE_BYTES_MAX, NODES_MAX, Config, Endpoint, NodeConfig, parse_endpoint
from ..errors import InvalidArgument, Outcome, Status, Unauthenticated

if TYPE_CHECKING:
    from .._conn.engine import Engine


class SeedConfig(Config):
    """A placeholder configuration that has only the addresses of one or more nodes. Its connections accept any node
    number and grid size."""

    def __init__(self, addresses: Sequence[str], files: Files, grid: str = "") -> None:  # pylint: disable=super-init-not-called
        ca, cert, key = files
        if not addresses:
            raise InvalidArgument("connect() needs the address of a node, as HOST:PORT")
        self.grid, self.segment_size, self.max_message = grid if any(files) else "", 0, MESSAGE_BYTES_MAX
        self.addresses = tuple(map(parse_endpoint, addresses))
        self.snapshot_addresses, self.second_addresses = (), (None,) * len(addresses)
        self._listed, self._joined = dict(enumerate(map(NodeConfig, self.addresses))), set()
        self.ca = os.path.abspath(ca) if ca else None
        if any(files) and not grid:
            from .._conn.tls import read_grid_name  # imported lazily, since it is slow to load

            cert = cert or os.environ.get("MCOMP_CERT")
            if not cert:
                raise Unauthenticated(
                    "which certificate is yours? Give its files as cert and key, or name them in MCOMP_CERT and MCOMP_KEY"
                )
            self.grid = read_grid_name(cert)


def _parse_addresses(initial: Sequence[str], status: Any, field: str) -> dict[int, Endpoint]:
    """Returns the initial nodes' addresses and this field of the added nodes, by node. Raises ValueError."""
    added = enumerate((getattr(node, field) for node in status.added_nodes), status.nodes)
    return {node: parse_endpoint(text) for node, text in (*enumerate(initial), *added) if text}


class _Discovery(PlainOp):
    """Requests the status of all known nodes, then gets the other nodes' addresses from the first that responds."""

    nodes = 0  # node count, including added nodes
    initial_nodes = 0
    max_message = 0
    unverified: Endpoint | None = None  # the address that responded, if it may be a shared name as well as a tunnel
    alias: Endpoint | None = None  # the given address that responded, if the node reports another one
    lists_all = False  # an address was given for each node

    def __init__(self, engine: Engine, timeout: float) -> None:
        super().__init__(engine, timeout)
        self.step_timeout = min(engine.connect_timeout, timeout / 2)
        self.addresses_by_node: dict[int, Endpoint] = {}
        self.second_by_node: dict[int, Endpoint] = {}
        self.snapd_by_node: dict[int, Endpoint] = {}
        self.second_snapd_by_node: dict[int, Endpoint] = {}
        # the given addresses to use if the reported ones are for another network: by node, then the second processes
        self.tunnel: dict[int, Endpoint] = {}
        for number in range(len(engine.config.addresses)):
            self.add_piece(number, wire.STATUS)

    def encode(self, piece: Piece, timeout_ms: int) -> list[wire.Buffer]:
        if piece.kind == wire.READ:
            return [wire.read_request(piece.id, timeout_ms, piece.address, piece.length)]
        request = wire.Request(id=piece.id, timeout_ms=timeout_ms)
        request.status.snapshot_addresses = request.status.added_nodes = True
        return [wire.frame(request)]

    def take(self, piece: Piece, answer: wire.Answer) -> bool:
        if answer.kind != piece.kind or piece.kind != wire.STATUS:
            return False
        status, given, number = answer.full.node_status, self.engine.config.addresses, piece.conn.node
        count = max(status.nodes, status.node_count)
        if status.joining:
            self.why = self.why or Why(
                Status.UNAVAILABLE, f"it is node {status.node}, which has not joined the grid yet", number
            )
            return True
        if not status.node < count <= NODES_MAX or not status.nodes or not status.segment_size:
            return False
        try:
            self.snapd_by_node = _parse_addresses(status.snapshot_addresses, status, "snapshot_address")
            self.second_snapd_by_node = _parse_addresses(
                status.second_snapshot_addresses, status, "second_snapshot_address"
            )
        except ValueError:
            return False
        for other in list(self.pieces):
            if other is not piece:
                self.withdraw(other)
        self.nodes, self.initial_nodes, self.value = count, status.nodes, (status.grid, status.segment_size)
        hello, reached = piece.conn.told, piece.conn.place.endpoint
        is_pair = bool(hello.second_address)
        if hello.address and not self.record_address(status.node, hello):
            return False
        self.lists_all = lists_all = len(given) in (count, 2 * count if is_pair else count)
        is_in_order = status.node == number and (lists_all or len(given) == status.nodes)
        is_reported = (given[number] if hello.addresses_hash else reached) in (
            self.addresses_by_node.setdefault(status.node, reached),
            self.second_by_node.get(status.node),
        )
        self.alias = given[number] if hello.addresses_hash and not is_reported else None
        if is_in_order and not is_pair:
            self.addresses_by_node.update(enumerate(given))
            self.unverified = None if lists_all else self.alias
        elif not (is_reported and hello.address) and (hello.addresses_hash or is_in_order or not is_pair):
            self.tunnel = dict(enumerate(given)) if lists_all or is_in_order else {status.node: reached}
            self.unverified = self.alias
        for node in range(count):
            if node not in self.addresses_by_node:
                self.add_piece(number, wire.READ, node * status.segment_size, 1).index = node
        return True

    def record_address(self, node: int, response: Any) -> bool:
        """Records a node's addresses from a response. Returns false if one is malformed."""
        try:
            self.addresses_by_node[node] = parse_endpoint(response.address)
            if response.second_address:
                self.second_by_node[node] = parse_endpoint(response.second_address)
        except ValueError:
            return False
        return True

    def take_refusal(self, piece: Piece, answer: wire.Answer) -> bool:
        if piece.kind != wire.READ or answer.status != Status.WRONG_NODE:
            return False
        if not self.record_address(piece.index, answer.full.wrong_node):
            return False
        self.piece_done(piece)
        return True

    def finish(self) -> None:
        if self.nodes and len(self.addresses_by_node) == self.nodes:
            self.why = None  # ignore errors from other nodes, since one has responded
            self.max_message = min(conn.max_message for conn in self.engine.connections.values() if conn.max_message)
        super().finish()

    def note(self, piece: Piece, outcome: Outcome) -> None:
        pass

    def _is_direct(self) -> bool:
        """Returns true if the reported addresses are valid in this network, although another one was given."""
        if self.unverified is None:
            return False
        identifier = Identifier(self.engine.config, self.engine.identity, self.step_timeout)
        return identifier.check_reports(self.unverified, not self.lists_all)

    def build_config(self) -> Config:
        """Returns the discovered configuration. Blocks if `unverified` is set."""
        is_direct = self._is_direct()
        for index, address in () if is_direct else self.tunnel.items():
            self.second_by_node.pop(index, None)
            (self.addresses_by_node if index < self.nodes else self.second_by_node)[index % self.nodes] = address
        others = self.snapd_by_node, self.second_by_node, self.second_snapd_by_node
        rows = [
            NodeConfig(self.addresses_by_node[node], *(other.get(node) for other in others))
            for node in range(self.nodes)
        ]
        homes, snapds, seconds, second_snapds = zip(*rows[: self.initial_nodes])
        (name, size), seeds = self.value, self.engine.config
        config = Config(
            name, size, homes, self.max_message, seeds.ca, snapds, seconds, second_snapds, rows[self.initial_nodes :]
        )
        config._seeds = seeds.addresses
        config._tunnel = None if is_direct else self.alias
        config._record_growth(self.nodes)
        return config


def _check(op: Op) -> _Discovery:
    result(op)
    assert isinstance(op, _Discovery)
    return op


def discover() -> Call[_Discovery]:
    """Returns the call that discovers the configuration. Run it on a grid with a SeedConfig."""
    return Call((), lambda engine, timeout: _Discovery(engine, timeout).begin(), _check).named("connect")


def fetch_config(url: Url, files: Files, options: dict[str, Any]) -> Config:
    """Fetches the configuration from the nodes in `url`. Blocks. `options` are passed to the temporary Grid that does
    this."""
    from .grid import Grid

    ca, cert, key = files = (files[0] or os.environ.get("MCOMP_CA"), *files[1:])
    with Grid(SeedConfig(url.addresses, files, url.grid), ca=ca, cert=cert, key=key, **options) as grid:
        config = grid._run(discover(), options.get("wait")).build_config()
    url.check_name(config.grid)
    return config
