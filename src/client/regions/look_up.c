/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/look_up.h"

#include <stdlib.h>

#include "client/queue.h"
#include "client/regions/region_io.h"
#include "client/regions/remote.h"
#include "client/submit.h"

#define FALLBACK_NS UINT64_C(250000000) /* other nodes are asked after this long, and again at this interval */

/* ---- asking several nodes ---- */

struct contender {
    struct race *race; /* NULL if the node is not to be asked */
    bool is_pending;
};

/** A LookUp that goes to further nodes if the preferred one is slow. Only the preferred node's error ends it. */
struct race {
    const struct region_call *call;
    struct region_matches *matches; /* NULL for a probe */
    uint32_t preferred, winner;
    struct contender node[GRID_NODES_MAX];
    enum mcomp_status status;
    bool is_done;
};

static bool take_entries(const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__LookUpResult *result = response->look_up;
    struct race *race = query->arg;
    struct err ignored;
    if (race->is_done || !race->matches)
        return true;
    struct region_directory *directory = &race->matches->directory;
    if ((uint64_t)result->directory_slots * REGION_ENTRY_BYTES + REGION_PAGE_BYTES > directory->segment_bytes)
        return false;
    region_directory_free(directory);
    directory->header.slots = directory->header.used = result->directory_slots;
    directory->entries = calloc(result->n_regions + 1, sizeof *directory->entries);
    race->matches->is_cached = result->cached;
    for (; directory->entries && directory->count < result->n_regions; directory->count++) {
        const Mcomp__V1__ListedRegion *sent = result->regions[directory->count];
        struct region_entry *entry = &directory->entries[directory->count];
        entry->slot = sent->slot;
        if (sent->entry.len != REGION_ENTRY_BYTES || sent->slot >= result->directory_slots ||
            region_entry_decode(sent->entry.data, region_directory_start(directory), entry, &ignored) != MCOMP_OK)
            return false;
    }
    return true;
}

static void on_completed(void *arg, const struct mcomp_completion *completion)
{
    struct contender *contender = arg;
    struct race *race = contender->race;
    uint32_t node = (uint32_t)(contender - race->node);
    contender->is_pending = false;
    if (race->is_done || (completion->status != MCOMP_OK && node != race->preferred))
        return;
    race->is_done = true;
    race->winner = node;
    race->status = completion->status;
    if (completion->status != MCOMP_OK)
        *race->call->error = *completion->error;
}

static enum mcomp_status ask_node(struct race *race, struct mcomp_queue *queue, struct submission submission,
                                  uint32_t node)
{
    submission.node = node;
    submission.arg = &race->node[node];
    race->node[node] = (struct contender){race, true};
    return submit(queue, &submission, race->call->error);
}

static enum mcomp_status run_race(struct race *race, Mcomp__V1__LookUp *request)
{
    struct mcomp *grid = race->call->grid;
    struct query query = query_create(WIRE_OP_LOOK_UP, request, take_entries, race);
    const struct submission submission = {.kind = WIRE_OP_LOOK_UP,
                                          .query = &query,
                                          .callback = on_completed,
                                          .timeout_ms = submit_timeout_ms(grid, race->call->timeout_ms),
                                          .deadline_ns = region_io_deadline_ns(grid, race->call->timeout_ms)};
    struct mcomp_queue *queue;
    bool has_asked_others = false;
    enum mcomp_status status =
        pool_acquire(grid, &queue, false, submission.timeout_ms, submission.deadline_ns, race->call->error);
    if (status != MCOMP_OK)
        return status;
    status = ask_node(race, queue, submission, race->preferred);
    while (status == MCOMP_OK && !race->is_done) {
        queue_run_until_time(queue, &race->is_done, clock_mono_ns() + FALLBACK_NS);
        for (uint32_t node = 0; status == MCOMP_OK && !race->is_done && node < config_listed_nodes(&grid->config);
             node++) {
            if (race->node[node].race && !race->node[node].is_pending) {
                has_asked_others = true;
                status = ask_node(race, queue, submission, node);
            }
        }
    }
    race->is_done = true;
    if (has_asked_others)
        mcomp_queue_cancel(queue);
    pool_release(queue);
    return status == MCOMP_OK ? race->status : status;
}

/* ---- lookups ---- */

enum mcomp_status region_look_up(const struct region_call *call, const char *name, uint32_t fallback,
                                 struct region_matches *matches)
{
    struct mcomp *grid = call->grid;
    struct region_directory *directory = &matches->directory;
    struct race race = {.call = call, .matches = matches, .preferred = mcomp_nodes(grid) - 1};
    Mcomp__V1__LookUp request = MCOMP__V1__LOOK_UP__INIT;
    struct err err;
    *matches = (struct region_matches){
        .directory = {.grid_bytes = mcomp_size(grid), .segment_bytes = mcomp_segment_size(grid)}};
    request.name = (char *)name;
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        race.node[node].race = fallback == REGION_ANY_NODE || fallback == node ? &race : NULL;
    enum mcomp_status status = region_remote_is_used(grid) ? run_race(&race, &request) : MCOMP_UNIMPLEMENTED;
    if (status == MCOMP_OK && !directory->entries)
        status = error_memory(call->error);
    if (status == MCOMP_OK && directory->header.slots == 0) { /* gives the usual error for a missing directory */
        (void)!region_header_decode((const uint8_t[REGION_HEADER_BYTES]){0}, 0, &directory->header, &err);
        status = region_set_error(call, &err);
    }
    if (status != MCOMP_OK)
        region_directory_free(directory);
    return status == MCOMP_UNIMPLEMENTED ? region_load_directory(call, directory) : status;
}

static uint32_t node_of_part(const struct mcomp *grid, const struct region_parts *parts, uint32_t index)
{
    return (uint32_t)(parts->entry[index]->info.address / mcomp_segment_size(grid));
}

uint32_t region_find_serving_part(const struct region_call *call, const struct region_parts *parts)
{
    struct race race = {.call = call, .preferred = node_of_part(call->grid, parts, 0)};
    Mcomp__V1__LookUp request = MCOMP__V1__LOOK_UP__INIT;
    bool has_choice = false;
    request.probe = true;
    for (uint32_t i = 0; i < parts->count; i++) {
        if (region_check_reachable(call, parts->entry[i]) != MCOMP_OK)
            return 0;
        race.node[node_of_part(call->grid, parts, i)].race = &race;
        has_choice |= node_of_part(call->grid, parts, i) != race.preferred;
    }
    if (!has_choice || run_race(&race, &request) != MCOMP_OK)
        return 0;
    uint32_t index = 0;
    while (node_of_part(call->grid, parts, index) != race.winner)
        index++;
    return index;
}
