/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/max_regions.h"

#include <string.h>

#include "base/text.h"
#include "client/call.h"

static bool parse_status(const struct query *query, const Mcomp__V1__Response *response)
{
    struct max_regions *result = query->arg;
    const char *problem = response->node_status->directory_problem;
    result->slots = response->node_status->max_regions;
    text_show(result->problem, sizeof result->problem, problem, strlen(problem));
    return true;
}

bool max_regions_query(struct mcomp *grid, uint32_t node, struct max_regions *result, uint32_t timeout_ms)
{
    return node_status_query(grid, node, parse_status, result, timeout_ms, NULL) == MCOMP_OK;
}
