# SPDX-License-Identifier: Apache-2.0
"""frames.json: what no library writes and all must take; and what none may take."""
import struct

from google.protobuf import json_format
from google.protobuf.message import DecodeError

import stock
from cases.frames_requests import MAX64, b
from stock import frame, varint

VARINT, FIXED64, BYTES, FIXED32 = 0, 1, 2, 5


def number(field, value, tag=0, size=0):
    """A varint field; tag and size: bytes to which tag and value are padded."""
    return varint(field << 3 | VARINT, tag) + varint(value, size)


def part(field, content, tag=0, size=0):
    """A field of bytes, or a message."""
    return varint(field << 3 | BYTES, tag) + varint(len(content), size) + content


def fixed64(field, value):
    return varint(field << 3 | FIXED64) + struct.pack("<Q", value)


def fixed32(field, value):
    return varint(field << 3 | FIXED32) + struct.pack("<I", value)


READ = part(9, number(1, 4096) + number(2, 5))
READ_MESSAGE = {"id": "7", "read": {"address": "4096", "length": "5"}}
UNKNOWN = {
    "varint": number(100, MAX64), "fixed64": fixed64(100, MAX64), "bytes": part(100, b"unknown"), "fixed32": fixed32(100, 4294967295),
    "largest_number": part(2**29 - 1, b""), "empty": part(7, b""), "many": number(15, 1) * 50 + number(1000, 2) * 50,
}
TXN_ID = number(1, 3) + number(2, 1) + fixed64(3, 77) + number(4, 9)
TXN_MESSAGE = {"session": 3, "lane": 1, "generation": "77", "sequence": "9"}


def request_rows():
    """name, body, message, more keys of the case"""
    for name, field in UNKNOWN.items():
        yield f"unknown_{name}_behind", number(1, 7) + READ + field, READ_MESSAGE, {}
        yield f"unknown_{name}_before", field + number(1, 7) + READ, READ_MESSAGE, {}
        yield f"unknown_{name}_inside", number(1, 7) + part(9, number(1, 4096) + field + number(2, 5)), READ_MESSAGE, {}
    yield "other_order", READ + number(1, 7), READ_MESSAGE, {}
    yield "other_order_inside", number(1, 7) + part(9, number(2, 5) + number(1, 4096)), READ_MESSAGE, {}
    yield "zeros_written_out", number(1, 7) + number(2, 0) + part(9, number(1, 0) + number(2, 0)), {"id": "7", "read": {}}, {}
    yield "long_varint_id", number(1, 7, size=10) + READ, READ_MESSAGE, {}
    yield "long_varint_tag", number(1, 7, tag=5) + READ, READ_MESSAGE, {"exotic": True}
    yield "long_varint_length", number(1, 7) + part(9, number(1, 4096) + number(2, 5), size=5), READ_MESSAGE, {}
    yield "long_varints_inside", number(1, 7) + part(9, number(1, 4096, size=9) + number(2, 5, size=10), size=2), READ_MESSAGE, {}
    yield "long_tags_inside", number(1, 7) + part(9, number(1, 4096, 2, 9) + number(2, 5, 5, 10), 3, 2), READ_MESSAGE, {"exotic": True}
    yield "last_id_wins", number(1, 1) + number(1, 7) + READ, READ_MESSAGE, {}
    yield "last_field_wins_inside", number(1, 7) + part(9, number(1, 1) + number(2, 5) + number(1, 4096)), READ_MESSAGE, {}
    yield "last_data_wins", number(1, 8) + part(10, number(1, 4096) + part(2, b"first") + part(2, b"last")), \
        {"id": "8", "write": {"address": "4096", "data": b(b"last")}}, {}
    yield "data_before_address", number(1, 8) + part(10, part(2, b"hello") + number(1, 4096)), \
        {"id": "8", "write": {"address": "4096", "data": b(b"hello")}}, {}
    yield "unknown_operation", number(1, 7) + part(99, b"\x08\x01"), {"id": "7"}, {"status": "UNIMPLEMENTED"}
    yield "two_halves_are_one", number(1, 7) + part(9, number(1, 4096)) + part(9, number(2, 5)), READ_MESSAGE, {"exotic": True}
    yield "last_operation_wins", number(1, 7) + part(14, b"") + READ, READ_MESSAGE, {"exotic": True}
    yield "number_cut_to_32_bits", number(1, 7) + number(2, 2**32 + 5) + READ, {**READ_MESSAGE, "timeoutMs": 5}, {"exotic": True}
    yield "true_is_2", number(1, 20) + part(28, part(1, TXN_ID) + number(2, 2)), {"id": "20", "decide": {"id": TXN_MESSAGE, "commit": True}}, {}
    yield "fixed64_before_the_rest", number(1, 21) + part(29, part(1, fixed64(3, 77) + number(4, 9) + number(2, 1) + number(1, 3))), \
        {"id": "21", "resolve": {"id": TXN_MESSAGE}}, {}
    yield "multi_mixed", number(1, 11) + part(13, part(2, number(1, 8192) + part(2, b"J")) + part(1, number(2, 1)) + part(2, number(1, 9)) + part(1, b"")), \
        {"id": "11", "multi": {"reads": [{"length": "1"}, {}], "writes": [{"address": "8192", "data": b(b"J")}, {"address": "9"}]}}, {}


