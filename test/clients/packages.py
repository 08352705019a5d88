#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks the registry packages: their metadata, and that their links work outside the source tree."""

import email
import json
import pathlib
import re
import subprocess
import sys
import tarfile
import tempfile
import unittest
import zipfile

TOP = pathlib.Path(__file__).resolve().parents[2]
ADDRESS = "https://mcomp.internal/mcomp"
LINK = re.compile(r"\]\(([^)\s]+)\)")


class Packages(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="mcomp-packages-")))
        subprocess.run([TOP / "scripts" / "package-clients", cls.folder], check=True)
        cls.version = re.search(r"mcomp VERSION (\S+)", (TOP / "CMakeLists.txt").read_text(encoding="utf-8"))[1]

    def check_page(self, text):
        """Every link must be absolute, and links into the project must point to existing files."""
        prose = re.sub(r"^```.*?^```$", "", text, flags=re.S | re.M)
        links = LINK.findall(prose)
        self.assertEqual([link for link in links if not link.startswith("https://")], [])
        own = [link.partition("#")[0] for link in links if link.startswith(ADDRESS)]
        self.assertGreater(len(own), 10)
        self.assertEqual([link for link in own if not (TOP / link.removeprefix(ADDRESS).lstrip("/")).exists()], [])

    def test_python(self):
        (wheel,) = self.folder.glob("*.whl")
        with zipfile.ZipFile(wheel) as file:
            about = email.message_from_bytes(
                file.read(next(name for name in file.namelist() if name.endswith("/METADATA")))
            )
        self.assertEqual(
            (about["Name"], about["Version"], about["Description-Content-Type"]),
            ("mcomp", self.version, "text/markdown"),
        )
        self.assertIn(f"Homepage, {ADDRESS}", about.get_all("Project-URL"))
        self.check_page(about.get_payload(decode=True).decode())
        with tarfile.open(self.folder / f"mcomp-{self.version}.tar.gz") as file:
            self.assertIn(f"mcomp-{self.version}/LICENSE", file.getnames())

    def test_node(self):
        with tarfile.open(self.folder / f"mcomp-{self.version}.tgz") as file:
            about = json.load(file.extractfile("package/package.json"))
            self.assertEqual(
                (about["name"], about["version"], about["license"], about["homepage"]),
                ("mcomp", self.version, "Apache-2.0", ADDRESS),
            )
            self.assertLessEqual(
                {"package/LICENSE", f"package/{about['types'].removeprefix('./')}"}, set(file.getnames())
            )
            self.check_page(file.extractfile("package/README.md").read().decode())


if __name__ == "__main__":
    sys.exit(unittest.main())
