#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Dictionaries and queues return their memory to the grid, and make way for each other, while they are in use."""

import collections
import concurrent.futures
import contextlib
import functools
import itertools
import json
import os
import random
import subprocess
import sys
import threading
import unittest

from lib import case, releases, txn
from lib.grid import Grid
from lib.memory_loss import lose_memory
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.snapshots import Exchange, take
from lib.txn import Session, add, said
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Connection

KIB, MIB = 1 << 10, 1 << 20
SMALL = MIB + 128 * KIB  # no less than a new dictionary or queue
SOON, NEVER = 'shrink_after = "1s"', "shrink_after = 0"
USED_AT, FLOOR_AT = 44, 120
VALUE = b"v" * 3000
SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
IDLE_CLIENT = """
import mcomp, sys
values = mcomp.Grid(sys.argv[1], timeout=240).dict("values", size=4 << 20)
values["0"] = 0
print("open", flush=True)
sys.stdin.read()
for number in range(700):
    values[str(number)] = b"v" * 3000
print(len(values))
"""


def fill(values, mib=1 << 20, **options):
    """Puts up to so many MiB, and returns the keys of the batches that were accepted."""
    keys = []
    with contextlib.suppress(mcomp.ResourceExhausted):
        while len(keys) * len(VALUE) < mib * MIB:
            batch = [f"key:{len(keys) + i}" for i in range(50)]
            values.put_many(dict.fromkeys(batch, VALUE), **options)
            keys += batch
    return keys


class ShrinkTestCase(unittest.TestCase):
    def start(self, nodes=1, mib=16, server=NEVER, kind=Grid, migration="full", **options):
        self.grid = self.enterContext(
            kind(nodes=nodes, segment_size=mib * MIB, migration=migration, server=server, **options)
        )
        self.client = self.connect()

    def connect(self):
        return self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_names=False))

    def held(self, name):
        return sum(info.length for info in self.client.regions() if info.name.endswith("/" + name))

    def wait_for_length(self, name, length):
        wait_until(lambda: self.held(name) <= length, what=f"{name} to shrink")

    def hints(self):
        findings = json.loads(self.grid.mcomp("doctor", "--json", check=False).stdout)
        return " ".join(finding["text"] for finding in findings if finding["check"] == "capacity")

    @contextlib.contextmanager
    def repeating(self, *functions):
        """Calls each function over and over during the block, on a thread of its own."""
        is_over = threading.Event()

        def repeat(function):
            while not is_over.wait(0.001):
                function()
            function()

        with concurrent.futures.ThreadPoolExecutor(len(functions)) as pool:
            futures = [pool.submit(repeat, function) for function in functions]
            try:
                yield
            finally:
                is_over.set()
        for future in futures:
            future.result()


class FullGrid(ShrinkTestCase):
    def check(self, empty, mib=64, percent=6):
        self.start(nodes=3, mib=mib, server=SOON)
        first = self.client.dict("first")
        keys = fill(first)
        self.assertGreater(self.held("first"), 3 * mib * MIB * 0.85)
        empty(first)
        self.wait_for_length("first", 3 * mib * MIB * percent / 100)
        self.assertEqual(len(first), 0)
        self.assertGreaterEqual(len(fill(self.client.dict("second"))), 0.9 * len(keys))

    @case.only_in_full_runs
    def test_cleared(self):
        self.check(lambda values: values.clear())

    @case.only_in_full_runs
    def test_emptied(self):
        self.check(lambda values: values.delete_many(list(values)))

    @case.only_in_full_runs
    def test_expired(self):
        self.check(lambda values: values.put_many(dict.fromkeys(list(values), VALUE), expire=1))

    @unittest.skipUnless(os.environ.get("MCOMP_TEST_LARGE"), "needs 3 GiB")
    def test_large(self):
        self.check(lambda values: values.clear(), mib=1024, percent=2)

    @case.only_in_full_runs
    def test_two_dictionaries_take_turns_without_waiting(self):
        self.start(nodes=3, mib=64)
        counts, entries = [], []
        for name in "ababab":
            counts.append(len(fill(self.client.dict(name))))
            self.client.dict(name).clear()
            entries.append(len(self.client.regions()))
        self.assertGreaterEqual(min(counts), 0.85 * counts[0], counts)
        self.assertLessEqual(entries[-1], entries[1] * 1.25, entries)


