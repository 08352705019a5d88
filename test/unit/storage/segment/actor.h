/* SPDX-License-Identifier: Apache-2.0 */
/** An actor is a test thread that applies random operations to a segment, as server threads do: writes, adds, CAS,
 *  transactions and session changes. */
#ifndef TEST_SEGMENT_ACTOR_H
#define TEST_SEGMENT_ACTOR_H

#include "fixture.h"
#include "storage/segment/txn/transaction.h"

struct actor {
    struct segment *segment;
    uint32_t writer;
    uint32_t steps;
    uint64_t random;
    struct lane_id id;
    bool prepared;
    uint8_t answer[2 * FIXTURE_REDO_BYTES];
};

/** Source data for the actors' writes. All zeros until actor_init_data() is called. */
extern uint8_t actor_data[FIXTURE_REDO_BYTES];
void actor_init_data(void);

/** Returns a random number less than `below`. */
uint64_t actor_random(struct actor *actor, uint64_t below);

/** Creates an actor, which the caller frees. Its random sequence is seeded from `writer`. */
struct actor *actor_create(struct segment *segment, uint32_t writer, uint32_t steps);
/** Thread entry point: performs the actor's steps. */
void *actor_main(void *actor);
/** Randomly commits or aborts the actor's prepared transaction. */
void actor_decide(struct actor *actor);

#endif
