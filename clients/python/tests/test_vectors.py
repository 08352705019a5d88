# SPDX-License-Identifier: Apache-2.0
"""The conformance vectors of test/compat/vectors, whose README.md says what they mean."""
import asyncio
import concurrent.futures
import contextlib
import dataclasses
import json
import os
import tempfile
import unittest
from unittest import mock

from support import VECTORS
from google.protobuf import json_format
from google.protobuf.message import DecodeError
import player
import playing
import stock

import mcomp
import mcomp.aio
from mcomp._data import calls as _calls, regions as _regions
from mcomp._base import url as _url, wire
from mcomp._conn.engine import Engine, Watcher
from mcomp._conn.ops import cut
from mcomp._structures.layout import Layout, PartLocation, list_split_parts, toggle_id
from lib.stalls import Late, repeat_if_stalled, timing
from lib.waiting import PATIENCE_S

PLAIN = {"adds_once", "retry_reads", "retry_busy", "reports_broken", "keeps_connection", "multi", "status", "multi_splits", "timeouts", "transactions",
         "takes_farewell", "retry_writes"}


def cases(name):
    """Of a file."""
    return json.loads((VECTORS / name).read_text(encoding="utf-8"))["cases"]


def numbers(message):
    """Proto3 JSON with the names and numbers of Python."""
    return {"".join("_" + c.lower() if c.isupper() else c for c in name):
            numbers(value) if isinstance(value, dict) else int(value) if str(value).isdigit() else value for name, value in message.items()}


class Frames(unittest.TestCase):
    def decode(self, case):
        """What comes of the frame: "truncated", "too_long", "malformed", or the message as JSON."""
        data = stock.hex_bytes(case["hex"])
        try:
            begin, end = wire.peek_frame(data, 0, len(data), int(case.get("limit", 1 << 62)))
            if end < 0 or end > len(data):
                return "truncated"
            if case["direction"] == "request":
                return json_format.MessageToDict(wire.Request.FromString(data[begin:end]))
            answer = wire.decode(data, begin, end)
        except wire.TooLong:
            return "too_long"
        except (wire.Malformed, DecodeError):
            return "malformed"
        full = answer.full or wire.Response(id=answer.id, status=answer.status)
        if answer.full is None:
            if answer.kind == wire.READ:
                full.read.data = bytes(answer.data[0])
            elif answer.kind == wire.MULTI:
                full.multi.data.extend(map(bytes, answer.data))
                full.multi.SetInParent()
            elif answer.kind == wire.DICT_GET_MANY:
                full.dict_get_many.SetInParent()
                try:
                    full.dict_get_many.MergeFromString(bytes(answer.data[0]))
                except DecodeError:
                    return "malformed"
            else:
                full.write.SetInParent()
        return json_format.MessageToDict(full)

    def test_frames(self):
        for case in cases("frames.json"):
            with self.subTest(case["name"]):
                found = self.decode(case)
                if case.get("exotic") and found == "malformed":
                    continue
                self.assertEqual(found, case.get("error") or case["message"])
                if case.get("canonical"):
                    kind = wire.Request if case["direction"] == "request" else wire.Response
                    self.assertEqual(wire.frame(json_format.ParseDict(case["message"], kind())).hex(), stock.hex_bytes(case["hex"]).hex())


class ConnectionStrings(unittest.TestCase):
    def test_url(self):
        for case in cases("url.json"):
            with self.subTest(case["name"]):
                if "error" in case:
                    with self.assertRaises(mcomp.InvalidArgument) as caught:
                        _url.parse(case["url"])
                    self.assertEqual(str(caught.exception), f"connection string: {case['error']}")
                    continue
                told = {name: value for name, value in _url.parse(case["url"])._asdict().items() if value}
                for name in ("timeout", "connect_timeout"):
                    if name in told:
                        told[f"{name}_ms"] = told.pop(name) * 1000
                self.assertEqual({**told, "addresses": list(told["addresses"])}, case["ok"])


