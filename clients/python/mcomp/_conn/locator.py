# SPDX-License-Identifier: Apache-2.0
"""Finds nodes that have moved, by the rules in docs/reference/writing-a-client.md, "Finding nodes".

Connections report their results. While a node keeps failing, a background thread searches for it, and updates the
grid's addresses for the next attempt."""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING, Any

from .._base.threads import start_thread
from ..config import NODE_KEYS, Config, Endpoint
from ..errors import Error
from .endpoints import NodeAddresses
from .grid_check import GridCheck
from .identify import Identifier, Match, parse_or_none

if TYPE_CHECKING:
    from .tls import Identity

FIRST_SEARCH_S, SEARCH_PAUSE_S = 1.0, 2.0
PROCESSES_PER_SEARCH = 3


class Locator:
    """The current addresses of a grid's nodes. All its engines share it; each change is a single operation, so threads
    need no lock."""

    def __init__(self, config: Config, identity: Identity | None, timeout: float) -> None:
        self.config, self.identity, self.timeout = config, identity, timeout
        self.grid_check = GridCheck(config, identity, timeout)
        self.first_hash = 0  # the first HelloResult.addresses_hash other than 0
        self.rotation = 0  # selects the next process to query
        self._nodes: dict[int, NodeAddresses] = {}
        self._reached: set[int] = set()
        self._moved_from: dict[int, Endpoint] = {}  # for each node that was not reached since it moved
        self._due: dict[int, float] = {}  # for each failing node, the earliest time of its next search
        self._mismatches: dict[int, bool] = {}  # for each node with a wrong address, whether a search has failed
        self._searches: dict[int, _Search] = {}  # the running search by process id, since a fork leaves threads behind

    def addresses_of(self, node: int) -> NodeAddresses:
        """Returns where a node's server may be found."""
        return self._nodes.get(node) or self._nodes.setdefault(node, NodeAddresses(self.config, node))

    @property
    def may_query_grid(self) -> bool:
        """True if the grid was discovered, or its servers are known to report locations."""
        return bool(self.config.segment_size and (self.config._seeds or self.first_hash))

    def set_address(self, node: int, side: int, address: Endpoint, snapshot: Endpoint | None = None) -> None:
        """Changes the address of a home (0) or second (1) process, and of its snapshot process if that is given."""
        known = self.addresses_of(node)
        if side < len(known.all):
            self._moved_from[node] = known.all[side].endpoint
        known.move(side, address)
        changes = {key: value for key, value in zip(NODE_KEYS[2 * side :], (address, snapshot)) if value}
        self.config._listed[node] = self.config._listed[node]._replace(**changes)

    def record_success(self, node: int, hello: Any) -> None:
        """Records that a node has accepted Hello, and adds its second process if that was unknown."""
        self.first_hash = self.first_hash or hello.addresses_hash
        self._reached.add(node)
        self._moved_from.pop(node, None)
        self._due.pop(node, None)
        self._mismatches.pop(node, None)
        known = self.addresses_of(node).all
        if hello.second_address and hello.addresses_hash and len(known) == 1 and self.config.segment_size:
            second = parse_or_none(hello.second_address)
            if second and parse_or_none(hello.address) == known[0].endpoint:
                self.set_address(node, 1, second)

    def record_failure(self, node: int) -> None:
        """Records a failed attempt to connect, and starts a search if one is due."""
        now = time.monotonic()
        may_be_outdated = self.config._seeds and node not in self._reached and len(self.addresses_of(node).all) == 1
        delay = 0 if may_be_outdated else FIRST_SEARCH_S
        if not self.config.segment_size or now < self._due.setdefault(node, now + delay):
            return
        search = _Search(self, node, node in self._mismatches)
        if self._searches.setdefault(os.getpid(), search) is search:
            try:
                start_thread(lambda: self._run(search), "mcomp-locator")
            except RuntimeError:  # no thread is available; the next failure tries again
                self._searches.clear()

    def record_mismatch(self, node: int) -> bool:
        """Records that something other than the node responded. Returns true if the caller should count this as a
        failed attempt and retry, and false if no search can help."""
        has_two_processes = self.config.segment_size and len(self.addresses_of(node).all) > 1
        if not (self.may_query_grid or has_two_processes):
            return False
        if node not in self._mismatches:
            self._mismatches[node], self._due[node] = False, 0.0
        self.record_failure(node)
        return not self._mismatches.get(node)

    def remedy(self, node: int) -> str:
        """Returns the end of an unreachable node's error: its previous address, or the setting to check."""
        previous = self._moved_from.get(node)
        if previous:
            return f"; attempts failed at {previous}, from which the node has moved"
        if node in self._reached or not self.may_query_grid:
            return ""
        if self.config._seeds:
            return "; if the node is running, check its address; a client in another network needs its outside_address"
        return "; if the node is running, check its address in this client's mcomp.cfg, or set MCOMP_URL to an outside address"

    def _run(self, search: _Search) -> None:
        node = search.node
        try:
            if search.run():
                self._mismatches.pop(node, None)
            elif search.after_mismatch and not search.may_fail_over() and node in self._mismatches:
                self._mismatches[node] = True
        finally:
            if node in self._due:
                self._due[node] = time.monotonic() + SEARCH_PAUSE_S
            self._searches.clear()


