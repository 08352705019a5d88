# SPDX-License-Identifier: Apache-2.0
"""Named ranges of the grid: the format of their directory, and lookups in it. The directory is stored in the last bytes
of the initial nodes; see docs/internals/regions.md."""

from __future__ import annotations

import dataclasses
import math
import re
import struct
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from .._base import names
from .._base.names import NAME, is_name, shown_name, stored_name
from .._base.units import check_whole_number
from ..config import NODES_MAX, Config
from .calls import read
from .driver import Steps
from .growth import refresh_nodes
from .lookup_request import send_look_up
from .retries import NO_RETRIES
from ..errors import (
    DataLoss,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    OutOfRange,
    PermissionDenied,
    ProtocolError,
)

PAGE_BYTES, ENTRY_BYTES, SLOTS_MAX, DIMENSIONS_MAX = 4096, 256, 1008, 8
HEADER = struct.Struct("<8sIIQQI4x")
ENTRY = struct.Struct("<QIIQQQQ24sII64s8QQQ24sII")
EXTENDED_ADDRESS_AT = 208  # offset of the address in an extended entry
MAGIC, VERSION = b"mcompdir", 1
IN_USE, DROPPED = 1, 2
IN_PLACE, ONE_NODE, PROTECTED, EXTENDED, SUSPECT = 1, 2, 4, 8, 16
# name prefixes of the regions of data structures, each on one node
DICT_PREFIX, JOBS_PREFIX, LOG_PREFIX = "dict/", "jobs/", "log/"
PART_ALIGNMENT = 64 << 10  # minimum alignment that all clients give to dictionary regions
# a later part of a partitioned dictionary; the first is "dict/NAME"
LATER_PART = re.compile(r"dict-(?:[1-9]\d?|1\d\d|2[0-4]\d|25[0-5])/(.+)")
TYPE = re.compile(r"[<>|](?:[biufcSV]([1-9]\d*)|U([1-9]\d*)|[mM]([1-9]\d*)(?:\[[A-Za-z0-9]+\])?)")
NUMPY_TYPE = re.compile(
    r"[<>|](?:b1|[iu][1248]|f(?:[248]|16)|c(?:8|16|32)|[SUV]\d+|[mM]8(?:\[\d{0,9}(?:[YMWDhm]|[munpfa]?s)\])?)"
)
DIRECTORY_BUSY = "other programs keep changing the region directory: create and drop regions less often"


@dataclasses.dataclass(frozen=True)
class RegionInfo:
    """A region's entry in the directory."""

    name: str
    address: int  #: grid address of the first byte
    length: int  #: length in bytes
    dtype: str | None = None  #: element type in NumPy notation, such as "<f8", or None if the region is not an array
    shape: tuple[int, ...] = ()
    id: int = 0  #: region id, unique in the grid and never reused
    alignment: int = 64
    created_ns: int = 0  #: creation time in nanoseconds since the Unix epoch, by the creator's clock
    in_place: bool = False  #: true if created with ``at``
    one_node: bool = False  #: true if created with ``node``
    place: int = dataclasses.field(default=0, compare=False, repr=False)  #: slot number in the directory
    # first and last key hash of a part of a split dictionary
    _hashes: tuple[int, int] | None = dataclasses.field(default=None, repr=False)
    _protected: bool = dataclasses.field(default=False, repr=False)  # the entry has the flag PROTECTED
    # the placeholder's address if the region is on added nodes
    _placeholder: int | None = dataclasses.field(default=None, repr=False)
    # a recovery could not verify the entry, so it grants no rights by name
    _suspect: bool = dataclasses.field(default=False, repr=False)
    # the fields of an opened array of records (see record_types.py)
    _fields: str | None = dataclasses.field(default=None, compare=False, repr=False)

    @property
    def end(self) -> int:
        """The address just past the last byte."""
        return self.address + self.length

    def is_same(self, other: RegionInfo) -> bool:
        """Return true if both describe the same region, even if it has grown. The id is not enough: it may be reused
        after a restore."""
        return (self.id, self.name, self.address, self.created_ns) == (
            other.id,
            other.name,
            other.address,
            other.created_ns,
        )


