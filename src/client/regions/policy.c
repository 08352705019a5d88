/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/policy.h"

#include <inttypes.h>
#include <string.h>

#include "client/conn/identify.h"
#include "client/engine.h"

#define SURVEY_TIMEOUT_MS 1500u

const struct region_entry *region_find_by_key(const struct region_directory *directory, const struct region_key *key)
{
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *info = &directory->entries[i].info;
        if (info->id == key->id && info->created_ns == key->created_ns && strcmp(info->name, key->name) == 0)
            return &directory->entries[i];
    }
    return NULL;
}

enum mcomp_status region_admit(const struct region_call *call, const struct region_directory *directory,
                               const struct region_entry *old, const struct region_entry *changed,
                               struct region_limits *limits)
{
    struct err err;
    *limits = (struct region_limits){0};
    if (!call->policy || call->policy->admit(call->policy->arg, directory, old, changed, limits, &err) == MCOMP_OK)
        return MCOMP_OK;
    return region_set_error(call, &err);
}

enum mcomp_status region_check_progress(const struct region_call *call, uint64_t address, uint64_t bytes)
{
    struct err err;
    if (!call->policy || call->policy->check_progress(call->policy->arg, address, bytes, &err) == MCOMP_OK)
        return MCOMP_OK;
    return region_set_error(call, &err);
}

uint64_t region_occupied_bytes(const struct region_limits *limits, uint64_t bytes)
{
    uint64_t rest = -bytes % REGION_PAGE_BYTES;
    return limits->whole_pages && bytes <= UINT64_MAX - rest ? bytes + rest : bytes;
}

enum mcomp_status region_check_idle_tracking(const struct mcomp *grid, const struct config *config,
                                             struct mcomp_error *error)
{
    for (uint32_t node = 0; node < config_node_count(config); node++) {
        const struct config_node *addresses = config_addresses(config, node);
        const struct identify_query query = {
            .grid = grid, .node = node, .cancel_fd = -1, .timeout_ms = SURVEY_TIMEOUT_MS};
        for (uint32_t side = 0; side < config->copies; side++) {
            struct identified_process process;
            if (identify_process(&query, side ? &addresses->second_address : &addresses->address, &process) &&
                !process.has_idle_tracking)
                return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                                 "the %s of node %" PRIu32
                                 " is of an earlier release, which has no track_idle: upgrade all servers first",
                                 side ? "second process" : "server", node);
        }
    }
    return MCOMP_OK;
}
