/* SPDX-License-Identifier: Apache-2.0 */
/** What a dictionary or queue records about shrinking, in its first page. Older servers ignore it, and copy it when
 *  they migrate the part. */
#ifndef CORE_STRUCTURES_SHRINK_RECORD_H
#define CORE_STRUCTURES_SHRINK_RECORD_H

#include "core/structures/dict.h"

#define SHRINK_RECORD_AT 120u /* Offset of struct shrink_record in the region. */
#define SHRINK_RECORD_END 136u

/** The values of floor_bytes that are not lengths. No region is that short. */
enum shrink_floor {
    SHRINK_FLOOR_UNKNOWN, /* An older server created the part. It never shrinks, as a user may have chosen its size. */
    SHRINK_FLOOR_NONE,    /* The part may shrink, and is dropped if it stays unwritten. */
    SHRINK_FLOOR_KEPT,    /* The part may shrink, but is never dropped. */
};

/** Offset of an 8-byte word in a queue or log. While it equals the region's length, the structure may be dropped for
 *  being unwritten. It is 0 if the structure has options, was created on purpose, or predates version 0.7. */
#define DISPOSABLE_LENGTH_AT SHRINK_RECORD_END

/** The same word in a dictionary. It is 1 if the dictionary was created on purpose, and its floor cannot say so. */
#define DICT_KEPT_AT SHRINK_RECORD_END

struct shrink_record {
    uint64_t floor_bytes; /* The part keeps at least this length; or an enum shrink_floor. */
    uint64_t shortenings; /* How often its region has lost memory. */
};
_Static_assert(SHRINK_RECORD_AT + sizeof(struct shrink_record) == SHRINK_RECORD_END, "format");

/** Returns false for caches and logs, whose length is their capacity. */
static inline bool shrink_record_applies(const struct dict *dict)
{
    return !dict->cache && !dict->is_log;
}

#endif
