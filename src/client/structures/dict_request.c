/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/dict_request.h"

#include <stdlib.h>

#include "client/call.h"
#include "client/direct/direct_dict.h"
#include "client/operation_functions.h"
#include "client/piece.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"

/* ---- results ---- */

void mcomp_value_free(struct mcomp_value *value)
{
    if (value->room > 0)
        free((void *)value->data);
    *value = (struct mcomp_value){0};
}

bool dict_keep_value(const struct wire_value *from, struct mcomp_value *to)
{
    char *data = to->room > 0 ? (char *)to->data : NULL;
    if (from->bytes >= to->room) {
        free(data);
        data = malloc(from->bytes + 1);
        to->room = data ? from->bytes + 1 : 0;
    }
    *to = (struct mcomp_value){(enum mcomp_value_type)from->type, from->integer, from->real, data, from->bytes, to->room};
    if (!data)
        return false;
    if (from->bytes > 0)
        memcpy(data, from->data, from->bytes);
    data[from->bytes] = 0;
    return true;
}

static void take_answer(struct dict_request *request, const struct wire_dict_answer *answer)
{
    const struct dict_wish *wish = &request->wish;
    request->found = answer->found;
    if (wish->value)
        request->memory_short = !dict_keep_value(&answer->value, wish->value);
    if (wish->allowance)
        *wish->allowance = (struct mcomp_allowance){answer->allowed, answer->left, answer->retry_after_ms};
    if (wish->number)
        *wish->number = answer->number;
}

bool dict_take_step(struct dict_request *request, const struct wire_txn_result *result, bool committed)
{
    const uint8_t *message = result->step.data;
    size_t bytes = result->step.bytes;
    struct wire_dict_answer answer;
    if (!committed) {
        request->refusal = result->refusal;
        return request->refusal != MCOMP__V1__REFUSAL__REFUSAL_UNSPECIFIED;
    }
    if (!message) { /* this is the answer to a Resolve */
        message = result->answer.data;
        bytes = result->answer.bytes;
        if (!wire_step_result_find(&message, &bytes))
            return false;
    }
    if (request->is_job)
        return jobs_take_step(request, message, bytes);
    if (!wire_step_result_take(message, bytes, &answer))
        return false;
    take_answer(request, &answer);
    return true;
}

bool dict_handle_get_response(struct piece *piece, const struct wire_response *response)
{
    struct wire_dict_answer answer;
    if (!wire_dict_get_result_take(response->data, response->data_bytes, &answer))
        return false;
    take_answer(piece->op->dict, &answer);
    return true;
}

/* ---- requests ---- */

/** Where to write a frame with so many bytes besides its head: `out`, or memory of the piece's own. NULL: there is none. */
static uint8_t *room_for(uint8_t *out, struct piece *piece, size_t bytes)
{
    if (bytes + WIRE_HEADER_BYTES <= REST_BYTES)
        return out;
    uint8_t *frame = malloc(bytes + WIRE_HEADER_BYTES);
    piece->behind = frame;
    piece->owned = frame;
    return frame;
}

/** The frame ends at `end`. Returns the end of what stands at `out`. */
static uint8_t *finish_frame(uint8_t *out, struct piece *piece, const uint8_t *frame, uint8_t *end)
{
    if (frame == out)
        return end;
    piece->behind_bytes = (uint32_t)(end - frame);
    return out;
}

uint8_t *dict_encode_step(uint8_t *out, struct piece *piece, uint32_t timeout_ms, const struct lane_id *lane, const struct dict_request *request)
{
    uint8_t *frame = room_for(out, piece, request->bytes);
    return frame ? finish_frame(out, piece, frame, wire_put_step(frame, piece->id, timeout_ms, lane, request->message, request->bytes,
                                                                 request->txn.wait_ms)) : NULL;
}

uint8_t *dict_encode_get(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    const struct dict_request *request = piece->op->dict;
    uint8_t *frame = room_for(out, piece, request->bytes);
    return frame ? finish_frame(out, piece, frame, wire_put_dict_get(frame, piece->id, timeout_ms, request->message, request->bytes)) : NULL;
}

bool dict_plan_get(struct op *op, const struct submission *wanted)
{
    struct piece *piece = plan_piece(op, wanted->node);
    if (!piece)
        return false;
    op->dict = wanted->dict;
    conn_append(piece->conn, piece);
    return true;
}

