/* SPDX-License-Identifier: Apache-2.0 */
/** Divides connections and memory among users, by the rules of the native protocol's tenants. */
#include <stdlib.h>
#include <string.h>

#include "server/conn/buffers.h"
#include "server/conn/tenants.h"
#include "server/gateway/http2/internal.h"

#define SMALL_BYTES 16384u

struct http2_share *share_acquire(struct http2_server *server, const struct channel *channel)
{
    char name[TENANT_TEXT_BYTES] = "";
    struct http2_share *share;
    tenant_format_name(channel, name);
    LIST_FOREACH (share, &server->shares, link)
        if (strcmp(share->name, name) == 0)
            break;
    if (!share) {
        share = calloc(1, sizeof *share);
        if (!share)
            return NULL;
        memcpy(share->name, name, sizeof share->name);
        TAILQ_INIT(&share->receiving);
        LIST_INSERT_HEAD(&server->shares, share, link);
    }
    share->refs++;
    return share;
}

void share_release(struct http2_share *share)
{
    if (--share->refs > 0)
        return;
    MC_ASSERT(share->bytes == 0 && share->connections == 0);
    LIST_REMOVE(share, link);
    free(share);
}

/* A user's own usage has extra weight, so that one user always leaves space for others. It has less for small
 * allocations, so that a user's large calls leave space for its small ones. */
bool share_has_space(const struct http2_connection *connection, size_t bytes)
{
    const struct http2_server *server = connection->server;
    uint64_t divisor = bytes > SMALL_BYTES ? BUFFERS_RESERVE_DIVISOR : 2 * BUFFERS_RESERVE_DIVISOR;
    return bytes <= server->options.max_buffers &&
           server->buffered + bytes + (connection->share->bytes + bytes) / divisor <= server->options.max_buffers;
}

void share_add(struct http2_connection *connection, size_t bytes)
{
    connection->share->bytes += bytes;
    connection->server->buffered += bytes;
}

void share_subtract(struct http2_connection *connection, size_t bytes)
{
    connection->share->bytes -= bytes;
    connection->server->buffered -= bytes;
}

static bool is_less_active(const struct http2_connection *connection, const struct http2_connection *other)
{
    return (connection->running > 0) == (other->running > 0) ? connection->active_tick < other->active_tick
                                                             : other->running > 0;
}

struct http2_connection *share_find_victim(const struct http2_server *server, const struct http2_share *newcomer)
{
    const struct http2_share *share, *largest = newcomer;
    struct http2_connection *connection, *victim = NULL;
    LIST_FOREACH (share, &server->shares, link)
        if (share->connections > largest->connections)
            largest = share;
    if (!tenant_must_yield(largest->connections, newcomer->connections))
        return NULL;
    TAILQ_FOREACH (connection, &server->connections, link)
        if (connection->share == largest && connection->has_slot && (!victim || is_less_active(connection, victim)))
            victim = connection;
    return victim;
}