class _Search(Identifier):
    """One search for a node. The methods that try something return true if they have changed an address."""

    def __init__(self, locator: Locator, node: int, after_mismatch: bool) -> None:
        super().__init__(locator.config, locator.identity, locator.timeout, node)
        self.locator, self.after_mismatch = locator, after_mismatch
        self.addresses = locator.addresses_of(node)
        self.has_report = False  # a process has reported addresses that are valid in this network
        self.is_in_tunnel = False  # a process has reported addresses for another network

    def run(self) -> bool:
        """Tries all sources of addresses."""
        return self._try_file() or (self.locator.may_query_grid and (self._try_processes() or self._try_seeds()))

    def may_fail_over(self) -> bool:
        """Returns true if exactly one of the node's two addresses is right. That process may be about to take over."""
        both = self.addresses.all
        return len(both) > 1 and self._leads_to(both[0].endpoint, 0) != self._leads_to(both[1].endpoint, 1)

    def _leads_to(self, address: Endpoint | None, side: int) -> bool:
        status = self.identify(address)
        return status is not None and (status.node, status.second_process) == (self.node, side)

    def _try_address(self, side: int, address: Endpoint | None, snapshot: Endpoint | None = None) -> bool:
        """Gives a process a new address if it responds there, unless its current one works."""
        current = self.addresses.all[side].endpoint if side < len(self.addresses.all) else None
        if address is None or address == current or not self._leads_to(address, side):
            return False
        if not self.after_mismatch and self._leads_to(current, side):
            return False
        self.locator.set_address(self.node, side, address, snapshot)
        return True

    def _try_addresses(self, *addresses: Endpoint | None) -> bool:
        """Tries a node's addresses, given in the order of NODE_KEYS."""
        return self._try_address(0, *addresses[:2]) | self._try_address(1, *addresses[2:])

    def _try_file(self) -> bool:
        if self.config._path and os.path.isfile(self.config._path):
            with contextlib.suppress(Error, KeyError):
                return self._try_addresses(*Config.load(self.config._path)._listed[self.node])
        return False

    def _try_report(self, address: Endpoint, status: Any) -> bool:
        """Tries the addresses that a process has reported. A file overrides them until the grid's addresses change."""
        location = status.location
        is_overridden = not self.config._seeds and location.addresses_hash == self.locator.first_hash
        if not location.addresses_hash or self.is_in_tunnel or is_overridden:
            return False
        self.has_report = self.compare(address, status, location.own_address) is Match.SAME
        self.is_in_tunnel = not self.has_report
        return self.has_report and self._try_addresses(
            *(parse_or_none(getattr(location.addresses, key)) for key in NODE_KEYS)
        )

    def _try_processes(self) -> bool:
        """Queries known processes in rotation, until one responds."""
        count = self.config.total_nodes
        for _ in range(min(PROCESSES_PER_SEARCH, count)):
            turn = self.locator.rotation
            self.locator.rotation += 1
            processes = self.locator.addresses_of((self.node + 1 + turn) % count).all
            address = processes[turn // count % len(processes)].endpoint
            status = self.identify(address)
            if status is not None:
                return self._try_report(address, status)
        return False

    def _try_seeds(self) -> bool:
        in_use = {address for node in list(self.config._listed.values()) for address in node}
        for seed in self.config._seeds:
            status = None if self.has_report and seed in in_use else self.identify(seed)
            if status is None:
                continue
            if not self.has_report and self._try_report(seed, status):
                return True
            if status.node == self.node and self._try_address(int(status.second_process), seed):
                return True
        return False
