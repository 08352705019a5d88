/* SPDX-License-Identifier: Apache-2.0 */
/** ClientsQuery and EndClients: list connected clients with their traffic, and disconnect them. */
#include "server/request/execute.h"

#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "base/time_units.h"
#include "net/daemon/oplog_line.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"
#include "server/gateway/gateway.h"

#define CLIENTS_PER_REPLY 256u
#define CLIENT_REPLY_BYTES 640u /* Maximum encoded size of one client. */

/* ---- ClientsQuery ---- */

/** The message for one client, and the storage that it points to. */
struct client_entry {
    Mcomp__V1__ConnectedClient client;
    Mcomp__V1__Traffic total, rate;
    char address[OPLOG_CLIENT_TEXT_BYTES], program[CLIENT_TEXT_BYTES], library[CLIENT_TEXT_BYTES], via[VIA_TEXT_BYTES];
};

struct client_list {
    struct client_entry *entry;
    Mcomp__V1__ConnectedClient **list;
    size_t count;
    bool more;
    uint64_t now_ns;
};

uint64_t clients_reply_size(const struct wire_request *request UNUSED)
{
    return WIRE_HEADER_BYTES + CLIENTS_PER_REPLY * (uint64_t)CLIENT_REPLY_BYTES;
}

static void fill_traffic(Mcomp__V1__Traffic *to, const struct traffic *from)
{
    *to = (Mcomp__V1__Traffic)MCOMP__V1__TRAFFIC__INIT;
    to->reads = stat_get(&from->count[TRAFFIC_READS]);
    to->read_bytes = stat_get(&from->count[TRAFFIC_READ_BYTES]);
    to->writes = stat_get(&from->count[TRAFFIC_WRITES]);
    to->written_bytes = stat_get(&from->count[TRAFFIC_WRITTEN_BYTES]);
    to->others = stat_get(&from->count[TRAFFIC_OTHERS]);
}

static bool add_client(struct connected_user *user, void *arg)
{
    struct client_list *listing = arg;
    if (listing->count == CLIENTS_PER_REPLY) {
        listing->more = true;
        return false;
    }
    struct client_entry *entry = &listing->entry[listing->count];
    Mcomp__V1__ConnectedClient *client = listing->list[listing->count++] = &entry->client;
    *client = (Mcomp__V1__ConnectedClient)MCOMP__V1__CONNECTED_CLIENT__INIT;
    client->connection = user->connection;
    client->user = (char *)(uintptr_t)connected_users_name(user->client.who);
    client->address = (char *)(uintptr_t)oplog_client_text(&user->client, entry->address);
    client->program = memcpy(entry->program, user->program, sizeof entry->program);
    client->library = memcpy(entry->library, user->library, sizeof entry->library);
    client->process_id = user->process_id;
    client->supports_growth = true; /* Hello requires it */
    client->grpc = user->is_grpc;
    client->via = (char *)(uintptr_t)via_text(user->client.via, entry->via);
    client->connected_ms = (listing->now_ns - user->since_ns) / NS_PER_MS;
    client->requests = (uint32_t)stat_get(&user->requests);
    fill_traffic(&entry->total, &user->traffic);
    fill_traffic(&entry->rate, &user->meter.rate);
    client->total = &entry->total;
    client->rate = &entry->rate;
    return true;
}

enum execute_result run_clients(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    struct client_list listing = {.entry = arena_alloc(executor->arena, CLIENTS_PER_REPLY * sizeof *listing.entry),
                                  .list = arena_alloc(executor->arena, CLIENTS_PER_REPLY * sizeof(void *))};
    Mcomp__V1__ClientsResult result = MCOMP__V1__CLIENTS_RESULT__INIT;
    if (!listing.entry || !listing.list)
        return reply_fail_memory(executor->node, request, reply);
    listing.now_ns = clock_mono_ns();
    connected_users_for_each(request->full->clients->after, add_client, &listing);
    result.clients = listing.list;
    result.n_clients = listing.count;
    result.more = listing.more;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_CLIENTS, &result);
}

/* ---- EndClients ---- */

struct disconnect_filter {
    const char *user, *address;        /* Filters. An empty one matches all. */
    const struct connected_user *self; /* The requester's own connection, which is never closed. */
    uint32_t ended;
};

enum mcomp_status check_end_clients(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__EndClients *requested = request->full->end_clients;
    if (requested->user[0] || requested->address[0])
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "no user and no address: name the clients to disconnect");
}

/** Returns true if `requested` is the client's address, with or without the port. */
static bool matches_address(const struct oplog_client *client, const char *requested)
{
    char text[OPLOG_CLIENT_TEXT_BYTES];
    const char *host = oplog_client_text(client, text);
    if (strcmp(host, requested) == 0)
        return true;
    char *port = strrchr(text, ':');
    if (port)
        *port = 0;
    size_t bytes = strlen(host);
    return strcmp(host, requested) == 0 ||
           (*host == '[' && strlen(requested) == bytes - 2 && memcmp(host + 1, requested, bytes - 2) == 0);
}

static bool mark_if_matching(struct connected_user *user, void *arg)
{
    struct disconnect_filter *filter = arg;
    bool matches = (!filter->user[0] || strcmp(connected_users_name(user->client.who), filter->user) == 0) &&
                   (!filter->address[0] || matches_address(&user->client, filter->address));
    if (!matches || user == filter->self)
        return true;
    atomic_store_explicit(&user->must_close, true, memory_order_relaxed);
    filter->ended++;
    return true;
}

enum execute_result run_end_clients(const struct executor *executor UNUSED, const struct wire_request *request,
                                    struct reply *reply)
{
    const Mcomp__V1__EndClients *requested = request->full->end_clients;
    const struct conn *conn = reply->caller->conn;
    const struct server *server = conn->io->server;
    struct disconnect_filter filter = {.user = requested->user, .address = requested->address, .self = &conn->user};
    Mcomp__V1__EndClientsResult result = MCOMP__V1__END_CLIENTS_RESULT__INIT;
    connected_users_for_each(0, mark_if_matching, &filter);
    atomic_fetch_add(&connected_users_close_requests, 1);
    for (uint32_t i = 0; filter.ended > 0 && i < server->config.server.io_threads; i++)
        io_thread_wake(server->io[i]);
    gateway_wake();
    char client[OPLOG_CLIENT_TEXT_BYTES], keys[OPLOG_CLIENT_TEXT_BYTES + 16], user[TEXT_QUOTE_BYTES],
        address[TEXT_QUOTE_BYTES];
    snprintf(keys, sizeof keys, "client=%s", oplog_client_text(&reply->caller->client, client));
    log_line(LOG_INFO, "conn", "end-clients", keys, "%u connections of user %s at address %s were closed", filter.ended,
             text_quote(filter.user, user), text_quote(filter.address, address));
    result.ended = filter.ended;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_END_CLIENTS, &result);
}
