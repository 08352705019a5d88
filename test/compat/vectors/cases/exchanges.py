# SPDX-License-Identifier: Apache-2.0
"""exchanges.json: one call after the other, and what nodes say to it."""
import stock
from cases.frames_requests import MAX64, b

ABOUT = "Calls to scripted nodes: README.md tells the form."
K = 65536
GRID = {"name": "vectors", "segment_size": str(K), "nodes": 3, "max_message": str(K)}
NARROW = {"name": "vectors", "segment_size": "8192", "nodes": 3, "max_message": "8192"}
SMALL = {"name": "vectors", "segment_size": str(K), "nodes": 3, "max_message": "4096"}

# Statuses by what they say of a request that may have changed something.
NOT_DONE = ("INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "PERMISSION_DENIED", "FAILED_PRECONDITION", "OUT_OF_RANGE", "UNIMPLEMENTED", "DATA_LOSS",
            "UNAUTHENTICATED")
UNKNOWN = ("INTERNAL", "UNKNOWN", "CANCELLED", "NOT_FOUND", "ALREADY_EXISTS", "ABORTED")

HELLO = {"hello": "ok"}
READ = {"op": "read", "address": "4096", "length": "5"}
READ_REQUEST = {"receive": {"read": {"address": "4096", "length": "5"}}}
READ_ANSWER = {"send": {"status": "STATUS_OK", "read": {"data": b(b"hello")}}}
READ_OK = {"outcome": {"ok": {"data": b"hello".hex()}}}
WRITE = {"op": "write", "address": "4096", "data": b"hello".hex()}
WRITE_REQUEST = {"receive": {"write": {"address": "4096", "data": b(b"hello")}}}
WRITE_ANSWER = {"send": {"status": "STATUS_OK", "write": {}}}
WRITE_OK = {"outcome": {"ok": {}}}


def case(name, about, calls, script, needs=(), grid=GRID):
    out = {"name": name, "about": about, "grid": grid}
    if needs:
        out["needs"] = list(needs)
    out["calls"] = calls
    out["script"] = {str(node): connections for node, connections in script.items()}
    return out


def one(name, about, call, request, answer, needs=(), grid=GRID, node=0):
    """One call, one request, one answer."""
    steps = [HELLO] + ([{"receive": request}] if request else []) + ([{"send": answer}] if answer else [])
    return case(name, about, [call], {node: [steps]} if request else {}, needs, grid)


def held(row, *memory):
    """The case also holds for a real grid, if that has these bytes before: pairs of an address and bytes."""
    return {**row, "memory": [{"address": str(address), "data": content.hex()} for address, content in memory]}


def ok(**result):
    return {"status": "STATUS_OK", **result}


def failed(status, text=None, **more):
    answer = {"status": status if isinstance(status, int) else f"STATUS_{status}"}
    if text:
        answer["message"] = text
    return {**answer, **more}


# ---- the operations ----

