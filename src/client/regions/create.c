/* SPDX-License-Identifier: Apache-2.0 */
/* Creates regions. A new region only takes memory that is zero, so creation is a single transaction and never destroys
 * data. Nonzero bytes outside any region are treated as in use. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/name.h"
#include "base/text.h"
#include "base/units.h"
#include "client/handle.h"
#include "client/regions/epochs.h"
#include "client/regions/handle.h"
#include "client/regions/policy.h"
#include "client/regions/remote.h"
#include "client/regions/strict_names.h"
#include "core/regions/array_layout.h"

#define ALIGNMENT 64u
/* with or_open: how often a region may vanish between a refused creation and the next lookup */
#define OPEN_ATTEMPTS 8u

struct create_context {
    struct region_call call;
    struct region_entry entry; /* the entry being created */
    struct region_spec spec;
    struct region_limits limits;
    uint64_t created_ns; /* with a policy: the user's creation time, which identifies a repeated request */
    bool or_open;
    /* for an additional part of a dictionary: part 0, which must still exist; otherwise NULL */
    const struct mcomp_region_info *first;
    struct region_span *used; /* owned; nonzero ranges found outside any region */
    size_t used_count;
    /* The range last verified to be zero, and the directory's next_id at that time. `to` is 0 if nothing was
     * checked. */
    struct region_span checked;
    uint64_t checked_next_id;
};

/* ---- validating the options ---- */

static enum mcomp_status apply_array_options(struct mcomp_region_info *info, const struct mcomp_region_options *options,
                                             struct err *err)
{
    uint64_t bytes;
    if (!options->type)
        return MCOMP_OK;
    char canonical[MCOMP_REGION_TYPE_BYTES];
    const char *type = region_type_find(options->type, canonical) ? canonical : options->type;
    enum mcomp_status status = region_array_bytes(type, options->shape, options->dimensions, &bytes, err);
    if (status != MCOMP_OK)
        return status;
    snprintf(info->type, sizeof info->type, "%s", type);
    if (info->bytes != 0 && info->bytes != bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the array takes %" PRIu64 " bytes, and the region would have %" PRIu64 ": leave out the size",
                       bytes, info->bytes);
    info->bytes = bytes;
    info->dimensions = options->dimensions;
    for (uint32_t i = 0; i < options->dimensions; i++)
        info->shape[i] = options->shape[i];
    return MCOMP_OK;
}

static enum mcomp_status apply_options(struct create_context *context, const char *name, uint64_t bytes,
                                       const struct mcomp_region_options *options, struct err *err)
{
    struct mcomp_region_info *info = &context->entry.info;
    struct mcomp *grid = context->call.grid;
    enum mcomp_status status = region_parse_name(name, info->name, err);
    if (status != MCOMP_OK)
        return status;
    info->bytes = bytes;
    status = apply_array_options(info, options, err);
    if (status != MCOMP_OK)
        return status;
    if (info->bytes == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a region needs a size: at least one byte");
    info->alignment = options->alignment                 ? options->alignment
                      : options->in_place                ? 1
                      : info->bytes >= REGION_PAGE_BYTES ? REGION_PAGE_BYTES
                                                         : ALIGNMENT;
    if (info->alignment & (info->alignment - 1))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the alignment of %" PRIu64 " is not a power of 2",
                       info->alignment);
    if (options->on_node && options->node >= mcomp_total_nodes(grid))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there is no node %" PRIu32 ": the grid has %" PRIu32,
                       options->node, mcomp_total_nodes(grid));
    if (options->in_place && options->at % info->alignment != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "address 0x%" PRIx64 " is not a multiple of the alignment, %" PRIu64, options->at,
                       info->alignment);
    info->in_place = options->in_place != 0;
    info->one_node = options->on_node != 0;
    info->address = options->at;
    info->created_ns = context->created_ns ? context->created_ns : clock_utc_ns();
    context->entry.state = REGION_IN_USE;
    context->or_open = options->or_open != 0;
    context->spec =
        (struct region_spec){info->bytes, info->alignment, options->on_node ? options->node : MCOMP_NO_NODE};
    return MCOMP_OK;
}

