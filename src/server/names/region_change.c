/* SPDX-License-Identifier: Apache-2.0 */
#include "base/minmax.h"
#include "server/migration/shared.h"
#include "server/names/region_change.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/regions/grow_structure.h"
#include "client/regions/listing.h"
#include "config/patterns.h"
#include "base/clock.h"
#include "client/regions/reclaim.h"
#include "core/structures/dict_layout.h"
#include "core/structures/log_capacity.h"
#include "server/migration/engine.h"
#include "server/names/displace.h"
#include "server/names/log_budget.h"
#include "server/names/quota.h"

#define REFRESH_TIMEOUT_DIVISOR 4u /* the refresh of a name table may take this fraction of a request's timeout */

#define RECLAIM_RETRY_NS UINT64_C(500000000)
#define RECLAIM_RETRIES_MAX 60u
#define VACATE_ATTEMPTS_MAX 3u
#define VACATE_REPEATS_MAX 8u /* further attempts, after other regions have interfered */
#define DROP_ROUNDS_MAX 16u

/** What a change that failed with RESOURCE_EXHAUSTED lacks. */
enum shortage { LACKS_MEMORY, LACKS_QUOTA, LACKS_NAME, LACKS_SLOT };

struct change {
    const struct region_runner *runner;
    const struct region_request *request;
    struct region_result *result;
    const struct config *config; /* the settings of grant.rights */
    struct region_grant grant;
    struct region_policy policy;
    struct region_call call;
    struct region_spans excluded;
    uint64_t generation; /* of the directory at the last admission; 0 before the first */
    uint64_t next_id;    /* of the same directory */
    size_t entries;      /* of the same directory */
    enum shortage shortage;
    const struct config_user *quota_user; /* the user who has LACKS_QUOTA or LACKS_NAME */
    bool has_whole_log;                   /* the last attempt gave a log its capacity, although it could start small */
    bool overflows;                       /* other users' ranges are no longer avoided */
    bool may_overflow;                    /* the last admission excluded such ranges, and the region could use them */
    bool avoids_reserved;    /* an admission of this attempt excluded memory that another change has reserved */
    bool ignores_reserved;   /* the region fits nowhere else */
    bool has_given_up;       /* remedies for a lack of memory were skipped or unfinished */
    struct region_entry old; /* the region before it grows */
};

static enum mcomp_status fail(struct change *change, const struct err *err)
{
    return region_set_error(&change->call, err);
}

/** Returns true if the change itself found no room. A node that is short of something answers with the same status. */
static bool lacks_room(const struct change *change, enum mcomp_status status)
{
    return status == MCOMP_RESOURCE_EXHAUSTED && change->result->error.node == MCOMP_NO_NODE;
}

/* ---- the policy ---- */

static enum mcomp_status check_settings(const struct change *change, struct err *err)
{
    const struct config *current = rights_acquire_config();
    bool is_same = current == change->config;
    rights_release_config(current);
    return is_same ? MCOMP_OK
                   : err_set(err, MCOMP_UNAVAILABLE, "mcomp.cfg was reloaded before the region was changed: try again");
}

static enum mcomp_status check_progress(void *arg, uint64_t address, uint64_t bytes, struct err *err)
{
    const struct change *change = arg;
    enum mcomp_status status = change->runner->check_progress(change->runner->arg, address, bytes, err);
    /* zeroing what is dropped needs none */
    bool needs_rights = change->request && change->request->op != WIRE_OP_DROP_REGION;
    return status == MCOMP_OK && needs_rights ? check_settings(change, err) : status;
}

