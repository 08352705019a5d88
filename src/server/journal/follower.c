/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/follower.h"

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/test_defects.h"
#include "server/journal/writer_internal.h"
#include "server/recovery/node_state.h"
#include "storage/journal/checkpoint.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/changes/notes.h"
#include "storage/segment/changes/relay.h"
#include "storage/segment/segment.h"

/* ---- called on the thread that applies records ---- */

void journal_follower_attach(struct journal_writer *writer, enum journal_follower_start how,
                             const struct journal_stamp *next)
{
    struct follower *follower = &writer->follower;
    MC_ASSERT(!journal_follower_is_attaching(writer));
    if (how == JOURNAL_FOLLOWER_END && atomic_load(&follower->has_ended))
        return;
    journal_follower_set_mark(writer, &(struct journal_mark){0});
    follower->next = *next;
    atomic_store(&follower->committed, 0);
    atomic_store(&follower->request, how);
    writer_request_work(writer);
}

bool journal_follower_is_attaching(const struct journal_writer *writer)
{
    return atomic_load(&writer->follower.request) != 0;
}

void journal_follower_set_committed(struct journal_writer *writer, uint64_t lsn)
{
    atomic_store_explicit(&writer->follower.committed, lsn, memory_order_relaxed);
}

void journal_follower_set_timeline(struct journal_writer *writer, const struct timeline *timeline)
{
    pthread_mutex_lock(&writer->lock);
    writer->mark_timeline = *timeline;
    pthread_mutex_unlock(&writer->lock);
    writer_request_work(writer);
}

void journal_follower_set_mark(struct journal_writer *writer, const struct journal_mark *mark)
{
    pthread_mutex_lock(&writer->lock);
    writer->shared_mark = *mark;
    pthread_mutex_unlock(&writer->lock);
    writer_request_work(writer);
}

void journal_follower_wake(struct journal_writer *writer)
{
    writer->receiver.wake(&writer->receiver, false);
}

bool journal_follower_is_full(const struct journal_writer *writer)
{
    return atomic_load(&writer->follower.is_full);
}

struct journal_follower_status journal_follower_get_status(const struct journal_writer *writer)
{
    if (journal_follower_is_attaching(writer))
        return (struct journal_follower_status){.unsynced_bytes = UINT64_MAX};
    uint64_t synced = atomic_load(&writer->receiver.consumed); /* first, so that the flags are at least as new */
    return (struct journal_follower_status){.unsynced_bytes = segment_changes_end(writer->options.segment) - synced,
                                            .has_checkpoint = atomic_load(&writer->is_complete),
                                            .wants_checkpoint = atomic_load(&writer->follower.wants_checkpoint)};
}

/* ---- appending ---- */

/** Reads the notes in a block's records, and updates the state as if the block had been appended. Returns the length of
 *  the block: it ends with the end of a checkpoint, which must become the base before the next one starts. *next_stripe
 *  gets the checkpoint's progress. */
static size_t read_notes(struct journal *journal, struct follower_state *state, const uint8_t *records, size_t bytes,
                         uint32_t *next_stripe)
{
    struct journal_location begin;
    struct segment_note note;
    for (size_t at = 0; segment_note_next(records, bytes, &at, &note);) {
        bool starts = note.kind == SEGMENT_NOTE_CHECKPOINT_START && note.stripe == 0;
        if (starts || (DEFECT(CHECKPOINT_WITHOUT_START) && note.kind == SEGMENT_NOTE_CHECKPOINT_PROGRESS &&
                       state->checkpoint == CHECKPOINT_NONE)) {
            journal_checkpoint_begin(journal);
            state->checkpoint = CHECKPOINT_ARRIVING;
            *next_stripe = 0;
        } else if (note.kind == SEGMENT_NOTE_CHECKPOINT_START) {
            /* A new primary resumes a checkpoint, which is usable only if we have its earlier stripes. */
            bool has_start = journal_checkpoint_get(journal, &begin, next_stripe) &&
                             *next_stripe + (uint32_t)DEFECT(RESUME_SKIPS_STRIPE) >= note.stripe;
            state->checkpoint = has_start ? CHECKPOINT_ARRIVING : CHECKPOINT_NONE;
        } else if (note.kind == SEGMENT_NOTE_CHECKPOINT_PROGRESS && state->checkpoint == CHECKPOINT_ARRIVING) {
            *next_stripe = note.stripe;
        } else if (note.kind == SEGMENT_NOTE_CHECKPOINT_END && state->checkpoint == CHECKPOINT_ARRIVING) {
            state->checkpoint = CHECKPOINT_RECEIVED;
            return at;
        } else if (note.kind == SEGMENT_NOTE_RESYNC_END) {
            state->in_gap = false;
            state->is_in_sync = true;
            state->in_sync_from = journal_next_location(journal)->position + at;
        }
    }
    return bytes;
}

