/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/disk_watch.h"

#include "base/minmax.h"
#include "base/test_defects.h"

/* While a sync of the primary has taken this long, the partner's disk does not count as hung. */
#define LATE_NS UINT64_C(1000000000)
/* A disk hangs if it alone is late for this many checks: 2 s for the partner's, and 3 s in all for the primary's. */
#define STALLED_CHECKS 20u
/* A partner may sync its header and an earlier block before the one that the primary waits for. */
#define GRACE_SYNCS 2u
#define GRACE_CHECKS_MAX 100u
#define PROBATION_FIRST_NS UINT64_C(10000000000)
#define PROBATION_LAST_NS UINT64_C(600000000000)
#define FORGIVEN_NS UINT64_C(3600000000000) /* After this long without a failure, the next one counts as the first. */

/** Returns the extra checks that a disk gets if the other one's last sync took `sync_ns`. */
static uint32_t count_grace_checks(uint64_t sync_ns)
{
    uint64_t checks = GRACE_SYNCS * sync_ns / DISK_WATCH_CHECK_NS;
    return (uint32_t)MIN(checks, GRACE_CHECKS_MAX);
}

enum disk_verdict disk_watch_check(struct disk_watch *watch, const struct disk_sample *sample)
{
    bool partner_stalls = sample->partner_is_behind && !sample->partner_has_moved;
    watch->partner_grace = count_grace_checks(sample->own_sync_ns);
    if (sample->partner_has_moved)
        watch->own_grace = count_grace_checks(watch->partner_waits * DISK_WATCH_CHECK_NS);
    watch->partner_waits = partner_stalls ? watch->partner_waits + 1 : 0;
    watch->own_is_late = sample->own_busy_ns >= LATE_NS && !DEFECT(STALL_REMOVES_BACKUP);
    watch->partner_stalled = partner_stalls && !watch->own_is_late ? watch->partner_stalled + 1 : 0;
    /* A slow partner does not move at every check, so a check without progress is not counted, but does not start over
     * either. */
    watch->own_stalled = watch->own_is_late ? watch->own_stalled + !partner_stalls : 0;
    bool has_error = sample->own_fails && !watch->own_is_late; /* a sync that hangs for long also counts as failed */
    if (watch->own_stalled >= STALLED_CHECKS + watch->own_grace)
        return DISK_OF_PRIMARY_HANGS;
    if (has_error && !partner_stalls)
        return DISK_OF_PRIMARY_FAILS;
    return watch->partner_stalled >= STALLED_CHECKS + watch->partner_grace && !DEFECT(HUNG_BACKUP_KEPT)
               ? DISK_OF_PARTNER_HANGS
               : DISKS_USABLE;
}

void disk_probation_report_failure(struct disk_probation *probation, uint64_t now_ns)
{
    if (probation->length_ns == 0 || now_ns >= probation->until_ns + FORGIVEN_NS)
        probation->length_ns = PROBATION_FIRST_NS;
    else if (now_ns >= probation->until_ns)
        probation->length_ns = MIN(2 * probation->length_ns, PROBATION_LAST_NS);
    probation->until_ns = now_ns + probation->length_ns;
}

uint64_t disk_probation_remaining_ns(const struct disk_probation *probation, uint64_t now_ns)
{
    return now_ns < probation->until_ns ? probation->until_ns - now_ns : 0;
}
