#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Transact, idempotency keys and Batch, through a stock gRPC client."""

import contextlib
import hashlib
import itertools
import signal
import struct

from lib import case
from lib.gateway import SERVICE, Client, GatewayCase, Status, api, grpc, is_not_applied
from lib.grid import Grid
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
SEGMENT = 96 * MIB
Reason = api.FailedCondition
COMMITTED_HEADER = b"mcomp-tx\x01\x01\x00\x00\x00\x00\x00"
COMMITTED_RECORD = COMMITTED_HEADER + bytes(16)


def op(kind, **fields):
    """Returns an Operation. A `value` may be given as text or bytes."""
    if isinstance(fields.get("value"), (str, bytes)):
        fields["value"] = {"text" if isinstance(fields["value"], str) else "data": fields["value"]}
    return api.Operation(**{kind: fields})


def word(number):
    return struct.pack("<q", number)


def fingerprint(*operations):
    return hashlib.sha256(api.TransactRequest(operations=operations).SerializeToString()).digest()[:16]


def code_of(result):
    return next(status for status in Status if status.value[0] == result.error.code)


class SharedGrid(GatewayCase):
    """The tests of a class share a grid, and use names of their own. `client` and `other` call different gateways."""

    numbers = itertools.count()

    @classmethod
    def setUpClass(cls):
        with contextlib.ExitStack() as stack:
            cls.grid = stack.enter_context(Grid(nodes=2, segment_size=SEGMENT))
            cls.client, cls.other = (stack.enter_context(Client(cls.grid, node)) for node in range(2))
            cls.stack = stack.pop_all()

    @classmethod
    def tearDownClass(cls):
        cls.stack.close()

    def name(self):
        return f"n{next(self.numbers)}"

    def create(self, size_bytes=MIB, name=None, **kind):
        name = name or self.name()
        self.client.CreateResource(name=name, size_bytes=size_bytes, **kind)
        return name

    def region(self, node=0, size_bytes=4096, name=None):
        return self.create(size_bytes, name, region={"node": node})

    def dictionary(self, **options):
        return self.create(dictionary=options)

    def integer(self, dictionary, key="n"):
        return self.other.Get(dictionary=dictionary, key=key).entry.value.integer

    def commit(self, *operations, **fields):
        response = self.client.Transact(operations=operations, **fields)
        self.assertTrue(
            response.committed and not response.duplicate and not response.HasField("failed_condition"), response
        )
        self.assertEqual(len(response.results), len(operations))
        return response.results

    def assert_failed(self, response, index, reason, actual=b"", duplicate=False):
        expected = api.TransactResponse(
            failed_condition={"operation_index": index, "reason": reason, "actual": actual}, duplicate=duplicate
        )
        self.assertEqual(response, expected)


