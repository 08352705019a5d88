/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/decide.h"

#include <stddef.h>

#include "base/minmax.h"

/* a rollback that loses more than this needs the operator: a node was down while others continued */
#define MAX_ROLLBACK_NS UINT64_C(10000000000)

/** Returns the first node with the newest usable snapshot, or `count` if there is none. */
static uint32_t find_snapshot_holder(const struct decide_node *nodes, uint32_t count)
{
    uint32_t holder = count;
    for (uint32_t i = 0; i < count; i++)
        if (nodes[i].snapshot_round && (holder == count || nodes[i].snapshot_round > nodes[holder].snapshot_round))
            holder = i;
    return holder;
}

/** Returns the first node that satisfies the predicate, or `count` if none does. */
static uint32_t find_node(const struct decide_node *nodes, uint32_t count,
                          bool (*predicate)(const struct decide_node *node))
{
    uint32_t i = 0;
    while (i < count && !predicate(&nodes[i]))
        i++;
    return i;
}

static bool is_unresponsive(const struct decide_node *node)
{
    return !node->answered;
}

static bool is_lost(const struct decide_node *node)
{
    return node->lost;
}

static bool is_restoring(const struct decide_node *node)
{
    return node->restoring;
}

static bool is_served(const struct decide_node *node)
{
    return node->data_state == DECIDE_SERVED;
}

static bool is_unserved(const struct decide_node *node)
{
    return node->data_state != DECIDE_SERVED;
}

static bool is_other_process_down(const struct decide_node *node)
{
    return node->other_process_down;
}

static bool has_snapshot_problem(const struct decide_node *node)
{
    return node->has_snapshot_problem;
}

/** Returns true if all nodes completed the same restore. Serving nodes count, since they are told to serve only after
 *  all are complete. */
static bool all_completed(const struct decide_node *nodes, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (nodes[i].data_state == DECIDE_PARTIAL || nodes[i].restore_id == 0 ||
            nodes[i].restore_id != nodes[0].restore_id)
            return false;
    return true;
}

/** Returns `step` if this node is the actor, and DECIDE_WATCH otherwise. */
static struct decision assign_step(enum decide_step step, uint32_t actor, uint32_t self)
{
    return (struct decision){actor == self ? step : DECIDE_WATCH, actor, 0};
}

/** Chooses the snapshot to recover from. All nodes must have reported their snapshots. */
static struct decision choose_snapshot(const struct decide_node *nodes, uint32_t count)
{
    uint32_t found;
    if ((found = find_node(nodes, count, is_other_process_down)) < count)
        return (struct decision){DECIDE_MISSING, found, 0};
    if ((found = find_snapshot_holder(nodes, count)) < count)
        return (struct decision){DECIDE_RESTORE, found, 0};
    if ((found = find_node(nodes, count, has_snapshot_problem)) < count)
        return (struct decision){DECIDE_STUCK, found, 0};
    return (struct decision){DECIDE_START_EMPTY, 0, 0};
}

static bool had_data(const struct decide_node *node)
{
    return node->unchanged_since != DECIDE_UNCHANGED_ALWAYS;
}

/** Returns the step for node `self` when only a snapshot can replace the memory of all nodes. */
static struct decision choose_restore(const struct decide_node *nodes, uint32_t count, uint32_t self)
{
    struct decision decision = choose_snapshot(nodes, count);
    uint32_t found = find_node(nodes, count, had_data);
    if (decision.step == DECIDE_START_EMPTY && found < count)
        return (struct decision){DECIDE_NO_SNAPSHOT, found, 0};
    return decision.step == DECIDE_STUCK || decision.step == DECIDE_MISSING
               ? decision
               : assign_step(decision.step, decision.node, self);
}

struct decision decide_accept_loss(struct decision decision, uint32_t self)
{
    return decision.step == DECIDE_NO_SNAPSHOT ? assign_step(DECIDE_START_EMPTY, 0, self) : decision;
}

struct decision decide_for_lost_nodes(const struct decide_node *nodes, uint32_t count)
{
    uint32_t unreachable_node = find_node(nodes, count, is_unresponsive);
    return unreachable_node < count ? (struct decision){DECIDE_WAIT, unreachable_node, 0}
                                    : choose_snapshot(nodes, count);
}

bool decide_node_is_unchanged(const struct decide_node *node, uint32_t round)
{
    bool is_equal = node->unchanged_since == round || node->unchanged_since == DECIDE_UNCHANGED_ALWAYS;
    return node->answered && !node->restoring && is_served(node) && round != 0 && is_equal;
}

bool decide_all_unchanged(const struct decide_node *nodes, uint32_t count, uint32_t *holder)
{
    *holder = find_snapshot_holder(nodes, count);
    if (*holder == count || find_node(nodes, count, is_other_process_down) < count)
        return false;
    for (uint32_t i = 0; i < count; i++)
        if (!(nodes[i].lost && nodes[i].answered && is_unserved(&nodes[i])) &&
            !decide_node_is_unchanged(&nodes[i], nodes[*holder].snapshot_round))
            return false;
    return true;
}

/* ---- journals ---- */

static bool has_journal(const struct decide_node *node)
{
    return node->has_journal;
}

