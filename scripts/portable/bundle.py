# SPDX-License-Identifier: Apache-2.0
"""Assembles the relocatable directory from which the tarball and the wheel are packed."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from portable import pins
from portable.toolchain import TARGET, TOP, ReleaseError, Toolchain, hash_file, remove_tree

PROGRAMS = ("mcomp", "mcompd", "mcomp-snapd")
LIBRARIES = "libexec/mcomp"  # `pip install --target` drops lib
LICENSES = "share/mcomp/licenses"
MANIFEST = "share/mcomp/SHA256SUMS"
FROM_SOURCES = {
    "bin/mcomp-setup": "src/cli/run/mcomp-setup",
    "share/mcomp/install": "scripts/portable/install",
    "share/mcomp/check-services.sh": "src/cli/run/check-services.sh",
    "share/mcomp/prepare-upgrade.sh": "src/cli/run/prepare-upgrade.sh",
    "share/mcomp/mcomp.service": "docs/mcomp.service",
    "share/mcomp/mcomp.logrotate": "debian/mcomp.logrotate",
    "share/mcomp/mcomp.cfg": "mcomp.cfg",
    "share/mcomp/grafana/mcomp.json": "docs/grafana/mcomp.json",
    "share/mcomp/prometheus/alerts.yaml": "docker/helm/files/alerts.yaml",
    "README": "scripts/portable/README.tarball",
    f"{LICENSES}/mcomp/LICENSE": "LICENSE",
}
GLIBC_LIBRARY = re.compile(r"ld-linux|lib(c|m|dl|rt|pthread)\.so")
# OpenSSL's configuration can load code, so it must come from a directory that belongs to root.
RUNTIME_PREFIX = b"/etc/mcomp"


def copy_file(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, target)
    target.chmod(0o755 if target.parent.name == "bin" else 0o644)


def list_files(directory: Path) -> list[Path]:
    return sorted(path.relative_to(directory) for path in directory.rglob("*") if path.is_file())


def write_checksums(directory: Path, name: str) -> None:
    """Lists all other files of the directory in the format of sha256sum."""
    lines = [f"{hash_file(directory / path)}  {path}\n" for path in list_files(directory) if path != Path(name)]
    (directory / name).write_text("".join(lines))


def replace_prefix(data: bytes, prefix: Path) -> bytes:
    """Puts RUNTIME_PREFIX in place of `prefix` in the C strings of a binary file, and keeps their offsets."""
    old = bytes(prefix)
    assert len(old) >= len(RUNTIME_PREFIX)
    return re.sub(
        re.escape(old) + rb"[^\0]*", lambda text: text[0].replace(old, RUNTIME_PREFIX).ljust(len(text[0]), b"\0"), data
    )


def find_problems(tree: Path, *build_directories: Path) -> Iterator[str]:
    """Yields what would tie the files to the build machine."""
    newest = int(pins.GLIBC.split(".")[1])
    for path in list_files(tree):
        data = (tree / path).read_bytes()
        for version in sorted(set(re.findall(rb"\0GLIBC_(2\.\d+|[A-Z_]+)", data))):
            if not version.startswith(b"2.") or int(version[2:]) > newest:
                yield f"{path} needs GLIBC_{version.decode()}, but must run with glibc {pins.GLIBC}"
        if call := re.search(rb"\0(pthread_exit|pthread_cancel|backtrace)\0", data):
            yield f"{path} calls {call[1].decode()}(), for which glibc loads libgcc_s, which may be missing"
        for directory in build_directories:
            # A checkout in /mcomp must not match /etc/mcomp.
            if re.search(rb"(?<![\w.~}])" + re.escape(bytes(directory)) + rb"/\w", data):
                yield f"{path} contains the path {directory}"


def add_binary(toolchain: Toolchain, source: Path, tree: Path, name: str) -> None:
    """Adds a program or library, and the libraries that it needs."""
    target, is_program = tree / name, name.startswith("bin/")
    copy_file(source, target)
    toolchain.run(f"{TARGET}-strip", "--strip-debug" if is_program else "--strip-unneeded", target)
    # Unlike RUNPATH, RPATH takes precedence over LD_LIBRARY_PATH.
    # The second entry is for a wheel that is only unpacked, as in the cache to which uv can create symbolic links.
    rpath = f"$ORIGIN/../{LIBRARIES}:$ORIGIN/../data/{LIBRARIES}" if is_program else "$ORIGIN"
    toolchain.run("patchelf", "--force-rpath", "--set-rpath", rpath, target)
    if target.name.startswith("libcrypto."):
        target.write_bytes(replace_prefix(target.read_bytes(), toolchain.prefix))
    for needed in toolchain.run("patchelf", "--print-needed", target).split():
        if not GLIBC_LIBRARY.match(needed) and not (tree / LIBRARIES / needed).exists():
            add_binary(toolchain, toolchain.prefix / "lib" / needed, tree, f"{LIBRARIES}/{needed}")


def add_licenses(toolchain: Toolchain, tree: Path) -> None:
    """Adds each library's license, and libraries.json, which lists them. Fails if a library is not pinned."""
    listed = []
    unknown = {path.name for path in (tree / LIBRARIES).iterdir()}
    for pin in pins.LIBRARIES:
        package = json.loads((toolchain.prefix / "conda-meta" / f"{pin.replace('=', '-')}.json").read_text())
        licenses = Path(package["extracted_package_dir"], "info/licenses")
        if not licenses.is_dir():
            raise ReleaseError(f"micromamba's cache has lost {licenses}: remove {toolchain.prefix}, and try again")
        shutil.copytree(licenses, tree / LICENSES / package["name"])
        url = f"https://anaconda.org/conda-forge/{package['name']}"  # the package's own URL may be that of a mirror
        listed.append({key: package[key] for key in ("name", "version", "build", "license", "sha256")} | {"url": url})
        unknown -= {Path(file).name for file in package["files"]}
    for source in pins.SOURCES:
        for file in source.license_files.split():
            copy_file(toolchain.prefix / "sources" / source.name / file, tree / LICENSES / source.name / file)
        origin = {"sha256": source.archive.sha256, "url": source.archive.url}
        listed.append({key: getattr(source, key) for key in ("name", "version", "license")} | origin)
        unknown = {file for file in unknown if file.partition(".so")[0] not in source.shared.split()}
    if unknown:
        raise ReleaseError(f"the programs need {', '.join(sorted(unknown))}: add the packages to pins.py")
    # The LGPL 3 is a supplement to the GPL 3, whose text raft lacks.
    copy_file(next(toolchain.work.glob("tools/share/automake-*/COPYING")), tree / LICENSES / "raft/GPL-3")
    (tree / LICENSES / "libraries.json").write_text(json.dumps(listed, indent=2) + "\n")


def assemble(toolchain: Toolchain) -> Path:
    installed, tree = toolchain.build_mcomp(), toolchain.work / "tree"
    remove_tree(tree)
    shutil.copytree(installed / "share", tree / "share", ignore=shutil.ignore_patterns("man3", "nbdkit*"))
    for name, source in FROM_SOURCES.items():
        copy_file(TOP / source, tree / name)
    for name in PROGRAMS:
        add_binary(toolchain, installed / "bin" / name, tree, f"bin/{name}")
    add_licenses(toolchain, tree)
    if problems := list(find_problems(tree, TOP, toolchain.work)):
        raise ReleaseError("\n".join(problems))
    write_checksums(tree, MANIFEST)
    return tree
