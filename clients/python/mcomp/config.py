# SPDX-License-Identifier: Apache-2.0
"""mcomp.cfg: what a client needs of it. What concerns the servers alone is ignored, whatever it is; ``mcomp config check`` checks everything."""
from __future__ import annotations

import errno
import os
import re
import socket
from typing import NamedTuple, NoReturn
from collections.abc import Iterator, Sequence

from .errors import ConfigError, InvalidArgument, unreadable

PAGE_BYTES = 4096
MESSAGE_BYTES_MIN, MESSAGE_BYTES_MAX = 4096, 1 << 30
NODES_MAX = 256
INT64_MAX = (1 << 63) - 1
FILE_BYTES_MAX = 1 << 20
PATH_BYTES_MAX = 4095
DEFAULT_PATH, SYSTEM_PATH = "mcomp.cfg", "/etc/mcomp/mcomp.cfg"
DEFAULT_CA = "tls/ca.crt"  #: beside the file
NODE_KEYS = ("address", "snapshot_address", "second_address", "second_snapshot_address")
OURS = {"": ("grid", "segment_size", "nodes"), "node": NODE_KEYS, "added_node": NODE_KEYS,
        "server": ("max_message",),
        "security": ("ca", "revoked")}  #: sections and keys for clients
SECTIONS = ("node", "added_node", "server", "snapshot", "oplog", "security", "user")  #: the section names that any mcomp program knows
_UNITS = {"": 1, "b": 1}
for _power, _letter in enumerate("kmgtpe", 1):
    _UNITS.update({_letter: 1 << 10 * _power, _letter + "ib": 1 << 10 * _power, _letter + "b": 1000 ** _power})
_SIZE = re.compile(r"(?:0x([0-9a-f]+)|([0-9]+)(?:\.([0-9]+))?)((?:[ \t]*[a-z]+)?)", re.IGNORECASE | re.ASCII)
_COUNT = re.compile(r"\+?([0-9]+)|0[xX]([0-9a-fA-F]+)")
_NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}")
_LABEL = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?")
# Each character is a byte of the file, so that comments may be in any encoding. "\xc2\xa0" is a no-break space.
_TOKEN = re.compile(r"""
    (?P<skip> [ \t\r\n]+ | \xc2\xa0 | \#[^\n]* | //[^\n]* | /\*.*?\*/ )
  | (?P<mark> [={}] )
  | (?P<string> "(?:[^"\\]|\\["\\])*" | '(?:[^'\\]|\\['\\])*' )
  | (?P<word> (?:(?!/\*)[A-Za-z0-9_\-.:/%\[\]~@])+ )
""", re.VERBOSE | re.DOTALL)
_CONTROL = re.compile("[\0-\x08\x0a-\x1f\x7f-\x9f]")


class _BadValue(InvalidArgument):
    """A setting that is wrong. The key tells the reader on which line it stands."""

    def __init__(self, key: str, text: str) -> None:
        super().__init__(f"{key} = {text}")
        self.key = key


class Endpoint(NamedTuple):
    """Where something listens."""

    host: str  #: name or address; IPv6 without brackets
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class NodeConfig(NamedTuple):
    """The addresses of one node, as in its section of mcomp.cfg."""

    address: Endpoint
    snapshot_address: Endpoint | None = None
    second_address: Endpoint | None = None
    second_snapshot_address: Endpoint | None = None


def _whole(digits: str) -> int:
    """Of any number of digits; what fits no 64 bits is only said to be large."""
    digits = digits.lstrip("0")
    return int(digits or "0") if len(digits) <= 20 else 10**20


