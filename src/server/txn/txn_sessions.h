/* SPDX-License-Identifier: Apache-2.0 */
/** Minitransactions at this node. Applies the decisions of src/core/txn to the records in src/storage/segment, and
 *  tracks the volatile state of each session: its connection and last activity. It does no I/O. */
#ifndef SERVER_TXN_TXN_SESSIONS_H
#define SERVER_TXN_TXN_SESSIONS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/limits.h"
#include "core/txn/message.h"
#include "mcomp.pb-c.h"
#include "storage/segment/txn/transaction.h"

struct txn_sessions; /* opaque; thread-safe */

/** Creates the session table. Existing sessions start as just active but disconnected. `threads` is the number of
 *  threads that call functions with a `writer` parameter; that is the thread's index, and also its redo record if it
 *  has one. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status txn_sessions_open(struct txn_sessions **sessions, struct segment *segment,
                                               uint32_t threads, struct err *err);
/** Frees the table. No other call may be running. Accepts NULL. */
void txn_sessions_close(struct txn_sessions *sessions);
/** Sets the callback for when a transaction is prepared while no thread is watching, or a session is refused. It may
 *  run with a session locked, so it must not lock one. Set it before any transaction runs. */
void txn_sessions_on_prepared(struct txn_sessions *sessions, void (*prepared)(void *arg), void *arg);

/* ---- sessions ---- */

/** A client that requests a session. */
struct txn_client {
    uint64_t conn;       /* Connection number, never 0. */
    uint64_t owner;      /* The only owner that may use the session, at any node. 0 allows everyone. */
    uint64_t tenant;     /* The tenant's `number`. */
    const uint8_t *name; /* SEGMENT_CLIENT_BYTES chosen by the client. */
};

/** Opens the client's session. If all are in use, evicts the least active session of the tenant with the most, provided
 *  that this tenant has fewer, or else an idle one.
 *  Errors: RESOURCE_EXHAUSTED if no session is free. */
MUST_CHECK enum mcomp_status txn_sessions_open_session(struct txn_sessions *sessions, const struct txn_client *client,
                                                       uint32_t *session, uint64_t *generation, struct err *err);

/** Returns the session's owner. The session must be valid, and be locked or have a transaction in doubt. Meaningful
 *  only if sessions are opened with an owner. */
uint64_t txn_sessions_owner(const struct txn_sessions *sessions, uint32_t session);

/** Returns true if the session number is in range, whether or not it is in use. */
bool txn_sessions_has_session(const struct txn_sessions *sessions, uint32_t session);

/** Checks the session's owner without locking, so the result may be stale. Use it only where that is harmless. Accepts
 *  any session number. */
bool txn_sessions_is_owner_unlocked(const struct txn_sessions *sessions, uint32_t session, uint64_t owner);

/** Records activity for a valid session on connection `conn` (not 0). Set `client` for messages that only the session's
 *  client sends.
 *  Others count only if they arrive on the client's known connection. */
void txn_sessions_touch(struct txn_sessions *sessions, uint32_t session, uint64_t conn, bool client);

/** Records that a take is waiting in a valid session. The session then counts as used, and may be evicted. */
void txn_sessions_mark_waiting(struct txn_sessions *sessions, uint32_t session);

/** Announces (`expected` true) or withdraws a Prepare that is being received or is waiting for a worker. While it is
 *  announced, a Resolve does not abort the transaction, unless a snapshot is waiting. Calls must be paired. Accepts any
 *  ID. */
void txn_sessions_announce_prepare(struct txn_sessions *sessions, const struct lane_id *id, bool expected);

/** Closes a locked session if it has this generation and owner (0 matches any owner). Errors: FAILED_PRECONDITION if it
 *  has a prepared transaction. */
MUST_CHECK enum mcomp_status txn_sessions_close_session(struct txn_sessions *sessions, uint32_t session,
                                                        uint64_t generation, uint64_t owner, struct err *err);

/** Marks the sessions of connection `conn` (not 0) as disconnected since `now_ns`. */
void txn_sessions_disconnect(struct txn_sessions *sessions, uint64_t conn, uint64_t now_ns);