def reads():
    call = {"op": "read", "address": "0", "length": "1"}
    yield held(one("read", "Five bytes.", {**READ, **READ_OK}, READ_REQUEST["receive"], READ_ANSWER["send"]), (4096, b"hello"))
    yield one("read_first_byte", "Zeros are left out on the wire.", {**call, "outcome": {"ok": {"data": "ff"}}}, {"read": {"length": "1"}},
              ok(read={"data": b(b"\xff")}))
    yield one("read_last_byte", "The last byte of the last node.", {"op": "read", "address": "196607", "length": "1", "outcome": {"ok": {"data": "00"}}},
              {"read": {"address": "196607", "length": "1"}}, ok(read={"data": b(b"\0")}), node=2)
    yield one("read_whole_node", "As long as max_message.", {"op": "read", "address": "8192", "length": "8192", "outcome": {"ok": {"data": "5a*8192"}}},
              {"read": {"address": "8192", "length": "8192"}}, ok(read={"data": b(b"\x5a" * 8192)}), grid=NARROW, node=1)
    yield case("read_nothing", "No byte: nothing need be sent. A client may ask a node, too, but then it must be one that answers.",
               [{"op": "read", "address": "4096", "length": "0", "outcome": {"ok": {"data": ""}}}], {})
    yield case("read_out_of_range", "The client knows the grid: nothing is sent.",
               [{"op": "read", "address": str(3 * K - 1), "length": "2", "outcome": {"error": "OUT_OF_RANGE", "outcome": "not_done"}}], {})
    yield case("read_overflow", "address + length is beyond 64 bits.",
               [{"op": "read", "address": str(MAX64), "length": "2", "outcome": {"error": "OUT_OF_RANGE", "outcome": "not_done"}}], {})
    yield held(case("read_two_nodes", "A range that spans nodes is cut at the border.",
                    [{"op": "read", "address": str(K - 2), "length": "5", "outcome": {"ok": {"data": b"hello".hex()}}}],
                    {0: [[HELLO, {"receive": {"read": {"address": str(K - 2), "length": "2"}}}, {"send": ok(read={"data": b(b"he")})}]],
                     1: [[HELLO, {"receive": {"read": {"address": str(K), "length": "3"}}}, {"send": ok(read={"data": b(b"llo")})}]]}),
               (K - 2, b"hello"))
    yield case("read_in_pieces", "A range longer than max_message is cut into pieces; this client gets no more than 4096 bytes at a time.",
               [{"op": "read", "address": "100", "length": "5000", "outcome": {"ok": {"data": "61*4096+62*904"}}}],
               {0: [[HELLO, {"receive": {"read": {"address": "100", "length": "4096"}}}, {"send": ok(read={"data": b(b"a" * 4096)})},
                     {"receive": {"read": {"address": "4196", "length": "904"}}}, {"send": ok(read={"data": b(b"b" * 904)})}]]}, grid=SMALL)
    yield case("node_takes_less", "What HelloResult.max_message says counts, if it is less than what the configuration says.",
               [{"op": "read", "address": "100", "length": "5000", "outcome": {"ok": {"data": "61*4096+62*904"}}}],
               {0: [[{"hello": {"maxMessage": "4096"}}, {"receive": {"read": {"address": "100", "length": "4096"}}},
                     {"send": ok(read={"data": b(b"a" * 4096)})},
                     {"receive": {"read": {"address": "4196", "length": "904"}}}, {"send": ok(read={"data": b(b"b" * 904)})}]]})


def writes():
    yield one("write", "Five bytes.", {**WRITE, **WRITE_OK}, WRITE_REQUEST["receive"], WRITE_ANSWER["send"])
    yield case("write_nothing", "No byte: nothing need be sent.", [{"op": "write", "address": str(3 * K), "data": "", "outcome": {"ok": {}}}], {})
    yield case("write_out_of_range", "Nothing is sent, not even the part that lies in the grid.",
               [{"op": "write", "address": str(3 * K - 1), "data": "0102", "outcome": {"error": "OUT_OF_RANGE", "outcome": "not_done"}}], {})
    yield case("write_all_nodes", "A range that spans all nodes.",
               [{"op": "write", "address": "8191", "data": "01+02*8192+03", "outcome": {"ok": {}}}],
               {0: [[HELLO, {"receive": {"write": {"address": "8191", "data": b(b"\1")}}}, WRITE_ANSWER]],
                1: [[HELLO, {"receive": {"write": {"address": "8192", "data": b(b"\2" * 8192)}}}, WRITE_ANSWER]],
                2: [[HELLO, {"receive": {"write": {"address": "16384", "data": b(b"\3")}}}, WRITE_ANSWER]]}, grid=NARROW)
    yield case("write_part_refused", "One node has done its part, the other has not.",
               [{"op": "write", "address": str(K - 1), "data": "0102", "outcome": {"error": "FAILED_PRECONDITION"}}],
               {0: [[HELLO, {"receive": {"write": {"address": str(K - 1), "data": b(b"\1")}}}, WRITE_ANSWER]],
                1: [[HELLO, {"receive": {"write": {"address": str(K), "data": b(b"\2")}}}, {"send": failed("FAILED_PRECONDITION", "not today")}]]})
    yield case("same_connection", "Calls after each other use the connection that is there.",
               [{**WRITE, **WRITE_OK}, {**READ, **READ_OK}, {**READ, **READ_OK}],
               {0: [[HELLO, WRITE_REQUEST, WRITE_ANSWER, READ_REQUEST, READ_ANSWER, READ_REQUEST, READ_ANSWER]]})


