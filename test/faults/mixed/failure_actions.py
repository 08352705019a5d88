# SPDX-License-Identifier: Apache-2.0
"""Failures, upgrades and changes of machines."""

from __future__ import annotations

import functools
import random
import signal
import threading
import time
from collections.abc import Callable

from admin_actions import ask_doctor, snapshot_under_load
from array_actions import add_to_range, add_zeros, pick_array
from data_actions import keep_busy
from lib.role_changes import stop_while_busy
from lib.waiting import idle, wait_until
from model import Atomicity, expect_state, strip_kind
from scenario import Scenario, action

DOWNGRADE_FILE = "/var/lib/mcomp/downgrade"

# ---- events that must lose nothing ----


def disturb(run: Scenario, what: str, *stages: Callable[[], object], longest_s: float = 1.6) -> None:
    """Runs the stages in the background, and heals the grid. Calls continue meanwhile."""
    pauses = [run.rng.random() * 0.4, *(run.rng.choice([0, 0.2, 1]) * longest_s for _ in stages)]

    def run_stages() -> None:
        for number, (stage, pause) in enumerate(zip([*stages, run.cluster.heal], pauses)):
            idle(pause if number < 2 else 0)
            stage()
            run.log(f"  stage {number} of {what} is over")

    run.log("START", what)
    run.failure = run.background.submit(run_stages)
    keep_busy(run, 5)
    while not run.failure.done():
        run.step(only_data=True)
        idle(0.2)
    run.failure.result()
    run.verify_after_failure(what, fails_back=run.rng.random() < 0.5)


def signal_daemons(run: Scenario, *numbers: signal.Signals) -> None:
    host = run.rng.choice(run.cluster.hosts)
    pids = sorted(run.cluster.list_daemons(host))
    pids = run.rng.sample(pids, run.rng.choice([min(1, len(pids)), len(pids)]))
    stages = (functools.partial(run.cluster.send_signal, host, pids, number) for number in numbers)
    disturb(run, f"{numbers[0].name} for {pids} on {host}", *stages)


@action(4)
def kill(run: Scenario) -> None:
    signal_daemons(run, run.rng.choice([signal.SIGKILL, signal.SIGKILL, signal.SIGTERM]))


@action(3)
def kill_in_long_change(run: Scenario) -> None:
    """Kills the primary of an array while a worker adds to it. The array changes again before the failback."""
    if not (name := pick_array(run)):
        return
    cluster, rng, is_killed = run.cluster, random.Random(run.rng.random()), threading.Event()
    cluster.heal()
    node = run.open(name).address() // cluster.setup.segment_bytes
    pid = cluster.find_server(node, is_second=node in cluster.list_failed_over_nodes())

    def kill_primary() -> None:
        try:
            run.log("  killing", pid, "while a worker is", "busy" if stop_while_busy(pid, "worker", rng) else "idle")
        finally:
            is_killed.set()
        cluster.restart_server(pid, signal.SIGKILL)

    run.log("START a kill in a long change of", name)
    run.failure = run.background.submit(kill_primary)
    while not is_killed.is_set():
        add_zeros(run, name)
    add_to_range(run, name, first=0)
    run.failure.result()
    run.verify_after_failure("a kill in a long change", fails_back=True)
    run.counts["kills in long changes"] += 1


@action(1.5)
def freeze(run: Scenario) -> None:
    signal_daemons(run, signal.SIGSTOP, signal.SIGCONT)


@action(2, when=lambda cluster: cluster.setup.has_copies or cluster.setup.is_durable)
def cut_power(run: Scenario) -> None:
    cluster, rng = run.cluster, random.Random(run.rng.random())
    hosts = cluster.hosts if cluster.setup.is_durable and rng.random() < 0.4 else [rng.choice(cluster.hosts)]
    cluster.heal()
    disturb(run, f"a power cut of {hosts}", lambda: cluster.cut_power(hosts, rng))


@action(1, when=lambda cluster: cluster.setup.has_copies)
def lose_disk(run: Scenario) -> None:
    cluster, host = run.cluster, run.rng.choice(run.cluster.hosts)
    cluster.heal()
    disturb(run, f"the loss of {host}", lambda: cluster.destroy(host), cluster.deploy)
    cluster.retry("snapshot", "now")
    ask_doctor(run)  # waits for the council