def response_rows():
    yield "response_other_order", part(9, part(1, b"hello")) + number(2, 1) + number(1, 7), \
        {"id": "7", "status": "STATUS_OK", "read": {"data": b(b"hello")}}, {}
    yield "response_unknown_field", number(1, 7) + part(50, b"new") + number(2, 1) + part(9, fixed32(9, 1) + part(1, b"hello") + number(7, 7)), \
        {"id": "7", "status": "STATUS_OK", "read": {"data": b(b"hello")}}, {}
    yield "response_unknown_result", number(1, 7) + number(2, 1) + part(99, b"\x08\x01"), {"id": "7", "status": "STATUS_OK"}, {}
    yield "response_long_varints", number(1, 9, size=10) + number(2, 1, size=4) + part(11, number(1, 5, size=10), size=3), \
        {"id": "9", "status": "STATUS_OK", "fetchAdd": {"before": "5"}}, {}
    yield "response_zeros_written_out", number(1, 0) + number(2, 1) + part(3, b"") + part(12, number(1, 0) + number(2, 0)), \
        {"status": "STATUS_OK", "compareAndSwap": {}}, {}
    yield "response_last_wins", number(1, 7) + number(2, 14) + number(2, 1) + part(3, b"first") + part(3, b"") + part(10, b""), \
        {"id": "7", "status": "STATUS_OK", "write": {}}, {}
    transaction = {"outcome": "OUTCOME_ABORTED", "reason": "REASON_COMPARE"}
    head = number(1, 3) + number(2, 2)
    yield "packed", number(1, 18) + number(2, 1) + part(26, head + part(3, varint(0) + varint(300) + varint(1023))), \
        {"id": "18", "status": "STATUS_OK", "transaction": {**transaction, "failedCompares": [0, 300, 1023]}}, {}
    yield "not_packed", number(1, 18) + number(2, 1) + part(26, head + number(3, 0) + number(3, 300) + number(3, 1023)), \
        {"id": "18", "status": "STATUS_OK", "transaction": {**transaction, "failedCompares": [0, 300, 1023]}}, {}
    yield "packed_in_parts", number(1, 18) + number(2, 1) + \
        part(26, head + part(3, varint(0) + varint(300)) + number(3, 7) + part(3, b"") + part(3, varint(1023, 4))), \
        {"id": "18", "status": "STATUS_OK", "transaction": {**transaction, "failedCompares": [0, 300, 7, 1023]}}, {}
    yield "negative_status", number(1, 7) + number(2, MAX64), {"id": "7", "status": -1}, {"exotic": True}


def prefix_rows():
    """name, whole frame, message: the length in other ways than the shortest."""
    body = number(1, 7) + READ
    for size in (2, 5, 9, 10):
        yield f"prefix_of_{size}_bytes", frame(body, size), READ_MESSAGE
    yield "empty_message_prefix_of_10_bytes", frame(b"", 10), {}


