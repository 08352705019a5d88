/* SPDX-License-Identifier: Apache-2.0 */
#include "actor.h"

#include <stdlib.h>
#include <string.h>

#include "storage/segment/txn/fast_step.h"
#include "storage/segment/txn/multi_stripe_step.h"
#include "txn.h"

/* the lane record is too long for the units, so it goes to the overflow area */
#define LONG_BYTES (UINT64_C(150) << 10)

uint8_t actor_data[FIXTURE_REDO_BYTES];

void actor_init_data(void)
{
    for (size_t i = 0; i < sizeof actor_data; i++)
        actor_data[i] = (uint8_t)(i * 31 + i / 253);
}

uint64_t actor_random(struct actor *actor, uint64_t below)
{
    return fixture_random(&actor->random) % below;
}

/* Picks a random range, usually a short one. Returns its offset. */
static uint64_t pick_range(struct actor *actor, uint64_t *length)
{
    *length = actor_random(actor, 40) == 0 ? actor_random(actor, LONG_BYTES) : actor_random(actor, 300);
    return actor_random(actor, FIXTURE_BYTES - *length);
}

static void do_random_write(struct actor *actor)
{
    uint64_t length, found, offset = pick_range(actor, &length);
    enum segment_outcome outcome;
    switch (actor_random(actor, 4)) {
    case 0:
        outcome = segment_add(actor->segment, actor->writer, actor_random(actor, FIXTURE_BYTES - 8), 3, &found, true);
        break;
    case 1:
        outcome = segment_cas(actor->segment, actor->writer, actor_random(actor, 64) * 8, 0, actor_random(actor, 99),
                              &found, true);
        break;
    case 2:
        outcome = segment_write(actor->segment, actor->writer, actor_random(actor, FIXTURE_BYTES / 8) * 8, 8,
                                actor_data + actor_random(actor, 1000), true);
        break;
    default:
        outcome =
            segment_write(actor->segment, actor->writer, offset, length, actor_data + actor_random(actor, 1000), true);
    }
    MC_ASSERT(outcome == SEGMENT_DONE || outcome == SEGMENT_LOCKED || outcome == SEGMENT_FROZEN);
}

/* Executes or prepares a random transaction. Some are long, and some fail their compare. */
static void start_transaction(struct actor *actor)
{
    uint64_t length, offset = pick_range(actor, &length),
                     read = actor_random(actor, 20) == 0 ? LONG_BYTES : actor_random(actor, 600);
    bool first = offset >= FIXTURE_BYTES / 2;
    struct txn_item list[] = {COMPARE(8, actor_random(actor, 10) == 0, "?"),
                              READ(actor_random(actor, FIXTURE_BYTES - read), read), WRITE(offset, length, actor_data),
                              ADD(first ? 16 : FIXTURE_BYTES - 24, 5)};
    struct segment_items items = {.items = list,
                                  .count = actor_random(actor, 8) == 0                     ? 2
                                           : first || offset + length < FIXTURE_BYTES - 24 ? 4
                                                                                           : 3,
                                  .answer = actor->answer};
    struct lane_view view;
    if (actor_random(actor, 2) == 0) {
        DONE(txn_prepare(actor->segment, actor->writer, &actor->id, &items, &view));
        actor->prepared = view.state == LANE_PREPARED;
        actor->id.sequence += !actor->prepared;
    } else if (txn_execute(actor->segment, actor->writer, &actor->id, &items, &view) == SEGMENT_DONE) {
        actor->id.sequence += view.sequence != 0;
    }
}

