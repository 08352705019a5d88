#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: scripts/test_report.py [--no-skips] DIRECTORY STEP...

Prints the summary of a run of scripts/test, and exits with 1 if anything failed, or if too many cases were repeated.
--no-skips counts a test program that could not run at all as failed. All failures and the table fit on one page, in
case only the end of a log is kept.

DIRECTORY has these files for each step:

  STEP.status       wall, user and system seconds, and the exit status; a step without them has failed
  STEP.log          the output
  STEP.PRESET.xml   ctest's JUnit file, if the step ran ctest
  STEP.times        "NAME WALL CPU" for each test, from test/launch.py
  STEP.repeats      one line for each repeat after a stall, from test/lib/stalls.py
"""

import pathlib
import re
import sys
from dataclasses import dataclass, field
from xml.etree import ElementTree

COSTLIEST = 10
REPEAT_BUDGET = 5  # for a whole run
CPU_SECONDS_PER_REPEAT = 900  # gives long runs a larger budget
SKIPPED_CASE = re.compile(r"\bskipped ['\"](.*)['\"]$", re.M)  # as Python's unittest prints it
SEED = re.compile(r"\bMCOMP_TEST_SEED=\d+")

FAILURE_LINES = 48  # for all failures together, unless there are more than half as many
EXCERPT_LINES = 15
EXCERPT_COLUMNS = 300
SANITIZER_SUMMARY = re.compile(r"^SUMMARY: \w+Sanitizer.*|^\w+Sanitizer: CHECK failed.*|^\S+: runtime error: .*", re.M)
UNITTEST_FAILURE = re.compile(r"^={70}\n((?:FAIL|ERROR): .*)\n(?:.*\n)?-{70}\n((?s:.*?))(?=^={70}$|^-{70}$|\Z)", re.M)
PYTHON_FRAME = re.compile(r'^  File "(?:.*/)?(.*)", line (\d+), in .*\n(?:    (.*)\n)?(?:    .*\n)*', re.M)
# cmocka, Go, Node
OTHER_FAILURE = re.compile(r"^\s*(?:\[  ERROR   \]|\[   LINE   \]|--- FAIL: |panic: |not ok |✖ )", re.M)
NODE_DETAILS = ("---", "duration_ms:", "type:", "failureType:")


@dataclass
class Failure:
    title: str  # with the command that repeats the test
    output: str


@dataclass
class Step:
    name: str
    status: int
    seconds: int
    cpu_seconds: int
    passed: int = 0
    failed: list[Failure] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)  # each with its reason
    times: list[tuple[float, float, str]] = field(default_factory=list)  # CPU and wall seconds of each test
    repeats: list[str] = field(default_factory=list)


def last_line(text: str) -> str:
    return next((line.strip() for line in reversed(text.splitlines()) if line.strip()), "no reason given")


def lines_of(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines() if line.strip()]


def shorten_traceback(traceback: str, limit: int) -> list[str]:
    """Returns the innermost frames, one line each, and the start of the exception's message."""
    traceback = traceback.rpartition("\nTraceback (most recent call last):")[2]
    matches = list(PYTHON_FRAME.finditer(traceback))
    frames = [f"{match[1]}:{match[2]}: {match[3] or ''}" for match in matches]
    message = lines_of(traceback[matches[-1].end() if matches else 0 :])[: max(limit - len(frames), limit // 2, 1)]
    while len(frames) + len(message) > limit:  # the frames of the test itself say more than those of its helpers
        frames.remove(next((frame for frame in frames if not frame.startswith("test_")), frames[0]))
    return frames + message


def find_excerpt(output: str, limit: int) -> list[str]:
    """Returns up to `limit` lines: the summaries of sanitizers, and then the first failed case or else the end of the
    output."""
    lines = list(dict.fromkeys(SANITIZER_SUMMARY.findall(output)))[: (limit + 1) // 2]
    cases = UNITTEST_FAILURE.findall(output)
    if cases:
        lines.append(cases[0][0] + (f", and {len(cases) - 1} more" if len(cases) > 1 else ""))
        lines += shorten_traceback(cases[0][1], max(1, limit - len(lines)))
    elif failure := OTHER_FAILURE.search(output):
        first, *rest = lines_of(output[failure.start() :])
        lines += [first, *(line for line in rest if line.partition(" ")[0] not in NODE_DETAILS)]
    elif len(lines) < limit:
        lines += lines_of(output)[len(lines) - limit :]
    return [line[:EXCERPT_COLUMNS] for line in lines[:limit]]


def read_suite(step: Step, path: pathlib.Path, allow_skips: bool) -> None:
    preset = path.suffixes[-2][1:]
    text = re.sub(r"[\x00-\x08\x0b\x0c\x0e-\x1f]", "", path.read_text(encoding="utf-8", errors="replace"))
    for test in ElementTree.fromstring(text).iter("testcase"):
        name, output = test.attrib["name"], test.findtext("system-out") or ""
        skipped = test.find("skipped")
        reasons = sorted(set(SKIPPED_CASE.findall(output)))
        if test.attrib["status"] == "run":
            step.passed += 1
            step.skipped += [f"part of {name}: {reason}" for reason in reasons]
        elif skipped is not None and skipped.attrib["message"].startswith("SKIP_") and allow_skips:
            step.skipped += [f"{name}: {reason}" for reason in reasons or [last_line(output)]]
        else:
            seed = SEED.search(output)
            reason = f" could not run ({last_line(output)})" if skipped is not None else ""
            command = f"{seed[0] + ' ' if seed else ''}ctest --preset {preset} -R '^{name}$'"
            step.failed.append(Failure(f"{name}{reason} after {float(test.attrib['time']):.0f} s: {command}", output))


def read_optional(path: pathlib.Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace") if path.exists() else ""


def read_step(directory: pathlib.Path, name: str, allow_skips: bool) -> Step:
    fields = read_optional(directory / f"{name}.status").split()
    wall, user, system, status = map(int, fields) if len(fields) == 4 else (0, 0, 0, 1)
    step = Step(name, status, wall, user + system, repeats=lines_of(read_optional(directory / f"{name}.repeats")))
    for line in lines_of(read_optional(directory / f"{name}.times")):
        test, test_wall, test_cpu = line.split()
        step.times.append((float(test_cpu), float(test_wall), f"{name}: {test}"))
    suites = list(directory.glob(f"{name}.*.xml"))
    for path in suites:
        read_suite(step, path, allow_skips)
    if step.status and not step.failed:
        step.failed.append(Failure(f"see its output above, or {name}.log", read_optional(directory / f"{name}.log")))
    elif not suites:  # the step is one check
        step.passed = 1
    return step


def print_list(title: str, lines: list[str]) -> None:
    if lines:
        print(f"\n{title}:", *lines, sep="\n  ")


def describe_failures(steps: list[Step]) -> list[str]:
    failures = [(step.name, failure) for step in steps for failure in step.failed]
    lines: list[str] = []
    for index, (name, failure) in enumerate(failures):
        share = (FAILURE_LINES - len(lines)) // (len(failures) - index)
        lines.append(f"{name}: {failure.title}")
        lines += [f"    {line}" for line in find_excerpt(failure.output, max(1, min(EXCERPT_LINES, share - 1)))]
    return lines


def main() -> int:
    arguments = [argument for argument in sys.argv[1:] if argument != "--no-skips"]
    if len(arguments) < 2 or arguments[0].startswith("-"):
        print(__doc__, file=sys.stderr)
        return 2
    steps = [read_step(pathlib.Path(arguments[0]), name, "--no-skips" not in sys.argv) for name in arguments[1:]]
    times = sorted((time for step in steps for time in step.times), reverse=True)[:COSTLIEST]
    print_list("most CPU time", [f"{cpu:4.0f} s CPU {wall:5.0f} s wall  {name}" for cpu, wall, name in times])
    print_list("skipped", [f"{step.name}: {line}" for step in steps for line in step.skipped])
    repeats = [f"{step.name}: {line}" for step in steps for line in step.repeats]
    print_list("repeated after a stall", repeats)
    print_list("FAILED", describe_failures(steps))
    print(f"\n{'step':12}", *(f"{title:>8}" for title in ("passed", "failed", "skipped", "repeats", "wall s", "CPU s")))
    for step in steps:
        row = (step.passed, len(step.failed), len(step.skipped), len(step.repeats), step.seconds, step.cpu_seconds)
        print(f"{step.name:12}", *(f"{number:8}" for number in row))
    budget = max(REPEAT_BUDGET, sum(step.cpu_seconds for step in steps) // CPU_SECONDS_PER_REPEAT)
    is_over_budget = len(repeats) > budget
    print(f"\n{'FAILED: too many ' if is_over_budget else ''}repeats: {len(repeats)}, with a budget of {budget}")
    return 1 if is_over_budget or any(step.failed for step in steps) else 0


if __name__ == "__main__":
    sys.exit(main())
