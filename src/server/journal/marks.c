/* SPDX-License-Identifier: Apache-2.0 */
/* Queues the marks of a serving process, and decides when they are written.
 *
 * Once the journal ends with an idle block (journal_add_idle_mark), the marks of an idle grid only extend it in
 * memory. They are deferred until any node changes, a read of the past needs them, the marks stop, or JOURNAL_IDLE_NS
 * has passed. */
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/test_defects.h"
#include "server/journal/writer_internal.h"
#include "storage/segment/changes/changes.h"

static void dequeue_marks_locked(struct journal_writer *writer, uint32_t count)
{
    writer->mark_count -= count;
    memmove(&writer->marks[0], &writer->marks[count], writer->mark_count * sizeof writer->marks[0]);
    memmove(&writer->mark_tickets[0], &writer->mark_tickets[count],
            writer->mark_count * sizeof writer->mark_tickets[0]);
}

static bool is_deferred_locked(const struct journal_writer *writer, const struct journal_mark *mark)
{
    return mark->last_ns == writer->deferred_mark_ns;
}

static void queue_mark_locked(struct journal_writer *writer, uint64_t time_ns, bool idle, struct feed_ticket ticket)
{
    struct journal_mark *last = &writer->last_mark,
                        *newest = writer->mark_count ? &writer->marks[writer->mark_count - 1] : NULL;
    uint64_t position = segment_changes_end(writer->options.segment);
    bool same = last->first_ns && last->position == position && last->last_ns < time_ns;
    *last = (struct journal_mark){same ? last->first_ns : time_ns, time_ns, position};
    writer->grid_is_idle = idle && same;
    if (writer->grid_is_idle && atomic_load(&writer->ends_idle) && (!newest || is_deferred_locked(writer, newest))) {
        writer->deferred_mark_ns = time_ns;
        writer->marked_ns = clock_mono_ns();
    }
    if (newest && newest->position == position) {
        *newest = *last;
    } else {
        if (writer->mark_count == QUEUED_MARKS) /* the disk is behind: drop the oldest mark */
            dequeue_marks_locked(writer, 1);
        writer->marks[writer->mark_count++] = *last;
    }
    writer->mark_tickets[writer->mark_count - 1] = ticket;
}

/** Adds a mark's time to the timeline. Returns false unless it is the newest. */
static bool observe_mark(struct journal_writer *writer, uint64_t time_ns, uint64_t shift_ns, bool measured)
{
    LOCK_GUARD(&writer->lock);
    if (time_ns <= writer->newest_mark_ns)
        return false;
    /* A new leader raises the shift only to continue right after the previous mark. That mark may be in the partner's
     * journal. */
    bool follows_directly = !measured && (int64_t)(shift_ns - writer->mark_timeline.span[0].shift_ns) > 0;
    if (timeline_observe(&writer->mark_timeline, follows_directly ? time_ns - 1 : writer->newest_mark_ns, time_ns,
                         shift_ns, measured))
        atomic_fetch_add(&writer->timeline_version, 1);
    writer->newest_mark_ns = time_ns;
    return true;
}

bool journal_writer_add_mark(struct journal_writer *writer, uint64_t time_ns, uint64_t shift_ns, bool measured,
                             bool idle)
{
    uint64_t timeline_version = atomic_load(&writer->timeline_version);
    /* first, so that the backup has the timeline when it confirms the ticket */
    if (!observe_mark(writer, time_ns, shift_ns, measured))
        return false;
    struct feed *feed = writer->options.feed;
    bool needs_backup = writer->options.start.history && !DEFECT(UNCONFIRMED_MARK);
    const struct feed_ticket ticket =
        needs_backup ? feed_request(feed, feed_position(feed), false) : (struct feed_ticket){0};
    LOCK_GUARD(&writer->lock);
    /* a clock step must reach the disk */
    queue_mark_locked(writer, time_ns, idle && timeline_version == atomic_load(&writer->timeline_version), ticket);
    return true;
}

void journal_writer_repeat_mark(struct journal_writer *writer, uint64_t time_ns)
{
    LOCK_GUARD(&writer->lock);
    queue_mark_locked(writer, time_ns, false, (struct feed_ticket){0});
}

