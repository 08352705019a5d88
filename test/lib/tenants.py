# SPDX-License-Identifier: Apache-2.0
"""A grid as `mcomp init --production` sets it up, in which the user `app` keeps three structures for each tenant."""

from lib.durable import DurableGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S

SETTINGS = """
user "app" { names = "*"  quota = "all"  max_names = 16000 }
"""
LIMIT = 10
MONTH_S = 30 * 86400


class TenantGrid(DurableGrid):
    def __init__(self, segment_size, journal=False):
        super().__init__(
            root=SETTINGS + ('journal = "always"' if journal else ""),
            segment_size=segment_size,
            snapd=True,
            tls=True,
            max_regions=16368,
        )
        self.has_journal = journal

    def daemon_environment(self, node, side):
        return super().daemon_environment(node, side) if self.has_journal else {}

    def connect(self):
        app = self.authorities[self.name].user("app")
        return mcomp.Grid(self.config, ca=app.ca, cert=app.cert, key=app.key, timeout=PATIENCE_S)


def email(number):
    return f"tenant.{number}@example.com"


def open_limiter(client, number):
    return client.limiter(f"calls:{email(number)}", LIMIT, per=MONTH_S)


def add_tenant(client, number):
    client.dict(email(number))["number"] = number
    client.jobs(email(number)).put(number, key="welcome")
    assert open_limiter(client, number).allow("api", 1 + number % 5)


def check_tenant(client, number):
    job = client.jobs(email(number)).get("welcome")
    limiter, left = open_limiter(client, number), LIMIT - 1 - number % 5
    found = (
        client.dict(email(number)).get("number"),
        job and job.data,
        bool(limiter.peek("api", left)),
        bool(limiter.peek("api", left + 1)),
    )
    assert found == (number, number, True, False), (number, found)
