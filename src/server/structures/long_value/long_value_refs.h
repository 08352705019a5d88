/* SPDX-License-Identifier: Apache-2.0 */
/** What a step meets of long values while it is worked out. long_value_step.h deals with it. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_REFS_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_REFS_H

#include <string.h>

#include "core/structures/dict.h"

struct long_refs {
    bool is_for_worker;      /* out: it has met one, and does nothing: an I/O thread has no time for its pieces */
    struct dict_long known;  /* a long value that was read for the answer; id 0: none */
    const uint8_t *bytes;
    struct dict_long wanted; /* out: this one has to be known first, and nothing was done; id 0: none */
    struct dict_long gone;   /* out: no entry names it any more, once the step is done; id 0: there is none */
    uint64_t owner;          /* out: hash of the key of both */
    uint64_t missing;        /* id of the value that was wanted last, if a piece was missing */
};

/** What an entry with this value names, which is long. */
static inline struct dict_long long_value_of(const struct dict_value *value)
{
    struct dict_long named;
    memcpy(&named, value->data + value->bytes - sizeof named, sizeof named);
    return named;
}

/** Called by a step that is worked out, and whose answer has this value (NULL: none), which becomes the whole one. False: do nothing. */
static inline bool long_refs_note(struct long_refs *meeting, bool may_sleep, uint64_t owner, struct dict_value *value, const struct dict_long *gone)
{
    bool is_long = value && dict_is_long(value);
    meeting->gone = *gone;
    meeting->owner = owner;
    meeting->is_for_worker = !may_sleep && (is_long || gone->id);
    if (meeting->is_for_worker || !is_long)
        return !meeting->is_for_worker;
    const struct dict_long named = long_value_of(value);
    if (named.id == 0 || named.id != meeting->known.id) {
        meeting->wanted = named;
        return false;
    }
    *value = (struct dict_value){(enum dict_type)(value->type & ~DICT_LONG), named.bytes, meeting->bytes};
    return true;
}

#endif
