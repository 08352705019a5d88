/* SPDX-License-Identifier: Apache-2.0 */
/** Detects snapshots that would be mistaken for the grid's recent data. All functions block, and are thread-safe. */
#ifndef SNAPD_FILES_OUTDATED_H
#define SNAPD_FILES_OUTDATED_H

#include "snapd/snapd.h"

/** The rounds whose data the last restore has replaced: above `after`, and up to `last`. */
struct abandoned_rounds {
    uint32_t after, last;
};

/** `entries` are this node's files, newest first. If the restored one is not among them, all count as abandoned until
 *  there is a later one. */
struct abandoned_rounds outdated_find_abandoned(const struct snapd *snapd, const struct snapshot_entry *entries,
                                                size_t count);

static inline bool outdated_is_abandoned(struct abandoned_rounds rounds, uint32_t round)
{
    return rounds.after < round && round <= rounds.last;
}

/** The state of outdated_lacks_restored_data(). Zero-initialize it. */
struct restore_watch {
    uint64_t file; /* This and `round` identify the last restore that was seen. */
    uint32_t round;
    bool is_checked;
};

/** Returns true, once for each restore, if this node has neither the restored file nor a later snapshot. Call it
 *  periodically. It reports a restore only at the second call that sees it, so that a client which takes a snapshot
 *  itself goes first. It then blocks on the snapshot directory. */
bool outdated_lacks_restored_data(const struct snapd *snapd, struct restore_watch *watch);

/** Returns true if the file is abandoned. Sets `warning` as described for PullResult.warning. */
bool outdated_check_file(struct snapd *snapd, const char *name, char warning[ERR_TEXT_BYTES]);

#endif
