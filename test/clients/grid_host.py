#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: test/clients/grid_host.py [OPTIONS]

A grid of real processes (test/lib/grid.py) for tests in any language. OPTIONS are those of class Grid as JSON: '{"nodes": 3, "snapd": true}'. With "copies": 2
each node has a second process (test/lib/replicated.py). With "journal": "always" each node has a journal (test/lib/journaled.py). With "unknown":
[OPERATION, ...] node 0 answers as one of an earlier release (test/lib/old_release.py). With "users": {"shop": "names = ...", ...} the grid
has TLS and these user sections (test/lib/names.py); this excludes "copies" and "journal".
When the grid serves, a line of JSON on standard output has "config", the path of its mcomp.cfg, "directory", where its files lie, and "environment",
variables that a client needs: those of its certificate if the grid is secured. Then each line of standard input is a command, answered by one
line: {"ok": RESULT} or {"error": TEXT}.

    ["kill", NODE]            kill a node's server, and wait for its end
    ["kill", NODE, 15]        stop it in order
    ["start", NODE]           start it again, and wait until it serves
    ["reset", NODE]           after "kill": let its memory go, so that it begins with zeros when it is started
    ["signal", NODE, NAME]    send a signal to it, such as "SIGSTOP" and "SIGCONT"
    ["mcomp", ARGUMENT, ...]  run the command line; RESULT is what it printed
    ["lose", NODE, NAME]      with two copies: send a signal to the process that serves the node, and wait until the other one does
    ["return", NODE]          after that: start it again, or let it go on, and wait until there are two copies
    ["credentials", USER]     with users: RESULT is the user's "environment"; the one in the first line is an administrator's
    ["users", SECTIONS]       with users: replace all user sections, and wait until the servers have reloaded them

With the end of standard input the grid ends. Exit status 0: all was in order, and nothing was left behind.
"""
import contextlib
import functools
import json
import os
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from lib.grid import Grid  # noqa: E402
from lib.journaled import Journaled  # noqa: E402
from lib.names import NamesGrid  # noqa: E402
from lib.old_release import OldReleaseRelay  # noqa: E402
from lib.replicated import HOME, PRIMARY, SECOND, ReplicatedGrid  # noqa: E402
from lib.waiting import wait_until  # noqa: E402


def lose(grid, node, name):
    """See above."""
    side = grid.primary(node)
    process = grid.processes[node, side]
    process.kill(signal.Signals[name])
    if signal.Signals[name] != signal.SIGSTOP:
        process.wait()
    wait_until(lambda: grid.status(node, 1 - side).get("copy_role") == PRIMARY, what=f"the other process of node {node} to serve it")


def bring_back(grid, node):
    """See above."""
    for side in (HOME, SECOND):
        if grid.processes[node, side].process.poll() is None:
            grid.processes[node, side].kill(signal.SIGCONT)
        else:
            grid.start_processes((node, side))
    grid.primary(node)


def obey(grid, verb, *arguments):
    if verb == "kill":
        grid.kill(*arguments)
    elif verb == "start":
        grid.start(*arguments)
    elif verb == "reset":
        grid.run("--reset", node=arguments[0])
    elif verb == "signal":
        grid.servers[arguments[0]].kill(signal.Signals[arguments[1]])
    elif verb == "lose":
        lose(grid, *arguments)
    elif verb == "return":
        bring_back(grid, *arguments)
    elif verb == "credentials":
        return grid.credentials(*arguments)
    elif verb == "users":
        grid.set_users(*arguments)
    elif verb == "mcomp":
        return grid.mcomp(*arguments).stdout.decode()
    else:
        raise ValueError(f"{verb} is no command; there are kill, start, reset, signal, lose, return, credentials, users and mcomp")
    return None


def say(message):
    print(json.dumps(message), flush=True)


def main():
    options = json.loads(sys.argv[1] if len(sys.argv) > 1 else "{}")
    unknown, journal = options.pop("unknown", ()), options.pop("journal", None)
    kind = ReplicatedGrid if options.pop("copies", 1) > 1 else functools.partial(Journaled, root=f'journal = "{journal}"') if journal else Grid
    if "users" in options:
        kind = NamesGrid
    with contextlib.ExitStack() as stack:
        grid = stack.enter_context(kind(**options))
        if unknown:
            stack.enter_context(OldReleaseRelay(grid, *unknown))
        files = ("MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY")
        say({"config": grid.config, "directory": grid.directory, "environment": {name: os.environ[name] for name in files if grid.tls}})
        for line in sys.stdin:
            try:
                say({"ok": obey(grid, *json.loads(line))})
            except (AssertionError, OSError, ValueError, LookupError, TypeError) as error:
                say({"error": f"{type(error).__name__}: {error}"})


if __name__ == "__main__":
    main()