class Transact(SharedGrid):
    def test_all_kinds_of_operations_commit_together_on_two_nodes(self):
        first, second, name = self.region(0), self.region(1), self.name()
        self.client.Write(region=first, data=b"old")
        self.client.Write(region=second, offset=8, data=word(-5))
        self.client.Put(dictionary=self.create(name=name, dictionary={}), key="gone", value={"text": "x"})
        for _ in range(2):
            self.client.PutJob(queue=name, value={"text": "job"})
        finished, retried = (self.client.TakeJob(queue=name, lease_ms=3600_000).job for _ in range(2))
        results = self.commit(
            op("write", region=first, data=b"new"),
            op("read", region=first, length=3),
            op("check_bytes", region=first, expected=b"old"),
            op("fetch_add", region=second, offset=8, delta=-2),
            op("check_key", dictionary=name, key="k"),
            op("put", dictionary=name, key="k", value="v"),
            op("delete", dictionary=name, key="gone"),
            op("delete", dictionary=name, key="never"),
            op("increment", dictionary=name, key="n", integer=2),
            op("increment", dictionary=name, key="n", integer=3, if_present=True),
            op("put_job", queue=name, value="next", dedup_key="once"),
            op("put_job", queue=name, value="again", dedup_key="once"),
            op("finish_job", job_token=finished.job_token),
            op("retry_job", job_token=retried.job_token, delay_ms=3600_000),
            op("append_log", log=name, value="entry"),
        )
        version, job = (
            self.other.Get(dictionary=name, key="k").entry.version,
            self.other.GetJob(queue=name, dedup_key="once").job.id,
        )
        expected = [
            {"write": {}},
            {"read": {"data": b"old"}},
            {},
            {"fetch_add": {"previous": -5}},
            {},
            {"put": {"stored": True, "version": version}},
            {"delete": {"deleted": True}},
            {"delete": {}},
            {"increment": {"value": {"integer": 2}}},
            {"increment": {"value": {"integer": 5}}},
            {"put_job": {"id": job}},
            {"put_job": {"id": job, "duplicate": True}},
            {"finish_job": {"finished": True}},
            {"retry_job": {"returned": True}},
            {"append_log": {"number": 1}},
        ]
        self.assertEqual(list(results), [api.OperationResult(**fields) for fields in expected])
        self.assertEqual(
            (self.other.Read(region=first, length=3).data, self.other.Read(region=second, offset=8, length=8).data),
            (b"new", word(-7)),
        )
        self.assertEqual(
            self.other.DescribeResource(queue=name).queue, api.QueueInfo(max_attempts=5, ready_count=1, delayed_count=1)
        )
        self.assertEqual(self.other.ReadLog(log=name).entries[0].value.text, "entry")
        self.commit()

    def test_each_failed_condition_is_named_and_nothing_is_applied(self):
        regions, name, missing = (
            [self.region(0), self.region(1)],
            self.create(2 * MIB, dictionary={"node_count": 2}),
            self.name(),
        )
        version = self.client.Put(dictionary=name, key="k", value={"text": "v"}).version
        self.client.Write(region=regions[1], offset=64, data=b"abc")
        self.client.PutJob(queue=name, value={"text": "job"})
        job = self.client.TakeJob(queue=name).job.job_token
        self.client.FinishJob(job_token=job)
        failures = [
            (op("put", dictionary=name, key="k", value="w", if_absent=True), Reason.REASON_KEY_PRESENT),
            (op("put", dictionary=name, key="k", value="w", if_version=0), Reason.REASON_VERSION_MISMATCH),
            (op("put", dictionary=name, key="k", value="w", if_version=version + 1), Reason.REASON_VERSION_MISMATCH),
            (op("delete", dictionary=name, key="k", if_version=0), Reason.REASON_VERSION_MISMATCH),
            (op("check_key", dictionary=name, key="k"), Reason.REASON_VERSION_MISMATCH),
            (op("check_bytes", region=regions[1], offset=64, expected=b"abd"), Reason.REASON_BYTES_MISMATCH, b"abc"),
            (op("check_bytes", region=regions[1], offset=64, expected=bytes(65)), Reason.REASON_BYTES_MISMATCH),
            (op("finish_job", job_token=job), Reason.REASON_JOB_LOST),
            (op("retry_job", job_token=job), Reason.REASON_JOB_LOST),
        ]
        for dictionary in (name, missing):
            failures += [
                (op("put", dictionary=dictionary, key="none", value="w", if_present=True), Reason.REASON_KEY_ABSENT),
                (
                    op("increment", dictionary=dictionary, key="none", integer=1, if_present=True),
                    Reason.REASON_KEY_ABSENT,
                ),
                (op("delete", dictionary=dictionary, key="none", if_version=7), Reason.REASON_VERSION_MISMATCH),
                (op("check_key", dictionary=dictionary, key="none", version=7), Reason.REASON_VERSION_MISMATCH),
            ]
        others = [op("increment", dictionary=name, key=f"n{i}", integer=1) for i in range(4)]
        others += [
            op(kind, region=region, **fields)
            for region in regions
            for kind, fields in (("check_bytes", {"expected": bytes(8)}), ("fetch_add", {"delta": 1}))
        ]
        for (failing, *expected), index in itertools.product(failures, (0, 3, len(others))):
            with self.subTest(failing=failing, index=index):
                self.assert_failed(
                    self.client.Transact(operations=[*others[:index], failing, *others[index:]]), index, *expected
                )
        self.assertEqual([self.other.Read(region=region, length=8).data for region in regions], [word(0)] * 2)
        self.assertEqual(self.other.DescribeResource(dictionary=name).dictionary.entry_count, 1)
        self.assert_refused(Status.NOT_FOUND, missing, self.other.DescribeResource, dictionary=missing)
        self.client.DropResource(queue=name)
        self.assert_failed(
            self.client.Transact(operations=[*others, op("finish_job", job_token=job)]),
            len(others),
            Reason.REASON_JOB_LOST,
        )

    def test_a_lock_guards_a_transaction_until_it_is_released(self):
        name, region = self.name(), self.region()

        def transact(token):
            return self.other.Transact(
                operations=[op("check_bytes", region=region, expected=bytes(8)), op("check_lock", lock_token=token)]
            )

        def commit_with_lock(_scale):
            token = self.client.AcquireLock(lock=name, wait_ms=10000).lock_token
            if not token or not transact(token).committed:
                raise Late("the lease has ended")
            return token

        token = repeat_if_stalled(self, 1, commit_with_lock)
        self.client.ReleaseLock(lock_token=token)
        wait_until(lambda: not transact(token).committed)  # A prepared transaction on the lock delays the release.
        self.assert_failed(transact(token), 1, Reason.REASON_LOCK_LOST)

    def test_operations_on_a_new_dictionary_see_only_those_before_them(self):
        name = self.name()
        put, needs_key = (
            op("put", dictionary=name, key="n", value={"integer": 1}),
            op("increment", dictionary=name, key="n", integer=1, if_present=True),
        )
        self.assert_failed(self.client.Transact(operations=[needs_key, put]), 0, Reason.REASON_KEY_ABSENT)
        self.client.DropResource(dictionary=name)
        self.assertEqual(self.commit(put, needs_key)[1].increment.value.integer, 2)

    def test_bad_requests_are_refused_with_the_index_of_the_operation(self):
        name, region = self.dictionary(), self.region()
        self.commit(
            op("put", dictionary=name, key="text", value="v"),
            op("increment", dictionary=name, key="large", integer=2**63 - 1),
        )
        increment = op("increment", dictionary=name, key="n", integer=1)
        for status, text, bad in [
            (Status.INVALID_ARGUMENT, "empty", api.Operation()),
            (Status.INVALID_ARGUMENT, "call Get first", op("get", dictionary=name, key="k")),
            (
                Status.INVALID_ARGUMENT,
                "return_previous",
                op("put", dictionary=name, key="k", value="v", return_previous=True),
            ),
            (Status.INVALID_ARGUMENT, "return_previous", op("delete", dictionary=name, key="k", return_previous=True)),
            (Status.INVALID_ARGUMENT, "value", op("put", dictionary=name, key="k")),
            (Status.INVALID_ARGUMENT, "", op("put", key="k", value="v")),
            (Status.INVALID_ARGUMENT, "region", op("write", data=b"x")),
            (Status.INVALID_ARGUMENT, "token", op("finish_job", job_token="x")),
            (Status.INVALID_ARGUMENT, "token", op("check_lock", lock_token="x")),
            (Status.INVALID_ARGUMENT, "period", op("put_job", queue=name, value="v", dedup_key="k", period_ms=1000)),
            (Status.INVALID_ARGUMENT, "spans nodes", op("fetch_add", address=SEGMENT - 4, delta=1)),
            (Status.FAILED_PRECONDITION, "not a number", op("increment", dictionary=name, key="text", integer=1)),
            (Status.OUT_OF_RANGE, "64 bits", op("increment", dictionary=name, key="large", integer=1)),
        ]:
            with self.subTest(bad):
                self.assert_refused(
                    status, rf"^operations\[1\]: .*{text}", self.client.Transact, operations=[increment, bad]
                )
        for status, text, bad in [
            (Status.NOT_FOUND, "nowhere", [op("read", region="nowhere", length=1)]),
            (Status.OUT_OF_RANGE, region, [op("read", region=region, offset=4096, length=1)]),
            (
                Status.INVALID_ARGUMENT,
                r"^operations\[4\]: .*overlap .*operations\[3\]",
                [
                    op("read", region=region, length=16),
                    op("write", region=region, offset=12, data=b"x"),
                    op("write", region=region, data=b"12345"),
                    op("fetch_add", region=region, offset=4),
                ],
            ),
            (Status.INVALID_ARGUMENT, "at most 99", [increment] * 99),
            (Status.INVALID_ARGUMENT, "at most 400", [op("read", address=0, length=1)] * 401),
            (Status.INVALID_ARGUMENT, "at most 99", [increment] * 1000),
            (
                Status.INVALID_ARGUMENT,
                "reads 4194304 bytes",
                [op("read", address=node * SEGMENT, length=2 * MIB) for node in range(2)],
            ),
        ]:
            with self.subTest(text):
                self.assert_refused(status, text, self.client.Transact, operations=[increment, *bad])
        self.assertEqual(self.integer(name), 0)

    def test_the_largest_transaction_commits_with_a_key(self):
        name, region = self.dictionary(), self.region(size_bytes=3 * MIB)
        operations = [op("increment", dictionary=name, key=f"k{i}", integer=1) for i in range(99)]
        operations += [op("fetch_add", region=region, offset=8 * i, delta=i) for i in range(399)] + [
            op("read", region=region, length=3 * MIB)
        ]
        self.assertEqual(
            self.commit(*operations, idempotency_key={"dictionary": name, "key": "outcome"})[-1].read.data,
            bytes(3 * MIB),
        )
        self.assertEqual(self.other.Read(region=region, length=8 * 399).data, b"".join(map(word, range(399))))

    def test_a_full_dictionary_and_queue_grow(self):
        name = self.name()
        self.create(name=name, dictionary={})
        self.create(name=name, queue={})
        for i in range(12):
            client = (self.client, self.other)[i % 2]
            operations = [
                op("increment", dictionary=name, key="n", integer=1),
                op("put", dictionary=name, key=str(i), value=bytes(100_000)),
                op("put_job", queue=name, value=bytes(100_000)),
            ]
            self.assertEqual(client.Transact(operations=operations).results[0].increment.value.integer, i + 1)
        self.assertGreater(
            min(self.client.DescribeResource(**{kind: name}).size_bytes for kind in ("dictionary", "queue")), MIB
        )

    def test_a_dropped_dictionary_is_followed(self):
        name, kept = self.dictionary(), self.dictionary()
        operations = [op("increment", dictionary=dictionary, key="n", integer=1) for dictionary in (kept, name)]
        self.commit(*operations)
        self.other.DropResource(dictionary=name)
        self.assertEqual([result.increment.value.integer for result in self.commit(*operations)], [2, 1])

    def test_the_memory_of_a_dropped_region_is_not_touched(self):
        kept, name = self.region(0), self.region(0)
        operations = [
            op("fetch_add", region=kept, delta=1),
            *(op("write", region=name, offset=offset, data=b"x") for offset in range(50)),
        ]
        self.commit(*operations)
        address = self.other.DescribeResource(region=name).region.address
        self.other.DropResource(region=name)
        self.assert_refused(Status.NOT_FOUND, name, self.client.Transact, operations=operations)
        self.other.CreateResource(name=name, size_bytes=4096, region={"node": 0})
        self.commit(*operations)
        self.other.DropResource(region=name)
        self.other.CreateResource(name=name, size_bytes=4096, region={"node": 1})
        self.assertEqual(self.commit(*operations)[0].fetch_add.previous, 2)
        self.assertEqual(
            (self.other.Read(address=address, length=50).data, self.other.Read(region=name, length=50).data),
            (bytes(50), b"x" * 50),
        )


