# SPDX-License-Identifier: Apache-2.0
"""A transaction as its client drives it, without I/O, clock and threads: docs/internals/transactions.md has the rules, src/core/txn/coordinator.c is the same
machine.

Use: send what :meth:`Coordinator.next` says until it says None, after each event and at :meth:`Coordinator.next_time`; look at `outcome` after each event
and tell the user once it is not RUNS; keep the machine, and the lanes of all its participants, until `finished`.
"""
from __future__ import annotations

import enum
import math

REPEAT_S, REPEAT_LAST_S = 0.2, 2.0  # an unanswered message is sent again after this, then after twice … up to the last
VOTE_S = 0.6  # who has not voted by then is asked for its vote no more, but what became of the transaction
PAUSE_S, PAUSE_LAST_S = 0.001, 0.1  # before the first new attempt; it doubles up to the last


class Says(enum.IntEnum):
    """TransactionResult.Outcome."""

    COMMITTED = 1
    PREPARED = 2
    ABORTED = 3
    NO_SESSION = 4
    STALE = 5
    MISUSE = 6


class Reason(enum.IntEnum):
    """TransactionResult.Reason."""

    NONE = 0
    BUSY = 1
    COMPARE = 2
    FROZEN = 3
    MEMORY = 4
    TOLD = 5
    FORCED = 6


class Message(enum.Enum):
    """What is sent to a participant."""

    PREPARE = 1
    EXECUTE = 2
    COMMIT = 3
    ABORT = 4
    RESOLVE = 5


VOTES = (Message.PREPARE, Message.EXECUTE)


class State(enum.Enum):
    """Of a participant."""

    ASKED = 1  # no vote, or not yet
    VOTED = 2  # to commit
    COMMITTED = 3  # says so: it has applied
    ABORTED = 4  # says so, for ever
    GONE = 5  # knows nothing of it any more, or never heard of it


class Phase(enum.Enum):
    """Of the whole."""

    VOTING = 1  # PREPARE, or EXECUTE where there is one participant
    ASKING = 2  # RESOLVE: votes are missing
    COMMITTING = 3  # decided
    ABORTING = 4  # decided


class Result(enum.Enum):
    """What the user is told."""

    RUNS = 0
    COMMITTED = 1
    ABORTED = 2  # nothing was done, nor will be
    UNKNOWN = 3  # it was done or will be, or never: nobody could be asked in time, or nobody is left to ask


class Structure:
    """A participant."""

    __slots__ = ("state", "answered", "sends", "due", "pause")

    def __init__(self) -> None:
        self.state = State.ASKED
        self.answered = False  # said PREPARED or COMMITTED at least once, and so gave its read data
        self.sends = 0  # of PREPARE or EXECUTE
        self.due, self.pause = 0.0, REPEAT_S