class Split(unittest.TestCase):
    @staticmethod
    def pieces(config, case):
        """What a read is cut into."""
        address, longest = int(case["address"]), int(case["max_message"])
        call = _calls.read(config, address, int(case["length"]))
        found = []
        for waiting in list(call.start(Engine(config, Watcher(), 1, ""), 1).pieces):
            while waiting is not None:
                front = cut(waiting, longest)
                piece = front or waiting
                found.append({"node": piece.conn.node, "address": str(piece.address), "length": str(piece.length), "offset": str(piece.at)})
                waiting = waiting if front else None
        return found

    def test_split(self):
        for case in cases("split.json"):
            with self.subTest(case["name"]):
                config = mcomp.Config("split", int(case["segment_size"]), [f"a{i}:1" for i in range(case["nodes"])])
                if "error" in case:
                    self.assertEqual(case["error"], "OUT_OF_RANGE")
                    self.assertRaises(mcomp.OutOfRange, self.pieces, config, case)
                else:
                    self.assertEqual(self.pieces(config, case), case["pieces"])


class Regions(unittest.TestCase):
    def test_regions(self):
        for case in cases("regions.json"):
            with self.subTest(case["name"]):
                if "tail" in case:
                    self.check_directory(case)
                for one in case.get("names", ()):
                    self.assertEqual(_regions.names.is_plain(one["name"]), one["valid"])
                for one in case.get("spellings", ()):
                    shown = _regions.check_name(one["given"])
                    self.assertEqual((shown, _regions.stored_name(shown)), (one["shown"], one["stored"]))
                for one in case.get("types", ()):
                    self.assertEqual(_regions.element_size(one["type"]), int(one["bytes"]), one)
                for one in case.get("type_names", ()):
                    self.check_type_name(**one)

    def check_type_name(self, name, type):
        """Python has the names from numpy; the other clients have a table."""
        try:
            found = _regions._type_string(name)
        except ImportError:
            return
        except (TypeError, mcomp.InvalidArgument):
            found = ""
        self.assertEqual(found, type, name)

    def check_directory(self, case):
        k, tail = int(case["segment_size"]), stock.hex_bytes(case["tail"])
        size = k * case["nodes"]

        def read(address, length):
            begin = address - (size - len(tail))
            return tail[begin:begin + length]
        if "error" in case:
            with self.assertRaises(mcomp.Error) as caught:
                _regions.read_directory(size, k, read)
            return self.assertEqual(caught.exception.status.name, case["error"])
        directory = _regions.read_directory(size, k, read)
        numbers = ("address", "length", "id", "alignment", "created_ns")
        told = [{**{key: str(getattr(info, key)) for key in numbers}, "name": info.name, "type": info.dtype or "", "shape": list(map(str, info.shape)),
                 "in_place": info.in_place, "one_node": info.one_node} for info in directory.regions()]
        self.assertEqual(told, case["regions"])
        for entry in directory.entries:
            self.assertEqual(read(directory.address_of(entry.place), _regions.ENTRY_BYTES), entry.encode())
        if "split" in case:
            self.check_split(directory.regions(), **case["split"])

    def check_split(self, regions, region, seed, keys=None):
        if keys is None:
            self.assertRaises(mcomp.DataLoss, list_split_parts, region, regions)
            return
        layout = Layout([PartLocation(info, toggle_id(int(seed), info)) for info in list_split_parts(region, regions)])
        for one in keys:
            part = layout.part_for(bytes.fromhex(one["key"]))
            self.assertEqual((part.info.name, str(part.id)), (one["region"], one["id"]))


