/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/remote.h"

#include <string.h>
#include <sys/random.h>
#include <time.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "client/call.h"
#include "client/submit.h"

#define BYTES_PER_TIMEOUT (UINT64_C(1) << 30)
#define RANDOM_NS_MIN 1000u /* at least the last three digits of a creation time are random */

bool region_remote_is_used(const struct mcomp *grid)
{
    return !grid->follows_server || grid->impersonation;
}

/** Sends a request to the directory's node, which may have to go through `bytes` of memory. */
static enum mcomp_status query_directory_node(const struct region_call *call, enum wire_op kind, struct query *query,
                                              uint64_t bytes)
{
    struct mcomp *grid = call->grid;
    uint64_t timeout_ms = call->timeout_ms == MCOMP_TIMEOUT_DEFAULT ? grid->timeout_ms : call->timeout_ms,
             total_bytes = mcomp_total_size(grid);
    if (__builtin_mul_overflow(timeout_ms, 1 + MIN(bytes, total_bytes) / BYTES_PER_TIMEOUT, &timeout_ms) ||
        timeout_ms > MCOMP_NO_TIMEOUT)
        timeout_ms = MCOMP_NO_TIMEOUT;
    struct submission submission = {.kind = kind, .node = mcomp_nodes(grid) - 1, .query = query};
    return call_sync(grid, &submission, (uint32_t)timeout_ms, NULL, call->error);
}

static enum mcomp_status call_directory_node(const struct region_call *call, enum wire_op kind, void *message,
                                             uint64_t bytes, query_taker *take, void *arg)
{
    struct query query = query_create(kind, message, take, arg);
    return query_directory_node(call, kind, &query, bytes);
}

static Mcomp__V1__RegionKey make_key(const struct mcomp_region_info *region)
{
    Mcomp__V1__RegionKey key = MCOMP__V1__REGION_KEY__INIT;
    key.name = (char *)region->name;
    key.id = region->id;
    key.created_ns = region->created_ns;
    return key;
}

/* ---- creating ---- */

/** Returns the current time, with random digits below the clock's resolution. The node takes two requests with the same
 *  name and time for one. */
static uint64_t make_creation_time(void)
{
    struct timespec resolution = {0};
    uint64_t now_ns = clock_utc_ns(), random;
    (void)clock_getres(CLOCK_REALTIME, &resolution);
    uint64_t step_ns = resolution.tv_nsec > (long)RANDOM_NS_MIN ? (uint64_t)resolution.tv_nsec : RANDOM_NS_MIN;
    return getrandom(&random, sizeof random, GRND_NONBLOCK) == sizeof random ? now_ns - random % step_ns : now_ns;
}

struct creation {
    const struct mcomp *grid;
    const char *name;
    struct region_entry entry;
    uint64_t expected_bytes;
};

static bool take_created_entry(const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__CreateRegionResult *result = response->create_region;
    struct creation *creation = query->arg;
    const struct region_directory directory = {.grid_bytes = mcomp_size(creation->grid),
                                               .header.slots = result->directory_slots};
    struct region_entry *entry = &creation->entry;
    struct err ignored;
    entry->slot = result->slot;
    if (result->entry.len != REGION_ENTRY_BYTES || result->slot >= result->directory_slots ||
        (uint64_t)result->directory_slots * REGION_ENTRY_BYTES + REGION_PAGE_BYTES >
            mcomp_segment_size(creation->grid) ||
        region_entry_decode(result->entry.data, region_directory_start(&directory), entry, &ignored) != MCOMP_OK ||
        entry->state != REGION_IN_USE || strcmp(entry->info.name, creation->name) != 0)
        return false;
    creation->expected_bytes = result->expected_bytes;
    return true;
}