def words():
    """fetch_add and compare_and_swap, in both ways of sending them."""
    for name, delta, before in (("one", 1, 41), ("nothing", 0, 0), ("minus_one", MAX64, 0), ("wraps", 1, MAX64), ("2_63", 2**63, 2**63)):
        yield held(one(f"fetch_add_{name}", "", {"op": "fetch_add", "address": "4097", "delta": str(delta), "outcome": {"ok": {"before": str(before)}}},
                       {"fetchAdd": {"address": "4097", "delta": str(delta)}}, ok(fetchAdd={"before": str(before)}), ["adds_plain"]),
                   (4097, before.to_bytes(8, "little")))
    for name, expected, desired, found in (("swaps", 7, 8, 7), ("finds_other", 7, 8, 9), ("of_zero", 0, MAX64, 0), ("finds_zero", 1, 2, 0)):
        yield held(one(f"compare_and_swap_{name}", "",
                       {"op": "compare_and_swap", "address": "4096", "expected": str(expected), "desired": str(desired),
                        "outcome": {"ok": {"swapped": found == expected, "found": str(found)}}},
                       {"compareAndSwap": {"address": "4096", "expected": str(expected), "desired": str(desired)}},
                       ok(compareAndSwap={"swapped": found == expected, "found": str(found)}), ["adds_plain"]), (4096, found.to_bytes(8, "little")))
    for op, more in (("fetch_add", {"delta": "1"}), ("compare_and_swap", {"expected": "0", "desired": "1"})):
        yield case(f"{op}_on_two_nodes", "There is no such operation: the client says so itself, or the node does.",
                   [{"op": op, "address": str(K - 7), **more,
                     "outcome": {"error": ["INVALID_ARGUMENT", "WRONG_NODE", "OUT_OF_RANGE"], "outcome": "not_done"}}], {})
        yield case(f"{op}_out_of_range", "The last 7 bytes of the grid hold no word.",
                   [{"op": op, "address": str(3 * K - 7), **more, "outcome": {"error": "OUT_OF_RANGE", "outcome": "not_done"}}], {})
    yield case("fetch_add_unanswered", "Sent and not answered: it may have happened. It is not repeated.",
               [{"op": "fetch_add", "address": "0", "delta": "1", "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED"], "outcome": "unknown"}}],
               {0: [[HELLO, {"receive": {"fetchAdd": {"delta": "1"}}}, {"close": "end"}]]}, ["adds_plain"])


