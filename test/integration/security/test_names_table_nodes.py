#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The name table while nodes are slow, down, restored, replaced, added, reloaded or older."""

import math
import signal
import socket
import threading

from lib import case
from lib.journaled import Journaled
from lib.name_table import ENTRY_BYTES, MARKER, PAGE, USERS, NameTableCase, settled
from lib.names import RELOADED, NamesGrid, NamesPairs
from lib.restorer import Restorer
from lib.waiting import PATIENCE_S, wait_until
from lib.wire import Connection

SEGMENT = 8 << 20
COMPLETE, SERVE = 1, 2


class SlowLine:
    """A TCP proxy that can hold back what the server sends."""

    def __init__(self, target):
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.changed = threading.Condition()
        self.arrived, self.may_pass = 0, math.inf  # numbers of responses
        self.acceptor = threading.Thread(target=self.accept)
        self.acceptor.start()

    def close(self):
        self.release()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.acceptor.join()
        self.listener.close()

    def accept(self):
        while True:
            try:
                client = self.listener.accept()[0]
            except OSError:
                return
            threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client):
        with client, socket.socket() as server:
            if server.connect_ex(("127.0.0.1", self.target)) == 0:
                requests = threading.Thread(target=self.copy, args=(client, server, False), daemon=True)
                requests.start()
                self.copy(server, client, True)
                requests.join()

    def copy(self, source, to, may_hold):
        try:
            while data := source.recv(1 << 16):
                if may_hold:
                    self.wait_for_release()
                to.sendall(data)
            to.shutdown(socket.SHUT_WR)
        except OSError:  # the peer has closed
            pass

    def wait_for_release(self):
        with self.changed:
            number = self.arrived = self.arrived + 1
            self.changed.notify_all()
            self.changed.wait_for(lambda: number <= self.may_pass)

    def hold_next_response(self):
        """Releases the responses that are being held, and returns when the next one is."""
        with self.changed:
            self.may_pass = self.arrived
            self.changed.notify_all()
            if not self.changed.wait_for(lambda: self.arrived > self.may_pass, PATIENCE_S):
                raise AssertionError("the node does not poll")

    def release(self):
        with self.changed:
            self.may_pass = math.inf
            self.changed.notify_all()


class Case(NameTableCase):
    def start(self, kind=NamesGrid, users=USERS, **options):
        self.grid = self.enterContext(kind(users, **{"nodes": 2, "segment_size": str(SEGMENT), **options}))

    def create_and_use(self, name="shop:data", **fields):
        """Returns the address of a new region, and a connection on which its user has written to it."""
        self.region = self.create("root", name, **fields)
        shop = self.connect("shop")
        self.ok(shop, "write", address=self.region.address, data=b"shop's! ")
        return self.region.address, shop

    def reload(self, node):
        server = self.grid.servers[node]
        before = server.log().count(RELOADED)
        server.kill(signal.SIGHUP)
        wait_until(lambda: server.log().count(RELOADED) > before, what="the reload")


