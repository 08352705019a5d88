#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The standard services of gRPC: health and reflection."""

import queue
import signal

from google.protobuf import descriptor_pb2, descriptor_pool
from lib import case
from lib.gateway import PROTO, SERVICE, GatewayCase, Status, compile_proto, open_channel
from lib.grid import Grid
from lib.waiting import PATIENCE_S

health = compile_proto(PROTO.parents[3] / "grpc/health/v1/health.proto")
reflection = compile_proto(PROTO.parents[3] / "grpc/reflection/v1/reflection.proto")
SERVING, NOT_SERVING, SERVICE_UNKNOWN = 1, 2, 3
PATIENT = {"timeout": PATIENCE_S, "wait_for_ready": True}


def call_health(channel, method, service):
    kind = channel.unary_stream if method == "Watch" else channel.unary_unary
    stub = kind(
        f"/grpc.health.v1.Health/{method}",
        health.HealthCheckRequest.SerializeToString,
        health.HealthCheckResponse.FromString,
    )
    return stub(health.HealthCheckRequest(service=service), **PATIENT)


def call_reflection(channel, requests, version="v1"):
    """Returns the stream of responses. Each request is a dictionary of fields."""
    stub = channel.stream_stream(
        f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo",
        reflection.ServerReflectionRequest.SerializeToString,
        reflection.ServerReflectionResponse.FromString,
    )
    return stub((reflection.ServerReflectionRequest(**fields) for fields in requests), **PATIENT)


def file_of(response):
    (encoded,) = response.file_descriptor_response.file_descriptor_proto
    return descriptor_pb2.FileDescriptorProto.FromString(encoded)


class Health(GatewayCase):
    def test_gateway_is_serving_while_another_node_is_down(self):
        with Grid(nodes=2) as grid, open_channel(grid, grid.port(0)) as channel:
            grid.kill(1)
            for service in ("", SERVICE.full_name):
                self.assertEqual(call_health(channel, "Check", service).status, SERVING)
            self.assert_refused(
                Status.NOT_FOUND, "no such service", lambda: call_health(channel, "Check", SERVICE.full_name + "2")
            )
            self.assertEqual(channel.unary_unary("/grpc.health.v1.Health/Check")(b"", **PATIENT), b"\x08\x01")
            listed = channel.unary_unary("/grpc.health.v1.Health/List")(b"", **PATIENT)
            statuses = health.HealthListResponse.FromString(listed).statuses
            self.assertEqual(
                {name: statuses[name].status for name in statuses}, {"": SERVING, SERVICE.full_name: SERVING}
            )

    def test_watch_reports_the_shutdown(self):
        with Grid() as grid, open_channel(grid, grid.port()) as channel:
            watches = [call_health(channel, "Watch", service) for service in ("", SERVICE.full_name, "other", "")]
            self.assertEqual([next(watch).status for watch in watches], [SERVING, SERVING, SERVICE_UNKNOWN, SERVING])
            watches.pop().cancel()
            grid.servers[0].kill(signal.SIGTERM)
            self.assertEqual(
                [[response.status for response in watch] for watch in watches], [[NOT_SERVING], [NOT_SERVING], []]
            )
            self.assertEqual(grid.servers[0].wait(), 0)

    def test_node_certificate_may_check_health_only(self):
        with (
            Grid(tls=True) as grid,
            open_channel(grid, grid.port(), grid.authorities[grid.name].certificate("node-0")) as channel,
        ):
            self.assertEqual(call_health(channel, "Check", "").status, SERVING)
            self.assert_refused(
                Status.PERMISSION_DENIED, "node", lambda: call_reflection(channel, [{"list_services": ""}])
            )


class Reflection(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid())
        cls.channel = cls.enterClassContext(open_channel(cls.grid, cls.grid.port()))

    def ask(self, **fields):
        (response,) = call_reflection(self.channel, [fields])
        self.assertEqual(response.original_request, reflection.ServerReflectionRequest(**fields))
        return response

    def test_each_listed_service_is_described_on_one_stream(self):
        for version in ("v1", "v1alpha"):
            requests, pool = queue.SimpleQueue(), descriptor_pool.DescriptorPool()
            responses = call_reflection(self.channel, iter(requests.get, None), version)
            requests.put({"list_services": "*"})
            names = [service.name for service in next(responses).list_services_response.service]
            self.assertEqual(names, ["grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection", SERVICE.full_name])
            for name in names:
                requests.put({"file_containing_symbol": name})
                pool.Add(file_of(next(responses)))
                self.assertTrue(pool.FindServiceByName(name).methods)
            requests.put(None)
            self.assertEqual(list(responses), [])

    def test_api_is_served_as_written(self):
        file = file_of(self.ask(file_by_filename="mcomp/api/v1/api.proto"))
        self.assertEqual(
            [method.name for method in file.service[0].method], [method.name for method in SERVICE.methods]
        )
        (request,) = (message for message in file.message_type if message.name == "AcquireLockRequest")
        self.assertEqual(request.field[0].type, descriptor_pb2.FieldDescriptorProto.TYPE_STRING)
        self.assertTrue(
            any("Acquires a lock" in location.leading_comments for location in file.source_code_info.location)
        )

    def test_symbols(self):
        for symbol in (
            "HealthCheckRequest",
            "HealthCheckRequest.service",
            "Health.Check",
            "HealthCheckResponse.ServingStatus",
            "HealthCheckResponse.SERVING",
        ):
            self.assertEqual(
                file_of(self.ask(file_containing_symbol=f"grpc.health.v1.{symbol}")).name, "grpc/health/v1/health.proto"
            )
        for symbol in (
            "",
            "grpc.health.v1",
            "grpc.health.v1.",
            "grpc.health.v1.Healt",
            "grpc.health.v1.Health.",
            "grpc.health.v1.Health.Check.x",
            "Health",
        ):
            self.assertEqual(
                self.ask(file_containing_symbol=symbol).error_response.error_code, Status.NOT_FOUND.value[0], symbol
            )

    def test_errors_do_not_end_the_stream(self):
        value = "mcomp.api.v1.Value"
        requests = [
            {"file_by_filename": "other.proto"},
            {"file_containing_extension": {"containing_type": value, "extension_number": 9}},
            {"all_extension_numbers_of_type": "other"},
            {},
            {"all_extension_numbers_of_type": value},
        ]
        responses = list(call_reflection(self.channel, requests))
        expected = [Status.NOT_FOUND] * 3 + [Status.INVALID_ARGUMENT, Status.OK]
        self.assertEqual(
            [response.error_response.error_code for response in responses], [status.value[0] for status in expected]
        )
        self.assertEqual(responses[-1].all_extension_numbers_response.base_type_name, value)

    def test_stream_without_requests_ends(self):
        self.assertEqual(list(call_reflection(self.channel, [])), [])


if __name__ == "__main__":
    case.main()
