# SPDX-License-Identifier: Apache-2.0
"""One seed's run: it chooses the steps, and checks the outcome of each call against the model."""

from __future__ import annotations

import collections
import datetime
import random
import time
from collections.abc import Callable, Collection
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, NamedTuple

import model
from cluster import Cluster
from lib.python_client import mcomp
from model import CACHE, MIB, PAGE, REGIONS, TABLE, Atomicity, State, count_bytes, expect, kind_of, strip_kind

UNSPLITTABLE = "n" * 57  # leaves no space for the number of a part
NAMES = ("a", "b", "shop:cart", "ann@example.com", "2027 sales", "größe/" + "ü" * 40, UNSPLITTABLE, "x+8")
LENGTHS = (200, 900, 3000, 4100, 30000, 200000, 1200000)  # on both sides of the structures' thresholds
ANY_RESULT = object()
ROLE_CHANGE = r"mod=copies"


class Action(NamedTuple):
    function: Callable[[Scenario], object]
    weight: float
    is_data: bool  # such actions also run during failures
    is_possible: Callable[[Cluster], object]


ACTIONS: dict[str, Action] = {}


def action(weight: float, *, is_data: bool = False, when: Callable[[Cluster], object] = lambda _: True) -> Any:
    """Registers a kind of step."""

    def register(function: Callable[[Scenario], object]) -> object:
        ACTIONS[function.__name__] = Action(function, weight, is_data, when)
        return function

    return register


class Backup(NamedTuple):
    source: str  # the file, or @TIME while the journals must still have that time
    file: str
    state: State


