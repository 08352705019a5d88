/* SPDX-License-Identifier: Apache-2.0 */
/** The reply to a request that is being executed, and the functions that write it. */
#ifndef SERVER_REQUEST_REPLY_H
#define SERVER_REQUEST_REPLY_H

#include <stdbool.h>
#include <stdint.h>

#include "net/wire/wire.h"
#include "server/request/node.h"
#include "server/request/waiting.h"
#include "storage/segment/segment.h"

#define REPLY_TEXT_BYTES 512u   /* Maximum length of Response.message. */
#define REPLY_SMALL_BYTES 2048u /* Enough for any reply without segment data. Asserted when encoding. */
/* An I/O thread gets and puts values of this many times inline_max, by default all. It locks one block at a time. */
#define INLINE_VALUES_FACTOR 20u
#define REPLY_NO_MEMORY_TEXT "the node is out of memory"

enum execute_result {
    EXECUTED_DONE, /* The reply, possibly an error, is complete. */
    EXECUTED_WAIT, /* No effect; the request must wait for reply->wait. */
    /* No effect; a worker must run it, because it is large or would block. Never returned on workers. */
    EXECUTED_WORKER,
    EXECUTED_RETAINED /* Will be answered later (watch.h, lock_service.h). Only on I/O threads. */
};

struct caller;
struct retained_request;

/** A reply under construction. The caller sets the fields marked "in", and execute() sets the others. */
struct reply {
    const struct caller *caller; /* in: the client that sent the request */
    /* in: buffer of at least REPLY_SMALL_BYTES. After EXECUTED_DONE, `at` is the end of the reply. */
    uint8_t *at, *limit;
    uint64_t spare_bytes; /* in: space after `limit` that only the values of dictionaries may use */
    /** in: enlarges the buffer to `bytes`, keeps its contents and rewinds `at`. Returns NULL or an error message. Set
     *  only on workers. */
    const char *(*grow)(struct reply *reply, uint64_t bytes);
    struct retained_request *retained; /* in: the retained request, if `grow` is set */
    /* in: what the request last waited for, or WAIT_NONE with until_ns 0. After EXECUTED_WAIT, what it must wait for.
     */
    struct wait_condition wait;
    /* Data of a direct read, to be sent after the buffer, or NULL. Points into the segment until
     * execute_finish_direct_read(). */
    const void *data;
    uint64_t data_bytes;
    uint32_t ticket;   /* Restore gate ticket, released by execute_finish_direct_read(). */
    uint64_t position; /* The reply depends only on records before this position. See conn_set_reply_position(). */
    enum mcomp_status status;
    bool needs_disk; /* The reply must wait for the journal's disk, even with journal = "1s". */
    bool aborted;    /* The request was a transaction that aborted. The operation log shows it as ABORTED. */
};

/** Completes a reply that ends at `end`. */
static inline enum execute_result reply_end(struct reply *reply, uint8_t *end)
{
    reply->at = end;
    return EXECUTED_DONE;
}

/** Converts a segment outcome other than SEGMENT_DONE into a wait or a handoff to a worker. For SEGMENT_MIGRATING, call
 *  wait_for_migration() first. execute() finds the line of a WAIT_LINE. */
static inline enum execute_result reply_defer(struct reply *reply, enum segment_outcome outcome)
{
    reply->wait.kind = outcome == SEGMENT_FROZEN      ? WAIT_THAW
                       : outcome == SEGMENT_MIGRATING ? WAIT_MIGRATION
                                                      : WAIT_LINE;
    return outcome == SEGMENT_BUSY ? EXECUTED_WORKER : EXECUTED_WAIT;
}

enum execute_result reply_fail(const struct node *node, const struct wire_request *request, struct reply *reply,
                               enum mcomp_status status, const char *text);
enum execute_result reply_fail_memory(const struct node *node, const struct wire_request *request, struct reply *reply);

/** Writes a successful reply containing `result`. Asserts that it fits the operation's reply size. */
enum execute_result reply_put(const struct wire_request *request, struct reply *reply,
                              Mcomp__V1__Response__ResultCase which, void *result);
/** Like reply_put(), for a larger reply. The caller must have enlarged the buffer. */
enum execute_result reply_put_long(const struct wire_request *request, struct reply *reply,
                                   Mcomp__V1__Response__ResultCase which, void *result);

/** Writes an error reply to `out`, which must hold REPLY_SMALL_BYTES, and returns its end. A WRONG_NODE reply names the
 *  correct node, by its address in the caller's network. */
uint8_t *reply_put_error_for(const struct node *node, const struct caller *caller, uint8_t *out,
                             const struct wire_request *request, enum mcomp_status status, const char *text);

/** Like reply_put_error_for(), for a status other than WRONG_NODE. */
static inline uint8_t *reply_put_error(const struct node *node, uint8_t *out, const struct wire_request *request,
                                       enum mcomp_status status, const char *text)
{
    return reply_put_error_for(node, NULL, out, request, status, text);
}

#endif
