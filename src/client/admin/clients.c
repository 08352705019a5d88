/* SPDX-License-Identifier: Apache-2.0 */
/** Lists the clients that are connected to a node, with their traffic, and disconnects them. */
#include "client/admin/clients.h"

#include <string.h>

#include "base/text.h"
#include "client/call.h"

struct client_list {
    struct mcomp_client *list;     /* borrowed from the caller */
    struct client_origin *origins; /* borrowed from the caller; may be NULL */
    size_t capacity, count;
};

static struct mcomp_traffic convert_traffic(const Mcomp__V1__Traffic *from)
{
    if (!from)
        return (struct mcomp_traffic){0};
    return (struct mcomp_traffic){from->reads, from->read_bytes, from->writes, from->written_bytes, from->others};
}

static bool handle_client_list(const struct query *query, const Mcomp__V1__Response *response)
{
    struct client_list *output = query->arg;
    const Mcomp__V1__ClientsResult *result = response->clients;
    for (size_t i = 0; i < result->n_clients && i < output->capacity; i++) {
        const Mcomp__V1__ConnectedClient *from = result->clients[i];
        struct mcomp_client *to = &output->list[output->count++];
        *to = (struct mcomp_client){.connection = from->connection,
                                    .process_id = from->process_id,
                                    .connected_ms = from->connected_ms,
                                    .requests = from->requests,
                                    .total = convert_traffic(from->total),
                                    .rate = convert_traffic(from->rate)};
        text_show(to->user, sizeof to->user, from->user, strlen(from->user));
        text_show(to->address, sizeof to->address, from->address, strlen(from->address));
        text_show(to->program, sizeof to->program, from->program, strlen(from->program));
        text_show(to->library, sizeof to->library, from->library, strlen(from->library));
        if (output->origins) {
            struct client_origin *origin = &output->origins[output->count - 1];
            origin->is_grpc = from->grpc;
            text_show(origin->via, sizeof origin->via, from->via, strlen(from->via));
        }
    }
    return true;
}

enum mcomp_status clients_list(struct mcomp *grid, uint32_t node, uint64_t after, struct mcomp_client *list,
                               struct client_origin *origins, size_t capacity, size_t *count, uint32_t timeout_ms,
                               struct mcomp_error *error)
{
    struct client_list output = {.list = list, .origins = origins, .capacity = capacity};
    Mcomp__V1__ClientsQuery request = MCOMP__V1__CLIENTS_QUERY__INIT;
    request.after = after;
    enum mcomp_status status =
        call_node(grid, WIRE_OP_CLIENTS, node, &request, handle_client_list, &output, timeout_ms, error);
    *count = status == MCOMP_OK ? output.count : 0;
    return status;
}

enum mcomp_status mcomp_node_clients(struct mcomp *grid, uint32_t node, uint64_t after, struct mcomp_client *list,
                                     size_t capacity, size_t *count, uint32_t timeout_ms, struct mcomp_error *error)
{
    return clients_list(grid, node, after, list, NULL, capacity, count, timeout_ms, error);
}

static bool handle_end_clients(const struct query *query, const Mcomp__V1__Response *response)
{
    *(uint32_t *)query->arg = response->end_clients->ended;
    return true;
}

enum mcomp_status mcomp_node_end_clients(struct mcomp *grid, uint32_t node, const char *user, const char *address,
                                         uint32_t *ended, uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__EndClients request = MCOMP__V1__END_CLIENTS__INIT;
    if (user)
        request.user = (char *)(uintptr_t)user;
    if (address)
        request.address = (char *)(uintptr_t)address;
    *ended = 0;
    return call_node(grid, WIRE_OP_END_CLIENTS, node, &request, handle_end_clients, ended, timeout_ms, error);
}
