#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""AcquireLock, RenewLock, ReleaseLock and WatchLock."""

import base64
import contextlib
import functools
import itertools
import json
import signal
import threading
import time

from lib import case
from lib.gateway import Client, GatewayCase, Status, api, grpc, is_not_applied
from lib.grid import Grid
from lib.lock_holder import LockHolder
from lib.pairs import PRIMARY, Pairs
from lib.snapshots import crc32c
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Connection, request, varint

LEASE_S = 5
GRACE_S = 0.9  # just under the shortest time limit of a restart, a shutdown or a deadline
MARGIN_S = 0.2  # a long poll returns only shortly before its deadline
LONG_MS = 30000
names = (f"lock{i}" for i in itertools.count())


def within(limit_s):
    """Gives a scenario a new lock name. Once it has run for `limit_s`, it may have lost a lock or missed a deadline, so
    a failure counts as Late."""

    def attempt(scenario, arguments):
        started = time.monotonic()
        try:
            scenario(*arguments, next(names))
        except (AssertionError, grpc.RpcError) as error:
            is_refusal = isinstance(error, grpc.RpcError) and error.code() not in (
                Status.DEADLINE_EXCEEDED,
                Status.UNAVAILABLE,
            )
            if is_refusal or time.monotonic() - started < limit_s:
                raise
            raise Late(str(error)) from error

    def decorate(scenario):
        @functools.wraps(scenario)
        def run(*arguments):
            repeat_if_stalled(arguments[0], MARGIN_S, lambda _: attempt(scenario, arguments))

        return run

    return decorate


@contextlib.contextmanager
def invariant():
    """Marks assertions that hold even after a lease has expired, so that within() never repeats them."""
    try:
        yield
    except AssertionError as error:
        raise RuntimeError(f"wrong result: {error}") from error


def wait_for_waiters(client, lock, count):
    wait_until(lambda: client.WatchLock(lock=lock).waiter_count == count, 4 * LEASE_S, f"{count} waiters")


def holder_names(response):
    return [holder.name for holder in response.holders]


def forge_token(address, value):
    """Returns a well-formed lock token that no gateway has issued."""
    body = b"\2\0" + b"".join(varint(number) for number in (address, 1, 2, value))
    return base64.urlsafe_b64encode(body + crc32c(body).to_bytes(4, "little")).rstrip(b"=").decode()


