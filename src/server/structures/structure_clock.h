/* SPDX-License-Identifier: Apache-2.0 */
/** Reads and saves the clocks of the dictionaries and job queues in the segment. core/structures/dict_clock.h explains
 *  these clocks. Any thread. */
#ifndef SERVER_STRUCTURES_STRUCTURE_CLOCK_H
#define SERVER_STRUCTURES_STRUCTURE_CLOCK_H

#include "core/structures/dict_clock.h"
#include "server/structures/dictionary.h"

/** Returns the current reading of a clock that the caller has copied from the segment. */
struct structure_time structure_time_of(const struct dict_clock *clock);

/** Reads the clock. Does not check that the region holds a dictionary or queue, and never returns UNDONE. */
MUST_CHECK enum segment_outcome structure_clock_read(const struct executor *executor,
                                                     const struct structure_ref *structure,
                                                     struct structure_time *time);

/** Saves the clock in a transaction of its own, and reads it. Errors: as dictionary_read_header(). */
MUST_CHECK enum segment_outcome structure_clock_save(const struct executor *executor,
                                                     const struct structure_ref *structure, struct structure_time *time,
                                                     struct err *err);

/** Reads the clock for a change. If the change stores a time, a stale clock is saved first. Errors: as
 *  dictionary_read_header(). */
MUST_CHECK enum segment_outcome structure_clock_read_for_change(const struct executor *executor,
                                                                const struct structure_ref *structure, bool stores_time,
                                                                struct structure_time *time, struct err *err);

/** Saves the out-of-sync clocks of the structures that were used since the server started. Otherwise a jump of the
 *  wall clock would count as elapsed time after the next reboot. Call this about once a second, outside the restore
 *  gate. It checks STRUCTURES_PER_TICK of them, from table index *next on. Busy ones are left for the next round. */
void structure_clock_sync_next(const struct executor *executor, uint32_t *next);

#endif
