/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/dict_request.h"

#include <stdlib.h>

#include "base/name.h"
#include "base/time_units.h"
#include "client/call.h"
#include "client/direct/direct_dict.h"
#include "client/op.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/structures/refresher.h"
#include "client/structures/wait.h"
#include "client/submit.h"
#include "client/txn/single_step.h"
#include "net/wire/dict_response.h"

/* ---- results ---- */

void mcomp_value_free(struct mcomp_value *value)
{
    if (value->room > 0)
        free((void *)value->data);
    *value = (struct mcomp_value){0};
}

static ALWAYS_INLINE bool copy_value(const struct wire_value *from, struct mcomp_value *to)
{
    char *data = to->room > 0 ? (char *)to->data : NULL;
    if (from->bytes >= to->room) {
        free(data);
        data = malloc(from->bytes + 1);
        to->room = data ? from->bytes + 1 : 0;
    }
    *to =
        (struct mcomp_value){(enum mcomp_value_type)from->type, from->integer, from->real, data, from->bytes, to->room};
    if (!data)
        return false;
    if (from->bytes > 0)
        memcpy(data, from->data, from->bytes);
    data[from->bytes] = 0;
    return true;
}

bool dict_copy_value(const struct wire_value *from, struct mcomp_value *to)
{
    return copy_value(from, to);
}

static ALWAYS_INLINE void store_result(struct dict_request *request, const struct wire_dict_result *decoded)
{
    const struct dict_outputs *outputs = &request->outputs;
    request->found = decoded->found;
    if (outputs->value)
        request->out_of_memory = !copy_value(&decoded->value, outputs->value);
    if (outputs->allowance)
        *outputs->allowance = (struct mcomp_allowance){decoded->allowed, decoded->remaining, decoded->retry_after_ms};
    if (outputs->number)
        *outputs->number = decoded->number;
    if (outputs->version)
        *outputs->version = decoded->version;
    if (outputs->left_ms)
        *outputs->left_ms = decoded->left_ms;
    if (outputs->result)
        *outputs->result = *decoded;
}

static bool decode_step_result(struct dict_request *request, const uint8_t *message, size_t bytes)
{
    struct wire_dict_result decoded;
    if (request->is_job)
        return jobs_handle_step_result(request, message, bytes);
    if (!wire_decode_step_result(message, bytes, &decoded))
        return false;
    /* Unlike a get, a step may complete after its response has been freed. */
    if (request->outputs.result && decoded.value.bytes > 0) {
        request->out_of_memory = !dict_copy_value(&decoded.value, &request->value);
        decoded.value.data = request->value.data;
    }
    store_result(request, &decoded);
    return true;
}

bool dict_handle_step_result(struct dict_request *request, const struct wire_txn_result *result, bool committed)
{
    const uint8_t *message = result->step.data;
    size_t bytes = result->step.bytes;
    if (!committed) {
        request->refusal = dict_normalize_refusal(result->refusal, request->has_version);
        return request->refusal != MCOMP__V1__REFUSAL__REFUSAL_UNSPECIFIED;
    }
    if (!message) { /* the result came in a Resolve response, which has a different layout */
        message = result->answer.data;
        bytes = result->answer.bytes;
        if (!wire_step_result_find(&message, &bytes))
            return false;
    }
    return decode_step_result(request, message, bytes);
}

bool dict_handle_usual_step_result(struct dict_request *request, const uint8_t *result, const uint8_t *end)
{
    struct wire_dict_result decoded;
    if (request->is_job || !wire_decode_usual_step_result(result, end, &decoded))
        return decode_step_result(request, result, (size_t)(end - result));
    store_result(request, &decoded);
    return true;
}

static bool decode_get_result(struct dict_request *request, const uint8_t *message, size_t bytes)
{
    struct wire_dict_result decoded;
    if (!wire_decode_dict_get_result(message, bytes, &decoded))
        return false;
    store_result(request, &decoded);
    return true;
}

bool dict_handle_get_response(struct piece *piece, const struct wire_response *response)
{
    return decode_get_result(piece->op->dict, response->data, response->data_bytes);
}

