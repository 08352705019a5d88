# SPDX-License-Identifier: Apache-2.0
"""See test/clients/under_faults.py."""

import sys

import mcomp


def cache(grid, _name, count):
    pages = grid.cache("pages", "1MiB", expire=3600)
    for number in range(count):
        if (page := pages.get(f"/{number}")) is None:
            page = pages[f"/{number}"] = f"page {number} " + 2000 * "x"
        assert page.startswith(f"page {number} ")


def limiter(grid, _name, count):
    logins = grid.limiter("logins", 100, per=3600000)
    for _ in range(count):
        if logins.allow("ana"):
            print("allowed", flush=True)


def sessions(grid, name, count):
    sessions = grid.dict("sessions")
    for number in range(count):
        sessions[name] = {"number": number}
        sessions.add("visits")
        assert sessions[name] == {"number": number}


def log(grid, name, count):
    orders = grid.log("orders")
    for number in range(count):
        orders.append(f"{name} {number}")


def put(grid, name, count):
    mails = grid.jobs("mails", attempts=10000)
    for number in range(count):
        mails.put(f"{name} {number}")


def work(grid, _name, _count):
    sent = grid.dict("sent")
    for job in grid.jobs("mails", attempts=10000, lease=2):
        sent.add(job.data)
        if job.done():
            print("done", job.data, flush=True)


with mcomp.Grid(timeout=300) as opened:
    globals()[sys.argv[1]](opened, sys.argv[2], int(sys.argv[3]))
