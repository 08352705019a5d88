/* SPDX-License-Identifier: Apache-2.0 */
#include "core/journal/proof.h"

#include <string.h>

void proof_init(struct proof *proof, uint32_t node, uint32_t side, uint32_t copies)
{
    memset(proof, 0, sizeof *proof);
    proof->node = node;
    proof->side = side;
    proof->copies = copies;
    proof->old_node = proof->suspect = PROOF_NO_NODE;
}

static void set_scope(struct proof *proof, enum proof_scope scope, uint64_t now_ns)
{
    proof->scope = scope;
    proof->deadline_ns = now_ns + PROOF_TIMEOUT_NS;
    proof->retries = 0;
}

void proof_start(struct proof *proof, uint64_t now_ns)
{
    proof->suspect = PROOF_NO_NODE;
    set_scope(proof, PROOF_SCOPE_ALL, now_ns);
}

void proof_start_recheck(struct proof *proof, uint64_t now_ns)
{
    proof->old_node = PROOF_NO_NODE;
    set_scope(proof, PROOF_SCOPE_UNHEARD, now_ns);
}

/* ---- a round ---- */

void proof_begin_round(struct proof *proof, uint32_t nodes, const struct proof_report *own)
{
    proof->nodes = nodes;
    proof->has_reports = proof->was_cut_off = false;
    /* A proof needs current ends, but outlasts a stopped process. */
    for (uint32_t node = 0; node < nodes && proof->old_node == PROOF_NO_NODE; node++)
        proof->reports[0][node].end = proof->reports[1][node].end = (struct journal_point){0};
    if (own)
        proof->reports[proof->side][proof->node] = *own;
}

/** Returns true if that node's journal has points of this one, or this one has points of it. */
static bool is_neighbour(const struct proof *proof, uint32_t node)
{
    uint32_t distance = node > proof->node ? node - proof->node : proof->node - node;
    return distance <= JOURNAL_POINTS || proof->nodes - distance <= JOURNAL_POINTS;
}

bool proof_must_query(const struct proof *proof, uint32_t node, uint32_t side)
{
    if (side >= proof->copies || (node == proof->node && side == proof->side))
        return false;
    if (proof->scope == PROOF_SCOPE_OWN_NODE)
        return node == proof->node;
    return is_neighbour(proof, node) && (proof->scope == PROOF_SCOPE_ALL || !proof->has_responded[side][node]);
}

void proof_add_report(struct proof *proof, uint32_t node, uint32_t side, const struct proof_report *report)
{
    if (proof->has_responded[side][node])
        proof->reports[side][node].end = report->end;
    else
        proof->reports[side][node] = *report;
    proof->has_responded[side][node] = proof->has_reports = true;
}

void proof_add_cut_off(struct proof *proof)
{
    proof->was_cut_off = true;
}

/* ---- the verdict ---- */

/** Returns true if any process has seen a later point than `end`. */
static bool has_seen_beyond(const struct proof *proof, struct journal_point end)
{
    for (uint32_t i = 0; i < 2 * proof->nodes; i++) {
        const struct journal_point *seen = proof->reports[i % 2][i / 2].seen;
        for (uint32_t j = 0; j < JOURNAL_POINTS; j++)
            if (seen[j].stream == end.stream && seen[j].position > end.position)
                return true;
    }
    return false;
}

/** Returns true if all journals of the node lack records that had been durable. */
static bool is_old(const struct proof *proof, uint32_t node)
{
    struct journal_point home = proof->reports[0][node].end, other = proof->reports[proof->copies > 1][node].end;
    return home.stream && home.stream == other.stream &&
           has_seen_beyond(proof, home.position > other.position ? home : other);
}

static uint32_t find_old_node(const struct proof *proof)
{
    for (uint32_t node = 0; node < proof->nodes; node++)
        if (is_old(proof, node))
            return node;
    return PROOF_NO_NODE;
}

static enum proof_verdict end_comparison_round(struct proof *proof, uint64_t now_ns)
{
    uint32_t found = find_old_node(proof);
    /* A point may have been issued after its node had responded, so the first round only gives a suspect. */
    bool is_proven = found == proof->suspect;
    proof->suspect = found;
    if (found == PROOF_NO_NODE)
        return proof->was_cut_off && proof->retries++ < PROOF_RETRIES && now_ns < proof->deadline_ns ? PROOF_CONTINUE
                                                                                                     : PROOF_NONE;
    proof->deadline_ns = now_ns + (is_proven ? PROOF_REPEAT_NS : 0) + PROOF_TIMEOUT_NS;
    if (!is_proven)
        return PROOF_CONTINUE;
    proof->old_node = found;
    return PROOF_REFUSE;
}

enum proof_verdict proof_end_round(struct proof *proof, uint64_t now_ns)
{
    if (proof->scope == PROOF_SCOPE_ALL)
        return end_comparison_round(proof, now_ns);
    if (proof->scope == PROOF_SCOPE_UNHEARD) {
        if (!proof->has_reports && !proof->lacks_partner)
            return PROOF_NONE;
        set_scope(proof, PROOF_SCOPE_OWN_NODE, now_ns); /* The ends must be newer than the points. */
        return PROOF_CONTINUE;
    }
    if (proof->was_cut_off && proof->retries++ < PROOF_RETRIES) {
        proof->deadline_ns = now_ns + PROOF_TIMEOUT_NS;
        return PROOF_CONTINUE;
    }
    proof->lacks_partner = proof->copies > 1 && !proof->has_reports;
    return is_old(proof, proof->node) ? PROOF_OWN_IS_OLD : PROOF_NONE;
}