bool dict_handle_usual_get_result(struct piece *piece, const uint8_t *result, const uint8_t *end)
{
    struct wire_dict_result decoded;
    if (!wire_decode_usual_get_result(result, end, &decoded))
        return decode_get_result(piece->op->dict, result, (size_t)(end - result));
    store_result(piece->op->dict, &decoded);
    return true;
}

/* ---- requests ---- */

uint8_t *dict_encode_get(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    const struct dict_request *request = piece->op->dict;
    if (request->bytes <= INLINE_BYTES)
        return wire_put_dict_get(out, piece->id, timeout_ms, request->message, request->bytes);
    piece->behind = request->message;
    piece->behind_bytes = (uint32_t)request->bytes;
    return wire_put_dict_get(out, piece->id, timeout_ms, NULL, request->bytes);
}

bool dict_plan_get(struct op *op, const struct submission *submission)
{
    struct piece *piece = plan_add_piece(op, submission->node);
    if (!piece)
        return false;
    op->dict = submission->dict;
    conn_append(piece->conn, piece);
    return true;
}

enum mcomp_status dict_check_step(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error)
{
    (void)grid;
    (void)submission;
    (void)error;
    return MCOMP_OK; /* the node validates the step */
}

static inline void free_request(struct dict_request *request)
{
    if (request->cache)
        block_free(request->cache, request, request->size_class);
    else
        free(request);
}

static ALWAYS_INLINE void find_part(struct structure_location *location, const void *key, size_t key_bytes,
                                    struct wire_part *part)
{
    if (!location_get_only_part(location, part))
        *part = location_part_for_key(location, key, key_bytes);
}

/** Allocates and encodes a get, which has no outputs yet. Returns NULL if out of memory. */
static ALWAYS_INLINE struct dict_request *build_get(struct mcomp_queue *queue, struct structure_location *location,
                                                    const void *key, size_t key_bytes)
{
    struct dict_request *request = dict_request_create(queue, location, WIRE_HEADER_BYTES + key_bytes);
    if (!request)
        return NULL;
    find_part(location, key, key_bytes, &request->part);
    request->is_get = true;
    request->bytes = (size_t)(wire_dict_get_put(request->message, &request->part, key, key_bytes) - request->message);
    return request;
}

/** Like build_get(), for a step or a get. Sets step->part. */
static ALWAYS_INLINE struct dict_request *build_request(struct mcomp_queue *queue, struct structure_location *location,
                                                        struct wire_step *step)
{
    if (step->kind == WIRE_STEP_GET) {
        struct dict_request *request = build_get(queue, location, step->key, step->key_bytes);
        if (request)
            step->part = request->part;
        return request;
    }
    struct dict_request *request = dict_request_create(queue, location, wire_step_max_bytes(step));
    if (!request)
        return NULL;
    if (step->kind != WIRE_STEP_CLEAR)
        find_part(location, step->key, step->key_bytes, &step->part);
    request->has_version = step->has_version;
    request->bytes = (size_t)(wire_step_put(request->message, step) - request->message);
    request->part = step->part;
    return request;
}

static struct submission build_submission(const struct mcomp *grid, struct dict_request *request)
{
    if (request->is_get)
        return (struct submission){
            .kind = WIRE_OP_DICT_GET, .node = split_node(&grid->segment, request->part.address), .dict = request};
    return (struct submission){.kind = WIRE_OP_EXECUTE_STEPS,
                               .address = request->part.address,
                               .length = request->part.length,
                               .dict = request};
}

/** Submits a request if that needs neither memory nor a new connection or session. Otherwise returns false, having done
 *  nothing. */
