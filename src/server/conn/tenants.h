/* SPDX-License-Identifier: Apache-2.0 */
/** Tenants, among which a node's resources are shared. With TLS, a tenant is the user named in the certificate;
 *  without, it is the client's IP address.
 *
 *  A single tenant may use everything. When a resource runs out, the tenant with the largest share yields to those with
 *  less. */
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

/** A tenant's usage of one I/O thread. */
struct tenant_usage {
    _Atomic uint32_t connections;   /* Open connections, excluding those marked for eviction. */
    _Atomic uint32_t evictions_due; /* Number of connections to evict in favor of other tenants. */
    /* Connections waiting for a time slice. This and the following fields are private to the I/O thread. */
    struct fair_fifo slice_fifo;
    uint32_t in_flight, parked_requests; /* The tenant's share of the counts in struct io_thread. */
    uint32_t watched_pages;
};

/** A tenant. It is freed with its last connection. */
struct tenant {
    LIST_ENTRY(tenant) link;      /* Link in its hash bucket. */
    uint32_t refs;                /* Reference count, guarded by tenants->lock. */
    bool has_reserve;             /* Administrators and nodes may use the reserved connections. */
    char name[TENANT_TEXT_BYTES]; /* Name, such as "user ana" or "192.0.2.1". */
    uint64_t number;              /* Nonzero hash of the name. Collisions are rare. */
    struct waiting_share waiting;
    _Atomic uint64_t buffered;    /* The tenant's share of the bytes in server->buffers. */
    struct fair_fifo worker_fifo; /* The tenant's tasks in the worker queue. Guarded by the workers' lock. */
    struct tenant_usage usage[];
};

#define TENANT_BUCKETS 1024u

#define TENANTS_RESERVED 8u      /* Extra slots above max_connections for administrators and nodes. */
#define TENANTS_EVICTING_MAX 64u /* Extra slots for evicted connections that are still closing. */

/** Table of all tenants. Thread-safe. Zero it and initialize the lock before threads start. */
struct tenants {
    uint32_t io_threads, max_connections;             /* These and the next two fields are set before threads start. */
    void (*request_eviction)(void *arg, uint32_t io); /* Asks an I/O thread to call conn_displace_surplus(). */
    void *arg;
    _Atomic uint32_t connections; /* Currently open. */
    _Atomic uint32_t evicting;    /* Open connections that are being evicted. */
    _Atomic uint64_t refused_ns;  /* When a client last got no slot, or 0. */
    pthread_mutex_t lock;         /* Guards the buckets. */
    LIST_HEAD(tenant_bucket, tenant) bucket[TENANT_BUCKETS];
};

/** Asserts that no tenant is left. */
void tenants_close(struct tenants *tenants);

/** Formats the name of the tenant to which a channel's peer belongs. */
void tenant_format_name(const struct channel *channel, char text[TENANT_TEXT_BYTES]);

/** Finds or creates the tenant of a channel's peer, and takes a reference. Returns NULL if out of memory. */
struct tenant *tenants_acquire(struct tenants *tenants, const struct channel *channel);
/** Like tenants_acquire(), for an authenticated identity. */
struct tenant *tenants_acquire_user(struct tenants *tenants, const struct identity *identity);
/** Drops the reference of a connection that is being freed. */
void tenants_release(struct tenants *tenants, struct tenant *tenant);

/** Returns true if a tenant that uses `most` units of a resource must give one to a tenant that uses `less`, which is
 *  so only if it still has at least as many afterwards. */
static inline bool tenant_must_yield(uint64_t most, uint64_t less)
{
    return most > less + 1;
}

/** Returns true if no connection slot is free for the tenant. `own` is 1 if the connection in question is already
 *  counted as open, else 0. */
bool tenants_are_full(const struct tenants *tenants, const struct tenant *tenant, uint32_t own);

/** Records that a client was refused because no slot is free. */
void tenants_record_refusal(struct tenants *tenants);

/** Returns true if a client was refused for lack of a slot in the last 10 s. */
bool tenants_have_refused(const struct tenants *tenants);

/** Evicts a connection of the tenant that has the most. Returns false if no tenant has to yield to `newcomer`. */
bool tenants_evict_for(struct tenants *tenants, const struct tenant *newcomer);

#endif
