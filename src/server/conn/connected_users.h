/* SPDX-License-Identifier: Apache-2.0 */
/** Registry of this process's connections, with each client's self-description and traffic. Used by `mcomp clients`,
 *  `mcomp status`, metrics and the operation log. Thread-safe. */
#ifndef SERVER_CONN_CONNECTED_USERS_H
#define SERVER_CONN_CONNECTED_USERS_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "mcomp.pb-c.h"
#include "net/tls/identity.h"
#include "net/wire/arena.h"
#include "server/monitor/oplog.h"
#include "server/monitor/traffic.h"

#define STATUS_USERS_MAX 256u  /* Maximum users in one StatusResult. */
#define STATUS_USER_BYTES 160u /* Space for each user in a StatusResult. */

#define CLIENT_TEXT_BYTES 68u /* A string from Hello, plus "..." if it was truncated. */

/** Registry entry, embedded in its connection. A zeroed entry is not registered. */
struct connected_user {
    TAILQ_ENTRY(connected_user) link;
    struct oplog_client client;
    uint64_t connection; /* Increasing connection number, or 0 once unregistered. */
    uint64_t since_ns;   /* monotonic */
    char program[CLIENT_TEXT_BYTES], library[CLIENT_TEXT_BYTES]; /* Escaped. Empty if the client did not send them. */
    uint64_t process_id;
    bool is_grpc;          /* A caller of the gateway. Set it before connected_users_add(). */
    stat_counter requests; /* Requests waiting or in progress. Updated once a second. */
    struct traffic traffic;
    struct traffic_meter meter; /* Used only by the connection's thread. */
    _Atomic bool must_close;    /* An administrator has asked to close the connection. */
};

/** Registers a connection and assigns its number. */
void connected_users_add(struct connected_user *user, const struct oplog_client *client);
void connected_users_remove(struct connected_user *user); /* Safe on a zeroed entry. */

/** Registers a connection anew, with a new number, for another user. Its traffic so far stays in the totals of the
 *  previous one. */
void connected_users_reassign(struct connected_user *user, const struct oplog_client *client);

/** Records the client's self-description from Hello. */
void connected_users_set_hello(struct connected_user *user, const Mcomp__V1__Hello *hello);

/** Adds the traffic of a completed request. The connection may already be unregistered. */
void connected_users_add_traffic(struct connected_user *user, const struct traffic *traffic);

/** Calls `visit` for each connection numbered above `after`, in order, until it returns false. The registry is locked
 *  meanwhile. */
void connected_users_for_each(uint64_t after, bool (*visit)(struct connected_user *user, void *arg), void *arg);

/** Incremented when connections are marked with `must_close`. I/O threads scan their connections when it changes. */
extern _Atomic uint32_t connected_users_close_requests;

/** Fills `result->users` with the newest connections, allocating from `arena`. Leaves it empty if out of memory. */
void connected_users_fill_status(struct arena *arena, Mcomp__V1__StatusResult *result);

/** Returns a number for the identity that is stable for the life of the process, or 0 if the table is full or memory
 *  runs out. */
uint16_t connected_users_assign_number(const struct identity *identity);

/** Returns the name for a user number, such as "user ana", or "" for 0. */
const char *connected_users_name(uint16_t number);

#define USERS_COUNTED_MAX 256u /* Users with their own totals. Further users share one. */

/** Traffic totals of one user over all connections since the process started. */
struct user_totals {
    const char *name;     /* Such as "user ana"; "nodes" for all nodes; "others" for users beyond the limit. */
    uint32_t connections; /* Currently open. */
    uint64_t count[TRAFFIC_KINDS];
};

/** Gets the totals of all users that have ever connected. Returns their number. */
size_t connected_users_get_totals(struct user_totals sums[USERS_COUNTED_MAX + 2]);

#endif