class IdempotencyKeys(SharedGrid):
    def setUp(self):
        self.data, self.outcomes = self.dictionary(), self.dictionary()
        self.key = {"dictionary": self.outcomes, "key": "attempt"}
        self.increment = op("increment", dictionary=self.data, key="n", integer=1)

    def assert_duplicate(self, *operations):
        self.assertEqual(
            self.other.Transact(operations=operations, idempotency_key=self.key),
            api.TransactResponse(committed=True, duplicate=True),
        )

    def test_the_record_of_a_commit_answers_whatever_else_would_happen(self):
        region = self.region()
        operations = [
            op("check_key", dictionary=self.data, key="n"),
            self.increment,
            op("fetch_add", region=region, delta=1),
        ]
        self.commit(*operations, idempotency_key=self.key)
        self.assert_duplicate(*operations)
        self.assertEqual(self.integer(self.data), 1)
        self.client.Put(dictionary=self.data, key="n", value={"text": "no number"})
        self.assert_duplicate(*operations)
        self.client.DropResource(region=region)
        self.assert_duplicate(*operations)

    def test_a_key_is_refused_for_other_operations(self):
        other, failing = (
            op("increment", dictionary=self.data, key="n", integer=2),
            op("check_key", dictionary=self.data, key="none", version=1),
        )
        for first in (self.increment, failing):
            key = {**self.key, "key": first.WhichOneof("kind")}
            committed = self.client.Transact(operations=[first], idempotency_key=key).committed
            for operations in ([other], [first, first], [], [api.Operation()]):
                self.assert_refused(
                    Status.FAILED_PRECONDITION,
                    "other operations: use a new key",
                    self.other.Transact,
                    operations=operations,
                    idempotency_key=key,
                )
            retry = self.other.Transact(operations=[first], idempotency_key={**key, "ttl_ms": 3600_000})
            self.assertEqual((retry.duplicate, retry.committed), (True, committed))
        self.assertEqual(self.integer(self.data), 1)

    def test_a_retry_may_be_encoded_differently(self):
        self.commit(self.increment, idempotency_key=self.key)
        # A parser merges them.
        parts = (op("increment", integer=1), op("increment", key="n"), op("increment", dictionary=self.data))
        operation = b"".join(part.SerializeToString() for part in parts) + b"\x3a\x02\x30\x00"  # initial_ttl_ms = 0
        request = (
            api.TransactRequest(idempotency_key=self.key).SerializeToString()
            + bytes([0x0A, len(operation)])
            + operation
        )
        transact = self.other.channel.unary_unary(
            f"/{SERVICE.full_name}/Transact", None, api.TransactResponse.FromString
        )
        self.assertEqual(
            transact(request, timeout=PATIENCE_S, wait_for_ready=True),
            api.TransactResponse(committed=True, duplicate=True),
        )

    def test_a_failed_condition_is_final(self):
        region = self.region()
        self.client.Write(region=region, data=b"no")
        operations = [self.increment, op("check_bytes", region=region, expected=b"ok")]
        self.assert_failed(
            self.client.Transact(operations=operations, idempotency_key=self.key),
            1,
            Reason.REASON_BYTES_MISMATCH,
            b"no",
        )
        self.client.Write(region=region, data=b"ok")
        self.assert_failed(
            self.other.Transact(operations=operations, idempotency_key=self.key),
            1,
            Reason.REASON_BYTES_MISMATCH,
            b"no",
            duplicate=True,
        )
        self.assertEqual(self.integer(self.data), 0)

    def test_an_error_is_not_recorded(self):
        operations = [self.increment, op("write", region=self.data, data=b"x")]
        self.assert_refused(
            Status.NOT_FOUND, self.data, self.client.Transact, operations=operations, idempotency_key=self.key
        )
        self.region(name=self.data)
        self.commit(*operations, idempotency_key=self.key)

    def test_concurrent_attempts_agree(self):
        """The condition changes while the attempts run, so that they would have different outcomes."""
        region, commits = self.region(1), 0
        for number in range(case.scale(200, 40)):
            fields = {
                "operations": [op("check_bytes", region=region, expected=word(number + 1)), self.increment],
                "idempotency_key": {**self.key, "key": str(number)},
            }
            calls = [client.start("Transact", **fields) for client in (self.client, self.other)]
            self.client.Write(region=region, data=word(number + 1))
            calls += [client.start("Transact", **fields) for client in (self.client, self.other)]
            responses = [call.result() for call in calls]
            self.assertEqual(len({response.committed for response in responses}), 1, responses)
            self.assertEqual(sorted(response.duplicate for response in responses), [False, True, True, True])
            commits += responses[0].committed
        self.assertEqual(self.integer(self.data), commits)

    def test_the_key_is_free_again_after_its_ttl(self):
        self.commit(self.increment, idempotency_key=self.key)
        self.assertTrue(0 < self.other.Get(**self.key).entry.ttl_ms <= 600_000)
        short = {**self.key, "key": "short", "ttl_ms": 1}
        self.commit(self.increment, idempotency_key=short)
        wait_until(lambda: not self.other.Transact(operations=[self.increment], idempotency_key=short).duplicate)
        self.assertEqual(self.integer(self.data), 3)

    def test_the_stored_format_never_changes(self):
        self.commit(self.increment, idempotency_key=self.key)
        self.assertEqual(self.other.Get(**self.key).entry.value.data, COMMITTED_HEADER + fingerprint(self.increment))
        failing = {**self.key, "key": "failing"}
        operations = [self.increment, op("check_bytes", region=self.region(), expected=b"ab")]
        self.client.Transact(operations=operations, idempotency_key=failing)
        self.assertEqual(
            self.other.Get(**failing).entry.value.data,
            b"mcomp-tx\x01\x00\x04\x01\x00\x00\x00" + fingerprint(*operations) + bytes(2),
        )
        self.client.Put(**self.key, value={"data": b"mcomp-tx\x01\x00\x04\x02\x01\x00\x00" + fingerprint() + b"abc"})
        self.assert_failed(
            self.client.Transact(idempotency_key=self.key), 258, Reason.REASON_BYTES_MISMATCH, b"abc", duplicate=True
        )

    def test_a_foreign_value_is_an_error_and_is_left_alone(self):
        foreign = [
            {"integer": 1},
            {"text": COMMITTED_RECORD.decode()},
            {"data": b""},
            {"data": COMMITTED_RECORD[:-1]},
            {"data": COMMITTED_RECORD + bytes(65)},
        ]
        cases = [(Status.FAILED_PRECONDITION, "not the outcome of a transaction", value) for value in foreign]
        for status, text, value in [*cases, (Status.UNIMPLEMENTED, "upgrade the servers", {"data": b"mcomp-tx\x02"})]:
            self.client.Put(**self.key, value=value)
            self.assert_refused(
                status, text, self.client.Transact, operations=[self.increment], idempotency_key=self.key
            )
            self.assertEqual(self.other.Get(**self.key).entry.value, api.Value(**value))
        self.assertEqual(self.integer(self.data), 0)

    def test_a_cache_is_refused_until_a_dictionary_replaces_it(self):
        key = {**self.key, "dictionary": self.dictionary(cache=True)}
        for operation in (self.increment, op("check_key", dictionary=self.name(), key="k", version=1)):
            self.assert_refused(
                Status.FAILED_PRECONDITION,
                "is a cache",
                self.client.Transact,
                operations=[operation],
                idempotency_key=key,
            )
        self.other.DropResource(dictionary=key["dictionary"])
        self.commit(self.increment, idempotency_key=key)
        self.other.DropResource(dictionary=key["dictionary"])
        self.other.CreateResource(name=key["dictionary"], size_bytes=MIB, dictionary={"cache": True})
        self.assert_refused(
            Status.FAILED_PRECONDITION,
            "is a cache",
            self.client.Transact,
            operations=[self.increment],
            idempotency_key=key,
        )
        self.assertEqual(self.integer(self.data), 1)

    def test_bad_keys_are_refused(self):
        for key in (
            {},
            {"key": "k"},
            {"dictionary": self.outcomes},
            {**self.key, "key": "k" * 1025},
            {**self.key, "dictionary": "no\tname"},
            {**self.key, "ttl_ms": 2**62},
        ):
            self.assert_refused(
                Status.INVALID_ARGUMENT,
                "idempotency_key",
                self.client.Transact,
                operations=[self.increment],
                idempotency_key=key,
            )
        self.assert_refused(
            Status.INVALID_ARGUMENT,
            r"operations\[0\]: its key is the idempotency_key",
            self.client.Transact,
            operations=[op("delete", **self.key)],
            idempotency_key=self.key,
        )


