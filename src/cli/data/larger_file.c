/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/larger_file.h"

#include <errno.h>
#include <unistd.h>

#include "base/minmax.h"

#define SCAN_BYTES (64u << 10)

static enum mcomp_status read_file(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct source *source = self;
    ssize_t done = pread(source->fd, bytes, length, (off_t)address);
    return done == (ssize_t)length ? MCOMP_OK : err_sys(err, done < 0 ? errno : EIO, "cannot read %s", source->name);
}

static enum mcomp_status find_used(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err)
{
    uint8_t bytes[SCAN_BYTES];
    for (*at = from; *at < to;) {
        size_t length = MIN(to - *at, sizeof bytes), zeros = 0;
        if (read_file(self, *at, bytes, length, err) != MCOMP_OK)
            return err->code;
        while (zeros < length && bytes[zeros] == 0)
            zeros++;
        *at += zeros;
        if (zeros < length)
            break;
    }
    return MCOMP_OK;
}

static enum mcomp_status apply_move(void *arg, uint8_t *bytes, size_t *length, struct err *err)
{
    struct larger_file *file = arg;
    if (*length > file->end - file->address)
        *length = file->end - file->address;
    file->address += *length;
    return region_move_apply(&file->move, &file->old, file->address - *length, *length, bytes, err);
}

static struct region_source view_as_grid(struct source *source)
{
    return (struct region_source){.grid_bytes = source->length,
                                  .segment_bytes = source->length,
                                  .atomic_bytes = UINT64_MAX,
                                  .read = read_file,
                                  .find_used = find_used,
                                  .self = source};
}

bool larger_file_has_directory(struct source *source)
{
    struct region_directory directory;
    struct region_source file = view_as_grid(source);
    struct err ignored;
    if (source->length == TRANSFER_UNTIL_END || source->length == 0 || source->length % REGION_PAGE_BYTES ||
        region_directory_read(&directory, &file, &ignored) != MCOMP_OK)
        return false;
    region_directory_free(&directory);
    return true;
}

enum mcomp_status larger_file_fit(struct larger_file *file, struct source *source, struct mcomp *grid, struct err *err)
{
    uint64_t bytes = source->length;
    file->old = view_as_grid(source);
    if (bytes <= mcomp_total_size(grid) || !larger_file_has_directory(source))
        return MCOMP_OK;
    if (region_move_plan_smaller(&file->move, &file->old, bytes, mcomp_size(grid), mcomp_segment_size(grid),
                                 mcomp_total_nodes(grid) - mcomp_nodes(grid), err) != MCOMP_OK)
        return err_wrap(err, err->code, "cannot load %s", source->name);
    source->length = file->end = mcomp_total_size(grid);
    source->filter = apply_move;
    source->filter_arg = file;
    return MCOMP_OK;
}
