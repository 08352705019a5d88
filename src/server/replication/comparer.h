/* SPDX-License-Identifier: Apache-2.0 */
/** Compares the primary's copy with its backup's while clients keep working, and repairs the backup's on request. See
 *  docs/internals/replication.md.
 *
 *  A thread computes the checksums of a few stripes at a time. The record sender attaches them to its messages, and
 *  reports the backup's answers. A comparison starts whenever a backup has connected, and on request. */
#ifndef SERVER_REPLICATION_COMPARER_H
#define SERVER_REPLICATION_COMPARER_H

#include <stddef.h>

#include "mcomp.pb-c.h"
#include "storage/segment/changes/compare.h"

#define COMPARER_BATCH 16u /* Stripes per step. The backup applies no records while it compares them. */

struct comparer;
struct feed;

enum comparer_backup {
    COMPARER_NO_BACKUP,
    COMPARER_DISCONNECTED, /* The node has a backup, but cannot send it checksums now. */
    COMPARER_UNSUPPORTED,  /* The backup runs a version that cannot compare. */
    COMPARER_CONNECTED
};

struct comparer_options {
    struct segment *segment; /* borrowed */
    struct feed *feed;       /* borrowed */
    /** Asks the record sender to send. Called on the comparer's thread. */
    void (*wake)(void *arg);
    void *arg;
};

/** Creates a comparer without starting its thread. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status comparer_open(struct comparer **comparer, const struct comparer_options *options,
                                           struct err *err);

/** Errors: those of pthread_create(3). */
MUST_CHECK enum mcomp_status comparer_start(struct comparer *comparer, struct err *err);

/** Stops the thread, if it runs. The other functions may still be called. */
void comparer_stop(struct comparer *comparer);

/** Stops the thread and frees the comparer. Accepts NULL. */
void comparer_free(struct comparer *comparer);

/* ---- called by the owner of the record sender ---- */

/** Reports the backup's state. A change cancels the running comparison and drops its checksums. */
void comparer_set_backup(struct comparer *comparer, enum comparer_backup backup);

/** Copies the unsent checksums whose positions are at most `end`, in order, and returns their number. Call it after
 *  fetching the records before `end`, so that none of those can overtake a checksum of its stripe. */
uint32_t comparer_get_unsent(struct comparer *comparer, uint64_t end, struct data_checksum out[COMPARER_BATCH]);

/** Reports that the first `count` unsent checksums have been sent. */
void comparer_mark_sent(struct comparer *comparer, uint32_t count);

/** Reports that the backup has compared `count` more checksums, and which of their stripes differ. */
void comparer_report(struct comparer *comparer, uint32_t count, const uint32_t *mismatches, size_t mismatch_count);

/* ---- thread-safe ---- */

enum comparer_backup comparer_get_backup(struct comparer *comparer);

/** Requests a comparison that starts after this call, or polls the one for which this comparer has issued `ticket`.
 *  With `repair`, it overwrites the backup's stripes that differ, and then clears the recorded difference. */
void comparer_request(struct comparer *comparer, uint64_t ticket, bool repair, Mcomp__V1__CompareCopiesResult *result);

/** Returns true while a repair is in progress, and briefly afterwards, so that its requester can fetch the result. */
bool comparer_is_repairing(struct comparer *comparer);

/** Sets status->comparison, as difference_fill_status() does, and adds the result of the last comparison. */
void comparer_fill_status(struct comparer *comparer, Mcomp__V1__StatusResult *status);

#endif
