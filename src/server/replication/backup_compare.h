/* SPDX-License-Identifier: Apache-2.0 */
/** The backup's side of a comparison (comparer.h). */
#ifndef SERVER_REPLICATION_BACKUP_COMPARE_H
#define SERVER_REPLICATION_BACKUP_COMPARE_H

#include "copies.pb-c.h"
#include "server/replication/comparer.h"

/** The stripes of one message that differ from the primary's. */
struct backup_mismatches {
    uint32_t count;
    uint32_t stripe[COMPARER_BATCH];
};

/** Applies the message's records, and compares each of its checksums at its offset among them. A mismatch is appended
 *  to `mismatches`, and has no other effect. Errors: those of segment_apply(), and INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status backup_apply_and_compare(struct segment *segment,
                                                      const Mcomp__Copies__V1__Records *message,
                                                      struct backup_mismatches *mismatches, struct err *err);

#endif