class Rules(ShrinkTestCase):
    def test_entries_keep_their_values_and_versions_and_the_parts_grow_again(self):
        self.start(nodes=2)
        values = self.client.dict("values")
        keys = fill(values, 8)
        values["long"] = long_value = random.Random(SEED).randbytes(100_000)
        values.delete_many([key for i, key in enumerate(keys) if i % 40])
        before = {key: values.entry(key) for key in values}
        other = self.connect().dict("values")
        with self.repeating(
            lambda: self.assertEqual(len(other), len(before)),
            lambda: self.assertCountEqual(list(other), before),
            lambda: self.assertEqual(other["long"], long_value),
        ):
            self.grid.mcomp("region", "shrink")
        self.assertLess(self.held("values"), 3 * MIB)
        self.assertEqual({key: values.entry(key) for key in values}, before)
        values["longest"] = b"x" * MIB
        self.assertEqual(fill(values, 8), keys)

    def test_drained_queue_keeps_its_other_jobs(self):
        self.start(server=SOON)
        jobs = self.client.jobs("mail")
        delayed = jobs.put("later", delay=3600, key="once")
        for number in range(100):
            jobs.put(b"%d" % number * 20000)
        self.assertGreater(self.held("mail"), 4 * MIB)
        for _ in range(98):
            jobs.take(wait=0).done()
        self.wait_for_length("mail", 2 * SMALL)
        self.assertEqual(jobs.put("again", key="once"), delayed)
        self.assertEqual([jobs.take(wait=0).data for _ in range(2)], [b"98" * 20000, b"99" * 20000])

    @case.only_in_full_runs
    def test_busy_queue_shrinks(self):
        self.start(mib=256)
        jobs = self.client.jobs("mail")
        for _ in range(800):
            jobs.put(bytes(100_000))
        for _ in range(720):
            jobs.take().done()
        with self.repeating(*[lambda: (jobs.put(bytes(100_000)), jobs.take().done())] * 3):
            wait_until(
                lambda: self.grid.mcomp("region", "shrink") and self.held("mail") < 64 * MIB, what="it to shrink"
            )

    def test_idle_client_does_not_write_beyond_the_new_end(self):
        self.start()
        values = self.client.dict("values", size=4 * MIB)
        values["key"] = 1
        self.grid.mcomp("region", "shrink", "dict/values")
        info = self.client.region("dict/values").info
        neighbour = self.client.create_region("neighbour", 2 * MIB)
        self.assertEqual(neighbour.info.address, info.address + info.length)
        self.assertEqual(len(fill(values, 2)) + 1, len(values))
        self.assertEqual(neighbour.read(0, 2 * MIB), bytes(2 * MIB))

    def test_idle_clients_of_the_last_release_follow(self):
        self.start()
        environment = {
            **os.environ,
            "PYTHONPATH": f"{releases.sources(releases.COMMITS[releases.LAST])}/clients/python",
        }
        command = [sys.executable, "-c", IDLE_CLIENT, self.grid.config]
        with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            self.assertEqual(client.stdout.readline(), b"open\n")
            self.grid.mcomp("region", "shrink", "dict/values")
            neighbour = self.client.create_region("neighbour", 2 * MIB)
            self.assertLess(neighbour.info.address, 4 * MIB)
            self.assertEqual(client.communicate()[0], b"700\n")
        self.assertEqual(neighbour.read(0, 2 * MIB), bytes(2 * MIB))

    def test_chosen_sizes_and_older_structures_shrink_only_on_command(self):
        self.start()
        self.client.dict("sized", size=6 * MIB)["key"] = 1
        self.client.dict("older", size=3 * MIB)["key"] = 1
        self.client.region("dict/older").write(FLOOR_AT, bytes(8))
        self.client.cache("cache", size=3 * MIB)["key"] = 1
        self.client.dict("grown")["key"] = 1
        self.grid.mcomp("region", "grow", "dict/grown", "3MiB")
        names = "sized", "older", "cache", "grown"
        with self.assertRaises(mcomp.ResourceExhausted):
            self.client.create_region("raw", 2 * MIB)
        self.assertEqual([self.held(name) // MIB for name in names], [6, 3, 3, 3])
        self.assertRegex(self.hints(), "'mcomp region shrink dict/sized'.*'mcomp region shrink'")
        self.grid.mcomp("region", "shrink")
        self.assertEqual([self.held(name) // MIB for name in names], [6, 0, 3, 3])
        self.assertIn(b"down from 6 MiB", self.grid.mcomp("region", "shrink", "dict/sized").stdout)
        self.assertNotIn("shrink", self.hints())
        self.client.create_region("raw", 4 * MIB)

    def test_scrub_reaches_the_blocks_that_were_emptied(self):
        self.start()
        values = self.client.dict("values", size=4 * MIB)
        values.delete_many(fill(values, 1))
        self.grid.mcomp("region", "shrink", "dict/values")
        self.grid.mcomp("region", "scrub", "dict/values")
        self.assertFalse(VALUE[:20] in self.client.read(0, 4 * MIB))

    def test_commands_follow_a_dictionary_that_shrinks(self):
        self.start(mib=64)
        for name in ("first", "second", "third"):
            self.client.dict(name, size=48 * MIB)["key"] = 1
            with concurrent.futures.ThreadPoolExecutor(4) as pool:
                actions = ("scrub", "scrub", "shrink", *["scrub"] * 9)
                for command in [pool.submit(self.grid.mcomp, "region", action, f"dict/{name}") for action in actions]:
                    command.result()
            self.assertEqual(dict(self.client.dict(name)), {"key": 1})
            self.client.dict(name).drop()

    def test_user_gets_its_quota_back(self):
        self.start(mib=32, kind=NamesGrid, users={"shop": 'names = "shop:*" quota = "12MiB"'})
        with self.grid.acting_as("shop"):
            shop = self.connect()
        first, second = shop.dict("shop:first"), shop.dict("shop:second")
        count = len(fill(first))
        first.clear()
        first["kept"] = 1
        self.assertGreater(len(fill(second)), 0.8 * count)
        self.assertEqual(dict(first), {"kept": 1})

    def test_refusals_leave_the_structures_of_others_alone(self):
        users = {
            "both": 'names = "shop:*, values" quota = "all"',
            "shop": 'names = "shop:*" quota = "2MiB" max_names = 2',
            "ranged": 'read = "all" write = "0..2MiB, 31MiB..32MiB"',
        }
        self.start(mib=32, kind=NamesGrid, users=users)
        values = self.client.dict("values")
        fill(values, 2)
        values.clear()
        before = self.held("values")
        for user in "shop", "ranged":
            with self.grid.acting_as(user):
                client = self.connect()
            client.create_region(f"{user}:small", 64)
            fill(client.dict(f"{user}:values"))
            self.assertRaises(mcomp.ResourceExhausted, client.create_region, f"{user}:large", 4 * MIB)
            self.assertGreaterEqual(self.held("values"), before, user)
        self.assertRaises(mcomp.ResourceExhausted, self.client.create_region, "hopeless", 32 * MIB)
        self.assertGreaterEqual(self.held("values"), before)

    def test_parts_with_unequal_ranges_share_a_quota(self):
        """The first split plans for three parts. With the freed quota, there is space for more."""
        self.start(mib=32, kind=NamesGrid, users={"shop": 'names = "shop:*" quota = "11520KiB"'})
        with self.grid.acting_as("shop"):
            shop = self.connect()
        values = shop.dict("shop:values")
        shop.create_region("shop:other", 39 * 64 * KIB)
        while self.held("shop:values") < 4 * MIB:
            values[f"key:{len(values)}"] = VALUE
        shop.drop_region("shop:other")
        # The random hash key gives 0.75 to 0.84. Parts of equal length would hold a quarter less.
        self.assertGreater(len(fill(values)) * len(VALUE), 0.68 * 11520 * KIB)


class RunningClients(ShrinkTestCase):
    """Transactions across nodes, whose PREPARE never waits, and sessions that a restore has ended."""

    def setUp(self):
        self.start(nodes=2, server=SOON, snapd=True)
        self.totals = [self.client.create_region(f"total{node}", 8, node=node).address() for node in (0, 1)]

    def across_nodes(self):
        return self.client.transaction().add(self.totals[0], 1).add(self.totals[1], 1)

    def restore(self):
        self.grid.mcomp("snapshot", "restore", "--yes", "newest")

    def test_handles_learn_the_shorter_length(self):
        values, queue = self.client.dict("values"), self.client.jobs("queue")
        self.assertEqual((len(values), queue.counts().waiting), (0, 0))
        for restores in False, True:
            fill(values, 1)
            queue.put_many([VALUE] * 350)
            self.assertTrue(len(values) and queue.counts().waiting)
            if restores:
                self.restore()
            else:
                lengths = {name: self.held(name) for name in ("values", "queue")}
                values.clear()
                queue.clear()
                for name, length in lengths.items():
                    self.wait_for_length(name, length // 2)
                self.grid.mcomp("snapshot", "now")
            for number in range(200):
                self.across_nodes().put(values, str(number), VALUE).put(queue, VALUE).commit()
            self.assertEqual((len(values), queue.counts().waiting), (200, 200))

    def test_sessions_that_a_restore_has_ended_are_remembered(self):
        with Connection(self.grid.port(0)) as node:
            session = Session(node)
            self.assertEqual(said(session.execute(1, adds=[add(self.totals[0], 1)])), "COMMITTED")
            self.grid.mcomp("snapshot", "now")
            self.restore()
        self.grid.kill(0)
        self.grid.start(0)
        with Connection(self.grid.port(0)) as session.connection:
            self.assertEqual([said(session.resolve(number)) for number in (1, 2)], ["NO_SESSION", "NO_SESSION TOLD"])

    def test_refused_transactions_overwrite_no_log_entries(self):
        log, seen = self.client.log("orders", "1MiB"), self.client.dict("seen", nodes="all")
        for number in range(60):
            self.across_nodes().append(log, [number]).append(log, VALUE * 7).put(seen, str(number), 1).commit()
            before = list(log.read(after=log.state().first - 1, wait=0))
            self.assertEqual([entry.data for entry in before[-2:]], [[number], VALUE * 7])
            with self.assertRaises(mcomp.StepRefused):
                self.client.transaction().append(log, VALUE * 19).put(seen, str(number), 1, if_absent=True).commit()
            self.assertEqual(list(log.read(after=before[0].number - 1, wait=0)), before)
        self.assertGreater(log.state().first, 20)

    def test_concurrent_transactions_overwrite_a_log_in_order(self):
        log, appended, found = self.client.log("orders", "1MiB"), [], []

        def append(transaction):
            value = os.urandom(8) * 3000
            appended.append((transaction().append(log, value).append(log, value).commit().steps[0], value))

        def read():
            with contextlib.suppress(mcomp.OutOfRange):
                found.extend(itertools.islice(log.read(after=log.state().first - 1, wait=0), 4))

        writers = [functools.partial(append, kind) for kind in (self.across_nodes, self.client.transaction) * 2]
        with self.repeating(read, *writers):
            wait_until(lambda: len(appended) > 300 and found)
        expected = {number + i: value for number, value in appended for i in (0, 1)}
        self.assertEqual(sorted(expected), list(range(1, 2 * len(appended) + 1)))
        self.assertTrue(all(entry.data == expected[entry.number] for entry in found))


class Gaps(ShrinkTestCase):
    def check_slide(self, prefix=""):
        """Neither structure fits into a gap, so both slide down for a new region. Then the queue slides up."""
        client = self.client
        client.create_region("bottom", 2 * MIB)
        client.create_region(f"dict/{prefix}values", 5 * MIB, alignment=64 * KIB)
        client.create_region(f"jobs/{prefix}mail", 5 * MIB, alignment=64 * KIB)
        with self.grid.acting_as("shop") if prefix else contextlib.nullcontext():
            user = self.connect()
        values, jobs = user.dict(prefix + "values"), user.jobs(prefix + "mail")
        keys = [*fill(values, 1.5), "count", "long"]
        values["count"], values["long"] = 0, VALUE * 10
        numbers = list(range(60))
        for number in numbers:
            jobs.put([number, "x" * 20000])

        def pass_job():
            job = jobs.take(wait=0)
            self.assertEqual(job.data[0], numbers.pop(0))
            job.done()
            numbers.append(numbers[-1] + 1)
            jobs.put([numbers[-1], "x" * 20000])
            self.assertEqual(values.add("count"), numbers[0])

        with self.repeating(
            pass_job,
            lambda: self.assertCountEqual(list(values), keys),
            lambda: self.assertEqual((len(values), values["long"]), (len(keys), VALUE * 10)),
        ):
            client.drop_region("bottom")
            self.assertGreater(client.create_region("wide", 5 * MIB + MIB // 2).info.address, 10 * MIB)
            client.drop_region("wide")
            client.create_region("top", MIB, at=14 * MIB + MIB // 2)
            self.grid.mcomp("region", "grow", f"dict/{prefix}values", "9MiB")
        self.assertGreaterEqual(self.grid.servers[0].log().count("has moved to close a gap"), 3)
        self.assertEqual(self.held(prefix + "mail"), 5 * MIB)
        self.assertNotIn("outside", self.hints())

    def test_structures_slide_while_they_are_used(self):
        self.start()
        self.check_slide()

    def test_structures_slide_with_rights_by_name(self):
        self.start(kind=NamesGrid, users={"shop": 'names = "shop:*" quota = "15MiB"'})
        self.check_slide("shop:")

    def test_dictionary_slides_up_while_writers_fill_its_blocks(self):
        """Once a dictionary has been full, each block has slots in several places, and so moves in several steps."""
        self.start(mib=80)
        client = self.client
        client.create_region("dict/low", 19 * MIB, alignment=64 * KIB)
        client.create_region("dict/values", 20 * MIB, alignment=64 * KIB)
        client.create_region("middle", 20 * MIB)
        client.create_region("top", 20 * MIB + MIB // 2)
        client.dict("low")["key"] = 1
        values = client.dict("values")
        values.delete_many(fill(values)[::8])
        client.drop_region("middle")
        self.grid.mcomp("region", "grow", "dict/values", "40MiB")
        client.drop_region("top")
        keys = collections.deque(values)
        numbers = iter(range(5000))  # too few to make the dictionary grow

        def replace_key(values):
            if (number := next(numbers, None)) is not None:
                values[f"new:{number}"] = VALUE
                keys.append(f"new:{number}")
                del values[keys.popleft()]

        with self.repeating(*(functools.partial(replace_key, self.connect().dict("values")) for _ in range(16))):
            self.grid.mcomp("region", "grow", "dict/low", "39MiB")
        self.assertIn("dict/values has moved to close a gap", self.grid.servers[0].log())
        self.assertCountEqual(list(values), keys)

    def test_memory_that_is_freed_just_after_a_refusal_is_used(self):
        self.start()
        client = self.client
        client.create_region("dict/values", 9 * MIB, alignment=64 * KIB)
        client.create_region("dict/next", MIB, alignment=64 * KIB)
        client.create_region("wall", 5 * MIB + MIB // 2)
        client.dict("next")["key"] = 1
        values = client.dict("values")
        count = len(fill(values))
        client.drop_region("wall")
        self.assertGreater(len(fill(values)), count + MIB // len(VALUE))

    def test_structures_make_way_for_a_region_that_spans_nodes(self):
        self.start(nodes=3)
        values, cache = self.client.dict("values", nodes="all"), self.client.cache("cache", nodes="all")
        log, jobs = self.client.log("events"), self.client.jobs("mail")
        cache["key"] = 1
        jobs.put("job")
        with self.repeating(lambda: self.assertEqual(values.add("count"), log.append("event"))):
            wide = self.client.create_region("wide", 36 * MIB)
        self.assertEqual((cache["key"], jobs.take(wait=0).data), (1, "job"))
        self.assertFalse(wide.read(0, 36 * MIB).strip(b"\0"))

    def test_new_regions_keep_out_of_the_range_that_is_being_vacated(self):
        self.start()
        low = self.client.create_region("low", MIB)
        values = self.client.dict("values", size=2 * MIB)
        values["key"] = 1
        # The dictionary cannot be sealed, and so cannot move, while a transaction has read its header.
        session = Session(self.enterContext(Connection(self.grid.port())))
        header = txn.read(self.client.region("dict/values").address(), 64)
        self.assertEqual(said(session.prepare(1, reads=[header])), "PREPARED")
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            growth = pool.submit(self.connect().grow_region, "low", 6 * MIB)
            wait_until(lambda: growth.done() or self.held("0"), what="the region migration/0")
            newcomer = self.client.create_region("newcomer", 4 * KIB)
            session.decide(1, True)
            growth.result()
        self.assertGreaterEqual(newcomer.address(), low.address() + 6 * MIB)
        self.assertEqual(values["key"], 1)

    def test_parts_that_must_stay_on_their_nodes_slide_out_of_the_way(self):
        self.start(nodes=2)
        values = self.client.dict("values", size=18 * MIB, nodes="all")
        keys = fill(values, 1)
        self.client.create_region("wide", 13 * MIB)
        self.assertCountEqual(list(values), keys)

    def test_structure_makes_way_for_a_region_that_grows(self):
        self.start()
        self.client.create_region("array", MIB)
        values = self.client.dict("values")
        values["key"] = 1
        self.assertEqual(self.client.grow_region("array", 4 * MIB).read(0, 4 * MIB), bytes(4 * MIB))
        self.assertEqual(dict(values), {"key": 1})

    def test_queue_displaces_the_parts_of_a_dictionary(self):
        self.start(nodes=3)
        jobs, values = self.client.jobs("mail"), self.client.dict("values")
        keys = fill(values, 12)
        for _ in range(100):
            jobs.put(b"j" * 110_000)
        self.assertCountEqual(list(values), keys)

    @case.only_in_full_runs
    def test_kills_at_random_points(self):
        self.start(nodes=2, server=SOON)
        rng = random.Random(SEED)
        models = {name: {} for name in "abc"}

        def restart_a_server():
            node = rng.randrange(2)
            idle(rng.uniform(0.05, 0.5))
            self.grid.kill(node)
            self.grid.restart(node)

        def insist(function, *arguments):
            """Repeats a change whose outcome a kill has left unknown."""
            while True:
                with contextlib.suppress(mcomp.Unavailable):
                    return function(*arguments)

        for turn in range(12):
            name = "abc"[turn % 3]
            values, model = self.client.dict(name), models[name]
            added = {f"{turn}:{i}": b"%04d" % i * (3000 if i % 9 == 0 else 600) for i in range(4000)}
            with self.repeating(restart_a_server):
                for first in range(0, len(added), 100):
                    insist(values.put_many, dict(list(added.items())[first : first + 100]))
                insist(values.delete_many, list(added)[20:])
            model.update(list(added.items())[:20])
            self.assertEqual({name: dict(self.client.dict(name).items()) for name in models}, models)


class Recovery(ShrinkTestCase):
    """The dictionary is on node 0, and the directory on node 1."""

    def prepare(self, server=NEVER):
        self.start(nodes=2, server=server, snapd=True)
        self.region = self.client.create_region("dict/values", 8 * MIB, node=0, alignment=64 * KIB)
        self.values = self.client.dict("values")
        self.round = 0
        self.values["kept"] = 1
        keys = fill(self.values, 2.5)
        self.assertEqual(take(self.grid)["status"], "OK")
        self.values.delete_many(keys)

    def recover(self, node, **options):
        lose_memory(self.grid, node)
        self.grid.start(node)
        self.grid.start_snapd(node)
        return self.grid.mcomp("recover", "--yes", "snapshot", **options)

    def cut_without_storing(self):
        self.round += 1 << 16
        with Exchange(self.grid) as leader:
            leader.call("freeze", round=self.round, lease_ms=10000, segment_size=16 * MIB, nodes=2)
            response = leader.call("cut", round=self.round)
            leader.call("end", round=self.round)
        return response["status"] == "OK" and response["cut"]["done"]

    def test_part_keeps_its_length_until_a_snapshot_has_it_packed(self):
        self.prepare(SOON)
        self.region.write(FLOOR_AT, (1).to_bytes(8, "little"))
        wait_until(lambda: self.region.read(USED_AT, 1) == b"\1", what="the part to be packed")
        wait_until(self.cut_without_storing, what="a round that fails after its cut")
        # The node has looked at the part again by the time that it has packed a later one.
        later = self.client.create_region("dict/later", 7 * MIB, node=0, alignment=64 * KIB)
        self.client.dict("later").delete_many(fill(self.client.dict("later"), 1))
        later.write(FLOOR_AT, (1).to_bytes(8, "little"))
        wait_until(lambda: later.read(USED_AT, 1) == b"\1", what="the later part to be packed")
        self.assertEqual(self.held("values"), 8 * MIB)
        wait_until(lambda: take(self.grid)["status"] == "OK" and self.held("values") <= SMALL, what="it to shrink")
        self.recover(0)
        self.assertEqual(dict(self.values), {"kept": 1})
        self.assertNotIn("outside", self.hints())

    def test_rebuilt_directory_has_the_new_length(self):
        self.prepare()
        self.grid.mcomp("region", "shrink", "dict/values")
        self.recover(1)
        self.assertLessEqual(self.held("values"), SMALL)
        self.assertEqual(dict(self.values), {"kept": 1})


if __name__ == "__main__":
    case.main()
