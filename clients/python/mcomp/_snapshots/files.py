# SPDX-License-Identifier: Apache-2.0
"""Taking snapshots, and listing and fetching the snapshot files of the nodes."""

from __future__ import annotations

import asyncio
import dataclasses
import datetime
import math
import os
import re
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from .._base.hooks import report_warning
from ..errors import Error, InvalidArgument, NotFound, ProtocolError, Status, TimedOut, Unavailable
from ..snapshot import SnapshotHeader
from .exchange import DaemonConnection
from .writer import SnapshotWriter

if TYPE_CHECKING:
    from .._client.options import Options

T = TypeVar("T")
LEADER_CHECK_S = 1.0  # interval between checks that the leader is still alive
STRAGGLER_TIMEOUT_S = 2.0  # how long to wait for slow nodes once another has responded
REDIRECTS_MAX = 8  # maximum number of redirects to a new leader
REBUILD_POLL_S = 0.05  # poll interval while a node rebuilds a past state
LABEL = re.compile(r"([\w.-]+:)?[A-Za-z][\w-]*")  # tells labels from file names; the nodes check the details
EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)


@dataclasses.dataclass(frozen=True)
class SnapshotFile:
    """A snapshot file stored on one or more nodes."""

    name: str
    bytes: int  #: file size, or 0 if unknown
    nodes: tuple[int, ...]  #: the nodes on whose home machines the file is
    header: SnapshotHeader | None  #: None if the file is damaged
    problem: str = ""  #: describes the damage
    labels: tuple[str, ...] = ()  #: your labels for it. An administrator also sees those of users, as ``USER:LABEL``


#: Identifies a snapshot to fetch: a listed file, its name or label, or a point in time that the journals cover
SnapshotRef = SnapshotFile | datetime.datetime | str


class SnapshotList(list[SnapshotFile]):
    """A list of snapshot files, the newest first. Labeled files that no node has come last, without a header."""

    def __init__(self) -> None:
        super().__init__()
        # : the error of each node that did not respond. Files that only those nodes have are missing
        self.silent: dict[int, Error] = {}
        #: the earliest time that the journals of all nodes cover, for fetch_snapshot() and restore_snapshot(); None if there is none
        self.past_since: datetime.datetime | None = None


def parse_header(message: Any) -> SnapshotHeader:
    return SnapshotHeader(**{field.name: getattr(message, field.name) for field in dataclasses.fields(SnapshotHeader)})


def asyncio_timeout(seconds: float) -> float | None:
    return None if seconds == math.inf else seconds


async def _find_leader(options: Options, seconds: float | None) -> int:
    """Returns the leader's node number. Queries the nodes in order until one leads or names a reachable leader."""
    silent: dict[int, Error] = {}
    has_response = False
    for queried in range(options.config.total_nodes):
        node = queried
        for _ in range(2):  # try the queried node first, then the leader that it names
            if node in silent or node >= options.config.total_nodes:
                break
            async with DaemonConnection(options, node) as conn:
                try:
                    leader = (await conn.call("round_query", "round_status", seconds)).leader
                except Error as error:
                    silent[node] = error
                    break
            has_response = True
            if leader == node:
                return node
            node = leader
    if not silent:
        raise Unavailable("no snapshot process is leading at the moment: try again")
    first = next(iter(silent.values()))
    if has_response:
        raise Unavailable(
            f"the leader cannot be reached (another node takes over after a while): {first}", node=first.node
        )
    raise first


def _check_label(label: str | None) -> None:
    """Refuses a NUL, at which the nodes would cut the label."""
    if isinstance(label, str) and "\0" in label:
        raise InvalidArgument("a label must not contain NUL")


async def _request_snapshot(conn: DaemonConnection, label: str | None, seconds: float | None) -> Any:
    """Returns the response to TakeSnapshot. While waiting, checks on a second connection that the leader is alive."""
    async with DaemonConnection(conn.options, conn.node) as check_conn:
        await (conn.send("take_snapshot", seconds) if label is None else conn.send("take_labeled", seconds, name=label))
        while True:
            try:
                return await conn.receive(LEADER_CHECK_S)
            except TimedOut:
                await check_conn.call("round_query", "round_status", seconds)


