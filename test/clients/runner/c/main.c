/* SPDX-License-Identifier: Apache-2.0 */
/* Runs scenario steps with the C client. See ../../README.md. */
#include <inttypes.h>
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_jobs.h"
#include "mcomp_log.h"
#include "mcomp_txn.h"

#define TIMEOUT_MS 300000u
#define GRIDS 3u
#define HANDLES_MAX 32u
#define LAST_ARGUMENTS TIMEOUT_MS, &error

/** The dictionary, cache, queue and log of one name, each opened on first use. */
struct handle {
    uint64_t grid;
    char name[100];
    struct mcomp_dict *dict[2]; /* the dictionary at index 0, and the cache at index 1 */
    struct mcomp_jobs *jobs;
    struct mcomp_log *log;
    struct mcomp_job job; /* the job most recently taken from the queue */
};

/** A step, with its arguments decoded. */
struct call {
    const json_t *step;
    struct handle *handle;
    struct mcomp_dict *dict;
    struct mcomp_value key, value;
    struct mcomp_txn *txn;    /* NULL unless the step is a part of a transaction */
    struct mcomp_value found; /* the result, for operations that return a stored value */
    json_t *result;           /* any other result */
};

static struct mcomp *grids[GRIDS];
static struct handle handles[HANDLES_MAX];
static struct mcomp_error error;

/* ---- arguments and results ---- */

/** Returns a numeric or Boolean option, or 0 if it is absent. */
static uint64_t option(const struct call *call, const char *name)
{
    const json_t *value = json_object_get(call->step, name);
    return json_is_true(value) ? 1 : (uint64_t)json_integer_value(value);
}

/** Decodes a tagged value. The caller frees the value's data. */
static struct mcomp_value untag(const json_t *leaf)
{
    const char *text = json_is_string(leaf) ? json_string_value(leaf) : "b:";
    if (*text == 'i')
        return mcomp_integer(strtoll(text + 2, NULL, 10));
    if (*text == 'r')
        return mcomp_real(strtod(text + 2, NULL));
    size_t bytes = strlen(text + 2) / 2;
    uint8_t *data = malloc(bytes + 1);
    for (size_t i = 0; i < bytes; i++)
        data[i] = (uint8_t)strtoul((char[]){text[2 + 2 * i], text[3 + 2 * i], 0}, NULL, 16);
    return mcomp_bytes(*text == 't' ? MCOMP_VALUE_TEXT : *text == 'j' ? MCOMP_VALUE_JSON : MCOMP_VALUE_DATA, data, bytes);
}

static json_t *tag(struct mcomp_value value)
{
    if (value.type == MCOMP_VALUE_INTEGER)
        return json_sprintf("i:%" PRId64, value.integer);
    if (value.type == MCOMP_VALUE_REAL)
        return json_sprintf("r:%.17g", value.real);
    char *hex = calloc(2 * value.bytes + 1, 1);
    for (size_t i = 0; i < 2 * value.bytes; i++)
        hex[i] = "0123456789abcdef"[((const uint8_t *)value.data)[i / 2] >> (i % 2 ? 0 : 4) & 15];
    json_t *leaf = json_sprintf("%c:%s", value.type == MCOMP_VALUE_TEXT ? 't' : value.type == MCOMP_VALUE_JSON ? 'j' : 'b', hex);
    free(hex);
    return leaf;
}

static json_t *tag_count(uint64_t count)
{
    return tag(mcomp_integer((int64_t)count));
}

/** Turns the status of a conditional change into a result of true or false. */
static enum mcomp_status as_boolean(struct call *call, enum mcomp_status status)
{
    call->result = json_boolean(status == MCOMP_OK);
    return status == MCOMP_NOT_FOUND || status == MCOMP_ALREADY_EXISTS ? MCOMP_OK : status;
}

/* ---- dictionaries ---- */

#define DICT_KEY call->dict, call->key.data, call->key.bytes

