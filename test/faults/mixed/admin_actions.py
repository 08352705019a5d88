# SPDX-License-Identifier: Apache-2.0
"""An administrator's routine: maintenance, users, snapshots and restores."""

from __future__ import annotations

import contextlib
import math
import re
import subprocess
import time
from collections.abc import Callable
from typing import Any

import numpy
from cluster import TIMEOUT_S
from data_actions import BATCH, drop, keep_busy, put_keys
from lib.python_client import mcomp
from lib.waiting import idle, wait_until
from model import (
    CACHE,
    MIB,
    PUBLISHED,
    TABLE,
    Atomicity,
    State,
    count_bytes,
    expect,
    expect_state,
    kind_of,
    read_state,
    strip_kind,
)
from scenario import Backup, Scenario, action

REFILLED = "dict/refill"
ACCESS_ERRORS = (mcomp.PermissionDenied, mcomp.Unauthenticated)


@action(0.4)
def refill(run: Scenario) -> None:
    """An emptied grid must take about as much as it ever did."""
    for name in sorted({*run.options, CACHE, *(name for name, entries in run.model.state.items() if entries)}):
        drop(run, name)
    run.cluster.mcomp("table", "drop", strip_kind(PUBLISHED), check=False)
    while put_keys(run, REFILLED, 3000):
        pass
    stored = count_bytes(run.model[REFILLED])
    if stored < max(0.75 * run.largest_fill, 0.4 * run.count_usable_bytes()) and not run.has_lost_space:
        run.report(f"the emptied grid takes {stored / MIB:.1f} MiB, and earlier took {run.largest_fill / MIB:.1f}")
        run.log(run.cluster.mcomp("region", "list").stdout)
    run.largest_fill = max(stored, run.largest_fill)
    drop(run, REFILLED)


@action(3)
def maintain(run: Scenario) -> None:
    if run.model[name := run.pick("dict")]:
        words = run.rng.choice(
            [("region", "scrub", name), ("region", "shrink", name), ("dict", "check", strip_kind(name))]
        )
        run.log(*words)
        if (done := run.cluster.mcomp(*words, check=False)).returncode:
            run.report(f"{' '.join(words)}: {done.stderr or done.stdout}")


