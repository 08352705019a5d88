# SPDX-License-Identifier: Apache-2.0
"""A wall clock that a test can step, for the processes that it starts. Monotonic clocks are not affected.

with WallClock() as clock, Grid(environment=clock.environment) as grid:
    clock.set(-3600)
"""

import os
import random
import tempfile
import threading
import time

from lib.grid import PROGRAMS, Grid, program

PROGRAMS["clock_shift"] = "test/integration/libclock_shift.so"
HOUR_NS = 3600 * 10**9
DAY_NS = 24 * HOUR_NS


class WallClock:
    """Pass `environment` to each process that is to see this clock. `preload` lists other libraries that the process
    needs in LD_PRELOAD."""

    def __init__(self, offset_s=0, preload=()):
        self.file = tempfile.NamedTemporaryFile(prefix="mcomp-test-clock-")
        self.environment = {
            "LD_PRELOAD": " ".join([program("clock_shift"), *preload]),
            "MCOMP_TEST_CLOCK": self.file.name,
            "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0",
        }
        self.set(offset_s)

    def set(self, offset_s):
        """Puts the clock this many seconds ahead of the real one, at once, also in running processes."""
        os.pwrite(self.file.fileno(), round(offset_s * 10**9).to_bytes(8, "little", signed=True), 0)

    def close(self):
        self.file.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class BootClock:
    """A CLOCK_BOOTTIME that a test can hold. Read leases use that clock, and timeouts do not."""

    def __init__(self) -> None:
        self.file = tempfile.NamedTemporaryFile(prefix="mcomp-test-clock-")
        self.held_ns = 0
        self.allow(0)

    def add_to(self, environment: dict[str, str]) -> dict[str, str]:
        """Returns the environment for a process that is to see this clock."""
        preload = f"{program('clock_shift')} {environment.get('LD_PRELOAD', '')}"
        return {**environment, "LD_PRELOAD": preload, "MCOMP_TEST_BOOT_LIMIT": self.file.name}

    def hold(self) -> None:
        self.held_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
        self.allow(0)

    def allow(self, elapsed_ms: int) -> None:
        """Lets the clock run until this long after hold()."""
        os.pwrite(self.file.fileno(), (self.held_ns + elapsed_ms * 10**6).to_bytes(8, "little"), 0)

    def close(self) -> None:
        self.file.close()


class SteppingClocks:
    """One wall clock for each machine. A thread steps them forward and back, independently, by between a few
    milliseconds and hours. No clock is ever behind the real one, so new certificates stay valid."""

    def __init__(self, machines: int, seed: int) -> None:
        self.rng = random.Random(seed)
        self.clocks = [WallClock(self.choose_offset()) for _ in range(machines)]
        self.closing = threading.Event()
        self.thread = threading.Thread(target=self.step, daemon=True)
        self.thread.start()

    def choose_offset(self) -> float:
        return 3600 + self.rng.choice((0.1, 3, 60, 3600)) * self.rng.uniform(-1, 1)

    def step(self) -> None:
        while not self.closing.wait(self.rng.random() * 0.5):
            self.rng.choice(self.clocks).set(self.choose_offset())

    def close(self) -> None:
        self.closing.set()
        self.thread.join()
        for clock in self.clocks:
            clock.close()

    def __enter__(self) -> "SteppingClocks":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class ClockGrid(Grid):
    """A grid whose daemons see a wall clock that the test controls."""

    def __enter__(self):
        self.clock = tempfile.NamedTemporaryFile(prefix="mcomp-test-clock-")
        self.set_clock(0)
        options = os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
        self.environment = {
            "LD_PRELOAD": program("clock_shift"),
            "MCOMP_TEST_CLOCK": self.clock.name,
            "ASAN_OPTIONS": options,
        }
        return super().__enter__()

    def _clean(self, failed):
        self.clock.close()
        return super()._clean(failed)

    def launch_snapd(self, node=0, arguments=(), launcher=(), pass_fds=(), environment=None):
        return super().launch_snapd(node, arguments, launcher, pass_fds, {**self.environment, **(environment or {})})

    def set_clock(self, shift_ns):
        """Shifts the daemons' wall clock this far ahead of the real one."""
        os.pwrite(self.clock.fileno(), shift_ns.to_bytes(8, "little", signed=True), 0)