static enum mcomp_status send_create(const struct region_call *call, bool tracks_idle, Mcomp__V1__CreateRegion *request,
                                     struct region_entry *entry, uint64_t *expected_bytes)
{
    struct creation creation = {.grid = call->grid, .name = request->name};
    request->created_ns = make_creation_time();
    struct query query = query_create(WIRE_OP_CREATE_REGION, request, take_created_entry, &creation);
    if (tracks_idle)
        query.request.op_case = MCOMP__V1__REQUEST__OP_CREATE_TRACKING_TABLE;
    enum mcomp_status status = query_directory_node(call, WIRE_OP_CREATE_REGION, &query, request->length);
    if (status == MCOMP_OK) {
        *entry = creation.entry;
        *expected_bytes = creation.expected_bytes;
    }
    return status;
}

enum mcomp_status region_remote_create(const struct region_call *call, const struct mcomp_region_options *options,
                                       struct region_entry *entry)
{
    Mcomp__V1__CreateRegion request = MCOMP__V1__CREATE_REGION__INIT;
    struct mcomp_region_info *info = &entry->info;
    uint64_t unused;
    request.name = info->name;
    request.length = info->bytes;
    request.alignment = options->alignment;
    request.node_plus_one = options->on_node ? options->node + 1 : 0;
    request.in_place = info->in_place;
    request.address = info->in_place ? info->address : 0;
    request.type = info->type;
    request.n_shape = info->dimensions;
    request.shape = info->shape;
    return send_create(call, false, &request, entry, &unused);
}

enum mcomp_status region_remote_create_part(const struct region_call *call, const struct region_part_spec *spec,
                                            struct region_entry *entry, uint64_t *expected_bytes)
{
    Mcomp__V1__CreateRegion request = MCOMP__V1__CREATE_REGION__INIT;
    Mcomp__V1__RegionKey first;
    request.name = (char *)spec->name;
    request.length = spec->bytes;
    request.structure = true;
    request.may_start_small = spec->may_start_small;
    request.for_write = spec->for_write;
    request.parts = spec->parts;
    if (spec->first) {
        first = make_key(spec->first);
        request.first_part = &first;
    }
    return send_create(call, spec->tracks_idle, &request, entry, expected_bytes);
}

/* ---- existing regions ---- */

enum mcomp_status region_remote_grow(const struct region_call *call, const struct mcomp_region_info *region,
                                     uint64_t bytes)
{
    Mcomp__V1__GrowRegion request = MCOMP__V1__GROW_REGION__INIT;
    Mcomp__V1__RegionKey key = make_key(region);
    request.region = &key;
    request.length = bytes;
    return call_directory_node(call, WIRE_OP_GROW_REGION, &request, bytes > region->bytes ? bytes - region->bytes : 0,
                               NULL, NULL);
}

enum mcomp_status region_remote_drop(const struct region_call *call, const struct mcomp_region_info *region,
                                     uint64_t bytes, enum region_drop_kind kind)
{
    Mcomp__V1__DropRegion request = MCOMP__V1__DROP_REGION__INIT;
    Mcomp__V1__RegionKey key = make_key(region);
    request.region = kind == REGION_DROP_ANY ? &key : NULL;
    request.cache = kind == REGION_DROP_CACHE ? &key : NULL;
    request.limiter = kind == REGION_DROP_LIMITER ? &key : NULL;
    request.table = kind == REGION_DROP_TABLE ? &key : NULL;
    return call_directory_node(call, WIRE_OP_DROP_REGION, &request, bytes, NULL, NULL);
}

enum mcomp_status region_remote_confirm_missing(const struct region_call *call, const char *name)
{
    Mcomp__V1__CheckName request = MCOMP__V1__CHECK_NAME__INIT;
    struct err ignored;
    if (!call->grid->security || !region_remote_is_used(call->grid) ||
        region_check_name(name, &ignored) != MCOMP_OK) /* it cannot be hidden */
        return MCOMP_NOT_FOUND;
    request.name = (char *)name;
    enum mcomp_status status = call_directory_node(call, WIRE_OP_CHECK_NAME, &request, 0, NULL, NULL);
    return status == MCOMP_OK ? MCOMP_NOT_FOUND : status;
}
