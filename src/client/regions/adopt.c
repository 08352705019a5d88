/* SPDX-License-Identifier: Apache-2.0 */
/** Relocates the region directory after a grid was loaded with the contents of a grid of another size. */
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "client/regions/directory_access.h"
#include "core/regions/move.h"

#define PIECE_BYTES ((uint64_t)1 << 20) /* bytes copied per request */

static enum mcomp_status read_grid(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct region_call *call = self;
    enum mcomp_status status = mcomp_read(call->grid, address, bytes, length, call->timeout_ms, call->error);
    return status == MCOMP_OK ? status : err_set(err, status, "%s", call->error->text);
}

static enum mcomp_status find_used(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err)
{
    const struct region_call *call = self;
    enum mcomp_status status = region_find_used(call, from, to, at);
    return status == MCOMP_OK ? status : err_set(err, status, "%s", call->error->text);
}

/** Copies a region to its new address, which may overlap the old one, and zeroes the vacated range. */
static enum mcomp_status relocate_region(const struct region_call *call, const struct region_relocation *shift,
                                         uint8_t *buffer, uint64_t piece)
{
    enum mcomp_status status = MCOMP_OK;
    bool down = shift->to < shift->from;
    for (uint64_t done = 0; status == MCOMP_OK && done < shift->bytes; done += piece) {
        uint64_t length = MIN(shift->bytes - done, piece), at = down ? done : shift->bytes - done - length;
        status = mcomp_read(call->grid, shift->from + at, buffer, length, call->timeout_ms, call->error);
        if (status == MCOMP_OK)
            status = mcomp_write(call->grid, shift->to + at, buffer, length, call->timeout_ms, call->error);
    }
    uint64_t from = shift->from, end = from + shift->bytes; /* the old range, minus its overlap with the new one */
    from = down && from < shift->to + shift->bytes ? shift->to + shift->bytes : from;
    end = !down && end > shift->to ? shift->to : end;
    memset(buffer, 0, piece);
    for (; status == MCOMP_OK && from < end; from += piece)
        status = mcomp_write(call->grid, from, buffer, MIN(end - from, piece), call->timeout_ms, call->error);
    return status;
}

static enum mcomp_status relocate_regions(const struct region_call *call, const struct region_move *move)
{
    uint64_t max_message = mcomp_max_message(call->grid), piece = MIN(max_message, PIECE_BYTES);
    uint8_t *buffer = move->relocation_count ? malloc(piece) : NULL;
    enum mcomp_status status = MCOMP_OK;
    struct err err;
    if (move->relocation_count && !buffer) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return region_set_error(call, &err);
    }
    for (size_t i = 0; i < move->relocation_count && status == MCOMP_OK; i++)
        status = relocate_region(call, &move->relocations[i], buffer, piece);
    free(buffer);
    return status;
}

/** Applies the plan. The header is written last, since it makes the directory valid. The old directory is then
 *  zeroed. */
static enum mcomp_status apply_plan(const struct region_call *call, const struct region_move *move)
{
    static const uint8_t zeros[REGION_PAGE_BYTES];
    uint64_t header = region_header_address(move->end);
    enum mcomp_status status = relocate_regions(call, move);
    if (status == MCOMP_OK)
        status = mcomp_write(call->grid, move->begin, move->bytes, header - move->begin, call->timeout_ms, call->error);
    if (status == MCOMP_OK)
        status = mcomp_write(call->grid, header, move->bytes + (header - move->begin), REGION_PAGE_BYTES,
                             call->timeout_ms, call->error);
    for (uint64_t at = move->old_end; status == MCOMP_OK && at > move->old_begin; at -= REGION_PAGE_BYTES)
        if (at <= move->begin || at > move->end)
            status = mcomp_write(call->grid, at - REGION_PAGE_BYTES, zeros, REGION_PAGE_BYTES, call->timeout_ms,
                                 call->error);
    return status;
}

struct region_source region_grid_source(const struct region_call *call)
{
    return (struct region_source){.grid_bytes = mcomp_size(call->grid),
                                  .segment_bytes = mcomp_segment_size(call->grid),
                                  .atomic_bytes = mcomp_max_message(call->grid),
                                  .read = read_grid,
                                  .find_used = find_used,
                                  .self = (void *)call};
}

enum mcomp_status region_adopt_directory(const struct region_call *call, uint64_t bytes)
{
    struct region_directory existing;
    struct region_move move;
    struct err err;
    uint64_t grid_bytes = mcomp_size(call->grid), segment_bytes = mcomp_segment_size(call->grid);
    struct region_source old = region_grid_source(call);
    old.grid_bytes = old.segment_bytes = bytes;
    if (bytes < REGION_PAGE_BYTES || bytes % REGION_PAGE_BYTES || bytes > mcomp_total_size(call->grid))
        return MCOMP_OK;
    enum mcomp_status status = region_move_plan(&move, &old, grid_bytes, segment_bytes,
                                                mcomp_total_nodes(call->grid) - mcomp_nodes(call->grid), &err);
    if (status == MCOMP_NOT_FOUND)
        return MCOMP_OK;
    if (status != MCOMP_OK)
        return region_set_error(call, &err);
    if (move.end && bytes != grid_bytes)
        status = region_load_directory(call, &existing);
    else if (move.end) /* The grids have the same size, so the loaded directory is already in place. */
        status = MCOMP_NOT_FOUND;
    /* This grid has its own regions, so the loaded directory is treated as plain data. */
    if (status == MCOMP_OK && move.end)
        region_directory_free(&existing);
    else if (status == MCOMP_NOT_FOUND)
        status = region_move_check_target(&move, &old, &err) == MCOMP_OK ? apply_plan(call, &move)
                                                                         : region_set_error(call, &err);
    region_move_free(&move);
    return status;
}
