/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/journal/salvage.h"

#include <errno.h>

#include "base/clock.h"
#include "base/minmax.h"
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
    file->info.base = start->base;
    file->info.base_end = start->end;
    file->read = file->last_ns = 0;
    journal_rewind(file);
}

/** journal_read() returns the records in place, right after their block header. */
static const struct journal_block_header *block_header_of(const struct journal_block *block)
{
    return (const struct journal_block_header *)(const void *)block->records - 1;
}

/** Scans the journal from a checkpoint. If the checkpoint is complete, it becomes the start of the usable part. */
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
        scan->bytes += block_header_of(&block)->length;
        scan->last_ns = journal_to_utc(file, block.time_ns);
    }
    if (code != MCOMP_OK && !is_damage(code, err))
        return code;
    uint64_t position = file->cursor.next.position;
    if (code != MCOMP_OK) {
        keep_first_damage(scan, err);
        scan->lost_bytes = file->lost_position > position ? file->lost_position - position : 0;
        scan->lost_ns = journal_to_utc(file, file->lost_ns);
    }
    if (scan->blocks > 0 && position >= start->end)
        scan->start = *start;
    return MCOMP_OK;
}

/** Finds the usable part, trying the newest checkpoint first. If that is damaged, an older one may still give the data
 *  up to the damage. */
static enum mcomp_status find_usable_part(struct journal_scan *scan, struct err *err)
{
    const struct journal_info info = scan->file->info;
    struct journal_checkpoint newest = {.base = info.base, .end = info.base_end};
    bool base_was_in_lost_page = !info.base.offset && scan->file->allows_damage && scan->file->header.file_bytes == 0;
    /* the lost header page named the first checkpoint, so a replay from the first block includes it */
    if (base_was_in_lost_page)
        newest.base.offset = JOURNAL_FIRST_BLOCK_AT;
    enum mcomp_status code = newest.base.offset ? scan_from(scan, &newest, err) : MCOMP_OK;
    for (uint32_t i = 0;
         code == MCOMP_OK && !scan->start.base.offset && i < JOURNAL_CHECKPOINTS && info.checkpoints[i].base.offset;
         i++)
        if (info.checkpoints[i].base.position < newest.base.position)
            code = scan_from(scan, &info.checkpoints[i], err);
    scan->file->info = info;
    return code;
}

enum mcomp_status journal_scan(struct journal_scan *scan, const char *directory, const char *name, uint64_t expected_id,
                               uint64_t expected_position, struct err *err)
{
    *scan = (struct journal_scan){0};
    enum mcomp_status code = journal_open_damaged(&scan->file, directory, name, &scan->damage, err);
    if (is_damage(code, err)) {
        keep_first_damage(scan, err);
        return MCOMP_OK;
    }
    if (code != MCOMP_OK)
        return code;
    if (scan->file->info.id == expected_id && journal_expect_position(scan->file, expected_position, err) != MCOMP_OK)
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
            code = journal_append_copy(copy, block_header_of(&block), err);
    }
    return code == MCOMP_OK ? journal_sync(copy, err) : code;
}

enum mcomp_status journal_copy_usable(struct journal_scan *scan, const char *directory, const char *name, uint64_t id,
                                      struct err *err)
{
    struct journal_info info = scan->file->info;
    uint64_t bytes = JOURNAL_FIRST_BLOCK_AT + scan->bytes + JOURNAL_PAGE;
    struct journal *copy;
    MC_ASSERT(scan->start.base.offset != 0);
    info.id = id;
    info.base = (struct journal_location){.offset = JOURNAL_FIRST_BLOCK_AT, .position = scan->start.base.position};
    info.base_end = scan->start.end;
    info.outdated = false;
    info.opened_as = (struct journal_file_id){0};
    info.doubt = JOURNAL_DOUBT_NONE;
    info.may_lag = info.salvaged = true;
    /* Move the readable history to now. Otherwise a read at a time within the lost changes would return older data. */
    for (uint32_t i = 0; i < JOURNAL_CHECKPOINTS; i++)
        info.checkpoints[i] = (struct journal_checkpoint){0};
    journal_info_add_base(&info, &(struct journal_checkpoint){
                                     .base = info.base, .end = info.base_end, .since_ns = journal_now(scan->file)});
    enum mcomp_status code =
        journal_create(&copy, directory, name, MAX(bytes, JOURNAL_BYTES_MIN), JOURNAL_RESERVED, &info, err);
    if (code != MCOMP_OK)
        return code;
    copy->clocks = scan->file->clocks; /* the copied blocks keep their timestamps */
    code = copy_blocks(scan, copy, err);
    if (code == MCOMP_OK)
        code = journal_write_info(copy, &info, err);
    journal_close(copy);
    return code;
}
