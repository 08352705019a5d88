/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/node_state.h"

#include <string.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "core/snapshot/number.h"
#include "server/monitor/process_status.h"
#include "storage/segment/node_count.h"

/* Maximum of lock numbers reserved per file write. A server that has lost its memory skips the unused ones, while one
 * without this file starts from the clock. So reservations start small, to keep the numbers from passing the clock. */
#define LOCK_NUMBERS_AHEAD_MAX (UINT64_C(1) << 22)
#define HUNG_NS UINT64_C(5000000000) /* locks stop waiting for a write that has taken this long */
#define LOSS_REPORT_NS NS_PER_DAY

void node_state_open(struct persistent_state *state, const struct config *config, uint32_t node)
{
    struct err err;
    *state = (struct persistent_state){.config = config, .node = node, .lock = PTHREAD_MUTEX_INITIALIZER};
    clock_cond_init(&state->write_ended);
    state->file_status = state_file_read(config->state, config->grid, node, &state->contents, &err);
    state->written = state->file_status == STATE_FILE_VALID;
    state->is_damaged = state->file_status == STATE_FILE_DAMAGED;
    state->predates_incarnations = state->file_status == STATE_FILE_VALID && !state->contents.knows_incarnations;
    state->contents.knows_incarnations = true;
    state->loss = state->contents.loss;
    state->loss_ns = state->contents.loss_ns;
    state->was_reset = state->file_status == STATE_FILE_NONE && state_file_was_reset(config, node);
    state->has_reset_marker = state->file_status == STATE_FILE_NONE && state_file_has_reset_marker(config, node);
    if (state->file_status == STATE_FILE_DAMAGED)
        log_line(LOG_WARN, "memory", "note", "", "%s: the node assumes that it had data", err.text);
}

void node_state_close(struct persistent_state *state)
{
    LOCK_GUARD(&state->lock);
    while (state->completed != state->requested)
        pthread_cond_wait(&state->write_ended, &state->lock);
}

/** The caller holds state->lock. It is released meanwhile, so that a hung disk blocks no reader. */
static enum mcomp_status write_file(struct persistent_state *state, struct err *err)
{
    const struct config *config = state->config;
    while (state->write_started_ns)
        pthread_cond_wait(&state->write_ended, &state->lock);
    const struct state_file contents = state->contents;
    bool is_damaged = state->is_damaged;
    state->write_started_ns = clock_mono_ns();
    pthread_mutex_unlock(&state->lock);
    if (is_damaged)
        state_file_preserve_damaged(config->state, config->grid, state->node);
    enum mcomp_status code = state_file_write(config->state, config->grid, state->node, &contents, err);
    pthread_mutex_lock(&state->lock);
    state->is_damaged = is_damaged && code != MCOMP_OK;
    state->write_started_ns = 0;
    pthread_cond_broadcast(&state->write_ended);
    return code;
}

static void write_locked(struct persistent_state *state)
{
    struct err err;
    bool has_failed = write_file(state, &err) != MCOMP_OK, is_new = !state->problem[0];
    state->problem[0] = 0;
    process_status_set_state_unsafe(has_failed);
    if (has_failed) /* sanitized, since clients can read it */
        text_show(state->problem, sizeof state->problem, err.text, strlen(err.text));
    if (has_failed && is_new)
        log_line(LOG_WARN, "memory", "note", "",
                 "%s: after a reboot the node will not notice that it lost its memory, and may serve zeros. "
                 "Make the directory writable, or set \"state\" in mcomp.cfg to another one, and restart the server",
                 state->problem);
}

static void write_requested_locked(struct persistent_state *state)
{
    while (state->completed != state->requested) {
        uint64_t requested = state->requested;
        write_locked(state);
        state->completed = requested;
    }
}

static void *writer_main(void *arg)
{
    struct persistent_state *state = arg;
    (void)pthread_setname_np(pthread_self(), "state-file");
    LOCK_GUARD(&state->lock);
    write_requested_locked(state);
    return NULL;
}

