#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: scripts/test_costs.py [--update] DIRECTORY

Checks that CI fits its budget of CPU time. It adds up the times that test/costs records, so that a slow or busy machine
does not make it fail. Only a test that has no record yet counts with its time in the current run.

DIRECTORY has the results of `.ci/run`, as scripts/test_report.py describes them. --update records their times first.
"""

import pathlib
import sys

from test_report import read_step

COSTS = pathlib.Path(__file__).resolve().parents[1] / "test" / "costs"
BUDGET_S = 5400  # 45 minutes on two cores
STEPS = "quick install build rest build-asan asan build-tsan tsan tidy format lint cluster debian".split()
REMAINDER = "-"
HEADER = f"""\
# The CPU and wall seconds of each test in .ci/run. The name {REMAINDER} stands for the rest of a step, such as compiling.
# scripts/test_costs.py writes this file, and checks the sum. ctest starts the tests with the longest wall times first.
"""

Costs = dict[tuple[str, str], tuple[float, float]]  # CPU and wall seconds, by step and test


def read_results(directory: pathlib.Path) -> Costs:
    costs: Costs = {}
    for name in STEPS:
        step = read_step(directory, name, allow_skips=True)
        tests = {(step.name, test.rpartition(" ")[2]): (cpu, wall) for cpu, wall, test in step.times}
        tests.pop((step.name, step.name), None)  # a step that is one command
        costs |= tests
        costs[step.name, REMAINDER] = max(0, step.cpu_seconds - sum(cpu for cpu, _ in tests.values())), step.seconds
    return costs


def read_costs() -> Costs:
    rows = (line.split() for line in COSTS.read_text(encoding="utf-8").splitlines() if not line.startswith("#"))
    return {(step, test): (float(cpu), float(wall)) for step, test, cpu, wall in rows}


def write_costs(costs: Costs) -> None:
    lines = [f"{step:10} {test:40} {cpu:6.1f} {wall:5.0f}\n" for (step, test), (cpu, wall) in sorted(costs.items())]
    COSTS.write_text(HEADER + "".join(lines), encoding="utf-8")


def main() -> int:
    *options, directory = sys.argv[1:] or ["--help"]
    if options not in ([], ["--update"]) or not pathlib.Path(directory).is_dir():
        print(__doc__, file=sys.stderr)
        return 2
    costs = read_costs()
    results = read_results(pathlib.Path(directory))
    if options:
        costs = results
        write_costs(costs)
    total = sum(cpu for cpu, _ in (results | costs).values())
    if unrecorded := len(results.keys() - costs.keys()):
        print(f"test/costs lacks {unrecorded} rows. To record this run: {sys.argv[0]} --update {directory}")
    print(f"CI's CPU time is {total:.0f} s by test/costs, with a budget of {BUDGET_S} s")
    if total <= BUDGET_S:
        return 0
    print("Shorten the costliest tests, or label them `long`. Then run .ci/run, and this script with --update.")
    return 1


if __name__ == "__main__":
    sys.exit(main())
