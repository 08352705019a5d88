# SPDX-License-Identifier: Apache-2.0
"""Transactions that also change dictionaries, queues of jobs and logs."""
from __future__ import annotations

import copy
import functools
import zlib
from typing import TYPE_CHECKING, Any, Callable, NamedTuple, TypeVar, Union, cast, overload

from .._base import wire
from .._data import calls
from .._data.calls import Committed
from .._data.epochs import execute
from .._data.regions import Steps
from .._txn.coordinator import Reason, Says
from .._txn.plan import Item, Plan, Share, compare_failed
from ..errors import Error, InvalidArgument, NotFound, Outcome, StepRefused
from .dicts import AsyncDictionary, Dictionary
from .jobs import milliseconds as delay_ms
from .parts import FULL, JOB_LOST, RANGE, TYPE, Part, Place, Step, StepResult, milliseconds
from .values import decode, encode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .._data.regions import Named
    from ..config import Config
    from .aio_jobs import AsyncJob, AsyncQueue
    from .jobs import BaseJob, Job, Queue
    from .logs import AsyncLog, Log

    AnyDictionary = Union[Dictionary, AsyncDictionary]
    AnyQueue = Union[Queue, AsyncQueue]
    AnyJob = Union[Job, AsyncJob]
    AnyLog = Union[Log, AsyncLog]

Me = TypeVar("Me", bound="TransactionItems")
STEPS_MOST = 100  # of a transaction on one node
PRESENT, ABSENT = 1, 2  # enum Refusal
REASONS = {PRESENT: ("present", "there is such a key"), ABSENT: ("absent", "there is no such key"), FULL: ("full", "there is no room"),
           JOB_LOST: ("job_lost", "it is done, or was given to another worker after its lease had ended"),
           TYPE: ("type", "the value there is not of this type"), RANGE: ("range", "the sum does not fit into 64 bits")}


class StepItem(NamedTuple):
    """A step of a transaction."""

    part: Part  # what it changes
    step: bytes  # the message, without its part
    text: str  # for the user
    value: Callable[[Any], Any]  # of its result: what the same method of a dictionary or queue returns
    job: BaseJob | None = None  # that ends with it
    key: bytes = b""  # which entry or job it is about; empty: a new one of a queue or log


class StepsShare(Share):
    """With steps, too."""

    def __init__(self, node: int, mismatches: dict[int, bytes | None]) -> None:
        super().__init__(node, mismatches)
        self.steps: list[tuple[int, StepItem, Place]] = []  # number in the transaction, and where it is to happen
        self.found: list[Any] = []  # StepResults
        self.refused: tuple[StepItem, int, int] | None = None  # its number, and the refusal

    @property
    def has_answer(self) -> bool:
        return bool(self.steps) or super().has_answer

    @property
    def prepare(self) -> int:
        return wire.PREPARE_STEPS if self.steps else super().prepare

    def pack(self) -> list[wire.Buffer]:
        return [*super().pack(), *[wire.field(b"\x2a", place.field + one.step) for _, one, place in self.steps]]

    def take(self, says: Says, reason: Reason, result: Any) -> bool:
        if says is Says.ABORTED and reason is Reason.COMPARE and result.refusal:
            if result.refused_step >= len(self.steps):
                return False
            number, step, _ = self.steps[result.refused_step]
            self.refused = step, number, result.refusal
            return True
        if says not in (Says.COMMITTED, Says.PREPARED):
            return super().take(says, reason, result)
        if result.steps:
            self.found = list(result.steps)
            return len(self.found) == len(self.steps) and self.take_data(result.answer)
        at = self.answer_length  # the answer to a Resolve: what was read, and the results behind it
        found = []
        for _ in self.steps:
            length, at = wire.take_varint(result.answer, at, len(result.answer))
            if at < 0 or at + length > len(result.answer):
                return False
            found.append(wire.parse(StepResult, result.answer[at:at + length]))
            at += length
        self.found = found
        return self.take_data(result.answer[:self.answer_length])


