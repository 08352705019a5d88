/* SPDX-License-Identifier: Apache-2.0 */
/** State of an in-flight get, or of a step that runs as its own transaction. */
#ifndef CLIENT_STRUCTURES_DICT_OPERATION_H
#define CLIENT_STRUCTURES_DICT_OPERATION_H

#include "client/engine.h"
#include "client/structures/jobs_request.h"
#include "client/txn/txn.h"
#include "mcomp.pb-c.h"

/** The fields that every call uses come first, to share few cache lines. */
struct dict_request {
    struct structure_location *location;
    struct block_cache *cache; /* where the request's memory came from, or NULL for malloc() */
    union {
        mcomp_callback callback;      /* unused by a blocking call */
        dict_callback *dict_callback; /* callback of dict_submit(), which also uses `result` and `value` */
    };
    void *arg;
    struct mcomp_queue *queue; /* NULL for a blocking call */
    uint64_t deadline_ns;      /* deadline of a queued call */
    size_t bytes;              /* length of `message` */
    uint32_t wait_ms;          /* how long the node waits until a short step can commit */
    int refusal;               /* Mcomp__V1__Refusal, or 0 if the step was not refused */
    bool is_get;
    bool found;
    bool has_version;   /* the step's condition is a version */
    bool out_of_memory; /* the request succeeded, but there was no memory for the value */
    bool is_job;        /* a job queue step, which uses `jobs` instead of `outputs` */
    uint8_t call_class; /* enum call_class */
    bool has_default_timeout;
    uint8_t size_class; /* in `cache` */
    struct wire_part part;
    struct dict_outputs outputs;
    struct jobs_results jobs;
    uint64_t wait_until_ns; /* end of `wait_ms`, unless that is 0 */
    struct wire_dict_result result;
    struct mcomp_value value; /* owned; a copy of the bytes that a step has returned */
    uint8_t message[];        /* encoded Step or DictGet */
};

/** Allocates a request for a step without outputs, with space for a message of `capacity` bytes. The caller must set
 *  `part`, `message` and `bytes`. `queue` is the queue that will send it, or NULL for a blocking call. Returns NULL if
 *  out of memory. */
static ALWAYS_INLINE struct dict_request *dict_request_create(struct mcomp_queue *queue,
                                                              struct structure_location *location, size_t capacity)
{
    size_t bytes = sizeof(struct dict_request) + capacity;
    unsigned size_class = block_class(bytes);
    struct block_cache *cache = queue && size_class < BLOCK_CLASSES ? &queue->requests : NULL;
    struct dict_request *request = cache ? block_alloc(cache, size_class) : malloc(bytes);
    if (!request)
        return NULL;
    request->location = location;
    request->queue = queue;
    request->cache = cache;
    request->wait_ms = 0;
    request->refusal = 0;
    request->is_get = request->found = request->has_version = request->out_of_memory = request->is_job = false;
    request->call_class = CALL_ORDINARY;
    request->size_class = (uint8_t)size_class;
    request->outputs = (struct dict_outputs){0};
    return request;
}

/** Returns the connection to the request's node if a piece can be queued on it without allocating, checking or tracing
 *  anything. Otherwise returns NULL. */
static ALWAYS_INLINE struct conn *dict_request_find_conn(const struct mcomp_queue *queue,
                                                         const struct dict_request *request)
{
    const struct mcomp *grid = queue->grid;
    if (request->part.address >= grid->bytes || !queue->slots.free || queue->trace)
        return NULL;
    return queue->conns[split_node(&grid->segment, request->part.address)];
}

/** Returns true for a step that must overtake a burst in its connection's line, which only a run can do. */
static inline bool dict_is_urgent(const struct mcomp_queue *queue, const struct dict_request *request)
{
    return (request->call_class == CALL_RENEWAL || request->call_class == CALL_RELEASE) &&
           queue->pending > WINDOW_CALLS;
}

/** Encodes an Execute request with the step, following the contract of operation.encode. Never fails. */
static inline uint8_t *dict_encode_step(uint8_t *out, struct piece *piece, uint32_t timeout_ms,
                                        const struct lane_id *lane, const struct dict_request *request)
{
    const uint8_t *message = request->message;
    if (request->bytes > INLINE_BYTES) {
        MC_ASSERT(request->wait_ms == 0);
        piece->behind = message;
        piece->behind_bytes = (uint32_t)request->bytes;
        message = NULL;
    }
    return wire_put_step(out, piece->id, timeout_ms, lane, message, request->bytes, request->wait_ms);
}

/** Maps all the ways in which a node refuses a version to REFUSAL_VERSION: it may also report that the key is present
 *  or absent. */
static inline int dict_normalize_refusal(int refusal, bool has_version)
{
    bool is_presence = refusal == MCOMP__V1__REFUSAL__REFUSAL_PRESENT || refusal == MCOMP__V1__REFUSAL__REFUSAL_ABSENT;
    return has_version && is_presence ? MCOMP__V1__REFUSAL__REFUSAL_VERSION : refusal;
}

/** Stores the StepResult of a committed step, or the reason for its refusal. Returns false if the response is
 *  malformed. */
bool dict_handle_step_result(struct dict_request *request, const struct wire_txn_result *result, bool committed);
/** Stores the StepResult of a wire_usual_response. Returns false if it is malformed. */
bool dict_handle_usual_step_result(struct dict_request *request, const uint8_t *result, const uint8_t *end);
/** Stores the StepResult of a job queue step. Returns false if it is malformed. */
bool jobs_handle_step_result(struct dict_request *request, const uint8_t *message, size_t bytes);

/** Send a request, either blocking or with a callback, and free it when done. */
MUST_CHECK enum mcomp_status dict_send_sync(struct mcomp *grid, struct dict_request *request, uint32_t timeout_ms,
                                            struct mcomp_error *error);
MUST_CHECK enum mcomp_status dict_send_async(struct mcomp_queue *queue, struct dict_request *request,
                                             uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                             struct mcomp_error *error);

/** Given an operation's callback and argument, returns the argument that its caller passed. dict_send_async()
 *  substitutes its own. */
const void *dict_caller_arg(mcomp_callback callback, const void *arg);

/* ---- values ---- */

/** Copies a value into the caller's struct, reusing its buffer if possible. Returns false if out of memory. */
bool dict_copy_value(const struct wire_value *from, struct mcomp_value *to);

/** Converts a protobuf Value, borrowing its data. NULL yields a value of type NONE. */
struct wire_value dict_value_from_message(const Mcomp__V1__Value *value);

/** Copies bytes and a NUL to *at, and advances it. Returns the start of the copy. */
const void *dict_append_bytes(char **at, const uint8_t *data, size_t bytes);

/** Fills *to, copying the value's bytes and a NUL to *at, which must have space for them. Advances *at. */
void dict_copy_value_to_buffer(struct mcomp_value *to, const struct wire_value *value, char **at);

/** Converts a part to its protobuf message. */
Mcomp__V1__Part dict_part_to_message(const struct wire_part *part);

#endif
