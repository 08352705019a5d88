/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp top: what the grid does now. */
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/inspect/copies.h"
#include "cli/inspect/top_screen.h"
#include "cli/interrupt.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "cli/output/screen.h"
#include "cli/snapshot/snapshot.h"
#include "client/conn/discover_snapd.h"

#define SESSIONS 256u
#define HEAD_EVERY 20u /* lines */
#define INTERVAL_LEAST_NS UINT64_C(100000000)

struct top_settings {
    uint64_t interval_ns, count;
    bool plain;
};

static const struct top_settings defaults = {.interval_ns = UINT64_C(1000000000)};

static const struct arg_spec options[] = {
    {.name = "interval", .letter = 'i', .kind = ARG_DURATION, .value = "TIME", .offset = offsetof(struct top_settings, interval_ns),
     .help = "time between updates; default 1s"},
    {.name = "count", .letter = 'n', .kind = ARG_COUNT, .value = "N", .min = 1, .max = UINT32_MAX, .offset = offsetof(struct top_settings, count),
     .help = "stop after N updates"},
    {.name = "plain", .kind = ARG_FLAG, .offset = offsetof(struct top_settings, plain), .help = "print a line per update, even on a terminal"},
};

static void print_line(const struct sampler *sampler, uint64_t look)
{
    const struct node_sample *all = &sampler->all;
    char in[TOP_RATE_BYTES], out[TOP_RATE_BYTES], p50[UNITS_TEXT_BYTES], p99[UNITS_TEXT_BYTES], operations[OUTPUT_COUNT_BYTES];
    char when[16], snapshot[512];
    time_t now = time(NULL);
    struct tm tm;
    uint32_t up = 0;
    for (uint32_t i = 0; i < sampler->count; i++)
        up += sampler->nodes[i].state == NODE_UP;
    strftime(when, sizeof when, "%H:%M:%S", localtime_r(&now, &tm));
    top_snapshot_text(sampler, snapshot, sizeof snapshot);
    if (look % HEAD_EVERY == 0)
        printf("TIME      NODES UP     OPS/S         IN/S        OUT/S      P50      P99  CONNS  SNAPSHOT\n");
    printf("%s  %3" PRIu32 " of %-3" PRIu32 "  ", when, up, sampler->count);
    if (all->is_hidden)
        printf("%-59s", "not shown: needs the right monitor");
    else
        printf("%8s %12s %12s %8s %8s %6" PRIu32, output_count((uint64_t)all->operations, operations), top_rate_text(all->bytes_in, in),
               top_rate_text(all->bytes_out, out), top_latency_text(all, 50, p50), top_latency_text(all, 99, p99), all->status.connections);
    printf("  %s\n", snapshot + sizeof "snapshot: " - 1);
}

/** Warns when the grid's health or its first cause changes, since the columns do not show a lost machine. */
static void warn_of_health(const struct cli *cli, const struct sampler *sampler, char *last, size_t capacity)
{
    const char *state, *text, *kind;
    char now[64] = "";
    if (json_unpack(sampler->view, "{s:{s:s, s:s, s:[{s:s}]}}", "health", "state", &state, "text", &text, "causes", "kind", &kind) == 0) {
        snprintf(now, sizeof now, "%s %s", state, kind);
        if (strcmp(now, last) != 0)
            cli_message(cli, "warning: %s", text);
    }
    snprintf(last, capacity, "%s", now);
}

static json_t *sample_json(const struct node_sample *sample)
{
    json_t *object = json_pack("{s:i, s:s, s:f, s:f, s:f, s:f, s:f, s:o, s:o, s:i, s:i}", "node", (int)sample->node, "state", node_state_name(sample->state),
                     "operations_per_s", sample->operations, "bytes_in_per_s", sample->bytes_in, "bytes_out_per_s", sample->bytes_out, "transactions_per_s",
                     sample->transactions, "errors_per_s", sample->errors, "p50_ns", output_json_number(mcomp_latency_percentile(&sample->latency, 50)),
                     "p99_ns", output_json_number(mcomp_latency_percentile(&sample->latency, 99)), "connections", (int)sample->status.connections,
                     "prepared", (int)sample->status.prepared);
    if (sample->state <= NODE_RESTORING) {
        json_object_set_new(object, "process_id", output_json_number(sample->status.process_id));
        json_object_set_new(object, "uptime_ms", output_json_number(sample->status.uptime_ms));
    }
    copies_add_json(object, &sample->copy);
    if (sample->is_hidden)
        json_object_set_new(object, "partial", json_true());
    return object;
}

