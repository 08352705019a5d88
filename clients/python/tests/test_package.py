# SPDX-License-Identifier: Apache-2.0
"""The package can be installed and type-checked, and its messages are those of proto/."""
import email
import os
import pathlib
import re
import shutil
import site
import subprocess
import sys
import tempfile
import unittest
import zipfile

from support import PACKAGE, ROOT, VECTORS
from lib import grid as real

import mcomp


def run(*command, **options):
    """Its output; fails with it."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)
    if done.returncode:
        raise AssertionError(f"{command} ended with {done.returncode}:\n{done.stdout}")
    return done.stdout


USE = """
import asyncio, sys
import google.protobuf
import mcomp

with mcomp.Grid(sys.argv[1], timeout=240) as grid:
    half = grid.config.segment_size
    grid.write(half - 2, b"hello")
    assert grid.read(half - 2, 5) == b"hello"
    before = grid.fetch_add(0, 1)
    assert grid.transaction().add(0, 1).add(half + 8, 1).commit().adds[0] == before + 1

async def main():
    async with mcomp.aio.Grid(sys.argv[1], timeout=240) as same:
        await same.write(half - 2, b"HELLO")
        assert await same.read(half - 2, 5) == b"HELLO"
        assert await same.fetch_add(0, 1) == before + 2
        assert (await same.transaction().add(0, 1).add(half + 8, 1).commit()).adds[0] == before + 3

asyncio.run(main())
print(mcomp.__file__, google.protobuf.__version__)
"""
TRACED = """
import sys
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
import mcomp

spans, reader, tracers = InMemorySpanExporter(), InMemoryMetricReader(), TracerProvider()
tracers.add_span_processor(SimpleSpanProcessor(spans))
hook = mcomp.telemetry.OpenTelemetry(tracers, MeterProvider([reader]))
with mcomp.Grid(sys.argv[1], timeout=240, hooks=[hook]) as grid:
    with tracers.get_tracer("program").start_as_current_span("outer") as outer:
        grid.write(8, b"hello")
    try:
        grid.transaction().compare(8, b"other").write(8, b"x").commit()
    except mcomp.CompareFailed:
        pass
write, _, failed = spans.get_finished_spans()
assert write.name == f"write {grid.config.grid}" and write.parent.span_id == outer.get_span_context().span_id
assert write.attributes["server.port"] == grid.config.addresses[0].port and write.status.is_ok
assert failed.attributes["error.type"] == "CompareFailed" and not failed.status.is_ok
(metric,) = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
assert metric.name == "db.client.operation.duration" and sum(point.count for point in metric.data.data_points) == 2
assert metric.data.data_points[0].explicit_bounds[0] == 0.001
"""
TYPED = """
import asyncio
import mcomp

def move(grid: mcomp.Grid, a: int, b: int) -> "list[int]":
    done: mcomp.Committed = grid.transaction().add(a, -1).add(b, 1).commit(timeout=1)
    matrix: mcomp.GridArray = grid.array(0, (3, 3), "f8")
    matrix[0, 0] = 1
    return done.adds

async def read(path: str) -> bytes:
    async with mcomp.aio.Grid(path) as grid:
        return await grid.read(0, 5)

try:
    with mcomp.Grid() as grid:
        print(move(grid, 0, 8), asyncio.run(read("mcomp.cfg")))
except mcomp.Error as error:
    print(error.unknown)
