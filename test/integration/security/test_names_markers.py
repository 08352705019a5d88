#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Each user fills its data with its own marker, while regions are dropped, reused, migrated and restored, nodes are
lost, and clients replay old addresses. No marker, and no name, may reach another user.

MCOMP_TEST_ROUNDS sets how often each fault is injected, and MCOMP_TEST_SEED the users' choices."""

import collections
import contextlib
import os
import random
import signal
import threading
import unittest

from lib import case
from lib.memory_loss import lose_memory
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.replicated import PRIMARY, ReplicatedGrid
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Closed, Connection, Malformed

SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
ROUNDS = int(os.environ.get("MCOMP_TEST_ROUNDS") or "1")
PAGE, MIB = 4096, 1 << 20
NODES, K = 3, 16 * MIB
VANDAL = "zoe"  # also writes to old addresses, so she has only plain regions, whose contents do not matter
USERS = ("ana", "bob", VANDAL)
SECTIONS = {user: f'names = "{user}:*"  quota = "14MiB"' for user in USERS}
CALL_S = 2  # a call that fails is simply not counted, so this need not allow for a slow machine


class ReplicatedNamesGrid(NamesGrid, ReplicatedGrid):
    pass


def open_client(grid, user, timeout):
    files = grid.credentials(user)
    return mcomp.Grid(
        grid.config, timeout=timeout, ca=files["MCOMP_CA"], cert=files["MCOMP_CERT"], key=files["MCOMP_KEY"]
    )


def marker(user):
    return f"<{user}'s secret>.."


def find_strangers(user, data):
    """Returns the other users whose marker or names occur in the data."""
    data = data if isinstance(data, bytes) else repr(data).encode().replace(b"\\'", b"'")
    return [
        other
        for other in USERS
        if other != user and any(text.encode() in data for text in (marker(other), f"{other}:data", f"{other}.-data"))
    ]