class FullGrid(GatewayCase):
    def test_a_key_without_space_for_its_outcome_is_refused_until_older_ones_are_gone(self):
        with Grid(segment_size="4MiB") as grid, Client(grid) as client:

            def add(number):
                key = {"dictionary": "outcomes", "key": f"{number:01000}"}
                return client.Transact(operations=[op("fetch_add", region="sum", delta=1)], idempotency_key=key)

            client.CreateResource(name="sum", size_bytes=4 * MIB - 640 * 1024, region={})
            with contextlib.suppress(grpc.RpcError):
                for count in itertools.count():
                    add(count)
            text = "^idempotency_key: no space for the outcome.*ttl_ms.*outcomes is full"
            self.assert_refused(Status.RESOURCE_EXHAUSTED, text, add, number=count)
            self.assertEqual(client.Read(region="sum", length=8).data, word(count))
            self.assertTrue(add(0).duplicate)
            for number in range(count):
                client.Delete(dictionary="outcomes", key=f"{number:01000}")
            self.assertEqual(add(count).results[0].fetch_add.previous, count)


class Outage(GatewayCase):
    def test_outcomes_are_truthful_while_a_node_hangs(self):
        """Without a deadline of the caller, the gateway answers after 10 s."""
        with Grid(nodes=2, segment_size="16MiB") as grid, Client(grid) as client:
            here, there = op("fetch_add", address=0, delta=1), op("fetch_add", address=16 * MIB, delta=1)
            client.Transact(operations=[here, there])
            client.Transact(operations=[there])
            grid.servers[1].kill(signal.SIGSTOP)
            try:
                wait_until(grid.servers[1].stands_still, what="all threads to stop")
                write = client.start("Transact", timeout=None, operations=[there])
                read = client.start("Transact", timeout=None, operations=[op("read", address=16 * MIB, length=8)])
                results = client.Batch(timeout=None, operations=[here, *[there] * 40]).results
                self.assertIsInstance(write.exception(), grpc.RpcError)
                self.assertTrue(is_not_applied(read.exception()))
            finally:
                grid.servers[1].kill(signal.SIGCONT)
            self.assertIn(results[0].WhichOneof("kind"), ("fetch_add", "error"))
            self.assertTrue(all(result.HasField("error") for result in results[1:]))
            unknown = [code_of(result) for result in results[1:] if not result.error.not_applied]
            unknown += [] if is_not_applied(write.exception()) else [write.exception().code()]
            self.assertLessEqual(set(unknown), {Status.UNKNOWN, Status.DEADLINE_EXCEEDED})
            self.assertLessEqual(client.Transact(operations=[there]).results[0].fetch_add.previous, 2 + len(unknown))


