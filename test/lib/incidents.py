# SPDX-License-Identifier: Apache-2.0
"""A grid with two copies, journals and TLS on the machines 127.0.0.1 to 127.0.0.3, and five incidents that can hit it.

    with IncidentGrid() as grid:
        for name, cause in INCIDENTS.items():
            with grid.incident(name):
                ...                           wait until a report matches the regular expression `cause`

An incident starts once each node has two copies, and is repaired at the end of its block."""

import contextlib
import os
import signal
from collections.abc import Iterator

from lib.durable import DurableGrid
from lib.grid import Port
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import wait_until

SEGMENT_BYTES = 4 << 20
INCIDENTS = {
    "slow_disk": r"the disk of machine 127\.0\.0\.3 is slow",
    "full_grid": r"the grid's memory is full",
    "full_disk": r"the disk of machine 127\.0\.0\.3 is full",
    "dead_machine": r"machine 127\.0\.0\.2 is down",
    "expired_certificate": r"the certificate of node 1 has expired",
}


class IncidentGrid(DurableGrid):
    def __init__(self, runner: str = "systemd", snapd: bool = True, **options) -> None:
        super().__init__(
            segment_size=SEGMENT_BYTES,
            tls=True,
            snapd=snapd,
            environment={"MCOMP_RUNNER": runner},
            **options,
        )

    def address(self, node: int, side: int) -> tuple[str, int]:
        return f"127.0.0.{self.machine_of(node, side) + 1}", super().address(node, side)[1]

    def snapshot_host(self, node: int = 0) -> str:
        return self.address(node, HOME)[0]

    def write_config(self, name: str | None = None, segment_size: str | None = None, **options: str) -> None:
        if not self.second_ports:  # reserve the ports on all loopback addresses
            for ports in (self.ports, self.snapshot_ports, self.second_ports, self.second_snapshot_ports):
                for port in ports:
                    port.close()
                ports[:] = [Port("0.0.0.0") for _ in range(self.nodes)]
        super().write_config(name, segment_size, **options)

    def config_files(self, text: str) -> dict[str, str]:
        for node in range(self.nodes):
            host, port = self.address(node, HOME)
            text = text.replace(f'"127.0.0.1:{port}"', f'"{host}:{port}"')
        for machine in range(self.nodes):  # a link gives all machines the same mcomp.cfg
            journals, link = f"{self.controls(machine)}/journal", self.disk(machine, "journal")
            if not os.path.exists(link):
                os.makedirs(journals, mode=0o700)
                os.makedirs(os.path.dirname(link), exist_ok=True)
                os.symlink(journals, link)
        return ReplicatedGrid.config_files(self, f'{self.root}\njournal_directory = "journal"\n{text}')

    @contextlib.contextmanager
    def incident(self, name: str) -> Iterator[None]:
        self.wait_for_two_copies()
        yield from getattr(self, f"_{name}")()

    def sustain(self, name: str) -> None:
        """Repeats the load that reveals an incident. Servers forget a slow disk when idle, and a full grid at a
        takeover, so call this while waiting for a report."""
        if name == "full_grid":
            self._fill()
        elif name in ("slow_disk", "full_disk"):
            self._write(2)

    def _write(self, node: int) -> None:
        """Makes both processes of a node sync their journals. Writes zeros, and never into a structure."""
        self.mcomp("write", node * SEGMENT_BYTES + SEGMENT_BYTES // 2, stdin=bytes(8), check=False)

    def _write_until_slow(self) -> None:
        def has_noticed() -> bool:
            self._write(2)
            return bool(self.status(2, HOME).get("slow_sync_ns"))

        wait_until(has_noticed, what="slow syncs")

    def _slow_disk(self) -> Iterator[None]:
        with self.disk_fault(2, "slow"):
            self._write_until_slow()
            yield
        for node in (1, 2) * 4:
            self._write(node)

    def _fill(self) -> None:
        entries = b"".join(b'{"key":"%d","value":"%s"}\n' % (key, b"x" * 3000) for key in range(5000))

        def is_refused() -> bool:
            self.mcomp("dict", "load", "sessions", "-", stdin=entries, check=False)
            return any(self.status(*one).get("migration", {}).get("problem") for one in self.all_processes())

        wait_until(is_refused, what="a dictionary that cannot grow")

    def _full_grid(self) -> Iterator[None]:
        self._fill()
        yield
        self.mcomp("region", "drop", "dict/sessions")

    def _full_disk(self) -> Iterator[None]:
        with self.disk_fault(2, "full"):
            for node in (1, 2):
                self._write(node)
            yield

    def _dead_machine(self) -> Iterator[None]:
        self.cut_power(1)
        for node in (0, 1):
            self._write(node)  # returns after the takeover
        yield
        self.start_machines(1)

    def _expired_certificate(self) -> Iterator[None]:
        seconds = 2  # a reload refuses a certificate that has expired already
        while not self._replace_certificate(last_day=seconds / 86400):
            seconds *= 2
        wait_until(lambda: not any(self.status(1, side) for side in (HOME, SECOND)), what="the certificate's expiry")
        yield
        self._replace_certificate(last_day=365)
        wait_until(lambda: all(self.status(1, side) for side in (HOME, SECOND)), what="the new certificate")

    def _replace_certificate(self, last_day: float) -> bool:
        """Returns true if all processes of node 1 have accepted it."""
        self.authorities[self.name].node(1, first_day=-9, last_day=last_day)
        daemons = [one.get((1, side)) for side in (HOME, SECOND) for one in (self.processes, self.snapshot_processes)]
        starts = {daemon: len(daemon.log()) for daemon in daemons if daemon}
        for daemon in starts:
            daemon.kill(signal.SIGHUP)
        wait_until(lambda: all("op=reload" in daemon.log()[at:] for daemon, at in starts.items()), what="the reloads")
        return not any("stays in use" in daemon.log()[at:] for daemon, at in starts.items())