class Methods(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid(nodes=2))
        cls.a, cls.b = (cls.enterClassContext(Client(cls.grid, node)) for node in range(2))

    def acquire(self, lock, **fields):
        response = self.a.AcquireLock(lock=lock, **fields)
        self.assertTrue(response.acquired)
        return response

    def is_renewed(self, grant):
        return self.b.RenewLock(lock_token=grant.lock_token).renewed

    def test_more_names_than_the_directory_has_slots(self):
        for number in range(250):
            self.a.ReleaseLock(lock_token=self.acquire(f"order:{number}").lock_token)
        self.assertTrue(self.a.DropResource(region="order:249").dropped)

    @within(LEASE_S)
    def test_any_gateway_renews_and_releases(self, lock):
        first = self.acquire(lock)
        self.assertGreaterEqual(first.valid_ms, 1000 * LEASE_S)
        self.assertIn(first.renew_after_ms, range(1, 1000 * LEASE_S // 2))
        self.assertEqual(self.b.AcquireLock(lock=lock), api.AcquireLockResponse())
        self.assertFalse(self.b.AcquireLock(lock=lock, wait_ms=50).acquired)
        for client in (self.b, self.a, self.b):
            renewal = client.RenewLock(lock_token=first.lock_token)
            self.assertTrue(renewal.renewed and renewal.valid_ms >= 1000 * LEASE_S)
        self.b.ReleaseLock(lock_token=first.lock_token)
        with invariant():
            self.assertEqual(self.a.RenewLock(lock_token=first.lock_token), api.RenewLockResponse())
        second = self.acquire(lock)
        with invariant():
            self.assertGreater(second.fencing_token, first.fencing_token)
        self.a.ReleaseLock(lock_token=first.lock_token)
        self.assertTrue(self.is_renewed(second))

    @within(LEASE_S)
    def test_members_are_watched(self, lock):
        empty = self.b.WatchLock(lock=lock, wait_ms=LONG_MS)
        self.assertEqual(empty, api.WatchLockResponse(watch_token=empty.watch_token))
        self.assertEqual(self.a.WatchLock(lock=lock, watch_token=empty.watch_token, wait_ms=50), empty)
        watch = self.b.start("WatchLock", lock=lock, watch_token=empty.watch_token, wait_ms=LONG_MS)
        members = [self.acquire(lock, shared=True, holder="é" * 128)]
        self.assertEqual(holder_names(watch.result()), ["é" * 128])
        members += [self.acquire(lock, shared=True, holder="twin") for _ in range(2)]
        self.assertFalse(self.b.AcquireLock(lock=lock).acquired)
        self.b.ReleaseLock(lock_token=members[0].lock_token)
        self.assertEqual([self.is_renewed(member) for member in members], [False, True, True])
        now = self.a.WatchLock(lock=lock, watch_token=watch.result().watch_token, wait_ms=LONG_MS)
        self.assertEqual((holder_names(now), now.holder_count, now.shared), (["twin", "twin"], 2, True))
        self.assertNotEqual(now.holders[0].id, now.holders[1].id)

    def test_holder_name_that_is_not_utf8_can_be_parsed(self):
        self.grid.mcomp("region", "create", "raw", 4096, "--node", 0)
        address = json.loads(self.grid.mcomp("--json", "lock", "list", "raw+64").stdout)["address"]
        with Connection(self.grid.port(0)) as native:
            take = request("take", 1, address=address, owner=bytes(16), ticket=1, lease_ms=LONG_MS, name="a-b")
            native.raw(take.replace(b"a-b", b"a\xffb"))
            self.assertTrue(native.receive()["take"]["taken"])
            self.assertEqual(holder_names(self.b.WatchLock(lock="raw+64")), ["a?b"])

    @within(GRACE_S)
    def test_grpc_and_native_clients_are_served_in_order(self, lock):
        with LockHolder(self.grid) as native:
            first = self.acquire(lock)
            second = self.b.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
            wait_for_waiters(self.a, lock, 1)
            native.send(f"take {lock}")
            wait_for_waiters(self.a, lock, 2)
            fourth = self.a.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
            wait_for_waiters(self.a, lock, 3)
            self.a.ReleaseLock(lock_token=first.lock_token)
            self.assertTrue(second.result().acquired)
            self.a.ReleaseLock(lock_token=second.result().lock_token)
            third = int(native.receive().split()[1])
            self.assertFalse(fourth.done())
            native.call("release")
            numbers = [first.fencing_token, second.result().fencing_token, third, fourth.result().fencing_token]
            self.assertEqual(numbers, sorted(set(numbers)))

    @within(2 * GRACE_S)
    def test_polls_keep_their_place(self, lock):
        holder = self.acquire(lock)
        started = time.monotonic()
        self.assertFalse(self.a.AcquireLock(lock=lock, wait_ms=int(1000 * GRACE_S)).acquired)
        later = self.a.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
        wait_for_waiters(self.a, lock, 1)
        again = self.b.start(
            "AcquireLock", lock=lock, wait_ms=LONG_MS, waited_ms=int(1000 * (time.monotonic() - started))
        )
        wait_for_waiters(self.a, lock, 2)
        oldest = self.a.start("AcquireLock", lock=lock, wait_ms=LONG_MS, waited_ms=2**63 - 1)
        wait_for_waiters(self.a, lock, 3)
        for call in (oldest, again, later):
            self.a.ReleaseLock(lock_token=holder.lock_token)
            previous, holder = holder, call.result()
            self.assertGreater(holder.fencing_token, previous.fencing_token)

    @within(LEASE_S)
    def test_renewal_extends_the_lease(self, lock):
        token = self.acquire(lock).lock_token
        renewal = self.b.RenewLock(lock_token=token, lease_ms=LONG_MS)
        self.assertGreaterEqual(renewal.valid_ms, LONG_MS)
        self.assertLess(renewal.renew_after_ms, 1000 * LEASE_S // 2)
        self.assertFalse(self.b.AcquireLock(lock=lock, wait_ms=1000 * LEASE_S + 500).acquired)
        self.a.ReleaseLock(lock_token=token)
        for lease_ms in (1000 * LEASE_S - 1, LONG_MS + 1):
            self.assert_refused(
                Status.INVALID_ARGUMENT, "lease_ms", self.a.RenewLock, lock_token=token, lease_ms=lease_ms
            )

    @within(GRACE_S)
    def test_waiter_keeps_its_place_until_an_abandoned_lock_expires(self, lock):
        """The first waiter waits for longer than its own lease."""
        with LockHolder(self.grid) as native:
            native.call(f"take {lock}")
            asked = time.monotonic()
            first = self.b.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
            wait_for_waiters(self.a, lock, 1)
            other = next(names)
            sent = time.monotonic()
            abandoned = self.acquire(other)
            idle(2)
            second = self.a.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
            wait_for_waiters(self.a, lock, 2)
            self.assertTrue(self.b.AcquireLock(lock=other, wait_ms=LONG_MS).acquired)
            with invariant():
                self.assertGreaterEqual(time.monotonic(), sent + abandoned.valid_ms / 1000)
            with invariant():
                self.assertFalse(self.is_renewed(abandoned))
            idle(0.2)
            native.call("release")
            self.assertGreater(asked + first.result().valid_ms / 1000, time.monotonic() + 1)
            self.assertFalse(second.done())
            second.cancel()

    @within(LEASE_S)
    def test_cancelled_calls_leave_the_lock_free(self, lock):
        holder = self.acquire(lock)
        calls = [self.b.start("AcquireLock", lock=lock, wait_ms=LONG_MS) for _ in range(20)]
        wait_for_waiters(self.a, lock, len(calls))
        for call in calls:
            call.cancel()
        wait_for_waiters(self.a, lock, 0)
        self.assertTrue(self.is_renewed(holder))

    def test_call_that_is_cancelled_as_it_wins_leaves_the_lock_free(self):
        """A stopped gateway finds the grant and the cancellation together, unless the client is slow to send the latter."""

        def attempt(scale):
            lock = next(names)
            holder = self.b.AcquireLock(lock=lock)
            call = self.a.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
            wait_for_waiters(self.b, lock, 1)
            self.grid.servers[0].kill(signal.SIGSTOP)
            try:
                call.cancel()
                idle(MARGIN_S * scale)
                self.b.ReleaseLock(lock_token=holder.lock_token)
            finally:
                self.grid.servers[0].kill(signal.SIGCONT)
            if not self.b.AcquireLock(lock=lock, wait_ms=500).acquired:
                raise Late("a cancelled call keeps the lock")

        repeat_if_stalled(self, MARGIN_S, attempt)

    @within(GRACE_S)
    def test_long_poll_returns_before_its_deadline(self, lock):
        self.acquire(lock)
        self.assertFalse(self.b.AcquireLock(lock=lock, wait_ms=LONG_MS, timeout=1.2).acquired)

    @within(LEASE_S)
    def test_dropped_lock_is_lost_and_its_name_is_looked_up_again(self, lock):
        holder = self.acquire(lock)
        waiter = self.b.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
        wait_for_waiters(self.a, lock, 1)
        self.grid.mcomp("region", "drop", lock)
        self.grid.mcomp("region", "create", f"{lock}.data", 64, "--node", 1)
        with invariant():
            self.assertFalse(self.is_renewed(holder))
        self.assertGreater(waiter.result().fencing_token, holder.fencing_token)
        self.assertFalse(self.a.AcquireLock(lock=lock).acquired)
        with invariant():
            self.assertEqual(self.a.Read(region=f"{lock}.data", length=64).data, bytes(64))

    @within(LEASE_S)
    def test_forged_token_has_no_effect(self, lock):
        holder = self.acquire(lock)
        address = json.loads(self.grid.mcomp("--json", "lock", "list", lock).stdout)["address"]
        forged = forge_token(address, holder.fencing_token << 16 | 0xFFFF)
        with invariant():
            self.assertFalse(self.a.RenewLock(lock_token=forged).renewed)
        self.a.ReleaseLock(lock_token=forged)
        self.assertTrue(self.is_renewed(holder))
        self.assert_refused(
            Status.OUT_OF_RANGE, "not within the grid", self.a.RenewLock, lock_token=forge_token(2**64 - 8, 1)
        )
        self.assert_refused(Status.INVALID_ARGUMENT, "not valid", self.a.RenewLock, lock_token=forge_token(address, 0))

    def test_bad_requests(self):
        refuse = functools.partial(self.assert_refused, Status.INVALID_ARGUMENT)
        for method in (self.a.AcquireLock, self.a.WatchLock):
            refuse("lock is empty", method)
            for name in ("a\0b", "a" * 256):
                refuse("not a valid name", method, lock=name)
            for name in ("dict/x", "jobs/x", "log/x+8", "dict-1/x"):
                refuse("are reserved", method, lock=name)
            refuse("without leading zeros", method, lock="a+08")
            self.assert_refused(Status.NOT_FOUND, "missing", method, lock="missing+4096")
        refuse("holder has 257 bytes", self.a.AcquireLock, lock="a", holder="x" * 257)
        refuse("holder contains a NUL", self.a.AcquireLock, lock="a", holder="x\0")
        refuse("watch_token is not valid", self.a.WatchLock, lock="a", watch_token="x")
        for method in (self.a.RenewLock, self.a.ReleaseLock):
            refuse("lock_token is empty", method)
            refuse("lock_token is not valid", method, lock_token=self.a.WatchLock(lock="a").watch_token)


class AddedNode(GatewayCase):
    def test_a_token_works_at_a_gateway_that_does_not_know_its_node_yet(self):
        with Grid(nodes=3) as grid, contextlib.ExitStack() as stack:
            checker, renewer, releaser = clients = [stack.enter_context(Client(grid, node)) for node in range(3)]
            for client in clients:
                client.Read(address=0, length=1)
            added = stack.enter_context(Client(grid, grid.add_node()))
            added.CreateResource(name="far", size_bytes=4096, region={"node": 3})

            def use_lock():  # a stall may let the lease expire
                token = wait_until(lambda: added.AcquireLock(lock="far+64", wait_ms=30000).lock_token, what="the lock")
                is_held = (
                    checker.Transact(operations=[{"check_lock": {"lock_token": token}}]).committed
                    and renewer.RenewLock(lock_token=token).renewed
                )
                releaser.ReleaseLock(lock_token=token)
                self.assertFalse(added.RenewLock(lock_token=token).renewed)
                return is_held

            wait_until(use_lock, what="a lock that lasts for three calls")


class Restarts(GatewayCase):
    """Named locks are on the last node."""

    def test_lock_survives_its_gateway_and_its_node(self):
        with Grid(nodes=2) as grid:
            self.check_survival(grid)

    @within(GRACE_S)
    def check_survival(self, grid, lock):
        with Client(grid, 0) as first:
            grant = first.AcquireLock(lock=lock, holder="ana")
        grid.kill(0)
        grid.start(0)
        with Client(grid, 0) as client:
            self.assertFalse(client.AcquireLock(lock=lock, wait_ms=1300).acquired)  # a native lock would be free by now
            for number in (signal.SIGKILL, signal.SIGTERM):
                self.assertTrue(client.RenewLock(lock_token=grant.lock_token).renewed)
                self.assertEqual(holder_names(client.WatchLock(lock=lock)), ["ana"])
                grid.kill(1, number)
                grid.start(1)
                self.assertFalse(client.AcquireLock(lock=lock).acquired)
                self.assertEqual(client.WatchLock(lock=lock).holder_count, 1)
            client.ReleaseLock(lock_token=grant.lock_token)
            self.assertEqual(client.WatchLock(lock=lock).holder_count, 0)

    def test_restore_takes_the_lock_away(self):
        with Grid(snapd=True) as grid, Client(grid) as client:
            grant = client.AcquireLock(lock="leader")
            grid.mcomp("snapshot", "now")
            grid.mcomp("snapshot", "restore", "--yes", "newest")
            self.assertFalse(client.RenewLock(lock_token=grant.lock_token).renewed)
            later = wait_until(lambda: client.AcquireLock(lock="leader", wait_ms=LONG_MS).fencing_token)
            self.assertGreater(later, grant.fencing_token)

    def test_shutdown_ends_long_polls(self):
        with Grid(nodes=2) as grid:
            self.check_shutdown(grid)

    @within(GRACE_S)
    def check_shutdown(self, grid, lock):
        with Client(grid, 0) as leaving, Client(grid, 1) as staying:
            staying.AcquireLock(lock=lock, holder="ana")
            watch = leaving.start(
                "WatchLock", lock=lock, watch_token=leaving.WatchLock(lock=lock).watch_token, wait_ms=LONG_MS
            )
            waiter = leaving.start("AcquireLock", lock=lock, wait_ms=LONG_MS)
            wait_for_waiters(staying, lock, 1)
            with invariant():
                self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
            grid.start(0)
            self.assertEqual((waiter.exception(), watch.exception()), (None, None))
            self.assertFalse(waiter.result().acquired)
            self.assertEqual(holder_names(watch.result()), ["ana"])
            self.assertEqual(staying.WatchLock(lock=lock).waiter_count, 0)


class Limits(GatewayCase):
    @within(LEASE_S)
    def test_waiting_calls_leave_memory_for_the_release(self, lock):
        with Grid(server='max_buffers = "64MiB"') as grid, Client(grid) as holder, contextlib.ExitStack() as stack:
            token = holder.AcquireLock(lock=lock).lock_token
            calls = []

            def add_waiters():
                client = stack.enter_context(Client(grid))
                calls.extend(client.start("AcquireLock", lock=lock, wait_ms=LONG_MS) for _ in range(500))
                holder.RenewLock(lock_token=token)
                return [call.exception() for call in calls if call.done() and call.exception()]

            refusal = wait_until(add_waiters, what="a refusal")[0]
            self.assertEqual((refusal.code(), is_not_applied(refusal)), (Status.RESOURCE_EXHAUSTED, True))
            self.assertIn("calls with wait_ms", refusal.details())
            with invariant():
                self.assertEqual(len(holder.Read(address=0, length=1 << 19).data), 1 << 19)
            holder.ReleaseLock(lock_token=token)
            wait_until(
                lambda: any(call.done() and not call.exception() and call.result().acquired for call in calls),
                LONG_MS / 1000,
                "the next holder",
            )


class Rights(GatewayCase):
    def test_token_is_useless_to_other_users(self):
        with Grid(tls=True, start=False) as grid:
            full = 'read = "all"  write = "all"'
            grid.write_config(**{'user "ana"': full, 'user "bo"': full, 'user "cy"': 'read = "all"'})
            grid.start()
            with contextlib.ExitStack() as stack:
                clients = [
                    stack.enter_context(Client(grid, certificate=grid.authorities[grid.name].user(name)))
                    for name in ("ana", "bo", "cy")
                ]
                self.check_users(grid, clients)

    @within(GRACE_S)
    def check_users(self, grid, clients, lock):
        ana, bo, cy = clients
        token = ana.AcquireLock(lock=lock).lock_token
        self.assertEqual(cy.WatchLock(lock=lock).holder_count, 1)
        with invariant():
            self.assert_refused(Status.PERMISSION_DENIED, "write", cy.AcquireLock, lock=lock)
        for method in (cy.RenewLock, cy.ReleaseLock):
            with invariant():
                self.assert_refused(Status.PERMISSION_DENIED, "write", method, lock_token=token)
        for restart in (False, True):
            if restart:
                grid.kill(0)
                grid.start(0)
                wait_until(lambda: all(is_reachable(client) for client in clients))
            with invariant():
                self.assertFalse(bo.RenewLock(lock_token=token).renewed)
            bo.ReleaseLock(lock_token=token)
            self.assertFalse(bo.AcquireLock(lock=lock).acquired)
            self.assertTrue(ana.RenewLock(lock_token=token).renewed)


def is_reachable(client):
    try:
        client.WatchLock(lock="probe")
    except grpc.RpcError as error:
        return error.code() == Status.PERMISSION_DENIED
    return True


class Election:
    """Candidates that use all gateways in turn, and record for how long each term was promised to them."""

    CANDIDATES, RENEWALS = 3, 10

    def __init__(self, grid, ports):
        self.clients = [Client(grid, port=port) for port in ports]
        self.terms = []  # [fencing token, start, end]
        self.errors = []
        self.renewals = 0
        self.keep_leader, self.stopping = threading.Event(), threading.Event()
        self.threads = [threading.Thread(target=self.campaign, args=(i,)) for i in range(self.CANDIDATES)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        for client in self.clients:
            client.close()

    def call(self, turns, method, **fields):
        """Calls the gateways in turn until one responds. Returns the response and when its request was sent, or None at
        the end of the election."""
        message = getattr(api, f"{method}Request")(**fields)
        while not self.stopping.is_set():
            sent = time.monotonic()
            try:
                return next(turns).stub(method)(message, timeout=PATIENCE_S), sent
            except grpc.RpcError as error:
                if is_not_applied(error) and error.code() not in (
                    Status.UNAVAILABLE,
                    Status.DEADLINE_EXCEEDED,
                    Status.CANCELLED,
                ):
                    self.errors.append(error)
                idle(0.02)
        return None, 0

    def campaign(self, number):
        turns = itertools.islice(itertools.cycle(self.clients), number, None)
        while not self.stopping.is_set():
            grant, sent = self.call(turns, "AcquireLock", lock="leader", holder=str(number), wait_ms=1000)
            if not grant or not grant.acquired:
                continue
            term = [grant.fencing_token, time.monotonic(), sent + grant.valid_ms / 1000]
            self.terms.append(term)
            for renewals in itertools.count():
                if renewals >= self.RENEWALS and not self.keep_leader.is_set():
                    term[2] = min(term[2], time.monotonic())
                    self.call(turns, "ReleaseLock", lock_token=grant.lock_token)
                    break
                renewal, sent = self.call(turns, "RenewLock", lock_token=grant.lock_token)
                if not renewal or not renewal.renewed:
                    break
                term[2] = sent + renewal.valid_ms / 1000
                self.renewals += 1
                idle(0.02)

    def wait_for_renewals(self):
        wanted = self.renewals + 3
        wait_until(lambda: self.renewals >= wanted, what="a leader")

    def leader_survives(self, fault):
        self.keep_leader.set()
        self.wait_for_renewals()
        terms = len(self.terms)
        fault()
        self.wait_for_renewals()
        survived = len(self.terms) == terms
        self.keep_leader.clear()
        wait_until(lambda: len(self.terms) > terms, what="the next leader")
        return survived


class Elections(GatewayCase):
    def check_election(self, grid, ports, faults):
        with Election(grid, ports) as election:
            for fault in faults * case.scale(3):
                wait_until(functools.partial(election.leader_survives, fault), what=f"a leader that survives {fault}")
        self.assertEqual(election.errors, [])
        terms = sorted(election.terms)
        for (number, _, end), (next_number, next_start, _) in itertools.pairwise(terms):
            self.assertLess(number, next_number)
            self.assertLessEqual(end, next_start, "two leaders at once")

    def test_restarts(self):
        with Grid(nodes=2) as grid:

            def restart(node, number):
                grid.kill(node, number)
                grid.start(node)

            faults = [
                functools.partial(restart, node, number)
                for node in range(2)
                for number in (signal.SIGKILL, signal.SIGTERM)
            ]
            self.check_election(grid, [grid.port(0), grid.port(1)], faults)

    def test_takeover(self):
        with Pairs(nodes=2) as grid:

            def find_primary():
                """Asks the primary last, since it drops a backup that stalls, and that one could not take over."""
                grid.wait_for_copies()
                second = grid.serves(1, second=True)
                status = grid.status(1, second=second)
                return (status.get("copy_role"), status.get("copies")) == (PRIMARY, 2) and (
                    "second" if second else "home"
                )

            def kill_primary():
                if wait_until(find_primary, what="a primary with a backup") == "second":
                    grid.kill_second(1)
                    grid.start_second(1)
                else:
                    grid.kill(1)
                    wait_until(lambda: grid.serves(1, second=True), what="the takeover")
                    grid.start(1)

            self.check_election(grid, [grid.port(0), grid.second_port(1)], [kill_primary])


if __name__ == "__main__":
    case.main()
