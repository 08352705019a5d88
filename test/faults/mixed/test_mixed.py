#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Mixes features and failures on real processes, and compares the grid with a model.

A seed chooses the setup, about half of the actions, and the steps. It does not fix the timing, so a failing seed keeps
its logs, and each fault needs a test of its own. Adding an action changes the steps of all seeds.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import dataclasses
import itertools
import logging
import multiprocessing
import os
import random
import shutil
import sys
import tempfile
import time
import traceback
import unittest
from multiprocessing.connection import Connection
from pathlib import Path

import array_actions  # noqa: F401 (registers its actions)
import concurrent_actions  # noqa: F401 (registers its actions)
import table_actions  # noqa: F401 (registers its actions)
from admin_actions import ask_doctor
from cluster import LAST_RELEASE, Cluster, Setup
from failure_actions import upgrade
from lib import case, hosts, network, releases
from model import MIB, expect
from scenario import ACTIONS, Scenario

DURABILITIES = ("snapshots", "journal-1s", "journal-always", "two-copies", "two-copies-journal")
WARM_UP_STEPS = 20
# A run of at least COUNTED_STEPS proves too little if it has fewer of these for each COUNTED_STEPS.
COUNTED_STEPS = 5000
MINIMUMS = {
    "comparisons of the past": 35,
    "updates": 50,
    "strided updates": 50,
    "reductions": 15,
    "table updates": 40,
    "table reads": 5,
    "publications": 2,
    "removals of idle rows": 2,
    "direct reads": 1,
    "labels": 2,
    "bursts": 15,
    "paced snapshots": 2,
    "slow disks": 1,
    "kills in long changes": 2,
    "failbacks": 2,
}
CRASH = r"killed by signal (?!9 |15 )|op=watchdog|Sanitizer"


def choose_setup(rng: random.Random, options: argparse.Namespace) -> Setup:
    is_production = rng.random() < 0.3 or options.production
    durability = options.durability or ("two-copies-journal" if is_production else rng.choice(DURABILITIES))
    has_tls, starts_old = is_production or rng.random() < 0.2, rng.random() < 0.25 and not options.no_upgrade
    setup = Setup(durability, rng.choice([1, 2, 3, 3]), rng.choice([8, 8, 8, 16]) * MIB, has_tls, False, starts_old)
    return dataclasses.replace(setup, nodes=3, has_read_lease=rng.random() < 0.4) if setup.has_copies else setup


def run_steps(run: Scenario, options: argparse.Namespace) -> None:
    run.start()
    while run.steps < WARM_UP_STEPS:
        run.step(only_data=True)
    upgrade(run)
    for name in options.first:
        ACTIONS[name].function(run)
    while run.steps < options.steps and len(run.faults) < 3:
        run.step()
        run.verify_if_failed_back()
    run.cluster.fail_back()
    run.verify("at the end")
    ask_doctor(run)
    expect(run.cluster.search_logs(CRASH), [], "crashes")


def run_seed(seed: int, setup: Setup, options: argparse.Namespace, results: Connection) -> None:
    """Sends the number of steps, the faults and the counts. Must have its own process, which it ends."""
    top = Path(tempfile.mkdtemp(prefix=f"mcomp-mixed-{seed}-", dir="/var/tmp"))  # journals refuse a tmpfs
    os.environ.update(XDG_CONFIG_HOME=str(top), TMPDIR=str(top))
    actions = [name for name in ACTIONS if name == "put_keys" or random.Random(f"{seed}/{name}").random() < 0.55]
    with contextlib.closing(Cluster(top, setup)) as cluster:
        run = Scenario(seed, cluster, options.actions or actions)
        try:
            run_steps(run, options)
        except Exception as error:
            run.log(traceback.format_exc())
            run.report(f"{type(error).__name__}: {error}")
            for words in ["doctor"], ["region", "list"], ["snapshot", "now"]:
                run.log(cluster.mcomp(*words, check=False, timeout_s=3).stdout)
        for writer in run.writers:
            writer.kill()
        run.background.shutdown()
    if run.faults:
        for path in [*top.rglob("*.mcjournal"), *top.glob("new/*"), *top.glob("old/*")]:
            path.unlink()
        print(*(f"FAULT at {fault}" for fault in run.faults), f"steps and logs: {top}", sep="\n", flush=True)
    else:
        shutil.rmtree(top)
    results.send((run.steps, run.faults, run.counts))
    os._exit(0)  # the clients would wait for the grid to take back their locks and jobs


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    seconds = float(os.environ.get("MCOMP_MIXED_SECONDS") or 2700)
    action_list = {"nargs": "+", "default": [], "choices": ACTIONS, "metavar": "ACTION"}
    parser.add_argument("--seed", type=int, default=int(time.time()), help="the first seed; by default, a new one")
    parser.add_argument("--seconds", type=float, default=seconds, help="start no further seed after this time")
    parser.add_argument("--steps", type=int, default=400, help="for each seed")
    parser.add_argument("--keep-going", action="store_true", help="continue after a seed has failed")
    parser.add_argument("--production", action="store_true", help="always use two copies, journals and TLS")
    parser.add_argument("--durability", choices=DURABILITIES, help="as for mcomp init")
    parser.add_argument("--no-upgrade", action="store_true", help="never build and run the last release's servers")
    parser.add_argument("--actions", help="choose only among these", **action_list)
    parser.add_argument("--first", help="run each of these once, after the first data is stored", **action_list)
    return parser.parse_args()


def find_obstacle() -> str | None:
    try:
        releases.sources(LAST_RELEASE)
    except unittest.SkipTest as error:
        return str(error)
    return network.enter() or hosts.check_support()


def main() -> int:
    options = parse_options()
    if obstacle := find_obstacle():
        print(f"skipped: {obstacle}")
        return case.EXIT_SKIPPED
    logging.getLogger("mcomp").setLevel(logging.ERROR)
    deadline, total_steps, failed = time.monotonic() + options.seconds, 0, []
    totals: collections.Counter[str] = collections.Counter()
    for seed in itertools.count(options.seed):
        start, setup = time.monotonic(), choose_setup(random.Random(seed), options)
        receiver, sender = multiprocessing.Pipe(duplex=False)
        process = multiprocessing.get_context("fork").Process(target=run_seed, args=(seed, setup, options, sender))
        process.start()
        sender.close()
        steps, faults, counts = receiver.recv()
        process.join()
        total_steps += steps
        totals += counts
        failed += [seed] * bool(faults)
        kind, verdict = "production" if setup.is_production else setup.durability, "FAILED" if faults else "ok"
        print(f"seed {seed}: {kind}, {steps} steps, {time.monotonic() - start:.0f} s: {verdict}", flush=True)
        if time.monotonic() > deadline or (failed and not options.keep_going):
            break
    print(f"{total_steps} steps; failed seeds: {failed or 'none'}")
    print(", ".join(f"{count} {name}" for name, count in sorted(totals.items())))
    is_restricted = options.actions or options.durability
    too_few = [
        name
        for name, least in MINIMUMS.items()
        if totals[name] < least * (total_steps // COUNTED_STEPS) and not is_restricted
    ]
    if too_few:
        print(f"FAULT: too few {', '.join(too_few)}")
    return int(bool(failed or too_few))


if __name__ == "__main__":
    sys.exit(main())
