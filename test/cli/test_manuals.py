#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The man pages: sound, and telling of the options that there are, no more and no fewer."""
import os
import re
import shutil
import subprocess
import unittest

from cli import TOP, environment, run
from lib import case
from lib.grid import program

FOLDER = os.path.join(TOP, "docs", "man")
PAGES = {"mcomp.1": ("help", "--all"), "mcomp-status.1": ("status", "--help"), "mcomp-read.1": ("read", "--help"), "mcomp-write.1": ("write", "--help"),
         "mcomp-add.1": ("add", "--help"), "mcomp-cas.1": ("cas", "--help"), "mcomp-load.1": ("load", "--help"), "mcomp-save.1": ("save", "--help"),
         "mcomp-bench.1": ("bench", "--help"), "mcomp-txn.1": ("txn", "--help"), "mcomp-serve.1": ("serve", "--help"),
         "mcomp-watch.1": ("watch", "--help"), "mcomp-map.1": ("map", "--help"), "mcomp-lock.1": ("lock", "--help"),
         "mcomp-stats.1": ("stats", "--help"), "mcomp-clients.1": ("clients", "--help"), "mcomp-top.1": ("top", "--help"),
         "mcomp-dump.1": ("dump", "--help"), "mcomp-completion.1": ("completion", "--help"), "mcomp-init.1": ("init", "--help"),
         "mcomp-doctor.1": ("doctor", "--help"), "mcomp-recover.1": ("recover", "--help"), "mcomp-copies.1": ("copies", "--help"),
         "mcomp-run.1": ("run", "--help"),
         "mcomp-web.1": ("web", "--help"), "mcomp-dev.1": ("dev", "--help"), "mcomp-config.1": ("config", "check", "--help")}
GROUPS = {"mcomp-array.1": ("array", ("show",)),
          "mcomp-cert.1": ("cert", ("init", "node", "user", "admin", "renew", "list", "show")),
          "mcomp-dict.1": ("dict", ("create", "get", "put", "add", "remove", "entry", "ttl", "renew", "persist", "list", "clear",
                                    "load", "save", "status", "check", "drop")),
          "mcomp-machine.1": ("machine", ("list", "add", "replace", "remove", "revoke", "check", "cancel")),
          "mcomp-limiter.1": ("limiter", ("allow", "peek", "reset", "drop")),
          "mcomp-jobs.1": ("jobs", ("put", "schedule", "take", "work", "get", "cancel", "list", "failed", "retry", "remove", "status", "clear", "drop")),
          "mcomp-log.1": ("log", ("append", "read", "list", "status", "drop")),
          "mcomp-region.1": ("region", ("list", "show", "create", "grow", "drop", "trust", "repair", "scrub", "shrink")),
          "mcomp-table.1": ("table", ("list", "show", "save", "load", "drop")),
          "mcomp-snapshot.1": ("snapshot", ("now", "status", "list", "fetch", "unlabel", "show", "verify", "read", "diff",
                                             "restore"))}  # one page for several commands
OTHERS = ("mcompd.8", "mcomp-setup.8", "mcomp-snapd.8", "mcomp.cfg.5", "libmcomp.3", "nbdkit-mcomp-plugin.1")


def page(name):
    with open(os.path.join(FOLDER, name), encoding="utf-8") as file:
        return file.read()


def options_in_page(name):
    """`.Fl -json` and, on one line with others, `Fl c , -config`."""
    found = set()
    for line in page(name).splitlines():
        if re.match(r"\.(It |Op )?Fl ", line) or " Fl " in line:
            found |= set(re.findall(r"(?<=[ ,])-([a-z][a-z-]+)", line))
    return found


def options_in_help(text):
    return set(re.findall(r"^ +(?:-\w, )?--([a-z-]+)", text, re.M))


class Manuals(unittest.TestCase):
    def test_pages_tell_the_options_of_each_command(self):
        for name, arguments in PAGES.items():
            self.assertEqual(options_in_page(name), options_in_help(run(*arguments).stdout), name)

    def test_pages_of_groups_tell_the_options_of_all_their_commands(self):
        for name, (group, actions) in GROUPS.items():
            told = set().union(*(options_in_help(run(group, action, "--help").stdout) for action in actions))
            self.assertEqual(options_in_page(name), told, name)
            for action in actions:
                self.assertIn(f".Cm {group} {action}\n", page(name))
            self.assertEqual(set(re.findall(rf"^  {group} ([a-z]+)", run("help", group).stdout, re.M)), set(actions))

    def test_pages_tell_each_time_out_that_is_not_the_usual_one(self):
        commands = {name: [arguments] for name, arguments in PAGES.items()}
        commands |= {name: [(group, action, "--help") for action in actions] for name, (group, actions) in GROUPS.items()}
        commands["mcomp-txn.1"].append(("txn", "list", "--help"))
        for name, variants in commands.items():
            told = set(re.findall(r"(?:-timeout\n\(default|default (?:time-out)?[^0-9]*?is) (\d+) seconds", page(name)))
            defaults = {re.search(r"--timeout TIME .*\n.*; default (\d+)s", run(*arguments).stdout)[1] for arguments in variants}
            self.assertEqual(told, defaults - {"10"}, name)

    def test_pages_of_the_daemons_tell_their_options(self):
        for name in ("mcompd", "mcomp-snapd"):
            done = subprocess.run([program(name), "--help"], capture_output=True, text=True, env=environment(), check=True)
            self.assertEqual(options_in_page(f"{name}.8"), options_in_help(done.stdout))

    def test_every_page_is_known_and_installed(self):
        with open(os.path.join(TOP, "docs", "CMakeLists.txt"), encoding="utf-8") as file:
            installed = set(re.findall(r"man/(\S+\.\d)\b", file.read()))
        self.assertEqual(installed, set(os.listdir(FOLDER)))
        self.assertEqual(installed, {*PAGES, *GROUPS, *OTHERS})

    def test_references_between_pages_lead_somewhere(self):
        system = {"cat.1", "systemd.1", "fio.1", "nbdcopy.1", "nbdfuse.1", "nbdkit.1"}
        for name in (*PAGES, *GROUPS, *OTHERS):
            for title, section in re.findall(r"\bXr (\S+) (\d)", page(name)):
                self.assertIn(f"{title}.{section}", {*PAGES, *GROUPS, *OTHERS, *system}, name)

    def test_overview_names_every_command(self):
        for name in (*PAGES, *GROUPS):
            if name != "mcomp.1":
                self.assertIn(f".It Xr {name[:-2]} 1\n", page("mcomp.1"))

    @unittest.skipUnless(shutil.which("mandoc"), "mandoc is not installed")
    def test_mandoc_finds_nothing_to_warn_of(self):
        done = subprocess.run(["mandoc", "-T", "lint", "-W", "warning", *[os.path.join(FOLDER, name) for name in sorted(os.listdir(FOLDER))]],
                              capture_output=True, text=True, check=False)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "", ""))


if __name__ == "__main__":
    case.main()
