/* SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "base/minmax.h"
#include "storage/journal/internal.h"

#define READ_BYTES (UINT64_C(8) << 20)          /* size of a read, unless a block is longer */
#define INDEXED_READ_BYTES (UINT64_C(64) << 10) /* replaces READ_BYTES for a reader that skips blocks */
#define AHEAD_BYTES (UINT64_C(8) << 20)         /* read-ahead that is requested from the kernel */
/* how far to search for valid blocks after an invalid one, in addition to the length of the longest record */
#define SEARCH_BYTES (UINT64_C(4) << 20)

/* ---- blocks ---- */

/** Points *at to a range of the file, reading it into the buffer if necessary. The range must be within the file. */
static enum mcomp_status read_range(struct journal *journal, uint64_t offset, uint64_t bytes, const uint8_t **at,
                                    struct err *err)
{
    if (offset >= journal->buffer_at && offset + bytes <= journal->buffer_end) {
        *at = journal->buffer + (offset - journal->buffer_at);
        return MCOMP_OK;
    }
    uint64_t least = journal->unbuffered ? 0 : journal->index ? INDEXED_READ_BYTES : READ_BYTES;
    uint64_t length = MAX(bytes, least), rest = journal->bytes - offset, reused = 0;
    length = MIN(length, rest);
    if (offset >= journal->buffer_at && offset < journal->buffer_end && length <= journal->buffer_bytes) {
        reused = journal->buffer_end - offset;
        memmove(journal->buffer, journal->buffer + (offset - journal->buffer_at), reused);
    }
    journal->buffer_at = journal->buffer_end = 0;
    if (length > journal->buffer_bytes) {
        uint8_t *larger = aligned_alloc(JOURNAL_PAGE, length);
        if (!larger)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                           "out of memory for a block of %" PRIu64 " bytes of the journal %s", length, journal->path);
        free(journal->buffer);
        journal->buffer = larger;
        journal->buffer_bytes = length;
    }
    if (!journal_pread(journal->fd, journal->buffer + reused, length - reused, offset + reused)) {
        length = bytes; /* retry with the exact range, so that a bad sector after it does not fail this read */
        if (!journal_pread(journal->fd, journal->buffer, length, offset))
            return err_sys(err, errno, "read the journal %s", journal->path);
    }
    if (least == READ_BYTES)
        (void)posix_fadvise(journal->fd, (off_t)(offset + length), AHEAD_BYTES, POSIX_FADV_WILLNEED);
    journal->buffer_at = offset;
    journal->buffer_end = offset + length;
    *at = journal->buffer;
    return MCOMP_OK;
}

/** Sets *found to the header of one of this journal's blocks at `offset`, or NULL. Does not verify the checksum. */
static enum mcomp_status find_block(struct journal *journal, uint64_t offset, const struct journal_block_header **found,
                                    struct err *err)
{
    const uint8_t *at;
    *found = NULL;
    if (offset > journal->bytes - JOURNAL_PAGE)
        return MCOMP_OK;
    enum mcomp_status code = read_range(journal, offset, JOURNAL_PAGE, &at, err);
    const struct journal_block_header *block = (const void *)at;
    if (code == MCOMP_OK && block->magic == JOURNAL_BLOCK_MAGIC && block->id == journal->info.id &&
        block->length % JOURNAL_PAGE == 0 && block->length <= journal->bytes - offset &&
        block->length >= sizeof *block && block->bytes <= block->length - sizeof *block)
        *found = block;
    return code;
}

/** Sets *found to the block at `offset` if its checksum is valid, else to NULL. */
static enum mcomp_status load_block(struct journal *journal, uint64_t offset, const struct journal_block_header **found,
                                    struct err *err)
{
    const uint8_t *at;
    enum mcomp_status code = find_block(journal, offset, found, err);
    if (code != MCOMP_OK || !*found)
        return code;
    uint32_t length = (*found)->length;
    code = read_range(journal, offset, length, &at, err);
    *found = (const void *)at;
    if (code != MCOMP_OK || (*found)->length != length ||
        (*found)->checksum != crc32c(0, at + JOURNAL_CHECKED_FROM, length - JOURNAL_CHECKED_FROM))
        *found = NULL;
    return code;
}

