# SPDX-License-Identifier: Apache-2.0
"""Nodes with two server processes, of which one serves: the cases of test/clients/pair_host.py."""
import asyncio
import concurrent.futures
import json
import subprocess
import sys
import unittest

from support import ROOT

import mcomp
import mcomp.aio
from lib.waiting import PATIENCE_S

ADDRESS, BYTES_AT = 0, 64


class Helper:
    """A program of test/clients, which obeys commands."""

    def __init__(self, name, *arguments):
        command = [sys.executable, ROOT / "test" / "clients" / name, *arguments]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.told = json.loads(self.process.stdout.readline())

    def do(self, command):
        """Returns the result."""
        print(json.dumps(command), file=self.process.stdin, flush=True)
        answer = json.loads(self.process.stdout.readline())
        if "error" in answer:
            raise AssertionError(f"{command}: {answer['error']}")
        return answer["ok"]

    def close(self):
        """End it."""
        with self.process:
            self.process.stdin.close()


class Blocking:
    """A mcomp.Grid, whose calls are made by a thread. address: all that is known of it; None: there is a configuration."""

    def __init__(self, config, address):
        self.grid = mcomp.Grid.connect(address, timeout=PATIENCE_S) if address else mcomp.Grid(config, timeout=PATIENCE_S)
        self.thread = concurrent.futures.ThreadPoolExecutor(1)

    def begin(self, name, *arguments):
        """A call."""
        return self.thread.submit(getattr(self.grid, name), *arguments[:-1], timeout=arguments[-1])

    def close(self):
        """It and its thread."""
        self.grid.close()
        self.thread.shutdown()


class Asynchronous(Blocking):
    """A mcomp.aio.Grid, whose loop runs in a thread."""

    def __init__(self, config, address):  # pylint: disable=super-init-not-called
        self.loop = asyncio.new_event_loop()
        self.thread = concurrent.futures.ThreadPoolExecutor(1)
        self.running = self.thread.submit(self.loop.run_forever)
        self.grid = mcomp.aio.Grid(config, timeout=PATIENCE_S)
        if address:
            self.grid = asyncio.run_coroutine_threadsafe(mcomp.aio.Grid.connect(address, timeout=PATIENCE_S), self.loop).result()

    def begin(self, name, *arguments):
        return asyncio.run_coroutine_threadsafe(getattr(self.grid, name)(*arguments[:-1], timeout=arguments[-1]), self.loop)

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
        """Make it, and compare what comes of it."""
        name, given = {"add": ("fetch_add", [ADDRESS, 1]), "write": ("write", [BYTES_AT, b"x"]), "read": ("read", [BYTES_AT, 1])}[step["call"]]
        under_way = client.begin(name, *given, step.get("timeout_ms", PATIENCE_S * 1000) / 1000)
        for command in step.get("meanwhile", []):
            self.host.do(command)
        if "error" not in step:
            found = under_way.result()
            if "before" in step:
                self.assertEqual(str(found), step["before"])
            return
        with self.assertRaises(mcomp.Error) as caught:
            under_way.result()
        self.assertIn(caught.exception.status.name, step["error"])
        self.assertEqual(bool(caught.exception.unknown), step.get("unknown", False), caught.exception)
        for word in step.get("contains", []):
            self.assertIn(word, str(caught.exception))

    def play(self, case, kind):
        """One case."""
        client = None
        self.host.do(["reset"])
        try:
            for step in case["steps"]:
                if "open" in step or "connect" in step:
                    client = kind(self.host.told["config"], self.host.told["addresses"][step["connect"]] if "connect" in step else None)
                elif "host" in step:
                    found = self.host.do(step["host"])
                    self.assertEqual(found, step.get("ok", found), step)
                else:
                    self.call(client, step)
        finally:
            if client is not None:
                client.close()

    def test_blocking(self):
        for case in self.host.told["cases"]:
            with self.subTest(case["name"]):
                self.play(case, Blocking)

    def test_asynchronous(self):
        for case in self.host.told["cases"]:
            with self.subTest(case["name"]):
                self.play(case, Asynchronous)
