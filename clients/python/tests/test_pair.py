# SPDX-License-Identifier: Apache-2.0
"""Failover between the two server processes of a replicated node: runs the cases in test/clients/pair_host.py."""

import asyncio
import concurrent.futures
import json
import subprocess
import sys
import unittest

from support import ROOT

import mcomp
import mcomp.aio
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S

ADDRESS, BYTES_AT = 0, 64


class Helper:
    """A helper program from test/clients, controlled by JSON commands on its stdin."""

    def __init__(self, name, *arguments):
        command = [sys.executable, ROOT / "test" / "clients" / name, *arguments]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.info = json.loads(self.process.stdout.readline())

    def send_command(self, command):
        """Sends a command and returns its result."""
        print(json.dumps(command), file=self.process.stdin, flush=True)
        answer = json.loads(self.process.stdout.readline())
        if "error" in answer:
            raise AssertionError(f"{command}: {answer['error']}")
        return answer["ok"]

    def close(self):
        """Stops the program."""
        with self.process:
            self.process.stdin.close()


class BlockingClient:
    """Runs the calls of a mcomp.Grid in a thread. Connects to `address` if it is given, or else uses `config`."""

    def __init__(self, config, address):
        self.grid = (
            mcomp.Grid.connect(address, timeout=PATIENCE_S) if address else mcomp.Grid(config, timeout=PATIENCE_S)
        )
        self.thread = concurrent.futures.ThreadPoolExecutor(1)

    def start_call(self, name, *arguments):
        """Starts a call and returns its future. The last argument is the timeout."""
        return self.thread.submit(getattr(self.grid, name), *arguments[:-1], timeout=arguments[-1])

    def close(self):
        """Closes the grid and stops the thread."""
        self.grid.close()
        self.thread.shutdown()


class AsyncClient(BlockingClient):
    """Runs the calls of a mcomp.aio.Grid on an event loop in a thread."""

    def __init__(self, config, address):  # pylint: disable=super-init-not-called
        self.loop = asyncio.new_event_loop()
        self.thread = concurrent.futures.ThreadPoolExecutor(1)
        self.running = self.thread.submit(self.loop.run_forever)
        self.grid = mcomp.aio.Grid(config, timeout=PATIENCE_S)
        if address:
            self.grid = asyncio.run_coroutine_threadsafe(
                mcomp.aio.Grid.connect(address, timeout=PATIENCE_S), self.loop
            ).result()

    def start_call(self, name, *arguments):
        return asyncio.run_coroutine_threadsafe(
            getattr(self.grid, name)(*arguments[:-1], timeout=arguments[-1]), self.loop
        )

    def close(self):
        asyncio.run_coroutine_threadsafe(self.grid.close(), self.loop).result()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.shutdown()
        self.loop.close()


class Pairs(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.host = Helper("pair_host.py")
        cls.addClassCleanup(cls.host.close)

    def call(self, client, step):
        """Makes the step's call and checks its outcome."""
        name, given = {
            "add": ("fetch_add", [ADDRESS, 1]),
            "write": ("write", [BYTES_AT, b"x"]),
            "read": ("read", [BYTES_AT, 1]),
        }[step["call"]]
        future = client.start_call(name, *given, step.get("timeout_ms", PATIENCE_S * 1000) / 1000)
        for command in step.get("meanwhile", []):
            self.host.send_command(command)
        if "error" not in step:
            found = future.result()
            if "before" in step:
                self.assertEqual(str(found), step["before"])
            return
        error = future.exception()
        if error is not None:
            self.assertIsInstance(error, mcomp.Error)
            self.assertEqual(bool(error.unknown), step.get("unknown", False), error)
        status = "OK" if error is None else error.status.name
        if status not in step["error"] or not all(word in str(error) for word in step.get("contains", [])):
            self.assertIn(status, step.get("late", []), f"{step}: {error}")
            raise Late(f"{status}: {error}")

    def run_case(self, case, kind):
        """Runs one case with a client of the given class."""
        repeat_if_stalled(f"{self.id()} {case['name']}", case["margin_ms"] / 1000, lambda _: self.try_case(case, kind))

    def try_case(self, case, kind):
        client = None
        self.host.send_command(["reset"])
        try:
            for step in case["steps"]:
                if "open" in step or "connect" in step:
                    client = kind(
                        self.host.info["config"],
                        self.host.info["addresses"][step["connect"]] if "connect" in step else None,
                    )
                elif "host" in step:
                    found = self.host.send_command(step["host"])
                    if "ok" in step and found > step["ok"]:
                        raise Late(f"{step}: found {found}")
                    self.assertEqual(found, step.get("ok", found), step)
                else:
                    self.call(client, step)
        finally:
            if client is not None:
                client.close()

    def test_blocking(self):
        for case in self.host.info["cases"]:
            with self.subTest(case["name"]):
                self.run_case(case, BlockingClient)

    def test_asynchronous(self):
        for case in self.host.info["cases"]:
            with self.subTest(case["name"]):
                self.run_case(case, AsyncClient)
