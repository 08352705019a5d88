#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: scripts/test_report.py [--no-skips] DIRECTORY

Prints the table that ends a run of scripts/test, and exits with 1 if anything failed. DIRECTORY has a JUnit file of ctest for each suite, STEP.PRESET.xml,
and the file `steps`, with a line "STEP STATUS SECONDS" for each step. --no-skips counts a test program that could not run at all as failed.
"""
import pathlib
import re
import sys
from dataclasses import dataclass, field
from xml.etree import ElementTree

SLOWEST = 10
SKIPPED_CASE = re.compile(r"\bskipped ['\"](.*)['\"]$", re.M)  # as Python's unittest prints it
SEED = re.compile(r"\bMCOMP_TEST_SEED=\d+")


@dataclass
class Step:
    name: str
    status: int
    seconds: int
    passed: int = 0
    failed: list[str] = field(default_factory=list)  # each with the command that repeats it
    skipped: list[str] = field(default_factory=list)  # each with its reason
    times: list[tuple[float, str]] = field(default_factory=list)


def last_line(text: str) -> str:
    return next((line.strip() for line in reversed(text.splitlines()) if line.strip()), "no reason given")


def read_suite(step: Step, path: pathlib.Path, allow_skips: bool) -> None:
    preset = path.suffixes[-2][1:]
    text = re.sub(r"[\x00-\x08\x0b\x0c\x0e-\x1f]", "", path.read_text(encoding="utf-8", errors="replace"))
    for test in ElementTree.fromstring(text).iter("testcase"):
        name, output = test.attrib["name"], test.findtext("system-out") or ""
        step.times.append((float(test.attrib["time"]), f"{name} ({preset})"))
        skipped = test.find("skipped")
        if test.attrib["status"] == "run":
            step.passed += 1
            step.skipped += [f"part of {name}: {reason}" for reason in sorted(set(SKIPPED_CASE.findall(output)))]
        elif skipped is not None and skipped.attrib["message"].startswith("SKIP_") and allow_skips:
            step.skipped.append(f"{name}: {last_line(output)}")
        else:
            seed = SEED.search(output)
            reason = f" could not run ({last_line(output)})" if skipped is not None else ""
            step.failed.append(f"{name}{reason}: {seed[0] + ' ' if seed else ''}ctest --preset {preset} -R '^{name}$'")


def read_steps(directory: pathlib.Path, allow_skips: bool) -> list[Step]:
    steps = []
    for line in (directory / "steps").read_text(encoding="utf-8").splitlines():
        name, status, seconds = line.split()
        step = Step(name, int(status), int(seconds))
        for path in directory.glob(f"{name}.*.xml"):
            read_suite(step, path, allow_skips)
        if step.status and not step.failed:
            step.failed.append(f"see its output above: scripts/test {name}")
        elif not step.times:  # the step is one check
            step.passed = 1
        steps.append(step)
    return steps


def print_list(title: str, lines: list[str]) -> None:
    if lines:
        print(f"\n{title}:", *lines, sep="\n  ")


def main() -> int:
    arguments = [argument for argument in sys.argv[1:] if argument != "--no-skips"]
    if len(arguments) != 1 or arguments[0].startswith("-"):
        print(__doc__, file=sys.stderr)
        return 2
    steps = read_steps(pathlib.Path(arguments[0]), "--no-skips" not in sys.argv)
    times = sorted((time for step in steps for time in step.times), reverse=True)
    print_list("slowest", [f"{seconds:5.0f} s  {name}" for seconds, name in times[:SLOWEST]])
    print_list("skipped", [f"{step.name}: {line}" for step in steps for line in step.skipped])
    print_list("FAILED", [f"{step.name}: {line}" for step in steps for line in step.failed])
    print(f"\n{'step':12} {'passed':>7} {'failed':>7} {'skipped':>8} {'time':>8}")
    for step in steps:
        print(f"{step.name:12} {step.passed:7} {len(step.failed):7} {len(step.skipped):8} {step.seconds:6} s")
    return 1 if any(step.failed for step in steps) else 0


if __name__ == "__main__":
    sys.exit(main())
