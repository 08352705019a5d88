# SPDX-License-Identifier: Apache-2.0
"""The base of dictionaries, job queues and logs. Each consists of parts: regions on a single node, which executes every step atomically.

Operations are generators of calls, so that the blocking and the asyncio interface share them.
"""
from __future__ import annotations

import itertools
import math
import time
import zlib
from typing import TYPE_CHECKING, Any, Union

from .._base import wire
from .._conn.ops import NO_EPOCHS, Epochs, NodeOp, Question
from .._data import regions
from .._data.calls import Call, result, run_plan
from .._data.epochs import are_stale, confirm
from .._data.regions import RegionBase, RegionInfo, Steps
from .._txn.coordinator import Reason, Says
from .._txn.plan import Plan, Share
from ..errors import Aborted, AlreadyExists, Error, FailedPrecondition, InvalidArgument, NotFound, OutOfRange, ResourceExhausted, Status, make_error

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from ..config import Config

KIB, MIB = 1 << 10, 1 << 20
ALIGNMENT, LENGTH_MIN, LENGTH_MAX = 64 * KIB, MIB, 256 * MIB  # alignment and length bounds of regions whose size the user does not specify
FREE_DIVISOR = 16  # by default, a region gets 1/FREE_DIVISOR of its node's free space
GROWTH = 4  # if possible, a region is placed so that it can grow by this factor
SECONDS_MAX = (1 << 42) / 1000  # the nodes' limit for expiry times, periods and delays
UNITS = {"": 1, "KiB": KIB, "MiB": MIB, "GiB": 1 << 30, "TiB": 1 << 40}
FULL, NO_JOB, JOB_LOST, TYPE, RANGE = 4, 5, 6, 7, 8  # enum Refusal
Step, StepResult = wire.MESSAGES["mcomp.v1.Step"], wire.MESSAGES["mcomp.v1.StepResult"]
STEP_TAGS = {one.name: wire.varint(one.number << 3 | 2) for one in Step.DESCRIPTOR.oneofs_by_name["step"].fields}  # protobuf tag of each kind of step
REQUESTS = wire.Request.DESCRIPTOR.fields_by_number
REQUEST_NAMES = {number: one.name for number, one in REQUESTS.items()}  # operation names for hooks
REGION_GONE_ERRORS = (NotFound, OutOfRange)  # the region was dropped, or a restore removed or shortened it
Message = Union[bytes, "dict[str, Any]"]  # a serialized message, or its fields


# ---- arguments ----

def parse_size(size: int | str | None) -> int | None:
    """Converts a size, given as a number or a string such as "512MiB", to bytes."""
    if not isinstance(size, str):
        return size
    digits = size.rstrip("KMGTiB")
    if not digits.isdecimal() or size[len(digits):] not in UNITS:
        raise InvalidArgument(f"{size!r} is no size: write it as 512MiB or 1GiB")
    return int(digits) * UNITS[size[len(digits):]]


def milliseconds(seconds: float | None) -> int:
    """Converts an expiry from seconds to milliseconds. None becomes 0, which means never."""
    if seconds is None:
        return 0
    if not 0 < seconds <= SECONDS_MAX:
        raise InvalidArgument(f"{seconds} is not a valid duration: use seconds above 0, up to {SECONDS_MAX}")
    return math.ceil(seconds * 1000)


def check_integer(value: int, what: str, maximum: int) -> int:
    """Returns the value. Raises InvalidArgument if it is out of range."""
    if not 0 <= value <= maximum:
        raise InvalidArgument(f"{what} {value} is out of range: use a positive integer up to {maximum}")
    return value


# ---- requests ----

class PartOp(NodeOp):
    """A read-only request to a data structure."""

    def __init__(self, engine: Engine, timeout: float, question: Question) -> None:
        super().__init__(engine, timeout, question.node, question.kind, {}, lambda _: True)
        self.question = question

    def encode(self, piece: Any, timeout_ms: int) -> list[wire.Buffer]:
        return [wire.ask_request(piece.id, timeout_ms, piece.kind, self.question.body, self.question.epoch)]


class StepShare(Share):
    """A node's share of a transaction that has one step and no byte ranges."""

    refusal = 0
    found: Any = None  # the StepResult message

    def __init__(self, node: int, step: bytes) -> None:  # pylint: disable=super-init-not-called
        self.node, self.step, self.length = node, step, len(step)

    @property
    def has_answer(self) -> bool:
        return True

    def pack(self) -> list[wire.Buffer]:
        return [wire.field(b"\x2a", self.step)]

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
        length, at = wire.take_varint(result.answer, 0, len(result.answer))  # the response to a Resolve has the result in `answer`
        if at < 0 or at + length > len(result.answer):
            return False
        self.found = wire.parse(StepResult, result.answer[at:at + length])
        return True