/** Returns true if the client has been disconnected or idle long enough for its session to be collected. Idle clients
 *  get less time while sessions are scarce. */
bool txn_sessions_is_abandoned(const struct txn_sessions *sessions, uint32_t session, uint64_t now_ns);
/** Returns true if the session has no open connection, because that closed or the server restarted, and the client has
 *  not returned. */
bool txn_sessions_is_disconnected(const struct txn_sessions *sessions, uint32_t session);
/** Returns the monotonic time of the session's last activity. */
uint64_t txn_sessions_last_active_ns(const struct txn_sessions *sessions, uint32_t session);

/* ---- messages ---- */

/** Returns true if `owner` may start transactions in the session, which must be valid and locked. A caller that then
 *  executes them without txn_sessions_apply() must call txn_sessions_count_committed(). */
MUST_CHECK bool txn_sessions_accepts_new(const struct txn_sessions *sessions, uint32_t session, uint64_t owner);
void txn_sessions_count_committed(struct txn_sessions *sessions, uint32_t writer, uint32_t count);

/** Counts a transaction that a fast path has aborted because its condition failed. */
void txn_sessions_count_refused(struct txn_sessions *sessions, uint32_t writer);

struct txn_request {
    enum txn_message message;
    struct lane_id id;                           /* Its session must be valid and locked. */
    struct segment_items *items;                 /* PREPARE, EXECUTE */
    const struct lane_participant *participants; /* PREPARE */
    uint32_t participant_count;
    uint64_t owner; /* Required owner of the session, or 0 for any. Other sessions appear closed. */
    uint64_t conn;  /* For RESOLVE, the requester's connection number, or 0 if the reply cannot be deferred. */
};

struct txn_sessions_result {
    struct txn_answer answer;
    bool later; /* No outcome yet: the Prepare may still arrive. */
    bool fresh; /* This call created the record, so `items` holds the results and failed compares. */
};

/** Applies a transaction message. The caller holds the session's lock. Returns SEGMENT_DONE and sets *outcome_record to
 *  the recorded outcome, or else returns what blocked it, with no effect. Never returns SEGMENT_BUSY if `may_wait` is
 *  set. `writer` is the calling thread's index. */
MUST_CHECK enum segment_outcome txn_sessions_apply(struct txn_sessions *sessions, uint32_t writer, bool may_wait,
                                                   const struct txn_request *work,
                                                   struct txn_sessions_result *outcome_record);

/** Executes a transaction without recording its outcome. Needs no session. */
MUST_CHECK enum segment_outcome txn_sessions_execute_once(struct txn_sessions *sessions, uint32_t writer, bool may_wait,
                                                          struct segment_items *items,
                                                          struct txn_sessions_result *outcome_record);

/* ---- for the cleanup thread ---- */

/** Stops watching prepared transactions, which rearms the `prepared` callback. Returns false, and keeps watching, if
 *  there are any. */
bool txn_sessions_unwatch(struct txn_sessions *sessions);

/** Returns true if a client was refused a session since the last call. */
bool txn_sessions_take_shortage(struct txn_sessions *sessions);

/** Counts a resolved transaction or, if `collected` is set, a collected session, for thread `writer`. */
void txn_sessions_count_cleanup(struct txn_sessions *sessions, uint32_t writer, bool collected);

/* ---- monitoring ---- */

/** Fills in the transaction fields of a StatusResult, except those of txn_cleanup_fill_status(). */
void txn_sessions_fill_status(struct txn_sessions *sessions, Mcomp__V1__StatusResult *result);

#define TXNS_LIST_MAX 100u

/** Lists the oldest TXNS_LIST_MAX prepared transactions of `owner` (0 for all) in *result, which must be empty. May
 *  block on session locks.
 *  Returns the memory that *result points into, which the caller must free(), or NULL if out of memory. */
void *txn_sessions_list(struct txn_sessions *sessions, uint64_t owner, Mcomp__V1__ListTransactionsResult *result);

#endif
