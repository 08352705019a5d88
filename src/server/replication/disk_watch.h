/* SPDX-License-Identifier: Apache-2.0 */
/** Decides when one of a node's two disks must be given up, and when it may be used again. Pure logic, without I/O or a
 *  clock.
 *
 *  A disk counts as hung only in comparison with the other one. If both stall, as when they share a storage system,
 *  removing one would not help, and would leave the node with one copy. */
#ifndef SERVER_REPLICATION_DISK_WATCH_H
#define SERVER_REPLICATION_DISK_WATCH_H

#include <stdbool.h>
#include <stdint.h>

/** What the primary sees at one health check. */
struct disk_sample {
    bool own_fails;         /* Its own journal refuses changes. */
    uint64_t own_busy_ns;   /* Age of its own write or sync in progress, or 0. */
    uint64_t own_sync_ns;   /* Duration of its own last sync if that was slow, or 0. */
    bool partner_is_behind; /* The partner has not synced all records that were sent. */
    bool partner_has_moved; /* It has synced some since the last check. */
};

/** Counts health checks rather than time, so that a pause of the primary itself does not make a disk look hung. Zero it
 *  to start. */
struct disk_watch {
    uint32_t partner_stalled; /* Consecutive checks in which only the partner's disk made no progress. */
    uint32_t own_stalled;     /* Likewise for the primary's disk. */
    uint32_t partner_grace;   /* Extra checks that the partner gets, because the primary's disk is slow too. */
    uint32_t own_grace;       /* Extra checks that the primary gets, because the partner's last sync was slow too. */
    uint32_t partner_waits;   /* Checks for which the partner's current sync has run. */
    bool own_is_late;
};
#define DISK_WATCH_CHECK_NS UINT64_C(100000000) /* interval between checks */

enum disk_verdict { DISKS_USABLE, DISK_OF_PARTNER_HANGS, DISK_OF_PRIMARY_HANGS, DISK_OF_PRIMARY_FAILS };

enum disk_verdict disk_watch_check(struct disk_watch *watch, const struct disk_sample *sample);

/** Keeps a process from being resynced until its disk has worked for a while, because each failure of a backup pauses
 *  clients. Zero it to start. */
struct disk_probation {
    uint64_t length_ns, until_ns;
};

/** Reports that the disk fails now. Call it repeatedly while that lasts. Times are monotonic. */
void disk_probation_report_failure(struct disk_probation *probation, uint64_t now_ns);

/** Returns the time until a resync may start, or 0. */
uint64_t disk_probation_remaining_ns(const struct disk_probation *probation, uint64_t now_ns);

#endif