def multis():
    call = {"op": "multi", "reads": [{"address": "4096", "length": "2"}, {"address": "0", "length": "1"}],
            "writes": [{"address": "4096", "data": "4a"}], "outcome": {"ok": {"data": ["6865", "ff"]}}}
    request = {"multi": {"reads": [{"address": "4096", "length": "2"}, {"length": "1"}], "writes": [{"address": "4096", "data": b(b"J")}]}}
    yield held(one("multi", "Two reads, one write, one answer.", call, request, ok(multi={"data": [b(b"he"), b(b"\xff")]}), ["multi"]),
               (4096, b"he"), (0, b"\xff"))
    yield case("multi_overlap", "Writes that overlap are refused by the client, or by the node.",
               [{"op": "multi", "reads": [], "writes": [{"address": "8", "data": "0102"}, {"address": "9", "data": "03"}],
                 "outcome": {"error": "INVALID_ARGUMENT", "outcome": "not_done"}}], {}, ["multi"])
    yield case("multi_two_nodes", "One request for each node.",
               [{"op": "multi", "reads": [{"address": "0", "length": "1"}, {"address": str(K), "length": "2"}, {"address": "8", "length": "1"}], "writes": [],
                 "outcome": {"ok": {"data": ["01", "0203", "04"]}}}],
               {0: [[HELLO, {"receive": {"multi": {"reads": [{"length": "1"}, {"address": "8", "length": "1"}]}}},
                     {"send": ok(multi={"data": [b(b"\1"), b(b"\4")]})}]],
                1: [[HELLO, {"receive": {"multi": {"reads": [{"address": str(K), "length": "2"}]}}}, {"send": ok(multi={"data": [b(b"\2\3")]})}]]},
               ["multi", "multi_splits"])
    yield case("multi_write_unanswered", "With a write in it: unknown. It is not repeated.",
               [{**call, "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED"], "outcome": "unknown"}}],
               {0: [[HELLO, {"receive": request}, {"close": "end"}]]}, ["multi"])


def node_statuses():
    shown = {"grid": "vectors", "node": 1, "nodes": 3, "segmentSize": str(K), "segmentId": str(MAX64), "server": "player", "processId": "4711",
             "read": {"count": "1", "errors": "2", "bytes": str(2**63)}, "prepared": 3}
    yield one("status", "The state of node 1.", {"op": "status", "node": 1, "outcome": {"ok": {k: v for k, v in shown.items() if k not in ("grid", "nodes")}}},
              {"status": {}}, ok(nodeStatus={**shown, "uptimeMs": "5"}), ["status"], node=1)


# ---- statuses ----

def statuses():
    for status in NOT_DONE + UNKNOWN:
        yield one(f"read_answered_{status.lower()}", "", {**READ, "outcome": {"error": status, "contains": ["the node's words"]}}, READ_REQUEST["receive"],
                  failed(status, "the node's words"))
        yield one(f"write_answered_{status.lower()}", "", {**WRITE, "outcome": {"error": status, "outcome": "not_done" if status in NOT_DONE else "unknown"}},
                  WRITE_REQUEST["receive"], failed(status, "the node's words"))
    yield one("read_wrong_node", "The node's map is another than the client's.", {**READ, "outcome": {"error": "WRONG_NODE"}}, READ_REQUEST["receive"],
              failed("WRONG_NODE", "of node 2", wrongNode={"node": 2, "address": "192.0.2.1:7100"}))
    yield one("write_wrong_node", "", {**WRITE, "outcome": {"error": "WRONG_NODE", "outcome": "not_done"}}, WRITE_REQUEST["receive"],
              failed("WRONG_NODE", "of node 2", wrongNode={"node": 2, "address": "192.0.2.1:7100"}))
    yield one("write_status_of_a_later_version", "A number that the client does not know counts as UNKNOWN.",
              {**WRITE, "outcome": {"error": "UNKNOWN", "outcome": "unknown"}}, WRITE_REQUEST["receive"], failed(99, "of a later version"))
    yield one("write_no_status", "0 is never sent: no success, the peer is broken.",
              {**WRITE, "outcome": {"error": ["UNKNOWN", "INTERNAL", "DATA_LOSS", "UNAVAILABLE", "DEADLINE_EXCEEDED"],
                                                                                                         "outcome": "unknown"}},
              WRITE_REQUEST["receive"], {"write": {}}, ["reports_broken"])
    for status in ("UNAVAILABLE", "RESOURCE_EXHAUSTED"):
        yield case(f"read_again_after_{status.lower()}", "Nothing was done, and it may go better soon.", [{**READ, **READ_OK}],
                   {0: [[HELLO, READ_REQUEST, {"send": failed(status, "a moment")}, READ_REQUEST, READ_ANSWER]]}, ["retry_busy"])
        yield case(f"write_again_after_{status.lower()}", "Nothing was done, so even a write may be sent again.", [{**WRITE, **WRITE_OK}],
                   {0: [[HELLO, WRITE_REQUEST, {"send": failed(status, "a moment")}, WRITE_REQUEST, {"send": failed(status, "a moment")},
                         WRITE_REQUEST, WRITE_ANSWER]]}, ["retry_busy"])
        yield one(f"write_answered_{status.lower()}", "A client that leaves it to its user.", {**WRITE, "outcome": {"error": status, "outcome": "not_done"}},
                  WRITE_REQUEST["receive"], failed(status, "a moment"), ["reports_busy"])


