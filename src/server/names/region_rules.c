/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/region_rules.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "config/patterns.h"

#define RESERVED_SLOTS_MAX 48u     /* at the end of the directory, for administrators and migrations */
#define RESERVED_SLOTS_DIVISOR 16u /* a small directory reserves only this fraction */

/** Returns true if any user's patterns allow reading, or with `write` changing, a region of this name. */
static bool any_user_matches(const struct config *config, bool write, const char *name)
{
    for (size_t i = 0; i < config->users; i++) {
        if (patterns_match(&config->user[i].names, name) ||
            (!write && patterns_match(&config->user[i].read_names, name)))
            return true;
    }
    return false;
}

/** A restore's temporary region is about to get a name that may match a pattern. */
static bool is_private(const struct config *config, const char *name)
{
    return any_user_matches(config, false, name) || (patterns_is_restore_name(name) && config_has_patterns(config));
}

static struct region_span pages_of(const struct mcomp_region_info *info)
{
    uint64_t end = info->address + info->bytes;
    return (struct region_span){info->address - info->address % REGION_PAGE_BYTES, end + -end % REGION_PAGE_BYTES};
}

static bool overlaps(struct region_span span, uint64_t from, uint64_t to)
{
    return span.from < to && from < span.to;
}

/** Returns true if one of the ranges overlaps [from, to). `all` does not count: that user is meant to reach
 *  everything. */
static bool has_range_in(uint64_t total_bytes, const struct config_ranges *ranges, uint64_t from, uint64_t to)
{
    if (ranges->count == 1 && ranges->item[0].from == 0 && ranges->item[0].to >= total_bytes)
        return false;
    for (size_t i = 0; i < ranges->count; i++) {
        if (ranges->item[i].from < to && from < ranges->item[i].to)
            return true;
    }
    return false;
}

/* ---- rights ---- */

static enum mcomp_status check_read_write(const struct rights *rights, uint64_t from, uint64_t to, struct err *err)
{
    enum mcomp_status status = rights_check_range(rights, true, from, to, err);
    return status == MCOMP_OK ? rights_check_range(rights, false, from, to, err) : status;
}

static enum mcomp_status deny(const struct region_grant *grant, const char *reason, struct err *err)
{
    char who[IDENTITY_TEXT_BYTES];
    return err_set(err, MCOMP_PERMISSION_DENIED, "%s may not %s %s: %s", identity_text(&grant->rights->identity, who),
                   grant->action, grant->name, reason);
}

static enum mcomp_status authorize_by_range(const struct region_grant *grant, bool in_place, struct err *err)
{
    const struct rights *rights = grant->rights;
    uint64_t grid_bytes = config_grid_bytes(rights->config);
    bool is_own = rights_match_name(rights, true, grant->name);
    if (check_read_write(rights, region_header_address(grid_bytes), grid_bytes, err) != MCOMP_OK) {
        if (in_place && is_own)
            return deny(grant, "`names` gives no right to choose an address: leave it out", err);
        if (rights_have_patterns(rights))
            return rights_deny_name(rights, true, grant->action, grant->name, err);
        return err_wrap(err, MCOMP_PERMISSION_DENIED,
                        "to %s %s, a user needs it in `names`, or rights to the region directory", grant->action,
                        grant->name);
    }
    /* without patterns, the user could write any entry itself */
    if (rights->writes_all || is_own || !config_has_patterns(rights->config))
        return MCOMP_OK;
    if (!patterns_strip_prefix(grant->name))
        return deny(grant, "the name is reserved for the servers and for restores: ask an administrator", err);
    if (any_user_matches(rights->config, true, grant->name))
        return deny(
            grant,
            "the name matches another user's `names`: choose another, or add it to this user's `names` in mcomp.cfg",
            err);
    return MCOMP_OK;
}

enum mcomp_status region_rules_authorize(struct region_grant *grant, bool in_place, struct err *err)
{
    const struct rights *rights = grant->rights;
    grant->is_private = is_private(rights->config, grant->name);
    if (!rights->user || (rights->reads_all && rights->writes_all))
        grant->basis = REGION_BY_TRUST;
    else
        grant->basis = !in_place && rights_match_name(rights, true, grant->name) ? REGION_BY_NAME : REGION_BY_RANGE;
    return grant->basis == REGION_BY_RANGE ? authorize_by_range(grant, in_place, err) : MCOMP_OK;
}