class LateFetches(Case):
    """Node 0 reaches the directory's node through a proxy."""

    def setUp(self):
        self.start(start=False)
        self.line = SlowLine(self.grid.port(1))
        self.addCleanup(self.line.close)
        with (
            open(self.grid.config, encoding="utf-8") as shared,
            open(self.grid.path("node-0.cfg"), "w", encoding="utf-8") as own,
        ):
            own.write(shared.read().replace(f':{self.grid.port(1)}"', f':{self.line.port}"'))
        self.grid.start(1)
        shared_path, self.grid.config = self.grid.config, own.name
        self.grid.start(0)
        self.grid.config = shared_path

    def test_a_new_epoch_does_not_accept_a_fetch_that_began_earlier(self):
        address, shop = self.create_and_use()
        root = self.connect("root")
        self.line.hold_next_response()
        self.ok(self.connect("root", 1), "write", address=self.entry_address(self.region), data=bytes(ENTRY_BYTES))
        renewal = root.send("new_region_epoch")
        root.send("status")
        early = root.receive()
        self.line.release()
        answer = next(answer for answer in (early, root.receive()) if answer["id"] == renewal)
        if answer["status"] != "OK":  # the machine has stalled
            self.ok(root, "new_region_epoch")
        self.assertEqual(self.status_of_read(shop, address), "PERMISSION_DENIED")

    def test_a_fetch_does_not_survive_a_restore(self):
        address, shop = self.create_and_use()
        self.line.hold_next_response()
        with Restorer(self.grid, 1, tls=True) as restorer:
            answers = [restorer.begin(node) for node in (0, 1)]
            answers += [restorer.data(node, node * SEGMENT, zeros=SEGMENT) for node in (0, 1)]
            answers += [restorer.end(node, phase) for phase in (COMPLETE, SERVE) for node in (0, 1)]
        self.assertEqual({answer["status"] for answer in answers}, {"OK"})
        self.ok(self.connect("root"), "write", address=address, data=MARKER)
        # the node has now received the entries from before the restore, and no later ones
        self.line.hold_next_response()
        read = shop.send("read", address=address, length=8)
        shop.send("status")
        early = shop.receive()
        self.line.release()
        answer = next(answer for answer in (early, shop.receive()) if answer["id"] == read)
        self.assertIn(answer["status"], ("PERMISSION_DENIED", "UNAVAILABLE"))
        self.assertEqual(self.status_of_read(shop, address), "PERMISSION_DENIED")


class DirectoryNode(Case):
    def test_while_it_is_down_known_regions_work_and_no_memory_is_reused(self):
        self.start()
        address, shop = self.create_and_use()
        root = self.connect("root")
        self.grid.kill(1)
        unknown = shop.send("read", address=address + PAGE, length=8)
        shop.send("read", address=address, length=8)
        self.assertEqual(root.call("new_region_epoch")["status"], "UNAVAILABLE")
        answers = {answer["id"] == unknown: answer for answer in (shop.receive(), shop.receive())}
        self.assertEqual((answers[False]["status"], answers[True]["status"]), ("OK", "UNAVAILABLE"))
        self.assertIn("node 1, which holds the region directory", answers[True]["message"])
        self.assertEqual(shop.call("read", address=address, length=8)["status"], "OK")
        self.grid.kill(0)
        self.grid.restart(0)
        self.assertEqual(self.connect("node").call("list_regions", cached=True)["status"], "NOT_FOUND")
        shop = self.connect("shop")
        shop.send("read", address=address, length=8)
        self.grid.restart(1)
        self.assertIn(shop.receive()["status"], ("OK", "UNAVAILABLE"))
        self.assertEqual(self.status_of_read(shop, address), "OK")

    def test_while_it_is_being_restored_a_new_epoch_suspends_the_table(self):
        self.start()
        address, shop = self.create_and_use()
        with Restorer(self.grid, 1, tls=True) as restorer:
            self.assertEqual(restorer.begin(1)["status"], "OK")
            self.assertEqual(shop.call("read", address=address + PAGE, length=8)["status"], "UNAVAILABLE")
            self.assertEqual(shop.call("read", address=address, length=8)["status"], "OK")
            self.ok(self.connect("root"), "new_region_epoch")
            self.assertEqual(shop.call("read", address=address, length=8)["status"], "UNAVAILABLE")
            self.assertEqual(
                len(self.ok(self.connect("node"), "list_regions", cached=True)["list_regions"]["regions"]), 1
            )
        self.assertEqual(self.status_of_read(shop, address), "OK")

    def test_a_table_may_need_several_messages(self):
        self.start(server='max_message = "4KiB"')
        regions = [
            self.create("root", f"shop:{number}", 64, in_place=True, address=number * PAGE) for number in range(20)
        ]
        shop = self.connect("shop")
        self.assertEqual({self.status_of_read(shop, region.address) for region in regions}, {"OK"})
        self.assertNotEqual(self.at_directory("node", "list_regions")["next_slot"], 0)