@action(2)
def ask_doctor(run: Scenario) -> None:
    """All problems must go away by themselves, except for a lack of space."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        problems = [check for check in run.cluster.query("doctor") if check["state"] == "problem"]
        problems = [check for check in problems if not re.search("full|cannot grow|space", check["text"])]
        if not problems or time.monotonic() > deadline:
            break
        if "snapshot" in str(problems):  # a failed snapshot counts until the next one
            run.cluster.mcomp("snapshot", "now", check=False)
        idle(1)
    if problems:
        run.report(f"doctor: {problems}")


# ---- users ----


def is_denied(call: Callable[[], object], *other_errors: type[Exception]) -> bool:
    try:
        call()
    except (*ACCESS_ERRORS, *other_errors):
        return True
    return False


@action(2, when=lambda cluster: cluster.setup.has_tls)
def serve_tenant(run: Scenario) -> None:
    """Adds a user, who must reach only its own names, and none after its removal."""
    cluster, user = run.cluster, f"tenant{run.steps}"
    name, items = f"dict/{user}:data", {str(key): value for key, value in run.create_values(50, 5000).items()}
    run.log("add", user)
    cluster.edit_config(r"\Z", f'user "{user}" {{ names = "{user}:*"  quota = "all" }}\n')
    cluster.deploy()
    with cluster.connect(user) as client:
        own = client.dict(strip_kind(name))
        is_stored = run.change("put as a tenant", {name: items}, lambda: own.put_many(items), **BATCH)
        keep_busy(run, 3)
        expect_state(read_state(client), {name: run.model[name]}, what=f"all that {user} sees")
        foreign = client.dict(strip_kind(run.pick("dict")))
        expect(is_denied(foreign.copy) and is_denied(foreign.clear), True, f"whether {user} is denied other names")
        run.log("remove", user)
        cluster.edit_config(rf'^user "{user}".*\n', "")
        cluster.deploy()
        if is_stored:
            wait_until(lambda: is_denied(own.copy), TIMEOUT_S, f"the end of {user}'s access")
    drop(run, name)


# ---- snapshots ----


def read_stored_table(run: Scenario, file: str) -> State:
    """A served snapshot cannot read a table, but the command can."""
    shown = run.cluster.query("table", "show", f"{strip_kind(TABLE)}[:]", "--snapshot", file)
    if "error" in shown:
        assert shown["error"]["status"] == "NOT_FOUND", shown
        return {}
    rows = numpy.array(shown["elements"], "f4")
    return {TABLE: {int(one): row.tobytes() for one, row in zip(shown["row_ids"], rows, strict=True)}}


def verify_past(run: Scenario, source: str, requested: float = 0) -> Backup | None:
    """Fetches a snapshot or the `requested` time, serves the file, and compares it with the model of its time."""
    cluster, file = run.cluster, f"{run.cluster.top}/backup{next(run.model.serials)}.mcsnap"
    run.log("fetch", source, "as", file)
    done = cluster.mcomp("snapshot", "fetch", source, file, check=False)
    if done.returncode:
        # The error names what to fetch instead of a missing moment or an abandoned snapshot.
        instead = re.search(r"(?<=before it with )@\d+|\S+(?= is abandoned)", done.stderr)
        assert instead, done.stderr
        cluster.mcomp("snapshot", "fetch", instead[0], file)
    header = cluster.query("snapshot", "show", file)
    cut, slack = header["cut_utc_ns"] / 1e9, 0.05 + header["longest_pause_ns"] / 1e9
    if requested and header["nodes"] == 1 and cluster.setup.durability == "journal-1s":
        slack += 1  # a change has the time of its journal block; see docs/reference/limits.md
    command = cluster.build_command("--json", "serve", file, "--listen=127.0.0.1:9000", f"--write-config={file}.cfg")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as server:
        try:
            server.stdout.readline()
            with mcomp.Grid(f"{file}.cfg", timeout=TIMEOUT_S) as client:
                state = read_state(client, {region.name for region in client.regions()} - {TABLE})
        except mcomp.Error as error:
            run.report(f"the served {file} is unreadable: {error!r}")
            return None
        finally:
            server.terminate()
    state |= read_stored_table(run, file)
    run.verify_past_state(state, cut - slack, requested or cut + slack, source)
    run.backups = [*run.backups[-3:], Backup(source if requested and requested - cut < 2 else file, file, state)]
    return run.backups[-1]


def find_start_of_past(run: Scenario) -> float:
    """Returns the earliest time that the grid claims to have in its journals, or infinity."""
    with run.cluster.connect(None) as admin:
        since = admin.snapshots().past_since
    return since.timestamp() + 0.01 if since else math.inf


def snapshot_under_load(run: Scenario) -> None:
    delay = run.rng.random() * 0.3
    taking = run.background.submit(lambda: idle(delay) or run.cluster.retry("snapshot", "now"))
    keep_busy(run, 2)
    taking.result()


@action(4)
def verify_snapshot(run: Scenario) -> None:
    """Only periodic snapshots are differential, so it often takes the newest one that exists."""
    if run.rng.random() < 0.3 or not run.cluster.query("snapshot", "list"):
        snapshot_under_load(run)
    verify_past(run, "newest")


@action(4, when=lambda cluster: cluster.setup.has_journal)
def verify_journal(run: Scenario) -> None:
    if (start := max(find_start_of_past(run), time.time() - 20)) < (end := time.time() - 1.5):
        requested = round(run.rng.uniform(start, end), 3)
        verify_past(run, f"@{requested}", requested)


@action(3, when=lambda cluster: not cluster.setup.starts_old)
def use_label(run: Scenario) -> None:
    """A label must keep its snapshot through later snapshots, restores, failures and changes of machines."""
    cluster, label = run.cluster, run.rng.choice(["best", "last-good"])
    cluster.heal()
    if backup := run.labels.get(label):
        run.log("fetch", label)
        cluster.retry("snapshot", "fetch", label, file := f"{cluster.top}/{label}{run.steps}.mcsnap")
        found, expected = (cluster.query("snapshot", "show", one)["cut_utc_ns"] for one in (file, backup.file))
        expect(found, expected, f"the time of the snapshot {label}")
        expect_state(read_stored_table(run, label), backup.state, names=[TABLE], what=f"the table in {label}")
        run.counts["labels"] += 1
        if run.rng.random() < 0.4:
            restore_grid(run, backup._replace(source=label, file=label))
            return
        if run.rng.random() < 0.3:
            run.log("unlabel", label)
            cluster.retry("snapshot", "unlabel", label)
            del run.labels[label]
            expect(cluster.mcomp("snapshot", "show", label, check=False).returncode, 1, f"showing the deleted {label}")
            return
    run.log("label", label)
    run.labels.pop(label, None)
    cluster.retry("snapshot", "now", "--label", label)
    if backup := verify_past(run, label):
        expect_state(backup.state, run.model.state, what=f"the snapshot {label}")
        run.labels[label] = backup


def restore(run: Scenario, backup: Backup, *names: str) -> Any:
    """Sometimes kills the command first, since running it again must finish the restore."""
    is_in_journal = backup.source != backup.file and float(backup.source[1:]) >= find_start_of_past(run)
    words = ["snapshot", "restore", "--yes", backup.source if is_in_journal else backup.file, *names]
    if run.rng.random() < 0.25 and not {"jobs", "log"}.intersection(map(kind_of, names)):
        run.log("interrupt", *words)
        with contextlib.suppress(subprocess.TimeoutExpired):
            subprocess.run(
                run.cluster.build_command(*words), capture_output=True, timeout=run.rng.uniform(0.02, 0.4), check=False
            )
    run.log(*words)
    return run.cluster.mcomp(*words, check=not names)


@action(3)
def restore_grid(run: Scenario, backup: Backup | None = None) -> None:
    if not run.backups:
        verify_snapshot(run)
        return
    start, backup = time.time(), backup or run.rng.choice(run.backups)
    if run.rng.random() < 0.3:
        run.log("restore_snapshot", backup.file)
        with run.cluster.connect(None) as admin:
            admin.restore_snapshot(backup.file)
    else:
        restore(run, backup)
    run.rewind(start, backup.state)
    run.cluster.retry("snapshot", "now")
    run.verify("after a restore")


@action(8)
def restore_name(run: Scenario) -> None:
    choices = [(one, name) for one in run.backups for name in sorted(one.state) if one.state[name] and name != REFILLED]
    if not choices or run.rng.random() < 0.15:
        verify_snapshot(run)
        return
    backup, name = run.rng.choice(choices)
    entries, kind = backup.state[name], kind_of(name)
    is_resized = run.model[name].get("pages") != entries.get("pages")
    if kind in ("jobs", "log") or (run.model[name] and (is_resized or run.rng.random() < 0.5)):
        drop(run, name)
        if name in run.options and run.rng.random() < 0.4:  # a running program creates it again
            method = {"dict": "copy", "jobs": "counts", "log": "state"}[kind]
            run.change("reopen", {name: {}}, getattr(run.open(name), method))
    start, restored = time.time(), run.model.state | {name: entries}
    states = [restored]
    if (done := restore(run, backup, name)).returncode:
        run.log("  failed:", error := done.stderr.strip())
        if re.search("RESOURCE_EXHAUSTED|space|is full|fit|free", error):
            run.check_refusal(f"the restore of {name}", restored | {"temporary": entries}, [name], error)
        elif "region drop" not in error:
            run.report(f"the restore of {name} failed: {error}")
        for temporary in re.findall(r"region drop ([^\s'`\"]+)", error):
            run.cluster.mcomp("region", "drop", temporary, check=False)
        states += [run.model.state] if name == TABLE else [{}, run.model.state]
    actual = run.read_state([name])
    expect_state(actual, *states, names=[name], what="after a restore by name")
    run.model.record(start, restored | {name: actual.get(name, {})}, Atomicity.NONE)
