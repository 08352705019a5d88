/* SPDX-License-Identifier: Apache-2.0 */
/** dict_scan() where there may be long values: a reply cannot have all those of one block. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_SCAN_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_SCAN_H

#include "server/structures/dict_message.h"

/** Entries come in the order of their slots, and in a slot in that of the lower half of their hashes. *from: the slot, with the half from which on entries are
 *  wanted above 32 bits. `visit` gets whole values. The caller has checked the slot. */
MUST_CHECK enum segment_outcome long_scan(const struct executor *with, const struct dictionary *at, uint64_t now_ms, uint64_t *from, bool only_keys,
                                          dict_visit_entry *visit, void *arg, struct err *err);

#endif
