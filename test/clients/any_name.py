#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Random Unicode names in all clients, gRPC and the commands. MCOMP_TEST_SEED chooses other names.

Each program in any_name/ prints the names of all regions. Then, for each argument, it increments "uses" in the
dictionary of that name, and prints whether the lock of that name is "held" or "free".
"""

from __future__ import annotations

import json
import os
import random
import re
import ssl
import subprocess
import unittest
import urllib.request

from languages import environment, programs

from lib import case
from lib.gateway import Client
from lib.grid import Port, program
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until
from lib.web import Web

PATTERNS = {"colon": "shop:", "dot": "shop.", "underscore": "shop_", "digit": "7", "letter": "Z"}
STARTS = ["", "shop", "shop:", "shop.x", "shop_", "7z", "Z", "-", "x" * 27 + ":", "mcomp/locks"]
PIECES = [*"a9:./_ @%\"'\\$é€😀\u2028\ufeff", "e\u0301", "x.-", "_._", "_..", "+x", "dict/", ".dtype", "y" * 19]
LONG = 'https://example.com/?q="größe"&path=a\\b&' + "x" * 200
USUAL = [
    *("ann@example.com", "ann+8@example.com", "sms:+14155550104", "é+8", "é+15", "é", "e\u0301", "a:b c", "a.-b c"),
    *("3f2504e0-4f89-41d3-9a0c-0305e82c3301", "shop@", "shop_._", ".dtype", "é.dtype", LONG),
    *("n" * length for length in (59, 60, 64, 65, 119, 120, 254, 255)),
    *("@" * length for length in (38, 39, 55, 56)),
]


def random_names(count: int) -> list[str]:
    """Returns distinct names. They come in pairs that differ only in the last byte."""
    rng, names = random.Random(int(os.environ.get("MCOMP_TEST_SEED", "1"))), dict.fromkeys(USUAL)
    while len(names) < len(USUAL) + count:
        pieces = [*PIECES, chr(rng.randrange(0xA0, 0xD800)), chr(rng.randrange(0xE000, 0x110000))]
        name = rng.choice(STARTS) + "".join(rng.choices(pieces, k=rng.choice([1, 4, 12, 60])))
        if len(name.encode()) < 255 and not name.startswith("dict/"):
            names |= dict.fromkeys([name + "!", name + "?"])
    return list(names)


class AnyName(unittest.TestCase):
    def setUp(self) -> None:
        users = {user: f'names = "{prefix}*"  quota = "all"' for user, prefix in PATTERNS.items()}
        self.grid = self.enterContext(
            NamesGrid(
                users,
                nodes=2,
                segment_size="128MiB",
                snapd=True,
            )
        )
        self.admin = self.open_as("root")

    def open_as(self, user: str, strict_names: bool = True) -> mcomp.Grid:
        with self.grid.acting_as(user):
            return self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_names=strict_names))

    def run_command(self, *arguments: object) -> str:
        return self.grid.mcomp(*arguments).stdout.decode()

    def run_program(self, command: list[str], names: list[str], user: str = "root") -> tuple[list[str], str]:
        """Returns the lines of standard output, and standard error."""
        env = {**environment(self.grid.config), **self.grid.credentials(user), "PYTHONUTF8": "1"}
        done = subprocess.run([*command, *names], env=env, capture_output=True, timeout=2 * PATIENCE_S, check=False)
        return done.stdout.decode().split("\n")[:-1], done.stderr.decode()

    def stored_names(self) -> dict[str, str]:
        regions = json.loads(self.run_command("--json", "region", "list"))["regions"]
        return {region["name"]: region["stored_name"] for region in regions}

    def test_all_languages_agree(self) -> None:
        commands, names = {**programs("any_name"), "c": [program("any_name")]}, random_names(40)
        for index, command in enumerate(commands.values()):  # each language creates some of the dictionaries
            self.assertEqual(self.run_program(command, names[index :: len(commands)])[1], "")
        stored = self.stored_names()
        self.assertCountEqual([name for name in stored if name.startswith("dict/")], [f"dict/{name}" for name in names])
        held = {name: self.admin.lock(name, lease=30) for name in names[::2]}
        for language, command in commands.items():
            with self.subTest(language):
                lines, errors = self.run_program(command, names)
                self.assertEqual(lines[-len(names) :], ["held" if name in held else "free" for name in names], errors)
                self.assertLessEqual({"ann@example.com", *(f"dict/{name}" for name in names)}, set(lines))
                for denied in "ann@example.com", LONG:
                    self.assertIn(f"dict/{denied}", self.run_program(command, [denied], "colon")[1])
        gateway, lenient = self.enterContext(Client(self.grid)), self.open_as("root", strict_names=False)
        for name in names:
            gateway.Increment(dictionary=name, key="uses", integer=1)
            self.assertEqual(lenient.dict(stored[f"dict/{name}"][len("dict/") :])["uses"], len(commands) + 2, name)
        for name in held:
            self.assertEqual(len(gateway.WatchLock(lock=name).holders), 1, name)
        for name in "ann@example.com", "sms:+14155550104", "é+15", "ann_._QGV4YW1wbGUuY29t":
            self.assertEqual(len(json.loads(self.run_command("--json", "lock", "list", name))["holders"]), 1, name)
        self.admin.jobs(LONG).put(1)
        job = gateway.TakeJob(queue=LONG, lease_ms=3600000).job
        self.assertEqual(job.queue, LONG)
        gateway.FinishJob(job_token=job.job_token)
        self.assertTrue(gateway.DropResource(queue=LONG).dropped)

    def test_users_stay_within_their_patterns(self) -> None:
        names = random_names(40)
        for name in names:
            self.admin.dict(name)["owner"] = name
        for user, prefix in PATTERNS.items():
            grid, own = self.open_as(user), [name for name in names if name.startswith(prefix)]
            listed = [region.name for region in grid.regions() if region.name.startswith("dict/")]
            self.assertCountEqual(listed, [f"dict/{name}" for name in own])
            for name in names:
                with self.subTest(user=user, name=name):
                    if name in own:
                        with grid.lock(name):
                            self.assertEqual(grid.dict(name)["owner"], name)
                    else:
                        self.assertRaises(mcomp.PermissionDenied, grid.dict(name).get, "owner")
                        self.assertRaises(mcomp.PermissionDenied, grid.lock, name)

    def test_structures_keep_their_names(self) -> None:
        names = ["ann+shop@example.com", LONG]
        regions = [f"{kind}/{name}" for name in names for kind in ("dict", "jobs", "log")]
        expected = {*regions, *(f"dict-1/{name}" for name in names)}
        for name in names:
            self.admin.dict(name, nodes=2)["k"] = "v"
            self.run_command("jobs", "put", name, "job")
            self.admin.log(name).append(1)
        self.run_command("region", "grow", f"jobs/{LONG}", "8MiB")
        self.run_command("region", "shrink", f"jobs/{LONG}")
        path = self.grid.path("names.mcsnap")
        self.run_command("snapshot", "now")
        self.admin.fetch_snapshot(self.admin.snapshots()[0], path)
        with mcomp.Snapshot(path) as snapshot:
            self.assertEqual(expected - {region.name for region in snapshot.regions()}, set())
        for region in regions:
            self.admin.drop_region(region)
            self.assertIn(region.partition("/")[2], self.run_command("snapshot", "restore", "--yes", path, region))
        table = self.run_command("region", "list")
        stored = self.stored_names()
        for region in regions:  # In a pipe, a name with shell syntax has its stored spelling.
            self.assertIn(stored[region] if LONG in region else region, table.split())
        self.assertLessEqual(expected, self.stored_names().keys())
        self.assertEqual([self.run_command("dict", "get", name, "k") for name in names], ["v\n"] * 2)
        with Web(self.grid) as web:
            self.assertLessEqual(expected, {region["name"] for region in web.json("regions")["regions"]})
            self.assertEqual(len(web.json("rows", kind="dict", name=LONG)["rows"]), 1)
        self.check_metrics(expected)

    def check_metrics(self, expected: set[str]) -> None:
        ports = [Port(), Port()]
        for node, port in enumerate(ports):
            self.addCleanup(port.close)
            self.grid.kill(node)
            self.grid.arguments = (f"--metrics-port={port.number}",)
            self.grid.restart(node)

        def scrape(port: Port) -> list[str]:
            with urllib.request.urlopen(
                f"https://127.0.0.1:{port.number}/metrics", timeout=PATIENCE_S, context=context
            ) as response:
                return re.findall(r'^mcomp_region_info{.*?name=(".*")} 1$', response.read().decode(), re.MULTILINE)

        files = self.grid.credentials("root")
        context = ssl.create_default_context(cafile=files["MCOMP_CA"])
        context.check_hostname = False
        context.load_cert_chain(files["MCOMP_CERT"], files["MCOMP_KEY"])
        wait_until(
            lambda: sorted(json.loads(name) for port in ports for name in scrape(port)) == sorted(expected),
            what="each name in the metrics",
        )

    def test_arrays_and_messages(self) -> None:
        path = self.grid.path("array.npy")
        for name in "2027 Zürich+Bern", LONG:
            self.admin.create_region(name, dtype=[("x", "u1")], shape=2).write(0, b"ab")
            self.run_command("save", "--npy", name, path)
            self.admin.drop_region(name)
            self.assertEqual(self.admin.regions(), [])
            self.run_command("load", "--npy", path, name)
            self.assertEqual(self.admin.region(name).array().dtype.names, ("x",))
            self.assertEqual(self.run_command("read", f"{name}+1", "1"), "b")
            self.run_command("region", "drop", name)
            self.assertIn(name, self.grid.mcomp("dict", "status", name, check=False).stderr.decode())
        queue = self.admin.jobs(LONG, attempts=1)
        queue.put(1)
        job = queue.take()
        assert job
        job.retry()
        findings = self.grid.mcomp("doctor", check=False).stdout.decode()
        self.assertRegex(findings, re.escape(LONG) + r" has 1 failed job: 'mcomp jobs list [\w./:-]+'")
        for name in "a\tb", "a\x7f", "a\x85", "a\udcff", "é" * 128:
            self.assertRaisesRegex(mcomp.InvalidArgument, "255 bytes", self.admin.dict, name)
            self.assertRaisesRegex(mcomp.InvalidArgument, "255 bytes", self.admin.lock, name)
            self.assertIn(b"255 bytes", self.grid.mcomp("dict", "put", name, "k", "v", check=False).stderr)


if __name__ == "__main__":
    case.main()
