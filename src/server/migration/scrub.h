/* SPDX-License-Identifier: Apache-2.0 */
/** Overwrites removed data in a live dictionary, queue or log with zeros. Any thread that executes requests. */
#ifndef SERVER_MIGRATION_SCRUB_H
#define SERVER_MIGRATION_SCRUB_H

#include "server/structures/dictionary.h"

/** Scrubs some blocks from *block on, each in a transaction of its own. `dict` is the part's header. Sets *block to the
 *  next one, or to 0 after the last. One pass suffices, because only live entries move between blocks.
 *  Errors: as dictionary_read_header(); DATA_LOSS if a block is damaged; RESOURCE_EXHAUSTED. */
MUST_CHECK enum segment_outcome scrub_blocks(const struct executor *executor, const struct structure_ref *structure,
                                             const struct dict *dict, uint32_t *block, struct err *err);

#endif