# ---- Hello ----

def hellos():
    for name, change, words in (("grid", {"grid": "other"}, ["other", "vectors"]), ("segment_size", {"segmentSize": "4096"}, ["4096", str(K)]),
                                ("nodes", {"nodes": 5}, ["5", "3"]), ("node", {"node": 2}, ["2", "0"]), ("version", {"protocolVersion": 2}, ["2", "1"])):
        yield case(f"hello_result_other_{name}", "The node says OK, and is another than the client means: not a byte may be written.",
                   [{**WRITE, "outcome": {"error": "FAILED_PRECONDITION", "outcome": "not_done", "contains": words}}], {0: [[{"hello": change}]]})
    for name, server in (("server", "mcompd/0.8.0"), ("snapshot", "mcomp-serve/0.1.0")):
        yield case(f"hello_result_old_{name}", "A server before 0.9 would ignore parts of requests, so the client sends none.",
                   [{**WRITE, "outcome": {"error": "FAILED_PRECONDITION", "outcome": "not_done", "contains": ["older than mcomp 0.9", "upgrade"]}}],
                   {0: [[{"hello": {"server": server}}]]})
    yield case("hello_refused", "The grids differ: the client hands on what the node says.",
               [{**WRITE, "outcome": {"error": "FAILED_PRECONDITION", "outcome": "not_done", "contains": ["grid \"theirs\""]}}],
               {0: [[{"receive": {"hello": "*"}}, {"send": failed("FAILED_PRECONDITION", "this is grid \"theirs\", the client means \"vectors\"")}]]})
    yield case("hello_farewell", "The node has no room, says so with id 0, and closes. The client tries again.", [{**READ, **READ_OK}],
               {0: [[{"receive": {"hello": "*"}}, {"send": failed("RESOURCE_EXHAUSTED", "too many connections", id="0")}, {"close": "end"}],
                    [HELLO, READ_REQUEST, READ_ANSWER]]}, ["retry_reads"])
    yield case("hello_then_end", "The node closes instead of answering. The client tries again.", [{**WRITE, **WRITE_OK}],
               {0: [[{"receive": {"hello": "*"}}, {"close": "end"}], [HELLO, WRITE_REQUEST, WRITE_ANSWER]]}, ["retry_reads"])


# ---- connections that end ----

