# SPDX-License-Identifier: Apache-2.0
"""transactions.json. Ids are written as $lane…: each client has its own way to choose lanes. That it keeps the rules of lanes, ../lanes.py sees to."""
from cases.exchanges import GRID, HELLO, K, case, failed, held, ok
from cases.frames_requests import BIG, MAX64, b

ABOUT = "Plays with transactions: README.md tells the form."
NEEDS = ["transactions"]
DIES = ["UNAVAILABLE", "DEADLINE_EXCEEDED"]
END = {"close": "end"}


# ---- what nodes hear and say ----

def word(value):
    return (value % 2**64).to_bytes(8, "little")


def session(node, generation=0):
    """A client opens its session here."""
    return {"receive": {"openSession": {"client": f"$client{node}.{generation}"}},
            "send": ok(openSession={"session": 5 + node, "generation": str(BIG + 10 * node + generation), "lanes": 16})}


def txn_id(node, name="", generation=0):
    """Of the first transaction there, or of a later one with a name."""
    return {"session": 5 + node, "lane": f"$lane{node}{name}", "generation": str(BIG + 10 * node + generation),
            "sequence": f"$sequence{node}{name}" if name else "1"}


def says(outcome, answer=b"", **more):
    return ok(transaction={"outcome": f"OUTCOME_{outcome}", **({"answer": b(answer)} if answer else {}), **more})


def aborted(reason, **more):
    return says("ABORTED", reason=f"REASON_{reason}", **more)


def rule(receive, send=None, may=False):
    return {"receive": receive, **({"send": send} if send else {}), **({"may": True} if may else {})}


def execute(items, send, node=0, name="", generation=0, may=False):
    return rule({"execute": {"id": txn_id(node, name, generation), "items": items}}, send, may)


def prepare(node, items, send=None, nodes=(0, 1), name="", may=False, generations=(0, 0, 0)):
    parts = [{"node": one, "id": txn_id(one, name, generations[one])} for one in nodes]
    return rule({"prepare": {"id": txn_id(node, name, generations[node]), "items": items, "participants": parts}}, send, may)


def vote(node, items, send):
    """On a new connection. By then the client may ask what became of it instead of asking for the vote, or know from others that it is committed."""
    asked = prepare(node, items, send)
    return {**asked, "receive": [asked["receive"], resolve(node, want=False)["receive"], commit(node)["receive"]]}


def commit(node, name="", may=False, answer=b"", generation=0):
    return rule({"decide": {"id": txn_id(node, name, generation), "commit": True, "wantAnswer": "*"}}, says("COMMITTED", answer), may)


def abort(node, name="", may=False):
    return rule({"decide": {"id": txn_id(node, name), "wantAnswer": "*"}}, aborted("TOLD"), may)


def resolve(node, send=None, name="", may=False, want=True):
    return rule({"resolve": {"id": txn_id(node, name), "wantAnswer": "*" if not want else True}}, send, may)


def behind(node, vote_rule):
    """The same answer, but not before that node has voted. Otherwise a client that hears it in time need not ask that node any more."""
    return {**vote_rule, "after_vote_of": node}


def serve(*rules):
    return {"serve": list(rules)}


# ---- what clients do ----

def transact(outcome, **items):
    return {"op": "transact", "compares": [], "reads": [], "writes": [], "adds": [], **items, "outcome": outcome}


def committed(reads=(), adds=()):
    return {"ok": {"committed": True, "reads": [one.hex() for one in reads], "adds": [str(one) for one in adds]}}


def compare_failed(*failed_ones):
    """Pairs of an index and what was found, None if that is not known."""
    return {"ok": {"committed": False, "failed": [{"index": index, **({"found": found.hex()} if found else {})} for index, found in failed_ones]}}


def ranged(address, length):
    return {"address": str(address), "length": str(length)}


def data(address, content):
    return {"address": str(address), "data": content.hex()}


def expected(address, content):
    return {"address": str(address), "expected": content.hex()}


def delta(address, value):
    return {"address": str(address), "delta": str(value % 2**64)}


