/* SPDX-License-Identifier: Apache-2.0 */
/** Whole grids whose nodes lose their memory, die and come back at any step of a recovery, from seeds. Each node asks the others one by one, so what it
 *  decides on may be old; servers obey the rules of docs/protocol.md, "Restoring".
 *
 *  In some, nodes have changed nothing since the newest snapshot, and are written to now and then.
 *
 *  Checked at each step: all that is served is of one moment; a recovery never touches what is served; zeros are served only where no snapshot is; when a node
 *  comes back with a snapshot while others serve, their first write is later than the loss.
 *  And in the end, when nothing fails any more, the grid serves, unless a person has to decide. MCOMP_SEED=N runs one seed, and tells each step. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "server/recovery/decide.h"

#define SEEDS 30000u
#define NODES 4u
#define FILES 3u
#define FAULTS 6u        /* of a run */
#define STEPS 400u       /* with faults */
#define QUIET_STEPS 3000u /* without */
#define LIVE 1u          /* the moment of what was served before anything was lost */
#define ZEROS 2u
#define FIRST_ROUND 10u  /* moments from here on are snapshots */

/** What the thread of a node is doing. */
struct driver {
    enum { LOOKING, FINDING, BEGINNING, CHECKING, STORING, COMPLETING, SERVING } phase;
    bool returns;     /* others serve: only those in `only` are restored, if the others are unchanged */
    bool only[NODES];
    uint32_t at; /* node */
    uint64_t id;
    uint32_t moment;
    struct decide_node seen[NODES];
};

struct node {
    bool up;
    bool lost;
    enum decide_bytes bytes;
    uint64_t restore_id;
    uint32_t moment;           /* of the bytes, as far as they are of one */
    uint32_t unchanged_since;  /* the snapshot that has the same bytes; 0: none */
    uint32_t lost_step, write_step; /* when the memory was lost last, and of the first write since the snapshot; 0: there was none */
    uint64_t session;          /* restore under way in this server; 0: none */
    uint32_t client;           /* of the session: node whose thread it is; NODES: gone */
    uint32_t rounds[FILES];    /* snapshots on its disk; 0: none */
    bool damaged[FILES], found_damaged[FILES];
    struct driver driver;
};

struct grid {
    struct node nodes[NODES];
    uint32_t count;
    uint64_t random, ids;
    uint32_t step;
    uint32_t same;  /* round of the newest snapshot, whose bytes all nodes had at the beginning; 0: they had others */
    bool written;
    bool loud;
};

static uint32_t draw(struct grid *grid, uint32_t below)
{
    grid->random = grid->random * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(grid->random >> 33) % below;
}

#define TELL(grid, ...) ((grid)->loud ? (void)printf(__VA_ARGS__) : (void)0)

/* ---- servers ---- */

static void leave(struct grid *grid, uint32_t client)
{
    for (uint32_t i = 0; i < grid->count; i++)
        if (grid->nodes[i].session && grid->nodes[i].client == client)
            grid->nodes[i].client = NODES;
}

static void restart_driver(struct grid *grid, uint32_t node)
{
    leave(grid, node);
    grid->nodes[node].driver = (struct driver){0};
}

static bool begin(struct node *node, uint64_t id, uint32_t client)
{
    if (!node->up || node->bytes == DECIDE_SERVED || (node->session && node->client != NODES && node->session != id))
        return false;
    node->session = id;
    node->client = client;
    return true;
}

static bool store(struct node *node, uint64_t id, uint32_t moment)
{
    if (!node->up || node->session != id)
        return false;
    assert_int_not_equal(node->bytes, DECIDE_SERVED);
    node->bytes = DECIDE_PART;
    node->restore_id = id;
    node->moment = moment;
    node->unchanged_since = 0;
    return true;
}

static bool complete(struct node *node, uint64_t id)
{
    if (!node->up || node->session != id || node->restore_id != id)
        return false;
    node->bytes = DECIDE_COMPLETE;
    return true;
}

