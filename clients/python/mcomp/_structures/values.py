# SPDX-License-Identifier: Apache-2.0
"""Conversion between Python objects and the values of dictionaries, queues and logs.

Encoding refuses keys that the json module would convert, unless it is lenient. Decoding never fails, so a malformed
value cannot stop a scan or a worker. Only an application's own serializer may fail."""

from __future__ import annotations

import importlib
import json
import re
import sys
from collections.abc import Callable, Iterable
from itertools import chain, compress
from operator import methodcaller
from types import ModuleType
from typing import Any, Protocol

from .._base import wire
from ..errors import FailedPrecondition, InvalidArgument

VALUE_BYTES_MAX = 16 << 20
MESSAGE_OVERHEAD_BYTES = 4096  # what a node needs of max_message besides a long value
SHORT_BYTES_MAX = 4000  # a node stores longer values in pieces
JSON_DEPTH_MAX = 512  # maximum nesting of arrays and objects
TOO_DEEP = f"the value has more than {JSON_DEPTH_MAX} levels of nesting: flatten it"
# a key in the json module's output that may have been a number, a bool or None
CONVERTED_KEY = re.compile(rb'"(?:[-0-9][-+.e0-9]*|true|false|null)":')
CONTAINERS = (dict, list, tuple)
TAGS = {"data": b"\x0a", "text": b"\x12", "json": b"\x2a"}  # protobuf tags of a Value's length-delimited fields
DATA_TAG, TEXT_TAG = TAGS["data"][0], TAGS["text"][0]
COPIED_BYTES_MAX = 32768  # copying a longer value into each enclosing message costs more than a Rope
Value = wire.MESSAGES["mcomp.v1.Value"]
NUMPY_TYPES = {"b": bool, "i": int, "u": int, "f": float}  # by dtype.kind


def from_numpy(value: Any) -> Any:
    """Returns the number or bool in a NumPy scalar, and any other object unchanged."""
    scalar: Any = getattr(sys.modules.get("numpy"), "generic", ())
    if isinstance(value, scalar) and value.dtype.kind in NUMPY_TYPES:
        return NUMPY_TYPES[value.dtype.kind](value)
    return value


def _convert_numpy_keys(value: Any) -> Any:
    """Returns a copy in which no key is a NumPy number."""
    if isinstance(value, dict):
        return {from_numpy(key): _convert_numpy_keys(member) for key, member in value.items()}
    return [_convert_numpy_keys(member) for member in value] if isinstance(value, CONTAINERS) else value


class _JsonEncoder(json.JSONEncoder):
    def default(self, o: Any) -> Any:
        number = from_numpy(o)
        return super().default(o) if number is o else number


_dump_json = _JsonEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode


def _check_length(content: bytes) -> bytes:
    if len(content) > VALUE_BYTES_MAX:
        raise InvalidArgument(
            f"a value of {len(content)} bytes: values have up to 16 MiB. Store it in parts, or in a region"
        )
    return content


def _check_keys(keys: Iterable[Any]) -> None:
    """Refuses keys that the json module has turned into strings."""
    try:
        "".join(keys)  # the fastest check that all are strings
    except TypeError:
        key = next(key for key in keys if not isinstance(key, str))
        raise TypeError(
            f"the key {key!r} within the value is not a str, and JSON has no other keys: convert it with str(), or "
            "pass strict_values=False to Grid"
        ) from None


def _select(items: list[Any], kinds: type | tuple[type, ...]) -> list[Any]:
    """Returns the items that are instances of `kinds`, without a loop in Python."""
    present = set(map(type, items))
    matching = {kind for kind in present if issubclass(kind, kinds)}
    if matching == present:
        return items
    return list(compress(items, map(matching.__contains__, map(type, items)))) if matching else []


def _check_structure(value: Any, content: bytes) -> None:
    """Refuses deep nesting and converted keys. `content` is the value's JSON. Its brackets limit how many containers
    remain to be found, so the innermost members usually need no visit."""
    dicts_left = content.count(b"{")
    containers_left = dicts_left + content.count(b"[")
    level = [value]
    for depth in range(1, JSON_DEPTH_MAX + 1):
        dicts = _select(level, dict)
        _check_keys(list(chain.from_iterable(dicts)))
        dicts_left, containers_left = dicts_left - len(dicts), containers_left - len(level)
        if not dicts_left and depth + containers_left <= JSON_DEPTH_MAX:
            return
        members = chain(map(methodcaller("values"), dicts), _select(level, (list, tuple)))
        level = _select(list(chain.from_iterable(members)), CONTAINERS)
        if not level:
            return
    raise InvalidArgument(TOO_DEEP)


def _encode_json(value: Any, strict: bool) -> bytes:
    try:
        try:
            content = _dump_json(value).encode()
        except TypeError:  # the json module has no hook for keys
            value = _convert_numpy_keys(value)
            content = _dump_json(value).encode()
    except RecursionError:
        raise InvalidArgument(TOO_DEEP) from None
    is_short = len(content) <= 2 * JSON_DEPTH_MAX  # and so not nested too deeply
    if not is_short:
        _check_length(content)
    if not strict:
        return content
    if content.find(b"{", 1) < 0 and (is_short or content.find(b"[", 1) < 0):  # only the value itself can have keys
        if isinstance(value, dict):
            _check_keys(value)
    elif not is_short or CONVERTED_KEY.search(content):
        _check_structure(value, content)
    return content