class History:
    """What all users have seen and done."""

    def __init__(self):
        self.lock = threading.Lock()
        self.owners = {}  # {page address: the user who had it last}
        self.pages = []  # the keys of `owners`
        self.counts = collections.Counter()
        self.failures = []

    def count(self, event):
        with self.lock:
            self.counts[event] += 1

    def record_region(self, user, info):
        """Records a sample of the region's pages, so that all users will replay them."""
        with self.lock:
            for page in range(info.address // PAGE * PAGE, info.end, PAGE if info.length <= 16 * PAGE else 16 * PAGE):
                if page not in self.owners:
                    self.pages.append(page)
                self.counts["reuse"] += self.owners.get(page, user) != user
                self.owners[page] = user

    def check(self, user, data, source):
        if strangers := find_strangers(user, data):
            self.failures.append(f"{user} got data of {strangers} from {source}: {data!r:.300}")


class Actor(threading.Thread):
    """Repeats act() as one user until it is stopped."""

    def __init__(self, grid, history, user, role):
        super().__init__(name=f"{user} {role}")
        self.grid, self.history, self.user = grid, history, user
        self.random = random.Random(f"{SEED} {self.name}")
        self.stopping = threading.Event()
        self.last_error = None

    def run(self):
        try:
            while not self.stopping.is_set():
                self.act()
        except BaseException as error:
            self.history.failures.append(f"{self.name}: {error!r}")
            raise
        finally:
            self.close()


class Application(Actor):
    """Creates, fills, reads, grows and drops its own data with the client library."""

    def __init__(self, grid, history, user):
        super().__init__(grid, history, user, "application")
        self.client = open_client(grid, user, CALL_S)
        self.addresses = {}  # {(name, creation time): address} of the structures
        self.actions = [self.fill_region, self.fill_region, self.grow_region, self.drop]
        if user != VANDAL:
            self.actions += [self.fill_dictionary, self.fill_dictionary, self.use_queue, self.use_log]

    def close(self):
        with contextlib.suppress(mcomp.Error):
            self.client.close()

    def act(self):
        action = self.random.choice(self.actions)
        try:
            self.history.check(self.user, action(), action.__name__)
            self.list_regions()
            self.history.count(self.name)
        except mcomp.Error as error:
            self.last_error = error
            self.history.check(self.user, str(error).encode(), f"the error of {action.__name__}")
        idle(0.002)

    def choose_name(self, kind, count):
        return f"{self.user}:data-{kind}{self.random.randrange(count)}"

    def fill(self, region):
        """Overwrites the region with the marker, and returns what it held."""
        self.history.record_region(self.user, region.info)
        before = region.read()
        text = marker(self.user).encode()
        region.write(0, (text * (len(before) // len(text) + 1))[: len(before)])
        return before

    def fill_region(self):
        name = self.choose_name("region", 5)
        try:
            return self.fill(
                self.client.create_region(
                    name, self.random.choice((64, PAGE, 5 * PAGE + 100, 48 * PAGE)), node=self.random.randrange(NODES)
                )
            )
        except mcomp.AlreadyExists:
            return self.fill(self.client.region(name))

    def grow_region(self):
        name = self.choose_name("region", 5)
        return self.fill(self.client.grow_region(name, self.client.region(name).info.length + 2 * PAGE))

    def fill_dictionary(self):
        entries = self.client.dict(self.choose_name("dict", 1))
        entries.put_many({f"key{self.random.randrange(1000)}": marker(self.user) * 200 for _ in range(64)})
        return entries.get_many(f"key{self.random.randrange(1000)}" for _ in range(8))

    def use_queue(self):
        queue = self.client.jobs(self.choose_name("queue", 1))
        return getattr(queue.get(queue.put(marker(self.user) * 50)), "data", None)

    def use_log(self):
        log = self.client.log(self.choose_name("log", 1), MIB)
        return list(log.read(max(0, log.append(marker(self.user) * 50) - 3), wait=0))

    def drop(self):
        """Drops a region. Structures are mostly spared, so that they get the time to outgrow theirs."""
        names = [
            info.name
            for info in self.client.regions()
            if not info.name.startswith("dict-") and ("/" not in info.name or self.random.random() < 0.05)
        ]
        if names:
            self.client.drop_region(self.random.choice(names))

    def list_regions(self):
        regions = self.client.regions()
        self.history.check(self.user, [info.name for info in regions], "the list of regions")
        for info in regions:
            if info.name.startswith(("dict", "jobs/", "log/")):
                self.history.record_region(self.user, info)
                if self.addresses.setdefault((info.name, info.created_ns), info.address) != info.address:
                    self.addresses[info.name, info.created_ns] = info.address
                    self.history.count("migration")


class Replayer(Actor):
    """Sends requests without an epoch to the directory, and to addresses that any user has ever had."""

    def __init__(self, grid, history, user):
        super().__init__(grid, history, user, "replayer")
        self.connections = {}

    def close(self):
        for connection in self.connections.values():
            connection.close()
        self.connections.clear()

    def act(self):
        idle(0.003)
        is_directory = not self.history.pages or self.random.random() < 0.05
        address = NODES * K - 2 * PAGE if is_directory else self.random.choice(self.history.pages)
        try:
            self.replay(self.connect(address // K), address)
        except (OSError, Closed, Malformed) as error:
            self.last_error = error
            self.close()
            idle(0.05)

    def connect(self, node):
        if node not in self.connections:
            address = (
                self.grid.address(node, self.random.randrange(2))
                if isinstance(self.grid, ReplicatedNamesGrid)
                else self.grid.port(node)
            )
            self.connections[node] = Connection(
                address, timeout_s=CALL_S, tls=True, environment=self.grid.credentials(self.user)
            )
        return self.connections[node]

    def replay(self, connection, address):
        read = {"address": address, "length": PAGE}
        response = (
            connection.call("read", **read) if self.random.random() < 0.7 else connection.call("multi", reads=[read])
        )
        self.history.check(self.user, response, f"a replayed read of {address:#x}")
        self.history.count(f"replay {response['status']}")
        self.history.count(self.name)
        if self.user == VANDAL:
            connection.call("write", address=address + 2048, data=marker(self.user).encode())


class MarkerTestCase(unittest.TestCase):
    def start(self, grid):
        self.grid = self.enterContext(grid)
        self.history = History()
        self.actors = [role(grid, self.history, user) for user in USERS for role in (Application, Replayer)]
        for actor in self.actors:
            actor.start()
            self.addCleanup(actor.join)
        self.addCleanup(lambda: [actor.stopping.set() for actor in self.actors])
        self.wait_for("migration", "reuse")

    def wait_for(self, *events, count=1):
        """Waits until each event has happened `count` more times."""
        before = self.history.counts.copy()
        try:
            wait_until(
                lambda: (
                    self.history.failures
                    or all(self.history.counts[event] >= before[event] + count for event in events)
                ),
                what=str(events),
            )
        except AssertionError as error:
            self.fail(
                f"{error}; {self.history.counts - before}; last errors: {[(actor.name, actor.last_error) for actor in self.actors]}"
            )
        self.assertEqual(self.history.failures, [])

    def work(self):
        """Lets all users work until memory has passed from one to another."""
        self.wait_for(
            *(actor.name for actor in self.actors), "reuse", "replay OK", "replay PERMISSION_DENIED", count=12
        )

    def audit(self):
        """Each user reads all that it can get by name. Unlike a replay, this cannot miss a page."""
        for user in USERS:
            with open_client(self.grid, user, PATIENCE_S) as client:
                for info in client.regions():
                    # it has just moved or been dropped
                    with contextlib.suppress(mcomp.PermissionDenied, mcomp.NotFound):
                        self.history.check(user, client.read(info.address, info.length), f"region {info.name}")
        self.assertEqual(self.history.failures, [])

    def run_faults(self, *faults):
        for fault in faults * ROUNDS:
            with self.subTest(fault.__name__):
                self.grid.mcomp("snapshot", "now")
                self.work()
                fault()
                self.audit()
            self.assertEqual(self.history.failures, [])
        self.work()
        self.audit()

    def restore(self):
        self.grid.mcomp("snapshot", "restore", "--yes", "newest")


class OneCopy(MarkerTestCase):
    def lose(self, node, choice):
        lose_memory(self.grid, node)
        self.grid.start(node)
        self.grid.start_snapd(node)
        self.grid.mcomp("recover", "--yes", choice)

    def restart_directory_node(self):
        self.grid.kill(NODES - 1)
        self.grid.start(NODES - 1)

    def lose_data_node(self):
        self.lose(1, "snapshot")

    def lose_directory_node(self):
        self.lose(NODES - 1, "snapshot")

    def empty_directory_node(self):
        self.lose(NODES - 1, "empty")

    def test_no_marker_reaches_another_user(self):
        self.start(NamesGrid(users=SECTIONS, nodes=NODES, segment_size=K, migration="full", snapd=True))
        self.run_faults(
            self.restore,
            self.lose_data_node,
            self.lose_directory_node,
            self.restart_directory_node,
            self.empty_directory_node,
        )


class TwoCopies(MarkerTestCase):
    def take_over(self, node):
        side = self.grid.primary(node)
        self.grid.kill_process(node, side, signal.SIGKILL)
        wait_until(lambda: self.grid.status(node, 1 - side).get("copy_role") == PRIMARY, what="the takeover")
        self.work()
        self.grid.start_processes((node, side))
        self.grid.wait_for_two_copies()

    def take_over_data_node(self):
        self.take_over(1)

    def take_over_directory_node(self):
        self.take_over(NODES - 1)

    def test_no_marker_reaches_another_user(self):
        self.start(ReplicatedNamesGrid(users=SECTIONS, nodes=NODES, segment_size=K, migration="full", snapd=True))
        self.run_faults(self.take_over_data_node, self.take_over_directory_node, self.restore)


if __name__ == "__main__":
    case.main()