static ALWAYS_INLINE bool try_submit(struct mcomp_queue *queue, struct dict_request *request, bool is_get,
                                     uint32_t timeout_ms, mcomp_callback callback)
{
    struct conn *conn = dict_request_find_conn(queue, request);
    struct lane *lane = NULL;
    if (!conn || !queue->free_ops || queue->closing || (!is_get && dict_is_urgent(queue, request)))
        return false;
    if (!is_get && !(lane = single_step_reserve(conn, request, queue->running ? queue->now_ns : clock_coarse_ns())))
        return false;
    request->has_default_timeout = timeout_ms == MCOMP_TIMEOUT_DEFAULT;
    timeout_ms = submit_timeout_ms(queue->grid, timeout_ms);
    uint64_t deadline_ns = submit_can_share_clock(queue, timeout_ms) ? submit_shared_deadline_ns(queue, timeout_ms)
                                                                     : submit_deadline_ns(queue->grid, timeout_ms);
    struct op *op = op_alloc(queue, &role_plain, is_get ? WIRE_OP_DICT_GET : WIRE_OP_EXECUTE_STEPS);
    op->callback = callback;
    op->arg = request;
    request->deadline_ns = deadline_ns;
    op->has_default_timeout = request->has_default_timeout;
    op->timeout_ms = timeout_ms;
    op->range = (struct span_range){0};
    queue->pending++;
    if (is_get) {
        op->dict = request;
        op_set_deadline(op, deadline_ns);
        conn_append(conn, piece_alloc(&queue->slots, op, conn, WIRE_OP_DICT_GET));
    } else {
        single_step_start(op, conn, lane, request, deadline_ns, (uint64_t)timeout_ms * NS_PER_MS);
    }
    return true;
}

/** Submits a request, whose completion calls `callback` with the request. Frees the request on failure. */
static enum mcomp_status submit_request(struct mcomp_queue *queue, struct dict_request *request, uint32_t timeout_ms,
                                        mcomp_callback callback, struct mcomp_error *error)
{
    if (try_submit(queue, request, request->is_get, timeout_ms, callback))
        return MCOMP_OK;
    struct submission submission = build_submission(queue->grid, request);
    request->has_default_timeout = timeout_ms == MCOMP_TIMEOUT_DEFAULT;
    enum mcomp_status status = submit_async(queue, &submission, timeout_ms, callback, request, error);
    if (status == MCOMP_OK)
        request->deadline_ns = submission.deadline_ns;
    else
        free_request(request);
    return status;
}

/* ---- completion ---- */

static enum mcomp_status report_stale(const struct dict_request *request, bool full, struct mcomp_error *error)
{
    static const char *const kinds[][2] = {
        [LOCATION_DICT] = {"dictionary", "dict"}, [LOCATION_JOBS] = {"queue", "jobs"}, [LOCATION_LOG] = {"log", "log"}};
    const enum location_kind kind = request->location->kind;
    location_mark_stale(request->location, &request->part, full);
    return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                     "the %s %s; nothing was done: call mcomp_%s_refresh(), and repeat the call", kinds[kind][0],
                     full ? "is full" : "was dropped, or is longer now", kinds[kind][1]);
}

static enum mcomp_status explain_refusal(const struct dict_request *request, struct mcomp_error *error)
{
    switch (request->refusal) {
    case MCOMP__V1__REFUSAL__REFUSAL_PRESENT:
        return error_set(error, MCOMP_ALREADY_EXISTS, 0, MCOMP_NO_NODE, "the key is there already");
    case MCOMP__V1__REFUSAL__REFUSAL_ABSENT:
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such %s",
                         request->is_job ? "job" : "key");
    case MCOMP__V1__REFUSAL__REFUSAL_VERSION:
        return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "the key has another version; nothing was changed");
    case MCOMP__V1__REFUSAL__REFUSAL_JOB_TAKEN:
        if (request->is_job && request->jobs.is_taken)
            *request->jobs.is_taken = true;
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                         "a worker has the job, so it cannot be cancelled now");
    case MCOMP__V1__REFUSAL__REFUSAL_FULL:
        return report_stale(request, true, error);
    case MCOMP__V1__REFUSAL__REFUSAL_NO_JOB:
        if (request->is_job && request->jobs.none)
            *request->jobs.none = true;
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no job that can be taken now");
    case MCOMP__V1__REFUSAL__REFUSAL_JOB_LOST:
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE,
                         "the job is done, was given back, or was given to another worker after its lease");
    case MCOMP__V1__REFUSAL__REFUSAL_TYPE:
        return error_set(
            error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
            request->outputs.allowance
                ? "the value under this key does not belong to a limiter; nothing was changed"
                : "the value is not a number of this type; nothing was changed: only integers up to 2^53 mix with reals");
    case MCOMP__V1__REFUSAL__REFUSAL_RANGE:
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "the sum does not fit into 64 bits, or is not finite; nothing was changed");
    default:
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                         "the node refused it for reason %d; nothing was changed", request->refusal);
    }
}

