# SPDX-License-Identifier: Apache-2.0
"""Workers, leases and locks in a program that gevent has patched."""

import contextlib
import itertools
import os
import pathlib
import subprocess
import sys
import tempfile
import unittest

import test_workers

VERSION = "26.9.0"
PRELUDE = """
import gevent, gevent.monkey
gevent.monkey.patch_all()
def compute(_=None):
    say("running")
    while True:
        gevent.monkey.get_original("time", "sleep")(0.01)  # lets no other greenlet run
"""


def fetch_gevent() -> str:
    """Returns a cached directory with gevent and its dependencies."""
    cache = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache")
    target = cache / f"mcomp-gevent-{VERSION}-{sys.implementation.cache_tag}"
    if not target.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as work:
            install = sys.executable, "-m", "pip", "--quiet", "install", "--no-compile"
            subprocess.run([*install, "--target", f"{work}/packages", f"gevent=={VERSION}"], check=True)
            with contextlib.suppress(OSError):  # a concurrent run was faster
                os.rename(f"{work}/packages", target)
    return str(target)


class Gevent(test_workers.Programs):
    @classmethod
    def setUpClass(cls) -> None:
        cls.prelude = f"import sys; sys.path.insert(0, {fetch_gevent()!r})" + PRELUDE + test_workers.PRELUDE

    def test_an_overdue_job_is_interrupted(self) -> None:
        starts = "own.run({})", "gevent.spawn(own.run, {}); gevent.sleep(DAY_S)"
        for start, work in itertools.product(starts, ("compute", 'lambda _: (say("running"), gevent.sleep(DAY_S))')):
            with self.subTest(start=start, work=work):
                process = self.start("own = worker(mcomp.Grid(**OPTIONS), 0.1)\n" + start.format(work))
                process.terminate()
                self.finish(process)
                self.assert_unused()

    def test_leases_are_renewed_while_a_job_computes(self) -> None:
        process = self.start("""
            from mcomp._client.locker import Locker
            from mcomp._structures.leases import Lease
            renewed = set()
            def observe(kind, name):
                method = getattr(kind, name)
                setattr(kind, name, lambda *arguments: (method(*arguments), renewed.add(kind)))
            observe(Lease, "renew"), observe(Locker, "_on_renew_reply")
            mcomp._client.locker.RENEWALS, mcomp._structures.leases.RENEWAL_MAX_S = 100, 0.1
            with mcomp.Grid(**OPTIONS) as grid, grid.lock("lock", lease=30), grid.jobs("high", lease=DAY_S).take(DAY_S):
                say("running")
                renewed.clear()
                while len(renewed) < 2:
                    gevent.monkey.get_original("time", "sleep")(0.01)""")
        self.finish(process)
        self.assertEqual(self.high.counts(), (0, 0, 0, 0))


if __name__ == "__main__":
    unittest.main()
