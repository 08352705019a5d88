/* SPDX-License-Identifier: Apache-2.0 */
/** Snapshot retention policy: selects the files to keep in a directory. Performs no I/O.
 *
 *  The policy never reads the wall clock. It counts files from the newest round backwards, and uses their cut times
 *  only to group them by hour or day. So a clock jump deletes nothing, and the result does not depend on how often the
 *  policy runs or on what earlier runs deleted. */
#ifndef STORAGE_SNAPSHOT_RETENTION_H
#define STORAGE_SNAPSHOT_RETENTION_H

#include <stddef.h>
#include <stdint.h>

#include "storage/snapshot/file.h"

/** Reasons for keeping a snapshot file. A file with none is deleted. */
enum retention_reason {
    /* Among the newest `keep`. A requested file competes only with those of the same user, and a periodic one with
     * periodic ones and those of SNAPSHOT_ANY_USER. */
    RETENTION_NEWEST = 1,
    RETENTION_HOURLY = 2, /* the last full file of its UTC hour, for the latest `hourly` hours that have one */
    RETENTION_DAILY = 4,  /* the last full file of its UTC day, for the latest `daily` days that have one */
    RETENTION_LOSS = 8,   /* the last file before a memory loss listed in the newest file (losses.h) */
    /* The file is damaged, and is left for the operator; it counts toward no limit. A differential that only lacks an
     * intact base stays until it would be deleted anyway. */
    RETENTION_DAMAGED = 16,
    RETENTION_BASE = 32,     /* the base of a retained differential */
    RETENTION_FALLBACK = 64, /* one of the two newest full files, unless `keep` is 1 */
    RETENTION_PINNED = 128   /* the file retention.restored, or one that has or may have a label */
};

/** Sets reasons[i] to the enum retention_reason flags for entries[i]. The entries must be sorted newest first. */
void retention_choose(const struct retention *retention, const struct snapshot_entry *entries, size_t count,
                      uint8_t *reasons);

#endif
