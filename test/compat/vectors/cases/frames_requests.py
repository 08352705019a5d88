# SPDX-License-Identifier: Apache-2.0
"""frames.json: requests as a protobuf library writes them. Each row is a name, the message, and what a server answers (see SERVER)."""
import base64

from google.protobuf import json_format

import stock

MAX64 = 2**64 - 1
BIG = 2**63

# What mcompd answers to the request, as README.md has it, in short: a status; None: not asked, since the answer depends on what came before.
OK, OUT, WRONG, INVALID, UNIMPLEMENTED, PRECONDITION = "OK", "OUT_OF_RANGE", "WRONG_NODE", "INVALID_ARGUMENT", "UNIMPLEMENTED", "FAILED_PRECONDITION"
ABORTED = "ABORTED"

TXN = {"session": 1, "lane": 15, "generation": BIG + 1, "sequence": 2**56 - 1}


def b(text):
    """base64 as proto3 JSON has bytes."""
    return base64.b64encode(text).decode()


def rows():
    yield "empty_request", {}, UNIMPLEMENTED
    yield "id_only", {"id": 1}, UNIMPLEMENTED
    yield "timeout_only", {"id": 3, "timeoutMs": 4294967295}, UNIMPLEMENTED
    yield "hello_minimal", {"id": 1, "hello": {"protocolVersion": 1, "supportsGrowth": True}}, OK
    yield "hello_full", {"id": 1, "hello": {"protocolVersion": 1, "supportsGrowth": True, "grid": "vectors", "segmentSize": 65536, "nodes": 3, "nodePlusOne": 1,
                                            "client": "vectors"}}, OK
    yield "hello_later_version", {"id": 2, "hello": {"protocolVersion": 4294967295, "supportsGrowth": True}}, OK
    yield "hello_without_supports_growth", {"id": 2, "hello": {"protocolVersion": 1}}, PRECONDITION
    yield "hello_version_0", {"id": 2, "hello": {}}, PRECONDITION
    yield "hello_other_grid", {"id": 2, "hello": {"protocolVersion": 1, "supportsGrowth": True, "grid": "other"}}, PRECONDITION
    yield "hello_other_segment_size", {"id": 2, "hello": {"protocolVersion": 1, "supportsGrowth": True, "segmentSize": 4096}}, PRECONDITION
    yield "hello_other_nodes", {"id": 2, "hello": {"protocolVersion": 1, "supportsGrowth": True, "nodes": 256}}, PRECONDITION
    yield "hello_other_node", {"id": 2, "hello": {"protocolVersion": 1, "supportsGrowth": True, "nodePlusOne": 3}}, PRECONDITION
    yield "hello_utf8", {"id": 2, "hello": {"protocolVersion": 1, "supportsGrowth": True, "client": "gr\u00fcn \u2713 \U0001F600"}}, OK
    yield "hello_largest_numbers", {"id": MAX64, "hello": {"protocolVersion": 4294967295, "supportsGrowth": True, "segmentSize": MAX64, "nodes": 4294967295,
                                                           "nodePlusOne": 4294967295}}, PRECONDITION
    yield from data_rows()
    yield from multi_rows()
    yield from numeric_rows()
    yield "status", {"id": 5, "status": {}}, OK
    yield from region_rows()
    yield from restore_rows()
    yield from session_rows()
    yield from transaction_rows()
    yield from look_rows()
    yield from lock_rows()
    yield from dict_rows()
    yield from job_rows()
    yield from log_rows()
    yield from table_rows()


