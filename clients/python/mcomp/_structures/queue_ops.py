# SPDX-License-Identifier: Apache-2.0
"""The operations on job queues; see docs/use/jobs.md. They are generators of calls, so that the blocking and the
asyncio interface share them."""

from __future__ import annotations

import math
import operator
import random
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from .._base import wire
from .._base.units import Duration, Size, to_seconds, check_whole_number
from .._data.driver import Steps
from .._data.regions import JOBS_PREFIX
from ..errors import Error, FailedPrecondition, InvalidArgument, StepRefused
from .job_messages import pack_change, pack_put, pack_take
from .parts import JOB_LOST, NO_JOB, SECONDS_MAX, Refused, Structure, check_integer
from .values import Serializer, from_numpy, check_value_length
from .waits import Missing

ATTEMPTS, LEASE_S, PAUSE_S, MAX_PAUSE_S = 5, 30.0, 10.0, 3600.0  # defaults of Grid.jobs()
ATTEMPTS_MAX, LEASE_MAX_S = 10000, 86400
KEY_BYTES_MAX, ERROR_BYTES_MAX = 256, 1000
BATCH_JOBS = 100  # jobs that one transaction changes: a node accepts no more steps
BATCH_BYTES = 128 << 10  # fits into the max_message of any node that has queues
TAKEN, FAILED = 2, 3  # enum JobPhase
ABSENT, JOB_TAKEN = 2, 9  # enum Refusal
Key = str | bytes
_jitter = random.SystemRandom()  # independent of the application's seed, which all workers may share


class JobCounts(NamedTuple):
    """The number of jobs in a queue, by state."""

    waiting: int  #: ready to be taken
    delayed: int  #: not due yet
    taken: int  #: held by a worker
    failed: int  #: have used up their attempts