/** Checks that a user with rights by range could make the change itself. */
static enum mcomp_status check_ranges(const struct region_grant *grant, const struct region_directory *directory,
                                      const struct region_entry *old, const struct region_entry *changed,
                                      struct err *err)
{
    const struct rights *rights = grant->rights;
    const struct region_entry *entry = old ? old : changed;
    uint64_t header = region_header_address(directory->grid_bytes),
             slot = region_entry_address(directory->grid_bytes, entry->slot);
    enum mcomp_status status = rights_check_range(
        rights, false, header - (uint64_t)directory->header.used * REGION_ENTRY_BYTES, directory->grid_bytes, err);
    if (status == MCOMP_OK && entry->slot < directory->header.slots)
        status = rights_check_range(rights, true, slot, slot + REGION_ENTRY_BYTES, err);
    if (status != MCOMP_OK)
        return err_wrap(err, status, "to %s %s, a user needs rights to the region directory", grant->action,
                        grant->name);
    /* this changes no data and no rights */
    if (old && !changed && old->info.in_place && !config_has_patterns(rights->config))
        return MCOMP_OK;
    if (old)
        status = rights_check_range(rights, true, old->info.address, old->info.address + old->info.bytes, err);
    else if (changed->info.in_place)
        status = check_read_write(rights, changed->info.address, changed->info.address + changed->info.bytes, err);
    if (status == MCOMP_OK)
        return status;
    if (!changed)
        return err_wrap(err, status, "region %s stays, because its bytes would be cleared", entry->info.name);
    return err_wrap(err, status, "to %s %s, a user needs rights to its memory", grant->action, grant->name);
}

bool region_rules_find_exposure(const struct config *config, uint64_t total_bytes, const struct mcomp_region_info *info,
                                const struct config_user **owner, const struct config_user **stranger)
{
    uint64_t end = info->address + info->bytes;
    *owner = *stranger = NULL;
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        if (patterns_match(&user->names, info->name))
            *owner = user;
        else if (has_range_in(total_bytes, &user->write, info->address, end) ||
                 (has_range_in(total_bytes, &user->read, info->address, end) &&
                  !patterns_match(&user->read_names, info->name)))
            *stranger = user;
    }
    return *owner && *stranger;
}

/** Checks that naming existing data lets nobody into a private region. */
static enum mcomp_status check_in_place(const struct region_grant *grant, const struct region_directory *directory,
                                        const struct mcomp_region_info *info, struct err *err)
{
    const struct config *config = grant->rights->config;
    const struct region_span pages = pages_of(info);
    for (const struct region_entry *other = directory->entries; other < directory->entries + directory->count;
         other++) {
        bool shares_bytes = other->info.address < info->address + info->bytes &&
                            info->address < other->info.address + other->info.bytes;
        if (other->state != REGION_IN_USE ||
            !overlaps(pages, other->info.address, other->info.address + other->info.bytes) ||
            (shares_bytes && grant->basis == REGION_BY_TRUST)) /* the usual error then names that region */
            continue;
        if (grant->is_private || is_private(config, other->info.name))
            return err_set(
                err, MCOMP_ALREADY_EXISTS,
                "region %s would share a page of %u bytes with another region, which those that match a pattern in "
                "mcomp.cfg must not: choose another address",
                info->name, REGION_PAGE_BYTES);
    }
    const struct config_user *owner, *stranger;
    if (region_rules_find_exposure(config, grant->total_bytes, info, &owner, &stranger))
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "region %s matches the `names` of user %s, but user %s has rights to that address: leave the address "
            "out, or choose another",
            info->name, owner->name, stranger->name);
    return MCOMP_OK;
}

enum mcomp_status region_rules_check_entry(const struct region_grant *grant, const struct region_directory *directory,
                                           const struct region_entry *old, const struct region_entry *changed,
                                           struct err *err)
{
    if (old && old->is_suspect && !grant->rights->writes_all)
        return err_set(err, MCOMP_PERMISSION_DENIED, REGION_SUSPECT_FORMAT, old->info.name, old->info.name);
    bool names_data = !old && changed->info.in_place;
    /* the sums below must not wrap */
    if (names_data && (changed->info.address > INT64_MAX / 2 || changed->info.bytes > INT64_MAX / 2))
        return err_set(err, MCOMP_OUT_OF_RANGE, "region %s would extend beyond the grid", changed->info.name);
    enum mcomp_status status =
        grant->basis == REGION_BY_RANGE ? check_ranges(grant, directory, old, changed, err) : MCOMP_OK;
    return status == MCOMP_OK && names_data ? check_in_place(grant, directory, &changed->info, err) : status;
}

enum mcomp_status region_rules_check_slot(const struct rights *rights, uint32_t slots, uint32_t slot, struct err *err)
{
    uint32_t reserved = slots / RESERVED_SLOTS_DIVISOR;
    reserved = MIN(reserved, RESERVED_SLOTS_MAX);
    if (!rights->user || slot < slots - reserved)
        return MCOMP_OK;
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                   "the region directory is full: users have %" PRIu32 " of its %" PRIu32
                   " entries, and the rest is for "
                   "administrators and migrations: %s",
                   slots - reserved, slots, region_full_remedy(slots));
}

