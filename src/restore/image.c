/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/image.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"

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
    uint64_t array = snapshot_reader_grid_bytes(source->reader), end = MIN(to, array), window;
    uint8_t *bytes = malloc(SNAPSHOT_CHUNK_BYTES);
    enum mcomp_status status = bytes ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    bool found = false;
    for (*at = from; status == MCOMP_OK && !found && *at < end;) {
        status = snapshot_reader_next(source->reader, *at, &window, err);
        *at = status == MCOMP_OK && window > *at ? window : *at;
        if (status != MCOMP_OK || *at >= end)
            break;
        uint64_t length = MIN(end - *at, SNAPSHOT_CHUNK_BYTES), zeros = 0;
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
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(source->reader);
    return (struct region_source){.grid_bytes = header->segment_size * snapshot_initial_nodes(header),
                                  .segment_bytes = header->segment_size,
                                  .atomic_bytes = UINT64_MAX,
                                  .read = read_bytes,
                                  .find_used = find_used_address,
                                  .self = source};
}

static enum mcomp_status plan_for_smaller_grid(struct image *image, uint32_t node_count, struct err *err)
{
    struct reader_context source = {.reader = image->reader};
    const struct region_source old = as_region_source(&source);
    enum mcomp_status status = region_move_plan_smaller(&image->move, &old, snapshot_reader_grid_bytes(image->reader),
                                                        image->segment_size * image->initial_nodes, image->segment_size,
                                                        node_count - image->initial_nodes, err);
    if (image->move.plain_count)
        snprintf(image->problem, sizeof image->problem, REGION_MOVE_WARNING, image->move.plain_count);
    return status == MCOMP_OK || status == MCOMP_NOT_FOUND ? MCOMP_OK
                                                           : err_wrap(err, status, "cannot restore the snapshot");
}

enum mcomp_status image_open(struct image *image, struct snapshot_reader *reader, uint64_t segment_size,
                             uint32_t initial_nodes, uint32_t node_count, struct err *err)
{
    *image = (struct image){.reader = reader, .segment_size = segment_size, .initial_nodes = initial_nodes};
    const Mcomp__Snapshot__V1__Header *header = reader ? snapshot_reader_header(reader) : NULL;
    if (header && snapshot_reader_grid_bytes(reader) > segment_size * node_count)
        return plan_for_smaller_grid(image, node_count, err);
    if (!header || (header->segment_size == segment_size && snapshot_initial_nodes(header) == initial_nodes))
        return MCOMP_OK;
    struct reader_context source = {.reader = reader};
    const struct region_source old = as_region_source(&source);
    uint32_t nodes = image_node_count(reader, segment_size, initial_nodes);
    enum mcomp_status status =
        region_move_plan(&image->move, &old, segment_size * initial_nodes, segment_size, nodes - initial_nodes, err);
    if (status == MCOMP_OK)
        status = region_move_check_target(&image->move, &old, err);
    image->lacks_space = status == MCOMP_FAILED_PRECONDITION || (status == MCOMP_OK && image->move.unplaced_name[0]);
    if (status == MCOMP_OK && image->move.unplaced_name[0])
        snprintf(image->problem, sizeof image->problem,
                 "the region %s cannot be used: it has to be on one node, and fits on none of them",
                 image->move.unplaced_name);
    if (status == MCOMP_OK || status == MCOMP_NOT_FOUND)
        return MCOMP_OK;
    if (source.status != MCOMP_OK || status == MCOMP_RESOURCE_EXHAUSTED)
        return status;
    if (status == MCOMP_ALREADY_EXISTS)
        return err_wrap(err, MCOMP_FAILED_PRECONDITION,
                        "the snapshot needs a grid with nodes = %u and its own segment_size",
                        (unsigned)snapshot_initial_nodes(header));
    snprintf(image->problem, sizeof image->problem, "the named regions are lost: %.400s", err->text);
    return MCOMP_OK;
}

enum mcomp_status image_set_directory(struct image *image, const struct region_directory *directory, struct err *err)
{
    image->move = (struct region_move){.begin = region_directory_start(directory),
                                       .end = directory->grid_bytes,
                                       .bytes = region_directory_encode(directory)};
    return image->move.bytes ? MCOMP_OK
                             : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
}

uint32_t image_node_count(const struct snapshot_reader *reader, uint64_t segment_size, uint32_t initial_nodes)
{
    uint64_t nodes = (snapshot_reader_grid_bytes(reader) + segment_size - 1) / segment_size;
    return (uint32_t)MAX(nodes, initial_nodes);
}

void image_close(struct image *image)
{
    region_move_free(&image->move);
    overlay_free(&image->overlay);
}

/* ---- the image without its overlay ---- */

static enum mcomp_status read_reshaped(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    struct image *image = self;
    uint64_t array = image->reader ? snapshot_reader_grid_bytes(image->reader) : 0;
    uint64_t stored = address >= array ? 0 : MIN(array - address, length);
    memset((uint8_t *)bytes + stored, 0, length - stored);
    enum mcomp_status status = stored ? snapshot_reader_read(image->reader, address, stored, bytes, err) : MCOMP_OK;
    if (status == MCOMP_OK && image->move.end) {
        struct reader_context source = {.reader = image->reader};
        const struct region_source old = {.read = read_bytes, .self = &source};
        status = region_move_apply(&image->move, &old, address, length, bytes, err);
    }
    image->file_is_damaged |= status == MCOMP_DATA_LOSS;
    return status;
}

/** Implements region_source.find_used. All bytes that the move changes count as used. */
static enum mcomp_status find_used_reshaped(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err)
{
    struct image *image = self;
    struct reader_context source = {.reader = image->reader};
    uint64_t moved_end, moved = region_move_next_range(&image->move, from, &moved_end);
    *at = to;
    enum mcomp_status status = image->reader ? find_used_address(&source, from, MIN(moved, to), at, err) : MCOMP_OK;
    image->file_is_damaged |= status == MCOMP_DATA_LOSS;
    return status;
}

struct region_source image_source(struct image *image)
{
    return (struct region_source){.grid_bytes = image->segment_size * image->initial_nodes,
                                  .segment_bytes = image->segment_size,
                                  .atomic_bytes = UINT64_MAX,
                                  .read = read_reshaped,
                                  .find_used = find_used_reshaped,
                                  .self = image};
}

/* ---- the final image ---- */

enum mcomp_status image_read(struct image *image, uint64_t address, uint64_t length, uint8_t *buf, struct err *err)
{
    const struct region_source base = image_source(image);
    enum mcomp_status status = read_reshaped(image, address, buf, length, err);
    return status == MCOMP_OK ? overlay_apply(&image->overlay, &base, address, length, buf, err) : status;
}

uint64_t image_next_changed_range(const struct image *image, uint64_t address, uint64_t *end)
{
    uint64_t patched_end, patched = overlay_next_range(&image->overlay, address, &patched_end),
                          moved = region_move_next_range(&image->move, address, end);
    if (moved <= patched)
        return moved;
    *end = patched_end;
    return patched;
}