static enum mcomp_status check_quotas(struct change *change, const struct region_directory *directory,
                                      const struct region_entry *old, const struct region_entry *changed,
                                      struct err *err)
{
    const struct quota_usage more =
        old ? (struct quota_usage){.bytes = quota_round_up(changed->info.bytes) - quota_round_up(old->info.bytes)}
            : quota_count_new_regions(changed->info.bytes, change->request->parts ? change->request->parts : 1);
    change->shortage = LACKS_QUOTA;
    if (change->grant.rights->user &&
        quota_check(change->config->user, change->config->users, change->grant.rights->user, directory,
                    changed->info.name, more, err) != MCOMP_OK) {
        bool lacks_bytes = more.bytes > quota_get_free_bytes(change->config->user, change->config->users, directory,
                                                             changed->info.name);
        change->quota_user = lacks_bytes
                                 ? quota_find_tightest(change->config, directory, changed->info.name)
                                 : quota_find_short_of_names(change->config, directory, changed->info.name, more.names);
        change->shortage = lacks_bytes ? LACKS_QUOTA : LACKS_NAME;
        return err_wrap(err, err->code, "cannot %s %s", change->grant.action, changed->info.name);
    }
    change->shortage = LACKS_SLOT;
    if (!old && region_rules_check_slot(change->grant.rights, directory->header.slots, changed->slot, err) != MCOMP_OK)
        return err->code;
    change->shortage = !old && changed->slot == directory->header.slots ? LACKS_SLOT : LACKS_MEMORY;
    return MCOMP_OK;
}

/** Returns true if a migration could move the structure to where it has `bytes` without overflowing. */
static bool could_migrate(const struct change *change, const struct region_directory *directory, uint64_t bytes)
{
    if (change->config->migration == CONFIG_MIGRATION_OFF || !region_is_structure_name(change->grant.name))
        return false;
    uint64_t address;
    for (uint32_t node = 0; node < mcomp_nodes(change->call.grid) + directory->added_nodes; node++) {
        const struct region_spec spec = {.bytes = bytes, .alignment = REGION_PART_ALIGNMENT, .node = node};
        if (region_choose_address(directory, &spec, change->excluded.item, change->excluded.count, &address))
            return true;
    }
    return false;
}

/** Lists the memory that the region must not gain in change->excluded. */
static void list_excluded(struct change *change, const struct region_directory *directory,
                          const struct region_entry *old)
{
    change->excluded.count = 0;
    region_rules_add_private_pages(&change->excluded, change->config, directory, old);
    region_rules_add_forbidden(&change->excluded, &change->grant);
    size_t required = change->excluded.count;
    if (!change->overflows)
        region_rules_add_foreign_ranges(&change->excluded, &change->grant, old);
    /* Only a user's own ranges may be shared with others, because mcomp.cfg says so. */
    change->may_overflow = change->excluded.count > required && change->grant.basis == REGION_BY_RANGE;
}

/** Adds the memory that is being vacated for other changes to change->excluded. */
static void exclude_reserved(struct change *change)
{
    size_t count = change->excluded.count;
    change->runner->list_reserved(change->runner->arg, &change->excluded);
    change->avoids_reserved |= change->excluded.count > count;
}

static enum mcomp_status admit(void *arg, const struct region_directory *directory, const struct region_entry *old,
                               const struct region_entry *changed, struct region_limits *limits, struct err *err)
{
    struct change *change = arg;
    if (change->generation && change->generation != directory->header.generation)
        change->runner->report_conflict(change->runner->arg);
    change->generation = directory->header.generation;
    change->next_id = directory->header.next_id;
    change->entries = directory->count;
    if (changed && !old && region_is_placeholder(changed)) { /* it holds no data, and counts for nobody */
        change->excluded.count = 0;
        region_rules_add_private_pages(&change->excluded, change->config, directory, NULL);
    } else if (check_settings(change, err) != MCOMP_OK ||
               region_rules_check_entry(&change->grant, directory, old, changed, err) != MCOMP_OK ||
               (changed && check_quotas(change, directory, old, changed, err) != MCOMP_OK)) {
        return err->code;
    } else if (changed) {
        list_excluded(change, directory, old);
        change->may_overflow = change->may_overflow && !(old && could_migrate(change, directory, changed->info.bytes));
        if (!old && !changed->info.in_place && !change->ignores_reserved)
            exclude_reserved(change);
        limits->whole_pages = change->grant.is_private;
    }
    if (old && strcmp(old->info.name, change->grant.name) == 0)
        change->old = *old;
    limits->excluded = change->excluded.item;
    limits->excluded_count = change->excluded.count;
    return change->excluded.is_incomplete ? err_set(err, MCOMP_UNAVAILABLE, "the node is out of memory") : MCOMP_OK;
}

/* ---- creating ---- */

