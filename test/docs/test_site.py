#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""scripts/docs builds a site whose links work, and which a browser can search without a server."""

import html
import re
import subprocess
import tempfile
import unittest
import urllib.parse
from pathlib import Path

from lib import case
from lib.browser import Browser

TOP = Path(__file__).resolve().parents[2]


class Site(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.site = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")))
        subprocess.run([TOP / "scripts/docs", cls.site], check=True)
        cls.pages = {path: path.read_text(encoding="utf-8") for path in cls.site.rglob("*.html")}

    def test_links_have_targets(self):
        broken = []
        for path, text in self.pages.items():
            self.assertNotRegex(text, r'<(script|img|link)\b[^>]*="(https?:)?//', f"{path} needs a network")
            article = text[text.index("<article") : text.index("</article>")]
            for link in set(re.findall(r'\b(?:href|src)="([^":]*)"', article)):
                file, _, anchor = urllib.parse.unquote(html.unescape(link)).partition("#")
                target = (path.parent / file).resolve() if file else path
                if not target.exists() or (anchor and f'id="{html.escape(anchor)}"' not in self.pages[target]):
                    broken.append(f"{path}: {link}")
        self.assertEqual(broken, [])

    def test_references_have_every_function(self):
        for header in TOP.glob("include/*.h"):
            headings = " ".join(re.findall(r"<h2>[^<]*", self.pages[self.site / f"api/c/{header.stem}.html"]))
            for name in re.findall(r"^MCOMP_API [^(]*\b(\w+)\(", header.read_text(), re.M):
                self.assertRegex(headings, rf"\b{name}\b")
        for name in re.findall(r"^ *rpc (\w+)", (TOP / "proto/mcomp/api/v1/api.proto").read_text(), re.M):
            self.assertTrue(f"<h3>{name}<" in self.pages[self.site / "api/grpc/index.html"], name)

    def test_search_on_a_phone(self):
        with Browser(width=390, height=844) as browser:
            for words, page in {
                "power cut": "docs/run/durability.html",
                "put_many": "api/python/structures.html",
                "setMany": "api/typescript/Dictionary.html",
                "mcomp_dict_open": "api/c/mcomp_dict.html",
                "mcomp-cas": "docs/man/mcomp-cas.1.html",
            }.items():
                browser.open(f"{self.site.as_uri()}/search.html?q={urllib.parse.quote(words)}")
                link = f"document.querySelector('ul.search a[href^=\"{page}\"]')"
                browser.wait(f"!!{link}")
                browser.run(f"{link}.click()")
                browser.wait(f"location.pathname.endsWith('{page}') && document.readyState == 'complete'")
                self.assertEqual(browser.run("document.documentElement.scrollWidth"), 390, page)
            self.assertEqual(browser.errors, [])


if __name__ == "__main__":
    case.main()
