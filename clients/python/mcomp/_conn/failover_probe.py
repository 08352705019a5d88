# SPDX-License-Identifier: Apache-2.0
"""Failover detection. A replicated node has two server processes, and the probe finds out when the other one has become
the primary."""

from __future__ import annotations

import math
from typing import Any

from .connection import DOWN, HELLO, READY, SECURING, Connection
from .endpoints import ServerAddress, parse_numeric

PING_AFTER_S = 0.4  # ping the node after this long without a response; after as long again, try the other process
HEAD_START_S = 0.1  # when connecting, the last known primary gets this much time before the other process is tried
SWITCH_TIMEOUTS = 4  # the head start after a shutdown notice, in connect timeouts
# pause between probes; the longer one applies after BACK_OFF_AFTER_S, to limit the load from many clients
RETRY_S, SLOW_RETRY_S = 0.1, 1.0
BACK_OFF_AFTER_S = 10.0
CONNECT_STEP_S = 0.5  # connect timeout, multiplied by the attempt number, so that a lost packet does not cost seconds
IDLE, MONITORING, PINGED, PROBING = range(4)


class FailoverProbe(Connection):
    """Monitors a node's main connection while requests are pending. If they get no response, or are only refused, the
    probe keeps connecting to the other process until one of the two serves. At most one process is the primary, so
    earlier responses from the other no longer matter."""

    def __init__(self, main: Connection, place: ServerAddress) -> None:
        super().__init__(main.engine, main.node)
        self.main = main
        self.place = place
        main.probe, main.patience = self, PING_AFTER_S
        self.step = IDLE
        self.since = 0.0  # when the current step began
        self.tries = 0
        self.switch_until: float = 0.0  # until then, a slow handshake of the main connection starts no probe

    def _enter(self, step: int, when: float) -> None:
        self.step, self.since = step, self.engine.now
        self.engine.set_due(self, when)

    def monitor_request(self, since: float) -> None:
        """Starts monitoring a request that has been pending since that time."""
        if self.step == IDLE:
            self._enter(MONITORING, since + PING_AFTER_S)
            self.since = since

    def monitor_connect(self) -> None:
        """Starts monitoring an attempt to connect."""
        if self.step == IDLE:
            self._enter(MONITORING, self.engine.now + HEAD_START_S)

    def start_probing(self) -> None:
        """Starts probing, because the node is unreachable or refuses requests."""
        if self.step != PROBING:
            self.tries = 0
            self._enter(PROBING, self.engine.now)

    def swap_processes(self) -> None:
        """Points the main connection at the probe's process, and the probe at the other one."""
        main = self.main
        main.place, self.place = self.place, main.place
        main.parked, self.parked = self.parked, main.parked

    def expect_switch(self) -> None:
        """Handles a shutdown notice over TLS. All clients now reconnect at once, and the other process is about to
        serve, so a handshake with the old one would only add to the load."""
        if self.state == DOWN:
            self.swap_processes()
            self.stop_probing()
            self.switch_until = self.engine.now + SWITCH_TIMEOUTS * self.engine.connect_timeout

    def connect_timeout(self) -> float:
        return min(super().connect_timeout(), CONNECT_STEP_S * self.tries)

    def resolve_address(self) -> None:
        """Resolves the other process's name in advance, while the name server is still reachable."""
        if not self.place.found and not parse_numeric(self.place.endpoint):
            self.place.start_lookup()

    def stop_probing(self) -> None:
        """Closes the probe's connection and stops monitoring."""
        if self.state != DOWN:
            self._disconnect()
        self.close_parked_socket()
        self._enter(IDLE, math.inf)

    def on_time(self) -> None:
        if self.state != DOWN:
            super().on_time()
        elif self.step == PROBING:
            self._probe()
        elif self.main.state in (SECURING, HELLO) and self.engine.now < self.switch_until:
            self._enter(MONITORING, self.switch_until)
        elif self.main.state != READY:
            self.start_probing()
        elif not self.main.under_way:
            self.stop_probing()
        else:
            self._check_response()

    def _check_response(self) -> None:
        now, last_activity = self.engine.now, max(self.since, self.main.touched)
        if now < last_activity + PING_AFTER_S or (self.step == PINGED and last_activity > self.since):
            self._enter(MONITORING, last_activity + PING_AFTER_S)
            self.since = last_activity
        elif self.step == MONITORING:
            self.main.ask_for_sign()
            self._enter(PINGED, now + PING_AFTER_S)
        else:
            self.start_probing()

    def _probe(self) -> None:
        main = self.main
        is_serving = main.state == READY and main.touched > self.since and not main.refusals
        # keep probing only while a request needs the node
        if not is_serving and (main.under_way or main.head() is not None):
            self.tries += 1
            self.attempts = 1  # suppresses hook notifications, which only the main connection's first attempt triggers
            self._connect()
            return
        self.stop_probing()
        if main.under_way:
            self.monitor_request(self.engine.now)

    def _plan_retry(self) -> None:
        pause = RETRY_S if self.engine.now < self.since + BACK_OFF_AFTER_S else SLOW_RETRY_S
        self.engine.set_due(
            self, self.engine.now + pause * (0.5 + self.engine.random.random() / 2) + self._overload_pause()
        )

    def _greeted(self, _hello: Any) -> bool:
        self._park_socket()  # for the main connection
        self._disconnect()
        self.main.move()
        return False