def _size(key: str, value: int | str) -> int:
    """``"64KiB"`` → 65536."""
    if isinstance(value, int):
        return value
    match = _SIZE.fullmatch(value)
    unit = _UNITS.get(match[4].strip().lower()) if match else None
    if match is None or unit is None:
        raise _BadValue(key, f'"{value}" is no size: write bytes as 4096 or 0x1000, or with a unit, as in 64KiB or 1.5GiB')
    if match[1]:
        return int(match[1], 16) * unit
    fraction: str = (match[3] or "").rstrip("0")
    part, rest = divmod(int(fraction or "0") * unit, int(10 ** len(fraction))) if len(fraction) <= 60 else (0, 1)  # no unit has as many factors
    if rest:
        raise _BadValue(key, f'"{value}" is no whole number of bytes')
    return _whole(match[2]) * unit + part


def _ip(family: int, host: str) -> str:
    """The address in its usual form. Raises ValueError."""
    try:
        packed = socket.inet_pton(family, host)
    except OSError:
        raise InvalidArgument("that is no valid IP address") from None
    if not any(packed):
        raise InvalidArgument("that names no machine: write the address at which others reach the node")
    return socket.inet_ntop(family, packed)


def parse_endpoint(text: str) -> Endpoint:
    """``"10.0.0.1:7100"``, ``"[2001:db8::1]:7100"``, ``"host.example:7100"``. Raises ValueError."""
    match = re.fullmatch(r"(?:\[([^\]%]+)(%[^\[\]/ \t]{1,62})?\]|([^:\[\]]+)):([0-9]+)", text)
    if match is None or not text.isascii() or not 1 <= _whole(match[4]) <= 65535:
        raise InvalidArgument(f'"{text}" is no HOST:PORT, or [IPv6]:PORT, with a port from 1 to 65535')
    try:
        if match[1]:
            return Endpoint(_ip(socket.AF_INET6, match[1]) + (match[2] or ""), _whole(match[4]))
        host = match[3].lower()
        host = host[:-1] if host.endswith(".") else host
        labels = host.split(".")
        if len(host) > 253 or not all(map(_LABEL.fullmatch, labels)):
            raise InvalidArgument("that is no host name")
        return Endpoint(_ip(socket.AF_INET, host) if labels[-1].isdigit() else host, _whole(match[4]))
    except ValueError as error:
        raise InvalidArgument(f'"{text}": {error}') from None


def _others(name: str, given: Sequence[str | Endpoint | None], nodes: int) -> tuple[Endpoint | None, ...]:
    """Of what a node need not have."""
    if len(given) not in (0, nodes):
        raise _BadValue(name, f"{len(given)} for {nodes} nodes: give one for each, or none")
    return tuple(parse_endpoint(one) if isinstance(one, str) else one for one in given) or (None,) * nodes


