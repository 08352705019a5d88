#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests what operators and users with rights by name see: `mcomp region list`, doctor, metrics, the other commands, and
the API of `mcomp web`."""

import json
import os
import signal
import ssl
import subprocess
import unittest
import urllib.request

from lib import case
from lib.grid import Grid, Port, program
from lib.names import RELOADED, NamesGrid
from lib.waiting import PATIENCE_S, wait_until
from lib.web import Web

KIB, MIB, PAGE, ENTRY = 1 << 10, 1 << 20, 4096, 256
SEGMENT = 16 * MIB
UNKNOWN = 255  # the shade of a cell of the web page's map
USERS = {
    "shop": 'names = "shop:*"  read_names = "prices"  quota = "8MiB"  max_names = 10',
    "bank": 'names = "bank:*"  quota = "all"',
    "viewer": 'read_names = "shop:*"',
}


class Tools(unittest.TestCase):
    def start(self, users=USERS, **options):
        self.grid = self.enterContext(NamesGrid(users, segment_size="16MiB", **options))

    def text(self, user, *arguments, **options):
        return self.grid.mcomp_as(user, *arguments, **options).stdout.decode()

    def json(self, user, *arguments):
        return json.loads(self.grid.mcomp_as(user, "--json", *arguments, check=False).stdout)

    def findings(self, user, check, *options):
        return [(one["state"], one["text"]) for one in self.json(user, *options, "doctor") if one["check"] == check]

    def address(self, name):
        return self.json("root", "region", "show", name)["address"]


class Operators(Tools):
    def test_list_of_a_user(self):
        self.start()
        self.assertIn("uses 0 B of 8 MiB and 0 of 10 names", self.text("shop", "region", "list"))
        for user, name, size in (
            ("shop", "shop:a", "1MiB"),
            ("shop", "shop:b", 100),
            ("bank", "bank:a", 100),
            ("root", "prices", 100),
        ):
            self.text(user, "region", "create", name, size)
        for listing in (self.json("root", "region", "list", "--user", "shop"), self.json("shop", "region", "list")):
            self.assertEqual(
                {one["name"]: one["access"] for one in listing["regions"]},
                {"shop:a": "read-write", "shop:b": "read-write", "prices": "read-only"},
            )
            self.assertEqual(
                {key: value for key, value in listing["quota"].items() if not key.endswith("_str")},
                {
                    "user": "shop",
                    "names": ["shop:*"],
                    "read_names": ["prices"],
                    "quota_bytes": 8 * MIB,
                    "used_bytes": MIB + PAGE,
                    "max_names": 10,
                    "used_names": 2,
                },
            )
        self.assertRegex(self.text("root", "region", "list", "--user", "shop"), r"(?m)^prices .* read-only$")
        self.assertIsNone(self.json("bank", "region", "list")["quota"]["quota_bytes"])
        self.assertNotIn("quota", self.text("viewer", "region", "list"))
        self.assertEqual(list(self.json("root", "region", "list")), ["regions"])
        self.assertEqual(self.json("root", "region", "list", "--user", "nobody")["error"]["status"], "NOT_FOUND")
        for other in ("bank", "nobody"):
            self.assertEqual(
                self.json("shop", "region", "list", "--user", other)["error"]["status"], "PERMISSION_DENIED"
            )

    def test_doctor_and_metrics_show_quotas(self):
        port = Port()
        self.addCleanup(port.close)
        self.start(
            {**USERS, "bank": 'names = "bank:*"  quota = "all"  max_names = 1'},
            arguments=(f"--metrics-port={port.number}",),
        )
        self.text("shop", "region", "create", "shop:a", "6MiB")
        self.assertEqual(
            self.findings("root", "quotas"),
            [
                ("ok", "user shop uses 6 MiB of 8 MiB and 1 of 10 names"),
                ("ok", "user bank uses 0 B (no limit) and 0 of 1 names"),
            ],
        )
        self.text("shop", "region", "create", "shop:b", "512KiB")
        self.text("bank", "region", "create", "bank:a", 1)
        bank, shop = self.findings("root", "quotas")
        self.assertEqual((bank[0], shop[0]), ("hint", "hint"))
        self.assertIn("raise max_names in", bank[1])
        self.assertIn("raise quota in", shop[1])
        self.assertEqual(self.findings("shop", "quotas"), [shop])
        files = self.grid.credentials("root")
        context = ssl.create_default_context(cafile=files["MCOMP_CA"])
        context.check_hostname = False  # the tests' certificates name no host
        context.load_cert_chain(files["MCOMP_CERT"], files["MCOMP_KEY"])
        with urllib.request.urlopen(
            f"https://127.0.0.1:{port.number}/metrics", timeout=PATIENCE_S, context=context
        ) as response:
            lines = response.read().decode().splitlines()
        self.assertEqual(
            {line for line in lines if line.startswith(("mcomp_quota_", "mcomp_directory_"))},
            {
                'mcomp_quota_bytes{user="bank"} +Inf',
                f'mcomp_quota_bytes{{user="shop"}} {8 * MIB}',
                f'mcomp_quota_used_bytes{{user="bank"}} {PAGE}',
                f'mcomp_quota_used_bytes{{user="shop"}} {6 * MIB + 512 * KIB}',
                'mcomp_quota_names{user="bank"} 1',
                'mcomp_quota_names{user="shop"} 10',
                'mcomp_quota_used_names{user="bank"} 1',
                'mcomp_quota_used_names{user="shop"} 2',
                "mcomp_directory_entries 1008",
                "mcomp_directory_used_entries 3",
                "mcomp_directory_suspect_entries 0",
            },
        )

    def test_doctor_is_brief_with_many_users(self):
        users = {
            f"user{i:03}": f'names = "{"app" * 18}{i}:*, {"full" if i % 2 else "none"}"  quota = "4KiB"'
            for i in range(400)
        }
        self.start(users)  # the users do not fit into one response
        self.text("root", "region", "create", "full", 1)
        found = self.findings("root", "quotas")
        self.assertEqual([state for state, _ in found], ["hint"] * 6 + ["ok"])
        self.assertTrue(found[-2][1].startswith("195 more") and found[-1][1].startswith("200 more"), found)

    def test_doctor_names_what_undermines_rights(self):
        self.start(nodes=2)
        self.text("shop", "region", "create", "shop:a", PAGE)
        self.assertEqual(self.findings("root", "rights") + self.findings("root", "directory"), [])
        at = self.address("shop:a")
        self.grid.set_users({**USERS, "old": f'read = "{at}..{at + PAGE}"'})
        ((state, text),) = self.findings("root", "rights")
        self.assertTrue(state == "bad" and "shop:a" in text and "old" in text, text)
        self.assertNotIn("shop", self.text("bank", "doctor"))

        flags_at = 2 * SEGMENT - PAGE - ENTRY + 12  # of the first entry
        flags = self.grid.mcomp("read", flags_at, 1, "--raw").stdout[0]
        self.grid.mcomp("write", "--force", flags_at, "--hex", f"{flags | 16 | 4:02x}")
        ((state, text),) = self.findings("root", "directory")
        self.assertTrue(state == "bad" and "'mcomp region trust shop:a'" in text, text)

        self.grid.users = USERS
        self.grid.write_config()
        reloads = self.grid.servers[0].log().count(RELOADED)
        self.grid.servers[0].kill(signal.SIGHUP)
        wait_until(lambda: self.grid.servers[0].log().count(RELOADED) > reloads, what="the reload")
        done = subprocess.run(
            [program("mcomp"), "--connect", f"127.0.0.1:{self.grid.port(0)}", "--timeout", f"{PATIENCE_S}s", "doctor"],
            text=True,
            capture_output=True,
            check=False,
            env={**os.environ, **self.grid.credentials("root")},
        )
        self.assertRegex(done.stdout, "BAD +configuration +node 1 .* different rights .* SIGHUP")

        self.grid.kill(1)
        ((state, text),) = self.findings("root", "quotas", "--timeout", "1s")
        self.assertTrue(state == "hint" and "users with names cannot open or create anything" in text, text)

    def test_doctor_warns_of_a_full_directory_without_users(self):
        grid = self.enterContext(Grid(segment_size="64KiB", tls=False))  # 16 entries
        found = {}
        for count in range(1, 17):
            grid.mcomp("region", "create", f"lock-{count}", 64)
            if count in (12, 13, 16):
                found[count] = [
                    one
                    for one in json.loads(grid.mcomp("--json", "doctor", check=False).stdout)
                    if one["check"] == "directory"
                ]
        self.assertEqual(
            {count: [one["state"] for one in some] for count, some in found.items()},
            {12: [], 13: ["hint"], 16: ["bad"]},
        )
        self.assertIn("16 look like locks", found[16][0]["text"])


class Users(Tools):
    def setUp(self):
        self.start(nodes=2)
        self.text("bank", "dict", "put", "bank:secret", "pin", "1234")
        self.text("shop", "dict", "put", "shop:cart", "apples", "3")
        self.text("shop", "region", "create", "shop:raw", 1000)
        self.text("shop", "write", "shop:raw", "--text", "hello")

    def test_commands(self):
        file = self.grid.path("saved")
        changes = [
            ("dict", "put", "shop:cart", "pears", "1"),
            ("jobs", "put", "shop:mail", "hi"),
            ("log", "append", "shop:events", "sold"),
            ("lock", "shop:nightly", "--", "true"),
            ("limiter", "allow", "shop:limits", "ana", 5, "1h"),
            ("add", "shop:raw+8", 1),
            ("txn", "add shop:raw+8 1"),
            ("region", "grow", "shop:raw", 2000),
            ("save", "shop:raw", file),
            ("load", file, "shop:raw"),
        ]
        reads = [
            ("dict", "get", "shop:cart", "apples"),
            ("dict", "list", "shop:cart"),
            ("dict", "status", "shop:cart"),
            ("jobs", "list", "shop:mail"),
            ("jobs", "status", "shop:mail"),
            ("log", "list", "shop:events"),
            ("log", "status", "shop:events"),
            ("lock", "list", "shop:nightly"),
            ("read", "shop:raw"),
            ("region", "show", "shop:raw"),
            ("map", "shop:raw"),
            ("save", "shop:raw", file),
        ]
        for command in changes:
            self.text("shop", *command)
        for command in reads:
            self.text("viewer", *command)
        for user, commands in (("viewer", [one for one in changes if one[0] != "save"]), ("bank", reads)):
            for command in commands:
                done = self.grid.mcomp_as(user, *command, check=False)
                self.assertEqual(done.returncode, 1, (command, done.stderr))
                self.assertRegex(done.stderr.decode(), r"may not .*names", command)

    def test_hidden_memory_is_neither_free_nor_an_outage(self):
        found = self.json("shop", "doctor")
        self.assertEqual(
            [one for one in found if one["state"] == "bad" or one["check"] == "capacity" or "bank" in one["text"]], []
        )
        self.assertIn("1 that this user may see, undamaged", [one["text"] for one in found])
        legend = self.text("shop", "map", check=False).splitlines()[-1]
        self.assertTrue("you may not read" in legend and "does not answer" not in legend, legend)

    def test_completion(self):
        script = (
            self.text("shop", "completion", "bash")
            + """