def sent(rows):
    """Ranges of a call as messages have them: bytes in base64."""
    return [{key: b(bytes.fromhex(value)) if key in ("data", "expected") else value for key, value in row.items()} for row in rows]


def play(name, about, calls, script, more=(), **other):
    return case(name, about, calls, script, NEEDS + list(more), **other)


# ---- one node ----

def one_node():
    items = {"compares": [expected(4096, b"old")], "reads": [ranged(4100, 2), ranged(8, 1)], "writes": [data(4096, b"new")],
             "adds": [delta(64, -1), delta(128, 5)]}
    shares = {key: sent(rows) for key, rows in items.items()}
    yield held(play("execute", "All lies on one node: one message. The answer has the reads, and then 8 bytes for each add.",
                    [transact(committed([b"ab", b"c"], [7, MAX64]), **items)],
                    {0: [[HELLO, serve(session(0), execute(shares, says("COMMITTED", b"abc" + word(7) + word(-1))))]]}),
               (4096, b"old"), (4100, b"ab"), (8, b"c"), (64, word(7)), (128, word(-1)))
    reads = {"execute": {"id": "*", "items": {"reads": [ranged(4096, 5)]}}}
    yield play("execute_only_reads", "It changes nothing, so it may do without an id.", [transact(committed([b"hello"]), reads=[ranged(4096, 5)])],
               {0: [[HELLO, serve({**session(0), "may": True}, rule(reads, says("COMMITTED", b"hello")))]]})
    compares = [expected(0, b"a"), expected(8, b"bb"), expected(16, b"c"), expected(64, b"d" * 65)]
    about = "Nothing was done. The answer names compares by their numbers; of more than 64 bytes it does not say what was found."
    yield held(play("execute_compare_fails", about,
                    [transact(compare_failed((0, b"x"), (1, b"yy"), (3, None)), compares=compares, writes=[data(4096, b"new")])],
                    {0: [[HELLO, serve(session(0), execute({"compares": sent(compares), "writes": sent([data(4096, b"new")])},
                                                           aborted("COMPARE", failedCompares=[0, 1, 3], found=[b(b"x"), b(b"yy"), ""])))]]}),
               (0, b"x"), (8, b"yy"), (16, b"c"), (64, b"e"))
    yield play("transact_nothing", "Nothing to do: nothing need be sent.", [transact(committed())], {})
    write, add = [data(0, b"hello")], [delta(4, 1)]
    yield play("transact_overlap", "A write and an add overlap: refused before anything is sent.",
               [transact({"error": "INVALID_ARGUMENT", "outcome": "not_done"}, writes=write, adds=add)], {})
    yield play("transact_out_of_range", "The last 7 bytes of the grid hold no word.",
               [transact({"error": "OUT_OF_RANGE", "outcome": "not_done"}, writes=write, adds=[delta(3 * K - 7, 1)])], {})
    yield play("transact_add_on_two_nodes", "There is no such operation.",
               [transact({"error": "INVALID_ARGUMENT", "outcome": "not_done"}, writes=write, adds=[delta(K - 7, 1)])], {})
    yield play("in_a_row", "Each transaction has an id of its own: the next sequence of a lane, or another lane.",
               [transact(committed(), writes=[data(0, bytes([number]))]) for number in range(3)],
               {0: [[HELLO, serve(session(0), *[execute({"writes": sent([data(0, bytes([number]))])}, says("COMMITTED"), name=name)
                                                for number, name in enumerate(("", ".b", ".c"))])]]})


def at_once():
    def one(number):
        return transact(committed(adds=[number]), adds=[delta(64 * number, 1)])

    def request(number):
        return {"execute": {"id": {**txn_id(0), "lane": f"$lane{number}"}, "items": {"adds": [delta(64 * number, 1) if number else {"delta": "1"}]}}}

    yield play("two_at_once", "Two transactions under way have a lane each.", [{"together": [one(1), one(2)]}],
               {0: [[HELLO, serve(session(0)), {"receive_all": [request(1), request(2)], "as": ["a", "b"]}, {"send": says("COMMITTED", word(2)), "to": "b"},
                     {"send": says("COMMITTED", word(1)), "to": "a"}]]}, ["pipelining"])


