/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps a structure within its region, whatever length a request claims. See "Where a structure ends" in
 *  docs/internals/structures.md. */
#ifndef SERVER_MIGRATION_BOUNDS_H
#define SERVER_MIGRATION_BOUNDS_H

#include "server/migration/shared.h"

struct dict;
struct dict_lookup;
struct executor;
struct migration_context;
struct structure_ref;

/** Call this before a structure takes its first unused block. Returns DONE if the block belongs to its region,
 *  MIGRATING while the migration thread finds that out, and UNDONE with NOT_FOUND if the request's length is out of
 *  date. */
MUST_CHECK enum segment_outcome bounds_admit_block(const struct dict_lookup *lookup);

/** Repeats that check for a dictionary or queue, which may have shrunk since. Its first page must be locked. */
bool bounds_has_block(const struct dict_lookup *lookup, const uint8_t *region, uint32_t block);

/** Call this before a cache evicts entries or refuses a value for its size. Returns UNDONE with NOT_FOUND if its region
 *  has more blocks than the request knows of. */
MUST_CHECK enum segment_outcome bounds_check_growth(const struct executor *executor,
                                                    const struct structure_ref *structure, const struct dict *dict,
                                                    struct err *err);

/** Returns how many of dict->blocks are known to belong to the part at this offset. */
uint32_t bounds_count_blocks(const struct executor *executor, uint64_t offset, const struct dict *dict);

/** On the migration thread, checks the length in a SPACE_CLAIMED demand against the region directory. Returns the
 *  verdict. The thread must be connected. */
enum space_verdict bounds_verify_claim(struct migration_context *context, const struct space_demand *demand);

/** Answers the queued claims during other work that takes long. */
void bounds_serve_claims(struct migration_context *context);

#endif
