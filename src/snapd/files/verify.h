/* SPDX-License-Identifier: Apache-2.0 */
/** What the verifications of the newest and of labeled snapshots have in common. All functions are thread-safe. */
#ifndef SNAPD_FILES_VERIFY_H
#define SNAPD_FILES_VERIFY_H

#include "snapd/snapd.h"

#define VERIFY_PAUSE_MS 10 /* between two steps; limits a verification to 400 MiB/s */

/** Returns the time between two verifications of a file. */
uint64_t verify_period_ns(const struct config *config);

/** Like verify_period_ns(), but at most ten minutes. This is also the delay of the first verification. */
uint64_t verify_short_period_ns(const struct config *config);

/** Gives the calling thread a low priority for the CPU and the disk. */
void verify_lower_priority(void);

/** Checks up to 4 MiB, like snapshot_reader_scrub(). */
MUST_CHECK enum mcomp_status verify_step(struct snapshot_reader *reader, uint64_t *address, struct err *err);

/** Logs and records the damage if that is why a read from `reader` has failed with `err`. */
void verify_report_failure(struct snapd *snapd, const struct snapshot_reader *reader, const struct err *err);

/** Makes the next round that this process leads write a full file, if its base is the one with this name. */
void verify_spoil_base(struct snapd *snapd, const char *name);

#endif