def encode(value: Any, strict: bool = True) -> dict[str, Any]:
    """Return the field of a Value message. Raises TypeError or ValueError."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {"data": _check_length(bytes(value))}
    if isinstance(value, str):
        return {"text": _check_length(value.encode())}
    if isinstance(value, float):
        return {"real": value}
    if isinstance(value, int) and not isinstance(value, bool):
        if not -(1 << 63) <= value < 1 << 63:
            raise InvalidArgument(f"{value} does not fit into 64 bits: store it as a str")
        return {"integer": value}
    if not isinstance(value, CONTAINERS) and (number := from_numpy(value)) is not value:
        return encode(number)
    return {"json": _encode_json(value, strict)}


def pack(value: Any, strict: bool = True, copied_bytes_max: int = COPIED_BYTES_MAX) -> wire.Packed:
    """Return a serialized Value message. Raises as encode()."""
    if type(value) is bytes:  # pylint: disable=unidiomatic-typecheck  # fast path
        kind, content = "data", value
    elif isinstance(value, str):
        kind, content = "text", value.encode()
    elif isinstance(value, CONTAINERS):
        kind, content = "json", _encode_json(value, strict)
    else:
        ((kind, content),) = encode(value, strict).items()
        if kind not in TAGS:
            return Value(**{kind: content}).SerializeToString()  # type: ignore[no-any-return]
    head = TAGS[kind] + wire.varint(len(content))
    return head + content if len(content) <= copied_bytes_max else wire.Rope(head, _check_length(content))


def decode_text(content: bytes) -> str | bytes:
    """Return the text, or the bytes themselves if they are not UTF-8."""
    try:
        return content.decode()
    except UnicodeDecodeError:
        return content


def decode(value: Any) -> Any:
    """Return the object in a Value message. Malformed text or JSON, which a client may have stored unchecked, is
    returned as bytes."""
    kind = value.WhichOneof("value")
    if kind == "text":
        return decode_text(value.text)
    if kind != "json":
        return getattr(value, kind)
    return decode_json(value.json)


def decode_json(content: bytes) -> Any:
    """Return the object, or the bytes themselves if they are not JSON."""
    try:
        return json.loads(content)
    except (ValueError, RecursionError):
        return content


class Serializer(Protocol):
    """Converts values to bytes or text and back, as the modules ``pickle`` and ``msgpack`` do. ``loads`` is called only
    for stored bytes and text, so ``dumps`` may return a number unchanged, to which ``add()`` can then add."""

    def dumps(self, value: Any, /) -> Any:
        """Return what to store for the value."""

    def loads(self, stored: Any, /) -> Any:
        """Return the value for stored bytes or text."""


class Codec:
    """The functions encode(), pack() and decode() of one handle, which apply its serializer if it has one. `strict` is
    the grid's option strict_values."""

    def __init__(self, serializer: Serializer | None, strict: bool = True) -> None:
        self.serializer, self.strict = serializer, strict
        self.pack: Callable[[Any], wire.Packed] = pack
        self.encode: Callable[[Any], dict[str, Any]] = encode
        self.decode = decode
        if not strict:
            self.pack = lambda value: pack(value, False)
            self.encode = lambda value: encode(value, False)
        if serializer is None:
            return
        if not all(callable(getattr(serializer, name, None)) for name in ("dumps", "loads")):
            raise TypeError(
                f"serializer={serializer!r} has no functions dumps() and loads(): pass an object that has both, such as the module pickle"
            )
        self.encode = lambda value: encode(self.dump(value), strict)
        self.pack = lambda value: pack(self.dump(value), strict)
        self.decode = lambda value: self.load(decode(value))

    def __reduce__(self) -> tuple[Any, ...]:
        if isinstance(self.serializer, ModuleType):  # modules cannot be pickled
            return _import_codec, (self.serializer.__name__, self.strict)
        return Codec, (self.serializer, self.strict)

    def dump(self, value: Any) -> Any:
        """Applies the serializer to an argument of the function encode()."""
        return value if self.serializer is None else self.serializer.dumps(value)

    def load(self, stored: Any) -> Any:
        """Applies the serializer to a result of the function decode()."""
        if self.serializer is None or not isinstance(stored, (bytes, str)):
            return stored
        try:
            return self.serializer.loads(stored)
        except Exception as error:  # wrapped, since a KeyError from loads() would look like a missing key
            raise FailedPrecondition(
                f"the serializer cannot load the stored value ({error!r}): use the serializer that stored it"
            ) from error


def _import_codec(module: str, strict: bool = True) -> Codec:
    return Codec(importlib.import_module(module), strict)


def check_value_length(max_message: int, length: int) -> None:
    """Raises InvalidArgument if nodes with this max_message refuse a value of this many bytes."""
    limit = max(max_message - MESSAGE_OVERHEAD_BYTES, SHORT_BYTES_MAX)
    if length > limit:
        raise InvalidArgument(
            f"a value of {length} bytes: server.max_message allows {limit}. Raise it, or store the value in parts"
        )
