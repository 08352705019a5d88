/* SPDX-License-Identifier: Apache-2.0 */
#include "server/locks/resolve.h"

#include <inttypes.h>

#include "base/units.h"
#include "config/patterns.h"
#include "server/journal/writer.h"
#include "server/locks/lock_rights.h"
#include "server/names/name_rights.h"

/** A parsed "NAME" or "NAME+OFFSET". */
struct lock_place {
    char name[MCOMP_REGION_NAME_BYTES];
    uint64_t offset;
    bool has_offset;
};

static bool parse_place(const char *text, struct lock_place *place)
{
    char name[MCOMP_REGION_NAME_BYTES] = "";
    size_t length = strcspn(text, "+");
    struct err ignored;
    if (length >= sizeof name)
        return false;
    memcpy(name, text, length);
    *place = (struct lock_place){.has_offset = text[length] != 0};
    return region_parse_name(name, place->name, &ignored) == MCOMP_OK &&
           (!place->has_offset || units_parse_bytes(text + length + 1, &place->offset, &ignored) == MCOMP_OK) &&
           place->offset % ATOMIC_WORD_BYTES == 0;
}

/** Makes the client look for a region, which also tells it what is wrong with the name or its rights. */
static enum mcomp_status refer_to_region(struct err *err)
{
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "the node does not serve this lock by name: find or create its region, and use the address");
}

static enum mcomp_status report_busy(struct err *err)
{
    return err_set(err, MCOMP_UNAVAILABLE,
                   "the lock table or the region directory cannot be used at this moment; send the request again");
}

static struct region_span word_at(uint64_t address)
{
    return (struct region_span){address, address + ATOMIC_WORD_BYTES};
}

bool lock_may_hold(const struct lock_cells *cells, const struct node *node, const struct rights *rights,
                   uint64_t address)
{
    struct lock_cell_info cell = {.name = ""};
    if (rights_have_patterns(rights) && !(cells && cells_describe(cells, address, &cell)))
        return name_rights_could_write(node, rights, address, address + ATOMIC_WORD_BYTES);
    return lock_rights_allow(rights, true, cell.name, word_at(address));
}

static enum mcomp_status resolve_in_region(const struct lock_cells *cells, const struct node *node,
                                           const struct rights *rights, const struct lock_place *place,
                                           const struct mcomp_region_info *region, uint64_t *address, struct err *err)
{
    *address = region->address + place->offset;
    bool fits = place->has_offset ? place->offset < region->bytes && region->bytes - place->offset >= ATOMIC_WORD_BYTES
                                  : region_is_named_lock(region);
    if (!fits || region_is_lock_table(region) || *address % ATOMIC_WORD_BYTES || *address - node->base >= node->size ||
        !lock_may_hold(cells, node, rights, *address))
        return refer_to_region(err);
    return MCOMP_OK;
}

static struct lock_binding describe_binding(const struct caller *caller, const char *name, bool is_watch_only)
{
    return (struct lock_binding){.name = name,
                                 .user = caller->held_rights ? caller->client.who : 0,
                                 .rights = caller->held_rights,
                                 .is_watch_only = is_watch_only};
}

/** Clients would repeat RESOURCE_EXHAUSTED, and hold up the releases behind it. */
static enum mcomp_status report_full(const struct lock_cells *cells, enum bind_result result, struct err *err)
{
    struct region_span table;
    (void)cells_get_span(cells, &table);
    uint64_t count = (table.to - table.from) / LOCK_CELL_BYTES;
    bool is_share = result == BIND_SHARE_FULL;
    return err_set(
        err, MCOMP_FAILED_PRECONDITION,
        "the %s has %" PRIu64
        " lock names in use %s, which is the maximum: release some, or use offsets in a region, such as users+64",
        is_share ? "user" : "grid", is_share ? count / 2 : count - 1,
        is_share || !rights_use_patterns() ? "at once" : "or reserved for other users");
}

static enum mcomp_status bind_name(struct lock_cells *cells, const struct executor *executor,
                                   const struct lock_binding *binding, uint64_t *address, struct err *err)
{
    const struct node *node = executor->node;
    struct region_span table;
    (void)cells_get_span(cells, &table);
    if (table.from == table.to)
        return cells_request_table(cells) ? report_busy(err) : refer_to_region(err);
    if (journal_writer_refuses_changes(node->journal))
        return refer_to_region(err);
    enum bind_result result = cells_bind(cells, executor->writer, binding, address);
    if (result == BIND_DONE)
        return MCOMP_OK;
    if (result == BIND_RETRY)
        return report_busy(err);
    bool is_undersized = table.to - table.from < directory_bytes_for(node->size); /* Regions can hold more locks. */
    return result == BIND_ANNOUNCED || is_undersized ? refer_to_region(err) : report_full(cells, result, err);
}

