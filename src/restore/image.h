/* SPDX-License-Identifier: Apache-2.0 */
/** What a grid gets from a snapshot: its bytes, and zeros behind them. If the grid has another shape since, core/regions/move.h tells what else changes. */
#ifndef RESTORE_IMAGE_H
#define RESTORE_IMAGE_H

#include "base/err.h"
#include "core/regions/move.h"
#include "storage/snapshot/file.h"

/** Belongs to one thread. */
struct image {
    struct snapshot_reader *reader; /* borrowed; NULL: all bytes are zero */
    struct region_move move;
    char problem[ERR_TEXT_BYTES];   /* what is wrong with regions in the new shape; empty: nothing */
};

/** reader: its array fits into the grid. Errors: RESOURCE_EXHAUSTED; DATA_LOSS: the file is damaged. The caller calls image_close() in any case. */
MUST_CHECK enum mcomp_status image_open(struct image *image, struct snapshot_reader *reader, uint64_t segment_size, uint32_t nodes, struct err *err);
void image_close(struct image *image);

/** [address, address + length) of the grid. Errors: as snapshot_reader_read(). */
MUST_CHECK enum mcomp_status image_read(struct image *image, uint64_t address, uint64_t length, uint8_t *buf, struct err *err);

#endif
