/* SPDX-License-Identifier: Apache-2.0 */
/** Counts the entries of dictionaries and the jobs of queues, in the calling thread. Expired entries are left out. */
#ifndef SERVER_STRUCTURES_STRUCTURE_COUNT_H
#define SERVER_STRUCTURES_STRUCTURE_COUNT_H

#include "core/structures/reader.h"
#include "server/structures/job_queue.h"
#include "server/structures/structure_table.h"

struct structure_counts {
    uint64_t address;
    bool is_queue, is_cache, is_log;
    struct structure_usage usage;
    uint64_t refused; /* Changes refused for lack of space since the server started. */
    bool is_damaged;
};

/** Counts one dictionary or queue, one block after the other. Sets entries, used_bytes, room_bytes, dropped and jobs. */
MUST_CHECK enum segment_outcome structure_count(const struct executor *with, const struct dictionary *at, const struct dict *dict,
                                                struct structure_usage *usage, struct err *err);

/** Counts all structures for the metrics. Each call takes a bounded time, so large ones are counted over several calls. Any thread. Outlives servers. */
struct structure_counter;

/** count_ns: for about how long a call counts; at least one block. pause_ns: so long, calls after it do not count. NULL: out of memory. */
struct structure_counter *structure_counter_open(uint64_t count_ns, uint64_t pause_ns);
void structure_counter_close(struct structure_counter *counter); /* NULL is allowed */

/** Count on, unless that was done just before, and copy the newest counts of each structure that was counted. Returns how many there are. */
size_t structure_counter_run(struct structure_counter *counter, const struct node *node, struct structure_counts list[STRUCTURES_MAX]);

#endif
