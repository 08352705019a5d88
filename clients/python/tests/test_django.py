# SPDX-License-Identifier: Apache-2.0
"""The Django cache backend: Django's own tests of backends, and a site whose sessions outlive the grid's server."""

import importlib.metadata
import os
import pathlib
import re
import subprocess
import sys
import tarfile
import tempfile
import unittest
import urllib.request

from support import PACKAGE, ROOT
from lib import grid as real
from lib.waiting import PATIENCE_S

VERSION, DEPENDENCIES = "6.1.4", ("asgiref==3.14.1", "sqlparse==0.6.1")
if os.environ.get("MCOMP_TEST_NEWEST"):
    VERSION, DEPENDENCIES = importlib.metadata.version("django"), ("asgiref", "sqlparse")
PROGRAMS = pathlib.Path(__file__).with_name("django_programs")


def fetch_django():
    """Returns a cached directory with Django, its dependencies, and its package of tests `cache`, which only the source
    distribution has."""
    target = (
        pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / f"mcomp-django-{VERSION}"
    )
    if target.exists():
        return target
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent) as work:
        pip, packages, top = (
            (sys.executable, "-m", "pip", "--quiet"),
            pathlib.Path(work, "packages"),
            f"django-{VERSION}",
        )
        subprocess.run(
            [*pip, "download", "--no-deps", "--no-binary", "django", "--dest", work, f"django=={VERSION}"], check=True
        )
        subprocess.run([*pip, "install", "--no-deps", "--no-compile", "--target", packages, *DEPENDENCIES], check=True)
        with tarfile.open(pathlib.Path(work, f"{top}.tar.gz")) as archive:
            archive.extractall(
                work,
                (member for member in archive if member.name.startswith((f"{top}/django/", f"{top}/tests/cache/"))),
            )
        for name in ("django", "tests/cache"):
            pathlib.Path(work, top, name).rename(packages / os.path.basename(name))
        try:
            packages.rename(target)
        except OSError:
            if not target.exists():  # otherwise a concurrent run was faster
                raise
    return target


class Django(unittest.TestCase):
    def setUp(self):
        path = os.pathsep.join(map(str, (PACKAGE, ROOT / "test", fetch_django())))
        self.real = self.enterContext(real.Grid(nodes=1, segment_size="64MiB"))
        self.environment = {**os.environ, "PYTHONPATH": path}

    def test_backend(self):
        done = subprocess.run(
            [sys.executable, PROGRAMS / "backend_tests.py", self.real.config],
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertGreater(int(re.search(r"^Ran (\d+) tests", done.stdout, re.M)[1]), 50, done.stdout)

    def test_sessions_survive_a_server_restart(self):
        site = self.enterContext(
            subprocess.Popen(
                [sys.executable, PROGRAMS / "visits_site.py", self.real.config],
                env=self.environment,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        self.addCleanup(site.kill)
        url = f"http://127.0.0.1:{int(site.stdout.readline())}/"
        ana, bo = (
            urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
            for _ in range(2)
        )

        def visit(browser):
            with browser.open(url, timeout=PATIENCE_S) as response:
                return response.read().decode()

        first = visit(ana)
        connections = first.partition(", ")[2]
        self.assertEqual([first, visit(ana), visit(bo)], [f"visit {number}, {connections}" for number in (1, 2, 1)])
        self.real.kill()
        self.real.start(0)
        self.assertEqual([visit(browser).partition(",")[0] for browser in (ana, bo)], ["visit 3", "visit 2"])


if __name__ == "__main__":
    unittest.main()
