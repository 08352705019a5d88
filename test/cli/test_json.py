#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The JSON of every command: numbers that may need more than 53 bits are there as strings, too."""
import json
import os
import shlex
import unittest
from collections.abc import Iterator

from cli import commands, run, start
from lib import case
from lib.exact import as_strings
from lib.grid import Grid

GOLDEN = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "compat", "golden", "snapshot-v1.mcsnap")
GOLDEN_JSON = os.path.join(os.path.dirname(GOLDEN), "json-0.1.json")
WITHOUT = {"dump", "completion", "lock", "serve", "web"}  # no JSON, none, that of another command, and until a signal comes
# What a number of 32 bits holds, by its meaning.
SMALL = {"node", "nodes", "leader", "errno", "round", "since_round", "restore_round", "page_bytes", "chunk_bytes", "format_version", "keep",
         "now_s", "last_write_s", "pages_written", "pages_changed", "connections", "sessions", "sessions_max", "prepared", "in_doubt", "jobs_waiting",
         "io_threads", "workers", "max_connections", "metrics_port", "attempts", "depth", "threads", "lane", "session", "participants"}
MAPS = {"latency_ns", "errors_by_status"}  # names and numbers of a run that lasts a day at most


def members(value: object, above: str = "") -> Iterator[tuple[str, str, object, dict[str, object]]]:
    """Each member with a number, or an array of numbers: the object's name, its own, its value, and all members of the object."""
    if isinstance(value, list):
        for item in value:
            yield from members(item, above)
    elif isinstance(value, dict):
        for key, member in value.items():
            innermost = member
            while isinstance(innermost, list) and innermost:
                innermost = innermost[0]
            if isinstance(innermost, int) and not isinstance(innermost, bool):
                yield above, key, member, value
            yield from members(member, key)


def shape(value: object, path: str = "") -> set[str]:
    """Each member with the kind of its value: ".nodes[].address string"."""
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
        """What it prints: a document, or one on each line."""
        if arguments[0] == "watch":
            return self.changes(*arguments)
        done = run("--json", *arguments, config=self.grid.config, stdin=b"\1\2\3\4\5\6\7\10")
        self.assertTrue(done.stdout, (arguments, done.stderr))
        return [json.loads(line) for line in done.stdout.splitlines()]

    def changes(self, *arguments: str | int) -> list[object]:
        """What a command prints that ends at a change of address 0."""
        process = start("--json", *arguments, config=self.grid.config)
        while process.poll() is None:
            self.grid.mcomp("add", 0, 1)
        lines, _ = process.communicate()
        return [json.loads(line) for line in lines.splitlines()]

    def test_no_number_is_changed_by_readers_with_53_bits(self) -> None:
        file = os.path.join(self.grid.directory, "snapshots", next(iter(os.listdir(self.grid.path("snapshots")))))
        calls: tuple[tuple[str | int, ...], ...] = (
            ("status",), ("doctor",), ("read", 64, 8), ("read", 1 << 40, 8), ("write", 64), ("add", 64, -1), ("cas", 64, 1, 2),
            ("txn", "compare 64 00, read 0 8, write 128 01, add 8 1"), ("txn", "read 0 8, write 128 01, add 8 1"), ("txn list",),
            ("lock list", 64),
            ("watch", 0, 8, "--count", 1), ("top", "-n", 2, "--interval", "100ms"), ("map",), ("stats",), ("stats", "--each"), ("load", "-", 0),
            ("clients",), ("clients end", "ana"),
            ("save", 0, 100, self.grid.path("saved")), ("bench", "--seconds", "0.1"), ("bench", "--seconds", "0.1", "--depth", 2), ("config check",),
            ("snapshot now",), ("snapshot status",), ("snapshot list",), ("snapshot list", "--directory", os.path.dirname(file)), ("snapshot show", file),
            ("snapshot fetch", "newest", self.grid.path("newest.mcsnap")),
            ("snapshot verify", file), ("snapshot read", file, 0, 100), ("snapshot diff", file, GOLDEN), ("snapshot restore", "--yes", file), ("recover",),
            ("copies", 1),
            ("cert init",), ("cert node",), ("cert user", "ana"), ("cert admin", "bo"), ("cert renew", "--all"), ("cert list",),
            ("cert show", self.grid.path("tls/ca.crt")),
            ("region create", "jobs", "64KiB", "--node", 1), ("region create", "table", "--type", "<f8", "--shape", "10x3"), ("region list",),
            ("region create", "dict/sessions", "1MiB", "--node", 0),
            ("dict create", "visitors", "--nodes", "all"), ("dict put", "sessions", "ana", "x"), ("dict add", "sessions", "n", 5),
            ("dict get", "sessions", "n"), ("dict list", "sessions"), ("dict status", "sessions"), ("dict check", "sessions"), ("dict remove", "sessions", "n"),
            ("dict save", "sessions", self.grid.path("entries")), ("dict load", "sessions", self.grid.path("entries")),
            ("region create", "log/orders", "1MiB", "--node", 1), ("log append", "orders", "x"), ("log read", "orders"), ("log list", "orders"),
            ("log status", "orders"),
            ("region create", "jobs/mails", "1MiB", "--node", 1), ("jobs put", "mails", "x"), ("jobs list", "mails"), ("jobs status", "mails"),
            ("jobs retry", "mails"), ("jobs take", "mails"), ("region show", "jobs/mails"),
            ("region grow", "jobs", "128KiB"), ("region show", "jobs"), ("region drop", "jobs"))
        self.assertEqual({str(call[0]) for call in calls} | WITHOUT, set(commands()))
        for command, *operands in calls:
            for document in self.documents(*str(command).split(), *operands):
                for above, key, value, others in members(document):
                    if key not in SMALL and above not in MAPS:
                        self.assertEqual(others.get(f"{key}_str"), as_strings(value), (command, above, key))

    def test_programs_for_version_0_1_find_all_members(self) -> None:
        """The file has what that version printed for these commands on such a grid."""
        with open(GOLDEN_JSON, encoding="utf-8") as file:
            golden: dict[str, list[str]] = json.load(file)
        snapshots = self.grid.path("snapshots")
        for command, members_then in golden.items():
            words = shlex.split(command.replace("DIRECTORY", snapshots).replace("FILE", os.path.join(snapshots, min(os.listdir(snapshots)))))
            now = set().union(*(shape(document) for document in self.documents(*words)))
            self.assertLessEqual(set(members_then), now, command)

    def test_an_address_above_what_json_libraries_hold(self) -> None:
        (failed,) = self.documents("add", (1 << 64) - 8, 1)
        assert isinstance(failed, dict)
        self.assertEqual(failed["error"]["spans"][0]["address_str"], str((1 << 64) - 8))


if __name__ == "__main__":
    case.main()
