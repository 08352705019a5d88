/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/move.h"

#include <stdlib.h>
#include <string.h>

#include "core/regions/place.h"

/** Places of the new directory: as many as a new grid gets, if that leaves all bytes of the old grid where they are. */
static uint32_t choose_places(const struct region_directory *old, const struct region_directory *moved)
{
    struct region_directory usual = *moved;
    uint64_t fit = moved->segment_bytes < REGION_PAGE_BYTES ? 0 : (moved->segment_bytes - REGION_PAGE_BYTES) / REGION_ENTRY_BYTES;
    uint32_t places = old->header.places;
    usual.header.places = region_places_for(moved->segment_bytes);
    if (usual.header.places > places && region_directory_begin(&usual) >= region_directory_begin(old))
        places = usual.header.places;
    return places < fit ? places : (uint32_t)fit;
}

/* ---- regions that must lie on one node ---- */

#define SHIFT_ALIGNMENT ((uint64_t)64 << 10) /* a stripe of the segment: structures are laid out by it */

static uint64_t align(uint64_t address)
{
    return (address + SHIFT_ALIGNMENT - 1) / SHIFT_ALIGNMENT * SHIFT_ALIGNMENT;
}

static uint64_t end_of(const struct region_entry *entry)
{
    return entry->info.address + entry->info.bytes;
}

/** Does it hold a dictionary, a queue or a log, or is it meant for one? Programs may have chosen such a name for data of their own. */
static enum mcomp_status is_structure(const struct region_source *old, const struct region_entry *entry, bool *is, struct err *err)
{
    static const uint8_t zeros[8];
    uint8_t head[sizeof zeros];
    *is = false;
    if (!region_is_for_structure(entry->info.name) || entry->state != REGION_IN_USE || entry->info.bytes < sizeof head)
        return MCOMP_OK;
    enum mcomp_status status = old->read(old->self, entry->info.address, head, sizeof head, err);
    *is = status == MCOMP_OK && (memcmp(head, "mcomp", 5) == 0 || memcmp(head, zeros, sizeof zeros) == 0);
    return status;
}

/** The first byte of [from, to) that is in use, apart from what moved regions have left behind. */
static enum mcomp_status find_used(const struct region_move *move, const struct region_source *old, uint64_t from, uint64_t to, uint64_t *at, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (*at = from; status == MCOMP_OK && *at < to;) {
        status = old->find_used(old->self, *at, to, at, err);
        size_t i = 0;
        while (i < move->shift_count && (*at < move->shifts[i].from || *at >= move->shifts[i].from + move->shifts[i].bytes))
            i++;
        if (i == move->shift_count)
            break;
        *at = move->shifts[i].from + move->shifts[i].bytes;
    }
    *at = *at < to ? *at : to;
    return status;
}

/** Find room on one node for the last of the shifts, whose old place counts as free. *found false: there is none. */
static enum mcomp_status find_room(const struct region_move *move, const struct region_source *old, const struct region_directory *moved, uint32_t node,
                                   const struct region_entry *self, bool *found, struct err *err)
{
    struct region_shift *shift = &move->shifts[move->shift_count - 1];
    uint64_t limit = region_directory_begin(moved), at = align(node * moved->segment_bytes);
    uint64_t end = (node + 1) * moved->segment_bytes < limit ? (node + 1) * moved->segment_bytes : limit;
    *found = false;
    while (!*found && at < end && end - at >= shift->bytes) {
        const struct region_entry *other = region_meets(moved, at, at + shift->bytes, self);
        uint64_t used = other ? end_of(other) - 1 : 0;
        enum mcomp_status status = other ? MCOMP_OK : find_used(move, old, at, at + shift->bytes, &used, err);
        if (status != MCOMP_OK)
            return status;
        *found = !other && used == at + shift->bytes;
        shift->to = at;
        at = align(used + 1);
    }
    return MCOMP_OK;
}

/** Move a region, preferably to one of the nodes on which it would lie. */
static enum mcomp_status shift_one(struct region_move *move, const struct region_source *old, const struct region_directory *moved,
                                   struct region_entry *entry, struct err *err)
{
    uint32_t nodes = (uint32_t)(moved->grid_bytes / moved->segment_bytes), first = (uint32_t)(entry->info.address / moved->segment_bytes);
    enum mcomp_status status = MCOMP_OK;
    bool found = false;
    move->shifts[move->shift_count++] = (struct region_shift){.from = entry->info.address, .bytes = entry->info.bytes};
    for (uint32_t i = 0; i < nodes && !found && status == MCOMP_OK; i++)
        status = find_room(move, old, moved, (first + i) % nodes, entry, &found, err);
    if (found) {
        entry->info.address = move->shifts[move->shift_count - 1].to;
        entry->info.in_place = false; /* so that its bytes are cleared when it is dropped */
    } else {
        move->shift_count--;
        memcpy(move->left, entry->info.name, sizeof move->left);
    }
    return status;
}

