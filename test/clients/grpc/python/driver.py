# SPDX-License-Identifier: Apache-2.0
"""Makes the calls of stock.py through the generated stub. That file describes the arguments and the lines."""

import pathlib
import sys

import api_pb2
import api_pb2_grpc
import grpc


def connect(address, name=None, *files):
    options = [("grpc.enable_http_proxy", 0)]
    if not name:
        return grpc.insecure_channel(address, options)
    ca, cert, key = (pathlib.Path(path).read_bytes() for path in files)
    return grpc.secure_channel(
        address, grpc.ssl_channel_credentials(ca, key, cert), [*options, ("grpc.ssl_target_name_override", name)]
    )


with connect(*sys.argv[1:]) as channel:
    stub = api_pb2_grpc.GridServiceStub(channel)
    for line in sys.stdin:
        method, request = line.split(" ")
        try:
            result = getattr(stub, method)(
                getattr(api_pb2, f"{method}Request").FromString(bytes.fromhex(request)),
                timeout=240,
                wait_for_ready=True,
            )
            for response in result if method == "FetchSnapshot" else [result]:
                print("response", response.SerializeToString().hex())
            print("status 0  ", flush=True)
        except grpc.RpcError as error:
            outcome = dict(error.trailing_metadata() or ()).get("mcomp-outcome", "")
            print("status", error.code().value[0], outcome, error.details().encode().hex(), flush=True)