/** Sets the stamp for a block that ends at position `end`. */
static void set_stamp(struct journal_writer *writer, uint64_t end)
{
    struct journal *journal = writer->options.journal;
    const struct journal_stamp last = journal_get_stamp(journal);
    struct journal_stamp stamp = {.history = writer->follower.history,
                                  .predecessor = writer->follower.predecessor,
                                  .lsn = journal_writer_lsn_at(writer, end),
                                  .committed = atomic_load_explicit(&writer->follower.committed, memory_order_relaxed)};
    if (last.history == stamp.history && last.committed > stamp.committed)
        stamp.committed = last.committed;
    if (stamp.committed > stamp.lsn) /* a primary that is alone acknowledges ahead of its follower */
        stamp.committed = stamp.lsn;
    journal_set_stamp(journal, &stamp);
}

static bool can_finish_checkpoint(const struct follower_state *state)
{
    /* A replay that started inside an open gap would give zeros. */
    return state->checkpoint == CHECKPOINT_RECEIVED && (!state->in_gap || DEFECT(CHECKPOINT_IN_GAP));
}

/** Adds the primary's mark to the next block, if it is new and the journal has its data. Returns true if it did. */
static bool attach_mark(struct journal_writer *writer)
{
    const struct follower_state *state = &writer->follower.state;
    struct journal *journal = writer->options.journal;
    LOCK_GUARD(&writer->lock);
    struct journal_mark mark = writer->shared_mark;
    mark.position -= writer->lsn_offset;
    if (mark.last_ns <= writer->newest_mark_ns || journal_follower_is_attaching(writer) || !state->is_in_sync ||
        mark.position < state->in_sync_from || mark.position > journal_next_location(journal)->position)
        return false;
    writer->newest_mark_ns = mark.last_ns;
    /* Every change waits for this journal, so a mark at its end can always be extended after a takeover. */
    if (mark.position == segment_changes_end(writer->options.segment))
        journal_add_idle_mark(journal, &mark);
    else
        journal_add_mark(journal, &mark);
    return true;
}

/** Appends the pending records, and advances *state and *end with each block. */
static enum mcomp_status append_records(struct journal_writer *writer, struct follower_state *state, uint64_t *end,
                                        struct err *err)
{
    struct journal *journal = writer->options.journal;
    for (uint64_t until = segment_changes_end(writer->options.segment);
         *end < until && !can_finish_checkpoint(state);) {
        struct follower_state next = *state;
        const uint8_t *records;
        uint32_t next_stripe = 0;
        size_t bytes = segment_changes_get(writer->options.segment, *end, JOURNAL_BLOCK_BYTES, &records);
        bytes = read_notes(journal, &next, records, bytes, &next_stripe);
        set_stamp(writer, *end + bytes);
        uint32_t flags = !state->in_gap ? 0 : next.in_gap ? JOURNAL_GAP_BEGIN : JOURNAL_GAP_BEGIN | JOURNAL_GAP_END;
        enum mcomp_status code = writer_append(writer, flags, records, bytes, err);
        if (code != MCOMP_OK)
            return code;
        if (next.checkpoint != CHECKPOINT_NONE)
            journal_checkpoint_advance(journal, next_stripe);
        if (next_stripe)
            atomic_store(&writer->follower.percent,
                         (uint32_t)((uint64_t)next_stripe * 100 / segment_stripe_count(writer->options.segment)));
        *state = next;
        *end += bytes;
    }
    return MCOMP_OK;
}

