# SPDX-License-Identifier: Apache-2.0
"""Transactions that also change dictionaries, job queues and logs."""

from __future__ import annotations

import copy
import functools
import zlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, cast, overload

from .._base import wire
from .._base.units import Duration
from .._data import calls
from .._data.calls import Committed, explain_old_server
from .._data.epochs import execute
from .._data.driver import Steps
from .._txn.coordinator import Reason, Says
from .._txn.plan import Item, Plan, Share, compare_failed
from .._data.retries import NO_RETRIES
from ..errors import Error, InvalidArgument, NotFound, Outcome, StepRefused
from .aio_dicts import AsyncDictionary
from .dict_ops import MISSING, check_version, given_version, pack_add, put_condition
from .dicts import Dictionary
from .layout import Layout, PartLocation
from .parts import (
    ABSENT,
    FULL,
    JOB_LOST,
    PRESENT,
    RANGE,
    STEP_TAGS,
    STEPS_MAX,
    TYPE,
    VERSION,
    Structure,
    Step,
    StepResult,
)
from .queue_ops import Key, retry_fields
from .values import decode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .._data.regions import RegionBase
    from ..config import Config
    from .aio_jobs import AsyncJob, AsyncQueue
    from .jobs import BaseJob, Job, Queue
    from .logs import AsyncLog, Log

    AnyDictionary = Dictionary | AsyncDictionary
    AnyQueue = Queue | AsyncQueue
    AnyJob = Job | AsyncJob
    AnyLog = Log | AsyncLog

SelfT = TypeVar("SelfT", bound="TransactionItems")
SUCCESSES = Says.COMMITTED, Says.PREPARED
REASONS = {
    PRESENT: ("present", "there is such a key"),
    ABSENT: ("absent", "there is no such key"),
    FULL: ("full", "there is no room"),
    VERSION: ("version", "the entry does not have this version"),
    JOB_LOST: ("job_lost", "it is done, or was given to another worker after its lease had ended"),
    TYPE: (
        "type",
        "the value there is not of this type: it must be a number, and only integers up to 2^53 mix with reals",
    ),
    RANGE: ("range", "the sum does not fit into 64 bits, or is not finite"),
}


def _decode_sum(result: Any) -> Any:
    value = result.sum
    return value.integer or decode(value)


class StepItem(NamedTuple):
    """One change of a data structure in a transaction."""

    part: Structure  # the structure that the step changes
    step: bytes  # the serialized Step, without its Part field
    text: str  # description for error messages
    value: Callable[[Any], Any]  # converts the StepResult to what the structure's own method would return
    job: BaseJob | None = None  # the job that the step ends, if any
    key: bytes = b""  # identifies the entry or job; empty when adding to a queue or log


class StepsShare(Share):
    """A node's share of a transaction that has steps as well as byte ranges."""

    def __init__(self, node: int, mismatches: dict[int, bytes | None]) -> None:
        super().__init__(node, mismatches)
        self.steps: list[tuple[int, StepItem, PartLocation]] = []  # (index in the transaction, step, location)
        self.found: list[Any] = []  # the StepResult messages
        self.refused: tuple[StepItem, int, int] | None = None  # (step, index in the transaction, Refusal)

    @property
    def has_answer(self) -> bool:
        return bool(self.steps) or super().has_answer

    @property
    def prepare(self) -> int:
        return wire.PREPARE_STEPS if self.steps else super().prepare

    def pack(self) -> list[wire.Buffer]:
        fields: list[wire.Buffer] = [wire.field(b"\x2a", location.field + one.step) for _, one, location in self.steps]
        if self.parts:
            fields[:0] = super().pack()
        return [b"".join(fields)] if self.length < wire.LONG_BYTES else fields

    def take(self, outcome: Says, reason: Reason, result: Any) -> bool:
        if outcome not in SUCCESSES:
            if outcome is not Says.ABORTED or reason is not Reason.COMPARE or not result.refusal:
                return super().take(outcome, reason, result)
            if result.refused_step >= len(self.steps):
                return False
            number, step, _ = self.steps[result.refused_step]
            self.refused = step, number, result.refusal
            return True
        self.found = result.steps[:]
        if self.found:
            return len(self.found) == len(self.steps) and self.take_data(result.answer)
        at = self.answer_length  # in the response to a Resolve, the step results follow the data that was read
        found = []
        for _ in self.steps:
            length, at = wire.take_varint(result.answer, at, len(result.answer))
            if at < 0 or at + length > len(result.answer):
                return False
            found.append(wire.parse(StepResult, result.answer[at : at + length]))
            at += length
        self.found = found
        return self.take_data(result.answer[: self.answer_length])