def ends():
    half = {"send_part": READ_ANSWER["send"], "bytes": 7}
    for name, steps in (("end", [{"close": "end"}]), ("reset", [{"close": "reset"}]), ("half_a_frame", [half, {"close": "end"}]),
                        ("half_a_prefix", [{"send_hex": "80"}, {"close": "end"}])):
        yield case(f"read_again_after_{name}", "A read changes nothing: it is asked again on a new connection.", [{**READ, **READ_OK}],
                   {0: [[HELLO, READ_REQUEST, *steps], [HELLO, READ_REQUEST, READ_ANSWER]]}, ["retry_reads"])
        yield case(f"read_{name}", "A client that leaves it to its user.", [{**READ, "outcome": {"error": "UNAVAILABLE"}}],
                   {0: [[HELLO, READ_REQUEST, *steps]]}, ["no_retry"])
        yield case(f"write_{name}", "Sent and not answered: it may have happened. It is not repeated, and the client says so.",
                   [{**WRITE, "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED"], "outcome": "unknown"}}], {0: [[HELLO, WRITE_REQUEST, *steps]]})
    yield case("write_after_end", "The next call makes a new connection.",
               [{**WRITE, "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED"], "outcome": "unknown"}}, {**WRITE, **WRITE_OK}, {**READ, **READ_OK}],
               {0: [[HELLO, WRITE_REQUEST, {"close": "end"}], [HELLO, WRITE_REQUEST, WRITE_ANSWER, READ_REQUEST, READ_ANSWER]]})
    yield case("write_again_on_request", "The user has asked for writes to be repeated.", [{**WRITE, **WRITE_OK}],
               {0: [[HELLO, WRITE_REQUEST, {"close": "end"}], [HELLO, WRITE_REQUEST, WRITE_ANSWER]]}, ["retry_writes"])
    yield case("write_again_and_refused", "The second time nothing was done. The first time it may have been.",
               [{**WRITE, "outcome": {"error": "PERMISSION_DENIED", "outcome": "unknown"}}],
               {0: [[HELLO, WRITE_REQUEST, {"close": "end"}], [HELLO, WRITE_REQUEST, {"send": failed("PERMISSION_DENIED", "read only")}]]}, ["retry_writes"])
    farewell = [{"send": failed("UNAVAILABLE", "the node is stopping", id="0")}, {"close": "end"}]
    yield case("write_after_farewell", "A node that is stopping has begun nothing that it has not answered: the write is sent again.",
               [{**WRITE, **WRITE_OK}], {0: [[HELLO, WRITE_REQUEST, *farewell], [HELLO, WRITE_REQUEST, WRITE_ANSWER]]}, ["takes_farewell"])
    yield case("one_piece_unknown", "One piece is done, the other is unknown: the call's outcome is.",
               [{"op": "write", "address": str(K - 1), "data": "0102", "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED"], "outcome": "unknown"}}],
               {0: [[HELLO, {"receive": {"write": {"address": str(K - 1), "data": b(b"\1")}}}, WRITE_ANSWER]],
                1: [[HELLO, {"receive": {"write": {"address": str(K), "data": b(b"\2")}}}, {"close": "end"}]]})
    yield case("nobody_listens", "Never connected, so never sent.",
               [{**WRITE, "timeout_ms": 300, "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED"], "outcome": "not_done"}}], {},
               ["timeouts"], {**GRID, "down": [0]})


# ---- answers that are none ----

def broken():
    long = stock.varint(K + 65536 + 1).hex()
    rows = [("wrong_id", {"send": {**WRITE_ANSWER["send"], "id": "12345678901"}}), ("over_limit", {"send_hex": long + "08*64"}),
            ("no_length", {"send_hex": "ff*11"}), ("no_message", {"send_hex": "03ffffff"}), ("other_result", {"send": ok(read={"data": b(b"x")})}),
            ("no_result", {"send": ok()}), ("farewell", {"send": failed("INVALID_ARGUMENT", "no frame", id="0")})]
    for name, step in rows:
        yield case(f"write_answered_with_{name}", "The two sides do not understand each other (any more): the client closes, and the outcome is unknown.",
                   [{**WRITE,
                     "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL", "UNKNOWN", "DATA_LOSS", "INVALID_ARGUMENT"], "outcome": "unknown"}}],
                   {0: [[HELLO, WRITE_REQUEST, step, {"await_close": True}]]}, ["reports_broken"])
    yield case("read_of_other_length", "An answer of 4 bytes to a read of 5.",
               [{**READ, "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL", "UNKNOWN", "DATA_LOSS"]}}],
               {0: [[HELLO, READ_REQUEST, {"send": ok(read={"data": b(b"hell")})}, {"await_close": True}]]}, ["reports_broken", "no_retry"])
    yield case("longest_answer", "As long as is allowed: max_message and 64 KiB, of which the client skips an unknown field.",
               [{**READ, **READ_OK}], {0: [[HELLO, READ_REQUEST, {"send": {**READ_ANSWER["send"], "message": "m" * 60000}}]]})


