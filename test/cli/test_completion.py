#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Completion offers what help tells, for each command, in a real shell."""
import functools
import os
import pty
import re
import shutil
import subprocess
import tempfile
import unittest

from cli import commands, environment, run
from lib import case


@functools.cache
def completion_script():
    return run("completion", "bash").stdout


def complete(*words):
    """What bash offers behind these words; the last one may be a beginning."""
    script = completion_script() + """
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
_mcomp
printf '%s\\n' "${COMPREPLY[@]}"
"""
    done = subprocess.run(["bash", "--norc", "-c", script, "bash", "mcomp", *words], capture_output=True, text=True, env=environment(), check=True)
    assert done.stderr == "", done.stderr
    return set(done.stdout.splitlines()) - {""}


class Bash:
    """An interactive one, in a folder of its own, in which mcomp prints the words that it is given."""

    def __init__(self, folder):
        with open(os.path.join(folder, ".rc"), "w", encoding="utf-8") as file:
            file.write(run("completion", "bash").stdout + "\nPS1='ready> '; mcomp() { printf '<%s>' \"$@\"; echo; }; bind 'set enable-bracketed-paste off'\n")
        self.process, self.master = None, None
        self.folder = folder

    def __enter__(self):
        self.master, slave = pty.openpty()
        self.process = subprocess.Popen(["bash", "--noprofile", "--rcfile", ".rc", "-i"], stdin=slave, stdout=slave, stderr=slave, cwd=self.folder,
                                        env=environment(HOME=self.folder, TERM="dumb", COLUMNS="1000"), start_new_session=True)
        os.close(slave)
        self._until("ready> ")
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.master)

    def _some(self):
        try:
            return os.read(self.master, 65536).decode("utf-8", "replace")
        except OSError:  # Linux says EIO when the other side is closed
            return ""

    def _until(self, text):
        seen = ""
        while text not in seen:
            piece = self._some()
            assert piece, seen
            seen += piece
        return seen

    def words(self, line):
        """What mcomp gets when this is typed, with Tab behind it, and Enter."""
        os.write(self.master, line.encode() + b"\t\n")
        answer = self._until("ready> ").splitlines()
        return next((re.findall("<(.*?)>", at) for at in answer if at.startswith("<")), answer)


class Completion(unittest.TestCase):
    def test_every_command_is_offered(self):
        names = commands()
        self.assertGreater(len(names), 20)
        self.assertEqual({name.split()[0] for name in names} | {"help"}, complete(""))
        self.assertEqual({name.split()[0] for name in names} | {"help"}, complete("help", ""))
        for name in names:
            first, _, second = name.partition(" ")
            if second:
                self.assertIn(second, complete(first, ""), name)
                self.assertIn(second, complete("help", first, ""), name)

    def test_every_option_is_offered(self):
        for name in ["", *commands()]:
            text = run(*name.split(), "--help").stdout if name else run("help", "--all").stdout.split("\nOptions:")[1]
            told = set(re.findall(r"^ +(?:-\w, )?(--[a-z-]+)", text, re.M))
            self.assertEqual(complete(*name.split(), "--"), told, name)

    def test_values_and_beginnings(self):
        for line, offered in (("map --by ", {"time", "writes", "changes"}), ("snap", {"snapshot"}), ("-c x.cfg --json stat", {"status", "stats"}),
                              ("bench --op = tx", {"txn", "txn2"}), ("completion ", {"bash", "zsh"}), ("txn ", {"list"}), ("read 0x1000 ", {"all"}),
                              ("save --timeout 5s 0 a", {"all"}), ("status --node ", {"self"}), ("read ", set()), ("--timeout ", set()), ("add 0 -5 ", set()),
                              ("help load ", set()), ("load -- --", set()), ("map --by = time --", complete("map", "--"))):
            self.assertEqual(complete(*line.split(" ")), offered, line)

    def test_files_where_files_belong(self):
        """Wherever help has FILE, PATH or DIR, and nowhere else."""
        common = set.intersection(*(set(re.findall(r"--([a-z-]+)", run(name, "--help").stdout)) for name in ("read", "status", "top")))
        for name in commands():
            text = run(*name.split(), "--help").stdout
            for letter, option, value in re.findall(r"^ +(?:-(\w), )?--([a-z-]+) ([A-Z:]+)", text, re.M):
                if option in common and name not in ("read", "snapshot read"):  # all commands share these options
                    continue
                forms = [(f"--{option}",), (f"--{option}", "=")] + ([(f"-{letter}",)] if letter else [])
                for form in forms:
                    offered = complete(*name.split(), *form, "/etc")
                    self.assertEqual(offered, {"/etc"} if value in ("FILE", "PATH", "DIR") else set(), (name, form))
            operands = re.findall(r"\[?([A-Z]+)\]?", text.splitlines()[0].replace("[OPTION]...", ""))
            for i, operand in enumerate(operands):
                offered = complete(*name.split(), *["0"] * i, "/etc/pass")
                self.assertEqual("/etc/passwd" in offered, operand in ("FILE", "A", "B", "IDS", "ROWS"), (name, operand))

    def test_names_with_all_sorts_of_characters(self):
        names = ["my data.bin", "it's.bin", 'the "best".bin', "a=b.bin", "dol$lar.bin", "st*r.bin", "back\\slash.bin", "[x].bin", "früh.bin", "q?.bin"]
        with tempfile.TemporaryDirectory() as folder:
            for name in [*names, "st-r.bin"]:
                with open(os.path.join(folder, name), "w", encoding="utf-8"):
                    pass
            os.mkdir(os.path.join(folder, "one folder"))
            with Bash(folder) as bash:
                for name in names:
                    typed = re.sub(r"([^\w./])", r"\\\1", name[:name.index(".") - 1])
                    self.assertEqual(bash.words(f"mcomp load {typed}"), ["load", name])
                for typed, words in (("load 'my d", ["load", "my data.bin"]), ('load "my d', ["load", "my data.bin"]),
                                     ("load ~/my", ["load", f"{folder}/my data.bin"]),
                                     ("--config=my", ["--config=my data.bin"]), ("-c 'my", ["-c", "my data.bin"]),
                                     ("snapshot list --directory o", ["snapshot", "list", "--directory", "one folder/"])):
                    self.assertEqual(bash.words(f"mcomp {typed}"), words, typed)

    @unittest.skipUnless(shutil.which("zsh"), "zsh is not installed")
    def test_zsh_takes_its_script(self):
        script = "autoload -U compinit; compinit -D -u\n" + run("completion", "zsh").stdout + "\n"
        script += "(( $+functions[_mcomp] )) && [[ ${_comps[mcomp]} == _mcomp ]] && echo there"
        done = subprocess.run(["zsh", "-f", "-c", script], capture_output=True, text=True, env=environment(), check=False)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "there\n", ""))

    def test_another_shell(self):
        done = run("completion", "fish")
        self.assertEqual((done.returncode, done.stdout), (2, ""))
        self.assertIn("bash or zsh", done.stderr)


if __name__ == "__main__":
    case.main()
