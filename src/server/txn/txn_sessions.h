/* SPDX-License-Identifier: Apache-2.0 */
/** Minitransactions at this node: carries out what src/core/txn decides on what src/storage/segment keeps, and remembers what of it need not outlive the
 *  server: who is behind a session, and when it was heard of last. Knows no socket and no message. */
#ifndef SERVER_TXN_TXN_SESSIONS_H
#define SERVER_TXN_TXN_SESSIONS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/limits.h"
#include "core/txn/message.h"
#include "mcomp.pb-c.h"
#include "storage/segment/txn/transaction.h"

struct txn_sessions; /* opaque; any thread */

/** Sessions that clients have already count as heard of now, and their connections as lost. actors: threads that call what has a parameter `writer`; each has a
 *  number below, which is that of its redo record if it has one. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status txn_sessions_open(struct txn_sessions **sessions, struct segment *segment, uint32_t actors, struct err *err);
/** No other call may be running. NULL is allowed. */
void txn_sessions_close(struct txn_sessions *sessions);
/** prepared: there are prepared transactions, and no thread watches them. Called with a session locked, so it must not lock one. Before anything acts. */
void txn_sessions_on_prepared(struct txn_sessions *sessions, void (*prepared)(void *arg), void *arg);

/* ---- sessions ---- */

/** A client that wants a session. */
struct txn_client {
    uint64_t conn;   /* number of its connection, not 0 */
    uint64_t owner;  /* who alone may name the session from then on, at whatever node; 0: everybody */
    uint64_t tenant; /* struct tenant.number */
    const uint8_t *name; /* SEGMENT_CLIENT_BYTES, chosen by it */
};

/** The client's session. If all are taken, the tenant with the most loses its idlest one to one with fewer.
 *  Errors: RESOURCE_EXHAUSTED, all sessions are taken. */
MUST_CHECK enum mcomp_status txn_sessions_open_session(struct txn_sessions *sessions, const struct txn_client *client, uint32_t *session, uint64_t *generation,
                                                       struct err *err);

/** Who may name the session, which is one and locked, or has a transaction in doubt. Of use only where sessions were opened with an owner. */
uint64_t txn_sessions_owner(const struct txn_sessions *sessions, uint32_t session);

/** Is it a session at all, somebody's or not? */
bool txn_sessions_has_session(const struct txn_sessions *sessions, uint32_t session);

/** Whether a session is this owner's, as far as can be told without its lock: for what does no harm if it is not. Any number is allowed. */
bool txn_sessions_seems_owned(const struct txn_sessions *sessions, uint32_t session, uint64_t owner);

/** A message about the session, which is one, came over connection conn (not 0). client: only its client sends such; what others send as well, counts only if
 *  it comes over the connection that is known for its client's. */
void txn_sessions_touch(struct txn_sessions *sessions, uint32_t session, uint64_t conn, bool client);

/** A Prepare of this transaction is being received, or waits for a worker: until it is executed, or lost (expected false), nobody's question aborts the
 *  transaction, as long as no snapshot waits. Each call with true is followed by one with false. Any id is allowed. */
void txn_sessions_expect(struct txn_sessions *sessions, const struct lane_id *id, bool expected);

/** Close the session, which is locked, if it has this generation and owner (0: any). FAILED_PRECONDITION: a transaction is prepared in it. */
MUST_CHECK enum mcomp_status txn_sessions_close_session(struct txn_sessions *sessions, uint32_t session, uint64_t generation, uint64_t owner, struct err *err);

/** A connection is gone: its sessions count as lost from now_ns on. conn: not 0. */
void txn_sessions_lose(struct txn_sessions *sessions, uint64_t conn, uint64_t now_ns);

/** Its client is gone, or has been silent, for so long that it is to be collected; silent clients have less time while others find no session free. */
bool txn_sessions_is_forsaken(const struct txn_sessions *sessions, uint32_t session, uint64_t now_ns);
/** No connection of its client is there: it ended, or the server is another by now, and no other has named the session since. */
bool txn_sessions_is_lost(const struct txn_sessions *sessions, uint32_t session);
/** When it was heard of last; monotonic nanoseconds. */
uint64_t txn_sessions_contact_ns(const struct txn_sessions *sessions, uint32_t session);

/* ---- messages ---- */

/** Whether an Execute with this id, whose session is one and locked, begins a transaction, as nearly all do. False: txn_sessions_act() says what it does. Who
 *  executes it without that counts it then. */
MUST_CHECK bool txn_sessions_begins(const struct txn_sessions *sessions, const struct lane_id *id, uint64_t owner);
void txn_sessions_count_committed(struct txn_sessions *sessions, uint32_t writer, uint32_t count);

struct txn_work {
    enum txn_message message;
    struct lane_id id;           /* of a session that is one, and locked */
    struct segment_items *items; /* PREPARE, EXECUTE */
    const struct lane_participant *participants; /* PREPARE */
    uint32_t participant_count;
    uint64_t owner; /* to whom the session must belong; 0: to anybody. Otherwise it is as if it was closed */
    uint64_t conn; /* RESOLVE from a client or node: number of its connection; 0: an answer is needed now */
};

struct txn_said {
    struct txn_answer answer;
    bool later; /* there is no answer yet: the node may still be asked for its vote */
    bool fresh; /* the record was made by this very call: items tell which compares failed, and have the answer */
};

/** Carry a message out and say what is recorded. The caller holds the session's lock before and after. DONE: *said is set; else nothing was done, and
 *  what the transaction met. may_wait: never BUSY. writer: the calling thread's. */
MUST_CHECK enum segment_outcome txn_sessions_act(struct txn_sessions *sessions, uint32_t writer, bool may_wait, const struct txn_work *work,
                                                 struct txn_said *said);

/** Execute a transaction of which nothing is remembered; no session is needed. */
MUST_CHECK enum segment_outcome txn_sessions_execute_once(struct txn_sessions *sessions, uint32_t writer, bool may_wait, struct segment_items *items,
                                                          struct txn_said *said);

/* ---- watching; one thread ---- */

/** No thread watches prepared transactions any more, so `prepared` will be called; false: there are some, so go on. */
bool txn_sessions_unwatch(struct txn_sessions *sessions);

/** The thread with this number has brought a transaction to its end that its client had left, or has collected a session. */
void txn_sessions_count(struct txn_sessions *sessions, uint32_t writer, bool collected);

/* ---- for people ---- */

/** The fields of a StatusResult, but what txn_cleanup_fill_status knows. */
void txn_sessions_fill_status(struct txn_sessions *sessions, Mcomp__V1__StatusResult *result);

#define TXNS_LIST_MAX 100u

/** Transactions that are prepared, the oldest TXNS_LIST_MAX of them. owner: only of its sessions; 0: all. May sleep on sessions' locks. Returns the memory that
 *  *result, which was empty, points to, to be freed with free(). NULL: out of memory. */
void *txn_sessions_list(struct txn_sessions *sessions, uint64_t owner, Mcomp__V1__ListTransactionsResult *result);

#endif
