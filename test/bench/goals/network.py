# SPDX-License-Identifier: Apache-2.0
"""A network namespace in which every packet to 127.0.0.1 is delayed, as if each process had its own machine."""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from measure import tool

CLONE_NEWNET = 0x40000000
DEVICE = "delay"
# Packets from processes ("iif lo") go to the device. Only those that return from it reach the table "local".
ROUTING = f"""
link set lo up
link set {DEVICE} up mtu 65000
route add 127.0.0.1 dev {DEVICE} src 127.0.0.1 table 100
rule add priority 1 iif lo table 100
rule add priority 2 table local
rule delete priority 0
"""


def enter_network_namespace() -> None:
    """Moves this process into a new namespace. Its only device is loopback, which is down."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise RuntimeError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}; run as root")


@contextlib.contextmanager
def enter_delayed_network(one_way_us: int) -> Iterator[None]:
    """Moves this process into a new namespace, which it never leaves. Packets flow until the context exits."""
    enter_network_namespace()
    # With a raised priority, the delay depends less on how busy the clients and servers are.
    command = ["nice", "-n", "-20", tool("delay_line"), DEVICE, str(one_way_us)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as delay_line:
        try:
            if not delay_line.stdout or not delay_line.stdout.readline():
                raise RuntimeError("delay_line did not start")
            for setting, value in {"route_localnet": "1", "accept_local": "1", "rp_filter": "0"}.items():
                for device in ("all", DEVICE):
                    Path("/proc/sys/net/ipv4/conf", device, setting).write_text(value, encoding="ascii")
            subprocess.run(["ip", "-batch", "-"], input=ROUTING, text=True, check=True)
            yield
        finally:
            delay_line.kill()


def measure_round_trip_ns() -> float:
    """Returns the median time in which a byte crosses a TCP connection and returns."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname(), timeout=10) as client,
        listener.accept()[0] as server,
    ):
        times = []
        for _ in range(200):
            start = time.perf_counter_ns()
            client.send(b"x")
            server.send(server.recv(1))
            client.recv(1)
            times.append(time.perf_counter_ns() - start)
    return statistics.median(times)
