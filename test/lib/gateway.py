# SPDX-License-Identifier: Apache-2.0
"""A stock gRPC client for the gateways of a test grid.

with Grid(nodes=2) as grid, Client(grid, node=1) as client:
    client.Put(dictionary="d", key="k", value=api.Value(text="hello"))
    pending = client.start("TakeJob", queue="q", wait_ms=30000)     # a future
"""

import importlib
import pathlib
import subprocess
import sys
import tempfile
import unittest

from lib.waiting import PATIENCE_S

try:
    import grpc
except ImportError:
    print("skipped: needs the Python library of gRPC (scripts/install-deps quick)")
    sys.exit(77)

PROTO = pathlib.Path(__file__).resolve().parents[2] / "proto/mcomp/api/v1/api.proto"
CHANNEL_OPTIONS = [
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 100),
]


def compile_proto(path):
    """Generates the Python module of a .proto file, and imports it."""
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["protoc", f"--proto_path={path.parent}", f"--python_out={directory}", path.name], check=True)
        sys.path.insert(0, directory)
        try:
            return importlib.import_module(f"{path.stem}_pb2")
        finally:
            sys.path.remove(directory)


api = compile_proto(PROTO)
SERVICE = api.DESCRIPTOR.services_by_name["GridService"]
Status = grpc.StatusCode


def open_channel(grid, port, certificate=None, options=()):
    """Returns a channel with a connection of its own. With TLS, the default certificate is the administrator's."""
    target, options = f"127.0.0.1:{port}", [*CHANNEL_OPTIONS, *options]
    if not grid.tls:
        return grpc.insecure_channel(target, options)
    certificate = certificate or grid.authorities[grid.name].certificate("admin-test")
    files = [pathlib.Path(path).read_bytes() for path in (certificate.ca, certificate.key, certificate.cert)]
    return grpc.secure_channel(
        target,
        grpc.ssl_channel_credentials(*files),
        [*options, ("grpc.ssl_target_name_override", f"{grid.name}.mcomp")],
    )


def is_not_applied(error):
    """Returns true if the gateway has reported that a failed call changed nothing."""
    return ("mcomp-outcome", "not-applied") in [tuple(pair) for pair in error.trailing_metadata() or ()]


class Client:
    """Calls GridService. Each method takes the fields of its request as keywords, and `timeout` in seconds."""

    def __init__(self, grid, node=0, certificate=None, port=None, options=()):
        self.channel = open_channel(grid, port or grid.port(node), certificate, options)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.channel.close()

    def stub(self, name):
        """Returns the callable that generated code would have for the method."""
        kind = self.channel.unary_stream if name == "FetchSnapshot" else self.channel.unary_unary
        return kind(
            f"/{SERVICE.full_name}/{name}",
            getattr(api, f"{name}Request").SerializeToString,
            getattr(api, f"{name}Response").FromString,
        )

    def start(self, method, /, timeout=PATIENCE_S, **fields):
        """Starts a unary call, and returns its future."""
        return self.stub(method).future(
            getattr(api, f"{method}Request")(**fields), timeout=timeout, wait_for_ready=True
        )

    def __getattr__(self, method):
        if method not in SERVICE.methods_by_name:
            raise AttributeError(method)
        return lambda timeout=PATIENCE_S, **fields: self.stub(method)(
            getattr(api, f"{method}Request")(**fields), timeout=timeout, wait_for_ready=True
        )


class GatewayCase(unittest.TestCase):
    def assert_refused(self, status, text, call, /, **fields):
        """Asserts that call(**fields) fails with this status and a message that matches `text`, and is reported as not
        applied."""
        with self.assertRaises(grpc.RpcError) as caught:
            response = call(**fields)
            if isinstance(response, grpc.Call):
                list(response)
        self.assertEqual(caught.exception.code(), status, caught.exception.details())
        self.assertRegex(caught.exception.details(), text)
        self.assertTrue(is_not_applied(caught.exception))
