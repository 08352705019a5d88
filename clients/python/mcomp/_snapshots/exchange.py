# SPDX-License-Identifier: Apache-2.0
"""Talking to the nodes' snapshot processes: docs/protocol.md has the messages. Always with asyncio; for callers that block in a loop of its own."""
from __future__ import annotations

import asyncio
import concurrent.futures
import ssl
import time
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from .._base import wire
from .._base.portable import error_text
from .._conn.ops import Untrusted
from ..config import Endpoint
from ..errors import Error, FailedPrecondition, PermissionDenied, Status, make_error

if TYPE_CHECKING:
    from .._client.options import Options

T = TypeVar("T")
ANSWER_BYTES_MAX = 8 << 20
EACH_S = 1.0  # for each of a node's two processes to say whether it acts for the node
CHANGING_S = 4.0  # for a node to have one of its two processes serve it again
PAUSE_S = 0.05  # between two looks at them
OF_FILES = ("list", "pull_file")  # requests that both answer
Request, Response = wire.MESSAGES["mcomp.snapshot.v1.Request"], wire.MESSAGES["mcomp.snapshot.v1.Response"]


def run_blocking(work: Coroutine[Any, Any, T]) -> T:
    """Its result, once it is there. The calling thread may have an event loop that runs, as in a notebook: then this takes another thread."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return asyncio.run(work)
    running: list[tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]]] = []

    async def run() -> T:
        task = asyncio.current_task()
        assert task is not None
        running.append((asyncio.get_running_loop(), task))
        return await work
    pool = concurrent.futures.ThreadPoolExecutor(1)
    try:
        return pool.submit(asyncio.run, run()).result()
    except BaseException:  # perhaps the user's Ctrl-C
        for loop, task in running:
            if not loop.is_closed():
                loop.call_soon_threadsafe(task.cancel)
        raise
    finally:
        pool.shutdown(wait=False)


class Exchange:
    """A connection to a node's snapshot process, on which one request is under way at a time. Errors name the node and its address."""

    def __init__(self, options: Options, node: int) -> None:
        self.options, self.node = options, node
        self.address: Endpoint | None = options.config.snapshot_addresses[node]
        self.last_id = 0
        self.data = bytearray()  # that has come
        self.reader: asyncio.StreamReader | None = None
        self.writer: asyncio.StreamWriter | None = None

    async def __aenter__(self) -> Exchange:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close it. What was asked for is not wanted any more."""
        if self.writer is not None:
            self.writer.transport.abort()  # nothing is left to be said, and TLS would wait for the other side
            self.writer = None
        self.data.clear()

    def _error(self, status: Status, text: str) -> Error:
        return make_error(status, f"snapshot process of node {self.node} ({self.address}): {text}", node=self.node)

    def _failure(self, error: Exception) -> Error:
        """What an exception of the connection means."""
        if isinstance(error, asyncio.TimeoutError):
            return self._error(Status.DEADLINE_EXCEEDED, "no answer within the time-out")
        if isinstance(error, ssl.SSLError) and self.options.identity is not None:
            return self._error(Status.UNAUTHENTICATED, self.options.identity.explain(error, self.node))
        if isinstance(error, Untrusted):
            return self._error(Status.UNAUTHENTICATED, str(error))
        assert isinstance(error, OSError)
        return self._error(Status.UNAVAILABLE, (error_text(error.errno) if error.errno else str(error)) or "the connection broke")

    async def _connect(self) -> None:
        address, identity = self.address, self.options.identity
        if address is None:
            raise FailedPrecondition(f"node {self.node} has no snapshot_address in mcomp.cfg: give each node one, as in node {self.node} "
                                     '{ address = "HOST:PORT" snapshot_address = "HOST:PORT" }', node=self.node)
        self.reader, self.writer = await asyncio.open_connection(address.host, address.port, ssl=identity.context() if identity else None)
        if identity is not None:
            names: Any = (self.writer.get_extra_info("peercert") or {}).get("subjectAltName", ())
            identity.check_node(names, self.node)

    async def _find_acting(self, places: tuple[Endpoint, Endpoint], patience: float, each: float) -> None:
        """Connect to the one that acts for the node: that is beside the server which serves it. If neither does, for so long, the address is that of one which
        is there, and nothing is connected."""
        end = time.monotonic() + patience
        while True:
            there = []
            for self.address in places:
                try:
                    await asyncio.wait_for(self._connect(), each)
                    there.append(self.address)
                    await self.ask("round_query", "round_status", each)
                    return
                except PermissionDenied:  # who may only fetch files may take them from any
                    return
                except (OSError, asyncio.TimeoutError, Error):
                    self.close()
            self.address = (there or places)[0]
            if not there or time.monotonic() >= end:
                return
            await asyncio.sleep(PAUSE_S)  # the node's servers may be changing places

    async def _open(self, kind: str, seconds: float | None) -> None:
        """Connect, for a request of this kind."""
        config = self.options.config
        first, second = config.snapshot_addresses[self.node], config.second_snapshot_addresses[self.node]
        if first and second:
            patience, each = (limit if seconds is None else min(limit, seconds) for limit in (0 if kind in OF_FILES else CHANGING_S, EACH_S))
            await self._find_acting((first, second), patience, each)
        if self.writer is None:
            await asyncio.wait_for(self._connect(), seconds)

    async def send(self, kind: str, seconds: float | None, **fields: Any) -> None:
        """A request, by the name of its field and with those of its message."""
        try:
            if self.writer is None:
                await self._open(kind, seconds)
        except (OSError, asyncio.TimeoutError) as error:
            raise self._failure(error) from None
        self.last_id += 1
        request = Request(id=self.last_id, grid=self.options.config.grid)
        getattr(request, kind).SetInParent()
        for name, value in fields.items():
            setattr(getattr(request, kind), name, value)
        try:
            assert self.writer is not None
            self.writer.write(wire.frame(request))
            await asyncio.wait_for(self.writer.drain(), seconds)
        except (OSError, asyncio.TimeoutError) as error:
            raise self._failure(error) from None

    async def receive(self, seconds: float | None) -> Any:
        """The response to the last request, whatever its status. Raises TimedOut: it may still come."""
        assert self.reader is not None
        while True:
            try:
                begin, end = wire.peek_frame(self.data, 0, len(self.data), ANSWER_BYTES_MAX)  # end -1: not known yet
                if 0 < end <= len(self.data):
                    response = wire.parse(Response, bytes(self.data[begin:end]))
                    del self.data[:end]
                    if response.id in (0, self.last_id):  # 0: it refuses the connection
                        return response
                    continue
                data = await asyncio.wait_for(self.reader.read(1 << 18), seconds)
            except wire.Malformed:
                raise self._error(Status.INTERNAL, "another program is listening there: check snapshot_address") from None
            except (OSError, asyncio.TimeoutError) as error:
                raise self._failure(error) from None
            if not data:
                raise self._error(Status.UNAVAILABLE, "the process closed the connection")
            self.data += data

    def judge(self, response: Any, result: str) -> Any:
        """The result of this name. Raises what else the response says."""
        if response.status == Status.OK and response.WhichOneof("result") == result:
            return getattr(response, result)
        if response.status == Status.OK:
            raise self._error(Status.UNIMPLEMENTED, "unexpected response: both sides must run the same version")
        raise self._error(Status.of(response.status), wire.explain(response))

    async def ask(self, kind: str, result: str, seconds: float | None, **fields: Any) -> Any:
        """Send, receive and judge."""
        await self.send(kind, seconds, **fields)
        return self.judge(await self.receive(seconds), result)
