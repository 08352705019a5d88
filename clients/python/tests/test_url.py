# SPDX-License-Identifier: Apache-2.0
"""Opening grids with a connection string."""

import asyncio
import os
import unittest
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp
import mcomp.aio

K = 1 << 20


class Opening(unittest.TestCase):
    def setUp(self) -> None:
        # a secured test grid puts its admin certificate into the environment
        self.enterContext(mock.patch.dict(os.environ))

    def start(self, tls: bool) -> real.Grid:
        return self.enterContext(real.Grid(nodes=2, segment_size="1MiB", tls=tls))

    def test_accepted_by_every_constructor_and_the_environment(self) -> None:
        server = self.start(False)
        url = f"mcomp://127.0.0.1:{server.port(1)}/{server.name}?timeout={PATIENCE_S}s&connect_timeout={PATIENCE_S}s&client_name=ana%20was%20here"
        with mcomp.Grid(url) as grid, mcomp.Grid.connect(url, timeout=1234) as other:
            grid.write(K - 2, b"abcd")
            self.assertEqual(other.read(K - 2, 4), b"abcd")
            self.assertEqual(
                (grid._options.timeout, grid._options.connect_timeout, other._options.timeout),
                (PATIENCE_S, PATIENCE_S, 1234),
            )
            self.assertIn("ana was here", str(server.mcomp("clients").stdout))
        os.environ["MCOMP_URL"], os.environ["MCOMP_CONFIG"] = url, "/nowhere/mcomp.cfg"
        with mcomp.Grid() as grid:
            self.assertEqual(grid.read(K - 2, 4), b"abcd")

        async def read() -> list[bytes]:
            async with mcomp.aio.Grid() as grid, await mcomp.aio.Grid.connect(url) as other:
                self.assertEqual(other._options.timeout, PATIENCE_S)
                return [await grid.read(K - 2, 4), await other.read(K - 2, 4)]

        self.assertEqual(asyncio.run(read()), [b"abcd"] * 2)
        with mcomp.Grid(server.config, timeout=PATIENCE_S) as grid:  # an explicit file takes precedence over MCOMP_URL
            self.assertEqual(grid.read(K - 2, 4), b"abcd")

    def test_wrong_grid_name_is_rejected(self) -> None:
        server = self.start(False)
        url = f"mcomp://127.0.0.1:{server.port()}/other?timeout={PATIENCE_S}s"
        text = f'names grid "other", and the nodes belong to grid "{server.name}"'
        with self.assertRaisesRegex(mcomp.FailedPrecondition, text):
            mcomp.Grid(url)
        with self.assertRaisesRegex(mcomp.FailedPrecondition, text):
            asyncio.run(mcomp.aio.Grid.connect(url))

    def test_secured(self) -> None:
        server = self.start(True)
        ca, cert, key = (os.environ.pop(name) for name in ("MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"))
        where = f"mcomp://127.0.0.1:{server.port()}"
        more = f"timeout={PATIENCE_S}s&connect_timeout={PATIENCE_S}s&ca={ca}"
        for url in (f"{where}?{more}&cert={cert}&key={key}", f"{where}/{server.name}?{more}&cert={cert}&key={key}"):
            with mcomp.Grid(url) as grid:
                grid.write(0, b"x")
                with grid.lock_at(K + 64) as lock:
                    before = grid.fetch_add(8, 1)
                    self.assertEqual(
                        grid.transaction().fence(lock).add(8, 1).read(0, 1).commit(), ([b"x"], [before + 1])
                    )
        home = os.environ["XDG_CONFIG_HOME"] = server.path("home")
        os.makedirs(f"{home}/mcomp")
        os.symlink(cert, f"{home}/mcomp/{server.name}.crt")
        os.symlink(key, f"{home}/mcomp/{server.name}.key")
        # the grid name locates the certificate in its default directory
        with mcomp.Grid(f"{where}/{server.name}?{more}") as grid:
            self.assertEqual(grid.read(0, 1), b"x")
        # the message must not say "node 0"
        with self.assertRaisesRegex(
            mcomp.Unauthenticated, f"^127.0.0.1:{server.port(1)}: .* only connections with TLS"
        ):
            mcomp.Grid(f"mcomp://127.0.0.1:{server.port(1)}?timeout={PATIENCE_S}s&connect_timeout={PATIENCE_S}s")

    def test_an_outdated_address_is_replaced_after_one_failure(self) -> None:
        server = self.start(False)
        addresses = f"127.0.0.1:{server.port(0)},127.0.0.1:1"
        with mcomp.Grid(f"mcomp://{addresses}?timeout={PATIENCE_S}s&connect_timeout={PATIENCE_S}s") as grid:
            locator = grid._options.locator
            with mock.patch("mcomp._conn.locator.start_thread", lambda search, _name: search()):
                locator.record_failure(1)
            self.assertIn("attempts failed at 127.0.0.1:1,", locator.remedy(1))
            self.assertEqual(grid.read(K, 1), bytes(1))
            self.assertEqual(locator.remedy(1), "")

    def test_errors_name_their_source(self) -> None:
        os.environ["MCOMP_URL"] = "mcomp://ana:secret@127.0.0.1:1"
        with self.assertRaisesRegex(mcomp.InvalidArgument, "^MCOMP_URL: it has a user or a password") as caught:
            mcomp.Grid()
        self.assertNotIn("secret", str(caught.exception))
        with self.assertRaisesRegex(mcomp.InvalidArgument, "^connection string: .*did you mean timeout"):
            mcomp.Grid("mcomp://127.0.0.1:1?timout=1s")


if __name__ == "__main__":
    unittest.main()
