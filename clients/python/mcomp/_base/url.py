# SPDX-License-Identifier: Apache-2.0
"""Parser for connection strings, such as ``mcomp://HOST:PORT,HOST:PORT/GRID?timeout=10s``."""

from __future__ import annotations

import os
import re
from typing import Any, NamedTuple, NoReturn, Union
from urllib.parse import unquote

from ..config import _NAME, NODES_MAX, PATH_BYTES_MAX, parse_endpoint
from ..errors import FailedPrecondition, InvalidArgument

SCHEME = "mcomp://"
File = Union[str, "os.PathLike[str]", None]
Files = tuple[File, File, File]  # paths of the CA certificate, the client certificate and its key
_DURATION_OPTIONS = ("timeout", "connect_timeout")
_BYTES_MAX = {"client_name": 64, "ca": PATH_BYTES_MAX, "cert": PATH_BYTES_MAX, "key": PATH_BYTES_MAX}
_OPTIONS = (*_DURATION_OPTIONS, *_BYTES_MAX)
_UNITS_MS = {"ms": 1, "s": 1000, "min": 60000, "h": 3600000}
_TIME_MS_MAX = 86400000  # 24h


class Url(NamedTuple):
    """A parsed connection string."""

    addresses: tuple[str, ...]
    grid: str = ""
    timeout: float | None = None  #: seconds
    connect_timeout: float | None = None
    client_name: str | None = None
    ca: str | None = None
    cert: str | None = None
    key: str | None = None

    def files(self, given: Files) -> Files:
        """Returns the given TLS files, with those of the connection string as defaults."""
        ca, cert, key = given
        return (ca or self.ca, *((cert, key) if cert or key else (self.cert, self.key)))

    def options(self, given: dict[str, Any]) -> dict[str, Any]:
        """Returns the given options, with those of the connection string as defaults."""
        defaults = {"timeout": self.timeout, "connect_timeout": self.connect_timeout, "client_name": self.client_name}
        return {**given, **{name: value for name, value in defaults.items() if given.get(name) is None}}

    def check_name(self, grid: str) -> None:
        """Raises FailedPrecondition if the connection string names a grid other than `grid`, the name that the nodes
        report."""
        if self.grid and self.grid != grid:
            raise FailedPrecondition(
                f'the connection string names grid "{self.grid}", and the nodes belong to grid "{grid}"'
            )


def is_url(config: Any) -> bool:
    """Returns true if `config` looks like a connection string, valid or not, rather than a path."""
    return isinstance(config, str) and re.match("[^/]*://", config) is not None


def find_url(config: Any) -> Url | None:
    """Parses `config` if it is a connection string, or ``$MCOMP_URL`` if `config` is None. Otherwise returns None.
    Raises InvalidArgument."""
    if config is None and os.environ.get("MCOMP_URL"):
        return parse(os.environ["MCOMP_URL"], "MCOMP_URL")
    return parse(config) if is_url(config) else None


def parse(text: str, name: str = "connection string") -> Url:
    """Parses a connection string, or raises InvalidArgument with `name` as the prefix. Errors never quote the string,
    which might contain a password."""
    try:
        return _parse(text)
    except InvalidArgument as error:
        raise InvalidArgument(f"{name}: {error}") from None


def _fail(text: str) -> NoReturn:
    raise InvalidArgument(text)


def _check_text(text: str) -> None:
    if "@" in text:
        _fail(
            "it has a user or a password: mcomp uses certificates, whose files are named in ca, cert and key. In the name of a file, write @ as %40"
        )
    if re.search("[^!-~]|#", text):
        _fail("write spaces, # and characters outside ASCII as percent-encoded UTF-8, such as %20")
    if re.search("%(?![0-9A-Fa-f]{2})", text):
        _fail("a % without two hexadecimal digits after it: write % itself as %25")
    try:
        decoded = unquote(text, errors="strict")
    except UnicodeDecodeError:
        decoded = "\0"
    if re.search("[\0-\x1f\x7f-\x9f]", decoded):
        _fail("its percent-encoded bytes are not text: write UTF-8 without control characters")


def _parse_addresses(text: str) -> tuple[str, ...]:
    found: dict[str, int] = {}
    for number, one in enumerate(text.split(","), 1):
        if number > NODES_MAX:
            _fail(f"it has more than {NODES_MAX} addresses")
        try:
            address = str(parse_endpoint(one))
        except ValueError:
            _fail(f"address {number} is not valid: write HOST:PORT, or [IPv6]:PORT")
        if found.setdefault(address, number) != number:
            _fail(f"address {number} is the same as address {found[address]}")
    return tuple(found)


def _strip_scheme(text: str) -> str:
    """Returns the text after the scheme. Ignores surrounding white space and one pair of quotes, which
    ``docker run --env-file`` keeps."""
    text = text.strip(" \t\r\n")
    if len(text) >= 2 and text[0] in "\"'" and text[-1] == text[0]:
        text = text[1:-1]
    scheme = re.search(SCHEME, text, re.IGNORECASE | re.ASCII)
    if not scheme:
        _fail("write mcomp://HOST:PORT")
    if scheme.start():
        _fail("remove the text before mcomp://, such as a quote, a space or an invisible character")
    return text[scheme.end() :]


def _parse(text: str) -> Url:
    text = _strip_scheme(text)
    _check_text(text)
    front, _, rest = text.partition("?")
    hosts, _, grid = front.partition("/")
    addresses, grid = _parse_addresses(unquote(hosts)), unquote(grid.removesuffix("/") or grid)
    if grid and not _NAME.fullmatch(grid):
        _fail("the part after / is not the name of a grid: write 1 to 64 of A-Z a-z 0-9 . _ -, without a dot in front")
    options: dict[str, Any] = {}
    for number, one in enumerate((rest.removesuffix("&") or rest).split("&") if rest else (), 1):
        match = re.fullmatch("([A-Za-z0-9_-]{1,32})=(.+)", one)
        if not match:
            _fail(f"option {number} is not NAME=VALUE")
        name = match[1]
        if name not in _OPTIONS:
            _fail(f'unknown option "{name}": {_suggest_option(name)}')
        if name in options:
            _fail(f"{name} is given twice")
        options[name] = _parse_value(name, unquote(match[2]))
    if ("cert" in options) != ("key" in options):
        _fail("cert and key belong together: give both")
    if "cert" in options and "ca" not in options:
        _fail("cert and key need ca, the file with the certificate of the grid's authority")
    return Url(addresses, grid, **options)


def _parse_value(name: str, text: str) -> str | float:
    if name in _DURATION_OPTIONS:
        match = re.fullmatch("([0-9]+)(ms|s|min|h)", text)
        time_ms = int(match[1][-20:]) * _UNITS_MS[match[2]] if match and len(match[1].lstrip("0")) <= 8 else 0
        if not 0 < time_ms <= _TIME_MS_MAX:
            _fail(f"{name} is not a time from 1ms to 24h: write it as in 500ms, 10s or 2min")
        return time_ms / 1000
    if len(text.encode()) > _BYTES_MAX[name]:
        _fail(f"{name} is longer than {_BYTES_MAX[name]} bytes")
    return text


def _suggest_option(name: str) -> str:
    """Returns a hint for an unknown option: the closest known name if it is similar enough, or else the list of
    options."""
    import difflib  # imported lazily, since it is slow to load

    if near := difflib.get_close_matches(name, _OPTIONS, 1, cutoff=0.5):
        return f"did you mean {near[0]}?"
    return f"write {', '.join(_OPTIONS[:-1])} or {_OPTIONS[-1]}"