/* ---- choosing an address ---- */

/** Returns true if the earlier check that the range at `address` is zero still holds. It does not if any region was
 *  created and dropped since, because that region may have written there. */
static bool is_still_zero(const struct create_context *context, const struct region_directory *directory,
                          uint64_t address)
{
    uint64_t created = directory->header.next_id - context->checked_next_id, surviving = 0;
    if (context->checked.to == 0 || context->checked.from != address)
        return false;
    for (size_t i = 0; i < directory->count; i++)
        surviving += directory->entries[i].info.id >= context->checked_next_id;
    return created == surviving;
}

static enum mcomp_status report_out_of_memory(const struct region_call *call)
{
    struct err err;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return region_set_error(call, &err);
}

/** Excludes the nonzero byte at `at` from allocation, up to the next sufficiently long run of zero pages. */
static enum mcomp_status exclude_used_range(struct create_context *context, const struct region_directory *directory,
                                            uint64_t at)
{
    struct region_span span = {.from = at / REGION_PAGE_BYTES * REGION_PAGE_BYTES};
    uint64_t end = region_area(directory, at >= directory->grid_bytes).to;
    enum mcomp_status status = region_find_unused(&context->call, at + 1, end, context->entry.info.bytes, &span.to);
    if (status != MCOMP_OK)
        return status;
    struct region_span *used = reallocarray(context->used, context->used_count + 1, sizeof *used);
    if (!used)
        return report_out_of_memory(&context->call);
    context->used = used;
    used[context->used_count++] = span;
    return MCOMP_OK;
}

/** Finds an address at which the region avoids other regions, the known nonzero ranges, and what the policy
 *  excludes. */
static enum mcomp_status find_gap(struct create_context *context, const struct region_directory *directory, bool *found)
{
    const struct region_limits *limits = &context->limits;
    struct region_span *spans = calloc(context->used_count + limits->excluded_count + 1, sizeof *spans);
    size_t count = 0;
    if (!spans)
        return report_out_of_memory(&context->call);
    for (size_t i = 0; i < context->used_count; i++)
        spans[count++] = context->used[i];
    for (size_t i = 0; i < limits->excluded_count; i++)
        spans[count++] = limits->excluded[i];
    /* The placeholder does not migrate, so it prefers the page before the directory, where it divides no free memory.
     */
    uint64_t *address = &context->entry.info.address, end = region_directory_start(directory);
    spans[count] = (struct region_span){0, end > REGION_PAGE_BYTES ? end - REGION_PAGE_BYTES : 0};
    *found = (region_is_placeholder(&context->entry) &&
              region_choose_address(directory, &context->spec, spans, count + 1, address)) ||
             region_choose_address(directory, &context->spec, spans, count, address);
    free(spans);
    return MCOMP_OK;
}

/** Finds an address at which the region fits and all bytes are zero. Sets *found to false if there is none. */
static enum mcomp_status choose_address(struct create_context *context, const struct region_directory *directory,
                                        bool *found)
{
    uint64_t *address = &context->entry.info.address,
             bytes = region_occupied_bytes(&context->limits, context->entry.info.bytes);
    enum mcomp_status status;
    context->spec.bytes = bytes;
    while ((status = find_gap(context, directory, found)) == MCOMP_OK && *found) {
        uint64_t at;
        if (is_still_zero(context, directory, *address))
            return MCOMP_OK;
        status = region_renew_epochs(&context->call, *address, bytes);
        if (status == MCOMP_OK)
            status = region_find_used(&context->call, *address, *address + bytes, &at);
        if (status == MCOMP_OK && at == *address + bytes) {
            context->checked = (struct region_span){*address, at};
            context->checked_next_id = directory->header.next_id;
            return MCOMP_OK;
        }
        if (status == MCOMP_OK)
            status = exclude_used_range(context, directory, at);
        if (status != MCOMP_OK)
            return status;
    }
    return status;
}

