/* SPDX-License-Identifier: Apache-2.0 */
/** Seeded simulation of grids whose nodes lose their memory, crash and restart at any step of a recovery. Each node
 *  polls the others one by one, so it may decide on stale information. Servers follow the rules in
 *  docs/reference/protocol.md, "Restoring". In some runs the nodes start unchanged since the newest snapshot, and are
 *  written to occasionally.
 *
 *  Invariants at each step: all served data has the same version; recovery never modifies served data; zeros are served
 *  only if no snapshot exists; and if a node is restored while others serve, their first write is later than its loss.
 *
 *  Once the faults stop, the grid must end up serving, unless an operator has to decide. MCOMP_SEED=N runs one seed and
 *  traces each step. */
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
#define FAULTS 6u         /* maximum number of faults per run */
#define STEPS 400u        /* steps with faults */
#define QUIET_STEPS 3000u /* steps without faults */
#define LIVE 1u           /* version of the data that was served before any loss */
#define ZEROS 2u
#define FIRST_ROUND 10u /* versions from here on are snapshot rounds */

/** State of a node's recovery thread. */
struct recovery_thread {
    enum { POLLING, FINDING, BEGINNING, CHECKING, STORING, COMPLETING, SERVING } phase;
    bool is_partial; /* other nodes are serving: restore just those in `only`, provided that the rest are unchanged */
    bool only[NODES];
    uint32_t at; /* index of the node being processed */
    uint64_t id;
    uint32_t version;
    struct decide_node seen[NODES];
};

struct node {
    bool up;
    bool lost;
    enum decide_data_state bytes;
    uint64_t restore_id;
    uint32_t version;               /* version of the node's data, if it is consistent */
    uint32_t unchanged_since;       /* round of the snapshot with identical data, or 0 */
    uint32_t lost_step, write_step; /* steps of the last memory loss and of the first write since the snapshot, or 0 */
    uint64_t session;               /* ID of the restore in progress on this server, or 0 */
    uint32_t client;                /* node whose thread owns the session, or NODES if it has disconnected */
    uint32_t rounds[FILES];         /* snapshots on the node's disk; 0 is an empty slot */
    bool damaged[FILES], found_damaged[FILES];
    struct recovery_thread driver;
};

struct grid {
    struct node nodes[NODES];
    uint32_t count;
    uint64_t random, ids;
    uint32_t step;
    uint32_t initial_round; /* round of the newest snapshot if all nodes matched it initially, or 0 */
    bool written;
    bool verbose;
};

static uint32_t random_below(struct grid *grid, uint32_t below)
{
    grid->random = grid->random * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(grid->random >> 33) % below;
}

#define TRACE(grid, ...) ((grid)->verbose ? (void)printf(__VA_ARGS__) : (void)0)

/* ---- servers ---- */

static void disconnect_client(struct grid *grid, uint32_t client)
{
    for (uint32_t i = 0; i < grid->count; i++)
        if (grid->nodes[i].session && grid->nodes[i].client == client)
            grid->nodes[i].client = NODES;
}

static void restart_driver(struct grid *grid, uint32_t node)
{
    disconnect_client(grid, node);
    grid->nodes[node].driver = (struct recovery_thread){0};
}

static bool begin_restore(struct node *node, uint64_t id, uint32_t client)
{
    if (!node->up || node->bytes == DECIDE_SERVED || (node->session && node->client != NODES && node->session != id))
        return false;
    node->session = id;
    node->client = client;
    return true;
}

static bool store(struct node *node, uint64_t id, uint32_t version)
{
    if (!node->up || node->session != id)
        return false;
    assert_int_not_equal(node->bytes, DECIDE_SERVED);
    node->bytes = DECIDE_PARTIAL;
    node->restore_id = id;
    node->version = version;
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
    if (!node->up || node->restore_id != id || node->bytes == DECIDE_PARTIAL || (node->session && node->session != id))
        return false;
    if (node->bytes != DECIDE_SERVED) {
        node->unchanged_since = node->version >= FIRST_ROUND ? node->version : 0;
        node->write_step = 0;
    }
    node->bytes = DECIDE_SERVED;
    node->lost = false;
    node->session = 0;
    return true;
}