/** Translates the outcome of a request into the status and error for the user. */
static enum mcomp_status translate_status(const struct dict_request *request, enum mcomp_status status,
                                          struct mcomp_error *error)
{
    if (status == MCOMP_OK && request->outputs.must_find && !request->found)
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such key");
    if (status == MCOMP_OK && request->out_of_memory)
        return error_set(error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE,
                         "it was done, but there is no memory for the value");
    if (status != MCOMP_OK && request->refusal)
        return explain_refusal(request, error);
    return status == MCOMP_NOT_FOUND ? report_stale(request, false, error) : status;
}

enum mcomp_status dict_send_sync(struct mcomp *grid, struct dict_request *request, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    struct submission submission = build_submission(grid, request);
    enum mcomp_status status = translate_status(request, call_sync(grid, &submission, timeout_ms, NULL, error), error);
    free_request(request);
    return status;
}

/** Tries a get by direct read. Returns false if a request is needed. */
static bool try_direct_get(struct mcomp *grid, struct structure_location *location, const struct wire_step *step,
                           const struct dict_outputs *outputs, enum mcomp_status *status, struct mcomp_error *error)
{
    const struct wire_part part = location_part_for_key(location, step->key, step->key_bytes);
    struct direct_entry entry;
    if (!direct_dict_get(grid, &part, step->key, step->key_bytes, &entry))
        return false;
    *status = entry.found ? MCOMP_OK : error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such key");
    return !entry.found || !outputs->value || dict_copy_value(&entry.value, outputs->value);
}

enum mcomp_status dict_execute_sync(struct mcomp *grid, struct structure_location *location, struct wire_step *step,
                                    const struct dict_outputs *outputs, uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status;
    bool needs_only_value = step->kind == WIRE_STEP_GET && !outputs->version && !outputs->left_ms;
    if (needs_only_value && grid->local && try_direct_get(grid, location, step, outputs, &status, error))
        return status;
    struct dict_request *request = build_request(NULL, location, step);
    if (!request)
        return error_memory(error);
    request->outputs = *outputs;
    return dict_send_sync(grid, request, timeout_ms, error);
}

/** Frees the request, and calls its caller back. */
static inline void complete_request(struct dict_request *request, const struct mcomp_completion *completion)
{
    mcomp_callback callback = request->callback;
    void *arg = request->arg;
    free_request(request);
    callback(arg, completion);
}

static void on_request_done(void *arg, const struct mcomp_completion *completion);

/** Addresses a request to the part that now has its key. */
static void update_part(struct dict_request *request)
{
    size_t key_bytes = 0;
    const uint8_t *key = request->location->kind == LOCATION_DICT
                             ? wire_find_key(request->message, request->bytes, request->is_get, &key_bytes)
                             : NULL;
    find_part(request->location, key, key_bytes, &request->part);
    request->bytes = wire_replace_part(request->message, request->bytes, &request->part);
}

enum mcomp_status dict_relocate(struct submission *submission, struct mcomp_error *error UNUSED)
{
    update_part(submission->dict);
    submission->address = submission->dict->part.address;
    submission->length = submission->dict->part.length;
    return MCOMP_OK;
}

static enum mcomp_status resubmit_request(void *arg, struct mcomp_error *error)
{
    struct dict_request *request = arg;
    update_part(request);
    request->refusal = 0;
    if (request->wait_ms)
        request->wait_ms = (uint32_t)earlier(request->wait_ms, long_wait_remaining_ms(request->wait_until_ns));
    struct submission submission = build_submission(request->queue->grid, request);
    submission.has_default_timeout = request->has_default_timeout;
    submission.is_resumed = true;
    return submit_async(request->queue, &submission, region_io_remaining_ms(request->deadline_ns), on_request_done,
                        request, error);
}