/** Makes a checkpoint that was received completely the base, and decides whether another one is needed. */
static void update_checkpoint(struct journal_writer *writer)
{
    struct journal *journal = writer->options.journal;
    struct follower *follower = &writer->follower;
    struct journal_location begin;
    uint32_t next_stripe;
    if (can_finish_checkpoint(&follower->state) &&
        (!journal_checkpoint_get(journal, &begin, &next_stripe) ||
         writer_set_base(writer, &begin, journal_next_location(journal)->position)))
        follower->state.checkpoint = CHECKPOINT_NONE;
    bool is_idle = follower->state.checkpoint == CHECKPOINT_NONE && !follower->state.in_gap;
    bool is_needed = !writer_has_usable_base(writer) || writer_must_replace_updates(writer) ||
                     (is_idle && writer_shrink_file(writer)) ||
                     (!writer_has_space_for(writer, RESERVED_BASES) && !DEFECT(FOLLOWER_FILLS_UP));
    atomic_store(&follower->wants_checkpoint, is_needed && follower->state.checkpoint == CHECKPOINT_NONE);
}

/** Appends, syncs and reports the pending records. Without any, an attached mark gets an empty block. Returns true on
 * success. */
static bool write_records(struct journal_writer *writer, bool has_mark)
{
    struct follower *follower = &writer->follower;
    struct follower_state state = follower->state;
    uint64_t begin = atomic_load(&writer->receiver.consumed), end = begin;
    struct err err;
    atomic_store(&writer->io_started_ns, clock_mono_ns());
    enum mcomp_status code = append_records(writer, &state, &end, &err);
    if (code == MCOMP_OK && has_mark && end == begin) {
        set_stamp(writer, end);
        code = journal_append(writer->options.journal, 0, NULL, 0, &err);
    }
    if (writer_is_out_of_space(code, &err)) {
        atomic_store(&follower->is_full, end == begin);
        code = end == begin ? code : MCOMP_OK; /* the blocks that fitted are not rolled back */
    }
    if (code == MCOMP_OK)
        code = writer_sync(writer, &err);
    atomic_store(&writer->io_started_ns, 0);
    if (code != MCOMP_OK) {
        writer_report_failure(writer, &err);
        return false;
    }
    bool has_resynced = follower->state.in_gap && !state.in_gap;
    follower->state = state;
    atomic_store(&follower->is_full, false);
    writer_clear_failure(writer);
    if (has_resynced)
        writer_clear_old_flags(writer);
    update_checkpoint(writer);
    atomic_store(&writer->receiver.consumed, end);
    feed_advance(writer->options.feed, &writer->receiver);
    return true;
}

/* ---- attaching to a stream of records ---- */

/** Empties the journal for a full resync, and drops the records that it has not written. A crash at any point leaves
 *  either the old journal, with a segment whose resync was interrupted, or one without a checkpoint. */
static enum mcomp_status reset_journal(struct journal_writer *writer, struct err *err)
{
    struct segment *segment = writer->options.segment;
    struct journal *journal = writer->options.journal;
    uint64_t position = segment_changes_end(segment);
    segment_relay_mark_dirty(segment);
    atomic_store(&writer->is_complete, false);
    enum mcomp_status code = journal_reset(journal, position, err);
    if (code != MCOMP_OK)
        return code;
    segment_relay_attach(segment, journal_get_info(journal)->id);
    node_state_set_journal(writer->options.state, journal_get_info(journal)->id);
    /* so that a missing journal is not mistaken for a new machine */
    node_state_save(writer->options.state, segment_info(segment).id);
    writer_init_flags(writer);
    writer->follower.state = (struct follower_state){0};
    atomic_store(&writer->follower.percent, 0);
    atomic_store(&writer->follower.is_full, false);
    atomic_store(&writer->damaged, false);
    atomic_store(&writer->receiver.consumed, position);
    log_line(LOG_INFO, "journal", "resync", "",
             "the journal has no checkpoint of this data, or no space for another one: it gets all data of the node");
    return MCOMP_OK;
}

static void open_gap(struct journal_writer *writer)
{
    /* A checkpoint that started during an interrupted resync lacks stripes that only this memory has, and that the next
     * resync may find equal. */
    journal_checkpoint_clear(writer->options.journal);
    writer->follower.state = (struct follower_state){.in_gap = !DEFECT(RESYNC_WITHOUT_GAP)};
}

/** Closes the gap that every resumed journal starts with. It is empty, because the journal lacks nothing. */
static enum mcomp_status close_gap(struct journal_writer *writer, struct err *err)
{
    struct journal *journal = writer->options.journal;
    if (!writer->follower.state.in_gap)
        return MCOMP_OK;
    set_stamp(writer, journal_next_location(journal)->position);
    enum mcomp_status code = journal_append(journal, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, NULL, 0, err);
    if (code == MCOMP_OK)
        code = writer_sync(writer, err);
    atomic_store(&writer->follower.is_full, writer_is_out_of_space(code, err));
    writer->follower.state.in_gap = code != MCOMP_OK;
    return code;
}

