# SPDX-License-Identifier: Apache-2.0
"""Checks the import graph and the directory sizes of Python, TypeScript and JavaScript sources. Called by scripts/tidy.

Imports inside functions and dynamic imports count. Imports that only serve type annotations do not: `if TYPE_CHECKING:`
in Python, `import type` and `export type` in TypeScript.
"""

import ast
import collections
import os
import re
from collections.abc import Iterator

CYCLE_FILES_MAX = 3
DIRECTORY_FILES_MAX = 40

SCRIPT_SUFFIXES = (".ts", ".js", ".mjs")
SCRIPT_COMMENT = re.compile(r"^\s*/\*.*?\*/|^\s*//[^\n]*", re.M | re.S)
SCRIPT_IMPORT = re.compile(
    r"""(?: ^\s*(?:import|export)\s+(?!type\s)[\w\s{},*$]*?\bfrom\s*   # import { a } from "./x"
                                 | ^\s*import\s*                                              # import "./x"
                                 | \b(?:import|require)\(\s*                                  # await import("./x")
                               ) ["'](\.[^"']*)["']""",
    re.M | re.X,
)

Graph = dict[str, set[str]]  # maps a file to the files that it imports


def runtime_imports(node: ast.AST) -> Iterator[ast.Import | ast.ImportFrom]:
    """Yields the import statements below `node`, except those under `if TYPE_CHECKING:`."""
    if isinstance(node, (ast.Import, ast.ImportFrom)):
        yield node
    is_for_types = isinstance(node, ast.If) and ast.unparse(node.test) in ("TYPE_CHECKING", "typing.TYPE_CHECKING")
    for child in node.orelse if isinstance(node, ast.If) and is_for_types else ast.iter_child_nodes(node):
        yield from runtime_imports(child)


def python_imports(path: str, text: str, package: str) -> Iterator[list[str]]:
    """Yields, for each import, the files that it may refer to, best match first. `package` is the top-level package's
    directory."""
    for node in runtime_imports(ast.parse(text, path)):
        base = os.path.dirname(package)
        if isinstance(node, ast.ImportFrom):
            if node.level:
                base = os.path.join(path, *[".."] * node.level)
            base = os.path.normpath(os.path.join(base, *(node.module or "").split(".")))
        for alias in node.names:
            stems = [os.path.join(base, *alias.name.split(".")), base]
            yield [stem + suffix for stem in stems for suffix in (".py", "/__init__.py")]


def script_imports(path: str, text: str) -> Iterator[list[str]]:
    """Yields, for each relative import, the files that it may refer to. TypeScript writes "./x.js" for x.ts."""
    for target in SCRIPT_IMPORT.findall(SCRIPT_COMMENT.sub("", text)):
        stem = re.sub(r"\.(?:ts|m?js)$", "", os.path.normpath(os.path.join(os.path.dirname(path), target)))
        yield [stem + index + suffix for index in ("", "/index") for suffix in SCRIPT_SUFFIXES]


def read_graph(root: str, paths: list[str]) -> Graph:
    graph: Graph = {path: set() for path in paths if path.endswith((".py", *SCRIPT_SUFFIXES))}
    for path, imported in graph.items():
        with open(path, encoding="utf-8") as file:
            text = file.read()
        for candidates in python_imports(path, text, root) if path.endswith(".py") else script_imports(path, text):
            imported.update([candidate for candidate in candidates if candidate in graph][:1])
    return graph


def reachable_from(graph: Graph, start: str) -> set[str]:
    seen, pending = {start}, [start]
    while pending:
        found = graph[pending.pop()] - seen
        seen |= found
        pending += found
    return seen


def find_cycles(graph: Graph) -> list[list[str]]:
    """Returns the strongly connected components of more than one file: in each, all files import each other, directly
    or not."""
    reachable = {path: reachable_from(graph, path) for path in graph}
    components = {frozenset(other for other in reachable[path] if path in reachable[other]) for path in graph}
    return sorted(sorted(component) for component in components if len(component) > 1)


def check_imports(root: str, paths: list[str]) -> Iterator[str]:
    """Yields a message for each import cycle and each directory below `root` that has too many files."""
    paths = [path for path in paths if path.startswith(f"{root}/")]
    for directory, count in collections.Counter(map(os.path.dirname, paths)).items():
        if count > DIRECTORY_FILES_MAX:
            yield f"{directory}:1: {count} files; at most {DIRECTORY_FILES_MAX}"
    for cycle in find_cycles(read_graph(root, paths)):
        if len(cycle) > CYCLE_FILES_MAX:
            names = " ".join(os.path.relpath(path, root) for path in cycle)
            yield f"{cycle[0]}:1: an import cycle of {len(cycle)} files; at most {CYCLE_FILES_MAX}: {names}"
