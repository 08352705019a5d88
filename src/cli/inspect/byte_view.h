/* SPDX-License-Identifier: Apache-2.0 */
/** Bytes that one looks at: those of the grid, or those that a snapshot file holds. */
#ifndef CLI_INSPECT_BYTE_VIEW_H
#define CLI_INSPECT_BYTE_VIEW_H

#include "cli/cli.h"
#include "storage/snapshot/file.h"

/** One of the two is there. Zeroed: neither. */
struct byte_view {
    struct mcomp *grid;              /* owned */
    struct snapshot_reader *reader;  /* owned */
    uint32_t timeout_ms;
    uint64_t size, segment_size;     /* bytes */
    char name[64];                   /* "grid demo", "snapshot FILE" */
};

/** file NULL: the grid of the configuration. Tells what is wrong; on CLI_DONE the caller calls byte_view_close(). */
MUST_CHECK enum cli_exit byte_view_open(struct byte_view *view, const struct cli *cli, const char *file);
void byte_view_close(struct byte_view *view);

/** The bytes [address, address+length), which lie in it. */
MUST_CHECK enum mcomp_status byte_view_read(const struct byte_view *view, uint64_t address, void *bytes, uint64_t length, struct err *err);

#endif
