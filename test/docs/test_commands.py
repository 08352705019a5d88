#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that every mcomp, mcompd and mcomp-snapd command in the docs exists and accepts the options shown."""

import functools
import re
import subprocess
import unittest

import check_claims
from lib import case
from lib.grid import program

COMMANDS_MIN = 200  # lower bound; fewer means that this test no longer finds the commands
CALL = re.compile(r"(?:^|[\s;&|('=])(mcompd|mcomp-snapd|mcomp)((?: +(?!#|&|\||>|<|;|-- )[^\s;|&<>`]+)*)", re.M)
BEFORE_COMMAND = {"-c", "--config", "--connect", "--timeout"}  # options that take a value


@functools.cache
def help_of(*words):
    done = subprocess.run([program(words[0]), *words[1:], "--help"], capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else ""


def shown(text):
    """Extract the commands from shell blocks, without trailing comments, and from inline code."""
    for block in re.findall(r"^ *```console\n(.*?)^ *```$", text, re.S | re.M):
        for line in block.replace("\\\n", " ").splitlines():
            if re.match(r" *[$#] ", line):
                yield re.split(r" {3,}", line.strip()[2:])[0]
    yield from re.findall(r"`((?:sudo [^`\n]*)?mcomp[^`\n]*)`", re.sub(r"```.*?```", "", text, flags=re.S))


def calls(text):
    """[program, word, …] for each call in a line. Elsewhere mcomp is the name of a user, a Helm release or a plugin."""
    if not text.startswith(("nbdkit ", "helm ", "kubectl get ")):
        for match in CALL.finditer(text.replace("-u mcomp ", "")):
            yield [match.group(1), *match.group(2).split()]


def problems(name, *words):
    """Return the error in an invocation, if any."""
    words, command = list(words), [name]
    if name == "mcomp":
        while words and (words[0].startswith("-") or words[0] == "help"):
            del words[: 2 if words[0] in BEFORE_COMMAND else 1]
        while (
            words
            and words[0].isalpha()
            and len(command) < 3
            and help_of(*command, words[0]) not in ("", help_of(*command))
        ):
            command.append(words.pop(0))
        if len(command) == 1 and words and re.fullmatch(r"[a-z]+", words[0]):
            yield f"there is no command {words[0]}"
    for option in re.findall(r"(?<!\S)--[a-z][a-z-]*", " ".join(words)):
        if option != "--help" and not re.search(rf"(?<![\w-]){option}(?![\w-])", help_of(*command)):
            yield f"{' '.join(command)} has no option {option}"


class Commands(unittest.TestCase):
    def test_commands_of_the_pages(self):
        found, count = [], 0
        for page in [*check_claims.pages(), *check_claims.tree(["clients"], ("README.md",))]:
            if page == "CHANGELOG.md":  # it also names commands that are gone
                continue
            for text in shown(check_claims.read(page)):
                for call in calls(text):
                    count += 1
                    found += [f"{page}: {problem}: {text}" for problem in problems(*call)]
        self.assertFalse(found, "\n".join(["", *found]))
        self.assertGreater(count, COMMANDS_MIN)

    def test_what_is_wrong_is_found(self):
        self.assertEqual(
            list(problems("mcomp", "--json", "snapshot", "now", "--soon")), ["mcomp snapshot now has no option --soon"]
        )
        self.assertEqual(list(problems("mcomp", "-c", "x.cfg", "reed", "0")), ["there is no command reed"])
        self.assertEqual(list(problems("mcompd", "--config=x", "--forget")), ["mcompd has no option --forget"])


if __name__ == "__main__":
    case.main()
