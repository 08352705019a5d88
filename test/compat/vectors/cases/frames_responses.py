# SPDX-License-Identifier: Apache-2.0
"""frames.json: responses as a protobuf library writes them."""
from google.protobuf import json_format

import stock
from cases.frames_requests import BIG, MAX64, TXN, b

COUNT = {"count": 1, "errors": BIG, "bytes": MAX64}


def rows():
    yield "empty_response", {}
    yield "response_ok_only", {"id": 1, "status": "STATUS_OK"}
    yield "hello_result", {"id": 1, "status": "STATUS_OK", "hello": {
        "protocolVersion": 1, "grid": "vectors", "segmentSize": 65536, "nodes": 3, "node": 2, "maxMessage": 65536, "maxInFlight": 64,
        "segmentId": MAX64, "server": "mcompd/0.1.0"}}
    yield "hello_result_node_0", {"id": 1, "status": "STATUS_OK", "hello": {"protocolVersion": 1, "grid": "a", "segmentSize": BIG - 4096, "nodes": 1,
                                                                            "maxMessage": 2**30, "maxInFlight": 4294967295}}
    yield "read_result", {"id": 7, "status": "STATUS_OK", "read": {"data": b(b"hello")}}
    yield "read_result_empty", {"id": 7, "status": "STATUS_OK", "read": {}}
    yield "read_result_long", {"id": MAX64, "status": "STATUS_OK", "read": {"data": b(b"\xa5" * 20000)}}
    yield "reduce_values", {"id": 35, "status": "STATUS_OK", "reduce": {"exceptions": 4, "values": b(bytes(range(16)))}}
    yield "reduce_result", {"id": 35, "status": "STATUS_OK", "reduce": {"value": 0x7ff0 << 48, "exceptions": 1}}
    yield "write_result", {"id": 8, "status": "STATUS_OK", "write": {}}
    yield "fetch_add_result", {"id": 9, "status": "STATUS_OK", "fetchAdd": {"before": MAX64}}
    yield "fetch_add_result_zero", {"id": 9, "status": "STATUS_OK", "fetchAdd": {}}
    yield "fetch_add_result_2_63", {"id": 9, "status": "STATUS_OK", "fetchAdd": {"before": BIG}}
    yield "compare_and_swap_result", {"id": 10, "status": "STATUS_OK", "compareAndSwap": {"swapped": True, "found": 7}}
    yield "compare_and_swap_result_not", {"id": 10, "status": "STATUS_OK", "compareAndSwap": {"found": MAX64}}
    yield "compare_and_swap_result_of_zero", {"id": 10, "status": "STATUS_OK", "compareAndSwap": {"swapped": True}}
    yield "multi_result", {"id": 11, "status": "STATUS_OK", "multi": {"data": [b(b"he"), "", b(b"\0" * 200)]}}
    yield "multi_result_empty", {"id": 11, "status": "STATUS_OK", "multi": {}}
    yield "status_result", {"id": 5, "status": "STATUS_OK", "nodeStatus": {
        "grid": "vectors", "node": 1, "nodes": 3, "segmentSize": 65536, "segmentId": MAX64, "server": "mcompd/0.1.0", "processId": 4711,
        "uptimeMs": BIG, "attachCount": 1, "writesFinishedAtStart": 2, "connections": 3, "connectionsAccepted": 4, "connectionsRefused": 5,
        "connectionsBroken": 6, "read": COUNT, "write": COUNT, "fetchAdd": COUNT, "compareAndSwap": COUNT, "multi": COUNT, "other": {},
        "jobsHandedToWorkers": 7, "jobsWaiting": 8, "bytesIn": 9, "bytesOut": 10, "bufferedIn": 11, "bufferedOut": 12, "oplogLines": 13,
        "oplogDropped": 14, "restoreState": "RESTORE_STATE_COMPLETE", "restoreId": 15, "restoreFile": 16, "restoreRound": 17,
        "transaction": COUNT, "sessions": 18, "sessionsMax": 19, "prepared": 20, "inDoubt": 21, "preparedOldestMs": 22,
        "transactionsCommitted": 23, "transactionsAbortedBusy": 24, "transactionsAbortedCompare": 25, "transactionsAbortedFrozen": 26,
        "transactionsAbortedOther": 27, "transactionsResolved": 28, "sessionsCollected": 29, "lostNs": 30, "stateUnsafe": True}}
    yield "status_result_lost", {"id": 5, "status": "STATUS_OK", "nodeStatus": {"restoreState": "RESTORE_STATE_LOST", "lostNs": MAX64}}
    yield "status_result_secure", {"id": 5, "status": "STATUS_OK", "nodeStatus": {
        "partial": True, "secure": True, "exposed": True, "certificateEndS": MAX64,
        "users": [{"user": "user ana", "address": "192.0.2.7:51234"}, {"user": "node 2"}, {}]}}
    yield "restore_begin_result", {"id": 12, "status": "STATUS_OK", "restoreBegin": {}}
    yield "restore_data_result", {"id": 13, "status": "STATUS_OK", "restoreData": {}}
    yield "restore_end_result", {"id": 14, "status": "STATUS_OK", "restoreEnd": {}}
    yield "open_session_result", {"id": 15, "status": "STATUS_OK", "openSession": {"session": 4294967295, "generation": MAX64, "lanes": 16}}
    yield "open_session_result_number_0", {"id": 15, "status": "STATUS_OK", "openSession": {"generation": 1, "lanes": 16}}
    yield "close_session_result", {"id": 16, "status": "STATUS_OK", "closeSession": {}}
    yield from transaction_rows()
    yield "list_transactions_result", {"id": 17, "status": "STATUS_OK", "listTransactions": {
        "transactions": [{"id": TXN, "ageMs": MAX64, "nodes": [0, 255, 128]}, {"id": {"generation": 1, "sequence": 1}}], "total": 4294967295}}
    yield "list_transactions_result_none", {"id": 17, "status": "STATUS_OK", "listTransactions": {}}
    yield "map_result", {"id": 22, "status": "STATUS_OK", "map": {"writes": [MAX64, 0, 300], "lastWriteS": [4294967295, 0, 1], "pagesWritten": [2, 0, 128],
                                                                  "pagesChanged": [1, 0, 128], "nowS": 4294967295}}
    yield "watch_result", {"id": 23, "status": "STATUS_OK", "watch": {
        "pages": [{"version": MAX64, "data": b(bytes(96))}, {"index": 1023, "version": 1, "data": b(b"changed")}], "segmentId": MAX64}}
    yield "stats_result", {"id": 24, "status": "STATUS_OK", "stats": {"operations": [
        {"operation": "read", "count": {"count": MAX64, "errors": 1, "bytes": 2}, "latencySumNs": 3, "latencyBelowNs": [8, MAX64], "latencyCount": [1, MAX64]},
        {"operation": "write"}]}}
    yield "diagnose_result", {"id": 25, "status": "STATUS_OK", "diagnose": {
        "configHash": 4294967295, "timeNs": 1, "sharedMemoryBytes": 2, "sharedMemoryFreeBytes": 1, "hugePages": "advise", "filesMax": 1024,
        "peers": [{"node": 1, "roundTripNs": 50000}, {"node": 2, "problem": "Connection refused"}]}}
    yield "recover_result", {"id": 26, "status": "STATUS_OK", "recover": {
        "lostNs": MAX64, "restoreState": "RESTORE_STATE_PART", "restoreId": BIG, "restoring": True, "savedRound": 4294967295, "savedCutNs": 1,
        "savedFile": MAX64, "savedProblem": "damaged", "working": True, "doing": "waits", "stateProblem": "read-only", "failure": "gone"}}
    yield "recover_result_journal", {"id": 26, "status": "STATUS_OK", "recover": {
        "hasJournal": True, "journalNs": MAX64, "mark": [{"firstNs": 1, "lastNs": MAX64, "laterNs": 3}, {}]}}
    yield "recover_result_empty", {"id": 26, "status": "STATUS_OK", "recover": {}}
    yield "new_region_epoch_result", {"id": 28, "status": "STATUS_OK", "newRegionEpoch": {"regionEpoch": MAX64}}
    yield "region_epoch_is_old", {"id": 28, "status": "STATUS_ABORTED", "message": "look it up again", "newRegionEpoch": {"regionEpoch": 1}}
    yield "clients_result", {"id": 27, "status": "STATUS_OK", "clients": {"clients": [
        {"connection": MAX64, "user": "user ana", "address": "192.0.2.7:51234", "program": "fill.py", "library": "python-mcomp/0.2.0", "processId": 4711,
         "connectedMs": MAX64, "requests": 4294967295, "total": {"reads": 1, "readBytes": 2, "writes": 3, "writtenBytes": MAX64, "others": 5},
         "rate": {"writes": MAX64}}, {"connection": 1}], "more": True}}
    yield "end_clients_result", {"id": 27, "status": "STATUS_OK", "endClients": {"ended": 4294967295}}
    yield "clients_result_gateway", {"id": 27, "status": "STATUS_OK", "clients": {"clients": [
        {"connection": 1, "user": "user ana", "grpc": True}, {"connection": 2, "user": "user ana", "via": "node 1"}]}}
    yield "impersonate_result", {"id": 27, "status": "STATUS_OK", "impersonate": {}}
    yield from region_rows()
    outcome = {"job": 7, "done": True, "status": "STATUS_OK", "message": "a warning", "changed": True, "file": "f", "cutUtcNs": 1, "rows": [2, 3]}
    yield "restore_result", {"id": 27, "status": "STATUS_OK", "restore": {**outcome, "storedBytes": 4, "zeroedBytes": 5, "finishedEarlierRun": True}}
    yield "reclaim_result", {"id": 27, "status": "STATUS_OK", "reclaim": {"ticket": 7}}
    yield "end_copies_result", {"id": 27, "status": "STATUS_OK", "endCopies": {"done": True, "waits": "the home process is taking over"}}
    yield "compare_copies_result", {"id": 27, "status": "STATUS_OK", "compareCopies": {"ticket": 7, "repairedBytes": 65536}}
    yield "watch_result_no_change", {"id": 23, "status": "STATUS_OK", "watch": {"segmentId": 1}}
    yield from lock_rows()
    yield from dict_rows()
    yield from job_rows()
    yield from log_rows()
    yield from table_rows()
    yield from status_rows()


