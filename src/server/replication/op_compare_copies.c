/* SPDX-License-Identifier: Apache-2.0 */
/** CompareCopies: compares the node's two copies, or makes one of them equal to the other. */
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"
#include "server/replication/comparer.h"
#include "server/replication/primary.h"
#include "server/request/execute.h"

enum execute_result run_compare_copies(const struct executor *executor, const struct wire_request *request,
                                       struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__CompareCopies *params = request->full->compare_copies;
    Mcomp__V1__CompareCopiesResult result = MCOMP__V1__COMPARE_COPIES_RESULT__INIT;
    const bool keeps_second = params->keep == MCOMP__V1__COMPARE_COPIES__KEEP__KEEP_SECOND,
               repairs = keeps_second || params->keep == MCOMP__V1__COMPARE_COPIES__KEEP__KEEP_HOME;
    if (!repairs && params->keep != MCOMP__V1__COMPARE_COPIES__KEEP__KEEP_UNSPECIFIED)
        return reply_fail(node, request, reply, MCOMP_INVALID_ARGUMENT,
                          "keep must name the home or the second process");
    if (!node->primary || primary_mode(node->primary) != PARTNER_PAIRED)
        return reply_fail(node, request, reply, MCOMP_FAILED_PRECONDITION,
                          "the node has no second copy in sync: see 'mcomp copies'");
    struct comparer *comparer = primary_comparer(node->primary);
    const enum comparer_backup backup = comparer_get_backup(comparer);
    if (backup == COMPARER_UNSUPPORTED)
        return reply_fail(node, request, reply, MCOMP_FAILED_PRECONDITION,
                          "the node's backup runs a version that cannot compare copies: upgrade it");
    if (!repairs || keeps_second == (reply->caller->conn->io->server->side == COUNCIL_SECOND)) {
        comparer_request(comparer, params->ticket, repairs, &result);
    } else {
        /* Only a primary repairs. The requester's next request reaches the new one, which issues its own ticket. */
        result.ticket = UINT64_MAX;
        if (backup == COMPARER_CONNECTED)
            node->switch_over(node->switch_over_arg);
    }
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_COMPARE_COPIES, &result);
}
