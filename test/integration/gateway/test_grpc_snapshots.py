#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""TakeSnapshot, ListSnapshots and FetchSnapshot, with a stock gRPC client."""

import contextlib
import json
import os
import random
import signal
import socket
from pathlib import Path

from lib import case
from lib.gateway import Client, GatewayCase, Status, grpc, is_not_applied
from lib.grid import Grid, sanitized
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.snapshots import COLLECT, HEADER_BYTES, SCHEMA, File, directory, is_late, repeat_if_late, status
from lib.stalls import Late
from lib.waiting import PATIENCE_S, own_memory_bytes, wait_until
from lib.wire import STATUS, decode, encode, frame, take_varint

MIB = 1 << 20
FETCHES_PER_USER = 8
FETCH_THREADS = 4
SMALL_WINDOW = [("grpc.http2.bdp_probe", 0)]  # the client then receives little more than it reads


class SeparateDisks(Grid):
    """Each node has a snapshot directory of its own."""

    def config_files(self, text):
        return dict.fromkeys(
            [self.config, *(self.path(f"machine{node}/mcomp.cfg") for node in range(self.nodes))], text
        )

    def launch_snapd(self, node=0, arguments=(), launcher=(), pass_fds=(), environment=None):
        common, self.config = self.config, self.path(f"machine{node}/mcomp.cfg")
        try:
            return super().launch_snapd(node, arguments, launcher, pass_fds, environment)
        finally:
            self.config = common

    def copy_on(self, node, name):
        return Path(self.path(f"machine{node}/snapshots/{name}"))

    def wait_for_copy(self, node, name):
        wait_until(
            lambda: self.copy_on(node, name).exists() and not status(self)["files_without_copy"], what="the copies"
        )


def take(client, label=None):
    """Takes a snapshot. Repeats the call if a stall made a round or a process miss its time limit."""

    def attempt():
        try:
            return (client.TakeLabeledSnapshot(label=label) if label else client.TakeSnapshot()).snapshot
        except grpc.RpcError as error:
            if error.code() in (Status.UNAVAILABLE, Status.UNKNOWN):
                raise Late(error.details()) from error
            raise

    return repeat_if_late(attempt)


def list_page(client, unreachable=(), **fields):
    """Returns a page of the list. Repeats the call if a stall made a node count as unreachable."""

    def attempt():
        page = client.ListSnapshots(**fields)
        if list(page.unreachable_nodes) != list(unreachable):
            raise Late(f"unreachable nodes: {page.unreachable_nodes}")
        return page

    return repeat_if_late(attempt)


def join(responses):
    return b"".join(response.data for response in responses)


def fetch(client, **fields):
    return join(client.FetchSnapshot(**fields))


def fill(grid, size):
    data = random.Random(size).randbytes(size)
    grid.mcomp("write", 0, stdin=data)
    return data


def count_workers(server):
    count = 0
    for name in Path(f"/proc/{server.pid}/task").glob("*/comm"):
        with contextlib.suppress(OSError):  # other threads come and go
            count += name.read_text() == "grpc-worker\n"
    return count


class SnapshotCase(GatewayCase):
    def connect(self, grid, node=0, **options):
        return self.enterContext(Client(grid, node, options=SMALL_WINDOW, **options))

    def assert_snapshot_of(self, grid, content, data):
        """Asserts that the command line verifies the file, and reads these bytes from its start."""
        path = Path(grid.path("fetched.mcsnap"))
        path.write_bytes(content)
        grid.mcomp("snapshot", "verify", path)
        self.assertTrue(
            grid.mcomp("snapshot", "read", path, 0, len(data)).stdout == data, "the snapshot has other data"
        )