/* ---- the chain ---- */

enum mcomp_status journal_load_block(struct journal *journal, const struct journal_location *location,
                                     const struct journal_block_header **found, struct err *err)
{
    enum mcomp_status code = load_block(journal, location->offset, found, err);
    if (code != MCOMP_OK || !*found)
        return code;
    if ((*found)->position != location->position || (*found)->previous_checksum != location->previous_checksum)
        *found = NULL;
    else if ((*found)->flags & ~JOURNAL_FLAGS_KNOWN)
        return err_set(err, MCOMP_UNIMPLEMENTED, "%s was written by a later version of mcomp (flags %" PRIx32 ")",
                       journal->path, (*found)->flags);
    if (*found && (*found)->time_ns > journal->until_ns && location->position >= journal->info.base_end) {
        *found = NULL;
        journal->reached_limit = true;
    }
    return MCOMP_OK;
}

static enum mcomp_status fail_damaged(const struct journal *journal, const struct journal_location *location,
                                      struct err *err)
{
    char time[CLOCK_TEXT_BYTES] = "its base";
    if (journal->last_ns)
        clock_format_utc(journal_to_utc(journal, journal->last_ns), time);
    return err_set(err, MCOMP_DATA_LOSS,
                   "the journal %s is damaged at offset %" PRIu64 ": all changes after %s are missing", journal->path,
                   location->offset, time);
}

/** Sets *truncated if the file ends at or in the block at `location`. The writer always leaves a free page after a
 *  block. */
static enum mcomp_status check_truncation(struct journal *journal, const struct journal_location *location,
                                          bool *truncated, struct err *err)
{
    const uint8_t *page;
    *truncated = location->offset > journal->bytes - JOURNAL_PAGE;
    enum mcomp_status code = *truncated ? MCOMP_OK : read_range(journal, location->offset, JOURNAL_PAGE, &page, err);
    if (code != MCOMP_OK || *truncated)
        return code;
    const struct journal_block_header *block = (const void *)page;
    *truncated = block->magic == JOURNAL_BLOCK_MAGIC && block->id == journal->info.id &&
                 block->position == location->position && block->length > journal->bytes - location->offset;
    return MCOMP_OK;
}

/** Searches past `location` for blocks that were written later, and raises *durable to the highest durable position
 *  that they record. Blocks from the same sync say nothing about each other's durability, so each block that is found
 *  extends the search. */
static enum mcomp_status find_later_blocks(struct journal *journal, const struct journal_location *location,
                                           uint64_t *durable, struct err *err)
{
    /* Small reads search only past one block. The header reveals wider damage within a second. */
    const uint64_t window =
        journal->index ? JOURNAL_STAGING_BYTES + JOURNAL_PAGE : SEARCH_BYTES + 2 * journal->info.redo_bytes;
    const uint64_t ring = journal->bytes - JOURNAL_FIRST_BLOCK_AT;
    uint64_t until = window;
    for (uint64_t distance = 0; distance < until && distance < ring; distance += JOURNAL_PAGE) {
        const struct journal_block_header *block;
        enum mcomp_status code =
            find_block(journal, JOURNAL_FIRST_BLOCK_AT + (location->offset - JOURNAL_FIRST_BLOCK_AT + distance) % ring,
                       &block, err);
        if (code != MCOMP_OK)
            return code;
        if (!block || block->position < location->position)
            continue;
        *durable = MAX(block->durable_position, *durable);
        if (block->position + block->bytes > journal->lost_position) {
            journal->lost_position = block->position + block->bytes;
            journal->lost_ns = block->time_ns;
        }
        /* stop here, or a reader could follow a running writer forever */
        if (journal->is_read_only && *durable > location->position)
            break;
        until = distance + block->length + window;
    }
    return MCOMP_OK;
}