class Config:
    """A grid: its name, the size of its segments, and where its nodes are.

    :meth:`load` reads it from an mcomp.cfg. Made by hand it takes sizes as numbers or as text, and addresses as ``"HOST:PORT"``::

        mcomp.Config("demo", "64MiB", ["10.0.0.1:7100", "10.0.0.2:7100"])

    ``ca`` names a file with the certificate of the grid's authority. With it all connections have TLS, and need a certificate of one's own.

    ``added_nodes`` lists the nodes after those, each as an address or a :class:`NodeConfig`. It is optional: a grid learns of added nodes when it needs
    them, and records them here.

    Raises ValueError. Not to be changed once made.
    """

    _path: str | None = None  # the file that it was loaded from
    _seeds: tuple[Endpoint, ...] = ()  # the addresses by which the grid was discovered
    _tunnel: Endpoint | None = None  # the seed that responded, if its reported addresses may be for another network
    _revoked: frozenset[str] = frozenset()  # serial numbers in security.revoked, as from _normalize_serial()

    def __init__(self, grid: str, segment_size: int | str, addresses: Sequence[str | Endpoint],
                 max_message: int | str = "4MiB", ca: str | None = None, snapshot_addresses: Sequence[str | Endpoint | None] = (),
                 second_addresses: Sequence[str | Endpoint | None] = (), second_snapshot_addresses: Sequence[str | Endpoint | None] = (),
                 added_nodes: Sequence[str | NodeConfig] = ()) -> None:
        if not _NAME.fullmatch(grid):
            raise _BadValue("grid", f'"{grid}" is no name: write 1 to 64 letters, digits and . _ -, without a dot in front')
        size, longest = _size("segment_size", segment_size), _size("max_message", max_message)
        if size <= 0 or size % PAGE_BYTES:
            raise _BadValue("segment_size", f'"{segment_size}" is no multiple of {PAGE_BYTES} bytes')
        count = len(addresses) + len(added_nodes)
        if not addresses or count > NODES_MAX:
            raise _BadValue("nodes", f"{count if addresses else 0}: a grid has 1 to {NODES_MAX}")
        if size * count > INT64_MAX:
            raise _BadValue("segment_size", f'"{segment_size}" on {count} nodes makes more than 2^63-1 bytes')
        if not MESSAGE_BYTES_MIN <= longest <= MESSAGE_BYTES_MAX:
            raise _BadValue("max_message", f'"{max_message}" is not between 4KiB and 1GiB')
        self.grid = grid  #: name
        self.segment_size = size  #: k, bytes of each node
        self.addresses = tuple(parse_endpoint(one) if isinstance(one, str) else one for one in addresses)  #: of the nodes' servers
        self.max_message = min(longest, size)  #: bytes, the longest atomic request; a node may state less, which is obeyed
        #: of the nodes' snapshot processes; None: the node has none
        self.snapshot_addresses = _others("snapshot_addresses", snapshot_addresses, len(addresses))
        #: of the nodes' second servers, where a grid keeps two copies of each byte; None: the node has none
        self.second_addresses = _others("second_addresses", second_addresses, len(addresses))
        #: of the snapshot processes beside these; None: the node has none
        self.second_snapshot_addresses = _others("second_snapshot_addresses", second_snapshot_addresses, len(addresses))
        self.ca = os.path.join(os.getcwd(), ca) if ca else None  #: path of the authority's certificate; None: the grid has no TLS
        initial = map(NodeConfig, self.addresses, self.snapshot_addresses, self.second_addresses, self.second_snapshot_addresses)
        # These two never shrink, and change by single operations, so threads need no lock.
        self._listed = dict(enumerate([*initial, *(NodeConfig(parse_endpoint(one)) if isinstance(one, str) else one for one in added_nodes)]))
        self._joined = set(range(len(addresses)))

    @property
    def nodes(self) -> int:
        """N, the number of initial nodes. Added nodes do not count."""
        return len(self.addresses)

    @property
    def size(self) -> int:
        """N·k, bytes of the initial nodes."""
        return self.segment_size * len(self.addresses)

    @property
    def added_nodes(self) -> tuple[NodeConfig, ...]:
        """The addresses of the nodes from number N on, whether or not they have joined."""
        return tuple(self._listed.values())[self.nodes:]

    @property
    def total_nodes(self) -> int:
        """The number of nodes, including the added ones that are known to have joined. See :meth:`Grid.refresh_nodes`."""
        return len(self._joined)

    @property
    def total_size(self) -> int:
        """The size of :attr:`total_nodes` nodes in bytes."""
        return self.segment_size * len(self._joined)

    @property
    def _address_limit(self) -> int:
        """The end of the valid addresses: those of every node whose address is known."""
        return self.segment_size * len(self._listed)

    def _record_growth(self, count: int, added: Sequence[NodeConfig] = ()) -> None:
        """Records the node count and the added nodes that a server has reported. Keeps known addresses, and skips nodes without one."""
        for number, node in enumerate(added, self.nodes):
            self._listed.setdefault(number, node)
        self._joined.update(range(min(count, len(self._listed))))

    def by_node(self, address: int, length: int) -> Iterator[tuple[int, int, int]]:
        """A range cut at the borders of nodes: (node, address, length) in the order of addresses; nothing for no bytes."""
        end = address + length
        while address < end:
            node = address // self.segment_size
            here = min(end, (node + 1) * self.segment_size) - address
            yield node, address, here
            address += here

    def __repr__(self) -> str:
        others = "".join(f", {name}={[str(one) if one else None for one in given]}" for name, given in (
            ("snapshot_addresses", self.snapshot_addresses), ("second_addresses", self.second_addresses),
            ("second_snapshot_addresses", self.second_snapshot_addresses)) if any(given))
        return f"Config({self.grid!r}, {self.segment_size}, {[str(one) for one in self.addresses]}, max_message={self.max_message}" + \
            (f", ca={self.ca!r}" if self.ca else "") + others + (f", added_nodes={list(self.added_nodes)})" if self.added_nodes else ")")

    @classmethod
    def load(cls, path: str | os.PathLike[str] | None = None) -> Config:
        """Read a file, by default ``$MCOMP_CONFIG``, else ``./mcomp.cfg``, else ``/etc/mcomp/mcomp.cfg``. Raises :class:`ConfigError` with file
        and line. If the file cannot be read, that is an OSError, too, such as FileNotFoundError."""
        named = os.fspath(path) if path is not None else os.environ.get("MCOMP_CONFIG")
        name = named or (SYSTEM_PATH if not os.path.exists(DEFAULT_PATH) and not _is_missing(SYSTEM_PATH) else DEFAULT_PATH)
        if not named and _is_missing(name):
            raise unreadable(name, errno.ENOENT, f"no configuration: looked at $MCOMP_CONFIG (not set), ./{DEFAULT_PATH} and {SYSTEM_PATH}")
        try:
            with open(name, "rb") as file:
                data = file.read(FILE_BYTES_MAX + 1)
        except OSError as error:
            text = error.strerror or str(error)
            try:
                text += f": for the address of a node use Grid.connect({str(parse_endpoint(name))!r})" if error.errno == errno.ENOENT else ""
            except ValueError:
                pass
            raise unreadable(name, error.errno, text) from None
        config = cls.parse(data, name)
        config._path = os.path.abspath(name)
        return config

    @classmethod
    def parse(cls, data: bytes, name: str = DEFAULT_PATH) -> Config:
        """Read a configuration from memory; the name is for messages. Raises :class:`ConfigError`."""
        if len(data) > FILE_BYTES_MAX:
            raise ConfigError(name, None, f"it is larger than {FILE_BYTES_MAX} bytes: is this a mcomp.cfg?")
        return _Reader(name, data).config()


