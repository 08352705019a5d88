# SPDX-License-Identifier: Apache-2.0
"""Reasons to skip a test on a small machine, or with a build that lacks libraft."""

import functools
import pathlib
import re
import shutil

FULL_SUITE_SHM_MIB = 352  # what `scripts/test extra` demands; with that much, a lack of space is a failure
LACK_OF_SPACE = re.compile(r"/dev/shm at least \d+ MiB")


def explain_small_shm(server_log: str) -> str | None:
    """Returns a reason to skip the test, if /dev/shm is small and the server has found no space in it."""
    size_mib = shutil.disk_usage("/dev/shm").total >> 20
    if size_mib < FULL_SUITE_SHM_MIB and LACK_OF_SPACE.search(server_log):
        return f"needs more than {size_mib} MiB of /dev/shm (in Docker, pass --shm-size=1g)"
    return None


@functools.cache
def has_libraft(server_path: str) -> bool:
    return b"this build of mcomp cannot keep two copies" not in pathlib.Path(server_path).read_bytes()
