#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The JSON output of every command. Numbers that may need more than 53 bits also appear as strings."""

import json
import os
import shlex
import unittest
from collections.abc import Iterator

from cli import commands, run, start, write_table_files
from lib import case
from lib.exact import as_strings
from lib.grid import Grid

GOLDEN = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "compat", "golden", "snapshot-v1.mcsnap")
GOLDEN_JSON = os.path.join(os.path.dirname(GOLDEN), "json-0.1.json")
# commands that print no JSON of their own, or run until a signal
NOT_COVERED = {"dev", "dump", "completion", "lock", "serve", "web", "jobs schedule"}
NOT_COVERED |= {
    "machine add",
    "machine replace",
    "machine remove",
    "machine revoke",
    "machine check",
    "machine cancel",
}  # see test_machine_change.py
# Members whose values always fit into 32 bits.
SMALL = {
    "node",
    "nodes",
    "machines",
    "leader",
    "substitute",
    "errno",
    "round",
    "since_round",
    "restore_round",
    "page_bytes",
    "chunk_bytes",
    "format_version",
    "keep",
    "now_s",
    "last_write_s",
    "pages_written",
    "pages_changed",
    "connections",
    "sessions",
    "sessions_max",
    "prepared",
    "in_doubt",
    "jobs_waiting",
    "io_threads",
    "workers",
    "max_connections",
    "metrics_port",
    "attempts",
    "depth",
    "threads",
    "lane",
    "session",
    "participants",
    "node_count",
    "initial_nodes",
    "disks",
    "serves",
    "copies",
    "width",
}
MAPS = {"latency_ns", "errors_by_status"}  # members that map names to numbers, from a run of at most a day


def integer_members(value: object, above: str = "") -> Iterator[tuple[str, str, object, dict[str, object]]]:
    """Yields (parent name, name, value, parent object) for each member that is an integer or an array of integers."""
    if isinstance(value, list):
        for item in value:
            yield from integer_members(item, above)
    elif isinstance(value, dict):
        for key, member in value.items():
            innermost = member
            while isinstance(innermost, list) and innermost:
                innermost = innermost[0]
            if isinstance(innermost, int) and not isinstance(innermost, bool):
                yield above, key, member, value
            yield from integer_members(member, key)


def shape(value: object, path: str = "") -> set[str]:
    """Returns the path and type of each member, such as ".nodes[].address string"."""
    if isinstance(value, list):
        return set().union(*(shape(item, f"{path}[]") for item in value))
    if isinstance(value, dict):
        return set().union(*(shape(member, f"{path}.{key}") for key, member in value.items()))
    kinds = {int: "integer", float: "real", str: "string", bool: "flag", type(None): "null"}
    return {f"{path} {kinds[type(value)]}"}


