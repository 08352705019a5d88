# SPDX-License-Identifier: Apache-2.0
"""The calls of an application with one thread."""

from __future__ import annotations

import contextlib
import functools
from typing import Any

from cluster import TIMEOUT_S
from lib.python_client import mcomp
from lib.waiting import wait_until
from model import (
    CACHE,
    EXPIRING,
    MIB,
    PAGE,
    REGIONS,
    Atomicity,
    State,
    count_bytes,
    expect,
    expect_state,
    kind_of,
    serial_of,
    split_pages,
)
from scenario import NAMES, Scenario, action

DAY_S = 86400
BATCH: dict[str, Any] = {"atomicity": Atomicity.BY_KEY, "is_retried": False}


@action(10, is_data=True)
def change_key(run: Scenario) -> None:
    name, key, value = run.pick("dict"), f"k{run.rng.randrange(12)}", run.create_value()
    handle, old, total = run.open(name), run.model[name].get(key), run.model[name].get("sum", 0) + 3
    entry, expire = handle.entry(key), DAY_S if key < "k3" else None
    expect(entry and (entry.value, bool(entry.ttl)), old and (old, bool(expire)), f"{name}[{key}], and if it expires")
    put = functools.partial(handle.put, key, value, expire=expire)
    calls = [
        ("put", {name: {key: value}}, put, True),
        ("put if_version", {name: {key: value}}, lambda: put(if_version=entry.version if entry else 0), True),
        ("put if_absent", {name: {key: old or value}}, lambda: put(if_absent=True), not old),
        ("delete", {name: {key: None}}, lambda: handle.delete(key), bool(old)),
        ("add", {name: {"sum": total}}, lambda: handle.add("sum", 3), total),
    ]
    run.change(*run.rng.choice(calls))