static bool serve(struct node *node, uint64_t id)
{
    if (!node->up || node->restore_id != id || node->bytes == DECIDE_PART || (node->session && node->session != id))
        return false;
    if (node->bytes != DECIDE_SERVED) {
        node->unchanged_since = node->moment >= FIRST_ROUND ? node->moment : 0;
        node->write_step = 0;
    }
    node->bytes = DECIDE_SERVED;
    node->lost = false;
    node->session = 0;
    return true;
}

/** A node has come back while others served: is what is served of one moment, but for writes behind that? */
static void check_return(const struct grid *grid, const struct node *node, const bool *only)
{
    for (uint32_t i = 0; i < grid->count; i++)
        if (!only[i] && grid->nodes[i].bytes == DECIDE_SERVED)
            assert_true(grid->nodes[i].write_step == 0 || grid->nodes[i].write_step > node->lost_step);
}

/* ---- the threads of nodes ---- */

static uint32_t newest(const struct node *node, bool *problem)
{
    uint32_t found = 0;
    *problem = false;
    for (uint32_t i = 0; i < FILES; i++) {
        *problem |= node->rounds[i] && node->found_damaged[i];
        if (!node->found_damaged[i] && node->rounds[i] > found)
            found = node->rounds[i];
    }
    return found;
}

/** Others serve, and may have changed nothing: then the node with the newest snapshot is to bring it. */
static void ask_holder(struct grid *grid, const struct decide_node *seen)
{
    uint32_t holder;
    bool problem;
    if (!decide_unchanged(seen, grid->count, &holder))
        return;
    struct node *node = &grid->nodes[holder];
    if (!node->up || node->driver.phase != LOOKING || newest(node, &problem) != seen[holder].saved_round)
        return;
    node->driver = (struct driver){.phase = FINDING, .returns = true, .id = ++grid->ids, .moment = seen[holder].saved_round};
    TELL(grid, "node %u: to bring %u, as restore %u\n", holder, node->driver.moment, (unsigned)node->driver.id);
}

static void look(struct grid *grid, uint32_t self)
{
    struct driver *driver = &grid->nodes[self].driver;
    const struct node *node = &grid->nodes[driver->at];
    bool problem = false;
    driver->seen[driver->at] = (struct decide_node){.answered = node->up,
                                                    .lost = node->lost,
                                                    .restoring = node->session && node->client != NODES,
                                                    .bytes = node->bytes,
                                                    .restore_id = node->restore_id,
                                                    .unchanged_since = node->bytes == DECIDE_SERVED ? node->unchanged_since : 0,
                                                    .saved_round = newest(node, &problem)};
    driver->seen[driver->at].saved_problem = problem;
    if (++driver->at < grid->count)
        return;
    struct decision decision = decide(driver->seen, grid->count, self);
    uint64_t id = driver->seen[self].restore_id;
    struct driver before = *driver;
    *driver = (struct driver){0};
    if (decision.step == DECIDE_ASK)
        ask_holder(grid, before.seen);
    if (decision.step == DECIDE_FINISH)
        *driver = (struct driver){.phase = SERVING, .id = id};
    if (decision.step == DECIDE_RESTORE || decision.step == DECIDE_ZEROS)
        *driver = (struct driver){
            .phase = BEGINNING, .id = ++grid->ids, .moment = decision.step == DECIDE_ZEROS ? ZEROS : newest(&grid->nodes[self], &problem)};
    if (driver->phase != LOOKING)
        TELL(grid, "node %u: step %d, restore %u of moment %u\n", self, (int)decision.step, (unsigned)driver->id, driver->moment);
}