static enum mcomp_status run_put(struct call *call)
{
    enum mcomp_put_condition when = option(call, "if_absent") ? MCOMP_PUT_IF_ABSENT : option(call, "if_present") ? MCOMP_PUT_IF_PRESENT : MCOMP_PUT_ALWAYS;
    return call->txn ? mcomp_txn_dict_put(call->txn, DICT_KEY, call->value, option(call, "expire_ms"), when, &error)
                     : as_boolean(call, mcomp_dict_put(DICT_KEY, call->value, option(call, "expire_ms"), when, NULL, LAST_ARGUMENTS));
}

static enum mcomp_status run_get(struct call *call)
{
    return mcomp_dict_get(DICT_KEY, &call->found, LAST_ARGUMENTS);
}

static enum mcomp_status run_pop(struct call *call)
{
    return mcomp_dict_remove(DICT_KEY, &call->found, LAST_ARGUMENTS);
}

static enum mcomp_status run_remove(struct call *call)
{
    return call->txn ? mcomp_txn_dict_remove(call->txn, DICT_KEY, &error) : as_boolean(call, mcomp_dict_remove(DICT_KEY, NULL, LAST_ARGUMENTS));
}

static enum mcomp_status run_add(struct call *call)
{
    return call->txn ? mcomp_txn_dict_add(call->txn, DICT_KEY, call->value, option(call, "expire_ms"), NULL, &error)
                     : mcomp_dict_add(DICT_KEY, call->value, option(call, "expire_ms"), &call->found, LAST_ARGUMENTS);
}

static enum mcomp_status run_renew(struct call *call)
{
    return mcomp_dict_renew(DICT_KEY, option(call, "expire_ms"), &call->found, LAST_ARGUMENTS);
}

static enum mcomp_status run_count(struct call *call)
{
    struct mcomp_dict_state state = {0};
    enum mcomp_status status = mcomp_dict_status(call->dict, &state, LAST_ARGUMENTS);
    call->result = tag_count(state.entries);
    return status;
}

static int collect_entry(void *all, const struct mcomp_dict_entry *entry)
{
    return json_array_append_new(all, json_pack("[oo]", tag(mcomp_bytes(MCOMP_VALUE_TEXT, entry->key, entry->key_bytes)), tag(entry->value)));
}

static enum mcomp_status run_items(struct call *call)
{
    return mcomp_dict_scan(call->dict, 0, collect_entry, call->result = json_array(), LAST_ARGUMENTS);
}

static int remove_entry(void *dict, const struct mcomp_dict_entry *entry)
{
    return mcomp_dict_remove(dict, entry->key, entry->key_bytes, NULL, LAST_ARGUMENTS) != MCOMP_OK;
}

static enum mcomp_status run_clear(struct call *call)
{
    return mcomp_dict_scan(call->dict, 1, remove_entry, call->dict, LAST_ARGUMENTS);
}

static enum mcomp_status run_allow(struct call *call)
{
    const struct mcomp_limit limit = {option(call, "count") ? (uint32_t)option(call, "count") : 1, (uint32_t)option(call, "limit"), option(call, "per_ms")};
    struct mcomp_allowance answer = {0};
    enum mcomp_status status = (option(call, "strict") ? mcomp_dict_allow_strict : mcomp_dict_allow)(DICT_KEY, limit, &answer, LAST_ARGUMENTS);
    call->result = json_pack("[bo]", answer.allowed, tag_count(answer.left));
    return status;
}

/* ---- queues ---- */

#define QUEUE_JOB call->handle->jobs, &call->handle->job

static enum mcomp_status run_push(struct call *call)
{
    return call->txn ? mcomp_txn_jobs_put(call->txn, call->handle->jobs, call->value, option(call, "delay_ms"), NULL, &error)
                     : mcomp_jobs_put(call->handle->jobs, call->value, option(call, "delay_ms"), NULL, LAST_ARGUMENTS);
}

static enum mcomp_status run_take(struct call *call)
{
    struct mcomp_job *job = &call->handle->job;
    enum mcomp_status status = mcomp_jobs_take(call->handle->jobs, 0, TIMEOUT_MS, job, LAST_ARGUMENTS);
    call->result = json_pack("[oo]", tag(job->value), tag_count(job->attempts));
    return status;
}

