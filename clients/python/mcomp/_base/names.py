# SPDX-License-Identifier: Apache-2.0
"""Converts between the names that users write and their stored spelling, as docs/reference/names.md specifies."""

from __future__ import annotations

import base64
import re

NAME = re.compile(r"[A-Za-z][A-Za-z0-9._/-]{0,63}")  # as stored
STORED_COLON = ".-"  # the directory's format allows no colon in a name
LENGTH_MAX = 255
RULE = f"use 1 to {LENGTH_MAX} bytes of UTF-8 text without control characters"
LABEL_AT, LABEL_BYTES = 768, 256  # where a structure with a hashed name keeps the full one

_BODY_MAX, _STEM_MAX, _RECENT_MAX = 55, 28, 1024
_PREFIX = r"(?:dict|jobs|log|dict-[0-9]{1,3})/"
_HASH = r"_\.[_.]_[w-z0-9_-][A-Za-z0-9_-]{22}"
_HASHED_BODY = r"(?:[A-Za-z].{0,27}_\._|Z.{0,27}_\.\.)_[w-z0-9_-][\w-]{22}"
_SUFFIX = ".dtype"
_recent: dict[str, str] = {}  # recently hashed names by their stored spelling, for error messages


def is_plain(name: str) -> bool:
    """Returns true if the directory holds this name without encoding it."""
    return NAME.fullmatch(name.replace(":", STORED_COLON)) is not None


def split(name: str) -> tuple[str, str, str]:
    """Returns the prefix, body and suffix of a name."""
    prefix = re.match(_PREFIX, name)
    if prefix:
        return prefix[0], name[prefix.end() :], ""
    return ("", name[: -len(_SUFFIX)], _SUFFIX) if name[1:].endswith(_SUFFIX) else ("", name, "")


def is_name(name: str) -> bool:
    """Returns true if a region or lock may have this name."""
    return is_plain(name) or (
        not re.search(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]", name) and 0 < len(split(name)[1].encode()) <= LENGTH_MAX
    )


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def encode(name: str) -> str:
    """Returns the spelling that requests use. Plain and invalid names stay as they are."""
    if is_plain(name) or not is_name(name):
        return name
    prefix, body, suffix = split(name)
    letter, marker = ("", "_._") if NAME.match(body) else ("Z", "_..")
    stem = re.split(r"\.-|[^A-Za-z0-9._/:-]", body, maxsplit=1)[0]
    encoded = letter + stem + marker + _base64(body[len(stem) :].encode())
    if len(encoded) + stem.count(":") > _BODY_MAX:
        import hashlib  # imported lazily, since it is slow to load

        stem = (letter + stem)[:_STEM_MAX]
        while len(stem) + stem.count(":") > _STEM_MAX:
            stem = stem[:-1]
        encoded = stem + marker + _base64(b"\xff" + hashlib.sha256(body.encode()).digest()[:17])
        if len(_recent) >= _RECENT_MAX:
            _recent.clear()
        _recent[encoded] = body
    return prefix + encoded + suffix


def stored_name(name: str) -> str:
    """Returns a name as the directory stores it. Hashes and length limits apply to this spelling."""
    return encode(name).replace(":", STORED_COLON)


def shown_name(name: str) -> str:
    """Returns a name in any spelling as the user wrote it, unless it is hashed. Names in memory have this spelling."""
    name = encode(name).replace(STORED_COLON, ":")
    if "_." not in name:
        return name
    prefix, body, suffix = split(name)
    match = re.fullmatch(r"(?:(.+)_\._|Z(.*)_\.\.)([\w-]*)", body)
    if not match:
        return name
    try:
        decoded = prefix + (match[1] or match[2]) + base64.urlsafe_b64decode(match[3] + "==").decode() + suffix
    except ValueError:
        return name
    return decoded if encode(decoded) == name else name


def is_alias(name: str) -> bool:
    """Returns true if the name is the stored spelling of another, or has the form of a hashed one."""
    if ("_." not in name and STORED_COLON not in name) or not is_plain(name):
        return False
    return shown_name(name) != name or re.fullmatch(_HASHED_BODY, split(name)[1]) is not None


def has_label(name: str) -> bool:
    """Returns true for the hashed name of a structure."""
    return "_." in name and re.fullmatch(f"{_PREFIX}.+{_HASH}", name) is not None


def apply_label(name: str, label: bytes) -> str:
    """Returns a structure's full name if the label matches its hashed `name`, and otherwise that."""
    full = split(name)[0] + label.rstrip(b"\0").decode(errors="replace")
    return full if encode(full) == name else name


def show_in_message(message: str) -> str:
    """Replaces recently hashed names with the full ones, except in suggested commands."""
    if not _recent or not isinstance(message, str) or "_." not in message:
        return message
    return re.sub(
        f"'mcomp [^']*|({_PREFIX}|)([A-Za-z0-9._/:-]{{1,{_STEM_MAX}}}{_HASH})",
        lambda match: match[1] + _recent.get(match[2], match[2]) if match[2] else match[0],
        message,
    )
