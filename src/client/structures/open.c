/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/open.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/name.h"
#include "base/text.h"
#include "client/handle.h"
#include "client/regions/directory_access.h"
#include "client/regions/epochs.h"
#include "client/regions/handle.h"
#include "client/regions/look_up.h"
#include "client/regions/region_io.h"
#include "client/regions/remote.h"
#include "client/regions/strict_names.h"
#include "client/structures/ranged.h"
#include "client/structures/refresher.h"
#include "core/structures/dict_layout.h"

#define ALIGNMENT REGION_PART_ALIGNMENT         /* alignment of the region */
#define STRUCTURE_BYTES_MIN ((uint64_t)1 << 20) /* minimum length of a part */

static const struct {
    const char *name, *prefix; /* name for messages, and prefix of the region name */
} kinds[] = {[LOCATION_DICT] = {"dictionary", REGION_DICT_PREFIX},
             [LOCATION_JOBS] = {"queue", REGION_JOBS_PREFIX},
             [LOCATION_LOG] = {"log", REGION_LOG_PREFIX}};

static enum mcomp_status set_error(struct mcomp_error *error, const struct err *err)
{
    const struct region_call call = {.error = error};
    return region_set_error(&call, err);
}

#define FAIL(error, ...) (err_set(&err, __VA_ARGS__), set_error(error, &err))

/* ---- creating the region ---- */

/** Result of looking up one part. */
struct part_lookup {
    uint32_t number;
    const struct region_entry *entry; /* borrowed; NULL if the region has yet to be looked up */
    struct mcomp_region_info region;
    bool is_ranged; /* the entry has a hash range */
    struct wire_part part;
    /* if this client has created the region small: the length for which its slot table is sized */
    uint64_t expected_bytes;
    uint64_t region_epoch; /* the node's region epoch at the time when the region was verified */
};