class Configurations(unittest.TestCase):
    def test_config(self):
        for case in cases("config.json"):
            with self.subTest(case["name"]):
                path = VECTORS / case["file"]
                wanted = case.get("client", case.get("ok"))
                if wanted:
                    config = mcomp.Config.load(path)
                    found = {"grid": config.grid, "segment_size": str(config.segment_size), "nodes": config.nodes,
                             "addresses": [one._asdict() for one in config.addresses], "max_message": str(config.max_message)}
                    for key in {"snapshot_addresses", "second_addresses", "second_snapshot_addresses"} & set(wanted):
                        found[key] = [one and one._asdict() for one in getattr(config, key)]
                    self.assertEqual(found, {key: wanted[key] for key in found})
                    self.assertEqual([[str(one or "") for one in node] for node in config.added_nodes], wanted.get("added_nodes", []))
                    self.assertEqual(config.ca, str(path.resolve().parent / wanted["ca"]) if "ca" in wanted else None)
                else:
                    with self.assertRaises(mcomp.ConfigError) as caught:
                        mcomp.Config.load(path)
                    self.assertEqual(caught.exception.line, case["error"]["line"])
                    for word in [*case["error"]["contains"], "mcomp config check"]:
                        self.assertIn(word.lower(), str(caught.exception).lower())

    def test_without_a_file(self):
        """The error names all places that were looked at."""
        if os.path.exists("/etc/mcomp/mcomp.cfg"):
            self.skipTest("there is an /etc/mcomp/mcomp.cfg")
        here = os.getcwd()
        self.addCleanup(os.chdir, here)
        os.chdir(self.enterContext(tempfile.TemporaryDirectory()))
        with mock.patch.dict(os.environ, {"MCOMP_CONFIG": ""}):
            self.assertRaisesRegex(FileNotFoundError, r"\$MCOMP_CONFIG.* \./mcomp\.cfg and /etc/mcomp/mcomp\.cfg", mcomp.Config.load)


class Snapshots(unittest.TestCase):
    def check_ranges(self, snapshot, case):
        for one in case.get("ranges", []) + case.get("sound", []):
            self.assertEqual(snapshot.read(int(one["address"]), int(one["length"])), stock.hex_bytes(one["hex"]))
        for one in case.get("out_of_range", []):
            self.assertRaises(mcomp.OutOfRange, snapshot.read, int(one["address"]), int(one["length"]))
        for one in case.get("lost", []):
            self.assertRaises(mcomp.DataLoss, snapshot.read, int(one["address"]), int(one["length"]))

    def test_snapshots(self):
        for case in cases("snapshot.json"):
            with self.subTest(case["name"]):
                path = VECTORS / case["file"]
                if "header" in case:
                    with mcomp.Snapshot(path) as snapshot:
                        self.assertEqual(vars(snapshot.header), {**dict.fromkeys(vars(snapshot.header), 0), "written_by": "", **numbers(case["header"])})
                        self.assertEqual(snapshot.chunks, case["chunks"])
                        self.check_ranges(snapshot, case)
                        snapshot.verify()
                    continue
                with self.assertRaises(mcomp.DataLoss) as caught:
                    with mcomp.Snapshot(path) as snapshot:
                        self.check_ranges(snapshot, case)
                        snapshot.verify()
                self.assertEqual(caught.exception.part, case["damage"])


# ---- calls to scripted nodes ----

def arguments(call):
    """Of a method of both interfaces that does the call."""
    op = call["op"]
    if op == "status":
        return [call["node"]]
    reads = [(int(one["address"]), int(one["length"])) for one in call.get("reads", [])]
    writes = [(int(one["address"]), stock.hex_bytes(one["data"])) for one in call.get("writes", [])]
    if op == "multi":
        return [reads, writes]
    more = {"read": ["length"], "fetch_add": ["delta"], "compare_and_swap": ["expected", "desired"]}
    return [int(call["address"]), *(int(call[name]) for name in more.get(op, [])), *([stock.hex_bytes(call["data"])] if op == "write" else [])]


def transaction(grid, call):
    """With the items of the call."""
    made = grid.transaction()
    for one in call.get("compares", []):
        made.compare(int(one["address"]), stock.hex_bytes(one["expected"]))
    for one in call.get("reads", []):
        made.read(int(one["address"]), int(one["length"]))
    for one in call.get("writes", []):
        made.write(int(one["address"]), stock.hex_bytes(one["data"]))
    for one in call.get("adds", []):
        made.add(int(one["address"]), int(one["delta"]))
    return made


