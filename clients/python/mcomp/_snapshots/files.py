# SPDX-License-Identifier: Apache-2.0
"""Having snapshots taken, and finding and fetching the files that nodes have."""
from __future__ import annotations

import asyncio
import dataclasses
import datetime
import math
import os
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Callable, TypeVar, Union

from ..errors import Error, InvalidArgument, NotFound, ProtocolError, Status, TimedOut, Unavailable
from ..snapshot import SnapshotHeader
from .exchange import Exchange
from .writer import SnapshotWriter

if TYPE_CHECKING:
    from .._client.options import Options

T = TypeVar("T")
LOOK_S = 1.0  # between two looks whether the leader is still there
OTHERS_S = 2.0  # for nodes that are silent, when others have answered
MOVES_MAX = 8  # how often another node is asked because it leads now
MAKING_S = 0.05  # between two looks whether a node has made its data of an earlier time
EPOCH = datetime.datetime.fromtimestamp(0, datetime.timezone.utc)


@dataclasses.dataclass(frozen=True)
class SnapshotFile:
    """A snapshot in the folders of some nodes."""

    name: str
    bytes: int  #: of the file; 0: not known
    nodes: tuple[int, ...]  #: that have it
    header: SnapshotHeader | None  #: None: the file is damaged
    problem: str = ""  #: what is wrong with it


#: What can be fetched: such a file, its name, or a moment that the journals have
Wanted = Union[SnapshotFile, datetime.datetime, str]


class SnapshotList(list[SnapshotFile]):
    """Files, the newest first."""

    def __init__(self) -> None:
        super().__init__()
        self.silent: dict[int, Error] = {}  #: nodes that did not answer, and why. Files that only they have are missing
        #: fetch_snapshot() and restore_snapshot() take any time from then on, which the journals of all nodes have. None: there is none
        self.past_since: datetime.datetime | None = None


def _header(message: Any) -> SnapshotHeader:
    return SnapshotHeader(**{field.name: getattr(message, field.name) for field in dataclasses.fields(SnapshotHeader)})


def _limit(seconds: float) -> float | None:
    return None if seconds == math.inf else seconds


async def _find_leader(options: Options, seconds: float | None) -> int:
    """Node 0 is asked who leads, and the next one if it cannot be reached."""
    silent: dict[int, Error] = {}
    answered = False
    for asked in range(options.config.nodes):
        node = asked
        for _ in range(2):  # the node that was asked, and then the one that it names
            if node in silent or node >= options.config.nodes:
                break
            async with Exchange(options, node) as exchange:
                try:
                    leader = (await exchange.ask("round_query", "round_status", seconds)).leader
                except Error as error:
                    silent[node] = error
                    break
            answered = True
            if leader == node:
                return node
            node = leader
    if not silent:
        raise Unavailable("no snapshot process is leading at the moment: try again")
    first = next(iter(silent.values()))
    if answered:
        raise Unavailable(f"the leader cannot be reached (another node takes over after a while): {first}", node=first.node)
    raise first


async def take(options: Options, timeout: float) -> SnapshotFile:
    """Ask the leader, and whoever leads after it. A second connection tells whether a leader that takes its time is still there."""
    seconds, node = _limit(timeout), None
    for moves in range(MOVES_MAX + 1):
        if node is None:
            node = await _find_leader(options, seconds)
        async with Exchange(options, node) as order, Exchange(options, node) as watch:
            await order.send("take_snapshot", seconds)
            while True:
                try:
                    response = await order.receive(LOOK_S)
                    break
                except TimedOut:
                    await watch.ask("round_query", "round_status", seconds)
            told = response.take_snapshot if response.WhichOneof("result") == "take_snapshot" else None
            if response.status == Status.ABORTED and told is not None and told.leader != node and moves < MOVES_MAX:
                node = told.leader
                continue
            told = order.judge(response, "take_snapshot")
            files = await order.ask("list", "list", seconds)
            size = next((file.bytes for file in files.file if file.name == told.file), 0)
            return SnapshotFile(told.file, size, (node,), _header(told.header))
    raise Unavailable("the snapshot processes do not agree about who leads: try again")


def place(file: Wanted, path: str | os.PathLike[str], grid: str) -> tuple[str, str]:
    """The name of a file, and the path that a copy gets."""
    path = os.fspath(path)
    if isinstance(file, datetime.datetime):
        utc = file.astimezone(datetime.timezone.utc)  # without a zone, it is a local time
        name, own = f"@{(utc - EPOCH) // datetime.timedelta(microseconds=1) * 1000}", f"{grid}-00000000-{utc:%Y%m%dT%H%M%SZ}.mcsnap"
    else:
        name = own = file.name if isinstance(file, SnapshotFile) else file
        if not name or name.startswith("@") or os.path.basename(name) != name:
            raise InvalidArgument(f"{name!r} is not the name of a snapshot: snapshots() lists them. For an earlier moment, use a datetime")
    return name, os.path.join(path, own) if os.path.isdir(path) else path