@action(2, when=lambda cluster: cluster.setup.has_copies and cluster.setup.has_journal)
def break_disk(run: Scenario) -> None:
    host, kind = run.rng.choice(run.cluster.hosts), run.rng.choice(["broken", "full", "stuck", "slow"])
    kinds = [kind, *run.rng.choice([[], ["shared"], ["shared", "spared"]])]
    set_faults = functools.partial(run.cluster.set_disk_faults, host)
    run.cluster.heal()
    disturb(run, f"{kinds} on the disk of {host}", lambda: set_faults(*kinds), set_faults, longest_s=8)


@action(1, when=lambda cluster: cluster.setup.has_journal)
def slow_all_disks(run: Scenario) -> None:
    cluster, delays = run.cluster, {host: run.rng.choice([300, 800, 1500]) for host in run.cluster.hosts}

    def set_faults(*kinds: str) -> None:
        for host, delay_ms in delays.items():
            cluster.set_disk_faults(host, *kinds, delay_ms=delay_ms)

    cluster.heal()
    disturb(run, f"syncs that take {delays} ms", lambda: set_faults("slow", "shared"), set_faults, longest_s=10)
    run.counts["slow disks"] += 1


@action(2, when=lambda cluster: len(cluster.hosts) > 1)
def cut_links(run: Scenario) -> None:
    host, *others = run.rng.sample(run.cluster.hosts, run.rng.randint(2, len(run.cluster.hosts)))
    outbound, inbound = [(host, other) for other in others], [(other, host) for other in others]
    links = run.rng.choice([outbound, inbound, outbound + inbound])
    stages = (functools.partial(run.cluster.set_links, links, are_cut=are_cut) for are_cut in (True, False))
    disturb(run, f"the cut of {links}", *stages, longest_s=6)


@action(1.5, when=lambda cluster: cluster.spare_hosts and cluster.nodes < 4)
def add_machine(run: Scenario) -> None:
    cluster, host = run.cluster, run.cluster.spare_hosts.pop(0)
    cluster.boot(host)
    cluster.hosts.append(host)
    disturb(run, f"the addition of {host}", lambda: cluster.change_machines("add", "--new-node", host))
    cluster.retry("read", cluster.setup.segment_bytes * cluster.nodes, 1)
    cluster.nodes += 1
    cluster.retry("snapshot", "now")


@action(1.5, when=lambda cluster: cluster.setup.has_copies and cluster.spare_hosts)
def remove_machine(run: Scenario) -> None:
    """Replaces the machine instead if fewer than three would remain."""
    cluster = run.cluster
    old = cluster.hosts.pop(run.rng.randrange(len(cluster.hosts)))
    words = ["remove", old]
    if len(cluster.hosts) < 3:
        cluster.hosts.append(new := cluster.spare_hosts.pop(0))
        cluster.boot(new)
        words = ["replace", old, new]

    def change() -> None:
        while f'"{old}:' in cluster.config.read_text():  # a removal can take two rounds
            cluster.change_machines(*words)

    disturb(run, f"machine {' '.join(words)}", change)
    cluster.destroy(old)


def restart(run: Scenario, host: str, what: str) -> None:
    disturb(run, f"{what} on {host}", lambda: run.cluster.restart(host))


@action(0.6)
def reconfigure(run: Scenario) -> None:
    run.cluster.vary_settings(run.rng)
    run.cluster.deploy()
    for host in run.cluster.hosts:
        restart(run, host, f"the restart with {run.cluster.settings}")


def upgrade(run: Scenario) -> None:
    for host in sorted(run.cluster.old_hosts):
        run.cluster.old_hosts.remove(host)
        restart(run, host, "the upgrade")


def prepare_downgrade(run: Scenario) -> None:
    """Follows the manual's steps that make the journals readable by the last release."""
    cluster = run.cluster

    def is_ready() -> bool:
        report = cluster.mcomp("doctor", check=False).stdout
        return "ready for a downgrade" in report and "still being prepared" not in report

    cluster.heal()
    run.log("prepare the journals for a rollback")
    for host in cluster.hosts:
        cluster.machines.ssh(host, f"touch {DOWNGRADE_FILE}")
    idle(2)  # each server looks for the file once a second
    wait_until(is_ready, what="journals that the last release can read")
    run.forget_past()


