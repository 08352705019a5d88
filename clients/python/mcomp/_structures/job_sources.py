# SPDX-License-Identifier: Apache-2.0
"""Chooses the queue that a worker tries next. See "Workers" in docs/internals/client-library.md."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Iterator, Sequence
from typing import Any

from .._base import wire
from .._data.driver import Steps
from ..errors import Error, NotFound, PermissionDenied
from . import waits
from .job_messages import pack_select
from .layout import PartLocation
from .queue_ops import QueueOps
from .requests import node_request
from .waits import Wait

UNGROUPED_MAX = 4  # with so few queues, trying each costs no more than asking their nodes first
GROUP_MAX = 1024  # queues in one JobSelect
REPORT_AGE_MAX_S = 0.02  # a worker that wakes up later than this after a node's response asks again


class Watchable:
    """What one request can wait for. Messages name the queue in `steps`."""

    def __init__(self, steps: QueueOps) -> None:
        self.steps = steps
        self.waiting = Wait(math.inf, steps.region)
        self.is_down = False  # true from a failed request until the node responds to watch()
        self.timeout: float = steps.grid._options.connect_timeout  # of a request that other queues have to wait for

    def record_response(self) -> None:
        """Records that the node has responded, with or without a job."""
        self.waiting.had_outage, self.timeout = False, self.steps.grid._options.connect_timeout

    def record_outage(self) -> None:
        """Records an outage. The next request gets more time, in case the node is only slow."""
        self.is_down, self.timeout = True, max(self.timeout, min(2 * self.timeout, self.steps.grid._options.timeout))

    @contextlib.contextmanager
    def tolerate_outage(self) -> Iterator[None]:
        """Records how the request in the block has ended. Raises its error, unless that is an outage."""
        try:
            yield
            self.record_response()
        except Error as error:
            self.waiting.retry_pause(error)
            self.record_outage()

    def find_node(self) -> int | None:
        """Returns the node that the requests go to, or None if the queue is not open."""
        return self.steps.cached_node(b"")

    def wait_for_job(self, seconds: float) -> Steps[bool]:
        """Returns true as soon as a take is worth trying, or false after `seconds`."""
        raise NotImplementedError

    def watch_timeout(self) -> float:
        """Returns the timeout for watch()."""
        seconds: float = waits.REQUEST_WAIT_S + self.steps.grid._options.timeout
        return seconds

    def watch(self) -> Steps[bool]:
        """Sends one request. Returns true if there may be a job, or the node has come back."""
        was_down = self.is_down
        is_ready = yield from self.wait_for_job(0 if was_down else waits.REQUEST_WAIT_S)
        self.is_down = False
        return is_ready or was_down


class Source(Watchable):
    """One queue of a worker. Rank 0 has the highest priority."""

    def __init__(self, queue: Any, rank: int) -> None:
        super().__init__(queue._steps)
        self.queue, self.rank = queue, rank
        self.group: Group | None = None
        self.needs_take = False  # true if the node has refused the group, and only a take can show the cause

    def record_response(self) -> None:
        super().record_response()
        self.needs_take = False
        if self.group is not None and self.group.first is self:
            self.group.first, self.group.checked_at = None, time.monotonic()

    def wait_for_job(self, seconds: float) -> Steps[bool]:
        return self.steps.wait_for_job(seconds)

    def groupable_part(self) -> PartLocation | None:
        """Returns the queue's location, or None if the queue must be tried by itself."""
        layout = self.steps.layout or self.steps.grid._options.layouts.get(self.steps.spec)
        return None if layout is None or self.is_down or self.needs_take else layout.only


Members = tuple[tuple[Source, bytes], ...]  # queues, each with its serialized Part field


class Group(Watchable):
    """The queues of one node, which a single JobSelect examines."""

    def __init__(self, node: int, members: Members) -> None:
        super().__init__(members[0][0].steps)
        self.node = node
        self.sources, self.parts = [source for source, _ in members], b"".join(part for _, part in members)
        self.first: Source | None = None  # the first queue that has a job
        self.has_more = True  # true if there may be jobs besides that one
        self.checked_at = -math.inf  # both fields are from this monotonic time, or later

    def wait_for_job(self, seconds: float) -> Steps[bool]:
        call = node_request(self.node, wire.JOB_SELECT, pack_select(self.parts, math.ceil(seconds * 1000)))
        call.waits, sent_at = seconds > 0, time.monotonic()
        try:
            found = yield call
        except (NotFound, PermissionDenied):
            for source in self.sources:
                source.needs_take = True
            return True
        checked_at = min(sent_at + found.waited_us / 1e6, time.monotonic())
        if checked_at < self.checked_at or (seconds and not found.ready):
            return False
        self.first = self.sources[found.index] if found.ready else None
        self.has_more, self.checked_at = found.more, checked_at
        return self.first is not None


class Selector:
    """Groups the queues of one worker loop by node."""

    def __init__(self, sources: Sequence[Source]) -> None:
        self.sources = sources
        self.watchables: list[Watchable] = list(sources)  # the groups, and the queues that are in none
        self._groups: dict[Members, Group] = {}
        self._grouped_by: object = None  # the input from which the groups were built
        self._valid_from = 0.0  # what a node has found before this monotonic time is out of date

    def start_round(self) -> None:
        """Discards what the nodes have reported so far, and updates the groups."""
        self._valid_from = time.monotonic()
        if len(self.sources) <= UNGROUPED_MAX:
            return
        parts = [source.groupable_part() for source in self.sources]
        if parts != self._grouped_by:
            self._grouped_by = parts
            self._regroup(parts)

    def _regroup(self, parts: Sequence[PartLocation | None]) -> None:
        by_node: dict[int, list[tuple[Source, bytes]]] = {}
        for source, part in zip(self.sources, parts):
            source.group = None
            if part:
                node = part.address // source.steps.grid.config.segment_size
                by_node.setdefault(node, []).append((source, part.field))
        earlier, self._groups = self._groups, {}
        for node, queues in by_node.items():
            for start in range(0, len(queues), GROUP_MAX):
                members = tuple(queues[start : start + GROUP_MAX])
                group = self._groups[members] = earlier.get(members) or Group(node, members)
                for source in group.sources:
                    source.group = group
        self.watchables = [*self._groups.values(), *(source for source in self.sources if source.group is None)]

    def spread_outage(self, failed: Watchable) -> None:
        """Skips all that may be on the node of a request that has failed. Each would hold up the worker again."""
        nodes = failed.find_node(), None
        for one in self.watchables:
            one.is_down |= one.find_node() in nodes

    def expects_job(self, was_idle: bool) -> bool:
        """Returns true if trying the queues is probably cheaper than waiting for them. See BaseLoop.was_idle."""
        return any(
            (one.first or one.has_more) if isinstance(one, Group) else not was_idle
            for one in self.watchables
            if not one.is_down
        )

    def candidates(self) -> Iterator[Watchable]:
        """Yields each Source to take from, in order of priority. Before it resumes after a Group, the caller must call
        its wait_for_job(0). The caller skips whatever is down."""
        valid_from = max(self._valid_from, time.monotonic() - REPORT_AGE_MAX_S)
        for source in self.sources:
            group = source.group
            if group and source is group.sources[0] and (group.is_down or group.checked_at < valid_from):
                yield group
            if group is None or source.needs_take:
                yield source
            elif group.first and group.first.rank <= source.rank and not group.is_down:
                yield group.first
                return  # the job is gone, and nothing is known of the group's later queues
