/* SPDX-License-Identifier: Apache-2.0 */
/** Builds and commits the migration thread's transactions. The first error is kept until update_commit(), so callers
 *  need not check each item. */
#ifndef SERVER_MIGRATION_UPDATE_H
#define SERVER_MIGRATION_UPDATE_H

#include "core/structures/stored_length.h"
#include "mcomp_txn.h"
#include "server/migration/engine.h"

/** A transaction. The data of its items is borrowed until it is committed. */
struct update {
    struct migration_context *context;
    struct mcomp_txn *txn;
    enum mcomp_status status;
    uint32_t compares;
    uint32_t failed_compares; /* after update_commit(): bit i is set if compare i is known to have failed */
    uint8_t directory_before[REGION_HEADER_BYTES], directory_after[REGION_HEADER_BYTES];
    uint8_t *entries;              /* owned; the encoded entries */
    struct stored_length *lengths; /* owned; one for each entry */
};

/** Sets context->call.error, and returns `code`. */
enum mcomp_status migration_fail(struct migration_context *context, enum mcomp_status code, const char *format, ...)
    PRINTF_LIKE(3, 4);

void update_begin(struct update *update, struct migration_context *context);

/** Adds a compare, and returns its bit in failed_compares. Only the first 32 have one. */
uint32_t update_compare(struct update *update, uint64_t address, const void *expected, size_t length);
void update_write(struct update *update, uint64_t address, const void *data, size_t length);

/** Writes entries to the directory, provided that it still equals context->directory. Returns the bit of that compare.
 *  Call it at most once. */
uint32_t update_directory(struct update *update, const struct region_entry *entries, size_t count);

/** Writes entry `index` of update_directory() to the entry copy in its region (core/regions/entry_copy.h), and to its
 * stored length. */
void update_entry_copy(struct update *update, const struct region_entry *entries, size_t index);

/** Commits and frees the transaction. Errors: ABORTED if a compare failed, or if it kept conflicting; those of
 *  mcomp_txn_commit(). */
MUST_CHECK enum mcomp_status update_commit(struct update *update);

#endif
