# SPDX-License-Identifier: Apache-2.0
"""The base of dictionaries, job queues and logs. Each consists of parts: regions on a single node, which executes every
step atomically.

Operations are generators of calls, so that the blocking and the asyncio interface share them.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from .._base import names, wire
from .._base.units import Duration, Size, to_bytes, to_seconds, check_whole_number
from .._data import region_requests, regions, strict_names
from .._data.calls import explain_old_server, result, run_plan
from .._data.driver import Steps
from .._txn.coordinator import Reason, Says
from .._txn.plan import Plan, Share
from .._data.retries import NO_RETRIES
from ..errors import Error, InvalidArgument, NotFound, ResourceExhausted, TimedOut
from .layout import Layout, PartLocation
from .opening import Opener
from .placement import ALIGNMENT, LENGTH_MIN, given_length, grow_region, may_start_small, round_up
from .requests import Message, Parser, part_request
from .single_flight import run_shared
from .values import Codec, Serializer
from .waits import Missing

if TYPE_CHECKING:
    from ..config import Config
    from .call_order import CallOrder

SECONDS_MAX = (1 << 42) / 1000  # the nodes' limit for expiry times, periods and delays
SIZE_MIN = 1000000  # "1MB" is accepted, and rounded up to LENGTH_MIN
LAYOUTS_MAX = 4096  # how many layouts a Grid keeps for new handles
STEPS_MAX = 100  # of a transaction on one node
RELEASES = ("job_done", "job_retry")  # steps that do not queue behind other calls
JOB_LOOKUPS = (*RELEASES, "job_take", "job_keep", "job_cancel")  # steps that change nothing in an empty queue
PRESENT, ABSENT, VERSION = 1, 2, 3  # enum Refusal
FULL, NO_JOB, JOB_LOST, TYPE, RANGE = 4, 5, 6, 7, 8
Step, StepResult = wire.MESSAGES["mcomp.v1.Step"], wire.MESSAGES["mcomp.v1.StepResult"]
OpenPartResult = wire.MESSAGES["mcomp.v1.OpenPartResult"]
# protobuf tag of each kind of step
STEP_TAGS = {one.name: wire.varint(one.number << 3 | 2) for one in Step.DESCRIPTOR.oneofs_by_name["step"].fields}


# ---- arguments ----


def milliseconds(duration: Duration | None) -> int:
    """Converts an expiry to milliseconds. None becomes 0, which means never."""
    if duration is None:
        return 0
    seconds = to_seconds(duration)
    if not 0 < seconds <= SECONDS_MAX:
        raise InvalidArgument(f"{seconds} is not a valid duration: use seconds above 0, up to {SECONDS_MAX}")
    return math.ceil(seconds * 1000)


def check_integer(value: int, what: str, maximum: int) -> int:
    """Returns the value. Raises InvalidArgument if it is out of range."""
    if not 0 <= value <= maximum:
        raise InvalidArgument(f"{what} {value} is out of range: use a positive integer up to {maximum}")
    check_whole_number(value, what)
    return value


# ---- steps ----


def pack_step(config: Config, kind: str, message: Message | wire.Rope) -> wire.Packed:
    """Returns a serialized Step without its Part field. Raises InvalidArgument if it does not fit into a request."""
    step: wire.Packed = (
        Step(**{kind: message}).SerializeToString()
        if isinstance(message, dict)
        else wire.field(STEP_TAGS[kind], message)
    )
    if len(step) > config.max_message:
        raise InvalidArgument(
            f"a value of about {len(step)} bytes: server.max_message = {config.max_message} is too small. Raise it, or store the value in parts"
        )
    return step


class StepShare(Share):
    """A node's share of a transaction that has one step and no byte ranges."""

    refusal = 0
    found: Any = None  # the StepResult message

    def __init__(self, node: int, step: wire.Packed) -> None:  # pylint: disable=super-init-not-called
        self.node, self.step, self.length = node, step, len(step)

    @property
    def has_answer(self) -> bool:
        return True

    def pack(self) -> list[wire.Buffer]:
        return wire.to_buffers(wire.field(b"\x2a", self.step))

    def take_step(self, data: bytearray, end: int, number: int) -> bool:
        found = wire.take_step(data, end, number)
        if found is None:
            return False
        self.found = wire.parse(StepResult, found)
        return True

    def take(self, outcome: Says, reason: Reason, result: Any) -> bool:  # pylint: disable=redefined-outer-name
        if outcome is Says.ABORTED:
            self.refusal = result.refusal
            return reason is not Reason.COMPARE or self.refusal > 0
        if outcome is not Says.COMMITTED:
            return True
        if result.steps:
            self.found = result.steps[0]
            return True
        # the response to a Resolve has the result in `answer`
        length, at = wire.take_varint(result.answer, 0, len(result.answer))
        if at < 0 or at + length > len(result.answer):
            return False
        self.found = wire.parse(StepResult, result.answer[at : at + length])
        return True


