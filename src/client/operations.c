/* SPDX-License-Identifier: Apache-2.0 */
/** Table of all client operations. Each call goes through its entry's check, plan, encode and take functions, in that
 *  order. */
#include "client/operation_functions.h"

/** Table entry for a single request to one node. */
#define QUERY(text, op)                      \
    {.name = (text),                         \
     .role = &role_plain,                    \
     .check = query_check,                   \
     .plan = query_plan,                     \
     .encode = query_encode,                 \
     .take = query_handle_response,          \
     .answer = WIRE_OP_##op,                 \
     .op_case = MCOMP__V1__REQUEST__OP_##op, \
     .may_repeat = true}

/** Like QUERY(), for a request that takes memory of the grid. */
#define ALLOCATION(text, op)                 \
    {.name = (text),                         \
     .role = &role_plain,                    \
     .check = query_check,                   \
     .plan = query_plan,                     \
     .encode = query_encode,                 \
     .take = query_handle_response,          \
     .answer = WIRE_OP_##op,                 \
     .op_case = MCOMP__V1__REQUEST__OP_##op, \
     .may_repeat = true,                     \
     .exhaustion_is_final = true}

/** Table entry for a batch of dictionary keys. */
#define BATCH(text, op, is_read)             \
    {.name = (text),                         \
     .role = &role_plain,                    \
     .check = query_check,                   \
     .plan = batch_plan,                     \
     .encode = batch_encode,                 \
     .take = batch_handle_response,          \
     .answer = WIRE_OP_##op,                 \
     .op_case = MCOMP__V1__REQUEST__OP_##op, \
     .may_repeat = (is_read)}