def lock_rows():
    yield "take_result", {"id": 27, "status": "STATUS_OK", "take": {
        "taken": True, "value": "6700417000013004799", "leaseMs": 10000, "memory": MAX64, "holder": "1"}}
    yield "take_result_not_taken", {"id": 27, "status": "STATUS_OK", "take": {"leaseMs": 10000}}
    yield "release_result", {"id": 28, "status": "STATUS_OK", "release": {"held": True}}
    yield "keep_owner_result", {"id": 29, "status": "STATUS_OK", "keepOwner": {"known": True, "lost": ["1", MAX64]}}
    yield "keep_owner_result_unknown", {"id": 29, "status": "STATUS_OK", "keepOwner": {}}
    yield "holders_result", {"id": 30, "status": "STATUS_OK", "holders": {
        "version": MAX64, "value": MAX64, "holders": [{"name": "worker 7", "id": MAX64, "heldMs": "5", "user": "user ana"}, {"id": "1"}],
        "total": 2, "waiting": 1, "unclaimed": 3}}
    yield "holders_result_waiters", {"id": 30, "status": "STATUS_OK", "holders": {
        "version": "1", "waiting": 1, "waiters": [{"name": "worker 8", "waitedMs": "5", "user": "user ana"}]}}
    yield "holders_result_free", {"id": 30, "status": "STATUS_OK", "holders": {"version": "1"}}