class Coordinator:
    """See above. Times are seconds of any clock that goes forward."""

    def __init__(self, count: int, vote_end: float, deadline: float) -> None:
        self.parts: list[Structure] = [Structure() for _ in range(count)]
        self.phase = Phase.VOTING
        self.outcome = Result.RUNS  # set once, never changed
        self.finished = False  # every participant is through with it: their lanes may be used for their next sequences
        self.part_aborted = 0
        self.reason = Reason.NONE  # of ABORTED; NONE: its server died meanwhile, or has forgotten us, or never heard of it
        self.vote_end, self.deadline = min(vote_end, deadline), deadline

    def _decided(self) -> bool:
        return self.phase in (Phase.COMMITTING, Phase.ABORTING)

    def _any(self, *states: State) -> bool:
        return any(part.state in states for part in self.parts)

    def _tell(self, outcome: Result) -> None:
        if self.outcome is Result.RUNS:
            self.outcome = outcome

    def _enter(self, phase: Phase) -> None:
        self.phase = phase
        for part in self.parts:
            part.due, part.pause = 0.0, REPEAT_S

    def _abort_for(self, index: int, reason: Reason) -> None:
        if self._decided():
            return
        self.part_aborted, self.reason = index, reason
        self._enter(Phase.ABORTING)
        self._tell(Result.ABORTED)

    def _stop_voting(self) -> None:
        """The votes that are missing will not be waited for."""
        for index, part in enumerate(self.parts):
            if part.state is State.ASKED and part.sends == 0:
                part.state = State.GONE  # never asked, so it never votes
                self._abort_for(index, Reason.NONE)
        if self.phase is Phase.VOTING:
            self._enter(Phase.ASKING)

    def _judge(self) -> None:
        """What the states of the parts mean, once one has changed."""
        if not self._decided():
            asked, gone = self._any(State.ASKED), self._any(State.GONE)
            if self._any(State.COMMITTED) or (not asked and not gone):
                self._enter(Phase.COMMITTING)
            elif not self._any(State.ASKED, State.VOTED):  # nobody knows anything of it any more
                self._tell(Result.UNKNOWN)
                self.finished = True
            elif gone and self.phase is Phase.VOTING:
                self._stop_voting()
        if self._decided():
            self.finished = not self._any(State.ASKED, State.VOTED)
            if self.phase is Phase.COMMITTING and all(part.answered or part.state is State.GONE for part in self.parts):
                self._tell(Result.COMMITTED)
            elif self.finished:  # one says that it is committed and one that it never will be, which breaks the rules
                self._tell(Result.UNKNOWN)

    def _wanted(self, part: Structure) -> Message | None:
        """What the part is to be told in this phase, however often it was."""
        asked = part.state is State.ASKED
        if self.finished or not (asked or part.state is State.VOTED):
            return None
        if self.phase is Phase.VOTING:
            return None if not asked else Message.EXECUTE if len(self.parts) == 1 else Message.PREPARE
        if self.phase is Phase.ASKING:
            return Message.RESOLVE if asked or self._any(State.GONE) else None
        return Message.COMMIT if self.phase is Phase.COMMITTING else Message.ABORT

    def next(self, now: float) -> tuple[Message, int] | None:
        """What is to be sent now, and to which part; None: nothing more."""
        for index, part in enumerate(self.parts):
            message = self._wanted(part)
            if message is None or now < part.due:
                continue
            part.due = now + part.pause
            part.pause = min(2 * part.pause, REPEAT_LAST_S)
            if message in VOTES:
                part.sends += 1
            return message, index
        return None

    def on_unsent(self, index: int) -> None:
        """PREPARE or EXECUTE was not sent after all, not one byte of it. If it never is, the transaction aborts."""
        self.parts[index].sends -= 1

    def on_connected(self, index: int) -> None:
        """The part can be reached anew, so that what it has not answered is sent again at once."""
        self.parts[index].due, self.parts[index].pause = 0.0, REPEAT_S

    def on_answer(self, index: int, to: Message, says: Says, reason: Reason = Reason.NONE) -> None:
        """The part has answered."""
        part = self.parts[index]
        if self.finished or part.state not in (State.ASKED, State.VOTED):
            return
        if says is Says.PREPARED:
            part.state, part.answered = State.VOTED, True
        elif says is Says.COMMITTED:
            part.state, part.answered = State.COMMITTED, True
        elif says is Says.ABORTED:
            part.state = State.ABORTED
            self._abort_for(index, reason)
        elif says is not Says.MISUSE:
            part.state = State.GONE
            # Sent once, and this is the answer: so it was never voted on. Otherwise the other copy may have been, and all of it forgotten since, unless the
            # node says that it was not.
            if (to in VOTES and part.sends == 1) or reason is Reason.TOLD:
                self._abort_for(index, Reason.NONE)
        elif self._decided():  # before that, as good as no answer
            part.state = State.GONE
        self._judge()

    def on_time(self, now: float) -> None:
        """Time has passed: votes are missed, the user is told."""
        if self.phase is Phase.VOTING and not self.finished and now >= self.vote_end:
            self._stop_voting()
            self._judge()
        if now >= self.deadline:
            self._tell(Result.UNKNOWN)

    def next_time(self) -> float:
        """When next() or on_time() has something to do; inf: never."""
        if self.finished:
            return math.inf
        times = [part.due for part in self.parts if self._wanted(part) is not None]
        if self.phase is Phase.VOTING:
            times.append(self.vote_end)
        if self.outcome is Result.RUNS:
            times.append(self.deadline)
        return min(times, default=math.inf)

    def abandon(self) -> bool:
        """The client waits no longer and closes. Returns whether the lanes may be used again; the participants finish alone."""
        reusable = self.finished
        self._tell(Result.UNKNOWN)
        self.finished = True
        return reusable


def pause(attempt: int, random: float) -> float:
    """Seconds before a new attempt after the 1st, 2nd … one, of which a random part (0 … 1) between half and all."""
    full: float = min(PAUSE_S * 2 ** min(attempt - 1, 10), PAUSE_LAST_S)
    return full / 2 + full / 2 * random