@action(1, when=lambda cluster: cluster.setup.starts_old)
def roll_back(run: Scenario) -> None:
    if run.cluster.setup.has_journal:
        prepare_downgrade(run)
    for host in run.rng.sample(run.cluster.hosts, run.rng.randint(1, len(run.cluster.hosts))):
        run.cluster.old_hosts.add(host)
        restart(run, host, "the rollback")
    upgrade(run)
    for host in run.cluster.hosts:
        run.cluster.machines.ssh(host, f"rm -f {DOWNGRADE_FILE}")


# ---- events that lose what the manual says ----


def lose_memory(run: Scenario, hosts: list[str]) -> tuple[float, tuple[float, float]]:
    """Reboots these machines. Returns the time of the power cut, and the period to which they may go back."""
    cluster = run.cluster
    if not cluster.query("snapshot", "list") or run.rng.random() < 0.5:
        snapshot_under_load(run)
    keep_busy(run, run.rng.choice([0, 6]))
    newest = max(cluster.query("snapshot", "list"), key=lambda one: one["round"])["header"]["cut_utc_ns"] / 1e9
    run.log("POWER CUT of", hosts, f"{time.time() - newest:.2f} s after a snapshot")
    start = time.time()
    cluster.cut_power(hosts, run.rng)
    end = time.time()
    cluster.boot(*hosts)
    run.forget_past()
    if cluster.setup.has_journal:
        return start, (start - (11 if hosts == cluster.hosts else 1.5), end)
    return start, (newest - 0.1, end if cluster.settings["interval"] == "2s" else newest + 0.1)


@action(2, when=lambda cluster: not cluster.setup.is_durable)
def lose_all_memory(run: Scenario) -> None:
    start, period = lose_memory(run, run.cluster.hosts)
    run.cluster.heal()
    state = run.read_state()
    run.verify_past_state(state, *period, "the grid after a power cut")
    run.rewind(start, state)


def recover(run: Scenario) -> tuple[str, str]:
    """Returns the method that has recovered the grid, and its warnings."""
    method = run.rng.choice(["rewind", "snapshot", "snapshot"])
    run.cluster.retry("snapshot", "status")
    for _ in range(20):
        done = run.cluster.mcomp("recover", "--yes", method, check=False)
        run.log("recover", method, done.returncode, done.stdout, done.stderr)
        if not run.cluster.mcomp("status", check=False, timeout_s=3).returncode:
            break
        method = "rewind" if "no longer fits" in done.stderr else method
        idle(0.5)
    return method, done.stderr


@action(4, when=lambda cluster: not cluster.setup.is_durable and not cluster.setup.has_copies)
def lose_node_memory(run: Scenario) -> None:
    cluster, model, host = run.cluster, run.model, run.rng.choice(run.cluster.hosts)
    start, period = lose_memory(run, [host])
    method, warnings = ("journal", "") if cluster.setup.has_journal else recover(run)
    cluster.heal()
    state, versions = run.read_state(), model.list_versions(*period)
    names = {*state, *model.state}
    if method == "snapshot":  # what was created or dropped since the snapshot may have no name, or other bytes
        for old, _ in model.list_versions(period[0], start):
            names = {
                name
                for name in names
                if old.state.get(name) and old.state[name].get("pages") == model[name].get("pages")
            }
        names = {name for name in names if "by name" not in warnings or f"/{strip_kind(name)[:2]}" not in warnings}
        run.has_lost_space = True
    if run.can_compare(*period):
        states = [version.state for pair in versions for version in pair]
        expect_state(state, *states, model.state, names=names, what=f"after {host} lost its memory")
    run.rewind(start, state)
    for name in [name for name in state if "/unnamed-" in name]:
        call = functools.partial(cluster.mcomp, "region", "drop", name)
        run.change("drop", {name: dict.fromkeys(state[name])}, call, atomicity=Atomicity.BY_KEY)
    cluster.retry("snapshot", "now")