mcomp() { command "$PROGRAM" "${@:3}"; }
COMP_WORDS=(mcomp "$@") COMP_CWORD=$#
_mcomp
echo "${COMPREPLY[@]}"
"""
        )
        for words, expected in (
            (["sh"], "shop:raw"),
            (["shop", ":"], "raw"),
            (["dict/shop", ":", "c"], "cart"),
            (["dict/b"], ""),
        ):
            done = subprocess.run(
                ["bash", "--norc", "-c", script, "bash", "region", "show", *words],
                capture_output=True,
                text=True,
                check=True,
                env={**self.grid.environment_of("shop"), "PROGRAM": program("mcomp")},
            )
            self.assertEqual(done.stdout.strip(), expected, words)

    def test_web(self):
        web = self.enterContext(Web(self.grid, environment=self.grid.credentials("shop")))
        listing = web.json("regions")
        self.assertEqual({one["name"] for one in listing["regions"]}, {"dict/shop:cart", "shop:raw"})
        self.assertEqual(listing["quota"]["used_names"], 2)
        self.assertIn(b"apples", web.get("rows", kind="dict", name="shop:cart"))
        self.assertRegex(web.ask("/api/rows?kind=dict&name=bank%3Asecret")[1].decode(), "may not")

        def is_shown(address):
            node, page = divmod(address // PAGE, SEGMENT // PAGE)
            return web.get("map", cell=PAGE, by="time", tiles=f"{node}:{page // 256}")[page % 256] != UNKNOWN

        own, hidden = self.address("shop:raw"), self.address("dict/bank:secret")
        wait_until(lambda: is_shown(own), what="the user's own region on the map")
        wait_until(lambda: web.get("bytes", pages=own // PAGE)[:6] == b"\2hello", what="its bytes")
        self.assertFalse(is_shown(hidden))
        self.assertEqual(web.get("bytes", pages=hidden // PAGE), bytes(1 + PAGE))


if __name__ == "__main__":
    case.main()
