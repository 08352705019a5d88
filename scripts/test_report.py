#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: scripts/test_report.py [--no-skips] DIRECTORY

Prints the table that ends a run of scripts/test, and exits with 1 if anything failed. DIRECTORY has a JUnit file of ctest for each suite, STEP.PRESET.xml,
and the file `steps`, with a line "STEP STATUS SECONDS" for each step. --no-skips counts a test program that could not run at all as failed.
Each failure comes with an excerpt of its test's output, or of STEP.log. All failures and the table fit on one page, in case only the end of a log is kept.
"""
import pathlib
import re
import sys
from dataclasses import dataclass, field
from xml.etree import ElementTree

SLOWEST = 10
SKIPPED_CASE = re.compile(r"\bskipped ['\"](.*)['\"]$", re.M)  # as Python's unittest prints it
SEED = re.compile(r"\bMCOMP_TEST_SEED=\d+")

FAILURE_LINES = 48  # for all failures together, unless there are more than half as many
EXCERPT_LINES = 15
EXCERPT_COLUMNS = 300
SANITIZER_SUMMARY = re.compile(r"^SUMMARY: \w+Sanitizer.*|^\S+: runtime error: .*", re.M)
UNITTEST_FAILURE = re.compile(r"^={70}\n((?:FAIL|ERROR): .*)\n(?:.*\n)?-{70}\n((?s:.*?))(?=^={70}$|^-{70}$|\Z)", re.M)
PYTHON_FRAME = re.compile(r'^  File "(?:.*/)?(.*)", line (\d+), in .*\n(?:    (.*)\n)?(?:    .*\n)*', re.M)
OTHER_FAILURE = re.compile(r"^\s*(?:\[  ERROR   \]|\[   LINE   \]|--- FAIL: |panic: |not ok |✖ )", re.M)  # cmocka, Go, Node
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
    passed: int = 0
    failed: list[Failure] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)  # each with its reason
    times: list[tuple[float, str]] = field(default_factory=list)


def last_line(text: str) -> str:
    return next((line.strip() for line in reversed(text.splitlines()) if line.strip()), "no reason given")


def lines_of(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines() if line.strip()]


def shorten_traceback(traceback: str, limit: int) -> list[str]:
    """Returns the innermost frames, one line each, and the start of the exception's message."""
    traceback = traceback.rpartition("\nTraceback (most recent call last):")[2]
    matches = list(PYTHON_FRAME.finditer(traceback))
    frames = [f"{match[1]}:{match[2]}: {match[3] or ''}" for match in matches]
    message = lines_of(traceback[matches[-1].end() if matches else 0:])[:max(limit - len(frames), limit // 2, 1)]
    while len(frames) + len(message) > limit:  # the frames of the test itself say more than those of its helpers
        frames.remove(next((frame for frame in frames if not frame.startswith("test_")), frames[0]))
    return frames + message


def find_excerpt(output: str, limit: int) -> list[str]:
    """Returns up to `limit` lines: the summaries of sanitizers, and then the first failed case or else the end of the output."""
    lines = list(dict.fromkeys(SANITIZER_SUMMARY.findall(output)))[:(limit + 1) // 2]
    cases = UNITTEST_FAILURE.findall(output)
    if cases:
        lines.append(cases[0][0] + (f", and {len(cases) - 1} more" if len(cases) > 1 else ""))
        lines += shorten_traceback(cases[0][1], max(1, limit - len(lines)))
    elif failure := OTHER_FAILURE.search(output):
        first, *rest = lines_of(output[failure.start():])
        lines += [first, *(line for line in rest if line.partition(" ")[0] not in NODE_DETAILS)]
    elif len(lines) < limit:
        lines += lines_of(output)[len(lines) - limit:]
    return [line[:EXCERPT_COLUMNS] for line in lines[:limit]]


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
            command = f"{seed[0] + ' ' if seed else ''}ctest --preset {preset} -R '^{name}$'"
            step.failed.append(Failure(f"{name}{reason} after {float(test.attrib['time']):.0f} s: {command}", output))


def read_steps(directory: pathlib.Path, allow_skips: bool) -> list[Step]:
    steps = []
    for line in (directory / "steps").read_text(encoding="utf-8").splitlines():
        name, status, seconds = line.split()
        step = Step(name, int(status), int(seconds))
        for path in directory.glob(f"{name}.*.xml"):
            read_suite(step, path, allow_skips)
        if step.status and not step.failed:
            log = directory / f"{name}.log"
            output = log.read_text(encoding="utf-8", errors="replace") if log.exists() else ""
            step.failed.append(Failure(f"see its output above: scripts/test {name}", output))
        elif not step.times:  # the step is one check
            step.passed = 1
        steps.append(step)
    return steps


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
    if len(arguments) != 1 or arguments[0].startswith("-"):
        print(__doc__, file=sys.stderr)
        return 2
    steps = read_steps(pathlib.Path(arguments[0]), "--no-skips" not in sys.argv)
    times = sorted((time for step in steps for time in step.times), reverse=True)
    print_list("slowest", [f"{seconds:5.0f} s  {name}" for seconds, name in times[:SLOWEST]])
    print_list("skipped", [f"{step.name}: {line}" for step in steps for line in step.skipped])
    print_list("FAILED", describe_failures(steps))
    print(f"\n{'step':12} {'passed':>7} {'failed':>7} {'skipped':>8} {'time':>8}")
    for step in steps:
        print(f"{step.name:12} {step.passed:7} {len(step.failed):7} {len(step.skipped):8} {step.seconds:6} s")
    return 1 if any(step.failed for step in steps) else 0


if __name__ == "__main__":
    sys.exit(main())
