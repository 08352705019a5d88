# SPDX-License-Identifier: Apache-2.0
"""A grid with TLS and `user` sections, and ways to act as each user.

    with NamesGrid({"shop": 'names = "shop:*"  quota = "8MiB"'}) as grid:
        grid.mcomp_as("shop", "dict", "put", "shop:cart", "apples", "3")

grid.mcomp() acts as an administrator. Wherever a user's name is expected, "root" is an administrator, and "node" is
node 0."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from typing import Any
from unittest import mock

from lib.grid import Grid, program
from lib.pairs import Pairs
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Connection

RELOADED = "users have rights"


class NamesGrid(Grid):
    """`users` maps each user's name to the contents of its section. The other options are those of Grid."""

    def __init__(self, users: dict[str, str], **options: Any) -> None:
        self.users = dict(users)
        super().__init__(**{"segment_size": "32MiB", **options, "tls": True})

    def config_text(self, name: str | None, segment_size: str | None, **options: str) -> str:
        sections = "".join(f'user "{user}" {{ {rights} }}\n' for user, rights in self.users.items())
        return super().config_text(name, segment_size, **options) + sections

    def set_users(self, users: dict[str, str]) -> None:
        """Replaces all `user` sections, and waits until every running process has reloaded them."""
        self.users = dict(users)
        self.write_config()
        running = {daemon: daemon.log().count(RELOADED) for daemon in self.past if daemon.process.poll() is None}
        for daemon in running:
            daemon.kill(signal.SIGHUP)
        wait_until(
            lambda: all(daemon.log().count(RELOADED) > before for daemon, before in running.items()),
            what="all processes to reload mcomp.cfg",
        )

    def credentials(self, user: str) -> dict[str, str]:
        """Returns MCOMP_CERT, MCOMP_KEY and MCOMP_CA for a user. The first call issues its certificate."""
        authority = self.authorities[self.name]
        certificate = authority.certificate({"root": "admin-test", "node": "node-0"}.get(user, f"user-{user}"))
        return (certificate if os.path.exists(certificate.cert) else authority.user(user)).environment()

    def environment_of(self, user: str) -> dict[str, str]:
        """Returns the whole environment for a program that uses this grid as a user."""
        return {**os.environ, **self.credentials(user), "MCOMP_CONFIG": self.config}

    @contextlib.contextmanager
    def acting_as(self, user: str) -> Iterator[None]:
        """Sets this process's environment, so that clients opened inside the block have the user's certificate."""
        with mock.patch.dict(os.environ, self.credentials(user)):
            yield

    def connect_as(self, user: str, node: int = 0, **options: Any) -> Connection:
        """Opens a raw connection as a user. The options are those of Connection. The caller closes it."""
        return Connection(self.port(node), tls=True, environment=self.environment_of(user), **options)

    def mcomp_as(
        self, user: str, *arguments: Any, stdin: bytes = b"", check: bool = True, executable: str = ""
    ) -> subprocess.CompletedProcess[bytes]:
        """Like Grid.mcomp(), as a user. `executable` is another build of mcomp, such as that of an earlier release."""
        timeout = [] if "--timeout" in arguments else ["--timeout", PATIENCE]
        done = subprocess.run(
            [executable or program("mcomp"), "-c", self.config, *timeout, *map(str, arguments)],
            input=stdin,
            capture_output=True,
            timeout=2 * PATIENCE_S,
            check=False,
            env=self.environment_of(user),
        )
        if check and done.returncode != 0:
            raise AssertionError(
                f"mcomp {arguments} as {user} ended with {done.returncode}: {done.stderr.decode('utf-8', 'replace')}"
            )
        return done


class NamesPairs(NamesGrid, Pairs):
    """A NamesGrid with two copies of each node."""