static enum mcomp_status create_plain(struct change *change, const struct mcomp_region_info *first)
{
    const struct region_request *request = change->request;
    struct mcomp_region_options options = {.alignment = request->alignment,
                                           .on_node = request->node_plus_one != 0,
                                           .node = request->node_plus_one - 1,
                                           .in_place = request->in_place,
                                           .at = request->address,
                                           .type = request->type[0] ? request->type : NULL,
                                           .shape = request->shape,
                                           .dimensions = request->dimensions};
    if (change->grant.is_private && !request->in_place && options.alignment < REGION_PAGE_BYTES)
        options.alignment = REGION_PAGE_BYTES;
    return region_create_for_user(&change->call, &request->key, request->length, &options, first,
                                  &change->result->entry);
}

/** Returns the most that a structure gets by default under the quotas that it counts for. */
static uint64_t default_length_max(const struct change *change)
{
    uint64_t most = UINT64_MAX;
    for (size_t i = 0; i < change->config->users; i++) {
        const struct config_user *user = &change->config->user[i];
        if (patterns_match(&user->names, change->grant.name))
            most = quota_limit_default_length(user, most);
    }
    return most;
}

/** Chooses the length of a new part on a node, and sets result->expected_bytes if it starts small. With `may_reserve`,
 * a log may get its whole capacity. */
static enum mcomp_status choose_default_length(struct change *change, const struct region_directory *directory,
                                               uint32_t node, bool may_reserve, uint64_t *bytes)
{
    list_excluded(change, directory, NULL);
    uint64_t free_bytes = region_rules_count_free_bytes(directory, node, &change->excluded),
             most = default_length_max(change);
    uint64_t expected = MIN(dict_default_length(free_bytes), most);
    bool is_log = region_is_log_name(change->grant.name);
    uint64_t small = is_log ? LOG_SMALL_BYTES : DICT_SMALLEST_BYTES;
    bool migrates;
    *bytes = expected;
    change->result->expected_bytes = 0;
    change->has_whole_log = false;
    bool may_start_small = is_log ? expected > 2 * small : change->request->may_start_small;
    if (may_start_small && small > free_bytes)
        *bytes = small; /* The refusal names the length that would have been enough. */
    if (!may_start_small || small > most || small > free_bytes)
        return MCOMP_OK;
    enum mcomp_status status = region_check_progress(&change->call, node * directory->segment_bytes, 1);
    if (status == MCOMP_OK)
        status = region_query_migration(&change->call, node, &migrates);
    if (status != MCOMP_OK || !migrates)
        return status;
    change->has_whole_log =
        is_log && may_reserve && log_budget_allows(change->config, directory, node, change->grant.name);
    if (!change->has_whole_log) {
        change->result->expected_bytes = expected;
        *bytes = small;
    }
    return status;
}

/** A part that gets its whole default length is aligned so that it can grow in place. Private parts leave no such gaps
 *  if they can migrate, since no quota would count them. */
static uint64_t choose_alignment(const struct change *change, uint64_t bytes)
{
    uint64_t alignment = REGION_PART_ALIGNMENT;
    bool needs_gap = !change->request->length && !change->result->expected_bytes && !change->has_whole_log &&
                     (!change->grant.is_private || change->config->migration == CONFIG_MIGRATION_OFF);
    while (needs_gap && alignment < DICT_GROWTH_FACTOR * bytes)
        alignment *= 2;
    return alignment;
}

static enum mcomp_status create_part_on(struct change *change, const struct region_directory *directory, uint32_t node,
                                        const struct mcomp_region_info *first)
{
    const struct region_request *request = change->request;
    uint64_t bytes = request->length;
    enum mcomp_status status = bytes ? MCOMP_OK : choose_default_length(change, directory, node, true, &bytes);
    if (status != MCOMP_OK)
        return status;
    struct mcomp_region_options options = {.alignment = choose_alignment(change, bytes), .on_node = 1, .node = node};
    status = region_create_for_user(&change->call, &request->key, bytes, &options, first, &change->result->entry);
    if (!lacks_room(change, status))
        return status;
    if (change->has_whole_log)
        status = choose_default_length(change, directory, node, false, &bytes);
    else if (change->shortage == LACKS_MEMORY && options.alignment != REGION_PART_ALIGNMENT)
        status = MCOMP_OK;
    if (status != MCOMP_OK)
        return status;
    options.alignment = REGION_PART_ALIGNMENT;
    return region_create_for_user(&change->call, &request->key, bytes, &options, first, &change->result->entry);
}

