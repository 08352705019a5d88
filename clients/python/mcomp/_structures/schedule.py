# SPDX-License-Identifier: Apache-2.0
"""Periodic jobs. The queue's node decides which period it is, so the clocks of the scheduling processes do not
matter."""

from __future__ import annotations

import math
import threading
from typing import Any, TypeVar

from .._base.hooks import report_exception
from .._data.driver import Steps
from ..errors import Closed, Error
from .queue_ops import QueueOps
from .waits import OUTAGE, Wait

ERROR_PAUSE_S = 10.0  # longest pause after an error that is no outage, such as a missing right or a full queue
SelfT = TypeVar("SelfT", bound="BaseSchedule")


class BaseSchedule:
    """Base class of Schedule and AsyncSchedule. `fields` is from QueueOps.periodic_fields()."""

    def __init__(self, steps: QueueOps, fields: dict[str, Any]) -> None:
        self._steps, self._fields = steps, fields
        self._is_stopped = False
        self._waiting = Wait(math.inf, steps.region)
        self._reported: type[Error] | None = None  # the kind of error last reported since a put succeeded

    def __repr__(self) -> str:
        return f"<mcomp schedule {self._fields['key'].decode(errors='replace')!r} of {self._steps.name}>"

    def _put(self) -> Steps[float]:
        """Puts this period's job, and returns the seconds until the next attempt. Raises only Closed, because no caller
        would see another error."""
        try:
            _, pause = yield from self._steps.put_periodic(self._fields)
        except Closed:
            raise
        except OUTAGE as error:
            return self._waiting.retry_pause(error)
        except Error as error:
            if self._reported is not type(error):
                self._reported = type(error)
                report_exception(f"{self!r} cannot put its job, and keeps trying", error)
            return float(min(self._fields["period_ms"] / 1000, ERROR_PAUSE_S))
        self._waiting.had_outage, self._reported = False, None
        return pause

    def stop(self) -> None:
        """Put no more jobs."""
        raise NotImplementedError

    def __enter__(self: SelfT) -> SelfT:
        if self._is_stopped:
            raise Closed("a stopped schedule puts no jobs: call schedule() again for each `with` block")
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


class Schedule(BaseSchedule):
    """A thread that puts a job once in each period. Created by :meth:`mcomp.Queue.schedule`. Leaving its ``with`` block
    stops it. Errors are logged, and the put is repeated. A forked child does not inherit the thread."""

    def __init__(self, steps: QueueOps, fields: dict[str, Any]) -> None:
        super().__init__(steps, fields)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="mcomp-schedule", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while True:
            try:
                pause = self._steps.grid._steps_within(self._put(), None)
            except Closed:
                return
            if self._stopped.wait(min(pause, threading.TIMEOUT_MAX)):
                return

    def stop(self) -> None:
        """Put no more jobs. Waits for a put that is in flight, but no longer than the grid's ``connect_timeout``."""
        self._is_stopped = True
        if self._thread.is_alive():
            self._stopped.set()
            self._thread.join(min(self._steps.grid._options.connect_timeout, threading.TIMEOUT_MAX))
