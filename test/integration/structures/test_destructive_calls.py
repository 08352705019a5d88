#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A destructive call checks what it destroys. test/clients/scenarios/drops.txt has the cases for each library."""

import json
import re
import shlex
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

MIB = 1 << 20
REGIONS = "dict/s", "jobs/s", "log/s"
#: All commands that write raw bytes. Each would destroy a structure at {at}, which is a name or an address.
WRITING_COMMANDS = (
    "write {at} --text oops",
    "write {at} --file {junk}",
    "write {at}",
    "add {at} 1",
    "cas {at} {magic} 1",
    "txn 'write {at} 00'",
    "txn 'read {at} 8, add {at} 1'",
    "txn 'read dict/s+64 8, write {at} ffff'",
    "load {junk} {at}",
    "load - {at}",
    "bench --op write --size 8 --address {at} --span 8 --seconds 0.01",
    "bench --op add --address {at} --span 8 --seconds 0.01",
    "lock {word} -- true",
    "snapshot restore --yes newest {address} 64KiB",
)
#: The other commands whose usage has an address.
HARMLESS_COMMANDS = {"read", "dump", "save", "watch", "map", "lock list", "region create", "snapshot read"}


class DestructiveCalls(unittest.TestCase):
    grid: Grid
    client: mcomp.Grid

    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size=16 * MIB, snapd=True, migration="full"))
        cls.client = cls.enterClassContext(mcomp.Grid(cls.grid.config, timeout=PATIENCE_S))
        cls.grid.mcomp("snapshot", "now")
        cls.client.dict("s")["kept"] = 1
        cls.client.jobs("s").put("mail")
        cls.client.log("s", size=MIB).append("event")
        Path(cls.grid.path("junk")).write_bytes(b'{"key": "kept", "value": 1}\n')

    def expand(self, command: str, name: str, by_name: bool) -> list[str]:
        region = self.client.region(name)
        address, magic = region.address(), int.from_bytes(region.read(0, 8), "little")
        at, word = (name, f"{name}+0") if by_name else (address, f"--at={address}")
        return shlex.split(command.format(at=at, word=word, address=address, magic=magic, junk=self.grid.path("junk")))

    def read_header(self, name: str) -> bytes:
        return bytes(self.client.region(name).read(0, 64))

    def assert_overwritten(self, name: str, header: bytes) -> None:
        """Also repairs the structure."""
        self.assertNotEqual(self.read_header(name), header)
        self.client.region(name).write(0, header)

    def test_image_from_before_a_split(self) -> None:
        values, path = self.client.dict("grown"), self.grid.path("image")
        self.addCleanup(values.drop)
        saved = {"kept": 1, "changed": "old", "deleted": b"back", "long": "y" * 50000}
        values.put_many(saved)
        image = self.grid.mcomp("save", "dict/grown", "all", "-").stdout
        Path(path).write_bytes(image)
        values.put_many({str(number): "x" * 2000 for number in range(1500)})
        self.assertGreater(json.loads(self.grid.mcomp("--json", "dict", "status", "grown").stdout)["parts"], 1)
        done = self.grid.mcomp("load", "-", "dict/grown", stdin=image[: len(image) // 2], check=False)
        self.assertIn(b"the file is incomplete", done.stderr)
        self.assertEqual(len(values), 1504)
        for source in "-", path:
            values["changed"] = values["added"] = "new"
            del values["deleted"]
            done = self.grid.mcomp("--json", "load", source, "dict/grown", stdin=image)
            self.assertEqual(json.loads(done.stdout)["length"], len(image))
            self.assertEqual(dict(values.items()), saved)

    def assert_refused(self, name: str, *arguments: str, stdin: bytes = b"oops", message: bytes = b"--force") -> None:
        header = self.read_header(name)
        done = self.grid.mcomp(*arguments, stdin=stdin, check=False)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(b"give the lock a name" if arguments[0] == "lock" else message, done.stderr)
        self.assertEqual(self.read_header(name), header)

    def test_writing_commands_need_force(self) -> None:
        for command in WRITING_COMMANDS:
            for name, by_name in *((name, True) for name in REGIONS), ("dict/s", False):
                with self.subTest(command, name=name, by_name=by_name):
                    self.assert_refused(name, *self.expand(command, name, by_name))
            if not command.startswith("lock"):
                with self.subTest(command, force=True):
                    header = self.read_header("log/s")
                    start = self.client.region("log/s").read(0, 64 << 10)
                    self.grid.mcomp(*self.expand(command, "log/s", True), "--force", stdin=b"oops")
                    self.assert_overwritten("log/s", header)
                    self.client.region("log/s").write(0, start)

    def test_table_has_all_commands_with_an_address(self) -> None:
        found = set()
        for page in Path(__file__).parents[3].glob("docs/man/mcomp-*.1"):
            synopsis = page.read_text().split(".Sh ")[2]
            for usage in synopsis.split(".Nm mcomp\n")[1:]:
                if re.search(r"\b(ADDR|PLACE)\b", usage):
                    found.add(re.findall(r"\.Cm ([a-z ]*[a-z])", usage)[0])
        untested = {name for name in found if not any(row.startswith(f"{name} ") for row in WRITING_COMMANDS)}
        self.assertEqual(untested, HARMLESS_COMMANDS)

    def test_harmless_commands_need_no_force(self) -> None:
        self.grid.mcomp("region", "create", "log/plain", 4096)
        for command in "add dict/s 0", "cas dict/s 0x0 0", "txn 'read dict/s 8'", "write log/plain --text hello":
            self.assertEqual(self.grid.mcomp(*shlex.split(command), check=False).stderr, b"", command)
        self.grid.mcomp("snapshot", "restore", "--yes", "newest", self.client.region("log/plain").address(), 4096)
        self.assertEqual(self.read_header("log/plain"), bytes(64))

    def test_refused_restore_changes_nothing(self) -> None:
        before = self.client.regions()
        for address, length in (0, 31 * MIB), (self.client.size - 4096, 4096):
            self.assert_refused("dict/s", "snapshot", "restore", "--yes", "newest", str(address), str(length))
        self.assertEqual(self.client.regions(), before)
        self.assertEqual(self.client.dict("s")["kept"], 1)

    def test_only_complete_images_are_loaded(self) -> None:
        path = Path(self.grid.path("image"))
        for name in reversed(REGIONS):
            self.grid.mcomp("save", name, "all", path)
            self.grid.mcomp("load", path, name)
        image, values = path.read_bytes(), self.client.dict("s")
        values["kept"] = 2
        self.grid.mcomp("load", "-", "dict/s", stdin=image)
        self.assertEqual(values["kept"], 1)
        self.client.dict("spread", nodes=2)["kept"] = 1
        for name, data in (
            ("dict/s", image[:8192]),
            ("dict/s", image + b"!"),
            ("jobs/s", image),
            ("log/s", image),
            ("dict/spread", image[:8192]),
            ("dict-1/spread", image),
        ):
            message = b"does not fit" if len(data) > len(self.client.region(name)) else b"--force"
            self.assert_refused(name, "load", "-", name, stdin=data, message=message)
        self.client.dict("spread")["newer"] = 1
        self.grid.mcomp("load", "-", "dict/spread", stdin=image)
        self.assertEqual(dict(self.client.dict("spread").items()), dict(values.items()))

    def test_unaligned_write_next_to_a_name(self) -> None:
        self.assert_refused("dict/s", "txn", f"read dict/s+64 8, write {self.client.region('dict/s').address() + 1} ff")

    def test_limiter_commands(self) -> None:
        self.client.cache("pages", size=MIB)["kept"] = 1
        self.grid.mcomp("dict", "create", "created")
        self.grid.mcomp("dict", "create", "sized", "2MiB")
        for name in "s", "pages", "alone", "created", "sized":
            self.grid.mcomp("limiter", "allow", name, "ana", 1, "100h")
            self.grid.mcomp("limiter", "drop", name)
        self.assertEqual(self.grid.mcomp("limiter", "reset", "s", "kept", check=False).returncode, 1)
        self.assertEqual([dict(self.client.dict("s")), dict(self.client.cache("pages"))], [{"kept": 1}] * 2)
        self.assertRaises(mcomp.NotFound, self.client.region, "dict/alone")
        self.assertIn(b"there is no limiter", self.grid.mcomp("limiter", "drop", "alone", check=False).stderr)
        self.grid.mcomp("dict", "status", "created")
        self.grid.mcomp("dict", "status", "sized")

    def test_damaged_cache_can_be_dropped(self) -> None:
        self.client.cache("damaged", size=MIB)["page"] = 1
        self.client.region("dict/damaged").write(0, b"oops")
        self.client.cache("damaged").drop()
        self.assertRaises(mcomp.NotFound, self.client.region, "dict/damaged")

    def test_dropping_a_limiter_loses_no_concurrent_put(self) -> None:
        barrier = threading.Barrier(2, timeout=PATIENCE_S)
        values = self.client.dict("raced", nodes=2)
        limiter = self.client.limiter("raced", 1, per=86400, nodes=2)

        def drop() -> None:
            barrier.wait()
            limiter.drop()

        with ThreadPoolExecutor(1) as pool:
            for number in range(case.scale(372, 62)):
                expected = dict.fromkeys("ad", "x" * 9000 if number % 3 == 0 else "x")
                limiter.allow("ana")
                dropping = pool.submit(drop)
                barrier.wait()
                for _ in range(number % 31):  # moves the puts through the phases of the drop
                    self.client.status(0)
                if number % 2:
                    values.update(expected)
                else:
                    self.client.transaction().put(values, "a", expected["a"]).put(values, "d", expected["d"]).commit()
                dropping.result()
                self.assertEqual(dict(values), expected, number)
                values.drop()


if __name__ == "__main__":
    case.main()