def one_node_again():
    call, items = transact(committed(adds=[41]), adds=[delta(64, 1)]), {"adds": [delta(64, 1)]}
    done = says("COMMITTED", word(41))
    first, second = execute(items, done), execute(items, done, name=".b")

    def refusal(name, about, answer):
        return play(name, about, [call], {0: [[HELLO, serve(session(0), execute(items, answer)), serve(second)]]})

    yield play("execute_again_after_end", "Sent and not answered: it is sent again with the same id, and the node knows whether it was done.", [call],
               {0: [[HELLO, serve(session(0)), {"receive": first["receive"]}, END], [HELLO, serve(first)]]}, ["retry_reads"])
    yield refusal("execute_again_after_memory", "The node had no room for the record: a new transaction.", aborted("MEMORY"))
    yield refusal("execute_stale", "The lane has gone on, says the node. What was sent once, and is answered so, was never done: a new one.", says("STALE"))
    yield play("execute_no_session", "The node has forgotten the session, so the transaction was never done: another session, another transaction.", [call],
               {0: [[HELLO, serve(session(0), execute(items, says("NO_SESSION"))), serve(session(0, 1), execute(items, done, name=".b", generation=1))]]})
    yield play("execute_forgotten", "Sent twice, and then the node does not know the session: the first one may have been done, and nobody can tell any more.",
               [{**call, "outcome": {"error": DIES + ["UNKNOWN", "ABORTED"], "outcome": "unknown"}}],
               {0: [[HELLO, serve(session(0)), {"receive": first["receive"]}, END], [HELLO, serve(execute(items, says("NO_SESSION")))]]}, ["retry_reads"])
    never = execute(items, says("NO_SESSION", reason="REASON_TOLD"))
    yield play("execute_ended_before", "Sent twice, and the node knows that the session ended before that: another session, another transaction.",
               [call], {0: [[HELLO, serve(session(0)), {"receive": first["receive"]}, END],
                            [HELLO, serve(never, session(0, 1), execute(items, done, name=".b", generation=1))]]}, ["retry_reads"])
    yield play("no_session_left", "All sessions are others': the client asks again.", [call],
               {0: [[HELLO, {"receive": {"openSession": {"client": "*"}}}, {"send": failed("RESOURCE_EXHAUSTED", "no session is free")},
                     serve(session(0), first)]]}, ["retry_busy"])
    yield play("execute_again_after_resource_exhausted", "The node is short of memory, and has recorded nothing.", [call],
               {0: [[HELLO, serve(session(0)), {"receive": first["receive"]}, {"send": failed("RESOURCE_EXHAUSTED", "a moment")},
                     serve(second)]]}, ["retry_busy"])
    yield play("execute_again_after_unavailable", "The node is stopping, or being restored. It may have recorded an abort: then a new one.", [call],
               {0: [[HELLO, serve(session(0)), {"receive": first["receive"]}, {"send": failed("UNAVAILABLE", "a moment")},
                     serve({**execute(items, aborted("TOLD")), "may": True}, second)]]}, ["retry_busy"])
    for status in ("INVALID_ARGUMENT", "FAILED_PRECONDITION", "WRONG_NODE", "UNIMPLEMENTED", "PERMISSION_DENIED"):
        yield play(f"execute_answered_{status.lower()}", "Refused for good.",
                   [{**call, "outcome": {"error": status, "outcome": "not_done", "contains": ["the node's words"]}}],
                   {0: [[HELLO, serve(session(0), execute(items, failed(status, "the node's words")))]]})


# ---- add and compare-and-swap, done once ----

