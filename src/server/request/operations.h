/* SPDX-License-Identifier: Apache-2.0 */
/** One row for each operation: all that differs between operations on the server's side. */
#ifndef SERVER_REQUEST_OPERATIONS_H
#define SERVER_REQUEST_OPERATIONS_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "net/wire/wire.h"
#include "server/request/reply.h"

struct executor;

/** All checks of a request: OK, or err has the text for the client. */
typedef enum mcomp_status operation_check(const struct node *node, const struct wire_request *request, struct err *err);

/** A number of bytes; the request has passed its check. */
typedef uint64_t operation_size(const struct wire_request *request);

/** Execute a request that has passed its check, and write its reply. */
typedef enum executed operation_run(const struct executor *with, const struct wire_request *request, struct reply *reply);

/** What an operation is, as a set of these. */
enum operation_is {
    OP_GUARDED = 1 << 0,    /* it needs the segment's bytes or sessions: refused while a restore replaces them */
    OP_RESTORES = 1 << 1,   /* it is a step of that restore: the request's operand is the restore's id, and the connection is its client's */
    OP_CHANGES = 1 << 2,    /* it may change bytes, or which bytes are served */
    OP_REPEATABLE = 1 << 3, /* done again it changes nothing more: always, whatever is in the request */
    OP_LOGGED = 1 << 4,     /* the operation log has it; with oplog.reads = false only what changes bytes */
    OP_EARLY = 1 << 5,      /* it is answered before Hello, */
    OP_ALWAYS = 1 << 6,     /* and while the server stops */
    OP_AT_ONCE = 1 << 7,    /* the I/O thread tries it, however much it moves. Others it leaves to a worker if they move more than inline_max */
    OP_SLOW = 1 << 8,       /* it may take long, so only workers do it */
    OP_KEPT = 1 << 9,       /* only I/O threads execute it, in the order of arrival, and it may be answered later: EXECUTED_KEPT */
    OP_CLIENT = 1 << 10,    /* it comes from the client of a session. Other requests about sessions may come from another node */
    OP_RECORDED = 1 << 11   /* if it has an id, its outcome is on record, and so is that it was refused after it had waited */
};

/** Which right it takes, where there are rights (net/daemon/rights.h). */
enum operation_right {
    RIGHT_TO_ENTER = 1, /* each user may ask, but learns nothing of others (caller.may_monitor), and has only sessions of its own */
    RIGHT_TO_READ,      /* the request's range */
    RIGHT_TO_WRITE,     /* it */
    RIGHT_TO_BOTH,      /* to write it, and be told what was there */
    RIGHT_TO_PAGES,     /* to read all pages that its range touches, since it tells how often they change */
    RIGHT_TO_ITEMS,     /* to read or write each, or both */
    RIGHT_TO_REGION,    /* to read the request's range, the region of a dictionary; to write it, too, if the operation or the request may change it */
    RIGHT_TO_NAME,      /* to write the directory of regions */
    RIGHT_TO_MONITOR,
    RIGHT_TO_RESTORE,
    RIGHT_TO_RECOVER,   /* the same if it makes a choice, else to monitor */
    RIGHT_TO_MANAGE     /* administrators have it */
};

struct operation {
    const char *name; /* in logs, statistics and metrics */
    size_t counter;   /* offset of the field of StatusResult that counts it */
    unsigned is;      /* enum operation_is */
    enum operation_right right;
    operation_check *check;
    operation_size *payload; /* copied to or from the segment: what decides where the request runs */
    operation_size *reply;   /* room that the response needs */
    operation_run *run;      /* NULL: no operation */
};

/** By enum wire_op; WIRE_OP_NONE: requests that are not understood. */
extern const struct operation server_operations[WIRE_OP_COUNT];

/* ---- what the rows consist of, by the file that has it ---- */

/* op_check.c */
operation_check check_nothing, check_unknown, check_hello, check_range, check_word;
operation_check check_restore_begin, check_restore_data, check_restore_end, check_recover;
/* op_check_txn.c */
operation_check check_multi, check_open_session, check_execute, check_prepare, check_outcome;

/* op_data.c */
operation_size size_none, size_length, size_header, size_small, size_read_reply;
operation_run run_read, run_write, run_fetch_add, run_compare_and_swap;
/* op_node.c */
operation_size size_status_reply;
operation_run run_hello, run_status, run_end_copies;
/* op_restore.c */
operation_run run_new_region_epoch, run_restore_begin, run_restore_data, run_restore_end;
/* op_txn.c */
operation_size size_items, size_items_reply, size_multi_reply, size_list_reply;
operation_run run_multi, run_open_session, run_close_session, run_items, run_outcome, run_list;
void prefetch_items(const struct node *node, const struct wire_txn *txn);
/** An Execute or Prepare will not be executed any more. Record that, if it has an id; if it has an outcome already, reply with that instead. */
enum executed refuse_items(const struct executor *with, const struct wire_request *request, struct reply *reply, enum mcomp_status status, const char *text);
/** Ranges of a transaction, their sum, and that its changes do not overlap. remedy: what to do if it is too much. In op_check_txn.c. */
MUST_CHECK enum mcomp_status check_txn_items(const struct node *node, const struct wire_txn *txn, const char *remedy, struct err *err);
/** The id and the list of nodes of a Prepare. In op_check_txn.c. */
MUST_CHECK enum mcomp_status check_participants(const struct node *node, const struct wire_txn *txn, struct err *err);
/** Its numbers are such as a transaction may have. */
MUST_CHECK enum mcomp_status check_txn_id(const Mcomp__V1__TransactionId *id, struct err *err);
/** Of a transaction that was executed before, the answer is on record. If that cannot be seen now, the request is executed, which is right in any case. */
bool txn_is_new(const struct node *node, const struct lane_id *id);
#define WAIT_MS_MAX 60000u /* Execute.wait_ms */

/* op_dict.c */
operation_check check_open_part, check_dict_get, check_dict_scan;
operation_size size_dict_get_reply, size_dict_scan_reply;
operation_run run_open_part, run_dict_get, run_dict_scan;
/* op_jobs.c */
operation_check check_job_scan;
operation_run run_job_scan;
/* op_event_log.c */
operation_check check_log_read;
operation_run run_log_read;
/* op_steps.c */
operation_check check_steps;
operation_size size_steps, size_steps_reply;
operation_run run_steps;
/* op_map.c */
operation_check check_map;
operation_size size_map, size_map_reply;
operation_run run_map;
/* op_stats.c, op_diagnose.c, op_recover.c */
operation_size size_stats_reply, size_diagnose_reply, size_recover_reply;
operation_run run_stats, run_diagnose, run_recover;
/* op_clients.c */
operation_check check_end_clients;
operation_size size_clients_reply;
operation_run run_clients, run_end_clients;
/* watch.c */
operation_check check_watch;
operation_run run_watch;
/* lock_service.c */
operation_check check_take, check_release, check_keep_owner, check_holders;
operation_size size_keep_owner_reply;
operation_run run_take, run_release, run_keep_owner, run_holders;

#endif
