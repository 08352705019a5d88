/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/tables/temporary.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include "base/minmax.h"
#include "base/name.h"
#include "client/regions/remote.h"
#include "client/regions/replace.h"
#include "config/patterns.h"
#include "core/regions/lock_table.h"
#include "mcomp_dict.h"
#include "mcomp_lock.h"

/* The id in the name of a restore is one of these marks, followed by random digits. Other ids belong to restores that
 * hold no lock: those of other structures, and those of version 0.9. */
#define NODE_MARK 0u
#define CLIENT_MARK 1u
#define RANDOM_BITS 24u

/* ---- names ---- */

static void pad_name(char name[MCOMP_REGION_NAME_BYTES], size_t stored_length)
{
    for (size_t at = strlen(name); region_stored_name_length(name) < stored_length; at++)
        memcpy(name + at, "_", 2);
}

/** Returns true if a temporary name may begin like this region's. Its lock must not be named like a structure. */
static bool is_valid_stem(const char *region, size_t stored_length_max)
{
    return name_is_plain(region) && region_stored_name_length(region) <= stored_length_max &&
           !name_has_prefix(region + strlen(REGION_DICT_PREFIX));
}

/** Appends the infix and the digits to the name, within `stored_length`. If it can take only the name's start, pads
 *  that, so that it is not mistaken for a whole name. */
static void format_derived_name(char temporary[MCOMP_REGION_NAME_BYTES], const char *name, size_t stored_length,
                                uint32_t random)
{
    const size_t limit = stored_length - strlen(PATTERN_TEMPORARY_INFIX) - PATTERN_TEMPORARY_DIGITS;
    snprintf(temporary, limit + 2, REGION_DICT_PREFIX "%s", name);
    if (!is_valid_stem(temporary, limit)) {
        while (!is_valid_stem(temporary, limit - 1))
            temporary[strlen(temporary) - 1] = 0;
        pad_name(temporary, limit);
    }
    const size_t at = strlen(temporary);
    snprintf(temporary + at, MCOMP_REGION_NAME_BYTES - at, PATTERN_TEMPORARY_INFIX "%08" PRIx32, random);
}

void temporary_choose_names(enum temporary_owner owner, const char *name, const char *target,
                            char temporary[MCOMP_REGION_NAME_BYTES], char retired[MCOMP_REGION_NAME_BYTES])
{
    /* A part's name is the table's name plus a number, so a long name limits the number of parts. The temporary name
     * must allow no more parts than the real name, or they could not be renamed. */
    const size_t length = region_stored_name_length(target),
                 spread_max = strlen(REGION_DICT_PREFIX) + MCOMP_DICT_SPREAD_NAME_MAX;
    uint32_t random = 0;
    (void)!getrandom(&random, sizeof random, 0);
    const uint64_t id =
        (owner == TEMPORARY_OF_NODE ? NODE_MARK : CLIENT_MARK) << RANDOM_BITS | random >> (32 - RANDOM_BITS);
    region_format_temporary_name(retired, REGION_DICT_PREFIX, "replaced", id);
    if (owner == TEMPORARY_OF_NAMED_USER) {
        format_derived_name(temporary, name, MAX(length, spread_max), random);
        return;
    }
    region_format_temporary_name(temporary, REGION_DICT_PREFIX, "restoring", id);
    pad_name(temporary, length > spread_max ? length : 0);
}

static bool has_mark(const char *region, uint64_t mark)
{
    return patterns_is_restore_name(region) && strtoull(strrchr(region, '-') + 1, NULL, 16) >> RANDOM_BITS == mark;
}

bool temporary_is_region(const char *region)
{
    return has_mark(region, NODE_MARK) || has_mark(region, CLIENT_MARK) || patterns_is_derived_name(region);
}

/* ---- abandoned tables ---- */

/** Drops a client's table and the region of its lock, unless that is held. A client that was about to take the lock
 *  waits meanwhile, and then creates it again. */
static void drop_if_unlocked(const struct region_call *call, const char *table)
{
    const char *name = table + strlen(REGION_DICT_PREFIX);
    struct mcomp_lock *lock;
    if (mcomp_lock_take_named(call->grid, name, &(struct mcomp_lock_options){.no_wait = 1}, &lock, call->timeout_ms,
                              call->error) != MCOMP_OK)
        return;
    (void)!region_drop_remotely(call, table, REGION_DROP_TABLE);
    (void)!mcomp_region_drop(call->grid, name, call->timeout_ms, call->error);
    mcomp_lock_release(lock);
}

/** Writes the name of the first region of the table to which a part or a lock belongs. Returns false for any other
 *  region. */
static bool get_table(const struct mcomp_region_info *info, char table[MCOMP_REGION_NAME_BYTES])
{
    const bool is_first = strncmp(info->name, REGION_DICT_PREFIX, strlen(REGION_DICT_PREFIX)) == 0;
    return region_part_number(info, table) ||
           ((is_first || region_is_named_lock(info)) &&
            snprintf(table, MCOMP_REGION_NAME_BYTES, "%s%s", is_first ? "" : REGION_DICT_PREFIX, info->name) <
                (int)MCOMP_REGION_NAME_BYTES);
}

void temporary_drop_abandoned(struct mcomp *grid, bool is_on_node, uint32_t timeout_ms)
{
    char table[MCOMP_REGION_NAME_BYTES];
    struct mcomp_error ignored;
    struct region_directory directory;
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = &ignored};
    if (region_load_directory(&call, &directory) != MCOMP_OK)
        return;
    for (const struct region_entry *entry = directory.entries; entry < directory.entries + directory.count; entry++) {
        const struct mcomp_region_info *info = &entry->info;
        if (!temporary_is_region(info->name) || !get_table(info, table))
            continue;
        const struct region_entry *first = region_find(&directory, table);
        if (entry->state == REGION_DROPPED)
            (void)!region_remote_drop(&call, info, info->bytes, REGION_DROP_ANY);
        else if (first && first != entry)
            continue; /* It is dropped together with the table's first region. */
        else if (!has_mark(table, NODE_MARK))
            drop_if_unlocked(&call, table);
        else if (is_on_node)
            (void)!region_drop_remotely(&call, table, REGION_DROP_TABLE);
    }
    region_directory_free(&directory);
}
