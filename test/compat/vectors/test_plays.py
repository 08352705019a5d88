#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""libmcomp makes the calls of exchanges.json and transactions.json, and reads the ranges of split.json; the player plays the nodes.

$MCOMP_PLAYS: a word that the names of the cases to be played have."""
import base64
import contextlib
import functools
import json
import os
import pathlib
import subprocess
import tempfile
import unittest

import player
import playing
import stock
from lib import case
from lib.certificates import Authority
from lib.grid import Grid, program
from lib.stalls import Late, repeat_if_stalled, timing
from lib.waiting import PATIENCE_S
from securing import Nodes

HERE = pathlib.Path(__file__).resolve().parent
HAVE = {"adds_once", "retry_reads", "retry_busy", "reports_broken", "keeps_connection", "multi", "status", "multi_splits", "pipelining", "timeouts",
        "transactions", "takes_farewell"}
PLAYS = ("exchanges.json", "transactions.json")
MAX_MESSAGE = 1 << 26  # what a configuration without more can have
COMMITTED, COMPARE_FAILED = 1, 2  # enum mcomp_txn_outcome
MCOMP, _ = stock.load()


def data_word(text):
    return stock.hex_bytes(text).hex() or "-"


def words(call, scale):
    """The call as a line for the program."""
    timeout = call["timeout_ms"] * scale if "timeout_ms" in call else PATIENCE_S * 1000
    out = [call["op"], timeout]
    if call["op"] == "transact":
        out.append(call.get("attempts", 0))
    if call["op"] in ("multi", "transact"):
        for row in call.get("compares", ()):
            out += ["c", row["address"], data_word(row["expected"])]
        for row in call.get("reads", ()):
            out += ["r", row["address"], row["length"]]
        for row in call.get("writes", ()):
            out += ["w", row["address"], data_word(row["data"])]
        for row in call.get("adds", ()):
            out += ["a", row["address"], row["delta"]]
    else:
        out += [data_word(call[key]) if key == "data" else call[key]
                for key in ("address", "node", "length", "data", "delta", "expected", "desired") if key in call]
    return " ".join(map(str, out)) + "\n"


def result(call, told):
    """What the program told, in the form of `ok`."""
    op = call["op"]
    if op == "status":
        return {key: told["node"].get(key) for key in call["outcome"]["ok"]}
    if op == "transact":
        if told["outcome"] == COMMITTED:
            return {"committed": True, "reads": told["reads"], "adds": told["adds"]}
        return {"committed": False, "failed": [{"index": index, **({"found": one["found"]} if one["found"] else {})}
                                               for index, one in enumerate(told["compares"]) if one["differed"]]}
    return {"read": lambda: {"data": told["reads"][0]}, "write": dict, "fetch_add": lambda: {"before": told["value"]}, "multi": lambda: {"data": told["reads"]},
            "compare_and_swap": lambda: {"swapped": told["value"] == call["expected"], "found": told["value"]}}[op]()


def plain(value):
    """`ok` with its bytes written out."""
    if isinstance(value, dict):
        return {key: plain(one) for key, one in value.items()}
    if isinstance(value, list):
        return [plain(one) for one in value]
    return stock.hex_bytes(value).hex() if isinstance(value, str) and set("*+") & set(value) else value


def play_of_split(one):
    """A read of the range: each node expects its pieces, in any order."""
    pieces, script = one.get("pieces", []), {}
    data = bytes(number * 7 % 251 for number in range(int(one["length"]))) if pieces else b""
    for node in {piece["node"] for piece in pieces}:
        mine = [piece for piece in pieces if piece["node"] == node]
        names = [piece["offset"] for piece in mine]
        steps = [{"hello": "ok"}, {"receive_all": [{"read": {"address": piece["address"], "length": piece["length"]}} for piece in mine], "as": names}]
        for piece in mine:
            part = data[int(piece["offset"]):int(piece["offset"]) + int(piece["length"])]
            steps.append({"send": {"status": "STATUS_OK", "read": {"data": base64.b64encode(part).decode()}}, "to": piece["offset"]})
        script[str(node)] = [steps]
    outcome = {"error": one["error"], "outcome": "not_done"} if "error" in one else {"ok": {"data": data.hex()}}
    max_message = min(int(one["max_message"]), int(one["segment_size"]), MAX_MESSAGE)
    grid = {"name": "vectors", "segment_size": one["segment_size"], "nodes": one["nodes"], "max_message": str(max_message)}
    return {"name": one["name"], "grid": grid, "calls": [{"op": "read", "address": one["address"], "length": one["length"], "outcome": outcome}],
            "script": script}


class Calls(unittest.TestCase):
    """Makes calls with the program, and compares."""
    maxDiff = 4000

    def check(self, call, told):
        outcome = call["outcome"]
        if "ok" in outcome:
            self.assertTrue(told["status"] == "OK" or told.get("outcome") == COMPARE_FAILED, told)
            self.assertEqual(result(call, told), plain(outcome["ok"]))
            return
        wanted = outcome["error"] if isinstance(outcome["error"], list) else [outcome["error"]]
        self.assertIn(told["status"], wanted, told)
        if "outcome" in outcome:
            self.assertEqual("unknown" if told["unknown"] else "not_done", outcome["outcome"], told)
        for word in outcome.get("contains", ()):
            self.assertIn(word.lower(), told["text"].lower())

    def make_calls(self, client, calls, scale=1, problems=()):
        for call in calls:
            together = call.get("together", [call])
            client.stdin.write("".join(words(one, scale) for one in together) + "\n")
            client.stdin.flush()
            for one in together:
                line = client.stdout.readline()
                self.assertTrue(line, problems or "the program ended")
                told = json.loads(line)
                with timing() if "timeout_ms" in one and told["status"] in playing.TIMEOUT_STATUSES else contextlib.nullcontext():
                    self.check(one, told)


class RealGrid(Calls):
    def test_plays_that_hold_there_too(self):
        with Grid(nodes=3, segment_size="65536") as grid, \
                subprocess.Popen([program("calls"), grid.config], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
            for file in PLAYS:
                for one in json.loads((HERE / file).read_text())["cases"]:
                    if "memory" in one:
                        with self.subTest(one["name"]):
                            self.make_calls(client, [{"op": "write", **row, "outcome": {"ok": {}}} for row in one["memory"]] + one["calls"])


class Plays(Calls):
    have = HAVE
    nodes = None  # that speak TLS
    environment = {}  # of the client

    def play(self, one, scale):
        clients, timeouts = [], []
        play = playing.Play(one, MCOMP, lambda: [client.kill() for client in clients], secured=self.nodes)
        with tempfile.TemporaryDirectory(prefix="mcomp-plays-") as folder:
            config = player.write_config(folder, one, play.listen(), self.nodes and self.nodes.ca)
            with subprocess.Popen([program("calls"), config], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                                  env={**os.environ, **self.environment}) as client:
                clients.append(client)
                try:
                    self.make_calls(client, one["calls"], scale, play.problems)
                except Late as late:
                    timeouts.append(str(late))
                finally:
                    client.stdin.close()
                    client.wait(PATIENCE_S)
                    play.calls_are_made()
            problems = timeouts + play.wait()
            if "timeouts" in one.get("needs", ()) and play.is_unfinished():
                raise Late(problems)
            self.assertEqual(problems, [])
            self.assertEqual(client.returncode, 0)

    def test_splits(self):
        for one in json.loads((HERE / "split.json").read_text())["cases"]:
            with self.subTest(one["name"]):
                self.play(play_of_split(one), 1)

    def test_plays(self):
        wanted = os.environ.get("MCOMP_PLAYS", "")
        for file in PLAYS:
            for one in json.loads((HERE / file).read_text())["cases"]:
                needs = set(one.get("needs", ()))
                if wanted not in one["name"] or not needs <= self.have:
                    continue
                with self.subTest(one["name"]):
                    repeat_if_stalled(f"libmcomp {one['name']}", playing.stall_margin(one), functools.partial(self.play, one))


class LostPlays(Calls):
    """The client does something else than the script says, or nothing: its calls end, and say why."""
    READ = {"op": "read", "address": "0", "length": "1"}
    TRANSACT = {"op": "transact", "writes": [{"address": "0", "data": "61"}, {"address": "65536", "data": "62"}]}
    GRID = {"name": "vectors", "segment_size": "65536", "nodes": 2, "max_message": "65536"}

    def lose(self, call, steps, outcome, silence=playing.SILENCE_S):
        play = playing.Play({"grid": self.GRID, "script": {"0": [steps], "1": [[{"hello": "ok"}]]}}, MCOMP, silence=silence)
        with tempfile.TemporaryDirectory(prefix="mcomp-plays-") as folder:
            config = player.write_config(folder, {"grid": self.GRID}, play.listen())
            with subprocess.Popen([program("calls"), config], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
                self.make_calls(client, [{**call, "outcome": outcome}])
                client.stdin.close()
        play.calls_are_made()
        return play.wait()[0]

    def test_another_request(self):
        expected = {"receive": {"read": {"address": "8", "length": "1"}}}
        outcome = {"error": "FAILED_PRECONDITION", "contains": ["the play has failed: node 0, connection 0: step 1: expected"]}
        self.assertIn('"read": {"length": "1"}}\n', self.lose(self.READ, [{"hello": "ok"}, expected], outcome))
        outcome["contains"] = ["the play has failed: node "]  # either one gets a request that its script does not have
        self.lose(self.TRANSACT, [{"hello": "ok"}, expected], outcome)

    def test_silence(self):
        outcome = {"error": "FAILED_PRECONDITION", "contains": ["the play has failed: nothing was said for 0.5 s"]}
        self.lose(self.READ, [{"hello": "ok"}, {"receive": {"read": {"length": "1"}}}, {"receive": {}}], outcome, silence=0.5)


class SecurePlays(Plays):
    """Those that need no waiting, over TLS."""

    have = HAVE - {"timeouts"}
    test_splits = None

    @classmethod
    def setUpClass(cls):
        authority = Authority(os.path.join(cls.enterClassContext(tempfile.TemporaryDirectory()), "tls"), "vectors")
        cls.nodes, cls.environment = Nodes(authority), authority.admin("calls").environment()


if __name__ == "__main__":
    case.main()
