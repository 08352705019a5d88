/* SPDX-License-Identifier: Apache-2.0 */
#include "actor.h"

#include <stdlib.h>
#include <string.h>

#include "txn.h"

#define LONG_BYTES (UINT64_C(150) << 10) /* its record is too long for the units */

uint8_t actor_noise[FIXTURE_REDO_BYTES];

void actor_make_noise(void)
{
    for (size_t i = 0; i < sizeof actor_noise; i++)
        actor_noise[i] = (uint8_t)(i * 31 + i / 253);
}

uint64_t actor_pick(struct actor *actor, uint64_t below)
{
    return fixture_random(&actor->random) % below;
}

/* Mostly short, sometimes long; anywhere. */
static uint64_t pick_range(struct actor *actor, uint64_t *length)
{
    *length = actor_pick(actor, 40) == 0 ? actor_pick(actor, LONG_BYTES) : actor_pick(actor, 300);
    return actor_pick(actor, FIXTURE_BYTES - *length);
}

static void change_plainly(struct actor *actor)
{
    uint64_t length, found, offset = pick_range(actor, &length);
    enum segment_outcome outcome;
    switch (actor_pick(actor, 4)) {
    case 0:
        outcome = segment_add(actor->segment, actor->writer, actor_pick(actor, FIXTURE_BYTES - 8), 3, &found, true);
        break;
    case 1:
        outcome = segment_cas(actor->segment, actor->writer, actor_pick(actor, 64) * 8, 0, actor_pick(actor, 99), &found, true);
        break;
    case 2:
        outcome = segment_write(actor->segment, actor->writer, actor_pick(actor, FIXTURE_BYTES / 8) * 8, 8, actor_noise + actor_pick(actor, 1000), true);
        break;
    default:
        outcome = segment_write(actor->segment, actor->writer, offset, length, actor_noise + actor_pick(actor, 1000), true);
    }
    MC_ASSERT(outcome == SEGMENT_DONE || outcome == SEGMENT_LOCKED || outcome == SEGMENT_FROZEN);
}

/* Begin a transaction: executed, or prepared. One in some is long, and one in some fails by its compare. */
static void begin(struct actor *actor)
{
    uint64_t length, offset = pick_range(actor, &length), read = actor_pick(actor, 20) == 0 ? LONG_BYTES : actor_pick(actor, 600);
    bool first = offset >= FIXTURE_BYTES / 2;
    struct txn_item list[] = {COMPARE(8, actor_pick(actor, 10) == 0, "?"), READ(actor_pick(actor, FIXTURE_BYTES - read), read),
                              WRITE(offset, length, actor_noise), ADD(first ? 16 : FIXTURE_BYTES - 24, 5)};
    struct segment_items items = {.items = list, .count = actor_pick(actor, 8) == 0 ? 2 : first || offset + length < FIXTURE_BYTES - 24 ? 4 : 3,
                                  .answer = actor->answer};
    struct lane_view view;
    if (actor_pick(actor, 2) == 0) {
        DONE(txn_prepare(actor->segment, actor->writer, &actor->id, &items, &view));
        actor->prepared = view.state == LANE_PREPARED;
        actor->id.sequence += !actor->prepared;
    } else if (txn_execute(actor->segment, actor->writer, &actor->id, &items, &view) == SEGMENT_DONE) {
        actor->id.sequence += view.sequence != 0;
    }
}

void actor_decide(struct actor *actor)
{
    txn_decide(actor->segment, actor->writer, &actor->id, actor_pick(actor, 3) > 0);
    actor->prepared = false;
    actor->id.sequence++;
}

/* Its lane may still have what an earlier run has prepared. */
static void open_session(struct actor *actor, uint64_t number)
{
    actor->id = txn_open(actor->segment, (uint8_t)(10 * actor->writer + number));
    struct lane_view view = txn_view(actor->segment, &actor->id);
    actor->prepared = view.state == LANE_PREPARED;
    actor->id.sequence -= actor->prepared;
}

static void change_session(struct actor *actor)
{
    if (actor_pick(actor, 2) == 0) {
        segment_session_lock(actor->segment, actor->id.session);
        segment_session_close(actor->segment, actor->id.session);
        segment_session_unlock(actor->segment, actor->id.session);
    }
    open_session(actor, actor_pick(actor, 9));
}

void *actor_main(void *arg)
{
    struct actor *actor = arg;
    open_session(actor, 0);
    for (uint32_t i = 0; i < actor->steps; i++) {
        uint64_t what = actor_pick(actor, 100);
        segment_set_time(actor->segment, (time_t)1000000 + i);
        if (actor->prepared && what < 40)
            actor_decide(actor);
        else if (!actor->prepared && what < 40)
            begin(actor);
        else if (!actor->prepared && what == 41)
            change_session(actor);
        else
            change_plainly(actor);
    }
    return NULL;
}

struct actor *actor_make(struct segment *segment, uint32_t writer, uint32_t steps)
{
    struct actor *actor = calloc(1, sizeof *actor);
    assert_non_null(actor);
    *actor = (struct actor){.segment = segment, .writer = writer, .steps = steps, .random = 77 + writer};
    return actor;
}
