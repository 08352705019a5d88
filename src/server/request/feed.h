/* SPDX-License-Identifier: Apache-2.0 */
/** The records of all changes, and their receivers: the node's second process, or its journal. docs/replication.md
 *
 *  No reply leaves before each awaited receiver has the records of what it says. So whatever sends something asks first (feed_ask), and sends it when that is
 *  confirmed. While no receiver is awaited, a ticket is confirmed at once. Changes are recorded as long as any receiver takes them.
 *  A receiver may allow replies to be a moment ahead of it (lax_until_ns). */
#ifndef SERVER_REQUEST_FEED_H
#define SERVER_REQUEST_FEED_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct feed;

/** Something that takes the records of all changes. Zeroed, but for what its owner sets before feed_add(). */
struct receiver {
    /** Something waits for it. Any thread. spins: that thread looks for the answer itself. */
    void (*hurry)(struct receiver *receiver, bool spins);
    bool needs_all;            /* also changes to bytes that it lacks until it is filled */
    _Atomic uint64_t taken;    /* it needs no records before this. The ring keeps what one of them needs */
    _Atomic uint64_t has;      /* it has the records before this for good */
    _Atomic uint64_t answered; /* questions. UINT64_MAX: it need not answer any */
    _Atomic uint64_t lax_until_ns; /* of clock_coarse_ns(): until then, only feed_wait() and feed_ask_all() wait for it. 0: replies always do */
    /* private to feed.c */
    _Atomic bool awaited;      /* replies wait for it */
    bool takes;                /* between feed_begin() and feed_end() */
    struct receiver *next;
};

/** What a reply waits for. Zeroed: nothing. */
struct feed_ticket {
    uint64_t position; /* of records */
    uint64_t question; /* to each receiver. For the second process it means: is this one still the primary? */
};

struct feed_options {
    const struct config *config; /* borrowed */
    struct segment *segment;     /* borrowed; not in use yet */
    struct changes_ring *ring;   /* borrowed, of feed_room() bytes. NULL: there is none */
    /** More is confirmed, or nothing will be. On the thread that calls feed_advance() or feed_tell(). */
    void (*confirmed)(void *arg);
    void *arg;
};

/** Bytes of records that a receiver may not have yet; when there are so many, writers wait. */
uint64_t feed_room(const struct config *config);

/** Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status feed_open(struct feed **feed, const struct feed_options *options, struct err *err);
/** When no thread uses it any more. NULL is allowed. */
void feed_close(struct feed *feed);

/* ---- receivers ---- */

/** Before the segment is in use. The receiver is borrowed until feed_close(). */
void feed_add(struct feed *feed, struct receiver *receiver);

/** Record for this receiver, too. Returns where its records begin. has_all: it has the same bytes now, and the segment is not in use yet. Otherwise it is to be
 *  filled; one at a time. Takes a moment. */
uint64_t feed_begin(struct feed *feed, struct receiver *receiver, bool has_all);

/** It takes no more records. If there is no other one, changes are not recorded any more. */
void feed_end(struct feed *feed, struct receiver *receiver);

/** The same for good: changes still count in feed_position(), so that it can be seen whether there was one after the last that the receiver has. Any thread. */
void feed_abandon(struct feed *feed, struct receiver *receiver);

/** `taken`, `has` or `answered` has grown: drop records, and wake what waits. The receiver's thread. */
void feed_advance(struct feed *feed, struct receiver *receiver);

/** Replies wait for the receiver from now on. Returns a position: all that was sent without it is in the records before that. */
uint64_t feed_await(struct feed *feed, struct receiver *receiver);

/** Replies do not wait for it any more. feed_tell() is to follow. */
void feed_await_no_more(struct receiver *receiver);

/** What waits is to look again. */
void feed_tell(struct feed *feed);

/** So many questions were asked. Read it anew after feed_await(): nothing else tells the receiver about those from before. */
uint64_t feed_questions(const struct feed *feed);

/* ---- what waits ---- */

/** Whatever an operation that is over has changed, or has seen, is in the records before this. Any thread. */
uint64_t feed_position(const struct feed *feed);

/** Ask for the records before this position. spins: this thread looks for the answer itself (primary_look). Any thread; does not wait. */
struct feed_ticket feed_ask(struct feed *feed, uint64_t position, bool spins);

/** The same for what other nodes act on: also receivers that other replies may be ahead of must have the records. */
struct feed_ticket feed_ask_all(struct feed *feed, uint64_t position, bool spins);

/** Any thread. */
bool feed_has_confirmed(const struct feed *feed, const struct feed_ticket *ticket);

/** Ask for all records up to now, and wait, also for receivers that replies may be ahead of. False: never say it; the server stops, or another process is the
 *  primary. NULL: true at once. */
MUST_CHECK bool feed_wait(struct feed *feed);

/** The server stops: feed_wait() waits no more. NULL is allowed. */
void feed_begin_stop(struct feed *feed);

/** Another process is the primary: no ticket is confirmed any more. */
void feed_set_over(struct feed *feed);

/** Then close all connections without a word. */
bool feed_is_over(const struct feed *feed);

#endif
