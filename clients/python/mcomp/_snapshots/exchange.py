# SPDX-License-Identifier: Apache-2.0
"""The connection to a node's snapshot daemon; docs/reference/protocol.md describes the messages. It always uses
asyncio, so blocking callers get a private event loop."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import math
import socket
import ssl
import time
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from .._base import wire
from .._base.portable import error_text
from .._conn.background import BackgroundCall
from .._conn.endpoints import ServerAddress, parse_numeric
from .._conn.identify import Identifier
from .._conn.ops import Untrusted
from ..config import Endpoint
from ..errors import Error, FailedPrecondition, PermissionDenied, Status, make_error

if TYPE_CHECKING:
    from .._client.options import Options

T = TypeVar("T")
RESPONSE_BYTES_MAX = 8 << 20
PROBE_TIMEOUT_S = 1.0  # timeout for asking one of a replicated node's two daemons whether it is the active one
FAILOVER_TIMEOUT_S = 4.0  # how long to wait for a failover to complete
PAUSE_S = 0.05  # pause between polls during a failover, or while a daemon is busy
FILE_REQUESTS = ("list", "pull_file", "resolve_label", "delete_label")  # requests that either daemon can serve
Request, Response = wire.MESSAGES["mcomp.snapshot.v1.Request"], wire.MESSAGES["mcomp.snapshot.v1.Response"]


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine to completion. Leaves the thread's event loop alone, and uses another thread if that is
    running, as in a notebook."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:  # asyncio.run() would unset the loop
            return runner.run(coroutine)
    running: list[tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]]] = []

    async def run() -> T:
        task = asyncio.current_task()
        assert task is not None
        running.append((asyncio.get_running_loop(), task))
        return await coroutine

    pool = concurrent.futures.ThreadPoolExecutor(1)
    try:
        return pool.submit(asyncio.run, run()).result()
    except BaseException:  # such as KeyboardInterrupt
        for loop, task in running:
            if not loop.is_closed():
                loop.call_soon_threadsafe(task.cancel)
        raise
    finally:
        pool.shutdown(wait=False)


class DaemonConnection:
    """A connection to a node's snapshot daemon, with one request in flight at a time. Errors name the node and its
    address."""

    def __init__(self, options: Options, node: int) -> None:
        self.options, self.node = options, node
        self.address: Endpoint | None = options.config._listed[node].snapshot_address
        self.last_id = 0
        self.data = bytearray()  # receive buffer
        self.reader: asyncio.StreamReader | None = None
        self.writer: asyncio.StreamWriter | None = None

    async def __aenter__(self) -> DaemonConnection:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection, abandoning any pending request."""
        if self.writer is not None:
            self.writer.transport.abort()  # a graceful TLS shutdown would wait for the peer
            self.writer = None
        self.data.clear()

    def _error(self, status: Status, text: str) -> Error:
        return make_error(status, f"snapshot process of node {self.node} ({self.address}): {text}", node=self.node)

    def _convert_error(self, error: Exception) -> Error:
        """Converts a connection exception to an mcomp Error."""
        if isinstance(error, TimeoutError):
            return self._error(Status.DEADLINE_EXCEEDED, "no answer within the time-out")
        if isinstance(error, ssl.SSLError) and self.options.identity is not None:
            return self._error(Status.UNAUTHENTICATED, self.options.identity.explain(error, self.node))
        if isinstance(error, Untrusted):
            return self._error(Status.UNAUTHENTICATED, str(error))
        assert isinstance(error, OSError)
        return self._error(
            Status.UNAVAILABLE, (error_text(error.errno) if error.errno else str(error)) or "the connection broke"
        )

    async def _connect(self, seconds: float | None) -> None:
        address = self.address
        if address is None:
            raise FailedPrecondition(
                f"node {self.node} has no snapshot_address in mcomp.cfg: give each node one, as in node {self.node} "
                '{ address = "HOST:PORT" snapshot_address = "HOST:PORT" }',
                node=self.node,
            )
        *first, last = parse_numeric(address) or await ServerAddress(address).start_lookup().wait_async()
        share = min(self.options.connect_timeout, (seconds or float("inf")) / (len(first) + 1))
        for found in first:
            with contextlib.suppress(OSError):
                await asyncio.wait_for(self._connect_to(found[4]), share)
                return
        await self._connect_to(last[4])

    async def _connect_to(self, socket_address: Any) -> None:
        identity = self.options.identity
        host, port = socket.getnameinfo(socket_address, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)
        self.reader, self.writer = await asyncio.open_connection(
            host, int(port), ssl=identity.context() if identity else None
        )
        try:
            if identity is not None:
                identity.check_node(self.writer.get_extra_info("peercert") or {}, self.node)
        except Untrusted:
            self.close()
            raise

    async def _connect_to_active(
        self, addresses: tuple[Endpoint, Endpoint], failover_timeout: float, probe_timeout: float
    ) -> None:
        """Connects to the active daemon, the one next to the node's primary server. If neither is active within
        `failover_timeout`, stays disconnected and sets the address to a reachable one."""
        end = time.monotonic() + failover_timeout
        while True:
            reachable = []
            for self.address in addresses:
                try:
                    await asyncio.wait_for(self._connect(probe_timeout), probe_timeout)
                    reachable.append(self.address)
                    await self.call("round_query", "round_status", probe_timeout)
                    return
                except PermissionDenied:  # a user who may only fetch files can use either daemon
                    return
                except (OSError, Error):
                    self.close()
            self.address = (reachable or addresses)[0]
            if not reachable or time.monotonic() >= end:
                return
            await asyncio.sleep(PAUSE_S)  # a failover may be in progress

    async def _open(self, kind: str, seconds: float | None) -> None:
        """Connects to a daemon that can serve this kind of request."""
        config = self.options.config
        if config._tunnel:
            check = Identifier(config, self.options.identity, PROBE_TIMEOUT_S).check_reports
            await asyncio.wait_for(BackgroundCall(functools.partial(check, config._tunnel)).wait_async(), seconds)
        node = config._listed[self.node]
        first, second = node.snapshot_address, node.second_snapshot_address
        if first and second:
            limits = 0 if kind in FILE_REQUESTS else FAILOVER_TIMEOUT_S, PROBE_TIMEOUT_S
            failover_timeout, probe_timeout = (limit if seconds is None else min(limit, seconds) for limit in limits)
            await self._connect_to_active((first, second), failover_timeout, probe_timeout)
        if self.writer is None:
            await asyncio.wait_for(self._connect(seconds), seconds)

    async def send(self, kind: str, seconds: float | None, **fields: Any) -> None:
        """Sends a request. `kind` is its field name in Request, and `fields` are its contents."""
        try:
            if self.writer is None:
                await self._open(kind, seconds)
        except OSError as error:
            raise self._convert_error(error) from None
        self.last_id += 1
        request = Request(id=self.last_id, grid=self.options.config.grid)
        body = getattr(request, kind)
        body.SetInParent()
        body.MergeFrom(type(body)(**fields))
        try:
            assert self.writer is not None
            self.writer.write(wire.frame(request))
            await asyncio.wait_for(self.writer.drain(), seconds)
        except OSError as error:
            raise self._convert_error(error) from None

    async def receive(self, seconds: float | None) -> Any:
        """Returns the response to the last request, whatever its status. After TimedOut, it may be called again."""
        assert self.reader is not None
        while True:
            try:
                # end is -1 until the length prefix is complete
                begin, end = wire.peek_frame(self.data, 0, len(self.data), RESPONSE_BYTES_MAX)
                if 0 < end <= len(self.data):
                    response = wire.parse(Response, bytes(self.data[begin:end]))
                    del self.data[:end]
                    if response.id in (0, self.last_id):  # a response with id 0 rejects the whole connection
                        return response
                    continue
                data = await asyncio.wait_for(self.reader.read(1 << 18), seconds)
            except wire.Malformed:
                raise self._error(
                    Status.INTERNAL, "another program is listening there: check snapshot_address"
                ) from None
            except OSError as error:
                raise self._convert_error(error) from None
            if not data:
                raise self._error(Status.UNAVAILABLE, "the process closed the connection")
            self.data += data

    def unwrap_result(self, response: Any, result: str) -> Any:
        """Returns the response's field named `result`, or raises the error that the response reports."""
        if response.status == Status.OK and response.WhichOneof("result") == result:
            return getattr(response, result)
        if response.status == Status.OK:
            raise self._error(Status.UNIMPLEMENTED, "unexpected response: both sides must run the same version")
        raise self._error(Status.of(response.status), wire.explain(response))

    async def call(self, kind: str, result: str, seconds: float | None, **fields: Any) -> Any:
        """Sends a request and returns its result. Raises Error."""
        await self.send(kind, seconds, **fields)
        return self.unwrap_result(await self.receive(seconds), result)

    async def pull_file(self, seconds: float | None, name: str, **fields: Any) -> Any:
        """Returns a part of a snapshot. While the daemon is short of connections or memory, the request is repeated
        until the timeout. For a point in time, the same status can mean a full disk, and is final."""
        end = time.monotonic() + (math.inf if seconds is None else seconds)
        while True:
            await self.send("pull_file", seconds, name=name, **fields)
            response = await self.receive(seconds)
            if response.status != Status.RESOURCE_EXHAUSTED or name.startswith("@") or time.monotonic() >= end:
                return self.unwrap_result(response, "pull")
            if response.id == 0:
                self.close()
            await asyncio.sleep(PAUSE_S)
