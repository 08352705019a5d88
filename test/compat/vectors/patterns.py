# SPDX-License-Identifier: Apache-2.0
"""Messages in proto3 JSON against patterns with "*" and "$name"."""
import threading

NOT_LOOKED_AT = {"timeoutMs"}
DEFAULTS = ("0", 0, "", False, [])


class Bindings:
    """What "$name" stands for; of all connections."""

    def __init__(self):
        self.values = {}
        self.lock = threading.Lock()

    def __str__(self):
        return ", ".join(f"{name} = {value}" for name, value in sorted(self.values.items())) or "nothing bound"


def node_of(participant):
    return int(participant.get("node", 0))


def matches(pattern, actual, values):
    """actual None: the field is not there, which means its default."""
    if isinstance(pattern, str) and pattern == "*":
        return True
    if isinstance(pattern, str) and pattern.startswith("$"):
        shown = "0" if actual is None else str(actual)
        return values.setdefault(pattern, shown) == shown
    if isinstance(pattern, dict):
        if not isinstance(actual, dict):
            return False
        keys = (pattern.keys() | actual.keys()) - NOT_LOOKED_AT
        return all(field_matches(key, pattern.get(key), actual.get(key), values) for key in sorted(keys))
    if isinstance(pattern, list):
        return isinstance(actual, list) and len(actual) == len(pattern) and all(matches(p, a, values) for p, a in zip(pattern, actual))
    return pattern == actual


def field_matches(key, pattern, actual, values):
    if pattern in DEFAULTS:
        pattern = None
    if pattern is None:
        return actual is None
    if key == "participants" and isinstance(pattern, list) and isinstance(actual, list):
        pattern, actual = sorted(pattern, key=node_of), sorted(actual, key=node_of)
    return matches(pattern, actual, values)


def match(pattern, actual, bindings):
    """True if actual is what pattern says; only then are new names bound."""
    with bindings.lock:
        values = dict(bindings.values)
        if not matches(pattern, actual, values):
            return False
        bindings.values = values
        return True


def substitute(message, bindings):
    """message with "$name" replaced."""
    if isinstance(message, dict):
        return {key: substitute(value, bindings) for key, value in message.items()}
    if isinstance(message, list):
        return [substitute(value, bindings) for value in message]
    if isinstance(message, str) and message.startswith("$"):
        return bindings.values[message]
    return message