/** Call when there is no valid block at `location`. Returns OK if that can be a write torn by a power cut. Returns
 *  DATA_LOSS if the header, a later block or journal_expect_position() shows that the missing data had been durable. */
static enum mcomp_status check_for_damage(struct journal *journal, const struct journal_location *location,
                                          struct err *err)
{
    const struct journal_header *header = &journal->header;
    uint64_t durable = MAX(header->synced_position, header->base_end);
    bool truncated;
    if (journal->reached_limit)
        return MCOMP_OK;
    durable = MAX(journal->expected_position, durable);
    journal->lost_position = durable;
    journal->lost_ns = durable == header->synced_position ? header->synced_ns : 0;
    enum mcomp_status code = check_truncation(journal, location, &truncated, err);
    if (code == MCOMP_OK)
        code = find_later_blocks(journal, location, &durable, err);
    if (code != MCOMP_OK)
        return code;
    return truncated || durable > journal->cursor.next.position ? fail_damaged(journal, location, err) : MCOMP_OK;
}

/** Sets *found if the gap that starts at `location` is closed by a JOURNAL_GAP_END block. */
static enum mcomp_status find_gap_end(struct journal *journal, struct journal_location location, bool *found,
                                      struct err *err)
{
    uint64_t read = journal->read;
    *found = false;
    for (;;) {
        const struct journal_block_header *block;
        struct journal_run run;
        if (journal_index_skip(journal, &location, true, &run))
            location = run.next;
        enum mcomp_status code = journal_load_block(journal, &location, &block, err);
        if (code != MCOMP_OK)
            return code;
        if (!block)
            return check_for_damage(journal, &location, err);
        journal_index_add(journal, &location, block);
        *found = block->flags & JOURNAL_GAP_END;
        if (*found)
            return MCOMP_OK;
        location = journal_location_after(&location, block);
        read += block->length;
        if (read > journal->bytes) /* the chain has a cycle */
            return fail_damaged(journal, &location, err);
    }
}

/** Moves the cursor past the blocks that the index rules out, and describes them in *out. Returns false if there are
 *  none. */
static bool skip_blocks(struct journal *journal, struct journal_block *out)
{
    struct journal_cursor *cursor = &journal->cursor;
    struct journal_run run;
    if (journal->read > journal->bytes || !journal_index_skip(journal, &cursor->next, cursor->in_gap, &run))
        return false;
    cursor->next = run.next;
    cursor->last = run.last;
    journal->read += run.length;
    journal->last_ns = run.time_ns;
    *out = (struct journal_block){
        .position = run.next.position, .time_ns = run.time_ns, .in_gap = cursor->in_gap, .mark = {run.mark}};
    return true;
}

static enum mcomp_status read_next(struct journal *journal, struct journal_block *out, bool *end, struct err *err)
{
    const struct journal_block_header *block;
    do {
        *end = true;
        enum mcomp_status code = journal_load_block(journal, &journal->cursor.next, &block, err);
        if (code == MCOMP_OK && !block)
            code = check_for_damage(journal, &journal->cursor.next, err);
        if (code != MCOMP_OK || !block)
            return code;
        if (block->flags & JOURNAL_GAP_BEGIN && !journal->cursor.in_gap) {
            code = find_gap_end(journal, journal->cursor.next, &journal->cursor.in_gap, err);
            if (code == MCOMP_OK && journal->cursor.in_gap)
                /* reload the block, since find_gap_end() has replaced the buffer */
                code = journal_load_block(journal, &journal->cursor.next, &block, err);
            if (code != MCOMP_OK || !journal->cursor.in_gap)
                return code;
        }
        journal->read += block ? block->length : 0;
        if (!block || journal->read > journal->bytes)
            return fail_damaged(journal, &journal->cursor.next, err);
        journal_index_add(journal, &journal->cursor.next, block);
        journal->cursor =
            (struct journal_cursor){.next = journal_location_after(&journal->cursor.next, block),
                                    .last = journal->cursor.next.offset,
                                    .in_gap = journal->cursor.in_gap && !(block->flags & JOURNAL_GAP_END)};
        journal->synced = journal->cursor;
        journal->durable_position = journal->cursor.in_gap ? journal->durable_position : journal->cursor.next.position;
        journal->last_ns = block->time_ns;
        *end = false;
    } while (block->flags & JOURNAL_WRAP);
    *out = (struct journal_block){.position = block->position,
                                  .time_ns = block->time_ns,
                                  .records = (const uint8_t *)(block + 1),
                                  .bytes = block->bytes,
                                  .in_gap = block->flags & JOURNAL_GAP_BEGIN,
                                  .paused = block->paused != 0};
    memcpy(out->mark, block->mark, sizeof out->mark);
    return MCOMP_OK;
}

