#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Two names share nothing, or one is refused. MCOMP_TEST_SEED chooses other names.

Each program in distinct_names/ takes "strict" or "lenient" for its client's option, and then pairs of a kind and a
name. It uses each name, keeps all locks, and prints the error, "shared" if it found earlier data, or "ok".
"""

from __future__ import annotations

import os
import pickle
import random
import re
import subprocess
import unittest

from languages import environment, programs

from lib import case
from lib.gateway import Client, grpc
from lib.grid import Grid, program
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

Use = tuple[str, str]  # a kind and a name

NAME, STORED = "ann@example.com", "ann_._QGV4YW1wbGUuY29t"
PIECES = [*"aZ9:/_ @é😀", "_._!", ".-!", "y" * 30]
PREFIXES = ["dict/", "jobs/", "log/", "dict-1/"]
OFFSETS = ["+0", "+00", "+8", "+08", "+0x8", "+15", "+015", "+8+0"]
REFUSAL = re.compile(
    r"is the stored spelling|reserved for|must be a decimal number|\+0 is the lock|is not the name of a lock"
)


def spell(name: str, prefix: str) -> list[str]:
    """Returns the name's stored spellings, and two names that resemble them."""
    encoded = mcomp._base.names.encode(prefix + name).removeprefix(prefix)
    return [encoded, encoded.replace(":", ".-"), encoded.replace(":", ".-", 1), encoded[:-1], encoded + "A"]


def draw_uses() -> tuple[list[Use], list[Use]]:
    """Returns uses that must work, and other uses that are derived from their names."""
    rng = random.Random(int(os.environ.get("MCOMP_TEST_SEED", "1")))
    names = [NAME, "a:b:c", "a_._b", "n" * 62, "2027 sales", "7up", "plain"]
    names += ["".join(rng.choices(PIECES, k=rng.choice([2, 4, 8]))) + f"x{number}" for number in range(10)]
    valid = [("lock", name) for name in ("search:iphone+15", "run:04:00+0100", "sms/+14155550100", "a.dtype", "b+8")]
    derived = []
    for name in names:
        for kind, own, prefix in ("dict", name, "dict/"), ("lock", name, ""), ("region", name + "rr", ""):
            valid.append((kind, own))
            others = [*spell(own, prefix), rng.choice(PREFIXES) + name]
            if kind == "lock":
                others += [start + offset for start in (own, others[1]) for offset in OFFSETS]
            else:
                others += [own + ".dtype", others[0] + ".dtype", own + rng.choice(OFFSETS)]
            derived += [(kind, other) for other in others]
    rng.shuffle(derived)
    return valid, [use for use in dict.fromkeys(derived) if use not in valid]


def use_with_grpc(client: Client, kind: str, name: str) -> str:
    is_unused = True
    try:
        if kind == "dict":
            is_unused = client.Increment(dictionary=name, key="uses", integer=1).value.integer == 1
        elif kind == "region":
            client.CreateResource(name=name, size_bytes=8, region={})
            is_unused = not any(client.Read(region=name, length=8).data)
            client.Write(region=name, data=b"used")
        elif kind.startswith("drop"):
            client.DropResource(dictionary=name)
        elif kind == "jobs":
            client.PutJob(queue=name, value={"integer": 1})
        elif kind == "log":
            client.AppendLog(log=name, value={"integer": 1})
        elif kind == "find":
            client.WatchLock(lock=name)
        else:
            is_unused = bool(client.AcquireLock(lock=name).lock_token)
    except grpc.RpcError as error:
        return error.details()
    return "ok" if is_unused else "shared"


