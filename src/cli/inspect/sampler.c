/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/sampler.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/parallel.h"
#include "cli/admin/processes.h"
#include "cli/grid_nodes.h"
#include "cli/inspect/node_stats.h"

struct asked {
    struct sampler *sampler;
    struct node_sample *sample;
    bool is_for_leader; /* query the leading snapshot process instead of the nodes */
    double seconds; /* since the look before; 0: there was none */
};

static double rate(uint64_t now, uint64_t before, double seconds)
{
    return seconds > 0 && now >= before ? (double)(now - before) / seconds : 0;
}

/** Returns true if the operation carries an application's call. Only the exceptions are listed, so that every new kind of request counts, even on a node
 *  that is newer than this program. The dashboard in docs/grafana has the same list. */
static bool is_call(const char *operation)
{
    static const char *const exceptions[] = {
        /* upkeep of connections, sessions and names, and the second phase of transactions */
        "unknown", "hello", "impersonate", "open-session", "close-session", "keep-owner", "decide", "resolve", "check-name", "new-region-epoch",
        /* monitoring */
        "status", "stats", "diagnose", "clients", "quotas", "map", "watch", "list-transactions",
        /* administration */
        "end-clients", "recover", "reclaim", "end-copies", "compare-copies", "restore-begin", "restore-data", "restore-end"};
    for (size_t i = 0; i < sizeof exceptions / sizeof *exceptions; i++)
        if (strcmp(exceptions[i], operation) == 0)
            return false;
    return true;
}

/** Sums the latencies and errors of all calls. Returns false if they are unknown. */
static bool ask_latency(const struct asked *asked, struct mcomp_latency *latency, uint64_t *errors)
{
    struct mcomp_error ignored;
    struct node_stats stats = {.list = calloc(NODE_STATS_MAX, sizeof *stats.list)};
    *latency = (struct mcomp_latency){0};
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    if (stats.list)
        status = mcomp_node_stats(asked->sampler->grid, asked->sample->node, stats.list, NODE_STATS_MAX, &stats.count, asked->sampler->timeout_ms,
                                  &ignored);
    bool ok = status == MCOMP_OK;
    asked->sample->is_hidden = status == MCOMP_PERMISSION_DENIED;
    for (size_t i = 0; ok && i < stats.count; i++) {
        if (!is_call(stats.list[i].operation))
            continue;
        mcomp_latency_add(latency, &stats.list[i].latency);
        *errors += stats.list[i].count.errors;
    }
    free(stats.list);
    return ok;
}

/** Operations are counted by their latencies: two answers would count one between them in one interval, and tell its latency in another. */
static void take_latencies(struct asked *asked, double seconds)
{
    struct node_sample *sample = asked->sample;
    struct mcomp_latency all;
    uint64_t errors = 0;
    bool told = ask_latency(asked, &all, &errors);
    if (told && sample->latency_told && seconds > 0) {
        sample->latency = all;
        mcomp_latency_since(&sample->latency, &sample->latency_all);
        uint64_t count = 0;
        for (uint32_t i = 0; i < sample->latency.buckets; i++)
            count += sample->latency.count[i];
        sample->operations = (double)count / seconds;
        sample->errors = rate(errors, sample->errors_all, seconds);
    }
    sample->errors_all = errors;
    sample->latency_all = all;
    sample->latency_told = told;
}

static void take_rates(struct asked *asked, const struct mcomp_node_status *now)
{
    struct node_sample *sample = asked->sample;
    const struct mcomp_node_status *before = &sample->status;
    double seconds = now->process_id == before->process_id && sample->state <= NODE_RESTORING ? asked->seconds : 0;
    sample->operations = rate(node_operations(now), node_operations(before), seconds);
    sample->errors = rate(node_errors(now), node_errors(before), seconds);
    sample->bytes_in = rate(now->bytes_in, before->bytes_in, seconds);
    sample->bytes_out = rate(now->bytes_out, before->bytes_out, seconds);
    sample->transactions = rate(now->transactions_committed, before->transactions_committed, seconds);
    take_latencies(asked, seconds);
}

static void ask_leader(struct sampler *sampler)
{
    struct exchange exchange = {0};
    struct err ignored;
    mcomp__snapshot__v1__response__free_unpacked(sampler->round, NULL);
    sampler->round = NULL;
    enum mcomp_status status = exchange_open_leader(&exchange, sampler->config, NULL, (uint64_t)sampler->timeout_ms * 1000000u, &sampler->round, &ignored);
    sampler->is_round_hidden = status == MCOMP_PERMISSION_DENIED;
    if (status != MCOMP_OK)
        sampler->round = NULL;
    /* A restarted process knows of earlier snapshots only from its directory, which is too costly to read each time. */
    bool needs_files = sampler->round && !sampler->round->round_status->last;
    if (sampler->files && (!needs_files || !sampler->files->round_status->newest)) {
        mcomp__snapshot__v1__response__free_unpacked(sampler->files, NULL);
        sampler->files = NULL;
    }
    if (needs_files && !sampler->files &&
        exchange_ask_round(&exchange, true, exchange_deadline((uint64_t)sampler->timeout_ms * 1000000u), &sampler->files, &ignored) != MCOMP_OK)
        sampler->files = NULL;
    exchange_close(&exchange);
}

