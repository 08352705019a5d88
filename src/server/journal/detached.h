/* SPDX-License-Identifier: Apache-2.0 */
/** Lets a primary whose disk fails resync its partner. The journal's writer would keep all records in the ring until
 *  they are on its disk, and so block the resync. Once it is detached, it writes no more records and keeps refusing
 *  changes. The next writer records the stripes that it has missed, as after a kill.
 *
 *  Call these functions on one thread, which need not be the writer's. */
#ifndef SERVER_JOURNAL_DETACHED_H
#define SERVER_JOURNAL_DETACHED_H

#include "server/journal/writer.h"

/** Detaches the writer if its disk fails, and then releases the records that it holds in the ring. Call it
 *  periodically. */
void journal_writer_detach_if_failing(struct journal_writer *writer);

/** Returns true if the writer is detached and its disk works again. Only a new writer can continue the journal. */
bool journal_writer_needs_restart(const struct journal_writer *writer);

#endif
