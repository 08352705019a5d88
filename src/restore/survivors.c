/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/survivors.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/test_defects.h"
#include "config/patterns.h"
#include "core/structures/siphash.h"

#define MAGIC_PREFIX "mcomp" /* start of the header of every structure */

/* The temporary name that version 0.9 gave a table has a hash of the real name, and then this many random bits. */
#define TEMPORARY_RANDOM_BITS 24u

/* ---- checks against forgery ---- */

/** Returns true if no user could have written the part's first page without also having the right to write `span`. */
static bool may_claim(const struct placement *placement, const struct part *part, struct region_span span)
{
    const struct placement_rights *rights = placement->input->rights;
    const struct region_span first_page = {part->entry.info.address, part->entry.info.address + REGION_PAGE_BYTES};
    return !rights || rights->writers_may_write(first_page, span);
}

/** Returns true if the name in the part's entry copy can be trusted. Users can forge a copy in their own memory, so
 *  each user who may write it must also be allowed to write the snapshot's region of that name or, for a new name, the
 *  directory. */
static bool may_claim_name(const struct placement *placement, const struct part *part)
{
    const struct region_entry *named = region_find(&placement->old, part->base_name);
    const struct region_span directory = {region_directory_start(&placement->old), placement->old.grid_bytes};
    return may_claim(placement, part, named ? entry_span(named) : directory);
}

/* ---- candidates ---- */

/** Gives the part the snapshot's entry for its address, unless it is another structure that was created there later. */
static bool adopt_old_entry(const struct placement *placement, const struct region_entry *old, struct part *part)
{
    const struct part *old_part = part_list_find_address(&placement->old_parts, old->info.address);
    part->entry = *old;
    return (!old_part || old_part->dict.seed == part->dict.seed) &&
           part_get_base_name(old, placement->old.segment_bytes, part->base_name);
}

/** Sets *is_orphan if the snapshot already has this part at this address without a name, as after the directory's node
 *  was started empty. */
static enum mcomp_status detect_orphan(const struct placement *placement, const struct part *part, bool *is_orphan,
                                       struct err *err)
{
    struct part earlier;
    enum mcomp_status status =
        part_read(&placement->input->snapshot, &placement->old, part->entry.info.address, &earlier, is_orphan, err);
    *is_orphan = *is_orphan && earlier.dict.seed == part->dict.seed &&
                 !part_list_find_address(&placement->old_parts, part->entry.info.address);
    return status;
}

/** Gives the part another structure's name. Returns false if that is too long for its number. */
static bool rename_part(struct part *part, const char *base_name)
{
    char name[MCOMP_REGION_NAME_BYTES];
    struct err ignored;
    if (region_format_part_name(base_name, region_parse_part_name(part->entry.info.name, NULL), name, &ignored) !=
        MCOMP_OK)
        return false;
    memcpy(part->entry.info.name, name, sizeof name);
    memcpy(part->base_name, base_name, sizeof part->base_name);
    return true;
}

/** Corrects an entry copy that still has the temporary name of a restore, as version 0.9 left it when it renamed a
 *  table or dictionary. If that was before the snapshot, its parts with the same seed have the real name. */
static void correct_temporary_name(const struct placement *placement, struct part *part)
{
    if (!patterns_is_restore_name(part->base_name) || !dict_has_keys(&part->dict))
        return;
    for (size_t i = 0; i < placement->old_parts.count; i++) {
        const struct part *old = &placement->old_parts.items[i];
        if (old->dict.seed == part->dict.seed && dict_has_keys(&old->dict) && rename_part(part, old->base_name))
            return;
    }
}

/** Returns true if the part's entry copy may be used. */
static bool check_copy(const struct placement *placement, const struct part *part)
{
    const struct part *old = part_list_find_structure(&placement->old_parts, part->base_name);
    /* A user with names may have written any copy. Although its entry becomes suspect, it must not displace the
     * snapshot's data of that name. */
    bool displaces = placement->input->tables && old && old->dict.seed != part->dict.seed;
    if (!displaces && may_claim_name(placement, part) && may_claim(placement, part, entry_span(&part->entry)))
        return true;
    placement_report(placement,
                     "the memory at 0x%" PRIx64
                     " claims to be %s, which is ignored, because a user without rights to that may have written it",
                     part->entry.info.address, part->entry.info.name);
    return false;
}

