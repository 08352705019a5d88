/* SPDX-License-Identifier: Apache-2.0 */
/** The users of a node, among whom it is shared: with TLS, those that the certificates name; without, the addresses that connections come from.
 *
 *  There is one rule: a single tenant may have everything, but when nothing is left, the one with the most gives way to those with less. */
#ifndef SERVER_CONN_TENANTS_H
#define SERVER_CONN_TENANTS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/lock_guard.h"
#include "net/tls/identity.h"
#include "server/conn/fair_queue.h"
#include "server/request/waiting.h"

struct channel;

#define TENANT_TEXT_BYTES IDENTITY_TEXT_BYTES

/** What a tenant has on one I/O thread. */
struct tenant_part {
    _Atomic uint32_t connections; /* open, without those that are to close */
    _Atomic uint32_t surplus;     /* so many have to close, as others need them */
    struct fair_line turns;       /* the thread's alone, as what follows */
    uint32_t in_flight, parked_requests; /* as those of struct io_thread */
    uint32_t watched_pages;
};

/** Exists as long as it has connections. */
struct tenant {
    LIST_ENTRY(tenant) link; /* in its bucket */
    uint32_t uses;          /* guarded by tenants->lock */
    bool has_reserve;       /* an administrator, or a node */
    char text[TENANT_TEXT_BYTES]; /* "user ana", "192.0.2.1" */
    uint64_t number;        /* made from the text; never 0. Others hardly have the same */
    struct share waiting;
    _Atomic uint64_t buffered; /* bytes, of what server->buffers has in and out */
    struct fair_line jobs;  /* guarded by the workers' lock */
    struct tenant_part part[];
};

#define TENANT_BUCKETS 1024u

#define TENANTS_RESERVED 8u     /* connections above max_connections, for administrators and nodes */
#define TENANTS_LEAVING_MAX 64u /* the same, that are displaced and not closed yet */

/** Any thread. What is not set before threads start is zero, and the lock initialized. */
struct tenants {
    uint32_t io_threads, max_connections; /* these and the next two are set before threads start */
    void (*displace)(void *arg, uint32_t io); /* this I/O thread has a surplus of connections, which it has to close: conn_displace_surplus() */
    void *arg;
    _Atomic uint32_t connections; /* open now */
    _Atomic uint32_t leaving;     /* of these, those that are displaced */
    pthread_mutex_t lock;   /* guards what follows */
    LIST_HEAD(tenant_bucket, tenant) bucket[TENANT_BUCKETS];
};

/** When there are none left. */
void tenants_close(struct tenants *tenants);

/** The tenant at the other end of a channel, for one more connection. NULL: out of memory. */
struct tenant *tenants_enter(struct tenants *tenants, const struct channel *channel);
/** That connection is freed. */
void tenants_leave(struct tenants *tenants, struct tenant *tenant);

/** Does the one who has so much give way to one who has less? With one more, the other must not have more than what is left to the first. */
static inline bool tenant_gives_way(uint64_t most, uint64_t less)
{
    return most > less + 1;
}

/** Are all connections taken for this one? own: of those that are open, so many are the one in question. */
bool tenants_are_full(const struct tenants *tenants, const struct tenant *tenant, uint32_t own);

/** They are: the tenant with most connections has to close one. False: none gives way to this one. */
bool tenants_make_room(struct tenants *tenants, const struct tenant *newcomer);

#endif
