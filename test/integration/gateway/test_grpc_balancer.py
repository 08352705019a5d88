#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Behind nginx with the manual's configuration, a rolling restart fails no read and loses no job."""

import collections
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import threading
import time
import unittest

from lib import case
from lib.gateway import Client, api, grpc
from lib.grid import Grid, Port
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import PATIENCE_S, idle, wait_until

EXAMPLE = pathlib.Path(__file__).resolve().parents[3] / "docs/examples/grpc/nginx.conf"
NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin:/usr/local/libexec/mcomp-test")
MAIN_CONFIG = """
daemon off; master_process off; pid nginx.pid; error_log error.log;
events {}
http {
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    include mcomp.conf;
}
"""
DRAIN_S = 2  # a gateway that stops gives its calls this long
ADDRESSES = [node * (16 << 20) + (8 << 20) for node in range(3)]


@contextlib.contextmanager
def balancer(grid, ports, short_timeout=f"{PATIENCE_S}s"):
    """Runs nginx in front of these ports, and yields its own. `short_timeout` replaces the timeout of short reads."""
    directory = pathlib.Path(grid.path("nginx"))
    directory.mkdir()
    with contextlib.closing(Port()) as port:
        config = re.sub(
            r"10\.0\.0\.(\d):7100", lambda match: f"127.0.0.1:{ports[int(match[1]) - 1]}", EXAMPLE.read_text()
        )
        config, listeners = re.subn(r"(?m)^( *listen) 7100", rf"\1 127.0.0.1:{port.number}", config)
        assert listeners == 1 and "7100" not in re.sub("#.*|127.0.0.1:[0-9]+", "", config), (
            "an address was not replaced"
        )
        # the machine may hang
        config = re.sub(r"grpc_connect_timeout \w+", f"grpc_connect_timeout {PATIENCE_S}s", config)
        config, timeouts = re.subn(r"grpc_read_timeout \d+s", f"grpc_read_timeout {short_timeout}", config)
        assert timeouts == 2, "a timeout was not replaced"
        (directory / "mcomp.conf").write_text(config)
        (directory / "nginx.conf").write_text(MAIN_CONFIG)
        with subprocess.Popen(
            [NGINX, "-p", directory, "-c", "nginx.conf", "-e", "stderr"], stdin=subprocess.DEVNULL
        ) as nginx:

            def listens():
                assert nginx.poll() is None, "nginx has exited"
                with socket.socket() as probe:
                    return probe.connect_ex(("127.0.0.1", port.number)) == 0

            try:
                wait_until(listens, what="nginx to listen")
                yield port.number
            except AssertionError:
                print((directory / "error.log").read_text()[-4000:])
                raise
            finally:
                nginx.kill()


class Load:
    """Readers that never retry, a producer that retries with a dedup key, and workers."""

    def __init__(self, client):
        self.client = client
        self.stopping = threading.Event()
        self.progress = collections.Counter()
        self.failed_reads = []  # (time, error)
        self.acknowledged = set()
        self.worked = set()
        self.finished = []
        for address in ADDRESSES:
            client.Write(address=address, data=b"%d" % address)
        client.Put(dictionary="settings", key="color", value=api.Value(text="blue"))
        client.CreateResource(name="mails", queue=api.QueueOptions(max_attempts=10000))

    @contextlib.contextmanager
    def running(self):
        def repeat(name, step):
            while not self.stopping.is_set():
                step()
                self.progress[name] += 1

        steps = {
            f"read {address}": lambda address=address: self.read(
                "Read", api.ReadResponse(data=b"%d" % address), address=address, length=len(str(address))
            )
            for address in ADDRESSES
        }
        steps["get"] = lambda: self.read("Get", api.GetResponse(), dictionary="settings", key="size")
        steps |= {"produce": self.produce, "work 1": self.work, "work 2": self.work}
        with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
            self.threads = {name: pool.submit(repeat, name, step) for name, step in steps.items()}
            try:
                yield
            finally:
                self.stopping.set()
        for thread in self.threads.values():
            thread.result()

    def wait_for_progress(self):
        """Waits until each thread has made some more calls, so that those in flight have ended."""
        before = dict(self.progress)
        wait_until(
            lambda: all(
                thread.done() or self.progress[name] > before.get(name, 0) + 6 for name, thread in self.threads.items()
            ),
            what="more calls",
        )

    def read(self, method, expected, **fields):
        try:
            response = getattr(self.client, method)(**fields)
            assert response == expected, response
        except grpc.RpcError as error:
            self.failed_reads.append((time.monotonic(), error))

    def produce(self):
        number = len(self.acknowledged)
        with contextlib.suppress(grpc.RpcError):
            self.client.PutJob(queue="mails", value=api.Value(integer=number), dedup_key=str(number))
            self.acknowledged.add(number)
        idle(0.002)

    def work(self):
        """Returns true if it has taken a job and reported it as finished."""
        with contextlib.suppress(grpc.RpcError):
            response = self.client.TakeJob(queue="mails", wait_ms=200, lease_ms=1000)
            if response.HasField("job"):
                self.worked.add(response.job.value.integer)
                if self.client.FinishJob(job_token=response.job.job_token).finished:
                    self.finished.append(response.job.id)
                return True
        return False