/** Tries the nodes in this order: first the one that the name and part number
 * select, and the added nodes last. */
static enum mcomp_status create_part(struct change *change, struct region_directory *directory,
                                     const struct mcomp_region_info *first)
{
    uint32_t nodes = change->config->nodes, preferred = region_preferred_node(change->grant.name, nodes);
    enum mcomp_status status = create_part_on(change, directory, preferred, first);
    for (uint32_t i = 1; lacks_room(change, status) && change->shortage == LACKS_MEMORY &&
                         i < config_node_count(change->runner->config) && region_has_node(&change->call, directory, i);
         i++)
        status = create_part_on(change, directory, i < nodes ? (preferred + i) % nodes : i, first);
    /* The log's node learns from this that the user has given no size. */
    if (status == MCOMP_OK && !change->request->length && !change->result->expected_bytes &&
        region_is_log_name(change->grant.name))
        change->result->expected_bytes = change->result->entry.info.bytes;
    return status;
}

static enum mcomp_status create(struct change *change)
{
    const struct region_request *request = change->request;
    struct region_directory directory;
    struct err err;
    enum mcomp_status status = region_borrow_or_create_directory(&change->call, &directory);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *existing = region_find(&directory, request->key.name),
                              *first = request->first_part.name[0]
                                           ? region_find_by_key(&directory, &request->first_part)
                                           : NULL;
    change->result->directory_slots = directory.header.slots;
    if (request->first_part.name[0] && !first) {
        (void)err_set(&err, MCOMP_ABORTED, "region %s was dropped", request->first_part.name);
        status = fail(change, &err);
    } else if (existing && existing->is_suspect && change->grant.basis == REGION_BY_NAME) {
        (void)err_set(&err, MCOMP_PERMISSION_DENIED, REGION_SUSPECT_FORMAT, existing->info.name, existing->info.name);
        status = fail(change, &err);
    } else if (!existing && request->is_structure && !request->for_write &&
               strncmp(request->key.name, REGION_JOBS_PREFIX, sizeof REGION_JOBS_PREFIX - 1) == 0 &&
               migration_are_queues_paused(change->runner->migration)) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED,
                      "empty queues have just been dropped for lack of space: try again");
        status = fail(change, &err);
        change->result->error.node = change->config->nodes - 1; /* so that nothing is reclaimed */
    } else {
        status = request->is_structure ? create_part(change, &directory, first ? &first->info : NULL)
                                       : create_plain(change, first ? &first->info : NULL);
    }
    region_directory_free(&directory);
    return status;
}

/* ---- making room ---- */

/** Returns true if the two names count for the same user's quota. */
static bool share_quota(const struct config *config, const char *name, const char *other_name)
{
    for (size_t i = 0; i < config->users; i++) {
        if (patterns_match(&config->user[i].names, name) && patterns_match(&config->user[i].names, other_name))
            return true;
    }
    return false;
}

bool region_change_is_leftover(const struct config *config, const struct region_entry *entry)
{
    return entry->state == REGION_DROPPED && !entry->is_suspect &&
           share_quota(config, entry->info.name, entry->info.name);
}

/** Returns true if freeing a dropped entry could help. The change should not wait for others, which may be large or on
 *  a node that is down. */
static bool is_obstacle(const struct change *change, const struct region_entry *entry)
{
    const struct region_request *request = change->request;
    if (!request)
        return region_change_is_leftover(change->config, entry);
    if (entry->is_suspect && !change->grant.rights->writes_all) /* its memory may hold another user's data */
        return false;
    if (change->shortage == LACKS_QUOTA || change->shortage == LACKS_NAME)
        return share_quota(change->config, request->key.name, entry->info.name);
    if (request->op == WIRE_OP_GROW_REGION)
        return entry->info.address > change->old.info.address &&
               entry->info.address - change->old.info.address < quota_round_up(request->length);
    return true;
}