const struct operation operations[OP_COUNT] = {
    [WIRE_OP_READ] = {.name = "read",
                      .role = &role_plain,
                      .check = plan_check_range,
                      .plan = plan_range,
                      .answer = WIRE_OP_READ,
                      .unit = 1,
                      .may_repeat = true},
    [WIRE_OP_WRITE] = {.name = "write",
                       .role = &role_plain,
                       .check = plan_check_range,
                       .plan = plan_range,
                       .answer = WIRE_OP_WRITE,
                       .unit = 1,
                       .changes = true},
    [WIRE_OP_MULTI] = {.name = "multi",
                       .role = &role_plain,
                       .check = multi_check,
                       .refuse = multi_refuse,
                       .plan = multi_plan,
                       .encode = multi_encode,
                       .take = multi_handle_response,
                       .answer = WIRE_OP_MULTI,
                       .unit = 1,
                       .changes = true,
                       .may_repeat = true},

    [OP_REGION_READ] = {.name = "region_read",
                        .role = &role_plain,
                        .check = plan_check_range,
                        .plan = region_plan,
                        .encode = region_encode_read,
                        .answer = WIRE_OP_READ,
                        .unit = 1,
                        .may_repeat = true},
    [OP_REGION_WRITE] = {.name = "region_write",
                         .role = &role_plain,
                         .check = plan_check_range,
                         .plan = region_plan,
                         .encode = region_encode_write,
                         .answer = WIRE_OP_WRITE,
                         .unit = 1,
                         .changes = true},

    /* These are sent to the nodes as transactions. */
    [WIRE_OP_FETCH_ADD] = {.name = "fetch_add", .role = &role_run, .check = plan_check_word, .plan = run_plan_add},
    [WIRE_OP_COMPARE_AND_SWAP] = {.name = "compare_and_swap",
                                  .role = &role_run,
                                  .check = plan_check_word,
                                  .plan = run_plan_swap},
    [WIRE_OP_EXECUTE] = {.name = "execute",
                         .role = &role_run,
                         .check = txn_check,
                         .refuse = run_refuse,
                         .relocate = txn_relocate,
                         .plan = run_plan,
                         .encode = txn_encode_vote,
                         .take = txn_handle_response,
                         .answer = WIRE_OP_EXECUTE},

    /* Auxiliary requests of a transaction attempt. */
    [WIRE_OP_OPEN_SESSION] = {.name = "open_session",
                              .encode = session_encode,
                              .take = session_handle_response,
                              .answer = WIRE_OP_OPEN_SESSION,
                              .may_repeat = true},
    [WIRE_OP_PREPARE] = {.name = "prepare",
                         .encode = txn_encode_vote,
                         .take = txn_handle_response,
                         .answer = WIRE_OP_EXECUTE},
    [WIRE_OP_DECIDE] = {.name = "decide",
                        .encode = txn_encode_other,
                        .take = txn_handle_response,
                        .answer = WIRE_OP_EXECUTE,
                        .joins = txn_can_batch},
    [WIRE_OP_RESOLVE] = {.name = "resolve",
                         .encode = txn_encode_other,
                         .take = txn_handle_response,
                         .answer = WIRE_OP_EXECUTE},

    [WIRE_OP_RESTORE_BEGIN] = QUERY("restore_begin", RESTORE_BEGIN),
    [WIRE_OP_RESTORE_DATA] = {.name = "restore_data",
                              .role = &role_plain,
                              .check = restore_check,
                              .plan = restore_plan,
                              .encode = restore_encode,
                              .answer = WIRE_OP_RESTORE_DATA,
                              .unit = PAGE_BYTES,
                              .changes = true,
                              .may_repeat = true},
    [WIRE_OP_RESTORE_END] = QUERY("restore_end", RESTORE_END),
    [WIRE_OP_RESTORE] = ALLOCATION("restore", RESTORE),

    [WIRE_OP_STATUS] = QUERY("status", STATUS),
    [WIRE_OP_LIST_TRANSACTIONS] = QUERY("list_transactions", LIST_TRANSACTIONS),
    [WIRE_OP_MAP] = QUERY("map", MAP),
    [WIRE_OP_REDUCE] = QUERY("reduce", REDUCE),
    [WIRE_OP_WATCH] = QUERY("watch", WATCH),
    [WIRE_OP_STATS] = QUERY("stats", STATS),
    [WIRE_OP_DIAGNOSE] = QUERY("diagnose", DIAGNOSE),
    [WIRE_OP_RECOVER] = QUERY("recover", RECOVER),
    [WIRE_OP_CLIENTS] = QUERY("clients", CLIENTS),
    [WIRE_OP_QUOTAS] = QUERY("quotas", QUOTAS),
    [WIRE_OP_END_CLIENTS] = QUERY("end_clients", END_CLIENTS),
    [WIRE_OP_RECLAIM] = QUERY("reclaim", RECLAIM),
    [WIRE_OP_END_COPIES] = QUERY("end_copies", END_COPIES),
    [WIRE_OP_COMPARE_COPIES] = QUERY("compare_copies", COMPARE_COPIES),
    [WIRE_OP_NEW_REGION_EPOCH] = QUERY("new_region_epoch", NEW_REGION_EPOCH),

    [WIRE_OP_LOOK_UP] = QUERY("look_up", LOOK_UP),
    [WIRE_OP_CREATE_REGION] = ALLOCATION("create_region", CREATE_REGION),
    [WIRE_OP_GROW_REGION] = ALLOCATION("grow_region", GROW_REGION),
    [WIRE_OP_DROP_REGION] = QUERY("drop_region", DROP_REGION),
    [WIRE_OP_CHECK_NAME] = QUERY("check_name", CHECK_NAME),

    [WIRE_OP_LIST_REGIONS] = QUERY("list_regions", LIST_REGIONS),

    [WIRE_OP_TAKE] = QUERY("take", TAKE),
    [WIRE_OP_RELEASE] = QUERY("release", RELEASE),
    [WIRE_OP_KEEP_OWNER] = QUERY("keep_owner", KEEP_OWNER),
    [WIRE_OP_HOLDERS] = QUERY("holders", HOLDERS),

    [WIRE_OP_OPEN_PART] = QUERY("open_part", OPEN_PART),
    [WIRE_OP_DICT_GET] = {.name = "dict_get",
                          .role = &role_plain,
                          .check = query_check,
                          .plan = dict_plan_get,
                          .encode = dict_encode_get,
                          .take = dict_handle_get_response,
                          .take_usual = dict_handle_usual_get_result,
                          .answer = WIRE_OP_DICT_GET,
                          .may_repeat = true},
    [WIRE_OP_DICT_SCAN] = QUERY("dict_scan", DICT_SCAN),
    [WIRE_OP_DICT_GET_MANY] = BATCH("dict_get_many", DICT_GET_MANY, true),
    [WIRE_OP_DICT_PUT_MANY] = BATCH("dict_put_many", DICT_PUT_MANY, false),
    [WIRE_OP_DICT_REMOVE_MANY] = BATCH("dict_remove_many", DICT_REMOVE_MANY, false),
    [WIRE_OP_DICT_PEEK] = QUERY("dict_peek", DICT_PEEK),
    [WIRE_OP_JOB_GET] = QUERY("job_get", JOB_GET),
    [WIRE_OP_JOB_WAIT] = QUERY("job_wait", JOB_WAIT),
    [WIRE_OP_JOB_SELECT] = QUERY("job_select", JOB_SELECT),
    [WIRE_OP_JOB_SCAN] = QUERY("job_scan", JOB_SCAN),
    [WIRE_OP_LOG_READ] = QUERY("log_read", LOG_READ),
    [WIRE_OP_TABLE_GATHER] = QUERY("table_gather", TABLE_GATHER),
    [WIRE_OP_TABLE_SEARCH] = QUERY("table_search", TABLE_SEARCH),
    [WIRE_OP_TABLE_SCAN] = QUERY("table_scan", TABLE_SCAN),
    /* Only for the operations that may be repeated: it has no transaction id. */
    [WIRE_OP_TABLE_STEP] = {.name = "table_step",
                            .role = &role_plain,
                            .check = query_check,
                            .plan = query_plan,
                            .encode = query_encode,
                            .take = table_handle_step_response,
                            .answer = WIRE_OP_EXECUTE,
                            .op_case = MCOMP__V1__REQUEST__OP_TABLE_STEP,
                            .may_repeat = true},
    [WIRE_OP_EXECUTE_STEPS] = {.name = "execute_steps",
                               .role = &role_run,
                               .check = dict_check_step,
                               .relocate = dict_relocate,
                               .plan = single_step_plan,
                               .encode = single_step_encode,
                               .take = single_step_handle_response,
                               .take_usual = single_step_handle_commit,
                               .answer = WIRE_OP_EXECUTE},
};
