/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/operations.h"

#define COUNTER(field) offsetof(Mcomp__V1__StatusResult, field)
#define OTHER COUNTER(other)

enum {
    ANY_TIME = OP_REPEATABLE | OP_EARLY | OP_ALWAYS,
    READS = OP_GUARDED | OP_REPEATABLE,
    WRITES = OP_GUARDED | OP_CHANGES | OP_LOGGED,
    LOCKS = WRITES | OP_REPEATABLE | OP_KEPT,
    VOTE = WRITES | OP_CLIENT | OP_RECORDED,
    RESTORE = OP_RESTORES | OP_CHANGES | OP_REPEATABLE | OP_LOGGED
};

const struct operation server_operations[WIRE_OP_COUNT] = {
    [WIRE_OP_NONE] = {"unknown", OTHER, OP_EARLY, RIGHT_TO_ENTER, check_unknown, size_none, size_small, NULL},
    [WIRE_OP_HELLO] = {"hello", OTHER, ANY_TIME, RIGHT_TO_ENTER, check_hello, size_none, size_small, run_hello},
    [WIRE_OP_STATUS] = {"status", OTHER, ANY_TIME, RIGHT_TO_ENTER, check_nothing, size_none, size_status_reply, run_status},
    [WIRE_OP_STATS] = {"stats", OTHER, OP_REPEATABLE | OP_EARLY, RIGHT_TO_MONITOR, check_nothing, size_none, size_stats_reply, run_stats},
    [WIRE_OP_DIAGNOSE] = {"diagnose", OTHER, OP_REPEATABLE | OP_SLOW, RIGHT_TO_MONITOR, check_nothing, size_none, size_diagnose_reply, run_diagnose},
    [WIRE_OP_CLIENTS] = {"clients", OTHER, OP_REPEATABLE, RIGHT_TO_MONITOR, check_nothing, size_none, size_clients_reply, run_clients},
    [WIRE_OP_END_CLIENTS] = {"end-clients", OTHER, 0, RIGHT_TO_MANAGE, check_end_clients, size_none, size_small, run_end_clients},
    [WIRE_OP_RECOVER] = {"recover", OTHER, OP_SLOW, RIGHT_TO_RECOVER, check_recover, size_none, size_recover_reply, run_recover},
    [WIRE_OP_NEW_REGION_EPOCH] = {"new-region-epoch", OTHER, OP_REPEATABLE | OP_SLOW, RIGHT_TO_NAME, check_nothing, size_none, size_small,
                                  run_new_region_epoch},
    [WIRE_OP_END_COPIES] = {"end-copies", OTHER, OP_REPEATABLE, RIGHT_TO_MANAGE, check_nothing, size_none, size_small, run_end_copies},

    [WIRE_OP_READ] = {"read", COUNTER(read), READS | OP_LOGGED, RIGHT_TO_READ, check_range, size_length, size_read_reply, run_read},
    [WIRE_OP_WRITE] = {"write", COUNTER(write), WRITES, RIGHT_TO_WRITE, check_range, size_length, size_header, run_write},
    [WIRE_OP_FETCH_ADD] = {"add", COUNTER(fetch_add), WRITES, RIGHT_TO_BOTH, check_word, size_length, size_header, run_fetch_add},
    [WIRE_OP_COMPARE_AND_SWAP] = {"cas", COUNTER(compare_and_swap), WRITES, RIGHT_TO_BOTH, check_word, size_length, size_header, run_compare_and_swap},
    [WIRE_OP_MULTI] = {"multi", COUNTER(multi), WRITES, RIGHT_TO_ITEMS, check_multi, size_items, size_multi_reply, run_multi},
    [WIRE_OP_MAP] = {"map", OTHER, READS, RIGHT_TO_PAGES, check_map, size_map, size_map_reply, run_map},
    [WIRE_OP_WATCH] = {"watch", OTHER, READS | OP_LOGGED | OP_KEPT, RIGHT_TO_PAGES, check_watch, size_none, size_small, run_watch},

    [WIRE_OP_TAKE] = {"take", OTHER, LOCKS, RIGHT_TO_BOTH, check_take, size_length, size_small, run_take},
    [WIRE_OP_RELEASE] = {"release", OTHER, LOCKS, RIGHT_TO_BOTH, check_release, size_length, size_small, run_release},
    [WIRE_OP_KEEP_OWNER] = {"keep-owner", OTHER, READS | OP_KEPT, RIGHT_TO_ENTER, check_keep_owner, size_none, size_keep_owner_reply, run_keep_owner},
    [WIRE_OP_HOLDERS] = {"holders", OTHER, READS | OP_KEPT, RIGHT_TO_READ, check_holders, size_length, size_small, run_holders},

    [WIRE_OP_OPEN_SESSION] = {"open-session", OTHER, READS | OP_CLIENT, RIGHT_TO_ENTER, check_open_session, size_none, size_small, run_open_session},
    [WIRE_OP_CLOSE_SESSION] = {"close-session", OTHER, READS, RIGHT_TO_ENTER, check_nothing, size_none, size_small, run_close_session},
    [WIRE_OP_EXECUTE] = {"execute", COUNTER(transaction), VOTE, RIGHT_TO_ITEMS, check_execute, size_items, size_items_reply, run_items},
    [WIRE_OP_PREPARE] = {"prepare", COUNTER(transaction), VOTE | OP_REPEATABLE, RIGHT_TO_ITEMS, check_prepare, size_items, size_items_reply, run_items},
    [WIRE_OP_DECIDE] = {"decide", COUNTER(transaction), READS | OP_CHANGES, RIGHT_TO_ENTER, check_outcome, size_none, size_items_reply, run_outcome},
    [WIRE_OP_RESOLVE] = {"resolve", COUNTER(transaction), READS, RIGHT_TO_ENTER, check_outcome, size_none, size_items_reply, run_outcome},
    [WIRE_OP_LIST_TRANSACTIONS] = {"list-transactions", OTHER, READS | OP_SLOW, RIGHT_TO_ENTER, check_nothing, size_none, size_list_reply, run_list},

    [WIRE_OP_EXECUTE_STEPS] = {"steps", COUNTER(transaction), WRITES | OP_CLIENT, RIGHT_TO_REGION, check_steps, size_steps, size_steps_reply, run_steps},
    [WIRE_OP_PREPARE_STEPS] = {"prepare-steps", COUNTER(transaction), WRITES | OP_CLIENT | OP_REPEATABLE, RIGHT_TO_REGION, check_steps, size_steps,
                               size_steps_reply, run_steps},
    [WIRE_OP_OPEN_PART] = {"open-part", OTHER, WRITES | OP_REPEATABLE | OP_SLOW, RIGHT_TO_REGION, check_open_part, size_none, size_small, run_open_part},
    [WIRE_OP_DICT_GET] = {"dict-get", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_dict_get, size_none, size_dict_get_reply, run_dict_get},
    [WIRE_OP_DICT_SCAN] = {"dict-scan", OTHER, READS | OP_LOGGED | OP_SLOW, RIGHT_TO_REGION, check_dict_scan, size_none, size_dict_scan_reply,
                           run_dict_scan},
    [WIRE_OP_JOB_SCAN] = {"job-scan", OTHER, READS | OP_LOGGED | OP_SLOW, RIGHT_TO_REGION, check_job_scan, size_none, size_dict_scan_reply, run_job_scan},
    [WIRE_OP_LOG_READ] = {"log-read", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_log_read, size_none, size_small, run_log_read},

    [WIRE_OP_RESTORE_BEGIN] = {"restore-begin", OTHER, RESTORE | OP_SLOW, RIGHT_TO_RESTORE, check_restore_begin, size_none, size_small, run_restore_begin},
    /* The node serves no data during a restore, so run it on the thread that has the data in its cache. */
    [WIRE_OP_RESTORE_DATA] = {"restore-data", OTHER, RESTORE | OP_AT_ONCE, RIGHT_TO_RESTORE, check_restore_data, size_length, size_small, run_restore_data},
    [WIRE_OP_RESTORE_END] = {"restore-end", OTHER, RESTORE | OP_SLOW, RIGHT_TO_RESTORE, check_restore_end, size_none, size_small, run_restore_end},
};