/** Checks a node that recovered while others were serving: their first write since the snapshot must be later than its
 *  loss. */
static void check_partial_restore(const struct grid *grid, const struct node *node, const bool *only)
{
    for (uint32_t i = 0; i < grid->count; i++)
        if (!only[i] && grid->nodes[i].bytes == DECIDE_SERVED)
            assert_true(grid->nodes[i].write_step == 0 || grid->nodes[i].write_step > node->lost_step);
}

/* ---- recovery threads ---- */

static uint32_t newest_snapshot(const struct node *node, bool *problem)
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

/** If the serving nodes are unchanged since the newest snapshot, tells the node that holds it to restore the lost
 *  ones. */
static void request_partial_restore(struct grid *grid, const struct decide_node *seen)
{
    uint32_t holder;
    bool problem;
    if (!decide_all_unchanged(seen, grid->count, &holder))
        return;
    struct node *node = &grid->nodes[holder];
    if (!node->up || node->driver.phase != POLLING || newest_snapshot(node, &problem) != seen[holder].snapshot_round)
        return;
    node->driver = (struct recovery_thread){
        .phase = FINDING, .is_partial = true, .id = ++grid->ids, .version = seen[holder].snapshot_round};
    TRACE(grid, "node %u: to bring %u, as restore %u\n", holder, node->driver.version, (unsigned)node->driver.id);
}

static void poll_next_node(struct grid *grid, uint32_t self)
{
    struct recovery_thread *driver = &grid->nodes[self].driver;
    const struct node *node = &grid->nodes[driver->at];
    bool problem = false;
    driver->seen[driver->at] =
        (struct decide_node){.answered = node->up,
                             .lost = node->lost,
                             .restoring = node->session && node->client != NODES,
                             .data_state = node->bytes,
                             .restore_id = node->restore_id,
                             .unchanged_since = node->bytes == DECIDE_SERVED ? node->unchanged_since : 0,
                             .snapshot_round = newest_snapshot(node, &problem)};
    driver->seen[driver->at].has_snapshot_problem = problem;
    if (++driver->at < grid->count)
        return;
    struct decision decision = decide_accept_loss(decide(driver->seen, grid->count, self), self);
    uint64_t id = driver->seen[self].restore_id;
    struct recovery_thread before = *driver;
    *driver = (struct recovery_thread){0};
    if (decision.step == DECIDE_ASK_OPERATOR)
        request_partial_restore(grid, before.seen);
    if (decision.step == DECIDE_FINISH)
        *driver = (struct recovery_thread){.phase = SERVING, .id = id};
    if (decision.step == DECIDE_RESTORE || decision.step == DECIDE_START_EMPTY)
        *driver = (struct recovery_thread){
            .phase = BEGINNING,
            .id = ++grid->ids,
            .version = decision.step == DECIDE_START_EMPTY ? ZEROS : newest_snapshot(&grid->nodes[self], &problem)};
    if (driver->phase != POLLING)
        TRACE(grid, "node %u: step %d, restore %u of moment %u\n", self, (int)decision.step, (unsigned)driver->id,
              driver->version);
}

/** Returns true if the snapshot being restored turns out to be damaged, and records that. */
static bool is_damaged(struct grid *grid, uint32_t self)
{
    struct node *node = &grid->nodes[self];
    bool damaged = false;
    for (uint32_t i = 0; i < FILES; i++)
        if (node->rounds[i] == node->driver.version && node->damaged[i])
            damaged = node->found_damaged[i] = true;
    return damaged;
}

