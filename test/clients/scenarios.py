#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the scenarios in scenarios/ with each client, against a real grid. See README.md."""

from __future__ import annotations

import functools
import itertools
import json
import pathlib
import re
import shutil
import subprocess
import sys
import unittest
import zlib
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import scenario
from languages import TOP, environment, programs
from scenario import Failure, Scenario, Step

from lib import case
from lib.grid import Grid, program
from lib.names import NamesGrid
from lib.waiting import PATIENCE_S, wait_until
from lib.wire import Connection

sys.path.insert(0, f"{TOP}/clients/python")
import mcomp  # noqa: E402  # pylint: disable=wrong-import-position,wrong-import-order


class Runner:
    """A process that runs steps with one client."""

    def __init__(self, name: str, process: subprocess.Popen[str]) -> None:
        self.name, self.process = name, process
        self.encoding = "utf-8" if name in ("c", "go") else "utf-16-le"
        self.message = ""  # error message of the last failed step

    def tag(self, call: dict[str, Any]) -> dict[str, Any]:
        def tag(value: Any) -> Any:
            return scenario.tag(value, self.encoding, self.name == "c")

        tagged = {name: tag(call[name]) for name in ("key", "value", "prefix", "error") if name in call}
        lists = {name: [tag(member) for member in call[name]] for name in ("keys", "values") if name in call}
        return {**call, **tagged, **lists, "steps": [self.tag(step) for step in call.get("steps", ())]}

    def run(self, call: dict[str, Any]) -> Any:
        assert self.process.stdin and self.process.stdout
        print(json.dumps(self.tag(call)), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, f"the runner for {self.name} has exited"
        reply = json.loads(line)
        self.message = reply.get("text", "")
        if "error" in reply:
            return Failure(reply["error"])
        result = scenario.untag(reply["value"], self.encoding)
        if call["op"] == "items":  # the order is unspecified
            assert len(dict(result)) == len(result), "a key came twice"
            return dict(result)
        return result


@functools.cache
def runner_commands() -> dict[str, list[str]]:
    """Build the runners, and return the command of each."""
    commands = programs("runner")
    return {
        **commands,
        "python": [*commands["python"], "blocking"],
        "asyncio": [*commands["python"], "asyncio"],
        "c": [program("scenario_runner")],
    }


class RightsByName(unittest.TestCase):
    def test_names(self) -> None:
        """All clients share one user's structures, and are refused another user's."""
        commands = runner_commands()
        grid = self.enterContext(
            NamesGrid({user: f'names = "{user}:*"  quota = "16MiB"' for user in ("shop", "bank")}, nodes=2)
        )
        grid.mcomp_as("bank", "dict", "put", "bank:accounts", "ana", "100")
        for count, (name, command) in enumerate(commands.items(), 1):
            with (
                self.subTest(name),
                subprocess.Popen(
                    [*command, *[grid.config] * 3],
                    env={**environment(grid.config), **grid.credentials("shop")},
                    text=True,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                ) as process,
            ):
                runner, call = Runner(name, process), scenario.operation
                self.assertEqual(runner.run(call("put")(f"shop:{name}", "k", count)), True, runner.message)
                self.assertEqual(runner.run(call("get")(f"shop:{name}", "k")), count, runner.message)
                self.assertEqual(runner.run(call("append")("shop:events", name)), count, runner.message)
                runner.run(call("push")("shop:mails", name))
                self.assertEqual(runner.run(call("counts")("shop:mails")), [count, 0, 0, 0], runner.message)
                for other in ("bank:accounts", "bank:missing"):
                    self.assertEqual(
                        runner.run(call("get")(other, "ana")), Failure("PERMISSION_DENIED"), runner.message
                    )
                    self.assertIn("names", runner.message)


class NoSpace(unittest.TestCase):
    def test_missing_structures_are_empty(self) -> None:
        """The handles are opened first, since that fails in C."""
        grid = self.enterContext(NamesGrid({"shop": 'names = "*"  quota = "all"  max_names = 3'}, nodes=1))
        admin = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S))
        call, absent, refused = scenario.operation, Failure("NOT_FOUND"), Failure("RESOURCE_EXHAUSTED")
        reads = [
            (call("get")("d", "k"), absent),
            (call("entry")("d", "k"), absent),
            (call("get_many")("d", ["a", "b"]), [[], []]),
            (call("count")("d"), 0),
            (call("items")("d"), {}),
            (call("peek")("d", "k", limit=5, per_ms=1000), [True, 5]),
            (call("counts")("q"), [0, 0, 0, 0]),
            (call("failed")("q"), []),
            (call("lookup")("q", key="k"), absent),
            (call("cancel")("q", key="k"), False),
            (call("take")("q"), absent),
            (call("state")("l"), [1, 0]),
            (call("read")("l"), []),
            (call("read")("l", after=1), Failure("OUT_OF_RANGE")),
        ]
        writes = [call("put")("d", "k", 1), call("push")("q", 1), call("append")("l", 1)]
        for name, command in runner_commands().items():
            with (
                self.subTest(name),
                subprocess.Popen(
                    [*command, *[grid.config] * 3],
                    env={**environment(grid.config), **grid.credentials("shop")},
                    text=True,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                ) as process,
            ):
                runner = Runner(name, process)
                for info in admin.regions():
                    admin.drop_region(info.name)
                for step, expected in reads:
                    self.assertEqual(runner.run(step), expected, (step, runner.message))
                for region in "dict/d", "jobs/q", "log/l":
                    admin.drop_region(region)
                    admin.create_region(f"filler-{region[0]}", 8)
                for step, expected in *reads, *((step, refused) for step in writes):
                    self.assertEqual(runner.run(step), expected, (step, runner.message))


