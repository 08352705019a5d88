# SPDX-License-Identifier: Apache-2.0
"""Scripted nodes: what player.py does once it knows its case."""
import base64
import contextlib
import json
import socket
import struct
import threading
import time

from google.protobuf import json_format
from google.protobuf.message import DecodeError

import stock
from lanes import Lanes, about
from patterns import Bindings, match, substitute
from securing import say_end

RECEIVE_BYTES = 65536
SILENCE_S = 60         # a play in which nobody has said anything for so long does not go on
REASON_CHARACTERS = 800
MARGIN_S = 0.3         # the shortest timeout_ms of the cases
TIMEOUT_STATUSES = ("DEADLINE_EXCEEDED", "UNAVAILABLE", "ABORTED")


def stall_margin(case: dict) -> float:
    """Returns the shortest delay in seconds that can make the case fail, or 0 if the case has no time limit."""
    return MARGIN_S if "timeouts" in case.get("needs", ()) else 0


class Fault(Exception):
    """The client did something else than the script says."""


class Gone(Exception):
    """The client has closed, or lost, the connection; partial: it stopped inside a frame."""


def short(message):
    text = json.dumps(message, ensure_ascii=False)
    return text if len(text) <= 600 else text[:600] + " ..."


class Connection:
    """Frames in, frames out."""

    def __init__(self, sock, mcomp):
        self.socket = sock
        self.mcomp = mcomp
        self.input = bytearray()
        self.under_way = {}  # id: number of requests that have it and are not answered

    def receive(self):
        """(id, message without it) of the next request."""
        while True:
            length, at = stock.take_varint(self.input)
            if length is not None and len(self.input) - at >= length:
                break
            try:
                more = self.socket.recv(RECEIVE_BYTES)
            except OSError as error:
                raise Gone(str(error)) from error
            if not more:
                raise Gone("inside a frame" if self.input else "end of the stream")
            self.input += more
        body = bytes(self.input[at:at + length])
        del self.input[:at + length]
        try:
            message = json_format.MessageToDict(self.mcomp.Request.FromString(body))
        except DecodeError as error:
            raise Fault(f"what the client sent is no Request ({error}): {body.hex()[:400]}") from error
        request_id = message.pop("id", "0")
        if request_id in self.under_way:
            raise Fault(f"id {request_id} is still under way on this connection, and was used for {short(message)}")
        self.under_way[request_id] = message
        return request_id, message

    def frame(self, response, request_id):
        message = json_format.ParseDict({"id": request_id, **response}, self.mcomp.Response())
        return stock.frame(message.SerializeToString())

    def send(self, data, answered=None):
        """A client that is gone does not hear it, which a later step tells."""
        self.under_way.pop(answered, None)
        try:
            self.socket.sendall(data)
        except OSError:
            pass

    def close(self, how):
        try:
            if how == "reset":
                self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            else:
                say_end(self.socket)
                self.socket.shutdown(socket.SHUT_WR)
                while self.socket.recv(RECEIVE_BYTES):
                    pass
        except OSError:
            pass
        self.socket.close()