/** One object a line. */
static bool print_json(const struct sampler *sampler)
{
    json_t *nodes = json_array();
    for (uint32_t i = 0; nodes && i < sampler->count; i++)
        json_array_append_new(nodes, sample_json(&sampler->nodes[i]));
    json_t *snapshot = sampler->round ? snapshot_status_json(sampler->config, sampler->round->round_status) : json_null();
    json_t *document = json_pack("{s:o, s:o, s:o, s:o, s:o, s:O?}", "time_ns", output_json_number(clock_utc_ns()), "nodes", nodes, "snapshot", snapshot,
                                 "p50_ns", output_json_number(mcomp_latency_percentile(&sampler->all.latency, 50)), "p99_ns",
                                 output_json_number(mcomp_latency_percentile(&sampler->all.latency, 99)), "grid", sampler->view);
    return output_json_line(document, stdout);
}

/** Wait for the next look. false: a signal, or nobody reads our output any more. */
static bool wait_for_look(const struct sampler *sampler, uint64_t interval_ns, struct interrupt *interrupt)
{
    for (;;) {
        uint64_t now_ns = clock_mono_ns(), next_ns = sampler->looked_ns + interval_ns;
        struct pollfd fds[] = {{.fd = interrupt->fd, .events = POLLIN}, {.fd = STDOUT_FILENO, .events = 0}};
        int ready = poll(fds, 2, next_ns > now_ns ? (int)((next_ns - now_ns) / 1000000u) + 1 : 0);
        if (ready == 0)
            return true;
        if (ready > 0)
            return !interrupt_take(interrupt) && !(fds[1].revents & OUT_GONE);
        if (errno != EINTR)
            return false;
    }
}

static enum cli_exit print_all(const struct cli *cli, struct sampler *sampler, const struct top_settings *settings)
{
    struct interrupt interrupt;
    struct err err;
    if (interrupt_open(&interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum cli_exit code = CLI_DONE;
    sampler_look(sampler); /* rates need two looks */
    sampler->needs_view = settings->count != 0;
    char last_cause[64] = "";
    for (uint64_t look = 0; code == CLI_DONE && (settings->count == 0 || look < settings->count); look++) {
        if (!wait_for_look(sampler, settings->interval_ns, &interrupt)) {
            code = interrupt.taken ? CLI_INTERRUPTED : cli_end_by_sigpipe();
            break;
        }
        sampler_look(sampler);
        bool printed = true;
        if (cli->json)
            printed = print_json(sampler);
        else
            print_line(sampler, look);
        if (!cli->json)
            warn_of_health(cli, sampler, last_cause, sizeof last_cause);
        code = printed ? cli_finish_output(cli, CLI_DONE) : CLI_FAILED; /* main() says why */
    }
    interrupt_close(&interrupt);
    return code;
}

/** Fails if no node contributed to the last sample, whose zeros then mean nothing. */
static enum cli_exit check_last_sample(const struct cli *cli, const struct sampler *sampler)
{
    for (uint32_t i = 0; i < sampler->count; i++)
        if (sampler->nodes[i].state == NODE_UP || sampler->nodes[i].state == NODE_RESTORING)
            return CLI_DONE;
    return cli_quit(cli, sampler->nodes[0].state == NODE_AWAY ? CLI_UNREACHABLE : CLI_FAILED, "%s", sampler->nodes[0].error.text);
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct top_settings *settings = opaque;
    struct mcomp *grid;
    struct config config;
    struct sampler sampler;
    if (settings->interval_ns < INTERVAL_LEAST_NS)
        return cli_quit(cli, CLI_USAGE, "--interval: must be at least 100ms");
    if (cli_open(cli, SESSIONS, &grid) != MCOMP_OK)
        return CLI_FAILED;
    enum cli_exit code = CLI_FAILED;
    if (snapshot_configure(cli, &config) == MCOMP_OK) {
        if (cli->connect)
            (void)!discover_snapd_addresses(grid, &config, NULL);
        if (!sampler_open(&sampler, cli, grid, &config))
            cli_message(cli, "out of memory");
        else if (!settings->plain && !cli->json && screen_possible(cli))
            code = top_screen(cli, &sampler, settings->interval_ns, settings->count);
        else
            code = print_all(cli, &sampler, settings);
        if (code == CLI_DONE && settings->count)
            code = check_last_sample(cli, &sampler);
        sampler_close(&sampler);
        config_free(&config);
    }
    mcomp_close(grid);
    return code;
}

const struct command command_top = {
    .name = "top",
    .timeout_ms = 2000,
    .summary = "show live rates and latencies of all nodes",
    .description = "Show, every second: health and machines, each node's calls, bytes and latencies,\n"
                   "connections, transactions, and the progress of the current snapshot or the age\n"
                   "of the last one. On a terminal it runs in full screen, with keys to sort, pause\n"
                   "and scroll; otherwise it prints a line each time, or an object with --json.",
    .examples = "  mcomp top\n"
                "  mcomp top --interval 10s | tee -a load.log\n"
                "  mcomp --json top -n 1 | jq '.nodes[] | {node, operations_per_s, p99_ns}'",
    .options = ARG_TABLE(options),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run = run,
};