# ---- several under way ----

def pipelined():
    def read(address, outcome=None):
        return {"op": "read", "address": str(address), "length": "1", "outcome": outcome or {"ok": {"data": f"{address:02x}"}}}

    def request(address):
        return {"read": {"address": str(address), "length": "1"}}

    def answer(address, to):
        return {"send": ok(read={"data": b(bytes([address]))}), "to": to}

    yield case("out_of_order", "Three requests under way; the answers come in another order.", [{"together": [read(1), read(2), read(3)]}],
               {0: [[HELLO, {"receive_all": [request(1), request(2), request(3)], "as": ["a", "b", "c"]}, answer(3, "c"), answer(1, "a"), answer(2, "b")]]},
               ["pipelining"])
    yield case("one_of_three_fails", "An error is that of its own call.",
               [{"together": [read(1), read(2, {"error": "OUT_OF_RANGE"}), read(3)]}],
               {0: [[HELLO, {"receive_all": [request(1), request(2), request(3)], "as": ["a", "b", "c"]}, answer(3, "c"),
                     {"send": failed("OUT_OF_RANGE", "no"), "to": "b"}, answer(1, "a")]]}, ["pipelining"])
    write = {"op": "write", "address": "9", "data": "09", "outcome": {"error": ["UNAVAILABLE", "DEADLINE_EXCEEDED"], "outcome": "unknown"}}
    yield case("end_with_three_under_way", "What was answered is done; the read is asked again; the write is unknown.",
               [{"together": [read(1), read(2), write]}],
               {0: [[HELLO, {"receive_all": [request(1), request(2), {"write": {"address": "9", "data": b(b"\t")}}], "as": ["a", "b", "c"]}, answer(1, "a"),
                     {"close": "end"}], [HELLO, {"receive": request(2)}, {"send": ok(read={"data": b(b"\2")})}]]}, ["pipelining", "retry_reads"])


# ---- time-outs ----

def timeouts():
    late = {"timeout_ms": 500, "outcome": {"error": "DEADLINE_EXCEEDED", "outcome": "unknown"}}
    yield case("write_times_out", "Sent and not answered in time: unknown.", [{**READ, **READ_OK}, {**WRITE, **late}],
               {0: [[HELLO, READ_REQUEST, READ_ANSWER, WRITE_REQUEST]]}, ["timeouts"])
    yield case("read_times_out", "Nothing can have changed.", [{**READ, **READ_OK}, {**READ, "timeout_ms": 500, "outcome": {"error": "DEADLINE_EXCEEDED"}}],
               {0: [[HELLO, READ_REQUEST, READ_ANSWER, READ_REQUEST]]}, ["timeouts"])
    yield case("answer_after_time_out", "An answer that comes late is that of its own request, not of the next.",
               [{**READ, **READ_OK}, {**WRITE, **late}, {**READ, **READ_OK}],
               {0: [[HELLO, READ_REQUEST, READ_ANSWER, {**WRITE_REQUEST, "as": "late"}, {**READ_REQUEST, "as": "read"}, {**WRITE_ANSWER, "to": "late"},
                     {**READ_ANSWER, "to": "read"}]]}, ["timeouts", "keeps_connection"])


def cases():
    out = []
    for rows in (reads(), writes(), words(), multis(), node_statuses(), statuses(), hellos(), ends(), broken(), pipelined(), timeouts()):
        out += list(rows)
    return [{key: value for key, value in row.items() if value != ""} for row in out]