static enum mcomp_status run_done(struct call *call)
{
    return call->txn ? mcomp_txn_jobs_done(call->txn, QUEUE_JOB, &error) : as_boolean(call, mcomp_jobs_done(QUEUE_JOB, LAST_ARGUMENTS));
}

static enum mcomp_status run_retry(struct call *call)
{
    return call->txn ? mcomp_txn_jobs_retry(call->txn, QUEUE_JOB, option(call, "delay_ms"), &error)
                     : as_boolean(call, mcomp_jobs_retry(QUEUE_JOB, option(call, "delay_ms"), 0, LAST_ARGUMENTS));
}

static enum mcomp_status run_counts(struct call *call)
{
    struct mcomp_jobs_counts counts = {0};
    enum mcomp_status status = mcomp_jobs_count(call->handle->jobs, &counts, LAST_ARGUMENTS);
    call->result = json_pack("[oooo]", tag_count(counts.waiting), tag_count(counts.delayed), tag_count(counts.taken), tag_count(counts.failed));
    return status;
}

static int collect_job(void *arg, const struct mcomp_job *job)
{
    struct call *call = arg;
    call->handle->job.number = job->number;
    call->handle->job.token = job->token;
    return json_array_append_new(call->result, tag(job->value));
}

static enum mcomp_status run_failed(struct call *call)
{
    call->result = json_array();
    return mcomp_jobs_scan(call->handle->jobs, 1, collect_job, call, LAST_ARGUMENTS);
}

/* ---- logs ---- */

static enum mcomp_status run_append(struct call *call)
{
    uint64_t number = 0;
    enum mcomp_status status = call->txn ? mcomp_txn_log_append(call->txn, call->handle->log, call->value, NULL, &error)
                                         : mcomp_log_append(call->handle->log, call->value, &number, LAST_ARGUMENTS);
    call->result = tag_count(number);
    return status;
}

static int collect_log_entry(void *all, const struct mcomp_log_entry *entry)
{
    return json_array_append_new(all, json_pack("[oo]", tag_count(entry->number), tag(entry->value)));
}

static enum mcomp_status run_read(struct call *call)
{
    return mcomp_log_read(call->handle->log, option(call, "after"), 0, collect_log_entry, call->result = json_array(), LAST_ARGUMENTS);
}

static enum mcomp_status run_state(struct call *call)
{
    struct mcomp_log_state state = {0};
    enum mcomp_status status = mcomp_log_status(call->handle->log, &state, LAST_ARGUMENTS);
    call->result = json_pack("[oo]", tag_count(state.first), tag_count(state.last));
    return status;
}

/* ---- dispatch ---- */

static enum mcomp_status run_step(const json_t *step, struct mcomp_txn *txn, json_t *reply);

static enum mcomp_status run_transaction(struct call *call)
{
    const json_t *steps = json_object_get(call->step, "steps");
    struct mcomp_txn *txn = NULL;
    size_t refused;
    enum mcomp_status status = mcomp_txn_begin(grids[option(call, "grid")], &txn, &error);
    for (size_t i = 0; status == MCOMP_OK && i < json_array_size(steps); i++)
        status = run_step(json_array_get(steps, i), txn, NULL);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, TIMEOUT_MS, NULL, &error);
    bool was_refused = status == MCOMP_ABORTED && mcomp_txn_refused(txn, &refused) != MCOMP_OK;
    call->result = was_refused ? tag_count(refused) : json_true();
    mcomp_txn_end(txn);
    return was_refused ? MCOMP_OK : status;
}

static enum mcomp_status run_reset(struct call *call)
{
    (void)call;
    for (struct handle *handle = handles; handle < handles + HANDLES_MAX; handle++) {
        mcomp_dict_close(handle->dict[0]);
        mcomp_dict_close(handle->dict[1]);
        mcomp_jobs_close(handle->jobs);
        mcomp_log_close(handle->log);
        mcomp_value_free(&handle->job.value);
        *handle = (struct handle){0};
    }
    return MCOMP_OK;
}

enum target { NONE, DICT, QUEUE, LOG };

