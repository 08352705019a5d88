/* SPDX-License-Identifier: Apache-2.0 */
/** The data that a snapshot restores into a grid: its contents, padded with zeros. If the grid's shape has changed,
 *  regions move (core/regions/move.h). A recovery of only some nodes adds an overlay (placement.h). */
#ifndef RESTORE_IMAGE_H
#define RESTORE_IMAGE_H

#include "base/err.h"
#include "core/regions/move.h"
#include "restore/overlay.h"
#include "storage/snapshot/file.h"

/** A snapshot as seen by the target grid. Not thread-safe. */
struct image {
    struct snapshot_reader *reader; /* borrowed; NULL for an all-zero image */
    uint64_t segment_size;          /* segment size of the target grid */
    uint32_t initial_nodes;         /* the target grid's setting `nodes` */
    struct region_move move;
    struct overlay overlay;       /* applied after the move */
    bool file_is_damaged;         /* a read has failed because of the file */
    bool lacks_space;             /* `problem` would not arise in a grid of the snapshot's shape */
    char problem[ERR_TEXT_BYTES]; /* describes regions that cannot be restored, or is empty */
};

/** Opens the image of a snapshot for a grid of `node_count` nodes. Call image_close() even on failure. Errors:
 *  RESOURCE_EXHAUSTED; DATA_LOSS if the file is damaged; FAILED_PRECONDITION if the snapshot has data where this grid
 *  has its region directory; OUT_OF_RANGE if the grid is too small for its data. */
MUST_CHECK enum mcomp_status image_open(struct image *image, struct snapshot_reader *reader, uint64_t segment_size,
                                        uint32_t initial_nodes, uint32_t node_count, struct err *err);
void image_close(struct image *image);

/** Gives an all-zero image a region directory. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status image_set_directory(struct image *image, const struct region_directory *directory,
                                                 struct err *err);

/** Returns the number of nodes that a grid needs for the snapshot, which must fit into GRID_NODES_MAX of them. Further
 *  nodes get zeros. */
uint32_t image_node_count(const struct snapshot_reader *reader, uint64_t segment_size, uint32_t initial_nodes);

/** Returns a source for the image without its overlay. The image must not move. */
struct region_source image_source(struct image *image);

/** Reads the grid range [address, address + length) into `buf`. Errors: see snapshot_reader_read(). */
MUST_CHECK enum mcomp_status image_read(struct image *image, uint64_t address, uint64_t length, uint8_t *buf,
                                        struct err *err);

/** Finds the first page-aligned range at or after `address` in which the image may differ from the file. Returns its
 *  start, or UINT64_MAX if there is none. */
uint64_t image_next_changed_range(const struct image *image, uint64_t address, uint64_t *end);

#endif
