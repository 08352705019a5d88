/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/journal/scrub.h"

#include <errno.h>
#include <fcntl.h>

#include "base/minmax.h"
#include "storage/journal/internal.h"

#define READAHEAD_BYTES (UINT64_C(8) << 20) /* upper bound for the kernel's read-ahead */

/** Evicts a range from the page cache, so that the next read checks the disk. */
static void drop_cache(const struct journal *journal, uint64_t offset, uint64_t bytes)
{
    (void)posix_fadvise(journal->fd, (off_t)offset, (off_t)(bytes + READAHEAD_BYTES), POSIX_FADV_DONTNEED);
}

/** Verifies about `bytes` of blocks and advances *next, which is cleared at the end of the durable blocks. Returns the
 *  offset of a bad block, or 0. */
static uint64_t verify_blocks(struct journal *journal, struct journal_location *next, uint64_t bytes)
{
    const struct journal_header *header = &journal->header;
    uint64_t durable = MAX(header->synced_position, header->base_end), bad_offset = 0;
    for (uint64_t verified = 0; !bad_offset && next->position < durable;) {
        const struct journal_block_header *block;
        struct err err;
        if (verified >= bytes)
            return 0;
        enum mcomp_status code = journal_load_block(journal, next, &block, &err);
        /* this error does not indicate damage, so retry in the next step */
        if (code != MCOMP_OK && err.sys_errno != EIO)
            return 0;
        if (code == MCOMP_OK && block) {
            verified += block->length;
            *next = journal_location_after(next, block);
        } else {
            bad_offset = next->offset;
        }
    }
    *next = (struct journal_location){0};
    return bad_offset;
}

uint64_t journal_scrub_step(struct journal_scrub *scrub, const char *directory, const char *name, uint64_t bytes)
{
    struct journal *journal;
    /* errors are ignored here, since the writer checks the header and the path with journal_verify_file() */
    struct err ignored;
    if (journal_open_read_only(&journal, directory, name, &ignored) != MCOMP_OK)
        return 0;
    const struct journal_location *base = &journal->info.base;
    if (!scrub->next.offset || scrub->base_position != base->position)
        *scrub = (struct journal_scrub){.base_position = base->position, .next = *base};
    uint64_t start = scrub->next.offset;
    journal->unbuffered = true;
    drop_cache(journal, start, bytes);
    uint64_t bad_offset = start ? verify_blocks(journal, &scrub->next, bytes) : 0;
    drop_cache(journal, start, bytes);
    journal_close(journal);
    return bad_offset;
}