class StepsPlan(Plan):
    """The plan of a transaction that has steps."""

    request = wire.EXECUTE_STEPS
    share_type = StepsShare

    def __init__(self, config: Config, items: list[Item], steps: list[StepItem], places: list[PartLocation]) -> None:
        shares: dict[int, StepsShare] = {}
        if items:
            super().__init__(config, items)
            shares = {share.node: cast(StepsShare, share) for share in self.shares}
        else:
            self.config, self.changed, self.mismatches = config, [], {}
        self.step_count = len(steps)
        for number, (step, location) in enumerate(zip(steps, places)):
            node = location.address // config.segment_size
            share = shares.get(node) or shares.setdefault(node, StepsShare(node, self.mismatches))
            share.steps.append((number, step, location))
            share.length += len(location.field) + len(step.step)
            self.changed.append((location.address, location.length))
        self.set_shares(shares)
        for share in shares.values():
            # checked here, because a huge request would make the node close the connection
            if len(share.steps) > STEPS_MAX:
                raise self._refused(
                    f"the transaction has {len(share.steps)} changes of dictionaries, queues and logs on node {share.node}; the maximum is "
                    f"{STEPS_MAX}"
                )

    def ranges(self) -> Iterator[tuple[int, int, bool]]:
        """Yields the ranges to lock. A step stands for one byte of its region, chosen by its key, so transactions on
        the same key are serialized."""
        if self.items:
            yield from super().ranges()
        for share in cast("list[StepsShare]", self.shares):
            for _, step, location in share.steps:
                yield location.address + zlib.crc32(step.key) % location.length, 1, True

    def get_throttle_key(self) -> tuple[int, ...]:
        return tuple(share.node for share in self.shares)

    def refused(self) -> Error:
        for share in self.shares:
            refused = cast(StepsShare, share).refused
            if refused is not None:
                step, number, refusal = refused
                reason, text = REASONS.get(refusal, ("other", f"refusal {refusal}"))
                return StepRefused(
                    f"step {number}, {step.text}: {text}; nothing was changed",
                    step=number,
                    reason=reason,
                    spans=self.spans(Outcome.NOT_DONE),
                )
        return compare_failed(self)

    def values(self) -> list[Any]:
        """Returns the results of the steps, in order."""
        values = [None] * self.step_count
        for share in cast("list[StepsShare]", self.shares):
            for (number, step, _), result in zip(share.steps, share.found):
                values[number] = step.value(result)
        return values


