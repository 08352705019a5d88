/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that keeps a node's name table current. It polls the directory's node once a second, and fetches at once
 *  when a request waits for that. While no user has patterns, the table serves only lookups and drop_fence.h, and
 * exists only on the other nodes, once they may have regions. See "The name table" in docs/internals/names.md.
 *
 *  Requests use the table only inside the restore gate. A fetch counts as finished when the new table is published and
 *  all requests that saw the old one have left the gate. Fetches are numbered from 1, and never overlap. All functions
 *  except open, stop and free are thread-safe. */
#ifndef SERVER_NAMES_NAME_FETCHER_H
#define SERVER_NAMES_NAME_FETCHER_H

#include "server/names/name_table.h"
#include "server/request/node.h"

struct workers;

struct name_fetcher_options {
    const struct node *node;                 /* borrowed */
    struct workers *const *workers;          /* borrowed; set by the time the thread starts */
    bool is_second;                          /* this is the node's second process */
    const struct config_endpoint *listen_at; /* borrowed */
    void (*on_finished)(void *arg);          /* called, on any thread, when a fetch that was requested has finished */
    /* called on the fetcher's thread when the region at [from, to) no longer exists */
    void (*revoke_locks)(void *arg, uint64_t from, uint64_t to);
    void *arg;
};

enum name_fetch_purpose {
    NAME_FETCH_FOR_ACCESS, /* a request has an address that the table does not allow; such fetches are rate-limited */
    NAME_FETCH_FOR_REUSE   /* memory is about to get a new owner */
};

/** Returns NULL if out of memory. */
struct name_fetcher *name_fetcher_open(const struct name_fetcher_options *options);
/** Starts the thread. The node's lock service and I/O threads must be running. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status name_fetcher_start(struct name_fetcher *fetcher, struct err *err);
/** Stops the thread. All pending and future fetches fail. Accepts NULL, as do name_fetcher_free() and
 *  name_fetcher_discard(). */
void name_fetcher_stop(struct name_fetcher *fetcher);
void name_fetcher_free(struct name_fetcher *fetcher);

/** Returns the table that grants rights, or NULL if none does. It is valid until the calling thread leaves the restore
 *  gate. */
const struct name_table *name_fetcher_get_table(const struct name_fetcher *fetcher);

/** Returns the last table that was fetched for patterns, even if it grants no rights at present, or NULL. It is valid
 *  until name_fetcher_unlock_table(), which must follow soon in either case. Needs no restore gate. */
const struct name_table *name_fetcher_lock_table(struct name_fetcher *fetcher);
void name_fetcher_unlock_table(struct name_fetcher *fetcher);

/** Like name_fetcher_lock_table(), for a recovery. Until the first fetch succeeds, it returns the entries that the
 *  previous server has saved. */
const struct region_listing *name_fetcher_lock_listing(struct name_fetcher *fetcher);

/** Like name_fetcher_lock_table(), with or without patterns. For display only. */
const struct name_table *name_fetcher_lock_any_table(struct name_fetcher *fetcher);

/** Like name_fetcher_lock_table(), with or without patterns, but returns NULL unless the directory's node has stopped
 *  responding. Requests a fetch to find that out. Sets *region_epoch to this node's epoch from before the entries were
 *  last read. */
const struct name_table *name_fetcher_lock_fallback(struct name_fetcher *fetcher, uint64_t *region_epoch);

/** Copies the entry of the region that started at `address` in the last fetch, for a message. Returns false if there
 *  was none. */
bool name_fetcher_find_entry(struct name_fetcher *fetcher, uint64_t address, struct region_entry *entry);

/** Returns true if the directory is on another node, which has stopped responding. Requests a fetch to find that out.
 */
bool name_fetcher_is_directory_down(struct name_fetcher *fetcher);

/** Returns false if no table grants rights, and any later one will come from a fetch that has not started yet. Accepts
 *  NULL. */
bool name_fetcher_is_needed(struct name_fetcher *fetcher);

/** Returns true if the directory's node has enough connections for all nodes to poll it, even without patterns. */
bool name_fetcher_may_poll(const struct node *node);

/** Returns true if the node may have missed a drop, as after a start or a freeze. Lock-free. */
bool name_fetcher_is_overdue(const struct name_fetcher *fetcher, uint64_t now_ns);

/** Returns the monotonic time until which changes of structures must wait for an overdue fetch, and requests one.
 *  Returns 0 if they may run. Waiters of the kind WAIT_DROPS are woken when the fetch ends. */
uint64_t name_fetcher_hold_changes(struct name_fetcher *fetcher);

/** Requests a fetch that starts after this call, and returns its number. */
uint64_t name_fetcher_request(struct name_fetcher *fetcher, enum name_fetch_purpose purpose);
bool name_fetcher_has_finished(const struct name_fetcher *fetcher, uint64_t fetch);

/** Returns OK if a finished fetch, or a later one, has served its purpose. Errors: UNAVAILABLE. */
MUST_CHECK enum mcomp_status name_fetcher_get_result(struct name_fetcher *fetcher, uint64_t fetch,
                                                     enum name_fetch_purpose purpose, struct err *err);

/** Fails with UNAVAILABLE if the node has no table, and the last fetch could not reach the directory's node. Otherwise
 *  leaves *err unchanged. */
MUST_CHECK enum mcomp_status name_fetcher_check_cut_off(struct name_fetcher *fetcher, struct err *err);

/** Discards the table and the fetch in flight. Call it after a restore, while the restore gate is still closed. */
void name_fetcher_discard(struct name_fetcher *fetcher);

/** Returns a random number that changes with each name_fetcher_discard(). */
uint64_t name_fetcher_get_memory_id(struct name_fetcher *fetcher);

#endif