/** Writes the file in the background, or at once if no thread can be started. */
static void request_write_locked(struct persistent_state *state)
{
    pthread_t thread;
    if (state->requested++ != state->completed)
        return;
    if (pthread_create(&thread, NULL, writer_main, state) == 0)
        pthread_detach(thread);
    else
        write_requested_locked(state);
}

/** Like write_locked(), but leaves the write to the background if the disk hangs. */
static void write_unless_hung_locked(struct persistent_state *state)
{
    request_write_locked(state);
    for (uint64_t request = state->requested; state->completed < request;) {
        uint64_t now_ns = clock_mono_ns(),
                 until_ns = (state->write_started_ns ? state->write_started_ns : now_ns) + HUNG_NS;
        if (now_ns >= until_ns)
            return;
        (void)clock_cond_wait(&state->write_ended, &state->lock, until_ns);
    }
}

void node_state_save(struct persistent_state *state, uint64_t segment_id)
{
    LOCK_GUARD(&state->lock);
    bool is_current = state->written && !state->problem[0] && state->contents.segment_id == segment_id;
    state->contents.segment_id = segment_id;
    state->served = state->written = true;
    state->has_reset_marker = false;
    if (!is_current)
        write_locked(state);
}

/** Returns true if there is a valid file to update. Otherwise node_state_save() writes the first one. The caller holds
 *  state->lock. */
static bool has_valid_file(const struct persistent_state *state)
{
    return state->file_status == STATE_FILE_VALID || state->served;
}

static void first_write_cb(void *arg)
{
    node_state_set_written(arg);
}

static bool has_data(struct segment *segment)
{
    struct segment_writes writes;
    segment_get_writes(segment, 0, segment_size(segment), 0, &writes);
    return writes.written > 0;
}

void node_state_track_first_write(struct persistent_state *state, struct segment *segment)
{
    LOCK_GUARD(&state->lock);
    bool is_unwritten =
        state->contents.is_unwritten ? !has_data(segment) : !node_state_had_data(state) && segment_is_pristine(segment);
    state->written &= is_unwritten == state->contents.is_unwritten;
    state->contents.is_unwritten = is_unwritten;
    if (is_unwritten)
        segment_hook_first_write(segment, first_write_cb, state);
}

void node_state_set_written(struct persistent_state *state)
{
    LOCK_GUARD(&state->lock);
    state->contents.is_unwritten = false;
    if (has_valid_file(state))
        write_unless_hung_locked(state);
}

enum data_record node_state_data_record(struct persistent_state *state)
{
    LOCK_GUARD(&state->lock);
    if (state->contents.is_unwritten)
        return DATA_RECORD_UNWRITTEN;
    return node_state_had_data(state) ? DATA_RECORD_WRITTEN : DATA_RECORD_NONE;
}

void node_state_follow(struct persistent_state *state, struct segment *segment)
{
    LOCK_GUARD(&state->lock);
    if (state->has_reset_marker)
        state_file_remove_reset_marker(state->config->state, state->config->grid, state->node);
    state->has_reset_marker = false;
    bool is_unwritten = state->contents.is_unwritten && !has_data(segment);
    if (is_unwritten == state->contents.is_unwritten && !state->contents.awaits_snapshot)
        return;
    state->contents.is_unwritten = is_unwritten;
    state->contents.awaits_snapshot = false; /* only the primary sees the next round */
    if (has_valid_file(state))
        request_write_locked(state);
}

bool node_state_apply_reset(struct persistent_state *state)
{
    LOCK_GUARD(&state->lock);
    state->contents.awaits_snapshot |= state->has_reset_marker;
    return state->has_reset_marker;
}

bool node_state_abandon_erased(struct persistent_state *state, uint32_t round)
{
    LOCK_GUARD(&state->lock);
    if (!state->contents.awaits_snapshot)
        return false;
    /* A new number also overrides an earlier rollback, whose file would otherwise stay in use. */
    uint32_t known = (uint32_t)state->contents.rollback.round;
    state->contents.rollback = (struct rollback){0, round_number_after(MAX(round, known), 0)};
    if (has_valid_file(state))
        request_write_locked(state);
    return true;
}

