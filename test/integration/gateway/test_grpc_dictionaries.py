#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The gRPC methods on dictionaries and rate limiters."""

import base64
import collections
import json
import os
import random
import signal
import zlib

from lib import case
from lib.gateway import Client, GatewayCase, Status, api, is_not_applied
from lib.grid import Grid
from lib.python_client import mcomp
from lib.splitting import MIB, SplittingGrid, parts_of
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED") or 1)
HOUR_MS = 3600_000
LONG_TTL_MS = 1000 * HOUR_MS
ONE = api.Value(integer=1)


def key_of(entry):
    return entry.key.encode() or entry.binary_key


def scan_pages(clients, dictionary, **fields):
    """Yields the pages of a scan, asking the clients in turn."""
    token, number = "", 0
    while True:
        page = clients[number % len(clients)].Scan(dictionary=dictionary, page_token=token, **fields)
        yield page
        token, number = page.next_page_token, number + 1
        if not token:
            return


def scan(clients, dictionary, **fields):
    return [entry for page in scan_pages(clients, dictionary, **fields) for entry in page.entries]


def put_all(client, dictionary, keys, value):
    keys = list(keys)
    for start in range(0, len(keys), 50):
        for call in [
            client.start("Put", dictionary=dictionary, key=key, value=value) for key in keys[start : start + 50]
        ]:
            assert call.result().stored


def region_names(grid):
    return {region["name"] for region in json.loads(grid.mcomp("region", "list", "--json").stdout)["regions"]}


