/* SPDX-License-Identifier: Apache-2.0 */
/** Counts what dictionaries and queues have, for metrics: in the thread that asks, for a bounded time. Large ones are counted over several calls. */
#ifndef SERVER_STRUCTURE_COUNT_H
#define SERVER_STRUCTURE_COUNT_H

#include "server/job_count.h"
#include "server/structure_table.h"

struct structure_counts {
    uint64_t address;
    bool is_queue, is_cache, is_log;
    uint64_t entries, used_bytes, room_bytes, dropped; /* as in struct dictionary_counts. Of a log: dropped to make room for others */
    uint64_t refused;         /* as in struct structure_place */
    struct job_counts jobs;
    bool is_damaged;
};

struct structure_counter; /* opaque; any thread. Outlives servers */

/** count_ns: for about how long a call counts; at least one block. pause_ns: so long, calls after it do not count. NULL: out of memory. */
struct structure_counter *structure_counter_open(uint64_t count_ns, uint64_t pause_ns);
void structure_counter_close(struct structure_counter *counter); /* NULL is allowed */

/** Count on, unless that was done just before, and copy the newest counts of each structure that was counted. Returns how many there are. */
size_t structure_counter_run(struct structure_counter *counter, const struct node *node, struct structure_counts list[STRUCTURES_MAX]);

#endif
