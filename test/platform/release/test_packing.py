#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Packs scripts that call this build's programs as scripts/release does, and installs them below a directory."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from lib import case
from lib.grid import program

TOP = Path(__file__).resolve().parents[3]
sys.path.append(str(TOP / "scripts"))
from portable import archives, bundle  # noqa: E402

FAKES = {
    "id": "echo 0",
    "getent": "false",
    "sync": "true",
    "restorecon": "true",
    "groupadd": "true",
    "useradd": 'echo useradd "$@"',
    "systemctl": """case $* in
        list-units*) [ ! -e "$ROOT/etc/mcomp/mcomp.cfg" ] || echo mcomp.service ;;
        *ActiveState*) cat "$ROOT/state" ;;
        show*) ;;
        *) echo systemctl "$@" ;;
    esac""",
}


class Packing(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")))
        self.tree = self.root / "tree"
        for name in "run/systemd/system", "usr/bin":
            (self.root / name).mkdir(parents=True)
        self.write("state", "inactive")
        for name, text in FAKES.items():
            self.write(f"fakes/{name}", f"#!/bin/sh\n{text}\n")
        for name in bundle.PROGRAMS:
            self.write(f"tree/bin/{name}", f'#!/bin/sh\nexec "{program(name)}" "$@"\n')
        self.write("tree/libexec/mcomp/library", "")
        self.write(f"tree/{bundle.LICENSES}/libraries.json", '[{"license": "MIT"}, {"license": "ISC OR Zlib"}]')
        for name, source in bundle.FROM_SOURCES.items():
            text = re.sub(r"(?<![\w/])(?=/(etc|opt|run|usr|var)/)", str(self.root), (TOP / source).read_text())
            self.write(f"tree/{name}", text)

    def write(self, name: str, text: str) -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)
        return path

    def unpack(self, release: str) -> None:
        self.write("tree/share/mcomp/mcomp.service", release)
        bundle.write_checksums(self.tree, bundle.MANIFEST)
        subprocess.run(
            ["tar", "-xzf", archives.write_tarball(self.tree, release, self.root)], cwd=self.root, check=True
        )

    def run_setup(self, prefix: str, argument: str = "--install", status: int = 0) -> str:
        environment = {"ROOT": str(self.root), "PATH": f"{self.root}/fakes:{os.environ['PATH']}"}
        command = [self.root / prefix / "bin/mcomp-setup", argument]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, umask=0o077, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stdout + done.stderr

    def test_install_upgrade_and_uninstall(self) -> None:
        unit = self.root / "etc/systemd/system/mcomp.service"
        self.unpack("first one")
        self.assertIn("is not installed", self.run_setup("first one", "machine", status=1))
        self.assertIn("useradd --system", self.run_setup("first one"))
        self.assertEqual((self.root / "usr/bin/mcompd").stat().st_mode & 0o777, 0o755)

        self.unpack("second")
        self.write("state", "active")
        self.write("etc/mcomp/mcomp.cfg", "setting_of_a_later_version = 1\n")
        self.assertIn("Nothing was changed", self.run_setup("second", status=1))
        self.assertEqual(unit.read_text(), "first one")
        config = self.write("etc/mcomp/mcomp.cfg", (TOP / "mcomp.cfg").read_text())
        self.assertIn("systemctl restart", self.run_setup("second"))
        self.assertEqual(unit.read_text(), "second")
        self.assertEqual(len(os.listdir(self.root / "opt/mcomp/releases")), 1)

        unit.write_text("edited")
        self.assertIn("kept your own", self.run_setup("first one"))
        self.run_setup("usr/local", "--uninstall")
        self.assertEqual(Path(f"{unit}.saved").read_text(), "edited")
        self.assertTrue(config.exists())
        for name in "opt", "usr/bin", "usr/local/bin":
            self.assertEqual(os.listdir(self.root / name), [])

    def test_an_upgrade_without_tls_waits_for_trusted_network(self) -> None:
        for release in "first", "second":
            self.unpack(release)
        self.run_setup("first")
        self.write("state", "active")
        config = 'grid = "a"  segment_size = "8MiB"  nodes = 1  node 0 {{ address = "{}:7100" }}\n'
        for host, listen in ("192.0.2.1", ""), ("127.0.0.1", "::"), ("127.0.0.1", "*"):
            self.write("etc/mcomp/mcomp.cfg", config.format(host))
            self.write("etc/default/mcomp", f"MCOMP_LISTEN={listen}\n")
            output = self.run_setup("second", status=1)
            self.assertRegex(output, "(?s)trusted_network = true.*Nothing was changed")
            self.assertNotIn("systemctl", output)
            self.assertEqual((self.root / "opt/mcomp/current/share/mcomp/mcomp.service").read_text(), "first")

        self.write("etc/mcomp/mcomp.cfg", config.format("192.0.2.1") + "trusted_network = true\n")
        self.write("state", "failed")  # as if the old release had been restarted with the key
        self.assertIn("systemctl restart", self.run_setup("second"))

    def test_separate_services_are_refused(self) -> None:
        self.unpack("first")
        self.write("etc/systemd/system/multi-user.target.wants/mcompd@1.service", "")
        self.assertIn("no longer supported: mcompd@1.service", self.run_setup("first", status=1))
        self.assertFalse((self.root / "opt/mcomp/current").exists())

    def test_a_damaged_tree_or_an_installed_package_is_refused(self) -> None:
        self.unpack("first")
        self.write("first/libexec/mcomp/library", "damaged")
        self.assertIn("unpack the tarball again", self.run_setup("first", status=1))
        self.write("usr/bin/mcompd", "")
        self.assertIn("apt remove mcomp", self.run_setup("first", status=1))
        self.assertFalse((self.root / "opt").exists())

    def test_a_replaced_library_can_be_installed(self) -> None:
        self.unpack("first")
        self.write("first/libexec/mcomp/library", "replaced")
        command = self.run_setup("first", status=1).partition("run this there: ")[2]
        subprocess.run(command, shell=True, cwd=self.root / "first", check=True)
        self.run_setup("first")
        self.assertEqual((self.root / "opt/mcomp/current/libexec/mcomp/library").read_text(), "replaced")

    def test_pip_installs_the_layout_of_the_tarball(self) -> None:
        wheel, target = archives.write_wheel(self.tree, "1.0", self.root), self.root / "installed"
        options = "--quiet", "--no-index", "--no-deps", "--platform", "manylinux_2_28_x86_64", "--target", target
        subprocess.run([sys.executable, "-m", "pip", "install", *options, wheel], check=True)
        subprocess.run([target / "bin/mcomp", "--version"], check=True)
        self.assertTrue((target / "libexec/mcomp/library").exists())
        metadata = (target / "mcomp_server-1.0.dist-info/METADATA").read_text()
        self.assertIn("License-Expression: Apache-2.0 AND (ISC OR Zlib) AND MIT\n", metadata)

    def test_ties_to_the_build_machine_are_found(self) -> None:
        library = self.write("libraries/a", "\0GLIBC_2.2.5\0GLIBC_2.28\0/mcomp/build/ssl\0next\0")
        self.assertEqual(list(bundle.find_problems(library.parent, Path("/mcomp"))), ["a contains the path /mcomp"])
        library.write_bytes(bundle.replace_prefix(library.read_bytes(), Path("/mcomp/build")))
        self.assertIn("\0/etc/mcomp/ssl\0\0\0next", library.read_text())
        self.assertEqual(list(bundle.find_problems(library.parent, Path("/mcomp"))), [])
        library.write_text("\0GLIBC_2.29\0GLIBC_ABI_DT_RELR\0pthread_exit\0")
        self.assertEqual(len(list(bundle.find_problems(library.parent))), 3)


if __name__ == "__main__":
    case.main()