static void fail_parked_request(void *arg, const struct mcomp_completion *completion)
{
    complete_request(arg, completion);
}

/** Parks a request that has failed because its structure is full or has moved. Returns false if it must fail instead.
 */
static bool park_if_stale(struct dict_request *request, enum mcomp_status status)
{
    bool is_full = request->refusal == (int)MCOMP__V1__REFUSAL__REFUSAL_FULL;
    bool is_stale = status != MCOMP_OK && (request->refusal ? is_full : status == MCOMP_NOT_FOUND);
    const struct stale_call call = {request->location, request->deadline_ns, is_full,
                                    resubmit_request,  fail_parked_request,  request};
    if (!is_stale || !request->queue->follows_structures || !refresher_park(request->queue, &call))
        return false;
    request->queue->called_back--; /* the program does not see this completion */
    return true;
}

/* Not inlined, so that a success needs no stack frame for the error. */
static __attribute__((noinline)) void fail_request(struct dict_request *request,
                                                   const struct mcomp_completion *completion)
{
    struct mcomp_error error;
    if (completion->error)
        error = *completion->error;
    const struct mcomp_completion result = {.status = translate_status(request, completion->status, &error),
                                            .error = &error};
    if (!park_if_stale(request, completion->status))
        complete_request(request, &result);
}

static void on_request_done(void *arg, const struct mcomp_completion *completion)
{
    struct dict_request *request = arg;
    if (completion->status != MCOMP_OK || request->out_of_memory || (!request->found && request->outputs.must_find))
        fail_request(request, completion);
    else
        complete_request(request, completion);
}

const void *dict_caller_arg(mcomp_callback callback, const void *arg)
{
    return callback == on_request_done ? ((const struct dict_request *)arg)->arg : arg;
}

static __attribute__((noinline)) enum mcomp_status check_and_submit(struct mcomp_queue *queue,
                                                                    struct dict_request *request, uint32_t timeout_ms,
                                                                    struct mcomp_error *error)
{
    enum mcomp_status status = location_check_grid(request->location, queue->grid, error);
    if (status == MCOMP_OK)
        return submit_request(queue, request, timeout_ms, on_request_done, error);
    free_request(request);
    return status;
}

static ALWAYS_INLINE enum mcomp_status send_async(struct mcomp_queue *queue, struct dict_request *request, bool is_get,
                                                  uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                  struct mcomp_error *error)
{
    request->callback = callback;
    request->arg = arg;
    if (request->location->grid == queue->grid && try_submit(queue, request, is_get, timeout_ms, on_request_done))
        return MCOMP_OK;
    return check_and_submit(queue, request, timeout_ms, error);
}

enum mcomp_status dict_send_async(struct mcomp_queue *queue, struct dict_request *request, uint32_t timeout_ms,
                                  mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return send_async(queue, request, request->is_get, timeout_ms, callback, arg, error);
}

enum mcomp_status dict_execute_async(struct mcomp_queue *queue, struct structure_location *location,
                                     struct wire_step *step, const struct dict_outputs *outputs, uint32_t timeout_ms,
                                     mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct dict_request *request = build_request(queue, location, step);
    if (!request)
        return error_memory(error);
    request->outputs = *outputs;
    return send_async(queue, request, request->is_get, timeout_ms, callback, arg, error);
}

enum mcomp_status dict_get_async(struct mcomp_queue *queue, struct structure_location *location, const void *key,
                                 size_t key_bytes, struct mcomp_value *value, uint32_t timeout_ms,
                                 mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct dict_request *request = build_get(queue, location, key, key_bytes);
    if (!request)
        return error_memory(error);
    request->outputs.value = value;
    request->outputs.must_find = true;
    return send_async(queue, request, true, timeout_ms, callback, arg, error);
}

static void on_submitted_request_done(void *arg, const struct mcomp_completion *completion)
{
    struct dict_request *request = arg;
    struct dict_completion done = {
        .error = completion->error, .result = &request->result, .refusal = completion->error ? request->refusal : 0};
    struct mcomp_error error;
    bool is_full = done.refusal == (int)MCOMP__V1__REFUSAL__REFUSAL_FULL;
    done.is_stale = is_full || completion->status == MCOMP_NOT_FOUND;
    if (done.is_stale)
        location_mark_stale(request->location, &request->part, is_full);
    if (!done.error && request->out_of_memory) {
        (void)translate_status(request, MCOMP_OK, &error);
        done.error = &error;
    }
    request->dict_callback(request->arg, &done);
    mcomp_value_free(&request->value);
    free_request(request);
}

