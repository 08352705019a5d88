# SPDX-License-Identifier: Apache-2.0
"""Opens the parts of a dictionary, job queue or log, and creates those that are missing. docs/reference/protocol.md has
the rules."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from .._base import names
from .._data import region_requests, regions
from .._data.lookup_request import send_look_up
from .._data.driver import Steps
from .._data.regions import RegionInfo
from ..errors import DataLoss, FailedPrecondition, NotFound, PermissionDenied
from .layout import Layout, PartLocation, equal_range, list_split_parts, toggle_id
from .placement import create_region
from .requests import REGION_GONE_ERRORS, send_open

if TYPE_CHECKING:
    from .parts import Structure


class _Moved(Exception):
    """The directory has changed since it was read, so the attempt must start over."""


def _add_counts(total: Any, state: Any) -> None:
    for name in ("entries", "used_bytes", "room_bytes", "dropped"):
        setattr(total, name, getattr(total, name) + getattr(state, name))


def _range_options(info: RegionInfo) -> dict[str, int]:
    """Returns the fields of DictOptions that give a new part the hash range of its region."""
    return dict(zip(("hash_first", "hash_last"), info._hashes or ()))


class Opener:
    """One attempt to open a structure. With `count`, the nodes count the contents. `suspects` has hashes whose parts
    must be opened in any case, since they may be missing. With `is_read`, it may raise Missing."""

    def __init__(self, structure: Structure, count: bool, suspects: set[int], is_read: bool) -> None:
        self.is_read = is_read
        self.structure, self.grid, self.count, self.suspects = structure, structure.grid, count, suspects
        self.seen = dict(self.grid._options.region_epochs)  # the nodes' epochs, copied before the directory is read
        self.regions: dict[str, RegionInfo] = {}
        # OpenPart.expected_bytes for the regions that this attempt has created
        self.expected_bytes: dict[str, int] = {}

    def open(self) -> Steps[tuple[Layout, Any] | None]:
        """Returns the layout and the state, or None if a region has changed meanwhile."""
        self.structure.check_name()
        config = self.grid.config
        with contextlib.suppress(NotFound):
            directory = yield from regions.search(config, self.structure.region, regions.any_node(config))
            self.regions = {info.name: info for info in directory.regions()}
            if directory.is_cached:  # each part's own node must vouch for it
                self.seen = {}
        try:
            first = yield from self._find_region(self.structure.region)
            return (yield from self._open_split() if first._hashes else self._open_unsplit(first))
        except _Moved:
            return None

    def _find_serving_part(self, parts: list[RegionInfo]) -> Steps[RegionInfo]:
        """Returns a part whose node serves its data, preferably the first."""
        nodes = [info.address // self.grid.config.segment_size for info in parts]
        if len(set(nodes)) == 1:
            return parts[0]
        node, _ = yield from send_look_up(nodes[0], nodes, probe=True)
        return parts[nodes.index(node)]

    def _must_open(self, part: PartLocation) -> bool:
        return self.count or any(part.first <= key_hash <= part.last for key_hash in self.suspects)

    def _list_unsplit_parts(self, first: RegionInfo) -> list[RegionInfo]:
        """Returns the parts in order, up to a gap or one that an earlier dictionary may have left."""
        parts = [first]
        while True:
            info = self.regions.get(self._part_name(len(parts)))
            if info is None or regions.parent_dictionary(info) != first.name or info._hashes or info.id < first.id:
                return parts
            parts.append(info)

    def _open_any(self, known: list[RegionInfo]) -> Steps[Any]:
        """Like _open_first(), but uses another part if that node is down. Only the first has the number of parts, so
        that needs a directory with as many as there can be."""
        if len(known) >= self.grid.config.nodes and not self.count and 0 not in self.suspects:
            info = yield from self._find_serving_part(known)
            found = None if info is known[0] else (yield from self._send(info, 0))
            if found is not None:
                found.dict.options.parts = len(known)
                return found
        return (yield from self._open_first())

    def _open_unsplit(self, first: RegionInfo) -> Steps[tuple[Layout, Any]]:
        """Opens as few parts as possible, since their nodes may be down. All have the same id."""
        known = self._list_unsplit_parts(first)
        found = yield from self._open_any(known)
        state, count = self.structure.check_state(found), max(1, found.dict.options.parts)
        parts = [PartLocation(first, found.id, equal_range(0, count))]
        for number in range(1, count):
            info = yield from self._find_region(self._part_name(number), first)
            parts.append(PartLocation(info, found.id, equal_range(number, count)))
            if len(known) < count or self._must_open(parts[-1]):
                later = (yield from self._send(info, found.id)) or (yield from self._create_later(info, found))
                _add_counts(state, later.dict)
        return Layout(parts), state

    def _open_split(self) -> Steps[tuple[Layout, Any]]:
        """Opens as few parts as possible. The ids of all parts can be computed from any one."""
        parts = list_split_parts(self.structure.region, self.regions.values())
        needed = [info for info in parts if self._must_open(PartLocation(info, 0))]
        ids, states = {}, []
        for info in needed or [(yield from self._find_serving_part(parts))]:
            if info.name == self.structure.region:
                found = yield from self._open_first()
            else:
                found = (yield from self._send(info, 0)) or (
                    yield from self._create_later(info, (yield from self._open_first()))
                )
            ids[info.name], seed = found.id, toggle_id(found.id, info)
            states.append(self.structure.check_state(found))
        for state in states[1:]:
            _add_counts(states[0], state)
        return Layout([PartLocation(info, ids.get(info.name, toggle_id(seed, info))) for info in parts]), states[0]

    def _find_region(self, name: str, parent: RegionInfo | None = None) -> Steps[RegionInfo]:
        """Returns a part's region, creating it if there is none. A later part has none until the dictionary's creator
        finishes."""
        if name not in self.regions and parent is None and self.structure.must_exist:
            yield from region_requests.check_visible(self.grid._options, name)
            raise NotFound(f"there is no table {self.structure.name}")
        if name not in self.regions:
            try:
                self.regions[name], self.expected_bytes[name] = yield from create_region(
                    self.structure, name, parent, self.is_read
                )
            except NotFound:
                raise _Moved from None
            if self.regions[name]._hashes:
                raise _Moved
        info = self.regions[name]
        first, last = (address // self.grid.config.segment_size for address in (info.address, info.end - 1))
        if first != last:
            raise FailedPrecondition(
                f"the region {name} extends from node {first} to node {last}, and it has to be on one: save the "
                "region to a file, drop it, create it again with --node, and load the file"
            )
        return info

    def _open_first(self) -> Steps[Any]:
        """Opens or creates the part in the structure's first region."""
        first, part_id, options = self.regions[self.structure.region], 0, self.structure.options
        found = yield from self._send(first, 0)
        if found is not None:
            return found
        if "dict" in options:
            part_id, options = yield from self._plan_first(first)
        if self.structure.must_exist and not part_id:
            raise NotFound(f"there is no table {self.structure.name}")
        if not part_id and (seed := self.structure.choose_id()):
            with contextlib.suppress(NotFound):  # another program has just created the part, with its own id
                return (yield from self._send(first, toggle_id(seed, first), options))
        return (yield from self._send(first, part_id, options))

    def _plan_first(self, first: RegionInfo) -> Steps[tuple[int, dict[str, Any]]]:
        """Returns the id and options for creating a dictionary's missing first part. If its node has lost its memory,
        the later parts still belong to the dictionary, so it gets their seed and count."""
        part_id, options = 0, {**self.structure.options["dict"], **_range_options(first)}
        now = yield from regions.list_regions(self.grid.config, self.structure.region)
        if first not in now:
            raise _Moved
        later = [
            info
            for info in now
            if regions.parent_dictionary(info) == first.name and (info._hashes if first._hashes else info.id > first.id)
        ]
        if first._hashes:
            options["parts"] = 1
        elif later:
            options["parts"] = 1 + max(int(info.name[len("dict-") : info.name.index("/")]) for info in later)
        for info in later:
            found = yield from self._send(info, 0)
            if found is not None:  # otherwise this part was lost too
                part_id, options["cache"] = toggle_id(toggle_id(found.id, info), first), found.dict.options.cache
                break
        return part_id, {"dict": options}

    def _create_later(self, info: RegionInfo, first_found: Any) -> Steps[Any]:
        """Creates a later part, given the OpenPartResult of the first."""
        first = self.regions[self.structure.region]
        part_id = toggle_id(toggle_id(first_found.id, first), info)
        try:
            return (
                yield from self._send(
                    info, part_id, {"dict": {"cache": first_found.dict.options.cache, **_range_options(info)}}
                )
            )
        except NotFound:
            raise FailedPrecondition(
                f"the region {info.name} is left from an earlier dictionary {self.structure.name}: run 'mcomp region drop "
                f"{names.encode(first.name)}', which drops this one, too"
            ) from None

    def _part_name(self, number: int) -> str:
        return f"dict-{number}/{self.structure.region.partition('/')[2]}"

    def _send(self, info: RegionInfo, part_id: int, create: dict[str, Any] | None = None) -> Steps[Any]:
        """Sends OpenPart, with the options in `create` if the part may be created. Without them, returns None if the
        node does not find the part."""
        fields = (
            {"count": self.count, **create, "expected_bytes": self.expected_bytes.get(info.name, 0)}
            if create
            else {"count": self.count}
        )
        try:
            found = yield from send_open(
                self.grid,
                info,
                self.seen,
                part_id,
                self.structure.build_open({**fields, "full_name": self.structure.label}),
            )
        except REGION_GONE_ERRORS:
            yield from self._check_unchanged(info)
            if create:
                raise
            return None
        except PermissionDenied:  # rights by name leave the old address when the region moves or is dropped
            yield from self._check_unchanged(info)
            raise
        if (found.dict.options.hash_first, found.dict.options.hash_last) != (info._hashes or (0, 0)):
            yield from self._check_unchanged(info)
            raise DataLoss(
                f"the region {info.name} holds other keys than the region directory says: restore the dictionary from a snapshot, or drop it"
            )
        self.structure.check_part(found)
        return found

    def _check_unchanged(self, info: RegionInfo) -> Steps[None]:
        """Raises _Moved if this region or the first has been dropped, resized, moved or split."""
        now = yield from regions.list_regions(self.grid.config, self.structure.region)
        if info not in now or self.regions[self.structure.region] not in now:
            raise _Moved
