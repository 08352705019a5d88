/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/image.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/** Context for region_source callbacks. `status` distinguishes a damaged file from a damaged region directory. */
struct reader_context {
    struct snapshot_reader *reader;
    enum mcomp_status status;
};

static enum mcomp_status read_bytes(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    struct reader_context *source = self;
    source->status = snapshot_reader_read(source->reader, address, length, bytes, err);
    return source->status;
}

/** Implements region_source.find_used_address. Reads only the windows that the file stores. */
static enum mcomp_status find_used_address(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err)
{
    struct reader_context *source = self;
    uint64_t array = snapshot_reader_grid_bytes(source->reader), end = to < array ? to : array, window;
    uint8_t *bytes = malloc(SNAPSHOT_CHUNK_BYTES);
    enum mcomp_status status = bytes ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    bool found = false;
    for (*at = from; status == MCOMP_OK && !found && *at < end;) {
        status = snapshot_reader_next(source->reader, *at, &window, err);
        *at = status == MCOMP_OK && window > *at ? window : *at;
        if (status != MCOMP_OK || *at >= end)
            break;
        uint64_t length = end - *at < SNAPSHOT_CHUNK_BYTES ? end - *at : SNAPSHOT_CHUNK_BYTES, zeros = 0;
        status = snapshot_reader_read(source->reader, *at, length, bytes, err);
        while (status == MCOMP_OK && zeros < length && bytes[zeros] == 0)
            zeros++;
        *at += zeros;
        found = zeros < length;
    }
    *at = found ? *at : to;
    source->status = status;
    free(bytes);
    return status;
}

static struct region_source as_region_source(struct reader_context *source)
{
    return (struct region_source){.grid_bytes = snapshot_reader_grid_bytes(source->reader),
                                  .segment_bytes = snapshot_reader_header(source->reader)->segment_size, .atomic_bytes = UINT64_MAX, .read = read_bytes,
                                  .find_used = find_used_address, .self = source};
}

enum mcomp_status image_open(struct image *image, struct snapshot_reader *reader, uint64_t segment_size, uint32_t nodes, struct err *err)
{
    *image = (struct image){.reader = reader};
    const Mcomp__Snapshot__V1__Header *header = reader ? snapshot_reader_header(reader) : NULL;
    if (!header || (header->segment_size == segment_size && header->nodes == nodes))
        return MCOMP_OK;
    struct reader_context source = {.reader = reader};
    const struct region_source old = as_region_source(&source);
    enum mcomp_status status = region_move_plan(&image->move, &old, segment_size * nodes, segment_size, err);
    if (status == MCOMP_OK && image->move.unplaced_name[0])
        snprintf(image->problem, sizeof image->problem, "the region %s cannot be used: it has to be on one node, and fits on none of them",
                 image->move.unplaced_name);
    if (status == MCOMP_OK || status == MCOMP_NOT_FOUND)
        return MCOMP_OK;
    if (source.status != MCOMP_OK || status == MCOMP_RESOURCE_EXHAUSTED)
        return status;
    snprintf(image->problem, sizeof image->problem, "the named regions are lost: %.400s", err->text);
    return MCOMP_OK;
}

void image_close(struct image *image)
{
    region_move_free(&image->move);
}

static enum mcomp_status apply_moves(const struct image *image, uint64_t address, uint64_t length, uint8_t *buf, struct err *err)
{
    struct reader_context source = {.reader = image->reader};
    if (!image->move.end)
        return MCOMP_OK;
    const struct region_source old = as_region_source(&source);
    return region_move_apply(&image->move, &old, address, length, buf, err);
}

enum mcomp_status image_read(struct image *image, uint64_t address, uint64_t length, uint8_t *buf, struct err *err)
{
    uint64_t array = image->reader ? snapshot_reader_grid_bytes(image->reader) : 0;
    uint64_t stored = address >= array ? 0 : array - address < length ? array - address : length;
    memset(buf + stored, 0, length - stored);
    enum mcomp_status status = stored ? snapshot_reader_read(image->reader, address, stored, buf, err) : MCOMP_OK;
    if (status == MCOMP_OK)
        status = apply_moves(image, address, length, buf, err);
    return status;
}
