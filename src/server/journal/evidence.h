/* SPDX-License-Identifier: Apache-2.0 */
/** This process's evidence about the times of the grid's journals: where its own journal ended when it started, and
 *  which points of other journals it has seen. comparison.h uses it. All functions are thread-safe. */
#ifndef SERVER_JOURNAL_EVIDENCE_H
#define SERVER_JOURNAL_EVIDENCE_H

#include <stdbool.h>

#include "base/journal_point.h"

/** Adopts the evidence of the journal that the process starts with. The stream of `end` has no salt yet. Set `may_lack`
 *  if the journal is known to lack changes, or is allowed to. */
void evidence_load(const struct journal_evidence *stored, struct journal_point end, bool may_lack);

/** Returns the point that this process reports for a mark. `durable` has no salt yet. */
struct journal_point evidence_issue(struct journal_point durable);

/** Records the points that a mark has brought, if this node has changed since the last ones that it recorded. */
void evidence_observe(const struct journal_point seen[JOURNAL_POINTS]);

/** Adopts the evidence of the node's primary. */
void evidence_follow(const struct journal_evidence *primary);

/** Voids all evidence of this process, and all that others have about it, because an operator has accepted the data. */
void evidence_void(void);

/** Returns a number that rises whenever the result of evidence_get() changes. It is 0 after evidence_load(). */
uint64_t evidence_version(void);

/** Returns what the journal's header should store. */
struct journal_evidence evidence_get(void);

/** Sets *end to the end of the journal at the start of the process. It is unknown once the process has taken part in a
 *  mark, since others may then have seen later points. Returns false before evidence_load(). */
bool evidence_get_end(struct journal_point *end);

#endif
