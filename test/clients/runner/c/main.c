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
#define HOUR_MS 3600000u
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
    uint64_t number;      /* the job number from the last push_unique */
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
static uint64_t version; /* from the last entry */

/* ---- arguments and results ---- */

/** Returns a numeric or Boolean option, or 0 if it is absent. */
static uint64_t option(const struct call *call, const char *name)
{
    const json_t *value = json_object_get(call->step, name);
    return json_is_true(value) ? 1 : (uint64_t)json_integer_value(value);
}

/** Decodes a tagged value. Its data ends with a NUL, and must be freed with free_untagged(). */
static struct mcomp_value untag(const json_t *leaf)
{
    const char *text = json_is_string(leaf) ? json_string_value(leaf) : "b:";
    if (*text == 'i')
        return mcomp_integer(strtoll(text + 2, NULL, 10));
    if (*text == 'r')
        return mcomp_real(strtod(text + 2, NULL));
    size_t bytes = strlen(text + 2) / 2;
    uint8_t *data = calloc(bytes + 1, 1);
    for (size_t i = 0; i < bytes; i++)
        data[i] = (uint8_t)strtoul((char[]){text[2 + 2 * i], text[3 + 2 * i], 0}, NULL, 16);
    return mcomp_bytes(*text == 't'   ? MCOMP_VALUE_TEXT
                       : *text == 'j' ? MCOMP_VALUE_JSON
                                      : MCOMP_VALUE_DATA,
                       data, bytes);
}

static void free_untagged(struct mcomp_value value)
{
    free((void *)(uintptr_t)value.data);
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
    json_t *leaf = json_sprintf("%c:%s",
                                value.type == MCOMP_VALUE_TEXT   ? 't'
                                : value.type == MCOMP_VALUE_JSON ? 'j'
                                                                 : 'b',
                                hex);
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
    return status == MCOMP_NOT_FOUND || status == MCOMP_ALREADY_EXISTS ||
                   (status == MCOMP_ABORTED && option(call, "if_version"))
               ? MCOMP_OK
               : status;
}

/* ---- dictionaries ---- */

#define DICT_KEY call->dict, call->key.data, call->key.bytes

static enum mcomp_status run_put(struct call *call)
{
    enum mcomp_put_condition when = option(call, "if_absent")    ? MCOMP_PUT_IF_ABSENT
                                    : option(call, "if_present") ? MCOMP_PUT_IF_PRESENT
                                                                 : MCOMP_PUT_ALWAYS;
    const struct mcomp_put_options options = {option(call, "expire_ms"), (int)option(call, "keep_expiry"), when,
                                              (int)option(call, "if_version"), version};
    if (options.keep_expiry || options.check_version)
        return call->txn ? mcomp_txn_dict_put_with(call->txn, DICT_KEY, call->value, &options, &error)
                         : as_boolean(call, mcomp_dict_put_with(DICT_KEY, call->value, &options, NULL, LAST_ARGUMENTS));
    return call->txn ? mcomp_txn_dict_put(call->txn, DICT_KEY, call->value, option(call, "expire_ms"), when, &error)
                     : as_boolean(call, mcomp_dict_put(DICT_KEY, call->value, option(call, "expire_ms"), when, NULL,
                                                       LAST_ARGUMENTS));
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
    if (option(call, "if_version"))
        return call->txn ? mcomp_txn_dict_remove_if_version(call->txn, DICT_KEY, version, &error)
                         : as_boolean(call, mcomp_dict_remove_if_version(DICT_KEY, version, LAST_ARGUMENTS));
    return call->txn ? mcomp_txn_dict_remove(call->txn, DICT_KEY, &error)
                     : as_boolean(call, mcomp_dict_remove(DICT_KEY, NULL, LAST_ARGUMENTS));
}

static enum mcomp_status run_add(struct call *call)
{
    if (option(call, "if_present"))
        return call->txn ? mcomp_txn_dict_add_if_present(call->txn, DICT_KEY, call->value, NULL, &error)
                         : mcomp_dict_add_if_present(DICT_KEY, call->value, &call->found, LAST_ARGUMENTS);
    return call->txn ? mcomp_txn_dict_add(call->txn, DICT_KEY, call->value, option(call, "expire_ms"), NULL, &error)
                     : mcomp_dict_add(DICT_KEY, call->value, option(call, "expire_ms"), &call->found, LAST_ARGUMENTS);
}

static enum mcomp_status run_renew(struct call *call)
{
    return mcomp_dict_renew(DICT_KEY, option(call, "expire_ms"), &call->found, LAST_ARGUMENTS);
}

