/* SPDX-License-Identifier: Apache-2.0 */
/** Which snapshots a folder keeps. Pure.
 *
 *  The clock on the wall is never asked how old a file is: files are counted from the newest round on, and the time of their cuts only tells which of them are
 *  of the same hour or day. So a clock that jumps removes nothing, and it makes no difference how often the choice is made, nor what was removed by earlier
 *  ones. */
#ifndef STORAGE_SNAPSHOT_RETENTION_H
#define STORAGE_SNAPSHOT_RETENTION_H

#include <stddef.h>
#include <stdint.h>

#include "storage/snapshot/file.h"

/** Why a file stays; 0: it goes. */
enum retention_reason {
    RETENTION_NEWEST = 1,  /* one of the newest `keep` of the schedule and administrators, or of one user: nobody pushes out what others need */
    RETENTION_HOURLY = 2,  /* the last of its hour (UTC), one of the last `hourly` that have a file */
    RETENTION_DAILY = 4,   /* the same for days */
    RETENTION_LOSS = 8,    /* the newest from before a loss of memory that the newest file tells of (losses.h) */
    RETENTION_DAMAGED = 16 /* for people to decide; such files do not count */
};

/** Say of each of the files, the newest first, why it stays: reasons[i] is a set of enum retention_reason. */
void retention_choose(const struct retention *retention, const struct snapshot_entry *entries, size_t count, uint8_t *reasons);

#endif