class Entry(NamedTuple):
    """An occupied slot of the directory."""

    place: int
    state: int
    info: RegionInfo

    def encode(self) -> bytes:
        """Returns the entry in its stored format."""
        one = self.info
        flags = IN_PLACE * one.in_place | ONE_NODE * one.one_node | PROTECTED * one._protected | SUSPECT * one._suspect
        plain, extended = (one.address, one.length, (one.dtype or "").encode(), len(one.shape)), (0, 0, b"", 0)
        if one._placeholder is not None:  # the plain fields describe one byte of the placeholder
            flags, plain, extended = flags | EXTENDED, (one._placeholder, 1, b"", 0), plain
        return ENTRY.pack(
            one.id,
            self.state,
            flags,
            *plain[:2],
            one.alignment,
            one.created_ns,
            *plain[2:],
            extended[3],
            stored_name(one.name).encode(),
            *one.shape,
            *[0] * (DIMENSIONS_MAX - len(one.shape)),
            *extended[:3],
            *one._hashes or (0, 0),
        )


def check_name(name: str) -> str:
    """Returns the shown spelling of a region's name. Raises InvalidArgument."""
    if not isinstance(name, str):
        raise TypeError(f"a region's name is a str, not {type(name).__name__}")
    if not is_name(name):
        raise InvalidArgument(f"{name!r} is not a name for a region: {names.RULE}")
    return shown_name(name)


def element_size(dtype: str) -> int:
    """Returns the element size of a NumPy type string, or 0 if the string is invalid."""
    match = TYPE.fullmatch(dtype) if len(dtype) <= 24 else None
    plain, letters, times = match.groups() if match else (None, None, None)
    found = int(plain or times or 0) or 4 * int(letters or 0)
    return found if found < 1 << 33 else 0


def is_numpy_type(dtype: str) -> bool:
    """Returns true if NumPy has this type string. The directory's format also allows others, such as "<f1"."""
    return bool(element_size(dtype) and NUMPY_TYPE.fullmatch(dtype))