class Refused(Error):
    """Internal error: the step's precondition does not hold. Never raised to the application."""

    refusal = 0


class StepPlan(Plan):
    """A single-step transaction, which needs no splitting or range checks."""

    request = wire.EXECUTE_STEPS

    def __init__(self, config: Config, address: int, length: int, step: wire.Packed) -> None:  # pylint: disable=super-init-not-called
        self.mismatches = {}
        self.share = StepShare(address // config.segment_size, step)
        self.shares = [self.share]
        self.changed = [(address, length)]

    def refused(self) -> Error:
        error = Refused("a condition of the step does not hold")
        error.refusal = self.share.refusal
        return error


# ---- structures ----


class Structure:
    """Base class for a dictionary, job queue or log, which is opened on first use."""

    nodes = 1  # number of parts for a newly created structure
    original: Structure | None = None  # the handle of another Grid from which a transaction has copied this one
    is_compared = False  # compare_options() has run. It runs only once, since the structure may grow later
    must_exist = False  # opening raises NotFound instead of creating the structure. Only for tables
    tracks_idle = False  # opening creates a table with track_idle
    name_problem = ""  # the reason why each use of this handle is refused, or empty

    def __init__(
        self,
        grid: Any,
        prefix: str,
        name: str,
        size: Size | None,
        options: dict[str, Any],
        serializer: Serializer | None = None,
    ) -> None:
        if not isinstance(name, str):
            raise TypeError(f"the name of a dictionary, queue or log is a str, not {type(name).__name__}")
        self.region = regions.check_name(prefix + name)
        self.name_problem = strict_names.find_structure_problem(grid._options, prefix, name)
        self.label = name if names.has_label(self.region) and not names.is_plain(prefix + name) else ""
        # options are the fields for OpenPart
        self.grid, self.name, self.options = grid, self.label or self.region[len(prefix) :], options
        self.length = to_bytes(size)
        if self.length is not None:
            if self.length < SIZE_MIN:
                raise InvalidArgument(f"{self.length} bytes are too few for {name}: use 1 MiB or more")
            self.length = max(self.length, LENGTH_MIN)
        self.codec = Codec(serializer, grid._options.strict_values)
        self.layout: Layout | None = None
        # the first hashes of the parts on which a request has failed since they were last opened
        self.suspects: set[int] = set()

    @property
    def spec(self) -> tuple[Any, ...]:
        """The name and all options that opening checks. Handles with equal specs may use each other's layouts."""
        return self.name_problem or self.region, self.label, self.length

    def create_call_order(self) -> CallOrder:
        """Returns the object through which an asyncio handle runs its calls."""
        from .call_order import CallOrder  # imported lazily, since asyncio is slow to load

        return CallOrder(self)

    def cached_node(self, key: bytes) -> int | None:
        """Returns the node that stores the key, or None if the structure is not open."""
        layout = self.layout or self.grid._options.layouts.get(self.spec)
        return None if layout is None else int(layout.part_for(key).address // self.grid.config.segment_size)

    def check_name(self) -> None:
        """Raises InvalidArgument if the name is refused. Call it before each lookup of the region."""
        if self.name_problem:
            raise InvalidArgument(self.name_problem)

    def drop(self) -> Steps[None]:
        """Deletes the structure, if it exists."""
        self.check_name()
        self.unshare_layout()
        with contextlib.suppress(NotFound):
            yield from region_requests.drop(self.grid._options, self.region)

    def commit_steps(self, steps: Sequence[tuple[str, dict[str, Any]]]) -> Steps[list[Any]]:
        """Executes steps, given by kind and fields, in one transaction. Returns their StepResults."""
        if len(steps) == 1:
            kind, fields = steps[0]
            return [(yield from self.step(kind, fields, key=fields.get("key", b"")))]
        transaction = self.grid.transaction()
        for kind, fields in steps:
            transaction._step(self, kind, fields, kind, lambda found: found)
        return list((yield from transaction._commit_steps(0, 0)).steps)

    def read_state(self) -> Steps[Any]:
        """Returns the structure's current state, with its contents counted."""
        try:
            yield from self.get_layout(is_read=True)
            suspects = set(self.suspects)
            layout, state = yield from self._open(True, suspects, is_read=True)
        except Missing:
            return getattr(OpenPartResult(log={"first": 1, "next": 1}), next(iter(self.options)))
        self.check_options(state)
        self.layout = layout
        self.suspects -= suspects
        return state

    def _open(self, count: bool, suspects: set[int], is_read: bool = False) -> Steps[tuple[Layout, Any]]:
        """Opens the structure, creating it if needed, and returns its layout and state."""
        retries = NO_RETRIES
        while True:
            opened = yield from Opener(self, count, suspects, is_read).open()
            if opened is not None:
                return opened
            retries = yield from retries.pause(f"other programs keep moving, resizing or dropping {self.region}")

    def choose_id(self) -> int:
        """Returns the id for a new structure, or 0 to let the node choose one."""
        return 0

    def build_open(self, fields: dict[str, Any]) -> dict[str, Any]:
        """Returns the fields to send in an OpenPart, given those for a dictionary, queue or log."""
        return fields

    def check_part(self, found: Any) -> None:
        """Checks the OpenPartResult of any part."""

    def check_state(self, found: Any) -> Any:
        """Returns the state from an OpenPartResult. Raises FailedPrecondition if the region holds another kind of
        structure."""
        raise NotImplementedError

    def check_options(self, state: Any) -> None:
        """Raises FailedPrecondition if the structure lacks an option of this handle that would change results."""

    def compare_options(self, layout: Layout, state: Any) -> None:
        """Warns of each option that the application has given, and that the opened structure does not have."""
        requested, actual = given_length(self) * self.nodes, sum(part.length for part in layout.parts)
        if not requested or abs(actual - requested) < ALIGNMENT * len(layout.parts):  # parts are rounded up
            return
        difference = self.region, f"size={self.length}", f"with {actual} bytes"
        if actual < requested:
            self.grid._options.warn_ignored(*difference, "enlarge it with grow_region()")
        elif not may_start_small(self):  # other structures outgrow their initial size
            self.grid._options.warn_ignored(*difference)

    def query(
        self,
        kind: int,
        message: Message | Callable[[], Message],
        waits: bool = False,
        key: bytes = b"",
        parser: Parser = None,
    ) -> Steps[Any]:
        """Sends a read-only request to the part that stores `key`, reopening the structure if it has moved. `message`
        omits the Part field; if it is a function, it is called for each attempt. `waits` is set if the node may delay
        its response. Raises Missing."""
        retries = NO_RETRIES
        while True:
            layout = self.layout or (yield from self.get_layout(is_read=True))
            part = layout.part_for(key)
            call = part_request(
                self.grid.config, part, kind, message() if callable(message) else message, parser=parser
            )
            call.waits = waits
            try:
                return (yield call)
            except NotFound as error:  # the part has grown, moved, been split or been replaced since it was opened
                self.forget(layout, part)
                retries = yield from retries.pause(error)
            except Error as error:
                self.unshare_layout()
                raise explain_old_server(
                    error, part.address // self.grid.config.segment_size, f"operation {call.operation}"
                ) from None

    def step(self, kind: str, message: Message | wire.Rope, wait: float = 0, key: bytes = b"") -> Steps[Any]:
        """Executes one step on the part that stores `key`, and returns its StepResult. Grows a full region if possible.
        The node may wait `wait` seconds for a job. Raises Refused, and for JOB_LOOKUPS also Missing."""
        config = self.grid.config
        end = time.monotonic() + wait
        step = pack_step(config, kind, message)
        retries = NO_RETRIES
        while True:
            layout = self.layout or (yield from self.get_layout(kind in JOB_LOOKUPS))
            part = layout.part_for(key)
            plan = StepPlan(config, part.address, part.length, part.field + step)
            call = run_plan(plan, result).named(kind)
            if wait:
                plan.wait(max(0.0, end - time.monotonic()))
                call.waits = True
            elif kind in RELEASES:
                call.window = "release", plan.share.node
            try:
                yield call
                return plan.share.found
            except Refused as error:
                if error.refusal != FULL:
                    raise
                yield from self.grow_part(layout, part)
                retries = yield from retries.pause(f"{self.name} is still full after growing")
            except NotFound as error:
                self.forget(layout, part)
                retries = yield from retries.pause(error)
            except Error as error:
                self.unshare_layout()
                raise explain_old_server(error, plan.share.node, f"operation {kind}") from None
            finally:
                if self.grid._options.near_caches.by_region:
                    self.invalidate_cached((key,))

    def invalidate_cached(self, keys: Sequence[bytes] | None = None) -> None:
        """Removes these keys, or all, from the near cache. Call it after each write, even one that has failed."""
        self.grid._options.near_caches.invalidate(self.region, keys)
        if self.original is not None:
            self.original.invalidate_cached(keys)

    def get_layout(self, is_read: bool = False) -> Steps[Layout]:
        """Returns the cached layout, opening the structure if needed. Concurrent calls share one open, also among equal
        handles. Other threads and tasks may invalidate the cache at any time. With `is_read`, it may raise Missing."""
        layout = self.layout
        if layout is None and not self.suspects:
            layout = self.layout = self.grid._options.layouts.get(self.spec)
        if layout is None:
            suspects = set(self.suspects)
            layout, state = yield from run_shared(
                ("open", self.grid, self.name_problem or self.region, self.length, repr(self.options), is_read),
                self._open(False, suspects, is_read),
            )
            self.check_options(state)
            self.suspects -= suspects  # if the shared open has skipped one of them, the next request adds it again
            self.layout = layout
            if not self.is_compared:
                self.is_compared = True
                self.compare_options(layout, state)
            self._share_layout(layout)
        return layout

    def _share_layout(self, layout: Layout) -> None:
        """Lets new handles start with this layout. The nodes refuse their requests if it is out of date by then."""
        layouts = self.grid._options.layouts
        layouts[self.spec] = layout
        if len(layouts) > LAYOUTS_MAX:
            with contextlib.suppress(KeyError):  # other threads have emptied it
                layouts.popitem(last=False)

    def unshare_layout(self) -> None:
        """Makes new handles open the structure. Call it after any failed request, since a node that is down cannot
        report that the structure has left it."""
        self.grid._options.layouts.pop(self.spec, None)

    def forget(self, layout: Layout, part: PartLocation) -> None:
        """Invalidates the cached layout after a request has failed on one of its parts, so that the next operation
        reopens the structure."""
        self.suspects.add(part.first)
        self.unshare_layout()
        if self.layout is layout:
            self.layout = None

    def grow_part(self, layout: Layout, part: PartLocation) -> Steps[None]:
        """Grows a full part by half, unless it has changed meanwhile, and invalidates the cached layout."""
        yield from run_shared(("grow", self.grid, part.info), self._grow(part))
        self.forget(layout, part)

    def _grow(self, part: PartLocation) -> Steps[None]:
        try:
            if part.info in (yield from regions.list_regions(self.grid.config, part.info.name)):
                yield from grow_region(self.grid, part.info.name, round_up(part.length * 3 // 2), once=True)
        except Error as error:
            try:
                now = yield from regions.list_regions(self.grid.config, part.info.name)
            except TimedOut:  # the first error has used up the time, and has the cause
                now = [part.info]
            if part.info in now:
                if not isinstance(error, ResourceExhausted):
                    raise
                raise ResourceExhausted(
                    f"{self.name} is full, and its region {part.info.name} of {part.length} bytes cannot grow: {error}"
                ) from None
