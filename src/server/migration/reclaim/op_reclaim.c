/* SPDX-License-Identifier: Apache-2.0 */
/** The request Reclaim. It never waits, because the migration threads of two nodes may send it to each other. */
#include <stdio.h>

#include "server/migration/shared.h"
#include "server/request/execute.h"
#include "server/request/operations.h"

enum execute_result run_reclaim(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    const Mcomp__V1__Reclaim *reclaim = request->full->reclaim;
    const struct node *node = executor->node;
    Mcomp__V1__ReclaimResult result = MCOMP__V1__RECLAIM_RESULT__INIT;
    if (!node->migration || node->config->migration == CONFIG_MIGRATION_OFF)
        return reply_fail(node, request, reply, MCOMP_FAILED_PRECONDITION,
                          "nothing shrinks with migration = \"off\": change that setting");
    struct reclaim_request work = {.is_tight = reclaim->tight,
                                   .drops_unwritten = reclaim->drop_unwritten,
                                   .drops_awaited = reclaim->drop_awaited,
                                   .gap_bytes = reclaim->gap_bytes,
                                   .vacate = {reclaim->vacate_from, reclaim->vacate_to}};
    snprintf(work.user, sizeof work.user, "%s", reclaim->user);
    if (reclaim->pause_queues)
        migration_pause_queues(node->migration);
    else if (!reclaim->ticket)
        result.ticket = migration_request_reclaim(node->migration, work);
    else if (migration_is_reclaiming(node->migration, reclaim->ticket))
        result.ticket = reclaim->ticket;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_RECLAIM, &result);
}
