/* SPDX-License-Identifier: Apache-2.0 */
/** Which dictionaries and queues programs use on this node, for metrics (structure_count.h). To note one costs a look at one line of memory. */
#ifndef SERVER_STRUCTURES_STRUCTURE_TABLE_H
#define SERVER_STRUCTURES_STRUCTURE_TABLE_H

#include <stdbool.h>
#include <stdint.h>

#define STRUCTURES_MAX 2048u /* the directory of regions has room for half as many */

struct structure_place {
    uint64_t id, offset, length; /* of the region, in the segment */
    uint64_t refused;            /* changes for which there was no room, since the server started */
};

struct structure_table; /* opaque; any thread */

/** NULL: out of memory. */
struct structure_table *structure_table_open(void);
void structure_table_close(struct structure_table *table); /* NULL is allowed, also in the next five */

/** There is a structure with this id. False: other programs know of a longer region. */
bool structure_table_note(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t length);

/** The same from a program that has just looked its region up, while the node had this epoch of regions. */
void structure_table_open_one(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t length, uint64_t epoch);

/** Has a program done so since the node has this epoch? Only then is the length certain. Also true if there was no room to note it. */
bool structure_table_is_certain(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t epoch);

/** Returns the uptime that was passed to the first call, which is when this server began to serve job queues. Returns 0 if `table` is NULL. */
uint64_t structure_table_first_queue_use(struct structure_table *table, uint64_t uptime_us);

/** It had no room for a change. */
void structure_table_refuse(struct structure_table *table, uint64_t id, uint64_t offset);

/** The one with this index, below STRUCTURES_MAX. False: there is none. */
bool structure_table_get(struct structure_table *table, uint32_t index, struct structure_place *place);

/** It is gone. */
void structure_table_remove(struct structure_table *table, uint32_t index, uint64_t id);

#endif