static enum mcomp_status run_ttl(struct call *call)
{
    uint64_t left_ms = 0;
    enum mcomp_status status = mcomp_dict_ttl(DICT_KEY, &left_ms, LAST_ARGUMENTS);
    call->result = left_ms ? tag_count((left_ms + HOUR_MS - 1) / HOUR_MS) : tag(mcomp_integer(-1));
    return status;
}

static enum mcomp_status run_persist(struct call *call)
{
    return as_boolean(call, mcomp_dict_persist(DICT_KEY, LAST_ARGUMENTS));
}

static enum mcomp_status run_entry(struct call *call)
{
    return mcomp_dict_get_entry(DICT_KEY, &call->found, &version, NULL, LAST_ARGUMENTS);
}

static enum mcomp_status run_check(struct call *call)
{
    return mcomp_txn_dict_check(call->txn, DICT_KEY, version, &error);
}

static enum mcomp_status double_value(void *arg, const struct mcomp_value *current, struct mcomp_value *updated)
{
    (void)arg;
    *updated = mcomp_integer(current->type == MCOMP_VALUE_NONE ? 1 : 2 * current->integer);
    return MCOMP_OK;
}

static enum mcomp_status run_double(struct call *call)
{
    return mcomp_dict_update(DICT_KEY, double_value, NULL, 0, &call->found, LAST_ARGUMENTS);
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
    return json_array_append_new(
        all, json_pack("[oo]", tag(mcomp_bytes(MCOMP_VALUE_TEXT, entry->key, entry->key_bytes)), tag(entry->value)));
}

static enum mcomp_status run_items(struct call *call)
{
    const struct mcomp_value prefix = untag(json_object_get(call->step, "prefix"));
    enum mcomp_status status = mcomp_dict_scan_prefix(call->dict, prefix.data, prefix.bytes, 0, collect_entry,
                                                      call->result = json_array(), LAST_ARGUMENTS);
    free_untagged(prefix);
    return status;
}

static enum mcomp_status run_clear(struct call *call)
{
    return mcomp_dict_clear(call->dict, LAST_ARGUMENTS);
}

static enum mcomp_status run_drop_dict(struct call *call)
{
    return mcomp_dict_drop(call->dict, LAST_ARGUMENTS);
}

/* ---- batches ---- */

/** The keys and values of a step. Without values in the step, `values` is zeroed. */
struct batch {
    size_t count;
    struct mcomp_key *keys;
    struct mcomp_value *values;
};

static struct batch untag_batch(const struct call *call)
{
    const json_t *keys = json_object_get(call->step, "keys"), *values = json_object_get(call->step, "values");
    size_t count = json_array_size(keys);
    struct batch batch = {count, calloc(count + 1, sizeof *batch.keys), calloc(count + 1, sizeof *batch.values)};
    for (size_t i = 0; i < count; i++) {
        const struct mcomp_value key = untag(json_array_get(keys, i));
        batch.keys[i] = (struct mcomp_key){key.data, key.bytes};
        if (values)
            batch.values[i] = untag(json_array_get(values, i));
    }
    return batch;
}

static void free_batch(struct batch *batch)
{
    for (size_t i = 0; i < batch->count; i++) {
        free((void *)(uintptr_t)batch->keys[i].data);
        free_untagged(batch->values[i]);
    }
    free(batch->keys);
    free(batch->values);
}

static enum mcomp_status run_get_many(struct call *call)
{
    struct batch batch = untag_batch(call);
    enum mcomp_status status = mcomp_dict_get_many(call->dict, batch.keys, batch.values, batch.count, LAST_ARGUMENTS);
    call->result = json_array();
    for (size_t i = 0; i < batch.count; i++) {
        json_array_append_new(call->result, batch.values[i].type == MCOMP_VALUE_NONE
                                                ? json_array()
                                                : json_pack("[o]", tag(batch.values[i])));
        mcomp_value_free(&batch.values[i]);
    }
    free_batch(&batch);
    return status;
}

static enum mcomp_status run_put_many(struct call *call)
{
    struct batch batch = untag_batch(call);
    enum mcomp_status status = mcomp_dict_put_many(call->dict, batch.keys, batch.values, batch.count,
                                                   option(call, "expire_ms"), LAST_ARGUMENTS);
    free_batch(&batch);
    return status;
}

static enum mcomp_status run_remove_many(struct call *call)
{
    struct batch batch = untag_batch(call);
    size_t removed = 0;
    enum mcomp_status status = mcomp_dict_remove_many(call->dict, batch.keys, batch.count, &removed, LAST_ARGUMENTS);
    call->result = tag_count(removed);
    free_batch(&batch);
    return status;
}