enum mcomp_status dict_submit(struct mcomp_queue *queue, struct structure_location *location, struct wire_step *step,
                              uint32_t timeout_ms, dict_callback *callback, void *arg, struct mcomp_error *error)
{
    struct dict_request *request = build_request(queue, location, step);
    if (!request)
        return error_memory(error);
    request->outputs.result = &request->result;
    request->value = (struct mcomp_value){0};
    request->dict_callback = callback;
    request->arg = arg;
    return submit_request(queue, request, timeout_ms, on_submitted_request_done, error);
}

/* ---- opening ---- */

struct open_result {
    struct open_part_args *opening;
    uint64_t id;
    struct table_format table; /* its width is 0 if the node sent none that is valid */
};

static bool handle_open_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct open_result *opened = query->arg;
    const Mcomp__V1__DictState *state = response->open_part->dict;
    const Mcomp__V1__JobState *jobs = response->open_part->jobs;
    const Mcomp__V1__LogState *log = response->open_part->log;
    struct err ignored;
    opened->id = response->open_part->id;
    if (response->open_part->table &&
        table_format_from_message(response->open_part->table, &opened->table, &ignored) != MCOMP_OK)
        opened->table.width = 0;
    opened->opening->found = jobs ? LOCATION_JOBS : log ? LOCATION_LOG : LOCATION_DICT;
    if (jobs)
        opened->opening->jobs = (struct mcomp_jobs_counts){jobs->waiting, jobs->delayed, jobs->taken, jobs->failed};
    if (jobs && jobs->options)
        opened->opening->found_attempts = jobs->options->attempts;
    if (log)
        opened->opening->log =
            (struct mcomp_log_state){log->first, log->next - 1, log->first_ms, log->used_bytes, log->room_bytes};
    if (state && state->options)
        opened->opening->found_range = (struct hash_range){state->options->hash_first, state->options->hash_last};
    if (state)
        opened->opening->state =
            (struct mcomp_dict_state){state->options && state->options->cache,
                                      state->entries,
                                      state->used_bytes,
                                      state->room_bytes,
                                      state->dropped,
                                      state->options && state->options->parts ? state->options->parts : 1};
    return true;
}

Mcomp__V1__Part dict_part_to_message(const struct wire_part *part)
{
    Mcomp__V1__Part message = MCOMP__V1__PART__INIT;
    message.address = part->address;
    message.length = part->length;
    message.id = part->id;
    return message;
}

enum mcomp_status dict_report_other_format(struct mcomp_error *error)
{
    return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                     "the table has another description than expected: 'mcomp table list' shows it");
}

/** Copies the format that a node has reported to `expected`. Fails if the two formats are incompatible. */
static enum mcomp_status check_table(struct table_format *expected, const struct table_format *found,
                                     struct mcomp_error *error)
{
    if (found->width == 0)
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE, "this is not a table");
    if (expected->width != 0 && !table_format_can_replace(expected, found))
        return dict_report_other_format(error);
    *expected = *found;
    return MCOMP_OK;
}