"""


def pythons():
    """Those on this machine that can make environments of their own, the oldest first."""
    names = [shutil.which(f"python3.{minor}") for minor in range(14, 30)]
    found = {}
    for name in [sys.executable, *filter(None, names), *pathlib.Path.home().glob(".pyenv/versions/3.*/bin/python3")]:
        done = subprocess.run([name, "-c", "import pip, sys, venv; print(*sys.version_info[:2])"], capture_output=True, text=True, check=False)
        if done.returncode == 0:
            found.setdefault(tuple(map(int, done.stdout.split())), name)
    return [found[version] for version in sorted(found) if version >= (3, 14)]


class PackageCase(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-python-")))

    def sources(self):
        """What a checkout has, in a repository of its own: pip builds in the tree."""
        top = self.folder / "repository"
        if top.exists():
            return top
        listed = subprocess.run(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "."], cwd=PACKAGE, capture_output=True, text=True,
                                check=False)
        names = listed.stdout.split("\0") if listed.returncode == 0 else [str(path.relative_to(PACKAGE)) for path in PACKAGE.rglob("*") if path.is_file()]
        for name in filter(None, names):
            if (PACKAGE / name).exists():
                (top / "clients/python" / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(PACKAGE / name, top / "clients/python" / name)
        git = ("git", "-c", "user.name=test", "-c", "user.email=test@localhost", "-C", top)
        run(*git, "init", "--quiet")
        run(*git, "add", ".")
        run(*git, "commit", "--quiet", "--message", "all")
        return top


class Package(PackageCase):
    def environment(self, python, *packages):
        """Its Python, with these packages and what they need, and nothing of the system's."""
        place = self.folder / f"venv-{len(list(self.folder.iterdir()))}"
        run(python, "-m", "venv", "--without-pip", place)
        (target,) = place.glob("lib/*/site-packages")
        run(python, "-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check", "--target", target, *packages)
        return place / "bin/python"

    def use(self, python, config):
        """The package in the environment of this Python works. Returns the version of protobuf."""
        found, version = run(python, "-I", "-c", USE, config, cwd=self.folder).split()
        self.assertTrue(found.startswith(str(self.folder / "venv")), found)
        return version

    def test_installed_with_the_oldest_and_the_newest(self):
        """From a git address, and as a wheel that was built from a source distribution, with their requirements from the registry."""
        oldest, *_, newest = pythons() * 2
        lowest = re.search(r'"protobuf>=([\d.]+)"', (PACKAGE / "pyproject.toml").read_text())[1]
        address = f"git+file://{self.sources()}#subdirectory=clients/python"
        with real.Grid(nodes=2, segment_size="64KiB") as servers:
            python = self.environment(oldest, address, f"protobuf=={lowest}.0")
            self.assertEqual(self.use(python, servers.config), f"{lowest}.0")
            dist = self.folder / "dist"
            run(sys.executable, "-c", f"from setuptools.build_meta import build_sdist; build_sdist({str(dist)!r})", cwd=self.sources() / "clients/python")
            run(sys.executable, "-m", "pip", "wheel", "--quiet", "--no-index", "--no-build-isolation", "--no-deps", "--wheel-dir", dist, *dist.iterdir())
            (wheel,) = dist.glob("*.whl")
            self.check_wheel(wheel)
            python = self.environment(newest, f"{wheel}[numpy,snapshot,otel]", "opentelemetry-sdk")
            self.use(python, servers.config)
            run(python, "-I", "-c", TRACED, servers.config, cwd=self.folder)
        path = VECTORS / "snapshot" / "one_page.mcsnap"
        run(python, "-I", "-c", f"import mcomp; mcomp.GridArray; mcomp.Snapshot({str(path)!r}).verify()", cwd=self.folder)

    def check_wheel(self, wheel):
        """What it tells about itself, and its files."""
        with zipfile.ZipFile(wheel) as file:
            names = file.namelist()
            about = email.message_from_bytes(file.read(next(name for name in names if name.endswith("/METADATA"))))
        wanted = {path.relative_to(PACKAGE).as_posix() for path in (PACKAGE / "mcomp").rglob("*") if path.is_file() and path.parent.name != "__pycache__"}
        self.assertEqual({name for name in names if name.startswith("mcomp/")}, wanted)
        self.assertIn("mcomp/py.typed", names)
        self.assertTrue(any(name.endswith("/LICENSE") for name in names), names)
        self.assertEqual((about["Name"], about["Version"], about["Description-Content-Type"]), ("mcomp", mcomp.__version__, "text/markdown"))
        self.assertEqual((about["License-Expression"], about["Requires-Python"]), ("Apache-2.0", ">=3.14"))
        self.assertEqual(about.get_payload(decode=True).decode().strip(), (PACKAGE / "README.md").read_text(encoding="utf-8").strip())

    def test_importing_is_cheap(self):
        """What asyncio and numpy are needed for is there without an import of its own, and loaded when it is used."""
        program = ("import sys, mcomp; assert not {'asyncio', 'numpy', 'multiprocessing'} & set(sys.modules); assert 'aio' in dir(mcomp)\n"
                   "mcomp.aio.Grid, mcomp.GridArray\nfrom mcomp import aio\nassert hasattr(mcomp, 'nothing') is False")
        run(sys.executable, "-c", program, cwd=PACKAGE)

    def test_types(self):
        """Checks the package, and a program that uses it."""
        if not shutil.which("mypy"):
            self.skipTest("needs mypy")
        (self.folder / "typed.py").write_text(TYPED)
        self.assertIn("Success", run("mypy", "--cache-dir", os.devnull, "mcomp", self.folder / "typed.py", cwd=PACKAGE))


class Sources(PackageCase):
    def test_messages_are_those_of_the_protocol(self):
        if not shutil.which("protoc"):
            self.skipTest("needs protoc")
        made = self.folder / "descriptors.pb"
        run("protoc", "-I", ROOT / "proto", f"--descriptor_set_out={made}", "mcomp.proto", "snapshot.proto")
        self.assertEqual(made.read_bytes(), (PACKAGE / "mcomp" / "descriptors.pb").read_bytes(),
                         "make it anew: protoc -I proto --descriptor_set_out=clients/python/mcomp/descriptors.pb mcomp.proto snapshot.proto")

    def test_version_is_that_of_the_project(self):
        self.assertEqual(re.search(r"mcomp VERSION (\S+)", (ROOT / "CMakeLists.txt").read_text())[1], mcomp.__version__)


class OtherSystems(PackageCase):
    def test_pip_installs_it_without_a_registry(self):
        """With the packages that are installed, and typed for programs that use it."""
        python = self.folder / "venv" / "bin" / "python"
        run(sys.executable, "-m", "venv", "--without-pip", self.folder / "venv")
        (packages,) = self.folder.glob("venv/lib/*/site-packages")
        (packages / "outer.pth").write_text("\n".join(site.getsitepackages()))
        run(python, "-m", "pip", "install", "--no-compile", "--no-index", "--no-deps", "--no-build-isolation", self.sources() / "clients/python")
        program = "import mcomp.aio, mcomp._arrays.array; print(mcomp.__file__, mcomp.__version__)"
        found = run(python, "-c", program, cwd=self.folder)
        self.assertTrue(found.startswith(str(self.folder / "venv")), found)
        if shutil.which("mypy"):
            (self.folder / "typed.py").write_text(TYPED)
            self.assertIn("Success", run("mypy", "--strict", "--python-executable", python, "--cache-dir", os.devnull, "typed.py", cwd=self.folder))

    def test_types(self):
        """Also for other systems: the declarations of Python's library say what each of them has."""
        if not shutil.which("mypy"):
            self.skipTest("needs mypy")
        for system in "darwin", "win32":
            with self.subTest(system):
                self.assertIn("Success", run("mypy", "--platform", system, "--cache-dir", os.devnull, cwd=PACKAGE))


if __name__ == "__main__":
    unittest.main()