def job_rows():
    def step(**result):
        return {"id": 32, "status": "STATUS_OK", "transaction": {"outcome": "OUTCOME_COMMITTED", "steps": [result]}}
    taken = {"number": "1", "token": MAX64, "attempts": 2, "value": {"text": b(b"hi")}, "phase": "JOB_PHASE_TAKEN", "dueMs": "30000"}
    yield "open_part_result_jobs", {"id": 32, "status": "STATUS_OK", "openPart": {"id": MAX64, "jobs": {
        "options": {"attempts": 5}, "waiting": "1", "delayed": BIG, "taken": "3", "failed": MAX64}}}
    yield "step_job_put", step(number=BIG)
    yield "step_job_take", step(jobs=[taken])
    for refusal in ("NO_JOB", "JOB_LOST", "JOB_TAKEN"):
        yield f"step_refused_{refusal.lower()}", {"id": 32, "status": "STATUS_OK", "transaction": {
            "outcome": "OUTCOME_ABORTED", "reason": "REASON_COMPARE", "refusal": f"REFUSAL_{refusal}"}}
    yield "job_scan_result", {"id": 32, "status": "STATUS_OK", "jobScan": {
        "jobs": [taken, {"number": "2", "token": "7", "value": {"integer": "0"}, "phase": "JOB_PHASE_FAILED"}], "next": 5}}
    yield "step_job_put_unique", step(found=True, number=BIG, nextPeriodMs="59000")
    yield "job_get_result", {"id": 32, "status": "STATUS_OK", "jobGet": {"job": {
        "number": "2", "value": {"integer": "0"}, "phase": "JOB_PHASE_FAILED", "key": b(b"report"), "error": b(b"timeout"), "failedAtMs": "1700000000000"}}}
    yield "job_get_result_absent", {"id": 32, "status": "STATUS_OK", "jobGet": {}}
    yield "job_select_result", {"id": 32, "status": "STATUS_OK", "jobSelect": {"ready": True, "index": 1, "more": True, "waitedUs": 7}}
    yield "job_wait_result", {"id": 32, "status": "STATUS_OK", "jobWait": {"ready": True}}
    yield "job_scan_result_last", {"id": 32, "status": "STATUS_OK", "jobScan": {}}