class LargeValues(unittest.TestCase):
    @case.only_in_full_runs
    def test_new_structures_grow_for_them(self) -> None:
        grid = self.enterContext(Grid(nodes=1, segment_size="64MiB", tls=False))
        longest, long, call = b"ab" * ((2 << 20) - 2048), "x" * (1 << 20) + "y", scenario.operation
        steps = [
            (call("put")("d", "k", longest), True),
            (call("get")("d", "k"), longest),
            (call("put_many")("d", ["a", "b", "a"], [1, 2, long]), None),
            (call("get_many")("d", ["a", "b"]), [[long], [2]]),
            (call("put_many")("d", ["c", "k"], [1, longest + b"!"]), Failure("INVALID_ARGUMENT")),
            (call("count")("d"), 3),
            (call("push_many")("r", [bytes(3900)] * 150), [*range(1, 151)]),
            (call("push_many")("q", [long, 1]), ...),
            (call("take")("q"), [long, 1]),
            (call("drop_dict")("d"), None),
            (call("drop_queue")("q"), None),
            (call("drop_queue")("r"), None),
        ]
        for name, command in runner_commands().items():
            with (
                self.subTest(name),
                subprocess.Popen(
                    [*command, *[grid.config] * 3],
                    env=environment(grid.config),
                    text=True,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                ) as process,
            ):
                runner = Runner(name, process)
                for step, expected in steps:
                    result = runner.run(step)
                    self.assertTrue(expected in (..., result), f"{step['op']}: {result!r:.200} {runner.message}")
                    self.assertEqual("max_message" in runner.message, isinstance(result, Failure), runner.message)


