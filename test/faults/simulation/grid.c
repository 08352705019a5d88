/* SPDX-License-Identifier: Apache-2.0 */
/** Shared driver of sim_rounds and sim_txn. Simulates one grid per seed and prints totals. */
#include <inttypes.h>

#include "faults/simulation/world.h"

static const struct mistake mistakes[] = {
#define MISTAKE(name, verdict, text) {#name, text, VERDICT_##verdict},
    BREAKS(MISTAKE)
#undef MISTAKE
        {NULL, NULL, VERDICT_SOUND},
};

static struct world world;
static struct statistics sum;
static bool with_transactions;

static void add_statistics(const struct statistics *one)
{
    sum.events += one->events;
    sum.rounds += one->rounds;
    sum.done += one->done;
    sum.refused_cuts += one->refused_cuts;
    sum.leases += one->leases;
    sum.redone += one->redone;
    sum.busy += one->busy;
    sum.old += one->old;
    sum.writes += one->writes;
    sum.committed += one->committed;
    sum.aborted += one->aborted;
    sum.unknown += one->unknown;
    sum.resolved += one->resolved;
    sum.collected += one->collected;
    sum.pushed += one->pushed;
    if (one->calm_ns_longest > sum.calm_ns_longest)
        sum.calm_ns_longest = one->calm_ns_longest;
}

static enum verdict run(uint64_t seed, uint32_t mistake, FILE *trace, const char **finding)
{
    enum verdict verdict = world_run(&world, with_transactions, seed, (enum broken)mistake, trace);
    add_statistics(&world.statistics);
    *finding = world.finding;
    return verdict;
}

static void print_totals(uint64_t seeds)
{
    printf("seeds=%" PRIu64 " events=%" PRIu64 " writes=%" PRIu64 " rounds=%" PRIu64 " done=%" PRIu64
           " refused_cuts=%" PRIu64 " opened_without_cut=%" PRIu64 " busy=%" PRIu64 " old=%" PRIu64
           " writes_redone=%" PRIu64 " longest_until_done_s=%.1f\n",
           seeds, sum.events, sum.writes, sum.rounds, sum.done, sum.refused_cuts, sum.leases, sum.busy, sum.old,
           sum.redone, (double)sum.calm_ns_longest / 1e9);
    if (sum.committed > 0)
        printf("transactions: committed=%" PRIu64 " aborted=%" PRIu64 " unknown=%" PRIu64 " resolved=%" PRIu64
               " sessions_collected=%" PRIu64 " commits_pushed=%" PRIu64 "\n",
               sum.committed, sum.aborted, sum.unknown, sum.resolved, sum.collected, sum.pushed);
    world_free(&world);
}

int grid_main(int argc, char **argv, const char *name, bool transactions, uint64_t seeds)
{
    with_transactions = transactions;
    return simulation_main(
        argc, argv,
        &(struct simulation){
            .name = name,
            .about =
                "Runs grids of 3 to 7 nodes through rounds, crashes, lost and late messages, one grid for each seed, and judges every\n"
                "round that is declared done. ",
            .seeds = seeds,
            .mistakes = mistakes,
            .run = run,
            .end = print_totals,
        });
}