class TransactionItems(calls.Items):
    """The transaction methods for data structures. They are named like the structure's own methods, and take the
    structure as first argument."""

    _grid: Any  # the grid that commits the transaction

    def __init__(self, config: Config, region: RegionBase | None = None) -> None:
        super().__init__(config, region)
        self._steps: list[StepItem] = []

    def __getstate__(self) -> dict[str, Any]:
        return {**super().__getstate__(), "_steps": list(self._steps)}

    def _adopt(self, part: Structure) -> Structure:
        """Returns a copy of a structure from another Grid object, bound to this transaction's grid. Both must refer to
        the same grid."""
        other_config, ours = part.grid.config, self._config
        if (other_config.grid, other_config.addresses) != (ours.grid, ours.addresses):
            raise InvalidArgument(
                f"{part.region} was opened with another Grid, whose name or node addresses differ: open it with that of the transaction"
            )
        original, part = part, copy.copy(part)
        part.grid, part.suspects, part.original = self._grid, set(), original
        ours._record_growth(other_config.total_nodes, other_config.added_nodes)  # a cached part may be on an added node
        return part

    def _step(
        self: SelfT,
        part: Structure,
        kind: str,
        fields: dict[str, Any],
        text: str,
        value: Callable[[Any], Any] = lambda _: True,
        job: BaseJob | None = None,
    ) -> SelfT:
        if part.grid is not self._grid:
            part = self._adopt(part)
        key = fields.get("key", b"") if job is None else wire.varint(job.number)
        self._steps.append(StepItem(part, Step(**{kind: fields}).SerializeToString(), text, value, job, key))
        return self

    @overload
    def put(
        self: SelfT,
        where: AnyDictionary,
        key: Any,
        value: Any,
        *,
        expire: Duration | None = None,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: int = MISSING,
        keep_expiry: bool = False,
    ) -> SelfT: ...

    @overload
    def put(self: SelfT, where: AnyQueue, value: Any, *, delay: Duration = 0, key: Key | None = None) -> SelfT: ...

    def put(self: SelfT, where: Any, *given: Any, **options: Any) -> SelfT:
        """Store a value in a dictionary, like :meth:`Dictionary.put`, or add a job to a queue, like :meth:`Queue.put`.
        If the dictionary condition does not hold, the whole transaction has no effect."""
        if isinstance(where, (Dictionary, AsyncDictionary)):
            return self._put_entry(where, *given, **options)
        return self._put_job(where, *given, **options)

    def _put_entry(
        self: SelfT,
        where: AnyDictionary,
        key: Any,
        value: Any,
        *,
        expire: Duration | None = None,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: int = MISSING,
        keep_expiry: bool = False,
    ) -> SelfT:
        entries = where._entries
        fields = {
            "key": entries.key(key),
            "value": entries.codec.encode(value),
            "expire_ms": entries.resolve_expiry(expire),
            **put_condition(if_absent, if_present, given_version(if_version)),
        }
        return self._step(
            entries, "dict_put_keep_expiry" if keep_expiry else "dict_put", fields, f"put {key!r} into {entries.name}"
        )

    def _put_job(self: SelfT, where: AnyQueue, value: Any, *, delay: Duration = 0, key: Key | None = None) -> SelfT:
        kind, fields = where._steps.put_step(value, delay, key)
        return self._step(where._steps, kind, fields, f"put a job into {where._steps.name}", lambda found: found.number)

    @overload
    def add(self: SelfT, address: int, delta: int) -> SelfT: ...

    @overload
    def add(
        self: SelfT,
        address: AnyDictionary,
        key: Any,
        delta: float = 1,
        *,
        expire: Duration | None = None,
        if_present: bool = False,
    ) -> SelfT: ...

    def add(self: SelfT, address: Any, *given: Any, **options: Any) -> SelfT:
        """Add to the 64-bit little-endian integer at an address, modulo 2^64. It must be on one node, but need not be
        aligned. Or add to a number in a dictionary, like :meth:`Dictionary.add`."""
        # test for int first: isinstance() is slow on an ABC
        if not isinstance(address, int) and isinstance(address, (Dictionary, AsyncDictionary)):
            return self._add_to_entry(address, *given, **options)
        return super().add(address, *given, **options)

    def _add_to_entry(
        self: SelfT,
        where: AnyDictionary,
        key: Any,
        delta: float = 1,
        *,
        expire: Duration | None = None,
        if_present: bool = False,
    ) -> SelfT:
        entries = where._entries
        stored = entries.key(key)
        step = wire.field(
            STEP_TAGS["dict_add_if_present" if if_present else "dict_add"],
            pack_add(stored, delta, entries.resolve_expiry(expire)),
        )
        part = entries if entries.grid is self._grid else self._adopt(entries)
        self._steps.append(StepItem(part, step, f"add to {key!r} of {entries.name}", _decode_sum, None, stored))
        return self

    def remove(self: SelfT, where: AnyDictionary, key: Any, *, if_version: int = MISSING) -> SelfT:
        """Remove a key from a dictionary, if it exists. ``if_version`` is a condition of the whole transaction, as in
        :meth:`check`."""
        entries = where._entries
        version = given_version(if_version)
        # to DictRemove, 0 means any version
        kind = "dict_remove" if version is None or check_version(version) else "dict_check"
        return self._step(
            entries,
            kind,
            {"key": entries.key(key), "if_version": version},
            f"remove {key!r} from {entries.name}",
            lambda found: found.found,
        )

    delete = remove

    def check(self: SelfT, where: AnyDictionary, key: Any, version: int) -> SelfT:
        """Let the transaction fail with :class:`StepRefused` unless the key still has this version from
        :meth:`Dictionary.entry`. 0 means that the key must be absent."""
        entries = where._entries
        return self._step(
            entries,
            "dict_check",
            {"key": entries.key(key), "if_version": check_version(version)},
            f"check {key!r} of {entries.name}",
        )

    def append(self: SelfT, log: AnyLog, value: Any) -> SelfT:
        """Append an entry to a log, like :meth:`Log.append`."""
        return self._step(
            log._events,
            "log_append",
            {"value": log._events.codec.encode(value)},
            f"append to {log._events.name}",
            lambda found: found.number,
        )

    def done(self: SelfT, job: AnyJob) -> SelfT:
        """Remove a job that this process has taken. If another worker has it by now, the whole transaction has no
        effect."""
        return self._end_job(job, "job_done", {})

    def retry(self: SelfT, job: AnyJob, delay: Duration = 0, *, error: str | BaseException | None = None) -> SelfT:
        """Return a job to its queue, like :meth:`Job.retry`, under the same condition as :meth:`done`."""
        return self._end_job(job, "job_retry", retry_fields(delay, error))

    def _end_job(self: SelfT, job: AnyJob, kind: str, fields: dict[str, Any]) -> SelfT:
        return self._step(
            job._steps,
            kind,
            {"number": job.number, "token": job.token, **fields},
            f"job {job.number} of {job._steps.name}",
            job=job,
        )

    def _commit_steps(self, attempts: int, wait: float) -> Steps[Committed]:
        """Commits a transaction that has steps. Grows full regions and reopens moved structures as needed."""
        if wait:
            raise InvalidArgument(
                "a transaction that changes dictionaries or queues cannot wait: leave out wait, or those"
            )
        retries = NO_RETRIES
        while True:
            layouts: list[Layout] = []
            places = []
            for one in self._steps:
                layouts.append(one.part.layout or (yield from one.part.get_layout()))
                places.append(layouts[-1].part_for(one.key))
            plan = StepsPlan(self._config, self._items, self._steps, places)
            build_call = functools.partial(calls.run_plan, plan, calls.result, attempts)
            try:
                if self._region is None:
                    yield build_call()
                else:
                    yield from execute(self._region, self._places, build_call)
            except StepRefused as error:
                if error.reason != "full":
                    raise
                yield from self._steps[error.step].part.grow_part(layouts[error.step], places[error.step])
                retries = yield from retries.pause(error)
            except NotFound as error:  # a part has grown, moved, been split or been replaced since it was opened
                if error.node is None:  # the transaction's own region no longer exists
                    raise
                for one, layout, place in zip(self._steps, layouts, places):
                    one.part.forget(layout, place)
                retries = yield from retries.pause(error)
            except Error as error:
                for one in self._steps:
                    one.part.unshare_layout()
                raise explain_old_server(error, error.node or 0, "support for a step of this transaction") from None
            else:
                break
            finally:
                for one in self._steps:
                    if self._grid._options.near_caches.by_region or one.part.original:
                        one.part.invalidate_cached((one.key,))
        for one in self._steps:
            if one.job is not None:
                one.job._mark_ended()
        reads, adds = (plan.reads(), plan.adds()) if self._items else ([], [])
        return Committed.with_steps(reads, adds, plan.values())
