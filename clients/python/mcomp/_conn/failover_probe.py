# SPDX-License-Identifier: Apache-2.0
"""For nodes whose bytes have two copies, and so two server processes, of which one serves: finding out when that is the other one."""
from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from .connection import DOWN, READY, Connection

if TYPE_CHECKING:
    from .endpoints import Place

SILENT_S = 0.4  # without an answer: then the node is asked for a sign of life; after as long again, the other process whether it serves
HEAD_START_S = 0.1  # of the process that served last, when a connection is made
AGAIN_S, AGAIN_LAST_S = 0.1, 1.0  # between two such questions, and when that has been so for long: thousands of clients must not be a load
LONG_S = 10.0
ATTEMPT_S = 0.5  # for the first connection; each has so much more. One that is lost on the way must not cost seconds
CALM, LISTENING, ASKED, SEARCHING = range(4)


class Scout(Connection):
    """Watches over the connection to a node as long as an answer is awaited there. When none comes, or none but refusals, it makes connections to the other
    process until that process, or the first one, serves. Of two processes at most one does, so what the other said before does not matter any more."""

    def __init__(self, main: Connection, place: Place) -> None:
        super().__init__(main.engine, main.node)
        self.main = main
        self.place = place
        main.scout, main.patience = self, SILENT_S
        self.step = CALM
        self.since = 0.0  # of the step
        self.tries = 0

    def _enter(self, step: int, when: float) -> None:
        self.step, self.since = step, self.engine.now
        self.engine.set_due(self, when)

    def listen(self, since: float) -> None:
        """An answer is awaited since then."""
        if self.step == CALM:
            self._enter(LISTENING, since + SILENT_S)
            self.since = since

    def give_start(self) -> None:
        """A connection is being made."""
        if self.step == CALM:
            self._enter(LISTENING, self.engine.now + HEAD_START_S)

    def search(self) -> None:
        """The node was not reached, or refuses to work."""
        if self.step != SEARCHING:
            self.tries = 0
            self._enter(SEARCHING, self.engine.now)

    def connect_timeout(self) -> float:
        return min(super().connect_timeout(), ATTEMPT_S * self.tries)

    def learn(self) -> None:
        """Where the other process is, as long as there is somebody to ask."""
        if not self.place.found:
            self.look_up()

    def relax(self) -> None:
        """All is well."""
        if self.state != DOWN:
            self._disconnect()
        self._enter(CALM, math.inf)

    def on_time(self) -> None:
        if self.state != DOWN:
            super().on_time()
        elif self.step == SEARCHING:
            self._search_on()
        elif self.main.state != READY:
            self.search()
        elif not self.main.under_way:
            self.relax()
        else:
            self._listen_on()

    def _listen_on(self) -> None:
        now, heard = self.engine.now, max(self.since, self.main.touched)
        if now < heard + SILENT_S or (self.step == ASKED and heard > self.since):
            self._enter(LISTENING, heard + SILENT_S)
            self.since = heard
        elif self.step == LISTENING:
            self.main.ask_for_sign()
            self._enter(ASKED, now + SILENT_S)
        else:
            self.search()

    def _search_on(self) -> None:
        main = self.main
        works = main.state == READY and main.touched > self.since and not main.refusals
        if not works and (main.under_way or main.head() is not None):  # else nobody needs the node now
            self.tries += 1
            self.attempts = 1  # hooks are told of the first, and that is not ours
            self._connect()
            return
        self.relax()
        if main.under_way:
            self.listen(self.engine.now)

    def _plan_retry(self) -> None:
        pause = AGAIN_S if self.engine.now < self.since + LONG_S else AGAIN_LAST_S
        self.engine.set_due(self, self.engine.now + pause * (0.5 + self.engine.random.random() / 2))

    def _greeted(self, _hello: Any) -> bool:
        self._disconnect()
        self.main.move()
        return False
