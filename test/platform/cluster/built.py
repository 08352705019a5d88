# SPDX-License-Identifier: Apache-2.0
"""Packages the programs of the release build, so that the image needs no compiler and no second build."""

import glob
import os
import re
import shutil
import subprocess

RELEASE = "bookworm"  # Debian release of the image
CONTROL = """Package: {name}
Version: 0
Architecture: {architecture}
Maintainer: mcomp maintainers <maintainers@mcomp.invalid>
Depends: {needs}
Description: programs of a release build, for tests
"""


def output(*command, **options):
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=True, **options
    ).stdout.strip()


def can_run_there():
    """Return True if this machine has the same libraries as the image."""
    with open("/etc/os-release", encoding="utf-8") as file:
        return f"VERSION_CODENAME={RELEASE}\n" in file


def needs(files):
    """Return the packages that provide the libraries these files load."""
    loaded = set(re.findall(r"^ *NEEDED +(\S+)", output("objdump", "--private-headers", *files), flags=re.M))
    found = output("dpkg-query", "--search", *(f"*/{output('gcc', '-print-multiarch')}/{name}" for name in loaded))
    return ", ".join(sorted({line.split(":")[0] for line in found.splitlines()}))


def make_package(folder, name, destination, files):
    root = os.path.join(folder, name)
    os.makedirs(os.path.join(root, destination))
    os.mkdir(os.path.join(root, "DEBIAN"))
    os.makedirs(os.path.join(root, "etc", "mcomp"))
    for path in files:
        shutil.copy2(path, os.path.join(root, destination), follow_symlinks=False)
    programs = [path for path in files if not os.path.islink(path)]
    output("strip", "--strip-unneeded", *(os.path.join(root, destination, os.path.basename(path)) for path in programs))
    architecture = output("dpkg", "--print-architecture")
    with open(os.path.join(root, "DEBIAN", "control"), "w", encoding="utf-8") as file:
        file.write(CONTROL.format(name=name, architecture=architecture, needs=needs(programs)))
    output(
        "dpkg-deb",
        "--root-owner-group",
        "-Zxz",  # as in the real packages, which count towards the image's size
        "--build",
        root,
        os.path.join(folder, f"{name}_0_{architecture}.deb"),
    )
    shutil.rmtree(root)


def make_context(top, folder):
    """Create the `docker build` context: the packages, and docker/Dockerfile with a first stage that uses them. Returns
    the Dockerfile's path."""
    build = os.environ.get("MCOMP_BUILD")
    if not build:
        output(os.path.join(top, "scripts", "build"), "release")
    source = os.path.join(build or os.path.join(top, "build", "release"), "src")
    make_package(
        folder,
        "mcomp",
        "usr/bin",
        [os.path.join(source, name) for name in ("server/mcompd", "snapd/mcomp-snapd", "cli/mcomp")],
    )
    make_package(
        folder,
        "libmcomp0",
        f"usr/lib/{output('gcc', '-print-multiarch')}",
        glob.glob(os.path.join(source, "client", "libmcomp.so.*")),
    )
    with open(os.path.join(top, "docker", "Dockerfile"), encoding="utf-8") as file:
        text, changed = re.subn(
            r"(?<=^FROM \$\{BASE\} AS build\n).*?(?=^FROM )",
            "COPY *.deb /packages/\n\n",
            file.read(),
            flags=re.M | re.S,
        )
    if changed != 1:
        raise RuntimeError("docker/Dockerfile has no stage `build` that begins with ${BASE}")
    with open(os.path.join(folder, "Dockerfile"), "w", encoding="utf-8") as file:
        file.write(text)
    return file.name