/** Checks that the range of an in-place region, which names existing data, is valid and overlaps no live region. */
static enum mcomp_status check_in_place_range(const struct create_context *context,
                                              const struct region_directory *directory, struct err *err)
{
    const struct mcomp_region_info *info = &context->entry.info;
    bool is_added = directory->added_nodes > 0 && info->address >= directory->grid_bytes;
    uint64_t end = region_area(directory, is_added).to, segment = directory->segment_bytes;
    if (info->address >= end || info->bytes > end - info->address)
        return err_set(err, MCOMP_OUT_OF_RANGE, "a region may extend up to 0x%" PRIx64 ": %s", end,
                       is_added                 ? "the rest of the last node is reserved for the region directory"
                       : directory->added_nodes ? "the region directory follows"
                                                : "only the region directory follows, at the end of the grid");
    if (info->one_node && (info->address / segment != context->spec.node ||
                           (info->address + info->bytes - 1) / segment != context->spec.node))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the bytes from 0x%" PRIx64 " on are not all on node %" PRIu32,
                       info->address, context->spec.node);
    const struct region_entry *other = region_find_overlap(directory, info->address, info->address + info->bytes, NULL);
    if (other && other->state == REGION_IN_USE)
        return err_set(err, MCOMP_ALREADY_EXISTS,
                       "region %s has bytes of this range: it begins at 0x%" PRIx64 " and has %" PRIu64 " bytes",
                       other->info.name, other->info.address, other->info.bytes);
    return MCOMP_OK;
}

static enum mcomp_status report_no_space(const struct create_context *context, uint32_t slots, bool is_full)
{
    const char *hint =
        context->used_count ? " (bytes that are not zero count as in use, also where they have no name)" : "";
    /* the library chooses its node, and tries them all */
    bool is_structure = region_is_structure_name(context->entry.info.name);
    char size[UNITS_TEXT_BYTES];
    struct err err;
    if (is_full)
        (void)region_report_full(slots, MCOMP_RESOURCE_EXHAUSTED, &err);
    else if (context->spec.node != MCOMP_NO_NODE)
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "node %" PRIu32 " has no %s in a row that are free%s: %s",
                      context->spec.node, units_format_bytes(context->entry.info.bytes, size), hint,
                      is_structure ? "drop a region or structure that is not needed, or add a node"
                                   : "try another node, or drop a region");
    else
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED,
                      "the grid has no %s in a row that are free%s: drop a region that is not needed",
                      units_format_bytes(context->entry.info.bytes, size), hint);
    return region_set_error(&context->call, &err);
}

/* ---- creating ---- */

static enum mcomp_status open_existing(const struct create_context *context, const struct region_entry *entry,
                                       struct mcomp_region **region)
{
    const struct mcomp_region_info *requested = &context->entry.info;
    char has[REGION_LAYOUT_TEXT_BYTES], wants[REGION_LAYOUT_TEXT_BYTES];
    struct err err;
    if (context->or_open && region_has_same_rows(&entry->info, requested) && entry->info.bytes >= requested->bytes)
        return region_new_handle(&context->call, entry, region);
    if (context->or_open)
        (void)err_set(
            &err, MCOMP_FAILED_PRECONDITION,
            "region %s exists with another size, type or shape: it has %s, not %s; %s it, or choose another name",
            entry->info.name, region_format_layout(&entry->info, has), region_format_layout(requested, wants),
            region_has_same_rows(&entry->info, requested) ? "grow" : "drop");
    else
        (void)err_set(&err, MCOMP_ALREADY_EXISTS, "region %s exists already: open it, or choose another name",
                      entry->info.name);
    return region_set_error(&context->call, &err);
}

/** Returns true if the grid has more nodes than `directory` knew, and the region may be placed on them. */
static bool has_new_nodes(const struct create_context *context, struct region_directory *directory)
{
    uint32_t known = mcomp_nodes(context->call.grid) + directory->added_nodes;
    return context->spec.node == MCOMP_NO_NODE && !context->entry.info.in_place &&
           region_has_node(&context->call, directory, known);
}