static bool is_unchanged(const struct node *node, uint32_t version)
{
    const struct decide_node reported = {.answered = node->up,
                                         .restoring = node->session && node->client != NODES,
                                         .data_state = node->bytes,
                                         .unchanged_since = node->bytes == DECIDE_SERVED ? node->unchanged_since : 0};
    return decide_node_is_unchanged(&reported, version);
}

/** Performs the current restore phase on the current node. Returns false if it fails. */
static bool run_restore_step(struct grid *grid, uint32_t self)
{
    struct recovery_thread *driver = &grid->nodes[self].driver;
    struct node *node = &grid->nodes[driver->at];
    bool ok = true;
    if (driver->phase == FINDING) {
        driver->only[driver->at] = node->up && node->lost && node->bytes != DECIDE_SERVED;
        return true;
    }
    if (driver->phase == CHECKING)
        return !driver->is_partial || driver->only[driver->at] || is_unchanged(node, driver->version);
    if (driver->is_partial && !driver->only[driver->at])
        return true;
    switch (driver->phase) {
    case BEGINNING:
        ok = begin_restore(node, driver->id, self);
        break;
    case STORING:
        ok = store(node, driver->id, driver->version) && !(driver->at == grid->count - 1 && is_damaged(grid, self));
        break;
    case COMPLETING:
        ok = complete(node, driver->id);
        break;
    default:
        ok = serve(node, driver->id);
        if (ok && driver->is_partial)
            check_partial_restore(grid, node, driver->only);
        break;
    }
    return ok;
}

static void step_driver(struct grid *grid, uint32_t self)
{
    struct recovery_thread *driver = &grid->nodes[self].driver;
    if (driver->phase == POLLING) {
        poll_next_node(grid, self);
        return;
    }
    bool ok = run_restore_step(grid, self);
    if (!ok || (driver->at == grid->count - 1 && driver->phase == SERVING)) {
        TRACE(grid, "node %u: %s in phase %d at node %u\n", self, ok ? "done" : "refused", (int)driver->phase,
              driver->at);
        restart_driver(grid, self);
    } else if (++driver->at == grid->count) {
        driver->at = 0;
        driver->phase++;
    }
}

/* ---- faults ---- */

static void inject_fault(struct grid *grid)
{
    uint32_t i = random_below(grid, grid->count);
    struct node *node = &grid->nodes[i];
    bool lose = random_below(grid, 2);
    restart_driver(grid, i);
    node->session = 0;
    node->up = random_below(grid, 2);
    if (lose) {
        node->lost = true;
        node->bytes = DECIDE_PARTIAL;
        node->restore_id = 0;
        node->unchanged_since = 0;
        node->lost_step = grid->step;
    }
    TRACE(grid, "node %u: %s, %s\n", i, lose ? "lost its memory" : "its server was killed",
          node->up ? "is back" : "is down");
}

static void write_to(struct grid *grid, uint32_t i)
{
    struct node *node = &grid->nodes[i];
    if (!node->up || node->bytes != DECIDE_SERVED || (node->session && node->client != NODES))
        return;
    node->unchanged_since = 0;
    node->write_step = node->write_step ? node->write_step : grid->step;
    grid->written = true;
    TRACE(grid, "node %u: was written to\n", i);
}

static void check_invariants(const struct grid *grid)
{
    uint32_t version = 0, snapshots = 0;
    for (uint32_t i = 0; i < grid->count; i++)
        for (uint32_t f = 0; f < FILES; f++)
            snapshots += grid->nodes[i].rounds[f] != 0;
    for (uint32_t i = 0; i < grid->count; i++) {
        const struct node *node = &grid->nodes[i];
        if (node->bytes != DECIDE_SERVED)
            continue;
        assert_true(version == 0 || node->version == version);
        assert_true(node->version != ZEROS || snapshots == 0);
        version = node->version;
    }
}