void node_state_start_after_reset(struct persistent_state *state, struct segment *segment)
{
    uint32_t round = segment_max_round(segment);
    if (state->has_reset_marker && segment_is_pristine(segment) && node_state_apply_reset(state) && round &&
        node_state_abandon_erased(state, round))
        segment_raise_max_round(segment, (uint32_t)node_state_rollback(state).round);
}

void node_state_begin_round(struct persistent_state *state, uint32_t round)
{
    LOCK_GUARD(&state->lock);
    if (!state->contents.awaits_snapshot)
        return;
    state->contents.awaits_snapshot = false;
    if (round - 1 > state->contents.rollback.round)
        state->contents.rollback = (struct rollback){0, round - 1};
    if (has_valid_file(state))
        request_write_locked(state);
}

void node_state_set_journal(struct persistent_state *state, uint64_t journal)
{
    LOCK_GUARD(&state->lock);
    if (state->contents.journal == journal)
        return;
    state->contents.journal = journal;
    state->contents.journal_position = 0;
    if (has_valid_file(state))
        write_locked(state);
}

void node_state_set_journal_position(struct persistent_state *state, uint64_t position)
{
    LOCK_GUARD(&state->lock);
    bool is_newer = position > state->contents.journal_position;
    if (is_newer)
        state->contents.journal_position = position;
    if (state->written && (is_newer || state->problem[0]))
        request_write_locked(state);
}

enum mcomp_status node_state_replace_journal(struct persistent_state *state, uint64_t journal, struct err *err)
{
    LOCK_GUARD(&state->lock);
    state->contents.journal = journal;
    state->contents.journal_position = 0;
    return write_file(state, err);
}

void node_state_set_loss(struct persistent_state *state, enum journal_loss loss)
{
    LOCK_GUARD(&state->lock);
    state->loss_ns = state->contents.loss_ns = clock_utc_ns();
    state->loss = state->contents.loss = loss;
    if (has_valid_file(state))
        write_locked(state);
}

const char *node_state_describe_loss(const struct persistent_state *state)
{
    if (state->loss == JOURNAL_LOSS_NONE || clock_utc_ns() > state->loss_ns + LOSS_REPORT_NS)
        return NULL;
    if (state->loss == JOURNAL_LOSS_OLD_DISK)
        return "its disk was rolled back, and acknowledged changes may be lost: a snapshot is newer than the journal from which "
               "it started. Put the right disk back, or restore that snapshot: see 'mcomp snapshot list'";
    return "its journal was salvaged, and the changes after the damage are lost, unless a second copy had them: check the "
           "data, and see 'mcomp snapshot list' for a snapshot that has them";
}

enum mcomp_status node_state_check_intact(struct persistent_state *state, struct err *err)
{
    char path[STATE_PATH_BYTES];
    LOCK_GUARD(&state->lock);
    if (!state->is_damaged)
        return MCOMP_OK;
    return err_set(
        err, MCOMP_DATA_LOSS,
        "the node lost its memory, and its state file %s is damaged or unreadable, so it cannot tell which snapshot has its newest data. Move "
        "the file away to start from the newest snapshot (or with zeros, if there is none), even if you had gone back to an older one",
        state_file_path(path, state->config->state, state->config->grid, state->node));
}

uint64_t node_state_reserve_lock_numbers(struct persistent_state *state, struct segment *segment, uint64_t least,
                                         uint64_t count)
{
    struct state_file *contents = &state->contents;
    uint64_t segment_id = segment_info(segment).id;
    LOCK_GUARD(&state->lock);
    if (contents->lock_segment != segment_id && least <= contents->lock_number)
        least = contents->lock_number + 1;
    uint64_t first = segment_reserve_lock_numbers(segment, least, count);
    if (first + count > contents->lock_number) {
        contents->lock_number = first + count + state->lock_numbers_ahead;
        contents->lock_segment = segment_id;
        write_unless_hung_locked(state);
    }
    if (state->lock_numbers_ahead < LOCK_NUMBERS_AHEAD_MAX)
        state->lock_numbers_ahead += count;
    return first;
}