def words_once():
    add = {"op": "fetch_add", "address": "4097", "delta": "3", "outcome": {"ok": {"before": str(MAX64)}}}
    added = execute({"adds": [delta(4097, 3)]}, says("COMMITTED", word(-1)))
    yield case("fetch_add_once", "An add is a transaction of one item.", [add], {0: [[HELLO, serve(session(0), added)]]}, ["adds_once"])
    yield case("fetch_add_once_again_after_end", "It is repeated with its id, so that it happens once.", [add],
               {0: [[HELLO, serve(session(0)), {"receive": added["receive"]}, END], [HELLO, serve(added)]]}, ["adds_once"])
    swap = {"op": "compare_and_swap", "address": "4096", "expected": "7", "desired": "8"}
    items = {"compares": sent([expected(4096, word(7))]), "writes": sent([data(4096, word(8))])}
    other = aborted("COMPARE", failedCompares=[0], found=[b(word(9))])
    yield case("compare_and_swap_once_swaps", "A compare and a write of the same word.", [{**swap, "outcome": {"ok": {"swapped": True, "found": "7"}}}],
               {0: [[HELLO, serve(session(0), execute(items, says("COMMITTED")))]]}, ["adds_once"])
    finds = {**swap, "outcome": {"ok": {"swapped": False, "found": "9"}}}
    yield held(case("compare_and_swap_once_finds_other", "", [finds], {0: [[HELLO, serve(session(0), execute(items, other))]]}, ["adds_once"]),
               (4096, word(9)))
    yield case("compare_and_swap_once_found_lost", "A repeated answer does not say what was found: another transaction finds out.", [finds],
               {0: [[HELLO, serve(session(0)), {"receive": execute(items, other)["receive"]}, END],
                    [HELLO, serve(execute(items, aborted("COMPARE", failedCompares=[0]))), serve(execute(items, other, name=".b"))]]}, ["adds_once"])


# ---- several nodes ----

FROM, TO = 64, K + 64
TRANSFER = {"adds": [delta(FROM, -40), delta(TO, 40)]}
TAKE, GIVE = {"adds": [delta(FROM, -40)]}, {"adds": [delta(TO, 40)]}
MOVED = transact(committed(adds=[100, 5]), **TRANSFER)


def both(name="", again=False):
    """Rules of nodes 0 and 1 for a transfer that succeeds; again: it is not the first that they hear of."""
    out = []
    for node, items, before in ((0, TAKE, 100), (1, GIVE, 5)):
        rules = [prepare(node, items, says("PREPARED", word(before)), name=name), commit(node, name)]
        out.append(rules if again else [session(node), *rules])
    return out


def several_nodes():
    at_0, at_1 = both()
    yield held(play("two_nodes", "All vote, then all are told.", [MOVED], {0: [[HELLO, serve(*at_0)]], 1: [[HELLO, serve(*at_1)]]}),
               (FROM, word(100)), (TO, word(5)))
    nodes, call = (0, 1, 2), {"compares": [expected(2 * K, b"go")], "reads": [ranged(8, 1), ranged(K + 8, 2)], "writes": [data(2 * K, b"stop")],
                              "adds": [delta(K + 64, 1)]}
    shares = ({"reads": [ranged(8, 1)]}, {"reads": [ranged(K + 8, 2)], "adds": [delta(K + 64, 1)]},
              {"compares": sent([expected(2 * K, b"go")]), "writes": sent([data(2 * K, b"stop")])})
    answers = (b"a", b"bc" + word(9), b"")
    script = {node: [[HELLO, serve(session(node), prepare(node, shares[node], says("PREPARED", answers[node]), nodes), commit(node))]] for node in nodes}
    yield held(play("three_nodes", "Each gets its own items, and a list of all with the ids there.", [transact(committed([b"a", b"bc"], [9]), **call)], script),
               (2 * K, b"go"), (8, b"a"), (K + 8, b"bc"), (K + 64, word(9)))
    pieces = [{"compares": sent([expected(K - 1, b"x")]), "reads": [ranged(K - 2, 2)], "writes": sent([data(K - 3, b"abc")])},
              {"compares": sent([expected(K, b"y")]), "reads": [ranged(K, 3)], "writes": sent([data(K, b"de")])}]
    yield held(play("over_the_border", "Compares, reads and writes that span nodes are cut there.",
                    [transact(committed([b"axyzz"]), compares=[expected(K - 1, b"xy")], reads=[ranged(K - 2, 5)], writes=[data(K - 3, b"abcde")])],
                    {node: [[HELLO, serve(session(node), prepare(node, pieces[node], says("PREPARED", answer)), commit(node))]]
                     for node, answer in enumerate((b"ax", b"yzz"))}), (K - 2, b"axyzz"))