def log_rows():
    yield "open_part_result_log", {"id": 33, "status": "STATUS_OK", "openPart": {"id": MAX64, "log": {
        "first": "1", "next": BIG, "firstMs": "1700000000000", "usedBytes": "65536", "roomBytes": BIG}}}
    yield "steps_prepared", {"id": 33, "status": "STATUS_OK", "transaction": {
        "outcome": "OUTCOME_PREPARED", "answer": b(b"hello"), "steps": [{"number": "1"}, {"number": BIG}]}}
    yield "step_log_append", {"id": 33, "status": "STATUS_OK", "transaction": {"outcome": "OUTCOME_COMMITTED", "steps": [{"number": BIG}]}}
    yield "log_read_result", {"id": 33, "status": "STATUS_OK", "logRead": {"next": BIG, "entries": [
        {"number": "7", "timeMs": "1700000000000", "value": {"text": b(b"hi")}}, {"number": "8", "timeMs": "1700000000000", "value": {"integer": "0"}}]}}
    yield "log_read_result_none", {"id": 33, "status": "STATUS_OK", "logRead": {"next": "1"}}


def table_rows():
    head, ids, one = {"id": 35, "status": "STATUS_OK"}, b(b"12345678"), b(b"\0\0\x80\x3f")
    yield "table_gather_result", {**head, "tableGather": {"rows": one, "found": b(b"\1")}}
    yield "table_search_result", {**head, "tableSearch": {"ids": ids, "scores": one, "cursor": BIG}}
    yield "table_search_extended_result", {**head, "tableSearchExtended": {"ids": ids, "scores": one}}
    yield "table_scan_result", {**head, "tableScan": {"ids": ids, "cursor": BIG}}