/** Marks the journal as outdated. It must never look complete while this process confirms records that it does not
 *  get. */
static enum mcomp_status end_journal(struct journal_writer *writer, struct err *err)
{
    struct journal_info info = *journal_get_info(writer->options.journal);
    info.outdated = !DEFECT(JOURNAL_NOT_ENDED);
    atomic_store(&writer->is_complete, false);
    enum mcomp_status code = journal_write_info(writer->options.journal, &info, err);
    if (code != MCOMP_OK)
        return code;
    segment_journal_detach(writer->options.segment);
    writer->follower.state = (struct follower_state){0};
    atomic_store(&writer->follower.is_full, false);
    atomic_store(&writer->receiver.consumed, segment_changes_end(writer->options.segment));
    log_line(
        LOG_WARN, "journal", "end", "",
        "the node's other process runs without a journal, so this one has none either until that is restarted with one");
    return MCOMP_OK;
}

/** Returns true if the journal must be emptied. Data of another history is dropped at once, because the primary may
 *  replace it only at its first contact. */
static bool needs_full_resync(const struct journal_writer *writer)
{
    uint64_t history = journal_get_stamp(writer->options.journal).history;
    if (history && history != writer->follower.next.history)
        return true;
    return !writer_has_usable_base(writer) || journal_follower_is_full(writer) ||
           !writer_has_space_for(writer, RESERVED_BASES - 1);
}

static bool attach(struct journal_writer *writer, enum journal_follower_start how)
{
    struct follower *follower = &writer->follower;
    enum mcomp_status code = MCOMP_OK;
    struct err err;
    follower->history = follower->next.history;
    follower->predecessor = follower->next.predecessor;
    writer->lsn_offset = follower->next.lsn - segment_changes_end(writer->options.segment);
    atomic_store(&writer->io_started_ns, clock_mono_ns());
    if (how == JOURNAL_FOLLOWER_END)
        code = end_journal(writer, &err);
    else if (how == JOURNAL_FOLLOWER_IN_SYNC)
        code = close_gap(writer, &err);
    else if (needs_full_resync(writer))
        code = reset_journal(writer, &err);
    else
        open_gap(writer);
    atomic_store(&writer->io_started_ns, 0);
    if (code != MCOMP_OK && !(how == JOURNAL_FOLLOWER_IN_SYNC && journal_follower_is_full(writer))) {
        writer_report_failure(writer, &err);
        return false;
    }
    follower->state.is_in_sync = how == JOURNAL_FOLLOWER_IN_SYNC && code == MCOMP_OK;
    follower->state.in_sync_from = segment_changes_end(writer->options.segment);
    segment_relay_enable(writer->options.segment, how != JOURNAL_FOLLOWER_END);
    atomic_store(&follower->has_ended, how == JOURNAL_FOLLOWER_END);
    if (code == MCOMP_OK)
        writer_clear_failure(writer);
    else /* the primary removes this backup, and its resync empties the journal */
        writer_report_failure(writer, &err);
    writer_publish_stamp(writer);
    update_checkpoint(writer);
    atomic_store(&follower->request, 0);
    feed_advance(writer->options.feed, &writer->receiver);
    return true;
}

/** Passes the primary's timeline to the journal, whose header gets it if it has changed. */
static void update_timeline(struct journal_writer *writer)
{
    LOCK_GUARD(&writer->lock);
    journal_set_mark_timeline(writer->options.journal, &writer->mark_timeline);
}

bool follower_write_pending(struct journal_writer *writer)
{
    atomic_store(&writer->has_request, false);
    update_timeline(writer);
    enum journal_follower_start how = atomic_load(&writer->follower.request);
    bool drops_records = how == JOURNAL_FOLLOWER_END || (how == JOURNAL_FOLLOWER_RESYNC && needs_full_resync(writer));
    if (how && (drops_records || !writer_has_records(writer)))
        return attach(writer, how);
    bool wanted = atomic_load(&writer->follower.wants_checkpoint);
    update_checkpoint(writer);
    bool may_write = !can_finish_checkpoint(&writer->follower.state), has_mark = may_write && attach_mark(writer);
    if (has_mark || (may_write && writer_has_records(writer)))
        return write_records(writer, has_mark);
    if (wanted != atomic_load(&writer->follower.wants_checkpoint))
        feed_notify(writer->options.feed);
    return false;
}
