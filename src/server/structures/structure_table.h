/* SPDX-License-Identifier: Apache-2.0 */
/** Registry of the structures that clients use on this node, for metrics (structure_count.h). Registering a known
 *  structure reads one cache line. */
#ifndef SERVER_STRUCTURES_STRUCTURE_TABLE_H
#define SERVER_STRUCTURES_STRUCTURE_TABLE_H

#include <stdbool.h>
#include <stdint.h>

#define STRUCTURES_MAX 32768u /* Twice as many as the region directory can hold. */

/* Periodic checks look at no more structures than this in a second, so that an idle node stays idle. */
#define STRUCTURES_PER_TICK 512u

/** A registered structure. */
struct structure_record {
    uint64_t id, offset, length; /* The structure's id, and its region in the segment. */
    uint64_t refused;            /* Changes refused for lack of space since the server started. */
};

struct structure_table; /* Opaque and thread-safe. */

/** Creates an empty table. Returns NULL if memory runs out. */
struct structure_table *structure_table_open(void);
void structure_table_close(struct structure_table *table); /* Accepts NULL, as do the next five functions. */

/** Registers a structure. Returns false if another client has already used it with a greater length, or has found
 *  it shortened. */
bool structure_table_register(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t length);

/** Registers a structure whose length a client has just looked up, in this region epoch. */
void structure_table_confirm_length(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t length,
                                    uint64_t epoch);

/** Returns true if the structure's length was looked up in this region epoch, or if the structure is not registered. */
bool structure_table_is_confirmed(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t epoch);

/** Returns the uptime that was passed to the first call, which is when this server began to serve job queues. Returns 0
 *  if `table` is NULL. */
uint64_t structure_table_first_queue_use(struct structure_table *table, uint64_t uptime_us);

/** Counts a change that the structure refused for lack of space. */
void structure_table_count_refusal(struct structure_table *table, uint64_t id, uint64_t offset);

/** Reserves `count` consecutive positions for dict_place_long_id(), and returns the first. A structure's positions
 *  start at `seed`, which should be random. Returns `seed` if `table` is NULL or the structure is not registered. */
uint32_t structure_table_reserve_pieces(struct structure_table *table, uint64_t id, uint64_t offset, uint32_t count,
                                        uint32_t seed);

/** Returns true after every so many additions. The caller then removes the structures that no longer exist. Accepts
 *  NULL. */
bool structure_table_begin_sweep(struct structure_table *table);

/** Returns true if the structure is registered. */
bool structure_table_has(struct structure_table *table, uint64_t id, uint64_t offset);

/** Copies the entry at `index`, which is below STRUCTURES_MAX. Returns false if it is unused. */
bool structure_table_get(struct structure_table *table, uint32_t index, struct structure_record *record);

/** Removes a structure that has left this offset. */
void structure_table_forget(struct structure_table *table, uint64_t id, uint64_t offset);

/** Removes the entry at `index` if it still has this id. */
void structure_table_remove(struct structure_table *table, uint32_t index, uint64_t id);

#endif
