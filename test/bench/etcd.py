# SPDX-License-Identifier: Apache-2.0
"""A cluster of etcd members on this machine, with default settings."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from typing import Any, Self

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from measure import READY_S, tool  # noqa: E402
from lib.grid import Port  # noqa: E402
from lib.waiting import wait_until  # noqa: E402

REPLY_TIMEOUT_S = 0.4  # time until a client tries another member, as in mcomp's client


def etcd_server() -> str:
    """Returns the path of etcd. If it is not installed, unpacks Debian's package into the build directory, since
    installing it would start a service."""
    directory = os.path.abspath(tool("etcd"))
    path = shutil.which("etcd") or os.path.join(directory, "usr", "bin", "etcd")
    if not os.path.exists(path):
        with tempfile.TemporaryDirectory() as download:
            if subprocess.run(["apt-get", "-qq", "download", "etcd-server"], cwd=download, check=False).returncode != 0:
                sys.exit("cannot download the package etcd-server: install etcd, so that it is in PATH")
            subprocess.run(["dpkg-deb", "--extract", os.listdir(download)[0], directory], cwd=download, check=True)
    return path


class Etcd:
    """The members keep their data below `disk`."""

    def __init__(self, disk: str, members: int = 3) -> None:
        self.disk, self.count = disk, members

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            directory = stack.enter_context(tempfile.TemporaryDirectory(dir=self.disk))
            ports = [stack.enter_context(contextlib.closing(Port())).number for _ in range(2 * self.count)]
            self.ports, urls = ports[: self.count], [f"http://127.0.0.1:{port}" for port in ports]
            cluster = ",".join(f"m{i}={urls[self.count + i]}" for i in range(self.count))
            self.members = []
            for i in range(self.count):
                words = [
                    "--name",
                    f"m{i}",
                    "--data-dir",
                    f"{directory}/{i}",
                    "--listen-client-urls",
                    urls[i],
                    "--advertise-client-urls",
                    urls[i],
                    "--listen-peer-urls",
                    urls[self.count + i],
                    "--initial-advertise-peer-urls",
                    urls[self.count + i],
                    "--initial-cluster",
                    cluster,
                ]
                self.members.append(
                    stack.enter_context(
                        subprocess.Popen([etcd_server(), *words], stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
                    )
                )
                stack.callback(self.members[-1].kill)
            wait_until(lambda: all(self.put(i) for i in range(self.count)), READY_S, "etcd")
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def _post(self, member: int, path: str, body: dict[str, str]) -> dict[str, Any]:
        """Calls the member's JSON gateway. Returns {} if that fails."""
        try:
            with contextlib.closing(
                http.client.HTTPConnection("127.0.0.1", self.ports[member], timeout=REPLY_TIMEOUT_S)
            ) as connection:
                connection.request("POST", path, json.dumps(body))
                response = connection.getresponse()
                return dict(json.load(response)) if response.status == 200 else {}
        except OSError:
            return {}

    def put(self, member: int) -> bool:
        return bool(self._post(member, "/v3/kv/put", {"key": "a2V5", "value": "dmFsdWU="}))

    def leader(self) -> int:
        def find() -> list[int]:
            statuses = [self._post(i, "/v3/maintenance/status", {}) for i in range(self.count)]
            return [
                i
                for i, status in enumerate(statuses)
                if status and status.get("leader") == status["header"]["member_id"]
            ]

        return int(wait_until(find, READY_S, "etcd's leader")[0])

    def measure(self, field: str, connections: int, depth: int, seconds: float) -> float:
        """Runs etcd_puts.c against the leader."""
        words = [tool("etcd_puts"), str(self.ports[self.leader()]), str(connections), str(depth), str(seconds)]
        return float(json.loads(subprocess.run(words, stdout=subprocess.PIPE, check=True).stdout)[field])

    def outage(self) -> float:
        """Suspends the leader for good, and returns the seconds until another member acknowledges a put."""
        leader = self.leader()
        begin = time.monotonic()
        self.members[leader].send_signal(signal.SIGSTOP)
        wait_until(lambda: self.put((leader + 1) % self.count), what="a new leader of etcd")
        return time.monotonic() - begin
