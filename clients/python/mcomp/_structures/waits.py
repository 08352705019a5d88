# SPDX-License-Identifier: Apache-2.0
"""Long waits of workers and log readers. They span many requests, and continue through outages."""

from __future__ import annotations

import math
import threading
import time

from .._base.hooks import logger, report_warning
from .._base.units import Duration, to_seconds
from ..errors import Conflict, Error, InvalidArgument, ResourceExhausted, TimedOut, Unavailable

REQUEST_WAIT_S = 20.0  # longest time that a node waits in one request
RETRY_PAUSE_S = 0.2  # pause before a request is retried during an outage
FULL_PAUSE_S = 1.0  # between attempts to create a queue or log for which there is no space
# transient errors. Conflict means that a transaction waiting for another node has the data locked
OUTAGE = (TimedOut, Unavailable, Conflict)


class Missing(ResourceExhausted):
    """Internal error of a read: the structure does not exist, and there is no space to create it. It counts as empty."""


def back_off(seconds: float) -> None:
    """Blocks the thread before a retry. A node that is down sends no event that could be waited for."""
    threading.Event().wait(seconds)


class Wait:
    """A wait of `seconds`, which may be math.inf. `subject` names the queue or log in messages."""

    def __init__(self, seconds: Duration, subject: str) -> None:
        seconds = to_seconds(seconds)
        if not seconds >= 0:
            raise InvalidArgument(f"wait {seconds} is not a number of seconds from 0 on")
        self.end = time.monotonic() + seconds
        self.subject = subject
        self.had_outage = False
        self.awaits_space = False  # true if any lack of space counts as an outage

    def request_seconds(self) -> float:
        """Returns how long the node may wait in the next request."""
        return max(0.0, min(self.end - time.monotonic(), REQUEST_WAIT_S))

    def is_over(self) -> bool:
        """Returns whether the time is up."""
        return time.monotonic() >= self.end

    def retry_pause(self, error: Error) -> float:
        """Returns the seconds to sleep before a failed request is repeated. Raises the error unless it is an outage and
        time is left, or it is Missing."""
        if isinstance(error, Missing):
            if self.end == math.inf and not self.had_outage:
                self.had_outage = True
                report_warning(f"waiting for space for {self.subject}: {error}")
            return min(FULL_PAUSE_S, self.request_seconds())
        lacks_space = self.awaits_space and isinstance(error, ResourceExhausted)
        if not (lacks_space or isinstance(error, OUTAGE)) or self.is_over():
            raise error
        if not self.had_outage:
            self.had_outage = True
            if lacks_space:
                report_warning(f"waiting for space for {self.subject}: {error}")
            else:
                logger().warning("waiting for the node of %s: %s", self.subject, error)
        return FULL_PAUSE_S if lacks_space else RETRY_PAUSE_S
