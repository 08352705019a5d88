/* SPDX-License-Identifier: Apache-2.0 */
/** Copies a part's table and blocks from the segment to a migration's target, while clients change them. The header
 *  page is left to the cutover.
 *
 *  Pages that have changed since they were copied are found by their write counters, so writers do no extra work. Each
 *  chunk is a transaction that compares and increments the chunk number in the target's header: a late chunk does
 *  nothing, and a lost one fails the next. */
#ifndef SERVER_MIGRATION_COPY_H
#define SERVER_MIGRATION_COPY_H

#include "server/migration/engine.h"

#define COPY_RANGES_MAX 256u

struct part_copy {
    struct migration_context *context;
    const struct migration_part *part;
    uint64_t address;       /* grid address of the target */
    struct dict layout;     /* layout of the target */
    uint64_t token, chunks; /* as in the target's header */
    uint64_t *page_writes;  /* owned; for each page of the source, 1 + its write counter when it was copied, or 0 */
    uint64_t visited_pages; /* pages that were copied at least once */
    bool is_paced;          /* passes pause between chunks while the node is busy */
    /* The chunk that is being filled: */
    uint8_t *buffer; /* owned */
    uint32_t buffer_bytes, filled_bytes, range_count;
    struct copy_range {
        uint64_t offset; /* offset in the target's region */
        uint32_t bytes;
    } range[COPY_RANGES_MAX];
};

/** Prepares a copy. The caller calls part_copy_close() even on failure. Errors: RESOURCE_EXHAUSTED if the part does not
 *  fit into the target. */
MUST_CHECK enum mcomp_status part_copy_open(struct part_copy *copy, struct migration_context *context,
                                            const struct migration_part *part, const struct migration_plan *plan,
                                            uint64_t token);
void part_copy_close(struct part_copy *copy);

/** Reads the source's current header. Errors: ABORTED if the part is gone or longer; UNAVAILABLE if a transaction has
 *  locked the header. */
MUST_CHECK enum mcomp_status part_copy_read_header(const struct part_copy *copy, uint8_t header[DICT_HEADER_BYTES],
                                                   struct dict *dict);

struct copy_pass {
    uint64_t pages;   /* pages that were copied */
    bool is_complete; /* no page was left out, for lack of time or because a transaction had locked it */
    bool has_paused;  /* see part_copy.is_paced */
};

/** Copies the pages that are new or have changed, and stops after the first chunk that ends later than `until_ns`.
 *  After an error, the copy is useless. */
MUST_CHECK enum mcomp_status part_copy_pass(struct part_copy *copy, uint64_t until_ns, struct copy_pass *pass);

#endif