/* ---- limiters ---- */

static struct mcomp_limit limit_option(const struct call *call)
{
    return (struct mcomp_limit){option(call, "count") ? (uint32_t)option(call, "count") : 1,
                                (uint32_t)option(call, "limit"), option(call, "per_ms")};
}

/** C has no default mode for limiters, so this supplies that of the other clients. */
static int is_strict(const struct call *call)
{
    return !json_is_false(json_object_get(call->step, "strict"));
}

static enum mcomp_status run_allow(struct call *call)
{
    struct mcomp_allowance answer = {0};
    enum mcomp_status status = (is_strict(call) ? mcomp_dict_allow : mcomp_dict_allow_bursts)(
        DICT_KEY, limit_option(call), &answer, LAST_ARGUMENTS);
    call->result = json_pack("[bo]", answer.allowed, tag_count(answer.left));
    return status;
}

static enum mcomp_status run_peek(struct call *call)
{
    struct mcomp_allowance answer = {0};
    enum mcomp_status status = mcomp_dict_peek(DICT_KEY, limit_option(call), is_strict(call), &answer, LAST_ARGUMENTS);
    call->result = json_pack("[bo]", answer.allowed, tag_count(answer.left));
    return status;
}

static enum mcomp_status run_reset_limit(struct call *call)
{
    return mcomp_dict_reset(DICT_KEY, LAST_ARGUMENTS);
}

/* ---- queues ---- */

#define QUEUE_JOB call->handle->jobs, &call->handle->job

static enum mcomp_status run_push(struct call *call)
{
    return call->txn
               ? mcomp_txn_jobs_put(call->txn, call->handle->jobs, call->value, option(call, "delay_ms"), NULL, &error)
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
    return call->txn ? mcomp_txn_jobs_done(call->txn, QUEUE_JOB, &error)
                     : as_boolean(call, mcomp_jobs_done(QUEUE_JOB, LAST_ARGUMENTS));
}

static enum mcomp_status run_retry_with_error(struct call *call)
{
    const struct mcomp_value reason = untag(json_object_get(call->step, "error"));
    uint64_t delay_ms = option(call, "delay_ms");
    enum mcomp_status status =
        call->txn ? mcomp_txn_jobs_retry_with_error(call->txn, QUEUE_JOB, delay_ms, reason.data, &error)
                  : as_boolean(call, mcomp_jobs_retry_with_error(QUEUE_JOB, delay_ms, reason.data, LAST_ARGUMENTS));
    free_untagged(reason);
    return status;
}

static enum mcomp_status run_retry(struct call *call)
{
    if (json_object_get(call->step, "error"))
        return run_retry_with_error(call);
    return call->txn ? mcomp_txn_jobs_retry(call->txn, QUEUE_JOB, option(call, "delay_ms"), &error)
                     : as_boolean(call, mcomp_jobs_retry(QUEUE_JOB, option(call, "delay_ms"), 0, LAST_ARGUMENTS));
}

static enum mcomp_status run_postpone(struct call *call)
{
    return as_boolean(call, mcomp_jobs_postpone(QUEUE_JOB, option(call, "delay_ms"), LAST_ARGUMENTS));
}

static enum mcomp_status run_push_many(struct call *call)
{
    const json_t *tagged = json_object_get(call->step, "values");
    size_t count = json_array_size(tagged);
    struct mcomp_value *values = calloc(count + 1, sizeof *values);
    uint64_t *numbers = calloc(count + 1, sizeof *numbers);
    for (size_t i = 0; i < count; i++)
        values[i] = untag(json_array_get(tagged, i));
    enum mcomp_status status =
        mcomp_jobs_put_many(call->handle->jobs, values, count, option(call, "delay_ms"), numbers, LAST_ARGUMENTS);
    call->result = json_array();
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(call->result, tag_count(numbers[i]));
        free_untagged(values[i]);
    }
    free(values);
    free(numbers);
    return status;
}

static enum mcomp_status run_clear_jobs(struct call *call)
{
    return mcomp_jobs_clear(call->handle->jobs, LAST_ARGUMENTS);
}

static enum mcomp_status run_drop_queue(struct call *call)
{
    return mcomp_jobs_drop(call->handle->jobs, LAST_ARGUMENTS);
}