class Contents(SnapshotCase):
    def check_fetch(self, grid, data, gateways):
        """Takes a snapshot, and checks that each gateway streams the same file as `mcomp snapshot fetch` writes."""
        snapshot = take(gateways[-1])
        expected = grid.mcomp("snapshot", "fetch", snapshot.name, "-").stdout
        self.assert_snapshot_of(grid, expected, data)
        self.assertEqual(snapshot.time_ms, File(grid.path("fetched.mcsnap")).header["cut_utc_ns"] // 1000000)
        self.assertEqual(snapshot.size_bytes, os.path.getsize(os.path.join(directory(grid), snapshot.name)))
        for client in gateways:
            responses = list(client.FetchSnapshot())
            self.assertTrue(join(responses) == expected, "the gateway and the command fetch different bytes")
            self.assertEqual(responses[0].snapshot, snapshot)
            self.assertFalse(any(response.HasField("snapshot") for response in responses[1:]))
            self.assertLessEqual(max(len(response.data) for response in responses), MIB)

    def test_empty_sparse_and_full_grids_with_and_without_compression(self):
        for compression in ("none", "zstd"):
            with Grid(
                nodes=2, segment_size=2 * MIB + 4096, snapd=True, snapshot=f'interval = 0 compression = "{compression}"'
            ) as grid:
                gateways = [self.connect(grid, node) for node in range(2)]
                for data in (
                    bytes(MIB),
                    (b"x" + bytes(399999)) * 10,
                    random.Random(1).randbytes(3 * MIB) + b"text" * (MIB // 4),
                ):
                    grid.mcomp("write", 0, stdin=data)
                    self.check_fetch(grid, data, gateways)

    def test_abandoned_snapshot_is_marked_and_fails_with_max_age(self):
        with Grid(snapd=True) as grid:
            client = self.connect(grid)
            good, _ = take(client), take(client)
            self.assertTrue(fetch(client, max_age_ms=3600000))
            grid.mcomp("snapshot", "restore", "--yes", good.name)
            self.assertEqual([snapshot.abandoned for snapshot in list_page(client).snapshots], [True, False])
            first, *_ = client.FetchSnapshot()
            self.assertIn("is abandoned", first.warning)
            for max_age_ms, code in ((3600000, Status.FAILED_PRECONDITION), (-1, Status.INVALID_ARGUMENT)):
                with self.assertRaises(grpc.RpcError) as caught:
                    fetch(client, max_age_ms=max_age_ms)
                self.assertEqual(caught.exception.code(), code)

    def test_a_grid_that_has_grown(self):
        with SeparateDisks(nodes=1, snapd=True) as grid:
            first = self.connect(grid)
            small = take(first)
            added = self.connect(grid, grid.add_node())
            data = fill(grid, 2 * MIB)
            name = take(added).name
            grid.wait_for_copy(1, name)
            self.assertEqual(len(fetch(added, name=small.name)), small.size_bytes)
            grid.kill_snapd(0)
            self.assert_snapshot_of(grid, fetch(first), data)

    def test_two_copies_and_a_journal_after_a_takeover(self):
        class JournaledGrid(ReplicatedGrid):
            def config_text(self, *arguments, **options):
                return 'journal = "always"\n' + super().config_text(*arguments, **options)

        with JournaledGrid(snapd=True) as grid:
            data = fill(grid, 3 * MIB)
            grid.wait_for_two_copies()  # a slow backup may have been left behind
            grid.kill_process(0, HOME)
            grid.mcomp("write", 0, stdin=data[:1])  # returns after the takeover
            self.check_fetch(grid, data, [self.connect(grid, port=grid.address(node, SECOND)[1]) for node in range(2)])


class Resuming(SnapshotCase):
    """Both nodes have a copy of a snapshot that is much larger than the buffers between them and the caller."""

    def setUp(self):
        self.grid = self.enterContext(
            SeparateDisks(nodes=2, segment_size=5 * MIB, snapd=True, server='stall_timeout = "1h"')
        )
        self.data = fill(self.grid, 10 * MIB)
        self.client = self.connect(self.grid)
        self.take_and_copy()

    def take_and_copy(self):
        self.name = take(self.client).name
        self.grid.wait_for_copy(1, self.name)

    def start_fetch(self):
        """Returns a stream that has stalled, and the bytes that were read from it."""
        stream = self.client.FetchSnapshot(name=self.name)
        received = next(stream).data + next(stream).data
        return stream, received

    def damage(self, node, address):
        """Flips a bit of the data at this address in a node's copy."""
        path = self.grid.copy_on(node, self.name)
        with open(path, "r+b") as file:
            file.seek(path.read_bytes().index(self.data[address : address + 32]))
            file.write(bytes([self.data[address] ^ 1]))

    def test_any_offset_at_any_node(self):
        whole = fetch(self.client, name=self.name)
        other = self.connect(self.grid, 1)
        for offset in (1, HEADER_BYTES, MIB + 12345, len(whole) - 65, len(whole) - 1, len(whole)):
            responses = list(other.FetchSnapshot(name=self.name, offset=offset))
            self.assertTrue(join(responses) == whole[offset:], f"wrong bytes from offset {offset}")
            self.assertEqual(responses[0].snapshot.name, self.name)
            self.assertGreaterEqual(
                sum(not response.data for response in responses),
                offset // (2 * MIB),
                "the stream was silent while skipping",
            )
        for offset in (len(whole) + 1, (1 << 63) - 1):
            self.assert_refused(
                Status.OUT_OF_RANGE, f"has only {len(whole)} bytes", other.FetchSnapshot, name=self.name, offset=offset
            )

    def test_resume_at_another_node_after_the_machine_has_failed(self):
        stream, received = self.start_fetch()
        self.grid.kill(0)
        self.grid.kill_snapd(0)
        with self.assertRaises(grpc.RpcError):
            for response in stream:
                received += response.data
        self.assert_snapshot_of(
            self.grid, received + fetch(self.connect(self.grid, 1), name=self.name, offset=len(received)), self.data
        )

    def test_the_stream_outlives_its_sources(self):
        stream, received = self.start_fetch()
        self.grid.kill_snapd(0)
        received += b"".join(next(stream).data for _ in range(4))
        self.grid.start_snapd(0)
        self.grid.kill_snapd(1)
        self.assert_snapshot_of(self.grid, received + join(stream), self.data)

    def test_a_copy_that_appears_during_the_fetch_is_used(self):
        copy = self.grid.copy_on(1, self.name)
        hidden = copy.rename(self.grid.path("hidden"))
        self.grid.kill_snapd(1)
        stream, received = self.start_fetch()
        hidden.rename(copy)
        self.grid.start_snapd(1)
        self.grid.kill_snapd(0)
        self.assert_snapshot_of(self.grid, received + join(stream), self.data)

    def test_damaged_copies(self):
        self.damage(0, 2 * MIB)
        self.damage(1, 7 * MIB)

        def uses_both_copies():  # A node that is slow to offer its copy is left out.
            try:
                return fetch(self.client, name=self.name)
            except grpc.RpcError as error:
                self.assertEqual(error.code(), Status.DATA_LOSS, error.details())
                return None

        self.assert_snapshot_of(self.grid, wait_until(uses_both_copies), self.data)
        self.assertIn("one copy is damaged", self.grid.servers[0].log())
        self.damage(0, 7 * MIB)
        self.assert_refused(Status.DATA_LOSS, "are lost|damaged", self.client.FetchSnapshot)

    def test_a_snapshot_that_is_deleted_during_the_fetch(self):
        def delete_during_a_fetch():
            stream, _ = self.start_fetch()
            for node in (0, 1):  # Both processes are down at once, since one would get the file back from the other.
                self.grid.kill_snapd(node)
            for node in (0, 1):
                self.grid.copy_on(node, self.name).unlink()
            self.grid.start_snapd()
            self.assertRaises(grpc.RpcError, join, stream)
            if stream.code() != Status.UNAVAILABLE:
                return stream
            self.take_and_copy()  # the gateway gave up before the processes were back
            return None

        failed = wait_until(delete_during_a_fetch)
        self.assert_refused(Status.NOT_FOUND, "was deleted during the fetch", lambda: failed)

    def test_callers_that_do_not_read_hold_little_memory_and_no_thread(self):
        server = self.grid.servers[0].pid
        before = own_memory_bytes(server)
        stalled = [self.start_fetch()[0] for _ in range(FETCHES_PER_USER - 1)]
        self.assert_snapshot_of(self.grid, fetch(self.client), self.data)
        stalled.append(self.start_fetch()[0])
        if not sanitized():
            self.assertLess(own_memory_bytes(server) - before, FETCHES_PER_USER * 7 * MIB)
        self.assert_refused(
            Status.RESOURCE_EXHAUSTED, "already has 8 calls of FetchSnapshot", self.client.FetchSnapshot
        )
        stalled[0].cancel()

        def is_admitted():
            try:
                return fetch(self.client)
            except grpc.RpcError as error:
                self.assertEqual(error.code(), Status.RESOURCE_EXHAUSTED)
                return None

        wait_until(is_admitted, what="the cancelled call to end")

    def test_shutdown_ends_fetches_that_wait_for_the_caller_or_for_a_node(self):
        stalled, _ = self.start_fetch()
        for node in (0, 1):
            self.grid.snapds[node].kill(signal.SIGSTOP)
            self.addCleanup(self.grid.snapds[node].kill, signal.SIGCONT)
        waiting = [self.client.FetchSnapshot() for _ in range(FETCHES_PER_USER - 1)]
        self.client.GetGrid()  # on the same connection, so the fetches have arrived
        helpers = self.grid.nodes  # a step queries the nodes in parallel, on threads that inherit its name
        self.assertLessEqual(count_workers(self.grid.servers[0]), FETCH_THREADS * (1 + helpers) + 1)
        self.assertEqual(self.grid.kill(0, signal.SIGTERM), 0)
        for stream in (*waiting, stalled):
            with self.assertRaises(grpc.RpcError) as caught:
                join(stream)
            self.assertEqual(caught.exception.code(), Status.UNAVAILABLE)


class Listing(SnapshotCase):
    def test_pages_list_each_intact_snapshot_once(self):
        with SeparateDisks(nodes=2, snapd=True, snapshot="interval = 0 keep = 100") as grid:
            client = self.connect(grid, 1)
            self.assertEqual(list(list_page(client).snapshots), [])
            taken = [take(client) for _ in range(5)][::-1]
            grid.wait_for_copy(1, taken[0].name)
            self.assertEqual(
                [file["file"] for file in json.loads(grid.mcomp("snapshot", "list", "--json").stdout)],
                [one.name for one in taken],
            )
            whole = list_page(client, page_size=5)
            self.assertEqual((list(whole.snapshots), whole.next_page_token), (taken, ""))

            first = list_page(client, page_size=2)
            self.assertEqual(list(first.snapshots), taken[:2])
            newer = take(client)
            grid.wait_for_copy(1, newer.name)
            grid.snapds[0].kill(signal.SIGSTOP)  # the leader would restore one copy from the other
            for node in (0, 1):
                grid.copy_on(node, taken[1].name).unlink()  # the one that the token names
                os.truncate(grid.copy_on(node, taken[2].name), 100)
            os.truncate(grid.copy_on(0, taken[3].name), 100)
            grid.snapds[0].kill(signal.SIGCONT)
            second = list_page(self.connect(grid, 0), page_size=2, page_token=first.next_page_token)
            self.assertEqual((list(second.snapshots), second.next_page_token), (taken[3:], ""))

            grid.kill_snapd(0)
            self.assertEqual(list(list_page(client, unreachable=[0], page_size=1).snapshots), [newer])
            self.assert_refused(
                Status.INVALID_ARGUMENT, "page_size .* at most 1000", client.ListSnapshots, page_size=1001
            )
            self.assert_refused(
                Status.INVALID_ARGUMENT,
                "page_token is not valid",
                client.ListSnapshots,
                page_token=first.next_page_token[:-2],
            )


class Errors(SnapshotCase):
    def test_missing_snapshots_and_processes(self):
        with Grid(snapd=True) as grid:
            client = self.connect(grid)
            self.assert_refused(Status.NOT_FOUND, "take one with TakeSnapshot", client.FetchSnapshot)
            name = take(client).name
            absent = f"{grid.name}-0000ff00-20260203T101112Z.mcsnap"
            self.assert_refused(Status.NOT_FOUND, "ListSnapshots shows", client.FetchSnapshot, name=absent)
            for invalid in ("newest", "@1", f"../{name}", f"{name}\0", "x" * 300):
                self.assert_refused(
                    Status.INVALID_ARGUMENT, "name is not that of a snapshot", client.FetchSnapshot, name=invalid
                )
            self.assert_refused(Status.INVALID_ARGUMENT, "offset requires name", client.FetchSnapshot, offset=1)
            os.truncate(os.path.join(directory(grid), take(client).name), 100)
            self.assert_refused(Status.DATA_LOSS, f"to use the one before it, name {name}", client.FetchSnapshot)
            grid.kill_snapd(0)
            for method in (client.TakeSnapshot, client.ListSnapshots, client.FetchSnapshot):
                self.assert_refused(Status.UNAVAILABLE, "snapshot process of node 0", method)

    def test_a_grid_without_snapshot_processes(self):
        with Grid() as grid:
            client = self.connect(grid)
            for method in (client.TakeSnapshot, client.ListSnapshots, client.FetchSnapshot):
                self.assert_refused(Status.FAILED_PRECONDITION, "give each node a snapshot_address", method)

    def test_a_process_that_cannot_impersonate_gets_no_other_request(self):
        with (
            Grid(snapd=True, start=False, tls=False) as grid,
            socket.create_server(("127.0.0.1", grid.snapshot_port())) as old_process,
        ):
            grid.start()
            old_process.settimeout(PATIENCE_S)
            call = self.connect(grid).start("TakeSnapshot")
            with old_process.accept()[0] as connection:
                received = connection.recv(4096)
                request = decode("Request", received[take_varint(received, 0)[1] :], SCHEMA)
                self.assertIn("impersonate", request)
                connection.sendall(
                    frame(encode("Response", {"id": request["id"], "status": STATUS["UNIMPLEMENTED"]}, SCHEMA))
                )
                self.assertEqual(connection.recv(4096), b"")
            self.assert_refused(Status.UNIMPLEMENTED, "node 0", call.result)

    def test_each_method_has_the_rights_of_its_caller(self):
        with Grid(nodes=2, snapd=True, tls=True, start=False) as grid:
            users = {
                "reader": 'read = "all"',
                "operator": "snapshots = true",
                "backup": 'snapshots = true  read = "all"',
            }
            grid.write_config(**{f'user "{name}"': rights for name, rights in users.items()})
            grid.start()
            grid.start_snapd()
            reader, operator, backup = (
                self.connect(grid, 1, certificate=grid.authorities[grid.name].user(name)) for name in users
            )
            data = fill(grid, 2 * MIB)
            snapshot = take(operator)
            self.assertEqual(list(list_page(operator).snapshots), [snapshot])
            self.assert_snapshot_of(grid, fetch(backup), data)
            for method in (reader.TakeSnapshot, reader.ListSnapshots, reader.FetchSnapshot, operator.FetchSnapshot):
                self.assert_refused(Status.PERMISSION_DENIED, "snapshots = true", method)

            labeled = take(backup, "best")
            take(operator, "best")
            self.assertEqual(
                [one.name for one in list_page(backup).snapshots if one.labels == ["best"]], [labeled.name]
            )
            self.assertEqual([*backup.FetchSnapshot(name="best")][0].snapshot.name, labeled.name)
            self.assert_refused(Status.INVALID_ARGUMENT, "offset", lambda: backup.FetchSnapshot(name="best", offset=1))
            self.assert_refused(
                Status.PERMISSION_DENIED, "snapshots = true", lambda: operator.FetchSnapshot(name="best")
            )
            self.assert_refused(Status.INVALID_ARGUMENT, "not a valid label", lambda: backup.TakeLabeledSnapshot())
            self.assertEqual(list_page(backup).lost_labels, [])
            os.remove(os.path.join(directory(grid), labeled.name))
            self.assertEqual([list_page(user).lost_labels for user in (backup, operator)], [["best"], []])
            backup.DeleteLabel(label="best")
            self.assert_refused(Status.NOT_FOUND, "no label", lambda: backup.DeleteLabel(label="best"))
            grid.kill_snapd(0)
            self.assert_refused(Status.PERMISSION_DENIED, "fetch snapshots", operator.FetchSnapshot, name=snapshot.name)


class SlowSnapshots(SnapshotCase):
    def test_waiting_calls_leave_the_worker_threads_free(self):
        with Grid(segment_size="64MiB", snapd=True, snapshot='interval = 0 rate_limit = "1MiB"') as grid:
            client = self.connect(grid)
            calls = []

            def lists_during_a_snapshot():
                calls[:] = [call for call in calls if not call.done()]  # a round may have missed a time limit
                calls.extend([client.start("TakeSnapshot") for _ in range(8 - len(calls))])
                if status(grid)["phase"] != COLLECT:
                    return False
                self.assertEqual(list(list_page(client).snapshots), [])
                return not any(call.done() for call in calls)

            wait_until(lists_during_a_snapshot, what="the collection")
            self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
            errors = [call.exception() for call in calls]
            self.assertTrue(
                any(
                    is_late(error.details()) or (error.code() == Status.UNKNOWN and not is_not_applied(error))
                    for error in errors
                ),
                errors,
            )


if __name__ == "__main__":
    case.main()
