#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A bank that uses only gRPC stays exact while its gateways and servers are killed, because each transfer has an
idempotency key."""

import contextlib
import os
import random
import signal
import struct
import threading
import unittest

from lib import case
from lib.durable import DurableGrid
from lib.gateway import Client, Status, api, grpc
from lib.grid import Grid
from lib.growth import Growth, open_grid
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import PATIENCE_S, idle, wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
TELLERS, TRANSFERS_PER_ROUND = 8, 40
KEYS, REGIONS = 24, 3  # accounts 0 to KEYS - 1 are in a dictionary, and each of the others is a region on another node
ACCOUNTS = KEYS + REGIONS
FIRST_ATTEMPT_S, LONGEST_ATTEMPT_S = 1, 30
TRANSIENT = (Status.UNAVAILABLE, Status.UNKNOWN, Status.DEADLINE_EXCEEDED, Status.ABORTED, Status.RESOURCE_EXHAUSTED)


def add(account, amount):
    if account < KEYS:
        return api.Operation(increment=api.IncrementRequest(dictionary="accounts", key=str(account), integer=amount))
    return api.Operation(fetch_add=api.FetchAdd(region=f"vault-{account}", delta=amount))


class Gateways:
    """Clients for all processes of a grid, including those that are added later."""

    def __init__(self, grid):
        self.grid, self.clients, self.lock = grid, {}, threading.Lock()
        self.retries = 0

    def close(self):
        for client in self.clients.values():
            client.close()

    def ports(self):
        return [port.number for port in [*self.grid.ports, *getattr(self.grid, "second_ports", ())]]

    def call(self, rng, method, port=None, **fields):
        """Repeats a call until it has an answer: at this port, or each time at another gateway."""
        last, errors = None, []

        def attempt():
            nonlocal last
            last = port or rng.choice([other for other in self.ports() if other != last])
            with self.lock:
                client = self.clients[last] = self.clients.get(last) or Client(self.grid, port=last)
            try:
                # Client waits for the connection. grpcio makes progress with a TLS handshake only while some call
                # waits.
                return [
                    getattr(client, method)(timeout=min(FIRST_ATTEMPT_S << len(errors), LONGEST_ATTEMPT_S), **fields)
                ]
            except grpc.RpcError as error:
                if error.code() not in TRANSIENT:
                    raise
                self.retries += 1
                errors.append(f"port {last}: {error.code().name}: {error.details()}")
                return None

        try:
            return wait_until(attempt, what=f"an answer to {method}")[0]
        except AssertionError as error:
            raise AssertionError(f"{error}; the last attempts: {errors[-5:]}") from None


class Teller(threading.Thread):
    """Makes random transfers, and adds up those that were reported as committed."""

    def __init__(self, bank, number):
        super().__init__(daemon=True)
        self.bank, self.number = bank, number
        self.plan, self.routes = random.Random(f"{SEED} plan {number}"), random.Random(f"{SEED} routes {number}")
        self.balances = [0] * ACCOUNTS
        self.transfers = self.refused = self.duplicates = 0
        self.error = None

    def read_condition(self, account):
        """Returns a check that the account is as it is now."""
        if account < KEYS:
            entry = self.bank.gateways.call(self.routes, "Get", dictionary="accounts", key=str(account)).entry
            return api.Operation(check_key=api.CheckKey(dictionary="accounts", key=str(account), version=entry.version))
        data = self.bank.gateways.call(self.routes, "Read", region=f"vault-{account}", length=8).data
        return api.Operation(check_bytes=api.CheckBytes(region=f"vault-{account}", expected=data))

    def transfer(self):
        source, target = self.plan.sample(range(ACCOUNTS), 2)
        amount = self.plan.randrange(1, 1 << 30)
        # The retry of a committed transfer fails this condition.
        conditions = [self.read_condition(source)] if self.plan.random() < 0.3 else []
        key = api.IdempotencyKey(dictionary="outcomes", key=f"{self.number}-{self.transfers}", ttl_ms=86400_000)
        response = self.bank.gateways.call(
            self.routes,
            "Transact",
            operations=[*conditions, add(source, -amount), add(target, amount)],
            idempotency_key=key,
        )
        if response.committed:
            self.balances[source] -= amount
            self.balances[target] += amount
        elif not conditions or response.failed_condition.operation_index != 0:
            raise AssertionError(f"a transfer has failed a condition that it does not have: {response}")
        self.refused += not response.committed
        self.duplicates += response.duplicate
        self.transfers += 1

    def run(self):
        try:
            while not self.bank.closing:
                self.transfer()
        except BaseException as error:  # pylint: disable=broad-exception-caught
            self.error = error


class Bank:
    """All accounts start at 0. Leaving the block checks each balance."""

    def __init__(self, grid, spread=True):
        self.gateways, self.rng, self.closing = Gateways(grid), random.Random(SEED), False
        self.tellers = [Teller(self, number) for number in range(TELLERS)]
        for name in ("accounts", "outcomes") if spread else ():
            self.gateways.call(
                self.rng,
                "CreateResource",
                name=name,
                size_bytes=3 << 20,
                dictionary=api.DictionaryOptions(node_count=3),
            )
        for node in range(REGIONS):
            self.gateways.call(
                self.rng,
                "CreateResource",
                name=f"vault-{KEYS + node}",
                size_bytes=8,
                region=api.RegionOptions(node=node),
            )

    def __enter__(self):
        for teller in self.tellers:
            teller.start()
        return self

    def __exit__(self, kind, *_):
        self.closing = True
        try:
            if kind is None:
                self.check_balances()
        finally:
            self.gateways.close()

    def total(self, counter):
        for teller in self.tellers:
            if teller.error:
                raise AssertionError(f"teller {teller.number} has failed") from teller.error
        return sum(getattr(teller, counter) for teller in self.tellers)

    def wait_for_transfers(self):
        goal = self.total("transfers") + TRANSFERS_PER_ROUND
        wait_until(lambda: self.total("transfers") >= goal, what="more transfers")

    def audit(self):
        """Reads all balances at one instant, checks their sum, and returns them."""
        results = self.gateways.call(
            self.rng, "Transact", operations=[add(account, 0) for account in range(ACCOUNTS)]
        ).results
        balances = [result.increment.value.integer for result in results[:KEYS]] + [
            result.fetch_add.previous for result in results[KEYS:]
        ]
        if len(balances) != ACCOUNTS or sum(balances) != 0:
            raise AssertionError(f"the balances add up to {sum(balances)}: {balances}")
        return balances

    def check_balances(self):
        for teller in self.tellers:
            teller.join(2 * PATIENCE_S)
            if teller.is_alive():
                raise AssertionError(f"teller {teller.number} does not stop")
        print(
            *(f"{counter}={self.total(counter)}" for counter in ("transfers", "refused", "duplicates")),
            f"retries={self.gateways.retries}",
            flush=True,
        )
        expected = [sum(balances) for balances in zip(*(teller.balances for teller in self.tellers))]
        wrong = {
            account: found - wanted
            for account, (found, wanted) in enumerate(zip(self.audit(), expected))
            if found != wanted
        }
        if wrong:
            raise AssertionError(f"these accounts differ from the transfers that were reported as committed: {wrong}")


class Kills(unittest.TestCase):
    def test_bank_is_exact_while_nodes_are_killed(self):
        rng = random.Random(SEED)
        with Grid(nodes=4, segment_size="16MiB") as grid, Bank(grid) as bank:

            def run_round():
                """A kill at a random instant seldom loses a response. So calls first pile up behind a paused node, and
                go on when their gateway hangs."""
                paused, killed = rng.sample(range(grid.nodes), 2)
                grid.servers[paused].kill(signal.SIGSTOP)
                idle(rng.random() / 10)
                grid.servers[killed].kill(signal.SIGSTOP)
                grid.servers[paused].kill(signal.SIGCONT)
                idle(rng.random() / 20)
                grid.kill(killed)
                grid.restart(killed)
                bank.wait_for_transfers()
                return bank.total("duplicates")

            bank.wait_for_transfers()
            for _ in range(case.scale(30, 6) - 1):
                run_round()
            wait_until(run_round, what="a transfer whose response is lost")


class Topology(unittest.TestCase):
    def test_primaries_backups_and_added_nodes_serve_through_a_takeover(self):
        rng, counted = random.Random(SEED), 0

        def add_through_each_gateway(down=None):
            nonlocal counted
            for port in [port for port in gateways.ports() if port != down]:
                counted += 1
                key = api.IdempotencyKey(dictionary="outcomes", key=str(counted))
                operations = [add(KEYS + node, 1) for node in range(REGIONS)]
                self.assertTrue(
                    gateways.call(rng, "Transact", port, operations=operations, idempotency_key=key).committed
                )
                for node in range(REGIONS):
                    self.assertEqual(
                        gateways.call(rng, "Read", port, region=f"vault-{KEYS + node}", length=8).data,
                        struct.pack("<q", counted),
                    )

        def find_primary():
            """Asks the primary last, since it drops a backup that stalls, and that one could not take over."""
            side = grid.primary(1)
            return grid.status(1, side).get("copies") == 2 and (1, side)

        with (
            ReplicatedGrid(segment_size="16MiB") as grid,
            contextlib.closing(Bank(grid, spread=False).gateways) as gateways,
        ):
            add_through_each_gateway()
            primary = wait_until(find_primary, what="a primary with a backup")
            grid.kill_process(*primary)
            add_through_each_gateway(down=grid.address(*primary)[1])
            grid.start_processes(primary)
            added = grid.add_node()
            add_through_each_gateway()
            gateways.call(
                rng, "CreateResource", grid.port(added), name="late", size_bytes=8, region=api.RegionOptions(node=added)
            )
            gateways.call(rng, "Write", grid.port(added), region="late", data=b"new node")
            for port in gateways.ports():
                self.assertEqual(gateways.call(rng, "Read", port, region="late", length=8).data, b"new node")


@unittest.skipUnless(os.environ.get("MCOMP_TEST_LARGE"), "runs in scripts/test long")
class Long(unittest.TestCase):
    def test_bank_is_exact_with_two_copies_a_journal_and_tls(self):
        rng = random.Random(SEED)
        with DurableGrid(seed=SEED, segment_size="16MiB", tls=True) as grid, Bank(grid) as bank:
            for number in range(case.scale(30, 6)):
                bank.wait_for_transfers()
                if number % 3 == 0:
                    processes = [(rng.randrange(grid.nodes), rng.choice((HOME, SECOND)))]
                    grid.kill_process(*processes[0])
                else:
                    machines = range(grid.nodes) if number % 6 == 5 else [rng.randrange(grid.nodes)]
                    processes = [process for machine in machines for process in grid.processes_of(machine)]
                    grid.cut_power(*machines)
                idle(rng.random() ** 2 * 2)
                grid.start_processes(*processes)
                grid.wait_for_two_copies()
                bank.audit()

    def test_bank_is_exact_while_the_grid_grows_and_migrates(self):
        for kind in ("memory", "copies"):
            with (
                self.subTest(kind),
                open_grid(kind, SEED) as grid,
                Growth(grid, ["accounts", "outcomes"], rounds=9, seed=SEED) as growth,
            ):
                with Bank(grid, spread=False) as bank:
                    while not growth.is_done():
                        bank.wait_for_transfers()
                        growth.run_round()
                        bank.audit()
                print(growth.finish(), flush=True)


if __name__ == "__main__":
    case.main()