def data_rows():
    yield "read", {"id": 7, "read": {"address": 4096, "length": 5}}, OK
    yield "read_with_timeout", {"id": 7, "timeoutMs": 1000, "read": {"address": 4096, "length": 5}}, OK
    yield "read_nothing", {"id": 7, "read": {}}, OK
    yield "read_nothing_at_end", {"id": 7, "read": {"address": 3 * 65536}}, OK
    yield "read_nothing_behind_end", {"id": 7, "read": {"address": 3 * 65536 + 1}}, OUT
    yield "read_id_128", {"id": 128, "read": {"address": 127, "length": 128}}, OK
    yield "read_id_2_32", {"id": 2**32, "read": {"address": 16384, "length": 1}}, OK
    yield "read_id_2_63", {"id": BIG, "read": {"address": 0, "length": 1}}, OK
    yield "read_id_max", {"id": MAX64, "read": {"address": 65535, "length": 1}}, OK
    yield "read_address_2_63", {"id": 7, "read": {"address": BIG, "length": 1}}, OUT
    yield "read_address_max", {"id": 7, "read": {"address": MAX64, "length": MAX64}}, OUT
    yield "read_length_max", {"id": 7, "read": {"length": MAX64}}, OUT
    yield "read_other_node", {"id": 7, "read": {"address": 65536, "length": 1}}, WRONG
    yield "read_over_border", {"id": 7, "read": {"address": 65535, "length": 2}}, WRONG
    yield "write", {"id": 8, "write": {"address": 4096, "data": b(b"hello")}}, OK
    yield "write_nothing", {"id": 8, "write": {"address": 4096}}, OK
    yield "write_zeros", {"id": 8, "write": {"data": b(bytes(8))}}, OK
    yield "write_all_bytes", {"id": 8, "write": {"address": 8192, "data": b(bytes(range(256)))}}, OK
    yield "write_127", {"id": 8, "write": {"address": 1, "data": b(b"x" * 127)}}, OK
    yield "write_128", {"id": 8, "write": {"address": 1, "data": b(b"x" * 128)}}, OK
    yield "write_16384", {"id": 8, "write": {"address": 128, "data": b(b"\xa5" * 16384)}}, OK
    yield "write_whole_node", {"id": 8, "write": {"data": b(b"\x5a" * 65536)}}, OK
    yield "write_out_of_range", {"id": 8, "write": {"address": MAX64, "data": b(b"ab")}}, OUT
    yield "fetch_add", {"id": 9, "fetchAdd": {"address": 16384, "delta": 1}}, OK
    yield "fetch_add_nothing", {"id": 9, "fetchAdd": {"address": 16384}}, OK
    yield "fetch_add_minus_one", {"id": 9, "fetchAdd": {"address": 16384, "delta": MAX64}}, OK
    yield "fetch_add_2_63", {"id": 9, "fetchAdd": {"address": 16384, "delta": BIG}}, OK
    yield "fetch_add_not_aligned", {"id": 9, "fetchAdd": {"address": 16385, "delta": 255}}, OK
    yield "fetch_add_last_word", {"id": 9, "fetchAdd": {"address": 65528, "delta": 255}}, OK
    yield "fetch_add_on_two_nodes", {"id": 9, "fetchAdd": {"address": 65529, "delta": 255}}, WRONG
    yield "fetch_add_out_of_range", {"id": 9, "fetchAdd": {"address": 196601, "delta": 255}}, OUT
    yield "compare_and_swap", {"id": 10, "compareAndSwap": {"address": 16384, "expected": 7, "desired": 8}}, OK
    yield "compare_and_swap_zeros", {"id": 10, "compareAndSwap": {}}, OK
    yield "compare_and_swap_largest", {"id": 10, "compareAndSwap": {"address": 16384, "expected": MAX64, "desired": MAX64}}, OK
    yield "compare_and_swap_halves", {"id": 10, "compareAndSwap": {"address": 16384, "expected": BIG, "desired": BIG - 1}}, OK
    yield "compare_and_swap_out_of_range", {"id": 10, "compareAndSwap": {"address": MAX64 - 7}}, OUT


def numeric_rows():
    add = {"operation": "OPERATION_ADD", "type": "NUMBER_TYPE_INT32", "operandType": "NUMBER_TYPE_INT32", "length": 8,
           "addresses": [12288, 12288, 12301], "operands": b(bytes(8))}
    total = {"operation": "OPERATION_SUM", "type": "NUMBER_TYPE_FLOAT64", "address": 12288, "length": 16}
    yield "update", {"id": 35, "update": {"rows": add}}, OK
    yield "update_with_id", {"id": 35, "timeoutMs": 1000, "update": {"id": TXN, "rows": add}}, OK
    yield "update_nothing", {"id": 35, "update": {}}, INVALID
    yield "update_of_a_later_version", {"id": 35, "update": {"rows": {**add, "operation": 99}}}, INVALID
    yield "update_length_2_63", {"id": 35, "update": {"rows": {**add, "length": BIG}}}, INVALID
    yield "update_other_node", {"id": 35, "update": {"rows": {**add, "addresses": [65532]}}}, WRONG
    yield "reduce", {"id": 35, "reduce": total}, OK
    box = {**add, "length": 0, "addresses": [12288], "axes": [2, 64, 3, 8], "operandAxes": 1, "mask": b(b"\x2b")}
    yield "update_axes", {"id": 35, "update": {"rows": box}}, OK
    yield "update_axes_overlap", {"id": 35, "update": {"rows": {**box, "axes": [2, 8, 3, 8]}}}, INVALID
    yield "reduce_axes", {"id": 35, "reduce": {**total, "length": 0, "axes": [2, 64, 3, 8], "keptAxes": 2}}, OK
    yield "reduce_axes_and_length", {"id": 35, "reduce": {**total, "axes": [2, 8]}}, INVALID
    yield "rows_read", {"id": 35, "rows": {"length": 4, "addresses": [12296, 12288]}}, OK
    yield "rows_write", {"id": 35, "rows": {"length": 4, "addresses": [12296, 12288], "data": b(bytes(8))}}, OK
    yield "write_shared_without_buffer", {"id": 35, "writeShared": {"address": 12288, "offset": 8, "length": 4}}, INVALID
    yield "rows_nothing", {"id": 35, "rows": {}}, INVALID
    yield "reduce_nothing", {"id": 35, "reduce": {}}, INVALID
    yield "reduce_address_max", {"id": 35, "reduce": {**total, "address": MAX64}}, OUT