/** Returns a nonzero hash of the path. */
static uint64_t hash_path(const char *path)
{
    return (uint64_t)crc32c(0, path, strlen(path)) | UINT64_C(1) << 32;
}

void node_state_add_start_snapshot(struct persistent_state *state, uint64_t file, const char *path)
{
    struct start_snapshot *start = state->contents.start;
    size_t at = 0;
    LOCK_GUARD(&state->lock);
    while (at < STATE_STARTS_MAX - 1 && start[at].file && start[at].file != file)
        at++;
    memmove(start + 1, start, at * sizeof *start);
    start[0] = (struct start_snapshot){file, hash_path(path)};
    state->written = false;
}

void node_state_set_rollback(struct persistent_state *state, uint64_t file, uint32_t round)
{
    LOCK_GUARD(&state->lock);
    state->contents.rollback = (struct rollback){file, round};
    state->contents.awaits_snapshot &= !file;
    state->contents.is_unwritten &= !file;
    state->loss = state->contents.loss = JOURNAL_LOSS_NONE;
    state->replayed_ns = 0;
    state->contents.empty_start_ns = 0;
    state->written = false;
    state->hides_old_data = false;
}

void node_state_set_empty_start(struct persistent_state *state)
{
    LOCK_GUARD(&state->lock);
    state->contents.empty_start_ns = clock_utc_ns();
    state->written = false;
}

uint64_t node_state_empty_start_ns(struct persistent_state *state)
{
    LOCK_GUARD(&state->lock);
    return state->contents.empty_start_ns;
}

void node_state_resolve_empty_start(struct persistent_state *state, bool hides_old_data)
{
    LOCK_GUARD(&state->lock);
    state->hides_old_data = hides_old_data;
    if (!hides_old_data && state->contents.empty_start_ns) {
        state->contents.empty_start_ns = 0;
        write_locked(state);
    }
}

bool node_state_had_snapshot(struct persistent_state *state, bool now)
{
    LOCK_GUARD(&state->lock);
    bool had = state->contents.snapshots || now;
    bool is_first = now && !state->contents.snapshots;
    state->contents.snapshots = had;
    /* otherwise the write could replace a damaged file, or omit a journal that is being read */
    if (is_first && has_valid_file(state))
        write_unless_hung_locked(state);
    return had;
}

struct rollback node_state_rollback(struct persistent_state *state)
{
    LOCK_GUARD(&state->lock);
    return state->contents.rollback;
}

void node_state_merge_rollback(struct persistent_state *state, const struct rollback *rollback)
{
    LOCK_GUARD(&state->lock);
    if (rollback->round > state->contents.rollback.round) {
        state->contents.rollback = *rollback;
        write_locked(state);
    }
}

void node_state_sync_rollback(struct persistent_state *state, struct segment *segment)
{
    struct rollback recorded = node_state_rollback(state);
    uint64_t file;
    uint32_t round = segment_back(segment, &file);
    if (round > recorded.round)
        node_state_set_rollback(state, file, round);
    else if (round < recorded.round)
        segment_set_back(segment, recorded.file, (uint32_t)recorded.round);
}

bool node_state_started_with_file(const struct persistent_state *state, uint64_t file)
{
    for (size_t i = 0; i < STATE_STARTS_MAX; i++)
        if (state->contents.start[i].file == file)
            return true;
    return false;
}

bool node_state_started_with_path(const struct persistent_state *state, const char *path)
{
    for (size_t i = 0; i < STATE_STARTS_MAX; i++)
        if (state->contents.start[i].path == hash_path(path))
            return true;
    return false;
}

const char *node_state_problem(struct persistent_state *state, char text[ERR_TEXT_BYTES])
{
    LOCK_GUARD(&state->lock);
    memcpy(text, state->problem, sizeof state->problem);
    return text;
}
