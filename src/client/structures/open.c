/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/open.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/crc32.h"
#include "base/units.h"
#include "client/regions/directory_access.h"
#include "client/regions/epochs.h"
#include "client/regions/handle.h"
#include "client/regions/region_io.h"

#define ALIGNMENT REGION_PART_ALIGNMENT    /* of the region, and of a length that we choose */
#define BYTES_LEAST ((uint64_t)1 << 20)    /* of these */
#define BYTES_MOST ((uint64_t)256 << 20)
#define OF_FREE 16u                        /* it gets this part of what is free on its node, */
#define GROWTH 4u                          /* and has room to become so many times as long */

static const struct {
    const char *name, *prefix; /* of the region */
} kinds[] = {[HOME_DICT] = {"dictionary", REGION_DICT_PREFIX}, [HOME_JOBS] = {"queue", REGION_JOBS_PREFIX}, [HOME_LOG] = {"log", REGION_LOG_PREFIX}};

static enum mcomp_status fail(struct mcomp_error *error, const struct err *err)
{
    const struct region_call call = {.error = error};
    return region_fail(&call, err);
}

#define refuse(error, ...) (err_set(&err, __VA_ARGS__), fail(error, &err))

/* ---- a new one ---- */

/** Bytes of the node that belong to no region. */
static uint64_t free_bytes(const struct region_directory *directory, uint32_t node)
{
    uint64_t begin = node * directory->segment_bytes, end = begin + directory->segment_bytes, limit = region_directory_begin(directory);
    end = end < limit ? end : limit;
    uint64_t left = end > begin ? end - begin : 0;
    for (size_t i = 0; i < directory->count; i++) {
        uint64_t from = directory->entries[i].info.address, to = from + directory->entries[i].info.bytes;
        from = from > begin ? from : begin;
        to = to < end ? to : end;
        left -= to > from && left > to - from ? to - from : to > from ? left : 0;
    }
    return left;
}

static uint64_t length_for(uint64_t free)
{
    uint64_t length = free / OF_FREE / ALIGNMENT * ALIGNMENT;
    return length < BYTES_LEAST ? BYTES_LEAST : length > BYTES_MOST ? BYTES_MOST : length;
}

/** By the name without its prefix, as in all clients: what has the same name is on the same node, and transactions may have all of it. */
static uint32_t hash_name(const char *region)
{
    const char *name = strchr(region, '/') + 1;
    return crc32_of(name, strlen(name));
}

/** The alignment that leaves a new region room to grow, since others have such an alignment, too. None is needed if the program has chosen the length. */
static uint64_t roomy_alignment(const struct mcomp_dict *dict, uint64_t bytes)
{
    uint64_t alignment = ALIGNMENT;
    while (!dict->bytes && alignment < GROWTH * bytes)
        alignment *= 2;
    return alignment;
}

/** What is known of one part. */
struct found {
    uint32_t number;
    struct mcomp_region_info region;
    struct wire_part part;
    uint64_t region_epoch; /* of its node, at which the region was there */
};

