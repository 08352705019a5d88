/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/decide.h"

#include <stddef.h>

#define APART_NS UINT64_C(10000000000) /* of changes that all would lose: a node was down while others went on, and only a person can tell what counts */

/** The node with the newest snapshot that can be used, the first of them if several have it; count: there is none. */
static uint32_t holder_of(const struct decide_node *nodes, uint32_t count)
{
    uint32_t holder = count;
    for (uint32_t i = 0; i < count; i++)
        if (nodes[i].saved_round && (holder == count || nodes[i].saved_round > nodes[holder].saved_round))
            holder = i;
    return holder;
}

/** The first node for which it holds; count: for none. */
static uint32_t first(const struct decide_node *nodes, uint32_t count, bool (*holds)(const struct decide_node *node))
{
    uint32_t i = 0;
    while (i < count && !holds(&nodes[i]))
        i++;
    return i;
}

static bool is_silent(const struct decide_node *node)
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
    return node->bytes == DECIDE_SERVED;
}

static bool is_unserved(const struct decide_node *node)
{
    return node->bytes != DECIDE_SERVED;
}

static bool misses_process(const struct decide_node *node)
{
    return node->misses_process;
}

static bool has_problem(const struct decide_node *node)
{
    return node->saved_problem;
}

/** A node is told to serve only after all are complete: so where each is complete or serves the same restore, all were. */
static bool is_through(const struct decide_node *nodes, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (nodes[i].bytes == DECIDE_PART || nodes[i].restore_id == 0 || nodes[i].restore_id != nodes[0].restore_id)
            return false;
    return true;
}

/** `step` if this is the node that acts, else it watches that one. */
static struct decision act(enum decide_step step, uint32_t actor, uint32_t self)
{
    return (struct decision){actor == self ? step : DECIDE_WATCH, actor, 0};
}

/** What there is to come back with: all nodes have told of their snapshots. */
static struct decision choose(const struct decide_node *nodes, uint32_t count)
{
    uint32_t found;
    if ((found = first(nodes, count, misses_process)) < count)
        return (struct decision){DECIDE_MISSING, found, 0};
    if ((found = holder_of(nodes, count)) < count)
        return (struct decision){DECIDE_RESTORE, found, 0};
    if ((found = first(nodes, count, has_problem)) < count)
        return (struct decision){DECIDE_STUCK, found, 0};
    return (struct decision){DECIDE_ZEROS, 0, 0};
}

/** What choose() says, for this node. */
static struct decision act_as(struct decision decision, uint32_t self)
{
    return decision.step == DECIDE_STUCK || decision.step == DECIDE_MISSING ? decision : act(decision.step, decision.node, self);
}

struct decision decide_for_lost(const struct decide_node *nodes, uint32_t count)
{
    uint32_t silent = first(nodes, count, is_silent);
    return silent < count ? (struct decision){DECIDE_WAIT, silent, 0} : choose(nodes, count);
}

bool decide_is_unchanged(const struct decide_node *node, uint32_t round)
{
    return node->answered && !node->restoring && is_served(node) && round != 0 && node->unchanged_since == round;
}

bool decide_unchanged(const struct decide_node *nodes, uint32_t count, uint32_t *holder)
{
    *holder = holder_of(nodes, count);
    if (*holder == count || first(nodes, count, misses_process) < count)
        return false;
    for (uint32_t i = 0; i < count; i++)
        if (!(nodes[i].lost && nodes[i].answered && is_unserved(&nodes[i])) && !decide_is_unchanged(&nodes[i], nodes[*holder].saved_round))
            return false;
    return true;
}

/* ---- journals ---- */

static bool has_journal(const struct decide_node *node)
{
    return node->has_journal;
}

/** The newest mark of the node that shows this moment. A node that has come back shows one. NULL: none does. */
static const struct decide_mark *find_mark(const struct decide_node *node, uint64_t time_ns)
{
    static const struct decide_mark itself;
    if (decide_is_marked(node, time_ns))
        return &itself;
    for (uint32_t i = 0; i < node->mark_count; i++)
        if (node->mark[i].first_ns <= time_ns && time_ns <= node->mark[i].last_ns)
            return &node->mark[i];
    return NULL;
}

