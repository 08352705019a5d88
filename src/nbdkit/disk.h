/* SPDX-License-Identifier: Apache-2.0 */
/** The bytes of a grid as a disk: requests of any length in any number of threads, each cut into pieces that are under way side by side.
 *
 *  A write is done when it returns OK: it is in the memory of its nodes, outlives their servers' processes, and every later request sees it. Each piece
 *  (DISK_PIECE_BYTES at most, on one node) is atomic. A write that fails may have been done in part; but what of it has not happened by the next request
 *  for the same bytes never will, so that it cannot come behind the back of a later one. Requests for bytes that are being written wait for that. */
#ifndef NBDKIT_DISK_H
#define NBDKIT_DISK_H

#include <stdbool.h>
#include <stdint.h>

#include "mcomp_region.h"

#define DISK_PIECE_BYTES (64u << 10) /* of a write; the longest that a node carries out where it was received, if inline_max is the default */

struct disk;

/** What a disk wants of its surroundings. Called in the thread of a request that takes long. */
struct disk_host {
    bool (*wanted)(void);          /* may this request go on, or is the disk to end? Asked twice a second */
    void (*say)(const char *text); /* one line for people */
};

/** A disk on a region of a grid, or on a range of it (client/regions/range.h). Both stay the caller's and must live longer. timeout_ms: how long a node may
 *  leave a piece unanswered, as in mcomp.h.
 *  Owns: on OK, the caller gives *disk back with disk_close(). Errors: RESOURCE_EXHAUSTED. */
MCOMP_MUST_CHECK enum mcomp_status disk_open(struct disk **disk, struct mcomp *grid, struct mcomp_region *region, uint32_t timeout_ms,
                                             const struct disk_host *host, struct mcomp_error *error);

/** No request may be under way. NULL is allowed. */
void disk_close(struct disk *disk);

/** Reach the nodes that [address, address+length) lies on, so that they are known (same_memory in mcomp.h). One that does not answer within two seconds is
 *  named in a line for people. Errors: FAILED_PRECONDITION and others that do not pass. */
MCOMP_MUST_CHECK enum mcomp_status disk_greet(struct disk *disk, uint64_t address, uint64_t length, struct mcomp_error *error);

enum disk_action { DISK_READ, DISK_WRITE, DISK_ZERO };

/** Read to, or write from, `buffer`, which a DISK_ZERO does not need. Blocks. address: in the grid.
 *  Errors: as mcomp_read() and mcomp_txn_commit(); CANCELLED: it was not wanted any more; NOT_FOUND: the bytes belong to another region by now, or to
 *  none, and nothing was done with them since. */
MCOMP_MUST_CHECK enum mcomp_status disk_do(struct disk *disk, enum disk_action action, uint64_t address, void *buffer, uint32_t length,
                                           struct mcomp_error *error);

#endif
