# SPDX-License-Identifier: Apache-2.0
"""Finds call cycles between the files of a directory, and uses of another module's private state. Used by
scripts/tidy."""

import os
import re
from collections import defaultdict

CIRCLE_MAX = 3  # files that may call each other in a cycle

# Members of src/client's struct conn, and the file that owns each. Only that file may use the member, and conn.c, which
# creates and resets connections.
PARTS = {
    "sending": "send",
    "receiving": "receive",
    "connecting": "connect",
    "probe": "failover_probe",
    "sessions": "sessions",
}
PART = re.compile(rf"\b(?:conn|probe|main|from)->({'|'.join(PARTS)})\b")

ATTRIBUTE = re.compile(r"__attribute__\(\(.*?\)\)|PRINTF_LIKE\(.*?\)")
FUNCTION = re.compile(r"^([A-Za-z_][^;{}=#()]*?)\b(\w+)\([^;{}]*\)\s*\{", re.M)
WORD = re.compile(r"(?<![\w.>])(?<!struct )[A-Za-z_]\w*")  # excludes struct members and tags


def module(path):
    """Return the module name. A source file and its header form one module."""
    return os.path.splitext(path)[0]


def words_in_braces(code):
    """Return the names used in function bodies and initializers, ignoring declarations."""
    depth, found = 0, set()
    for part in re.split(r"([{}])", code):
        depth += (part == "{") - (part == "}")
        if depth > 0:
            found.update(WORD.findall(part))
    return found


def calls(sources):
    """Map each module to the functions that it uses, grouped by their module. Calls through function tables do not
    count."""
    defined, private = {}, defaultdict(set)
    for path, code in sources.items():
        for head, name in FUNCTION.findall(code):
            if path.endswith(".c") and re.search(r"\bstatic\b", head):
                private[path].add(name)
            else:
                defined[name] = module(path)
    found = defaultdict(lambda: defaultdict(set))
    for path, code in sources.items():
        for name in words_in_braces(code) & defined.keys() - private[path]:
            if defined[name] != module(path):
                found[module(path)][defined[name]].add(name)
    return found


def reached(graph, start):
    seen, left = set(), [start]
    while left:
        for following in graph.get(left.pop(), ()):
            if following not in seen:
                seen.add(following)
                left.append(following)
    return seen


def check_circles(sources):
    """`sources` maps each path to its code without comments."""
    graph = calls({path: ATTRIBUTE.sub("", code) for path, code in sources.items()})
    beyond = {name: reached(graph, name) for name in list(graph)}
    circles = {frozenset(other for other in beyond[name] if name in beyond.get(other, ())) for name in beyond}
    for circle in circles:
        if len(circle) > CIRCLE_MAX:
            edges = (
                f"{a} -> {b} ({min(graph[a][b])})" for a in sorted(circle) for b in sorted(circle & graph[a].keys())
            )
            yield f"{min(circle)}.c:1: {len(circle)} files call each other in a cycle; at most {CIRCLE_MAX}: {', '.join(edges)}"


def check_parts(sources):
    for path, code in sources.items():
        for number, line in enumerate(code.split("\n"), 1):
            for part in PART.findall(line):
                if os.path.basename(module(path)) not in (PARTS[part], "conn"):
                    yield f"{path}:{number}: conn->{part} belongs to {PARTS[part]}.c: use a function of that file"