@action(8, is_data=True)
def put_keys(run: Scenario, name: str = "", length: int = 0) -> bool:
    name, overwrites = name or run.pick("dict"), not length and run.rng.random() < 0.4
    values = run.create_values(200, MIB // 8 if name == CACHE else 2 * MIB, length)
    items = {f"b{serial % 1000 if overwrites else serial}": value for serial, value in values.items()}
    return run.change("put_many", {name: items}, lambda: run.open(name).put_many(items), **BATCH)


@action(2, is_data=True)
def fill_cache(run: Scenario) -> None:
    put_keys(run, CACHE)


@action(2, is_data=True)
def expire_keys(run: Scenario) -> None:
    name = run.pick("dict")
    handle, items = run.open(name), {f"{EXPIRING}{key}": value for key, value in run.create_values(100, 5000).items()}
    run.change("put expiring keys", {name: {}}, lambda: handle.put_many(items, expire=0.1), **BATCH)
    wait_until(lambda: not handle.get_many(items), TIMEOUT_S, f"the expiry of keys in {name}")


@action(3, is_data=True)
def delete_keys(run: Scenario) -> None:
    name, share = run.pick("dict"), run.rng.choice([0.3, 0.9])
    keys = [key for key in sorted(run.model[name]) if run.rng.random() < share]
    run.change("delete_many", {name: dict.fromkeys(keys)}, lambda: run.open(name).delete_many(keys), len(keys), **BATCH)


@action(4, is_data=True)
def read_keys(run: Scenario) -> None:
    name = run.pick("dict")
    run.log("read", name)
    handle, expected = run.open(name), run.model[name]
    if "expire_keys" in run.actions:
        wait_until(lambda: len(handle) <= len(expected), TIMEOUT_S, f"the removal of expired keys from {name}")
    expect(len(handle), len(expected), f"the length of {name}")
    actual = handle.copy() if run.rng.random() < 0.5 else handle.get_many([*expected, "missing"])
    expect_state({name: actual}, {name: expected}, what="read")


@action(2, is_data=True)
def clear(run: Scenario, name: str = "") -> None:
    name = name or run.pick(run.rng.choice(["dict", "jobs"]))
    run.change("clear", {name: dict.fromkeys(run.model[name])}, run.open(name).clear, atomicity=Atomicity.BY_KEY)


@action(2, is_data=True)
def drop(run: Scenario, name: str = "") -> None:
    name = name or run.rng.choice(run.list_names())
    call = (lambda: run.client.drop_region(name)) if name in REGIONS else run.open(name).drop
    run.change("drop", {name: dict.fromkeys(run.model[name])}, call, atomicity=Atomicity.BY_KEY)
    if name in REGIONS and (stale := run.handles.pop(name, None)):
        with contextlib.suppress(mcomp.NotFound):
            raise AssertionError(f"the dropped region {name} returned {stale.read(0, 8)}")


@action(6, is_data=True)
def put_jobs(run: Scenario, name: str = "", length: int = 0) -> bool:
    name = name or run.pick("jobs")
    queue, jobs = run.open(name), run.create_values(110 if length else run.rng.choice([1, 20, 110]), length=length)
    if len(jobs) == 1:
        return run.change("put job", {name: jobs}, lambda: queue.put_unique(str(min(jobs)), *jobs.values())[1], True)
    return run.change("put jobs", {name: jobs}, lambda: queue.put_many(jobs.values()), atomicity=Atomicity.BY_KEY)


def take_job(run: Scenario, name: str) -> Any:
    job, oldest = run.open(name).take(), min(set(run.model[name]) - run.unordered_jobs, default=None)
    serial = serial_of(job.data) if job else None
    if serial not in run.unordered_jobs:
        expect(serial, oldest, f"the next job of {name}")
    if job:
        expect(job.data, run.model[name].get(serial), f"a job of {name}")
        run.unordered_jobs.add(serial)
    return job


@action(5, is_data=True)
def finish_jobs(run: Scenario) -> None:
    name = run.pick("jobs")
    for _ in range(min(len(run.model[name]), run.rng.choice([1, 15]))):
        if job := take_job(run, name):
            run.change("done", {name: {serial_of(job.data): None}}, job.done, True)


@action(5, is_data=True)
def append(run: Scenario) -> None:
    name = run.pick("log")
    for value in run.create_values(8, 59000).values():
        number = max(run.model[name], default=0) + 1
        if not run.change("append", {name: {number: value}}, functools.partial(run.open(name).append, value), number):
            break


@action(8, is_data=True)
def change_region(run: Scenario) -> bool:
    rng, client, name = run.rng, run.client, run.rng.choice(REGIONS)
    pages, is_array = run.model[name].get("pages", 0), "array" in name
    total = pages + rng.choice([1, 17, 100, 500, run.cluster.setup.segment_bytes * 9 // 8 // PAGE])
    resized = {name: {"pages": total}}
    if not pages:
        shape = {"shape": (total, PAGE // 8), "dtype": "i8"} if is_array else {"length": total * PAGE}
        return run.change(f"create {total} pages", resized, lambda: client.create_region(name, alignment=PAGE, **shape))
    if rng.random() < 0.2 and not is_array:
        run.handles.pop(name, None)
        return run.change("grow", resized, lambda: client.grow_region(name, total * PAGE))
    region, page = run.open(name), rng.randrange(pages)
    old = run.model[name].get(page, bytes(PAGE))
    expect(region.read(page * PAGE, PAGE), old, f"page {page} of {name}")
    if is_array:
        new = b"".join(((word + 1) % 2**64).to_bytes(8, "little") for word in memoryview(old).cast("Q"))
        return run.change("add_at", {name: {page: new}}, lambda: region.array().add_at([page], 1))
    data = rng.randbytes(PAGE * min(pages - page, rng.choice([1, 300])))
    return run.change("write", {name: split_pages(data, page)}, lambda: region.write(page * PAGE, data), **BATCH)


@action(8, is_data=True)
def transact(run: Scenario) -> None:
    rng, txn, jobs = run.rng, run.client.transaction(), []
    updates: State = {}
    for name in rng.sample(run.list_names(), rng.randint(2, 5)):
        handle, kind, old = run.open(name), kind_of(name), run.model[name]
        value = run.create_value(25000 if kind == "log" else 300000)
        if kind == "dict":
            key, removed = (f"t{number}" for number in rng.sample(range(30), 2))
            txn.put(handle, key, value).add(handle, "sum", 1).remove(handle, removed)
            updates[name] = {key: value, "sum": old.get("sum", 0) + 1, removed: None}
        elif kind == "jobs":
            txn.put(handle, value)
            updates[name] = {serial_of(value): value}
            if old and rng.random() < 0.5 and (job := take_job(run, name)):
                txn.done(job)
                jobs.append(job)
                updates[name][serial_of(job.data)] = None
        elif kind == "log":
            txn.append(handle, value)
            updates[name] = {max(old, default=0) + 1: value}
        else:
            page, data = rng.randrange(old["pages"]), rng.randbytes(PAGE)
            address = handle.address(page * PAGE)
            txn.fence(handle).compare(address, old.get(page, bytes(PAGE))).write(address, data)
            updates[name] = {page: data}
    for lock in run.locks.values():
        if lock.is_held and not run.failure:
            txn.fence(lock)
    if not run.change("transaction", updates, txn.commit):
        for job in jobs:
            job.postpone(0)


@action(3, is_data=True)
def toggle_lock(run: Scenario) -> None:
    name = "lock:" + run.rng.choice(NAMES[:6])
    run.log("lock", name)
    if first := run.locks.pop(name, None):
        with contextlib.suppress(mcomp.Aborted, mcomp.TimedOut):
            if second := run.other_client.lock(name, wait=False):
                expect(first.is_held, False, f"whether the first of two holders has {name}")
                second.release()
        first.release()
        return
    lock = run.locks[name] = run.client.lock(name, lease=30, timeout=TIMEOUT_S)
    if lock.number <= run.lock_numbers.get(name, 0):
        run.report(f"the number of {name} went from {run.lock_numbers[name]} to {lock.number}")
    run.lock_numbers[name] = lock.number


@action(1, is_data=True)
def reconnect(run: Scenario) -> None:
    run.other_client.close()
    run.other_client = run.cluster.connect()


@action(1, is_data=True)
def fill(run: Scenario, batches: int = 1000) -> None:
    put, name = (put_jobs, run.pick("jobs")) if run.rng.random() < 0.3 else (put_keys, run.pick("dict"))
    length = max(3000, run.rng.choice(run.lengths))
    all(put(run, name, length) for _ in range(batches))


def keep_busy(run: Scenario, steps: int) -> None:
    """Often frees the largest structure and fills another, so that a snapshot or failure meets moving parts."""
    if run.rng.random() < 0.5:
        names = [name for name in run.options if kind_of(name) != "log"]
        run.rng.choice([drop, clear])(run, max(names, key=lambda name: count_bytes(run.model[name])))
        fill(run, 8)
    for _ in range(steps):
        run.step(only_data=True)
