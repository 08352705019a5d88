# SPDX-License-Identifier: Apache-2.0
"""Runs test/clients/counter in each language, and checks the result of every call.

Each program increments the keys in its arguments in turn. For each call it prints the key, the duration in
milliseconds, and the new value or the error."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from application import Application
from lib.waiting import wait_until

KEYS = 16  # for each client: enough to reach all nodes
COMMANDS = {
    "python": "python3 /clients/counter-python.py",
    "go": "/clients/counter-go",
    "javascript": "node /clients/counter-javascript.mjs",
    "python-released": "env PYTHONPATH=/clients/python-released python3 /clients/counter-python.py",
}


class Counters:
    """The programs run until the application's pod is deleted."""

    def __init__(self, application: Application) -> None:
        self.application = application
        self.values: Counter[str] = Counter()  # by key
        self.calls: Counter[str] = Counter()  # checked so far, by client
        application.python("import mcomp; mcomp.Grid().dict('counters', nodes='all').add('created')")
        with self.during("the start"):
            for client, command in COMMANDS.items():
                keys = " ".join(f"{client}/{i}" for i in range(KEYS))
                application.shell(f"exec >/tmp/{client} 2>&1; {command} {keys} &")

    @contextmanager
    def during(self, event: str) -> Iterator[None]:
        """Checks that each call during the block counted exactly once, and prints each client's longest pause."""
        yield
        pauses = ", ".join(f"{client} {self._check(client)} ms" for client in COMMANDS)
        print(f"\nlongest pause during {event}: {pauses}; {self.calls.total()} calls so far", end=" ", flush=True)

    def _check(self, client: str) -> int:
        """Waits until the client has incremented each key again. Returns its longest call since the last check."""
        durations = self._check_new_calls(client)
        needed = len(durations) + KEYS + 1

        def has_advanced() -> bool:
            durations.extend(self._check_new_calls(client))
            return len(durations) >= needed

        wait_until(has_advanced, what=f"further calls of {client}")
        return max(durations)

    def _check_new_calls(self, client: str) -> list[int]:
        """Returns the calls' durations."""
        output = self.application.shell(f"tail -n +{self.calls[client] + 1} /tmp/{client}")
        lines = output.split("\n")[:-1]  # the last one is incomplete
        for i, line in enumerate(lines):
            key, *rest = line.split(" ", 2)
            self.values[key] += 1
            if rest[1:] != [str(self.values[key])]:
                raise AssertionError(
                    "\n".join([f"{client} should have counted {self.values[key]}:", *lines[i : i + 20]])
                )
        self.calls[client] += len(lines)
        return [int(line.split()[1]) for line in lines]
