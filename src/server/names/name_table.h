/* SPDX-License-Identifier: Apache-2.0 */
/** A name table: the directory entries of one node's memory, indexed by address. Immutable, so all functions are
 *  thread-safe.
 *
 *  Nothing is precomputed for a user or a connection. A check finds the region at an address, and matches its name
 *  against the user's patterns. */
#ifndef SERVER_NAMES_NAME_TABLE_H
#define SERVER_NAMES_NAME_TABLE_H

#include "client/regions/listing.h"
#include "config/config.h"

/** A region that grants rights. */
struct name_grant {
    uint64_t from, to;
    const char *name; /* without the prefix of a structure; points into the table */
    bool is_structure;
};

struct name_table {
    struct region_listing listing;    /* owned; its version is 0 if the directory's node is too old to send one */
    struct region_listing with_parts; /* owned; also has parts on other nodes. Empty unless `has_parts` is set */
    size_t grant_count;
    struct name_grant grant[]; /* sorted by address, and disjoint */
};

/** What a user's patterns allow in one region. The user may read [from, to), which is empty if they allow nothing. */
struct name_access {
    uint64_t from, to;
    bool may_write;
    bool only_entries; /* the region is a structure that the user may not write; see reader_guard.h */
};

static inline bool name_access_covers(const struct name_access *access, bool write, uint64_t from, uint64_t to)
{
    return access->from <= from && to <= access->to && (access->may_write || !write);
}

/** Builds a table that takes over the listing. Returns NULL, and frees the listing, if out of memory. */
struct name_table *name_table_create(struct region_listing *listing);
void name_table_free(struct name_table *table); /* NULL is allowed */

/** Returns the index of the last grant that starts at or before `address`, or else 0. `table` may be NULL. */
size_t name_table_find_grant(const struct name_table *table, uint64_t address);

/** Returns the user's access to the region at `address`. `table` may be NULL. */
struct name_access name_table_get_access(const struct name_table *table, const struct config_user *user,
                                         uint64_t address);

/** Returns the first address in [from, to) to which the user's patterns do not give this access, or `to`. `table` may
 *  be NULL. */
uint64_t name_table_find_denied(const struct name_table *table, const struct config_user *user, bool write,
                                uint64_t from, uint64_t to);

/** Returns a region that overlaps [from, to), preferably one that is in use, or NULL. Takes linear time. */
const struct listed_region *name_table_find_region(const struct name_table *table, uint64_t from, uint64_t to);

/** Returns the entry of a region from an older table, if it is still in use under the same name and at the same
 *  address, and is not shorter. Else NULL. */
const struct listed_region *name_table_find_successor(const struct name_table *table, const struct region_entry *old);

#endif