def dict_rows():
    def step(**result):
        return {"id": 31, "status": "STATUS_OK", "transaction": {"outcome": "OUTCOME_COMMITTED", "steps": [result]}}

    def refused(refusal):
        return {"id": 31, "status": "STATUS_OK", "transaction": {"outcome": "OUTCOME_ABORTED", "reason": "REASON_COMPARE", "refusal": f"REFUSAL_{refusal}"}}
    entry = {"value": {"text": b(b"hi")}, "version": MAX64, "leftMs": "5"}
    yield "open_part_result", {"id": 31, "status": "STATUS_OK", "openPart": {"id": MAX64, "dict": {
        "options": {"cache": True, "parts": 3}, "entries": "1", "usedBytes": "32", "roomBytes": BIG, "dropped": MAX64}}}
    yield "dict_get_result", {"id": 31, "status": "STATUS_OK", "dictGet": {"entry": entry}}
    yield "dict_get_result_absent", {"id": 31, "status": "STATUS_OK", "dictGet": {}}
    yield "dict_scan_result", {"id": 31, "status": "STATUS_OK", "dictScan": {
        "entries": [{"key": b(b"ana"), **entry}, {"key": b(b"bo"), "version": "1"}], "next": 5}}
    yield "dict_scan_result_last", {"id": 31, "status": "STATUS_OK", "dictScan": {}}
    yield "dict_get_many_result", {"id": 31, "status": "STATUS_OK", "dictGetMany": {"entries": [entry, {}, {"value": {"integer": "0"}, "version": "1"}]}}
    yield "dict_put_many_result", {"id": 31, "status": "STATUS_OK", "dictPutMany": {"done": 1024, "found": 3}}
    yield "dict_remove_many_result", {"id": 31, "status": "STATUS_OK", "dictRemoveMany": {"needsStep": True}}
    yield "dict_peek_result", {"id": 31, "status": "STATUS_OK", "dictPeek": {"allowed": True, "left": 9}}
    yield "step_put", step(found=True, version=MAX64)
    yield "step_renew", step(found=True, entry={"value": {"limitedUntil": MAX64}, "version": "7"})
    yield "step_add", step(version="7", sum={"integer": "-9223372036854775808"})
    yield "step_add_real", step(version="7", sum={"real": 1e300})
    yield "step_allow", step(found=True, version="7", allowance={"allowed": True, "left": 9})
    yield "step_not_allowed", step(found=True, allowance={"retryAfterMs": "6000"})
    for refusal in ("PRESENT", "ABSENT", "VERSION", "FULL", "TYPE", "RANGE"):
        yield f"step_refused_{refusal.lower()}", refused(refusal)
    yield "second_step_refused", {"id": 31, "status": "STATUS_OK", "transaction": {
        "outcome": "OUTCOME_ABORTED", "reason": "REASON_COMPARE", "refusedStep": 1, "refusal": "REFUSAL_PRESENT"}}