class Player:
    """One connection and its steps."""

    def __init__(self, play, node, connection, steps, first):
        self.play = play
        self.node = node
        self.connection = connection
        self.steps = steps
        self.pending = [first]  # requests that were received and not looked at
        self.names = {}         # of requests: id
        self.last = first[0]
        self.rules = []         # of the last serve: repeated requests are answered, too
        self.closed = False

    def receive(self, wanted):
        """The next request that is not one which every node answers by itself, and the first of the patterns that it matches: its index, or None. A pattern
        may be a list of such, of which each will do."""
        while True:
            request_id, message = self.pending.pop(0) if self.pending else self.connection.receive()
            self.play.go_on()
            for about_program in ("program", "library", "processId", "protectStructures"):  # clients may say what they like
                message.get("hello", {}).pop(about_program, None)
            wrong = self.play.lanes.on_request(self.node, message)
            if wrong:
                raise Fault(f"{wrong}: {short(message)}")
            if self.answer_by_itself(request_id, message):
                continue
            index = next((i for i, patterns in enumerate(wanted) if self.is_one_of(patterns, message)), None)
            if index is None and "status" in message:
                self.answer(request_id, {"status": "STATUS_OK", "nodeStatus": {"node": self.node}})
                continue
            said_before = self.play.lanes.remembered(self.node, message) if index is None else None
            if said_before is None:
                return request_id, message, index
            self.answer(request_id, said_before)

    def is_one_of(self, patterns, message):
        return any(match(pattern, message, self.play.bindings) for pattern in (patterns if isinstance(patterns, list) else [patterns]))

    def answer_by_itself(self, request_id, message):
        """A session that is opened again, or given back."""
        if "openSession" in message:
            result = self.play.sessions.get((self.node, message["openSession"].get("client")))
            if result is not None:
                self.answer(request_id, result)
                return True
        if "closeSession" in message:
            self.answer(request_id, {"status": "STATUS_OK", "closeSession": {}})
            return True
        return False

    def answer(self, request_id, response):
        self.play.lanes.on_answer(self.node, self.connection.under_way.get(request_id, {}), response)
        self.play.go_on()
        self.connection.send(self.connection.frame(substitute(response, self.play.bindings), request_id), request_id)

    def note_session(self, message, response):
        if "openSession" in message and "openSession" in response:
            client = message["openSession"].get("client", "")
            if len(base64.b64decode(client)) != 16:
                raise Fault(f"OpenSession.client must have 16 bytes, and is {client!r} (base64)")
            self.play.sessions[self.node, message["openSession"].get("client")] = response

    # ---- steps ----

    def run(self):
        for number, step in enumerate(self.steps):
            kind = next(key for key in ("hello", "receive", "receive_all", "serve", "send", "send_part", "send_hex", "close", "await_close") if key in step)
            try:
                getattr(self, f"do_{kind}")(step)
            except Gone as gone:
                raise Fault(f"step {number} ({short(step)}): the client closed the connection ({gone})") from gone
            except Fault as fault:
                raise Fault(f"step {number}: {fault}") from fault
        if not self.closed:
            self.tail()

    def do_hello(self, step):
        grid = self.play.grid
        claims = {"hello": {"protocolVersion": 1, "grid": grid["name"], "segmentSize": grid["segment_size"], "nodes": grid["nodes"],
                            "nodePlusOne": self.node + 1, "client": "*", "supportsGrowth": True}}
        named = {"takesFarewell": True, "program": "*", "library": "*", "processId": "*"}
        more = {"takesFarewell": True}, named  # optional fields
        request_id, message, index = self.receive([claims, *({"hello": {**claims["hello"], **one}} for one in more)])
        if index is None:
            raise Fault(f"expected {short(claims)}\n  received {short(message)}")
        result = self.play.hello_result(self.node)
        if step["hello"] != "ok":
            result.update(step["hello"])
        self.answer(request_id, {"status": "STATUS_OK", "hello": result})

    def do_receive(self, step):
        request_id, message, index = self.receive([step["receive"]])
        if index is None:
            raise Fault(f"expected {short(step['receive'])}\n  received {short(message)}\n  with {self.play.bindings}")
        self.last = self.names[step.get("as")] = request_id

    def do_receive_all(self, step):
        left = list(zip(step["receive_all"], step.get("as") or [None] * len(step["receive_all"])))
        while left:
            request_id, message, index = self.receive([pattern for pattern, _ in left])
            if index is None:
                raise Fault(f"expected one of {short([pattern for pattern, _ in left])}\n  received {short(message)}")
            self.last = self.names[left.pop(index)[1]] = request_id

    def do_serve(self, step):
        self.rules = step["serve"]
        if any("openSession" in rule["receive"] for rule in self.rules):  # the node has forgotten those before
            self.play.sessions = {key: value for key, value in self.play.sessions.items() if key[0] != self.node}
        left = [rule for rule in self.rules if not rule.get("may")]
        while left:
            rule = self.serve_one()
            left = [other for other in left if other is not rule]

    def serve_one(self):
        """The rule that matched."""
        request_id, message, index = self.receive([rule["receive"] for rule in self.rules])
        if index is None:
            wanted = "\n    ".join(short(rule["receive"]) for rule in self.rules)
            raise Fault(f"expected one of\n    {wanted}\n  received {short(message)}\n  with {self.play.bindings}")
        rule = self.rules[index]
        if "after_vote_of" in rule:
            self.play.wait_for_vote(self.node, message, rule["after_vote_of"])
        if "send" in rule:
            self.note_session(message, rule["send"])
            self.answer(request_id, rule["send"])
        else:
            self.connection.under_way.pop(request_id, None)
        return rule

    def do_send(self, step):
        to = self.names[step["to"]] if "to" in step else self.last
        response = dict(step["send"])
        shown = response.pop("id", to)
        if shown == to:
            self.answer(to, response)
        else:
            self.connection.send(self.connection.frame(substitute(response, self.play.bindings), shown))

    def do_send_part(self, step):
        self.connection.send(self.connection.frame(substitute(step["send_part"], self.play.bindings), self.last)[:step["bytes"]])

    def do_send_hex(self, step):
        self.connection.send(stock.hex_bytes(step["send_hex"]))

    def do_close(self, step):
        self.connection.close(step["close"])
        self.closed = True

    def do_await_close(self, step):
        try:
            while True:
                _, message, _ = self.receive([])
                raise Fault(f"the client should close, and sent {short(message)}")
        except Gone:
            self.closed = True

    def tail(self):
        """Behind the last step nothing may come but repetitions."""
        try:
            while True:
                if self.rules:
                    self.serve_one()
                    continue
                _, message, _ = self.receive([])
                raise Fault(f"behind its last step the client sent {short(message)}")
        except Gone:
            pass