/** Tries once to create the region. Sets *again if the directory changed concurrently, or if there is more space
 *  now. */
static enum mcomp_status try_create(struct create_context *context, struct region_directory *directory,
                                    struct mcomp_region **region, bool *again)
{
    struct region_entry *entry = &context->entry;
    const struct region_entry *existing = region_find(directory, entry->info.name);
    struct err err;
    enum mcomp_status status;
    const struct region_entry *first = context->first ? region_find(directory, context->first->name) : NULL;
    if (context->first && (!first || !region_is_same(&first->info, context->first))) {
        (void)err_set(&err, MCOMP_ABORTED, "region %s was dropped", context->first->name);
        return region_set_error(&context->call, &err);
    }
    if (existing && context->created_ns && existing->info.created_ns == context->created_ns) {
        *entry = *existing;
        return MCOMP_OK;
    }
    if (existing)
        return open_existing(context, existing, region);
    bool found = true, has_dropped = false;
    for (size_t i = 0; i < directory->count && !context->call.policy; i++)
        has_dropped |= directory->entries[i].state == REGION_DROPPED;
    entry->slot = region_find_free_slot(directory);
    status = region_admit(&context->call, directory, NULL, entry, &context->limits);
    if (status != MCOMP_OK)
        return status;
    if (entry->info.in_place) {
        if (check_in_place_range(context, directory, &err) != MCOMP_OK)
            return region_set_error(&context->call, &err);
        found = !region_find_overlap(directory, entry->info.address, entry->info.address + entry->info.bytes, NULL);
    } else if (entry->slot < directory->header.slots) {
        status = choose_address(context, directory, &found);
    }
    if (status == MCOMP_OK && found && entry->info.in_place)
        status = region_renew_epochs(&context->call, entry->info.address, entry->info.bytes);
    if (status != MCOMP_OK)
        return status;
    if (!found || entry->slot == directory->header.slots) {
        *again = has_dropped || (!found && has_new_nodes(context, directory));
        return has_dropped ? region_clear_dropped(&context->call, directory, 0)
               : *again    ? MCOMP_OK
                           : report_no_space(context, directory->header.slots, found);
    }
    if (!region_set_address(directory, entry, entry->info.address)) {
        *again = true;
        return region_ensure_placeholder(&context->call, directory);
    }
    entry->info.id = directory->header.next_id;
    status = region_store_entry(&context->call, directory, entry, again);
    return status == MCOMP_OK && !*again ? region_new_handle(&context->call, entry, region) : status;
}

/** Has the directory's node create the region. Looks it up first, since opening needs fewer rights. */
static enum mcomp_status create_remotely(struct create_context *context, const struct mcomp_region_options *options,
                                         struct mcomp_region **region)
{
    enum mcomp_status status = MCOMP_ALREADY_EXISTS;
    for (unsigned attempts = context->or_open ? OPEN_ATTEMPTS : 1; status == MCOMP_ALREADY_EXISTS && attempts > 0;
         attempts--) {
        struct region_entry existing;
        status = context->or_open ? region_read_entry_anywhere(&context->call, context->entry.info.name, &existing)
                                  : MCOMP_NOT_FOUND;
        if (status != MCOMP_NOT_FOUND)
            return status == MCOMP_OK ? open_existing(context, &existing, region) : status;
        status = region_remote_create(&context->call, options, &context->entry);
    }
    return status == MCOMP_OK ? region_new_handle(&context->call, &context->entry, region) : status;
}