def transaction_rows():
    def result(outcome, **more):
        return {"id": 18, "status": "STATUS_OK", "transaction": {"outcome": f"OUTCOME_{outcome}", **more}}

    yield "committed", result("COMMITTED", answer=b(b"hello" + b"\xff" * 8))
    yield "committed_nothing_read", result("COMMITTED")
    yield "prepared", result("PREPARED", answer=b(b"hello"))
    yield "aborted_compare", result("ABORTED", reason="REASON_COMPARE", failedCompares=[0, 300, 1023], found=[b(bytes(8)), "", b(b"\xff" * 64)])
    yield "aborted_compare_repeated", result("ABORTED", reason="REASON_COMPARE", failedCompares=[1])
    for reason in ("BUSY", "FROZEN", "MEMORY", "TOLD", "FORCED"):
        yield f"aborted_{reason.lower()}", result("ABORTED", reason=f"REASON_{reason}")
    yield "aborted_no_reason", result("ABORTED")
    for outcome in ("NO_SESSION", "STALE", "MISUSE"):
        yield f"transaction_{outcome.lower()}", result(outcome)
    yield "transactions_decided", result("COMMITTED", more=["OUTCOME_COMMITTED", "OUTCOME_NO_SESSION", "OUTCOME_MISUSE"])
    yield "transaction_outcome_of_a_later_version", {"id": 18, "status": "STATUS_OK", "transaction": {"outcome": 99, "reason": 77}}


def region_rows():
    ok, entry = {"id": 34, "status": "STATUS_OK"}, b(bytes(range(256)))
    yield "create_region_result", {**ok, "createRegion": {"entry": entry, "slot": 7, "directorySlots": 1008, "expectedBytes": 1 << 24, "warning": "shared"}}
    yield "grow_region_result", {**ok, "growRegion": {"warning": "shared"}}
    yield "drop_region_result", {**ok, "dropRegion": {}}
    yield "look_up_result", {**ok, "lookUp": {"regions": [{"slot": 7, "entry": entry}], "directorySlots": 1008, "cached": True}}
    yield "check_name_result", {**ok, "checkName": {}}
    yield "quotas_result", {**ok, "quotas": {"more": True, "warnings": ["shared"], "users": [
        {"user": "shop", "names": ["shop:*"], "readNames": ["prices"], "quotaBytes": MAX64, "usedBytes": 4096, "maxNames": 100, "usedNames": 1}]}}
    yield "list_regions_result", {**ok, "listRegions": {"version": MAX64, "nextSlot": 8, "withParts": True, "directorySlots": 1008,
                                                        "regions": [{"slot": 7, "entry": entry, "grantsRights": True}]}}
    yield "list_regions_unchanged", {**ok, "listRegions": {"version": 1, "unchanged": True}}


def status_rows():
    names = ["CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS", "PERMISSION_DENIED", "RESOURCE_EXHAUSTED",
             "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED"]
    for name in names:
        yield f"status_{name.lower()}", {"id": 21, "status": f"STATUS_{name}", "message": f"what {name} says"}
    yield "status_wrong_node", {"id": 21, "status": "STATUS_WRONG_NODE", "message": "of node 255", "wrongNode": {"node": 255, "address": "[2001:db8::1]:7100"}}
    yield "status_wrong_node_0", {"id": 21, "status": "STATUS_WRONG_NODE", "wrongNode": {"address": "192.0.2.1:7100"}}
    yield "status_with_reason", {"id": 21, "status": "STATUS_UNAVAILABLE", "message": "the disk is full", "reason": "REASON_CODE_DISK_FULL"}
    yield "status_of_a_later_version", {"id": 21, "status": 99, "message": "of a later version"}
    yield "status_largest", {"id": 21, "status": 2147483647}
    yield "farewell", {"status": "STATUS_RESOURCE_EXHAUSTED", "message": "too many connections"}
    yield "message_512_bytes", {"id": 21, "status": "STATUS_INVALID_ARGUMENT", "message": "m" * 512}
    yield "message_utf8", {"id": 21, "status": "STATUS_INVALID_ARGUMENT", "message": "gr\u00fcn \u2713 \U0001F600"}


def cases(mcomp):
    out = []
    for name, message in rows():
        parsed = json_format.ParseDict(message, mcomp.Response())
        out.append({"name": name, "direction": "response", "hex": stock.hex_text(stock.frame(parsed.SerializeToString(deterministic=True))),
                    "message": json_format.MessageToDict(parsed), "canonical": True})
    return out
