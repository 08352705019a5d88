# SPDX-License-Identifier: Apache-2.0
"""What a node says of itself, as values of Python."""
from __future__ import annotations

import dataclasses
import enum
from typing import Any


@dataclasses.dataclass(frozen=True)
class OperationCount:
    """Of one operation, since the server started."""

    count: int  #: requests answered, whatever the status
    errors: int  #: of these, answered with a status other than OK
    bytes: int  #: payload moved by those answered OK


class RestoreState(enum.Enum):
    """Whether a restore keeps a node from serving its bytes."""

    NONE = 0
    BEGUN = 1  #: no byte has been changed yet
    PART = 2
    COMPLETE = 3
    LOST = 4  #: its memory is gone, and no restore is under way
    OTHER = -1  #: one that this version does not know; the node does not serve

    @classmethod
    def _missing_(cls, value: object) -> RestoreState:
        return cls.OTHER


@dataclasses.dataclass(frozen=True)
class ConnectedUser:
    """A connection to a node of a secured grid."""

    user: str  #: "user ana", "admin bo", "node 2"
    address: str  #: "192.0.2.7:51234"


@dataclasses.dataclass(frozen=True)
class NodeStatus:
    """State of one node; message StatusResult of mcomp.proto explains each field."""

    round_trip: float  #: seconds, measured by this call
    grid: str
    node: int
    nodes: int
    segment_size: int  #: bytes
    segment_id: int  #: changes when the memory was made anew, not when the server restarts
    server: str  #: name and version
    process_id: int
    uptime_ms: int
    attach_count: int
    writes_finished_at_start: int
    connections: int
    connections_accepted: int
    connections_refused: int
    connections_broken: int
    read: OperationCount
    write: OperationCount
    fetch_add: OperationCount
    compare_and_swap: OperationCount
    multi: OperationCount
    other: OperationCount
    jobs_handed_to_workers: int
    jobs_waiting: int
    bytes_in: int
    bytes_out: int
    buffered_in: int
    buffered_out: int
    oplog_lines: int
    oplog_dropped: int
    restore_state: RestoreState
    restore_id: int
    restore_file: int
    restore_round: int
    transaction: OperationCount
    sessions: int
    sessions_max: int
    prepared: int
    in_doubt: int
    prepared_oldest_ms: int
    transactions_committed: int
    transactions_aborted_busy: int
    transactions_aborted_compare: int
    transactions_aborted_frozen: int
    transactions_aborted_other: int
    transactions_resolved: int
    sessions_collected: int
    lost_ns: int = 0
    state_unsafe: bool = False
    partial: bool = False  #: you may not see what others do: counters are 0, and there are no users
    secure: bool = False
    exposed: bool = False
    certificate_end_s: int = 0
    users: tuple[ConnectedUser, ...] = ()  #: one for each connection, the latest first

    @classmethod
    def of(cls, message: Any, round_trip: float) -> NodeStatus:
        """From the message StatusResult."""
        values: dict[str, Any] = {field.name: getattr(message, field.name) for field in dataclasses.fields(cls)[1:]}
        for name, value in values.items():
            if hasattr(value, "errors"):
                values[name] = OperationCount(value.count, value.errors, value.bytes)
        values["restore_state"] = RestoreState(message.restore_state)
        values["users"] = tuple(ConnectedUser(one.user, one.address) for one in message.users)
        return cls(round_trip, **values)


@dataclasses.dataclass(frozen=True)
class PreparedTransaction:
    """A transaction that a node has voted on, and that is not decided as far as it knows."""

    session: int
    lane: int
    generation: int
    sequence: int
    age_ms: int  #: since it was prepared, or since the node's server found it when it started
    nodes: tuple[int, ...]  #: that take part, this one included

    @classmethod
    def of(cls, message: Any) -> PreparedTransaction:
        """From the message PreparedTransaction."""
        one = message.id
        return cls(one.session, one.lane, one.generation, one.sequence, message.age_ms, tuple(message.nodes))