enum mcomp_status dict_check_step(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error)
{
    (void)grid;
    (void)wanted;
    (void)error;
    return MCOMP_OK; /* the node that has the dictionary checks the rest */
}

/** Owns: the caller frees it. NULL: no memory. */
static struct dict_request *make_request(struct mcomp *grid, struct dict_home *home, struct wire_step *step, const struct dict_wish *wish)
{
    struct dict_request *request = malloc(sizeof *request + wire_step_bytes_most(step));
    if (!request)
        return NULL;
    step->part = dict_home_part_of_key(home, step->key, step->key_bytes);
    request->home = home;
    request->part = step->part;
    request->wish = *wish;
    request->found = request->memory_short = false;
    request->is_job = false;
    request->refusal = 0;
    uint8_t *end = step->kind == WIRE_STEP_GET ? wire_dict_get_put(request->message, &step->part, step->key, step->key_bytes) :
                                                 wire_step_put(request->message, step);
    request->bytes = (size_t)(end - request->message);
    if (step->kind != WIRE_STEP_GET)
        txn_init_step(&request->txn, grid, request, step->part.address, step->part.length, request->bytes);
    return request;
}

static struct submission submission_of(struct mcomp *grid, struct dict_request *request, const struct wire_step *step)
{
    if (step->kind == WIRE_STEP_GET)
        return (struct submission){.kind = WIRE_OP_DICT_GET, .node = split_node(&grid->segment, step->part.address), .dict = request};
    return (struct submission){.kind = WIRE_OP_EXECUTE_STEPS, .txn = &request->txn};
}

/* ---- the end ---- */

static enum mcomp_status note_stale(const struct dict_request *request, bool full, struct mcomp_error *error)
{
    static const char *const kinds[][2] = {[HOME_DICT] = {"dictionary", "dict"}, [HOME_JOBS] = {"queue", "jobs"}, [HOME_LOG] = {"log", "log"}};
    const enum home_kind kind = request->home->kind;
    dict_home_note(request->home, &request->part, full);
    return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "the %s %s; nothing was done: call mcomp_%s_refresh(), and repeat the call",
                     kinds[kind][0], full ? "is full" : "was dropped, or is longer now", kinds[kind][1]);
}

static enum mcomp_status explain_refusal(const struct dict_request *request, struct mcomp_error *error)
{
    switch (request->refusal) {
    case MCOMP__V1__REFUSAL__REFUSAL_PRESENT:
        return error_set(error, MCOMP_ALREADY_EXISTS, 0, MCOMP_NO_NODE, "the key is there already");
    case MCOMP__V1__REFUSAL__REFUSAL_ABSENT:
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such key");
    case MCOMP__V1__REFUSAL__REFUSAL_FULL:
        return note_stale(request, true, error);
    case MCOMP__V1__REFUSAL__REFUSAL_NO_JOB:
        if (request->jobs.none)
            *request->jobs.none = true;
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no job that can be taken now");
    case MCOMP__V1__REFUSAL__REFUSAL_JOB_LOST:
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "the job is done, was given back, or was given to another worker after its lease");
    case MCOMP__V1__REFUSAL__REFUSAL_TYPE:
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE, request->wish.allowance ?
                         "the value under this key does not belong to a limiter; nothing was changed" :
                         "the value is not a number of this type; nothing was changed: an integer is added to an integer, and 1.0 to 1.5");
    case MCOMP__V1__REFUSAL__REFUSAL_RANGE:
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the sum does not fit into 64 bits; nothing was changed");
    default:
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE, "the node refused it for reason %d; nothing was changed", request->refusal);
    }
}

/** What the user is told. */
static enum mcomp_status judge(const struct dict_request *request, enum mcomp_status status, struct mcomp_error *error)
{
    if (status == MCOMP_OK && request->wish.must_find && !request->found)
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such key");
    if (status == MCOMP_OK && request->memory_short)
        return error_set(error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE, "it was done, but there is no memory for the value");
    if (status != MCOMP_OK && request->refusal)
        return explain_refusal(request, error);
    return status == MCOMP_NOT_FOUND ? note_stale(request, false, error) : status;
}

enum mcomp_status dict_send_now(struct mcomp *grid, struct dict_request *request, struct submission *wanted, uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = judge(request, call_sync(grid, wanted, timeout_ms, NULL, error), error);
    free(request);
    return status;
}