def against():
    compares = [expected(K, b"a"), expected(0, b"b"), expected(K + 8, b"cc")]
    shares = [{"compares": sent([compares[1]])}, {"compares": sent([compares[0], compares[2]]), "writes": sent([data(K, b"new")])}]
    yield held(play("two_nodes_compare_fails", "The node counts its own compares; the client, all.",
                    [transact(compare_failed((2, b"zz")), compares=compares, writes=[data(K, b"new")])],
                    {0: [[HELLO, serve(session(0), prepare(0, shares[0], says("PREPARED")), abort(0))]],
                     1: [[HELLO, serve(session(1), behind(0, prepare(1, shares[1], aborted("COMPARE", failedCompares=[1], found=[b(b"zz")]))))]]}),
               (K, b"a"), (0, b"b"), (K + 8, b"zz"))
    halves = [{"compares": sent([expected(K - 1, b"x")])}, {"compares": sent([expected(K, b"y")])}]
    yield held(play("over_the_border_compare_fails", "One half of a compare fails. What the whole range holds is not known.",
                    [transact(compare_failed((0, None)), compares=[expected(K - 1, b"xy")])],
                    {0: [[HELLO, serve(session(0), prepare(0, halves[0], says("PREPARED")), abort(0))]],
                     1: [[HELLO, serve(session(1), behind(0, prepare(1, halves[1], aborted("COMPARE", failedCompares=[0], found=[b(b"z")]))))]]}),
               (K - 1, b"xz"))
    again_0, again_1 = both(".b", True)
    for reason, about in (("BUSY", "Another transaction is in the way: a new one, after a pause."), ("FROZEN", "A snapshot holds the node for a moment."),
                          ("MEMORY", "The node had no room for the record."), ("FORCED", "Another participant has asked before the vote.")):
        yield play(f"again_after_{reason.lower()}", about, [MOVED],
                   {0: [[HELLO, serve(session(0), prepare(0, TAKE, says("PREPARED", word(100))), abort(0)), serve(*again_0)]],
                    1: [[HELLO, serve(session(1), behind(0, prepare(1, GIVE, aborted(reason)))), serve(*again_1)]]})
    yield play("one_attempt", "Others are in the way, and the user does not want another attempt.",
               [{**MOVED, "attempts": 1, "outcome": {"error": "ABORTED", "outcome": "not_done"}}],
               {0: [[HELLO, serve(session(0), prepare(0, TAKE, says("PREPARED", word(100))), abort(0))]],
                1: [[HELLO, serve(session(1), behind(0, prepare(1, GIVE, aborted("BUSY"))))]]})
    yield play("prepare_refused", "A node refuses for good: the other is told to abort.",
               [{**MOVED, "outcome": {"error": "WRONG_NODE", "outcome": "not_done", "contains": ["the node's words"]}}],
               {0: [[HELLO, serve(session(0), prepare(0, TAKE, says("PREPARED", word(100))), abort(0))]],
                1: [[HELLO, serve(session(1), behind(0, prepare(1, GIVE, failed("WRONG_NODE", "the node's words"))))]]})


