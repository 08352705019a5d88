/* SPDX-License-Identifier: Apache-2.0 */
/** The primary's side of replication: resyncs the partner (the node's other process), streams changes to it, and tracks
 *  what it has confirmed. See docs/internals/replication.md.
 *
 *  The partner is a receiver of the feed (feed.h). While the table names a backup, no reply is sent until the backup
 *  has all records up to that reply and has acknowledged a later message. Without a backup, replies do not wait, and
 *  changes are recorded only during a resync. For data reads, a lease can replace the later message (read_lease.h).
 *  If both processes have a journal, the backup has a record only once it is on its disk.
 *  Replication has its own thread and connection, and records wait in the segment's ring, so clients cannot hold it
 *  up. */
#ifndef SERVER_REPLICATION_PRIMARY_H
#define SERVER_REPLICATION_PRIMARY_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/council/table.h"

struct comparer;
struct journal_writer;
struct primary;

struct primary_options {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side; /* Side of this process. */
    /** The newest row, which names this process as primary. All zero if it is serving before the council has
     *  answered. */
    struct council_row row;
    bool copies_disabled;           /* primary_disable_replication() was called earlier in this process. */
    struct segment *segment;        /* borrowed; not in use yet */
    struct feed *feed;              /* borrowed; the segment's feed */
    struct journal_writer *journal; /* borrowed; NULL without a journal */
    /** Passes a proposal to council_member_propose(): BACKUP, OUT for the partner, or NOTHING. `entry` is the entry
     *  that it is based on. Called on the replication thread. */
    void (*propose)(void *arg, enum council_kind proposal, uint64_t entry);
    /** Asks the process to give up its role, because its disk fails, hangs or has just recovered. Unless the disk
     * hangs, no reply is sent any more (feed_is_deposed()). Called once, on the replication thread, and only with a
     * journal. */
    void (*resign)(void *arg);
    void *arg;
};

enum primary_mode {
    PARTNER_ALONE,     /* The partner is unreachable or not following. */
    PARTNER_RESYNCING, /* A resync is in progress. Replies do not wait for the partner. */
    PARTNER_HOLDING,   /* Replies wait for the partner. It becomes the backup once it has caught up. */
    PARTNER_PAIRED     /* The partner is the backup. */
};

/** Creates the primary. If the row names a backup, starts recording the epoch's changes; the backup must have identical
 *  data (segment_follow_in_sync()). Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status primary_open(struct primary **primary, const struct primary_options *options,
                                          struct err *err);

/** Starts the replication thread, which connects at once, and the threads that resync and compare. Errors: those of
 *  pthread_create(3). */
MUST_CHECK enum mcomp_status primary_start(struct primary *primary, struct err *err);

/** Applies a newer row; older ones are ignored. If it removes the backup, all waiting replies are released. If it names
 *  another primary or epoch, they are never sent and the server must stop (feed_is_deposed()). The first epoch after
 *  none does not count as a change.
 *  Thread-safe. */
void primary_set_row(struct primary *primary, const struct council_row *row);

/** Returns true if the partner has identical data, so that this process can become the backup without a resync
 *  (segment_follow_in_sync()).
 *  Call it after primary_stop(), when no thread writes to the segment. */
bool primary_partner_is_identical(const struct primary *primary);

/** Disables replication: drops the partner, removing it from the council's table if it is the backup, and marks the
 *  segment as unreplicated. Home process only. Thread-safe and idempotent. */
void primary_disable_replication(struct primary *primary);

/** Returns true once primary_disable_replication() has completed. Thread-safe. */
bool primary_replication_is_disabled(const struct primary *primary);

/** Returns true once primary_options.resign has been called. Thread-safe. */
bool primary_has_resigned(const struct primary *primary);

/** Returns the replication state, for status output and tests. Thread-safe. */
enum primary_mode primary_mode(const struct primary *primary);

/** Returns true if a backup is connected and grants read leases, for status output. Thread-safe. */
bool primary_gets_leases(const struct primary *primary);

/** Returns true if the partner, when it last connected, accepted records that hold updates. Thread-safe. */
bool primary_partner_computes_updates(const struct primary *primary);

/** Returns true if the partner is not resynced because its journal has acknowledged changes that this process lacks.
 *  Returns false again once the partner is unreachable. Thread-safe. */
bool primary_is_behind_partner(const struct primary *primary);
#define PRIMARY_BEHIND_TEXT                                                                                                                           \
    "the node's other process has acknowledged changes that this one lacks, perhaps because one of them runs on an old disk: stop the process whose " \
    "data is to be given up, and run 'mcompd --reset' for it"

/** What the primary knows about its partner, for status output. */
struct primary_partner_status {
    bool has_journal;             /* The partner has a journal that can be replayed. */
    uint32_t recent_resyncs;      /* Resyncs started in the last hour, up to PRIMARY_RESYNCS_COUNTED. */
    char refusal[ERR_TEXT_BYTES]; /* Why the partner has refused the last connection, or empty. */
    enum reason reason;           /* The code for `refusal`. */
};
#define PRIMARY_RESYNCS_COUNTED 16u

/** Thread-safe. */
void primary_get_partner_status(struct primary *primary, struct primary_partner_status *status);

/** Returns how many bytes the current resync has covered, for status output. Thread-safe. */
uint64_t primary_resynced_bytes(const struct primary *primary);

/** Returns the primary's comparer, which is valid until primary_free(). */
struct comparer *primary_comparer(const struct primary *primary);

/** Processes any acknowledgements from the partner on the calling thread. For threads that busy-poll after
 *  feed_request(), which is faster than waking the replication thread. */
void primary_poll_acks(struct primary *primary);

/** Hands the reading of acknowledgements back to the replication thread. */
void primary_stop_polling(struct primary *primary);

/** Prepares for shutdown. From now on an unresponsive partner is abandoned, so that no writer blocks on a full ring.
 *  Accepts NULL, as do primary_stop() and primary_free(). */
void primary_begin_stop(struct primary *primary);

/** Stops the threads of primary_start(). */
void primary_stop(struct primary *primary);

/** Frees the primary. No thread may still be using it. */
void primary_free(struct primary *primary);

#endif