class Refused(Error):
    """Internal error: the step's precondition does not hold. Never raised to the application."""

    refusal = 0


class StepPlan(Plan):
    """A single-step transaction, which needs no splitting or range checks."""

    request = wire.EXECUTE_STEPS

    def __init__(self, config: Config, address: int, length: int, step: bytes) -> None:  # pylint: disable=super-init-not-called
        self.mismatches = {}
        self.share = StepShare(address // config.segment_size, step)
        self.shares = [self.share]
        self.changed = [(address, length)]

    def refused(self) -> Error:
        error = Refused("a condition of the step does not hold")
        error.refusal = self.share.refusal
        return error


# ---- structures and their regions ----

class PartLocation:
    """The location and id of one part of a structure, as in the Part message."""

    def __init__(self, region: RegionInfo, number: int) -> None:
        self.region, self.address, self.length, self.number = region.name, region.address, region.length, number  # number is the structure's id
        self.field = wire.field(b"\x0a", wire.MESSAGES["mcomp.v1.Part"](address=region.address, length=region.length, id=number).SerializeToString())
        self.later: list[PartLocation] = []  # the other parts of a partitioned dictionary

    def part_for(self, key: bytes) -> PartLocation:
        """Returns the part that stores the key."""
        number = zlib.crc32(key) * (len(self.later) + 1) >> 32 if self.later else 0
        return self.later[number - 1] if number else self


def explain_old_server(error: Error, node: int) -> Error:
    """Replaces an UNIMPLEMENTED error with one that asks for a server upgrade. Returns other errors unchanged."""
    if error.status is not Status.UNIMPLEMENTED:
        return error
    return make_error(error.status, f"the server of node {node} is of an earlier release, which has no dictionaries, queues and logs: upgrade it", node=node)


class Structure:
    """Base class for a dictionary, job queue or log, which is opened on first use."""

    nodes = 1  # number of parts for a newly created structure

    def __init__(self, grid: Any, prefix: str, name: str, size: int | str | None, options: dict[str, Any]) -> None:
        self.grid, self.name, self.options = grid, name, options  # options are the fields for OpenPart
        self.region = regions.check_name(prefix + name)
        self.length = parse_size(size)
        if self.length is not None and self.length < LENGTH_MIN:
            raise InvalidArgument(f"{self.length} bytes are too few for {name}: use 1 MiB or more")
        self.location: PartLocation | None = None

    def _create(self, name: str, number: int = 0, parent: RegionInfo | None = None) -> Steps[RegionInfo]:
        """Creates the region of part `number`, or returns the one that another client has just created. Hashes the name to spread structures over the nodes.
        Raises NotFound if `parent`, the first part, no longer exists."""
        config = self.grid.config
        try:
            directory = yield from regions.load(config)
        except NotFound:
            yield from regions.create_directory(config)
            directory = yield from regions.load(config)
        first, last_error = (zlib.crc32(self.name.encode()) + number) % config.nodes, ResourceExhausted("")
        given = self.length and max(LENGTH_MIN, -(-self.length // self.nodes // ALIGNMENT) * ALIGNMENT if self.nodes > 1 else self.length)
        for node, can_grow in itertools.product([*range(first, config.nodes), *range(first)], [True, False] if self.length is None else [False]):
            begin, end = node * config.segment_size, min((node + 1) * config.segment_size, directory.begin)
            free = end - begin - sum(max(0, min(one.info.end, end) - max(one.info.address, begin)) for one in directory.entries)
            length = given or max(LENGTH_MIN, min(free // FREE_DIVISOR, LENGTH_MAX) // ALIGNMENT * ALIGNMENT)
            # other clients use the same alignment, which leaves each region space to grow
            alignment = 1 << (GROWTH * length - 1).bit_length() if can_grow else ALIGNMENT
            spec = regions.region_spec(config, name, length, None, None, alignment, node, None)
            yield from self._check_node_support(node)
            try:
                return (yield from regions.create(config, spec, node, False, parent))
            except AlreadyExists:
                return (yield from regions.look_up(config, name))
            except ResourceExhausted as error:
                last_error = error
        raise last_error

    def _check_node_support(self, node: int) -> Steps[None]:
        """Checks that the node supports data structures, so that no unusable region is created on it. A node that does rejects the empty request as invalid."""
        try:
            yield self._node_request(node, wire.OPEN_PART, b"")
        except InvalidArgument:
            pass
        except Error as error:
            raise explain_old_server(error, node) from None

    def _list_regions(self) -> Steps[dict[str, RegionInfo]]:
        """Returns all regions of the grid, by name."""
        return {info.name: info for info in (yield from regions.list_regions(self.grid.config))}

    def open(self, count: bool = False) -> Steps[Any]:
        """Opens the structure, creating it if needed, and returns its state."""
        while True:
            seen = dict(self.grid._options.region_epochs)
            regions_by_name = yield from self._list_regions()
            info = regions_by_name[self.region] = regions_by_name.get(self.region) or (yield from self._create(self.region))
            try:
                found = yield from self._open_region(self._region_handle(info, seen), 0, {"count": count}, self.options)
            except REGION_GONE_ERRORS:
                if (yield from self._list_regions()).get(self.region) == info:
                    raise
                continue  # the region was dropped or resized meanwhile
            state = self.check_state(found)
            part = PartLocation(info, found.id)
            parts = found.dict.options.parts if found.HasField("dict") else 1
            if parts < 2 or (yield from self._open_later_parts(regions_by_name, seen, part, parts, state, count)):
                self.location = part
                return state

    def _region_handle(self, info: RegionInfo, seen: Epochs) -> RegionBase:
        """Returns a handle for a region that was found in the directory after the nodes had reported the epochs `seen`."""
        region = RegionBase(info)
        region.grid, region.epochs = self.grid, dict(seen)
        return region

    def _open_region(self, region: RegionBase, number: int, open_fields: dict[str, Any], create_fields: dict[str, Any]) -> Steps[Any]:
        """Opens or creates one part, and returns the OpenPartResult. `number` is the required id, or 0 for any."""
        info = region.info
        first, last = (address // self.grid.config.segment_size for address in (info.address, info.end - 1))
        if first != last:
            raise FailedPrecondition(f"the region {info.name} extends from node {first} to node {last}, and it has to be on one: save the "
                                     "region to a file, drop it, create it again with --node, and load the file")
        part = PartLocation(info, number)
        try:
            return (yield from self._send_open(region, part, open_fields))
        except NotFound:
            if not number and "dict" in create_fields:
                part, create_fields = yield from self._plan_first_part(info, create_fields)
            return (yield from self._send_open(region, part, {**open_fields, **create_fields}))
        except Error as error:
            raise explain_old_server(error, first) from None

    def _send_open(self, region: RegionBase, part: PartLocation, message: Message) -> Steps[Any]:
        """Sends OpenPart guarded by epochs, so that the node never opens or creates a structure in another region's bytes. Raises one of REGION_GONE_ERRORS
        if the region no longer exists."""
        while True:
            epochs = yield from confirm(region, [(part.address, part.length)])
            try:
                return (yield self._part_request(part, wire.OPEN_PART, message, epochs))
            except Aborted:
                if not are_stale(region, epochs):
                    raise

    def _plan_first_part(self, first: RegionInfo, create_fields: dict[str, Any]) -> Steps[tuple[PartLocation, dict[str, Any]]]:
        """Returns the location and options for creating a missing part 0. If its node has lost its memory, the later parts still belong to the dictionary,
        so part 0 gets their id and count."""
        number, options = 0, dict(create_fields["dict"])
        regions_by_name = (yield from regions.load(self.grid.config)).regions()
        later = [info for info in regions_by_name if regions.parent_dictionary(info) == first.name and info.id > first.id and first in regions_by_name]
        if later:
            options["parts"] = 1 + max(int(info.name[len("dict-"):info.name.index("/")]) for info in later)
        for info in later:
            try:
                found = yield self._part_request(PartLocation(info, 0), wire.OPEN_PART, {})
            except NotFound:  # this part was lost too
                continue
            number, options["cache"] = found.id, found.dict.options.cache
            break
        return PartLocation(first, number), {"dict": options}

    def _open_later_parts(self, regions_by_name: dict[str, RegionInfo], seen: Epochs, part: PartLocation, parts: int, state: Any, count: bool) -> Steps[bool]:
        """Opens the later parts of a partitioned dictionary, creating any that its creator did not get to, and adds their counts to `state`. Returns false
        if the dictionary was dropped meanwhile. `regions_by_name` includes part 0, and `seen` has the epochs from before it was read."""
        name = ""
        try:
            for number in range(1, parts):
                name = f"dict-{number}/{self.name}"
                info = regions_by_name.get(name) or (yield from self._create(name, number, regions_by_name[self.region]))
                found = yield from self._open_region(self._region_handle(info, seen), part.number, {"count": count}, {"dict": {"cache": state.options.cache}})
                part.later.append(PartLocation(info, found.id))
                for one in ("entries", "used_bytes", "room_bytes", "dropped"):
                    setattr(state, one, getattr(state, one) + getattr(found.dict, one))
        except REGION_GONE_ERRORS:
            now = yield from self._list_regions()
            # if the entries differ, the dictionary was dropped or has grown meanwhile
            if name in regions_by_name and all(now.get(one) == regions_by_name[one] for one in (self.region, name)):
                raise FailedPrecondition(f"the region {name} is left from an earlier dictionary {self.name}: run 'mcomp region drop {self.region}', which "
                                         "drops this one, too") from None
            return False
        return True

    def check_state(self, found: Any) -> Any:
        """Returns the state from an OpenPartResult. Raises FailedPrecondition if the region holds another kind of structure."""
        raise NotImplementedError

    def _part_request(self, part: PartLocation, kind: int, message: Message, epochs: Epochs = NO_EPOCHS) -> Call[Any]:
        rest = message if isinstance(message, bytes) else wire.MESSAGES[REQUESTS[kind].message_type.full_name](**message).SerializeToString()
        node = part.address // self.grid.config.segment_size
        return self._node_request(node, kind, part.field + rest, epochs.get(node, 0))

    @staticmethod
    def _node_request(node: int, kind: int, body: bytes, epoch: int = 0) -> Call[Any]:
        question = Question(node, kind, body, epoch)
        call: Call[Any] = Call((), lambda engine, timeout: PartOp(engine, timeout, question).begin(), result)
        call.question, call.operation = question, REQUEST_NAMES[kind]
        return call

    def query(self, kind: int, message: Message, waits: bool = False, key: bytes = b"", number: int = 0) -> Steps[Any]:
        """Sends a read-only request, reopening the structure if it has moved. `message` omits the Part field. `waits` is set if the node may delay its
        response. The request goes to the part that stores `key`, or to part `number`; returns None if there is no such part."""
        while True:
            root = self.location or (yield from self.get_location())
            if number > len(root.later):
                return None
            call = self._part_request(root.later[number - 1] if number else root.part_for(key), kind, message)
            call.waits = waits
            try:
                return (yield call)
            except NotFound:  # the region has grown or been replaced since it was opened
                self.forget(root)

    def step(self, kind: str, message: Message, wait: float = 0, key: bytes = b"") -> Steps[Any]:
        """Executes one step on the part that stores `key`, and returns its StepResult. Grows a full region if possible. The node may wait `wait` seconds for
        a job. Raises Refused."""
        config = self.grid.config
        end = time.monotonic() + wait
        step = wire.field(STEP_TAGS[kind], message) if isinstance(message, bytes) else Step(**{kind: message}).SerializeToString()
        if len(step) > config.max_message:
            raise InvalidArgument(f"a value of about {len(step)} bytes: server.max_message = {config.max_message} is too small. Use 2MiB or more")
        while True:
            root = self.location or (yield from self.get_location())
            part = root.part_for(key)
            plan = StepPlan(config, part.address, part.length, part.field + step)
            call = run_plan(plan, result).named(kind)
            if wait:
                plan.wait(max(0.0, end - time.monotonic()))
                call.waits = True
            try:
                yield call
                return plan.share.found
            except Refused as error:
                if error.refusal != FULL:
                    raise
                yield from self.grow_part(root, part)
            except NotFound:
                self.forget(root)

    def get_location(self) -> Steps[PartLocation]:
        """Returns the cached location, opening the structure if needed. Other threads and tasks may invalidate the cache at any time."""
        part = self.location
        while part is None:
            yield from self.open()
            part = self.location
        return part

    def forget(self, root: PartLocation) -> None:
        """Invalidates the cached location, so that the next operation reopens the structure."""
        if self.location is root:
            self.location = None

    def grow_part(self, root: PartLocation, part: PartLocation) -> Steps[None]:
        """Grows a full part, and invalidates the cached location."""
        yield from self._grow(part)
        self.forget(root)

    def _grow(self, part: PartLocation) -> Steps[None]:
        """Grows the region by half, unless another client already has."""
        try:
            info = yield from regions.look_up(self.grid.config, part.region)
        except NotFound:
            return
        if info.length > part.length:
            return
        try:
            yield from regions.grow(self.grid.config, part.region, (part.length * 3 // 2 + ALIGNMENT - 1) // ALIGNMENT * ALIGNMENT)
        except Error as error:
            raise ResourceExhausted(f"{self.name} is full, and its region {part.region} of {part.length} bytes cannot grow: {error}") from None
