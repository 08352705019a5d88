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

#define REPLY_TEXT_BYTES 512u   /* Response.message */
#define REPLY_SMALL_BYTES 2048u /* any reply that carries no data of the segment; asserted when it is encoded */
#define REPLY_NO_MEMORY_TEXT "the node is out of memory"

enum executed {
    EXECUTED_DONE,   /* the reply is complete, perhaps an error */
    EXECUTED_WAIT,   /* nothing was done; reply->wait tells what is missing */
    EXECUTED_WORKER, /* nothing was done: it moves much data, or needs a taken semaphore or a longer reply. Workers never get this */
    EXECUTED_KEPT    /* it is answered later, from elsewhere (watch.h, lock_service.h). Only on I/O threads */
};

struct caller;
struct kept;

/** What is not marked `in` is set by execute(). */
struct reply {
    const struct caller *caller; /* in: who sent the request */
    uint8_t *at, *limit;         /* in: room, at least REPLY_SMALL_BYTES. After DONE, `at` is the end of the reply */
    /** In: make room for so many bytes from the beginning on. Returns NULL, or why that is not possible. NULL: only a worker can do that. */
    const char *(*grow)(struct reply *reply, uint64_t bytes);
    struct kept *kept;           /* in, if there is grow(): the request */
    struct wait_for wait;        /* in: what the request has waited for; until_ns 0: nothing. After WAIT: what it has to wait for */
    const void *data;            /* NULL, or what follows `at`: a long read, still in the segment until execute_sent() */
    uint64_t data_bytes;
    uint32_t ticket;             /* for execute_sent() */
    uint64_t position;           /* it tells only of records before this one (conn_note_position) */
    enum mcomp_status status;
    bool aborted;                /* the request was a transaction that did not take place. The operation log has this for its status */
};

/** The reply ends here. */
static inline enum executed reply_end(struct reply *reply, uint8_t *end)
{
    reply->at = end;
    return EXECUTED_DONE;
}

/** The segment has not done it, and this is why. */
static inline enum executed reply_not_yet(struct reply *reply, enum segment_outcome met)
{
    reply->wait.kind = met == SEGMENT_FROZEN ? WAIT_THAW : WAIT_LINE;
    return met == SEGMENT_BUSY ? EXECUTED_WORKER : EXECUTED_WAIT;
}

enum executed reply_fail(const struct node *node, const struct wire_request *request, struct reply *reply, enum mcomp_status status, const char *text);
enum executed reply_fail_memory(const struct node *node, const struct wire_request *request, struct reply *reply);

/** A reply that is OK and has this message for its result. It fits into the operation's size (asserted). */
enum executed reply_put(const struct wire_request *request, struct reply *reply, Mcomp__V1__Response__ResultCase which, void *result);
/** The same for one that may be longer than that: the caller has made room for it. */
enum executed reply_put_long(const struct wire_request *request, struct reply *reply, Mcomp__V1__Response__ResultCase which, void *result);

/** Write the reply to a request that failed (room REPLY_SMALL_BYTES), and return its end. WRONG_NODE names the right node. */
uint8_t *reply_put_error(const struct node *node, uint8_t *out, const struct wire_request *request, enum mcomp_status status, const char *text);

#endif
