# SPDX-License-Identifier: Apache-2.0
"""Control groups with a limit of memory, of version 1 and 2.

    with MemoryGroup(150 << 20) as group:
        subprocess.run([*group.launcher, "program"])
"""
import os
import tempfile
from types import TracebackType

from lib.waiting import wait_until

ROOT = "/sys/fs/cgroup"


class NoGroups(Exception):
    """This machine lets us make none; the text says why."""


class MemoryGroup:
    """Leave the block when all processes in it have ended, or are about to."""

    def __init__(self, limit: int) -> None:
        one = os.path.join(ROOT, "memory")
        self.version = 1 if os.path.exists(os.path.join(one, "memory.limit_in_bytes")) else 2
        try:
            self.folder = tempfile.mkdtemp(prefix="mcomp-test-", dir=one if self.version == 1 else ROOT)
        except OSError as error:
            raise NoGroups(f"no control group can be made: {error}") from error
        try:
            self.set_limit(limit)
        except OSError as error:
            os.rmdir(self.folder)
            raise NoGroups(f"control groups have no limit of memory here: {error}") from error
        self.launcher = ("sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self.folder)

    def set_limit(self, limit: int) -> None:
        name = "memory.limit_in_bytes" if self.version == 1 else "memory.max"
        with open(os.path.join(self.folder, name), "r+", encoding="ascii") as file:
            file.write(str(limit))

    def usage(self) -> int:
        """Bytes of memory that its processes have now."""
        with open(os.path.join(self.folder, "memory.usage_in_bytes" if self.version == 1 else "memory.current"), encoding="ascii") as file:
            return int(file.read())

    def kills(self) -> int:
        """How many processes the kernel has ended since there was no memory left in the group."""
        with open(os.path.join(self.folder, "memory.oom_control" if self.version == 1 else "memory.events"), encoding="ascii") as file:
            return int(dict(line.split() for line in file)["oom_kill"])

    def _remove(self) -> bool:
        try:
            os.rmdir(self.folder)
        except OSError:
            return False
        return True

    def __enter__(self) -> "MemoryGroup":
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        wait_until(self._remove, what=f"the end of all processes in {self.folder}")
