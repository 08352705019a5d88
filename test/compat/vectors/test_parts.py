#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The parts of mcomp read the frames, configuration files, snapshot files and directories of regions of the vectors."""
import json
import pathlib
import subprocess
import unittest

import stock
from google.protobuf import json_format
from lib import case
from lib.grid import program
from lib.waiting import PATIENCE_S

HERE = pathlib.Path(__file__).resolve().parent
MCOMP, SNAPSHOT = stock.load()
NODE_KEYS = ("address", "snapshot_address", "second_address", "second_snapshot_address")
# Words by which our errors name the part of a snapshot file that is damaged.
DAMAGE = {"magic": ("not a snapshot",), "trailer": ("trailer", "no snapshot is shorter", "a header alone has"), "version": ("has format 2",),
          "header": ("header",), "index": ("the index is",), "block": ("index block at",), "chunk": ("chunk at",)}


def vectors(file):
    return json.loads((HERE / file).read_text())["cases"]


class Parts(unittest.TestCase):
    maxDiff = 4000

    def setUp(self):
        self.parts = self.enterContext(subprocess.Popen([program("parts")], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        self.addCleanup(self.end)

    def end(self):
        self.parts.stdin.close()
        self.assertEqual(self.parts.wait(PATIENCE_S), 0)

    def ask(self, *words):
        """First word of the answer, and the rest."""
        self.parts.stdin.write(" ".join(map(str, words)) + "\n")
        self.parts.stdin.flush()
        first, _, rest = self.parts.stdout.readline().rstrip("\n").partition(" ")
        self.assertTrue(first, f"the program ended with {self.parts.poll()}")
        return first, rest

    # ---- frames ----

    def test_frames(self):
        for one in vectors("frames.json"):
            with self.subTest(one["name"]):
                frame = stock.hex_bytes(one["hex"])
                answer, rest = self.ask(one["direction"], one.get("limit", 2**63), frame.hex())
                self.assertEqual(answer, one.get("error", "ok"))
                if answer == "ok" and not one.get("exotic"):
                    self.check_again(one, frame, *rest.split(" "))

    def check_again(self, one, frame, generated, own):
        """Encoded anew it is the same frame, or at least one of the same meaning."""
        message = MCOMP.Request if one["direction"] == "request" else MCOMP.Response
        if one["message"].get("execute") == {}:
            own = "-"  # our encoder always writes items, if only empty ones
        for again in {generated, own} - {"-"}:
            if one.get("canonical"):
                self.assertEqual(again, frame.hex())
            _, start = stock.take_varint(bytes.fromhex(again))
            self.assertEqual(json_format.MessageToDict(message.FromString(bytes.fromhex(again)[start:])), one["message"])

    # ---- mcomp.cfg ----

    def test_config(self):
        for one in vectors("config.json"):
            with self.subTest(one["name"]):
                done = subprocess.run([program("mcomp"), "config", "check", HERE / one["file"], "--json", "--listen=127.0.0.1:1"],
                                      stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                      text=True, timeout=PATIENCE_S, check=False)
                if "ok" in one:
                    self.assertEqual(done.returncode, 0, done.stderr)
                    told = json.loads(done.stdout)
                    self.check_config(one["ok"], {**told, "nodes": told["nodes"] + told.get("added_nodes", [])})
                else:
                    self.assertEqual(done.returncode, 1)
                    self.check_problems(one["error"], (done.stdout + done.stderr).lower())
                self.check_client(one)

    def check_client(self, one):
        """What libmcomp and the commands read."""
        answer, rest = self.ask("config", HERE / one["file"])
        wanted = one.get("client", one.get("ok"))
        if not wanted:
            self.assertEqual(answer, "INVALID_ARGUMENT")
            return self.check_problems(one["error"], rest.lower())
        self.assertEqual(answer, "ok", rest)
        grid, segment_size, max_message, ca, *addresses = rest.split(" ")
        nodes = [{key: address.strip("-") for key, address in zip(NODE_KEYS, addresses[i:i + 4])} for i in range(0, len(addresses), 4)]
        self.check_config(wanted, {"grid": grid, "segment_size": segment_size, "nodes": nodes, "server": {"max_message": max_message},
                                   "security": {"ca": bytes.fromhex(ca).decode()} if ca != "-" else None})

    def check_config(self, wanted, told):
        def endpoint(text):
            host, _, port = text.rpartition(":")
            return {"host": host.strip("[]"), "port": int(port)} if text else None

        added = [[node.get(key) or "" for key in NODE_KEYS] for node in told["nodes"][wanted["nodes"]:]]
        self.assertEqual(added, wanted.get("added_nodes", []))
        told = {**told, "nodes": told["nodes"][:wanted["nodes"]]}
        self.assertEqual([told["grid"], str(told["segment_size"]), len(told["nodes"])], [wanted["grid"], wanted["segment_size"], wanted["nodes"]])
        self.assertEqual([endpoint(node["address"]) for node in told["nodes"]], wanted["addresses"])
        for key in ("snapshot_address", "second_address", "second_snapshot_address"):
            if f"{key}es" in wanted:
                self.assertEqual([endpoint(node.get(key) or "") for node in told["nodes"]], wanted[f"{key}es"])
        self.assertEqual(told["security"] and told["security"]["ca"], str(HERE / "config" / wanted["ca"]) if "ca" in wanted else None)
        self.assertEqual(str(told["server"]["max_message"]), wanted.get("max_message", str(told["server"]["max_message"])))

    def check_problems(self, wanted, text):
        for word in wanted["contains"] + wanted.get("details", []):
            self.assertIn(word.lower(), text)
        if "line" in wanted:
            self.assertIn(f".cfg:{wanted['line']}:", text)

    # ---- connection strings ----

    def test_url(self):
        for one in vectors("url.json"):
            with self.subTest(one["name"]):
                answer, rest = self.ask("url", one["url"].encode().hex())
                if "error" in one:
                    self.assertEqual((answer, rest), ("INVALID_ARGUMENT", f"url: {one['error']}"))
                    continue
                self.assertEqual(answer, "ok", rest)
                timeout, connect_timeout, *words = rest.split(" ")
                told = {"timeout_ms": int(timeout), "connect_timeout_ms": int(connect_timeout), "addresses": words[5:]}
                told.update({name: bytes.fromhex(word.strip("-")).decode() for name, word in zip(("grid", "client_name", "ca", "cert", "key"), words)})
                self.assertEqual({name: value for name, value in told.items() if value}, one["ok"])

    # ---- snapshot files ----

    def test_snapshot(self):
        for one in vectors("snapshot.json"):
            with self.subTest(one["name"]):
                opened, rest = self.ask("open", HERE / one["file"])
                verified, chunks = self.ask("verify", HERE / one["file"])
                if "damage" in one:
                    self.check_damage(one, opened, rest, verified)
                    continue
                self.assertEqual((opened, verified, int(chunks)), ("ok", "ok", one["chunks"]))
                count, header = rest.split(" ")
                told = json_format.MessageToDict(SNAPSHOT.Header.FromString(bytes.fromhex(header)))
                told.pop("padding", None)
                self.assertEqual((int(count), told), (one["chunks"], one["header"]))
                self.check_ranges(one["ranges"])
                for row in one.get("out_of_range", ()):
                    self.assertEqual(self.ask("read", row["address"], row["length"])[0], "OUT_OF_RANGE")

    def check_ranges(self, ranges):
        for row in ranges:
            self.assertEqual(self.ask("read", row["address"], row["length"]), ("ok", stock.hex_bytes(row["hex"]).hex() or "-"), row["address"])

    def check_damage(self, one, opened, text, verified):
        status = "UNIMPLEMENTED" if one["damage"] == "version" else "DATA_LOSS"
        self.assertEqual(verified, status)
        if opened == "ok":
            self.check_ranges(one["sound"])
            for row in one["lost"]:
                opened, text = self.ask("read", row["address"], row["length"])
                self.assertEqual(opened, status)
        self.assertEqual(opened, status)
        self.assertTrue(any(word in text for word in DAMAGE[one["damage"]]), text)

    # ---- regions ----

    def test_regions(self):
        for one in vectors("regions.json"):
            with self.subTest(one["name"]):
                if "tail" in one:
                    self.check_directory(one)
                elif "taken" in one:
                    taken = ",".join(f"{span['address']}:{span['length']}" for span in one["taken"]) or "-"
                    node = "-" if one["node"] is None else one["node"]
                    answer = self.ask("place", one["segment_size"], one["nodes"], one["places"], one["length"], one["alignment"],
                                      one.get("added_nodes", 0), node, taken)
                    self.assertEqual(answer, ("ok", one["address"] or "none"))
        for row in next(one for one in vectors("regions.json") if one["name"] == "names")["names"]:
            self.assertEqual(self.ask("name", row["name"])[0], "ok" if row["valid"] else "INVALID_ARGUMENT", row)
        for row in next(one for one in vectors("regions.json") if one["name"] == "names")["spellings"]:
            self.assertEqual(self.ask("name", row["given"]), ("ok", f"{row['shown']} {row['stored']}"))
        for row in next(one for one in vectors("regions.json") if one["name"] == "types")["types"]:
            self.assertEqual(self.ask("type", row["type"]), ("ok", row["bytes"]))
        for row in next(one for one in vectors("regions.json") if one["name"] == "type_names")["type_names"]:
            self.assertEqual(self.ask("typename", row["name"]), ("ok", row["type"]), row)

    def check_directory(self, one):
        tail = stock.hex_bytes(one["tail"]).hex()
        answer, rest = self.ask("regions", one["segment_size"], one["nodes"], tail)
        self.assertEqual(answer, one.get("error", "ok"), rest)
        if answer != "ok":
            return
        again, *regions = rest.split(" ")
        self.assertEqual(again, tail)
        keys = ("address", "length", "id", "alignment", "created_ns")
        wanted = [":".join([region["name"], region["type"], str(int(region["in_place"])), str(int(region["one_node"])), *[region[key] for key in keys],
                            ",".join(region["shape"])]) for region in one["regions"]]
        self.assertEqual(regions, wanted)


if __name__ == "__main__":
    case.main()
