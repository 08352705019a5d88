/* SPDX-License-Identifier: Apache-2.0 */
/** The process's record of a difference between its node's two copies.
 *
 *  A resync, a checkpoint or a client can make the copies equal again without making them right, so only an operator
 *  clears the record. It outlives roles and restarts: both processes store it in their state directories, and pass it
 *  on when they connect. All functions are thread-safe. */
#ifndef SERVER_REPLICATION_DIFFERENCE_H
#define SERVER_REPLICATION_DIFFERENCE_H

#include "config/config.h"
#include "copies.pb-c.h"
#include "mcomp.pb-c.h"

/** A zeroed struct means that no difference is recorded. */
struct copy_difference {
    uint64_t bytes;        /* Total size of the stripes that differed. */
    uint64_t first_offset; /* Offset of the first one in the node's data. */
    uint64_t found_ns;     /* When it was found, in ns since 1970. Only for display. */
};

/** Reads the record of an earlier process. Call it once, at startup. */
void difference_load(const struct config *config, uint32_t node, bool second);

/** Deletes the file of a process that is not running. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status difference_remove_file(const struct config *config, uint32_t node, bool second,
                                                    struct err *err);

struct copy_difference difference_get(void);

/** Replaces the record, and logs a new difference. Does not wait for the disk. */
void difference_set(const struct copy_difference *difference);

/** Returns a nonzero number that changes whenever the record does. */
uint64_t difference_version(void);

Mcomp__Copies__V1__Difference difference_to_wire(struct copy_difference difference);

/** Accepts NULL, which means that there is no difference. */
struct copy_difference difference_from_wire(const Mcomp__Copies__V1__Difference *message);

/** Sets status->comparison to a message with the record, which is valid until this thread's next call. */
void difference_fill_status(Mcomp__V1__StatusResult *status);

#endif
