# SPDX-License-Identifier: Apache-2.0
"""Runs `mcomp web` and sends requests to it."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import subprocess
import urllib.parse

from lib.grid import Port, program


class Web:
    """An `mcomp web` process for a grid, and an HTTP client for it."""

    def __init__(self, grid, *options, host="127.0.0.1", environment=None, port=None):
        self.port, self.owns_port = port or Port(host), not port
        self.process = subprocess.Popen(
            [program("mcomp"), "--config", grid.config, "web", "--listen", f"{host}:{self.port.number}", *options],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env={**os.environ, **(environment or {})},
        )
        self.address = self.process.stdout.readline().strip()
        self.token = self.address.partition("#token=")[2]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        _, problem = self.process.communicate()
        if self.owns_port:
            self.port.close()
        assert self.process.returncode == 0, (self.process.returncode, problem)

    def ask(self, path, method="GET", **headers):
        """Sends a request and returns (status, body, headers)."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port.number)
        headers = {"X-Mcomp-Token": self.token, **{name.replace("_", "-"): value for name, value in headers.items()}}
        with contextlib.closing(connection):
            connection.request(
                method, path, headers={name: value for name, value in headers.items() if value is not None}
            )
            response = connection.getresponse()
            return response.status, response.read(), response.headers

    def get(self, path, **values):
        status, body, _ = self.ask(f"/api/{path}?{urllib.parse.urlencode(values)}")
        assert status == 200, (status, body)
        return body

    def json(self, path, **values):
        return json.loads(self.get(path, **values))