class SharedGridCase(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(SplittingGrid(nodes=2, segment_size=64 * MIB))
        cls.clients = [cls.enterClassContext(Client(cls.grid, node)) for node in range(2)]
        cls.client = cls.clients[0]


Stored = collections.namedtuple("Stored", "value version expires")


class Model(SharedGridCase):
    """Makes random calls through both gateways, and compares each response with what a Python dict predicts."""

    KEYS = (b"a", b"a\0", b"a\0b", b"\xff\xfe", "\u00e4".encode(), b"k" * 1024)

    def choose_value(self):
        data = self.random.randbytes(self.random.choice((0, 10, 10, 5000, 70000)))
        return self.random.choice(
            (
                api.Value(data=data),
                api.Value(text=data.hex()),
                api.Value(json='{"a": [1]}'),
                api.Value(real=self.random.random()),
                api.Value(integer=self.random.choice((0, -5, 2**63 - 1, -(2**63)))),
                ONE,
            )
        )

    def choose_version(self, old):
        return self.random.choice((0, 1, old.version if old else 0, old.version if old else 2))

    def choose_ttl(self):
        return self.random.choice((0, LONG_TTL_MS))

    def flip(self):
        return self.random.random() < 0.5

    def assert_entry(self, entry, key, omit_value=False):
        stored = self.model[key]
        self.assertEqual((key_of(entry), bool(entry.binary_key)), (key, key == b"\xff\xfe"))
        self.assertEqual(entry.value if entry.HasField("value") else None, None if omit_value else stored.value)
        self.assertEqual(
            (entry.ttl_ms > LONG_TTL_MS - HOUR_MS, entry.ttl_ms == 0), (stored.expires, not stored.expires)
        )
        self.assertEqual(entry.version, stored.version)

    def assert_response_entry(self, response, key, omit_value):
        self.assertEqual(response.HasField("entry"), key in self.model)
        if key in self.model:
            self.assert_entry(response.entry, key, omit_value)

    def store(self, key, value, version, expires):
        self.assertGreater(version, self.last_versions[key])
        self.model[key], self.last_versions[key] = Stored(value, version, expires), version

    def do_get(self, client, key, old, names):
        omit_value = self.flip()
        self.assert_response_entry(client.Get(omit_value=omit_value, **names), key, omit_value)

    def do_put(self, client, key, old, names):
        version, value, ttl_ms, keep_ttl, return_previous = (
            self.choose_version(old),
            self.choose_value(),
            self.choose_ttl(),
            self.flip(),
            self.flip(),
        )
        condition, holds = self.random.choice(
            (
                ({}, True),
                ({"if_absent": True}, not old),
                ({"if_present": True}, bool(old)),
                ({"if_version": version}, version == (old.version if old else 0)),
            )
        )
        response = client.Put(
            value=value, ttl_ms=ttl_ms, keep_ttl=keep_ttl, return_previous=return_previous, **condition, **names
        )
        previous = old.value if old and holds and return_previous else None
        self.assertEqual(response, api.PutResponse(stored=holds, version=response.version * holds, previous=previous))
        if holds:
            self.store(key, value, response.version, old.expires if old and keep_ttl else ttl_ms > 0)

    def do_delete(self, client, key, old, names):
        condition, return_previous = self.random.choice(({}, {"if_version": self.choose_version(old)})), self.flip()
        deleted = bool(old) and condition.get("if_version", old.version) == old.version
        response = client.Delete(return_previous=return_previous, **condition, **names)
        self.assertEqual(
            response, api.DeleteResponse(deleted=deleted, previous=old.value if deleted and return_previous else None)
        )
        if deleted:
            del self.model[key]

    def do_increment(self, client, key, old, names):
        kind, delta = self.random.choice((("integer", 3), ("integer", -2), ("integer", 0), ("real", 0.25)))
        fields = {kind: delta, "initial_ttl_ms": self.choose_ttl(), "if_present": self.flip(), **names}
        old_kind = old.value.WhichOneof("kind") if old else kind
        before = getattr(old.value, old_kind) if old else 0
        can_add = old_kind in (kind, "real") or (old_kind == "integer" and abs(before) <= 2**53)
        total = before + delta if can_add else None
        if not can_add:
            self.assert_refused(Status.FAILED_PRECONDITION, f"not an? {kind}", client.Increment, **fields)
        elif not -(2**63) <= total < 2**63:
            self.assert_refused(Status.OUT_OF_RANGE, "64 bits", client.Increment, **fields)
        elif not old and fields["if_present"]:
            self.assertFalse(client.Increment(**fields).HasField("value"))
        else:
            value = api.Value(real=total) if isinstance(total, float) else api.Value(integer=total)
            self.assertEqual(client.Increment(**fields).value, value)
            self.store(
                key, value, client.Get(**names).entry.version, old.expires if old else fields["initial_ttl_ms"] > 0
            )

    def do_set_ttl(self, client, key, old, names):
        ttl_ms, omit_value = self.choose_ttl(), self.flip()
        if old:
            self.model[key] = old._replace(expires=ttl_ms > 0)
        self.assert_response_entry(client.SetTtl(ttl_ms=ttl_ms, omit_value=omit_value, **names), key, omit_value)

    def do_scan(self, client, key, old, names):
        prefix, omit_value = key[: self.random.randrange(3)], self.flip()
        entries = scan(self.clients, "model", binary_prefix=prefix, omit_value=omit_value)
        self.assertCountEqual(map(key_of, entries), [key for key in self.model if key.startswith(prefix)])
        for entry in entries:
            self.assert_entry(entry, key_of(entry), omit_value)

    def do_clear(self, client, key, old, names):
        client.Clear(dictionary="model")
        self.model.clear()

    def do_drop(self, client, key, old, names):
        if "dict/model" in region_names(self.grid):
            self.grid.mcomp("region", "drop", "dict/model")
        if self.flip():
            self.grid.mcomp("dict", "create", "model", "--nodes", "all")
        self.model.clear()
        self.last_versions.clear()

    def test_random_calls(self):
        self.random, self.model, self.last_versions = random.Random(SEED), {}, collections.Counter()
        weights = {
            self.do_get: 30,
            self.do_put: 60,
            self.do_delete: 20,
            self.do_increment: 30,
            self.do_set_ttl: 15,
            self.do_scan: 6,
            self.do_clear: 2,
            self.do_drop: 1,
        }
        for number in range(case.scale(8000, 1500)):
            key, (action,) = self.random.choice(self.KEYS), self.random.choices(list(weights), list(weights.values()))
            names = {
                "dictionary": "model",
                **({"key": key.decode()} if key != b"\xff\xfe" and self.flip() else {"binary_key": key}),
            }
            try:
                action(self.random.choice(self.clients), key, self.model.get(key), names)
            except Exception as error:
                error.add_note(f"seed {SEED}, call {number}: {action.__name__} {key[:10]}")
                raise


class Dictionaries(SharedGridCase):
    def test_calls_that_cannot_store_a_key_create_nothing(self):
        client, names = self.client, {"dictionary": "missing", "key": "k"}
        self.assertEqual(client.Get(**names), api.GetResponse())
        self.assertEqual(client.SetTtl(ttl_ms=1, **names), api.SetTtlResponse())
        self.assertEqual(client.Scan(dictionary="missing"), api.ScanResponse())
        self.assertEqual(client.Clear(dictionary="missing"), api.ClearResponse())
        self.assertEqual(client.Delete(**names), api.DeleteResponse())
        self.assertEqual(client.Put(value=ONE, if_present=True, **names), api.PutResponse())
        self.assertEqual(client.Put(value=ONE, if_version=7, **names), api.PutResponse())
        self.assertEqual(client.Increment(integer=1, if_present=True, **names), api.IncrementResponse())
        self.assertEqual(
            client.RateLimit(limit=5, period_ms=1000, peek=True, **names),
            api.RateLimitResponse(allowed=True, remaining=5),
        )
        self.assertNotIn("dict/missing", region_names(self.grid))
        self.grid.mcomp("dict", "put", "missing", "k", "now")
        self.assertEqual(client.Get(**names).entry.value.text, "now")

    def test_reads_do_not_recreate_a_dropped_dictionary(self):
        names = {"dictionary": "dropped", "key": "k"}
        for read, empty in (
            (lambda: self.client.Get(**names), api.GetResponse()),
            (lambda: self.client.Scan(dictionary="dropped"), api.ScanResponse()),
            (lambda: self.client.Clear(dictionary="dropped"), api.ClearResponse()),
            (
                lambda: self.client.RateLimit(limit=2, period_ms=1, peek=True, **names),
                api.RateLimitResponse(allowed=True, remaining=2),
            ),
        ):
            self.assertTrue(self.client.Put(value=ONE, if_absent=True, **names).stored)
            self.grid.mcomp("region", "drop", "dict/dropped")
            self.assertEqual(read(), empty)
            self.assertNotIn("dict/dropped", region_names(self.grid))

    def test_invalid_requests_create_nothing(self):
        names, limiter = {"dictionary": "invalid", "key": "k"}, {"limit": 2, "period_ms": 1}
        for method, text, fields in (
            ("Get", "no key", {"key": ""}),
            ("Get", "1025 bytes", {"key": "k" * 1025}),
            ("Delete", "both set", {"binary_key": b"k"}),
            ("Put", "value is required", {}),
            ("Put", "value is required", {"value": api.Value()}),
            ("Put", "not valid JSON", {"value": api.Value(json="{")}),
            ("Put", "4190209 bytes", {"value": api.Value(data=bytes(4 * MIB - 4095))}),
            ("Put", "^ttl_ms", {"value": ONE, "ttl_ms": 2**62}),
            ("Put", "name", {"value": ONE, "dictionary": ""}),
            ("Put", "name", {"value": ONE, "dictionary": "invalid\0x"}),
            ("SetTtl", "^ttl_ms", {"ttl_ms": 2**62}),
            ("Increment", "no delta", {}),
            ("Increment", "^initial_ttl_ms", {"real": 1, "initial_ttl_ms": 2**62}),
            ("RateLimit", "^limit", {"period_ms": 1}),
            ("RateLimit", "^period_ms", {"limit": 1}),
            ("RateLimit", "^strict and token_bucket", {"strict": True, "token_bucket": True, **limiter}),
            ("RateLimit", "^permits", {"permits": 3, **limiter}),
            ("RateLimit", "^permits", {"permits": 3, "peek": True, **limiter}),
        ):
            with self.subTest(method=method, text=text):
                self.assert_refused(Status.INVALID_ARGUMENT, text, getattr(self.client, method), **{**names, **fields})
        self.assert_refused(
            Status.INVALID_ARGUMENT, "both set", self.client.Scan, dictionary="invalid", prefix="a", binary_prefix=b"a"
        )
        self.assertNotIn("dict/invalid", region_names(self.grid))

    def test_a_condition_that_is_false_is_none(self):
        for key in ("if_absent", "if_present"):
            self.assertEqual(api.PutRequest(**{key: False}).WhichOneof("condition"), key)
            for _ in range(2):
                self.assertTrue(self.client.Put(dictionary="unconditional", key=key, value=ONE, **{key: False}).stored)

    def test_an_overflow_is_out_of_range(self):
        self.client.Increment(dictionary="overflow", key="k", integer=2**63 - 1)
        self.assert_refused(
            Status.OUT_OF_RANGE, "64 bits", self.client.Increment, dictionary="overflow", key="k", integer=1
        )

    def test_values_of_one_mib(self):
        first, second = (api.Value(data=random.Random(seed).randbytes(MIB)) for seed in (1, 2))
        names = {"dictionary": "long", "key": "k" * 1024}
        version = self.client.Put(value=first, **names).version
        self.assertTrue(
            self.client.Put(value=second, if_version=version, return_previous=True, **names).previous == first
        )
        self.assertTrue(self.clients[1].Get(**names).entry.value == second)
        self.assertTrue(self.client.SetTtl(ttl_ms=HOUR_MS, **names).entry.value == second)
        put_all(self.client, "long", "abcd", second)
        self.assertEqual([entry.value == second for entry in scan(self.clients, "long")], [True] * 5)
        self.assertTrue(self.client.Delete(return_previous=True, **names).previous == second)

    def test_many_calls_may_return_values_at_once(self):
        """Each must reserve memory for a value of 1 MiB, and the gateway has memory for far fewer."""
        names = {"dictionary": "swap", "key": "k"}
        for client in self.clients:
            client.Put(value=api.Value(integer=0), **names)
        node = parts_of(self.grid, "swap")[0].address // self.grid.segment_size
        client = self.clients[1 - node]
        self.grid.servers[node].kill(signal.SIGSTOP)
        try:
            calls = [
                client.start("Put", value=api.Value(integer=number), return_previous=True, **names)
                for number in range(1, 151)
            ]
            # Now the gateway has started the earlier calls.
            self.assert_refused(Status.INVALID_ARGUMENT, "no key", client.Get)
        finally:
            self.grid.servers[node].kill(signal.SIGCONT)
        seen = [call.result().previous.integer for call in calls] + [client.Get(**names).entry.value.integer]
        self.assertEqual(sorted(seen), list(range(151)))

    def test_a_key_expires(self):
        self.client.Put(dictionary="expiry", key="k", value=ONE)
        self.client.SetTtl(dictionary="expiry", key="k", ttl_ms=1)
        wait_until(lambda: not self.client.Get(dictionary="expiry", key="k").HasField("entry"), what="the expiry")
        self.assertTrue(self.client.Put(dictionary="expiry", key="k", value=ONE, if_version=0).stored)

    def test_a_cache_is_used_like_a_dictionary(self):
        self.grid.mcomp("dict", "create", "cache", "1MiB", "--cache")
        put_all(self.client, "cache", map(str, range(500)), api.Value(data=bytes(3000)))
        self.assertIn(len(scan(self.clients, "cache", omit_value=True)), range(1, 500))

    def test_rate_limits(self):
        for strict in (False, True):
            fields = {
                "dictionary": "limits",
                "key": f"{strict}",
                "limit": 5,
                "period_ms": LONG_TTL_MS,
                **({} if strict else {"token_bucket": True}),
            }
            self.assertEqual(self.client.RateLimit(**fields), api.RateLimitResponse(allowed=True, remaining=4))
            self.assertEqual(
                self.clients[1].RateLimit(permits=3, peek=True, **fields),
                api.RateLimitResponse(allowed=True, remaining=4),
            )
            self.assertEqual(
                self.clients[1].RateLimit(permits=3, **fields), api.RateLimitResponse(allowed=True, remaining=1)
            )
            for peek in (False, True):
                denied = self.client.RateLimit(permits=2, peek=peek, **fields)
                self.assertEqual((denied.allowed, denied.remaining), (False, 1))
                self.assertAlmostEqual(denied.retry_after_ms, LONG_TTL_MS if strict else LONG_TTL_MS / 5, delta=HOUR_MS)
            self.assertEqual(
                self.client.Get(dictionary="limits", key=f"{strict}").entry.value.WhichOneof("kind"), "integer"
            )
            self.assert_refused(
                Status.FAILED_PRECONDITION,
                "holds a rate limiter",
                self.client.Increment,
                dictionary="limits",
                key=f"{strict}",
                integer=1,
            )
            self.client.Delete(dictionary="limits", key=f"{strict}")
            self.assertEqual(self.client.RateLimit(permits=5, **fields), api.RateLimitResponse(allowed=True))
            self.client.Put(dictionary="limits", key=f"{strict}", value=ONE)
            self.assert_refused(
                Status.FAILED_PRECONDITION, "not a rate limiter", self.client.RateLimit, peek=strict, **fields
            )

    def test_the_python_library_sees_the_same_keys_and_values(self):
        pairs = [
            ("a\0b", {"key": "a\0b"}, b"\0\xff", api.Value(data=b"\0\xff")),
            (b"\xff", {"binary_key": b"\xff"}, "\u00e4\0", api.Value(text="\u00e4\0")),
            ("i", {"key": "i"}, -(2**63), api.Value(integer=-(2**63))),
            ("r", {"key": "r"}, 1.5, api.Value(real=1.5)),
            ("j", {"key": "j"}, [1], api.Value(json="[1]")),
        ]
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as native:
            for key, field, value, message in pairs:
                native.dict("from-python")[key] = value
                self.assertEqual(self.client.Get(dictionary="from-python", **field).entry.value, message)
                self.client.Put(dictionary="to-python", value=message, **field)
            self.assertEqual(dict(native.dict("to-python").items()), {key: value for key, _, value, _ in pairs})

    def test_the_command_sees_the_same_entries(self):
        version = self.client.Put(dictionary="command", key="k", value=api.Value(text="first")).version
        self.assertEqual(
            self.grid.mcomp("dict", "entry", "command", "k").stdout.split(), [b"%d" % version, b"never", b"first"]
        )
        self.grid.mcomp(
            "dict", "put", "command", "k", "41", "--type", "integer", "--if-version", version, "--expire", "100h"
        )
        self.assertEqual(self.client.Increment(dictionary="command", key="k", integer=1).value.integer, 42)
        self.assertAlmostEqual(
            self.client.Get(dictionary="command", key="k").entry.ttl_ms, 100 * HOUR_MS, delta=HOUR_MS
        )

    def test_stored_text_that_is_not_utf8_is_returned_as_data(self):
        line = {"key": "k", "type": "text", "base64": base64.b64encode(b"a\xff").decode()}
        self.grid.mcomp("dict", "load", "malformed", "-", stdin=json.dumps(line).encode())
        self.assertEqual(self.client.Get(dictionary="malformed", key="k").entry.value, api.Value(data=b"a\xff"))
        self.assertEqual([entry.value for entry in scan(self.clients, "malformed")], [api.Value(data=b"a\xff")])

    def test_stored_json_is_returned_unchecked(self):
        for text in ("[NaN,-Infinity]", '"\\ud800"', "{"):
            line = {"key": "k", "type": "json", "base64": base64.b64encode(text.encode()).decode()}
            self.grid.mcomp("dict", "load", "unchecked", "-", stdin=json.dumps(line).encode())
            self.assertEqual(self.client.Get(dictionary="unchecked", key="k").entry.value, api.Value(json=text))

    def test_a_page_token_belongs_to_one_scan(self):
        keys, value = [f"k{number}" for number in range(60)], api.Value(data=bytes(3000))
        put_all(self.client, "pages", keys, value)
        token = self.client.Scan(dictionary="pages", prefix="k").next_page_token
        header, _, position = token.partition(".")
        good = {"dictionary": "pages", "prefix": "k", "page_token": token}
        for bad in (
            {"dictionary": "other"},
            {"prefix": ""},
            {"page_token": "?"},
            {"page_token": token[:-1]},
            {"page_token": token + "."},
            {"page_token": position},
            {"page_token": header + f".{position}" * 600},
        ):
            self.assert_refused(Status.INVALID_ARGUMENT, "^page_token", self.client.Scan, **{**good, **bad})
        self.assertEqual(self.clients[1].Scan(**good).entries, self.client.Scan(**good).entries)
        self.assertEqual(self.client.Scan(dictionary="pages", prefix="k" * 1025), api.ScanResponse())

        self.grid.mcomp("region", "drop", "dict/pages")
        put_all(self.client, "pages", keys, value)
        # The second gateway still has the old location.
        self.assertCountEqual([entry.key for entry in scan(self.clients, "pages")], keys)
        self.assert_refused(Status.ABORTED, "replaced", self.client.Scan, **good)
        self.grid.mcomp("region", "drop", "dict/pages")
        self.assert_refused(Status.ABORTED, "dropped during the scan", self.client.Scan, **good)
        self.assertEqual(self.client.Scan(dictionary="pages"), api.ScanResponse())


class Growth(GatewayCase):
    def test_a_scan_continues_while_its_dictionary_migrates_and_is_split(self):
        grid = self.enterContext(SplittingGrid(nodes=3, segment_size=16 * MIB))
        clients = [self.enterContext(Client(grid, node)) for node in range(3)]
        keys, ballast = [f"key{number}" for number in range(300)], api.Value(data=bytes(3000))
        put_all(clients[0], "growing", keys, api.Value(data=bytes(1000)))
        (first_part,) = parts_of(grid, "growing")
        seen, most_ranges = collections.Counter(), 0
        for number, page in enumerate(scan_pages(clients, "growing")):
            seen.update(entry.key for entry in page.entries)
            most_ranges = max(most_ranges, page.next_page_token.count("."))
            if number < 4:
                put_all(clients[1], "growing", [f"ballast{number}-{index}" for index in range(250 << number)], ballast)
        self.assertEqual([seen[key] for key in keys], [1] * len(keys))
        self.assertEqual(max(seen.values()), 1)
        self.assertGreater(most_ranges, 1)
        self.assertGreater(parts_of(grid, "growing")[0].length, first_part.length)
        self.assertEqual(len(scan(clients, "growing", omit_value=True)), 300 + 250 * 15)

        with Client(grid, 2) as idle:
            idle.Clear(dictionary="growing")
        self.assertEqual(scan(clients, "growing"), [])

    def test_a_dictionary_grows_without_migration_until_it_is_full(self):
        grid = self.enterContext(Grid(segment_size=8 * MIB, migration="off"))
        client, value = self.enterContext(Client(grid)), api.Value(data=bytes(100_000))
        stored = []

        def fill():
            while True:
                client.Put(dictionary="full", key=str(len(stored)), value=value)
                stored.append(str(len(stored)))

        self.assert_refused(Status.RESOURCE_EXHAUSTED, "cannot grow", fill)
        self.assertGreater(len(stored), 20)
        self.assertCountEqual([entry.key for entry in scan([client], "full", omit_value=True)], stored)


class Rights(GatewayCase):
    def test_the_right_to_read_is_enough_to_peek(self):
        grid = self.enterContext(Grid(segment_size=8 * MIB, tls=True, start=False))
        certificate = grid.authorities[grid.name].user("reader")
        grid.write_config(**{'user "reader"': 'read = "all"'})
        grid.start()
        admin, reader = self.enterContext(Client(grid)), self.enterContext(Client(grid, certificate=certificate))
        fields = {"dictionary": "limits", "key": "k", "limit": 5, "period_ms": LONG_TTL_MS}
        admin.RateLimit(**fields)
        self.assert_refused(Status.PERMISSION_DENIED, "reader", reader.RateLimit, **fields)
        self.assertEqual(reader.RateLimit(peek=True, **fields), api.RateLimitResponse(allowed=True, remaining=4))


class Outcomes(GatewayCase):
    def fail_calls(self, grid):
        """Calls a dictionary with a part on a live, a dead and a stopped node. Returns each call's status, and whether
        it was reported as not applied."""
        grid.mcomp("dict", "create", "spread", "--nodes", "all")
        parts = sorted(parts_of(grid, "spread"), key=lambda part: part.name.replace("/", "-0/"))
        live, dead, stopped = (part.address // grid.segment_size for part in parts)
        keys = [
            next(key for key in map(str, range(100)) if zlib.crc32(key.encode()) * 3 >> 32 == part) for part in range(3)
        ]
        with Client(grid, live) as client:
            put_all(client, "spread", keys, ONE)
            grid.kill(dead)
            grid.servers[stopped].kill(signal.SIGSTOP)
            try:
                wait_until(grid.servers[stopped].stands_still, what="all threads to stop")
                # Without a deadline of their own, the calls are failed by the gateway, and never by the client library.
                calls = [client.start("Put", dictionary="spread", key=key, value=ONE, timeout=None) for key in keys[1:]]
                calls.append(client.start("Get", dictionary="spread", key=keys[2], timeout=None))
                calls.append(client.start("Clear", dictionary="spread", timeout=None))
                return [
                    (error.code(), is_not_applied(error)) for error in (call.exception(PATIENCE_S) for call in calls)
                ]
            finally:
                grid.servers[stopped].kill(signal.SIGCONT)

    def test_only_calls_that_changed_nothing_are_reported_as_not_applied(self):
        def attempt(_scale):
            with SplittingGrid(nodes=3, segment_size=16 * MIB) as grid:
                unsent_put, unanswered_put, _, partial_clear = results = self.fail_calls(grid)
            if unsent_put[0] != Status.UNAVAILABLE or unanswered_put[1] or partial_clear[1]:
                raise Late(f"a call has failed before it sent anything: {results}")
            return results

        unsent_put, unanswered_put, get, partial_clear = repeat_if_stalled(self, 0.5, attempt)
        self.assertEqual(unsent_put, (Status.UNAVAILABLE, True))
        self.assertTrue(get[1])
        self.assertLessEqual(
            {unanswered_put, partial_clear}, {(Status.UNKNOWN, False), (Status.DEADLINE_EXCEEDED, False)}
        )


if __name__ == "__main__":
    case.main()