class Scenario:
    def __init__(self, seed: int, cluster: Cluster, actions: list[str]) -> None:
        self.seed, self.cluster, self.actions, self.steps = seed, cluster, actions, 0
        self.model, self.rng = model.Model(), random.Random(f"{seed}/data")
        rng, setup = self.rng, cluster.setup
        self.lengths = [20, *rng.sample(LENGTHS, 3)]
        self.options: dict[str, dict[str, Any]] = {}  # by structure
        for name in rng.sample(NAMES, rng.randint(1, 4)):
            self.options[f"dict/{name}"] = {"nodes": None if name == UNSPLITTABLE else rng.choice([None, "all"])}
        for kind in "jobs", "log":
            self.options |= {f"{kind}/{name}": {"size": rng.choice([None, None, MIB])} for name in rng.sample(NAMES, 2)}
        # An idle region on each node makes memory short, so that parts move and shrink within a few steps.
        self.ballast_bytes = rng.choice([0, setup.segment_bytes - 4 * MIB]) if setup.nodes > 1 else 0
        self.faults: list[str] = []
        self.counts: collections.Counter[str] = collections.Counter()  # of what test_mixed.MINIMUMS names
        self.backups: list[Backup] = []
        self.labels: dict[str, Backup] = {}
        self.local_client: mcomp.Grid | None = None  # reads the memory of the machines directly
        self.handles: dict[str, Any] = {}
        self.locks: dict[str, Any] = {}
        self.lock_numbers: dict[str, int] = {}
        self.unordered_jobs: set[int] = set()  # put concurrently, or ever taken: a restore may bring them back so
        self.writers: list[Any] = []
        self.largest_fill = 0
        self.has_lost_space = False  # a partial recovery can leave regions that belong to nothing
        self.background = ThreadPoolExecutor(1)
        self.failure: Future[None] | None = None  # set while a failure is being injected
        self.awaits_failback = False

    def start(self) -> None:
        cluster = self.cluster
        cluster.create_config()
        cluster.vary_settings(self.rng)
        self.log(cluster.setup, cluster.settings, self.ballast_bytes, self.lengths, self.options, *self.actions)
        cluster.deploy()
        cluster.heal()
        self.client, self.other_client = cluster.connect(), cluster.connect()
        for node in range(cluster.nodes if self.ballast_bytes else 0):
            self.client.create_region(f"ballast{node}", self.ballast_bytes, node=node)

    def step(self, *, only_data: bool = False) -> None:
        self.steps += 1
        self.rng = random.Random(f"{self.seed}/{self.steps}")
        choices = [ACTIONS[name] for name in self.actions if ACTIONS[name].is_data or not only_data]
        choices = [choice for choice in choices if choice.is_possible(self.cluster)]
        (chosen,) = self.rng.choices(choices, [choice.weight for choice in choices])
        try:
            chosen.function(self)
        except mcomp.ResourceExhausted as error:  # even reading a missing structure creates it
            if not chosen.is_data:
                raise
            self.check_refusal(chosen.function.__name__, self.model.state, [], error)

    def log(self, *words: object) -> None:
        with (self.cluster.top / "steps").open("a") as file:
            print(f"{datetime.datetime.now(datetime.UTC):%T.%f} {self.steps:4}", *words, file=file)

    def report(self, text: str) -> None:
        """Records a fault after which the model is still valid. The run continues, since it may find others."""
        self.log("FAULT", text)
        self.faults.append(f"step {self.steps}{', during a failure' * bool(self.failure)}: {text}")

    # ---- data ----

    def pick(self, kind: str) -> str:
        return self.rng.choice([name for name in self.options if kind_of(name) == kind])

    def list_names(self) -> list[str]:
        return [*self.options, *(name for name in REGIONS if self.model[name])]

    def open(self, name: str) -> Any:
        """Mostly returns a handle that is as old as the run, and thus has stale lengths and sessions."""
        # A transaction refuses the handles of a client that knows other machines.
        is_new = self.rng.random() < 0.3 and self.other_client.config.addresses == self.client.config.addresses
        if not is_new and name in self.handles:
            return self.handles[name]
        method = getattr(
            self.other_client if is_new else self.client, {CACHE: "cache", TABLE: "table"}.get(name, kind_of(name))
        )
        handle = method(strip_kind(name), **self.options.get(name, {}))
        return handle if is_new else self.handles.setdefault(name, handle)

    def create_values(self, count: int, longest: int = 2 * MIB, length: int = 0) -> dict[int, str]:
        """Returns up to `count` values by serial number; fewer if they are long."""
        length = min(longest, length or self.rng.choice(self.lengths))
        count = max(1, min(count, self.rng.choice([MIB // 4, MIB]) // length))
        values = [self.model.create_value(self.rng.randint(length * 3 // 4, length)) for _ in range(count)]
        return {model.serial_of(value): value for value in values}

    def create_value(self, longest: int = 2 * MIB) -> str:
        return self.create_values(1, longest).popitem()[1]

    def count_usable_bytes(self) -> int:
        setup = self.cluster.setup
        return setup.segment_bytes * self.cluster.nodes - self.ballast_bytes * setup.nodes

    # ---- checks ----

    def read_state(self, names: Collection[str] | None = None) -> State:
        """Uses a new client, since reading would refresh the old handles."""
        with self.cluster.connect() as client:
            return model.read_state(client, names)

    def verify(self, what: str) -> None:
        model.expect_state(self.read_state(), self.model.state, what=what)

    def verify_after_failure(self, what: str, *, fails_back: bool) -> None:
        """Verifies the healed grid. Unless `fails_back` is set, second processes serve on while the steps continue."""
        self.failure = None
        if self.cluster.setup.has_copies:
            self.forget_past()
        self.awaits_failback = bool(self.cluster.list_failed_over_nodes())
        self.verify(f"after {what}")
        if fails_back:
            self.cluster.fail_back()
            self.verify_if_failed_back()

    def verify_if_failed_back(self) -> None:
        if self.awaits_failback and not self.cluster.list_failed_over_nodes():
            self.awaits_failback = False
            self.verify("after the failback")
            self.counts["failbacks"] += 1

    def can_compare(self, start: float, end: float) -> bool:
        """Returns True if the model knows this period. Counts the comparison that the caller then makes."""
        is_known = self.model.is_known(start, end)
        self.counts["comparisons of the past" if is_known else "skipped comparisons"] += 1
        return is_known

    def verify_past_state(self, actual: State, start: float, end: float, what: str) -> None:
        if self.can_compare(start, end):
            self.model.expect_past_state(actual, start, end, what)

    def was_disturbed(self, start: float) -> bool:
        """Returns True during a failure, or if a busy machine has caused a takeover since about `start`."""
        since = time.strftime("%FT%T", time.gmtime(start - 1))
        return bool(self.failure) or any(line > since for line in self.cluster.search_logs(ROLE_CHANGE))

    def change(
        self,
        what: str,
        updates: State,
        call: Callable[[], object],
        result: object = ANY_RESULT,
        *,
        atomicity: Atomicity = Atomicity.ALL,
        is_retried: bool = True,
    ) -> bool:
        """Makes one call, and returns True if it succeeded. It may fail only for lack of space, or during a failure if
        the library does not retry it. The grid then shows which of the permitted outcomes it had."""
        self.log(what, {name: (len(changes), count_bytes(changes)) for name, changes in updates.items()})
        start, old, new = time.time(), self.model.state, model.apply_updates(self.model.state, updates)
        try:
            returned = call()
        except mcomp.Error as error:
            self.log("  failed:", repr(error))
            if isinstance(error, mcomp.ResourceExhausted):
                self.check_refusal(what, new, updates, error)
            elif is_retried or not isinstance(error, mcomp.Unavailable) or not self.was_disturbed(start):
                self.report(f"{what} failed: {error!r}")
            is_unknown = isinstance(error, (mcomp.Unavailable, mcomp.TimedOut))
            if is_unknown and self.failure:
                self.failure.result()  # lets late requests arrive
            actual = self.read_state(updates)
            if not is_unknown or model.find_difference(actual, new, names=updates):
                states = [old] if atomicity is Atomicity.ALL else [old, new]
                model.expect_state(actual, *states, names=updates, what=f"after {what} failed with {error!r}")
            self.model.record(start, old | {name: actual.get(name, {}) for name in updates}, atomicity)
            return False
        self.model.record(start, new, atomicity)
        if result is not ANY_RESULT:
            expect(returned, result, what)
        return True

    def check_refusal(self, what: str, state: State, names: Collection[str], error: object) -> None:
        """The manual promises no exact capacity, so only a refusal in a mostly empty grid is a fault."""
        needs = {name: entries.get("pages", 0) * PAGE or count_bytes(entries) for name, entries in state.items()}
        regions = self.client.regions()
        fixed = sum(one.length if kind_of(one.name) == "log" or one.name == CACHE else MIB // 4 for one in regions)
        share = (sum(needs.values()) + fixed) / self.count_usable_bytes()
        contiguous = [needs.get(name, 0) for name in names if kind_of(name) != "dict" or name.endswith(UNSPLITTABLE)]
        fits = max(contiguous, default=0) < (self.cluster.setup.segment_bytes - self.ballast_bytes) / 3
        if share < 0.35 and fits and not self.has_lost_space and what != "grow":
            self.report(f"{what} was refused in a grid that is {share:.0%} full: {error}")
            self.log(self.cluster.mcomp("region", "list").stdout)

    def forget_past(self) -> None:
        """Restores will use files from now on, since a resync or recovery can erase the journals' past."""
        self.backups = [backup._replace(source=backup.file) for backup in self.backups]

    def rewind(self, start: float, state: State) -> None:
        """Notes that the grid has gone back in time. Locks and regions may be gone, but other handles must work."""
        self.model.record(start, state, Atomicity.NONE)
        self.handles = {name: handle for name, handle in self.handles.items() if name not in REGIONS}
        while self.locks:
            self.locks.popitem()[1].release()
