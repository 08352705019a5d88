# SPDX-License-Identifier: Apache-2.0
"""Several processes change the same structures at once, one of them with the library of the last release.

Their calls commute, so the results determine the final state. Counters and logs must return each number once.
"""

from __future__ import annotations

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
from model import State, expect, expect_state, serial_of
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


def plan_calls(run: Scenario, dictionary: str, queue: str, log: str) -> list[tuple[str, ...]]:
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
        ]
        calls += run.rng.choices(choices, [4, 2, 2, 1, 1, 2])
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
        elif verb == "finish" and result:
            expect(result, entries.get(serial_of(result)), f"a job that a writer finished in {name}")
            entries[serial_of(result)] = None
            run.unordered_jobs.add(serial_of(result))
    return updates


@action(5, is_data=True, when=lambda cluster: not cluster.old_hosts)  # like data_actions.transact()
def write_concurrently(run: Scenario) -> None:
    start_missing_writers(run)
    start, names = time.time(), [run.pick(kind) for kind in ("dict", "jobs", "log")]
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
