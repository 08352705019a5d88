/* SPDX-License-Identifier: Apache-2.0 */
/** Executes a decoded request: validates it, runs the operation and encodes the reply. Shared by I/O threads and
 *  workers. It does no socket I/O. */
#ifndef SERVER_REQUEST_EXECUTE_H
#define SERVER_REQUEST_EXECUTE_H

#include "server/monitor/stats.h"
#include "server/names/epoch_check.h"
#include "server/recovery/restore_gate.h"
#include "server/request/node.h"
#include "server/request/operations.h"
#include "server/request/reply.h"
#include "server/request/request.h"
#include "server/txn/txn_sessions.h"

/** Per-thread context for executing requests. */
struct executor {
    const struct node *node;
    uint32_t writer;     /* Index of the thread's redo record, restore gate slot and operation log ring. */
    struct arena *arena; /* Allocations for the current request. */
    struct stats *stats;
    bool may_sleep;       /* True on workers, which may block on semaphores and run slow operations. */
    uint64_t received_ns; /* When the request arrived, if it may have waited since. Otherwise 0. */
    uint64_t give_up_ns;  /* See struct retained_request. 0 if the request has not waited. */
    /* If not NULL, the current transaction or Release fails with this error, unless it has a recorded result or a
     * ticket. */
    const struct err *refusal;
    const struct segment_filter *filter; /* Hides directory entries from the current request, or NULL. */
};

/** Validates and executes a request. Updates the statistics if it completes. */
enum execute_result execute(const struct executor *executor, const struct wire_request *request, struct reply *reply);

/** Returns true if the journal fails, and lacks records before `position`, so that a reply could not leave. UINT64_MAX
 *  stands for all records so far. */
bool execute_awaits_failed_journal(const struct node *node, uint64_t position);

/** Returns true for a read or write. */
static inline bool is_plain(const struct request *request)
{
    const struct wire_request *message = &request->message;
    return request->id_bytes || (request->is_valid && (message->op == WIRE_OP_READ || message->op == WIRE_OP_WRITE));
}

/** Fast path of execute() for the short reads and writes at the front of a batch. The first request must satisfy
 *  is_plain(), and the caller must have sent Hello and have up-to-date rights. Stops at the first request that needs
 *  the general path, and returns the number executed. The replies end at reply->at. */
unsigned execute_short(const struct executor *executor, const struct request *requests, unsigned count,
                       struct reply *reply);

/** Rejects a request that has been waiting. If it is a transaction with a recorded outcome, records the rejection
 *  before replying. Workers only. Always returns EXECUTED_DONE. */
enum execute_result execute_rejection(const struct executor *executor, const struct wire_request *request,
                                      struct reply *reply, enum mcomp_status status, const char *text);

/** Releases the segment range of a direct read after reply->data has been sent. */
void execute_finish_direct_read(const struct executor *executor, const struct wire_request *request,
                                const struct reply *reply);

/** Counts an answered request and writes it to the operation log. */
void execute_record_stats(const struct executor *executor, const struct wire_request *request,
                          const struct reply *reply, uint64_t payload);

/** Prefetches the memory that a request will access. Safe on requests that have not been validated. */
void execute_prefetch(const struct node *node, const struct wire_request *request);

/** Checks that `rights` permit the request, which must already be validated. Defined in op_check.c. */
enum mcomp_status op_check_rights(const struct node *node, const struct rights *rights,
                                  const struct wire_request *request, struct err *err);

#endif
