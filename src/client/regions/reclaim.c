/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/reclaim.h"

#include <poll.h>

#include "base/clock.h"
#include "client/call.h"

#define REQUEST_TIMEOUT_MS 1500u
#define POLL_MS 5

static bool take_ticket(const struct query *query, const Mcomp__V1__Response *response)
{
    *(uint64_t *)query->arg = response->reclaim->ticket;
    return true;
}

static void send_request(struct reclaim *reclaim, uint32_t node, Mcomp__V1__Reclaim *request)
{
    struct mcomp_error error;
    reclaim->ticket[node] = 0;
    if (reclaim->is_skipped[node] || call_node(reclaim->grid, WIRE_OP_RECLAIM, node, request, take_ticket,
                                               &reclaim->ticket[node], REQUEST_TIMEOUT_MS, &error) == MCOMP_OK)
        return;
    reclaim->is_skipped[node] = true;
    reclaim->error = error;
}

void reclaim_start(struct reclaim *reclaim, struct reclaim_options options)
{
    Mcomp__V1__Reclaim request = MCOMP__V1__RECLAIM__INIT;
    request.tight = options.is_tight;
    request.drop_unwritten = options.drops_unwritten;
    request.drop_awaited = options.drops_awaited;
    request.pause_queues = options.pauses_queues;
    request.gap_bytes = options.gap_bytes;
    request.user = (char *)(options.user ? options.user : "");
    request.vacate_from = options.vacate.from;
    request.vacate_to = options.vacate.to;
    for (uint32_t node = 0; node < reclaim->nodes; node++)
        if (options.node == MCOMP_NO_NODE || options.node == node)
            send_request(reclaim, node, &request);
}

bool reclaim_poll(struct reclaim *reclaim)
{
    Mcomp__V1__Reclaim request = MCOMP__V1__RECLAIM__INIT;
    for (uint32_t node = 0; node < reclaim->nodes; node++) {
        request.ticket = reclaim->ticket[node];
        if (request.ticket)
            send_request(reclaim, node, &request);
        if (reclaim->ticket[node])
            return true;
    }
    return false;
}

bool reclaim_wait(struct reclaim *reclaim, uint64_t deadline_ns)
{
    while (reclaim_poll(reclaim)) {
        if (clock_mono_ns() >= deadline_ns)
            return false;
        (void)poll(NULL, 0, POLL_MS);
    }
    return true;
}