class StepsPlan(Plan):
    """A transaction with steps."""

    request = wire.EXECUTE_STEPS
    share_type = StepsShare

    def __init__(self, config: Config, items: list[Item], steps: list[StepItem], places: list[Place]) -> None:
        super().__init__(config, items)
        shares = {share.node: cast(StepsShare, share) for share in self.shares}
        for number, (step, place) in enumerate(zip(steps, places)):
            node = place.address // config.segment_size
            share = shares.setdefault(node, StepsShare(node, self.mismatches))
            share.steps.append((number, step, place))
            share.length += len(place.field) + len(step.step)
            self.changed.append((place.address, place.length))
        self.set_shares(shares)
        for share in shares.values():
            if len(share.steps) > STEPS_MOST:  # very many make the node close the connection
                raise self._refused(f"the transaction has {len(share.steps)} changes of dictionaries, queues and logs on node {share.node}; the maximum is "
                                    f"{STEPS_MOST}")

    def ranges(self) -> Iterator[tuple[int, int, bool]]:
        """A step has a byte of its region that depends on its key. So transactions on the same key take turns."""
        yield from super().ranges()
        for share in cast("list[StepsShare]", self.shares):
            for _, step, place in share.steps:
                yield place.address + zlib.crc32(step.key) % place.length, 1, True

    def refused(self) -> Error:
        for share in self.shares:
            refused = cast(StepsShare, share).refused
            if refused is not None:
                step, number, refusal = refused
                reason, text = REASONS.get(refusal, ("other", f"refusal {refusal}"))
                return StepRefused(f"step {number}, {step.text}: {text}; nothing was changed", step=number, reason=reason,
                                   spans=self.spans(Outcome.NOT_DONE))
        return compare_failed(self)

    def values(self) -> list[Any]:
        """Of the steps, in their order."""
        found = [(number, step.value(result)) for share in cast("list[StepsShare]", self.shares) for (number, step, _), result in zip(share.steps, share.found)]
        return [value for _, value in sorted(found, key=lambda one: one[0])]