/** Do all nodes have it? *later_ns: of changes that are lost by going back there, at most on one node. */
static bool is_common(const struct decide_node *nodes, uint32_t count, uint64_t time_ns, uint64_t *later_ns)
{
    *later_ns = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct decide_mark *mark = find_mark(&nodes[i], time_ns);
        if (!mark)
            return false;
        *later_ns = mark->later_ns > *later_ns ? mark->later_ns : *later_ns;
    }
    return true;
}

/** The newest moment that all have; 0: there is none. Each journal has marks in the same order, whatever the clocks say. So the newest common one is in the
 *  first of this node's, from the newest on, that has any; and it is the end of some node's mark, since all go on to later ones. */
static uint64_t find_common(const struct decide_node *nodes, uint32_t count, const struct decide_node *with, uint64_t *later_ns)
{
    for (uint32_t m = 0; m < with->mark_count; m++) {
        uint64_t best_ns = 0, later = 0;
        for (uint32_t i = 0; i < count; i++)
            for (uint32_t j = 0; j <= nodes[i].mark_count; j++) {
                uint64_t time_ns = j < nodes[i].mark_count ? nodes[i].mark[j].last_ns : nodes[i].restore_id;
                if (time_ns > best_ns && with->mark[m].first_ns <= time_ns && time_ns <= with->mark[m].last_ns && is_common(nodes, count, time_ns, &later)) {
                    best_ns = time_ns;
                    *later_ns = later;
                }
            }
        if (best_ns)
            return best_ns;
    }
    return 0;
}

/** Do all nodes have journals that had only just begun? Then there may have been no mark yet, and little is lost without them. */
static bool are_new(const struct decide_node *nodes, uint32_t count)
{
    uint32_t i = 0;
    while (i < count && nodes[i].has_journal && nodes[i].journal_ns < APART_NS)
        i++;
    return i == count;
}

/** All nodes lost their memory, and the one with this number can have it from its journal. */
static struct decision choose_moment(const struct decide_node *nodes, uint32_t count, uint32_t with, uint32_t self)
{
    uint64_t later_ns = 0, time_ns = find_common(nodes, count, &nodes[with], &later_ns);
    uint32_t actor = 0;
    if (!time_ns && are_new(nodes, count))
        return act_as(choose(nodes, count), self);
    if (!time_ns || later_ns > APART_NS)
        return (struct decision){DECIDE_APART, with, 0};
    while (decide_is_marked(&nodes[actor], time_ns))
        actor++;
    struct decision decision = act(DECIDE_MARK, actor, self);
    decision.time_ns = time_ns;
    return decision;
}

/** All nodes have the data of one restore, or of one mark. If a snapshot was taken between that mark and the power cut, and no node serves yet, the snapshot is
 *  restored on top of the mark, so the journals and their past are kept. A round that the journals never saw belongs to other data, as before a reset. */
static struct decision finish(const struct decide_node *nodes, uint32_t count, uint32_t self)
{
    uint32_t holder = holder_of(nodes, count), round = holder < count ? nodes[holder].saved_round : 0, i = 0;
    while (i < count && nodes[i].mark_round < round && round <= nodes[i].journal_round)
        i++;
    return i == count ? act(DECIDE_RESTORE, holder, self) : act(DECIDE_FINISH, first(nodes, count, is_unserved), self);
}

struct decision decide(const struct decide_node *nodes, uint32_t count, uint32_t self)
{
    uint32_t found;
    if (nodes[self].answered && is_served(&nodes[self]))
        return (struct decision){DECIDE_REST, self, 0};
    if ((found = first(nodes, count, is_silent)) < count)
        return (struct decision){DECIDE_WAIT, found, 0};
    if ((found = first(nodes, count, is_restoring)) < count)
        return (struct decision){DECIDE_WATCH, found, 0};
    if (first(nodes, count, is_lost) == count)
        return (struct decision){DECIDE_BY_HAND, self, 0};
    if (is_through(nodes, count))
        return finish(nodes, count, self);
    if ((found = first(nodes, count, is_served)) < count)
        return (struct decision){DECIDE_ASK, found, 0};
    if ((found = first(nodes, count, has_journal)) < count)
        return choose_moment(nodes, count, found, self);
    return act_as(choose(nodes, count), self);
}
