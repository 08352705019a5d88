/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/policy.h"

#include <inttypes.h>

#include "client/conn/identify.h"
#include "client/engine.h"

#define QUERY_TIMEOUT_MS 1500u

enum mcomp_status table_support_check(const struct mcomp *grid, const struct config *config, struct mcomp_error *error)
{
    for (uint32_t node = 0; node < config_node_count(config); node++) {
        const struct config_node *addresses = config_addresses(config, node);
        const struct identify_query query = {
            .grid = grid, .node = node, .cancel_fd = -1, .timeout_ms = QUERY_TIMEOUT_MS};
        for (uint32_t side = 0; side < config->copies; side++) {
            struct identified_process process;
            if (identify_process(&query, side ? &addresses->second_address : &addresses->address, &process) &&
                !process.has_tables)
                return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                                 "the %s of node %" PRIu32
                                 " is of an earlier release, which has no tables: upgrade all servers first",
                                 side ? "second process" : "server", node);
        }
    }
    return MCOMP_OK;
}
