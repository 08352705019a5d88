/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/identify.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "client/conn/route.h"
#include "config/endpoint.h"
#include "net/link/blocking.h"
#include "net/link/resolver.h"
#include "net/wire/wire.h"

#define RESPONSE_BYTES_MAX (1u << 20)

/** Returns the limit for one step. During discovery, two steps fit into the handle's timeout. */
static struct blocking_limit step_limit(const struct identify_query *query)
{
    uint64_t ms = query->timeout_ms ? query->timeout_ms : query->grid->connect_timeout_ms;
    if (query->grid->discovery && query->grid->timeout_ms / 2 < ms)
        ms = query->grid->timeout_ms / 2;
    return (struct blocking_limit){clock_mono_ns() + ms * NS_PER_MS, query->cancel_fd};
}

/** Sends the query to one socket address. Returns the response, which the caller frees, or NULL. */
static Mcomp__V1__Response *exchange(const struct identify_query *query, const struct sockaddr_storage *address,
                                     socklen_t bytes)
{
    const struct blocking_limit limit = step_limit(query);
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

struct identified_process identify_parse_status(const Mcomp__V1__StatusResult *status)
{
    struct identified_process result = {.node = status->node,
                                        .process = status->second_process ? CONFIG_SECOND : CONFIG_HOME,
                                        .segment_id = status->segment_id,
                                        .has_idle_tracking = status->has_idle_tracking};
    if (status->location) {
        result.addresses_hash = status->location->addresses_hash;
        result.own_address = parse_or_zero(status->location->own_address);
    }
    if (status->location && status->location->addresses) {
        result.reported.address = parse_or_zero(status->location->addresses->address);
        result.reported.second_address = parse_or_zero(status->location->addresses->second_address);
    }
    return result;
}

static bool matches_config(const struct mcomp *grid, const Mcomp__V1__StatusResult *status)
{
    return grid->discovery || (strcmp(status->grid, grid->config.grid) == 0 && status->nodes == grid->config.nodes &&
                               status->segment_size == grid->config.segment_size);
}

bool identify_process(const struct identify_query *query, const struct config_endpoint *address,
                      struct identified_process *result)
{
    struct route route;
    struct err err;
    bool is_found = false;
    if (!address->port || resolver_wait(address, step_limit(query), route.address, route.bytes, ROUTE_ADDRESSES_MAX,
                                        &route.count, &err) != MCOMP_OK)
        return false;
    for (size_t i = 0; i < route.count && !is_found; i++) {
        Mcomp__V1__Response *response = exchange(query, &route.address[i], route.bytes[i]);
        is_found = response && response->result_case == MCOMP__V1__RESPONSE__RESULT_NODE_STATUS &&
                   matches_config(query->grid, response->node_status);
        if (is_found)
            *result = identify_parse_status(response->node_status);
        mcomp__v1__response__free_unpacked(response, NULL);
    }
    return is_found;
}

enum identify_match identify_compare(const struct identify_query *query, const struct config_endpoint *address,
                                     const struct identified_process *process, const struct config_endpoint *reported)
{
    struct identified_process other;
    if (strcmp(address->text, reported->text) == 0)
        return IDENTIFY_SAME;
    if (!identify_process(query, reported, &other) || other.node != process->node || other.process != process->process)
        return IDENTIFY_UNKNOWN;
    if (other.segment_id == process->segment_id)
        return IDENTIFY_SAME;
    return other.segment_id && process->segment_id ? IDENTIFY_OTHER_GRID : IDENTIFY_UNKNOWN;
}

enum mcomp_status identify_report_other_grid(const char *address, const char *reported, struct mcomp_error *error)
{
    return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                     "%s reports its address as %s, where another grid responds: correct the outside_address settings "
                     "in its mcomp.cfg, or use a file with the addresses that are valid here",
                     address, reported);
}
