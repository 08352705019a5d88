#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The gRPC methods on event logs."""

import json
import signal
import time

from lib import case
from lib.gateway import Client, GatewayCase, Status, api
from lib.grid import Grid
from lib.python_client import mcomp
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
ONE = api.Value(integer=1)
WAIT_MS = 30000


def find_region(grid, name):
    return next(
        (
            region
            for region in json.loads(grid.mcomp("region", "list", "--json").stdout)["regions"]
            if region["name"] == name
        ),
        None,
    )


def numbers(response):
    return [entry.number for entry in response.entries]


def wait_for_a_later_time(entry):
    """Entries with the same number are told apart by their times."""
    wait_until(lambda: time.time() * 1000 > entry.time_ms + 20)


def finish_poll(client, poll, **fields):
    """Returns the result of a long poll. It may be empty only if the machine was so slow that the whole wait has
    passed."""
    response = poll.result()
    waited_ms = (PATIENCE_S - poll.time_remaining()) * 1000
    return response if response.entries or waited_ms < WAIT_MS else client.ReadLog(**fields)


class Logs(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size=32 * MIB))
        cls.writer, cls.reader = (cls.enterClassContext(Client(cls.grid, node)) for node in range(2))

    def test_entries_are_read_in_order(self):
        values = [
            api.Value(data=b"\0\xff" * 30000),
            api.Value(text=""),
            api.Value(integer=-(2**63)),
            api.Value(real=0.5),
            api.Value(json="[1]"),
        ]
        self.assertEqual([self.writer.AppendLog(log="order", value=value).number for value in values], [1, 2, 3, 4, 5])
        entries = []
        while page := self.reader.ReadLog(log="order", after=len(entries)).entries:
            entries += page
        self.assertEqual([(entry.number, entry.value) for entry in entries], list(enumerate(values, 1)))
        self.assertGreater(entries[0].time_ms, 1_600_000_000_000)
        self.assertEqual(numbers(self.reader.ReadLog(log="order", after=1, max_entries=2)), [2, 3])
        self.assert_refused(
            Status.OUT_OF_RANGE, "no entry 6", self.reader.ReadLog, log="order", after=6, wait_ms=WAIT_MS
        )

    def test_the_command_and_the_library_see_the_same_entries(self):
        self.writer.AppendLog(log="shared", value=api.Value(text="gateway"))
        self.assertEqual(self.grid.mcomp("log", "append", "shared", '{"a":1}', "--type", "json").stdout.strip(), b"2")
        lines = [line.split(b"\t") for line in self.grid.mcomp("log", "list", "shared").stdout.splitlines()]
        self.assertEqual([(line[0], line[-1]) for line in lines], [(b"1", b"gateway"), (b"2", b'{"a":1}')])
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as native:
            native.log("shared").append(b"\xff")
        self.assertEqual(
            [entry.value for entry in self.reader.ReadLog(log="shared", after=1).entries],
            [api.Value(json='{"a":1}'), api.Value(data=b"\xff")],
        )

    def test_invalid_entries_and_reads_create_nothing(self):
        self.assert_refused(Status.INVALID_ARGUMENT, "value is required", self.writer.AppendLog, log="missing")
        self.assert_refused(
            Status.INVALID_ARGUMENT,
            "60001 bytes",
            self.writer.AppendLog,
            log="missing",
            value=api.Value(data=bytes(60001)),
        )
        self.assert_refused(
            Status.INVALID_ARGUMENT, "not valid JSON", self.writer.AppendLog, log="missing", value=api.Value(json="")
        )
        for wait_ms in (0, 100):
            self.assertEqual(numbers(self.reader.ReadLog(log="missing", wait_ms=wait_ms)), [])
        self.assert_refused(
            Status.OUT_OF_RANGE, "does not exist", self.reader.ReadLog, log="missing", after=1, wait_ms=WAIT_MS
        )
        self.assertIsNone(find_region(self.grid, "log/missing"))

    def test_a_full_log_overwrites_its_oldest_entries(self):
        tokens = [self.reader.ReadLog(log="full").read_token]
        self.writer.AppendLog(log="full", value=ONE)
        tokens.append(self.reader.ReadLog(log="full").read_token)
        count = self.grid.segment_size // 16 // 60000 + 3  # beyond the default capacity
        for _ in range(count):
            self.writer.AppendLog(log="full", value=api.Value(data=bytes(60000)))
        first = numbers(self.reader.ReadLog(log="full"))[0]
        for start in {"after": 1}, {"read_token": tokens[0]}, {"read_token": tokens[1]}:
            text = f"left is {first}: use skip_gaps"
            self.assert_refused(Status.OUT_OF_RANGE, text, self.reader.ReadLog, log="full", **start)
            self.assertEqual(numbers(self.reader.ReadLog(log="full", skip_gaps=True, **start))[0], first)
        self.assertEqual(numbers(self.reader.ReadLog(log="full", after=first - 1))[0], first)
        self.assertEqual(numbers(self.reader.ReadLog(log="full", after=count)), [count + 1])

    def test_an_append_wakes_all_readers_that_were_not_cancelled(self):
        for after in (0, 1):  # At first the log does not exist.
            polls = [self.reader.start("ReadLog", log="followed", after=after, wait_ms=WAIT_MS) for _ in range(100)]
            # This takes several requests.
            self.assertEqual(numbers(self.reader.ReadLog(log="followed", after=after, wait_ms=1100)), [])
            for poll in polls[::2]:
                poll.cancel()
            self.writer.AppendLog(log="followed", value=ONE)
            for poll in polls[1::2]:
                self.assertEqual(numbers(finish_poll(self.reader, poll, log="followed", after=after)), [after + 1])

    def test_a_wait_ends_before_the_deadline(self):
        self.writer.AppendLog(log="deadline", value=ONE)

        def attempt(scale):
            poll = self.reader.start("ReadLog", log="deadline", after=1, wait_ms=WAIT_MS, timeout=1.6 * scale)
            if poll.code() == Status.DEADLINE_EXCEEDED:
                raise Late("no response before the deadline")
            self.assertEqual(numbers(poll.result()), [])

        repeat_if_stalled(self, 0.1, attempt)

    def test_a_waiting_reader_notices_that_its_log_was_dropped(self):
        self.writer.AppendLog(log="dropped", value=ONE)
        poll = self.reader.start("ReadLog", log="dropped", after=1, wait_ms=WAIT_MS)
        self.assertEqual(numbers(self.reader.ReadLog(log="dropped")), [1])
        self.grid.mcomp("region", "drop", "log/dropped")
        self.assert_refused(
            Status.OUT_OF_RANGE, "no entry 1", lambda: poll.result() and self.reader.ReadLog(log="dropped", after=1)
        )
        self.assertIsNone(find_region(self.grid, "log/dropped"))
        self.assertEqual(self.writer.AppendLog(log="dropped", value=api.Value(text="new")).number, 1)
        self.assertEqual([entry.value.text for entry in self.reader.ReadLog(log="dropped").entries], ["new"])

    def test_a_read_token_continues_at_any_gateway(self):
        token = self.reader.ReadLog(log="token").read_token  # The log does not exist yet.
        self.assertTrue(token)
        for _ in range(3):
            self.writer.AppendLog(log="token", value=ONE)
        for client, expected in ((self.writer, [1, 2]), (self.reader, [3]), (self.writer, []), (self.reader, [])):
            response = client.ReadLog(log="token", read_token=token, max_entries=2)
            self.assertEqual(numbers(response), expected)
            token = response.read_token
        self.writer.AppendLog(log="token", value=ONE)
        self.assertEqual(numbers(self.reader.ReadLog(log="token", read_token=token)), [4])
        self.assert_refused(
            Status.INVALID_ARGUMENT, "both set", self.reader.ReadLog, log="token", read_token=token, after=3
        )
        for log, bad in (("other", token), ("", token), ("token", token[:-1])):
            self.assert_refused(
                Status.INVALID_ARGUMENT, "^read_token is not", self.reader.ReadLog, log=log, read_token=bad
            )

    def test_a_read_token_detects_a_recreated_log(self):
        self.writer.AppendLog(log="again", value=ONE)
        first = self.reader.ReadLog(log="again")
        starts = ({"after": 1}, {"read_token": first.read_token})
        empty = [self.reader.ReadLog(log="again", wait_ms=wait_ms, **start) for wait_ms in (0, 50) for start in starts]
        wait_for_a_later_time(first.entries[0])
        self.writer.DropResource(log="again")
        # The new log has 0, 1 and 2 entries.
        for text in ("does not exist", "dropped or restored", "dropped or restored"):
            for response in (first, *empty):
                self.assert_refused(
                    Status.OUT_OF_RANGE,
                    text,
                    self.reader.ReadLog,
                    log="again",
                    read_token=response.read_token,
                    wait_ms=WAIT_MS,
                )
            self.writer.AppendLog(log="again", value=ONE)