class NodeDown(unittest.TestCase):
    """New clients read a dictionary while the node of its first part, or of the directory, is down."""

    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=3, segment_size="16MiB", tls=False))
        self.admin = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))

    def read_keys(self, name: str, keys: list[str]) -> list[Any]:
        command = [*runner_commands()[name], *[self.grid.config] * 3]
        with subprocess.Popen(
            command, env=environment(self.grid.config), text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as process:
            return [Runner(name, process).run(scenario.operation("get")("d", key)) for key in keys]

    def check(self, victims: set[int]) -> None:
        entries, names = self.admin.dict("d"), [name for name in runner_commands() if name != "asyncio"]
        entries.update({key: key for key in "abcdefghijkl"})
        len(entries)  # refreshes the layout
        nodes = {key: self.node_of(entries._entries.layout.part_for(key.encode()).address) for key in "abcdefghijkl"}
        for victim in victims:
            for node in range(2):
                with Connection(self.grid.port(node), tls=False) as connection:
                    connection.call("list_regions", refresh=True)
            self.grid.kill(victim)
            keys = [key for key, node in nodes.items() if node != victim]
            self.assertTrue(keys)
            with ThreadPoolExecutor() as pool:
                found = dict(zip(names, pool.map(self.read_keys, names, itertools.repeat(keys))))
            self.assertEqual(found, dict.fromkeys(names, keys), victim)
            self.grid.restart(victim)

    def node_of(self, address: int) -> int:
        return address // self.admin.config.segment_size

    def test_spread_dictionary(self) -> None:
        len(self.admin.dict("d", nodes=3))
        self.check({self.node_of(self.admin.region("dict/d").address()), 2})

    @case.only_in_full_runs
    def test_split_dictionary(self) -> None:
        self.admin.dict("d").update({str(number): bytes(3000) for number in range(2500)})
        self.grid.migration = "off"  # keeps the parts where they are
        self.grid.write_config()
        for node in range(3):
            self.grid.kill(node)
            self.grid.restart(node)
        self.check({0, 1, 2})


class Scenarios(unittest.TestCase):
    """One test method is added for each scenario."""

    grid: Grid
    admin: mcomp.Grid
    runners: dict[str, Runner]

    @classmethod
    def setUpClass(cls) -> None:
        commands = runner_commands()
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size="64MiB", tls=False))
        foreign = cls.enterClassContext(Grid(nodes=3, segment_size="64MiB", server='max_message = "256KiB"', tls=False))
        foreign.write_config(server="")
        cls.grid.write_config(server='max_message = "256KiB"')
        second = shutil.copy(cls.grid.config, cls.grid.path("second.cfg"))
        cls.grid.write_config()
        cls.admin = cls.enterClassContext(mcomp.Grid(cls.grid.config, timeout=PATIENCE_S))
        cls.runners = {}
        for name, command in commands.items():
            process = subprocess.Popen(
                [*command, cls.grid.config, second, foreign.config],
                env=environment(cls.grid.config),
                text=True,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
            cls.runners[name] = Runner(name, cls.enterClassContext(process))

    def run_call(self, runner: Runner, call: dict[str, Any]) -> Any:
        """Run a step. Operations that no client offers are run here: plant_* stores a value without validating it, as
        clients up to 0.3 did."""
        if call["op"] == "drop":
            return self.admin.drop_region(call["name"])
        if not call["op"].startswith("plant_"):
            return runner.run(call)
        name, key, value = call["name"], call.get("key", b""), {"value": {call["value"].type: call["value"].content}}
        part, kind, fields = {
            "plant_entry": (self.admin.dict(name)._entries, "dict_put", {"key": key, **value}),
            "plant_job": (self.admin.jobs(name)._steps, "job_put", value),
            "plant_event": (self.admin.log(name)._events, "log_append", value),
        }[call["op"]]
        return self.admin._steps_within(part.step(kind, fields, key=key), None)

    def check(self, runner: Runner, step: Step) -> None:
        expected = scenario.canonical(step.expected)
        if step.repeats:
            wait_until(
                lambda: scenario.canonical(self.run_call(runner, step.call)) == expected,
                what=f"{step.location} with {runner.name}",
            )
            return
        result = self.run_call(runner, step.call)
        if isinstance(result, Failure) if step.expected is ... else scenario.canonical(result) != expected:
            self.fail(
                f"{step.location} with {runner.name}: {step.call!r:.200}\n"
                f"expected {expected:.1000}\nbut got  {scenario.canonical(result):.1000} {runner.message}"
            )

    def reset(self, *runners: Runner) -> None:
        for runner in runners:
            runner.run({"op": "reset"})
        for region in self.admin.regions():
            # further parts of a dictionary are dropped along with the first
            if not re.match(r"dict-\d+/", region.name):
                self.admin.drop_region(region.name)

    def play(self, selected: Scenario) -> None:
        """Run the scenario with each client or, if it has steps for another client, with each ordered pair."""
        firsts = [self.runners[name] for name in selected.only or self.runners]
        has_other = any(step.by_other for step in selected.steps)
        for first, other in itertools.product(firsts, self.runners.values()) if has_other else zip(firsts, firsts):
            with self.subTest(first=first.name, other=other.name):
                try:
                    for step in selected.steps:
                        self.check(other if step.by_other else first, step)
                finally:
                    self.reset(first, other)

    def test_placement(self) -> None:
        """All clients choose the node by the name, so a dictionary, a queue and a log of the same name are on one
        node."""
        self.addCleanup(self.reset, *self.runners.values())
        for runner, suffix, operation in itertools.product(self.runners.values(), "ad", ("count", "counts", "state")):
            runner.run(scenario.operation(operation)(runner.name + suffix))
        regions = self.admin.regions()
        self.assertEqual(len(regions), 6 * len(self.runners))
        for region in regions:
            self.assertEqual(
                region.address // self.admin.config.segment_size,
                zlib.crc32(region.name.partition("/")[2].encode()) % 2,
                region.name,
            )

    def test_gap_in_a_log(self) -> None:
        self.addCleanup(self.reset, *self.runners.values())
        log, read = self.admin.log("l", "1MiB"), scenario.operation("read")
        for _ in range(40):
            log.append(bytes(50000))
        first = log.state().first
        for name, runner in self.runners.items():
            with self.subTest(name):
                for after in 1, 1, first - 2:
                    self.assertEqual(runner.run(read("l", after=after)), Failure("OUT_OF_RANGE"))
                    self.assertRegex(runner.message, rf"(?i)\b{first}\b.*skip_?gaps")
                for step in read("l"), read("l", after=first - 1), read("l", after=1, skip_gaps=True):
                    self.assertEqual([number for number, _ in runner.run(step)], [*range(first, 41)], step)

    def test_shell(self) -> None:
        """The command line has only some of the operations, so it has no runner."""
        self.addCleanup(self.reset, *self.runners.values())
        for kind, text, value in (
            ("text", "grün", "grün"),
            ("integer", str(-(2**63)), -(2**63)),
            ("real", "inf", float("inf")),
            ("json", '[1234567890123456789,"\\u0000"]', [1234567890123456789, "\0"]),
        ):
            self.grid.mcomp("dict", "put", "--type", kind, "--", "d", "shell", text)
            for name, runner in self.runners.items():
                self.check(runner, Step(kind, False, False, scenario.operation("get")("d", "shell"), value))
                self.check(runner, Step(kind, False, False, scenario.operation("put")("d", name, value), True))
                self.assertEqual(
                    self.grid.mcomp("dict", "get", "d", name).stdout.decode().replace(" ", ""), text + "\n"
                )
        for command in (("dict", "put", "d", "x"), ("jobs", "put", "q"), ("log", "append", "l")):
            for value in ["Gr\udcc3"], ["[" * 600 + "]" * 600, "--type", "json"], ['"\\ud800"', "--type", "json"]:
                self.assertNotEqual(self.grid.mcomp(*command, *value, check=False).returncode, 0, value)


def add_tests() -> None:
    for path in sorted(pathlib.Path(__file__).with_name("scenarios").glob("*.txt")):
        for one in scenario.load(path):
            name = re.sub(r"\W+", "_", f"test {path.stem} {one.title}")
            assert not hasattr(Scenarios, name), f"{path} has two scenarios named {one.title}"
            setattr(Scenarios, name, lambda self, selected=one: self.play(selected))


if __name__ == "__main__":
    sys.setrecursionlimit(5000)  # for deeply nested values
    add_tests()
    case.main()
