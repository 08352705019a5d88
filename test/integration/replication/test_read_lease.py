#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Each kind of read uses the lease in the recommended setup. The unit tests of the feed, the primary and the failover
check when it must not, as does test/faults/history/test_lease_hazards.py."""

import functools
import unittest
from collections.abc import Callable

from lib import case
from lib.durable import DurableGrid
from lib.gateway import Client, grpc
from lib.python_client import mcomp
from lib.replicated import HOME, SECOND
from lib.waiting import PATIENCE_S, wait_until

READS = 6  # half of them must use the lease; others may have to renew it


class ReadLease(unittest.TestCase):
    def test_each_kind_of_read_uses_the_lease(self) -> None:
        servers = self.enterContext(DurableGrid(nodes=1, segment_size="16MiB", tls=True, read_lease=True))
        grid = self.enterContext(mcomp.Grid(servers.config, timeout=PATIENCE_S))
        gateway = self.enterContext(Client(servers))
        values = {"short": b"s" * 100, "long": b"l" * 8192}
        plain, cache, log = grid.dict("plain"), grid.cache("cache", "1MiB"), grid.log("log")
        for key, value in values.items():
            plain.put(key, value)
        cache.put("key", "cached", expire=86400)
        log.append("entry")

        def count_leased_reads() -> int:
            statuses = (servers.status(0, side) for side in (HOME, SECOND))
            return next((status["leased_reads"] for status in statuses if status.get("read_lease")), 0)

        def is_leased(read: Callable[[], object], expected: object) -> bool:
            """Returns false if a stall has let the lease expire, or has caused a failover."""
            before = count_leased_reads()
            try:
                self.assertEqual([read() for _ in range(READS)], [expected] * READS)
            except grpc.RpcError as error:
                self.assertEqual(error.code(), grpc.StatusCode.UNAVAILABLE)
                return False
            return count_leased_reads() >= before + READS // 2

        reads: dict[str, tuple[Callable[[], object], object]] = {
            "a short read": (lambda: len(grid.read(0, 8)), 8),
            "a read on a worker": (lambda: len(grid.read(0, 1 << 20)), 1 << 20),
            "a short value": (lambda: plain.get("short"), values["short"]),
            "a long value": (lambda: plain.get("long"), values["long"]),
            "a missing key": (lambda: plain.get("missing"), None),
            "many keys": (lambda: plain.get_many(list(values)), values),
            "a cache": (lambda: cache.get("key"), "cached"),
            "a log": (lambda: len(list(log.read(wait=0))), 1),
            "gRPC": (lambda: gateway.Get(dictionary="plain", key="short").entry.value.data, values["short"]),
        }
        for name, (read, expected) in reads.items():
            wait_until(functools.partial(is_leased, read, expected), what=f"a lease for {name}")


if __name__ == "__main__":
    case.main()
