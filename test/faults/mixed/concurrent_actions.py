# SPDX-License-Identifier: Apache-2.0
"""Many calls at once: a burst from one process, or several processes that change the same structures, one of them with
the library of the last release.

Their calls commute, so the results determine the final state. Counters and logs must return each number once.
"""

from __future__ import annotations

import asyncio
import collections
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from cluster import LAST_RELEASE, TIMEOUT_S
from lib import releases
from lib.python_client import mcomp
from mcomp import aio
from model import ARRAYS, PAGE, Atomicity, State, expect, expect_state, serial_of, strip_kind
from scenario import Scenario, action

CALLS_PER_WRITER = 25


def start_missing_writers(run: Scenario) -> None:
    options = json.dumps({"timeout": TIMEOUT_S, **run.cluster.get_credentials()})
    command = [sys.executable, str(Path(__file__).with_name("writer.py")), run.cluster.build_url(), options]
    for top in [releases.TOP, releases.TOP, releases.sources(LAST_RELEASE)][len(run.writers) :]:
        environment = os.environ | {"PYTHONPATH": f"{top}/clients/python"}
        run.writers.append(
            subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )


def plan_calls(run: Scenario, dictionary: str, queue: str, log: str, array: str = "") -> list[tuple[str, ...]]:
    calls = []
    for _ in range(CALLS_PER_WRITER):
        value = run.create_value(25000)
        key = f"w{serial_of(value)}"
        choices = [
            ("put", dictionary, key, value),
            ("order", dictionary, key, value, queue),
            ("add", dictionary, "sum"),
            ("increment", dictionary, "guarded"),
            ("append", log, value),
            ("finish", queue),
            ("add_at", array),
        ]
        calls += run.rng.choices(choices, [4, 2, 2, 1, 1, 2, 3 if array else 0])
    return calls


def derive_updates(run: Scenario, outcomes: list[tuple[tuple[str, ...], Any]]) -> State:
    """Checks the results of the successful calls, and returns their effect."""
    updates: State = collections.defaultdict(dict)
    # Numbers are replayed in ascending order, and jobs are finished after they were put.
    outcomes.sort(key=lambda pair: (pair[0][0] == "finish", pair[1] if isinstance(pair[1], int) else 0))
    for (verb, name, *arguments), result in outcomes:
        entries = collections.ChainMap(updates[name], run.model[name])
        if verb in ("put", "order"):
            entries[arguments[0]] = arguments[1]
        if verb == "order":
            _, value, queue = arguments
            entries["orders"] = entries.get("orders", 0) + 1
            updates[queue][serial_of(value)] = value
            run.unordered_jobs.add(serial_of(value))
        elif verb in ("add", "increment"):
            expect(result, entries.get(arguments[0], 0) + 1, f"a concurrent {verb} in {name}")
            entries[arguments[0]] = result
        elif verb == "append":
            expect(result, max(entries, default=0) + 1, f"a concurrent append to {name}")
            entries[result] = arguments[0]
        elif verb == "add_at":
            words = memoryview(entries.get(0) or bytes(PAGE)).cast("Q")
            entries[0] = b"".join(((word + 1) % 2**64).to_bytes(8, "little") for word in words)
        elif verb == "finish" and result:
            expect(result, entries.get(serial_of(result)), f"a job that a writer finished in {name}")
            entries[serial_of(result)] = None
            run.unordered_jobs.add(serial_of(result))
    return updates


@action(5, is_data=True, when=lambda cluster: not cluster.old_hosts)  # like data_actions.transact()
def write_concurrently(run: Scenario) -> None:
    start_missing_writers(run)
    start, names = time.time(), [run.pick(kind) for kind in ("dict", "jobs", "log")]
    names += [name for name in ARRAYS if run.model[name]][:1]
    run.log("concurrent writers", names)
    plans = [plan_calls(run, *names) for _ in run.writers]
    for writer, calls in zip(run.writers, plans):
        print(json.dumps(calls), file=writer.stdin, flush=True)
    outcomes, refusal = [], None
    for index, (writer, calls) in enumerate(zip(run.writers, plans)):
        for call, (result, error) in zip(calls, json.loads(writer.stdout.readline())):
            if not error:
                outcomes.append((call, result))
            elif error.startswith("ResourceExhausted"):
                refusal = error
            elif not (call[0] == "increment" and error.startswith("Aborted") and run.was_disturbed(start)):
                raise AssertionError(f"{call[0]} of writer {index} failed: {error}")
    run.model.update(derive_updates(run, outcomes), start)
    if refusal:
        run.check_refusal("a concurrent call", run.model.state, names, refusal)
    expect_state(run.read_state(names), run.model.state, names=names, what="after concurrent calls")


async def gather_puts(run: Scenario, name: str, items: dict[str, str], stored: dict[str, str]) -> None:
    """Adds the successful puts to `stored`, and raises the most serious error of the others."""
    async with aio.Grid(str(run.cluster.config), timeout=TIMEOUT_S, **run.cluster.get_credentials()) as client:
        handle = client.dict(strip_kind(name), **run.options[name])
        results = await asyncio.gather(*(handle.put(*item) for item in items.items()), return_exceptions=True)
    stored.update(item for item, result in zip(items.items(), results) if result is True)
    if errors := [result for result in results if isinstance(result, BaseException)]:
        raise min(errors, key=lambda error: isinstance(error, mcomp.ResourceExhausted))


@action(2, is_data=True)
def put_burst(run: Scenario) -> None:
    name, stored = run.pick("dict"), {}
    items = {f"u{number}": run.model.create_value(40) for number in range(run.rng.choice([300, 3000]))}
    burst = gather_puts(run, name, items, stored)
    run.change("burst", {name: items}, lambda: asyncio.run(burst), atomicity=Atomicity.BY_KEY)
    expect([key for key in stored if run.model[name].get(key) != stored[key]], [], "acknowledged puts that are missing")
    run.counts["bursts"] += 1