class Settings(Case):
    def test_the_first_and_the_last_pattern(self):
        by_range = {"shop": 'read = "4MiB..5MiB"'}
        self.start(users=by_range)
        region = self.create("root", "shop:data")
        shop, node = self.connect("shop"), self.connect("node")
        self.assertEqual(node.call("list_regions", cached=True)["status"], "NOT_FOUND")
        self.grid.set_users(USERS)
        self.assertEqual(self.status_of_read(shop, region.address), "OK")
        self.grid.set_users(by_range)
        self.assertEqual(self.status_of_read(shop, region.address), "PERMISSION_DENIED")
        self.drop(region)
        self.assertEqual(self.create("root", "bank:data").address, region.address)
        self.assertEqual(node.call("list_regions", cached=True)["status"], "NOT_FOUND")
        self.grid.set_users(USERS)
        self.assertEqual(self.status_of_read(shop, region.address), "PERMISSION_DENIED")

    def test_a_pattern_counts_only_if_the_directorys_node_has_one_too(self):
        self.start(users={**USERS, "shop": 'names = "cart"  quota = "1MiB"'})
        region = self.create("root", "shop:data")
        self.grid.users = USERS
        self.grid.write_config()
        self.reload(0)
        shop = self.connect("shop")
        self.assertIn(
            "no pattern matches it in the mcomp.cfg of node 1",
            settled(shop, "read", address=region.address, length=8)["message"],
        )
        self.reload(1)
        self.assertEqual(self.status_of_read(shop, region.address), "OK")


class JournaledNamesGrid(NamesGrid, Journaled):
    pass


class OtherNodes(Case):
    def test_an_added_node_has_a_table(self):
        self.start(nodes=1, migration="full")
        address, shop = self.create_and_use()
        self.grid.authorities[self.grid.name].node(1)
        self.grid.add_node()
        self.grid.mcomp_as("shop", "region", "create", "shop:added", "4KiB", "--node", "1")
        self.assertEqual(self.status_of_read(self.connect("shop", 1), SEGMENT), "OK")
        self.assertEqual(self.status_of_read(self.connect("bank", 1), SEGMENT), "PERMISSION_DENIED")
        self.assertEqual(self.status_of_read(shop, address), "OK")

    def take_over(self, node):
        self.grid.wait_for_copies(node)
        self.grid.kill(node)
        wait_until(lambda: self.grid.serves(node, second=True), what="the takeover")

    def test_takeovers_of_the_directorys_node_and_of_a_data_node(self):
        self.start(NamesPairs, nodes=3)
        self.grid.mcomp_as("shop", "region", "create", "shop:data", "4KiB", "--node", "0")
        self.take_over(2)
        self.grid.mcomp_as("bank", "region", "create", "bank:data", "4KiB", "--node", "0")
        self.grid.mcomp_as("bank", "write", "bank:data", stdin=MARKER)
        self.grid.restart(2)  # the next takeover needs its vote
        self.grid.wait_for_copies(2)
        self.take_over(0)
        self.assertEqual(self.grid.mcomp_as("bank", "read", "bank:data", "8").stdout, MARKER)
        with Connection(self.grid.second_port(0), tls=True, environment=self.grid.environment_of("shop")) as shop:
            self.assertEqual([self.status_of_read(shop, address) for address in (0, PAGE)], ["OK", "PERMISSION_DENIED"])

    def test_a_power_cut_does_not_bring_back_an_owner(self):
        self.start(JournaledNamesGrid, nodes=1, root='journal = "1s"')
        address, _ = self.create_and_use()
        self.drop(self.region)
        self.assertEqual(self.create("bank", "bank:data").address, address)
        self.grid.cut_power(0)
        self.grid.restart(0)
        self.assertEqual(self.ok(self.connect("bank"), "read", address=address, length=8)["read"]["data"], bytes(8))
        self.assertEqual(self.status_of_read(self.connect("shop"), address), "PERMISSION_DENIED")


if __name__ == "__main__":
    case.main()