static enum mcomp_status run_counts(struct call *call)
{
    struct mcomp_jobs_counts counts = {0};
    enum mcomp_status status = mcomp_jobs_count(call->handle->jobs, &counts, LAST_ARGUMENTS);
    call->result = json_pack("[oooo]", tag_count(counts.waiting), tag_count(counts.delayed), tag_count(counts.taken),
                             tag_count(counts.failed));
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

#define QUEUE_KEY call->handle->jobs, call->key.data, call->key.bytes

static enum mcomp_status run_push_unique(struct call *call)
{
    uint64_t period_ms = option(call, "period_ms"), delay_ms = option(call, "delay_ms"),
             *number = &call->handle->number;
    int added = 0;
    if (call->txn)
        return mcomp_txn_jobs_put_unique(call->txn, QUEUE_KEY, call->value, delay_ms, number, NULL, &error);
    enum mcomp_status status =
        period_ms ? mcomp_jobs_put_periodic(QUEUE_KEY, call->value, period_ms, number, &added, NULL, LAST_ARGUMENTS)
                  : mcomp_jobs_put_unique(QUEUE_KEY, call->value, delay_ms, number, &added, LAST_ARGUMENTS);
    call->result = json_boolean(added);
    return status;
}

static enum mcomp_status run_lookup(struct call *call)
{
    struct mcomp_job_info info = {0};
    enum mcomp_status status = json_object_get(call->step, "key")
                                   ? mcomp_jobs_get_by_key(QUEUE_KEY, &info, LAST_ARGUMENTS)
                                   : mcomp_jobs_get(call->handle->jobs, call->handle->number, &info, LAST_ARGUMENTS);
    call->result = json_pack("[oo]", tag(info.job.value), tag_count(info.job.state));
    mcomp_value_free(&info.job.value);
    return status;
}

static enum mcomp_status run_cancel(struct call *call)
{
    enum mcomp_status status = json_object_get(call->step, "key")
                                   ? mcomp_jobs_cancel_by_key(QUEUE_KEY, LAST_ARGUMENTS)
                                   : mcomp_jobs_cancel(call->handle->jobs, call->handle->number, LAST_ARGUMENTS);
    return as_boolean(call, status == MCOMP_FAILED_PRECONDITION ? MCOMP_NOT_FOUND : status);
}

/** Inserts [number, description] into a list that is ordered by job number. */
static void collect_error(void *all, const struct mcomp_job_info *info)
{
    json_int_t number = (json_int_t)info->job.number;
    size_t at = 0;
    while (at < json_array_size(all) && json_integer_value(json_array_get(json_array_get(all, at), 0)) < number)
        at++;
    json_array_insert_new(
        all, at,
        json_pack("[I[oob]]", number, tag(info->job.value), tag(mcomp_text(info->error)), info->failed_at_ms > 0));
}

static enum mcomp_status run_errors(struct call *call)
{
    json_t *all = json_array();
    uint64_t cursor = 0;
    enum mcomp_status status;
    do
        status = mcomp_jobs_list(call->handle->jobs, 1, (uint32_t)option(call, "page"), &cursor, collect_error, all,
                                 LAST_ARGUMENTS);
    while (status == MCOMP_OK && cursor > 0);
    call->result = json_array();
    for (size_t i = 0; i < json_array_size(all); i++)
        json_array_append(call->result, json_array_get(json_array_get(all, i), 1));
    json_decref(all);
    return status;
}

static enum mcomp_status run_retry_failed(struct call *call)
{
    uint64_t count = 0;
    enum mcomp_status status = mcomp_jobs_retry_failed(call->handle->jobs, &count, LAST_ARGUMENTS);
    call->result = tag_count(count);
    return status;
}

static enum mcomp_status run_remove_failed(struct call *call)
{
    uint64_t count = 0;
    enum mcomp_status status = mcomp_jobs_remove_failed(call->handle->jobs, &count, LAST_ARGUMENTS);
    call->result = tag_count(count);
    return status;
}

static enum mcomp_status run_take_any(struct call *call)
{
    struct mcomp_jobs *queues[2] = {call->handle->jobs, NULL};
    struct mcomp_worker *worker = NULL;
    struct mcomp_job job = {0};
    size_t queue = 0;
    const char *second = json_string_value(json_object_get(call->step, "second"));
    enum mcomp_status status = mcomp_jobs_open(grids[option(call, "grid")], second, NULL, &queues[1], LAST_ARGUMENTS);
    if (status == MCOMP_OK)
        status = mcomp_worker_open(queues, 2, NULL, &worker, &error);
    if (status == MCOMP_OK)
        status = mcomp_worker_take(worker, TIMEOUT_MS, &job, &queue, LAST_ARGUMENTS);
    if (status == MCOMP_OK)
        status = mcomp_jobs_done(queues[queue], &job, LAST_ARGUMENTS);
    call->found = job.value;
    mcomp_worker_close(worker);
    mcomp_jobs_close(queues[1]);
    return status;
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
    return (option(call, "skip_gaps") ? mcomp_log_read_skip_gaps : mcomp_log_read)(
        call->handle->log, option(call, "after"), 0, collect_log_entry, call->result = json_array(), LAST_ARGUMENTS);
}

static enum mcomp_status run_state(struct call *call)
{
    struct mcomp_log_state state = {0};
    enum mcomp_status status = mcomp_log_status(call->handle->log, &state, LAST_ARGUMENTS);
    call->result = json_pack("[oo]", tag_count(state.first), tag_count(state.last));
    return status;
}

static enum mcomp_status run_drop_log(struct call *call)
{
    return mcomp_log_drop(call->handle->log, LAST_ARGUMENTS);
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
} operations[] = {{"put", DICT, run_put},
                  {"get", DICT, run_get},
                  {"pop", DICT, run_pop},
                  {"remove", DICT, run_remove},
                  {"add", DICT, run_add},
                  {"renew", DICT, run_renew},
                  {"count", DICT, run_count},
                  {"items", DICT, run_items},
                  {"clear", DICT, run_clear},
                  {"allow", DICT, run_allow},
                  {"ttl", DICT, run_ttl},
                  {"persist", DICT, run_persist},
                  {"entry", DICT, run_entry},
                  {"check", DICT, run_check},
                  {"double", DICT, run_double},
                  {"get_many", DICT, run_get_many},
                  {"put_many", DICT, run_put_many},
                  {"remove_many", DICT, run_remove_many},
                  {"peek", DICT, run_peek},
                  {"reset_limit", DICT, run_reset_limit},
                  {"push_unique", QUEUE, run_push_unique},
                  {"lookup", QUEUE, run_lookup},
                  {"cancel", QUEUE, run_cancel},
                  {"errors", QUEUE, run_errors},
                  {"retry_failed", QUEUE, run_retry_failed},
                  {"remove_failed", QUEUE, run_remove_failed},
                  {"take_any", QUEUE, run_take_any},
                  {"push", QUEUE, run_push},
                  {"take", QUEUE, run_take},
                  {"done", QUEUE, run_done},
                  {"retry", QUEUE, run_retry},
                  {"postpone", QUEUE, run_postpone},
                  {"push_many", QUEUE, run_push_many},
                  {"clear_jobs", QUEUE, run_clear_jobs},
                  {"drop_queue", QUEUE, run_drop_queue},
                  {"drop_dict", DICT, run_drop_dict},
                  {"drop_log", LOG, run_drop_log},
                  {"counts", QUEUE, run_counts},
                  {"failed", QUEUE, run_failed},
                  {"append", LOG, run_append},
                  {"read", LOG, run_read},
                  {"state", LOG, run_state},
                  {"transaction", NONE, run_transaction},
                  {"reset", NONE, run_reset}};

static enum mcomp_status open_target(struct call *call, enum target target)
{
    const char *name = json_string_value(json_object_get(call->step, "name"));
    const struct mcomp_dict_options dict = {.cache = (int)option(call, "cache"),
                                            .nodes = (uint32_t)option(call, "nodes")};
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
    enum mcomp_status status =
        handle->dict[dict.cache] ? MCOMP_OK
                                 : mcomp_dict_open(grids[grid], name, &dict, &handle->dict[dict.cache], LAST_ARGUMENTS);
    call->dict = handle->dict[dict.cache];
    return status;
}

/** Runs a step, or adds it to `txn`. Stores its result in `reply`, unless that is NULL. */
static enum mcomp_status run_step(const json_t *step, struct mcomp_txn *txn, json_t *reply)
{
    struct call call = {.step = step,
                        .key = untag(json_object_get(step, "key")),
                        .value = untag(json_object_get(step, "value")),
                        .txn = txn};
    const struct operation *operation = operations;
    while (strcmp(operation->name, json_string_value(json_object_get(step, "op"))) != 0)
        if (++operation == operations + sizeof operations / sizeof *operations)
            abort();
    enum mcomp_status status = operation->target == NONE ? MCOMP_OK : open_target(&call, operation->target);
    if (status == MCOMP_OK)
        status = operation->run(&call);
    if (reply && status == MCOMP_OK)
        json_object_set_new(reply, "value",
                            call.result       ? json_incref(call.result)
                            : call.found.type ? tag(call.found)
                                              : json_null());
    json_decref(call.result);
    mcomp_value_free(&call.found);
    free_untagged(call.key);
    free_untagged(call.value);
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
