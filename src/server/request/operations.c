/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/operations.h"

#define COUNTER(field) offsetof(Mcomp__V1__StatusResult, field)
#define OTHER COUNTER(other)

enum {
    ANY_TIME = OP_IDEMPOTENT | OP_BEFORE_HELLO | OP_DURING_SHUTDOWN,
    QUERY = OP_IDEMPOTENT | OP_VIA_GATEWAY,
    READS = OP_GUARDED | QUERY,
    WRITES = OP_GUARDED | OP_CHANGES | OP_LOGGED | OP_VIA_GATEWAY,
    LOCKS = WRITES | OP_IDEMPOTENT | OP_DEFERRED_REPLY,
    /* these check rights and write to the operation log themselves, since they go by a name */
    REGIONS = READS | OP_CHANGES | OP_DEFERRED_REPLY,
    VOTE = WRITES | OP_CLIENT | OP_RECORDED,
    RESTORE = OP_RESTORES | OP_CHANGES | OP_IDEMPOTENT | OP_LOGGED
};

const struct operation server_operations[WIRE_OP_COUNT] = {
    [WIRE_OP_NONE] = {"unknown", OTHER, OP_BEFORE_HELLO | OP_VIA_GATEWAY, RIGHT_TO_CONNECT, check_unknown, zero_size,
                      small_reply_size, NULL},
    [WIRE_OP_HELLO] = {"hello", OTHER, ANY_TIME, RIGHT_TO_CONNECT, check_hello, zero_size, small_reply_size, run_hello},
    [WIRE_OP_IMPERSONATE] = {"impersonate", OTHER, OP_DEFERRED_REPLY, RIGHT_TO_CONNECT, check_nothing, zero_size,
                             small_reply_size, run_impersonate},
    [WIRE_OP_STATUS] = {"status", OTHER, ANY_TIME | QUERY, RIGHT_TO_CONNECT, check_nothing, zero_size,
                        status_reply_size, run_status},
    [WIRE_OP_STATS] = {"stats", OTHER, QUERY | OP_BEFORE_HELLO, RIGHT_TO_MONITOR, check_nothing, zero_size,
                       stats_reply_size, run_stats},
    [WIRE_OP_DIAGNOSE] = {"diagnose", OTHER, QUERY | OP_SLOW, RIGHT_TO_MONITOR, check_nothing, zero_size,
                          diagnose_reply_size, run_diagnose},
    [WIRE_OP_CLIENTS] = {"clients", OTHER, QUERY, RIGHT_TO_MONITOR, check_nothing, zero_size, clients_reply_size,
                         run_clients},
    [WIRE_OP_END_CLIENTS] = {"end-clients", OTHER, 0, RIGHT_TO_MANAGE, check_end_clients, zero_size, small_reply_size,
                             run_end_clients},
    [WIRE_OP_RECOVER] = {"recover", OTHER, OP_SLOW, RIGHT_TO_RECOVER, check_recover, zero_size, recover_reply_size,
                         run_recover},
    [WIRE_OP_NEW_REGION_EPOCH] = {"new-region-epoch", OTHER, QUERY | OP_SLOW, RIGHT_TO_NAME, check_nothing, zero_size,
                                  small_reply_size, run_new_region_epoch},
    [WIRE_OP_RECLAIM] = {"reclaim", OTHER, QUERY, RIGHT_TO_RESTORE, check_nothing, zero_size, small_reply_size,
                         run_reclaim},
    [WIRE_OP_END_COPIES] = {"end-copies", OTHER, OP_IDEMPOTENT, RIGHT_TO_MANAGE, check_nothing, zero_size,
                            small_reply_size, run_end_copies},

    [WIRE_OP_LOOK_UP] = {"look-up", OTHER, READS | OP_SLOW, RIGHT_TO_CONNECT, check_nothing, zero_size,
                         small_reply_size, run_look_up},
    [WIRE_OP_CREATE_REGION] = {"create-region", OTHER, REGIONS, RIGHT_TO_CONNECT, check_change_region, zero_size,
                               small_reply_size, run_change_region},
    [WIRE_OP_GROW_REGION] = {"grow-region", OTHER, REGIONS, RIGHT_TO_CONNECT, check_change_region, zero_size,
                             small_reply_size, run_change_region},
    [WIRE_OP_DROP_REGION] = {"drop-region", OTHER, REGIONS, RIGHT_TO_CONNECT, check_change_region, zero_size,
                             small_reply_size, run_change_region},
    [WIRE_OP_CHECK_NAME] = {"check-name", OTHER, QUERY, RIGHT_TO_CONNECT, check_check_name, zero_size, small_reply_size,
                            run_check_name},
    [WIRE_OP_QUOTAS] = {"quotas", OTHER, READS | OP_SLOW, RIGHT_TO_CONNECT, check_nothing, zero_size, small_reply_size,
                        run_quotas},

    [WIRE_OP_LIST_REGIONS] = {"list-regions", OTHER, OP_IDEMPOTENT | OP_SLOW, RIGHT_TO_CONNECT, check_list_regions,
                              zero_size, small_reply_size, run_list_regions},

    [WIRE_OP_READ] = {"read", COUNTER(read), READS | OP_LOGGED, RIGHT_TO_READ, check_range, range_payload_size,
                      read_reply_size, run_read},
    [WIRE_OP_WRITE] = {"write", COUNTER(write), WRITES, RIGHT_TO_WRITE, check_range, range_payload_size,
                       header_reply_size, run_write},
    [WIRE_OP_FETCH_ADD] = {"add", COUNTER(fetch_add), WRITES, RIGHT_TO_READ_WRITE, check_word, range_payload_size,
                           header_reply_size, run_fetch_add},
    [WIRE_OP_COMPARE_AND_SWAP] = {"cas", COUNTER(compare_and_swap), WRITES, RIGHT_TO_READ_WRITE, check_word,
                                  range_payload_size, header_reply_size, run_compare_and_swap},
    [WIRE_OP_MULTI] = {"multi", COUNTER(multi), WRITES, RIGHT_TO_ITEMS, check_multi, items_payload_size,
                       multi_reply_size, run_multi},
    [WIRE_OP_MAP] = {"map", OTHER, READS, RIGHT_TO_PAGES, check_map, map_payload_size, map_reply_size, run_map},
    [WIRE_OP_WATCH] = {"watch", OTHER, READS | OP_LOGGED | OP_DEFERRED_REPLY, RIGHT_TO_PAGES, check_watch, zero_size,
                       small_reply_size, run_watch},

    [WIRE_OP_TAKE] = {"take", OTHER, LOCKS, RIGHT_TO_READ_WRITE, check_take, range_payload_size, small_reply_size,
                      run_take},
    [WIRE_OP_RELEASE] = {"release", OTHER, LOCKS, RIGHT_TO_READ_WRITE, check_release, range_payload_size,
                         small_reply_size, run_release},
    [WIRE_OP_KEEP_OWNER] = {"keep-owner", OTHER, READS | OP_DEFERRED_REPLY, RIGHT_TO_CONNECT, check_keep_owner,
                            zero_size, keep_owner_reply_size, run_keep_owner},
    [WIRE_OP_HOLDERS] = {"holders", OTHER, READS | OP_DEFERRED_REPLY, RIGHT_TO_READ, check_holders, range_payload_size,
                         small_reply_size, run_holders},

    [WIRE_OP_OPEN_SESSION] = {"open-session", OTHER, READS | OP_CLIENT, RIGHT_TO_CONNECT, check_open_session, zero_size,
                              small_reply_size, run_open_session},
    [WIRE_OP_CLOSE_SESSION] = {"close-session", OTHER, READS, RIGHT_TO_CONNECT, check_nothing, zero_size,
                               small_reply_size, run_close_session},
    [WIRE_OP_EXECUTE] = {"execute", COUNTER(transaction), VOTE, RIGHT_TO_ITEMS, check_execute, items_payload_size,
                         items_reply_size, run_items},
    [WIRE_OP_PREPARE] = {"prepare", COUNTER(transaction), VOTE | OP_IDEMPOTENT, RIGHT_TO_ITEMS, check_prepare,
                         items_payload_size, items_reply_size, run_items},
    [WIRE_OP_DECIDE] = {"decide", COUNTER(transaction), READS | OP_CHANGES, RIGHT_TO_CONNECT, check_outcome, zero_size,
                        items_reply_size, run_outcome},
    [WIRE_OP_RESOLVE] = {"resolve", COUNTER(transaction), READS, RIGHT_TO_CONNECT, check_outcome, zero_size,
                         items_reply_size, run_outcome},
    [WIRE_OP_LIST_TRANSACTIONS] = {"list-transactions", OTHER, READS | OP_SLOW, RIGHT_TO_CONNECT, check_nothing,
                                   zero_size, list_reply_size, run_list},

    [WIRE_OP_EXECUTE_STEPS] = {"steps", COUNTER(transaction), WRITES | OP_CLIENT | OP_VALUES, RIGHT_TO_REGION,
                               check_steps, steps_payload_size, steps_reply_size, run_steps},
    [WIRE_OP_PREPARE_STEPS] = {"prepare-steps", COUNTER(transaction), WRITES | OP_CLIENT | OP_IDEMPOTENT,
                               RIGHT_TO_REGION, check_steps, steps_payload_size, steps_reply_size, run_steps},
    [WIRE_OP_OPEN_PART] = {"open-part", OTHER, WRITES | OP_IDEMPOTENT | OP_SLOW, RIGHT_TO_REGION, check_open_part,
                           zero_size, small_reply_size, run_open_part},
    [WIRE_OP_DICT_GET] = {"dict-get", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_dict_get, zero_size,
                          dict_get_reply_size, run_dict_get},
    [WIRE_OP_DICT_GET_MANY] = {"dict-get-many", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_dict_get_many,
                               zero_size, dict_get_many_reply_size, run_dict_get_many},
    [WIRE_OP_DICT_PUT_MANY] = {"dict-put-many", OTHER, WRITES | OP_VALUES, RIGHT_TO_REGION, check_dict_put_many,
                               dict_put_many_payload_size, small_reply_size, run_dict_change_many},
    [WIRE_OP_DICT_REMOVE_MANY] = {"dict-remove-many", OTHER, WRITES, RIGHT_TO_REGION, check_dict_remove_many,
                                  dict_remove_many_payload_size, small_reply_size, run_dict_change_many},
    [WIRE_OP_DICT_PEEK] = {"dict-peek", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_dict_peek, zero_size,
                           small_reply_size, run_dict_peek},
    [WIRE_OP_DICT_SCAN] = {"dict-scan", OTHER, READS | OP_LOGGED | OP_SLOW, RIGHT_TO_REGION, check_dict_scan, zero_size,
                           dict_scan_reply_size, run_dict_scan},
    [WIRE_OP_JOB_SCAN] = {"job-scan", OTHER, READS | OP_LOGGED | OP_SLOW, RIGHT_TO_REGION, check_job_scan, zero_size,
                          dict_scan_reply_size, run_job_scan},
    [WIRE_OP_JOB_GET] = {"job-get", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_job_get, zero_size,
                         job_get_reply_size, run_job_get},
    [WIRE_OP_JOB_WAIT] = {"job-wait", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_job_wait, zero_size,
                          small_reply_size, run_job_wait},
    [WIRE_OP_LOG_READ] = {"log-read", OTHER, READS | OP_LOGGED, RIGHT_TO_REGION, check_log_read, zero_size,
                          small_reply_size, run_log_read},

    [WIRE_OP_RESTORE_BEGIN] = {"restore-begin", OTHER, RESTORE | OP_SLOW, RIGHT_TO_RESTORE, check_restore_begin,
                               zero_size, small_reply_size, run_restore_begin},
    /* RestoreData runs on the I/O thread, which has the data in its cache. That delays no one, since the node serves no
     * data during a restore. */
    [WIRE_OP_RESTORE_DATA] = {"restore-data", OTHER, RESTORE | OP_TRY_INLINE, RIGHT_TO_RESTORE, check_restore_data,
                              range_payload_size, small_reply_size, run_restore_data},
    [WIRE_OP_RESTORE_END] = {"restore-end", OTHER, RESTORE | OP_SLOW, RIGHT_TO_RESTORE, check_restore_end, zero_size,
                             small_reply_size, run_restore_end},
};

bool operation_is_data_read(const struct wire_request *request)
{
    switch (request->op) {
    case WIRE_OP_READ:
    case WIRE_OP_DICT_GET:
    case WIRE_OP_DICT_GET_MANY:
    case WIRE_OP_DICT_PEEK:
    case WIRE_OP_DICT_SCAN:
    case WIRE_OP_JOB_GET:
    case WIRE_OP_JOB_SCAN:
    case WIRE_OP_LOG_READ:
        return true;
    case WIRE_OP_MULTI:
        return request->txn->of_kind[TXN_ITEM_READ] == request->txn->item_count;
    default:
        return false;
    }
}
