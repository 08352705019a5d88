# SPDX-License-Identifier: Apache-2.0
"""Base class for tests of job queues at the protocol level."""

from __future__ import annotations

import unittest
from typing import Any

from lib import wire
from lib.grid import Grid

KIB, MIB = 1 << 10, 1 << 20
COMMITTED, ABORTED = 1, 3
ABSENT, FULL, NO_JOB, JOB_LOST, JOB_TAKEN = 2, 4, 5, 6, 9
WAITING, TAKEN, FAILED = 1, 2, 3
HOUR_MS, LONG_MS = 3600000, 60000


class JobQueueTestCase(unittest.TestCase):
    def open(self, length: int = MIB, attempts: int = 0, segment_size: int = 4 * MIB, **options: Any) -> None:
        self.grid = self.enterContext(Grid(**{"nodes": 1} | options, segment_size=segment_size))
        self.part: dict[str, int] = {"address": 64 * KIB, "length": length}
        self.connection = self.connect()
        self.part["id"] = self.call_ok("open_part", part=self.part, jobs={"attempts": attempts})["id"]

    def connect(self) -> wire.Connection:
        connection: wire.Connection = self.enterContext(wire.Connection(self.grid.port(0)))
        return connection

    def result(self, response: dict[str, Any]) -> dict[str, Any]:
        self.assertEqual(response["status"], "OK", response)
        return next(value for value in response.values() if isinstance(value, dict))

    def call_ok(self, operation: str, **fields: Any) -> dict[str, Any]:
        return self.result(self.connection.call(operation, **fields))

    def request(self, kind: str, txn_id: Any = None, wait_ms: int = 0, **fields: Any) -> dict[str, Any]:
        return {
            **({"id": txn_id} if txn_id else {}),
            "wait_ms": wait_ms,
            "items": {"steps": [{"part": self.part, kind: fields}]},
        }

    def step(self, kind: str, txn_id: Any = None, wait_ms: int = 0, **fields: Any) -> dict[str, Any]:
        return self.call_ok("execute_steps", **self.request(kind, txn_id, wait_ms, **fields))

    def commit(self, kind: str, txn_id: Any = None, **fields: Any) -> dict[str, Any]:
        result = self.step(kind, txn_id, **fields)
        self.assertEqual(result["outcome"], COMMITTED, result)
        found: dict[str, Any] = result["steps"][0]
        return found

    def refusal(self, kind: str, **fields: Any) -> int:
        result = self.step(kind, **fields)
        self.assertEqual((result["outcome"], result["reason"], result["steps"]), (ABORTED, 2, []))
        found: int = result["refusal"]
        return found

    def put(self, text: str, txn_id: Any = None, **fields: Any) -> int:
        number: int = self.commit("job_put", txn_id, value={"text": text.encode()}, **fields)["number"]
        return number

    def take(self, txn_id: Any = None, **fields: Any) -> dict[str, Any]:
        job: dict[str, Any] = self.commit("job_take", txn_id, **fields)["jobs"][0]
        return job

    @staticmethod
    def job_ref(job: dict[str, Any]) -> dict[str, int]:
        return {"number": job["number"], "token": job["token"]}

    def counts(self) -> tuple[int, ...]:
        state = self.call_ok("open_part", part=self.part, count=True)["jobs"]
        return tuple(state[name] for name in ("waiting", "delayed", "taken", "failed"))

    def pages(self, **options: Any) -> list[list[dict[str, Any]]]:
        """Returns the jobs of each response of a complete scan."""
        results = [self.call_ok("job_scan", part=self.part, **options)]
        while results[-1]["next"]:
            results.append(self.call_ok("job_scan", part=self.part, **options, **{"from": results[-1]["next"]}))
        return [result["jobs"] for result in results]

    def scan(self, **options: Any) -> list[dict[str, Any]]:
        return sorted((job for page in self.pages(**options) for job in page), key=lambda job: job["number"])

    def get(self, **number_or_key: Any) -> Any:
        return self.call_ok("job_get", part=self.part, **number_or_key).get("job")

    def transaction(self, *steps: tuple[str, dict[str, Any]], **items: Any) -> dict[str, Any]:
        return self.call_ok(
            "execute_steps", items={"steps": [{"part": self.part, kind: fields} for kind, fields in steps], **items}
        )

    def commit_all(self, *steps: tuple[str, dict[str, Any]], **items: Any) -> list[dict[str, Any]]:
        result = self.transaction(*steps, **items)
        self.assertEqual(result["outcome"], COMMITTED, result)
        found: list[dict[str, Any]] = result["steps"]
        return found

    def put_unique(self, key: bytes, data: bytes = b"", **fields: Any) -> tuple[int, bool]:
        """Returns the job's number, and whether it was added."""
        result = self.commit("job_put_unique", key=key, value={"data": data}, **fields)
        return result["number"], not result["found"]

    def restart(self) -> None:
        self.grid.kill(0)
        self.grid.start(0)
        self.connection = self.connect()
