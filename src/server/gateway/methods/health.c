/* SPDX-License-Identifier: Apache-2.0 */
/** The standard health service. It reports on this gateway alone, so that one failed node does not take all gateways
 *  out of a load balancer. */
#include <string.h>

#include "health.pb-c.h"
#include "server/gateway/methods/methods.h"

#define GRID_SERVICE "mcomp.api.v1.GridService"
#define STATUS(name) GRPC__HEALTH__V1__HEALTH_CHECK_RESPONSE__SERVING_STATUS__##name

static bool is_known_service(const ProtobufCMessage *request)
{
    ProtobufCBinaryData service = ((const Grpc__Health__V1__HealthCheckRequest *)request)->service;
    return service.len == 0 ||
           (service.len == strlen(GRID_SERVICE) && memcmp(service.data, GRID_SERVICE, service.len) == 0);
}

static Grpc__Health__V1__HealthCheckResponse describe_health(const struct rpc *rpc, bool is_known)
{
    Grpc__Health__V1__HealthCheckResponse response = GRPC__HEALTH__V1__HEALTH_CHECK_RESPONSE__INIT;
    response.status = !is_known                   ? STATUS(SERVICE_UNKNOWN)
                      : rpc_is_shutting_down(rpc) ? STATUS(NOT_SERVING)
                                                  : STATUS(SERVING);
    return response;
}

void handle_health_check(struct rpc *rpc, const ProtobufCMessage *request)
{
    const Grpc__Health__V1__HealthCheckResponse response = describe_health(rpc, true);
    if (is_known_service(request))
        rpc_respond(rpc, &response.base);
    else
        rpc_fail(rpc, MCOMP_NOT_FOUND, "there is no such service: leave service empty, or set it to " GRID_SERVICE);
}

void handle_health_list(struct rpc *rpc, const ProtobufCMessage *request UNUSED)
{
    typedef Grpc__Health__V1__HealthListResponse__StatusesEntry Entry;
    Grpc__Health__V1__HealthListResponse response = GRPC__HEALTH__V1__HEALTH_LIST_RESPONSE__INIT;
    Grpc__Health__V1__HealthCheckResponse health = describe_health(rpc, true);
    Entry server = GRPC__HEALTH__V1__HEALTH_LIST_RESPONSE__STATUSES_ENTRY__INIT, grid = server;
    Entry *entries[] = {&server, &grid};
    grid.key = (char *)GRID_SERVICE;
    server.value = grid.value = &health;
    response.statuses = entries;
    response.n_statuses = 2;
    rpc_respond(rpc, &response.base);
}

static void end_watch(void *rpc)
{
    rpc_end_stream(rpc);
}

static void end_watch_with_status(void *rpc)
{
    const Grpc__Health__V1__HealthCheckResponse response = describe_health(rpc, true);
    if (rpc_is_cancelled(rpc) || rpc_send(rpc, &response.base, NULL, NULL))
        rpc_end_stream(rpc);
    else
        rpc_fail_no_memory(rpc);
}

void handle_health_watch(struct rpc *rpc, const ProtobufCMessage *request)
{
    bool is_known = is_known_service(request);
    const Grpc__Health__V1__HealthCheckResponse response = describe_health(rpc, is_known);
    if (!rpc_send(rpc, &response.base, NULL, NULL))
        rpc_fail_no_memory(rpc);
    else if (rpc_is_interrupted(rpc))
        rpc_end_stream(rpc);
    else
        rpc_on_interrupt(rpc, is_known ? end_watch_with_status : end_watch, rpc);
}
