# SPDX-License-Identifier: Apache-2.0
"""Whether a client keeps the rules of transactions, on all nodes of a play together: docs/internals/transactions.md, "The client"."""
import threading

KINDS = ("execute", "prepare", "decide", "resolve")
RECORDED = ("OUTCOME_PREPARED", "OUTCOME_COMMITTED", "OUTCOME_ABORTED")
ENDS = ("OUTCOME_COMMITTED", "OUTCOME_ABORTED", "OUTCOME_NO_SESSION", "OUTCOME_STALE")


def about(message):
    """(kind, request) if it is about a transaction with an id, else (None, {})."""
    kind = next((kind for kind in KINDS if kind in message), None)
    return (kind, message[kind]) if kind and "id" in message[kind] else (None, {})


def key(node, txn_id):
    """(lane, sequence) of a TransactionId in proto3 JSON. A lane is one of a session of a generation at a node."""
    lane = (node, txn_id.get("session", 0), txn_id.get("generation", "0"), txn_id.get("lane", 0))
    return lane, int(txn_id.get("sequence", "0"))


def name(at):
    (node, session, _, lane), sequence = at
    return f"transaction {sequence} of lane {lane} of session {session} at node {node}"


class Lanes:
    """What the client has said, and has been told, of its transactions."""

    def __init__(self):
        self.lock = threading.Lock()
        self.last = {}      # lane: sequence
        self.items = {}     # (lane, sequence): what it does there
        self.together = {}  # (lane, sequence): those of the same transaction at all nodes, itself included
        self.voted = set()
        self.over = set()
        self.refused = set()
        self.records = {}   # (lane, sequence): the last TransactionResult that says more than that nobody knows of it

    def on_request(self, node, message):
        """What is wrong with it, or None."""
        kind, op = about(message)
        if kind in (None, "resolve"):
            return None
        at = key(node, op["id"])
        with self.lock:
            return self._decide(at, op) if kind == "decide" else self._vote(at, op)

    def _vote(self, at, op):
        lane, sequence = at
        last = self.last.get(lane, 0)
        if sequence < last:
            return f"{name(at)} comes after {last}"
        if sequence == last:
            return None if self.items[at] == op.get("items") else f"{name(at)} was sent before, with other items"
        before = (lane, last)
        still = [one for one in self.together.get(before, ()) if one in self.items and one not in self.over]
        if still:
            return f"{name(at)} comes before {name(still[0])} has ended: its lanes, at all nodes, are to be left alone until then"
        self.last[lane] = sequence
        self.items[at] = op.get("items")
        self.together[at] = {key(one.get("node", 0), one.get("id", {})) for one in op.get("participants", ())} | {at}
        return None

    def _decide(self, at, op):
        all_parts = self.together.get(at, {at})
        silent = [one for one in all_parts if one not in self.voted]
        if op.get("commit") and silent:
            return f"{name(at)} is committed, and {name(silent[0])} has not voted for it"
        if not op.get("commit") and not silent:
            return f"{name(at)} is aborted, and all have voted for it"
        return None

    def on_answer(self, node, message, response):
        """response goes to the client, in answer to message."""
        kind, op = about(message)
        if not kind:
            return
        at = key(node, op["id"])
        with self.lock:
            if "transaction" not in response:
                self.refused.add(at)
                return
            outcome = response["transaction"]["outcome"]
            if outcome in RECORDED:
                read = {"answer": self.records[at]["answer"]} if "answer" in self.records.get(at, ()) and outcome != "OUTCOME_ABORTED" else {}
                self.records[at] = {**read, **response["transaction"]}
            if outcome == "OUTCOME_PREPARED":
                self.voted.add(at)
            if outcome == "OUTCOME_COMMITTED":  # all had voted, whoever heard of it
                self.voted |= self.together.get(at, {at})
            if outcome in ENDS:
                self.over.add(at)

    def has_voted(self, node, message, other):
        """Whether the other node has voted for the transaction that the message to this one is about."""
        _, op = about(message)
        with self.lock:
            return any(one in self.voted for one in self.together.get(key(node, op["id"]), ()) if one[0][0] == other)

    def remembered(self, node, message):
        """What the node says to a request that repeats, or asks about, what it has answered before; None: it is none."""
        kind, op = about(message)
        with self.lock:
            record = self.records.get(key(node, op["id"])) if kind else None
            if kind == "resolve" and key(node, op["id"]) in self.refused:  # it was not voted on, and never will be
                record = {"outcome": "OUTCOME_ABORTED", "reason": "REASON_FORCED"}
        if record is None or (kind == "decide" and record["outcome"] != ("OUTCOME_COMMITTED" if op.get("commit") else "OUTCOME_ABORTED")):
            return None
        return {"status": "STATUS_OK", "transaction": record}
