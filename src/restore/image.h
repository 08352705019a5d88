/* SPDX-License-Identifier: Apache-2.0 */
/** The data that a snapshot restores into a grid: its contents, padded with zeros. If the grid's shape has changed, regions move (core/regions/move.h). */
#ifndef RESTORE_IMAGE_H
#define RESTORE_IMAGE_H

#include "base/err.h"
#include "core/regions/move.h"
#include "storage/snapshot/file.h"

/** A snapshot as seen by the target grid. Not thread-safe. */
struct image {
    struct snapshot_reader *reader; /* borrowed; NULL for an all-zero image */
    struct region_move move;
    char problem[ERR_TEXT_BYTES];   /* describes regions that are unusable in the new shape, or is empty */
};

/** Opens the image of a snapshot, which must fit into the grid. Call image_close() even on failure. Errors: RESOURCE_EXHAUSTED; DATA_LOSS if the file is
 *  damaged. */
MUST_CHECK enum mcomp_status image_open(struct image *image, struct snapshot_reader *reader, uint64_t segment_size, uint32_t nodes, struct err *err);
void image_close(struct image *image);

/** Reads the grid range [address, address + length) into `buf`. Errors: see snapshot_reader_read(). */
MUST_CHECK enum mcomp_status image_read(struct image *image, uint64_t address, uint64_t length, uint8_t *buf, struct err *err);

#endif