static enum mcomp_status shift_all(struct region_move *move, const struct region_source *old, struct region_directory *moved, struct err *err)
{
    uint64_t segment = moved->segment_bytes;
    enum mcomp_status status = MCOMP_OK;
    move->shifts = calloc(moved->count + 1, sizeof *move->shifts);
    if (!move->shifts)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the directory of regions");
    for (size_t i = 0; i < moved->count && status == MCOMP_OK; i++) {
        struct region_entry *entry = &moved->entries[i];
        bool is = false;
        if (entry->info.address / segment != (end_of(entry) - 1) / segment)
            status = is_structure(old, entry, &is, err);
        if (status == MCOMP_OK && is)
            status = shift_one(move, old, moved, entry, err);
    }
    return status;
}

/* ---- the plan ---- */

/** The new directory as bytes. */
static enum mcomp_status encode(struct region_move *move, const struct region_directory *moved, struct err *err)
{
    move->bytes = calloc(1, move->end - move->begin);
    if (!move->bytes)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the directory of regions");
    for (size_t i = 0; i < moved->count; i++)
        region_entry_encode(&moved->entries[i], move->bytes + (region_entry_address(moved->grid_bytes, moved->entries[i].place) - move->begin));
    region_header_encode(&moved->header, move->bytes + (region_header_address(moved->grid_bytes) - move->begin));
    return MCOMP_OK;
}

static enum mcomp_status plan(struct region_move *move, const struct region_source *source, const struct region_directory *old, struct region_directory *moved,
                              struct err *err)
{
    moved->header.generation++;
    moved->header.places = choose_places(old, moved);
    if (moved->header.places < old->header.used)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the directory of regions has %u entries, and a node of this grid has room for only %u",
                       (unsigned)old->header.used, (unsigned)moved->header.places);
    enum mcomp_status status = source->find_used ? shift_all(move, source, moved, err) : MCOMP_OK;
    if (status != MCOMP_OK || (moved->grid_bytes == source->grid_bytes && moved->header.places == old->header.places && move->shift_count == 0))
        return status;
    move->old_begin = region_directory_begin(old);
    move->old_end = source->grid_bytes;
    move->begin = region_directory_begin(moved);
    move->end = moved->grid_bytes;
    return encode(move, moved, err);
}

enum mcomp_status region_move_plan(struct region_move *move, const struct region_source *source, uint64_t grid_bytes, uint64_t segment_bytes, struct err *err)
{
    struct region_directory old;
    *move = (struct region_move){0};
    enum mcomp_status status = region_directory_read(&old, source, err);
    if (status != MCOMP_OK)
        return status;
    struct region_directory moved = old;
    moved.grid_bytes = grid_bytes;
    moved.segment_bytes = segment_bytes;
    status = plan(move, source, &old, &moved, err);
    region_directory_free(&old);
    if (status != MCOMP_OK)
        region_move_free(move);
    return status;
}

void region_move_free(struct region_move *move)
{
    free(move->bytes);
    free(move->shifts);
    *move = (struct region_move){0};
}

/* ---- the new bytes ---- */

/** Which part of [address, address + length) is in [from, to)? False: none is. */
static bool meet(uint64_t address, uint64_t length, uint64_t *from, uint64_t *to)
{
    *from = *from > address ? *from : address;
    *to = *to < address + length ? *to : address + length;
    return *from < *to;
}

enum mcomp_status region_move_apply(const struct region_move *move, const struct region_source *old, uint64_t address, uint64_t length, uint8_t *bytes,
                                    struct err *err)
{
    uint64_t from = move->old_begin, to = move->old_end;
    enum mcomp_status status = MCOMP_OK;
    if (meet(address, length, &from, &to))
        memset(bytes + (from - address), 0, to - from);
    for (size_t i = 0; i < move->shift_count; i++) {
        from = move->shifts[i].from;
        to = from + move->shifts[i].bytes;
        if (meet(address, length, &from, &to))
            memset(bytes + (from - address), 0, to - from);
    }
    for (size_t i = 0; i < move->shift_count && status == MCOMP_OK; i++) {
        from = move->shifts[i].to;
        to = from + move->shifts[i].bytes;
        if (meet(address, length, &from, &to))
            status = old->read(old->self, move->shifts[i].from + (from - move->shifts[i].to), bytes + (from - address), to - from, err);
    }
    from = move->begin;
    to = move->end;
    if (meet(address, length, &from, &to))
        memcpy(bytes + (from - address), move->bytes + (from - move->begin), to - from);
    return status;
}

/** Make it the next changed range if it begins before that, or reaches into it. */
static void consider(uint64_t address, uint64_t from, uint64_t to, uint64_t *begin, uint64_t *end)
{
    from = from / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
    to = (to + REGION_PAGE_BYTES - 1) / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
    from = from > address ? from : address;
    if (from >= to || from >= *begin)
        return;
    *begin = from;
    *end = to;
}

uint64_t region_move_next(const struct region_move *move, uint64_t address, uint64_t *end)
{
    uint64_t begin = UINT64_MAX;
    *end = UINT64_MAX;
    consider(address, move->old_begin, move->old_end, &begin, end);
    consider(address, move->begin, move->end, &begin, end);
    for (size_t i = 0; i < move->shift_count; i++) {
        consider(address, move->shifts[i].from, move->shifts[i].from + move->shifts[i].bytes, &begin, end);
        consider(address, move->shifts[i].to, move->shifts[i].to + move->shifts[i].bytes, &begin, end);
    }
    return begin;
}
