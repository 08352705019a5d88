#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A year of ordinary use must not wear out a grid with two copies, journals, snapshots and TLS.

MCOMP_YEAR_DAYS sets the number of days, and MCOMP_YEAR_SEED the data. A run of less than 12 weeks is too short to
show trends, and only checks what is left at its end.
"""

from __future__ import annotations

import json
import os
import random
import time
import unittest

import gauges
from lib import case, gateway, txn
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.replicated import HOME, ReplicatedGrid
from lib.waiting import PATIENCE_S, wait_until
from lib.wire import Connection
from mcomp._data.regions import read_directory
from model import Atomicity
from shop import Shop, Tenant

DAYS = int(os.environ.get("MCOMP_YEAR_DAYS") or "365")
SEED = int(os.environ.get("MCOMP_YEAR_SEED") or "1")
NODES, SEGMENT_BYTES = 3, 32 << 20
DIRECTORY_BYTES = 256 << 10
KEPT_SNAPSHOTS = 5
PERCENT = NODES * SEGMENT_BYTES // 100

# Percentages of the grid: the backlog, the tenant, and all live data, of which sessions are the remainder. One day of
# each week is a peak, and each peak needs the memory that other structures took for the previous one.
ORDINARY_DAY = (1, 1, 6)
PEAK_DAYS = ((1, 1, 40), (1, 35, 40), (10, 13, 40))
CYCLE_DAYS = 7 * len(PEAK_DAYS)
KILL_INTERVAL, RESTORE_INTERVAL = 10, 30  # days; no multiples of 7, so that they also fall on peaks


def rights_of(*users: str) -> dict[str, str]:
    return {user: f'names = "{user}:*"  quota = "all"' for user in users}


class ProductionGrid(NamesGrid, ReplicatedGrid):
    """Has the recommended settings, with intervals that are short enough for simulated days."""

    def __init__(self) -> None:
        super().__init__(
            rights_of("shop"),
            nodes=NODES,
            segment_size=SEGMENT_BYTES,
            own_disks=True,
            server='shrink_after = "1s"',
            snapd=True,
            snapshot=f'interval = "3s"  full_interval = "10s"  keep = {KEPT_SNAPSHOTS}  compression = "zstd"',
        )

    def config_files(self, text: str) -> dict[str, str]:
        return super().config_files(f'journal = "always"\n{text}')

    def open_as(self, user: str) -> mcomp.Grid:
        with self.acting_as(user):
            return mcomp.Grid(self.config, timeout=PATIENCE_S, retry_writes=True)


class Year(unittest.TestCase):
    def run_short_lived_clients(self, user: str, tenant: Tenant) -> None:
        """Runs the command line, Python, gRPC, and a client that vanishes without closing its session."""
        grid, visits = self.grid, self.shop.record_addition("visits", 2)
        grid.mcomp_as("shop", "dict", "add", "shop:totals", "visits", 1)
        with grid.open_as("shop") as client:
            self.assertEqual(client.dict("shop:totals").add("visits"), visits)
        # The last two clients know one address, so their node must not be about to fail back.
        nodes = wait_until(lambda: [node for node in range(NODES) if grid.primary(node) == HOME], what="a failback")
        address = grid.address(nodes[-1], HOME)
        key, value = next(iter(tenant.entries.items()))
        certificate = grid.authorities[grid.name].certificate(f"user-{user}")
        with gateway.Client(grid, port=address[1], certificate=certificate) as client:
            self.assertEqual(client.Get(dictionary=tenant.name, key=key).entry.value.text, value)
        with Connection(address, tls=True, environment=grid.environment_of(user)) as connection:
            txn.Session(connection)

    def take_orders_without_a_server(self, day: int) -> None:
        """A restart hides leaks, so after the first third of the year only node 0 is killed."""
        node = (NODES - 1 + day // KILL_INTERVAL) % NODES if day <= DAYS // 3 else 0
        side = self.grid.primary(node)
        self.grid.kill_process(node, side)
        self.shop.take_orders()
        self.grid.start_processes((node, side))
        self.grid.wait_for_two_copies()

    def try_restore(self, backup: str) -> bool:
        """Returns False if a periodic snapshot is in progress."""
        done = self.grid.mcomp("snapshot", "restore", "--yes", backup, check=False)
        self.assertTrue(done.returncode == 0 or b"a snapshot is being taken" in done.stderr, done.stderr)
        return done.returncode == 0

    def restore_after_a_mistake(self) -> None:
        backup, state = self.grid.path("backup.mcsnap"), self.shop.model.state
        taken = json.loads(self.grid.mcomp("snapshot", "now", "--json").stdout)
        self.grid.mcomp("snapshot", "fetch", os.path.basename(taken["file"]), backup)
        self.shop.take_orders()
        self.shop.sessions.clear()
        wait_until(lambda: self.try_restore(backup), what="a pause between snapshots")
        self.grid.mcomp("snapshot", "now")
        os.unlink(backup)
        self.shop.model.record(0, state, Atomicity.NONE)

    def replace_snapshots(self) -> None:
        """Displaces the large snapshots of the last peak. Periodic ones follow the real clock, so on a fast machine
        they would not do that before the next peak."""
        for _ in range(KEPT_SNAPSHOTS):
            self.grid.mcomp("snapshot", "now")

    def run_day(self, day: int) -> None:
        shop, user = self.shop, f"tenant{day}"
        backlog, imported, live = PEAK_DAYS[day // 7 % len(PEAK_DAYS)] if day % 7 == 0 else ORDINARY_DAY
        self.grid.set_users(rights_of("shop", user))
        with self.grid.open_as(user) as client:
            tenant = Tenant(client, user, shop.create_entries(imported * PERCENT))
            self.run_short_lived_clients(user, tenant)
            shop.start_sessions((live - imported - backlog) * PERCENT - shop.count_live_bytes())
            shop.build_backlog(backlog * PERCENT)
            if day % KILL_INTERVAL == 1:
                self.take_orders_without_a_server(day)
            else:
                shop.take_orders()
            if day % RESTORE_INTERVAL == 2:
                self.restore_after_a_mistake()
            shop.verify()
            shop.drain_backlog()
            shop.expire_sessions()
            tenant.verify_and_drop()

    def list_region_lengths(self) -> list[int]:
        """Reads the directory itself, since listings omit some regions and add named locks."""
        size = NODES * SEGMENT_BYTES
        tail = self.admin.read(size - DIRECTORY_BYTES, DIRECTORY_BYTES)
        directory = read_directory(size, SEGMENT_BYTES, lambda address, length: tail[address - size :][:length])
        return [entry.info.length for entry in directory.entries]

    def run_year(self) -> None:
        samples, start = [], time.monotonic()
        for day in range(DAYS):
            self.run_day(day)
            if day % 7 == 6:
                self.replace_snapshots()
            samples.append(gauges.measure(self.grid, self.list_region_lengths()))
            totals = ", ".join(f"{gauges.total(samples[-1], name)} {name}" for name in gauges.TOLERANCES)
            print(f"day {day + 1}, {time.monotonic() - start:.0f} s: {totals}", flush=True)
        wait_until(lambda: sum(self.list_region_lengths()) <= 15 * PERCENT, what="the return of the unused memory")
        self.assertLessEqual(len(self.list_region_lengths()), 64)
        self.shop.verify()
        if DAYS >= 4 * CYCLE_DAYS:
            self.assertEqual(gauges.find_leaks(samples[DAYS // 2 :][:CYCLE_DAYS], samples[-CYCLE_DAYS:]), [])

    def test_nothing_is_refused_and_usage_levels_off(self) -> None:
        with ProductionGrid() as grid, grid.open_as("root") as admin, grid.open_as("shop") as client:
            self.grid, self.admin = grid, admin
            self.shop = Shop(client, random.Random(SEED))
            self.run_year()


if __name__ == "__main__":
    case.main()
