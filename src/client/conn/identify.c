/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/identify.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "client/conn/route.h"
#include "config/endpoint.h"
#include "net/link/blocking.h"
#include "net/wire/wire.h"

#define RESPONSE_BYTES_MAX (1u << 20)

/** Sends the query to one socket address. Returns the response, which the caller frees, or NULL. */
static Mcomp__V1__Response *exchange(const struct identify_query *query, const struct sockaddr_storage *address,
                                     socklen_t bytes)
{
    const struct blocking_limit limit = {clock_mono_ns() + query->grid->connect_timeout_ms * UINT64_C(1000000),
                                         query->cancel_fd};
    Mcomp__V1__StatusQuery status = MCOMP__V1__STATUS_QUERY__INIT;
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    struct blocking_input input = {0};
    struct channel channel = channel_plain(-1);
    struct err err;
    status.locate_plus_one = query->node + 1;
    request.id = 1;
    request.op_case = MCOMP__V1__REQUEST__OP_STATUS;
    request.status = &status;
    if (connector_start(&channel, address, bytes, &err) == MCOMP_OK &&
        blocking_finish_connect(&channel, query->grid->security, CHANNEL_ANY_NODE, limit, &err) == MCOMP_OK &&
        blocking_send(&channel, &request.base, limit, &err) == MCOMP_OK)
        (void)!blocking_receive(&channel, &input, &mcomp__v1__response__descriptor, RESPONSE_BYTES_MAX, limit,
                                &response, &err);
    channel_close(&channel);
    free(input.bytes);
    return (Mcomp__V1__Response *)response;
}

static struct config_endpoint parse_or_zero(const char *text)
{
    struct config_endpoint endpoint;
    return endpoint_parse(&endpoint, text, NULL) == MCOMP_OK ? endpoint : (struct config_endpoint){0};
}

/** Returns false if the status comes from another grid. */
static bool parse_status(const struct mcomp *grid, const Mcomp__V1__StatusResult *status,
                         struct identified_process *result)
{
    *result = (struct identified_process){.node = status->node,
                                          .process = status->second_process ? CONFIG_SECOND : CONFIG_HOME,
                                          .segment_id = status->segment_id};
    if (status->location) {
        result->addresses_hash = status->location->addresses_hash;
        result->own_address = parse_or_zero(status->location->own_address);
    }
    if (status->location && status->location->addresses) {
        result->reported.address = parse_or_zero(status->location->addresses->address);
        result->reported.second_address = parse_or_zero(status->location->addresses->second_address);
    }
    return grid->discovery || (strcmp(status->grid, grid->config.grid) == 0 && status->nodes == grid->config.nodes &&
                               status->segment_size == grid->config.segment_size);
}

bool identify_process(const struct identify_query *query, const struct config_endpoint *address,
                      struct identified_process *result)
{
    struct route route;
    struct err err;
    bool is_found = false;
    if (!address->port ||
        config_resolve(address, false, route.address, route.bytes, ROUTE_ADDRESSES_MAX, &route.count, &err) != MCOMP_OK)
        return false;
    for (size_t i = 0; i < route.count && !is_found; i++) {
        Mcomp__V1__Response *response = exchange(query, &route.address[i], route.bytes[i]);
        is_found = response && response->result_case == MCOMP__V1__RESPONSE__RESULT_NODE_STATUS &&
                   parse_status(query->grid, response->node_status, result);
        mcomp__v1__response__free_unpacked(response, NULL);
    }
    return is_found;
}

bool identify_is_direct(const struct identify_query *query, const struct config_endpoint *address,
                        const struct identified_process *process)
{
    struct identified_process other;
    return strcmp(address->text, process->own_address.text) == 0 ||
           (identify_process(query, &process->own_address, &other) && other.node == process->node &&
            other.process == process->process && other.segment_id == process->segment_id);
}