/** Gives a new name to a part that was created after the snapshot. Its clients may still be using it, so its memory
 * must not appear to be free. With rights by name, they lose their access instead. Returns false if it stays unnamed.
 */
static bool invent_entry(const struct placement *placement, uint64_t address, struct part *part)
{
    const struct dict *dict = &part->dict;
    const char *prefix = dict->is_log ? REGION_LOG_PREFIX : dict->attempts ? REGION_JOBS_PREFIX : REGION_DICT_PREFIX;
    part->entry = (struct region_entry){.state = REGION_IN_USE,
                                        .info = {.address = address,
                                                 .bytes = part->stored_bytes,
                                                 .alignment = 1,
                                                 .one_node = true,
                                                 .created_ns = clock_utc_ns()}};
    /* The parts of a split dictionary share their seed, and so get the same name. */
    snprintf(part->entry.info.name, sizeof part->entry.info.name, "%sunnamed-%" PRIx64, prefix,
             hash_range_is_set(dict->range) ? dict->seed : address);
    if (placement->input->tables || !part_get_base_name(&part->entry, placement->old.segment_bytes, part->base_name) ||
        !may_claim(placement, part, entry_span(&part->entry)))
        return false;
    placement_report(placement,
                     "structures whose names are lost are now called unnamed-NUMBER: see 'mcomp region list'");
    return true;
}

/** Lengthens the entry of a part that has grown in place. */
static void cover_used_blocks(const struct placement *placement, const struct region_entry *old, struct part *part)
{
    struct mcomp_region_info *info = &part->entry.info;
    uint64_t node = info->address / placement->old.segment_bytes, end = info->address + part_claimed_bytes(part);
    /* The snapshot's length may be from before the part shrank. */
    if (old && old->info.id == info->id && old->info.bytes > info->bytes && !(part->has_copy && part->shortenings))
        info->bytes = old->info.bytes;
    bool is_below_directory = end <= region_directory_start(&placement->old) ||
                              node * placement->old.segment_bytes >= placement->old.grid_bytes;
    part->has_outgrown = end > info->address + info->bytes && is_below_directory &&
                         may_claim(placement, part, (struct region_span){info->address, end});
    if (part->has_outgrown)
        info->bytes = end - info->address;
}

/** Appends the part with the hash range of its header, since a part gets a range without a new copy when a sibling is
 *  split. */
static enum mcomp_status append_candidate(struct part *part, struct part_list *candidates, struct err *err)
{
    part->entry.range = part->dict.range;
    /* Parts with a range are renamed, so a forged range in a queue or log would yield another structure's name. */
    if (hash_range_is_set(part->entry.range) &&
        strncmp(part->base_name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) != 0)
        return MCOMP_OK;
    return part_list_add(candidates, part, err);
}

/** Adds the part at this address, if there is one. `old` is the snapshot's entry for the address,
 *  or NULL. */
static enum mcomp_status add_candidate(const struct placement *placement, uint64_t address,
                                       const struct region_entry *old, struct part_list *candidates, struct err *err)
{
    struct part part;
    bool found, is_orphan = false;
    enum mcomp_status status = part_read(&placement->input->live, &placement->old, address, &part, &found, err);
    part.entry.info.address = address;
    if (status == MCOMP_OK && found && (part.has_copy || (part.stored_bytes && !old)))
        status = detect_orphan(placement, &part, &is_orphan, err);
    if (status != MCOMP_OK || !found || is_orphan)
        return status;
    if (part.has_copy)
        correct_temporary_name(placement, &part);
    part.has_copy = part.has_copy && check_copy(placement, &part) && !DEFECT(NO_REPORT);
    if (!part.has_copy && !(old && adopt_old_entry(placement, old, &part)) && !invent_entry(placement, address, &part))
        return MCOMP_OK;
    part.entry.is_suspect |= placement->input->tables != NULL;
    if (!DEFECT(NO_LENGTHEN))
        cover_used_blocks(placement, old, &part);
    return append_candidate(&part, candidates, err);
}

/** Adds the part in a region that a name table lists. What only the memory claims makes the entry suspect. That can be
 *  true, because a table is up to a second behind the directory: the region may have grown, or a migration into it may
 *  have completed. */