def default_directory_pages(segment_size: int) -> int:
    """Returns the number of pages in a newly created directory."""
    return min(max(segment_size // 16 // PAGE_BYTES, 2), SLOTS_MAX * ENTRY_BYTES // PAGE_BYTES + 1)


class Directory:
    """The parsed directory header and, after decode(), the entries sorted by address."""

    is_cached = False  # the entries come from the name table of another node than the directory's

    def __init__(self, size: int, segment_size: int, header: bytes) -> None:
        magic, version, self.places, self.generation, self.next_id, self.used = HEADER.unpack(header)
        if magic != MAGIC:
            raise NotFound("the grid has no regions yet")
        if version != VERSION:
            raise FailedPrecondition(
                f"the grid's region directory has format {version}, and this package knows only format {VERSION}: update it"
            )
        if (
            not self.places
            or self.used > self.places
            or not self.next_id
            or self.places * ENTRY_BYTES + PAGE_BYTES > segment_size
        ):
            raise DataLoss(
                "the region directory is damaged: a program wrote over its header, the last 4096 bytes of the grid"
            )
        self.size, self.segment_size = size, segment_size
        self.header = header
        self.top = size - PAGE_BYTES  # address of the header
        self.begin: int = (self.top - self.places * ENTRY_BYTES) // PAGE_BYTES * PAGE_BYTES
        self.entries: list[Entry] = []

    def address_of(self, place: int) -> int:
        """Returns the address of a slot."""
        return self.top - (place + 1) * ENTRY_BYTES

    def decode(self, data: bytes) -> Directory:
        """Parses the entries from `data`, which holds all slots that were ever used, the highest first."""
        found = (
            self.decode_entry(place, data[len(data) - (place + 1) * ENTRY_BYTES : len(data) - place * ENTRY_BYTES])
            for place in range(self.used)
        )
        self.entries = sorted((entry for entry in found if entry), key=lambda entry: entry.info.address)
        return self

    def decode_entry(self, place: int, data: bytes) -> Entry | None:
        """Parses one slot, and returns None if it is free. Raises DataLoss."""
        (
            one,
            state,
            flags,
            address,
            length,
            alignment,
            created_ns,
            dtype,
            dimensions,
            extended_dimensions,
            name,
            *rest,
        ) = ENTRY.unpack(data)
        if not one and not state:
            return None
        placeholder, is_placed = None, address + length <= self.begin
        if flags & EXTENDED:
            placeholder, (address, length, dtype), dimensions = address, rest[DIMENSIONS_MAX:-2], extended_dimensions
            is_placed = (
                flags & PROTECTED
                and placeholder < self.begin
                and self.size <= address <= NODES_MAX * self.segment_size - length
            )
        hashes = (rest[-2], rest[-1]) if flags & PROTECTED and any(rest[-2:]) else None
        text, kind = (field.rstrip(b"\0").decode("latin-1") for field in (name, dtype))
        known = tuple(rest[: min(dimensions, DIMENSIONS_MAX)])
        is_valid = (
            one
            and state in (IN_USE, DROPPED)
            and length
            and is_placed
            and NAME.fullmatch(text)
            and (not hashes or hashes[0] < hashes[1])
        )
        if (
            not is_valid
            or dimensions > DIMENSIONS_MAX
            or (length != element_size(kind) * math.prod(known) if kind else dimensions)
        ):
            raise DataLoss(f"entry {place} of the region directory is damaged: a program wrote over it")
        return Entry(
            place,
            state,
            RegionInfo(
                shown_name(text),
                address,
                length,
                kind or None,
                known,
                one,
                alignment,
                created_ns,
                bool(flags & IN_PLACE),
                bool(flags & ONE_NODE),
                place,
                hashes,
                bool(flags & PROTECTED),
                placeholder,
                bool(flags & SUSPECT),
            ),
        )

    def regions(self) -> list[RegionInfo]:
        """Returns the regions that have not been dropped."""
        return [entry.info for entry in self.entries if entry.state == IN_USE]

    def find(self, name: str) -> Entry:
        """Returns the entry with this name. Raises NotFound, suggesting the most similar name."""
        name = shown_name(name)
        for entry in self.entries:
            if entry.state == IN_USE and entry.info.name == name:
                return entry
        import difflib  # imported lazily, since it is slow to load

        near = difflib.get_close_matches(name, [info.name for info in self.regions()], 1)
        raise NotFound(f"there is no region {name!r}" + (f": did you mean {near[0]}?" if near else ""))


def read_directory(size: int, segment_size: int, read_bytes: Callable[[int, int], bytes]) -> Directory:
    """Reads the directory from immutable data, such as a snapshot."""
    directory = Directory(size, segment_size, read_bytes(size - PAGE_BYTES, HEADER.size))
    return directory.decode(read_bytes(directory.address_of(directory.used - 1), directory.used * ENTRY_BYTES))


def relocate_directory(old: Directory, size: int, segment_size: int) -> list[tuple[int, bytes]]:
    """Returns the (address, bytes) writes that move the directory to the end of a grid of a different shape, after the
    old grid's data has been copied to its start."""
    top, places, usual = size - PAGE_BYTES, old.places, default_directory_pages(segment_size)
    if size - usual * PAGE_BYTES >= old.begin:  # a directory of the default size overlaps no region
        places = max(places, (usual - 1) * PAGE_BYTES // ENTRY_BYTES)
    places = min(places, (segment_size - PAGE_BYTES) // ENTRY_BYTES)
    if places < old.used:
        raise FailedPrecondition(
            f"the region directory has {old.used} entries, and a node of this grid has space for only {places}"
        )
    if size == old.top + PAGE_BYTES and places == old.places:
        return []
    begin = (top - places * ENTRY_BYTES) // PAGE_BYTES * PAGE_BYTES
    data = bytearray(size - begin)
    for entry in old.entries:
        at = top - (entry.place + 1) * ENTRY_BYTES - begin
        data[at : at + ENTRY_BYTES] = entry.encode()
    data[top - begin : top - begin + HEADER.size] = HEADER.pack(
        MAGIC, VERSION, places, old.generation + 1, old.next_id, old.used
    )
    return [(old.begin, bytes(max(0, min(begin, old.top + PAGE_BYTES) - old.begin))), (begin, bytes(data))]


# ---- operations on a running grid ----


def load(config: Config) -> Steps[Directory]:
    """Reads a consistent copy of the directory. Raises NotFound if there is none."""
    piece = config.max_message // ENTRY_BYTES * ENTRY_BYTES
    try:
        retries = NO_RETRIES
        while True:
            directory = Directory(
                config.size, config.segment_size, (yield read(config, config.size - PAGE_BYTES, HEADER.size))
            )
            data = b""
            for at in range(directory.address_of(directory.used - 1), directory.top, piece):
                data += yield read(config, at, min(piece, directory.top - at))
            if (yield read(config, directory.top, HEADER.size)) == directory.header:
                break
            retries = yield from retries.pause(DIRECTORY_BUSY)
    except PermissionDenied as error:
        raise PermissionDenied(
            f"you may not read the region directory, which has the names: {error}", node=error.node
        ) from error
    return (yield from _learn_nodes(config, directory.decode(data)))


def _learn_nodes(config: Config, directory: Directory) -> Steps[Directory]:
    """Makes sure that the nodes of all entries are known."""
    for entry in directory.entries:
        if entry.info.end > config.total_size and entry.info.end > (yield refresh_nodes()) * config.segment_size:
            raise DataLoss(
                f"entry {entry.place} of the region directory is damaged: the grid has no node at its address {entry.info.address:#x}"
            )
    return directory


def holds_structure(config: Config, info: RegionInfo) -> Steps[bool]:
    """Returns true if the region holds a dictionary, job queue or log. Checks the magic, since applications may use
    such names too."""
    if (
        info.dtype
        or info.length < 5
        or not (info.name.startswith((DICT_PREFIX, JOBS_PREFIX, LOG_PREFIX)) or first_part_name(info.name))
    ):
        return False
    magic: bytes = yield read(config, info.address, 5)
    return magic == b"mcomp"


def first_part_name(name: str) -> str | None:
    """If this is the name of a later part of a partitioned dictionary, returns the name of the first part."""
    found = LATER_PART.fullmatch(name)
    return DICT_PREFIX + found[1] if found else None


def parent_dictionary(info: RegionInfo) -> str | None:
    """Like first_part_name(), but also checks the region's attributes, since applications may use such names too."""
    return (
        first_part_name(info.name)
        if info.one_node and not info.in_place and info.dtype is None and info.alignment >= PART_ALIGNMENT
        else None
    )


def default_alignment(length: int) -> int:
    """Returns the alignment of a new region for which the caller gives none."""
    return PAGE_BYTES if length >= PAGE_BYTES else 64


def region_spec(
    config: Config,
    name: str,
    length: int | None,
    dtype: Any,
    shape: int | Sequence[int] | None,
    alignment: int | None,
    node: int | None,
    at: int | None,
) -> RegionInfo:
    """Validates the arguments of create_region(), and returns them as a RegionInfo. Raises InvalidArgument."""
    name = check_name(name)
    for what, number in ("length", length), ("node", node), ("at", at):
        if isinstance(number, float) and not number.is_integer():
            raise InvalidArgument(f"{what}={number} is not a whole number")
    kind: str | None = None
    sizes: tuple[int, ...] = ()
    if dtype is not None or shape is not None:
        kind = dtype if isinstance(dtype, str) and is_numpy_type(dtype) else _type_string(dtype)
        given = (shape,) if isinstance(shape, int) else tuple(shape or ())
        for one in given:
            check_whole_number(one, "each length in shape")
        sizes = tuple(map(int, given))
        taken = element_size(kind) * math.prod(sizes)
        if len(sizes) > DIMENSIONS_MAX or any(one < 1 for one in sizes) or length not in (None, taken):
            raise InvalidArgument(
                f"an array of shape {sizes} takes {taken} bytes; a region has at most {DIMENSIONS_MAX} dimensions, and none of length 0"
            )
        length = taken
    if not length or length < 0:
        raise InvalidArgument("a region needs a length, or type and shape of an array")
    alignment = alignment or (1 if at is not None else default_alignment(length))
    if alignment < 1 or alignment & (alignment - 1):
        raise InvalidArgument(f"the alignment of {alignment} is not a power of 2")
    if max(length, alignment, at or 0) >= 1 << 64:
        raise InvalidArgument("the length, alignment and address of a region must fit into 64 bits")
    if node is not None and node < 0:
        raise InvalidArgument(f"there is no node {node}: the grid has {config.total_nodes}")
    if at is not None and (at < 0 or at % alignment):
        raise InvalidArgument(f"{at} is no address that is a multiple of {alignment}")
    if (
        at is not None
        and node is not None
        and {at // config.segment_size, (at + length - 1) // config.segment_size} != {node}
    ):
        raise InvalidArgument(f"the {length} bytes at {at:#x} do not all lie on node {node}")
    return RegionInfo(
        name, at or 0, length, kind, sizes, alignment=alignment, in_place=at is not None, one_node=node is not None
    )


def _type_string(dtype: Any) -> str:
    """Returns the NumPy type string for a dtype."""
    import numpy as np

    if isinstance(dtype, str) and re.search(r"\d{10}", dtype):  # NumPy would truncate the size to 32 bits
        raise InvalidArgument(f"elements of {dtype!r} are too long for an array")
    if isinstance(dtype, str) and element_size(dtype) and not is_numpy_type(dtype):
        raise InvalidArgument(f"NumPy has no type {dtype!r}: use one such as 'f8', 'uint8' or '>i4'")
    found = np.dtype(float if dtype is None else dtype)
    if found.names or not is_numpy_type(found.str):
        raise InvalidArgument(
            f"a region cannot name the type {found}: keep its bytes in a region, and read them as grid.array(region.address, ...)"
        )
    if np.dtype(found.str) != found:
        raise InvalidArgument(
            f"a region cannot name the type {found}: use a basic type, and put all dimensions into shape"
        )
    return found.str


class RegionBase:
    """Base class of the blocking and the asyncio Region."""

    grid: Any

    def __init__(self, info: RegionInfo) -> None:
        self.info = info  #: name, address, length, type and shape
        self.epochs: dict[int, int] = {}  # each node's epoch when the region was last validated (see epochs.py)

    def __repr__(self) -> str:
        return f"<mcomp.Region {self.info.name}: {self.info.length} bytes at {self.info.address:#x}>"

    def __len__(self) -> int:
        return self.info.length

    def address(self, offset: int = 0, length: int = 0) -> int:
        """Return the grid address of a range in the region, for calls that take addresses. A transaction that uses such
        addresses should ``fence()`` each region. Raises :class:`OutOfRange`."""
        if not 0 <= offset <= offset + length <= self.info.length:
            raise OutOfRange(
                f"{length} bytes from byte {offset} on are not within region {self.info.name}, which has {self.info.length} bytes"
            )
        return self.info.address + offset

    def _length_or_remainder(self, offset: int, length: int | None) -> int:
        return max(0, self.info.length - offset) if length is None else length

    @property
    def fences(self) -> tuple[tuple[int, bytes], ...]:
        """The (address, bytes) pairs that stop matching the grid when the region is dropped."""
        entry, at = (
            Entry(self.info.place, IN_USE, self.info).encode(),
            self.grid.config.size - PAGE_BYTES - (self.info.place + 1) * ENTRY_BYTES,
        )
        fields = [(0, 24), (40, 8)]  # the entry's id, state, flags and address, and its creation time
        if self.info._placeholder is not None:
            fields.append((EXTENDED_ADDRESS_AT, 8))
        return tuple((at + offset, entry[offset : offset + length]) for offset, length in fields)

    def _update_info(self, now: RegionInfo) -> None:
        if now.id != self.info.id:
            raise NotFound(f"region {now.name} was dropped, and there is another of that name")
        self.info = now


def decode_listed(config: Config, slots: int, listed: Sequence[Any]) -> Steps[Directory]:
    """Returns a directory with only the entries of these messages, each of which has `slot` and `entry`."""
    directory = Directory(
        config.size, config.segment_size, HEADER.pack(MAGIC if slots else b"", VERSION, slots, 1, 1, 0)
    )
    for one in listed:
        entry = (
            directory.decode_entry(one.slot, one.entry) if len(one.entry) == ENTRY_BYTES and one.slot < slots else None
        )
        if entry is None:
            raise ProtocolError("a node returned an invalid entry of the region directory")
        directory.entries.append(entry)
    return (yield from _learn_nodes(config, directory))


def search(config: Config, name: str, fallback: Sequence[int] = ()) -> Steps[Directory]:
    """Returns at least the entries of a region and of its other parts, or all entries if the name is empty. While the
    directory's node does not respond, the nodes in `fallback` may answer. Raises NotFound if there is no directory."""
    _, found = yield from send_look_up(config.nodes - 1, fallback, name=names.encode(name))
    if found is None:
        return (yield from load(config))
    directory = yield from decode_listed(config, found.directory_slots, found.regions)
    directory.is_cached = found.cached
    return directory


def any_node(config: Config) -> Sequence[int]:
    """Returns the `fallback` that lets all known nodes answer. Not for locks."""
    return range(len(config._listed))


def look_up(config: Config, name: str, fallback: Sequence[int] = ()) -> Steps[RegionInfo]:
    """Returns the region with this name. Raises NotFound, also if it is hidden from the user."""
    name = check_name(name)
    return (yield from search(config, name, fallback)).find(name).info


def list_regions(config: Config, name: str = "", fallback: Sequence[int] = ()) -> Steps[list[RegionInfo]]:
    """Returns the regions that search() finds, or an empty list if the grid has no directory."""
    try:
        return (yield from search(config, name, fallback)).regions()
    except NotFound:
        return []