def votes_lost():
    at_0, at_1 = both()
    asked = prepare(1, GIVE, says("PREPARED", word(5)))
    lost = [HELLO, serve(session(1)), {"receive": asked["receive"]}, END]
    yield play("end_before_vote", "A participant's connection ends before it has voted: it is asked again, with the same id.", [MOVED],
               {0: [[HELLO, serve(*at_0)]], 1: [lost, [HELLO, serve(commit(1), vote(1, GIVE, asked["send"]))]]}, ["retry_reads"])
    yield play("decided_without_client", "The participants have decided among themselves, while the client was away: COMMITTED is a vote, too.", [MOVED],
               {0: [[HELLO, serve(*at_0)]], 1: [lost, [HELLO, serve(behind(0, vote(1, GIVE, says("COMMITTED", word(5)))))]]}, ["retry_reads"])
    for name, about, call, items, answer in (
            ("forgotten", "The same, and it has forgotten the transaction since. The other knows that it was committed; nothing was read, so nothing is lost.",
             transact(committed(), writes=[data(0, b"a"), data(K, b"b")]), [{"writes": sent([data(0, b"a")])}, {"writes": sent([data(K, b"b")])}], b""),
            ("forgotten_read", "The same, and what was read at the node that has forgotten is lost: that is no success.",
             {**MOVED, "outcome": {"error": [*DIES, "UNKNOWN", "DATA_LOSS"], "outcome": "unknown"}}, [TAKE, GIVE], word(100))):
        yield play(f"decided_and_{name}", about, [call],
                   {0: [[HELLO, serve(session(0), prepare(0, items[0], says("PREPARED", answer))),
                         serve(resolve(0, says("COMMITTED", answer), want=False), commit(0, may=True))]],
                    1: [[HELLO, serve(session(1)), {"receive": prepare(1, items[1])["receive"]}, END],
                        [HELLO, serve(behind(0, vote(1, items[1], says("NO_SESSION"))))]]}, ["retry_reads"])
    yield play("end_after_vote", "Whoever has voted is told the outcome on the next connection. The read behind it gives the client time.",
               [MOVED, {"op": "read", "address": str(K), "length": "1", "outcome": {"ok": {"data": "ff"}}}],
               {0: [[HELLO, serve(*at_0)]],
                1: [[HELLO, serve(session(1)), {"receive": asked["receive"]}, {"send": asked["send"]}, END],
                    [HELLO, serve(rule({"read": ranged(K, 1)}, ok(read={"data": b(b"\xff")})), commit(1))]]}, ["retry_reads"])


def votes_missing():
    at_0, _ = both()
    silent = prepare(1, GIVE)
    yield play("resolve_finds_vote", "A participant does not answer: after a while the client asks what became of the transaction. It was voted for.", [MOVED],
               {0: [[HELLO, serve(*at_0)]],
                1: [[HELLO, serve(session(1), silent), serve(resolve(1, says("PREPARED", word(5))), commit(1), {**silent, "may": True})]]})
    again_0, again_1 = both(".b", True)
    yield play("resolve_aborts", "The same, and it was not voted on: by the question it is aborted, and a new transaction begins.", [MOVED],
               {0: [[HELLO, serve(session(0), prepare(0, TAKE, says("PREPARED", word(100))), abort(0)), serve(*again_0)]],
                1: [[HELLO, serve(session(1), silent), serve(resolve(1, aborted("FORCED"), want=False), {**silent, "may": True}), serve(*again_1)]]})
    yield play("no_answer_at_all", "All that was sent may have arrived: the outcome is unknown, and says so.",
               [{**MOVED, "timeout_ms": 1500, "outcome": {"error": DIES, "outcome": "unknown"}}],
               {0: [[HELLO, serve(session(0), prepare(0, TAKE, says("PREPARED", word(100))), resolve(0, says("PREPARED", word(100)), may=True, want=False))]],
                1: [[HELLO, serve(session(1), silent, resolve(1, may=True, want=False))]]}, ["timeouts"])
    yield play("participant_unreachable", "A client has its sessions before it asks for votes. So nothing was sent, and it is certain that it was not done.",
               [{**MOVED, "timeout_ms": 500, "outcome": {"error": DIES, "outcome": "not_done"}}],
               {0: [[HELLO, serve({**session(0), "may": True})]]}, ["timeouts"], grid={**GRID, "down": [1]})


def cases():
    out = []
    for rows in (one_node(), at_once(), one_node_again(), words_once(), several_nodes(), against(), votes_lost(), votes_missing()):
        out += list(rows)
    return [{key: value for key, value in row.items() if value != ""} for row in out]
