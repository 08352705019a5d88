/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/journal/checkpoint.h"

#include <string.h>

#include "storage/journal/internal.h"

/** Returns true if a checkpoint starts at `begin` and has not become the base yet. */
static bool is_unfinished(const struct journal_location *begin, const struct journal_info *info)
{
    return begin->offset != 0 && (info->base.offset == 0 || begin->position > info->base.position);
}

void journal_checkpoint_begin(struct journal *journal)
{
    journal->cursor.checkpoint = journal->cursor.next;
    journal->cursor.checkpoint_stripe = 0;
    if (journal->cursor.next.offset == journal->synced.next.offset)
        journal->synced = journal->cursor;
}

void journal_checkpoint_clear(struct journal *journal)
{
    journal->cursor.checkpoint = journal->synced.checkpoint = (struct journal_location){0};
    journal->cursor.checkpoint_stripe = journal->synced.checkpoint_stripe = 0;
}

void journal_checkpoint_advance(struct journal *journal, uint32_t next_stripe)
{
    if (next_stripe > journal->cursor.checkpoint_stripe)
        journal->cursor.checkpoint_stripe = next_stripe;
}

bool journal_checkpoint_get(const struct journal *journal, struct journal_location *begin, uint32_t *next_stripe)
{
    bool found = is_unfinished(&journal->cursor.checkpoint, &journal->info);
    *begin = found ? journal->cursor.checkpoint : (struct journal_location){0};
    *next_stripe = found ? journal->cursor.checkpoint_stripe : 0;
    return found;
}

struct journal_stored_location journal_checkpoint_encode(const struct journal *journal, const struct journal_info *info)
{
    const struct journal_location *begin = &journal->synced.checkpoint;
    const struct journal_stored_location stored = {
        .offset = begin->offset, .position = begin->position, .previous_checksum = begin->previous_checksum};
    /* After a power cut, the blocks of an open gap are overwritten, so the header must not point into one. */
    bool may_be_in_gap = journal->synced.in_gap && memcmp(&stored, &journal->header.unfinished, sizeof stored) != 0;
    return is_unfinished(begin, info) && !may_be_in_gap ? stored : (struct journal_stored_location){0};
}

bool journal_checkpoint_needs_header(const struct journal *journal)
{
    const struct journal_stored_location stored = journal_checkpoint_encode(journal, &journal->info);
    return memcmp(&stored, &journal->header.unfinished, sizeof stored) != 0;
}

void journal_checkpoint_resume(struct journal *journal, const struct journal_block_header *last)
{
    const struct journal_stored_location *stored = &journal->header.unfinished;
    /* the block precedes the checkpoint, so its stripe number belongs to an earlier one */
    if (last->position + last->bytes <= stored->position)
        return;
    journal->cursor.checkpoint = (struct journal_location){stored->offset, stored->position, stored->previous_checksum};
    journal->cursor.checkpoint_stripe = last->checkpoint_stripe;
    journal->synced = journal->cursor;
}