static void check_end(const struct grid *grid)
{
    uint32_t serving = 0, part = 0, usable = 0, snapshots = 0;
    bool problem;
    for (uint32_t i = 0; i < grid->count; i++) {
        serving += grid->nodes[i].bytes == DECIDE_SERVED;
        part += grid->nodes[i].bytes == DECIDE_PARTIAL;
        usable += newest_snapshot(&grid->nodes[i], &problem) != 0;
        snapshots += problem;
    }
    assert_true(serving > 0 || (!usable && snapshots)); /* the grid serves, unless all snapshots are damaged */
    /* only an operator's decision may be outstanding */
    assert_true(serving == grid->count || part > 0 || grid->written);
    for (uint32_t i = 0; i < grid->count && grid->initial_round && !grid->written; i++)
        for (uint32_t f = 0; f < FILES; f++)
            /* an unchanged grid needs no operator */
            assert_true(serving == grid->count || grid->nodes[i].rounds[f] != grid->initial_round ||
                        grid->nodes[i].damaged[f]);
}

/** Starts all nodes with the data of the newest snapshot. */
static void start_unchanged(struct grid *grid)
{
    for (uint32_t i = 0; i < grid->count; i++)
        for (uint32_t f = 0; f < FILES; f++)
            grid->initial_round =
                grid->nodes[i].rounds[f] > grid->initial_round ? grid->nodes[i].rounds[f] : grid->initial_round;
    for (uint32_t i = 0; i < grid->count && grid->initial_round; i++)
        grid->nodes[i].version = grid->nodes[i].unchanged_since = grid->initial_round;
}

static void simulate(uint64_t number, bool verbose)
{
    struct grid grid = {.random = number * 77777, .verbose = verbose};
    grid.count = 1 + random_below(&grid, NODES);
    bool all_at_once = random_below(&grid, 2), saved = random_below(&grid, 4);
    for (uint32_t i = 0; i < grid.count; i++) {
        struct node *node = &grid.nodes[i];
        *node = (struct node){
            .up = true, .version = LIVE, .lost = all_at_once, .bytes = all_at_once ? DECIDE_PARTIAL : DECIDE_SERVED};
        for (uint32_t f = 0; f < FILES && saved; f++) {
            node->rounds[f] = random_below(&grid, 2) ? FIRST_ROUND + 2 * f + random_below(&grid, 2) : 0;
            node->damaged[f] = random_below(&grid, 4) == 0;
        }
    }
    uint32_t faults = random_below(&grid, FAULTS + 1);
    if (random_below(&grid, 2))
        start_unchanged(&grid);
    bool writes = random_below(&grid, 2);
    for (uint32_t step = 0; step < STEPS + QUIET_STEPS; step++) {
        uint32_t i = random_below(&grid, grid.count);
        grid.step = step + 1;
        if (step < STEPS && writes && random_below(&grid, STEPS / FAULTS) == 0)
            write_to(&grid, random_below(&grid, grid.count));
        if (step < STEPS && faults > 0 && random_below(&grid, STEPS / FAULTS) == 0) {
            faults--;
            inject_fault(&grid);
        }
        if (step == STEPS)
            for (uint32_t n = 0; n < grid.count; n++)
                grid.nodes[n].up = true;
        if (grid.nodes[i].up && (grid.nodes[i].bytes != DECIDE_SERVED || grid.nodes[i].driver.phase != POLLING))
            step_driver(&grid, i);
        check_invariants(&grid);
    }
    check_end(&grid);
}

static uint64_t seed;

static void grids_recover_from_random_faults(void **state)
{
    const char *only = getenv("MCOMP_SEED");
    (void)state;
    if (only)
        simulate(seed = strtoull(only, NULL, 10), true);
    else
        for (seed = 1; seed <= SEEDS; seed++)
            simulate(seed, false);
}

static int print_failing_seed(void **state)
{
    (void)state;
    if (seed <= SEEDS)
        fprintf(stderr, "it ended at MCOMP_SEED=%llu\n", (unsigned long long)seed);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test_teardown(grids_recover_from_random_faults, print_failing_seed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