async def take_snapshot(options: Options, timeout: float, label: str | None = None) -> SnapshotFile:
    """Has the leader take a snapshot, following redirects and failovers."""
    _check_label(label)
    seconds, node = asyncio_timeout(timeout), None
    for redirects in range(REDIRECTS_MAX + 1):
        if node is None:
            node = await _find_leader(options, seconds)
        may_retry = redirects < REDIRECTS_MAX
        may_fail_over = may_retry and bool(options.config._listed[node].second_snapshot_address)
        async with DaemonConnection(options, node) as leader_conn:
            try:
                response = await _request_snapshot(leader_conn, label, seconds)
            except Unavailable:
                if not may_fail_over:
                    raise
                node = None
                continue
            if response.status != Status.OK and response.WhichOneof("result") == "take_snapshot":
                leader = response.take_snapshot.leader
                if may_fail_over or (may_retry and leader != node):
                    node = leader
                    continue
            taken = leader_conn.unwrap_result(response, "take_snapshot")
            files = await leader_conn.call("list", "list", seconds)
            size = next((file.bytes for file in files.file if file.name == taken.file), 0)
            return SnapshotFile(taken.file, size, (node,), parse_header(taken.header), labels=(label,) if label else ())
    raise Unavailable("the snapshot processes do not agree about who leads: try again")


async def request_label(options: Options, kind: str, label: str, timeout: float) -> str:
    """Sends "resolve_label" or "delete_label" to the first node that can handle it. Returns the name of the file."""
    _check_label(label)
    errors: list[Error] = []
    for node in range(options.config.total_nodes):
        async with DaemonConnection(options, node) as conn:
            try:
                return str((await conn.call(kind, "label", asyncio_timeout(timeout), name=label)).file)
            except Error as error:
                if error.status not in (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED):
                    raise
                errors.append(error)
    raise errors[0]


async def resolve_file(options: Options, file: SnapshotRef, timeout: float) -> SnapshotRef:
    """Replaces a label with the name of its file."""
    if isinstance(file, str) and LABEL.fullmatch(file):
        return await request_label(options, "resolve_label", file, timeout)
    return file


async def check_is_no_label(options: Options, path: str | os.PathLike[str], timeout: float) -> None:
    """Raises InvalidArgument if the path of a local file is also a label."""
    if isinstance(path, str) and LABEL.fullmatch(path):
        try:
            file = await request_label(options, "resolve_label", path, timeout)
        except Error:
            return
        raise InvalidArgument(
            f"{path!r} is both a local file and the label of {file}: pass './{path}', or the result of fetch_snapshot()"
        )


def resolve_paths(file: SnapshotRef, path: str | os.PathLike[str], grid: str) -> tuple[str, str]:
    """Returns the name to request from the nodes, and the local path for the copy."""
    path = os.fspath(path)
    if isinstance(file, datetime.datetime):
        utc = file.astimezone(datetime.UTC)  # a naive datetime is local time
        name, local_name = (
            f"@{(utc - EPOCH) // datetime.timedelta(microseconds=1) * 1000}",
            f"{grid}-00000000-{utc:%Y%m%dT%H%M%SZ}.mcsnap",
        )
    else:
        name = local_name = file.name if isinstance(file, SnapshotFile) else file
        if not name or name.startswith("@") or os.path.basename(name) != name:
            raise InvalidArgument(
                f"{name!r} is not the name of a snapshot: snapshots() lists them. For an earlier moment, use a datetime"
            )
    return name, os.path.join(path, local_name) if os.path.isdir(path) else path


