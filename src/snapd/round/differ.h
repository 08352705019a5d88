/* SPDX-License-Identifier: Apache-2.0 */
/** The leader's state for differential snapshots: its last full file (the base), and how the current round relates to
 *  that. A restarted leader has no base. Used only on the director's thread.
 *
 *  A round calls differ_begin(), sets each node's token, calls differ_choose(), passes all responses to
 *  differ_add_pull(), and ends with differ_commit() or differ_abort(). */
#ifndef SNAPD_ROUND_DIFFER_H
#define SNAPD_ROUND_DIFFER_H

#include "config/config.h"
#include "core/snapshot/full_policy.h"
#include "snapd/exchange.h"
#include "storage/snapshot/file.h"

/** What a differential needs to know about its base. */
struct snapshot_summary {
    char name[SNAPSHOT_NAME_BYTES];
    uint32_t header_crc;
    uint64_t token[GRID_NODES_MAX]; /* each node's capture_stamp_token(); 0 beyond the last node */
    uint8_t *window_pages;          /* owned; stored pages of each window. NULL if the file cannot be a base */
};

enum round_kind { ROUND_KIND_UNDECIDED, ROUND_KIND_REQUESTED, ROUND_KIND_FULL, ROUND_KIND_DIFFERENTIAL };

struct differ {
    const struct config *config; /* borrowed */
    struct full_policy policy;
    struct snapshot_summary base;
    bool stamps_failed; /* a window has changed without a stamp, so all further rounds are full */

    /* The current round. */
    struct snapshot_summary current;
    struct round_time start;
    enum round_kind kind;
    struct snapshot_reader *reader; /* owned; the base's file, or NULL if the round has no valid base */
    uint64_t pages;                 /* pages of the snapshot; for a differential, after merging */
    bool has_changes;               /* some window was written since the base */
    uint64_t unstamped_change;      /* address of a window that differs from the base without one, or UINT64_MAX */
};

void differ_init(struct differ *differ, const struct config *config);
void differ_free(struct differ *differ);

/** Starts a round whose snapshot is called `name`. Opens the base, so call it before any node is frozen.
 *  The base is not used if its round is `spoiled_base`. */
void differ_begin(struct differ *differ, const char *name, uint32_t round, uint32_t spoiled_base, uint64_t now_ns);

/** Decides the kind of file after all `nodes` have cut, and sets up the writer for it. */
void differ_choose(struct differ *differ, uint32_t nodes, bool is_requested, struct snapshot_writer *writer);

/** Returns the round since which the nodes are to report changes, or 0. */
static inline uint32_t differ_base_round(const struct differ *differ)
{
    return differ->reader ? differ->policy.base.round : 0;
}

/** Accounts for a node's checked response to the Pull that began at `offset` in its segment.
 *  Errors: ABORTED if the round is a differential, and the node's token has changed. */
MUST_CHECK enum mcomp_status differ_add_pull(struct differ *differ, uint32_t node, uint64_t offset,
                                             const struct exchange_pull *pull, struct err *err);

/** Ends a round whose file is on disk and stores `file_pages`. Returns true if a full round must follow at once. */
bool differ_commit(struct differ *differ, uint64_t file_pages);

/** Ends a failed round. The base stays valid, because a round does not reset the record of changed pages. */
void differ_abort(struct differ *differ);

#endif