enum mcomp_status lock_resolve_name(struct lock_cells *cells, const struct executor *executor,
                                    const struct caller *caller, const struct wire_request *request, uint64_t *address,
                                    struct err *err)
{
    const struct node *node = executor->node;
    bool is_take = request->op == WIRE_OP_TAKE;
    bool must_exist = !is_take && request->full->holders->must_exist;
    const struct region_span anywhere = {node->base, node->base + node->size};
    struct lock_place place;
    if (!parse_place(is_take ? request->full->take->lock : request->full->holders->lock, &place) ||
        !lock_rights_allow(caller->held_rights, is_take, place.name, anywhere))
        return refer_to_region(err);
    if (cells_refresh(cells) != SEGMENT_DONE || cells_find(cells, place.name, address) != SEGMENT_DONE)
        return report_busy(err);
    const struct region_entry *region = *address ? NULL : region_find(cells_get_directory(cells), place.name);
    /* NAME+0 is a second name for the lock NAME. Only the client knows whether its program may use it. */
    if (place.has_offset && place.offset == 0 && (!region || region_is_named_lock(&region->info)))
        return refer_to_region(err);
    if (region)
        return resolve_in_region(cells, node, caller->held_rights, &place, &region->info, address, err);
    bool is_missing = !*address && must_exist && cells_keep_all_names(cells);
    /* The lock of a temporary table gets a region, by which the node finds it if its owner is killed. */
    bool is_reserved = !patterns_strip_prefix(place.name) || patterns_is_derived_name(place.name);
    if (is_missing || place.offset >= LOCK_REGION_BYTES || is_reserved)
        return refer_to_region(err);
    const struct lock_binding binding = describe_binding(
        caller, place.name, must_exist || !lock_rights_allow(caller->held_rights, true, place.name, anywhere));
    if (*address && !cells_charge(cells, &binding, *address))
        return report_full(cells, BIND_SHARE_FULL, err);
    enum mcomp_status status = *address ? MCOMP_OK : bind_name(cells, executor, &binding, address, err);
    *address += place.offset;
    return status;
}

enum mcomp_status lock_check_address(struct lock_cells *cells, const struct executor *executor,
                                     const struct caller *caller, const struct wire_request *request, struct err *err)
{
    const struct rights *rights = caller->held_rights;
    const uint64_t address = request->address;
    bool is_new_take = request->op == WIRE_OP_TAKE && !request->full->take->value;
    struct lock_cell_info cell;
    struct region_span table;
    if (!cells)
        return MCOMP_OK;
    /* If the directory is busy, its last known state decides: locks by address never wait for it. */
    if (is_new_take && (!cells_get_span(cells, &table) || cells_describe(cells, address, &cell)))
        (void)!cells_refresh(cells);
    bool is_cell = cells_describe(cells, address, &cell);
    if (!is_cell && !executor->filter) /* Admission has checked the rights. */
        return MCOMP_OK;
    bool is_visible = is_cell && lock_rights_allow(rights, false, cell.name, word_at(address));
    if (is_visible && !lock_rights_allow(rights, request->op != WIRE_OP_HOLDERS, cell.name, word_at(address)))
        return rights_deny_name(rights, true, "change", cell.name, err);
    if (is_visible && (!is_new_take || cell.has_alias || (cell.is_bound && cells_keep_all_names(cells)))) {
        const struct lock_binding binding = describe_binding(caller, cell.name, request->op == WIRE_OP_HOLDERS);
        bool is_charged = !cell.is_bound || request->op == WIRE_OP_RELEASE || cells_charge(cells, &binding, address);
        /* A lock that was granted before a restart can always be reclaimed. */
        return is_charged || request->op == WIRE_OP_TAKE ? MCOMP_OK : report_full(cells, BIND_SHARE_FULL, err);
    }
    return err_set(err, request->op == WIRE_OP_TAKE ? MCOMP_NOT_FOUND : MCOMP_PERMISSION_DENIED,
                   "the lock at 0x%" PRIx64
                   " may belong to another name by now: use its name, or look its name up again",
                   address);
}
