/* SPDX-License-Identifier: Apache-2.0 */
/** Scans a dictionary that may have long values, so that one block's entries may not fit into one reply. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_SCAN_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_SCAN_H

#include "server/structures/dict_message.h"

/** Like dict_scan(). Visits entries in the order of dict_scan_position(), with long values loaded. The caller has
 *  validated the cursor. */
MUST_CHECK enum segment_outcome long_value_scan(const struct executor *executor, const struct structure_ref *structure,
                                                uint64_t now_ms, uint64_t *from,
                                                const struct dict_scan_options *options, dict_visit_entry *visit,
                                                void *arg, struct err *err);

#endif
