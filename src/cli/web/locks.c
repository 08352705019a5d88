/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/locks.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "base/minmax.h"
#include "base/name.h"
#include "base/text.h"
#include "cli/web/regions.h"
#include "client/locks/by_name.h"
#include "core/regions/lock_table.h"

#define HOLDERS_MAX 32u /* holders reported per lock, and waiters */
#define FRESH_MS 1000u

static json_t *holders_json(struct mcomp_lock_holder *holders, size_t count, const char *time_member)
{
    json_t *list = json_array();
    for (size_t i = 0; i < count; i++) {
        /* sanitize the name, since clients choose it freely */
        text_make_utf8(holders[i].name, strlen(holders[i].name));
        json_array_append_new(list, json_pack("{s:s, s:s, s:I}", "name", holders[i].name, "user", holders[i].user,
                                              time_member, (json_int_t)holders[i].held_ms));
    }
    return list;
}

/** Describes a lock as JSON. Returns NULL if the node has never seen the region used as a lock, or on failure, which
 *  sets `error`. */
static json_t *lock_json(struct mcomp *grid, const struct mcomp_region_info *region, struct mcomp_error *error)
{
    struct mcomp_lock_holder holders[HOLDERS_MAX], waiters[HOLDERS_MAX];
    struct mcomp_lock_state state;
    struct lock_holders found = {
        .state = &state, .list = holders, .capacity = HOLDERS_MAX, .waiters = waiters, .waiter_capacity = HOLDERS_MAX};
    error->status = lock_list_holders_at(grid, region->address, &found, error);
    if (error->status != MCOMP_OK || (state.number == 0 && state.holders + state.waiting + state.unclaimed == 0))
        return NULL;
    return json_pack("{s:s, s:b, s:I, s:I, s:I, s:o, s:o}", "name", NAME_SHOWN(region->name), "shared", state.shared,
                     "total", (json_int_t)state.holders, "waiting", (json_int_t)state.waiting, "unclaimed",
                     (json_int_t)state.unclaimed, "holders",
                     holders_json(holders, MIN(state.holders, HOLDERS_MAX), "held_ms"), "waiters",
                     holders_json(waiters, found.waiter_count, "waited_ms"));
}

/** response_cache_get() callback: lists the grid's named locks. */
static struct web_response list_locks(void *arg)
{
    struct mcomp *grid = arg;
    struct mcomp_region_info *region;
    struct err err;
    struct mcomp_error error;
    size_t count;
    uint64_t unreachable_node = UINT64_MAX; /* regions are sorted by address, so those of a node are adjacent */
    char warning[ERR_TEXT_BYTES] = "";
    if (regions_list_all(grid, &region, &count, &err) != MCOMP_OK)
        return response_from_error(502, err.text);
    json_t *json = json_array();
    for (size_t i = 0; i < count; i++) {
        uint64_t node = region[i].address / mcomp_segment_size(grid);
        if (!region_may_be_lock(&region[i]) || node == unreachable_node)
            continue;
        json_t *lock = lock_json(grid, &region[i], &error);
        if (lock)
            json_array_append_new(json, lock);
        if (error.status == MCOMP_UNAVAILABLE || error.status == MCOMP_DEADLINE_EXCEEDED)
            unreachable_node = node;
        if (error.status != MCOMP_OK && !warning[0])
            snprintf(warning, sizeof warning, "%s", error.text);
    }
    free(region);
    struct web_response response = response_from_json(200, json);
    memcpy(response.warning, warning, sizeof warning);
    return response;
}

struct web_response locks_get_response(struct response_cache *responses, struct mcomp *grid)
{
    return response_cache_get(responses, "locks", FRESH_MS, list_locks, grid);
}