class DistinctNames(unittest.TestCase):
    commands: dict[str, list[str]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.commands = {**programs("distinct_names"), "c": [program("distinct_names")]}

    def start(self) -> None:
        self.grid = self.enterContext(Grid(segment_size="64MiB", tls=False))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))

    def use(self, language: str, uses: list[Use], option: str = "strict") -> list[str]:
        """Returns the result of each use, with "refused" for the errors about names."""
        if language == "grpc":
            with Client(self.grid) as client:
                lines = [use_with_grpc(client, *use) for use in uses]
        else:
            command = [*self.commands[language], option, *(word for use in uses for word in use)]
            env = {**environment(self.grid.config), "PYTHONUTF8": "1"}
            done = subprocess.run(command, env=env, capture_output=True, timeout=2 * PATIENCE_S, check=False)
            self.assertEqual((done.returncode, done.stderr.count(b"stored spelling")), (0, 0), done.stderr)
            lines = done.stdout.decode().splitlines()
        return ["refused" if REFUSAL.search(line) else line for line in lines]

    @case.only_in_full_runs
    def test_random_names(self) -> None:
        valid, derived = draw_uses()
        # The first use precedes any connection.
        invalid = [(kind, STORED) for kind in ("drop", "drop cache", "drop limiter", "jobs", "log", "find")]
        invalid += [("lock", "jobs/q"), ("lock", "new+0"), ("region", "dict-2/d"), ("region", "points.dtype")]
        uses, expected = invalid + valid + derived, dict.fromkeys(invalid, "refused") | dict.fromkeys(valid, "ok")
        for language in *self.commands, "grpc":
            with self.subTest(language):
                self.start()
                for use, result in zip(uses, self.use(language, uses), strict=True):
                    self.assertIn(result, ("ok", "refused"), use)
                    self.assertEqual(result, expected.setdefault(use, result), use)

    def test_stored_spellings_on_purpose(self) -> None:
        self.start()
        self.client.dict(NAME)["uses"] = 1
        self.assertEqual(self.grid.mcomp("dict", "get", STORED, "uses").stdout, b"1\n")
        self.assertEqual(self.client.region(f"dict/{STORED}").info.name, f"dict/{NAME}")
        self.client.create_region("stripes", 64)
        with self.client.lock(NAME, lease=30), self.client.lock("a+15", lease=30), self.client.lock("a", lease=30):
            for place in STORED, "a+15", "a+0":
                self.assertEqual(self.grid.mcomp("lock", place, "--wait", "0", "--", "true", check=False).returncode, 4)
            for language in self.commands:
                with self.subTest(language):
                    results = self.use(language, [("dict", STORED), ("lock", STORED), ("lock", "a+0")], "lenient")
                    self.assertEqual(results[0], "shared")
                    self.assertIn(f"lock {NAME} is held", results[1])
                    self.assertIn("is held", results[2])
                    uses = [("find", "stripes+0"), ("find", f"{language} é"), ("lock", str(8 * len(language)))]
                    uses.append(("find", str(4096 * len(language))))
                    number = "refused" if language in ("c", "go") else "ok"
                    self.assertEqual(self.use(language, uses), ["ok", "ok", number, number])

    def test_lock_spares_a_region_of_its_size(self) -> None:
        self.start()
        for language in *self.commands, "grpc":
            with self.subTest(language):
                region = self.client.create_region(language, 64)
                self.assertIn("does not hold a lock", self.use(language, [("lock", language)])[0])
                self.assertEqual(region.read(0, 64), bytes(64))

    def test_lock_when_the_directory_node_is_full(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="1MiB", tls=False))
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as client:
            client.create_region("filler", 15 << 16, node=1)
            for language in *self.commands, "grpc":
                with self.subTest(language):
                    self.assertEqual(self.use(language, [("lock", language), ("find", language)]), ["ok", "ok"])
                    self.assertLess(client.find_lock(language), 1 << 20)

    def test_open_handles_do_not_admit_a_stored_spelling(self) -> None:
        self.start()
        client, alias = self.client, self.client.dict(STORED)
        client.dict(NAME)["k"] = 1
        client.dict(NAME).cached(3600).get("k")
        client.jobs(NAME).put(1)
        client.log(NAME).append(1)
        calls = [
            *(alias.copy, alias.clear, alias.drop, pickle.loads(pickle.dumps(alias.shared())).copy),
            *(client.limiter(STORED, 1).drop, client.cache(STORED).drop, client.jobs(STORED).drop),
            *(client.jobs(STORED).counts, client.log(STORED).state),
            lambda: alias.cached(3600).get("k"),
            lambda: client.transaction().put(client.dict(NAME), "a", 1).put(alias, "k", 2).commit(),
            lambda: client.lock(STORED),
            lambda: client.watch_lock(STORED),
            lambda: client.create_region(STORED, dtype=[("x", "u1")], shape=1, exist_ok=True),
        ]
        for call in calls:
            self.assertRaisesRegex(mcomp.InvalidArgument, "stored spelling", call)
        puts = [{"put": {"dictionary": name, "key": name, "value": {"integer": 1}}} for name in (NAME, STORED)]
        with Client(self.grid) as gateway:
            self.assertRaisesRegex(grpc.RpcError, "stored spelling", gateway.Transact, operations=puts)
        self.assertEqual(pickle.loads(pickle.dumps(client.dict(NAME).shared())).copy(), {"k": 1})
        self.assertEqual(client.create_region("é" * 99, dtype=[("x", "u1")], shape=1).array().dtype.names, ("x",))

    def test_lock_with_the_name_of_a_structure(self) -> None:
        self.start()
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_names=False) as lenient:
            lenient.lock("jobs/nightly").release()
        self.assertRaisesRegex(mcomp.InvalidArgument, "a lock has its name", self.client.jobs("nightly").put, 1)
        self.client.drop_region("jobs/nightly")
        self.client.jobs("nightly").put(1)

    def test_denials_name_a_pattern_that_works(self) -> None:
        prefix = "t:550e8400-e29b-41d4-a716-446655440000:"
        grid = self.enterContext(NamesGrid({"app": f'names = "{prefix}*, app_*, app_._QDI"  quota = "all"'}, nodes=1))
        with grid.acting_as("app"), mcomp.Grid(grid.config, timeout=PATIENCE_S, strict_names=False) as client:
            self.assertRaisesRegex(mcomp.PermissionDenied, "first 28 characters", client.dict(prefix + NAME).copy)
            self.assertRaisesRegex(mcomp.PermissionDenied, "stored spelling", client.dict("app_._QDE").copy)
            client.dict("app_._QDI")["k"] = 1


if __name__ == "__main__":
    case.main()
