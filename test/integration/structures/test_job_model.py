#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Compares random transactions on a queue with keys and error texts with a model, while the node's power is cut now and
then."""

import copy
import random

from lib import case
from lib.job_queues import ABSENT, COMMITTED, FAILED, HOUR_MS, JOB_TAKEN, KIB, MIB, TAKEN, WAITING, JobQueueTestCase
from lib.journaled import Journaled


class Model:
    """A queue with one attempt for each job. The methods that apply a step return its refusal, or None."""

    def __init__(self):
        self.jobs, self.keys = {}, {}

    def job_put(self, fields, number):
        self.jobs[number] = {"key": fields.get("key", b""), "value": fields["value"], "phase": WAITING, "error": b""}

    def job_put_unique(self, fields, number):
        if self.jobs.get(self.keys.get(fields["key"]), {"phase": FAILED})["phase"] == FAILED:
            self.keys[fields["key"]] = number
            self.job_put(fields, number)

    def job_cancel(self, fields, _):
        number = fields.get("number") or self.keys.get(fields["key"])
        if number not in self.jobs or self.jobs[number]["phase"] == TAKEN:
            return JOB_TAKEN if number in self.jobs else ABSENT
        del self.jobs[number]
        return None

    def job_done(self, fields, _):
        del self.jobs[fields["number"]]

    def job_retry(self, fields, _):
        job = self.jobs[fields["number"]]
        self.jobs[fields["number"]] = (
            {**job, "phase": WAITING, "error": b""}
            if job["phase"] == FAILED
            else {**job, "phase": FAILED, "error": fields["error"]}
        )

    def copy(self):
        other = Model()
        other.jobs, other.keys = copy.copy(self.jobs), copy.copy(self.keys)
        return other


class RandomTransactions(JobQueueTestCase):
    def random_steps(self, rng, model):
        steps = []
        held = [number for number, job in model.jobs.items() if job["phase"] != WAITING]
        for number in rng.sample(held, min(len(held), rng.randrange(3))):
            job = self.taken[number] if model.jobs[number]["phase"] == TAKEN else self.job_ref(self.get(number=number))
            steps.append(
                ("job_done", job)
                if rng.random() < 0.3
                else ("job_retry", {**job, "error": b"e" * rng.choice((0, 10, 1000))})
            )
        keys = [b"%d" % rng.randrange(150) * 20 for _ in range(2)]
        for _ in range(rng.randrange(1, 5)):
            value, key = {"data": rng.randbytes(rng.choice((0, 100, 1000, 4000, 5000)))}, rng.choice(keys)
            steps.append(
                rng.choices(
                    (
                        ("job_put_unique", {"key": key, "value": value}),
                        ("job_put", {"value": value}),
                        ("job_cancel", {"key": key}),
                        ("job_cancel", {"number": rng.choice([*model.jobs, 1])}),
                    ),
                    (6, 1, 1, 1),
                )[0]
            )
        return steps

    def run_transaction(self, model, steps):
        """Returns the model after the transaction."""
        result, after = self.transaction(*steps), model.copy()
        for i, (kind, fields) in enumerate(steps):
            number = result["steps"][i]["number"] if result["steps"] else -1 - i
            earlier = after.keys.get(fields.get("key"))
            if refusal := getattr(after, kind)(fields, number):
                self.assertEqual((result["refusal"], result["refused_step"]), (refusal, i))
                return model
            if kind == "job_put_unique" and result["steps"]:
                self.assertEqual(
                    (number, result["steps"][i]["found"]),
                    (after.keys[fields["key"]], after.keys[fields["key"]] == earlier),
                )
        self.assertEqual(result["outcome"], COMMITTED, result)
        return after

    def assert_state(self, model):
        self.assertEqual(
            {
                job["number"]: {name: job[name] for name in ("key", "value", "phase", "error")}
                for job in self.scan(limit=7)
            },
            model.jobs,
        )
        for key, number in model.keys.items():
            self.assertEqual((self.get(key=key) or {}).get("number"), number if number in model.jobs else None)

    def test_matches_the_model(self):
        self.grid = self.enterContext(Journaled(nodes=1, segment_size=16 * MIB))
        self.connection, self.part = self.connect(), {"address": 64 * KIB, "length": 15 * MIB}
        self.call_ok("open_part", part=self.part, jobs={"attempts": 1})
        rng, model = random.Random(1), Model()
        self.taken = {}  # by number: the job with its token, which a lookup does not reveal
        for _ in range(case.scale(8, 2)):
            for _ in range(150):
                model = self.run_transaction(model, self.random_steps(rng, model))
                if any(job["phase"] == WAITING for job in model.jobs.values()):
                    job = self.take(lease_ms=HOUR_MS)
                    number = job["number"]
                    self.taken[number] = self.job_ref(job)
                    model.jobs[number] = {**model.jobs[number], "phase": TAKEN}
            self.grid.cut_power(0)
            self.grid.start(0)
            self.connection = self.connect()
            self.assert_state(model)


if __name__ == "__main__":
    case.main()
