#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that each root cause raises exactly one alert of docs/prometheus/alerts.yaml. The rules are evaluated by the
local promtool, or by one extracted from the Debian package prometheus."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest

from lib import case

HERE = os.path.dirname(os.path.abspath(__file__))
RULES = os.path.join(HERE, "..", "..", "docs", "prometheus", "alerts.yaml")
MINUTES = 120
BEGIN = 20  # the minute at which the incident starts
CACHE = os.path.join(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "mcomp-promtool")


def promtool():
    found = shutil.which(
        "promtool", path=os.pathsep.join((os.environ.get("PATH", ""), os.path.join(CACHE, "usr", "bin")))
    )
    if found:
        return found
    if not shutil.which("apt-get"):
        raise unittest.SkipTest("there is no promtool")
    with tempfile.TemporaryDirectory(prefix="mcomp-test-") as folder:
        subprocess.run(["apt-get", "download", "prometheus"], cwd=folder, capture_output=True, check=False)
        os.makedirs(CACHE, exist_ok=True)
        unpack = 'dpkg --fsys-tarfile prometheus_*.deb | tar -x -C "$0" ./usr/bin/promtool'
        if subprocess.run(["sh", "-c", unpack, CACHE], cwd=folder, capture_output=True, check=False).returncode != 0:
            raise unittest.SkipTest("there is no promtool, and apt-get download prometheus gives none")
    return os.path.join(CACHE, "usr", "bin", "promtool")


def then(before, after, until=MINUTES, end=None):
    """A value for each minute: one until BEGIN, another until `until`, and then `end`."""
    values = [before] * BEGIN + [after] * (until - BEGIN) + [before if end is None else end] * (MINUTES - until)
    return " ".join(map(str, values))


class Server:
    """A server's time series in Prometheus, one sample per minute."""

    def __init__(self, machine, node, port=9710, two=False, **figures):
        self.instance = f"{machine}:{port}"
        serves = port == 9710
        self.series = {"up": 1}
        self.series[f'mcomp_process_info|grid="g",node="{node}"'] = 1
        if two:
            self.series |= {"mcomp_nodes": 3, "mcomp_council_members": 3, "mcomp_council_has_leader": 1}
            self.series["mcomp_serves"] = int(serves)
        if serves:
            self.series |= {f'mcomp_info|grid="g",node="{node}",version="0.2.0"': 1, f'mcomp_segment_id|id="{node}"': 1}
            self.series |= dict.fromkeys(
                (
                    "mcomp_memory_lost",
                    "mcomp_state_unsafe",
                    "mcomp_restore_state",
                    "mcomp_transactions_in_doubt",
                    "mcomp_jobs_waiting",
                    "mcomp_connections_refused_total",
                    "mcomp_connections_broken_total",
                    "mcomp_oplog_dropped_total",
                ),
                0,
            )
            self.series |= {"mcomp_certificate_remaining_seconds": 300 * 86400} | ({"mcomp_copies": 2} if two else {})
        self.series |= {
            "mcomp_snapshot_process_up": 1,
            "mcomp_snapshot_interval_seconds": 600,
            "mcomp_snapshot_failures_total": 0,
            "mcomp_snapshot_without_copy": 0,
            "mcomp_snapshot_free_bytes": 1e9,
            "mcomp_snapshot_last_bytes": 1e6,
            "mcomp_snapshot_last_pause_seconds": 0.001,
            "mcomp_snapshot_last_timestamp_seconds": " ".join(str(60 * i) for i in range(MINUTES)),
        }
        self.set(**figures)

    def set(self, **figures):
        self.series |= {name if name == "up" else f"mcomp_{name}": value for name, value in figures.items()}

    def end(self, until=MINUTES):
        """Take the server down from BEGIN on, leaving only the `up` series."""
        for name, value in self.series.items():
            self.series[name] = (
                then(value, "_", until) if isinstance(value, (int, float)) else " ".join(value.split()[:BEGIN])
            )
        self.series["up"] = then(1, 0, until)

    def rows(self):
        for name, value in self.series.items():
            name, _, labels = name.partition("|")
            yield {
                "series": f'{name}{{job="mcomp",instance="{self.instance}"{"," * bool(labels)}{labels}}}',
                "values": value if isinstance(value, str) else f"{value}x{MINUTES - 1}",
            }


def grid():
    return [Server(f"10.0.0.{node + 1}", node) for node in range(3)]


