# SPDX-License-Identifier: Apache-2.0
"""What dictionaries, queues of jobs and logs have in common: a region on one node, which executes each step at one instant.

As in _data/regions.py, what needs the grid is a generator of calls, so that both interfaces share it."""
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
from .._data.epochs import are_old, confirm
from .._data.regions import Named, RegionInfo, Steps
from .._txn.coordinator import Reason, Says
from .._txn.plan import Plan, Share
from ..errors import Aborted, AlreadyExists, Error, FailedPrecondition, InvalidArgument, NotFound, OutOfRange, ResourceExhausted, Status, make_error

if TYPE_CHECKING:
    from .._conn.engine import Engine
    from ..config import Config

KIB, MIB = 1 << 10, 1 << 20
ALIGNMENT, LENGTH_LEAST, LENGTH_MOST = 64 * KIB, MIB, 256 * MIB  # of a region whose size the user does not give
OF_FREE = 16  # it gets this part of what is free on its node,
GROWTH = 4  # and has room to become so many times as long, if that can be
SECONDS_MAX = (1 << 42) / 1000  # of expiry times, periods and delays, as on the nodes
UNITS = {"": 1, "KiB": KIB, "MiB": MIB, "GiB": 1 << 30, "TiB": 1 << 40}
FULL, NO_JOB, JOB_LOST, TYPE, RANGE = 4, 5, 6, 7, 8  # enum Refusal
Step, StepResult = wire.MESSAGES["mcomp.v1.Step"], wire.MESSAGES["mcomp.v1.StepResult"]
STEPS = {one.name: wire.varint(one.number << 3 | 2) for one in Step.DESCRIPTOR.oneofs_by_name["step"].fields}  # tags
REQUESTS = wire.Request.DESCRIPTOR.fields_by_number
NAMES = {number: one.name for number, one in REQUESTS.items()}  # for hooks
GONE = (NotFound, OutOfRange)  # a region was dropped, or a snapshot was restored in which it is missing or shorter
Message = Union[bytes, "dict[str, Any]"]  # packed, or its fields


# ---- arguments ----

def length_of(size: int | str | None) -> int | None:
    """Bytes, given as a number or as "512MiB"."""
    if not isinstance(size, str):
        return size
    digits = size.rstrip("KMGTiB")
    if not digits.isdecimal() or size[len(digits):] not in UNITS:
        raise InvalidArgument(f"{size!r} is no size: write it as 512MiB or 1GiB")
    return int(digits) * UNITS[size[len(digits):]]


def milliseconds(seconds: float | None) -> int:
    """0: no end."""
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
    """A question about a dictionary or queue."""

    def __init__(self, engine: Engine, timeout: float, question: Question) -> None:
        super().__init__(engine, timeout, question.node, question.kind, {}, lambda _: True)
        self.question = question

    def encode(self, piece: Any, timeout_ms: int) -> list[wire.Buffer]:
        return [wire.ask_request(piece.id, timeout_ms, piece.kind, self.question.body, self.question.epoch)]


class StepShare(Share):
    """What the node has to do, and its answer. It has no ranges."""

    refusal = 0
    found: Any = None  # StepResult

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

    def take(self, says: Says, reason: Reason, result: Any) -> bool:  # pylint: disable=redefined-outer-name
        if says is Says.ABORTED:
            self.refusal = result.refusal
            return reason is not Reason.COMPARE or self.refusal > 0
        if says is not Says.COMMITTED:
            return True
        if result.steps:
            self.found = result.steps[0]
            return True
        length, at = wire.take_varint(result.answer, 0, len(result.answer))  # the answer to a Resolve
        if at < 0 or at + length > len(result.answer):
            return False
        self.found = wire.parse(StepResult, result.answer[at:at + length])
        return True


class Refused(Error):
    """A condition of the step does not hold. Never seen by users."""

    refusal = 0


class StepPlan(Plan):
    """A transaction that consists of one step, so there is nothing to cut or to check."""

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


# ---- a region ----

class Place:
    """Where it lies: the message Part."""

    def __init__(self, region: RegionInfo, number: int) -> None:
        self.region, self.address, self.length, self.number = region.name, region.address, region.length, number  # number: its id
        self.field = wire.field(b"\x0a", wire.MESSAGES["mcomp.v1.Part"](address=region.address, length=region.length, id=number).SerializeToString())
        self.later: list[Place] = []  # of a dictionary on several nodes, the other parts

    def of(self, key: bytes) -> Place:
        """The part that has a key."""
        number = zlib.crc32(key) * (len(self.later) + 1) >> 32 if self.later else 0
        return self.later[number - 1] if number else self


def explain_older(error: Error, node: int) -> Error:
    """The same, unless the node does not know such requests."""
    if error.status is not Status.UNIMPLEMENTED:
        return error
    return make_error(error.status, f"the server of node {node} is of an earlier release, which has no dictionaries, queues and logs: upgrade it", node=node)


