/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/detached.h"

#include "base/lock_guard.h"
#include "base/log.h"
#include "server/journal/writer_internal.h"
#include "storage/segment/changes/changes.h"

/** Returns true if the writer is detached now. */
static bool detach(struct journal_writer *writer)
{
    LOCK_GUARD(&writer->lock);
    if (writer->problem.code == MCOMP_OK || atomic_load(&writer->given_up))
        return false;
    if (!atomic_exchange(&writer->is_detached, true))
        log_line(LOG_WARN, "journal", "detach", "",
                 "the journal gets no more changes, so that the node's other process can be resynced and take over");
    return true;
}

void journal_writer_detach_if_failing(struct journal_writer *writer)
{
    const uint8_t *records;
    if (!atomic_load(&writer->refuses_changes) || !detach(writer))
        return;
    uint64_t end = atomic_load(&writer->receiver.consumed);
    end += segment_changes_get(writer->options.segment, end, writer->options.feed_capacity, &records);
    atomic_store(&writer->receiver.consumed, end);
    feed_advance(writer->options.feed, &writer->receiver);
}

bool journal_writer_needs_restart(const struct journal_writer *writer)
{
    return atomic_load(&writer->has_recovered);
}

void detached_probe_disk(struct journal_writer *writer)
{
    struct err err;
    bool works = journal_verify_file(writer->options.journal, &err) == MCOMP_OK &&
                 writer_write_header(writer, journal_get_info(writer->options.journal), &err) == MCOMP_OK;
    atomic_store(&writer->has_recovered, works);
}

void detached_request_checkpoint(struct journal_writer *writer, uint64_t position)
{
    uint64_t last_end;
    if (!journal_base_is_idle(writer->base, &last_end) || position < last_end || atomic_load(&writer->stopping))
        return;
    atomic_store(&writer->checkpoint_from, segment_changes_end(writer->options.segment));
    journal_base_begin(writer->base, JOURNAL_JOB_BASE, 0);
}
