#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The job methods of the gRPC API."""

import base64
import collections
import contextlib
import itertools
import json
import math
import re
import signal
import time
import zlib

from lib import case
from lib.gateway import Client, GatewayCase, Status, api, grpc, is_not_applied
from lib.grid import Grid
from lib.meter import Meter
from lib.snapshots import crc32c
from lib.stalls import Late, repeat_if_stalled, with_short_timeout
from lib.waiting import wait_until
from lib.wire import Connection

HOUR_MS = 3600 * 1000
POLL_MS = 30000
MIB = 1 << 20
NUMBERS = itertools.count()


def text(value):
    return api.Value(text=value)


@contextlib.contextmanager
def late_on(*statuses):
    """Turns a call that fails with one of these statuses into Late."""
    try:
        yield
    except grpc.RpcError as error:
        if error.code() in statuses:
            raise Late(f"{error.code().name}: {error.details()}") from error
        raise


def with_queue_id_of(old, new):
    """Returns the token of job `new`, as if it were in the queue of job `old`. The leases of two queues match like this
    only by chance."""

    def split(job):
        body = base64.urlsafe_b64decode(job.job_token + "==")[:-4]
        end = re.compile(b"[\0-\x7f]").search(body, 2 + len(job.queue)).end()  # of the first varint after the name
        return body[:end], body[end:]

    body = split(old)[0] + split(new)[1]
    return base64.urlsafe_b64encode(body + crc32c(body).to_bytes(4, "little")).rstrip(b"=").decode()


class JobsCase(GatewayCase):
    """Two nodes, with the directory on node 1. self.client calls node 1, and self.other calls node 0."""

    segment_size = "64MiB"

    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size=cls.segment_size))

    def setUp(self):
        self.client, self.other = (self.enterContext(Client(self.grid, node)) for node in (1, 0))
        self.queue = self.new_name()
        self.addCleanup(self.drop_queues)

    def new_name(self, node=0):
        """Returns an unused name for a queue that will be created on this node."""
        return next(name for number in NUMBERS if zlib.crc32((name := f"q{number}").encode()) % 2 == node)

    def regions(self):
        return {
            region["name"]: region
            for region in json.loads(self.grid.mcomp("region", "list", "--json").stdout)["regions"]
        }

    def drop_queues(self):
        for name in self.regions():
            if name.startswith("jobs/"):
                self.grid.mcomp("region", "drop", name)

    def create(self, max_attempts):
        self.client.CreateResource(name=self.queue, queue=api.QueueOptions(max_attempts=max_attempts))

    def put(self, value="x", **fields):
        return self.client.PutJob(**{"queue": self.queue, "value": text(value), **fields})

    def take(self, **fields):
        """Returns a job that is ready now, or None."""
        response = self.client.TakeJob(**{"queue": self.queue, "lease_ms": HOUR_MS, **fields})
        return response.job if response.HasField("job") else None

    def wait_for_job(self, **fields):
        return wait_until(lambda: self.take(wait_ms=POLL_MS, **fields), what="a job")

    def get(self, **fields):
        response = self.other.GetJob(queue=self.queue, **fields)
        return response.job if response.HasField("job") else None

    def start_take(self, client=None, **fields):
        return (client or self.client).start(
            "TakeJob", **{"queue": self.queue, "wait_ms": POLL_MS, "lease_ms": HOUR_MS, **fields}
        )

    def status(self, node=0):
        with Connection(self.grid.port(node), tls=self.grid.tls) as connection:
            return connection.call("status")["node_status"]

    def let_takes_sleep(self, client=None):
        """Gives the takes that were started the time to find the queue empty. No test is wrong if they have not."""
        for _ in range(3):
            (client or self.client).GetJob(queue=self.queue, id=0)

    def assert_woken(self, action, **fields):
        """Asserts that a waiting TakeJob gets a job because of action(), and returns the job."""
        pending = self.start_take(**fields)
        self.let_takes_sleep()
        action()
        self.assertTrue(pending.result().HasField("job"), "the waiting call was not woken")
        return pending.result().job

    def pages(self, **fields):
        token = ""
        for client in itertools.cycle((self.client, self.other)):
            page = client.ListJobs(queue=self.queue, page_token=token, **fields)
            yield page.jobs
            if not (token := page.next_page_token):
                return

    def listed(self, **fields):
        return sorted((job for page in self.pages(**fields) for job in page), key=lambda job: job.id)

    def run_all(self, method, requests):
        return [future.result() for future in [self.client.start(method, **request) for request in requests]]