class Part:
    """A dictionary or queue that is opened when it is first used."""

    nodes = 1  # of a new one

    def __init__(self, grid: Any, prefix: str, name: str, size: int | str | None, options: dict[str, Any]) -> None:
        self.grid, self.name, self.options = grid, name, options  # options: for OpenPart
        self.region = regions.check_name(prefix + name)
        self.length = length_of(size)
        if self.length is not None and self.length < LENGTH_LEAST:
            raise InvalidArgument(f"{self.length} bytes are too few for {name}: use 1 MiB or more")
        self.part: Place | None = None

    def _create(self, name: str, number: int = 0, beside: RegionInfo | None = None) -> Steps[RegionInfo]:
        """The region of a part, or that of a faster program. The node depends on the name, so that they are spread. beside: the first part, which has to be
        there, else :class:`NotFound`."""
        config = self.grid.config
        try:
            directory = yield from regions.load(config)
        except NotFound:
            yield from regions.make(config)
            directory = yield from regions.load(config)
        first, missing = (zlib.crc32(self.name.encode()) + number) % config.nodes, ResourceExhausted("")
        given = self.length and max(LENGTH_LEAST, -(-self.length // self.nodes // ALIGNMENT) * ALIGNMENT if self.nodes > 1 else self.length)
        for node, roomy in itertools.product([*range(first, config.nodes), *range(first)], [True, False] if self.length is None else [False]):
            begin, end = node * config.segment_size, min((node + 1) * config.segment_size, directory.begin)
            free = end - begin - sum(max(0, min(one.info.end, end) - max(one.info.address, begin)) for one in directory.entries)
            length = given or max(LENGTH_LEAST, min(free // OF_FREE, LENGTH_MOST) // ALIGNMENT * ALIGNMENT)
            alignment = 1 << (GROWTH * length - 1).bit_length() if roomy else ALIGNMENT  # others have such an alignment, too
            wanted = regions.wish(config, name, length, None, None, alignment, node, None)
            yield from self._check_release(node)
            try:
                return (yield from regions.create(config, wanted, node, False, beside))
            except AlreadyExists:
                return (yield from regions.look_up(config, name))
            except ResourceExhausted as error:
                missing = error
        raise missing

    def _check_release(self, node: int) -> Steps[None]:
        """Before a region is made on a node, so that none is left behind if the node does not know dictionaries. One that does refuses the question, as it
        names no region."""
        try:
            yield self._ask_node(node, wire.OPEN_PART, b"")
        except InvalidArgument:
            pass
        except Error as error:
            raise explain_older(error, node) from None

    def _regions(self) -> Steps[dict[str, RegionInfo]]:
        """All of the grid, by their names."""
        return {info.name: info for info in (yield from regions.names(self.grid.config))}

    def open(self, count: bool = False) -> Steps[Any]:
        """Find or make it. Returns its state."""
        while True:
            seen = dict(self.grid._options.region_epochs)
            there = yield from self._regions()
            info = there[self.region] = there.get(self.region) or (yield from self._create(self.region))
            try:
                found = yield from self._open_region(self._named(info, seen), 0, {"count": count}, self.options)
            except GONE:
                if (yield from self._regions()).get(self.region) == info:
                    raise
                continue  # it was dropped meanwhile, or has another length
            state = self.check(found)
            part = Place(info, found.id)
            parts = found.dict.options.parts if found.HasField("dict") else 1
            if parts < 2 or (yield from self._open_later(there, seen, part, parts, state, count)):
                self.part = part
                return state

    def _named(self, info: RegionInfo, seen: Epochs) -> Named:
        """A region that the directory had after the nodes had told of these epochs."""
        region = Named(info)
        region.grid, region.epochs = self.grid, dict(seen)
        return region

    def _open_region(self, region: Named, number: int, only_open: dict[str, Any], make: dict[str, Any]) -> Steps[Any]:
        """The OpenPartResult. number: the id that it must have; 0: any."""
        info = region.info
        first, last = (address // self.grid.config.segment_size for address in (info.address, info.end - 1))
        if first != last:
            raise FailedPrecondition(f"the region {info.name} extends from node {first} to node {last}, and it has to be on one: save the "
                                     "region to a file, drop it, create it again with --node, and load the file")
        part = Place(info, number)
        try:
            return (yield from self._ask_to_open(region, part, only_open))
        except NotFound:
            if not number and "dict" in make:
                part, make = yield from self._find_rest(info, make)
            return (yield from self._ask_to_open(region, part, {**only_open, **make}))
        except Error as error:
            raise explain_older(error, first) from None

    def _ask_to_open(self, region: Named, part: Place, message: Message) -> Steps[Any]:
        """Only as long as the region is there. Else the node might open, or make, something in the bytes of another region. Raises one of GONE then."""
        while True:
            epochs = yield from confirm(region, [(part.address, part.length)])
            try:
                return (yield self._ask(part, wire.OPEN_PART, message, epochs))
            except Aborted:
                if not are_old(region, epochs):
                    raise

    def _find_rest(self, first: RegionInfo, make: dict[str, Any]) -> Steps[tuple[Place, dict[str, Any]]]:
        """How to make part 0, which is not there. If its node has lost its memory, the other parts, whose regions are younger, still belong to the dictionary:
        it gets their id, and is one of so many."""
        number, options = 0, dict(make["dict"])
        there = (yield from regions.load(self.grid.config)).regions()
        later = [info for info in there if regions.part_of(info) == first.name and info.id > first.id and first in there]
        if later:
            options["parts"] = 1 + max(int(info.name[len("dict-"):info.name.index("/")]) for info in later)
        for info in later:
            try:
                found = yield self._ask(Place(info, 0), wire.OPEN_PART, {})
            except NotFound:  # it was lost, too
                continue
            number, options["cache"] = found.id, found.dict.options.cache
            break
        return Place(first, number), {"dict": options}

    def _open_later(self, there: dict[str, RegionInfo], seen: Epochs, part: Place, parts: int, state: Any, count: bool) -> Steps[bool]:
        """The other parts of a dictionary on several nodes, whose counts are added to the state. If one is missing, its creator has not finished. False: the
        dictionary was dropped meanwhile. there: regions by their names, part 0 included. seen: the epochs from before these were read."""
        name = ""
        try:
            for number in range(1, parts):
                name = f"dict-{number}/{self.name}"
                info = there.get(name) or (yield from self._create(name, number, there[self.region]))
                found = yield from self._open_region(self._named(info, seen), part.number, {"count": count}, {"dict": {"cache": state.options.cache}})
                part.later.append(Place(info, found.id))
                for one in ("entries", "used_bytes", "room_bytes", "dropped"):
                    setattr(state, one, getattr(state, one) + getattr(found.dict, one))
        except GONE:
            now = yield from self._regions()
            if name in there and all(now.get(one) == there[one] for one in (self.region, name)):  # else it was dropped, or is longer
                raise FailedPrecondition(f"the region {name} is left from an earlier dictionary {self.name}: run 'mcomp region drop {self.region}', which "
                                         "drops this one, too") from None
            return False
        return True

    def check(self, found: Any) -> Any:
        """The state in an OpenPartResult. Raises FailedPrecondition if something else is there."""
        raise NotImplementedError

    def _ask(self, part: Place, kind: int, message: Message, epochs: Epochs = NO_EPOCHS) -> Call[Any]:
        rest = message if isinstance(message, bytes) else wire.MESSAGES[REQUESTS[kind].message_type.full_name](**message).SerializeToString()
        node = part.address // self.grid.config.segment_size
        return self._ask_node(node, kind, part.field + rest, epochs.get(node, 0))

    @staticmethod
    def _ask_node(node: int, kind: int, body: bytes, epoch: int = 0) -> Call[Any]:
        question = Question(node, kind, body, epoch)
        call: Call[Any] = Call((), lambda engine, timeout: PartOp(engine, timeout, question).begin(), result)
        call.question, call.operation = question, NAMES[kind]
        return call

    def look(self, kind: int, message: Message, waits: bool = False, key: bytes = b"", number: int = 0) -> Steps[Any]:
        """Ask something, wherever it is. The message is one without its part. waits: the node may wait before it answers. key: which the question is about.
        number: of the part, if it is about no key; None: there are not so many."""
        while True:
            whole = self.part or (yield from self.opened())
            if number > len(whole.later):
                return None
            call = self._ask(whole.later[number - 1] if number else whole.of(key), kind, message)
            call.waits = waits
            try:
                return (yield call)
            except NotFound:  # the region is longer, or another one, since it was opened
                self.forget(whole)

    def step(self, kind: str, message: Message, wait: float = 0, key: bytes = b"") -> Steps[Any]:
        """Its StepResult. Raises Refused. A full region grows, if it can. wait: seconds that the node may wait for a job. key: which it changes."""
        config = self.grid.config
        end = time.monotonic() + wait
        step = wire.field(STEPS[kind], message) if isinstance(message, bytes) else Step(**{kind: message}).SerializeToString()
        if len(step) > config.max_message:
            raise InvalidArgument(f"a value of about {len(step)} bytes: server.max_message = {config.max_message} is too small. Use 2MiB or more")
        while True:
            whole = self.part or (yield from self.opened())
            part = whole.of(key)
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
                yield from self.make_longer(whole, part)
            except NotFound:
                self.forget(whole)

    def opened(self) -> Steps[Place]:
        """Where it is, as far as is known. Other threads and tasks may learn meanwhile that it is elsewhere."""
        part = self.part
        while part is None:
            yield from self.open()
            part = self.part
        return part

    def forget(self, whole: Place) -> None:
        """It is not there any more, or was full."""
        if self.part is whole:
            self.part = None

    def make_longer(self, whole: Place, part: Place) -> Steps[None]:
        """This part of it is full. Then it has to be opened again."""
        yield from self._grow(part)
        self.forget(whole)

    def _grow(self, part: Place) -> Steps[None]:
        """Make the region longer by half, unless another program has done so."""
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
