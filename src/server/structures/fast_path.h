/* SPDX-License-Identifier: Apache-2.0 */
/** What the fast paths for dictionaries and job queues share: bounds, session locking and statistics. */
#ifndef SERVER_STRUCTURES_FAST_PATH_H
#define SERVER_STRUCTURES_FAST_PATH_H

#include "core/structures/dict_clock.h"
#include "server/request/admission.h"
#include "server/structures/dictionary.h"

/** Returns true if the region is on this node and can hold a header, and max_message allows structures. */
static inline bool fast_path_is_valid_region(const struct node *node, const struct structure_ref *structure)
{
    return structure->offset < node->size && structure->length <= node->size - structure->offset &&
           structure->length >= DICT_CLOCK_END && node->max_message >= DICTIONARY_MESSAGE_BYTES_MIN;
}

/** The session that a batch has locked. Zero-initialize it. */
struct session_lock {
    uint32_t session;
    bool is_held;
    bool has_commits; /* The fast path sets this when it commits or refuses a step in the session. */
};

/** Unlocks the session, if one is locked. */
static inline void fast_path_unlock_session(struct session_lock *lock, const struct admission *admission)
{
    const struct node *node = admission->executor->node;
    if (!lock->is_held)
        return;
    if (lock->has_commits)
        txn_sessions_touch(node->sessions, lock->session, admission->caller->connection, true);
    segment_session_unlock(node->segment, lock->session);
    lock->is_held = false;
}

/** Locks a session in place of the current one. It stays locked for the following requests, which mostly use its other
 *  lanes. Returns false if it is busy, or if the caller may not start transactions in it. */
static inline bool fast_path_lock_session(struct session_lock *lock, const struct admission *admission,
                                          uint32_t session)
{
    if (__builtin_expect(lock->is_held && lock->session == session, 1))
        return true;
    const struct node *node = admission->executor->node;
    fast_path_unlock_session(lock, admission);
    if (!txn_sessions_has_session(node->sessions, session) || !segment_session_lock_try(node->segment, session))
        return false;
    *lock = (struct session_lock){.session = session, .is_held = true};
    if (!txn_sessions_accepts_new(node->sessions, session, admission->caller->owner))
        fast_path_unlock_session(lock, admission);
    return lock->is_held;
}

/** Updates the same statistics as execute() for `count` committed steps, whose payloads total `bytes`. */
static inline void fast_path_count_steps(const struct admission *admission, uint32_t count, uint64_t bytes)
{
    const struct executor *executor = admission->executor;
    stats_count_many(executor->stats, WIRE_OP_EXECUTE_STEPS, count, bytes);
    traffic_count(admission->caller->traffic, TRAFFIC_WRITES, count, bytes);
    txn_sessions_count_committed(executor->node->sessions, executor->writer, count);
}

#endif