def multi_rows():
    yield "multi_nothing", {"id": 11, "multi": {}}, OK
    yield "multi_read", {"id": 11, "multi": {"reads": [{"address": 4096, "length": 2}]}}, OK
    yield "multi_reads_and_writes", {"id": 11, "multi": {"reads": [{"address": 4096, "length": 2}, {}, {"address": 65535, "length": 1}],
                                                         "writes": [{"address": 4096, "data": b(b"J")}, {"address": 8192}]}}, OK
    yield "multi_overlapping_reads", {"id": 11, "multi": {"reads": [{"address": 4096, "length": 2}] * 2}}, OK
    yield "multi_overlapping_writes", {"id": 11, "multi": {"writes": [{"address": 4096, "data": b(b"ab")}, {"address": 4097, "data": b(b"c")}]}}, INVALID
    yield "multi_other_node", {"id": 11, "multi": {"reads": [{"length": 1}, {"address": 131072, "length": 1}]}}, WRONG
    yield "multi_out_of_range", {"id": 11, "multi": {"writes": [{"address": 3 * 65536, "data": b(b"x")}]}}, OUT
    yield "multi_1024_ranges", {"id": 11, "multi": {"reads": [{"address": 8 * i, "length": 8} for i in range(1024)]}}, OK
    yield "multi_1025_ranges", {"id": 11, "multi": {"reads": [{"address": 8 * i, "length": 8} for i in range(1025)]}}, INVALID
    yield "multi_too_long", {"id": 11, "multi": {"reads": [{"length": 65536}, {"length": 1}]}}, INVALID


def restore_rows():
    yield "restore_begin", {"id": 12, "restoreBegin": {"restoreId": MAX64, "file": BIG, "round": 4294967295}}, None
    yield "restore_lost_served", {"id": 12, "restoreLost": {"restoreId": 3, "file": BIG, "round": 1}}, PRECONDITION
    yield "restore_data_not_begun", {"id": 13, "restoreData": {"restoreId": 1, "address": 4096, "zeros": 4096, "crc32c": 4294967295,
                                                               "data": b(bytes(4096))}}, None
    yield "restore_data_largest", {"id": 13, "restoreData": {"restoreId": MAX64, "address": MAX64, "zeros": MAX64, "crc32c": 1}}, None
    yield "restore_end_complete", {"id": 14, "restoreEnd": {"restoreId": 9, "phase": "PHASE_COMPLETE"}}, PRECONDITION
    yield "restore_end_serve", {"id": 14, "restoreEnd": {"restoreId": 9, "phase": "PHASE_SERVE"}}, PRECONDITION


def session_rows():
    yield "open_session", {"id": 15, "openSession": {"client": b(bytes(range(16)))}}, OK
    yield "open_session_short_client", {"id": 15, "openSession": {"client": b(bytes(15))}}, INVALID
    yield "open_session_no_client", {"id": 15, "openSession": {}}, INVALID
    yield "close_session", {"id": 16, "closeSession": {"session": 1, "generation": MAX64}}, OK
    yield "close_session_generation_0", {"id": 16, "closeSession": {"session": 1}}, None
    yield "list_transactions", {"id": 17, "listTransactions": {}}, OK


