/* SPDX-License-Identifier: Apache-2.0 */
/** This process's replica of the label table, and the files that retention must therefore keep.
 *
 *  The replica is the merge of the directory's label files and of what the process has seen since it started. Whenever
 *  it may be incomplete, retention keeps all requested files in question until the next synchronization with every
 *  node. All functions are thread-safe, and may block on the disk. */
#ifndef SNAPD_LABELS_STORE_H
#define SNAPD_LABELS_STORE_H

#include "snapd/snapd.h"
#include "storage/snapshot/labels.h"

#define LABEL_HOLD_NS UINT64_C(60000000000) /* how long another process's hold lasts unless it is renewed */

/** The store calls these on any thread, with its lock held. */
struct label_store_callbacks {
    void (*request_sync)(struct snapd *snapd);      /* the replica may be incomplete */
    void (*request_retention)(struct snapd *snapd); /* files may no longer need to be kept */
};

/** Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status label_store_create(struct label_store **store, struct snapd *snapd,
                                                struct label_store_callbacks callbacks, struct err *err);

/** Accepts NULL. */
void label_store_free(struct label_store *store);

/** Copies the replica to *table, which the caller frees even after an error. Errors: those of label_table_load(). */
MUST_CHECK enum mcomp_status label_store_read(struct label_store *store, struct label_table *table, struct err *err);

/** Merges records into the replica, and makes it durable. A damaged file is never overwritten.
 *  Errors: those of label_table_load() and label_table_save(). */
MUST_CHECK enum mcomp_status label_store_merge(struct label_store *store, const struct label_table *records,
                                               struct err *err);

/** Returns the digest of the replica as it was last read. */
uint32_t label_store_digest(struct label_store *store);

/** Treats the replica as incomplete if another process has a different digest. */
void label_store_compare(struct label_store *store, uint32_t digest);

/** Returns true if the replica may be incomplete. *ticket is for label_store_confirm(). */
bool label_store_needs_sync(struct label_store *store, uint64_t *ticket);

/** Records that a synchronization with every node has succeeded, which began after the ticket was issued. */
void label_store_confirm(struct label_store *store, uint64_t ticket);

/** Keeps the requested files from `round` on for LABEL_HOLD_NS. Round 0 ends the hold. */
void label_store_hold(struct label_store *store, uint32_t round);

/** Sets the fields of *retention that concern labels. It then points to *table, which the caller frees. */
void label_store_protect(struct label_store *store, struct retention *retention, struct label_table *table);

#endif