/** Returns true if it has freed an entry. Errors are not passed on: they may name other users' regions. */
static bool clear_obstacles(const struct change *change)
{
    struct mcomp_error ignored;
    struct region_call call = change->call;
    struct region_directory directory;
    bool has_cleared = false;
    call.error = &ignored;
    if (region_load_directory(&call, &directory) != MCOMP_OK)
        return false;
    bool has_failed[GRID_NODES_MAX] = {false};
    for (const struct region_entry *entry = directory.entries; entry < directory.entries + directory.count; entry++) {
        uint64_t node = entry->info.address / directory.segment_bytes;
        if (entry->state != REGION_DROPPED || has_failed[node] || !is_obstacle(change, entry))
            continue;
        has_failed[node] = region_clear_dropped(&call, &directory, entry->info.id) != MCOMP_OK;
        has_cleared |= !has_failed[node];
    }
    /* another thread may have freed one */
    bool has_changed = has_cleared || directory.header.generation != change->generation;
    region_directory_free(&directory);
    return has_changed;
}

static enum mcomp_status try_change(struct change *change)
{
    const struct region_request *request = change->request;
    change->shortage = LACKS_MEMORY;
    change->quota_user = NULL;
    if (request->op != WIRE_OP_CREATE_REGION)
        return region_grow_for_user(&change->call, &request->key, request->length);
    change->avoids_reserved = change->ignores_reserved = false;
    enum mcomp_status status = create(change);
    change->ignores_reserved =
        lacks_room(change, status) && change->shortage == LACKS_MEMORY && change->avoids_reserved;
    return change->ignores_reserved ? create(change) : status;
}

/** Returns true if there is no time left for remedies, and records that. */
static bool gives_up(struct change *change)
{
    change->has_given_up = change->runner->give_up_ns && clock_mono_ns() >= change->runner->give_up_ns;
    return change->has_given_up;
}

/** Lets nodes reclaim memory, and tries again. While they are at work, it tries every so often. */
static enum mcomp_status retry_after_reclaim(struct change *change, struct reclaim *reclaim,
                                             struct reclaim_options options)
{
    if (gives_up(change))
        return MCOMP_RESOURCE_EXHAUSTED;
    reclaim_start(reclaim, options);
    for (uint32_t i = 1;; i++) {
        bool is_finished = reclaim_wait(reclaim, clock_mono_ns() + RECLAIM_RETRY_NS);
        change->generation = 0; /* The nodes' changes of the directory are no conflict with another user. */
        enum mcomp_status status = try_change(change);
        if (is_finished || !lacks_room(change, status) || i == RECLAIM_RETRIES_MAX || gives_up(change))
            return status;
    }
}

/** Loads the directory, including the added nodes. Leaves the change's error as it is. */
static bool load_directory(const struct change *change, const struct reclaim *reclaim,
                           struct region_directory *directory)
{
    struct mcomp_error ignored;
    struct region_call call = change->call;
    call.error = &ignored;
    if (region_load_directory(&call, directory) != MCOMP_OK)
        return false;
    directory->added_nodes = reclaim->nodes - change->config->nodes;
    return true;
}

/** Describes the memory that a new region needs. */
static struct region_spec get_spec(const struct change *change)
{
    const struct region_request *request = change->request;
    uint64_t default_bytes = request->may_start_small
                                 ? DICT_SMALLEST_BYTES
                                 : dict_small_length(dict_default_length(change->config->segment_size), true);
    return (struct region_spec){.bytes = request->length ? request->length : default_bytes,
                                .alignment = MAX(request->alignment, REGION_PAGE_BYTES),
                                .node = request->node_plus_one ? request->node_plus_one - 1 : MCOMP_NO_NODE};
}

/** Returns false if no remedy can make room for the new region, so that structures would shrink in vain. */
static bool could_fit(const struct change *change, const struct reclaim *reclaim)
{
    const struct region_request *request = change->request;
    const struct region_spec spec = get_spec(change);
    struct region_directory directory;
    if (request->is_structure && request->length > change->config->segment_size)
        return false;
    if (!request->length || !load_directory(change, reclaim, &directory))
        return true;
    bool fits = displace_could_fit(&directory, &spec);
    region_directory_free(&directory);
    return fits;
}

/** Chooses the memory that structures should leave to a plain region. */
static bool choose_span(const struct change *change, const struct region_directory *directory,
                        const struct region_spans *excluded, struct region_span *span)
{
    const struct mcomp_region_info *old = &change->old.info;
    const struct region_spec spec = get_spec(change);
    if (change->request->op == WIRE_OP_CREATE_REGION)
        return displace_choose_span(directory, &spec, excluded, span);
    *span = (struct region_span){old->address + old->bytes, old->address + spec.bytes};
    return (!old->one_node || old->address / directory->segment_bytes == (span->to - 1) / directory->segment_bytes) &&
           displace_can_vacate(directory, excluded, *span);
}

