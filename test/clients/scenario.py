# SPDX-License-Identifier: Apache-2.0
"""The format of the files in scenarios/, and the tagged values that runners exchange. See README.md."""

from __future__ import annotations

import json
import math
import pathlib
import re
from typing import Any, NamedTuple

#: The positional parameters of each operation. All others are given by name.
PARAMETERS = {
    operation: parameters.split()
    for operations, parameters in (
        ("put add plant_entry push_unique", "name key value"),
        ("get pop remove renew allow ttl persist entry check double peek reset_limit", "name key"),
        ("push append plant_job plant_event", "name value"),
        ("get_many remove_many", "name keys"),
        ("put_many", "name keys values"),
        (
            "count items clear take done retry counts failed read state drop lookup cancel errors retry_failed remove_failed",
            "name",
        ),
        ("push_many", "name values"),
        ("postpone clear_jobs drop_dict drop_limiter drop_queue drop_log", "name"),
        ("take_any", "name second"),
        ("transaction", "steps"),
    )
    for operation in operations.split()
}
GRIDS = {"MAIN": 0, "SECOND": 1, "FOREIGN": 2}


class Failure(NamedTuple):
    """The result of a step that failed."""

    status: str


class Raw(NamedTuple):
    """Bytes that are stored as "text" or "json" whether or not they are valid."""

    type: str
    content: bytes


class Step(NamedTuple):
    """One line of a scenario."""

    location: str  # file and line number
    by_other: bool  # run by the second client
    repeats: bool  # retried until the result is as expected
    call: dict[str, Any]
    expected: Any  # `...`: any result that is not a failure


class Scenario(NamedTuple):
    """Steps that start on an empty grid."""

    title: str
    only: list[str]  # the clients that may run as the first client; empty means all
    steps: list[Step]


def nested(levels: int) -> Any:
    return [nested(levels - 1)] if levels else 0


def operation(name: str) -> Any:
    return lambda *arguments, **options: {
        "op": name,
        "grid": 0,
        **dict(zip(PARAMETERS[name], arguments, strict=True)),
        **options,
    }


NAMES = {
    "__builtins__": {"range": range, "str": str},
    "nan": math.nan,
    "inf": math.inf,
    "nested": nested,
    **GRIDS,
    "raw_text": lambda content: Raw("text", content),
    "raw_json": lambda content: Raw("json", content),
    **{name: operation(name) for name in PARAMETERS},
    **{status: Failure(status) for status in ("INVALID_ARGUMENT", "NOT_FOUND", "FAILED_PRECONDITION", "OUT_OF_RANGE")},
}


def load(path: pathlib.Path) -> list[Scenario]:
    scenarios: list[Scenario] = []
    names = dict(NAMES)

    def evaluate(expression: str) -> Any:
        return eval(compile(expression, location, "eval"), names)  # pylint: disable=eval-used

    for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
        location = f"{path.name}:{number}"
        if header := re.fullmatch(r"== (.*?)(?: \[only (.*)\])?", line):
            scenarios.append(Scenario(header[1], (header[2] or "").split(), []))
        elif constant := re.fullmatch(r"([A-Z_]+) = (.*)", line):
            names[constant[1]] = evaluate(constant[2])
        elif line and not line.startswith("#"):
            step = re.fullmatch(r"(?:for (\w+) in (\w+): )?(other )?(until )?(.*?)(?: +-> (.*))?", line)
            assert step
            variable, values, by_other, repeats, call, expected = step.groups()
            for names[variable or "_"] in names[values] if variable else [None]:
                scenarios[-1].steps.append(
                    Step(location, bool(by_other), bool(repeats), evaluate(call), evaluate(expected or "..."))
                )
    return scenarios


# ---- tagged values ----


def tag(value: Any, encoding: str, json_as_text: bool) -> Any:
    """Return the value as a runner receives it. `encoding` is that of the language's strings."""
    if isinstance(value, Raw):
        return f"{value.type[0]}:{value.content.hex()}"
    if isinstance(value, str):
        return "t:" + value.encode(encoding, "surrogatepass").hex()
    if isinstance(value, bytes):
        return "b:" + value.hex()
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return f"{'i' if isinstance(value, int) else 'r'}:{json.dumps(value)}"
    if json_as_text:
        return "j:" + json.dumps(value, ensure_ascii=False).encode("utf-8", "surrogatepass").hex()
    if isinstance(value, dict):
        return {tag(key, encoding, False): tag(member, encoding, False) for key, member in value.items()}
    return [tag(member, encoding, False) for member in value] if isinstance(value, list) else value


def untag(tree: Any, encoding: str) -> Any:
    """Return the value in a runner's reply. Malformed text and JSON become bytes, as in the clients whose strings
    cannot hold them."""
    if isinstance(tree, list):
        return [untag(member, encoding) for member in tree]
    if isinstance(tree, dict):
        return {untag(key, encoding): untag(member, encoding) for key, member in tree.items()}
    if not isinstance(tree, str):
        return tree
    kind, text = tree.split(":")
    if kind in "ir":
        return int(text) if kind == "i" else float(text)
    content = bytes.fromhex(text)
    try:
        return content if kind == "b" else content.decode(encoding) if kind == "t" else json.loads(content.decode())
    except ValueError:
        return content


def canonical(value: Any, in_json: bool = False) -> str:
    """Return a text that is equal for equal values of equal types. Within lists and objects, 2.0 equals 2: Go and
    JavaScript do not tell them apart there."""
    if isinstance(value, dict):
        return "{" + ", ".join(sorted(f"{key!r}: {canonical(member, True)}" for key, member in value.items())) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(canonical(member, True) for member in value) + "]"
    if in_json and isinstance(value, float) and abs(value) <= 1 << 53:
        return repr(value).removesuffix(".0") if value or math.copysign(1, value) > 0 else "-0.0"
    return repr(value)