static enum mcomp_status add_listed_candidate(const struct placement *placement, const struct region_entry *listed,
                                              struct part_list *candidates, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    struct part part;
    bool found = false, is_target = part_is_migration_entry(listed) && listed->state == REGION_IN_USE &&
                                    listed->info.bytes >= DICT_BLOCK_BYTES;
    enum mcomp_status status = MCOMP_OK;
    if (is_target || part_get_base_name(listed, placement->old.segment_bytes, base_name))
        status = part_read(&placement->input->live, &placement->old, listed->info.address, &part, &found, err);
    if (!found ||
        (is_target && !(part.has_copy && part.entry.info.bytes <= listed->info.bytes && check_copy(placement, &part))))
        return status;
    if (!is_target) {
        part.entry = *listed;
        memcpy(part.base_name, base_name, sizeof base_name);
    }
    uint64_t used_end = listed->info.address + part_claimed_bytes(&part);
    if (used_end > entry_span(listed).to &&
        !name_tables_find_overlap(placement->input->tables, entry_span(listed).to, used_end))
        cover_used_blocks(placement, NULL, &part);
    part.entry.is_suspect |= is_target || part.has_outgrown;
    return append_candidate(&part, candidates, err);
}

/** Adds what needs no search: the parts that a name table lists, and the snapshot's parts on nodes that cannot be
 *  read. */
static enum mcomp_status add_known_candidates(const struct placement *placement, struct part_list *candidates,
                                              struct err *err)
{
    const struct name_tables *tables = placement->input->tables;
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < tables->count && status == MCOMP_OK; i++)
        if (placement_table_state(placement, tables->entries[i].info.address) == TABLE_PRESENT)
            status = add_listed_candidate(placement, &tables->entries[i], candidates, err);
    for (size_t i = 0; i < placement->old_parts.count && status == MCOMP_OK; i++) {
        struct part part = placement->old_parts.items[i];
        part.entry.is_suspect = true;
        if (placement_table_state(placement, part.entry.info.address) == TABLE_UNREACHABLE)
            status = append_candidate(&part, candidates, err);
    }
    return status;
}

/** Returns the snapshot's entry for a structure at this address, or NULL. */
static const struct region_entry *find_old_entry(const struct placement *placement, uint64_t address)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    const struct region_entry *entry = region_find_overlap(&placement->old, address, address + 1, NULL);
    return entry && entry->info.address == address && part_get_base_name(entry, placement->old.segment_bytes, base_name)
               ? entry
               : NULL;
}

/** Looks for a header at each address of the node at which a migration can have put one. */
static enum mcomp_status scan_node(const struct placement *placement, uint32_t node, struct part_list *candidates,
                                   struct err *err)
{
    const struct placement_input *input = placement->input;
    uint64_t segment = placement->old.segment_bytes, words[PLACEMENT_WORDS_MAX];
    uint64_t stride = UINT64_C(1) << __builtin_ctzll(segment | REGION_PART_ALIGNMENT), total = segment / stride;
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t done = 0; status == MCOMP_OK && done < total; done += PLACEMENT_WORDS_MAX) {
        size_t count = MIN(total - done, PLACEMENT_WORDS_MAX);
        uint64_t address = node * segment + done * stride;
        status = input->read_words(input->live.self, address, stride, count, words, err);
        for (size_t i = 0; status == MCOMP_OK && i < count; i++, address += stride)
            if (memcmp(&words[i], MAGIC_PREFIX, sizeof MAGIC_PREFIX - 1) == 0 && !find_old_entry(placement, address))
                status = add_candidate(placement, address, NULL, candidates, err);
    }
    return status;
}

/** Returns true if the address is on a surviving node whose parts only its memory can reveal. */
static bool needs_search(const struct placement *placement, uint64_t address)
{
    return !placement_is_lost(placement, address) && placement_table_state(placement, address) == TABLE_ABSENT;
}

static enum mcomp_status find_candidates(const struct placement *placement, struct part_list *candidates,
                                         struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    enum mcomp_status status = placement->input->tables ? add_known_candidates(placement, candidates, err) : MCOMP_OK;
    for (size_t i = 0; i < placement->old.count && status == MCOMP_OK; i++) {
        const struct region_entry *old = &placement->old.entries[i];
        if (needs_search(placement, old->info.address) &&
            part_get_base_name(old, placement->old.segment_bytes, base_name))
            status = add_candidate(placement, old->info.address, old, candidates, err);
    }
    for (uint32_t node = 0; node < placement->input->nodes && status == MCOMP_OK; node++)
        if (needs_search(placement, node * placement->old.segment_bytes))
            status = scan_node(placement, node, candidates, err);
    return status;
}

