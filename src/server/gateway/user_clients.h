/* SPDX-License-Identifier: Apache-2.0 */
/** The per-user clients: for each client certificate, a libmcomp handle with that user's rights, and its call queue.
 *  For the gateway's thread only. */
#ifndef SERVER_GATEWAY_USER_CLIENTS_H
#define SERVER_GATEWAY_USER_CLIENTS_H

#include "config/config.h"
#include "mcomp.h"
#include "net/tls/identity.h"
#include "server/gateway/blocking.h"

struct resource_cache;

struct user_client {
    struct identity user;
    struct mcomp *grid;
    struct mcomp_queue *queue;
    struct blocking_group tasks;
    struct resource_cache *resources; /* owned; NULL until resources.c needs it */

    /* Private. */
    struct user_clients *owner;
    unsigned references;
    bool is_retired; /* gets no new calls */
    bool is_active;  /* in the list of clients to flush */
    ev_io ready;
    ev_timer idle;
    LIST_ENTRY(user_client) link, active_link;
};

struct user_clients {
    struct ev_loop *loop;
    const struct config *config;
    void (*free_resources)(struct resource_cache *cache);
    ev_prepare flush;
    LIST_HEAD(, user_client) all, active;
};

void user_clients_init(struct user_clients *clients, struct ev_loop *loop, const struct config *config,
                       void (*free_resources)(struct resource_cache *cache));

/** Returns a new reference to the user's client, which it opens if needed, or NULL. While a client has references, its
 *  queue is flushed before the loop waits. */
MUST_CHECK struct user_client *user_clients_acquire(struct user_clients *clients, const struct identity *user,
                                                    struct mcomp_error *error);
void user_client_retain(struct user_client *client);

/** Drops a reference. The client is closed later, from the loop, so a callback of its queue may call this. */
void user_client_release(struct user_client *client);

/** Replaces all clients. Each is closed soon after its last call. */
void user_clients_retire(struct user_clients *clients);

/** Cancels what is pending on all queues, and closes the clients that then have no references. */
void user_clients_close(struct user_clients *clients);

#endif