class RetryPolicy(NamedTuple):
    """The pause between the attempts of a job."""

    pause_ms: int
    backoff: float
    max_pause_ms: int

    def delay_ms(self, attempts: int) -> int:
        """Returns the pause after a job's attempt number `attempts`."""
        if self.backoff == 1 or not self.pause_ms:
            return self.pause_ms
        try:
            longest = math.ceil(min(self.max_pause_ms, self.pause_ms * self.backoff ** max(0, attempts - 1)))
        except OverflowError:
            longest = self.max_pause_ms
        return _jitter.randint((longest + 1) // 2, longest)


# ---- arguments ----


def milliseconds(duration: Duration, what: str) -> int:
    """Converts a delay or lease to milliseconds. `what` names it in the error."""
    seconds = to_seconds(duration)
    if not 0 <= seconds <= SECONDS_MAX:
        raise InvalidArgument(f"{what} {seconds} is not a valid duration: use seconds from 0 to {SECONDS_MAX}")
    return math.ceil(seconds * 1000)


def retry_policy(pause: Duration, backoff: float, max_pause: Duration) -> RetryPolicy:
    """Validates the options of Grid.jobs()."""
    if not 1 <= backoff < math.inf:
        raise InvalidArgument(
            f"backoff {backoff} is not a valid factor: use 1 for a constant pause, or 2 to double it after each attempt"
        )
    return RetryPolicy(milliseconds(pause, "pause"), float(backoff), milliseconds(max_pause, "max_pause"))


def encode_key(key: Key) -> bytes:
    """Validates a de-duplication key."""
    if not isinstance(key, (str, bytes)):
        raise TypeError(f"a job's key is a str or bytes, not {type(key).__name__}: convert it with str()")
    content = key.encode() if isinstance(key, str) else key
    if not 0 < len(content) <= KEY_BYTES_MAX:
        raise InvalidArgument(f"a job's key has 1 to {KEY_BYTES_MAX} bytes, not {len(content)}")
    return content


def _job_selector(job: int | Key) -> dict[str, Any]:
    """Returns the field of JobGet or JobCancel for a job's number or key."""
    job = from_numpy(job)
    if not isinstance(job, int) or isinstance(job, bool):
        return {"key": encode_key(job)}  # type: ignore[arg-type]
    if not 0 < job < 1 << 64:
        raise InvalidArgument(f"{job} is not the number of a job: use one that put() has returned")
    return {"number": job}


def encode_error(error: str | BaseException | None) -> bytes:
    """Returns JobRetry.error: valid UTF-8, cut between characters."""
    if isinstance(error, BaseException):
        try:
            text = str(error)
        except Exception:  # pylint: disable=broad-except  # a broken __str__ must not keep the job from being retried
            text = ""
        error = f"{type(error).__name__}: {text}" if text else type(error).__name__
    elif error is not None and not isinstance(error, str):
        raise TypeError(f"error is a str or an exception, not {type(error).__name__}")
    return (
        (error or "")[:ERROR_BYTES_MAX]
        .encode(errors="backslashreplace")[:ERROR_BYTES_MAX]
        .decode(errors="ignore")
        .encode()
    )


def retry_fields(delay: Duration, error: str | BaseException | None) -> dict[str, Any]:
    """Returns the fields of JobRetry, other than the job's number and token."""
    return {"delay_ms": milliseconds(delay, "delay"), "error": encode_error(error)}


def postpone_fields(delay: Duration) -> dict[str, Any]:
    """Like retry_fields(), for an attempt that does not count."""
    return {"delay_ms": milliseconds(delay, "delay"), "unused": True}


# ---- operations ----


class QueueOps(Structure):
    """The operations on a job queue, shared by both interfaces."""

    def __init__(
        self,
        grid: Any,
        name: str,
        size: Size | None,
        attempts: int | None,
        lease: Duration,
        retries: RetryPolicy,
        serializer: Serializer | None,
    ) -> None:
        super().__init__(
            grid,
            JOBS_PREFIX,
            name,
            size,
            {"jobs": {"attempts": check_integer(attempts or ATTEMPTS, "attempts", ATTEMPTS_MAX)}},
            serializer,
        )
        self.attempts = attempts
        self.lease = to_seconds(lease) or LEASE_S  # 0 means the default, as it does for the node
        self.lease_ms, self.retries = milliseconds(lease, "lease"), retries
        if self.lease > LEASE_MAX_S:
            raise InvalidArgument(f"lease {self.lease} is too long: use seconds from 1 to {LEASE_MAX_S}")

    @property
    def spec(self) -> tuple[Any, ...]:
        return *super().spec, self.attempts

    def check_state(self, found: Any) -> Any:
        if not found.HasField("jobs"):
            raise FailedPrecondition(f"{self.region} holds no job queue")
        return found.jobs

    def check_options(self, state: Any) -> None:
        actual = state.options.attempts or ATTEMPTS
        if self.attempts and self.attempts != actual:
            raise FailedPrecondition(
                f"{self.region} exists with attempts={actual}, not {self.attempts}: omit the option to use the queue "
                "with its jobs, or use a new name and pass the option wherever the queue may be created"
            )

    def put_step(self, value: Any, delay: Duration, key: Key | None) -> tuple[str, dict[str, Any]]:
        """Returns the kind and the fields of the step that adds a job."""
        fields = {"value": self.codec.encode(value), "delay_ms": milliseconds(delay, "delay")}
        return ("job_put", fields) if key is None else ("job_put_unique", {**fields, "key": encode_key(key)})

    def put(self, value: Any, delay: Duration, key: Key | None) -> Steps[tuple[int, bool]]:
        """Adds a job unless its key is in use. Returns the number of the new or the earlier job, and whether it is
        new."""
        if key is None and delay == 0:
            found = yield from self.step("job_put", pack_put(self.codec.pack(value)))
        else:
            found = yield from self.step(*self.put_step(value, delay, key))
        return found.number, not found.found

    def put_many(self, values: Iterable[Any], delay: Duration) -> Steps[list[int]]:
        """Validates and encodes all values now, and returns the steps that add them."""
        if isinstance(values, (str, bytes, bytearray, memoryview, Mapping)):
            raise TypeError(f"a {type(values).__name__} is a single job: pass a list of values, or use put()")
        delay_ms = milliseconds(delay, "delay")
        batches: list[list[Any]] = []
        total = 0
        for index, value in enumerate(map(self.codec.encode, values)):
            (content,) = value.values()
            size = len(content) if isinstance(content, bytes) else 0
            try:
                check_value_length(self.grid.config.max_message, size)
            except InvalidArgument as error:
                raise InvalidArgument(f"item {index}: {error}") from None
            if not batches or len(batches[-1]) == BATCH_JOBS or total + size > BATCH_BYTES:
                batches.append([])
                total = 0
            batches[-1].append(("job_put", {"value": value, "delay_ms": delay_ms}))
            total += size
        return self._put_batches(batches)

    def _put_batches(self, batches: list[list[Any]]) -> Steps[list[int]]:
        numbers: list[int] = []
        try:
            for batch in batches:
                results = yield from self.commit_steps(batch)
                numbers += [found.number for found in results]
        except Error as error:
            if numbers:
                error.args = (f"{error}; the first {len(numbers)} jobs were added",)
            raise
        return numbers

    def clear(self) -> Steps[None]:
        """Removes all jobs."""
        cursor = 0
        while cursor := (yield from self.step("job_clear", {"cursor": cursor})).number:
            pass

    def periodic_fields(self, key: Key, value: Any, every: Duration) -> dict[str, Any]:
        """Validates a periodic job, and returns the argument for put_periodic()."""
        period_ms = milliseconds(every, "every")
        if not period_ms:
            raise InvalidArgument("every 0 is not a valid period: use seconds above 0")
        return {"key": encode_key(key), "value": self.codec.encode(value), "period_ms": period_ms}

    def put_periodic(self, fields: dict[str, Any]) -> Steps[tuple[bool, float]]:
        """Adds a job unless this period has one. Returns whether it was added, and the seconds until the next
        period."""
        found = yield from self.step("job_put_unique", fields)
        return not found.found, found.next_period_ms / 1000

    def get(self, job: int | Key) -> Steps[Any]:
        """Returns the Job message for a number or key, or None."""
        try:
            found = yield from self.query(wire.JOB_GET, _job_selector(job))
        except Missing:
            return None
        return found.job if found.HasField("job") else None

    def cancel(self, job: int | Key) -> Steps[bool]:
        """Removes a job. Returns false if it is missing or taken."""
        try:
            yield from self.step("job_cancel", _job_selector(job))
        except Missing:
            return False
        except Refused as error:
            if error.refusal not in (ABSENT, JOB_TAKEN):
                raise
            return False
        return True

    def wait_for_job(self, seconds: float) -> Steps[bool]:
        """Waits until a job can be taken, without taking it. Returns false after `seconds`. Raises Missing."""
        request = {"wait_ms": math.ceil(seconds * 1000), "tolerates_drop": True}
        ready: bool = (yield from self.query(wire.JOB_WAIT, request, seconds > 0)).ready
        return ready

    def take(self, wait: float) -> Steps[Any]:
        """Takes a job. Returns its Job message, or None if there is none. Raises Missing."""
        try:
            return (yield from self.step("job_take", pack_take(self.lease_ms, wait > 0), wait)).jobs[0]
        except Refused as error:
            if error.refusal != NO_JOB:
                raise
            return None

    def change(self, kind: str, number: int, token: int, fields: dict[str, Any]) -> Steps[bool]:
        """Renews, removes or returns a job. Returns false if the token is no longer valid."""
        try:
            if fields:
                yield from self.step(kind, {"number": number, "token": token, **fields})
            else:
                yield from self.step(kind, pack_change(number, token))
        except Missing:
            return False
        except Refused as error:
            if error.refusal != JOB_LOST:
                raise
            return False
        return True

    def counts(self) -> Steps[JobCounts]:
        """Returns the number of jobs in each state."""
        state = yield from self.read_state()
        return JobCounts(state.waiting, state.delayed, state.taken, state.failed)

    def failed_page(self, limit: int, cursor: int | None) -> Steps[tuple[list[Any], int | None]]:
        """Returns `limit` failed jobs as Job messages, and the next cursor, or fewer and None."""
        check_whole_number(limit, "limit")
        if not 0 < limit < 1 << 32:
            raise InvalidArgument(f"limit {limit} is out of range: use a positive integer below 2**32")
        if cursor is not None and not 0 <= cursor < 1 << 64:
            raise InvalidArgument(f"cursor {cursor} is not valid: use None, or the cursor of the previous page")
        jobs: list[Any] = []
        while True:
            try:
                page = yield from self.query(
                    wire.JOB_SCAN, {"from": cursor or 0, "only_failed": True, "limit": limit - len(jobs)}
                )
            except Missing:
                return [], None
            jobs += page.jobs
            cursor = page.next or None
            if cursor is None or len(jobs) >= limit:
                return sorted(jobs, key=operator.attrgetter("number")), cursor

    def failed(self) -> Steps[list[Any]]:
        """Returns the Job messages of all failed jobs."""
        return (yield from self.failed_page((1 << 32) - 1, None))[0]

    def change_failed(self, kind: str) -> Steps[int]:
        """Retries or removes all failed jobs, and returns how many. A scan reports each job once, so one that fails
        again meanwhile stays."""
        count, cursor = 0, None
        while True:
            jobs, cursor = yield from self.failed_page(BATCH_JOBS, cursor)
            if jobs:
                count += yield from self._change_batch(kind, jobs)
            if cursor is None:
                return count

    def _change_batch(self, kind: str, jobs: Sequence[Any]) -> Steps[int]:
        """Changes the jobs in one transaction or, if another client has changed one since the scan, one by one."""
        transaction = self.grid.transaction()
        for job in jobs:
            transaction._step(
                self, kind, {"number": job.number, "token": job.token}, f"job {job.number} of {self.name}"
            )
        try:
            yield from transaction._commit_steps(0, 0)
            return len(jobs)
        except StepRefused:
            count = 0
        for job in jobs:
            count += yield from self.change(kind, job.number, job.token, {})
        return count