/* ---- structures that version 0.9 has restored after the snapshot ---- */

/** Returns true if the part has a temporary name that a restore derives from the snapshot's structure `old`: from the
 *  name of a table, or from the seed of a dictionary. */
static bool is_restore_of(const struct part *part, const struct part *old)
{
    if (!patterns_is_restore_name(part->base_name) || !strstr(part->base_name, "/restoring-") ||
        !dict_has_keys(&part->dict) || dict_kind(&part->dict) != dict_kind(&old->dict))
        return false;
    const uint64_t id = strtoull(strrchr(part->base_name, '-') + 1, NULL, 16),
                   hash = siphash_1_3(0, 0, old->base_name, strlen(old->base_name));
    return dict_kind(&old->dict) == DICTIONARY_TABLE
               ? id >> TEMPORARY_RANDOM_BITS == (hash & UINT64_MAX >> TEMPORARY_RANDOM_BITS)
               : id == old->dict.seed;
}

/** Returns the part of the restore that has replaced the structure of `old`, which was on a surviving node, or NULL. An
 *  unfinished restore leaves that structure in place. Of two, the later is unfinished, or the first would be gone. */
static const struct part *find_replacement(const struct part_list *candidates, const struct part *old)
{
    const struct part *first = NULL;
    for (const struct part *part = candidates->items; part < candidates->items + candidates->count; part++) {
        if (strcmp(part->base_name, old->base_name) == 0)
            return NULL;
        if (is_restore_of(part, old) && (!first || part->entry.info.created_ns < first->entry.info.created_ns))
            first = part;
    }
    return first;
}

/** Gives such structures their real names. With rights by name, the name tables have them. */
static void name_restored_structures(const struct placement *placement, struct part_list *candidates)
{
    for (size_t i = 0; i < placement->old_parts.count && !placement->input->tables; i++) {
        const struct part *old = &placement->old_parts.items[i];
        const struct part *replacement =
            placement_is_lost(placement, old->entry.info.address) ? NULL : find_replacement(candidates, old);
        for (size_t j = 0; replacement && j < candidates->count; j++) {
            struct part *part = &candidates->items[j], renamed = *part;
            if (part->dict.seed == replacement->dict.seed && is_restore_of(part, old) &&
                rename_part(&renamed, old->base_name) && check_copy(placement, &renamed))
                *part = renamed;
        }
        if (replacement) { /* The index has the temporary names. Searches work without one. */
            free(candidates->index);
            candidates->index = NULL;
        }
    }
}

/* ---- unused blocks ---- */

/** Sets *is_available if the block at `offset` is zero, or has come into use since the part's header was read. `buffer`
 *  holds a block. */
static enum mcomp_status check_spare_block(const struct placement *placement, const struct part *part, uint64_t offset,
                                           uint8_t *buffer, bool *is_available, struct err *err)
{
    const struct region_source *live = &placement->input->live;
    struct part now;
    enum mcomp_status status = live->read(live->self, part->entry.info.address + offset, buffer, DICT_BLOCK_BYTES, err);
    *is_available = status == MCOMP_OK && buffer[0] == 0 && memcmp(buffer, buffer + 1, DICT_BLOCK_BYTES - 1) == 0;
    if (status != MCOMP_OK || *is_available)
        return status;
    status = part_read(live, &placement->old, part->entry.info.address, &now, is_available, err);
    *is_available = *is_available && part_used_bytes(&now) > offset;
    return status;
}