def plain(value):
    """With all bytes written out."""
    if isinstance(value, dict):
        return {key: plain(one) for key, one in value.items()}
    if isinstance(value, list):
        return [plain(one) for one in value]
    return stock.hex_bytes(value).hex() if isinstance(value, str) and set("*+") & set(value) else value


class Judge:
    """Compares what comes of a call with its outcome."""

    def __init__(self, test, call):
        self.test, self.call, self.wanted = test, call, call["outcome"]

    def value(self, found):
        """It was done."""
        self.test.assertIn("ok", self.wanted, f"{self.call} gave {found}")
        wanted, op = plain(self.wanted["ok"]), self.call["op"]
        if op == "status":
            found, wanted = dataclasses.asdict(found), numbers(wanted)
            self.test.assertEqual({**found, **wanted}, found)
            return
        shown = {"read": lambda: {"data": found.hex()}, "write": dict, "fetch_add": lambda: {"before": str(found)},
                 "compare_and_swap": lambda: {"swapped": found.swapped, "found": str(found.found)}, "multi": lambda: {"data": [one.hex() for one in found]},
                 "transact": lambda: {"committed": True, "reads": [one.hex() for one in found.reads], "adds": list(map(str, found.adds))}}[op]()
        self.test.assertEqual(shown, wanted)

    def error(self, error):
        """It was not, or nobody knows."""
        if isinstance(error, mcomp.CompareFailed):
            failed = [{"index": one.compare, **({"found": one.found.hex()} if one.found is not None else {})} for one in error.mismatches]
            self.test.assertEqual({"committed": False, "failed": failed}, self.wanted.get("ok"))
            return
        self.test.assertIn("error", self.wanted, f"{self.call} raised {error!r}")
        names = self.wanted["error"]
        with timing() if "timeout_ms" in self.call and error.status.name in playing.TIMEOUT_STATUSES else contextlib.nullcontext():
            self.test.assertIn(error.status.name, [names] if isinstance(names, str) else names, error)
            if "outcome" in self.wanted:
                self.test.assertEqual(bool(error.unknown), self.wanted["outcome"] == "unknown", (error, error.spans))
        for word in self.wanted.get("contains", []):
            self.test.assertIn(word.lower(), str(error).lower())


