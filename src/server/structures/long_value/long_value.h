/* SPDX-License-Identifier: Apache-2.0 */
/** Stores, reads and removes the pieces of long values (core/structures/dict_long.h). Each piece is a separate
 *  transaction. A crash in between leaves unreferenced pieces, which are discarded when space is freed in their
 *  blocks. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_H

#include "core/structures/dict_long.h"
#include "server/structures/dict_lookup.h"

/** Returns the length of the longest value that the node can store and return. */
uint64_t long_value_max_bytes(const struct node *node);

/** Checks the length of a value that is to be stored. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status long_value_check_new(const struct node *node, uint32_t bytes, struct err *err);

/** A long value whose pieces have been stored. */
struct long_value {
    struct dict_long_ref ref; /* Reference that the entry stores instead of the value. Its id is 0 if there is none. */
    uint64_t owner;           /* Hash of the entry's key. */
    uint64_t expire_ms;       /* Lifetime of the entry, or 0. A cache uses it as a hint for eviction. */
};

/** Stores the pieces of a value under a claimed id, whose upper half a cache replaces. Sets *is_full if they do not all
 *  fit. Sets *stored before the first piece, so that the caller can clean up. */
MUST_CHECK enum segment_outcome long_value_store(const struct executor *executor, const struct structure_ref *structure,
                                                 uint64_t id, uint64_t owner, const struct dict_value *value,
                                                 uint64_t expire_ms, struct long_value *stored, bool *is_full,
                                                 struct err *err);

/** Removes the pieces of an unreferenced value. If the node is frozen or a block stays busy, they remain until
 *  space is freed in their blocks. */
void long_value_remove(const struct executor *executor, const struct structure_ref *structure, uint64_t owner,
                       const struct dict_long_ref *removed);

/** Copies a long value into `bytes`. Sets *is_complete to false if a piece is missing, which means that the entry has
 *  changed or is damaged. */
MUST_CHECK enum segment_outcome long_value_read(const struct executor *executor, const struct structure_ref *structure,
                                                const struct dict *dict, uint64_t owner,
                                                const struct dict_long_ref *ref, uint8_t *bytes, bool *is_complete,
                                                struct err *err);

/** Like long_value_read(), given the entry's key. */
MUST_CHECK enum segment_outcome long_value_load(const struct executor *executor, const struct structure_ref *structure,
                                                const void *key, uint32_t key_bytes, const struct dict_long_ref *ref,
                                                uint8_t *bytes, bool *is_complete, struct err *err);

/** Checks that a reference has a valid length, and that this node can send a value that long. */
MUST_CHECK enum mcomp_status long_value_check(const struct node *node, const struct dict_long_ref *ref,
                                              struct err *err);

/** Sets *err to DATA_LOSS for a referenced value with a missing piece. */
void long_value_set_missing(struct err *err);

/** If dictionary_get() has found a long value, loads it into the arena. If the entry changes meanwhile, *value and
 *  *found describe its new state. */
MUST_CHECK enum segment_outcome long_value_fetch(const struct executor *executor, const struct structure_ref *structure,
                                                 const void *key, uint32_t key_bytes, struct dictionary_value *value,
                                                 bool *found, struct err *err);

#endif