/** false: ask the server. */
static bool get_local(struct mcomp *grid, struct dict_home *home, const struct wire_step *step, const struct dict_wish *wish, enum mcomp_status *status,
                      struct mcomp_error *error)
{
    const struct wire_part part = dict_home_part_of_key(home, step->key, step->key_bytes);
    struct local_entry entry;
    if (!dict_local_get(grid, &part, step->key, step->key_bytes, &entry))
        return false;
    *status = entry.found ? MCOMP_OK : error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such key");
    return !entry.found || !wish->value || dict_keep_value(&entry.value, wish->value);
}

enum mcomp_status dict_now(struct mcomp *grid, struct dict_home *home, struct wire_step *step, const struct dict_wish *wish, uint32_t timeout_ms,
                           struct mcomp_error *error)
{
    enum mcomp_status status;
    if (step->kind == WIRE_STEP_GET && grid->local && get_local(grid, home, step, wish, &status, error))
        return status;
    struct dict_request *request = make_request(grid, home, step, wish);
    if (!request)
        return error_memory(error);
    struct submission wanted = submission_of(grid, request, step);
    return dict_send_now(grid, request, &wanted, timeout_ms, error);
}

static void complete(void *arg, const struct mcomp_completion *completion)
{
    struct dict_request *request = arg;
    struct mcomp_completion told = {.status = completion->status};
    struct mcomp_error error;
    if (completion->error)
        error = *completion->error;
    told.status = judge(request, completion->status, &error);
    told.error = told.status == MCOMP_OK ? NULL : &error;
    mcomp_callback callback = request->callback;
    arg = request->arg;
    free(request);
    callback(arg, &told);
}

enum mcomp_status dict_send_later(struct mcomp_queue *queue, struct dict_request *request, struct submission *wanted, uint32_t timeout_ms,
                                  mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    request->callback = callback;
    request->arg = arg;
    enum mcomp_status status = dict_home_check_grid(request->home, queue->grid, error);
    if (status == MCOMP_OK)
        status = submit_later(queue, wanted, timeout_ms, complete, request, error);
    if (status != MCOMP_OK)
        free(request);
    return status;
}

enum mcomp_status dict_later(struct mcomp_queue *queue, struct dict_home *home, struct wire_step *step, const struct dict_wish *wish, uint32_t timeout_ms,
                             mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct dict_request *request = make_request(queue->grid, home, step, wish);
    if (!request)
        return error_memory(error);
    struct submission wanted = submission_of(queue->grid, request, step);
    return dict_send_later(queue, request, &wanted, timeout_ms, callback, arg, error);
}

/* ---- opening, and all entries ---- */

struct opened {
    struct dict_opening *opening;
    uint64_t id;
};

static bool take_opened(const struct query *query, const Mcomp__V1__Response *response)
{
    struct opened *opened = query->arg;
    const Mcomp__V1__DictState *state = response->open_part->dict;
    const Mcomp__V1__JobState *jobs = response->open_part->jobs;
    const Mcomp__V1__LogState *log = response->open_part->log;
    opened->id = response->open_part->id;
    opened->opening->found = jobs ? HOME_JOBS : log ? HOME_LOG : HOME_DICT;
    if (jobs)
        opened->opening->jobs = (struct mcomp_jobs_counts){jobs->waiting, jobs->delayed, jobs->taken, jobs->failed};
    if (log)
        opened->opening->log = (struct mcomp_log_state){log->first, log->next - 1, log->first_ms, log->used_bytes, log->room_bytes};
    if (state)
        opened->opening->state = (struct mcomp_dict_state){state->options && state->options->cache, state->entries, state->used_bytes, state->room_bytes,
                                                           state->dropped, state->options && state->options->parts ? state->options->parts : 1};
    return true;
}

Mcomp__V1__Part dict_part_message(const struct wire_part *part)
{
    Mcomp__V1__Part message = MCOMP__V1__PART__INIT;
    message.address = part->address;
    message.length = part->length;
    message.id = part->id;
    return message;
}

