#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The tarball's programs as an unprivileged user, in a root file system with only glibc 2.28.

`run` starts this in new namespaces. The shell and Python stay outside that root, and wrappers enter it."""

import json
import os
import shutil
import ssl
import subprocess
import tempfile
import unittest
import urllib.request
from pathlib import Path

import test_readme
from lib import case, network
from lib.certificates import Authority
from lib.grid import program
from lib.waiting import PATIENCE, PATIENCE_S

ROOT = Path(os.environ["MCOMP_TEST_ROOT"])
HOME = ROOT.parent / "home"  # has the same path inside the root
NOBODY = 65534
HOSTS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}


def mount(target: str | Path, *arguments: str | Path) -> None:
    inside = Path(f"{ROOT}{target}")
    if not inside.exists():
        inside.mkdir(parents=True)
    subprocess.run(["mount", *arguments, inside], check=True)


def setUpModule() -> None:
    for directory in HOME, ROOT / "tmp", ROOT / "var/lib/mcomp":
        directory.mkdir(parents=True)
        os.chown(directory, NOBODY, NOBODY)
    mount(HOME, "--bind", HOME)
    mount("/proc", "-t", "proc", "proc")
    mount("/dev/shm", "-t", "tmpfs", "tmpfs")
    (ROOT / "dev/null").touch()
    mount("/dev/null", "--bind", "/dev/null")
    shutil.copytree("/lib/terminfo/x", ROOT / "usr/share/terminfo/x")
    (ROOT / "etc").mkdir()
    (ROOT / "etc/nsswitch.conf").write_text("hosts: files\n")
    (ROOT / "etc/hosts").write_text("".join(f"{address} {host}\n" for host, address in HOSTS.items()))
    network.ip("link", "set", "lo", "up")
    for address in HOSTS.values():
        network.ip("address", "add", address, "dev", "lo")
    for name in "mcomp", "mcompd", "mcomp-snapd":
        enter = f'unshare --root={ROOT} --wd="$PWD" --setuid={NOBODY} --setgid={NOBODY}'
        (HOME / name).write_text(f'#!/bin/sh\nexec {enter} "/any place/bin/{name}" "$@"\n')
        (HOME / name).chmod(0o755)
    os.environ.update(MCOMP_TEST_PROGRAMS=str(HOME), XDG_CONFIG_HOME="/tmp", TMPDIR="/tmp", TERM="xterm")
    tempfile.tempdir = str(HOME)
    os.chdir(HOME)


class Guide(unittest.TestCase):
    def setUp(self) -> None:
        self.pages = test_readme.Readme()
        self.addCleanup(self.pages.doCleanups)
        self.pages.setUp()
        os.chown(self.pages.folder, NOBODY, NOBODY)

    def test_with_mcomp_dev(self) -> None:
        self.pages.test_guide()

    def test_with_own_servers(self) -> None:
        self.pages.test_guide_with_own_servers(has_c_library=False)


class Programs(unittest.TestCase):
    def start(self, *arguments: str, terminal: int | None = None) -> subprocess.Popen[bytes]:
        command = [program("mcomp"), *arguments]
        process = self.enterContext(subprocess.Popen(command, stdin=terminal, stdout=terminal or subprocess.PIPE))
        self.addCleanup(process.terminate)
        return process

    def mcomp(self, *arguments: str, timeout: str = PATIENCE) -> str:
        return subprocess.check_output([program("mcomp"), "--timeout", timeout, *arguments], text=True)

    def test_failover_with_tls(self) -> None:
        self.mcomp("init", "--production", "lab", "--size", "8MiB", *HOSTS)
        config = "--config", "lab/mcomp.cfg"
        machines = {host: self.start(*config, "run", "--host", host) for host in HOSTS}
        self.mcomp(*config, "copies", "--wait", PATIENCE)
        self.mcomp(*config, "write", "8MiB", "--text", "hello")
        machines["b"].kill()  # its servers die with it
        machines["b"].wait()
        self.mcomp(*config, "write", "8MiB", "--text", "j")
        self.assertEqual(self.mcomp(*config, "read", "8MiB", "5"), "jello")
        with self.assertRaises(subprocess.CalledProcessError) as degraded:
            self.mcomp(*config, "copies", timeout="1s")
        self.assertIn("unreachable", degraded.exception.output)

    def test_web_page_with_tls(self) -> None:
        ready = json.loads(self.start("dev", "--free-ports", "--no-web", "--json").stdout.readline())
        node = Authority(HOME / "web", "web").node(0)
        for path in HOME / "web", *(HOME / "web").iterdir():
            os.chown(path, NOBODY, NOBODY)
        options = "--listen", "127.0.0.1:8443", "--cert", str(node.cert), "--key", str(node.key)
        web = self.start("--connect", ready["url"], "web", *options)
        address = web.stdout.readline().decode().strip()
        context = ssl.create_default_context(cafile=node.ca)
        context.check_hostname = False
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        with urllib.request.build_opener(*handlers).open(address, timeout=PATIENCE_S) as page:
            self.assertIn(b"<html", page.read())

    def test_web_page_and_terminal(self) -> None:
        ready = json.loads(self.start("dev", "--free-ports", "--json").stdout.readline())
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
        with opener.open(ready["web"], timeout=PATIENCE_S) as page:
            self.assertIn(b"<html", page.read())
        screen, terminal = os.openpty()
        self.addCleanup(os.close, screen)
        self.start("--connect", ready["url"], "top", terminal=terminal)
        os.close(terminal)  # the read fails if the program exits
        shown = b""
        while b"\033[?1049h" not in shown:  # xterm's alternate screen, from its terminal description
            shown += os.read(screen, 4096)


if __name__ == "__main__":
    case.main()