/** Lets the nodes vacate the span, one at a time so that they do not compete for gaps. */
static enum mcomp_status retry_in_span(struct change *change, struct reclaim *reclaim, struct region_span span)
{
    uint64_t segment = change->config->segment_size;
    uint32_t node = (uint32_t)(span.from / segment);
    enum mcomp_status status;
    do
        status = retry_after_reclaim(change, reclaim, (struct reclaim_options){.node = node, .vacate = span});
    while (lacks_room(change, status) && ++node * segment < span.to);
    return status;
}

/** Returns a region that overlaps the span, and did so in the earlier directory too, or NULL. */
static const struct region_entry *find_stuck(const struct region_directory *earlier,
                                             const struct region_directory *directory, struct region_span span)
{
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        const struct mcomp_region_info *info = &entry->info;
        if (info->address >= span.to || info->address + info->bytes <= span.from)
            continue;
        for (size_t i = 0; i < earlier->count; i++) {
            const struct mcomp_region_info *old = &earlier->entries[i].info;
            if (old->id == info->id && old->address < span.to && span.from < old->address + old->bytes)
                return entry;
        }
    }
    return NULL;
}

/** Returns true if a region was created since the earlier directory. That aborts a move that is in progress. */
static bool has_new_region(const struct region_directory *earlier, const struct region_directory *directory)
{
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry->info.id >= earlier->header.next_id && !migration_is_target(entry))
            return true;
    }
    return false;
}

/** Moves structures out of the way of a plain region that may span nodes. Call it after the change has lacked room. */
static enum mcomp_status displace_structures(struct change *change, struct reclaim *reclaim)
{
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    struct region_spans excluded = {0};
    struct region_span span = {0};
    struct region_directory earlier = {0}, directory;
    if (change->request->is_structure || change->request->node_plus_one)
        return status;
    for (size_t i = 0; i < change->excluded.count; i++)
        region_rules_add_span(&excluded, change->excluded.item[i].from, change->excluded.item[i].to);
    for (uint32_t attempts = 0, repeats = 0;
         lacks_room(change, status) && load_directory(change, reclaim, &directory);) {
        const struct region_entry *stuck = find_stuck(&earlier, &directory, span);
        bool is_repeat = repeats < VACATE_REPEATS_MAX && region_find_overlap(&directory, span.from, span.to, NULL) &&
                         (!stuck || has_new_region(&earlier, &directory));
        if (stuck && !is_repeat)
            region_rules_add_span(&excluded, stuck->info.address, stuck->info.address + stuck->info.bytes);
        region_directory_free(&earlier);
        earlier = directory;
        repeats += is_repeat;
        if (!is_repeat && ++attempts > VACATE_ATTEMPTS_MAX)
            break;
        if (!(is_repeat && displace_can_vacate(&directory, &excluded, span)) &&
            !choose_span(change, &directory, &excluded, &span))
            break;
        change->runner->reserve(change->runner->arg, span);
        status = retry_in_span(change, reclaim, span);
    }
    change->runner->reserve(change->runner->arg, (struct region_span){0});
    region_directory_free(&earlier);
    free(excluded.item);
    return status;
}

/** Asks the emptiest nodes for a gap that fits a new region, and then opens one across nodes. */
static enum mcomp_status create_in_new_gap(struct change *change, struct reclaim *reclaim)
{
    const struct region_request *request = change->request;
    uint64_t bytes = get_spec(change).bytes, free_bytes = 0;
    bool tried[GRID_NODES_MAX] = {false};
    struct region_directory directory;
    if (request->length > change->config->segment_size)
        return displace_structures(change, reclaim);
    if (!load_directory(change, reclaim, &directory))
        return try_change(change);
    for (uint32_t node = 0; node < reclaim->nodes; node++) {
        free_bytes += region_free_bytes(&directory, node);
        tried[node] = request->node_plus_one && node != request->node_plus_one - 1;
    }
    enum mcomp_status status = try_change(change);
    for (uint32_t i = 0; i < RECLAIM_GAP_NODES_MAX && bytes <= free_bytes && lacks_room(change, status); i++) {
        uint32_t node = region_emptiest_node(&directory, reclaim->nodes, tried);
        if (node == MCOMP_NO_NODE)
            break;
        tried[node] = true;
        status = retry_after_reclaim(change, reclaim, (struct reclaim_options){.node = node, .gap_bytes = bytes});
    }
    region_directory_free(&directory);
    return lacks_room(change, status) ? displace_structures(change, reclaim) : status;
}

