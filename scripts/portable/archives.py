# SPDX-License-Identifier: Apache-2.0
"""Packs a directory as a tarball or as the wheel mcomp-server."""

import base64
import hashlib
import json
import tarfile
import zipfile
from pathlib import Path

from portable import pins
from portable.bundle import LIBRARIES, LICENSES, PROGRAMS, list_files

WHEEL_TAG = f"py3-none-manylinux_{pins.GLIBC.replace('.', '_')}_{pins.MACHINE}"
WHEEL = f"Wheel-Version: 1.0\nGenerator: mcomp\nRoot-Is-Purelib: false\nTag: {WHEEL_TAG}\n"
METADATA = """\
Metadata-Version: 2.4
Name: mcomp-server
Version: {version}
Summary: The servers and the command line of the mcomp memory grid
{licenses}
Classifier: Operating System :: POSIX :: Linux
Requires-Dist: mcomp=={version}
Description-Content-Type: text/markdown

With this package, `mcomp dev` runs a local grid, and the pytest fixture `mcomp_grid` starts one for each test.

The bundled libraries have their own licenses: see `licenses` in the package's metadata. The sources of those under the
LGPL are in the release's file `mcomp-{version}-library-sources.tar.gz`.
"""


def normalize(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    member.mode = 0o755 if member.mode & 0o100 else 0o644
    return member


def write_tarball(tree: Path, name: str, output: Path) -> Path:
    """Writes NAME.tar.gz, which unpacks into the directory NAME."""
    path = output / f"{name}.tar.gz"
    with tarfile.open(path, "w:gz", format=tarfile.GNU_FORMAT) as archive:
        archive.add(tree, name, filter=normalize)
    return path


def describe_licenses(directory: Path) -> str:
    """Returns the metadata fields that name the licenses of mcomp and of all bundled libraries."""
    names = {"Apache-2.0"} | {library["license"] for library in json.loads((directory / "libraries.json").read_text())}
    expression = " AND ".join(f"({name})" if " " in name else name for name in sorted(names))
    return "\n".join(
        [f"License-Expression: {expression}", *(f"License-File: {path}" for path in list_files(directory))]
    )


def write_wheel(tree: Path, version: str, output: Path) -> Path:
    """Installers put `scripts` into PREFIX/bin and `data` into PREFIX, which gives the layout of the tarball."""
    name = f"mcomp_server-{version}"
    info = f"{name}.dist-info"
    files = {f"{name}.data/scripts/{program}": (tree / "bin" / program).read_bytes() for program in PROGRAMS}
    for source, target in (LIBRARIES, f"{name}.data/data/{LIBRARIES}"), (LICENSES, f"{info}/licenses"):
        files |= {f"{target}/{path}": (tree / source / path).read_bytes() for path in list_files(tree / source)}
    files[f"{info}/METADATA"] = METADATA.format(version=version, licenses=describe_licenses(tree / LICENSES)).encode()
    files[f"{info}/WHEEL"] = WHEEL.encode()
    record = ""
    for member, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
        record += f"{member},sha256={digest},{len(data)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    path = output / f"{name}-{WHEEL_TAG}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for member, data in files.items():
            entry = zipfile.ZipInfo(member)
            entry.external_attr = (0o100755 if ".data/scripts/" in member else 0o100644) << 16
            wheel.writestr(entry, data, zipfile.ZIP_DEFLATED)
    return path