static void ask(struct asked *asked)
{
    struct node_sample *sample = asked->sample;
    struct process_state now;
    enum mcomp_status status = process_query(asked->sampler->grid, sample->node, &now, asked->sampler->timeout_ms);
    sample->error = now.error;
    sample->operations = sample->bytes_in = sample->bytes_out = sample->transactions = sample->errors = 0;
    sample->latency = (struct mcomp_latency){0};
    sample->copy = asked->sampler->config->copies > 1 ? now.copy : (struct mcomp_copy_state){0};
    if (status == MCOMP_OK) {
        take_rates(asked, &now.status);
        sample->status = now.status;
        sample->state = now.status.restore_state == MCOMP_RESTORE_STATE_NONE ? NODE_UP : NODE_RESTORING;
    } else {
        sample->state = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED ? NODE_AWAY : NODE_FAILED;
    }
}

static void remember(struct node_sample *sample)
{
    sample->history[sample->history_end] = (float)sample->operations;
    sample->history_end = (sample->history_end + 1) % SAMPLER_HISTORY;
    sample->history_count += sample->history_count < SAMPLER_HISTORY;
}

static void add_up(struct sampler *sampler)
{
    struct node_sample *all = &sampler->all;
    all->state = NODE_UP;
    all->is_hidden = false;
    all->operations = all->bytes_in = all->bytes_out = all->transactions = all->errors = 0;
    all->latency = (struct mcomp_latency){0};
    all->status = (struct mcomp_node_status){0};
    all->copy = (struct mcomp_copy_state){0};
    for (uint32_t i = 0; i < sampler->count; i++) {
        const struct node_sample *node = &sampler->nodes[i];
        all->state = node->state > all->state ? node->state : all->state;
        if (node->state > NODE_RESTORING)
            continue;
        if (node->copy.copies && (!all->copy.copies || node->copy.copies < all->copy.copies)) {
            all->copy.role = MCOMP_COPY_ROLE_PRIMARY;
            all->copy.copies = node->copy.copies;
        }
        all->is_hidden |= node->is_hidden;
        all->operations += node->operations;
        all->bytes_in += node->bytes_in;
        all->bytes_out += node->bytes_out;
        all->transactions += node->transactions;
        all->errors += node->errors;
        all->status.connections += node->status.connections;
        all->status.prepared += node->status.prepared;
        mcomp_latency_add(&all->latency, &node->latency);
    }
}

static void sample_node(void *arg, uint32_t node)
{
    struct asked asked = *(const struct asked *)arg;
    asked.sample = &asked.sampler->nodes[node];
    asked.sample->node = node;
    ask(&asked);
    remember(asked.sample);
}

/** run_parallel() callback: samples all nodes, or asks the leading snapshot process. */
static void *run_look(void *arg)
{
    struct asked *asked = arg;
    struct sampler *sampler = asked->sampler;
    if (asked->is_for_leader)
        ask_leader(sampler);
    else
        sampler->count = grid_nodes_query_all(sampler->grid, sampler->config, sampler->timeout_ms, sample_node, asked);
    return NULL;
}

void sampler_look(struct sampler *sampler)
{
    uint64_t now_ns = clock_mono_ns();
    struct asked asked[] = {{.sampler = sampler, .seconds = sampler->looked_ns ? (double)(now_ns - sampler->looked_ns) / 1e9 : 0},
                            {.sampler = sampler, .is_for_leader = true}};
    run_parallel(run_look, asked, sizeof *asked, sizeof asked / sizeof *asked);
    json_decref(sampler->view);
    sampler->view = view_poller_get(sampler->poller, sampler->needs_view);
    add_up(sampler);
    remember(&sampler->all);
    sampler->looked_ns = now_ns;
}

bool sampler_open(struct sampler *sampler, const struct cli *cli, struct mcomp *grid, const struct config *config)
{
    *sampler = (struct sampler){.grid = grid, .config = config, .timeout_ms = cli_timeout_ms(cli), .count = mcomp_nodes(grid)};
    sampler->nodes = calloc(GRID_NODES_MAX, sizeof *sampler->nodes);
    sampler->poller = view_poller_start(cli, grid, config);
    return sampler->nodes && sampler->poller;
}

void sampler_close(struct sampler *sampler)
{
    mcomp__snapshot__v1__response__free_unpacked(sampler->round, NULL);
    mcomp__snapshot__v1__response__free_unpacked(sampler->files, NULL);
    view_poller_stop(sampler->poller);
    json_decref(sampler->view);
    free(sampler->nodes);
}

const char *node_state_name(enum node_state state)
{
    static const char *const names[] = {"up", "restoring", "unreachable", "failed"};
    return names[state];
}