/** Returns the node's newest mark that covers `time_ns`, or NULL. A node that has already rolled back to that time also
 *  matches. */
static const struct decide_mark *find_mark(const struct decide_node *node, uint64_t time_ns)
{
    static const struct decide_mark itself;
    if (decide_is_at_mark(node, time_ns))
        return &itself;
    for (uint32_t i = 0; i < node->mark_count; i++)
        if (node->mark[i].first_ns <= time_ns && time_ns <= node->mark[i].last_ns)
            return &node->mark[i];
    return NULL;
}

/** Returns true if every node has a mark covering `time_ns`. Sets *later_ns to the longest span of changes that a node
 *  would lose by rolling back. */
static bool is_common_time(const struct decide_node *nodes, uint32_t count, uint64_t time_ns, uint64_t *later_ns)
{
    *later_ns = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct decide_mark *mark = find_mark(&nodes[i], time_ns);
        if (!mark)
            return false;
        *later_ns = MAX(mark->later_ns, *later_ns);
    }
    return true;
}

/** Returns the newest time that a journal mark covers on every node, or 0. All journals order their marks alike,
 *  regardless of clocks. So it is enough to search the marks of `reference`, newest first; the result is always the end
 *  of some node's mark. */
static uint64_t find_common_time(const struct decide_node *nodes, uint32_t count, const struct decide_node *reference,
                                 uint64_t *later_ns)
{
    for (uint32_t m = 0; m < reference->mark_count; m++) {
        uint64_t best_ns = 0, later = 0;
        for (uint32_t i = 0; i < count; i++)
            for (uint32_t j = 0; j <= nodes[i].mark_count; j++) {
                uint64_t time_ns = j < nodes[i].mark_count ? nodes[i].mark[j].last_ns : nodes[i].restore_id;
                if (time_ns > best_ns && reference->mark[m].first_ns <= time_ns &&
                    time_ns <= reference->mark[m].last_ns && is_common_time(nodes, count, time_ns, &later)) {
                    best_ns = time_ns;
                    *later_ns = later;
                }
            }
        if (best_ns)
            return best_ns;
    }
    return 0;
}

/** Returns true if all journals were only just started. They may have no mark yet, and discarding them loses little. */
static bool journals_are_new(const struct decide_node *nodes, uint32_t count)
{
    uint32_t i = 0;
    while (i < count && nodes[i].has_journal && nodes[i].journal_ns < MAX_ROLLBACK_NS)
        i++;
    return i == count;
}

/** Chooses the journal mark to roll back to after all nodes lost their memory. Node `reference` must have a journal. */
static struct decision choose_mark(const struct decide_node *nodes, uint32_t count, uint32_t reference, uint32_t self)
{
    uint64_t later_ns = 0, time_ns = find_common_time(nodes, count, &nodes[reference], &later_ns);
    uint32_t actor = 0;
    if (!time_ns && journals_are_new(nodes, count))
        return choose_restore(nodes, count, self);
    if (!time_ns || later_ns > MAX_ROLLBACK_NS)
        return (struct decision){DECIDE_DIVERGED, reference, 0};
    while (decide_is_at_mark(&nodes[actor], time_ns))
        actor++;
    struct decision decision = assign_step(DECIDE_ROLL_BACK, actor, self);
    decision.time_ns = time_ns;
    return decision;
}

/** Decides the last step once all nodes hold the data of one restore or mark. If a snapshot was taken between that mark
 *  and the power cut, and no node is serving yet, it is restored on top of the mark, which preserves the journals'
 *  history. A round that the journals never saw belongs to other data, for example from before a reset. */
static struct decision choose_final_step(const struct decide_node *nodes, uint32_t count, uint32_t self)
{
    uint32_t holder = find_snapshot_holder(nodes, count), round = holder < count ? nodes[holder].snapshot_round : 0,
             i = 0;
    while (i < count && nodes[i].mark_round < round && round <= nodes[i].journal_round)
        i++;
    return i == count ? assign_step(DECIDE_RESTORE, holder, self)
                      : assign_step(DECIDE_FINISH, find_node(nodes, count, is_unserved), self);
}

struct decision decide(const struct decide_node *nodes, uint32_t count, uint32_t self)
{
    uint32_t found;
    if (nodes[self].answered && is_served(&nodes[self]))
        return (struct decision){DECIDE_IDLE, self, 0};
    if ((found = find_node(nodes, count, is_unresponsive)) < count)
        return (struct decision){DECIDE_WAIT, found, 0};
    if ((found = find_node(nodes, count, is_restoring)) < count)
        return (struct decision){DECIDE_WATCH, found, 0};
    if (find_node(nodes, count, is_lost) == count)
        return (struct decision){DECIDE_MANUAL, self, 0};
    if (all_completed(nodes, count))
        return choose_final_step(nodes, count, self);
    if ((found = find_node(nodes, count, is_served)) < count)
        return (struct decision){DECIDE_ASK_OPERATOR, found, 0};
    if ((found = find_node(nodes, count, has_journal)) < count)
        return choose_mark(nodes, count, found, self);
    return choose_restore(nodes, count, self);
}
