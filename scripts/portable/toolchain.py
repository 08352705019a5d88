# SPDX-License-Identifier: Apache-2.0
"""Installs what pins.py names, and compiles mcomp with it. Each step is skipped if its result is up to date."""

import hashlib
import os
import platform
import shutil
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from portable import pins

TOP = Path(__file__).resolve().parents[2]
TARGET = f"{pins.MACHINE}-conda-linux-gnu"
# The optimization and hardening of the Debian packages.
CFLAGS = "-O2 -fPIC -fstack-protector-strong -D_FORTIFY_SOURCE=2 -ffunction-sections -fdata-sections"
# Not all libraries are ready for GCC's current defaults: GMP's configure script fails as C23. mcomp sets its own standard.
CFLAGS += " -std=gnu17 -fzero-init-padding-bits=unions"
LDFLAGS = "-Wl,-z,relro,-z,now,--gc-sections"


class ReleaseError(Exception):
    """A step failed. The message is for the user."""


def say(text: str) -> None:
    print(f"release: {text}", flush=True)


def run(*command: str | Path, **options: Any) -> str:
    """Returns the command's output."""
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False, **options)
    if done.returncode:
        raise ReleaseError(f"{' '.join(map(str, command))}\n{done.stdout[-4000:]}{done.stderr[-4000:]}")
    return done.stdout


def hash_file(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def remove_tree(path: Path) -> None:
    if path.exists():
        shutil.rmtree(path)


def create_environment(prefix: Path, packages: list[str], other_inputs: object = None) -> None:
    """Creates a conda environment, unless it was last created with the same arguments."""
    stamp, inputs = prefix / "inputs", repr((prefix, packages, other_inputs))
    if stamp.exists() and stamp.read_text() == inputs:
        return
    if not shutil.which("micromamba"):
        raise ReleaseError("micromamba is not in PATH: install it, since the tools come from conda-forge")
    say(f"installing {prefix}")
    remove_tree(prefix)
    run("micromamba", "create", "-qy", "-p", prefix, "--override-channels", "-c", "conda-forge", *packages)
    stamp.write_text(inputs)


class Toolchain:
    def __init__(self, work: Path) -> None:
        self.work = work
        self.prefix = work / "toolchain"  # also holds all that is compiled, which thus goes when a pin changes
        create_environment(work / "tools", pins.TOOLS)

    def run(self, *command: str | Path, cwd: Path = TOP) -> str:
        """Runs a tool without the caller's variables, which could lead it to the system's libraries."""
        environment = {
            "PATH": f"{self.prefix}/bin:{self.work}/tools/bin:/usr/bin:/bin",
            "HOME": str(self.work),
            "CC": f"{TARGET}-gcc",
            **{tool.upper(): f"{TARGET}-{tool}" for tool in ("ar", "nm", "ranlib")},
            "CFLAGS": f"{CFLAGS} -ffile-prefix-map={TOP}=. -ffile-prefix-map={self.work}=.",
            "CPPFLAGS": f"-I{self.prefix}/include",
            "LDFLAGS": f"{LDFLAGS} -L{self.prefix}/lib -Wl,-rpath-link,{self.prefix}/lib",
            "PREFIX": str(self.prefix),
            "PKG_CONFIG_LIBDIR": f"{self.prefix}/lib/pkgconfig",
            "PKG_CONFIG_PATH": f"{self.prefix}/lib/pkgconfig",
            "CMAKE_PREFIX_PATH": str(self.prefix),
        }
        return run(*command, cwd=cwd, env=environment)

    def download(self, source: pins.Download) -> Path:
        path = self.work / "downloads" / source.file
        if not path.exists():
            path.parent.mkdir(exist_ok=True)
            try:
                with urllib.request.urlopen(source.url, timeout=120) as response:
                    path.write_bytes(response.read())
            except OSError as error:
                raise ReleaseError(
                    f"{source.url}: {error}. Put the file into {path.parent}: the library sources of each release have it"
                ) from error
        if hash_file(path) != source.sha256:
            raise ReleaseError(f"{path} does not have the checksum in pins.py: remove it, and try again")
        return path

    def build_library(self, source: pins.Source) -> None:
        directory = self.prefix / "sources" / source.name
        if (directory / "installed").exists():
            return
        say(f"compiling {source.name}")
        remove_tree(directory)
        directory.mkdir(parents=True)
        self.run("tar", "--strip-components=1", "--no-same-owner", "-xf", self.download(source.archive), cwd=directory)
        if source.packaging:
            self.run("tar", "--no-same-owner", "-xf", self.download(source.packaging), cwd=directory)
        self.run("env", f"MAKEFLAGS=-j{len(os.sched_getaffinity(0))}", "sh", "-c", source.build, cwd=directory)
        (directory / "installed").touch()

    def build_mcomp(self) -> Path:
        """Returns the directory into which CMake has installed it."""
        if platform.machine() != pins.MACHINE:
            raise ReleaseError(f"the tarball and the wheel can be built only on {pins.MACHINE}: name the other parts")
        create_environment(self.prefix, pins.COMPILER + pins.LIBRARIES, (pins.SOURCES, CFLAGS, LDFLAGS))
        for source in pins.SOURCES:
            self.build_library(source)
        say("compiling mcomp")
        build, installed = self.prefix / "mcomp", self.work / "installed"
        self.run("cmake", "-GNinja", "-B", build, "-DCMAKE_BUILD_TYPE=None", "-DMCOMP_TESTS=OFF")
        self.run("cmake", "--build", build)
        remove_tree(installed)
        self.run("cmake", "--install", build, "--prefix", installed)
        return installed