enum mcomp_status survivor_add_spare_blocks(const struct placement *placement, const struct part *part, uint64_t limit,
                                            struct region_entry *entry, struct err *err)
{
    struct mcomp_region_info *info = &entry->info;
    if (part->stored_bytes >= part_used_bytes(part)) /* The entry has the stored length, so nothing is unknown. */
        return MCOMP_OK;
    uint64_t most_bytes = info->bytes + info->bytes / 2; /* A client lengthens a full region by half. */
    uint8_t *buffer = malloc(DICT_BLOCK_BYTES);
    enum mcomp_status status =
        buffer ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the recovery");
    for (bool is_available = true; status == MCOMP_OK && is_available && info->bytes < most_bytes;) {
        uint64_t end = info->address + info->bytes + DICT_BLOCK_BYTES;
        is_available = end <= limit && may_claim(placement, part, (struct region_span){info->address, end}) &&
                       !(placement->input->tables &&
                         name_tables_find_overlap(placement->input->tables, end - DICT_BLOCK_BYTES, end));
        if (is_available)
            status = check_spare_block(placement, part, info->bytes, buffer, &is_available, err);
        info->bytes += is_available ? DICT_BLOCK_BYTES : 0;
    }
    free(buffer);
    return status;
}

/* ---- conflicts ---- */

/** How well a candidate's name is established. If two conflict, the lower value wins. */
enum evidence {
    EVIDENCE_TABLE,   /* its node's name table lists it */
    EVIDENCE_SEED,    /* the snapshot has a structure with this name and seed */
    EVIDENCE_COPY,    /* its entry copy names a structure that was created after the snapshot */
    EVIDENCE_ADDRESS, /* the snapshot has an empty region with this name here, or the name is invented */
    EVIDENCE_COUNT
};

static enum evidence get_evidence(const struct placement *placement, const struct part *part)
{
    const struct part *old = part_list_find_structure(&placement->old_parts, part->base_name);
    if (placement->input->tables && !part->entry.is_suspect)
        return EVIDENCE_TABLE;
    return old && old->dict.seed == part->dict.seed ? EVIDENCE_SEED : part->has_copy ? EVIDENCE_COPY : EVIDENCE_ADDRESS;
}

static bool parts_overlap(const struct part *a, const struct part *b)
{
    const struct region_span left = entry_span(&a->entry), right = entry_span(&b->entry);
    return left.from < right.to && right.from < left.to;
}

static bool parts_conflict(const struct part *a, const struct part *b)
{
    if (strcmp(a->base_name, b->base_name) != 0)
        return false;
    return a->dict.seed != b->dict.seed || (a->keys.first <= b->keys.last && b->keys.first <= a->keys.last);
}

/** Orders parts by the width of their range, widest first. If only the target of a split has applied its cutover, the
 *  source still has all keys. */
static int compare_widths(const void *a, const void *b)
{
    const struct part *left = a, *right = b;
    uint32_t left_width = left->keys.last - left->keys.first, right_width = right->keys.last - right->keys.first;
    if (left_width != right_width)
        return left_width > right_width ? -1 : 1;
    return left->entry.info.address < right->entry.info.address ? -1
                                                                : left->entry.info.address > right->entry.info.address;
}

static enum mcomp_status accept_candidate(const struct placement *placement, const struct part *part,
                                          struct part_list *survivors, struct err *err)
{
    bool is_usable = hash_range_is_set(part->keys);
    for (size_t i = 0; i < survivors->count && is_usable; i++)
        is_usable = !parts_overlap(part, &survivors->items[i]);
    FOR_EACH_CANDIDATE (i, survivors, part->base_name)
        is_usable = is_usable && !parts_conflict(part, &survivors->items[i]);
    if (is_usable)
        return part_list_add(survivors, part, err);
    if (part->has_copy)
        placement_report(placement,
                         "the memory at 0x%" PRIx64
                         " claims to be %s, which is ignored, because it does not match the other parts",
                         part->entry.info.address, part->entry.info.name);
    return MCOMP_OK;
}

enum mcomp_status survivors_find(const struct placement *placement, struct part_list *survivors, struct err *err)
{
    struct part_list candidates = {0};
    *survivors = (struct part_list){0};
    enum mcomp_status status = find_candidates(placement, &candidates, err);
    name_restored_structures(placement, &candidates);
    part_list_set_keys(&candidates, &placement->old_parts);
    if (candidates.count > 1)
        qsort(candidates.items, candidates.count, sizeof *candidates.items, compare_widths);
    for (enum evidence evidence = EVIDENCE_TABLE; evidence < EVIDENCE_COUNT; evidence++)
        for (size_t i = 0; i < candidates.count && status == MCOMP_OK; i++)
            if (get_evidence(placement, &candidates.items[i]) == evidence)
                status = accept_candidate(placement, &candidates.items[i], survivors, err);
    part_list_free(&candidates);
    return status;
}
