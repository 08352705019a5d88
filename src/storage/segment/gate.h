/* SPDX-License-Identifier: Apache-2.0 */
/** The gate: every operation that changes bytes runs between enter and leave, and the server's agent can close it and wait until none is inside.
 *
 *  Private to the process. Passing costs each writer two stores to a cache line of its own and two loads of a word that hardly ever
 *  changes. The fence between "I am inside" and "is it closed?" is left to the one who closes: membarrier(2) makes all running threads of
 *  the process execute it. Where the kernel has no membarrier the writers' stores and loads are sequentially consistent. Nobody waits in enter.
 *  What was decided before the gate was closed passes the closed gate; whoever closes it waits for that by other means (transaction.h).
 *  Besides, it keeps out those who do not record what they change, while changes are recorded (changes.h). */
#ifndef STORAGE_SEGMENT_GATE_H
#define STORAGE_SEGMENT_GATE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define GATE_LINE_BYTES 128u /* two lines: some processors fetch them in pairs */

/** One writer's. */
struct gate_pass {
    _Alignas(GATE_LINE_BYTES) _Atomic uint32_t count; /* odd: inside. Stored by its writer only */
    uint32_t mark; /* of the agent: the count when the grace period began */
};

#define GATE_CLOSED 1u    /* for all */
#define GATE_RECORDING 2u /* for those who do not record */
#define GATE_HOOKED 4u    /* writers call the hook before they enter */

/** Constant after gate_init, except closed and what only the agent uses. */
struct gate {
    _Atomic uint32_t closed;  /* GATE_…; 0: open for all */
    bool has_membarrier;
    uint32_t writers;
    struct gate_pass *pass;   /* owned */
    _Atomic uint32_t *calls;  /* borrowed; futex that the agent sleeps on */
    uint32_t seen_outside;    /* agent: writers below it were seen outside since the gate was closed */
    uint32_t passed;          /* agent: writers below it were seen outside since the grace period began */
    void (*hook)(void *arg);  /* see gate_set_hook() */
    void *hook_arg;
};

/** Open gate for `writers` writers. calls: futex_call()ed when a writer leaves a closed gate. use_membarrier false: never use it.
 *  Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status gate_init(struct gate *gate, uint32_t writers, _Atomic uint32_t *calls, bool use_membarrier, struct err *err);
void gate_free(struct gate *gate);

/** Keeps all writers out until a call of `hook` has returned. Each writer that arrives before then calls it. No writer may be running. */
void gate_set_hook(struct gate *gate, void (*hook)(void *arg), void *arg);

/* ---- the agent: one thread ---- */

/** From now on enter fails. */
void gate_close(struct gate *gate);
/** Of a closed gate: is nobody inside any more who entered by gate_enter? Once true it stays so until gate_open. */
bool gate_is_drained(struct gate *gate);
void gate_open(struct gate *gate);

/** Begin to wait until every writer that is inside now has left; others may enter. */
void gate_grace_begin(struct gate *gate);
/** Have they? Then whatever was stored before gate_grace_begin is seen by all that are inside. */
bool gate_grace_is_over(struct gate *gate);
/** Wait for it. */
void gate_grace(struct gate *gate);

static inline bool gate_is_closed(const struct gate *gate)
{
    return atomic_load_explicit(&gate->closed, memory_order_seq_cst) & GATE_CLOSED;
}

/* ---- recording: one thread, which may be another one ---- */

/** From now on only gate_enter_recording succeeds. Returns when everybody has left who entered otherwise; nobody is kept waiting meanwhile. */
void gate_begin_recording(struct gate *gate);
void gate_end_recording(struct gate *gate);

/* ---- writers; `writer` belongs to the calling thread ---- */

/** Wake the agent: a writer is outside a closed gate. */
void gate_call(struct gate *gate);

/* Store a count, and let the load that follows not come before it. */
static inline void gate_store(const struct gate *gate, struct gate_pass *pass, uint32_t count)
{
    if (__builtin_expect(gate->has_membarrier, 1)) {
        atomic_store_explicit(&pass->count, count, memory_order_release);
        atomic_signal_fence(memory_order_seq_cst);
    } else {
        atomic_store_explicit(&pass->count, count, memory_order_seq_cst);
    }
}

/** Leave with what gate_enter returned. */
static inline void gate_leave(struct gate *gate, uint32_t writer, uint32_t ticket)
{
    gate_store(gate, &gate->pass[writer], ticket + 1);
    if (__builtin_expect(gate_is_closed(gate), 0))
        gate_call(gate);
}

/** The slow path of gate_enter_unless(): leaves the gate, calls the hook if one is set, and tries once more. */
__attribute__((cold)) uint32_t gate_reenter(struct gate *gate, uint32_t writer, uint32_t closed);

static inline uint32_t gate_enter_unless(struct gate *gate, uint32_t writer, uint32_t closed)
{
    struct gate_pass *pass = &gate->pass[writer];
    uint32_t ticket = atomic_load_explicit(&pass->count, memory_order_relaxed) + 1;
    gate_store(gate, pass, ticket);
    if (__builtin_expect(!(atomic_load_explicit(&gate->closed, memory_order_seq_cst) & (closed | GATE_HOOKED)), 1))
        return ticket;
    return gate_reenter(gate, writer, closed);
}

/** A ticket for gate_leave; 0 when the gate is closed: then nothing was entered. */
static inline uint32_t gate_enter(struct gate *gate, uint32_t writer)
{
    return gate_enter_unless(gate, writer, UINT32_MAX);
}

/** The same for who records what it changes, if changes are recorded. */
static inline uint32_t gate_enter_recording(struct gate *gate, uint32_t writer)
{
    return gate_enter_unless(gate, writer, GATE_CLOSED);
}

/** A ticket for gate_leave, also from a closed gate. */
static inline uint32_t gate_enter_decided(const struct gate *gate, uint32_t writer)
{
    struct gate_pass *pass = &gate->pass[writer];
    uint32_t ticket = atomic_load_explicit(&pass->count, memory_order_relaxed) + 1;
    gate_store(gate, pass, ticket);
    return ticket;
}

#endif
