# SPDX-License-Identifier: Apache-2.0
"""The application of the simulated year. It keeps a model of its data, and compares each result with it."""

from __future__ import annotations

import collections
import dataclasses
import itertools
import random
from typing import Any

from lib.python_client import mcomp
from lib.waiting import wait_until

ENTRY_SIZES = (100, 1000, 2000, 3500)
JOB_SIZES = (200, 3000, 90000)
EVENT_BYTES = 3000
ORDERS_PER_DAY = 20
CUSTOMERS = 50
LOG_BLOCK_BYTES = 64 << 10


def expect(actual: object, expected: object, what: str) -> None:
    if actual != expected:
        raise AssertionError(f"{what}: got {actual!r:.300}, but the model has {expected!r:.300}")


def expect_entries(dictionary: Any, expected: dict[str, Any], what: str) -> None:
    actual = dict(dictionary.items())
    wrong = sorted(key for key in actual.keys() | expected.keys() if actual.get(key) != expected.get(key))
    expect(wrong, [], f"missing, surplus or wrong keys among {len(expected)} {what}")


def generate_values(rng: random.Random, total_bytes: int, sizes: tuple[int, ...]) -> list[bytes]:
    """Returns distinct values of these sizes, with at least `total_bytes` together."""
    values = []
    while total_bytes > 0:
        values.append(rng.randbytes(20) * (rng.choice(sizes) // 20))
        total_bytes -= len(values[-1])
    return values


def generate_entries(rng: random.Random, total_bytes: int) -> dict[str, bytes]:
    return {value[:8].hex(): value for value in generate_values(rng, total_bytes, ENTRY_SIZES)}


@dataclasses.dataclass
class Model:
    sessions: dict[str, bytes] = dataclasses.field(default_factory=dict)
    jobs: collections.deque[bytes] = dataclasses.field(default_factory=collections.deque)
    totals: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    events: list[bytes] = dataclasses.field(default_factory=list)


class Shop:
    """Uses one client for the whole year, and gives no structure a size."""

    def __init__(self, client: mcomp.Grid, rng: random.Random) -> None:
        self.client, self.rng, self.model = client, rng, Model()
        self.sessions, self.totals = client.dict("shop:sessions"), client.dict("shop:totals")
        self.jobs, self.events = client.jobs("shop:backlog"), client.log("shop:events")
        self.event_capacity: int = self.events.state().room
        self.order_numbers = itertools.count()

    def count_live_bytes(self) -> int:
        values = itertools.chain(self.model.sessions.values(), self.model.jobs)
        return sum(map(len, values)) + min(self.event_capacity, len(self.model.events) * EVENT_BYTES)

    def start_sessions(self, total_bytes: int) -> None:
        sessions = generate_entries(self.rng, total_bytes)
        self.sessions.put_many(sessions, expire=86400)
        self.model.sessions.update(sessions)

    def expire_sessions(self) -> None:
        """Saves all but a few sessions once more, with a short lifetime. So the speed of the machine does not decide
        how many are alive at once."""
        ending = self.model.sessions
        self.model.sessions = dict(ending.popitem() for _ in range(20))
        self.sessions.put_many(ending, expire=0.05)
        wait_until(lambda: len(self.sessions) <= len(self.model.sessions), what="the expiry of the sessions")

    def build_backlog(self, total_bytes: int) -> None:
        for value in generate_values(self.rng, total_bytes, JOB_SIZES):
            self.jobs.put(value)
            self.model.jobs.append(value)

    def drain_backlog(self) -> None:
        while self.model.jobs:
            job = self.jobs.take()
            expect(job and job.data, self.model.jobs.popleft(), "the next job")
            expect(job.done(), True, "finishing a job")

    def take_orders(self) -> None:
        """Records each order under a lock whose name was never used before."""
        for number in itertools.islice(self.order_numbers, ORDERS_PER_DAY):
            customer = f"customer{self.rng.randrange(CUSTOMERS)}"
            (event,) = generate_values(self.rng, EVENT_BYTES, (EVENT_BYTES,))
            with self.client.lock(f"shop:order:{number}", lease=30) as lock:
                self.client.transaction().fence(lock).add(self.totals, customer, 1).append(self.events, event).commit()
            self.model.totals[customer] += 1
            self.model.events.append(event)

    def verify(self) -> None:
        expect_entries(self.sessions, self.model.sessions, "sessions")
        expect_entries(self.totals, self.model.totals, "totals")
        expect(self.jobs.counts().waiting, len(self.model.jobs), "waiting jobs")
        events = [entry.data for entry in self.events.read(wait=0)]
        retained = (self.event_capacity // LOG_BLOCK_BYTES - 1) * (LOG_BLOCK_BYTES // EVENT_BYTES)
        expect(events, self.model.events[-max(retained, len(events)) :], "events")


class Tenant:
    """A user who has a dictionary, a queue and a log for one day."""

    def __init__(self, client: mcomp.Grid, user: str, entries: dict[str, bytes]) -> None:
        self.client, self.name, self.entries = client, f"{user}:data", entries
        with client.lock(f"{user}:import", lease=30):
            client.jobs(self.name).put(self.name)
            client.log(self.name).append(self.name)
        client.dict(self.name).put_many(entries)

    def verify_and_drop(self) -> None:
        expect_entries(self.client.dict(self.name), self.entries, "entries of the tenant")
        expect(self.client.jobs(self.name).get(1).data, self.name, "the tenant's job")
        expect([entry.data for entry in self.client.log(self.name).read(wait=0)], [self.name], "the tenant's log")
        for kind in ("dict", "jobs", "log"):
            self.client.drop_region(f"{kind}/{self.name}")