async def find_copies(options: Options, name: str, seconds: float | None) -> tuple[list[int], Any]:
    """Returns the nodes that can serve the file, and its header."""

    async def query(node: int) -> Any:
        async with DaemonConnection(options, node) as conn:
            return await conn.pull_file(seconds, name, header=True)

    answers = await _query_all(options, query)
    found = [(node, answer) for node, answer in answers.items() if not isinstance(answer, Error)]
    if found:
        first = found[0][1]
        if first.warning:
            report_warning(first.warning)
        return [node for node, _ in found], first.header
    errors = [answer for answer in answers.values() if isinstance(answer, Error)]
    cause = next((error for error in errors if not isinstance(error, NotFound)), None)
    if cause is None:
        raise NotFound(f"no node has a snapshot {name!r}: snapshots() lists all")
    raise cause


async def _pull(
    conn: DaemonConnection, writer: SnapshotWriter, name: str, address: int, seconds: float | None
) -> tuple[int, bool]:
    """Copies the next part of a file to the writer. Returns the next address, and whether the file is complete.

    The address does not advance if the node has to rebuild a past state first, or has rebuilt that of another moment.
    """
    part = await conn.pull_file(seconds, name, address=address)
    if name.startswith("@") and (
        part.made_percent or (part.HasField("header") and part.header.cut_utc_ns != writer.header.cut_utc_ns)
    ):
        return address, False
    if part.next_offset <= address and not part.complete:
        raise ProtocolError(f"node {conn.node} answered with something other than what was requested", node=conn.node)
    await asyncio.get_running_loop().run_in_executor(None, writer.put, part.chunk)
    return part.next_offset, part.complete


async def _fetch_file(options: Options, name: str, path: str, seconds: float | None) -> None:
    """Fetches a snapshot file. If a node fails, continues with the next one that has it, since one copy may be damaged
    or deleted."""
    nodes, header = await find_copies(options, name, seconds)
    writer = SnapshotWriter(path, header)
    try:
        address, complete = 0, False
        while not complete:
            async with DaemonConnection(options, nodes[0]) as conn:
                try:
                    while not complete:
                        address, complete = await _pull(conn, writer, name, address, seconds)
                except Error:
                    nodes.pop(0)
                    if not nodes:
                        raise
        await asyncio.get_running_loop().run_in_executor(None, writer.commit)
    finally:
        writer.discard()


async def _rebuild_past(options: Options, node: int, name: str, seconds: float | None) -> Any:
    """Has a node rebuild its data at the given time from its journal. Returns the header, which has the exact point in
    time."""
    async with DaemonConnection(options, node) as conn:
        while True:
            answer = await conn.pull_file(seconds, name, header=True)
            if answer.HasField("header"):
                return answer.header
            await asyncio.sleep(REBUILD_POLL_S)


async def _pull_past(options: Options, node: int, writer: SnapshotWriter, name: str, seconds: float | None) -> None:
    """Copies a node's past state to the writer. A node drops a state that nobody has read for a while, so it may have
    to rebuild it again."""
    address, complete = node * options.config.segment_size, False
    while not complete:
        if (await _rebuild_past(options, node, name, seconds)).cut_utc_ns != writer.header.cut_utc_ns:
            raise Unavailable(
                f"the journal of node {node} now gives another moment for this time: try again", node=node
            )
        async with DaemonConnection(options, node) as conn:
            previous = None
            while not complete and address != previous:
                previous = address
                address, complete = await _pull(conn, writer, name, address, seconds)


async def _fetch_past(options: Options, name: str, path: str, seconds: float | None) -> None:
    """Fetches the latest state, up to the given time, that the journals of all nodes have. Each node supplies its own
    segment."""
    nodes = range(options.config.total_nodes)
    while True:
        headers = await asyncio.gather(*(_rebuild_past(options, node, name, seconds) for node in nodes))
        common_ns = min(header.cut_utc_ns for header in headers)
        if all(header.cut_utc_ns == common_ns for header in headers):
            break
        name = f"@{common_ns}"
    if headers[0].nodes > len(nodes):
        raise Unavailable(
            f"the grid has {headers[0].nodes} nodes, and no server has said where the added ones are: try again when one is up"
        )
    headers[0].pages_stored = sum(header.pages_stored for header in headers)
    writer = SnapshotWriter(path, headers[0])
    try:
        for node in nodes:
            await _pull_past(options, node, writer, name, seconds)
        await asyncio.get_running_loop().run_in_executor(None, writer.commit)
    finally:
        writer.discard()