class Play:
    """All nodes of a case. on_problem: called when the client does something else than the script says; it may well wait for an answer then. secured:
    the securing.Nodes that speak TLS. silence: seconds without any message after which the play has failed."""

    def __init__(self, case, mcomp, on_problem=lambda: None, secured=None, silence=SILENCE_S):
        self.secured = secured
        self.silence = silence
        self.on_problem = on_problem
        self.grid = case["grid"]
        self.script = {int(node): connections for node, connections in case["script"].items()}
        self.down = set(self.grid.get("down", []))
        self.mcomp = mcomp
        self.bindings = Bindings()
        self.sessions = {}  # (node, client): response to its first OpenSession
        self.lanes = Lanes()
        self.begun = {}     # node: connections whose steps have begun
        self.open = []      # connections
        self.left = {(node, number) for node, connections in self.script.items() for number in range(len(connections))}
        self.problems = []
        self.over = False   # the calls are made
        self.said = time.monotonic()  # when a message came or went
        self.changed = threading.Condition()
        self.listeners = []

    def listen(self):
        """Ports of the nodes."""
        if self.secured:
            self.secured.prepare(self.grid["nodes"])
        for node in range(self.grid["nodes"]):
            listener = socket.socket()
            listener.bind(("127.0.0.1", 0))
            self.listeners.append(listener)
            if node not in self.down:
                listener.listen()
                threading.Thread(target=self.accept, args=(node, listener), daemon=True).start()
        threading.Thread(target=self.watch, daemon=True).start()
        return [listener.getsockname()[1] for listener in self.listeners]

    def accept(self, node, listener):
        while True:
            sock, _ = listener.accept()
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self.changed:
                self.open.append(sock)
            threading.Thread(target=self.serve, args=(node, sock), daemon=True).start()

    def serve(self, node, sock):
        """One connection, to its end."""
        number = None
        try:
            if self.secured:
                raw, sock = sock, self.shake_hands(node, sock)
                with self.changed:
                    self.open[self.open.index(raw)] = sock
            connection = Connection(sock, self.mcomp)
            first = connection.receive()
            if self.problems:
                self.end_calls(node, connection, *first)
            with self.changed:
                number = self.begun.get(node, 0)
                self.begun[node] = number + 1
            steps = self.script.get(node, [])
            Player(self, node, connection, steps[number] if number < len(steps) else [{"hello": "ok"}], first).run()
            with self.changed:
                self.left.discard((node, number))
        except Gone:
            pass  # before the first frame: it counts for nothing
        except Fault as fault:
            self.tell(f"node {node}, connection {number}: {fault}")
        finally:
            with self.changed:
                sock.close()
                self.open.remove(sock)
                self.changed.notify_all()

    def shake_hands(self, node, sock):
        try:
            return self.secured.accept(node, sock)
        except OSError as error:
            raise Gone(str(error)) from error

    def tell(self, problem):
        """The play is lost: all connections end, and end_calls() serves new ones."""
        with self.changed:
            if self.problems:  # what follows comes of the first
                return
            self.problems.append(problem)
            for sock in self.open:
                with contextlib.suppress(OSError):  # the client was faster
                    socket.socket.shutdown(sock, socket.SHUT_RDWR)  # not the one of TLS, which forgets the keys under its reader
            self.changed.notify_all()
        self.on_problem()

    def hello_result(self, node):
        return {"protocolVersion": 1, "grid": self.grid["name"], "segmentSize": self.grid["segment_size"], "nodes": self.grid["nodes"], "node": node,
                "maxMessage": self.grid["max_message"], "maxInFlight": 64, "segmentId": str(node + 1), "server": "player"}

    def end_calls(self, node, connection, request_id, message):
        """The play is lost: answer so that no client goes on. Nobody knows of any transaction, and all else is refused. Ends with Gone."""
        lost = {"status": "STATUS_FAILED_PRECONDITION", "message": f"the play has failed: {self.problems[0]}"[:REASON_CHARACTERS]}
        while True:
            if "hello" in message:
                response = {"status": "STATUS_OK", "hello": self.hello_result(node)}
            elif about(message)[0]:
                response = {"status": "STATUS_OK", "transaction": {"outcome": "OUTCOME_NO_SESSION"}}
            else:
                response = lost
            connection.send(connection.frame(response, request_id), request_id)
            request_id, message = connection.receive()

    def go_on(self):
        """Something was said."""
        with self.changed:
            self.said = time.monotonic()
            self.changed.notify_all()

    def wait_for_vote(self, node, message, other):
        """Until the other node has voted on the transaction that the message to this one is about."""
        with self.changed:
            self.changed.wait_for(lambda: self.over or self.problems or self.lanes.has_voted(node, message, other))

    def watch(self):
        """Tell when the play does not go on."""
        with self.changed:
            while not self.ended():
                left = self.said + self.silence - time.monotonic()
                if left <= 0:
                    break
                self.changed.wait(left)
            else:
                return
            missing = ", ".join(f"connection {number} of node {node}" for node, number in sorted(self.left)) or "none"
            text = (f"nothing was said for {self.silence:g} s: {len(self.open)} connections are open, the client has{'' if self.over else ' not'} made its "
                    f"calls; not at the end of their script: {missing}")
        self.tell(text)

    def ended(self):
        return self.problems or (self.over and not self.open)

    def is_unfinished(self):
        """Returns true if the only problem is that the client left before the end of the script. Call it after wait()."""
        signs = ("the client closed the connection", "did not come to its end")
        return bool(self.problems) and any(sign in self.problems[0] for sign in signs)

    def calls_are_made(self):
        with self.changed:
            self.over = True
            self.changed.notify_all()

    def wait(self):
        """Until the client has made its calls and all connections are closed, or something went wrong: what."""
        with self.changed:
            self.changed.wait_for(self.ended)
            if not self.problems:
                self.problems += [f"node {node}: connection {number} of the script did not come to its end" for node, number in sorted(self.left)]
            return list(self.problems)