class Exchanges(unittest.TestCase):
    nodes = None  # that speak TLS

    @classmethod
    def setUpClass(cls):
        cls.messages = stock.load()[0]

    def play(self, case, client, factor):
        """Once, with time-outs that are so many times as long."""
        play = playing.Play(case, self.messages, secured=self.nodes)
        problems = []
        with tempfile.TemporaryDirectory(prefix="mcomp-python-") as folder:
            path = player.write_config(folder, case, play.listen(), self.nodes and self.nodes.ca)
            try:
                client(case, path, factor)
            except Late as late:
                problems.append(str(late))
            except AssertionError as error:  # the scripted nodes end all calls after a problem, which is then the cause
                raise AssertionError("; ".join([*play.problems, str(error)])) from error
            finally:
                play.calls_are_made()
                problems += play.wait()
        if "timeouts" in case.get("needs", ()) and play.is_unfinished():
            raise Late(problems)
        self.assertEqual(problems, [])

    def play_all(self, client, have, change=lambda case: case):
        """Side by side, since they wait most of the time."""
        def play(case):
            try:
                return repeat_if_stalled(f"{self.id()} {case['name']}", playing.stall_margin(case), lambda scale: self.play(case, client, scale))
            except AssertionError as error:
                return f"{case['name']}: {error}"
        chosen = [case for case in map(change, cases("exchanges.json") + cases("transactions.json")) if case and set(case.get("needs", [])) <= have]
        self.assertTrue(chosen)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            self.assertEqual(list(filter(None, pool.map(play, chosen))), [])

    @staticmethod
    def options(call, factor):
        """Keywords of the call."""
        return {"timeout": call["timeout_ms"] / 1000 * factor if "timeout_ms" in call else PATIENCE_S}

    def blocking(self, case, path, factor):
        """Make the calls."""
        with mcomp.Grid(path, max_sessions=1, connect_timeout=PATIENCE_S, retry_writes="retry_writes" in case.get("needs", ())) as grid:
            for call in case["calls"]:
                judge = Judge(self, call)
                try:
                    if call["op"] == "transact":
                        judge.value(transaction(grid, call).commit(attempts=call.get("attempts", 0), **self.options(call, factor)))
                    else:
                        judge.value(getattr(grid, call["op"])(*arguments(call), **self.options(call, factor)))
                except mcomp.Error as error:
                    judge.error(error)

    def test_blocking(self):
        self.play_all(self.blocking, PLAIN)

    def test_blocking_on_warm_connections(self):
        """The same behind a read on each connection: then the client takes the short way."""
        def warm(case):
            case, size = json.loads(json.dumps(case)), int(case["grid"]["segment_size"])
            for node, connections in case["script"].items():
                if not connections or connections[0][0] != {"hello": "ok"}:
                    return None
                read = {"address": str(int(node) * size), "length": "1"}
                received = {key: value for key, value in read.items() if value != "0"}
                connections[0][1:1] = [{"receive": {"read": received}}, {"send": {"status": "STATUS_OK", "read": {"data": "/w=="}}}]
                case["calls"].insert(0, {"op": "read", **read, "outcome": {"ok": {"data": "ff"}}})
            return case
        self.play_all(self.blocking, PLAIN, warm)

    def test_blocking_on_warm_sessions(self):
        """The same behind a transaction on the only node."""
        def warm(case):
            script = json.dumps(case["script"])
            if script.count("openSession") != 2 or len(case["script"]) != 1:  # a request and its answer
                return None
            case["script"] = json.loads(script.replace('"sequence": "1"', '"sequence": "2"'))
            (node, connections), = case["script"].items()
            serve = next(step["serve"] for step in connections[0] if "serve" in step)
            session = serve[0]["send"]["openSession"]
            name = {"session": session["session"], "lane": "$warm", "generation": session["generation"], "sequence": "1"}
            where = {"address": str(int(node) * int(case["grid"]["segment_size"]) + 9), "length": "1"}
            serve.insert(1, {"receive": {"execute": {"id": name, "items": {"reads": [where]}}},
                             "send": {"status": "STATUS_OK", "transaction": {"outcome": "OUTCOME_COMMITTED", "answer": "/w=="}}})
            case["calls"].insert(0, {"op": "transact", "compares": [], "reads": [where], "writes": [], "adds": [],
                                     "outcome": {"ok": {"committed": True, "reads": ["ff"], "adds": []}}})
            return case
        self.play_all(self.blocking, PLAIN, lambda case: warm(json.loads(json.dumps(case))))

    def test_asyncio(self):
        async def make(grid, call, factor):
            judge = Judge(self, call)
            try:
                if call["op"] == "transact":
                    judge.value(await transaction(grid, call).commit(attempts=call.get("attempts", 0), **self.options(call, factor)))
                else:
                    judge.value(await getattr(grid, call["op"])(*arguments(call), **self.options(call, factor)))
            except mcomp.Error as error:
                judge.error(error)

        async def make_all(case, path, factor):
            async with mcomp.aio.Grid(path, connect_timeout=PATIENCE_S, retry_writes="retry_writes" in case.get("needs", ())) as grid:
                for call in case["calls"]:
                    await asyncio.gather(*(make(grid, one, factor) for one in call.get("together", [call])))
        self.play_all(lambda *given: asyncio.run(make_all(*given)), PLAIN | {"pipelining"})


if __name__ == "__main__":
    unittest.main()