class Batch(SharedGrid):
    def test_each_operation_has_its_own_result(self):
        name, region = self.dictionary(), self.region(1)
        version = self.client.Put(dictionary=name, key="k", value={"text": "v"}).version
        self.commit(
            op("put", dictionary=name, key="gone", value="x"),
            op("write", region=region, data=word(7) * 2),
            *[op("put_job", queue=name, value="job")] * 2,
        )
        finished, retried = (self.client.TakeJob(queue=name, lease_ms=3600_000).job.job_token for _ in range(2))
        good = [
            (op("read", region=region, length=8), {"read": {"data": word(7)}}),
            (op("write", region=region, offset=16, data=b"x"), {"write": {}}),
            (op("fetch_add", region=region, offset=8, delta=-9), {"fetch_add": {"previous": 7}}),
            (
                op("get", dictionary=name, key="k"),
                {"get": {"entry": {"key": "k", "value": {"text": "v"}, "version": version}}},
            ),
            (op("get", dictionary=self.name(), key="k"), {"get": {}}),
            (op("put", dictionary=name, key="k", value="w", if_absent=True), {"put": {}}),
            (op("delete", dictionary=name, key="gone"), {"delete": {"deleted": True}}),
            (op("increment", dictionary=name, key="n", real=1.5), {"increment": {"value": {"real": 1.5}}}),
            (op("finish_job", job_token=finished), {"finish_job": {"finished": True}}),
            (op("retry_job", job_token=retried), {"retry_job": {"returned": True}}),
            (op("append_log", log=name, value="entry"), {"append_log": {"number": 1}}),
        ]
        bad = [
            (api.Operation(), Status.INVALID_ARGUMENT, "empty"),
            (op("check_key", dictionary=name, key="k"), Status.INVALID_ARGUMENT, "use Transact"),
            (op("check_bytes", address=0), Status.INVALID_ARGUMENT, "use Transact"),
            (op("check_lock"), Status.INVALID_ARGUMENT, "use Transact"),
            (
                op("put", dictionary=name, key="k", value="w", return_previous=True),
                Status.INVALID_ARGUMENT,
                "return_previous",
            ),
            (op("delete", dictionary=name, key="k", return_previous=True), Status.INVALID_ARGUMENT, "return_previous"),
            (op("increment", dictionary=name, key="k", integer=1), Status.FAILED_PRECONDITION, "not an integer"),
            (op("fetch_add", region="nowhere"), Status.NOT_FOUND, "nowhere"),
            (op("fetch_add", delta=1), Status.INVALID_ARGUMENT, "^(?!operations)"),
            (op("read", region=region, length=2**31 - 1), Status.INVALID_ARGUMENT, "use several calls"),
        ]
        results = self.client.Batch(
            operations=[*(row[0] for row in good + bad), op("put_job", queue=name, value="next")]
        ).results
        self.assertEqual(list(results[: len(good)]), [api.OperationResult(**expected) for _, expected in good])
        for result, (_, status, text) in zip(results[len(good) :], bad):
            self.assertEqual((code_of(result), result.error.not_applied), (status, True), result)
            self.assertRegex(result.error.message, text)
        self.assertEqual(self.other.GetJob(queue=name, id=results[-1].put_job.id).job.value.text, "next")
        self.assertEqual(self.other.Read(region=region, offset=8, length=9).data, word(-2) + b"x")

    def test_a_batch_has_0_to_1000_operations(self):
        name = self.dictionary()
        increments = [op("increment", dictionary=name, key=f"k{i % 500}", integer=i % 500) for i in range(1000)]
        self.assert_refused(
            Status.INVALID_ARGUMENT, "at most 1000", self.client.Batch, operations=[*increments, increments[0]]
        )
        self.assertEqual(len(self.client.Batch(operations=increments).results), 1000)
        results = self.other.Batch(operations=[op("get", dictionary=name, key=f"k{i}") for i in range(500)]).results
        self.assertEqual([result.get.entry.value.integer for result in results], list(range(0, 1000, 2)))
        self.assertEqual(self.client.Batch(), api.BatchResponse())

    def test_reads_that_do_not_fit_fail_and_writes_keep_their_results(self):
        name = self.create(8 * MIB, dictionary={})
        for size in (MIB, 50_000, 1000):
            self.client.Put(dictionary=name, key=str(size), value={"data": bytes(size)})
        gets = [
            op("get", dictionary=name, key=str(size))
            for size, count in ((MIB, 4), (50_000, 30), (1000, 100))
            for _ in range(count)
        ]
        writes, errors = (
            [op("increment", dictionary=name, key="n", integer=2**53)] * 300,
            [op("fetch_add", region="r" * 500)] * 300,
        )
        for reads in (gets, [op("read", address=0, length=3 * MIB)] * 40 + gets):
            response = self.client.Batch(operations=[*reads, *writes, *errors])
            self.assertTrue(3 * MIB < response.ByteSize() < 4 * MIB)
            refused = [result for result in response.results[: len(reads)] if result.HasField("error")]
            self.assertEqual(
                {(code_of(result), result.error.not_applied) for result in refused}, {(Status.RESOURCE_EXHAUSTED, True)}
            )
            self.assertEqual(
                len({result.increment.value.integer for result in response.results[len(reads) : -300]}), 300
            )
            self.assertEqual({code_of(result) for result in response.results[-300:]}, {Status.INVALID_ARGUMENT})
        self.assertEqual(self.integer(name), 600 * 2**53)


if __name__ == "__main__":
    case.main()