/** The file turns out to be damaged in the middle. */
static bool is_damaged(struct grid *grid, uint32_t self)
{
    struct node *node = &grid->nodes[self];
    bool damaged = false;
    for (uint32_t i = 0; i < FILES; i++)
        if (node->rounds[i] == node->driver.moment && node->damaged[i])
            damaged = node->found_damaged[i] = true;
    return damaged;
}

static bool is_unchanged(const struct node *node, uint32_t moment)
{
    const struct decide_node said = {.answered = node->up,
                                     .restoring = node->session && node->client != NODES,
                                     .bytes = node->bytes,
                                     .unchanged_since = node->bytes == DECIDE_SERVED ? node->unchanged_since : 0};
    return decide_is_unchanged(&said, moment);
}

/** The next step of a restore, at the node that it has come to. */
static bool restore(struct grid *grid, uint32_t self)
{
    struct driver *driver = &grid->nodes[self].driver;
    struct node *node = &grid->nodes[driver->at];
    bool ok = true;
    if (driver->phase == FINDING) {
        driver->only[driver->at] = node->up && node->lost && node->bytes != DECIDE_SERVED;
        return true;
    }
    if (driver->phase == CHECKING)
        return !driver->returns || driver->only[driver->at] || is_unchanged(node, driver->moment);
    if (driver->returns && !driver->only[driver->at])
        return true;
    switch (driver->phase) {
    case BEGINNING:
        ok = begin(node, driver->id, self);
        break;
    case STORING:
        ok = store(node, driver->id, driver->moment) && !(driver->at == grid->count - 1 && is_damaged(grid, self));
        break;
    case COMPLETING:
        ok = complete(node, driver->id);
        break;
    default:
        ok = serve(node, driver->id);
        if (ok && driver->returns)
            check_return(grid, node, driver->only);
        break;
    }
    return ok;
}

static void drive(struct grid *grid, uint32_t self)
{
    struct driver *driver = &grid->nodes[self].driver;
    if (driver->phase == LOOKING) {
        look(grid, self);
        return;
    }
    bool ok = restore(grid, self);
    if (!ok || (driver->at == grid->count - 1 && driver->phase == SERVING)) {
        TELL(grid, "node %u: %s in phase %d at node %u\n", self, ok ? "done" : "refused", (int)driver->phase, driver->at);
        restart_driver(grid, self);
    } else if (++driver->at == grid->count) {
        driver->at = 0;
        driver->phase++;
    }
}

/* ---- faults ---- */

static void hit(struct grid *grid)
{
    uint32_t i = draw(grid, grid->count);
    struct node *node = &grid->nodes[i];
    bool lose = draw(grid, 2);
    restart_driver(grid, i);
    node->session = 0;
    node->up = draw(grid, 2);
    if (lose) {
        node->lost = true;
        node->bytes = DECIDE_PART;
        node->restore_id = 0;
        node->unchanged_since = 0;
        node->lost_step = grid->step;
    }
    TELL(grid, "node %u: %s, %s\n", i, lose ? "lost its memory" : "its server was killed", node->up ? "is back" : "is down");
}

static void write_to(struct grid *grid, uint32_t i)
{
    struct node *node = &grid->nodes[i];
    if (!node->up || node->bytes != DECIDE_SERVED || (node->session && node->client != NODES))
        return;
    node->unchanged_since = 0;
    node->write_step = node->write_step ? node->write_step : grid->step;
    grid->written = true;
    TELL(grid, "node %u: was written to\n", i);
}

static void check(const struct grid *grid)
{
    uint32_t moment = 0, snapshots = 0;
    for (uint32_t i = 0; i < grid->count; i++)
        for (uint32_t f = 0; f < FILES; f++)
            snapshots += grid->nodes[i].rounds[f] != 0;
    for (uint32_t i = 0; i < grid->count; i++) {
        const struct node *node = &grid->nodes[i];
        if (node->bytes != DECIDE_SERVED)
            continue;
        assert_true(moment == 0 || node->moment == moment);
        assert_true(node->moment != ZEROS || snapshots == 0);
        moment = node->moment;
    }
}

