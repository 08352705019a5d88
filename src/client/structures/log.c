/* SPDX-License-Identifier: Apache-2.0 */
/** Logs of events. They are found as dictionaries. */
#include <stdlib.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/open.h"
#include "client/structures/wait.h"

#define ENTRY_BYTES_MAX 60000u

struct mcomp_log {
    struct mcomp_dict place;
    pthread_mutex_t lock;     /* guards `last` */
    struct log_position last; /* where the latest read stopped, so that a later read from there is checked, too */
};

static enum mcomp_status fail(struct mcomp_error *error, const struct err *err)
{
    struct mcomp_error own;
    const struct region_call call = {.error = error ? error : &own};
    return region_fail(&call, err);
}

/* ---- opening ---- */

enum mcomp_status mcomp_log_open(struct mcomp *grid, const char *name, const struct mcomp_log_options *options, struct mcomp_log **log, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    static const struct mcomp_log_options defaults = {0};
    struct err err;
    options = options ? options : &defaults;
    struct mcomp_log *made = calloc(1, sizeof *made);
    if (!made) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return fail(error, &err);
    }
    pthread_mutex_init(&made->lock, NULL);
    made->place.grid = grid;
    made->place.home.kind = HOME_LOG;
    made->place.must_exist = options->must_exist;
    made->place.bytes = options->bytes;
    enum mcomp_status status = dict_begin(&made->place, name, timeout_ms, error);
    if (status == MCOMP_OK)
        *log = made;
    else
        mcomp_log_close(made);
    return status;
}

void mcomp_log_close(struct mcomp_log *log)
{
    if (!log)
        return;
    dict_end(&log->place);
    pthread_mutex_destroy(&log->lock);
    free(log);
}

enum mcomp_status mcomp_log_refresh(struct mcomp_log *log, uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_refresh(&log->place, timeout_ms, error);
}

enum mcomp_status mcomp_log_status(struct mcomp_log *log, struct mcomp_log_state *state, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct dict_opening opening = {0};
    enum mcomp_status status = dict_find(&log->place, &opening, timeout_ms, error);
    *state = opening.log;
    return status;
}

/* ---- appending ---- */

void log_allow_malformed(struct mcomp_log *log)
{
    dict_allow_malformed(&log->place);
}

/** The step. Errors: as dict_check_value(). */
static enum mcomp_status make_step(const struct mcomp_log *log, struct wire_step *step, const struct mcomp_value *value, struct mcomp_error *error)
{
    struct err err;
    *step = (struct wire_step){.kind = WIRE_STEP_APPEND, .value = dict_wire_value(value)};
    if (step->value.bytes > ENTRY_BYTES_MAX)
        (void)err_set(&err, MCOMP_INVALID_ARGUMENT, "the entry has %zu bytes: use up to %u, and put longer ones into a dictionary", step->value.bytes,
                      ENTRY_BYTES_MAX);
    else if (dict_check_value(&log->place, &step->value, &err) == MCOMP_OK)
        return MCOMP_OK;
    return fail(error, &err);
}

enum mcomp_status mcomp_log_append(struct mcomp_log *log, struct mcomp_value value, uint64_t *number, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp *grid = log->place.grid;
    const struct dict_wish wish = {.number = number};
    struct wire_step step;
    enum mcomp_status status = make_step(log, &step, &value, error);
    uint64_t end_ns = region_io_end_ns(grid, timeout_ms);
    while (status == MCOMP_OK) {
        status = dict_now(grid, &log->place.home, &step, &wish, region_io_left_ms(end_ns), error);
        if (status != MCOMP_ABORTED || !dict_has_moved(&log->place, &step.part))
            return status;
        status = mcomp_log_refresh(log, region_io_left_ms(end_ns), error);
    }
    return status;
}

enum mcomp_status mcomp_queue_log_append(struct mcomp_queue *queue, struct mcomp_log *log, struct mcomp_value value, uint64_t *number, uint32_t timeout_ms,
                                         mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    const struct dict_wish wish = {.number = number};
    struct wire_step step;
    enum mcomp_status status = make_step(log, &step, &value, error);
    return status == MCOMP_OK ? dict_later(queue, &log->place.home, &step, &wish, timeout_ms, callback, arg, error) : status;
}

enum mcomp_status mcomp_txn_log_append(struct mcomp_txn *txn, struct mcomp_log *log, struct mcomp_value value, uint64_t *number, struct mcomp_error *error)
{
    const struct dict_wish wish = {.number = number};
    struct wire_step step;
    enum mcomp_status status = make_step(log, &step, &value, error);
    return status == MCOMP_OK ? dict_add_to(txn, &log->place.home, &step, &wish, error) : status;
}

/* ---- reading ---- */

/** One page, wherever the log is by now. */
static enum mcomp_status read_page(struct mcomp_log *log, struct log_position after, uint32_t wait_ms, struct log_page **page, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    struct mcomp *grid = log->place.grid;
    uint64_t end_ns = region_io_end_ns(grid, dict_add_wait(grid, timeout_ms, wait_ms));
    struct dict_opening opening = {0};
    for (;;) {
        const struct wire_part part = dict_part(&log->place);
        enum mcomp_status status = log_read_page(grid, &part, after, wait_ms, page, region_io_left_ms(end_ns), error);
        if (status == MCOMP_NOT_FOUND)
            status = dict_find(&log->place, &opening, region_io_left_ms(end_ns), error);
        if (status != MCOMP_OK || *page)
            return status;
    }
}

static struct log_position recall_position(struct mcomp_log *log, uint64_t number)
{
    LOCK_GUARD(&log->lock);
    return log->last.number == number ? log->last : (struct log_position){.number = number};
}

static void save_position(struct mcomp_log *log, struct log_position position)
{
    LOCK_GUARD(&log->lock);
    log->last = position;
}

enum mcomp_status mcomp_log_read(struct mcomp_log *log, uint64_t after, uint32_t wait_ms, mcomp_log_visitor visitor, void *arg, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    uint64_t until_ns = dict_wait_end_ns(wait_ms);
    struct log_position at = recall_position(log, after);
    bool needs_time = after > 0 && at.time_ms == 0; /* only a request that does not wait returns it */
    bool stop = false, is_end = false;
    while (!stop && !is_end) {
        struct log_page *page;
        enum mcomp_status status = read_page(log, at, needs_time ? 0 : dict_next_wait_ms(until_ns), &page, timeout_ms, error);
        if (dict_is_outage(status) && dict_pause_for_retry(until_ns))
            continue;
        if (status == MCOMP_OUT_OF_RANGE) /* the program is told, and may then read the new log from anywhere */
            save_position(log, (struct log_position){0});
        if (status != MCOMP_OK)
            return status;
        at.time_ms = needs_time ? page->after_time_ms : at.time_ms;
        needs_time = false;
        for (size_t i = 0; i < page->count && !stop; i++) {
            at = (struct log_position){page->entries[i].number, page->entries[i].time_ms};
            stop = visitor(arg, &page->entries[i]) != 0;
        }
        save_position(log, at);
        is_end = page->count == 0 && clock_mono_ns() >= until_ns;
        until_ns = page->count > 0 ? dict_wait_end_ns(wait_ms) : until_ns;
        free(page);
    }
    return MCOMP_OK;
}