/** Returns the length of a new part if the program specified a size, otherwise 0. */
static uint64_t requested_part_bytes(const struct mcomp_dict *dict)
{
    uint32_t nodes = dict->nodes ? dict->nodes : 1;
    uint64_t bytes = (dict->bytes / nodes + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    return nodes == 1 ? dict->bytes : dict->bytes && bytes < STRUCTURE_BYTES_MIN ? STRUCTURE_BYTES_MIN : bytes;
}

/** Returns true if a new structure starts small on a node that gives it more space when it needs it. The size of a
 *  cache or log is its capacity, so they never do. */
static bool may_start_small(const struct mcomp_dict *dict)
{
    return !dict->bytes && !dict->cache && dict->location.kind != LOCATION_LOG;
}

/** Creates the region of a part, or opens it if another client created it first. `first` is part 0, or NULL when
 *  creating part 0. */
static enum mcomp_status create_region(const struct mcomp_dict *dict, const char *name, const struct part_lookup *first,
                                       struct part_lookup *part, struct mcomp_region **region, uint64_t deadline_ns,
                                       struct mcomp_error *error)
{
    const struct region_call call = {
        .grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = error};
    const struct region_part_spec spec = {.name = name,
                                          .bytes = requested_part_bytes(dict),
                                          .may_start_small = may_start_small(dict),
                                          .for_write = !dict->is_for_wait,
                                          .tracks_idle = !first && dict->table && dict->table->track_idle,
                                          .first = first ? &first->region : NULL,
                                          .parts = first ? 0 : dict->nodes};
    struct region_entry entry;
    enum mcomp_status status = region_remote_create_part(&call, &spec, &entry, &part->expected_bytes);
    if (status == MCOMP_OK)
        return region_new_handle(&call, &entry, region);
    /* part 0 stays, since another client may complete and use the dictionary */
    if (status == MCOMP_RESOURCE_EXHAUSTED && first) {
        size_t length = strlen(error->text);
        snprintf(error->text + length, sizeof error->text - length,
                 DICT_INCOMPLETE_TEXT ": make room, or drop the region %s", dict->region);
    }
    return status == MCOMP_ALREADY_EXISTS
               ? mcomp_region_open(dict->grid, name, region, region_io_remaining_ms(deadline_ns), error)
               : status;
}

/* ---- looking up the parts ---- */

/** Opens the region of a part, creating it unless it must exist. Errors: ABORTED if it or part 0 was dropped
 *  concurrently. */
static enum mcomp_status find_region(const struct mcomp_dict *dict, const struct part_lookup *first,
                                     struct part_lookup *found, uint64_t deadline_ns, struct mcomp_error *error)
{
    char name[MCOMP_REGION_NAME_BYTES];
    struct mcomp_region *region;
    struct err err;
    if (region_format_part_name(dict->region, found->number, name, &err) != MCOMP_OK)
        return set_error(error, &err);
    const struct region_call call = {
        .grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = error};
    enum mcomp_status status =
        found->entry ? region_new_handle(&call, found->entry, &region) : region_open_visible(&call, name, &region);
    if (status == MCOMP_NOT_FOUND)
        status = first || !dict->must_exist ? create_region(dict, name, first, found, &region, deadline_ns, error)
                                            : region_remote_confirm_missing(&call, name);
    if (status != MCOMP_OK)
        return status;
    found->region = *mcomp_region_info(region);
    found->is_ranged = hash_range_is_set(region->range_of_keys);
    found->part = (struct wire_part){
        .address = found->region.address, .length = found->region.bytes, .id = first ? first->part.id : 0};
    uint64_t segment = mcomp_segment_size(dict->grid), node = found->part.address / segment;
    status = region_confirm_node(region, (uint32_t)node, region_io_remaining_ms(deadline_ns), error);
    found->region_epoch = region_io_request_epoch(&region->epochs[node]);
    mcomp_region_close(region);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? (error->status = MCOMP_ABORTED) : status;
    if ((found->part.address + found->part.length - 1) / segment != node)
        return FAIL(error, MCOMP_FAILED_PRECONDITION,
                    "the region %s extends from node %" PRIu64 " to the next, and it has to be on one: save the "
                    "region to a file, drop it, create it again with --node, and load the file",
                    name, node);
    return MCOMP_OK;
}

/** Recovers the metadata of an empty part 0, whose node may have lost its memory. Parts whose regions are newer than
 *  that of part 0 still belong to the dictionary, so this copies their id, options and part count. */
static enum mcomp_status adopt_surviving_parts(const struct mcomp_dict *dict, struct part_lookup *first,
                                               struct open_part_args *args, uint64_t deadline_ns,
                                               struct mcomp_error *error)
{
    const struct region_call call = {
        .grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = error};
    struct region_matches matches;
    char base_name[MCOMP_REGION_NAME_BYTES];
    uint32_t parts = 1;
    enum mcomp_status status = region_look_up(&call, dict->region, MCOMP_NO_NODE, &matches);
    struct region_directory directory = matches.directory;
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *now = region_find(&directory, dict->region);
    bool exists = now && region_is_same(&now->info, &first->region);
    for (size_t i = 0; i < directory.count && exists && status == MCOMP_OK; i++) {
        const struct mcomp_region_info *info = &directory.entries[i].info;
        struct open_part_args survivor = {.kind = dict->location.kind, .table = args->table};
        uint32_t number = directory.entries[i].state == REGION_IN_USE && info->id > first->region.id
                              ? region_part_number(info, base_name)
                              : 0;
        if (number == 0 || strcmp(base_name, dict->region) != 0)
            continue;
        parts = number >= parts ? number + 1 : parts;
        struct wire_part part = {.address = info->address, .length = info->bytes};
        status = first->part.id
                     ? MCOMP_OK
                     : dict_open_part(dict->grid, &part, &survivor, region_io_remaining_ms(deadline_ns), error);
        args->cache = part.id ? survivor.state.cache : args->cache;
        first->part.id = part.id ? part.id : first->part.id;
        status = status == MCOMP_NOT_FOUND ? MCOMP_OK : status; /* this part was lost too */
    }
    region_directory_free(&directory);
    args->parts = parts > 1 ? parts : args->parts;
    return status;
}

/** Errors: FAILED_PRECONDITION if the program has asked for a job queue with another number of attempts. */
static enum mcomp_status check_attempts(const struct mcomp_dict *dict, uint32_t actual, struct mcomp_error *error)
{
    struct err err;
    if (!dict->attempts || dict->attempts == actual)
        return MCOMP_OK;
    return FAIL(
        error, MCOMP_FAILED_PRECONDITION,
        "%s exists with attempts %" PRIu32 ", not %" PRIu32
        ": omit the option to use the queue with its jobs, or use a new name and pass the option wherever the queue may be created",
        dict->region, actual, dict->attempts);
}

/** Opens a part on its node, initializing it if it is empty and `may_create` is set. Errors: ABORTED if its memory may
 *  now belong to another region. */
static enum mcomp_status open_part(const struct mcomp_dict *dict, bool may_create, struct part_lookup *found,
                                   struct open_part_args *args, uint64_t deadline_ns, struct mcomp_error *error)
{
    args->create = false;
    args->keep = dict->keep;
    args->region = dict->region;
    args->region_epoch = found->region_epoch;
    args->kind = dict->location.kind;
    args->cache = dict->cache;
    args->parts = found->number ? 1 : dict->nodes;
    args->attempts = dict->attempts;
    args->expected_bytes = found->expected_bytes;
    uint64_t id = found->part.id;
    enum mcomp_status status =
        dict_open_part(dict->grid, &found->part, args, region_io_remaining_ms(deadline_ns), error);
    if (status == MCOMP_NOT_FOUND && found->number == 0 && dict->location.kind == LOCATION_DICT) {
        status = adopt_surviving_parts(dict, found, args, deadline_ns, error);
        if (status != MCOMP_OK)
            return status;
        status = MCOMP_NOT_FOUND;
        id = found->part.id;
        may_create |= id != 0;
    }
    if (status == MCOMP_NOT_FOUND && may_create) {
        args->create = true;
        found->part.id = id;
        const struct region_call call = {
            .grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = error};
        status = region_confirm_in_directory(&call, &found->region);
        if (status == MCOMP_OK)
            status = dict_open_part(dict->grid, &found->part, args, region_io_remaining_ms(deadline_ns), error);
    }
    return status == MCOMP_OK ? check_attempts(dict, args->found_attempts, error) : status;
}

static bool is_unchanged(const struct part_lookup *now, const struct part_lookup *then)
{
    return region_is_same(&now->region, &then->region) && now->region.bytes == then->region.bytes;
}

/** Diagnoses a part that does not belong to this dictionary. Errors: ABORTED if it was dropped or grown concurrently;
 *  FAILED_PRECONDITION if it is left over from an earlier dictionary. */
static enum mcomp_status diagnose_foreign_part(const struct mcomp_dict *dict, const struct part_lookup *first,
                                               const struct part_lookup *later, uint64_t deadline_ns,
                                               struct mcomp_error *error)
{
    struct part_lookup now = {0}, later_now = {.number = later->number};
    struct err err;
    enum mcomp_status status = find_region(dict, NULL, &now, deadline_ns, error);
    if (status == MCOMP_OK && !now.is_ranged && region_is_same(&now.region, &first->region))
        status = find_region(dict, &now, &later_now, deadline_ns, error);
    if (status != MCOMP_OK)
        return status;
    if (now.is_ranged || !is_unchanged(&later_now, later))
        return FAIL(error, MCOMP_ABORTED, "the region %s has changed while it was opened", later->region.name);
    return FAIL(
        error, MCOMP_FAILED_PRECONDITION,
        "the region %s is left from an earlier dictionary %s: run 'mcomp region drop %s', which drops this one, "
        "too",
        later->region.name, strchr(dict->region, '/') + 1, dict->region);
}

static struct part_location locate_equal_part(const struct mcomp_region_info *info, uint64_t id, uint32_t number,
                                              uint32_t parts)
{
    return (struct part_location){
        .part = {info->address, info->bytes, id}, .range = hash_range_of_equal_part(number, parts), .number = number};
}

/** Locates parts 1 and up of a multi-node dictionary. Opens `known` ones only if necessary, since their nodes may be
 *  down. Creates missing ones, since their creator may not have finished. Errors: ABORTED if regions changed
 *  concurrently. */
static enum mcomp_status find_other_parts(struct mcomp_dict *dict, const struct region_parts *known,
                                          const struct part_lookup *first, struct open_part_args *all,
                                          struct part_location *later, uint64_t deadline_ns, struct mcomp_error *error)
{
    for (uint32_t number = 1; number < all->state.parts; number++) {
        struct part_lookup found = {.number = number, .entry = number < known->count ? known->entry[number] : NULL};
        if (found.entry && known->count >= all->state.parts && !all->count && !all->create &&
            !location_has_failed_part(&dict->location, hash_range_of_equal_part(number, all->state.parts))) {
            later[number - 1] = locate_equal_part(&found.entry->info, first->part.id, number, all->state.parts);
            continue;
        }
        struct open_part_args args = {.count = all->count, .table = all->table};
        enum mcomp_status status = find_region(dict, first, &found, deadline_ns, error);
        if (status == MCOMP_OK && found.is_ranged)
            return diagnose_foreign_part(dict, first, &found, deadline_ns, error);
        if (status == MCOMP_OK)
            status = open_part(dict, true, &found, &args, deadline_ns, error);
        if (status == MCOMP_NOT_FOUND)
            return diagnose_foreign_part(dict, first, &found, deadline_ns, error);
        if (status != MCOMP_OK)
            return status;
        later[number - 1] = locate_equal_part(&found.region, found.part.id, number, all->state.parts);
        all->state.entries += args.state.entries;
        all->state.used_bytes += args.state.used_bytes;
        all->state.room_bytes += args.state.room_bytes;
        all->state.dropped += args.state.dropped;
    }
    return MCOMP_OK;
}

/** Explains why the node found no structure in the region of part 0. It also finds none if the part has outgrown the
 *  length that was looked up. Errors: ABORTED if the region has changed since; DATA_LOSS if the part extends beyond it;
 * otherwise NOT_FOUND. */
static enum mcomp_status confirm_missing(const struct mcomp_dict *dict, const struct part_lookup *first,
                                         uint64_t deadline_ns, struct mcomp_error *error)
{
    struct part_lookup now = {0};
    struct err err;
    uint8_t header[DICT_HEADER_BYTES];
    bool exceeds = mcomp_read(dict->grid, first->region.address, header, sizeof header,
                              region_io_remaining_ms(deadline_ns), NULL) == MCOMP_OK &&
                   dict_exceeds_region(header, first->region.bytes);
    enum mcomp_status status = find_region(dict, NULL, &now, deadline_ns, error);
    if (status != MCOMP_OK)
        return status;
    if (exceeds && is_unchanged(&now, first))
        return FAIL(error, MCOMP_DATA_LOSS,
                    "%s extends beyond its region: run 'mcomp region repair %s' to save its entries", dict->region,
                    dict->region);
    return is_unchanged(&now, first)
               ? MCOMP_NOT_FOUND
               : FAIL(error, MCOMP_ABORTED, "the region %s has changed while it was opened", dict->region);
}

/** If the node of part 0 is down, takes the dictionary's id and options from another part. Only part 0 has the number
 * of parts, so that needs a directory with as many as there can be. Returns false if part 0 must be opened. */
static bool open_without_first_part(struct mcomp_dict *dict, const struct region_parts *known,
                                    struct part_lookup *first, struct open_part_args *args, uint64_t deadline_ns)
{
    struct mcomp_error ignored;
    const struct region_call call = {
        .grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = &ignored};
    if (args->count || known->count < mcomp_nodes(dict->grid) ||
        location_has_failed_part(&dict->location, (struct hash_range){0, 1}))
        return false;
    struct part_lookup other = {.number = region_find_serving_part(&call, known)};
    other.entry = known->entry[other.number];
    if (other.number == 0 || find_region(dict, NULL, &other, deadline_ns, &ignored) != MCOMP_OK ||
        open_part(dict, false, &other, args, deadline_ns, &ignored) != MCOMP_OK)
        return false;
    first->region = known->entry[0]->info;
    first->part.id = other.part.id;
    args->state.parts = known->count;
    return true;
}

static enum mcomp_status find_first_part(struct mcomp_dict *dict, const struct region_parts *known,
                                         struct part_lookup *first, struct open_part_args *args, uint64_t deadline_ns,
                                         struct mcomp_error *error)
{
    const char *name = strchr(dict->region, '/') + 1, *kind = dict->table ? "table" : kinds[dict->location.kind].name;
    struct err err;
    bool is_open = open_without_first_part(dict, known, first, args, deadline_ns);
    enum mcomp_status status = is_open ? MCOMP_OK : find_region(dict, NULL, first, deadline_ns, error);
    if (status == MCOMP_OK && !is_open && !first->is_ranged) {
        status = open_part(dict, !dict->must_exist, first, args, deadline_ns, error);
        if (status == MCOMP_NOT_FOUND)
            status = confirm_missing(dict, first, deadline_ns, error);
    }
    if (status == MCOMP_OK && dict->location.kind == LOCATION_DICT &&
        (first->is_ranged || hash_range_is_set(args->found_range)))
        return FAIL(error, MCOMP_ABORTED, "%s has been split", name);
    if (status == MCOMP_NOT_FOUND)
        return FAIL(error, MCOMP_NOT_FOUND, "there is no %s %s", kind, name);
    if (status != MCOMP_OK)
        return status;
    if (args->found != dict->location.kind)
        return FAIL(error, MCOMP_FAILED_PRECONDITION,
                    "the region %s holds a %s, not a %s: drop it, or use another name", dict->region,
                    kinds[args->found].name, kind);
    if (dict->location.kind == LOCATION_DICT && args->state.cache != dict->cache)
        return FAIL(error, MCOMP_FAILED_PRECONDITION, "%s is a %s: open it with%s the option `cache`", name,
                    dict->cache ? "dictionary" : "cache", dict->cache ? "out" : "");
    return MCOMP_OK;
}

/** Like ranged_locate(), for a structure without hash ranges, which it creates if necessary. */
static enum mcomp_status locate_unsplit(struct mcomp_dict *dict, struct region_parts *known, uint32_t stale_count,
                                        struct open_part_args *args, uint64_t deadline_ns, struct mcomp_error *error)
{
    const struct region_call call = {
        .grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = error};
    struct part_lookup first = {.entry = known->count ? known->entry[0] : NULL};
    struct err err;
    for (uint32_t i = 1; i < known->count; i++) { /* stop at a gap, or at what an earlier dictionary may have left */
        const struct region_entry *entry = known->entry[i];
        if (region_parse_part_name(entry->info.name, NULL) != i || entry->info.id < known->entry[0]->info.id ||
            region_check_reachable(&call, entry) != MCOMP_OK)
            known->count = i;
    }
    enum mcomp_status status = find_first_part(dict, known, &first, args, deadline_ns, error);
    if (status != MCOMP_OK)
        return status;
    uint32_t others = args->state.parts > 1 ? args->state.parts - 1 : 0;
    struct part_location *later = others ? calloc(others, sizeof *later) : NULL;
    if (others && !later)
        return FAIL(error, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    status = find_other_parts(dict, known, &first, args, later, deadline_ns, error);
    const struct part_location location = locate_equal_part(&first.region, first.part.id, 0, others + 1);
    if (status == MCOMP_OK)
        location_update(&dict->location, &location, later, others, stale_count);
    else
        free(later);
    return status;
}

/** Completes the first lookup of a table, which has found `format`. Later lookups leave the handle's format alone,
 *  since other threads read it. Errors: FAILED_PRECONDITION if the program has asked for another. */
static enum mcomp_status accept_format(struct mcomp_dict *dict, const struct table_format *format,
                                       struct mcomp_error *error)
{
    if (dict->table->width == 0)
        *dict->table = *format;
    return dict->must_exist || table_formats_match(dict->table, format) ? MCOMP_OK : dict_report_other_format(error);
}

/** Tries once to look up all parts, and caches their locations. Errors: ABORTED if regions changed concurrently. */
static enum mcomp_status find_all_parts(struct mcomp_dict *dict, struct open_part_args *args, uint64_t deadline_ns,
                                        struct mcomp_error *error)
{
    const struct region_call call = {
        .grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = error};
    uint32_t stale_count = location_stale_count(&dict->location);
    struct region_matches matches;
    struct region_parts parts = {0};
    struct err err;
    /* A missing part must be created with the format of the other parts, whose seed may be newer than the handle's. */
    struct table_format format = dict->table ? *dict->table : (struct table_format){0};
    *args = (struct open_part_args){.count = args->count, .table = dict->table ? &format : NULL};
    enum mcomp_status status = region_look_up(&call, dict->region, REGION_ANY_NODE, &matches);
    if (status == MCOMP_OK && region_list_parts(&matches.directory, dict->region, &parts, &err) != MCOMP_OK)
        status = set_error(error, &err);
    if (status == MCOMP_OK && parts.is_ranged && dict->location.kind == LOCATION_DICT)
        status = ranged_locate(dict, &parts, stale_count, args, deadline_ns, error);
    else if (status == MCOMP_OK || status == MCOMP_NOT_FOUND)
        status = locate_unsplit(dict, &parts, stale_count, args, deadline_ns, error);
    for (uint32_t i = 0; i < parts.count && status == MCOMP_PERMISSION_DENIED; i++)
        status = region_explain_denial(&call, &parts.entry[i]->info);
    region_directory_free(&matches.directory);
    args->table = NULL;
    return status == MCOMP_OK && dict->table ? accept_format(dict, &format, error) : status;
}

enum mcomp_status structure_locate(struct mcomp_dict *dict, struct open_part_args *args, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    struct mcomp_error local_error;
    struct err err;
    error = error ? error : &local_error;
    do {
        enum mcomp_status status = find_all_parts(dict, args, deadline_ns, error);
        if (status != MCOMP_ABORTED)
            return status;
    } while (clock_mono_ns() < deadline_ns);
    return FAIL(error, MCOMP_DEADLINE_EXCEEDED, "timed out opening %s, as regions changed at each attempt: try again",
                dict->region);
}

enum mcomp_status structure_probe(const struct mcomp_dict *dict, bool may_create, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    struct mcomp_dict probe = {.grid = dict->grid,
                               .location = {.kind = dict->location.kind, .lock = PTHREAD_MUTEX_INITIALIZER},
                               .cache = dict->cache,
                               .table = dict->table,
                               .attempts = dict->attempts,
                               .must_exist = dict->must_exist || !may_create,
                               .is_for_wait = true,
                               .bytes = dict->bytes};
    memcpy(probe.region, dict->region, sizeof probe.region);
    enum mcomp_status status = structure_locate(&probe, &(struct open_part_args){0}, timeout_ms, error);
    free(probe.location.later);
    return status;
}

bool structure_lacks_space(const struct mcomp_dict *dict, enum mcomp_status status, uint32_t timeout_ms)
{
    return status == MCOMP_RESOURCE_EXHAUSTED && structure_probe(dict, false, timeout_ms, NULL) == MCOMP_NOT_FOUND;
}

bool dict_has_moved(struct mcomp_dict *dict, const struct wire_part *part)
{
    return location_is_stale(&dict->location, part);
}

struct wire_part dict_first_part(struct mcomp_dict *dict)
{
    return location_part_for_hash(&dict->location, 0);
}

static enum mcomp_status refresh_location(struct structure_location *location, uint32_t timeout_ms,
                                          struct mcomp_error *error)
{
    return mcomp_dict_refresh((void *)((char *)location - offsetof(struct mcomp_dict, location)), timeout_ms, error);
}

/* ---- opening ---- */

enum mcomp_status structure_handle_open(struct mcomp_dict *dict, const char *name, uint32_t timeout_ms,
                                        struct mcomp_error *error)
{
    struct open_part_args args = {0};
    struct mcomp_error local_error;
    struct err err;
    error = error ? error : &local_error;
    pthread_mutex_init(&dict->location.lock, NULL);
    dict->location.grid = dict->grid;
    dict->location.refresh = refresh_location;
    if (!name)
        return error_null(error, "the name");
    char given[MCOMP_FULL_NAME_BYTES], stored[MCOMP_REGION_NAME_BYTES], quoted[TEXT_QUOTE_BYTES];
    (void)snprintf(given, sizeof given, "%s%s", kinds[dict->location.kind].prefix, name);
    if (!name_encode(given, stored) || region_parse_name(stored, dict->region, &err) != MCOMP_OK)
        return FAIL(error, MCOMP_INVALID_ARGUMENT, "%s is not a name for a %s: " NAME_RULE_TEXT,
                    text_quote(name, quoted), kinds[dict->location.kind].name);
    const char *note = strchr(name, ':') ? "; a colon counts as two" : "";
    size_t length = region_stored_name_length(strchr(stored, '/') + 1);
    if (dict->nodes > 1 && length > MCOMP_DICT_SPREAD_NAME_MAX)
        return FAIL(error, MCOMP_INVALID_ARGUMENT,
                    "the name of a dictionary on several nodes has up to %u characters%s", MCOMP_DICT_SPREAD_NAME_MAX,
                    note);
    if (dict->nodes > mcomp_nodes(dict->grid))
        return FAIL(error, MCOMP_INVALID_ARGUMENT, "%s cannot be on %" PRIu32 " nodes: the grid has %" PRIu32, name,
                    dict->nodes, mcomp_nodes(dict->grid));
    if (dict->bytes && dict->bytes < STRUCTURE_BYTES_MIN)
        return FAIL(error, MCOMP_INVALID_ARGUMENT, "%" PRIu64 " bytes are too few for %s: use 1 MiB or more",
                    dict->bytes, name);
    enum mcomp_status status = strict_names_check(dict->grid, given, NAME_OF_STRUCTURE, error);
    if (status != MCOMP_OK)
        return status;
    status = structure_locate(dict, &args, timeout_ms, error);
    if (status == MCOMP_OK)
        structure_compare_options(dict);
    return status;
}

void structure_handle_close(struct mcomp_dict *dict)
{
    refresher_close(&dict->location);
    pthread_mutex_destroy(&dict->location.lock);
    free(dict->location.later);
}

enum mcomp_status mcomp_dict_open(struct mcomp *grid, const char *name, const struct mcomp_dict_options *options,
                                  struct mcomp_dict **dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    static const struct mcomp_dict_options defaults = {0};
    struct mcomp_error local_error;
    struct err err;
    options = options ? options : &defaults;
    struct mcomp_dict *created = calloc(1, sizeof *created);
    if (!created)
        return FAIL(error ? error : &local_error, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    created->grid = grid;
    created->cache = options->cache;
    created->nodes = options->nodes == MCOMP_ALL_NODES ? mcomp_nodes(grid) : options->nodes;
    created->must_exist = options->must_exist;
    created->bytes = options->bytes;
    enum mcomp_status status = structure_handle_open(created, name, timeout_ms, error);
    if (status == MCOMP_OK)
        *dict = created;
    else
        mcomp_dict_close(created);
    return status;
}

void mcomp_dict_close(struct mcomp_dict *dict)
{
    if (dict)
        structure_handle_close(dict);
    free(dict);
}

enum mcomp_status mcomp_dict_status(struct mcomp_dict *dict, struct mcomp_dict_state *state, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    struct open_part_args args = {.count = true};
    enum mcomp_status status = structure_locate(dict, &args, timeout_ms, error);
    *state = args.state;
    return structure_lacks_space(dict, status, timeout_ms) ? MCOMP_OK : status;
}
