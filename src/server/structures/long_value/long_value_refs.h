/* SPDX-License-Identifier: Apache-2.0 */
/** Records the long values that a step encounters while it is evaluated. long_value_step.h acts on them. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_REFS_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_REFS_H

#include <string.h>

#include "core/structures/dict.h"

struct long_refs {
    bool needs_worker; /* Out: the step did nothing, because only a worker may return long values. */
    bool is_unused;    /* Out: the step succeeded without storing its value, because its job's key was in use. */
    struct dict_long_ref loaded; /* The long value loaded into `bytes` for the result. Its id is 0 if there is none. */
    const uint8_t *bytes;
    struct dict_long_ref needed; /* Out: the step did nothing, because this value must be loaded first. Id 0 if none. */
    struct dict_long_ref removed; /* Out: the value that the step replaces or removes. Id 0 if none. */
    uint64_t owner;               /* Out: hash of the step's key. */
    uint64_t missing;             /* Id of the last value that failed to load because a piece was missing. */
};

/** Returns the reference at the end of a stored long value. */
static inline struct dict_long_ref long_value_ref(const struct dict_value *value)
{
    struct dict_long_ref ref;
    memcpy(&ref, value->data + value->bytes - sizeof ref, sizeof ref);
    return ref;
}

/** Records the long values of a step. `value` is the value that the step returns, or NULL; a reference is replaced by
 *  the loaded value. Returns false if the step cannot proceed yet. */
static inline bool long_refs_record(struct long_refs *refs, bool may_sleep, uint64_t owner, struct dict_value *value,
                                    const struct dict_long_ref *removed)
{
    bool is_long = value && dict_value_is_long(value);
    refs->removed = *removed;
    refs->owner = owner;
    refs->needs_worker = !may_sleep && is_long;
    if (refs->needs_worker || !is_long)
        return !refs->needs_worker;
    const struct dict_long_ref ref = long_value_ref(value);
    if (ref.id == 0 || ref.id != refs->loaded.id) {
        refs->needed = ref;
        return false;
    }
    *value = (struct dict_value){(enum dict_type)(value->type & ~DICT_LONG), ref.bytes, refs->bytes};
    return true;
}

#endif
