/* SPDX-License-Identifier: Apache-2.0 */
/** From a decoded request to its reply: checks, the operation, encoding. I/O threads and workers call the same functions. Knows no socket. */
#ifndef SERVER_REQUEST_EXECUTE_H
#define SERVER_REQUEST_EXECUTE_H

#include "server/monitor/stats.h"
#include "server/recovery/restore_gate.h"
#include "server/request/node.h"
#include "server/request/operations.h"
#include "server/request/reply.h"
#include "server/request/request.h"
#include "server/txn/txn_sessions.h"

/** What a thread executes with. */
struct executor {
    const struct node *node;
    uint32_t writer;     /* number of its redo record, its entry in the restore gate, and its ring of the operation log */
    struct arena *arena; /* of what is being executed */
    struct stats *stats;
    bool may_sleep;      /* a worker: it waits for semaphores, and does what takes long */
};

/** Check and execute a request, and count it if it is done. */
enum executed execute(const struct executor *with, const struct wire_request *request, struct reply *reply);

#define OLD_EPOCH_TEXT "the region may have been dropped, or the node was restored, since the client looked it up: look it up again"

/** Whether a request, which is inside the gate, is for a region that may have lost its bytes to another one since the client looked it up. */
static inline bool is_old_epoch(const struct node *node, uint64_t region_epoch)
{
    return __builtin_expect(region_epoch != 0, 0) && region_epoch != segment_region_epoch(node->segment);
}

/** Is it a read or a write, of addresses or of a region that still has its bytes? The second counts only inside the gate. */
static inline bool is_plain(const struct node *node, const struct request *request)
{
    const struct wire_request *message = &request->message;
    return request->id_bytes ||
           (request->is_valid && (message->op == WIRE_OP_READ || message->op == WIRE_OP_WRITE) && !is_old_epoch(node, message->region_epoch));
}

/** The same for the short reads and writes at the front of a batch, with the common checks made once. The first is_plain(), the
 *  caller is greeted, and its rights are new. Returns how many were executed: up to the first request that is anything else, or that execute() would not
 *  simply do. The replies end at reply->at. */
unsigned execute_short(const struct executor *with, const struct request *requests, unsigned count, struct reply *reply);

/** The request has waited, and is not executed any more. Of a transaction whose outcome is on record, this is recorded before it is told. Workers; always
 *  DONE. */
enum executed execute_refusal(const struct executor *with, const struct wire_request *request, struct reply *reply,
                              enum mcomp_status status, const char *text);

/** reply->data was sent. */
void execute_sent(const struct executor *with, const struct wire_request *request, const struct reply *reply);

/** Count a request that was answered, and write it to the operation log. */
void execute_count(const struct executor *with, const struct wire_request *request, const struct reply *reply, uint64_t payload);

/** Let the processor fetch what a request will touch, which may be anywhere: nothing has been checked. */
void execute_prefetch(const struct node *node, const struct wire_request *request);

/** Whether the client may do this. The request has passed its check, so its ranges lie on this node. In op_check.c. */
enum mcomp_status op_check_rights(const struct node *node, const struct rights *rights, const struct wire_request *request, struct err *err);

/** All checks of a request, which are made once, at the beginning. OK, or why it cannot be executed; err has the text for the client. */
static inline enum mcomp_status op_check(const struct node *node, const struct caller *caller, const struct wire_request *request, struct err *err)
{
    const struct operation *operation = &server_operations[request->op];
    if (!caller->greeted && !(operation->is & OP_EARLY))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the first request on a connection must be Hello");
    enum mcomp_status code = operation->check(node, request, err);
    return code == MCOMP_OK && caller->rights ? op_check_rights(node, caller->rights, request, err) : code;
}

#endif
