/* SPDX-License-Identifier: Apache-2.0 */
/** Stores settings in a part's first page: its floor (core/structures/shrink_record.h), its full name, and that it must
 *  be kept. Any thread that executes requests. Errors: as dictionary_read_header(). */
#ifndef SERVER_MIGRATION_PIN_H
#define SERVER_MIGRATION_PIN_H

#include "server/structures/dictionary.h"

/** Stores the floor of the part whose header is `dict`. With `only_first`, keeps one that is known. Ignores caches and
 * logs. */
MUST_CHECK enum segment_outcome pin_store_floor(const struct executor *executor, const struct structure_ref *structure,
                                                const struct dict *dict, uint64_t floor_bytes, bool only_first,
                                                struct err *err);

/** Stores the full name that listings show (base/name.h). */
MUST_CHECK enum segment_outcome pin_store_label(const struct executor *executor, const struct structure_ref *structure,
                                                const struct dict *dict, const char *name, struct err *err);

/** Keeps the part from being dropped for being unwritten. */
MUST_CHECK enum segment_outcome pin_keep(const struct executor *executor, const struct structure_ref *structure,
                                         const struct dict *dict, struct err *err);

#endif
