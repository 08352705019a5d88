/* SPDX-License-Identifier: Apache-2.0 */
/** Stores what restricts a part's migrations: its pin (core/structures/dict_pin.h) and its floor
 *  (core/structures/shrink_record.h). Any thread that executes requests. */
#ifndef SERVER_MIGRATION_PIN_H
#define SERVER_MIGRATION_PIN_H

#include "server/structures/dictionary.h"

/** Pins or unpins the part whose header is `dict`. Only reads if it is already in that state, or cannot be pinned.
 *  Errors: as dictionary_read_header(). */
MUST_CHECK enum segment_outcome pin_store(const struct executor *executor, const struct structure_ref *structure,
                                          const struct dict *dict, bool is_pinned, struct err *err);

/** Like pin_store(), for the floor. With `only_first`, keeps one that is known. Ignores caches and logs. */
MUST_CHECK enum segment_outcome pin_store_floor(const struct executor *executor, const struct structure_ref *structure,
                                                const struct dict *dict, uint64_t floor_bytes, bool only_first,
                                                struct err *err);

/** Like pin_store(), for the full name that listings show (base/name.h). */
MUST_CHECK enum segment_outcome pin_store_label(const struct executor *executor, const struct structure_ref *structure,
                                                const struct dict *dict, const char *name, struct err *err);

/** Keeps the part from being dropped for being unwritten. Otherwise like pin_store(). */
MUST_CHECK enum segment_outcome pin_keep(const struct executor *executor, const struct structure_ref *structure,
                                         const struct dict *dict, struct err *err);

#endif