/** Has the nodes drop unwritten structures, and tries again. Repeats that if the change meets another limit, or if
 *  others have created regions in the meantime. */
static enum mcomp_status drop_unwritten_and_retry(struct change *change, struct reclaim *reclaim)
{
    for (uint32_t round = 1;; round++) {
        const struct config_user *user = change->quota_user;
        uint64_t next_id = change->next_id;
        const struct reclaim_options options = {.node = MCOMP_NO_NODE,
                                                .drops_unwritten = true,
                                                .drops_awaited =
                                                    !change->request->is_structure || change->request->for_write,
                                                .user = user ? user->name : NULL};
        enum mcomp_status status = retry_after_reclaim(change, reclaim, options);
        if (!lacks_room(change, status) || round == DROP_ROUNDS_MAX ||
            (user == change->quota_user && next_id == change->next_id))
            return status;
    }
}

/** Makes structures give up unused memory for a change that lacks room. The remedies are those of
 *  server/migration/reclaim/shortage.c, which also applies them if a structure cannot grow. */
static enum mcomp_status reclaim_and_retry(struct change *change)
{
    const struct region_request *request = change->request;
    struct reclaim reclaim = {.grid = change->call.grid, .nodes = config_node_count(change->runner->config)};
    bool is_placed = request->op == WIRE_OP_CREATE_REGION && !request->in_place;
    struct reclaim_options options = {.node = MCOMP_NO_NODE};
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    if (change->config->migration == CONFIG_MIGRATION_OFF ||
        (!is_placed && region_is_structure_name(request->key.name)))
        return status;
    if (change->shortage != LACKS_MEMORY || !is_placed || could_fit(change, &reclaim))
        status = drop_unwritten_and_retry(change, &reclaim);
    if (lacks_room(change, status) && change->shortage == LACKS_QUOTA && change->quota_user) {
        options.user = change->quota_user->name;
        status = retry_after_reclaim(change, &reclaim, options);
    }
    if (!lacks_room(change, status) || change->shortage != LACKS_MEMORY || request->in_place ||
        (is_placed && !could_fit(change, &reclaim)))
        return status;
    if (change->grant.basis == REGION_BY_RANGE) {
        options.user = change->grant.rights->user->name;
        return is_placed ? retry_after_reclaim(change, &reclaim, options) : status;
    }
    if (!is_placed || request->length > change->config->segment_size)
        status = displace_structures(change, &reclaim);
    for (int is_tight = 0; is_placed && is_tight <= 1 && lacks_room(change, status); is_tight++) {
        status = retry_after_reclaim(change, &reclaim,
                                     (struct reclaim_options){.node = MCOMP_NO_NODE, .is_tight = is_tight});
        if (lacks_room(change, status))
            status = create_in_new_gap(change, &reclaim);
    }
    return status;
}

static void explain_lack_of_memory(struct change *change)
{
    struct err err;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "%s", change->result->error.text);
    if (change->has_given_up) {
        err_append(&err, "; other structures did not make way within the timeout, so a later attempt may succeed");
    } else if (change->grant.basis == REGION_BY_RANGE) {
        err_append(&err, "; only memory in the user's `read` and `write` counts");
    } else if (region_rules_find_foreign_user(&change->grant, NULL, 0,
                                              region_header_address(config_grid_bytes(change->config)))) {
        err_append(&err, "; it gets no memory in another user's `read` or `write`, so narrow those in mcomp.cfg");
    } else if (change->request->op == WIRE_OP_CREATE_REGION && !change->request->in_place) {
        err_append(&err, "; 'mcomp doctor' names structures that could shrink");
    }
    (void)fail(change, &err);
}

