/* SPDX-License-Identifier: Apache-2.0 */
/** Format of the lock table, the region in which named locks are kept. See docs/internals/locks.md. */
#ifndef CORE_REGIONS_LOCK_TABLE_H
#define CORE_REGIONS_LOCK_TABLE_H

#include "core/regions/format.h"

#define LOCK_TABLE_NAME "mcomp/locks"
#define LOCK_TABLE_TYPE "|V128"
/* The lock words of one name. They fill a unit of transaction locking, so unrelated transactions never conflict. */
#define LOCK_REGION_BYTES 64u
#define LOCK_CELL_BYTES 128u    /* A cell has the lock words, and then the name, padded with zeros. */
#define LOCK_CELL_ALIASED 0x80u /* Set in the name's first byte once the cell has had a directory entry. */

/** Returns the address that a request carries when it identifies a lock by name. No lock can have it. */
static inline uint64_t lock_by_name_address(uint64_t grid_bytes)
{
    return grid_bytes - 1;
}

static inline bool region_is_lock_table(const struct mcomp_region_info *info)
{
    return strcmp(info->name, LOCK_TABLE_NAME) == 0 && strcmp(info->type, LOCK_TABLE_TYPE) == 0;
}

/** Returns true if the region has the shape of one that was created for a named lock. */
static inline bool region_may_be_lock(const struct mcomp_region_info *info)
{
    return info->bytes == LOCK_REGION_BYTES && info->type[0] == 0;
}

/** A lock's region is bound to the directory's node. If that refuses it, it is marked by this alignment instead. */
#define LOCK_FALLBACK_ALIGNMENT 128u

/** Like region_may_be_lock(), but false for a region that a program has created with default options. */
static inline bool region_is_named_lock(const struct mcomp_region_info *info)
{
    return region_may_be_lock(info) && (info->one_node || info->alignment == LOCK_FALLBACK_ALIGNMENT);
}

/** Returns true if `alias` covers exactly the lock words of a cell of `table`. No other regions may overlap. */
static inline bool region_is_alias_of(const struct mcomp_region_info *alias, const struct mcomp_region_info *table)
{
    uint64_t offset = alias->address - table->address;
    return offset < table->bytes && offset % LOCK_CELL_BYTES == 0 && region_may_be_lock(alias) &&
           region_is_lock_table(table);
}

/** A guest alias is one that an administrator or a user with rights by range has caused by looking up another user's
 *  lock. It counts for no quota. Other aliases have an alignment of LOCK_REGION_BYTES. */
#define LOCK_GUEST_ALIAS_ALIGNMENT LOCK_CELL_BYTES

static inline bool region_is_guest_alias_of(const struct mcomp_region_info *alias,
                                            const struct mcomp_region_info *table)
{
    return alias->alignment == LOCK_GUEST_ALIAS_ALIGNMENT && region_is_alias_of(alias, table);
}

/** Copies the name from a cell. Returns true if the cell has had an alias. */
static inline bool lock_cell_get_name(const uint8_t cell[LOCK_CELL_BYTES], char name[MCOMP_REGION_NAME_BYTES])
{
    memcpy(name, cell + LOCK_REGION_BYTES, MCOMP_REGION_NAME_BYTES - 1);
    name[0] = (char)(cell[LOCK_REGION_BYTES] & ~LOCK_CELL_ALIASED);
    name[MCOMP_REGION_NAME_BYTES - 1] = 0;
    return cell[LOCK_REGION_BYTES] & LOCK_CELL_ALIASED;
}

#endif