def transaction_rows():
    yield "execute_without_id", {"id": 18, "execute": {"items": {"reads": [{"address": 4096, "length": 5}]}}}, OK
    yield "execute_nothing", {"id": 18, "execute": {}}, OK
    yield "execute_no_session", {"id": 18, "execute": {"id": TXN, "items": {"adds": [{"address": 16384, "delta": MAX64}]}}}, OK
    yield "execute_all_kinds", {"id": 18, "timeoutMs": 60000, "execute": {"items": {
        "compares": [{"address": 32768, "expected": b(bytes(8))}, {"address": 1}], "reads": [{"address": 4096, "length": 2}, {"length": 1}],
        "writes": [{"address": 8192, "data": b(b"J")}, {"address": 8200}], "adds": [{"address": 16384, "delta": 1}, {"address": 16392}]}}}, OK
    yield "execute_compare_fails", {"id": 18, "execute": {"items": {"compares": [{"address": 32768, "expected": b(b"\xff" * 8)}]}}}, OK
    yield "execute_overlap", {"id": 18, "execute": {"items": {"writes": [{"address": 8192, "data": b(b"J")}], "adds": [{"address": 8185}]}}}, INVALID
    yield "execute_lane_16", {"id": 18, "execute": {"id": dict(TXN, lane=16), "items": {}}}, INVALID
    yield "execute_wait", {"id": 18, "execute": {"id": TXN, "items": {"compares": [{"address": 4096, "expected": ""}]}, "waitMs": 60000}}, OK
    yield "execute_wait_too_long", {"id": 18, "execute": {"items": {}, "waitMs": 60001}}, INVALID
    yield "execute_sequence_0", {"id": 18, "execute": {"id": dict(TXN, sequence=0), "items": {}}}, INVALID
    yield "execute_sequence_2_56", {"id": 18, "execute": {"id": dict(TXN, sequence=2**56), "items": {}}}, INVALID
    yield "execute_generation_0", {"id": 18, "execute": {"id": dict(TXN, generation=0), "items": {}}}, INVALID
    yield "execute_other_node", {"id": 18, "execute": {"items": {"reads": [{"address": 65536, "length": 1}]}}}, WRONG
    yield "execute_out_of_range", {"id": 18, "execute": {"items": {"adds": [{"address": 3 * 65536 - 7, "delta": 1}]}}}, OUT
    yield "prepare", {"id": 19, "prepare": {
        "id": TXN, "items": {"writes": [{"address": 4096, "data": b(b"x")}]},
        "participants": [{"id": TXN}, {"node": 2, "id": {"session": 4294967295, "lane": 1, "generation": MAX64, "sequence": 1}}]}}, OK
    yield "prepare_no_id", {"id": 19, "prepare": {"items": {}}}, INVALID
    yield "prepare_no_participants", {"id": 19, "prepare": {"id": TXN, "items": {"writes": [{"address": 4096, "data": b(b"x")}]}}}, INVALID
    yield "prepare_node_twice", {"id": 19, "prepare": {"id": TXN, "items": {},
                                                     "participants": [{"id": TXN}, {"node": 1, "id": TXN}, {"node": 1, "id": TXN}]}}, INVALID
    yield "prepare_foreign_node", {"id": 19, "prepare": {"id": TXN, "items": {}, "participants": [{"id": TXN}, {"node": 3, "id": TXN}]}}, INVALID
    yield "prepare_other_id", {"id": 19, "prepare": {"id": TXN, "items": {}, "participants": [{"id": dict(TXN, sequence=1)}, {"node": 1, "id": TXN}]}}, INVALID
    yield "decide_commit", {"id": 20, "decide": {"id": TXN, "commit": True, "wantAnswer": True}}, OK
    yield "decide_abort", {"id": 20, "decide": {"id": TXN}}, OK
    yield "decide_no_id", {"id": 20, "decide": {"commit": True}}, INVALID
    yield "decide_more", {"id": 20, "decide": {"id": TXN, "commit": True, "more": [{"generation": 1, "sequence": 1}, dict(TXN, session=4294967295)]}}, OK
    yield "decide_more_want_answer", {"id": 20, "decide": {"id": TXN, "commit": True, "wantAnswer": True, "more": [TXN]}}, INVALID
    yield "decide_more_lane_16", {"id": 20, "decide": {"id": TXN, "more": [TXN, dict(TXN, lane=16)]}}, INVALID
    yield "decide_more_too_many", {"id": 20, "decide": {"id": TXN, "more": [{"generation": 1, "sequence": 1}] * 1025}}, INVALID
    yield "decide_in_a_name", {"id": 20, "decide": {"id": TXN, "commit": True, "more": [TXN], "owner": MAX64}}, OK
    yield "resolve_in_a_name", {"id": 21, "resolve": {"id": TXN, "wantAnswer": True, "owner": "1"}}, OK
    yield "resolve", {"id": 21, "resolve": {"id": TXN}}, OK
    yield "resolve_want_answer", {"id": 21, "resolve": {"id": TXN, "wantAnswer": True}}, OK
    yield "resolve_no_id", {"id": 21, "resolve": {}}, INVALID