class Json(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=2, segment_size="4MiB", snapd=True))
        self.grid.mcomp("add", 64, 1)
        self.grid.mcomp("snapshot", "now")

    def documents(self, *arguments: str | int) -> list[object]:
        """Runs a command, and returns the JSON documents that it prints, one per line."""
        if arguments[0] == "watch":
            return self.watch_documents(*arguments)
        if arguments[:2] == ("snapshot", "now"):  # Grid.mcomp() repeats late rounds
            return [json.loads(self.grid.mcomp("--json", *arguments).stdout)]
        done = run(
            "--json",
            *arguments,
            config=None if arguments[0] == "init" else self.grid.config,
            stdin=b"\1\2\3\4\5\6\7\10",
        )
        self.assertTrue(done.stdout, (arguments, done.stderr))
        return [json.loads(line) for line in done.stdout.splitlines()]

    def watch_documents(self, *arguments: str | int) -> list[object]:
        """Changes address 0 until the command exits, and returns the documents that it printed."""
        process = start("--json", *arguments, config=self.grid.config)
        while process.poll() is None:
            self.grid.mcomp("add", 0, 1)
        lines, _ = process.communicate()
        return [json.loads(line) for line in lines.splitlines()]

    def test_large_integers_also_appear_as_strings(self) -> None:
        file = os.path.join(self.grid.directory, "snapshots", min(os.listdir(self.grid.path("snapshots"))))
        write_table_files(self.grid.directory)
        table_files = self.grid.path("ids.npy"), self.grid.path("rows.npy")
        calls: tuple[tuple[str | int, ...], ...] = (
            ("status",),
            ("doctor",),
            ("machine list",),
            ("read", 64, 8),
            ("read", 1 << 40, 8),
            ("write", 64),
            ("add", 64, -1),
            ("cas", 64, 1, 2),
            ("txn", "compare 64 00, read 0 8, write 128 01, add 8 1"),
            ("txn", "read 0 8, write 128 01, add 8 1"),
            ("txn list",),
            ("lock list", 64),
            ("watch", 0, 8, "--count", 1),
            ("top", "-n", 2, "--interval", "100ms"),
            ("map",),
            ("stats",),
            ("stats", "--each"),
            ("load", "-", 0),
            ("clients",),
            ("clients end", "ana"),
            ("save", 0, 100, self.grid.path("saved")),
            ("bench", "--seconds", "0.1"),
            ("bench", "--seconds", "0.1", "--depth", 2),
            ("config check",),
            ("snapshot now",),
            ("snapshot now", "--label", "best"),
            ("snapshot status",),
            ("snapshot list",),
            ("snapshot list", "--directory", os.path.dirname(file)),
            ("snapshot unlabel", "best"),
            ("snapshot show", file),
            ("snapshot fetch", "newest", self.grid.path("newest.mcsnap")),
            ("snapshot verify", file),
            ("snapshot read", file, 0, 100),
            ("snapshot diff", file, GOLDEN),
            ("snapshot restore", "--yes", file),
            ("recover",),
            ("copies", 1),
            ("init", "-o", self.grid.path("generated.cfg"), "127.0.0.1"),
            ("run", "--list"),
            ("cert init",),
            ("cert node",),
            ("cert user", "ana"),
            ("cert admin", "bo"),
            ("cert renew", "--all"),
            ("cert list",),
            ("cert show", self.grid.path("tls/ca.crt")),
            ("region create", "jobs", "64KiB", "--node", 1),
            ("region create", "table", "--type", "<f8", "--shape", "10x3"),
            ("region list",),
            ("region create", "dict/sessions", "1MiB", "--node", 0),
            ("dict create", "visitors", "--nodes", "all"),
            ("dict put", "sessions", "ana", "x"),
            ("dict add", "sessions", "n", 5),
            ("dict get", "sessions", "n"),
            ("dict list", "sessions"),
            ("dict status", "sessions"),
            ("dict check", "sessions"),
            ("dict remove", "sessions", "n"),
            ("dict entry", "sessions", "ana"),
            ("dict renew", "sessions", "ana", "1h"),
            ("dict ttl", "sessions", "ana"),
            ("dict persist", "sessions", "ana"),
            ("dict put", "sessions", "a", 1, "b", 2),
            ("dict remove", "sessions", "a", "b"),
            ("region create", "weights", "--type", "f4", "--shape", "4x2"),
            ("array show", "weights"),
            ("array show", "weights[1:]"),
            ("table load", "users", *table_files),
            ("table list",),
            ("table show", "users"),
            ("table show", "users[3:5]"),
            ("table save", "users", *table_files),
            ("table drop", "users"),
            ("dict clear", "visitors"),
            ("limiter allow", "visitors", "ana", 1, "1h"),
            ("limiter peek", "visitors", "ana", 1, "1h"),
            ("limiter reset", "visitors", "ana"),
            ("dict save", "sessions", self.grid.path("entries")),
            ("dict load", "sessions", self.grid.path("entries")),
            ("region create", "log/orders", "1MiB", "--node", 1),
            ("log append", "orders", "x"),
            ("log read", "orders"),
            ("log list", "orders"),
            ("log status", "orders"),
            ("region create", "jobs/mails", "1MiB", "--node", 1),
            ("jobs put", "mails", "x", "--attempts", 1),
            ("jobs list", "mails"),
            ("jobs status", "mails"),
            ("jobs work", "mails", "--count", 1, "--", "false"),
            ("jobs failed", "mails"),
            ("jobs get", "mails", 1),
            ("jobs cancel", "mails", 1),
            ("jobs put", "mails", "x", "--key", "k", "--every", "1h"),
            ("jobs remove", "mails", "--all"),
            ("jobs retry", "mails"),
            ("jobs take", "mails"),
            ("region show", "jobs/mails"),
            ("region scrub", "jobs/mails"),
            ("region shrink", "jobs/mails"),
            ("jobs clear", "mails"),
            ("jobs drop", "mails"),
            ("log drop", "orders"),
            ("limiter drop", "visitors"),
            ("dict drop", "sessions"),
            ("region grow", "jobs", "128KiB"),
            ("region show", "jobs"),
            ("region trust", "jobs"),
            ("region repair", "jobs"),
            ("region drop", "jobs"),
        )
        self.assertEqual({str(call[0]) for call in calls} | NOT_COVERED, set(commands()))
        for command, *operands in calls:
            for document in self.documents(*str(command).split(), *operands):
                for above, key, value, others in integer_members(document):
                    if key not in SMALL and above not in MAPS:
                        self.assertEqual(others.get(f"{key}_str"), as_strings(value), (command, above, key))

    def test_all_members_of_version_0_1_still_exist(self) -> None:
        """The golden file lists the members that version 0.1 printed for these commands on a grid like this."""
        with open(GOLDEN_JSON, encoding="utf-8") as file:
            golden: dict[str, list[str]] = json.load(file)
        snapshots = self.grid.path("snapshots")
        for command, members_then in golden.items():
            words = shlex.split(
                command.replace("DIRECTORY", snapshots).replace(
                    "FILE", os.path.join(snapshots, min(os.listdir(snapshots)))
                )
            )
            now = set().union(*(shape(document) for document in self.documents(*words)))
            self.assertLessEqual(set(members_then), now, command)

    def test_address_beyond_the_range_of_json_libraries(self) -> None:
        (failed,) = self.documents("add", (1 << 64) - 8, 1)
        assert isinstance(failed, dict)
        self.assertEqual(failed["error"]["spans"][0]["address_str"], str((1 << 64) - 8))


if __name__ == "__main__":
    case.main()
