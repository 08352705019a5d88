# SPDX-License-Identifier: Apache-2.0
"""Control groups (v1 or v2) with a memory limit.

with MemoryGroup(150 << 20) as group:
    subprocess.run([*group.launcher, "program"])
"""

import os
import tempfile
from types import TracebackType

from lib.waiting import wait_until

ROOT = "/sys/fs/cgroup"


class CgroupsUnavailable(Exception):
    """Control groups cannot be created on this machine. The message gives the reason."""


class MemoryGroup:
    """A temporary control group. Leaving the `with` block waits until all its processes have exited."""

    def __init__(self, limit: int) -> None:
        v1_root = os.path.join(ROOT, "memory")
        self.version = 1 if os.path.exists(os.path.join(v1_root, "memory.limit_in_bytes")) else 2
        try:
            self.folder = tempfile.mkdtemp(prefix="mcomp-test-", dir=v1_root if self.version == 1 else ROOT)
        except OSError as error:
            raise CgroupsUnavailable(f"no control group can be made: {error}") from error
        try:
            self.set_limit(limit)
        except OSError as error:
            os.rmdir(self.folder)
            raise CgroupsUnavailable(f"control groups have no limit of memory here: {error}") from error
        self.launcher = ("sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self.folder)

    def set_limit(self, limit: int) -> None:
        name = "memory.limit_in_bytes" if self.version == 1 else "memory.max"
        with open(os.path.join(self.folder, name), "r+", encoding="ascii") as file:
            file.write(str(limit))

    def usage(self) -> int:
        """Returns the group's current memory usage in bytes."""
        with open(
            os.path.join(self.folder, "memory.usage_in_bytes" if self.version == 1 else "memory.current"),
            encoding="ascii",
        ) as file:
            return int(file.read())

    def kills(self) -> int:
        """Returns the number of the group's processes that the OOM killer has killed."""
        with open(
            os.path.join(self.folder, "memory.oom_control" if self.version == 1 else "memory.events"), encoding="ascii"
        ) as file:
            return int(dict(line.split() for line in file)["oom_kill"])

    def _remove(self) -> bool:
        try:
            os.rmdir(self.folder)
        except OSError:
            return False
        return True

    def __enter__(self) -> "MemoryGroup":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        wait_until(self._remove, what=f"the end of all processes in {self.folder}")