def look_rows():
    yield "map", {"id": 22, "map": {"address": 4096, "length": 8192, "cellBytes": 4096, "sinceRound": 256}}, OK
    yield "map_nothing", {"id": 22, "map": {"cellBytes": 4096}}, INVALID
    yield "map_part_of_a_page", {"id": 22, "map": {"length": 4097, "cellBytes": 4096}}, INVALID
    yield "map_other_node", {"id": 22, "map": {"address": 65536, "length": 4096, "cellBytes": 4096}}, WRONG
    yield "map_largest", {"id": 22, "map": {"address": MAX64, "length": MAX64, "cellBytes": MAX64, "sinceRound": 4294967295}}, None
    yield "watch_first", {"id": 23, "watch": {"address": 4000, "length": 200}}, OK
    yield "watch_again", {"id": 23, "watch": {"address": 4000, "length": 200, "seen": [MAX64, 0], "waitMs": 1, "segmentId": MAX64}}, OK
    yield "watch_nothing", {"id": 23, "watch": {"address": 4000}}, INVALID
    yield "stats", {"id": 24, "stats": {}}, OK
    yield "diagnose", {"id": 25, "diagnose": {}}, OK
    yield "diagnose_some_peers", {"id": 25, "diagnose": {"peers": [1, 300]}}, OK
    yield "recover", {"id": 26, "recover": {}}, OK
    yield "recover_look", {"id": 26, "recover": {"look": True}}, OK
    yield "recover_choice", {"id": 26, "recover": {"choice": "CHOICE_SNAPSHOT", "savedFile": MAX64}}, PRECONDITION
    yield "recover_journal", {"id": 26, "recover": {"choice": "CHOICE_JOURNAL"}}, PRECONDITION
    yield "recover_mark", {"id": 26, "recover": {"choice": "CHOICE_MARK", "savedFile": 7}}, PRECONDITION
    yield "recover_no_mark", {"id": 26, "recover": {"choice": "CHOICE_MARK"}}, INVALID
    yield "recover_unknown_choice", {"id": 26, "recover": {"choice": 77}}, INVALID
    yield "reclaim", {"id": 27, "reclaim": {"ticket": 7, "tight": True, "gapBytes": 65536, "user": "shop", "vacateFrom": 4096, "vacateTo": 8192}}, OK
    spec = {"snapshot": "v7", "tables": [{"source": "items", "target": "live"}], "wholeGrid": True, "weightType": "WEIGHT_TYPE_FLOAT16", "renames": True}
    yield "restore_prepare", {"id": 27, "restore": {"prepare": {**spec, "requestTimeoutMs": 500, "onlyNew": True}}}, WRONG
    yield "restore_run", {"id": 27, "restore": {"run": 7}}, WRONG
    yield "reclaim_unwritten", {"id": 27, "reclaim": {"dropUnwritten": True}}, OK
    yield "end_copies", {"id": 27, "endCopies": {}}, OK
    yield "compare_copies", {"id": 27, "compareCopies": {"ticket": 7, "keep": "KEEP_SECOND"}}, PRECONDITION
    yield "clients", {"id": 27, "clients": {}}, OK
    yield "clients_after", {"id": 27, "clients": {"after": MAX64}}, OK
    yield "end_clients", {"id": 27, "endClients": {"user": "user eve", "address": "192.0.2.7"}}, OK
    yield "end_clients_nobody", {"id": 27, "endClients": {}}, INVALID
    yield "impersonate", {"id": 27, "impersonate": {}}, OK
    yield "impersonate_without_tls", {"id": 27, "impersonate": {"identity": "mcomp://demo/user/ana", "serial": "1f", "expiryS": MAX64}}, INVALID
    yield "new_region_epoch", {"id": 28, "newRegionEpoch": {}}, OK
    yield "region_read_old_epoch", {"id": 28, "timeoutMs": 1000, "regionEpoch": 1, "read": {"address": 4096, "length": 8}}, ABORTED
    yield "region_write_old_epoch", {"id": 28, "regionEpoch": MAX64, "write": {"address": 4096, "data": b(b"other")}}, ABORTED
    yield "region_execute_old_epoch", {"id": 28, "timeoutMs": 1000, "regionEpoch": 1, "execute": {"id": TXN, "items": {
        "writes": [{"address": 4096, "data": b(b"other")}]}}}, ABORTED
    yield "region_watch_old_epoch", {"id": 28, "regionEpoch": 1, "watch": {"address": 4000, "length": 200}}, ABORTED
    yield "watch_over_border", {"id": 23, "watch": {"address": 65535, "length": 2}}, WRONG


