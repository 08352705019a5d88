#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the scripts and tests adapt to a machine without apt or root, or with little memory."""

import pathlib
import shlex
import shutil
import subprocess
import sys
import tempfile
import textwrap
import unittest

from lib import case
from lib.grid import program

TOP = pathlib.Path(__file__).resolve().parents[3]
# Records its arguments, and creates the compiler or CMake in the prefix, which is the fifth.
MOCK_CONDA = """echo "$*" >>calls; mkdir -p "$5/bin"; cd "$5/bin"
case "$5" in
    */cmake) echo 'echo cmake version 4.4.0' >cmake; chmod +x cmake ;;
    */gcc) echo "echo $5/libgcc.a" >"$(uname -m)-conda-linux-gnu-gcc"; chmod +x ./* ;;
esac"""


class Installation(unittest.TestCase):
    """Runs a copy of the scripts, with only basic commands and mocks in PATH."""

    def setUp(self) -> None:
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="mcomp-test-"))
        self.addCleanup(shutil.rmtree, self.directory)
        shutil.copytree(TOP / "scripts", self.directory / "scripts", ignore=shutil.ignore_patterns("__pycache__"))
        shutil.copy(TOP / ".python-version", self.directory)
        (self.directory / "test").mkdir()
        shutil.copy(TOP / "test/requirements-quick.txt", self.directory / "test")
        self.bin = self.directory / "bin"
        self.bin.mkdir()
        for name in "chmod", "dirname", "grep", "head", "mkdir", "mv", "rm", "sed", "tail", "uname":
            (self.bin / name).symlink_to(str(shutil.which(name)))

    def mock(self, name: str, script: str) -> None:
        (self.bin / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.bin / name).chmod(0o755)

    def install(self, *groups: str, status: int = 0) -> str:
        command = [str(self.directory / "scripts/install-deps"), *groups]
        done = subprocess.run(command, env={"PATH": str(self.bin)}, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stdout + done.stderr

    def list_environments(self) -> list[str]:
        """Returns the directories that the mock of conda has been asked to create."""
        calls = (self.directory / "calls").read_text().splitlines()
        return [call.split()[4].partition("/build/")[2] for call in calls]

    def test_without_installer_the_packages_are_listed(self) -> None:
        self.assertRegex(self.install(status=1), "(?s)no micromamba.*GCC 16.*libev-dev.*MCOMP_SKIP_DEPS=1")

    def test_without_apt_conda_installs_everything_once(self) -> None:
        self.mock("conda", MOCK_CONDA)
        self.install()
        self.assertEqual(self.install(), "")
        self.assertEqual(self.list_environments(), ["conda", "tools/cmake"])
        self.assertIn("'cluster' is not available", self.install("cluster", status=1))

    def test_with_apt_conda_installs_only_tools_that_are_too_old(self) -> None:
        self.mock("conda", MOCK_CONDA)
        self.mock("dpkg-query", "echo install ok installed")
        for name in "apt-get", "dpkg", "cc":
            self.mock(name, "exit 0")
        self.mock("cmake", "echo cmake version 4.10.0")
        self.assertEqual(self.install(), "")
        self.mock("cmake", "echo cmake version 3.25.1")
        self.install()
        self.mock("cc", "exit 1")
        self.install()
        self.assertEqual(self.install(), "")
        self.assertEqual(self.list_environments(), ["tools/cmake", "tools/gcc"])

    def test_user_whom_sudo_refuses(self) -> None:
        self.mock("id", "echo 1000")
        for name in "apt-get", "dpkg", "dpkg-query", "sudo":
            self.mock(name, "exit 1")
        self.assertIn("apt-get install binutils", self.install(status=1))
        self.mock("micromamba", "echo no network; exit 1")
        self.assertIn("no network", self.install(status=1))
        self.mock("micromamba", MOCK_CONDA)
        self.assertIn("installing from conda-forge", self.install())


class SmallMachine(unittest.TestCase):
    def setUp(self) -> None:
        probe = ["unshare", "--mount", "mount", "-t", "tmpfs", "tmpfs", "/sys/fs/cgroup"]
        if subprocess.run(probe, capture_output=True, check=False).returncode:
            self.skipTest("needs the right to mount")

    def run_script(self, shm_size: str, script: str) -> str:
        """Runs a shell script in a mount namespace with its own /dev/shm, and returns its output."""
        command = ["unshare", "--mount", "bash", "-c", f"mount -t tmpfs -o size={shm_size} tmpfs /dev/shm && {script}"]
        done = subprocess.run(command, cwd=TOP, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def test_parallelism_follows_the_scarcest_resource(self) -> None:
        """The mock machine has 64 cores and 64 GiB. Each row ends with its numbers of compilers and tests."""
        for shm_size, limits, expected in (
            ("32g", "echo max >memory.max; echo max 100000 >cpu.max", "65 32"),
            ("64m", "true", "65 1"),
            ("1g", "true", "65 4"),
            ("32g", "echo MemAvailable: 2097152 kB >meminfo", "8 4"),
            ("32g", f"echo {1 << 30} >memory.max", "4 2"),
            ("32g", f"echo {200 << 20} >memory/memory.limit_in_bytes", "1 1"),
            ("32g", "echo 150000 100000 >outer/cpu.max", "3 8"),
            ("32g", "echo 50000 >cpu/cpu.cfs_quota_us; echo 100000 >cpu/cpu.cfs_period_us", "2 4"),
        ):
            script = f"""mount -t tmpfs tmpfs /sys/fs/cgroup && mount --bind /sys/fs/cgroup /proc || exit
                . scripts/common.sh && cd /sys/fs/cgroup && mkdir self cpu memory outer || exit
                printf '%s\\n' 2:cpu,cpuacct:/a 1:memory:/ 0::/outer/inner >self/cgroup
                echo MemAvailable: {64 << 20} kB >meminfo
                nproc() {{ echo 64; }}
                {limits}
                echo $(count_build_jobs) $(count_test_jobs 2>/dev/null)"""
            with self.subTest(shm_size=shm_size, limits=limits):
                self.assertEqual(self.run_script(shm_size, script).strip(), expected)

    def test_only_large_grids_are_skipped_with_64_mib(self) -> None:
        tests = f"{shlex.quote(sys.executable)} test/integration/data/test_basics.py -k over_all_nodes -k very_long"
        self.assertRegex(self.run_script("64m", tests), r"(?s)needs more than 64 MiB.*Ran 2 tests.*OK \(skipped=1\)")

    def test_grid_of_the_pytest_fixture_fits_into_64_mib(self) -> None:
        code = textwrap.dedent(f"""
            import mcomp.testing
            with mcomp.testing.LocalGrid(program={program("mcomp")!r}) as local, mcomp.Grid(local.url) as grid:
                grid.dict("people")["ana"] = 41
                assert grid.dict("people")["ana"] == 41""")
        self.run_script("64m", "PYTHONPATH=clients/python " + shlex.join([sys.executable, "-c", code]))


if __name__ == "__main__":
    case.main()