def _normalize_serial(text: str) -> str:
    """Returns a hexadecimal serial number in lower case, without colons or leading zeros."""
    return text.replace(":", "").lstrip("0").lower()


def _is_missing(path: str) -> bool:
    """Returns true only if the path certainly does not exist. A dangling symbolic link, or a file in an inaccessible directory, is not missing."""
    try:
        os.lstat(path)
    except OSError as error:
        return error.errno == errno.ENOENT
    return False


class _Token(NamedTuple):
    kind: str  # word, string, one of = { }, or empty at the end
    text: str
    line: int


def _is_left_out(here: _Token, second: _Token, third: _Token) -> bool:
    """Whether a value that may be on a later line is missing: here is the next setting or section."""
    if here.kind == "word" and second.kind in ("=", "{"):
        return True
    return here.kind == "word" and here.text in SECTIONS and third.kind == "{" and (second.kind == "string" or (
        second.kind == "word" and second.text not in SECTIONS))


class _Reader:
    """Finds the first thing that is wrong."""

    def __init__(self, name: str, data: bytes) -> None:
        self.name = name
        self.values: dict[tuple[str, str], _Token] = {}  # by section ("", "node 0", "server") and key, those of clients only
        self.nodes: dict[int, tuple[str, int]] = {}  # name and line of each node's section
        self.secure = False  # there is a section security
        if b"\n" not in data:
            data = data.replace(b"\r", b"\n")
        self.last_line = data.count(b"\n") + (not data.endswith(b"\n"))
        self.read(list(self.scan(data.removeprefix(b"\xef\xbb\xbf").decode("latin-1"))))

    def fail(self, line: int, text: str = "invalid syntax, or text that is not UTF-8") -> NoReturn:
        raise ConfigError(self.name, line, f"{text}; for details, run 'mcomp config check'")

    # ---- grammar ----

    def scan(self, text: str) -> Iterator[_Token]:
        at, line = 0, 1
        while at < len(text):
            match = _TOKEN.match(text, at)
            if match is None:
                self.fail(line)
            found = match[0]
            if match.lastgroup == "string":
                yield _Token("string", self.unquote(found, line), line)
            elif match.lastgroup != "skip":
                yield _Token("word" if match.lastgroup == "word" else found, found, line)
            at = match.end()
            line += found.count("\n")

    def unquote(self, found: str, line: int) -> str:
        try:
            value = re.sub(r"\\(.)", r"\1", found[1:-1]).encode("latin-1").decode("utf-8")
        except UnicodeDecodeError:
            value = "\0"
        if "${" in found or _CONTROL.search(value):
            self.fail(line)
        return value

    def read(self, tokens: list[_Token]) -> None:
        """KEY = VALUE and NAME { ... }."""
        if not tokens:
            self.fail(1, "the file is empty")
        end, at, section, opened = _Token("", "", 0), 0, "", 0
        while at < len(tokens):
            name, second, third = (tokens[at:at + 3] + [end, end])[:3]
            if name.kind == "}" and opened:
                section, opened, at = "", 0, at + 1
            elif name.kind != "word" or (second.kind == "=" and third.line > second.line and _is_left_out(third, *(tokens[at + 3:at + 5] + [end, end])[:2])):
                self.fail(name.line)
            elif second.kind == "=" and third.kind in ("word", "string"):
                self.take(section, name, third)
                at += 3
            elif not opened and (second.kind == "{" or (second.kind in ("word", "string") and third.kind == "{")):
                opening = second if second.kind == "{" else third
                section, opened = self.open(name, second if second is not opening else None, opening.line), opening.line
                at += 2 if second is opening else 3
            else:
                self.fail(name.line)
        if opened:
            self.fail(opened)

    # ---- names ----

    def is_ours(self, name: _Token, known: Sequence[str]) -> bool:
        """What is unknown is the servers', unless it is ours but for the case of letters."""
        if name.text not in known and name.text.lower() in known:
            self.fail(name.line, f'unknown name "{name.text}": did you mean {name.text.lower()}?')
        return name.text in known

    def open(self, name: _Token, title: _Token | None, line: int) -> str:
        """The section as :attr:`values` has it; "?" for one of the servers."""
        if not self.is_ours(name, ("node", "added_node", "server", "security")):
            return "?"
        if name.text not in ("node", "added_node"):
            self.secure |= name.text == "security"
            return name.text
        number = _count(title.text) if title else -1
        if not 0 <= number < NODES_MAX:
            self.fail(line, f'"{title.text if title else ""}" is not a node\'s number: write node I with I from 0 to N-1 (at most {NODES_MAX - 1}), '
                            "as in node 0 { ... }")
        if number in self.nodes:
            self.fail(line, f"node {number} is given twice, first on line {self.nodes[number][1]}: give each node a number of its own")
        self.nodes[number] = f"{name.text} {number}", line
        return self.nodes[number][0]

    def take(self, section: str, name: _Token, value: _Token) -> None:
        if self.is_ours(name, OURS.get(section.split(" ")[0], ())):
            first = self.values.setdefault((section, name.text), value)
            if first is not value:
                self.fail(value.line, f"{section} {name.text} is given twice, first on line {first.line}: keep one of them".lstrip())

    # ---- values ----

    def config(self) -> Config:
        for key in OURS[""]:
            if ("", key) not in self.values:
                self.fail(self.last_line, f"{key} is missing: a grid needs grid, segment_size and nodes")
        grid, size, nodes = (self.values["", key] for key in OURS[""])
        longest = self.values.get(("server", "max_message"))
        count = _count(nodes.text)
        if not 1 <= count <= NODES_MAX:
            self.fail(nodes.line, f'nodes = "{nodes.text}" is not a number from 1 to {NODES_MAX}')
        listed = self.addresses(count, nodes.line)
        addresses, snapshots, seconds, second_snapshots = zip(*listed[:count])
        try:
            config = Config(grid.text, size.text, addresses, longest.text if longest else "4MiB", self.ca(), snapshots, seconds, second_snapshots,
                            listed[count:])
        except _BadValue as error:
            blamed = {"grid": grid, "segment_size": size, "max_message": longest or size}[error.key]
            self.fail(blamed.line, str(error))
        if revoked := self.values.get(("security", "revoked")):
            config._revoked = frozenset(map(_normalize_serial, revoked.text.replace(",", " ").split()))
        return config

    def ca(self) -> str | None:
        """The path that ``security.ca`` means."""
        given = self.values.get(("security", "ca"))
        value = given.text if given else DEFAULT_CA
        if given and (not value or value[0] in "~$" or len(os.fsencode(value)) > PATH_BYTES_MAX):
            self.fail(given.line, f'security.ca = "{value[:80]}" is no path of a file: write the whole path, or one from the folder of this file, such as '
                                  f'"{DEFAULT_CA}"')
        # Nothing lies beside a pipe.
        folder = "" if self.name.startswith(("/dev/", "/proc/")) else self.name[:len(self.name) - len(os.path.basename(self.name))]
        return os.path.join(folder, value) if self.secure else None

    def addresses(self, count: int, nodes_line: int) -> list[NodeConfig]:
        """Of all nodes, of their snapshot processes, and of their second processes of both kinds. The first must be there, and no two may be the same."""
        for number, (section, line) in self.nodes.items():
            is_added = section.startswith("added_node")
            if number >= count and not is_added:
                self.fail(line, f"node {number} is outside a grid of {count} nodes, which are numbered from 0. To add it to a grid that has data, write "
                                f"added_node {number} instead")
            if number < count and is_added:
                self.fail(line, f"{section} is among the first {count} nodes: nodes does not count added nodes, so keep the value that the grid began with")
            if number > count and number - 1 not in self.nodes:
                self.fail(line, f"{section} leaves a gap, since there is no added_node {number - 1}: number the added nodes from {count} on, in order")
            if (section, "address") not in self.values:
                self.fail(line, f'{section} has no address: add address = "HOST:PORT"')
        for number in range(count):
            if number not in self.nodes:
                self.fail(nodes_line, f'nodes = {count}, but there is no node {number}: add node {number} {{ address = "HOST:PORT" }}, or correct nodes')
        found: dict[tuple[str, str], Endpoint] = {}
        seen: dict[str, str] = {}
        for (section, key), value in self.values.items():
            if not section.startswith(("node ", "added_node ")):
                continue
            try:
                endpoint = found[section, key] = parse_endpoint(value.text)
            except ValueError as error:
                self.fail(value.line, f"{section} {key} = {error}")
            if str(endpoint) in seen:
                self.fail(value.line, f"{section} {key} = {endpoint} is already the {seen[str(endpoint)]}: give each a host or a port of its own")
            seen[str(endpoint)] = f"{key} of {section}"
        names = [self.nodes[number][0] for number in sorted(self.nodes)]
        return [NodeConfig(found[name, "address"], *(found.get((name, key)) for key in NODE_KEYS[1:])) for name in names]


def _count(text: str) -> int:
    """``"3"``, ``"+3"`` or ``"0x3"``; -1 for anything else."""
    match = _COUNT.fullmatch(text)
    if not match:
        return -1
    return _whole(match[1]) if match[1] else int(match[2], 16)