/* ---- placement ---- */

void region_rules_add_span(struct region_spans *spans, uint64_t from, uint64_t to)
{
    if (from >= to)
        return;
    if (spans->count == spans->capacity) {
        size_t capacity = 2 * spans->capacity + 16;
        struct region_span *larger = reallocarray(spans->item, capacity, sizeof *larger);
        if (!larger) {
            spans->is_incomplete = true;
            return;
        }
        spans->item = larger;
        spans->capacity = capacity;
    }
    spans->item[spans->count++] = (struct region_span){from, to};
}

void region_rules_add_private_pages(struct region_spans *spans, const struct config *config,
                                    const struct region_directory *directory, const struct region_entry *except)
{
    if (!config_has_patterns(config)) /* No region is private. */
        return;
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        const struct region_span pages = pages_of(&entry->info);
        if (entry != except && pages.to - pages.from != entry->info.bytes && is_private(config, entry->info.name))
            region_rules_add_span(spans, pages.from, pages.to);
    }
}

static void add_complement(struct region_spans *spans, const struct config_ranges *ranges)
{
    uint64_t from = 0;
    for (size_t i = 0; i < ranges->count; i++) {
        region_rules_add_span(spans, from, ranges->item[i].from);
        from = ranges->item[i].to;
    }
    region_rules_add_span(spans, from, INT64_MAX); /* beyond every grid, and an alignment can still be added */
}

void region_rules_add_forbidden(struct region_spans *spans, const struct region_grant *grant)
{
    if (grant->basis != REGION_BY_RANGE)
        return;
    add_complement(spans, &grant->rights->read);
    add_complement(spans, &grant->rights->write);
}

/** Returns true if the region must avoid those of a user's ranges that are in [from, to). */
static bool must_avoid(const struct region_grant *grant, const struct config_user *user,
                       const struct config_ranges *ranges, const struct region_entry *old, uint64_t from, uint64_t to)
{
    uint64_t old_end = old ? old->info.address + old->info.bytes : 0;
    if (user == grant->rights->user && grant->basis == REGION_BY_RANGE)
        return false;
    return has_range_in(grant->total_bytes, ranges, from, to) &&
           !(old && has_range_in(grant->total_bytes, ranges, old_end - 1, old_end));
}

void region_rules_add_foreign_ranges(struct region_spans *spans, const struct region_grant *grant,
                                     const struct region_entry *old)
{
    const struct config *config = grant->rights->config;
    for (size_t i = 0; i < 2 * config->users; i++) {
        const struct config_user *user = &config->user[i / 2];
        const struct config_ranges *ranges = i % 2 ? &user->write : &user->read;
        for (size_t j = must_avoid(grant, user, ranges, old, 0, UINT64_MAX) ? ranges->count : 0; j > 0; j--)
            region_rules_add_span(spans, ranges->item[j - 1].from, ranges->item[j - 1].to);
    }
}

const struct config_user *region_rules_find_foreign_user(const struct region_grant *grant,
                                                         const struct region_entry *old, uint64_t from, uint64_t to)
{
    const struct config *config = grant->rights->config;
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        if (user != grant->rights->user && (must_avoid(grant, user, &user->read, old, from, to) ||
                                            must_avoid(grant, user, &user->write, old, from, to)))
            return user;
    }
    return NULL;
}

static int compare_spans(const void *a, const void *b)
{
    uint64_t left = ((const struct region_span *)a)->from, right = ((const struct region_span *)b)->from;
    return left < right ? -1 : left > right;
}

uint64_t region_rules_count_free_bytes(const struct region_directory *directory, uint32_t node,
                                       struct region_spans *excluded)
{
    const struct region_span area = region_node_area(directory, node);
    uint64_t at = area.from, free_bytes = 0;
    if (excluded->count)
        qsort(excluded->item, excluded->count, sizeof *excluded->item, compare_spans);
    for (size_t entry = 0, span = 0; at < area.to;) { /* merges the two sorted lists */
        struct region_span next = {area.to, area.to};
        bool has_entry = entry < directory->count;
        const struct region_extent extent = has_entry ? region_get_extent(directory, entry) : (struct region_extent){0};
        if (span < excluded->count && (!has_entry || excluded->item[span].from < extent.from)) {
            next = excluded->item[span++];
        } else if (has_entry) {
            next = (struct region_span){extent.from, extent.to};
            entry++;
        }
        if (next.from > at)
            free_bytes += MIN(next.from, area.to) - at;
        at = MAX(next.to, at);
    }
    return free_bytes;
}