enum mcomp_status dict_open_part(struct mcomp *grid, struct wire_part *part, struct dict_opening *opening, uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__OpenPart open = MCOMP__V1__OPEN_PART__INIT;
    Mcomp__V1__DictOptions options = MCOMP__V1__DICT_OPTIONS__INIT;
    Mcomp__V1__JobOptions jobs = MCOMP__V1__JOB_OPTIONS__INIT;
    Mcomp__V1__LogOptions log = MCOMP__V1__LOG_OPTIONS__INIT;
    struct opened opened = {.opening = opening};
    Mcomp__V1__Part message = dict_part_message(part);
    options.cache = opening->cache;
    options.parts = opening->parts;
    jobs.attempts = opening->attempts;
    open.part = &message;
    open.dict = opening->make && opening->kind == HOME_DICT ? &options : NULL;
    open.jobs = opening->make && opening->kind == HOME_JOBS ? &jobs : NULL;
    open.log = opening->make && opening->kind == HOME_LOG ? &log : NULL;
    open.count = opening->count;
    struct query query = query_of(WIRE_OP_OPEN_PART, &open, take_opened, &opened);
    query.request.region_epoch = opening->region_epoch;
    struct submission wanted = {.kind = WIRE_OP_OPEN_PART, .node = split_node(&grid->segment, part->address), .query = &query};
    enum mcomp_status status = call_sync(grid, &wanted, timeout_ms, NULL, error);
    part->id = opened.id;
    return status;
}

/** Copy bytes to *at, with a NUL behind them. Returns where they are now. */
static const void *put_bytes(char **at, const uint8_t *data, size_t bytes)
{
    char *begin = *at;
    if (bytes > 0)
        memcpy(begin, data, bytes);
    begin[bytes] = 0;
    *at += bytes + 1;
    return begin;
}

static bool has_bytes(enum wire_value_type type)
{
    return type == WIRE_VALUE_DATA || type == WIRE_VALUE_TEXT || type == WIRE_VALUE_JSON;
}

struct wire_value dict_value_of(const Mcomp__V1__Value *value)
{
    struct wire_value found = {.type = value ? (enum wire_value_type)value->value_case : WIRE_VALUE_NONE}; /* they have the fields' numbers */
    if (has_bytes(found.type)) {
        found.data = value->data.data; /* a union of all three */
        found.bytes = value->data.len;
    } else if (found.type == WIRE_VALUE_REAL) {
        found.real = value->real;
    } else if (value) {
        found.integer = value->integer;
    }
    return found;
}

void dict_put_value(struct mcomp_value *to, const struct wire_value *value, char **at)
{
    *to = (struct mcomp_value){.type = (enum mcomp_value_type)value->type, .integer = value->integer, .real = value->real, .bytes = value->bytes};
    if (has_bytes(value->type))
        to->data = put_bytes(at, value->data, value->bytes);
}

/** NULL stays there if memory is short. */
static bool take_page(const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__DictScanResult *result = response->dict_scan;
    struct dict_page **page = query->arg;
    size_t bytes = sizeof **page + result->n_entries * sizeof *(*page)->entries;
    char *at = NULL;
    for (size_t i = 0; i < result->n_entries; i++)
        bytes += result->entries[i]->key.len + 2 + dict_value_of(result->entries[i]->value).bytes;
    *page = malloc(bytes);
    if (!*page)
        return true;
    (*page)->next = result->next;
    (*page)->count = result->n_entries;
    at = (char *)&(*page)->entries[result->n_entries];
    for (size_t i = 0; i < result->n_entries; i++) {
        const Mcomp__V1__DictEntry *entry = result->entries[i];
        const struct wire_value value = dict_value_of(entry->value);
        struct mcomp_dict_entry *to = &(*page)->entries[i];
        *to = (struct mcomp_dict_entry){.key = put_bytes(&at, entry->key.data, entry->key.len), .key_bytes = entry->key.len, .left_ms = entry->left_ms};
        dict_put_value(&to->value, &value, &at);
    }
    return true;
}

enum mcomp_status dict_read_page(struct mcomp *grid, const struct wire_part *part, uint64_t from, bool only_keys, struct dict_page **page,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__DictScan scan = MCOMP__V1__DICT_SCAN__INIT;
    Mcomp__V1__Part message = dict_part_message(part);
    scan.part = &message;
    scan.from = from;
    scan.only_keys = only_keys;
    *page = NULL;
    enum mcomp_status status = call_node(grid, WIRE_OP_DICT_SCAN, split_node(&grid->segment, part->address), &scan, take_page, page, timeout_ms, error);
    return status == MCOMP_OK && !*page ? error_memory(error) : status;
}
