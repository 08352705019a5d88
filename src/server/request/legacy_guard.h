/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps legacy clients, which lack Hello.supports_growth, away from what they would misread or damage: the placeholder
 *  and the protected entries of the region directory. Both are on the last initial node. See "Protected entries" in
 *  docs/internals/regions.md. Thread-safe. */
#ifndef SERVER_REQUEST_LEGACY_GUARD_H
#define SERVER_REQUEST_LEGACY_GUARD_H

#include "server/request/execute.h"

/** Returns true if this caller's requests must pass legacy_guard_check(). */
static inline bool legacy_guard_applies(const struct node *node, const struct caller *caller)
{
    return !caller->supports_growth && node->number == node->config->nodes - 1;
}

/** Returns false if legacy_guard_check() is certain to allow this access. Cheap enough for the fast path. */
bool legacy_guard_may_deny(const struct node *node, uint64_t address, uint64_t length, bool is_write);

/** Checks a valid request, inside the restore gate. Returns SEGMENT_DONE if it may run, SEGMENT_UNDONE if it is denied,
 *  and otherwise the reason why the directory cannot be read now. */
MUST_CHECK enum segment_outcome legacy_guard_check(const struct executor *executor, const struct wire_request *request);

/** Once nodes have been added, makes legacy clients send their reads of this node to the server. Call it before a
 *  client learns a region epoch. */
void legacy_guard_stop_direct_reads(const struct node *node);

#endif
