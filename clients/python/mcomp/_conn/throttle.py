# SPDX-License-Identifier: Apache-2.0
"""Congestion control for multi-node transactions with steps.

A node locks a key's whole block, which the line locks cannot know, and aborts a transaction that meets such a lock. So
each set of nodes has a throttle: a FIFO semaphore that shrinks with each conflict and grows with each success. See
docs/internals/client-library.md.
"""

from __future__ import annotations

import math
import time
from collections import OrderedDict
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .line_locks import LineLockRequest

SIZE_FIRST, SIZE_MAX = 16.0, 256.0
# Until the first conflict, a success adds a slot. Then it adds this fraction of the size, up to GROWTH_MAX.
GROWTH_FACTOR, GROWTH_MAX = 1 / 32, 0.25
# After this many conflicts, a transaction retries without a slot. It probably needs the locks of a transaction that is
# in doubt, and must not hold up the others.
CONFLICTS_MAX = 16


class Throttle:
    """The throttle of one set of nodes. LineLocks guards it. Each method may be called again after an interruption."""

    def __init__(self) -> None:
        self.size = SIZE_FIRST
        self.had_conflict = False
        self.holders: set[LineLockRequest] = set()
        self.waiters: OrderedDict[LineLockRequest, None] = OrderedDict()
        self.succeeded_at = -math.inf  # when a transaction last succeeded while others waited

    def enter(self, request: LineLockRequest) -> bool:
        """Returns true if the request has a slot. Otherwise it is queued, unless it already is."""
        if request not in self.holders:
            if self.waiters or len(self.holders) + 1 > self.size:
                self.waiters[request] = None
                return False
            self.holders.add(request)
        return True

    def record_conflict(self, request: LineLockRequest, may_queue: bool) -> None:
        """Shrinks the throttle. If it is now overfull, the request queues again, in front of the others."""
        self.size = max(1.0, min(self.size, len(self.holders)) - 1)
        self.had_conflict = True
        if may_queue and len(self.holders) > self.size:
            self.waiters[request] = None
            self.waiters.move_to_end(request, last=False)
            self.holders.discard(request)

    def leave(self, request: LineLockRequest) -> None:
        """Frees the request's slot, or ends its wait."""
        self.waiters.pop(request, None)
        self.holders.discard(request)
        if request.succeeded and self.waiters:
            growth = min(GROWTH_MAX, self.size * GROWTH_FACTOR) if self.had_conflict else 1
            self.size = min(SIZE_MAX, self.size + growth)
            self.succeeded_at = time.monotonic()
        self.grant_waiters()

    def grant_waiters(self) -> None:
        """Fills the free slots, including those of requests that were interrupted before they could leave."""
        self.holders = {holder for holder in self.holders if not holder.over}
        while self.waiters and len(self.holders) + 1 <= self.size:
            waiter = next(iter(self.waiters))
            if not waiter.over:
                self.holders.add(waiter)
                waiter.granted, waiter.since = True, time.monotonic()
                waiter.advanced_at = max(waiter.advanced_at, self.succeeded_at)
                waiter.on_grant()
            self.waiters.pop(waiter, None)
