# SPDX-License-Identifier: Apache-2.0
"""Receiving. When the oldest request under way is a long read, its data is received straight into its place, on the guess that its answer comes
next and begins as such answers do. Else answers come into the engine's buffer, many with one system call. What is left at the end is the beginning of
an answer: held when it is short; received on to its place when it is long data of a read; else given memory for the whole message."""
from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Any

from .._base import wire
from ..errors import Status
from .ops import DIRECT_BYTES, SENT, Piece, Why, system_error

if TYPE_CHECKING:
    from .._base.portable import Socket
    from .engine import Engine
    from .tls import SecureSocket

TURNS_MAX = 64  # then others have their turn; the socket is still readable
BEHIND_DIRECT_BYTES = 1024  # taken along behind it: the beginnings of the next answers
PEEK_BYTES = 64  # what stands before the data of an answer to a read is shorter
HELD_BYTES = 16384
FIXED_ANSWERS = (wire.WRITE, wire.RELEASE)  # for these requests, Piece.head is the whole usual response
SPARE_BYTES_MAX = 2 << 20  # the memory of a longer response is not kept for the next one


class Receiver:
    """The half of a connection that receives. The other half is in _connection.py."""

    engine: Engine
    sock: Socket | None
    secure: SecureSocket | None  # the same, if it speaks TLS
    under_way: dict[int, Piece]
    partly: Piece | None

    def __init__(self) -> None:
        self.broken = False  # the connection is at its end, `fault` says why; what was still received is taken first
        self.fault: Why | None = None
        self.held = b""
        self.direct: Piece | None = None  # its data is being received
        self.direct_at = 0
        self.frame: bytearray | None = None
        self.frame_at = self.frame_end = 0

    def frame_limit(self) -> int:
        """Longest message, bytes."""
        raise NotImplementedError

    def find(self, number: int) -> Piece | None:
        """The piece under way that has this id; None, and a fault: there is none."""
        raise NotImplementedError

    def take_answer(self, data: wire.Buffer, at: int, end: int) -> bool:
        """False: the connection is at its end."""
        raise NotImplementedError

    def piece_answered(self, piece: Piece) -> None:
        """OK, and taken."""
        raise NotImplementedError

    def drop_input(self) -> None:
        """Forget what was received in part."""
        self.held, self.direct, self.frame = b"", None, None

    def nonsense(self, text: str) -> bool:
        """What the node says makes no sense. Returns False."""
        self.fault = Why(Status.INTERNAL, f"invalid response, so the connection was closed: {text}")
        return False

    def receive_all(self) -> bool:
        """Take what has come. False: it is at its end, and `fault` says why; `broken` unless that is nonsense."""
        for _ in range(TURNS_MAX) if self.secure is None else itertools.count():  # which ends by itself: what it holds no poll tells of
            if self.sock is None:
                break
            if self.direct is not None:
                count, asked = self._receive_direct(self.direct)
            elif self.frame is not None:
                count, asked = self._receive_frame(self.frame)
            else:
                count, asked = self._receive_next()
            if count < asked:  # no more for now; 0: the end
                return count != 0
        return True

    # Each of these returns how much has come (-1: nothing for now, 0: it is at its end), and how much there was room for.

    def into(self, *buffers: Any) -> int:
        """Receive into these, one behind the other. Returns how much; -1: nothing for now; 0: the connection is at its end."""
        assert self.sock is not None
        try:
            count = self.sock.recv_into(buffers[0]) if len(buffers) == 1 else self.sock.recvmsg_into(buffers)[0]
        except (BlockingIOError, InterruptedError):
            return -1
        except OSError as error:
            why = system_error(error, "connection lost")
        else:
            if count:
                return count
            why = Why(Status.UNAVAILABLE, "the node closed the connection")
        if not self.broken:
            self.broken, self.fault = True, why
        return 0

    def _receive_next(self) -> tuple[int, int]:
        """The next answers."""
        view, held = self.engine.buffer_view, self.held
        if not held:
            piece = next(iter(self.under_way.values()), None)
            if piece and piece.length >= DIRECT_BYTES and piece.kind == wire.READ and piece.state == SENT and piece is not self.partly:
                return self._receive_guessed(piece)
        else:
            view[:len(held)] = held
        count = self.into(view[len(held):])
        if count <= 0:
            return count, 1
        self.held = b""
        return count if self._take_answers(self.engine.buffer, 0, len(held) + count) else 0, len(view) - len(held)

    def places(self, head: bytes, data: memoryview) -> tuple[memoryview, memoryview, memoryview]:
        """Where an answer that begins so goes, and what comes behind its data."""
        view = self.engine.buffer_view
        return view[:len(head)], data, view[PEEK_BYTES:PEEK_BYTES + BEHIND_DIRECT_BYTES]

    def _receive_guessed(self, piece: Piece) -> tuple[int, int]:
        """An answer to this one, we hope."""
        assert piece.view is not None
        asked = len(piece.head) + piece.length + BEHIND_DIRECT_BYTES
        count = self.into(*self.places(piece.head, piece.view))
        return count if count <= 0 or self.take_guessed(piece, count) else 0, asked

    def take_guessed(self, piece: Piece, count: int) -> bool:
        """So many bytes are in the places for an answer to this read, or at the beginning of the buffer if it is something else. False: the connection is at
        its end."""
        if piece.kind != wire.READ:
            return self._take_answers(self.engine.buffer, 0, count)
        assert piece.view is not None
        head, data, tail = self.places(piece.head, piece.view)
        behind = count - len(head) - len(data)
        if count < len(head) or head != piece.head:
            got = b"".join((head[:count], data[:max(0, count - len(head))], tail[:max(0, behind)]))
            return self._take_answers(got, 0, count)
        if behind < 0:
            self.direct, self.direct_at = piece, count - len(head)
            return True
        self.piece_answered(piece)
        return not behind or self._take_answers(bytes(tail[:behind]), 0, behind)

    def _receive_direct(self, piece: Piece) -> tuple[int, int]:
        left, view = piece.length - self.direct_at, self.engine.buffer_view
        tail = view[:BEHIND_DIRECT_BYTES]
        if piece.op is not None and piece.view is not None:
            asked = left + BEHIND_DIRECT_BYTES
            count = self.into(piece.view[self.direct_at:], tail)
        else:  # nobody wants it any more
            asked = min(left, len(view))
            count = self.into(view[:asked])
        if count <= 0:
            return count, asked
        self.direct_at += min(count, left)
        if count >= left:
            self.direct = None
            self.piece_answered(piece)
            if count > left and not self._take_answers(bytes(tail[:count - left]), 0, count - left):
                return 0, asked
        return count, asked

    def _receive_frame(self, frame: bytearray) -> tuple[int, int]:
        asked = self.frame_end - self.frame_at
        count = self.into(memoryview(frame)[self.frame_at:self.frame_end])
        if count <= 0:
            return count, asked
        self.frame_at += count
        if count == asked:
            self.frame = None
            if not self.take_answer(frame, 0, self.frame_end):
                return 0, asked
            if len(frame) <= SPARE_BYTES_MAX:
                self.engine.spare_frame = frame
        return count, asked

    def _take_answers(self, data: bytes | bytearray, at: int, end: int) -> bool:
        """False: the connection is at its end."""
        while at < end and self.sock is not None:
            piece = next(iter(self.under_way.values()), None)
            if piece and piece.kind in FIXED_ANSWERS and piece is not self.partly and data.startswith(piece.head, at, end):
                at += len(piece.head)  # its answer, as nodes send it
                self.piece_answered(piece)
            else:
                at = self._take_other(data, at, end)
        return at <= end

    def _take_other(self, data: bytes | bytearray, at: int, end: int) -> int:
        """Take an answer of any kind. Returns where the next begins, behind `end`: the connection is at its end."""
        try:
            begin, stop = wire.peek_frame(data, at, end, self.frame_limit())
        except wire.TooLong as error:
            self.nonsense(str(error))
            return end + 1
        except wire.Malformed:
            self.nonsense("not a valid frame")
            return end + 1
        if stop < 0 or stop > end:
            return end if self._begin(data, at, end, begin, stop) else end + 1
        return stop if self.take_answer(data, begin, stop) else end + 1

    def _begin(self, data: wire.Buffer, at: int, end: int, begin: int, stop: int) -> bool:
        """The last message is here in part."""
        view = memoryview(data)
        if stop < 0 or stop - begin < DIRECT_BYTES or end - begin < PEEK_BYTES:
            self.held = bytes(view[at:end])
            return True
        read = wire.peek_read(data, begin, end, stop)
        if read is not None:
            return self._begin_direct(read[0], read[2], view[read[1]:end])
        if stop - at <= HELD_BYTES:
            self.held = bytes(view[at:end])
            return True
        spare, self.engine.spare_frame = self.engine.spare_frame, None
        self.frame_at, self.frame_end = end - begin, stop - begin
        self.frame = spare if spare and len(spare) >= self.frame_end else bytearray(self.frame_end)
        memoryview(self.frame)[:self.frame_at] = view[begin:end]
        return True

    def _begin_direct(self, number: int, size: int, there: memoryview) -> bool:
        piece = self.find(number)
        if piece is None:
            return False
        if piece.kind != wire.READ or piece.length != size:
            return self.nonsense(f"{size} bytes of data, which is not what was requested")
        self.direct, self.direct_at = piece, len(there)
        if piece.op is not None and piece.view is not None:
            piece.view[:len(there)] = there
        return True
