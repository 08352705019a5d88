/* SPDX-License-Identifier: Apache-2.0 */
/** Pins keep a structure within reach of clients older than 0.4: a pinned part is neither split nor moved to an added
 *  node. The pin is a word in the region's first page, which older servers ignore. No I/O. */
#ifndef CORE_STRUCTURES_DICT_PIN_H
#define CORE_STRUCTURES_DICT_PIN_H

#include "core/structures/dict_clock.h"

#define DICT_PIN_AT DICT_CLOCK_END /* Offset of the 4-byte enum dict_pin in the region. */
#define DICT_PIN_END (DICT_PIN_AT + 4u)

/** The cause and remedy in messages about a pinned part that is full. */
#define DICT_PINNED_TEXT "it is pinned for programs older than 0.4: once all are upgraded, run 'mcomp region unpin'"

enum dict_pin { DICT_PIN_DEFAULT, DICT_PIN_SET, DICT_PIN_REMOVED };

/** Returns false for a part that is already split, and for an unaligned log whose entries start in the first page. */
static inline bool dict_can_be_pinned(const struct dict *dict)
{
    return dict->first >= DICT_TABLE_AT && !hash_range_is_set(dict->range);
}

/** Returns true if the part is pinned. `region` has its first DICT_PIN_END bytes. By default, those that a server of
 * 0.3 created are, since their clients may be idle. They are recognized by a clock that was never initialized. */
static inline bool dict_is_pinned(const struct dict *dict, const uint8_t *region)
{
    static const struct dict_clock_saved no_clock;
    if (!dict_can_be_pinned(dict))
        return false;
    uint32_t pin = le32_get(region + DICT_PIN_AT);
    if (pin != DICT_PIN_DEFAULT)
        return pin == DICT_PIN_SET;
    return !dict->is_log && memcmp(region + DICT_CLOCK_SAVED_AT, &no_clock, sizeof no_clock) == 0;
}

#endif
