/* SPDX-License-Identifier: Apache-2.0 */
/** Counts the entries of dictionaries and the jobs of queues, in the calling thread. Expired entries are left out. */
#ifndef SERVER_STRUCTURES_STRUCTURE_COUNT_H
#define SERVER_STRUCTURES_STRUCTURE_COUNT_H

#include "core/structures/reader.h"
#include "server/structures/job_queue.h"
#include "server/structures/structure_table.h"

/** Counts of one structure, for the metrics. */
struct structure_counts {
    uint64_t address;
    bool is_queue, is_cache, is_log;
    struct structure_usage usage;
    uint64_t refused; /* Changes refused for lack of space since the server started. */
    bool is_damaged;
};

/** Creates the cache of counts for a segment of this size. With it, a dictionary's block is scanned again only after it
 *  was written or one of its entries has expired. Thread-safe. Returns NULL if memory runs out. Free it with free(). */
struct count_cache *count_cache_create(uint64_t segment_bytes);

/** Counts the entries of a dictionary or the jobs of a queue, one block at a time. */
MUST_CHECK enum segment_outcome structure_count(const struct executor *executor, const struct structure_ref *structure,
                                                const struct dict *dict, struct structure_usage *usage,
                                                struct err *err);

/** Counts all structures for the metrics. Each call takes a bounded time, so large structures take several calls.
 *  Thread-safe. Outlives server restarts within the process. */
struct structure_counter;

/** Creates a counter, or returns NULL if memory runs out. A call counts for about count_ns, but at least one block.
 *  Calls within pause_ns of it do not count. */
struct structure_counter *structure_counter_open(uint64_t count_ns, uint64_t pause_ns);
void structure_counter_close(struct structure_counter *counter); /* Accepts NULL. */

/** Continues counting, unless the last count was too recent. Copies the latest complete counts of each structure to
 *  `list`, and returns their number. */
size_t structure_counter_run(struct structure_counter *counter, const struct node *node,
                             struct structure_counts list[STRUCTURES_MAX]);

#endif