enum mcomp_status dict_open_part(struct mcomp *grid, struct wire_part *part, struct open_part_args *args,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__OpenPart open = MCOMP__V1__OPEN_PART__INIT;
    Mcomp__V1__DictOptions options = MCOMP__V1__DICT_OPTIONS__INIT;
    Mcomp__V1__JobOptions jobs = MCOMP__V1__JOB_OPTIONS__INIT;
    Mcomp__V1__LogOptions log = MCOMP__V1__LOG_OPTIONS__INIT;
    struct open_result opened = {.opening = args};
    Mcomp__V1__Part message = dict_part_to_message(part);
    options.cache = args->cache;
    options.parts = args->parts;
    options.hash_first = args->range.first;
    options.hash_last = args->range.last;
    jobs.attempts = args->attempts;
    open.part = &message;
    open.dict = args->create && args->kind == LOCATION_DICT ? &options : NULL;
    open.jobs = args->create && args->kind == LOCATION_JOBS ? &jobs : NULL;
    open.log = args->create && args->kind == LOCATION_LOG ? &log : NULL;
    open.count = args->count;
    Mcomp__V1__TableOptions table = MCOMP__V1__TABLE_OPTIONS__INIT;
    Mcomp__V1__TableFormat format;
    if (args->table) {
        format = table_format_to_message(args->table);
        table.format = open.dict ? &format : NULL;
        table.dict = open.dict;
        open.dict = NULL;
        open.table = &table;
    }
    char name[MCOMP_FULL_NAME_BYTES];
    if (args->region && name_has_label(args->region) && strcmp(name_show(args->region, name), args->region) != 0)
        open.full_name = strchr(name, '/') + 1;
    open.keep = args->keep;
    open.expected_bytes = args->create ? args->expected_bytes : 0;
    struct query query = query_create(WIRE_OP_OPEN_PART, &open, handle_open_result, &opened);
    query.request.region_epoch = args->region_epoch;
    struct submission submission = {
        .kind = WIRE_OP_OPEN_PART, .node = split_node(&grid->segment, part->address), .query = &query};
    enum mcomp_status status = call_sync(grid, &submission, timeout_ms, NULL, error);
    part->id = opened.id;
    return status == MCOMP_OK && args->table ? check_table(args->table, &opened.table, error) : status;
}

enum mcomp_status dict_count_parts(struct mcomp *grid, const struct wire_part *parts, struct open_part_args *results,
                                   size_t count, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission submissions[DICT_COUNTED_PARTS_MAX];
    struct count_request {
        Mcomp__V1__Part part;
        Mcomp__V1__OpenPart open;
        struct open_result opened;
        struct query query;
    } requests[DICT_COUNTED_PARTS_MAX];
    for (size_t i = 0; i < count; i++) {
        struct count_request *request = &requests[i];
        *request = (struct count_request){
            .part = dict_part_to_message(&parts[i]), .open = MCOMP__V1__OPEN_PART__INIT, .opened.opening = &results[i]};
        request->open.part = &request->part;
        request->open.count = true;
        request->query = query_create(WIRE_OP_OPEN_PART, &request->open, handle_open_result, &request->opened);
        submissions[i] = (struct submission){
            .kind = WIRE_OP_OPEN_PART, .node = split_node(&grid->segment, parts[i].address), .query = &request->query};
    }
    return count ? call_sync_all(grid, submissions, count, timeout_ms, error) : MCOMP_OK;
}

/* ---- values ---- */

const void *dict_append_bytes(char **at, const uint8_t *data, size_t bytes)
{
    char *begin = *at;
    if (bytes > 0)
        memcpy(begin, data, bytes);
    begin[bytes] = 0;
    *at += bytes + 1;
    return begin;
}

static bool is_string_type(enum wire_value_type type)
{
    return type == WIRE_VALUE_DATA || type == WIRE_VALUE_TEXT || type == WIRE_VALUE_JSON;
}

struct wire_value dict_value_from_message(const Mcomp__V1__Value *value)
{
    /* the type values equal the field numbers */
    struct wire_value found = {.type = value ? (enum wire_value_type)value->value_case : WIRE_VALUE_NONE};
    if (is_string_type(found.type)) {
        found.data = value->data.data; /* data, text and json share one union member */
        found.bytes = value->data.len;
    } else if (found.type == WIRE_VALUE_REAL) {
        found.real = value->real;
    } else if (value) {
        found.integer = value->integer;
    }
    return found;
}

void dict_copy_value_to_buffer(struct mcomp_value *to, const struct wire_value *value, char **at)
{
    *to = (struct mcomp_value){.type = (enum mcomp_value_type)value->type,
                               .integer = value->integer,
                               .real = value->real,
                               .bytes = value->bytes};
    if (is_string_type(value->type))
        to->data = dict_append_bytes(at, value->data, value->bytes);
}
