/* SPDX-License-Identifier: Apache-2.0 */
/** The connections to this process, with what each client says it is and how much it reads and writes: for `mcomp clients`, `mcomp status`, metrics, and the
 *  operation log. Any thread. */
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

#define GUESTS_TOLD_MAX 256u /* in one StatusResult */
#define GUEST_BYTES 160u     /* of that, for each */

#define CLIENT_TEXT_BYTES 68u /* a text of Hello, with "..." if it was longer than allowed */

/** One connection. Owner: it. Zeroed: nobody. */
struct connected_user {
    TAILQ_ENTRY(connected_user) link;
    struct oplog_client client;
    uint64_t connection; /* number; later ones are higher; 0: it has left */
    uint64_t since_ns;   /* monotonic */
    char program[CLIENT_TEXT_BYTES], library[CLIENT_TEXT_BYTES]; /* escaped; empty: the client has not said */
    uint64_t process_id;
    stat_counter requests; /* that wait or are being worked on; written once a second */
    struct traffic traffic;
    struct traffic_meter meter; /* the connection's thread has it */
    _Atomic bool must_end; /* an administrator wants that */
};

/** Gives the connection its number. */
void connected_users_enter(struct connected_user *user, const struct oplog_client *client);
void connected_users_leave(struct connected_user *user); /* safe on a zeroed one */

/** What its client says in Hello. */
void connected_users_introduce(struct connected_user *user, const Mcomp__V1__Hello *hello);

/** A request is back. Its connection may have left. */
void connected_users_count(struct connected_user *user, const struct traffic *traffic);

/** Call visit for each connection with a number above `after`, in their order, until it returns false. No connection comes or goes meanwhile. */
void connected_users_each(uint64_t after, bool (*visit)(struct connected_user *user, void *arg), void *arg);

/** How often connections were told to end: I/O threads look for them when it changes. */
extern _Atomic uint32_t connected_users_endings;

/** The field `users`, of the latest connections. Texts are the arena's. Leaves out what there is no memory for. */
void connected_users_fill(struct arena *arena, Mcomp__V1__StatusResult *result);

/** A number for somebody, which stays his while the process lives; 0: there are too many people, or no memory. */
uint16_t connected_users_number(const struct identity *who);

/** "user ana"; "" for 0. */
const char *connected_users_name(uint16_t number);

#define USERS_COUNTED_MAX 256u /* with a sum of their own; further ones share one */

/** What one user has done since the process started, on all connections. */
struct user_sum {
    const char *name; /* "user ana"; or "nodes" for all nodes, "others" for those that have no sum of their own */
    uint32_t connections; /* now */
    uint64_t count[TRAFFIC_KINDS];
};

/** The sums of all users that ever were here. Returns how many. */
size_t connected_users_sum(struct user_sum sums[USERS_COUNTED_MAX + 2]);

#endif
