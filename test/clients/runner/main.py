# SPDX-License-Identifier: Apache-2.0
"""Runs scenario steps with the Python client. The first argument is "blocking" or "asyncio". See ../README.md."""

from __future__ import annotations

import asyncio
import functools
import inspect
import json
import math
import sys
from typing import Any

import mcomp
import mcomp.aio

Step = dict[str, Any]
TIMEOUT_S = 300
PARSERS = {
    "t": lambda text: bytes.fromhex(text).decode("utf-16-le", "surrogatepass"),
    "b": bytes.fromhex,
    "i": int,
    "r": float,
}


def untag(tree: Any) -> Any:
    if isinstance(tree, list):
        return [untag(member) for member in tree]
    if isinstance(tree, dict):
        return {untag(key): untag(member) for key, member in tree.items()}
    return PARSERS[tree[0]](tree[2:]) if isinstance(tree, str) else tree  # type: ignore[operator]


def tag(value: Any) -> Any:
    if isinstance(value, (list, tuple)):
        return [tag(member) for member in value]
    if isinstance(value, dict):
        return {tag(key): tag(member) for key, member in value.items()}
    if isinstance(value, str):
        return "t:" + value.encode("utf-16-le", "surrogatepass").hex()
    if isinstance(value, bytes):
        return "b:" + value.hex()
    return value if value is None or isinstance(value, bool) else f"{'i' if isinstance(value, int) else 'r'}:{value}"


async def resolve(result: Any) -> Any:
    """Return the result of a blocking call, a coroutine or an asynchronous iterator."""
    if inspect.isasyncgen(result):
        return [member async for member in result]
    return await result if inspect.isawaitable(result) else result


def required(value: Any) -> Any:
    if value is None or value is ...:
        raise mcomp.NotFound("there is none")
    return value


def seconds(step: Step, name: str) -> Any:
    return step[name] / 1000 if name in step else None