async def fetch_snapshot(options: Options, file: SnapshotRef, path: str | os.PathLike[str], timeout: float) -> str:
    """Fetches a snapshot file, or the state at a past time. Returns the path of the copy."""
    name, path = resolve_paths(await resolve_file(options, file, timeout), path, options.config.grid)
    await (_fetch_past if name.startswith("@") else _fetch_file)(options, name, path, asyncio_timeout(timeout))
    return path


async def _query_all(options: Options, query: Callable[[int], Coroutine[Any, Any, T]]) -> dict[int, T | Error]:
    """Runs query() for all nodes concurrently. Gives up on slow nodes after STRAGGLER_TIMEOUT_S if another has
    succeeded."""
    tasks = [asyncio.ensure_future(query(node)) for node in range(options.config.total_nodes)]
    try:
        await asyncio.wait(tasks, timeout=STRAGGLER_TIMEOUT_S)
        if not any(task.done() and task.exception() is None for task in tasks):
            await asyncio.wait(tasks)
        found: dict[int, T | Error] = {}
        for node, task in enumerate(tasks):
            error = (
                task.exception()
                if task.done()
                else TimedOut(f"snapshot process of node {node}: no answer within {STRAGGLER_TIMEOUT_S:g} s", node=node)
            )
            if error is not None and not isinstance(error, Error):
                raise error
            found[node] = task.result() if error is None else error
        return found
    finally:
        for task in tasks:
            task.cancel()


def _find_host_node(conn: DaemonConnection) -> int:
    """Returns the node that is at home on the connected daemon's machine, or else the daemon's own node. A second
    process shares that node's disk, so its files are no further copies."""
    config = conn.options.config
    nodes: list[int] = [conn.node, *range(config.total_nodes)]
    for node in nodes:
        home = config._listed[node].snapshot_address
        if home and conn.address and home.host == conn.address.host:
            return node
    return conn.node


async def list_snapshots(options: Options, timeout: float) -> SnapshotList:
    """Lists the files of all nodes that respond. Raises an error if none does."""

    holders: dict[int, int] = {}

    async def query(node: int) -> Any:
        async with DaemonConnection(options, node) as conn:
            answer = await conn.call("list", "list", asyncio_timeout(timeout))
            holders[node] = _find_host_node(conn)
            return answer

    found = SnapshotList()
    files: dict[tuple[str, bool], SnapshotFile] = {}
    since_ns: list[int] = []
    missing: dict[str, str] = {}  # file names by label
    for node, answer in (await _query_all(options, query)).items():
        if isinstance(answer, Error):
            found.silent[node] = answer
            continue
        since_ns.append(answer.past_since_ns)
        missing.update((label, file.name) for file in answer.missing for label in file.label)
        for file in answer.file:
            is_valid = file.HasField("header")
            known = files.get((file.name, is_valid))
            header, nodes = (
                parse_header(file.header) if is_valid else None,
                tuple(sorted({holders[node], *(known.nodes if known else ())})),
            )
            labels = tuple(sorted({*file.label, *(known.labels if known else ())}))
            files[file.name, is_valid] = SnapshotFile(
                file.name, file.bytes, nodes, header, "" if is_valid else file.problem or "damaged", labels
            )
    if len(found.silent) == options.config.total_nodes:
        raise found.silent[0]
    if all(since_ns):
        found.past_since = EPOCH + datetime.timedelta(microseconds=-(-max(since_ns) // 1000))
    found += sorted(files.values(), key=lambda file: (file.name, file.header is not None), reverse=True)
    listed = {name for file in found for name in (file.name, *file.labels)}
    for label, name in sorted(missing.items()):
        if label not in listed and name not in listed:
            found.append(SnapshotFile(name, 0, (), None, "no node that responded has this file", (label,)))
    return found
