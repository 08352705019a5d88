/* SPDX-License-Identifier: Apache-2.0 */
/** Long values in the segment: stores, reads and removes their pieces (core/structures/dict_long.h). Each piece is a transaction of its own. A kill in between
 *  leaves pieces that no entry names; they are left out when room is made in their blocks. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_H

#include "core/structures/dict_long.h"
#include "server/structures/dict_lookup.h"

/** The longest value that this node takes: a request has to hold it, and so does the record of an answer. */
uint64_t long_value_most(const struct node *node);

/** A stored value. */
struct long_value {
    struct dict_long named; /* what the entry gets in place of the value; id 0: there is none */
    uint64_t owner;         /* hash of its key */
};

/** Store the pieces of a value, with a claimed id. *is_full: there is no room for all of them. stored->named is set as soon as there may be one. Workers. */
MUST_CHECK enum segment_outcome long_value_store(const struct executor *with, const struct dictionary *at, uint64_t id, uint64_t owner,
                                                 const struct dict_value *value, struct long_value *stored, bool *is_full, struct err *err);

/** Remove the pieces of a value that no entry names any more. If the node is frozen, they stay until room is made. */
void long_value_remove(const struct executor *with, const struct dictionary *at, uint64_t owner, const struct dict_long *gone);

/** Copy the value. *is_whole: false, a piece is missing, so the entry names another value by now, or is damaged. */
MUST_CHECK enum segment_outcome long_value_read(const struct executor *with, const struct dictionary *at, const struct dict *dict, uint64_t owner,
                                                const struct dict_long *named, uint8_t *bytes, bool *is_whole, struct err *err);

/** Can a value with this name be there, and sent? */
MUST_CHECK enum mcomp_status long_value_check(const struct node *node, const struct dict_long *named, struct err *err);

/** Set *err: an entry names a value, and a piece of that is missing. */
void long_value_set_missing(struct err *err);

/** dictionary_get() may have found a long value: read it into the arena. If the entry has changed meanwhile, *value is the new one. */
MUST_CHECK enum segment_outcome long_value_fetch(const struct executor *with, const struct dictionary *at, const void *key, uint32_t key_bytes,
                                                 struct dictionary_value *value, bool *found, struct err *err);

#endif