def broken_rows():
    """name, direction, whole frame, error, more: what the message is not. Nothing here on which protobuf libraries differ (a field of a wrong
    wire type, field number 0, groups, text that is no UTF-8)."""
    whole = frame(number(1, 7) + READ)
    closes = {"status": "INVALID_ARGUMENT", "id": "0", "closes": True}
    yield "nothing", "request", b"", "truncated", {}
    for left in range(1, len(whole)):
        yield f"truncated_to_{left}", "request", whole[:left], "truncated", {}
    yield "truncated_prefix", "response", b"\x80\x80\x80", "truncated", {}
    yield "truncated_prefix_of_9_bytes", "response", b"\x80" * 9, "truncated", {}
    yield "truncated_long", "response", varint(70000) + b"\x08\x07", "truncated", {}
    yield "prefix_of_11_bytes", "request", b"\x80" * 10 + b"\x00", "malformed", {"server": closes}
    yield "prefix_over_64_bits", "request", b"\xff" * 9 + b"\x02" + READ, "malformed", {"server": closes}
    yield "prefix_of_11_bytes_back", "response", b"\x80" * 10 + b"\x01", "malformed", {}
    yield "over_limit", "request", varint(131073), "too_long", {"limit": "131072", "server": closes}
    yield "far_over_limit", "request", varint(MAX64), "too_long", {"limit": "131072", "server": closes}
    yield "over_limit_back", "response", varint(131073), "too_long", {"limit": "131072"}
    yield "over_limit_before_hello_back", "response", varint(65537), "too_long", {"limit": "65536"}
    yield "over_limit_2_63_back", "response", varint(2**63), "too_long", {"limit": "131072"}
    bodies = [
        ("inner_length_too_long", number(1, 7) + varint(9 << 3 | BYTES) + varint(50) + b"\x08\x01", "7"),
        ("inner_length_over_64_bits", number(1, 7) + varint(9 << 3 | BYTES) + b"\xff" * 10 + b"\x01", "7"),
        ("inner_length_max", number(1, 7) + varint(9 << 3 | BYTES) + varint(MAX64), "7"),
        ("field_of_nested_message_too_long", number(1, 7) + part(10, number(1, 1) + varint(2 << 3 | BYTES) + varint(9) + b"short"), "7"),
        ("ends_in_tag", number(1, 7) + b"\xc8", "7"),
        ("ends_in_varint", number(1, 7) + READ + varint(2 << 3) + b"\x80", "7"),
        ("ends_in_fixed64", number(1, 7) + part(29, part(1, number(1, 3) + varint(3 << 3 | FIXED64) + bytes(7))), "7"),
        ("ends_in_unknown_fixed32", number(1, 7) + READ + varint(100 << 3 | FIXED32) + bytes(3), "7"),
        ("ends_in_unknown_bytes", number(1, 7) + READ + varint(100 << 3 | BYTES) + varint(3) + b"ab", "7"),
        ("varint_of_11_bytes", varint(1 << 3) + b"\x80" * 10 + b"\x00" + READ, None),
        ("wire_type_6", number(1, 7) + READ + varint(100 << 3 | 6) + b"\x00", "7"),
        ("wire_type_7", number(1, 7) + READ + varint(100 << 3 | 7) + b"\x00", "7"),
        ("text", b"GET / HTTP/1.1\r\n\r\n", None),
    ]
    for name, body, known in bodies:
        more = {} if known is None else {"server": {"status": "INVALID_ARGUMENT", "id": known, "closes": False}}
        yield name, "request", frame(body), "malformed", more
    result = number(1, 7) + number(2, 1)
    yield "result_too_short", "response", frame(result + part(9, varint(1 << 3 | BYTES) + varint(6) + b"hello")), "malformed", {}
    yield "result_length_too_long", "response", frame(result + varint(9 << 3 | BYTES) + varint(6) + b"hello"), "malformed", {}
    yield "packed_ends_in_varint", "response", frame(result + part(26, part(3, b"\x01\x80"))), "malformed", {}
    yield "response_wire_type_7", "response", frame(result + b"\x07"), "malformed", {}
    yield "tls_back", "response", frame(b"\x17\x03\x03\x00\x02\x01\x00"), "malformed", {}


def accepted(mcomp, name, direction, whole, body, message, more):
    """A case; the stock library must agree with the table."""
    stock_message = (mcomp.Request if direction == "request" else mcomp.Response).FromString(body)
    read = json_format.MessageToDict(stock_message)
    assert read == message, f"{name}: the table has {message}, protobuf {read}"
    case = {"name": name, "direction": direction, "hex": stock.hex_text(whole), "message": message}
    if more.get("exotic"):
        case["exotic"] = True
    if direction == "request" and "transaction" not in message and "decide" not in message:
        case["server"] = {"status": more.get("status", "OK" if len(message) > 1 else "UNIMPLEMENTED"), "id": message.get("id", "0"), "closes": False}
    return case


def cases(mcomp):
    out = []
    for direction, rows in (("request", request_rows()), ("response", response_rows())):
        for name, body, message, more in rows:
            out.append(accepted(mcomp, name, direction, frame(body), body, message, more))
    for name, whole, message in prefix_rows():
        body = whole[stock.take_varint(whole)[1]:]
        out.append(accepted(mcomp, name, "request", whole, body, message, {}))
    for name, direction, whole, error, more in broken_rows():
        case = {"name": name, "direction": direction, "hex": stock.hex_text(whole), "error": error, **more}
        if error == "malformed" and "prefix" not in name:
            try:
                (mcomp.Request if direction == "request" else mcomp.Response).FromString(whole[stock.take_varint(whole)[1]:])
                raise AssertionError(f"{name}: protobuf takes it")
            except DecodeError:
                pass
        out.append(case)
    return out