class Runner:
    """Runs steps. The method op_X implements the operation X."""

    def __init__(self, grids: list[Any]) -> None:
        self.grids = grids
        self.jobs: dict[str, Any] = {}  # the job last taken from each queue
        self.numbers: dict[str, int] = {}  # the number that push_unique last got from each queue
        self.version = 0  # from the last entry()
        self.open = functools.cache(lambda grid, kind, name, **options: getattr(grids[grid], kind)(name, **options))

    def dict(self, step: Step) -> Any:
        return self.open(
            step["grid"], "cache" if step.get("cache") else "dict", step["name"], nodes=step.get("nodes", 1)
        )

    def limiter(self, step: Step) -> Any:
        mode = {"strict": step["strict"]} if "strict" in step else {}
        return self.grids[step["grid"]].limiter(step["name"], step["limit"], per=seconds(step, "per_ms"), **mode)

    def if_version(self, step: Step) -> dict[str, Any]:
        return {"if_version": self.version} if step.get("if_version") else {}

    def queue(self, step: Step) -> Any:
        return self.open(step["grid"], "jobs", step["name"], attempts=step.get("attempts"), lease=TIMEOUT_S)

    def log(self, step: Step) -> Any:
        return self.open(step["grid"], "log", step["name"])

    def call(self, txn: Any, target: Any, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method of the target, or add the same change to a transaction."""
        return (
            getattr(txn, method)(target, *arguments, **options)
            if txn
            else getattr(target, method)(*arguments, **options)
        )

    def op_reset(self, _: Step) -> None:
        self.open.cache_clear()
        self.jobs.clear()
        self.numbers.clear()

    def op_put(self, step: Step, txn: Any = None) -> Any:
        return self.call(
            txn,
            self.dict(step),
            "put",
            untag(step["key"]),
            untag(step["value"]),
            expire=seconds(step, "expire_ms"),
            if_absent=step.get("if_absent", False),
            if_present=step.get("if_present", False),
            **self.if_version(step),
            keep_expiry=step.get("keep_expiry", False),
        )

    async def op_get(self, step: Step) -> Any:
        value = await resolve(self.dict(step).get(untag(step["key"]), ...))
        return value if value is None else required(value)

    def op_pop(self, step: Step) -> Any:
        return self.dict(step).pop(untag(step["key"]))

    def op_remove(self, step: Step, txn: Any = None) -> Any:
        return self.call(txn, self.dict(step), "delete", untag(step["key"]), **self.if_version(step))

    def op_check(self, step: Step, txn: Any) -> Any:
        return txn.check(self.dict(step), untag(step["key"]), self.version)

    def op_add(self, step: Step, txn: Any = None) -> Any:
        return self.call(
            txn,
            self.dict(step),
            "add",
            untag(step["key"]),
            untag(step["value"]),
            expire=seconds(step, "expire_ms"),
            if_present=step.get("if_present", False),
        )

    async def op_entry(self, step: Step) -> Any:
        entry = await resolve(self.dict(step).entry(untag(step["key"])))
        self.version = entry.version if entry else 0
        return required(entry).value

    def op_double(self, step: Step) -> Any:
        return self.dict(step).modify(untag(step["key"]), lambda value: 1 if value is None else 2 * value)

    async def op_ttl(self, step: Step) -> Any:
        left = await resolve(self.dict(step).ttl(untag(step["key"])))
        return -1 if left is None else math.ceil(left / 3600)

    def op_persist(self, step: Step) -> Any:
        return self.dict(step).persist(untag(step["key"]))

    async def op_get_many(self, step: Step) -> Any:
        keys = untag(step["keys"])
        found = await resolve(self.dict(step).get_many(keys))
        return [[found[key]] if key in found else [] for key in keys]

    def op_put_many(self, step: Step) -> Any:
        return self.dict(step).put_many(
            zip(untag(step["keys"]), untag(step["values"])), expire=seconds(step, "expire_ms")
        )

    def op_remove_many(self, step: Step) -> Any:
        return self.dict(step).delete_many(untag(step["keys"]))

    async def op_renew(self, step: Step) -> Any:
        return required(await resolve(self.dict(step).renew(untag(step["key"]), seconds(step, "expire_ms"))))

    def op_count(self, step: Step) -> Any:
        entries = self.dict(step)
        return entries.count() if hasattr(entries, "count") else len(entries)

    async def op_items(self, step: Step) -> Any:
        entries = self.dict(step)
        return list(await resolve(entries.scan(untag(step["prefix"])) if "prefix" in step else entries.items()))

    def op_clear(self, step: Step) -> Any:
        return self.dict(step).clear()

    async def op_allow(self, step: Step) -> Any:
        return (await resolve(self.limiter(step).allow(untag(step["key"]), step.get("count", 1))))[:2]

    async def op_peek(self, step: Step) -> Any:
        return (await resolve(self.limiter(step).peek(untag(step["key"]), step.get("count", 1))))[:2]

    def op_reset_limit(self, step: Step) -> Any:
        return self.limiter(step).reset(untag(step["key"]))

    async def op_push(self, step: Step, txn: Any = None) -> None:
        await resolve(
            self.call(txn, self.queue(step), "put", untag(step["value"]), delay=seconds(step, "delay_ms") or 0)
        )

    async def op_take(self, step: Step) -> Any:
        job = self.jobs[step["name"]] = required(await resolve(self.queue(step).take()))
        return [job.data, job.attempts]

    def op_done(self, step: Step, txn: Any = None) -> Any:
        return self.call(txn, self.jobs[step["name"]], "done")

    def op_retry(self, step: Step, txn: Any = None) -> Any:
        return self.call(
            txn, self.jobs[step["name"]], "retry", seconds(step, "delay_ms") or 0, error=untag(step.get("error"))
        )

    def op_postpone(self, step: Step) -> Any:
        return self.jobs[step["name"]].postpone(seconds(step, "delay_ms") or 0)

    def op_push_many(self, step: Step) -> Any:
        return self.queue(step).put_many(untag(step["values"]), delay=seconds(step, "delay_ms") or 0)

    def op_clear_jobs(self, step: Step) -> Any:
        return self.queue(step).clear()

    def op_drop_dict(self, step: Step) -> Any:
        return self.dict(step).drop()

    def op_drop_limiter(self, step: Step) -> Any:
        return self.limiter(step).drop()

    def op_drop_queue(self, step: Step) -> Any:
        return self.queue(step).drop()

    def op_drop_log(self, step: Step) -> Any:
        return self.log(step).drop()

    def op_counts(self, step: Step) -> Any:
        return self.queue(step).counts()

    async def op_failed(self, step: Step) -> Any:
        failed = await resolve(self.queue(step).failed())
        self.jobs.update({step["name"]: job for job in failed})
        return [job.data for job in failed]

    async def op_push_unique(self, step: Step, txn: Any = None) -> Any:
        queue, key, value, delay = (
            self.queue(step),
            untag(step["key"]),
            untag(step["value"]),
            seconds(step, "delay_ms") or 0,
        )
        if txn:
            return txn.put(queue, value, delay=delay, key=key)
        if "period_ms" in step:
            return (await resolve(queue.put_periodic(key, value, seconds(step, "period_ms"))))[0]
        self.numbers[step["name"]], added = await resolve(queue.put_unique(key, value, delay=delay))
        return added

    def job_selector(self, step: Step) -> Any:
        return untag(step["key"]) if "key" in step else self.numbers[step["name"]]

    async def op_lookup(self, step: Step) -> Any:
        job = required(await resolve(self.queue(step).get(self.job_selector(step))))
        return [job.data, 1 + mcomp.JobCounts._fields.index(job.state)]

    def op_cancel(self, step: Step) -> Any:
        return self.queue(step).cancel(self.job_selector(step))

    async def op_errors(self, step: Step) -> Any:
        jobs, cursor = await resolve(self.queue(step).failed_page(step["page"]))
        while cursor is not None:
            page, cursor = await resolve(self.queue(step).failed_page(step["page"], cursor))
            jobs += page
        return [
            [job.data, job.error or "", job.failed_at is not None] for job in sorted(jobs, key=lambda job: job.number)
        ]

    def op_retry_failed(self, step: Step) -> Any:
        return self.queue(step).retry_failed()

    def op_remove_failed(self, step: Step) -> Any:
        return self.queue(step).remove_failed()

    async def op_take_any(self, step: Step) -> Any:
        worker = self.grids[step["grid"]].worker(
            self.queue(step), self.queue({**step, "name": step["second"]}), grace=TIMEOUT_S
        )
        values = []

        def work(job: Any) -> None:
            values.append(job.data)
            worker.stop()

        await resolve(worker.run(work))
        return values[0]

    def op_append(self, step: Step, txn: Any = None) -> Any:
        return self.call(txn, self.log(step), "append", untag(step["value"]))

    async def op_read(self, step: Step) -> Any:
        options = {name: step[name] for name in ("after", "skip_gaps") if name in step}
        return [[entry.number, entry.data] for entry in await resolve(self.log(step).read(wait=0, **options))]

    async def op_state(self, step: Step) -> Any:
        state = await resolve(self.log(step).state())
        return [state.first, state.last]

    async def op_transaction(self, step: Step) -> Any:
        txn = self.grids[step["grid"]].transaction()
        for change in step["steps"]:
            await resolve(getattr(self, "op_" + change["op"])(change, txn))
        try:
            await resolve(txn.commit())
        except mcomp.StepRefused as error:
            return error.step
        return True

    async def run(self, step: Step) -> Any:
        try:
            return {"value": tag(await resolve(await resolve(getattr(self, "op_" + step["op"])(step))))}
        except mcomp.Error as error:
            return {"error": error.status.name, "text": str(error)}
        except ValueError as error:  # raised by str.encode() and json.dumps()
            return {"error": "INVALID_ARGUMENT", "text": str(error)}
        except TypeError as error:  # the stored value has another type
            return {"error": "FAILED_PRECONDITION", "text": str(error)}


async def main(mode: str, *configs: str) -> None:
    grids: list[Any] = [
        (mcomp.aio.Grid if mode == "asyncio" else mcomp.Grid)(config, timeout=TIMEOUT_S, connect_timeout=TIMEOUT_S)
        for config in configs
    ]
    runner = Runner(grids)
    while line := await asyncio.to_thread(sys.stdin.readline):
        print(json.dumps(await runner.run(json.loads(line))), flush=True)
    for grid in grids:
        await resolve(grid.close())


sys.setrecursionlimit(5000)  # for deeply nested values
asyncio.run(main(*sys.argv[1:]))
