/* SPDX-License-Identifier: Apache-2.0 */
/** Public event log API. A log is located like a dictionary. */
#include "client/structures/log.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/structure_query.h"
#include "client/structures/wait.h"

#define ENTRY_BYTES_MAX 60000u
#define TIME_OF_NO_ENTRY UINT64_MAX

struct mcomp_log {
    struct mcomp_dict structure;
    pthread_mutex_t lock; /* guards `last` and `lost` */
    /* where the last read stopped, so that a read that continues from there can be validated */
    struct log_position last;
    /* the last position that the log did not have; reads from there fail until the handle has read that number again */
    struct log_position lost;
};

static enum mcomp_status set_error(struct mcomp_error *error, const struct err *err)
{
    struct mcomp_error local_error;
    const struct region_call call = {.error = error ? error : &local_error};
    return region_set_error(&call, err);
}

/* ---- opening ---- */

enum mcomp_status mcomp_log_open(struct mcomp *grid, const char *name, const struct mcomp_log_options *options,
                                 struct mcomp_log **log, uint32_t timeout_ms, struct mcomp_error *error)
{
    static const struct mcomp_log_options defaults = {0};
    struct err err;
    options = options ? options : &defaults;
    struct mcomp_log *created = calloc(1, sizeof *created);
    if (!created) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return set_error(error, &err);
    }
    pthread_mutex_init(&created->lock, NULL);
    created->structure.grid = grid;
    created->structure.location.kind = LOCATION_LOG;
    created->structure.must_exist = options->must_exist;
    created->structure.bytes = options->bytes;
    enum mcomp_status status = structure_handle_open(&created->structure, name, timeout_ms, error);
    if (status == MCOMP_OK)
        *log = created;
    else
        mcomp_log_close(created);
    return status;
}

const char *mcomp_log_ignored_options(const struct mcomp_log *log)
{
    return mcomp_dict_ignored_options(&log->structure);
}

enum mcomp_status mcomp_log_drop(struct mcomp_log *log, uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_drop(&log->structure, timeout_ms, error);
}

void mcomp_log_close(struct mcomp_log *log)
{
    if (!log)
        return;
    structure_handle_close(&log->structure);
    pthread_mutex_destroy(&log->lock);
    free(log);
}

struct mcomp_dict *log_structure(struct mcomp_log *log)
{
    return &log->structure;
}

enum mcomp_status mcomp_log_refresh(struct mcomp_log *log, uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_refresh(&log->structure, timeout_ms, error);
}

enum mcomp_status mcomp_log_status(struct mcomp_log *log, struct mcomp_log_state *state, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    struct open_part_args args = {0};
    enum mcomp_status status = structure_locate(&log->structure, &args, timeout_ms, error);
    bool is_missing = structure_lacks_space(&log->structure, status, timeout_ms);
    *state = is_missing ? (struct mcomp_log_state){.first = 1} : args.log;
    return is_missing ? MCOMP_OK : status;
}

/* ---- appending ---- */

enum mcomp_status log_check_entry_size(const struct wire_value *value, struct err *err)
{
    if (value->bytes <= ENTRY_BYTES_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "the entry has %zu bytes: use up to %u, and put longer ones into a dictionary", value->bytes,
                   ENTRY_BYTES_MAX);
}

/** Builds an append step. Errors: those of dict_check_value(); INVALID_ARGUMENT if the entry is too large. */
static enum mcomp_status build_append_step(const struct mcomp_log *log, struct wire_step *step,
                                           const struct mcomp_value *value, struct mcomp_error *error)
{
    struct err err;
    *step = (struct wire_step){.kind = WIRE_STEP_APPEND, .value = dict_value_to_wire(value)};
    if (log_check_entry_size(&step->value, &err) == MCOMP_OK &&
        dict_check_value(&log->structure, &step->value, &err) == MCOMP_OK)
        return MCOMP_OK;
    return set_error(error, &err);
}

enum mcomp_status mcomp_log_append(struct mcomp_log *log, struct mcomp_value value, uint64_t *number,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp *grid = log->structure.grid;
    const struct dict_outputs outputs = {.number = number};
    struct wire_step step;
    enum mcomp_status status = build_append_step(log, &step, &value, error);
    uint64_t deadline_ns = region_io_deadline_ns(grid, timeout_ms);
    while (status == MCOMP_OK) {
        status = dict_execute_sync(grid, &log->structure.location, &step, &outputs, region_io_remaining_ms(deadline_ns),
                                   error);
        if (status != MCOMP_ABORTED || !dict_has_moved(&log->structure, &step.part))
            return status;
        status = structure_prepare_retry(&log->structure, deadline_ns, error);
    }
    return status;
}

enum mcomp_status mcomp_queue_log_append(struct mcomp_queue *queue, struct mcomp_log *log, struct mcomp_value value,
                                         uint64_t *number, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                         struct mcomp_error *error)
{
    const struct dict_outputs outputs = {.number = number};
    struct wire_step step;
    enum mcomp_status status = build_append_step(log, &step, &value, error);
    return status == MCOMP_OK
               ? dict_execute_async(queue, &log->structure.location, &step, &outputs, timeout_ms, callback, arg, error)
               : status;
}

