#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the build, scripts/install-deps and the Debian package agree on the supported libraft versions."""

import os
import re
import subprocess
import tempfile
import unittest

from lib import case

HERE = os.path.dirname(os.path.abspath(__file__))
TOP = os.path.join(HERE, "..", "..")
VERSIONS = {"0.15.0": False, "0.21.9": False, "0.22.0": True, "0.22.1": True, "0.23.0": False, "1.0.0": False}
PROJECT = """cmake_minimum_required(VERSION 3.16)
project(probe C)
include("{top}/cmake/McompDependencies.cmake")
if(TARGET libraft)
  message(STATUS "with copies = 2: ${{RAFT_LIBRARY}}")
endif()
"""
# Pretends that all packages are installed, libraft in version $RAFT, and that no others are available.
TOOLS = {
    "dpkg-query": '#!/bin/sh\ncase "$*" in *Version*) echo "$RAFT";; *) echo "install ok installed";; esac\n',
    "apt-get": '#!/bin/sh\necho "E: no network"\nexit 1\n',
    "apt-cache": "#!/bin/sh\n",
}


class Versions(unittest.TestCase):
    def setUp(self) -> None:
        temporary = tempfile.TemporaryDirectory(prefix="mcomp-test-")
        self.addCleanup(temporary.cleanup)
        self.folder = temporary.name

    def write(self, name: str, text: str) -> None:
        os.makedirs(os.path.dirname(f"{self.folder}/{name}"), exist_ok=True)
        with open(f"{self.folder}/{name}", "w", encoding="utf-8") as file:
            file.write(text)

    def run_tool(self, *command: str, **environment: str) -> str:
        done = subprocess.run(
            command, cwd=TOP, env={**os.environ, **environment}, capture_output=True, text=True, check=False
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def test_build(self) -> None:
        self.write("probe/CMakeLists.txt", PROJECT.format(top=os.path.abspath(TOP)))
        for version, is_right in VERSIONS.items():
            library = "raft/libraft.so" if version == "0.22.1" else "raft/libraft.a"
            self.write(library, "")
            self.write(
                "raft/raft.pc",
                f"libdir={self.folder}/raft\nName: raft\nDescription: none\nVersion: {version}\nLibs: -L${{libdir}} -lraft\n",
            )
            said = self.run_tool(
                "cmake",
                "-G",
                "Ninja",
                "-S",
                f"{self.folder}/probe",
                "-B",
                f"{self.folder}/build",
                PKG_CONFIG_PATH=f"{self.folder}/raft",
            )
            os.remove(f"{self.folder}/{library}")
            self.assertEqual(f"with copies = 2: {self.folder}/{library}" in said, is_right, said)
            self.assertEqual(f"needs libraft 0.22.x, and this is {version}" in said, not is_right, said)

    def test_install_deps(self) -> None:
        for name, text in TOOLS.items():
            self.write(f"bin/{name}", text)
            os.chmod(f"{self.folder}/bin/{name}", 0o755)
        for version, is_right in VERSIONS.items():
            said = self.run_tool(
                "scripts/install-deps",
                "build",
                PATH=f"{self.folder}/bin:{os.environ['PATH']}",
                RAFT=f"{version}-1",
                MCOMP_SKIP_DEPS="",
            )
            self.assertEqual(f"needs libraft 0.22.x, not {version}-1:" in said, not is_right, said)

    def test_debian_package(self) -> None:
        with open(f"{TOP}/debian/control", encoding="utf-8") as file:
            bounds = re.findall(r"libraft-dev \((\S+) (\S+)\)", file.read())
        for version, is_right in VERSIONS.items():
            fits = [
                subprocess.run(["dpkg", "--compare-versions", f"{version}-1", *bound], check=False).returncode == 0
                for bound in bounds
            ]
            self.assertEqual(len(bounds) == 2 and all(fits), is_right, f"{version}: {bounds}")


if __name__ == "__main__":
    case.main()
