/* SPDX-License-Identifier: Apache-2.0 */
/** The feed of change records to their receivers: the node's backup process and its journal. See
 *  docs/internals/replication.md.
 *
 *  A reply must not be sent until every awaited receiver has the records that it depends on. The sender gets a ticket
 *  from feed_request() and waits until it is confirmed, which is immediate if no receiver is awaited. Changes are
 *  recorded as long as any receiver is subscribed.
 *  An asynchronous receiver may let replies run briefly ahead of it (async_until_ns). */
#ifndef SERVER_REQUEST_FEED_H
#define SERVER_REQUEST_FEED_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct feed;

/** A consumer of change records. Zero it and set the first two fields before feed_add_receiver(). */
struct receiver {
    /** Wakes the receiver because a reply is waiting for it. Called on any thread. If `spins` is set, that thread
     *  busy-polls for the confirmation. */
    void (*wake)(struct receiver *receiver, bool spins);
    bool needs_all; /* Also needs changes to ranges that a resync has not copied yet. */
    /* Records before this position are consumed. The ring retains any that a receiver still needs. */
    _Atomic uint64_t consumed;
    _Atomic uint64_t stored; /* Records before this position are stored safely. */
    /* Last confirmation request answered, or UINT64_MAX if the receiver need not answer any. */
    _Atomic uint64_t answered;
    /* Until this clock_coarse_ns() time, only feed_wait() and feed_request_all() wait for it. 0 if synchronous. */
    _Atomic uint64_t async_until_ns;
    /* Until this read_lease_now_ns() time, data reads need no answer from it. 0 without a lease. */
    _Atomic uint64_t lease_until_ns;
    /* private to feed.c */
    _Atomic bool awaited;    /* Replies wait for this receiver. */
    _Atomic bool subscribed; /* Set between feed_subscribe() and feed_unsubscribe(). */
    struct receiver *next;
};

/** The confirmation that a reply waits for. A zeroed ticket is always confirmed. */
struct feed_ticket {
    uint64_t position; /* Receivers must have the records before this position. */
    /* Confirmation request that receivers must answer. The backup's answer proves that we are still the primary. */
    uint64_t confirmation;
};

struct feed_options {
    const struct config *config; /* borrowed */
    struct segment *segment;     /* borrowed; not in use yet */
    struct changes_ring *ring;   /* borrowed; feed_capacity() bytes, or NULL */
    /** Called when more tickets are confirmed, or none ever will be. Runs on the thread that calls feed_advance() or
     *  feed_notify(). */
    void (*confirmed)(void *arg);
    void *arg;
};

/** Returns the capacity of the record ring in bytes. Writers wait if a receiver lags by this much. */
uint64_t feed_capacity(const struct config *config);

/** Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status feed_open(struct feed **feed, const struct feed_options *options, struct err *err);
/** Frees the feed. No thread may still be using it. Accepts NULL. */
void feed_close(struct feed *feed);

/* ---- receivers ---- */

/** Registers a receiver, which is borrowed until feed_close(). Call it before the segment is in use. */
void feed_add_receiver(struct feed *feed, struct receiver *receiver);

/** Subscribes the receiver and returns the position of its first record. Set `has_all` if it already has the same bytes
 *  and the segment is not in use yet. Otherwise it needs a resync, and only one may run at a time. May block
 *  briefly. */
uint64_t feed_subscribe(struct feed *feed, struct receiver *receiver, bool has_all);

/** Unsubscribes the receiver. Recording stops if it was the last one. */
void feed_unsubscribe(struct feed *feed, struct receiver *receiver);

/** Unsubscribes the receiver for good. Changes still advance feed_position(), which shows whether the receiver has
 *  missed any. Thread-safe. */
void feed_abandon(struct feed *feed, struct receiver *receiver);

/** Frees consumed records and wakes waiters. The receiver's thread calls it after advancing `consumed`, `stored` or
 *  `answered`. */
void feed_advance(struct feed *feed, struct receiver *receiver);

/** Makes replies wait for the receiver from now on. Returns a position that covers all replies sent without waiting for
 *  it. */
uint64_t feed_start_awaiting(struct feed *feed, struct receiver *receiver);

/** Stops replies from waiting for the receiver. Call feed_notify() afterwards. */
void feed_stop_awaiting(struct receiver *receiver);

/** Wakes all waiters so that they recheck their tickets. */
void feed_notify(struct feed *feed);

/** Wakes all other subscribed receivers, for records that no reply will request. Thread-safe. */
void feed_wake_others(struct feed *feed, const struct receiver *receiver);

/** Returns the position up to which replies may have been sent, given that `stored` bounds it. Read `stored` before the
 *  call. Thread-safe. */
uint64_t feed_confirmed_position(const struct feed *feed, uint64_t stored);

/** Returns the number of confirmation requests so far. Reread it after feed_start_awaiting(), since the receiver is not
 *  woken for earlier ones. */
uint64_t feed_request_count(const struct feed *feed);

/* ---- waiting for confirmation ---- */

/** Returns a position that covers everything that completed operations have written or read. Thread-safe. */
uint64_t feed_position(const struct feed *feed);

/** Requests confirmation of the records before `position`. Set `spins` if this thread will busy-poll for it with
 *  primary_poll_acks().
 *  Thread-safe; does not block. */
struct feed_ticket feed_request(struct feed *feed, uint64_t position, bool spins);

/** Like feed_request(), but also waits for asynchronous receivers. Use it for replies that other nodes act on. */
struct feed_ticket feed_request_all(struct feed *feed, uint64_t position, bool spins);

/** The two halves of feed_request(), or with `all` of feed_request_all(), for a thread that wakes the receivers once
 *  for several tickets. */
struct feed_ticket feed_issue_ticket(struct feed *feed, uint64_t position, bool all);
void feed_wake_awaited(struct feed *feed, bool spins);

/** Returns true if the ticket is confirmed. Thread-safe. */
bool feed_has_confirmed(const struct feed *feed, const struct feed_ticket *ticket);

/** Returns true if a read lease lets replies to data reads be sent without a ticket. They must depend only on records
 *  before `position`. Call it after the data was read. Thread-safe. */
bool feed_lease_covers(const struct feed *feed, uint64_t position);

/** Blocks until all receivers, including asynchronous ones, have all records so far. Returns false if the reply must
 *  not be sent, because the server is stopping or is no longer the primary. Returns true at once if `feed` is NULL. */
MUST_CHECK bool feed_wait(struct feed *feed);

/** Makes feed_wait() stop blocking, for shutdown. Accepts NULL. */
void feed_begin_stop(struct feed *feed);

/** Records that another process has become the primary. No further ticket is confirmed. */
void feed_set_deposed(struct feed *feed);

/** Returns true after feed_set_deposed(). All connections must then be closed without a reply. */
bool feed_is_deposed(const struct feed *feed);

#endif