enum mcomp_status journal_read(struct journal *journal, struct journal_block *out, bool *end, struct err *err)
{
    const struct journal_block_header *base;
    *end = journal->cursor.next.position >= journal->until_position;
    if (*end || skip_blocks(journal, out))
        return MCOMP_OK;
    enum mcomp_status code = read_next(journal, out, end, err);
    if (code == MCOMP_OK && !*end && out->bytes > journal->until_position - out->position)
        out->bytes = (size_t)(journal->until_position - out->position);
    bool ends = code == MCOMP_OK ? *end : code == MCOMP_DATA_LOSS;
    if (!ends || !journal->is_read_only || journal->reached_limit)
        return code;
    journal_drop_buffer(journal); /* the writer may have appended the next block since the buffer was filled */
    code = read_next(journal, out, end, err);
    if ((code == MCOMP_OK && (!*end || journal->reached_limit)) || (code != MCOMP_OK && code != MCOMP_DATA_LOSS))
        return code;
    if (code == MCOMP_OK && journal->info.outdated && journal->until_ns != UINT64_MAX)
        return err_set(err, MCOMP_OUT_OF_RANGE,
                       "the journal was switched off, and may lack the changes up to this time: choose an earlier one");
    struct err ignored;
    journal_drop_buffer(journal);
    if (journal_load_block(journal, &journal->info.base, &base, &ignored) == MCOMP_OK && base)
        return code;
    return err_set(err, MCOMP_OUT_OF_RANGE,
                   "the journal has just overwritten the changes of that time: try a later time");
}

enum mcomp_status journal_resume(struct journal *journal, uint64_t last, struct err *err)
{
    const struct journal_block_header *block;
    if (last == 0) {
        journal_rewind(journal);
        return MCOMP_OK;
    }
    enum mcomp_status code =
        last % JOURNAL_PAGE == 0 && last >= JOURNAL_FIRST_BLOCK_AT ? load_block(journal, last, &block, err) : MCOMP_OK;
    if (code != MCOMP_OK)
        return code;
    if (last % JOURNAL_PAGE != 0 || last < JOURNAL_FIRST_BLOCK_AT || !block ||
        block->position + block->bytes < journal->expected_position)
        return err_set(err, MCOMP_DATA_LOSS, "the journal %s is damaged: it lacks its last block, at offset %" PRIu64,
                       journal->path, last);
    const struct journal_location location = {.offset = last, .position = block->position};
    journal->cursor = journal->synced = (struct journal_cursor){.next = journal_location_after(&location, block),
                                                                .last = last,
                                                                .in_gap = true,
                                                                .stamp = journal_block_stamp(block)};
    journal->durable_position = block->durable_position;
    journal->now_ns = block->time_ns;
    journal->newest_mark_ns = block->newest_mark_ns;
    if (block->bytes == 0 && memcmp(&block->mark[0], &block->mark[1], sizeof block->mark[0]) == 0 &&
        !journal->info.salvaged && !journal->info.stale) {
        journal->idle_mark = block->mark[0];
        journal->idle_block_ns = block->time_ns;
    }
    journal_checkpoint_resume(journal, block);
    return MCOMP_OK;
}
