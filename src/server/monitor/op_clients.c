/* SPDX-License-Identifier: Apache-2.0 */
/** ClientsQuery and EndClients: list connected clients with their traffic, and disconnect them. */
#include "server/request/execute.h"

#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"

#define CLIENTS_TOLD_MAX 256u
#define CLIENT_REPLY_BYTES 640u /* Maximum encoded size of one client. */

/* ---- ClientsQuery ---- */

/** The message for one client, and the storage that it points to. */
struct told {
    Mcomp__V1__ConnectedClient client;
    Mcomp__V1__Traffic total, rate;
    char address[OPLOG_CLIENT_TEXT_BYTES], program[CLIENT_TEXT_BYTES], library[CLIENT_TEXT_BYTES];
};

struct listing {
    struct told *told;
    Mcomp__V1__ConnectedClient **list;
    size_t count;
    bool more;
    uint64_t now_ns;
};

uint64_t size_clients_reply(const struct wire_request *request UNUSED)
{
    return WIRE_HEADER_BYTES + CLIENTS_TOLD_MAX * (uint64_t)CLIENT_REPLY_BYTES;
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

static bool tell(struct connected_user *user, void *arg)
{
    struct listing *listing = arg;
    if (listing->count == CLIENTS_TOLD_MAX) {
        listing->more = true;
        return false;
    }
    struct told *told = &listing->told[listing->count];
    Mcomp__V1__ConnectedClient *client = listing->list[listing->count++] = &told->client;
    *client = (Mcomp__V1__ConnectedClient)MCOMP__V1__CONNECTED_CLIENT__INIT;
    client->connection = user->connection;
    client->user = (char *)(uintptr_t)connected_users_name(user->client.who);
    client->address = (char *)(uintptr_t)oplog_client_text(&user->client, told->address);
    client->program = memcpy(told->program, user->program, sizeof told->program);
    client->library = memcpy(told->library, user->library, sizeof told->library);
    client->process_id = user->process_id;
    client->connected_ms = (listing->now_ns - user->since_ns) / 1000000u;
    client->requests = (uint32_t)stat_get(&user->requests);
    fill_traffic(&told->total, &user->traffic);
    fill_traffic(&told->rate, &user->meter.rate);
    client->total = &told->total;
    client->rate = &told->rate;
    return true;
}

enum executed run_clients(const struct executor *with, const struct wire_request *request, struct reply *reply)
{
    struct listing listing = {.told = arena_alloc(with->arena, CLIENTS_TOLD_MAX * sizeof *listing.told),
                              .list = arena_alloc(with->arena, CLIENTS_TOLD_MAX * sizeof(void *))};
    Mcomp__V1__ClientsResult result = MCOMP__V1__CLIENTS_RESULT__INIT;
    if (!listing.told || !listing.list)
        return reply_fail_memory(with->node, request, reply);
    listing.now_ns = clock_mono_ns();
    connected_users_each(request->full->clients->after, tell, &listing);
    result.clients = listing.list;
    result.n_clients = listing.count;
    result.more = listing.more;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_CLIENTS, &result);
}

/* ---- EndClients ---- */

struct ending {
    const char *user, *address;        /* Filters. An empty one matches all. */
    const struct connected_user *self; /* The requester's own connection, which is never closed. */
    uint32_t ended;
};

enum mcomp_status check_end_clients(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__EndClients *wanted = request->full->end_clients;
    if (wanted->user[0] || wanted->address[0])
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "no user and no address: name the clients whose connections are to end");
}

/** Returns true if `address` is the client's address, with or without the port. */
static bool is_address(const struct oplog_client *client, const char *wanted)
{
    char text[OPLOG_CLIENT_TEXT_BYTES];
    const char *host = oplog_client_text(client, text);
    if (strcmp(host, wanted) == 0)
        return true;
    char *port = strrchr(text, ':');
    if (port)
        *port = 0;
    size_t bytes = strlen(host);
    return strcmp(host, wanted) == 0 || (*host == '[' && strlen(wanted) == bytes - 2 && memcmp(host + 1, wanted, bytes - 2) == 0);
}

static bool end(struct connected_user *user, void *arg)
{
    struct ending *ending = arg;
    bool is_meant = (!ending->user[0] || strcmp(connected_users_name(user->client.who), ending->user) == 0) &&
                    (!ending->address[0] || is_address(&user->client, ending->address));
    if (!is_meant || user == ending->self)
        return true;
    atomic_store_explicit(&user->must_end, true, memory_order_relaxed);
    ending->ended++;
    return true;
}

enum executed run_end_clients(const struct executor *with UNUSED, const struct wire_request *request, struct reply *reply)
{
    const Mcomp__V1__EndClients *wanted = request->full->end_clients;
    const struct conn *conn = reply->caller->conn;
    const struct server *server = conn->io->server;
    struct ending ending = {.user = wanted->user, .address = wanted->address, .self = &conn->user};
    Mcomp__V1__EndClientsResult result = MCOMP__V1__END_CLIENTS_RESULT__INIT;
    connected_users_each(0, end, &ending);
    atomic_fetch_add(&connected_users_endings, 1);
    for (uint32_t i = 0; ending.ended > 0 && i < server->config.server.io_threads; i++)
        io_thread_wake(server->io[i]);
    char client[OPLOG_CLIENT_TEXT_BYTES], keys[OPLOG_CLIENT_TEXT_BYTES + 16], user[TEXT_QUOTE_BYTES], address[TEXT_QUOTE_BYTES];
    snprintf(keys, sizeof keys, "client=%s", oplog_client_text(&reply->caller->client, client));
    log_line(LOG_INFO, "conn", "end-clients", keys, "%u connections of user %s at address %s are ended", ending.ended, text_quote(ending.user, user),
             text_quote(ending.address, address));
    result.ended = ending.ended;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_END_CLIENTS, &result);
}