def lock_rows():
    owner = b(bytes(range(16)))
    yield "take", {"id": 27, "take": {"address": 4096, "owner": owner, "ticket": 1}}, OK
    yield "take_all_fields", {"id": 27, "take": {
        "address": 4096, "owner": owner, "ticket": MAX64, "shared": True, "waitMs": 4294967295, "leaseMs": 30000, "name": "worker 7",
        "value": MAX64, "memory": MAX64}}, OK
    yield "take_no_owner", {"id": 27, "take": {"address": 4096, "ticket": 1}}, INVALID
    yield "take_part_of_a_word", {"id": 27, "take": {"address": 4100, "owner": owner, "ticket": 1}}, INVALID
    yield "take_other_node", {"id": 27, "take": {"address": 65536, "owner": owner, "ticket": 1}}, WRONG
    yield "release", {"id": 28, "release": {"address": 4096, "owner": owner, "ticket": 1, "value": MAX64, "memory": BIG}}, OK
    yield "keep_owner", {"id": 29, "keepOwner": {"owner": owner}}, OK
    yield "keep_owner_end", {"id": 29, "keepOwner": {"owner": owner, "end": True}}, OK
    yield "holders", {"id": 30, "holders": {"address": 4096}}, OK
    yield "holders_with_waiters", {"id": 30, "holders": {"address": 4096, "withWaiters": True}}, OK
    yield "holders_wait", {"id": 30, "holders": {"address": 4096, "seen": MAX64, "waitMs": 60000}}, OK


def dict_rows():
    part, key = {"address": 4096, "length": 8192, "id": MAX64}, b(b"ana")

    def step(name, **fields):
        return {"id": 31, "executeSteps": {"id": TXN, "items": {"steps": [{"part": part, name: {"key": key, **fields}}]}}}
    # The node's segment is too small for dictionaries. No field follows one of a oneof: libraries write them in different orders.
    yield "open_part", {"id": 31, "openPart": {"part": {"address": 4096, "length": 8192}, "dict": {}}}, PRECONDITION
    yield "open_part_cache", {"id": 31, "openPart": {"part": {"address": 4096, "length": 8192}, "dict": {"cache": True}, "count": True}}, PRECONDITION
    yield "open_part_parts", {"id": 31, "openPart": {"part": {"address": 4096, "length": 8192}, "dict": {"parts": 256}}}, PRECONDITION
    yield "open_part_too_many_parts", {"id": 31, "openPart": {"part": {"address": 4096, "length": 8192}, "dict": {"parts": 257}}}, INVALID
    yield "open_later_part", {"id": 31, "openPart": {"part": part, "dict": {}}}, PRECONDITION
    yield "open_part_no_part", {"id": 31, "openPart": {}}, INVALID
    yield "open_part_other_node", {"id": 31, "openPart": {"part": {"address": 65536, "length": 8192}}}, WRONG
    yield "dict_get", {"id": 31, "dictGet": {"part": part, "key": key}}, PRECONDITION
    yield "dict_scan", {"id": 31, "dictScan": {"part": part, "from": 5, "onlyKeys": True}}, PRECONDITION
    yield "dict_scan_prefix", {"id": 31, "dictScan": {"part": part, "prefix": b(b"user:")}}, PRECONDITION
    items = [{"key": key, "value": {"text": b(b"hi")}}, {"key": b(b"bo"), "value": {"integer": "0"}}]
    yield "dict_get_many", {"id": 31, "dictGetMany": {"part": part, "keys": [key, b(b"bo")]}}, PRECONDITION
    yield "dict_put_many", {"id": 31, "dictPutMany": {"part": part, "items": items, "expireMs": "1000"}}, PRECONDITION
    yield "dict_remove_many", {"id": 31, "dictRemoveMany": {"part": part, "keys": [key, b(b"bo")]}}, PRECONDITION
    yield "dict_peek", {"id": 31, "dictPeek": {"part": part, "allow": {"key": key, "count": 1, "limit": 9, "periodMs": "60000"}, "strict": True}}, PRECONDITION
    for name, value in (("data", b(b"\0\xff")), ("text", b(b"hi")), ("integer", "-1"), ("real", 0.5), ("json", b(b"[1]"))):
        yield f"dict_put_{name}", step("dictPut", value={name: value}), PRECONDITION
    yield "dict_put_if_absent", step("dictPut", value={"integer": "0"}, expireMs="1000", ifAbsent=True), PRECONDITION
    yield "dict_put_want_before", step("dictPut", value={"integer": "0"}, wantBefore=True), PRECONDITION
    yield "dict_put_if_present", step("dictPut", value={"data": ""}, ifPresent=True), PRECONDITION
    yield "dict_put_if_version", step("dictPut", value={"data": ""}, ifVersion=MAX64), PRECONDITION
    yield "dict_put_keep_expiry", step("dictPutKeepExpiry", value={"data": ""}, expireMs="1000"), PRECONDITION
    yield "dict_add_if_present", step("dictAddIfPresent", integer="1"), PRECONDITION
    yield "dict_clear", {"id": 31, "executeSteps": {"id": TXN, "items": {"steps": [{"part": part, "dictClear": {}}]}}}, PRECONDITION
    yield "dict_remove", step("dictRemove", ifVersion=BIG, wantBefore=True), PRECONDITION
    yield "dict_add", step("dictAdd", integer="-5"), PRECONDITION
    yield "dict_add_real", step("dictAdd", real=-0.25), PRECONDITION
    yield "dict_allow", step("dictAllow", count=1, limit=10, periodMs="60000"), PRECONDITION
    yield "dict_allow_strict", step("dictAllowStrict", count=1, limit=10, periodMs="60000"), PRECONDITION
    yield "dict_renew", step("dictRenew", expireMs="60000"), PRECONDITION
    yield "dict_check", step("dictCheck", ifVersion="7"), PRECONDITION
    check = {"steps": [{"part": part, "dictCheck": {"key": key}}]}
    yield "prepare_steps", {"id": 31, "prepareSteps": {"id": TXN, "items": check, "participants": [{"id": TXN}, {"node": 1, "id": TXN}]}}, PRECONDITION
    yield "prepare_steps_no_participants", {"id": 31, "prepareSteps": {"id": TXN, "items": check}}, INVALID
    yield "execute_steps_without_one", {"id": 31, "executeSteps": {"id": TXN, "items": {}}}, INVALID