static enum mcomp_status create_or_grow(struct change *change)
{
    enum mcomp_status status = try_change(change);
    if (lacks_room(change, status) && clear_obstacles(change))
        status = try_change(change);
    if (lacks_room(change, status))
        status = reclaim_and_retry(change);
    if (lacks_room(change, status) && change->shortage == LACKS_MEMORY && change->may_overflow) {
        change->overflows = true;
        status = try_change(change);
    }
    if (change->request->op == WIRE_OP_GROW_REGION) {
        change->result->entry = change->old;
        change->result->entry.info.bytes = change->request->length;
    }
    if (lacks_room(change, status) && change->shortage == LACKS_MEMORY)
        explain_lack_of_memory(change);
    return status;
}

/** Lets the nodes of a new or grown region learn of it, so that it can be opened even if this node fails right after
 *  the reply. Errors are ignored, since nodes also poll. */
static void refresh_name_tables(const struct change *change)
{
    const struct mcomp_region_info *info = &change->result->entry.info;
    uint64_t segment = change->config->segment_size;
    if (!info->id || !change->runner->may_refresh(change->runner->arg, change->entries))
        return;
    for (uint64_t node = info->address / segment; node * segment < info->address + info->bytes; node++) {
        if (node != change->config->nodes - 1)
            region_listing_refresh(change->call.grid, (uint32_t)node,
                                   1 + change->call.timeout_ms / REFRESH_TIMEOUT_DIVISOR);
    }
}

/* ---- entry points ---- */

enum mcomp_status region_change_authorize(struct region_grant *grant, const struct config *node_config,
                                          const struct rights *rights, const struct region_request *request,
                                          struct err *err)
{
    const char *action = request->op == WIRE_OP_CREATE_REGION ? "create"
                         : request->op == WIRE_OP_GROW_REGION ? "grow"
                                                              : "drop";
    *grant = (struct region_grant){
        .rights = rights, .name = request->key.name, .action = action, .total_bytes = config_total_bytes(node_config)};
    enum mcomp_status status = region_rules_authorize(grant, request->in_place, err);
    /* no quota would count the gaps */
    if (status == MCOMP_OK && grant->basis == REGION_BY_NAME && request->alignment > REGION_PART_ALIGNMENT)
        return err_set(err, MCOMP_PERMISSION_DENIED,
                       "`names` allows an alignment of at most %" PRIu64 " bytes, and %s would have %" PRIu64,
                       REGION_PART_ALIGNMENT, request->key.name, request->alignment);
    return status;
}

static void init_change(struct change *change, const struct region_runner *runner, const struct region_request *request,
                        struct region_result *result)
{
    *change = (struct change){.runner = runner,
                              .request = request,
                              .result = result,
                              .policy = {admit, check_progress, change},
                              .call = {.grid = runner->grid,
                                       .timeout_ms = runner->timeout_ms,
                                       .error = &result->error,
                                       .policy = &change->policy,
                                       .cache = &runner->cache}};
}

enum mcomp_status region_change_run(const struct region_runner *runner, const struct rights *rights,
                                    const struct region_request *request, struct region_result *result)
{
    struct change change;
    struct rights *current = NULL;
    struct err err;
    enum mcomp_status status;
    init_change(&change, runner, request, result);
    const struct identity administrator = {.role = IDENTITY_ADMIN};
    if ((rights ? rights_renew(&current, rights, &err) : rights_create(&current, &administrator, &err)) != MCOMP_OK) {
        err.code = err.code == MCOMP_UNAUTHENTICATED ? MCOMP_PERMISSION_DENIED : MCOMP_UNAVAILABLE;
        return fail(&change, &err);
    }
    change.config = current->config;
    if (region_change_authorize(&change.grant, runner->config, current, request, &err) != MCOMP_OK) {
        status = fail(&change, &err);
    } else if (request->op == WIRE_OP_DROP_REGION) {
        status = region_drop_for_user(&change.call, &request->key, request->drop_check, request->is_table);
        result->entry = change.old;
    } else {
        status =
            request->tracks_idle ? region_check_idle_tracking(runner->grid, runner->config, &result->error) : MCOMP_OK;
        if (status == MCOMP_OK)
            status = create_or_grow(&change);
        if (status == MCOMP_OK)
            refresh_name_tables(&change);
    }
    free(change.excluded.item);
    rights_free(current);
    return status;
}

void region_change_clear_leftovers(const struct region_runner *runner)
{
    struct region_result unused;
    struct change change;
    init_change(&change, runner, NULL, &unused);
    change.config = rights_acquire_config();
    (void)clear_obstacles(&change);
    rights_release_config(change.config);
}