static const struct operation {
    const char *name;
    enum target target;
    enum mcomp_status (*run)(struct call *call);
} operations[] = {
    {"put", DICT, run_put}, {"get", DICT, run_get}, {"pop", DICT, run_pop}, {"remove", DICT, run_remove}, {"add", DICT, run_add}, {"renew", DICT, run_renew},
    {"count", DICT, run_count}, {"items", DICT, run_items}, {"clear", DICT, run_clear}, {"allow", DICT, run_allow},
    {"push", QUEUE, run_push}, {"take", QUEUE, run_take}, {"done", QUEUE, run_done}, {"retry", QUEUE, run_retry}, {"counts", QUEUE, run_counts},
    {"failed", QUEUE, run_failed}, {"append", LOG, run_append}, {"read", LOG, run_read}, {"state", LOG, run_state},
    {"transaction", NONE, run_transaction}, {"reset", NONE, run_reset}};

static enum mcomp_status open_target(struct call *call, enum target target)
{
    const char *name = json_string_value(json_object_get(call->step, "name"));
    const struct mcomp_dict_options dict = {.cache = (int)option(call, "cache"), .nodes = (uint32_t)option(call, "nodes")};
    const struct mcomp_jobs_options jobs = {.attempts = (uint32_t)option(call, "attempts")};
    uint64_t grid = option(call, "grid");
    struct handle *handle = handles;
    while (handle->name[0] && (handle->grid != grid || strcmp(handle->name, name) != 0))
        if (++handle == handles + HANDLES_MAX)
            abort();
    call->handle = handle;
    handle->grid = grid;
    (void)snprintf(handle->name, sizeof handle->name, "%s", name);
    if (target == QUEUE)
        return handle->jobs ? MCOMP_OK : mcomp_jobs_open(grids[grid], name, &jobs, &handle->jobs, LAST_ARGUMENTS);
    if (target == LOG)
        return handle->log ? MCOMP_OK : mcomp_log_open(grids[grid], name, NULL, &handle->log, LAST_ARGUMENTS);
    enum mcomp_status status = handle->dict[dict.cache] ? MCOMP_OK : mcomp_dict_open(grids[grid], name, &dict, &handle->dict[dict.cache], LAST_ARGUMENTS);
    call->dict = handle->dict[dict.cache];
    return status;
}

/** Runs a step, or adds it to `txn`. Stores its result in `reply`, unless that is NULL. */
static enum mcomp_status run_step(const json_t *step, struct mcomp_txn *txn, json_t *reply)
{
    struct call call = {.step = step, .key = untag(json_object_get(step, "key")), .value = untag(json_object_get(step, "value")), .txn = txn};
    const struct operation *operation = operations;
    while (strcmp(operation->name, json_string_value(json_object_get(step, "op"))) != 0)
        if (++operation == operations + sizeof operations / sizeof *operations)
            abort();
    enum mcomp_status status = operation->target == NONE ? MCOMP_OK : open_target(&call, operation->target);
    if (status == MCOMP_OK)
        status = operation->run(&call);
    if (reply && status == MCOMP_OK)
        json_object_set_new(reply, "value", call.result ? json_incref(call.result) : call.found.type ? tag(call.found) : json_null());
    json_decref(call.result);
    mcomp_value_free(&call.found);
    free((void *)(uintptr_t)call.key.data);
    free((void *)(uintptr_t)call.value.data);
    return status;
}

int main(int argc, char **argv)
{
    for (unsigned i = 0; i < GRIDS; i++)
        if (argc != GRIDS + 1 || mcomp_open(&grids[i], argv[i + 1], NULL, &error) != MCOMP_OK)
            return 1;
    for (json_t *step; (step = json_loadf(stdin, JSON_DISABLE_EOF_CHECK, NULL)); json_decref(step)) {
        json_t *reply = json_object();
        enum mcomp_status status = run_step(step, NULL, reply);
        if (status != MCOMP_OK)
            json_object_update_new(reply, json_pack("{ssss}", "error", mcomp_status_name(status), "text", error.text));
        if (json_dumpf(reply, stdout, 0) != 0 || putchar('\n') == EOF || fflush(stdout) != 0)
            return 1;
        json_decref(reply);
    }
    for (unsigned i = 0; i < GRIDS; i++)
        mcomp_close(grids[i]);
    return 0;
}
