/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/journal/salvage.h"

#include <errno.h>

#include "base/clock.h"
#include "storage/journal/internal.h"

static bool is_damage(enum mcomp_status code, const struct err *err)
{
    return code == MCOMP_DATA_LOSS || (code != MCOMP_OK && err->sys_errno == EIO);
}

static void keep_first_damage(struct journal_scan *scan, const struct err *err)
{
    if (scan->damage.code == MCOMP_OK)
        scan->damage = *err;
}

static void rewind_to(struct journal *file, const struct journal_checkpoint *start)
{
    file->facts.base = start->base;
    file->facts.base_end = start->end;
    file->read = file->last_ns = 0;
    journal_rewind(file);
}

/** journal_read() returns the records in place, right after their block header. */
static const struct journal_block_header *header_of(const struct journal_block *block)
{
    return (const struct journal_block_header *)(const void *)block->records - 1;
}

/** Reads from this base on, and makes it the start of the usable part if the base itself is complete. */
static enum mcomp_status scan_from(struct journal_scan *scan, const struct journal_checkpoint *start, struct err *err)
{
    struct journal *file = scan->file;
    struct journal_block block;
    enum mcomp_status code;
    bool end;
    rewind_to(file, start);
    scan->blocks = scan->bytes = 0;
    while ((code = journal_read(file, &block, &end, err)) == MCOMP_OK && !end) {
        scan->blocks++;
        scan->bytes += header_of(&block)->length;
        scan->last_ns = journal_to_utc(file, block.time_ns);
    }
    if (code != MCOMP_OK && !is_damage(code, err))
        return code;
    uint64_t position = file->tip.next.position;
    if (code != MCOMP_OK) {
        keep_first_damage(scan, err);
        scan->lost_bytes = file->lost_position > position ? file->lost_position - position : 0;
        scan->lost_ns = journal_to_utc(file, file->lost_ns);
    }
    if (scan->blocks > 0 && position >= start->end)
        scan->start = *start;
    return MCOMP_OK;
}

/** Tries the newest base first. If the damage is inside it, an older base may still lead up to the damage. */
static enum mcomp_status find_usable_part(struct journal_scan *scan, struct err *err)
{
    const struct journal_info facts = scan->file->facts;
    struct journal_checkpoint newest = {.base = facts.base, .end = facts.base_end};
    bool base_was_in_lost_page = !facts.base.offset && scan->file->allows_damage && scan->file->header.file_bytes == 0;
    if (base_was_in_lost_page) /* it was the first base, so a replay from the first block includes it */
        newest.base.offset = JOURNAL_FIRST;
    enum mcomp_status code = newest.base.offset ? scan_from(scan, &newest, err) : MCOMP_OK;
    for (uint32_t i = 0; code == MCOMP_OK && !scan->start.base.offset && i < JOURNAL_STARTS && facts.start[i].base.offset; i++)
        if (facts.start[i].base.position < newest.base.position)
            code = scan_from(scan, &facts.start[i], err);
    scan->file->facts = facts;
    return code;
}

enum mcomp_status journal_scan(struct journal_scan *scan, const char *folder, const char *name, uint64_t expected_id, uint64_t expected_position,
                               struct err *err)
{
    *scan = (struct journal_scan){0};
    enum mcomp_status code = journal_open_damaged(&scan->file, folder, name, &scan->damage, err);
    if (is_damage(code, err)) {
        keep_first_damage(scan, err);
        return MCOMP_OK;
    }
    if (code != MCOMP_OK)
        return code;
    if (scan->file->facts.id == expected_id && journal_expect_position(scan->file, expected_position, err) != MCOMP_OK)
        keep_first_damage(scan, err);
    code = find_usable_part(scan, err);
    if (code != MCOMP_OK) {
        journal_close(scan->file);
        scan->file = NULL;
    }
    return code;
}

static enum mcomp_status copy_blocks(struct journal_scan *scan, struct journal *copy, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    rewind_to(scan->file, &scan->start);
    for (uint64_t i = 0; code == MCOMP_OK && i < scan->blocks; i++) {
        struct journal_block block;
        bool end;
        code = journal_read(scan->file, &block, &end, err);
        if (code == MCOMP_OK && end)
            code = err_set(err, MCOMP_DATA_LOSS, "the journal %s changed while it was read", scan->file->path);
        if (code == MCOMP_OK)
            code = journal_append_copy(copy, header_of(&block), err);
    }
    return code == MCOMP_OK ? journal_sync(copy, err) : code;
}

enum mcomp_status journal_copy_usable(struct journal_scan *scan, const char *folder, const char *name, uint64_t id, struct err *err)
{
    struct journal_info facts = scan->file->facts;
    uint64_t bytes = JOURNAL_FIRST + scan->bytes + JOURNAL_PAGE;
    struct journal *copy;
    MC_ASSERT(scan->start.base.offset != 0);
    facts.id = id;
    facts.base = (struct journal_location){.offset = JOURNAL_FIRST, .position = scan->start.base.position};
    facts.base_end = scan->start.end;
    facts.ended = false;
    facts.lags = true;
    for (uint32_t i = 0; i < JOURNAL_STARTS; i++) /* otherwise a time within the lost changes would show the data from before them */
        facts.start[i] = (struct journal_checkpoint){0};
    journal_info_add_base(&facts, &(struct journal_checkpoint){.base = facts.base, .end = facts.base_end, .since_ns = journal_now(scan->file)});
    enum mcomp_status code = journal_create(&copy, folder, name, bytes > JOURNAL_BYTES_MIN ? bytes : JOURNAL_BYTES_MIN, &facts, err);
    if (code != MCOMP_OK)
        return code;
    copy->clocks = scan->file->clocks; /* the blocks keep their times */
    code = copy_blocks(scan, copy, err);
    if (code == MCOMP_OK)
        code = journal_write_info(copy, &facts, err);
    journal_close(copy);
    return code;
}