static void check_end(const struct grid *grid)
{
    uint32_t serving = 0, part = 0, usable = 0, snapshots = 0;
    bool problem;
    for (uint32_t i = 0; i < grid->count; i++) {
        serving += grid->nodes[i].bytes == DECIDE_SERVED;
        part += grid->nodes[i].bytes == DECIDE_PART;
        usable += newest(&grid->nodes[i], &problem) != 0;
        snapshots += problem;
    }
    assert_true(serving > 0 || (!usable && snapshots)); /* else a person has to look at the snapshots */
    assert_true(serving == grid->count || part > 0 || grid->written); /* else a person chooses */
    for (uint32_t i = 0; i < grid->count && grid->same && !grid->written; i++)
        for (uint32_t f = 0; f < FILES; f++)
            assert_true(serving == grid->count || grid->nodes[i].rounds[f] != grid->same || grid->nodes[i].damaged[f]); /* there was nothing to choose */
}

/** All nodes have the bytes of the newest snapshot. */
static void begin_unchanged(struct grid *grid)
{
    for (uint32_t i = 0; i < grid->count; i++)
        for (uint32_t f = 0; f < FILES; f++)
            grid->same = grid->nodes[i].rounds[f] > grid->same ? grid->nodes[i].rounds[f] : grid->same;
    for (uint32_t i = 0; i < grid->count && grid->same; i++)
        grid->nodes[i].moment = grid->nodes[i].unchanged_since = grid->same;
}

static void run(uint64_t number, bool loud)
{
    struct grid grid = {.random = number * 77777, .loud = loud};
    grid.count = 1 + draw(&grid, NODES);
    bool all_at_once = draw(&grid, 2), saved = draw(&grid, 4);
    for (uint32_t i = 0; i < grid.count; i++) {
        struct node *node = &grid.nodes[i];
        *node = (struct node){.up = true, .moment = LIVE, .lost = all_at_once, .bytes = all_at_once ? DECIDE_PART : DECIDE_SERVED};
        for (uint32_t f = 0; f < FILES && saved; f++) {
            node->rounds[f] = draw(&grid, 2) ? FIRST_ROUND + 2 * f + draw(&grid, 2) : 0;
            node->damaged[f] = draw(&grid, 4) == 0;
        }
    }
    uint32_t faults = draw(&grid, FAULTS + 1);
    if (draw(&grid, 2))
        begin_unchanged(&grid);
    bool writes = draw(&grid, 2);
    for (uint32_t step = 0; step < STEPS + QUIET_STEPS; step++) {
        uint32_t i = draw(&grid, grid.count);
        grid.step = step + 1;
        if (step < STEPS && writes && draw(&grid, STEPS / FAULTS) == 0)
            write_to(&grid, draw(&grid, grid.count));
        if (step < STEPS && faults > 0 && draw(&grid, STEPS / FAULTS) == 0) {
            faults--;
            hit(&grid);
        }
        if (step == STEPS)
            for (uint32_t n = 0; n < grid.count; n++)
                grid.nodes[n].up = true;
        if (grid.nodes[i].up && (grid.nodes[i].bytes != DECIDE_SERVED || grid.nodes[i].driver.phase != LOOKING))
            drive(&grid, i);
        check(&grid);
    }
    check_end(&grid);
}

static uint64_t seed;

static void grids_come_back(void **state)
{
    const char *only = getenv("MCOMP_SEED");
    (void)state;
    if (only)
        run(seed = strtoull(only, NULL, 10), true);
    else
        for (seed = 1; seed <= SEEDS; seed++)
            run(seed, false);
}

static int tell_seed(void **state)
{
    (void)state;
    if (seed <= SEEDS)
        fprintf(stderr, "it ended at MCOMP_SEED=%llu\n", (unsigned long long)seed);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test_teardown(grids_come_back, tell_seed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
