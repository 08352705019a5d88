#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What the containers need from the command and the repository, checked without a container engine."""

import pathlib
import re
import shutil
import subprocess
import unittest

from cli import RUN_S, TOP, command_line, environment
from lib import case
from lib.grid import Grid


class ContainerHosts(unittest.TestCase):
    def test_a_pipe_is_loaded_with_either_temporary_directory(self) -> None:
        if subprocess.run(["unshare", "-m", "true"], capture_output=True, check=False).returncode:
            self.skipTest("needs root, for read-only mounts")
        array = b"\x93NUMPY\x01\x00\x76\x00%-117s\nabcd" % b"{'descr': '|u1', 'fortran_order': False, 'shape': (4,), }"
        with Grid() as grid:
            for name, read_only in ("a", "/tmp"), ("b", "/var/tmp"):
                launcher = ["unshare", "-m", "sh", "-c", 'mount -o rbind,ro "$0" "$0" && exec "$@"', read_only]
                command = launcher + command_line(["load", "--npy", "-", name], grid.config)
                subprocess.run(command, input=array, env=environment(TMPDIR=None), timeout=RUN_S, check=True)
                self.assertEqual(grid.mcomp("read", name, 4).stdout, b"abcd")

    def test_mounted_files_get_a_label_for_selinux(self) -> None:
        text = "".join(path.read_text() for path in pathlib.Path(TOP, "docker").rglob("compose*.yaml"))
        self.assertEqual(set(re.findall(r":/(?:etc/mcomp|grid)[\w./]*(:[\w,]+)?", text)), {":ro,z", ":z"})

    @unittest.skipUnless(pathlib.Path(TOP, ".git").exists() and shutil.which("git"), "needs git and a clone")
    def test_a_clone_on_windows_keeps_line_ends(self) -> None:
        for path in "scripts/install-deps", "debian/rules", "src/cli/run/mcomp-setup":
            command = ["git", "-C", TOP, "-c", "core.autocrlf=true", "cat-file", "--filters", f"HEAD:{path}"]
            self.assertNotIn(b"\r", subprocess.check_output(command))


if __name__ == "__main__":
    case.main()
