/* SPDX-License-Identifier: Apache-2.0 */
/** Decides whom a process queries when it compares the grid's journals, and whether the responses prove that a node's
 *  journal is old. docs/internals/journal.md has the argument.
 *
 *  This is a pure state machine: it has no clock, thread or I/O. After proof_start() or proof_start_recheck(), the
 *  caller runs rounds for as long as the verdict asks for another:
 *
 *    1. proof_begin_round()
 *    2. a query to each process for which proof_must_query() is true, and proof_add_report() or proof_add_cut_off() for
 *       what becomes of it, until all are settled or `deadline_ns` has come
 *    3. proof_end_round()
 *
 *  A process is identified by its node and its side, which is 0 for the home process and 1 for the second. Times are
 *  monotonic. */
#ifndef CORE_JOURNAL_PROOF_H
#define CORE_JOURNAL_PROOF_H

#include <stdbool.h>
#include <stdint.h>

#include "base/journal_point.h"
#include "base/limits.h"

#define PROOF_TIMEOUT_NS UINT64_C(2000000000) /* The time that the other processes get to respond. */
#define PROOF_REPEAT_NS UINT64_C(2000000000)  /* The pause between the rounds of a process that refuses to serve. */
#define PROOF_RETRIES 2u                      /* Rounds that are repeated because a process was cut off. */
#define PROOF_NO_NODE UINT32_MAX

/** The evidence of one process. */
struct proof_report {
    struct journal_point end;                  /* Where its journal ended when it started. */
    struct journal_point seen[JOURNAL_POINTS]; /* Durable points of other nodes. */
};

/** The processes that a round queries. */
enum proof_scope {
    PROOF_SCOPE_ALL,     /* All that may have evidence about this node, or of which it has any. */
    PROOF_SCOPE_UNHEARD, /* Those of them that have never responded. */
    PROOF_SCOPE_OWN_NODE /* This node's other process. */
};

enum proof_verdict {
    PROOF_CONTINUE,   /* Run another round. */
    PROOF_NONE,       /* There is no proof, or no longer one. */
    PROOF_REFUSE,     /* `old_node` is proven to be old. Run another round after PROOF_REPEAT_NS. */
    PROOF_OWN_IS_OLD, /* A recheck has proven that this node is old. */
};

struct proof {
    uint32_t node, side, copies; /* This process, and the processes of each node. */
    uint32_t nodes;              /* The grid's nodes when the round began. */
    enum proof_scope scope;
    uint64_t deadline_ns; /* When the round stops waiting for responses. */
    uint32_t old_node;    /* The node that was last proven to be old, or PROOF_NO_NODE. */
    uint32_t suspect;     /* The node that the last round found to be old, or PROOF_NO_NODE. */
    uint32_t retries;
    bool has_reports;   /* A process has sent evidence in this round. */
    bool was_cut_off;   /* A process has failed to respond in this round, as it does when it starts to serve. */
    bool lacks_partner; /* The node's other process did not respond to the last recheck. */
    /* Each `seen` is from the first response, and so is older than any later `end`. */
    struct proof_report reports[2][GRID_NODES_MAX];
    bool has_responded[2][GRID_NODES_MAX];
};

void proof_init(struct proof *proof, uint32_t node, uint32_t side, uint32_t copies);

/** Starts the comparison that precedes serving, which looks for a proof against any node. */
void proof_start(struct proof *proof, uint64_t now_ns);

/** Starts to look for a proof against this node among the processes that have started since it began to serve. Each is
 *  queried until it has responded once, so that the queries of two processes do not prompt each other for ever. */
void proof_start_recheck(struct proof *proof, uint64_t now_ns);

/** Begins a round. `own` is this process's evidence, or NULL if it has not loaded its journal. */
void proof_begin_round(struct proof *proof, uint32_t nodes, const struct proof_report *own);

bool proof_must_query(const struct proof *proof, uint32_t node, uint32_t side);

void proof_add_report(struct proof *proof, uint32_t node, uint32_t side, const struct proof_report *report);

/** Records that a process accepted the connection, and then closed it or refused the query. */
void proof_add_cut_off(struct proof *proof);

enum proof_verdict proof_end_round(struct proof *proof, uint64_t now_ns);

#endif