class TransactionItems(calls.Items):
    """What a transaction can do with dictionaries and queues. The methods are named as theirs, and have the dictionary or queue as first argument."""

    _grid: Any  # that commits it

    def __init__(self, config: Config, region: Named | None = None) -> None:
        super().__init__(config, region)
        self._steps: list[StepItem] = []

    def __getstate__(self) -> dict[str, Any]:
        return {**super().__getstate__(), "_steps": list(self._steps)}

    def _adopt(self, part: Part) -> Part:
        """One of another grid object, which has to stand for the same grid. The copy is opened with the connections and epochs of ours."""
        theirs, ours = part.grid.config, self._config
        if (theirs.grid, theirs.addresses) != (ours.grid, ours.addresses):
            raise InvalidArgument(f"{part.region} was opened with another Grid, whose name or node addresses differ: open it with that of the transaction")
        part = copy.copy(part)
        part.grid = self._grid
        return part

    def _step(self: Me, part: Part, kind: str, fields: dict[str, Any], text: str, value: Callable[[Any], Any] = lambda _: True,
              job: BaseJob | None = None) -> Me:
        if part.grid is not self._grid:
            part = self._adopt(part)
        key = fields.get("key", b"") if job is None else wire.varint(job.number)
        self._steps.append(StepItem(part, Step(**{kind: fields}).SerializeToString(), text, value, job, key))
        return self

    @overload
    def put(self: Me, where: AnyDictionary, key: Any, value: Any, *, expire: float | None = None, if_absent: bool = False, if_present: bool = False) -> Me:
        ...

    @overload
    def put(self: Me, where: AnyQueue, value: Any, *, delay: float = 0) -> Me:
        ...

    def put(self: Me, where: Any, *given: Any, **options: Any) -> Me:
        """Store a value in a dictionary, as :meth:`Dictionary.put`; if its condition does not hold, nothing of the transaction happens. Or add a job to a
        queue, as :meth:`Queue.put`."""
        if isinstance(where, (Dictionary, AsyncDictionary)):
            return self._put_entry(where, *given, **options)
        return self._put_job(where, *given, **options)

    def _put_entry(self: Me, where: AnyDictionary, key: Any, value: Any, *, expire: float | None = None, if_absent: bool = False,
                   if_present: bool = False) -> Me:
        entries = where._entries
        fields = {"key": entries.key(key), "value": encode(value), "expire_ms": entries.expire_ms if expire is None else milliseconds(expire)}
        condition = {"if_present": True} if if_present else {"if_absent": True} if if_absent else {}
        return self._step(entries, "dict_put", {**fields, **condition}, f"put {key!r} into {entries.name}")

    def _put_job(self: Me, where: AnyQueue, value: Any, *, delay: float = 0) -> Me:
        return self._step(where._steps, "job_put", {"value": encode(value), "delay_ms": delay_ms(delay, "delay")}, f"put a job into {where._steps.name}",
                          lambda found: found.number)

    @overload
    def add(self: Me, address: int, delta: int) -> Me:
        ...

    @overload
    def add(self: Me, address: AnyDictionary, key: Any, delta: float = 1, *, expire: float | None = None) -> Me:
        ...

    def add(self: Me, address: Any, *given: Any, **options: Any) -> Me:
        """Add to the 64-bit little-endian integer at the address, modulo 2^64. It lies on one node, and need not be aligned. Or add to a number in a
        dictionary, as :meth:`Dictionary.add`."""
        if not isinstance(address, int) and isinstance(address, (Dictionary, AsyncDictionary)):  # the test for an abstract class is slow
            return self._add_to_entry(address, *given, **options)
        return super().add(address, *given, **options)

    def _add_to_entry(self: Me, where: AnyDictionary, key: Any, delta: float = 1, *, expire: float | None = None) -> Me:
        entries, value = where._entries, encode(delta)
        if not value.keys() & {"integer", "real"}:
            raise TypeError(f"{delta!r} is no number")
        fields = {"key": entries.key(key), "expire_ms": entries.expire_ms if expire is None else milliseconds(expire), **value}
        return self._step(entries, "dict_add", fields, f"add to {key!r} of {entries.name}", lambda found: decode(found.sum))

    def remove(self: Me, where: AnyDictionary, key: Any) -> Me:
        """Remove a key from a dictionary, if it is there."""
        entries = where._entries
        return self._step(entries, "dict_remove", {"key": entries.key(key)}, f"remove {key!r} from {entries.name}", lambda found: found.found)

    def append(self: Me, log: AnyLog, value: Any) -> Me:
        """Add an entry to a log, as :meth:`Log.append`."""
        return self._step(log._events, "log_append", {"value": encode(value)}, f"append to {log._events.name}", lambda found: found.number)

    def done(self: Me, job: AnyJob) -> Me:
        """Remove a job that this program has taken. If another worker has it by now, nothing of the transaction happens."""
        return self._end_job(job, "job_done", {})

    def retry(self: Me, job: AnyJob, delay: float = 0) -> Me:
        """Give a job back, as :meth:`Job.retry`, under the same condition."""
        return self._end_job(job, "job_retry", {"delay_ms": delay_ms(delay, "delay")})

    def _end_job(self: Me, job: AnyJob, kind: str, fields: dict[str, Any]) -> Me:
        return self._step(job._steps, kind, {"number": job.number, "token": job.token, **fields}, f"job {job.number} of {job._steps.name}", job=job)

    def _commit_steps(self, attempts: int, wait: float) -> Steps[Committed]:
        """A full region grows, if it can."""
        if wait:
            raise InvalidArgument("a transaction that changes dictionaries or queues cannot wait: leave out wait, or those")
        while True:
            wholes: list[Place] = []
            for one in self._steps:
                wholes.append((yield from one.part.opened()))
            places = [whole.of(one.key) for whole, one in zip(wholes, self._steps)]
            plan = StepsPlan(self._config, self._items, self._steps, places)
            make = functools.partial(calls.run_plan, plan, calls.result, attempts)
            try:
                if self._region is None:
                    yield make()
                else:
                    yield from execute(self._region, self._places, make)
            except StepRefused as error:
                if error.reason != "full":
                    raise
                yield from self._steps[error.step].part.make_longer(wholes[error.step], places[error.step])
            except NotFound as error:  # a region is longer, or another one, since it was opened
                if error.node is None:  # that of the transaction is gone
                    raise
                for one, whole in zip(self._steps, wholes):
                    one.part.forget(whole)
            else:
                break
        for one in self._steps:
            if one.job is not None:
                one.job._mark_ended()
        return Committed.with_steps(plan.reads(), plan.adds(), plan.values())