bool journal_writer_is_at_mark(struct journal_writer *writer)
{
    LOCK_GUARD(&writer->lock);
    return writer->last_mark.first_ns && writer->last_mark.position >= writer->marks_from &&
           writer->last_mark.position == segment_changes_end(writer->options.segment) &&
           !atomic_load(&writer->refuses_changes);
}

uint64_t journal_writer_newest_mark(struct journal_writer *writer, uint64_t *shift_ns)
{
    LOCK_GUARD(&writer->lock);
    *shift_ns = writer->mark_timeline.span[0].shift_ns;
    return writer->newest_mark_ns;
}

uint64_t journal_writer_mark_utc(struct journal_writer *writer, uint64_t time_ns)
{
    LOCK_GUARD(&writer->lock);
    return timeline_to_utc(&writer->mark_timeline, time_ns);
}

/** Stops replies from running ahead of the disk, as an idle block requires. Returns false if a change after position
 *  `end` may have been acknowledged already. */
static bool begin_idle_block(struct journal_writer *writer, uint64_t end)
{
    atomic_store(&writer->ends_idle, true);
    atomic_store(&writer->receiver.async_until_ns, writer->options.async); /* an expired deadline, or none */
    return segment_changes_end(writer->options.segment) == end;
}

bool writer_attach_marks(struct journal_writer *writer, uint64_t end)
{
    struct journal *journal = writer->options.journal;
    uint32_t put = 0, dequeued = 0;
    LOCK_GUARD(&writer->lock);
    for (; dequeued < writer->mark_count && put < JOURNAL_MARKS && writer->marks[dequeued].position <= end;
         dequeued++) {
        const struct journal_mark *mark = &writer->marks[dequeued];
        if (mark->position < writer->marks_from)
            continue;
        if (!feed_has_confirmed(writer->options.feed, &writer->mark_tickets[dequeued]))
            break;
        bool is_alone =
            writer->mark_count == 1 && mark->position == end && journal_next_location(journal)->position == end;
        /* an idle block delays a reply only if that could otherwise run ahead of the disk */
        bool replies_wait = !writer->options.async || atomic_load(&writer->ends_idle);
        if (is_alone && (writer->grid_is_idle || replies_wait) && begin_idle_block(writer, end))
            journal_add_idle_mark(journal, mark);
        else
            journal_add_mark(journal, mark);
        writer->shared_mark = *mark;
        writer->shared_mark.position += writer->lsn_offset;
        atomic_store(&writer->shared_mark_ns, mark->last_ns);
        writer->mark_written_ns = clock_mono_ns();
        if (!is_deferred_locked(writer, mark))
            writer->unsynced_mark_ns = writer->mark_written_ns;
        put++;
    }
    if (put)
        journal_set_mark_timeline(journal, &writer->mark_timeline);
    dequeue_marks_locked(writer, dequeued);
    return put > 0;
}

bool writer_marks_are_due(struct journal_writer *writer, uint64_t now_ns)
{
    LOCK_GUARD(&writer->lock);
    if (!writer->mark_count || writer->job != JOURNAL_JOB_NONE ||
        !feed_has_confirmed(writer->options.feed, &writer->mark_tickets[0]))
        return false;
    if (!writer->mark_written_ns || atomic_load(&writer->must_exit))
        return true;
    if (is_deferred_locked(writer, &writer->marks[0]))
        return now_ns >= writer->mark_written_ns + JOURNAL_IDLE_NS || now_ns >= writer->marked_ns + JOURNAL_HOLE_NS;
    /* asynchronous mode does not wait, because a power cut rolls back to a mark */
    return writer->options.async || now_ns >= writer->mark_written_ns + JOURNAL_MARK_NS / 2;
}

void writer_finish_marks(struct journal_writer *writer, bool is_synced)
{
    if (is_synced && writer->unsynced_mark_ns) {
        LOCK_GUARD(&writer->lock);
        if (writer->unsynced_mark_ns > writer->marked_ns)
            writer->marked_ns = writer->unsynced_mark_ns;
    }
    writer->unsynced_mark_ns = 0;
}

void writer_set_marks_from(struct journal_writer *writer, uint64_t position)
{
    pthread_mutex_lock(&writer->lock);
    writer->marks_from = position;
    writer->last_mark = (struct journal_mark){0};
    pthread_mutex_unlock(&writer->lock);
}