/** The length of a new part; 0: to be chosen. */
static uint64_t chosen_bytes(const struct mcomp_dict *dict)
{
    uint32_t nodes = dict->nodes ? dict->nodes : 1;
    uint64_t bytes = (dict->bytes / nodes + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    return nodes == 1 ? dict->bytes : dict->bytes && bytes < BYTES_LEAST ? BYTES_LEAST : bytes;
}

static enum mcomp_status refuse_older(struct mcomp_error *error, uint64_t node)
{
    struct err err;
    return refuse(error, MCOMP_UNIMPLEMENTED, "the server of node %" PRIu64 " is of an earlier release, which has no dictionaries, queues and logs: upgrade it",
                  node);
}

/** Does the node know dictionaries? This comes before a region is made there, so that none is left behind. A node that does refuses the question, as it names
 *  no region. */
static enum mcomp_status check_release(struct mcomp *grid, uint32_t node, uint64_t end_ns, struct mcomp_error *error)
{
    struct wire_part none = {.address = node * mcomp_segment_size(grid)};
    struct dict_opening opening = {0};
    enum mcomp_status status = dict_open_part(grid, &none, &opening, region_io_left_ms(end_ns), error);
    return status == MCOMP_INVALID_ARGUMENT ? MCOMP_OK : status == MCOMP_UNIMPLEMENTED ? refuse_older(error, node) : status;
}

/** Create a region, or open that of a faster program. The node depends on the name, so that dictionaries are spread, and differs for each part; if it is
 *  full, the next one is taken. first: part 0; NULL: this is it. */
static enum mcomp_status create(const struct mcomp_dict *dict, const char *name, const struct found *first, uint32_t number, struct mcomp_region **region,
                                uint64_t end_ns, struct mcomp_error *error)
{
    struct region_call call = {.grid = dict->grid, .timeout_ms = region_io_left_ms(end_ns), .error = error};
    struct region_directory directory;
    const struct mcomp_region_info *beside = first ? &first->region : NULL;
    enum mcomp_status status = region_load_or_make(&call, &directory);
    if (status != MCOMP_OK)
        return status;
    uint32_t nodes = mcomp_nodes(dict->grid), preferred = (hash_name(dict->region) % nodes + number) % nodes;
    status = MCOMP_RESOURCE_EXHAUSTED;
    for (uint32_t i = 0; i < nodes && status == MCOMP_RESOURCE_EXHAUSTED; i++) {
        struct mcomp_region_options options = {.alignment = ALIGNMENT, .on_node = 1, .node = (preferred + i) % nodes};
        uint64_t bytes = dict->bytes ? chosen_bytes(dict) : length_for(free_bytes(&directory, options.node));
        options.alignment = roomy_alignment(dict, bytes);
        status = check_release(dict->grid, options.node, end_ns, error);
        if (status != MCOMP_OK)
            break;
        status = region_create_part(dict->grid, name, bytes, &options, beside, region, region_io_left_ms(end_ns), error);
        if (status != MCOMP_RESOURCE_EXHAUSTED || options.alignment == ALIGNMENT)
            continue;
        options.alignment = ALIGNMENT;
        status = region_create_part(dict->grid, name, bytes, &options, beside, region, region_io_left_ms(end_ns), error);
    }
    region_directory_free(&directory);
    return status == MCOMP_ALREADY_EXISTS ? mcomp_region_open(dict->grid, name, region, region_io_left_ms(end_ns), error) : status;
}

/* ---- finding it ---- */

/** Find the region of a part, or create it unless it must exist. Errors: ABORTED: it was dropped meanwhile, or part 0 was. */
static enum mcomp_status find_region(const struct mcomp_dict *dict, const struct found *first, struct found *found, uint64_t end_ns, struct mcomp_error *error)
{
    char name[MCOMP_REGION_NAME_BYTES];
    struct mcomp_region *region;
    struct err err;
    if (region_name_part(dict->region, found->number, name, &err) != MCOMP_OK)
        return fail(error, &err);
    enum mcomp_status status = mcomp_region_open(dict->grid, name, &region, region_io_left_ms(end_ns), error);
    if (status == MCOMP_NOT_FOUND && (first || !dict->must_exist))
        status = create(dict, name, first, found->number, &region, end_ns, error);
    if (status != MCOMP_OK)
        return status;
    found->region = *mcomp_region_info(region);
    found->part = (struct wire_part){.address = found->region.address, .length = found->region.bytes, .id = first ? first->part.id : 0};
    uint64_t segment = mcomp_segment_size(dict->grid), node = found->part.address / segment;
    status = region_confirm_node(region, (uint32_t)node, region_io_left_ms(end_ns), error);
    found->region_epoch = region_io_request_epoch(&region->epochs[node]);
    mcomp_region_close(region);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? (error->status = MCOMP_ABORTED) : status;
    if ((found->part.address + found->part.length - 1) / segment != node)
        return refuse(error, MCOMP_FAILED_PRECONDITION, "the region %s extends from node %" PRIu64 " to the next, and it has to be on one: save the "
                      "region to a file, drop it, create it again with --node, and load the file", name, node);
    return MCOMP_OK;
}

/** Part 0 is not there. If its node has lost its memory, the other parts, whose regions are younger than that of part 0, still belong to the dictionary:
 *  then it is to be made with their id, which it gets here, and as one of so many parts. */
static enum mcomp_status find_rest(const struct mcomp_dict *dict, struct found *first, struct dict_opening *opening, uint64_t end_ns,
                                   struct mcomp_error *error)
{
    const struct region_call call = {.grid = dict->grid, .timeout_ms = region_io_left_ms(end_ns), .error = error};
    struct region_directory directory;
    char whole[MCOMP_REGION_NAME_BYTES];
    uint32_t parts = 1;
    enum mcomp_status status = region_load(&call, &directory);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *now = region_find(&directory, dict->region);
    bool is_there = now && region_is_same(&now->info, &first->region);
    for (size_t i = 0; i < directory.count && is_there && status == MCOMP_OK; i++) {
        const struct mcomp_region_info *info = &directory.entries[i].info;
        struct dict_opening rest = {.kind = dict->home.kind};
        uint32_t number = directory.entries[i].state == REGION_IN_USE && info->id > first->region.id ? region_part_of(info, whole) : 0;
        if (number == 0 || strcmp(whole, dict->region) != 0)
            continue;
        parts = number >= parts ? number + 1 : parts;
        struct wire_part part = {.address = info->address, .length = info->bytes};
        status = first->part.id ? MCOMP_OK : dict_open_part(dict->grid, &part, &rest, region_io_left_ms(end_ns), error);
        opening->cache = part.id ? rest.state.cache : opening->cache;
        first->part.id = part.id ? part.id : first->part.id;
        status = status == MCOMP_NOT_FOUND ? MCOMP_OK : status; /* it was lost, too */
    }
    region_directory_free(&directory);
    opening->parts = parts > 1 ? parts : opening->parts;
    return status;
}

/** Have its node open it, or make what is to be there. Errors: ABORTED: the bytes may belong to another region by now. */
static enum mcomp_status open_part(const struct mcomp_dict *dict, bool may_make, struct found *found, struct dict_opening *opening, uint64_t end_ns,
                                   struct mcomp_error *error)
{
    opening->make = false;
    opening->region_epoch = found->region_epoch;
    opening->kind = dict->home.kind;
    opening->cache = dict->cache;
    opening->parts = found->number ? 1 : dict->nodes;
    opening->attempts = dict->attempts;
    uint64_t id = found->part.id;
    enum mcomp_status status = dict_open_part(dict->grid, &found->part, opening, region_io_left_ms(end_ns), error);
    if (status == MCOMP_NOT_FOUND && found->number == 0 && dict->home.kind == HOME_DICT) {
        status = find_rest(dict, found, opening, end_ns, error);
        if (status != MCOMP_OK)
            return status;
        status = MCOMP_NOT_FOUND;
        id = found->part.id;
        may_make |= id != 0;
    }
    if (status == MCOMP_NOT_FOUND && may_make) {
        opening->make = true;
        found->part.id = id;
        status = dict_open_part(dict->grid, &found->part, opening, region_io_left_ms(end_ns), error);
    }
    if (status == MCOMP_UNIMPLEMENTED)
        return refuse_older(error, found->part.address / mcomp_segment_size(dict->grid));
    return status;
}

static bool is_unchanged(const struct found *now, const struct found *then)
{
    return region_is_same(&now->region, &then->region) && now->region.bytes == then->region.bytes;
}

/** A later part is not this dictionary's. Errors: ABORTED: because it was dropped meanwhile, or the part is longer. */
static enum mcomp_status judge_other(const struct mcomp_dict *dict, const struct found *first, const struct found *later, uint64_t end_ns,
                                     struct mcomp_error *error)
{
    struct found now = {0}, later_now = {.number = later->number};
    struct err err;
    enum mcomp_status status = find_region(dict, NULL, &now, end_ns, error);
    if (status == MCOMP_OK && region_is_same(&now.region, &first->region))
        status = find_region(dict, &now, &later_now, end_ns, error);
    if (status != MCOMP_OK)
        return status;
    if (!is_unchanged(&later_now, later))
        return refuse(error, MCOMP_ABORTED, "the region %s has changed while it was opened", later->region.name);
    return refuse(error, MCOMP_FAILED_PRECONDITION, "the region %s is left from an earlier dictionary %s: run 'mcomp region drop %s', which drops this one, "
                  "too", later->region.name, strchr(dict->region, '/') + 1, dict->region);
}

/** The other parts of a dictionary on several nodes. A missing one is created, as its creator has not finished. Errors: ABORTED: regions have changed. */
static enum mcomp_status find_later(const struct mcomp_dict *dict, const struct found *first, struct dict_opening *all, struct home_part *later,
                                    uint64_t end_ns, struct mcomp_error *error)
{
    for (uint32_t number = 1; number < all->state.parts; number++) {
        struct found found = {.number = number};
        struct dict_opening opening = {.count = all->count};
        enum mcomp_status status = find_region(dict, first, &found, end_ns, error);
        if (status == MCOMP_OK)
            status = open_part(dict, true, &found, &opening, end_ns, error);
        if (status == MCOMP_NOT_FOUND)
            return judge_other(dict, first, &found, end_ns, error);
        if (status != MCOMP_OK)
            return status;
        later[number - 1] = (struct home_part){.part = found.part};
        all->state.entries += opening.state.entries;
        all->state.used_bytes += opening.state.used_bytes;
        all->state.room_bytes += opening.state.room_bytes;
        all->state.dropped += opening.state.dropped;
    }
    return MCOMP_OK;
}

static enum mcomp_status find_first(const struct mcomp_dict *dict, struct found *first, struct dict_opening *opening, uint64_t end_ns,
                                    struct mcomp_error *error)
{
    const char *name = strchr(dict->region, '/') + 1, *kind = kinds[dict->home.kind].name;
    struct err err;
    enum mcomp_status status = find_region(dict, NULL, first, end_ns, error);
    if (status == MCOMP_OK)
        status = open_part(dict, !dict->must_exist, first, opening, end_ns, error);
    if (status == MCOMP_NOT_FOUND)
        return refuse(error, MCOMP_NOT_FOUND, "there is no %s %s", kind, name);
    if (status != MCOMP_OK)
        return status;
    if (opening->found != dict->home.kind)
        return refuse(error, MCOMP_FAILED_PRECONDITION, "the region %s holds a %s, not a %s: drop it, or use another name", dict->region,
                      kinds[opening->found].name, kind);
    if (dict->home.kind == HOME_DICT && opening->state.cache != dict->cache)
        return refuse(error, MCOMP_FAILED_PRECONDITION, "%s is a %s: open it with%s the option `cache`", name, dict->cache ? "dictionary" : "cache",
                      dict->cache ? "out" : "");
    return MCOMP_OK;
}

/** Errors: ABORTED: regions have changed meanwhile. */
static enum mcomp_status find_all(struct mcomp_dict *dict, struct dict_opening *opening, uint64_t end_ns, struct mcomp_error *error)
{
    uint32_t troubles = dict_home_troubles(&dict->home);
    struct found first = {0};
    struct err err;
    *opening = (struct dict_opening){.count = opening->count};
    enum mcomp_status status = find_first(dict, &first, opening, end_ns, error);
    if (status != MCOMP_OK)
        return status;
    uint32_t others = opening->state.parts > 1 ? opening->state.parts - 1 : 0;
    struct home_part *later = others ? calloc(others, sizeof *later) : NULL;
    if (others && !later)
        return refuse(error, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    status = find_later(dict, &first, opening, later, end_ns, error);
    if (status == MCOMP_OK)
        dict_home_set(&dict->home, &first.part, later, others, troubles);
    else
        free(later);
    return status;
}

enum mcomp_status dict_find(struct mcomp_dict *dict, struct dict_opening *opening, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t end_ns = region_io_end_ns(dict->grid, timeout_ms);
    struct mcomp_error own;
    struct err err;
    error = error ? error : &own;
    do {
        enum mcomp_status status = find_all(dict, opening, end_ns, error);
        if (status != MCOMP_ABORTED)
            return status;
    } while (clock_mono_ns() < end_ns);
    return refuse(error, MCOMP_DEADLINE_EXCEEDED, "timed out opening %s, as regions changed at each attempt: try again", dict->region);
}

bool dict_has_moved(struct mcomp_dict *dict, const struct wire_part *part)
{
    return dict_home_is_stale(&dict->home, part);
}

struct wire_part dict_part(struct mcomp_dict *dict)
{
    return dict_home_part(&dict->home, 0);
}

/** Make the region of a part, which was full at this length, longer, unless another program has done so. */
static enum mcomp_status grow(const struct mcomp_dict *dict, uint32_t number, uint64_t length, uint64_t end_ns, struct mcomp_error *error)
{
    char size[UNITS_TEXT_BYTES], name[MCOMP_REGION_NAME_BYTES];
    struct mcomp_error why;
    struct mcomp_region *region;
    struct err err;
    if (region_name_part(dict->region, number, name, &err) != MCOMP_OK)
        return fail(error, &err);
    if (mcomp_region_grow(dict->grid, name, dict_longer(length), region_io_left_ms(end_ns), &why) == MCOMP_OK)
        return MCOMP_OK;
    enum mcomp_status status = mcomp_region_open(dict->grid, name, &region, region_io_left_ms(end_ns), error);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    uint64_t now = mcomp_region_info(region)->bytes;
    mcomp_region_close(region);
    if (now != length)
        return MCOMP_OK;
    return refuse(error, why.status == MCOMP_DEADLINE_EXCEEDED || why.status == MCOMP_UNAVAILABLE ? why.status : MCOMP_RESOURCE_EXHAUSTED,
                  "%s is full, and its region %s of %s cannot grow: %.300s", strchr(dict->region, '/') + 1, name, units_format_bytes(length, size), why.text);
}

enum mcomp_status mcomp_dict_refresh(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t end_ns = region_io_end_ns(dict->grid, timeout_ms), length;
    struct dict_opening opening = {0};
    struct mcomp_error own;
    uint32_t number;
    error = error ? error : &own;
    if (!dict_home_is_stale(&dict->home, NULL))
        return MCOMP_OK;
    enum mcomp_status status = MCOMP_OK;
    while (status == MCOMP_OK && dict_home_take_full(&dict->home, &number, &length))
        status = grow(dict, number, length, end_ns, error);
    return status == MCOMP_OK ? dict_find(dict, &opening, region_io_left_ms(end_ns), error) : status;
}

static enum mcomp_status follow(struct dict_home *home, uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_refresh((void *)((char *)home - offsetof(struct mcomp_dict, home)), timeout_ms, error);
}

/* ---- opening ---- */

enum mcomp_status dict_begin(struct mcomp_dict *dict, const char *name, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct dict_opening opening = {0};
    struct mcomp_error own;
    struct err err;
    error = error ? error : &own;
    pthread_mutex_init(&dict->home.lock, NULL);
    dict->home.grid = dict->grid;
    dict->home.follow = follow;
    if (strlen(name) > MCOMP_DICT_NAME_MAX)
        return refuse(error, MCOMP_INVALID_ARGUMENT, "the name of a %s has up to %u characters", kinds[dict->home.kind].name, MCOMP_DICT_NAME_MAX);
    if (dict->nodes > 1 && strlen(name) > MCOMP_DICT_SPREAD_NAME_MAX)
        return refuse(error, MCOMP_INVALID_ARGUMENT, "the name of a dictionary on several nodes has up to %u characters", MCOMP_DICT_SPREAD_NAME_MAX);
    if (dict->nodes > mcomp_nodes(dict->grid))
        return refuse(error, MCOMP_INVALID_ARGUMENT, "%s cannot be on %" PRIu32 " nodes: the grid has %" PRIu32, name, dict->nodes, mcomp_nodes(dict->grid));
    if (dict->bytes && dict->bytes < BYTES_LEAST)
        return refuse(error, MCOMP_INVALID_ARGUMENT, "%" PRIu64 " bytes are too few for %s: use 1 MiB or more", dict->bytes, name);
    (void)snprintf(dict->region, sizeof dict->region, "%s%s", kinds[dict->home.kind].prefix, name);
    return dict_find(dict, &opening, timeout_ms, error);
}

void dict_end(struct mcomp_dict *dict)
{
    pthread_mutex_destroy(&dict->home.lock);
    free(dict->home.later);
}

enum mcomp_status mcomp_dict_open(struct mcomp *grid, const char *name, const struct mcomp_dict_options *options, struct mcomp_dict **dict,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    static const struct mcomp_dict_options defaults = {0};
    struct mcomp_error own;
    struct err err;
    options = options ? options : &defaults;
    struct mcomp_dict *made = calloc(1, sizeof *made);
    if (!made)
        return refuse(error ? error : &own, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    made->grid = grid;
    made->cache = options->cache;
    made->nodes = options->nodes == MCOMP_ALL_NODES ? mcomp_nodes(grid) : options->nodes;
    made->must_exist = options->must_exist;
    made->bytes = options->bytes;
    enum mcomp_status status = dict_begin(made, name, timeout_ms, error);
    if (status == MCOMP_OK)
        *dict = made;
    else
        mcomp_dict_close(made);
    return status;
}

void mcomp_dict_close(struct mcomp_dict *dict)
{
    if (dict)
        dict_end(dict);
    free(dict);
}

enum mcomp_status mcomp_dict_status(struct mcomp_dict *dict, struct mcomp_dict_state *state, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct dict_opening opening = {.count = true};
    enum mcomp_status status = dict_find(dict, &opening, timeout_ms, error);
    *state = opening.state;
    return status;
}
