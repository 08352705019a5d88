/* SPDX-License-Identifier: Apache-2.0 */
/** The way from a node's primary to its partner, the other process of the node: fills its copy, keeps it equal, and knows what it has. docs/replication.md
 *
 *  The partner is a receiver of the feed (feed.h). While the table names a backup, nothing leaves this server before the backup has all records up to it, and
 *  has answered a message that was sent after it. A primary that is alone waits for nothing, and records changes only while the partner is being filled.
 *  A thread of its own sends and hears, over a connection of its own; the records wait in the segment's ring, so that no client can be in their way. */
#ifndef SERVER_REPLICATION_PRIMARY_H
#define SERVER_REPLICATION_PRIMARY_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/council/table.h"

struct primary;

struct primary_options {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;      /* of this process */
    /** The newest one, which names this process as primary. All zero: it has not heard of the council yet, and serves all the same. */
    struct council_row row;
    bool ended;                  /* two copies were switched off in this process: primary_end() */
    struct segment *segment;     /* borrowed; nobody uses it yet */
    struct feed *feed;           /* borrowed; of this segment */
    /** For council_member_wish(): BACKUP, OUT of the partner, or NOTHING; `seen` is the entry that it is about. On the partner's thread. */
    void (*wish)(void *arg, enum council_kind wish, uint64_t seen);
    void *arg;
};

enum primary_mode {
    PARTNER_ALONE,   /* it is not there, or does not follow */
    PARTNER_FILLING, /* it gets all bytes, and answers do not wait for it */
    PARTNER_HOLDING, /* they wait, and when it has what was answered before, it is to be the backup */
    PARTNER_PAIRED   /* it is the backup */
};

/** If the row names a backup, changes are recorded from now on, and the reign's records begin here: the backup has to have the same bytes
 *  (segment_follow_equal). Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status primary_open(struct primary **primary, const struct primary_options *options, struct err *err);

/** Start the thread, which connects at once, and one that fills the copy. Errors: those of pthread_create(3). */
MUST_CHECK enum mcomp_status primary_start(struct primary *primary, struct err *err);

/** There is a newer row; older ones are ignored. Without a backup, in the same reign, all that waits is confirmed at once. If it names another primary or
 *  another reign, nothing that waits is ever said, and the server must stop: feed_is_over(). A first reign after none is no other one. Any thread. */
void primary_set_row(struct primary *primary, const struct council_row *row);

/** After primary_stop(), when no thread changes the segment any more: does the partner have exactly the same bytes? Then, if the row names this process as
 *  backup, the segment can follow its new primary as it is: segment_follow_equal(). Otherwise it has to be filled. */
bool primary_is_equal(const struct primary *primary);

/** Two copies are switched off. The partner is left or, if it is the backup, taken out of the table, and never filled again; then the segment is an ordinary
 *  one. Of the home process only. Any thread; once more while that goes on changes nothing. */
void primary_end(struct primary *primary);

/** Is all of that done? Any thread. */
bool primary_has_ended(const struct primary *primary);

/** For people and tests. Any thread. */
enum primary_mode primary_mode(const struct primary *primary);

/** For people: bytes of the segment that the partner has while it is being filled. Any thread. */
uint64_t primary_filled(const struct primary *primary);

/** Take what the partner has said by now, which may confirm something. For a thread that looks for the answer itself (feed_ask): to wake the partner's takes
 *  longer. */
void primary_look(struct primary *primary);

/** The partner's thread looks for the answer from now on. */
void primary_look_no_more(struct primary *primary);

/** The server stops. If the partner is silent from now on, it is given up: changes are not recorded for it any more, so that no thread waits for room. NULL is
 *  allowed, here, for primary_stop() and for primary_free(). */
void primary_begin_stop(struct primary *primary);

/** End the thread. */
void primary_stop(struct primary *primary);

/** When no thread uses it any more. */
void primary_free(struct primary *primary);

#endif
