# SPDX-License-Identifier: Apache-2.0
"""The application of the simulated year. It records each change in the model, and tolerates no error."""

from __future__ import annotations

import itertools
import random

from lib.python_client import mcomp
from lib.waiting import wait_until
from model import Model, expect, expect_state, read_state, serial_of

ENTRY_SIZES = (100, 1000, 2000, 3500)
JOB_SIZES = (200, 3000, 90000)
EVENT_BYTES = 3000
ORDERS_PER_DAY = 20
CUSTOMERS = 50
LOG_BLOCK_BYTES = 64 << 10
SESSIONS, TOTALS, BACKLOG, EVENTS = "dict/shop:sessions", "dict/shop:totals", "jobs/shop:backlog", "log/shop:events"


class Shop:
    """Uses one client for the whole year, and gives no structure a size."""

    def __init__(self, client: mcomp.Grid, rng: random.Random) -> None:
        self.client, self.rng, self.model = client, rng, Model(history_length=1)
        self.sessions, self.totals = client.dict("shop:sessions"), client.dict("shop:totals")
        self.jobs, self.events = client.jobs("shop:backlog"), client.log("shop:events")
        self.event_capacity: int = self.events.state().room
        self.order_numbers = itertools.count()

    def create_values(self, total_bytes: int, sizes: tuple[int, ...]) -> dict[int, str]:
        """Returns values of these sizes by serial number, with at least `total_bytes` together."""
        values = {}
        while total_bytes > 0:
            value = self.model.create_value(self.rng.choice(sizes))
            values[serial_of(value)] = value
            total_bytes -= len(value)
        return values

    def create_entries(self, total_bytes: int) -> dict[str, str]:
        return {f"{serial:016}": value for serial, value in self.create_values(total_bytes, ENTRY_SIZES).items()}

    def count_live_bytes(self) -> int:
        values = itertools.chain(self.model[SESSIONS].values(), self.model[BACKLOG].values())
        return sum(map(len, values)) + min(self.event_capacity, len(self.model[EVENTS]) * EVENT_BYTES)

    def record_addition(self, key: str, amount: int) -> int:
        """Returns the new total."""
        total = self.model[TOTALS].get(key, 0) + amount
        self.model.update({TOTALS: {key: total}})
        return total

    def start_sessions(self, total_bytes: int) -> None:
        sessions = self.create_entries(total_bytes)
        self.sessions.put_many(sessions, expire=86400)
        self.model.update({SESSIONS: sessions})

    def expire_sessions(self) -> None:
        """Saves all but a few sessions once more, with a short lifetime. So the speed of the machine does not decide
        how many are alive at once."""
        expiring = dict(list(self.model[SESSIONS].items())[:-20])
        self.sessions.put_many(expiring, expire=0.05)
        self.model.update({SESSIONS: dict.fromkeys(expiring)})
        wait_until(lambda: len(self.sessions) <= len(self.model[SESSIONS]), what="the expiry of the sessions")

    def build_backlog(self, total_bytes: int) -> None:
        jobs = self.create_values(total_bytes, JOB_SIZES)
        for value in jobs.values():
            self.jobs.put(value)
        self.model.update({BACKLOG: jobs})

    def drain_backlog(self) -> None:
        for value in self.model[BACKLOG].values():
            job = self.jobs.take()
            expect(job and job.data, value, "the next job")
            expect(job.done(), True, "finishing a job")
        self.model.update({BACKLOG: dict.fromkeys(self.model[BACKLOG])})

    def take_orders(self) -> None:
        """Records each order under a lock whose name was never used before."""
        for number in itertools.islice(self.order_numbers, ORDERS_PER_DAY):
            customer, event = f"customer{self.rng.randrange(CUSTOMERS)}", self.model.create_value(EVENT_BYTES)
            with self.client.lock(f"shop:order:{number}", lease=30) as lock:
                self.client.transaction().fence(lock).add(self.totals, customer, 1).append(self.events, event).commit()
            self.record_addition(customer, 1)
            self.model.update({EVENTS: {len(self.model[EVENTS]) + 1: event}})

    def verify(self) -> None:
        state = read_state(self.client)
        expect_state(state, self.model.state, what="the shop")
        retained = (self.event_capacity // LOG_BLOCK_BYTES - 1) * (LOG_BLOCK_BYTES // EVENT_BYTES)
        expect(min(retained, len(state[EVENTS])), min(retained, len(self.model[EVENTS])), "retained events")


class Tenant:
    """A user who has a dictionary, a queue and a log for one day."""

    def __init__(self, client: mcomp.Grid, user: str, entries: dict[str, str]) -> None:
        self.client, self.name, self.entries, value = client, f"{user}:data", entries, f"1:{user}"
        with client.lock(f"{user}:import", lease=30):
            client.jobs(self.name).put(value)
            client.log(self.name).append(value)
        client.dict(self.name).put_many(entries)
        self.state = {f"dict/{self.name}": entries, f"jobs/{self.name}": {1: value}, f"log/{self.name}": {1: value}}

    def verify_and_drop(self) -> None:
        expect_state(read_state(self.client), self.state, what="the tenant")
        for name in self.state:
            self.client.drop_region(name)
