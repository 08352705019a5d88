/* SPDX-License-Identifier: Apache-2.0 */
/** A thread that does all that a server's threads do to a segment: writes, adds, swaps, transactions, sessions. */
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

/** What they write: the bytes that begin anywhere in it. All zero until it is made. */
extern uint8_t actor_noise[FIXTURE_REDO_BYTES];
void actor_make_noise(void);

/** A random number. */
uint64_t actor_pick(struct actor *actor, uint64_t below);

/** To be freed. What it does depends only on its writer. */
struct actor *actor_make(struct segment *segment, uint32_t writer, uint32_t steps);
/** For pthread_create(). */
void *actor_main(void *actor);
/** Commit or abort what it has prepared. */
void actor_decide(struct actor *actor);

#endif
