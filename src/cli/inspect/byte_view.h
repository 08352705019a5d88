/* SPDX-License-Identifier: Apache-2.0 */
/** Read-only access to the bytes of either a live grid or a snapshot file. */
#ifndef CLI_INSPECT_BYTE_VIEW_H
#define CLI_INSPECT_BYTE_VIEW_H

#include "cli/cli.h"
#include "mcomp_region.h"
#include "storage/snapshot/file.h"

/** A byte source. Exactly one of `grid` and `reader` is set while it is open. */
struct byte_view {
    struct mcomp *grid;             /* Owned. */
    struct snapshot_reader *reader; /* Owned. */
    struct mcomp_region *region;    /* Owned, or NULL. Reads that touch this region of `grid` fail once it is gone. */
    uint32_t timeout_ms;
    uint64_t size, segment_size; /* In bytes. */
    uint64_t directory_end;      /* Address at which the region directory ends. */
    char name[64];               /* Display name, such as "grid demo" or "snapshot FILE". */
};

/** Opens a snapshot file, or the configured grid if `file` is NULL. Reports any error. On CLI_DONE, the caller must
 *  call byte_view_close(). */
MUST_CHECK enum cli_exit byte_view_open(struct byte_view *view, const struct cli *cli, const char *file);
void byte_view_close(struct byte_view *view);

/** Reads `length` bytes at `address`. The range must be within the view. */
MUST_CHECK enum mcomp_status byte_view_read(const struct byte_view *view, uint64_t address, void *bytes,
                                            uint64_t length, struct err *err);

#endif