/* Stores to one stripe by the fast path, with or without a lane. The replies differ in how much of them is padding. */
static void do_fast_step(struct actor *actor)
{
    uint64_t stripe = actor_random(actor, FIXTURE_BYTES / STRIPE_BYTES) * STRIPE_BYTES;
    uint32_t count = 1 + (uint32_t)actor_random(actor, FAST_STORES_MAX);
    struct step_store stores[FAST_STORES_MAX];
    uint8_t reply[FAST_REPLY_BYTES] = {0};
    struct fast_step step;
    for (uint32_t i = 0; i < count; i++)
        stores[i] = (struct step_store){stripe + i * 4 * PAGE_BYTES + actor_random(actor, 2 * PAGE_BYTES),
                                        1 + actor_random(actor, FAST_STORE_BYTES_MAX / FAST_STORES_MAX),
                                        actor_data + actor_random(actor, 1000)};
    memcpy(reply, actor_data + actor_random(actor, 1000),
           actor_random(actor, 4) == 0 ? sizeof reply : actor_random(actor, sizeof reply / 2));
    segment_session_lock(actor->segment, actor->id.session);
    if (fast_step_is_new(actor->segment, &actor->id) && fast_step_begin(&step, actor->segment, actor->writer, stripe)) {
        if (actor_random(actor, 4) == 0) {
            fast_step_store(&step, stores, count);
        } else {
            fast_step_commit(&step, &actor->id, stores, count, reply);
            actor->id.sequence++;
        }
        fast_step_end(&step);
    }
    segment_session_unlock(actor->segment, actor->id.session);
}

/* Stores to two ranges, which may span stripes. The reply may be too long for the lane. */
static void do_multi_stripe_step(struct actor *actor)
{
    const uint64_t half = FIXTURE_BYTES / 2;
    struct step_store stores[2];
    struct multi_stripe_step step;
    for (uint32_t i = 0; i < 2; i++)
        stores[i] = (struct step_store){i * half + actor_random(actor, half - 2000), 1 + actor_random(actor, 2000),
                                        actor_data + actor_random(actor, 1000)};
    segment_session_lock(actor->segment, actor->id.session);
    if (fast_step_is_new(actor->segment, &actor->id) && multi_stripe_begin(&step, actor->segment, actor->writer)) {
        if (multi_stripe_lock(&step, stores[1].offset, stores[1].length) &&
            multi_stripe_lock(&step, stores[0].offset, stores[0].length) &&
            multi_stripe_commit(&step, &actor->id, stores, 2, actor_data + actor_random(actor, 1000),
                                1 + (uint32_t)actor_random(actor, 600)))
            actor->id.sequence++;
        multi_stripe_end(&step);
    }
    segment_session_unlock(actor->segment, actor->id.session);
}

void actor_decide(struct actor *actor)
{
    txn_decide(actor->segment, actor->writer, &actor->id, actor_random(actor, 3) > 0);
    actor->prepared = false;
    actor->id.sequence++;
}

/* Opens a session. Its lane may still hold a transaction that an earlier run prepared. */
static void open_session(struct actor *actor, uint64_t number)
{
    actor->id = txn_open(actor->segment, (uint8_t)(10 * actor->writer + number));
    struct lane_view view = txn_view(actor->segment, &actor->id);
    actor->prepared = view.state == LANE_PREPARED;
    actor->id.sequence -= actor->prepared;
}

static void change_session(struct actor *actor)
{
    if (actor_random(actor, 2) == 0) {
        segment_session_lock(actor->segment, actor->id.session);
        segment_session_close(actor->segment, actor->id.session);
        segment_session_unlock(actor->segment, actor->id.session);
    }
    open_session(actor, actor_random(actor, 9));
}

void *actor_main(void *arg)
{
    struct actor *actor = arg;
    open_session(actor, 0);
    for (uint32_t i = 0; i < actor->steps; i++) {
        uint64_t what = actor_random(actor, 100);
        segment_set_time(actor->segment, (time_t)1000000 + i);
        if (actor->prepared && what < 40)
            actor_decide(actor);
        else if (!actor->prepared && what < 40)
            start_transaction(actor);
        else if (!actor->prepared && what == 41)
            change_session(actor);
        else if (!actor->prepared && what >= 72 && what < 80)
            do_multi_stripe_step(actor);
        else if (!actor->prepared && what >= 80)
            do_fast_step(actor);
        else
            do_random_write(actor);
    }
    return NULL;
}

struct actor *actor_create(struct segment *segment, uint32_t writer, uint32_t steps)
{
    struct actor *actor = calloc(1, sizeof *actor);
    assert_non_null(actor);
    *actor = (struct actor){.segment = segment, .writer = writer, .steps = steps, .random = 77 + writer};
    return actor;
}