def grid_of_two():
    """Each machine also runs the previous node's second process, whose metrics report the same snapshot directory."""
    return [Server(f"10.0.0.{node + 1}", node, two=True) for node in range(3)] + [
        Server(f"10.0.0.{node + 1}", node, 9711, two=True) for node in range(3)
    ]


class Alerts(unittest.TestCase):
    def check(self, servers, expected):
        """expected: {minute: names of the alerts that fire}."""
        tests = [
            {
                "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": f"{minute}m",
                "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in sorted(names)],
            }
            for minute, names in expected.items()
        ]
        document = {
            "rule_files": [RULES],
            "evaluation_interval": "1m",
            "tests": [
                {
                    "interval": "1m",
                    "input_series": [row for server in servers for row in server.rows()],
                    "promql_expr_test": tests,
                }
            ],
        }
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
            json.dump(document, file)
            file.flush()
            done = subprocess.run(
                [promtool(), "test", "rules", file.name],
                env={**os.environ, "GOGC": "800"},  # spends less time on garbage collection
                capture_output=True,
                text=True,
                check=False,
            )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_nothing_is_told_of_a_grid_that_is_well(self):
        for servers in (grid(), grid_of_two()):
            self.check(servers, {minute: () for minute in (1, 15, 30, 60, 119)})

    def test_a_node_is_down(self):
        servers = grid()
        servers[1].end()
        for server in (servers[0], servers[2]):
            server.set(
                transactions_in_doubt=then(0, 3),
                snapshot_failures_total=then(0, 50),
                snapshot_last_timestamp_seconds=then(0, 60 * BEGIN),
            )
        self.check(servers, {minute: ("McompNodeDown",) for minute in (25, 40, 60, 90, 119)})

    def test_a_machine_with_two_processes_is_down(self):
        servers = grid_of_two()
        servers[1].end()
        servers[4].end()
        servers[0].set(copies=then(2, 1), peers_unreachable=then(0, 2))
        servers[2].set(peers_unresolved=then(0, 2))
        self.check(servers, {minute: ("McompNodeDown",) for minute in (25, 40, 60, 119)})

    def test_a_node_has_one_copy_although_all_processes_answer(self):
        servers = grid_of_two()
        servers[2].set(copies=then(2, 1, 80))
        self.check(servers, {25: (), 40: ("McompOneCopy",), 70: ("McompOneCopy",), 85: ()})

    def test_probes_fail(self) -> None:
        servers = grid_of_two()
        for server in (servers[1], servers[4]):
            server.set(disk_failed=then(0, 1, 40), disk_full=then(0, 1, 30), peers_unresolved=then(0, 0, 100, 4))
        servers[0].set(peers_unreachable=then(0, 0, 60, 2), copies=then(2, 1, 110))
        self.check(
            servers,
            {
                25: ("McompDiskFull",),
                35: ("McompDiskFails",),
                90: ("McompLinkDown",),
                105: ("McompDnsFails", "McompLinkDown"),
            },
        )

    def test_a_disk_is_rolled_back(self) -> None:
        servers = grid_of_two()
        servers[1].set(old_disk=then(0, 1))
        self.check(servers, {30: ("McompOldDisk",)})

    def test_the_council_fails(self) -> None:
        servers = grid_of_two()
        servers[1].set(council_has_leader=then(1, 0))
        self.check(servers, {30: ("McompCouncilContactLost",)})
        for server in servers:
            server.set(council_has_leader=then(1, 0))
        (info,) = (name for name in servers[1].series if name.startswith("mcomp_info"))
        servers[1].series |= {info: then(1, 1, 40, "_"), "mcomp_serves": then(1, 1, 40, 0)}
        self.check(servers, {22: ("McompCouncilNoMajority",), 50: ("McompNodeNotServed",)})

    def test_certificates_of_a_second_process_expire(self) -> None:
        servers = grid_of_two()
        servers[4].set(certificate_remaining_seconds=86400, ca_remaining_seconds=then(10**8, 86400))
        self.check(servers, {10: ("McompCertificateEnds",), 30: ("McompCAExpires",)})

    def test_parts_of_a_dictionary_raise_one_alert(self) -> None:
        servers = grid()
        for i, name in enumerate(("dict/pages", "dict-1/pages", "dict-12/pages")):
            servers[i].series[f'mcomp_structure_damaged|address="{i}",kind="dictionary"'] = 1
            servers[2].series[f'mcomp_region_info|address="{i}",name="{name}"'] = 1
        self.check(servers, {10: ("McompDictionaryDamaged",)})

    def test_copies_differ(self):
        servers = grid_of_two()
        servers[2].set(copies_differ=then(0, 1, 80))
        self.check(servers, {10: (), 25: ("McompCopiesDiffer",), 85: ()})

    @case.only_in_full_runs
    def test_a_backup_has_no_journal(self):
        servers = grid_of_two()
        servers[2].set(disks=then(2, 1, 100))
        self.check(servers, {40: (), 90: ("McompOneDisk",), 105: ()})

    def test_a_failing_disk_is_told_once(self):
        servers = grid_of_two()
        servers[2].set(disks=then(2, 1), copies=then(2, 1))
        servers[5].set(journal_failed=then(0, 1))
        self.check(servers, {25: ("McompJournalFails",), 100: ("McompJournalFails",)})

    def test_a_long_pause_is_told_once(self):
        servers = grid_of_two()
        for server in servers[:2] + servers[3:5]:  # the leader's machine, and that with the copy of the file
            server.set(snapshot_last_pause_seconds=then(0.001, 0.5, 40))
        self.check(servers, {25: ("McompSnapshotPause",), 39: ("McompSnapshotPause",), 41: ()})

    def test_long_writes_wait(self):
        """Reproduces a pattern seen with 96 writers: most of the time no request waits for a worker."""
        servers = grid()
        servers[0].set(jobs_waiting=" ".join("0 7 0 0 13 0 1 0 3 0 0 5".split() * 10))
        self.check(servers, {60: ("McompJobsWait",), 119: ("McompJobsWait",)})

    def test_a_snapshot_process_is_down(self):
        servers = grid()
        servers[1].set(snapshot_process_up=then(1, 0))
        servers[0].set(snapshot_failures_total=" ".join(str(max(0, i - BEGIN)) for i in range(MINUTES)))
        for server in servers:
            server.set(snapshot_last_timestamp_seconds=" ".join(str(60 * min(i, BEGIN)) for i in range(MINUTES)))
        self.check(
            servers,
            {
                30: ("McompSnapshotProcessDown",),
                45: ("McompSnapshotProcessDown",),
                60: ("McompSnapshotOld",),
                119: ("McompSnapshotOld",),
            },
        )

    def test_a_power_cut(self):
        servers = grid()
        for server in servers:
            server.set(memory_lost=then(0, 1, 30))
            (name,) = (name for name in server.series if name.startswith("mcomp_segment_id"))
            server.series |= {name: then(1, "_", end="_"), 'mcomp_segment_id|id="new"': then("_", 1, end=1)}
        self.check(servers, {25: ("McompMemoryLost",), 32: ("McompMemoryNew",), 50: ()})

    def test_a_power_cut_with_journals(self):
        """The memory is new, and nothing is lost."""
        servers = grid()
        for server in servers:
            server.set(journal_whole=1, journal_failed=0)
            (name,) = (name for name in server.series if name.startswith("mcomp_segment_id"))
            server.series |= {name: then(1, "_", end="_"), 'mcomp_segment_id|id="new"': then("_", 1, end=1)}
        self.check(servers, {25: (), 32: (), 50: ()})

    def test_a_journal_fails(self):
        servers = grid()
        servers[1].set(journal_whole=1, journal_failed=then(0, 1, 40))
        servers[2].set(journal_whole=then(1, 0), journal_failed=0)
        self.check(servers, {30: ("McompJournalFails",), 50: (), 110: ("McompJournalNotWhole",)})

    def test_a_journal_is_late(self):
        servers = grid()
        servers[0].set(journal_whole=1, journal_failed=0, journal_late=then(0, 1, 40))
        self.check(servers, {30: ("McompJournalLate",), 50: ()})

    def test_a_machine_with_two_copies_was_restarted(self):
        """Its memory is new, but nothing is lost."""
        servers = grid_of_two()
        servers[1].series |= {
            'mcomp_segment_id|id="1"': then(1, "_", end="_"),
            'mcomp_segment_id|id="new"': then("_", 1, end=1),
        }
        self.check(servers, {25: (), 40: ()})

    @case.only_in_full_runs
    def test_what_concerns_all_nodes_is_told_once(self):
        for figures, name in (
            ({"certificate_remaining_seconds": 86400}, "McompCertificateEnds"),
            ({"restore_state": 1}, "McompRestoring"),
            ({"transactions_in_doubt": 1}, "McompTransactionsInDoubt"),
            ({"snapshot_full_overdue": 1}, "McompFullSnapshotOverdue"),
            ({"snapshot_stamps_failed": 1}, "McompMemoryChangedWithoutWrite"),
            ({"snapshot_without_copy": 2}, "McompSnapshotWithoutCopy"),
            ({"connections_broken_total": " ".join(str(10 * i) for i in range(MINUTES))}, "McompBrokenConnections"),
        ):
            servers = grid()
            for server in servers:
                server.set(**figures)
            self.check(servers, {100: (name,)})

    def test_dictionaries_and_queues(self):
        """The last node has the names."""
        servers = grid()
        servers[0].series |= {
            'mcomp_queue_jobs|address="0x10",state="waiting"': 7,
            'mcomp_queue_jobs|address="0x10",state="failed"': then(0, 3, 40),
            'mcomp_structure_damaged|address="0x20",kind="dictionary"': 0,
            'mcomp_structure_refused_total|address="0x20",kind="dictionary"': " ".join(
                str(0 if i < 50 else 1 if i < 60 else 5 * i) for i in range(MINUTES)
            ),
        }
        servers[1].series |= {'mcomp_structure_damaged|address="0x30",kind="cache"': then(0, 1, 30)}
        servers[2].series |= {
            f'mcomp_region_info|address="{address}",name="{name}"': 1
            for address, name in (("0x10", "jobs/mails"), ("0x20", "dict/sessions"), ("0x30", "dict/pages"))
        }
        self.check(
            servers,
            {
                15: (),
                24: ("McompDictionaryDamaged",),
                28: ("McompDictionaryDamaged", "McompJobsFailed"),
                38: ("McompJobsFailed",),
                45: (),
                58: (),
                80: ("McompDictionaryFull",),
            },
        )

    def test_the_grid_fills_up(self):
        servers = grid()
        servers[2].set(capacity_bytes=1000, capacity_free_bytes=then(500, 100))
        self.check(servers, {40: ()})  # nothing needs to grow
        refused = " ".join(str(max(0, 5 * (i - 60))) for i in range(MINUTES))
        servers[0].series |= {
            'mcomp_structure_room_bytes|address="0x20",kind="dictionary"': 100,
            'mcomp_structure_refused_total|address="0x20",kind="dictionary"': refused,
        }
        servers[2].series['mcomp_region_info|address="0x20",name="dict/sessions"'] = 1
        self.check(servers, {15: (), 40: ("McompGridNearlyFull",), 80: ("McompDictionaryFull",)})

    def test_a_quota_is_nearly_used(self):
        servers = grid()
        for user, limit, used_bytes, used_names in (
            ("shop", 1000, then(100, 800, 40), 1),
            ("bank", "Inf " * MINUTES, 1e12, then(1, 79, 60, 80)),
        ):
            figures = {"bytes": limit, "used_bytes": used_bytes, "names": 100, "used_names": used_names}
            servers[2].series |= {f'mcomp_quota_{name}|user="{user}"': value for name, value in figures.items()}
        self.check(servers, {15: (), 22: (), 30: ("McompQuotaNearlyUsed",), 50: (), 70: ("McompQuotaNearlyUsed",)})

    def test_the_directory_fills_up_or_has_suspect_entries(self):
        servers = grid()
        servers[2].set(
            directory_entries=1008,
            directory_used_entries=then(800, 810, 40),
            directory_suspect_entries=then(0, 0, 60, 2),
        )
        self.check(servers, {15: (), 30: ("McompDirectoryNearlyFull",), 50: (), 70: ("McompRegionsSuspect",)})

    def test_a_node_cannot_join(self):
        servers = grid()
        for server in servers:
            server.set(join_blocked=then(0, 1, 60))
        self.check(servers, {25: (), 50: ("McompNodeNotJoined",), 65: ()})

    def test_migrations_fail(self):
        servers = grid()
        rising = " ".join(str(max(0, i - BEGIN)) for i in range(MINUTES))
        servers[0].set(migration_failures_total=rising, migrations_total=rising)
        self.check(servers, {60: ()})
        servers[0].set(migrations_total=3)
        self.check(servers, {15: (), 60: ("McompMigrationsFail",)})

    def test_a_full_disk_of_two_processes(self):
        servers = grid_of_two()
        for server in (servers[1], servers[4]):
            server.set(snapshot_free_bytes=1e6)
        self.check(servers, {60: ("McompSnapshotDiskFull",)})

    def test_damaged_snapshots_on_the_disk_of_two_processes(self):
        servers = grid_of_two()
        for server in (servers[1], servers[4]):
            server.set(snapshot_damaged_files=2)
        self.check(servers, {60: ("McompSnapshotDamaged",)})


if __name__ == "__main__":
    case.main()