def job_rows():
    part, job = {"address": 4096, "length": 8192, "id": MAX64}, {"number": "1", "token": MAX64}

    def step(name, wait_ms=0, **fields):
        return {"id": 32, "executeSteps": {"id": TXN, "items": {"steps": [{"part": part, name: fields}]}, **({"waitMs": wait_ms} if wait_ms else {})}}
    # The node's segment is too small for queues.
    yield "open_part_jobs", {"id": 32, "openPart": {"part": {"address": 4096, "length": 8192}, "jobs": {"attempts": 3}}}, PRECONDITION
    yield "open_part_jobs_count", {"id": 32, "openPart": {"part": {"address": 4096, "length": 8192}, "count": True, "jobs": {}}}, PRECONDITION
    yield "open_part_two_kinds", {"id": 32, "openPart": {"part": {"address": 4096, "length": 8192}, "dict": {}, "jobs": {}}}, INVALID
    yield "job_scan", {"id": 32, "jobScan": {"part": part, "from": 5}}, PRECONDITION
    yield "job_put", step("jobPut", value={"json": b(b"[1]")}), PRECONDITION
    yield "job_put_delay", step("jobPut", value={"integer": "-1"}, delayMs="5000"), PRECONDITION
    yield "job_take", step("jobTake"), PRECONDITION
    yield "job_take_wait", step("jobTake", 60000, leaseMs=86400000), PRECONDITION
    yield "job_keep", step("jobKeep", **job, leaseMs=30000), PRECONDITION
    yield "job_done", step("jobDone", **job), PRECONDITION
    yield "job_retry", step("jobRetry", **job, delayMs="1000"), PRECONDITION
    yield "job_retry_unused", step("jobRetry", **job, unused=True), PRECONDITION
    yield "job_retry_error", step("jobRetry", **job, error=b(b"timeout")), PRECONDITION
    yield "job_put_unique", step("jobPutUnique", value={"text": b(b"hi")}, delayMs="5000", key=b(b"report"), periodMs="60000"), PRECONDITION
    for name, field in (("number", {"number": BIG}), ("key", {"key": b(b"report")})):
        yield f"job_cancel_{name}", step("jobCancel", **field), PRECONDITION
        yield f"job_get_{name}", {"id": 32, "jobGet": {"part": part, **field}}, PRECONDITION
    yield "job_clear", step("jobClear", cursor=1 << 31), PRECONDITION
    yield "job_select", {"id": 32, "jobSelect": {"parts": [part, part], "waitMs": 60000}}, PRECONDITION
    yield "open_part_keep", {"id": 32, "openPart": {"part": part, "keep": True}}, PRECONDITION
    yield "job_wait", {"id": 32, "jobWait": {"part": part, "waitMs": 60000}}, PRECONDITION
    yield "job_scan_failed", {"id": 32, "jobScan": {"part": part, "onlyFailed": True, "limit": 100}}, PRECONDITION