async def _holders(options: Options, name: str, seconds: float | None) -> tuple[list[int], Any]:
    """The nodes that give the file, and its header."""
    async def ask(node: int) -> Any:
        async with Exchange(options, node) as exchange:
            return (await exchange.ask("pull_file", "pull", seconds, name=name, header=True)).header
    answers = await _ask_all(options, ask)
    found = [(node, answer) for node, answer in answers.items() if not isinstance(answer, Error)]
    if found:
        return [node for node, _ in found], found[0][1]
    errors = [answer for answer in answers.values() if isinstance(answer, Error)]
    why = next((error for error in errors if not isinstance(error, NotFound)), None)
    if why is None:
        raise NotFound(f"no node has a snapshot {name!r}: snapshots() lists all")
    raise why


async def _pull(exchange: Exchange, writer: SnapshotWriter, name: str, address: int, seconds: float | None) -> tuple[int, bool]:
    """The next part of a file: where it ends, and whether there are no more."""
    part = await exchange.ask("pull_file", "pull", seconds, name=name, address=address)
    if part.next_offset <= address and not part.complete:
        raise ProtocolError(f"node {exchange.node} answered with something else than was asked for", node=exchange.node)
    await asyncio.get_running_loop().run_in_executor(None, writer.put, part.chunk)
    return part.next_offset, part.complete


async def _fetch_file(options: Options, name: str, path: str, seconds: float | None) -> None:
    """Write the file that the nodes have. A node that fails is followed by the next that has the file: it may be damaged, or gone, in one place and whole in
    another."""
    nodes, header = await _holders(options, name, seconds)
    writer = SnapshotWriter(path, header)
    try:
        address, complete = 0, False
        while not complete:
            async with Exchange(options, nodes[0]) as exchange:
                try:
                    while not complete:
                        address, complete = await _pull(exchange, writer, name, address, seconds)
                except Error:
                    nodes.pop(0)
                    if not nodes:
                        raise
        await asyncio.get_running_loop().run_in_executor(None, writer.commit)
    finally:
        writer.discard()


async def _make_past(options: Options, node: int, name: str, seconds: float | None) -> Any:
    """Have a node make its data of that time from its journal. Returns the header, which tells the moment that it really is."""
    async with Exchange(options, node) as exchange:
        while True:
            answer = await exchange.ask("pull_file", "pull", seconds, name=name, header=True)
            if answer.HasField("header"):
                return answer.header
            await asyncio.sleep(MAKING_S)


async def _fetch_past(options: Options, name: str, path: str, seconds: float | None) -> None:
    """Write the last moment until this time that the journals of all nodes have. Each node has its own part of it."""
    nodes = range(options.config.nodes)
    while True:
        headers = await asyncio.gather(*(_make_past(options, node, name, seconds) for node in nodes))
        moment = min(header.cut_utc_ns for header in headers)
        if all(header.cut_utc_ns == moment for header in headers):
            break
        name = f"@{moment}"
    headers[0].pages_stored = sum(header.pages_stored for header in headers)
    writer = SnapshotWriter(path, headers[0])
    try:
        for node in nodes:
            address, complete = node * options.config.segment_size, False
            async with Exchange(options, node) as exchange:
                while not complete:
                    address, complete = await _pull(exchange, writer, name, address, seconds)
        await asyncio.get_running_loop().run_in_executor(None, writer.commit)
    finally:
        writer.discard()


async def fetch(options: Options, name: str, path: str, timeout: float) -> None:
    """Write a file that nodes have, or what they make of an earlier time."""
    await (_fetch_past if name.startswith("@") else _fetch_file)(options, name, path, _limit(timeout))


async def _ask_all(options: Options, ask: Callable[[int], Coroutine[Any, Any, T]]) -> dict[int, T | Error]:
    """All nodes at once. Those that are silent while others answer are not waited for."""
    tasks = [asyncio.ensure_future(ask(node)) for node in range(options.config.nodes)]
    try:
        await asyncio.wait(tasks, timeout=OTHERS_S)
        if not any(task.done() and task.exception() is None for task in tasks):
            await asyncio.wait(tasks)
        found: dict[int, T | Error] = {}
        for node, task in enumerate(tasks):
            error = task.exception() if task.done() else TimedOut(f"snapshot process of node {node}: no answer within {OTHERS_S:g} s", node=node)
            if error is not None and not isinstance(error, Error):
                raise error
            found[node] = task.result() if error is None else error
        return found
    finally:
        for task in tasks:
            task.cancel()


async def listing(options: Options, timeout: float) -> SnapshotList:
    """Of all nodes that answer, at least one."""
    async def ask(node: int) -> Any:
        async with Exchange(options, node) as exchange:
            return await exchange.ask("list", "list", _limit(timeout))
    found = SnapshotList()
    files: dict[tuple[str, bool], SnapshotFile] = {}
    since_ns: list[int] = []
    for node, answer in (await _ask_all(options, ask)).items():
        if isinstance(answer, Error):
            found.silent[node] = answer
            continue
        since_ns.append(answer.past_since_ns)
        for file in answer.file:
            sound = file.HasField("header")
            known = files.get((file.name, sound))
            header, nodes = _header(file.header) if sound else None, known.nodes + (node,) if known else (node,)
            files[file.name, sound] = SnapshotFile(file.name, file.bytes, nodes, header, "" if sound else file.problem or "damaged")
    if len(found.silent) == options.config.nodes:
        raise found.silent[0]
    if all(since_ns):
        found.past_since = EPOCH + datetime.timedelta(microseconds=-(-max(since_ns) // 1000))
    found += sorted(files.values(), key=lambda file: (file.name, file.header is not None), reverse=True)
    return found
