# SPDX-License-Identifier: Apache-2.0
"""Raw transactions: a client that keeps the rules only as far as a test tells it to."""
import os

from lib import wire

OUTCOME = {1: "COMMITTED", 2: "PREPARED", 3: "ABORTED", 4: "NO_SESSION", 5: "STALE", 6: "MISUSE"}
REASON = {0: "", 1: "BUSY", 2: "COMPARE", 3: "FROZEN", 4: "MEMORY", 5: "TOLD", 6: "FORCED"}
PADDING = b"\xfa\x7f\x7f" + bytes(127)  # An unknown field. A node looks into an incomplete request only if it is long enough.


def word(value):
    """A 64-bit word as the grid has it."""
    return (value % 2 ** 64).to_bytes(8, "little")


def compare(address, expected):
    return {"address": address, "expected": expected}


def read(address, length=8):
    return {"address": address, "length": length}


def write(address, data):
    return {"address": address, "data": data}


def add(address, delta):
    return {"address": address, "delta": delta % 2 ** 64}


def said(answer):
    """An answer in short: "COMMITTED", "ABORTED BUSY", or the status when it is not OK."""
    if answer["status"] != "OK":
        return answer["status"]
    result = answer["transaction"]
    return " ".join(filter(None, (OUTCOME[result["outcome"]], REASON[result["reason"]])))


def resend_after_kill(connection, request):
    """Resends an ExecuteSteps of lane 0 that was in flight when the server was killed, and returns the request that now stands for it.

    A kill while the server writes the transaction's record aborts it without a reason. A client then needs a new id, here one in lane 1."""
    if said(connection.call("execute_steps", **request)) == "ABORTED":
        return {**request, "id": {**request["id"], "lane": 1}}
    return request


class Session:
    """A session at the node of one connection."""

    def __init__(self, connection, client=None):
        self.connection = connection
        self.client = client or os.urandom(16)
        answer = connection.call("open_session", client=self.client)
        if answer["status"] != "OK":
            raise AssertionError(f"no session: {answer}")
        self.number, self.generation = answer["open_session"]["session"], answer["open_session"]["generation"]
        self.lanes = answer["open_session"]["lanes"]

    def id(self, sequence, lane=0):
        return {"session": self.number, "lane": lane, "generation": self.generation, "sequence": sequence}

    def execute(self, sequence, lane=0, timeout_ms=0, **items):
        return self.connection.call("execute", timeout_ms, id=self.id(sequence, lane), items=items)

    def prepare(self, sequence, participants=None, lane=0, timeout_ms=0, node=0, **items):
        """participants: [(node, id)]; by default this node alone."""
        here = participants or [(node, self.id(sequence, lane))]
        return self.connection.call("prepare", timeout_ms, **self.prepare_fields(sequence, here, lane, **items))

    def prepare_fields(self, sequence, participants, lane=0, **items):
        return {"id": self.id(sequence, lane), "items": items, "participants": [{"node": number, "id": there} for number, there in participants]}

    def decide(self, sequence, commit, lane=0, want_answer=False):
        return self.connection.call("decide", id=self.id(sequence, lane), commit=commit, want_answer=want_answer)

    def resolve(self, sequence, lane=0, want_answer=False):
        return self.connection.call("resolve", id=self.id(sequence, lane), want_answer=want_answer)

    def close(self):
        return self.connection.call("close_session", session=self.number, generation=self.generation)


def prepare_on_all(sessions, items, operation="prepare"):
    """Prepares transaction 1 of {node: session} with {node: items}, and returns the votes.

    A node aborts if it is asked for its vote and its own request stays away for a second, but not while that request is arriving. So the last bytes of all
    requests are sent last."""
    participants = [(node, session.id(1)) for node, session in sessions.items()]
    frames = {node: wire.frame(wire.encode("Request", {"id": 1, operation: session.prepare_fields(1, participants, **items[node])}) + PADDING)
              for node, session in sessions.items()}
    for piece in slice(-1), slice(-1, None):
        for node, session in sessions.items():
            session.connection.raw(frames[node][piece])
    return [said(session.connection.receive()) for session in sessions.values()]