def region_rows():
    key = {"name": "dict/shop:cart", "id": BIG, "createdNs": MAX64}
    # Only grids with TLS use these requests.
    yield "create_region", {"id": 34, "createRegion": {"name": "matrix", "length": 48, "alignment": 64, "nodePlusOne": 1, "inPlace": True, "address": 4096,
                                                       "type": "<f8", "shape": [2, 3], "createdNs": MAX64}}, None
    yield "create_region_first_part", {"id": 34, "createRegion": {"name": "dict/shop:cart", "createdNs": 1, "structure": True, "parts": 256}}, None
    yield "create_region_part", {"id": 34, "createRegion": {"name": "dict-1/shop:cart", "createdNs": 1, "structure": True, "mayStartSmall": True,
                                                            "firstPart": key}}, None
    yield "grow_region", {"id": 34, "growRegion": {"region": key, "length": BIG}}, None
    yield "drop_region", {"id": 34, "dropRegion": {"region": key}}, None
    yield "look_up", {"id": 34, "lookUp": {"name": "dict/shop:cart"}}, None
    yield "look_up_probe", {"id": 34, "lookUp": {"probe": True}}, None
    yield "new_region_epoch_range", {"id": 34, "newRegionEpoch": {"address": BIG, "length": 4096}}, None
    yield "check_name", {"id": 34, "checkName": {"name": "jobs/shop:mails"}}, None
    yield "quotas", {"id": 34, "quotas": {"user": "shop", "after": "blog"}}, None
    yield "list_regions", {"id": 34, "listRegions": {"node": 2, "knownVersion": MAX64, "cached": True, "firstSlot": 7,
                                                     "withParts": True, "refresh": True}}, None


def log_rows():
    part = {"address": 4096, "length": 8192, "id": MAX64}

    def append(**value):
        return {"id": 33, "executeSteps": {"id": TXN, "items": {"steps": [{"part": part, "logAppend": {"value": value}}]}}}
    # The node's segment is too small for logs.
    yield "open_part_log", {"id": 33, "openPart": {"part": {"address": 4096, "length": 8192}, "log": {}}}, PRECONDITION
    yield "log_append", append(json=b(b"[1]")), PRECONDITION
    yield "log_append_integer", append(integer="-1"), PRECONDITION
    yield "log_read", {"id": 33, "logRead": {"part": part}}, PRECONDITION
    yield "log_read_wait", {"id": 33, "logRead": {"part": part, "after": BIG, "waitMs": 60000, "most": 100}}, PRECONDITION


def table_rows():
    part = {"address": 4096, "length": 8192, "id": MAX64}
    ids, one = {"parts": [part], "counts": [1], "ids": b(b"12345678")}, b(b"\0\0\x80\x3f")
    piece = {"part": part, "hashFirst": 1, "hashLast": 4294967295, "cursor": "7"}
    described = {"width": 1, "idType": "ID_TYPE_TEXT", "weightType": "WEIGHT_TYPE_FLOAT32", "optimizer": "OPTIMIZER_ADAM", "seed": MAX64,
                 "scale": 0.5, "learningRate": 0.25, "epsilon": 0.125, "beta1": 0.5, "beta2": 0.75}
    change = {"ids": ids, "operation": "OPERATION_OPTIMIZE", "learningRate": 0.5, "stepNumber": BIG, "values": one}
    yield "create_table", {"id": 35, "createTable": {"name": "dict/users", "structure": True, "parts": 2, "createdNs": BIG}}, None
    yield "create_tracking_table", {"id": 35, "createTrackingTable": {"name": "dict/users", "structure": True, "createdNs": BIG}}, None
    yield "open_part_table", {"id": 35, "openPart": {"part": part, "table": {"format": described, "dict": {"parts": 2}}}}, None
    yield "table_gather", {"id": 35, "tableGather": {"ids": ids, "withState": True}}, None
    yield "table_step", {"id": 35, "tableStep": {"id": TXN, "change": change}}, None
    yield "table_search", {"id": 35, "tableSearch": {"slice": piece, "queries": one, "k": 10, "cosine": True}}, None
    yield "table_search_extended", {"id": 35, "tableSearchExtended": {"slice": piece, "queries": one, "k": 16384, "euclidean": True, "exclude": one}}, None
    yield "table_search_among", {"id": 35, "tableSearchExtended": {"slice": piece, "queries": one, "k": 1, "among": one}}, None
    yield "table_scan", {"id": 35, "tableScan": {"slice": piece}}, None
    yield "table_scan_idle", {"id": 35, "tableScan": {"slice": piece, "idleMs": BIG}}, None


def cases(mcomp):
    out = []
    for name, message, status in rows():
        parsed = json_format.ParseDict(message, mcomp.Request())
        case = {"name": name, "direction": "request", "hex": stock.hex_text(stock.frame(parsed.SerializeToString(deterministic=True))),
                "message": json_format.MessageToDict(parsed), "canonical": True}
        if status is not None:
            case["server"] = {"status": status, "id": str(parsed.id), "closes": "impersonate" in message and status != OK}
        out.append(case)
    return out