@unittest.skipUnless(NGINX, "nginx is missing: scripts/install-deps clients")
class RollingRestart(unittest.TestCase):
    def check(self, grid, restart):
        """restart(node, stop) restarts a node, and calls stop(daemon) for each of its processes."""
        slow_stops = []

        def stop(daemon):
            start = time.monotonic()
            daemon.kill(signal.SIGTERM)
            self.assertEqual(daemon.wait(), 0)
            if time.monotonic() - start >= DRAIN_S:
                slow_stops.append(start)

        with balancer(grid, [grid.port(node) for node in range(3)]) as port, Client(grid, port=port) as client:
            load = Load(client)
            with load.running():
                load.wait_for_progress()
                for _, node in itertools.product(range(case.scale(5)), range(3)):
                    restart(node, stop)
                    load.wait_for_progress()
            # Only if the machine was so slow that a stop took all of that time may the gateway have given up on a read.
            self.assertEqual(
                [
                    error
                    for when, error in load.failed_reads
                    if not ("shut down" in error.details() and any(start < when for start in slow_stops))
                ],
                [],
            )

            def is_drained():
                while load.work():
                    pass
                return not client.ListJobs(queue="mails").jobs

            wait_until(is_drained, what="all jobs to be finished")
            self.assertEqual(load.acknowledged - load.worked, set())
            self.assertEqual(len(load.finished), len(set(load.finished)))

    def test_one_copy(self):
        """The other gateways hold the calls for a node's data until it is back."""

        def restart(node, stop):
            stop(grid.servers[node])
            grid.restart(node)

        with Grid(nodes=3, segment_size="16MiB", tls=False) as grid:
            self.check(grid, restart)

    def test_two_copies(self):
        """Each process hands its node over before it stops."""

        def restart(node, stop):
            for side in HOME, SECOND:
                stop(grid.processes[node, side])
                grid.start_processes((node, side))
                grid.wait_for_two_copies()

        with ReplicatedGrid(segment_size="16MiB", tls=False) as grid:
            self.check(grid, restart)

    def test_reads_avoid_a_node_that_hangs_and_wait_for_one_that_restarts(self):
        """Both hold however many attempts time out, since the last ones have no short timeout."""
        with Grid(nodes=3, segment_size="16MiB", tls=False) as grid:
            with (
                balancer(grid, [grid.port(node) for node in range(3)], "100ms") as port,
                Client(grid, port=port) as client,
            ):
                client.Write(address=ADDRESSES[1], data=b"x")
                grid.servers[0].kill(signal.SIGSTOP)
                try:
                    for _ in range(3):  # one for each node
                        self.assertEqual(client.Read(address=ADDRESSES[1], length=1).data, b"x")
                finally:
                    grid.servers[0].kill(signal.SIGCONT)
                grid.kill(1)
                waiting = client.start("Read", address=ADDRESSES[1], length=1)
                idle(0.5)
                grid.restart(1)
                self.assertEqual(waiting.result().data, b"x")


if __name__ == "__main__":
    case.main()