class Methods(JobsCase):
    def test_life_of_a_job(self):
        self.assertEqual([self.put(value) for value in "ab"], [api.PutJobResponse(id=1), api.PutJobResponse(id=2)])
        job = self.take(lease_ms=0)
        self.assertEqual(
            job,
            api.Job(
                id=1,
                value=text("a"),
                job_token=job.job_token,
                attempts=1,
                state=api.JOB_STATE_LEASED,
                ready_in_ms=30000,
                queue=self.queue,
            ),
        )
        self.assertTrue(self.other.RenewJob(job_token=job.job_token, lease_ms=2 * HOUR_MS).renewed)
        leased = self.get(id=1)
        self.assertEqual((leased.state, leased.job_token), (api.JOB_STATE_LEASED, ""))
        self.assertGreater(leased.ready_in_ms, HOUR_MS)
        self.assertTrue(self.other.FinishJob(job_token=job.job_token).finished)
        self.assertIsNone(self.get(id=1))
        self.assertFalse(self.other.RenewJob(job_token=job.job_token).renewed)
        self.assertFalse(self.other.FinishJob(job_token=job.job_token).finished)
        self.assertFalse(self.other.RetryJob(job_token=job.job_token).returned)
        self.assertEqual(self.take().id, 2)
        self.assertIsNone(self.take())

    def test_values(self):
        for value in (
            api.Value(data=b""),
            api.Value(data=bytes(range(256)) * 4096),
            text("\0ä"),
            api.Value(integer=-(2**63)),
            api.Value(real=1.5),
            api.Value(json="[1]"),
        ):
            number = self.client.PutJob(queue=self.queue, value=value).id
            self.assertEqual((self.get(id=number).value, self.listed()[0].value), (value, value))
            job = self.take()
            self.assertEqual(job.value, value)
            self.client.FinishJob(job_token=job.job_token)

    def test_only_the_caller_renews_a_lease(self):
        self.put()
        first = self.take(lease_ms=1000)
        second = self.wait_for_job()
        self.assertEqual((second.id, second.attempts), (1, 2))
        self.assertFalse(self.client.FinishJob(job_token=first.job_token).finished)
        self.assertTrue(self.client.FinishJob(job_token=second.job_token).finished)

    def test_retry_delays(self):
        def assert_delay(most_ms, least_ms, attempts=1, **fields):
            def check(_):
                self.drop_queues()
                self.put()
                for _ in range(attempts - 1):
                    self.client.RetryJob(job_token=self.take().job_token, delay_ms=0)
                self.assertTrue(self.other.RetryJob(job_token=self.take().job_token, **fields).returned)
                job = self.get(id=1)
                if not fields and job.state == api.JOB_STATE_READY:
                    raise Late("the default delay has passed")
                self.assertTrue(least_ms <= job.ready_in_ms <= most_ms, job)
                self.assertEqual(
                    (job.state, job.attempts),
                    (api.JOB_STATE_DELAYED if most_ms else api.JOB_STATE_READY, attempts - ("unused" in fields)),
                )

            with self.subTest(fields):
                repeat_if_stalled(self, 5, check)

        assert_delay(10000, 1)
        assert_delay(0, 0, delay_ms=0)
        assert_delay(0, 0, unused=True)
        assert_delay(2 * HOUR_MS, HOUR_MS, unused=True, delay_ms=2 * HOUR_MS)
        assert_delay(
            100 * HOUR_MS,
            49 * HOUR_MS,
            attempts=3,
            backoff=api.Backoff(initial_delay_ms=HOUR_MS, factor=10, max_delay_ms=1000 * HOUR_MS),
        )
        assert_delay(HOUR_MS, HOUR_MS // 4, attempts=2, backoff=api.Backoff(factor=math.inf))

    def test_failed_job(self):
        self.create(max_attempts=1)
        self.put(dedup_key="k")
        self.client.RetryJob(job_token=self.take().job_token, error="a\0b" + "ä" * 1000)
        failed = self.get(dedup_key="k")
        self.assertEqual(
            (failed.state, failed.last_error, failed.dedup_key), (api.JOB_STATE_FAILED, "a\0b" + "ä" * 498, "k")
        )
        self.assertGreater(failed.failed_time_ms, 0)
        self.assertEqual([job.job_token for job in self.listed(failed_only=True)], [failed.job_token])
        self.assertTrue(self.client.RetryJob(job_token=failed.job_token).returned)
        job = self.take()  # without the delay
        self.assertEqual(job.attempts, 1)
        self.client.RetryJob(job_token=job.job_token)
        self.assertFalse(self.client.FinishJob(job_token=failed.job_token).finished)
        self.assertTrue(self.client.FinishJob(job_token=self.get(id=1).job_token).finished)

    def test_dedup_keys_and_cancellation(self):
        self.assertEqual(self.put(dedup_key="k\0x", delay_ms=HOUR_MS), api.PutJobResponse(id=1))
        self.assertEqual(self.put(binary_dedup_key=b"k\0x"), api.PutJobResponse(id=1, duplicate=True))
        self.assertEqual([self.put(dedup_key="k").id, self.put(binary_dedup_key=b"\xff").id], [2, 3])
        self.assertEqual(self.get(binary_dedup_key=b"\xff").id, 3)
        self.assertEqual(
            [(job.dedup_key, job.binary_dedup_key, job.state, job.job_token) for job in self.listed()],
            [
                ("k\0x", b"", api.JOB_STATE_DELAYED, ""),
                ("k", b"", api.JOB_STATE_READY, ""),
                ("", b"\xff", api.JOB_STATE_READY, ""),
            ],
        )
        self.assertEqual(self.take().id, 2)
        self.assertEqual(
            [
                self.other.CancelJob(queue=self.queue, **job)
                for job in ({"id": 2}, {"dedup_key": "k\0x"}, {"binary_dedup_key": b"\xff"}, {"id": 1}, {"id": 0})
            ],
            [
                api.CancelJobResponse(**fields)
                for fields in ({"leased": True}, {"cancelled": True}, {"cancelled": True}, {}, {})
            ],
        )
        self.assertEqual([job.id for job in self.listed()], [2])

    def test_periodic_job(self):
        period_ms = 100 * 365 * 24 * HOUR_MS
        first = self.put(dedup_key="report", period_ms=period_ms)
        self.client.FinishJob(job_token=self.take().job_token)
        second = self.put(dedup_key="report", period_ms=period_ms)
        self.assertEqual((first.duplicate, second.duplicate, second.id), (False, True, first.id))
        self.assertTrue(0 < second.next_period_in_ms <= first.next_period_in_ms <= period_ms)

    def test_pages_and_all_failed_jobs(self):
        count = 620  # more than one page
        self.create(max_attempts=1)
        self.run_all("PutJob", [{"queue": self.queue, "value": api.Value(integer=i)} for i in range(count)])

        def fail_all():
            taken = self.run_all("TakeJob", [{"queue": self.queue, "lease_ms": HOUR_MS}] * count)
            self.run_all("RetryJob", [{"job_token": response.job.job_token} for response in taken])

        fail_all()
        delayed = self.put(delay_ms=HOUR_MS).id
        self.assertGreater(len(list(self.pages())), 1)
        self.assertEqual([job.id for job in self.listed()], list(range(1, count + 2)))
        self.assertEqual(sorted(job.value.integer for job in self.listed(failed_only=True)), list(range(count)))
        token = self.client.ListJobs(queue=self.queue).next_page_token
        self.assert_refused(
            Status.INVALID_ARGUMENT,
            "page_token is not from a ListJobs of this queue",
            self.client.ListJobs,
            queue="other",
            page_token=token,
        )
        self.assert_refused(Status.INVALID_ARGUMENT, "not a job token", self.client.FinishJob, job_token=token)
        self.assertEqual(self.other.RetryFailedJobs(queue=self.queue, timeout=None).retried_count, count)
        self.assertEqual(self.other.RetryFailedJobs(queue=self.queue).retried_count, 0)
        fail_all()
        self.assertEqual(self.other.DeleteFailedJobs(queue=self.queue).deleted_count, count)
        self.assertEqual([job.id for job in self.listed()], [delayed])
        self.other.DropResource(queue=self.queue)
        for _ in range(2):  # The queue is missing, and then a new one.
            self.assert_refused(Status.ABORTED, "dropped", self.client.ListJobs, queue=self.queue, page_token=token)
            self.put()

    def test_invalid_requests_create_no_queue(self):
        self.put()
        token, queue, forever = self.take().job_token, self.new_name(), 2**62
        put = {"queue": queue, "value": text("x")}
        for method, fields, message in [
            ("PutJob", {"queue": queue}, "value is required"),
            ("PutJob", {**put, "queue": ""}, "queue"),
            ("PutJob", {**put, "value": api.Value(json="{")}, "not valid JSON"),
            ("PutJob", {**put, "value": api.Value(data=bytes(4 * MIB - 4095))}, "a value of 4190209 bytes"),
            ("PutJob", {**put, "dedup_key": "k" * 257}, "dedup_key has 257 bytes"),
            ("PutJob", {**put, "dedup_key": "k", "binary_dedup_key": b"k"}, "both set"),
            ("PutJob", {**put, "delay_ms": forever}, "delay_ms .* hundred years"),
            ("PutJob", {**put, "delay_ms": int(time.time() * 1000)}, "delay_ms looks like a Unix time"),
            ("PutJob", {**put, "period_ms": 1000}, "without dedup_key"),
            ("PutJob", {**put, "dedup_key": "k", "period_ms": 1000, "delay_ms": 1}, "period_ms and delay_ms"),
            ("TakeJob", {"queue": queue, "lease_ms": 999}, "lease_ms is 999"),
            ("TakeJob", {"queue": queue, "fallback_queues": [queue] * 16}, "at most 15"),
            ("TakeJob", {"queue": queue, "fallback_queues": [""]}, "queue"),
            ("RenewJob", {"job_token": token, "lease_ms": 86400001}, "lease_ms is 86400001"),
            ("FinishJob", {}, "job_token is empty"),
            ("FinishJob", {"job_token": token[:-2]}, "not a job token"),
            ("RetryJob", {"job_token": token, "delay_ms": forever}, "delay_ms"),
            ("RetryJob", {"job_token": token, "backoff": api.Backoff(factor=0.5)}, "backoff.factor"),
            ("RetryJob", {"job_token": token, "backoff": api.Backoff(factor=math.nan)}, "backoff.factor"),
            ("RetryJob", {"job_token": token, "backoff": api.Backoff(max_delay_ms=forever)}, "backoff.max_delay_ms"),
            ("GetJob", {"queue": queue}, "names no job"),
            ("GetJob", {"queue": queue, "dedup_key": ""}, "dedup_key has 0 bytes"),
            ("CancelJob", {"queue": queue}, "names no job"),
            ("CancelJob", {"queue": queue, "binary_dedup_key": b""}, "dedup_key has 0 bytes"),
            ("ListJobs", {"queue": queue, "page_token": token}, "page_token"),
            ("DeleteFailedJobs", {}, "queue"),
        ]:
            with self.subTest(method=method, message=message):
                self.assert_refused(Status.INVALID_ARGUMENT, message, getattr(self.client, method), **fields)
        self.assertNotIn(f"jobs/{queue}", self.regions())

    def test_only_put_and_take_create_a_queue(self):
        for method, fields in [
            ("GetJob", {"id": 1}),
            ("CancelJob", {"id": 1}),
            ("ListJobs", {}),
            ("RetryFailedJobs", {}),
            ("DeleteFailedJobs", {}),
            ("RenewJob", None),
            ("FinishJob", None),
            ("RetryJob", None),
        ]:
            self.put()
            request = {"job_token": self.take().job_token} if fields is None else {"queue": self.queue, **fields}
            self.grid.mcomp("region", "drop", f"jobs/{self.queue}")
            for client in self.client, self.other:  # only the first has the queue in its cache
                self.assertEqual(getattr(client, method)(**request).ByteSize(), 0, method)
            self.assertNotIn(f"jobs/{self.queue}", self.regions(), method)
        self.assertIsNone(self.take())
        self.assertIn(f"jobs/{self.queue}", self.regions())

    def test_token_is_only_for_its_own_queue(self):
        def replace_queue():
            self.grid.mcomp("region", "drop", f"jobs/{self.queue}")
            self.put()
            return self.take()

        def transact(client, job):
            return client.Transact(operations=[api.Operation(finish_job=api.FinishJobRequest(job_token=job.job_token))])

        self.put()
        old = self.take()
        self.assertTrue(self.other.RenewJob(job_token=old.job_token).renewed)
        new = replace_queue()
        self.assertEqual((new.id, new.attempts), (old.id, old.attempts))
        old.job_token = with_queue_id_of(old, new)
        for client in self.other, self.client:  # the first still has the old queue in its cache
            self.assertFalse(client.RenewJob(job_token=old.job_token).renewed)
            self.assertFalse(client.RetryJob(job_token=old.job_token).returned)
            self.assertFalse(client.FinishJob(job_token=old.job_token).finished)
            self.assertEqual(transact(client, old).failed_condition.reason, api.FailedCondition.REASON_JOB_LOST)
        self.assertTrue(self.other.FinishJob(job_token=replace_queue().job_token).finished)
        self.assertTrue(transact(self.other, replace_queue()).committed)

    def test_command_line_shares_the_queue(self):
        self.grid.mcomp(
            "jobs", "put", self.queue, '{"to": "ana"}', "--type", "json", "--key", "mail", "--attempts", "1"
        )
        self.assertTrue(self.put(dedup_key="mail").duplicate)
        job = self.take()
        self.assertEqual(job.value, api.Value(json='{"to": "ana"}'))
        self.client.RetryJob(job_token=job.job_token, error="no such user")
        self.assertIn(b"no such user", self.grid.mcomp("jobs", "failed", self.queue).stdout)
        self.assertEqual(
            self.assert_woken(lambda: self.grid.mcomp("jobs", "put", self.queue, "from the shell")).value,
            text("from the shell"),
        )
        self.put("from gRPC")
        self.assertEqual(self.grid.mcomp("jobs", "take", self.queue).stdout.strip(), b"from gRPC")


class Waiting(JobsCase):
    def test_wait_ends_empty(self):
        self.assertIsNone(self.take(wait_ms=50))

        def returns_before_the_deadline(timeout):
            with late_on(Status.DEADLINE_EXCEEDED):
                self.assertIsNone(self.take(wait_ms=POLL_MS, timeout=timeout))

        repeat_if_stalled(self, 0.2, lambda scale: returns_before_the_deadline(0.8 * scale))

    def test_delayed_job_wakes_a_waiter(self):
        self.assert_woken(lambda: self.other.PutJob(queue=self.queue, value=text("x"), delay_ms=100))

    def test_fallback_queues(self):
        queues = [self.queue, *(self.new_name(node) for node in (1, 0))]
        for queue in reversed(queues):
            self.put(queue=queue)
        jobs = [self.take(fallback_queues=queues[1:]) for _ in queues]
        self.assertEqual([job.queue for job in jobs], queues)
        self.assertIsNone(self.take(fallback_queues=queues[1:]))
        self.assertTrue(all(self.other.FinishJob(job_token=job.job_token).finished for job in jobs))
        for queue in queues:
            self.assertEqual(
                self.assert_woken(lambda queue=queue: self.put(queue=queue), fallback_queues=queues).queue, queue
            )

    def test_waiter_follows_a_recreated_queue(self):
        def replace_queue():
            self.grid.mcomp("region", "drop", f"jobs/{self.queue}")
            self.other.PutJob(queue=self.queue, value=text("x"))

        self.take()
        self.assertTrue(self.other.FinishJob(job_token=self.assert_woken(replace_queue).job_token).finished)

    def test_cancelled_waiters_swallow_no_job(self):
        def cancel_and_put():
            for future in cancelled:
                future.cancel()
            self.client.GetGrid()
            self.put()

        self.take()
        cancelled = [self.start_take() for _ in range(50)]
        self.let_takes_sleep()
        self.assertEqual(self.assert_woken(cancel_and_put).attempts, 1)
        numbers = [self.put().id for _ in range(20)]
        self.assertEqual(
            sorted((job.id, job.attempts) for job in (self.wait_for_job() for _ in numbers)),
            [(number, 1) for number in numbers],
        )

    def test_cancelled_call_gives_back_its_job(self):
        self.create(max_attempts=1)
        numbers = [self.put().id for _ in range(5)]
        with self.suspended(node=0):
            takes = [self.start_take() for _ in numbers]
            for _ in range(3):
                self.client.GetGrid()  # the takes reach the node's socket
            for future in takes:
                future.cancel()
            self.client.GetGrid()
        self.assertEqual(
            sorted((job.id, job.attempts) for job in (self.wait_for_job() for _ in numbers)),
            [(number, 1) for number in numbers],
        )

    @contextlib.contextmanager
    def suspended(self, node):
        server = self.grid.servers[node]
        server.kill(signal.SIGSTOP)
        try:
            wait_until(server.stands_still, what="the node to be suspended")
            yield
        finally:
            server.kill(signal.SIGCONT)

    def test_shutdown_ends_the_wait(self):
        def attempt(_scale):  # on a slow machine, the gateway may give up on a take that is still in flight
            self.other.TakeJob(queue=self.queue)
            pending = self.start_take(self.other)
            self.let_takes_sleep(self.other)
            self.assertEqual(self.grid.kill(0, signal.SIGTERM), 0)
            self.grid.restart(0)
            with late_on(Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED, Status.CANCELLED):
                self.assertFalse(pending.result().HasField("job"))

        repeat_if_stalled(self, 0.1, attempt)

    def test_node_of_the_queue_is_down(self):
        fallback = self.new_name(node=1)
        self.put()
        self.put(queue=fallback)
        self.client.GetJob(queue=self.queue, id=1)
        self.assertEqual(self.grid.kill(0, signal.SIGTERM), 0)
        try:
            for method, fields in ("PutJob", {"value": text("x")}), ("TakeJob", {}), ("RetryFailedJobs", {}):

                def is_refused(timeout, method=method, fields=fields):
                    call = late_on(Status.DEADLINE_EXCEEDED)(getattr(self.client, method))
                    self.assert_refused(Status.UNAVAILABLE, "node 0", call, queue=self.queue, timeout=timeout, **fields)

                # the gateway replies 0.1 s early
                repeat_if_stalled(self, 0.1, lambda scale, check=is_refused: check(1.6 * scale))
            self.assertEqual(self.take(fallback_queues=[fallback]).queue, fallback)
            self.put(queue=fallback, delay_ms=300)
            self.assertEqual(self.wait_for_job(fallback_queues=[fallback]).queue, fallback)
            pending = self.start_take()
        finally:
            self.grid.restart(0)
        self.assertEqual((pending.result().job.id, pending.result().job.attempts, len(self.listed())), (1, 1, 1))

    def test_frozen_node_is_skipped_until_it_responds(self):
        fallback = self.new_name(node=1)
        self.assertIsNone(self.take(fallback_queues=[fallback]))

        def take_with_deadline():
            self.put(queue=fallback)
            with contextlib.suppress(grpc.RpcError):
                return self.client.TakeJob(queue=self.queue, fallback_queues=[fallback], timeout=1).HasField("job")
            return False

        with self.suspended(node=0):
            wait_until(take_with_deadline, what="a job from the fallback queue")
        idle = self.new_name(node=1)
        for _ in range(2):  # the take that timed out may still get one job
            self.put()
        wait_until(lambda: self.take(fallback_queues=[idle]), what="a job from the first queue")

    def test_a_queue_on_a_frozen_node_is_skipped_before_it_was_ever_opened(self):
        frozen, fallback = self.new_name(node=0), self.new_name(node=1)
        self.put(queue=fallback)
        self.other.PutJob(queue=frozen, value=text("x"))
        with self.suspended(node=0):
            self.assertEqual(self.take(queue=frozen, fallback_queues=[fallback]).queue, fallback)
        wait_until(lambda: self.take(queue=frozen, fallback_queues=[fallback]), what="a job from the first queue")

    def test_unknown_outcome_is_not_reported_as_not_applied(self):
        def check(timeout):
            self.put()
            count = len(self.listed())
            with self.suspended(node=0), self.assertRaises(grpc.RpcError) as caught:
                self.put(timeout=timeout)
            if is_not_applied(caught.exception) and len(self.listed()) == count:
                raise Late("the request was not sent")
            self.assertEqual(
                (caught.exception.code(), is_not_applied(caught.exception)), (Status.DEADLINE_EXCEEDED, False)
            )

        with_short_timeout(self, check)


class SmallNodes(JobsCase):
    segment_size = "8MiB"  # 126 sessions of 16 lanes

    def test_waiting_takes_leave_sessions_for_puts(self):
        """More calls wait than the node has lanes."""
        self.take()
        clients = [self.enterContext(Client(self.grid, node)) for node in (0, 1, 1)]
        waiting = []
        for client in clients:
            for _ in range(7):
                waiting += [self.start_take(client) for _ in range(100)]
                self.let_takes_sleep(client)
        self.assertLessEqual(self.status().get("jobs_waiting", 0), 1000)
        numbers = [
            response.id for response in self.run_all("PutJob", [{"queue": self.queue, "value": text("x")}] * 100)
        ]

        def taken():
            return [future.result().job.id for future in waiting if future.done() and future.result().HasField("job")]

        wait_until(
            lambda: (
                len(taken()) == len(numbers)
                or any(future.done() and not future.result().HasField("job") for future in waiting)
            ),
            what="the waiting calls to get all jobs",
        )
        self.assertLessEqual(collections.Counter(taken()), collections.Counter(numbers))

    def test_job_wakes_one_call_that_waits_for_three_queues(self):
        fallbacks = [f"{self.queue}-b", f"{self.queue}-c"]
        self.client.TakeJob(queue=self.queue, fallback_queues=fallbacks)
        client, meter, costs = self.enterContext(Client(self.grid, 0)), self.enterContext(Meter(self.grid)), []
        waiting = [self.start_take(client, fallback_queues=fallbacks) for _ in range(50)]
        self.let_takes_sleep(client)
        for _ in range(20):
            before = meter.requests()
            self.client.PutJob(queue=fallbacks[1], value=text("x"))
            wait_until(lambda: sum(call.done() for call in waiting) > len(costs), what="a call to get the job")
            self.let_takes_sleep(client)
            costs.append((meter.requests() - before)["steps"])
        self.assertLessEqual(min(costs), 4, costs)  # a put and three takes; a slow call causes others to be woken

    def test_tokens_survive_growth_and_migration(self):
        self.put()
        job = self.take()
        self.assertTrue(self.other.RenewJob(job_token=job.job_token, lease_ms=HOUR_MS).renewed)
        before = self.regions()[f"jobs/{self.queue}"]
        # unless there is one
        self.grid.mcomp("region", "create", "obstacle", "64", "--at", before["address"] + before["length"], check=False)
        self.addCleanup(self.grid.mcomp, "region", "drop", "obstacle", check=False)

        def fill():
            while self.regions()[f"jobs/{self.queue}"]["address"] == before["address"]:
                self.run_all(
                    "PutJob", [{"queue": self.queue, "value": api.Value(data=bytes(3000)), "delay_ms": HOUR_MS}] * 50
                )
            self.put("last")

        self.assertEqual(self.assert_woken(fill).value, text("last"))
        self.assertGreater(self.regions()[f"jobs/{self.queue}"]["length"], before["length"])
        self.assertTrue(self.other.FinishJob(job_token=job.job_token).finished)

    def test_full_queue(self):
        with self.assertRaises(grpc.RpcError) as caught:
            for added in range(100):
                self.client.PutJob(queue=self.queue, value=api.Value(data=bytes(MIB // 2)))
        self.assertEqual(caught.exception.code(), Status.RESOURCE_EXHAUSTED, caught.exception.details())
        self.assertRegex(caught.exception.details(), "is full")
        self.assertTrue(is_not_applied(caught.exception))
        self.assertEqual(len(self.listed()), added)


class LargeQueues(JobsCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size="64MiB", server='max_message = "8MiB"'))

    def test_clear(self):
        self.client.Clear(queue=self.queue)
        self.assertNotIn(f"jobs/{self.queue}", self.regions())
        self.grid.mcomp("jobs", "put", self.queue, "--lines", "-", stdin=b"job\n" * 5000)
        job = self.take()
        with self.assertRaisesRegex(grpc.RpcError, "set only one"):
            self.client.Clear(queue=self.queue, dictionary="d")
        self.other.Clear(queue=self.queue)
        self.assertIsNone(self.take())
        self.assertFalse(self.client.FinishJob(job_token=job.job_token).finished)

    def test_longest_value(self):
        value, entry = "x" * (4 * MIB - 4096), {"dictionary": "d", "key": "k" * 1024}
        self.put(value)
        self.assertTrue(self.take().value.text == value)
        self.client.Put(**entry, value=text(value))
        self.assertTrue(self.other.Get(**entry).entry.value.text == value)
        self.grid.mcomp("dict", "put", *entry.values(), "--file", "-", stdin=b"x" * 4 * MIB)
        with self.assertRaisesRegex(grpc.RpcError, "limit of 4 MiB"):
            self.other.Get(**entry)


if __name__ == "__main__":
    case.main()