static enum mcomp_status create(struct create_context *context, const char *name, uint64_t bytes,
                                const struct mcomp_region_options *options, struct mcomp_region **region)
{
    struct mcomp *grid = context->call.grid;
    enum mcomp_status status = MCOMP_OK;
    struct err err;
    if ((options->on_node && options->node >= mcomp_total_nodes(grid)) ||
        (options->in_place && options->at >= mcomp_size(grid)))
        status = mcomp_refresh_nodes(grid, context->call.timeout_ms, context->call.error);
    if (status == MCOMP_OK && apply_options(context, name, bytes, options, &err) != MCOMP_OK)
        return region_set_error(&context->call, &err);
    if (status == MCOMP_OK && region_remote_is_used(grid) && !context->entry.is_protected)
        return create_remotely(context, options, region);
    for (bool again = true; again && status == MCOMP_OK;) {
        struct region_directory directory;
        again = false;
        status = region_borrow_or_create_directory(&context->call, &directory);
        if (status == MCOMP_OK) {
            status = try_create(context, &directory, region, &again);
            region_directory_free(&directory);
        }
    }
    free(context->used);
    return status;
}

enum mcomp_status region_ensure_placeholder(const struct region_call *call, const struct region_directory *directory)
{
    const struct mcomp_region_options options = {.on_node = 1, .node = mcomp_nodes(call->grid) - 1};
    const struct region_entry *existing = region_find(directory, REGION_PLACEHOLDER_NAME);
    struct create_context context = {.call = *call, .entry.is_protected = true};
    struct err err;
    if (existing && !region_is_placeholder(existing)) {
        (void)err_set(&err, MCOMP_FAILED_PRECONDITION,
                      "regions on added nodes need the name %s, which another region has: move its data, and drop it",
                      REGION_PLACEHOLDER_NAME);
        return region_set_error(call, &err);
    }
    enum mcomp_status status =
        existing ? MCOMP_OK : create(&context, REGION_PLACEHOLDER_NAME, REGION_PLACEHOLDER_BYTES, &options, NULL);
    if (status != MCOMP_RESOURCE_EXHAUSTED)
        return status == MCOMP_ALREADY_EXISTS ? MCOMP_OK : status;
    if (region_find_free_slot(directory) == directory->header.slots)
        return status;
    (void)err_set(&err, status,
                  "added nodes cannot be used until node %" PRIu32
                  " has %u free bytes for the region %s: save one of that node's regions or "
                  "dictionaries to a file, drop it, create it again on an added node, and load the file",
                  options.node, REGION_PLACEHOLDER_BYTES, REGION_PLACEHOLDER_NAME);
    return region_set_error(call, &err);
}

enum mcomp_status region_create_for_user(const struct region_call *call, const struct region_key *key, uint64_t bytes,
                                         const struct mcomp_region_options *options,
                                         const struct mcomp_region_info *first, struct region_entry *entry)
{
    struct create_context context = {.call = *call, .created_ns = key->created_ns, .first = first};
    enum mcomp_status status = create(&context, key->name, bytes, options, NULL);
    *entry = context.entry;
    return status;
}

enum mcomp_status mcomp_region_create(struct mcomp *grid, const char *name, uint64_t bytes,
                                      const struct mcomp_region_options *options, struct mcomp_region **region,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    if (!name)
        return error_null(error, "the name");
    enum mcomp_status status = strict_names_check(grid, name, NAME_OF_NEW_REGION, error);
    if (status != MCOMP_OK)
        return status;
    char stored[MCOMP_REGION_NAME_BYTES], type[MCOMP_REGION_TYPE_BYTES], quoted[TEXT_QUOTE_BYTES];
    if (options && options->type && !region_type_find(options->type, type))
        return error_set(
            error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
            "%s is not the type of an array's elements: write it as numpy does, such as f8, uint8 or '>i4'",
            text_quote(options->type, quoted));
    name = name_encode_if_valid(name, stored);
    return region_create_stored(grid, name, bytes, options, region, timeout_ms, error);
}

enum mcomp_status region_create_stored(struct mcomp *grid, const char *name, uint64_t bytes,
                                       const struct mcomp_region_options *options, struct mcomp_region **region,
                                       uint32_t timeout_ms, struct mcomp_error *error)
{
    static const struct mcomp_region_options defaults = {0};
    struct mcomp_error local_error;
    struct create_context context = {
        .call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error}};
    return create(&context, name, bytes, options ? options : &defaults, region);
}
