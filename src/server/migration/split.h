/* SPDX-License-Identifier: Apache-2.0 */
/** Splits a part of a dictionary in two, with migration = "full". docs/internals/splitting.md explains the sizes. Call
 *  these functions only on the migration thread; they work on context->directory. */
#ifndef SERVER_MIGRATION_SPLIT_H
#define SERVER_MIGRATION_SPLIT_H

#include "server/migration/engine.h"

/** Returns the length up to which a part grows before it is split. A node holds a whole number of such parts. */
uint64_t split_part_bytes(const struct region_directory *directory);

/** Returns true if live entries take most of the part, judging by a sample of its blocks. */
bool split_is_well_filled(struct migration_context *context, const struct migration_part *part);

/** Returns false if the part's space goes to what no split can divide: the long values of one key, or those of a step
 *  that did not fit. */
bool split_would_spread(struct migration_context *context, const struct migration_part *part);

/** Returns true if the part's entry is that of a dictionary. Its header is no proof: from a forged one in "log/xy", a
 *  split would derive "dict-1/y". */
bool split_has_dictionary_name(const struct migration_part *part);

/** Returns true if the part is one of several that have no hash ranges yet. It can then neither be split nor leave its
 *  node. */
bool split_needs_ranges(const struct migration_part *part);

/** Gives all parts of the dictionary their hash ranges in one transaction. Afterwards `part` and context->directory are
 *  out of date.
 *  Errors: RESOURCE_EXHAUSTED if a part is missing or does not belong to the dictionary; ABORTED if one has changed. */
MUST_CHECK enum mcomp_status split_assign_ranges(struct migration_context *context, const struct migration_part *part);

/** Returns true if the dictionary can get no more parts only because their names would be too long. */
bool split_has_long_name(const struct region_directory *directory, const struct migration_part *part);

/** Returns true if there is a gap for another part of this one's length, but a user's `max_names` allows none. */
bool split_lacks_only_a_name(const struct migration_context *context, const struct migration_part *part);

/** A planned split. */
struct split {
    struct hash_range kept, moved;
    /* the grid has space to split all parts with so wide a range; otherwise the others would soon be full anyway */
    bool is_worthwhile;
    /* more parts are about as full as there are gaps. The split would gain little, and leave parts of unequal ranges */
    bool is_futile;
    char base_name[MCOMP_REGION_NAME_BYTES];
};

/** Plans to split a part with a new one of `bytes` bytes, which is at least its own length. Returns false if there is
 *  no gap or quota for it, or if the dictionary cannot have more parts. The part must not need ranges. */
MUST_CHECK bool split_plan(const struct migration_context *context, const struct migration_part *part, uint64_t bytes,
                           struct split *split);

/** Returns the greatest length, up to twice the part's, that all parts of its dictionary could have. Returns 0 if that
 *  gains little, or without ranges. */
uint64_t split_even_length(const struct migration_context *context, const struct migration_part *part);

/** Returns how much of its dictionary's quota the part may take ahead of need, or UINT64_MAX without a quota. This is
 * in proportion to its range, and leaves some for the parts that fill first. */
uint64_t split_quota_share(const struct migration_context *context, const struct migration_part *part);

/** Returns true if a part of `bytes` bytes is worth a copy to get `longer_bytes`. */
static inline bool split_is_much_shorter(uint64_t bytes, uint64_t longer_bytes)
{
    return bytes + bytes / 16 <= longer_bytes;
}

/** Returns true if the entry is the part's, or that of another part of its dictionary. Both must have ranges. */
bool split_are_siblings(const struct migration_part *part, const struct region_entry *entry);

/** The `amend` function of a migration_plan, whose `arg` is the struct split. */
enum mcomp_status split_amend_cutover(struct migration_cutover *cutover, void *arg, struct err *err);

#endif
