/* SPDX-License-Identifier: Apache-2.0 */
/** Fits a file from `mcomp save 0 all` into a smaller grid, by moving its regions (core/regions/move.h). */
#ifndef CLI_DATA_LARGER_FILE_H
#define CLI_DATA_LARGER_FILE_H

#include "cli/data/source.h"
#include "core/regions/move.h"

/** Must start zeroed, and must not move. The owner frees `move`. */
struct larger_file {
    struct region_source old;
    struct region_move move;
    uint64_t address; /* grid address of the next piece */
    uint64_t end;     /* size of the grid */
};

/** Returns true if the source is a file that ends with a region directory. */
bool larger_file_has_directory(struct source *source);

/** If the source is longer than the grid and ends with a region directory, makes it yield the data in the grid's shape.
 *  Otherwise leaves it unchanged. Errors: OUT_OF_RANGE if the data does not fit; DATA_LOSS; those of read(2). */
MUST_CHECK enum mcomp_status larger_file_fit(struct larger_file *file, struct source *source, struct mcomp *grid,
                                             struct err *err);

#endif
