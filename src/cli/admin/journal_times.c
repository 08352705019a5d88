/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/journal_times.h"

#include <stdlib.h>
#include <string.h>

#include "base/parallel.h"
#include "base/text.h"
#include "cli/admin/processes.h"
#include "client/call.h"
#include "client/handle.h"
#include "mcomp_look.h"

#define HANDLES 3u /* For the home processes, the second ones, and those that serve, which require a Hello. */
#define QUERY_TIMEOUT_MS 1000u /* Each process that is down takes this long. */

struct times_query {
    struct mcomp *processes; /* NULL to skip the query. */
    uint32_t node, timeout_ms;
    bool accepts;
    char refusal[ERR_TEXT_BYTES];
};

static bool handle_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct times_query *times = query->arg;
    const char *refusal = response->recover->journal_refusal;
    text_show(times->refusal, sizeof times->refusal, refusal, strlen(refusal));
    return true;
}

static void *query_process(void *arg)
{
    struct times_query *times = arg;
    struct mcomp_error ignored; /* the caller goes on to report the nodes that do not serve */
    Mcomp__V1__Recover request = MCOMP__V1__RECOVER__INIT;
    request.compare_journals = !times->accepts;
    request.accept_journals = times->accepts;
    if (times->processes)
        (void)!call_node(times->processes, WIRE_OP_RECOVER, times->node, &request, handle_result, times,
                         times->timeout_ms, &ignored);
    return NULL;
}

static void query_all(const struct cli *cli, struct mcomp *grid, bool accepts, uint32_t timeout_ms,
                      char refusal[ERR_TEXT_BYTES])
{
    const struct mcomp_options options = {.max_sessions = GRID_NODES_MAX};
    const uint32_t count = HANDLES * config_listed_nodes(&grid->config);
    struct times_query *queries = calloc(count, sizeof *queries);
    struct mcomp *handles[HANDLES] = {NULL, NULL, accepts ? grid : NULL};
    refusal[0] = 0;
    if (!queries)
        return;
    for (int second = 0; second < 2; second++)
        if (mcomp_open_processes(&handles[second], cli->config_path, second, &options, NULL) == MCOMP_OK)
            processes_add_nodes(handles[second], &grid->config);
    for (uint32_t i = 0; i < count; i++)
        queries[i] = (struct times_query){
            .processes = handles[i % HANDLES], .node = i / HANDLES, .timeout_ms = timeout_ms, .accepts = accepts};
    run_parallel(query_process, queries, sizeof *queries, count);
    for (uint32_t i = 0; i < count && !refusal[0]; i++)
        memcpy(refusal, queries[i].refusal, ERR_TEXT_BYTES);
    mcomp_close(handles[0]);
    mcomp_close(handles[1]);
    free(queries);
}

bool journal_times_find_refusal(const struct cli *cli, struct mcomp *grid, char refusal[ERR_TEXT_BYTES])
{
    query_all(cli, grid, false, QUERY_TIMEOUT_MS, refusal);
    return refusal[0];
}

void journal_times_accept(const struct cli *cli, struct mcomp *grid, uint32_t timeout_ms)
{
    char ignored[ERR_TEXT_BYTES];
    query_all(cli, grid, true, timeout_ms, ignored);
}
