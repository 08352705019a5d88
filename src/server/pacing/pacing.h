/* SPDX-License-Identifier: Apache-2.0 */
/** Slows writers, so that a snapshot does not run out of slots for preserved pages.
 *
 *  A request that needs more slots than the budget (storage/segment/capture/budget.h) has left waits in a FIFO. It has
 *  not started, so it holds no lock. It does not count as in flight either, so later requests of its connection pass
 *  it. No call may fail because of pacing: a request that has waited as long as it can afford runs beyond the budget,
 *  and the snapshot may fail instead. A request also runs early if the FIFO takes too much memory. Its reply then waits
 *  in its place, or its client would go on writing at full speed. See "Pacing" in docs/internals/snapshots.md.
 *
 *  core/snapshot/pace.h makes the decisions, and this module runs them on a thread. Requests join it through
 * admission.h. Thread-safe. */
#ifndef SERVER_PACING_PACING_H
#define SERVER_PACING_PACING_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "core/snapshot/pace.h"
#include "server/request/node.h"

struct retained_request;
struct workers;

struct pacing {
    _Atomic uint32_t round;          /* The round for whose capture writers are paced now, or 0. */
    _Atomic bool exempts_migration;  /* See pacing_exempts_migration(). */
    _Atomic uint32_t waiters;        /* Length of the FIFO. */
    _Atomic uint32_t promised_slots; /* Slots of admitted requests that workers have not finished. */
    _Atomic uint64_t requests;       /* Requests that have waited, since the server started. */
    _Atomic uint64_t delay_ns;       /* Time during which any request waited, since the server started. */
    struct pacing_queue *queue;      /* owned */
};

/** The state of pacing in a retained request. */
struct paced_request {
    struct pace_request entry; /* Its due_ns is 0 if it has never waited. */
    uint32_t promised_slots;   /* Its part of pacing.promised_slots. */
    bool is_admitted;          /* Its current attempt does not wait for slots. */
    bool is_overdue;           /* It runs beyond the budget. */
    bool delays_reply;         /* It runs only to free its memory, so pass it to pacing_delay_reply() afterwards. */
};

/** Starts the thread, and sets node->pacing. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status pacing_start(struct node *node, struct workers *workers, struct err *err);

/** Runs the waiting requests, and delays no others until the next snapshot. Accepts NULL. */
void pacing_end_round(struct pacing *pacing);

/** Stops the thread and frees everything. No request may wait or run any more. Accepts NULL. */
void pacing_stop(struct pacing *pacing);

/** Starts to pace writers for the capture that has just been cut. The segment must still be frozen. Accepts NULL. */
void pacing_begin_round(struct pacing *pacing);

/** Paces writers for a capture that has outlived the previous server, if there is one. Call it once, before any request
 *  runs. Accepts NULL. */
void pacing_resume_round(struct pacing *pacing);

/** Returns the round for which writers are paced, or 0. */
static inline uint32_t pacing_round(const struct node *node)
{
    return node->pacing ? atomic_load_explicit(&node->pacing->round, memory_order_relaxed) : 0;
}

/** Returns true if a request that has not waited may use this many slots now. */
bool pacing_has_slots(const struct node *node, uint32_t slots);

/** Returns true if writers have used more slots than the budget allows. */
bool pacing_is_overdrawn(const struct node *node);

/** Takes ownership of a request that must wait as WAIT_SLOTS. `call` belongs to its connection. I/O thread only. */
void pacing_add(struct pacing *pacing, struct retained_request *retained, struct pace_call *call);

/** Takes ownership of a request from request_free_body(), and runs its task once the budget is no longer overdrawn, or
 *  the request can wait no longer. I/O thread only. */
void pacing_delay_reply(struct pacing *pacing, struct retained_request *retained);

/** Reports a request that has just joined the wait list as WAIT_MIGRATION, by its times. Accepts NULL. */
void pacing_report_migration_wait(struct pacing *pacing, uint64_t received_ns, uint64_t deadline_ns);

/** Returns true if a call has waited so long for a migration that the migration must not be delayed. */
bool pacing_exempts_migration(const struct node *node);

/** Sets slots aside for the next attempt of a retained request. */
void pacing_promise_slots(struct pacing *pacing, struct paced_request *paced, uint32_t slots);

/** Withdraws that promise. Call it after each attempt. */
static inline void pacing_end_attempt(struct pacing *pacing, struct paced_request *paced)
{
    if (paced->is_admitted)
        atomic_fetch_sub(&pacing->promised_slots, paced->promised_slots);
    paced->is_admitted = false;
}

#endif