enum mcomp_status mcomp_txn_log_append(struct mcomp_txn *txn, struct mcomp_log *log, struct mcomp_value value,
                                       uint64_t *number, struct mcomp_error *error)
{
    const struct dict_outputs outputs = {.number = number};
    struct wire_step step;
    enum mcomp_status status = build_append_step(log, &step, &value, error);
    return status == MCOMP_OK ? dict_add_to_txn(txn, &log->structure.location, &step, &outputs, error) : status;
}

/* ---- reading ---- */

/** Reads one page, following the log if it has moved. */
static enum mcomp_status read_page(struct mcomp_log *log, struct log_position after, uint32_t wait_ms,
                                   struct log_page **page, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct log_query read;
    log_query_init(&read, after, 0, wait_ms);
    enum mcomp_status status = structure_query(
        &log->structure, &read.query, long_wait_extend_timeout(log->structure.grid, timeout_ms, wait_ms), error);
    *page = read.page;
    return status == MCOMP_OK && !*page ? error_memory(error) : status;
}

static struct log_position load_saved_position(struct mcomp_log *log, uint64_t number)
{
    LOCK_GUARD(&log->lock);
    if (log->lost.number == number)
        return log->lost;
    return log->last.number == number ? log->last : (struct log_position){.number = number};
}

/** Records that a read has advanced from the number `after` to `position`. */
static void save_position(struct mcomp_log *log, uint64_t after, struct log_position position)
{
    LOCK_GUARD(&log->lock);
    log->last = position;
    if (after < log->lost.number && log->lost.number <= position.number)
        log->lost = (struct log_position){0};
}

static void save_lost_position(struct mcomp_log *log, struct log_position position)
{
    LOCK_GUARD(&log->lock);
    log->lost = (struct log_position){position.number, position.time_ms ? position.time_ms : TIME_OF_NO_ENTRY};
}

enum mcomp_status log_report_gap(struct mcomp_error *error, uint64_t next, uint64_t first, const char *skip_option)
{
    return error_set(error, MCOMP_OUT_OF_RANGE, 0, MCOMP_NO_NODE,
                     "entry %" PRIu64 " was overwritten, and the first entry that is left is %" PRIu64
                     ": use %s to continue there, or give the log a larger size",
                     next, first, skip_option);
}

enum mcomp_status log_read(struct mcomp_log *log, uint64_t after, uint32_t wait_ms, const char *skip_option,
                           mcomp_log_visitor visitor, void *arg, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t until_ns = long_wait_deadline_ns(wait_ms);
    struct log_position at = load_saved_position(log, after);
    /* If only the number is known, the first request does not wait. It returns the time of that entry, or for the
     * number 0 shows where the log starts. */
    bool is_locating = at.time_ms == 0;
    bool stop = false, is_end = false;
    while (!stop && !is_end) {
        struct log_page *page;
        enum mcomp_status status =
            read_page(log, at, is_locating ? 0 : long_wait_next_request_ms(until_ns), &page, timeout_ms, error);
        if (long_wait_is_outage(status) && long_wait_pause_for_retry(until_ns))
            continue;
        if (status == MCOMP_RESOURCE_EXHAUSTED && at.number == 0 && dict_has_moved(&log->structure, NULL) &&
            long_wait_pause_for_space(until_ns))
            continue;
        if (structure_lacks_space(&log->structure, status, timeout_ms)) {
            if (at.number == 0)
                return MCOMP_OK;
            status = error_set(error, MCOMP_OUT_OF_RANGE, 0, MCOMP_NO_NODE,
                               "the log was dropped: read it again from the start");
        }
        if (status == MCOMP_OUT_OF_RANGE && at.number > 0)
            save_lost_position(log, at);
        if (status != MCOMP_OK)
            return status;
        uint64_t before = at.number, first = page->count > 0 ? page->entries[0].number : before + 1;
        if (skip_option && first != before + 1 && !(is_locating && before == 0)) {
            free(page);
            return log_report_gap(error, before + 1, first, skip_option);
        }
        at.time_ms = is_locating ? page->after_time_ms : at.time_ms;
        is_locating = false;
        for (size_t i = 0; i < page->count && !stop; i++) {
            at = (struct log_position){page->entries[i].number, page->entries[i].time_ms};
            stop = visitor(arg, &page->entries[i]) != 0;
        }
        save_position(log, before, at);
        is_end = page->count == 0 && clock_mono_ns() >= until_ns;
        until_ns = page->count > 0 ? long_wait_deadline_ns(wait_ms) : until_ns;
        free(page);
    }
    return MCOMP_OK;
}

enum mcomp_status mcomp_log_read(struct mcomp_log *log, uint64_t after, uint32_t wait_ms, mcomp_log_visitor visitor,
                                 void *arg, uint32_t timeout_ms, struct mcomp_error *error)
{
    return log_read(log, after, wait_ms, "mcomp_log_read_skip_gaps()", visitor, arg, timeout_ms, error);
}

enum mcomp_status mcomp_log_read_skip_gaps(struct mcomp_log *log, uint64_t after, uint32_t wait_ms,
                                           mcomp_log_visitor visitor, void *arg, uint32_t timeout_ms,
                                           struct mcomp_error *error)
{
    return log_read(log, after, wait_ms, NULL, visitor, arg, timeout_ms, error);
}
