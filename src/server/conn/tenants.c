/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/tenants.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "net/tls/channel.h"
#include "server/monitor/oplog.h"

#define REFUSAL_RECENT_NS UINT64_C(10000000000)
#define IPV6_NETWORK_BYTES 8u /* One host typically owns a whole /64 network. */

void tenants_close(struct tenants *tenants)
{
    for (uint32_t i = 0; i < TENANT_BUCKETS; i++)
        MC_ASSERT(LIST_EMPTY(&tenants->bucket[i]));
}

/** Formats the peer's address as a tenant name. A Unix socket counts as localhost. */
static void address_text(int fd, char text[TENANT_TEXT_BYTES])
{
    struct oplog_client client;
    struct in6_addr from;
    oplog_client_set(&client, fd);
    memcpy(&from, client.address, sizeof from);
    bool is_mapped = client.family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&from);
    if (client.family == AF_INET6 && !is_mapped && !IN6_IS_ADDR_LOOPBACK(&from))
        memset(from.s6_addr + IPV6_NETWORK_BYTES, 0, sizeof from - IPV6_NETWORK_BYTES);
    if (client.family == 0)
        snprintf(text, TENANT_TEXT_BYTES, "an unknown address"); /* the client has disconnected */
    else if (client.family == AF_UNIX)
        snprintf(text, TENANT_TEXT_BYTES, "127.0.0.1");
    else if (is_mapped)
        (void)inet_ntop(AF_INET, from.s6_addr + sizeof from - sizeof(struct in_addr), text, TENANT_TEXT_BYTES);
    else
        (void)inet_ntop(client.family, &from, text, TENANT_TEXT_BYTES);
}

static struct tenant *find_or_create(struct tenants *tenants, const char *text)
{
    uint32_t hash = crc32c(0, text, strlen(text));
    struct tenant_bucket *bucket = &tenants->bucket[hash % TENANT_BUCKETS];
    struct tenant *tenant;
    LIST_FOREACH (tenant, bucket, link)
        if (strcmp(tenant->name, text) == 0)
            return tenant;
    tenant = calloc(1, sizeof *tenant + tenants->io_threads * sizeof tenant->usage[0]);
    if (!tenant)
        return NULL;
    snprintf(tenant->name, sizeof tenant->name, "%s", text);
    tenant->number = UINT64_C(1) << 32 | hash;
    LIST_INSERT_HEAD(bucket, tenant, link);
    return tenant;
}

void tenant_format_name(const struct channel *channel, char text[TENANT_TEXT_BYTES])
{
    if (channel_peer(channel))
        identity_text(channel_peer(channel), text);
    else
        address_text(channel->fd, text);
}

/** `identity` is NULL without TLS. */
static struct tenant *acquire(struct tenants *tenants, const char *name, const struct identity *identity)
{
    LOCK_GUARD(&tenants->lock);
    struct tenant *tenant = find_or_create(tenants, name);
    if (tenant && tenant->refs++ == 0) /* initialize only on first use, since the field is read without the lock */
        tenant->has_reserve = identity && (identity->role == IDENTITY_ADMIN || identity->role == IDENTITY_NODE);
    return tenant;
}

struct tenant *tenants_acquire(struct tenants *tenants, const struct channel *channel)
{
    char text[TENANT_TEXT_BYTES];
    tenant_format_name(channel, text);
    return acquire(tenants, text, channel_peer(channel));
}

struct tenant *tenants_acquire_user(struct tenants *tenants, const struct identity *identity)
{
    char text[TENANT_TEXT_BYTES];
    return acquire(tenants, identity_text(identity, text), identity);
}

void tenants_release(struct tenants *tenants, struct tenant *tenant)
{
    LOCK_GUARD(&tenants->lock);
    if (--tenant->refs == 0) {
        LIST_REMOVE(tenant, link);
        free(tenant);
    }
}

static uint32_t count_connections(const struct tenants *tenants, const struct tenant *tenant)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < tenants->io_threads; i++)
        count += atomic_load(&tenant->usage[i].connections);
    return count;
}

void tenants_record_refusal(struct tenants *tenants)
{
    atomic_store(&tenants->refused_ns, clock_mono_ns());
}

bool tenants_have_refused(const struct tenants *tenants)
{
    const uint64_t refused_ns = atomic_load(&tenants->refused_ns);
    return refused_ns && clock_mono_ns() < refused_ns + REFUSAL_RECENT_NS;
}

bool tenants_are_full(const struct tenants *tenants, const struct tenant *tenant, uint32_t own)
{
    uint32_t limit = tenants->max_connections + (tenant->has_reserve ? TENANTS_RESERVED : 0);
    return atomic_load(&tenants->connections) >= limit + own + atomic_load(&tenants->evicting);
}

/** Returns the tenant with the most connections, or NULL if there is none. The caller holds tenants->lock. */
static struct tenant *find_largest_locked(const struct tenants *tenants, uint32_t *most)
{
    struct tenant *largest = NULL;
    *most = 0;
    for (uint32_t i = 0; i < TENANT_BUCKETS; i++) {
        struct tenant *tenant;
        LIST_FOREACH (tenant, &tenants->bucket[i], link) {
            uint32_t count = count_connections(tenants, tenant);
            if (count > *most) {
                *most = count;
                largest = tenant;
            }
        }
    }
    return largest;
}

bool tenants_evict_for(struct tenants *tenants, const struct tenant *newcomer)
{
    uint32_t most, from = 0;
    LOCK_GUARD(&tenants->lock);
    struct tenant *largest =
        atomic_load(&tenants->evicting) < TENANTS_EVICTING_MAX ? find_largest_locked(tenants, &most) : NULL;
    if (!largest || !tenant_must_yield(most, count_connections(tenants, newcomer)))
        return false;
    for (uint32_t i = 1; i < tenants->io_threads; i++)
        if (atomic_load(&largest->usage[i].connections) > atomic_load(&largest->usage[from].connections))
            from = i;
    atomic_fetch_add(&tenants->evicting, 1);
    atomic_fetch_sub(&largest->usage[from].connections, 1);
    atomic_fetch_add(&largest->usage[from].evictions_due, 1);
    tenants->request_eviction(tenants->arg, from);
    return true;
}
