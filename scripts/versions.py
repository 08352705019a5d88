# SPDX-License-Identifier: Apache-2.0
"""Lists the files that state the project's version. scripts/tidy checks that all match CMakeLists.txt."""

import re

SOURCE = ("CMakeLists.txt", r"^project\(mcomp VERSION (\S+)")
PLACES = [
    ("CHANGELOG.md", r"^## (\d\S+)"),  # the first version
    ("clients/go/README.md", r"clients/go@v([\d.]+)"),
    ("clients/go/node.go", r'"mcomp-go/([^"]+)"'),
    ("clients/node/README.md", r"mcomp-([\d.]+)\.tgz"),
    ("clients/node/package-lock.json", r'\A\{\s*"name": "mcomp",\s*"version": "([^"]+)"'),
    ("clients/node/package-lock.json", r'"": \{\s*"name": "mcomp",\s*"version": "([^"]+)"'),
    ("clients/node/package.json", r'^  "version": "([^"]+)"'),
    ("clients/node/src/conn/hello.ts", r'"mcomp-node/([^"]+)"'),
    ("clients/python/mcomp/_version.py", r'^VERSION = "([^"]+)"'),
    ("docker/Dockerfile", r"^ARG VERSION=(\S+)"),
    ("docker/helm/Chart.yaml", r"^(?:version|appVersion): (\S+)"),
    ("docker/kubernetes/mcomp.yaml", r"image: mcomp:(\S+)"),
    ("docs/run/install.md", r"mcomp-([\d.]+)-linux"),
    ("include/mcomp.h", r'Version of the library, "([^"]+)"'),
    ("package.json", r'^  "version": "([^"]+)"'),
]
FIRST_ONLY = {"CHANGELOG.md"}


def read(path):
    with open(path, encoding="utf-8") as file:
        return file.read()


def check_versions():
    version = re.search(SOURCE[1], read(SOURCE[0]), re.M)[1]
    for path, pattern in PLACES:
        text = read(path)
        found = list(re.finditer(pattern, text, re.M))
        if not found:
            yield f"{path}:1: does not say the project's version where scripts/versions.py expects it"
        for match in found[:1] if path in FIRST_ONLY else found:
            if match[1] != version:
                yield f"{path}:{text.count(chr(10), 0, match.start(1)) + 1}: version {match[1]}, but {SOURCE[0]} says {version}"