class Restores(GatewayCase):
    def test_a_read_token_detects_that_its_entry_was_lost(self):
        with Grid(snapd=True, segment_size=8 * MIB) as grid, Client(grid) as client:
            client.AppendLog(log="events", value=ONE)
            kept = client.ReadLog(log="events")
            grid.mcomp("snapshot", "now")
            client.AppendLog(log="events", value=ONE)
            lost = client.ReadLog(log="events", read_token=kept.read_token)
            wait_for_a_later_time(lost.entries[0])
            grid.mcomp("snapshot", "restore", "--yes", "newest")
            for _ in range(2):
                client.AppendLog(log="events", value=ONE)
            self.assert_refused(
                Status.OUT_OF_RANGE, "dropped or restored", client.ReadLog, log="events", read_token=lost.read_token
            )
            self.assertEqual(numbers(client.ReadLog(log="events", read_token=kept.read_token)), [2, 3])


class Restarts(GatewayCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(nodes=2, segment_size=32 * MIB))
        self.grid.mcomp("log", "append", "events", "first")
        self.log_node = int(find_region(self.grid, "log/events")["address"]) // self.grid.segment_size
        self.client = self.enterContext(Client(self.grid, 1 - self.log_node))

    def start_poll(self, log="events", after=1):
        poll = self.client.start("ReadLog", log=log, after=after, wait_ms=WAIT_MS)
        # The gateway starts the calls of one connection in order.
        self.client.ReadLog(log="events", after=1, wait_ms=50)
        return poll

    def test_a_shutdown_ends_a_wait_with_an_empty_result(self):
        def attempt(_scale):
            polls = [self.start_poll(), self.start_poll("missing", 0)]
            self.grid.kill(1 - self.log_node, signal.SIGTERM)
            self.grid.start(1 - self.log_node)
            for poll in polls:
                # A shutdown waits only briefly for its calls.
                if poll.code() in (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED, Status.CANCELLED):
                    raise Late(poll.details())
                self.assertTrue(poll.result().read_token and not poll.result().entries, poll.result())

        repeat_if_stalled(self, 0.1, attempt)

    def test_a_wait_does_not_fail_if_the_node_of_the_log_is_killed(self):
        poll = self.start_poll()
        self.grid.kill(self.log_node)
        self.grid.start(self.log_node)
        self.grid.mcomp("log", "append", "events", "second")
        # An outage may end a wait early.
        self.assertEqual(numbers(poll.result()) or numbers(self.client.ReadLog(log="events", after=1)), [2])


if __name__ == "__main__":
    case.main()
