/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp bench: how fast is this grid? */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>

#include "base/limits.h"
#include "base/units.h"
#include "cli/bench/bench_local.h"
#include "cli/bench/bench_txn.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/overwrite.h"
#include "cli/place.h"
#include "cli/protection.h"

#define DEPTH_MAX 65536u
#define CONNECTIONS_MAX 4096u
#define THREADS_MAX 256u
#define SIZE_DEFAULT 64u
#define BUFFERS_MAX (UINT64_C(4) << 30) /* bytes of all operations under way */
#define DURATION_MAX_NS UINT64_C(86400000000000)

struct bench_settings {
    unsigned op;
    uint64_t size, depth, connections, threads, duration_ns, span;
    struct arg_place at;
    bool force;
};

static const struct bench_settings defaults = {
    .op = BENCH_READ, .size = SIZE_DEFAULT, .depth = 1, .connections = 1, .threads = 1, .duration_ns = UINT64_C(3000000000), .span = ARG_ALL,
};

static const struct arg_spec options[] = {
    {.name = "op", .kind = ARG_CHOICE, .value = "read|write|add|mixed|txn|txn2|mcas", .offset = offsetof(struct bench_settings, op),
     .help = "operation; default read. All others OVERWRITE the\n"
             "range. mixed: 80 % reads, 20 % writes. txn: a\n"
             "transaction that compares, reads and writes 8 bytes;\n"
             "txn2: the same on two nodes; mcas: compare and set\n"
             "two words of 8 bytes"},
    {.name = "size", .kind = ARG_BYTES, .value = "BYTES", .offset = offsetof(struct bench_settings, size),
     .help = "bytes per operation; default 64. add always uses 8,\n"
             "transactions 64"},
    {.name = "depth", .kind = ARG_COUNT, .value = "D", .offset = offsetof(struct bench_settings, depth), .min = 1, .max = DEPTH_MAX,
     .help = "operations in progress on each connection; default 1"},
    {.name = "connections", .kind = ARG_COUNT, .value = "C", .offset = offsetof(struct bench_settings, connections), .min = 1, .max = CONNECTIONS_MAX,
     .help = "connections to each node; default 1"},
    {.name = "threads", .kind = ARG_COUNT, .value = "T", .offset = offsetof(struct bench_settings, threads), .min = 1, .max = THREADS_MAX,
     .help = "threads that share the connections; default 1"},
    {.name = "seconds", .kind = ARG_SECONDS, .value = "S", .offset = offsetof(struct bench_settings, duration_ns),
     .help = "duration, after a warm-up of 0.2 s; default 3"},
    {.name = "address", .kind = ARG_PLACE, .value = "ADDR", .offset = offsetof(struct bench_settings, at),
     .help = "start of the range, or NAME or NAME+OFFSET of a\nregion; default 0"},
    {.name = "span", .kind = ARG_LENGTH, .value = "LEN", .offset = offsetof(struct bench_settings, span),
     .help = "length of the range; default all: to the end of the\n"
             "grid or region. Equal to --size: always the same\n"
             "address"},
    PROTECTION_FORCE_OPTION(struct bench_settings),
};

static const char *const op_names[] = {"read", "write", "add", "mixed", "txn", "txn2", "mcas"};

static uint64_t size_of(const struct bench_settings *settings)
{
    if (bench_is_txn((enum bench_op)settings->op))
        return BENCH_TXN_BYTES;
    return settings->op == BENCH_ADD ? ATOMIC_WORD_BYTES : settings->size;
}

/** Do the settings fit together? Tells what does not. */
static bool check_settings(const struct cli *cli, const struct bench_settings *settings)
{
    uint64_t size = size_of(settings);
    if (size == 0 || size > settings->span)
        cli_message(cli, "--size %" PRIu64 ": must be from 1 byte to --span", size);
    else if (settings->op == BENCH_ADD && settings->at.address % ATOMIC_WORD_BYTES != 0)
        cli_message(cli, "--address 0x%" PRIx64 ": must be a multiple of 8 for --op add", settings->at.address);
    else if (settings->threads > settings->connections)
        cli_message(cli, "--threads %" PRIu64 ": each thread needs a connection: give --connections %" PRIu64 " or more", settings->threads,
                    settings->threads);
    else if (settings->duration_ns == 0 || settings->duration_ns > DURATION_MAX_NS)
        cli_message(cli, "--seconds: must be more than 0 and at most 86400");
    else if (size > BUFFERS_MAX / settings->depth / settings->connections)
        cli_message(cli, "%" PRIu64 " bytes x depth %" PRIu64 " x %" PRIu64 " connections need more than 4 GiB of buffers: reduce one of them", size,
                    settings->depth, settings->connections);
    else
        return true;
    return false;
}

/** Transactions use few places, and those of two nodes have the others on the next node. false: there is none. */
static bool fit_txn(const struct cli *cli, const struct mcomp *grid, struct bench_plan *plan)
{
    uint64_t segment = mcomp_segment_size(grid), left = segment - plan->address % segment;
    plan->places = plan->places < BENCH_TXN_PLACES_MAX ? plan->places : BENCH_TXN_PLACES_MAX;
    if (plan->op != BENCH_TXN2)
        return true;
    if (plan->region) { /* the second half of each transaction is one segment further */
        uint64_t room = mcomp_region_info(plan->region)->bytes - place_offset(plan->region, plan->address);
        if (room < segment + BENCH_TXN_BYTES) {
            (void)cli_quit(cli, CLI_FAILED, "--op txn2 would write beyond the region: use one that is longer than segment_size");
            return false;
        }
        left = left < room - segment ? left : room - segment;
    }
    if (left / BENCH_TXN_BYTES < plan->places)
        plan->places = left / BENCH_TXN_BYTES;
    if (plan->places > 0 && plan->address / segment + 1 < mcomp_total_nodes(grid))
        return true;
    struct err err;
    (void)err_set(&err, MCOMP_OUT_OF_RANGE, "--op txn2 needs another node after the one at --address, and at least %u bytes from there to the end of that one",
                  BENCH_TXN_BYTES);
    (void)cli_fail_err(cli, &err);
    return false;
}

/** Fill the plan from checked settings; false when the range does not fit the grid, which is told. */
static bool make_plan(const struct cli *cli, struct mcomp *grid, const struct bench_settings *settings, struct bench_plan *plan)
{
    uint64_t size = size_of(settings), span = settings->span;
    struct arg_place at = settings->at;
    if (place_open(cli, grid, &at, &span, &plan->region) != CLI_DONE)
        return false;
    if (size > span) {
        struct err err;
        (void)err_set(&err, MCOMP_OUT_OF_RANGE, "--size %" PRIu64 ": only %" PRIu64 " bytes are left from --address on", size, span);
        (void)cli_fail_err(cli, &err);
        return false;
    }
    *plan = (struct bench_plan){
        .op = (enum bench_op)settings->op,
        .region = plan->region,
        .size = size,
        .address = at.address,
        .places = span / size,
        .duration_ns = settings->duration_ns,
        .depth = (uint32_t)settings->depth,
        .connections = (uint32_t)settings->connections,
        .threads = (uint32_t)settings->threads,
        .timeout_ms = cli_timeout_ms(cli),
        .synchronous = settings->depth == 1 && settings->connections == 1,
        .show_time = cli->err_terminal,
    };
    return !bench_is_txn(plan->op) || fit_txn(cli, grid, plan);
}

#define OTHER_DESCRIPTORS 32u /* standard ones, signals, and what else a program has open */
#define QUEUE_DESCRIPTORS 2u  /* besides its connections */

/** Raise the limit of open files as far as the plan needs and the system allows. false: it is too low for the plan, which is told. */
static bool have_descriptors(const struct cli *cli, const struct mcomp *grid, const struct bench_plan *plan)
{
    uint64_t segment = mcomp_segment_size(grid), last = plan->address + plan->size * plan->places - 1;
    uint64_t nodes = last / segment - plan->address / segment + 1;
    uint64_t wanted = plan->connections * (nodes + QUEUE_DESCRIPTORS) + plan->threads + OTHER_DESCRIPTORS;
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) < 0 || limit.rlim_cur >= wanted)
        return true;
    limit.rlim_cur = wanted < limit.rlim_max ? wanted : limit.rlim_max;
    if (setrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur >= wanted)
        return true;
    struct err err;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED,
                  "%" PRIu32 " connections to %" PRIu64 " nodes need %" PRIu64 " file descriptors, but only %" PRIu64
                  " are allowed: reduce --connections, or raise the limit (ulimit -n)",
                  plan->connections, nodes, wanted, (uint64_t)limit.rlim_max);
    (void)cli_fail_err(cli, &err);
    return false;
}

static double per_second(uint64_t count, const struct bench_report *report)
{
    return report->elapsed_ns > 0 ? (double)count * 1e9 / (double)report->elapsed_ns : 0;
}

static const struct {
    const char *name, *key;
    double percent;
} percentiles[] = {{"p50", "p50", 50}, {"p90", "p90", 90}, {"p99", "p99", 99}, {"p99.9", "p99_9", 99.9}};

static bool print_json(const struct bench_plan *plan, const struct bench_report *report, double local)
{
    json_t *latency = json_object(), *statuses = json_object(); /* a run of a day at most: no number here needs more than 53 bits */
    for (size_t i = 0; i < sizeof percentiles / sizeof *percentiles; i++)
        json_object_set_new(latency, percentiles[i].key, json_integer((json_int_t)histogram_percentile(&report->latency, percentiles[i].percent)));
    json_object_set_new(latency, "max", json_integer((json_int_t)report->latency.max));
    json_object_set_new(latency, "mean", json_integer(report->latency.count ? (json_int_t)(report->latency.sum / report->latency.count) : 0));
    for (unsigned i = 0; i < BENCH_STATUSES; i++) {
        if (report->errors_by_status[i] > 0)
            json_object_set_new(statuses, mcomp_status_name((enum mcomp_status)i), json_integer((json_int_t)report->errors_by_status[i]));
    }
    json_t *document = json_pack(
        "{s:s, s:o, s:i, s:i, s:i, s:b, s:o, s:o, s:f, s:o, s:f, s:o, s:f, s:o, s:o, s:o, s:b, s:f}", "op", op_names[plan->op], "size",
        output_json_number(plan->size), "depth", (int)plan->depth, "connections", (int)plan->connections, "threads", (int)plan->threads,
        "synchronous", (int)plan->synchronous, "address", output_json_number(plan->address), "span", output_json_number(plan->places * plan->size),
        "seconds", (double)report->elapsed_ns / 1e9, "operations", output_json_number(report->operations), "operations_per_second",
        per_second(report->operations, report), "bytes", output_json_number(report->bytes), "bytes_per_second", per_second(report->bytes, report),
        "latency_ns", latency, "errors", output_json_number(report->errors), "errors_by_status", statuses, "interrupted", (int)report->interrupted,
        "local_reads_per_second", local);
    return output_json(document);
}

static void print_text(const struct bench_plan *plan, const struct bench_report *report, double local)
{
    char text[UNITS_TEXT_BYTES], rate[UNITS_TEXT_BYTES], number[OUTPUT_COUNT_BYTES];
    printf("%s of %s, %" PRIu32 " connection%s, depth %" PRIu32 ", %" PRIu32 " thread%s%s, ", op_names[plan->op], units_format_bytes(plan->size, text),
           plan->connections, plan->connections == 1 ? "" : "s", plan->depth, plan->threads, plan->threads == 1 ? "" : "s",
           plan->synchronous ? ", synchronous calls" : "");
    if (plan->places == 1)
        printf("at 0x%" PRIx64 "\n", plan->address);
    else
        printf("at random in 0x%" PRIx64 " to 0x%" PRIx64 "\n", plan->address, plan->address + plan->places * plan->size - 1);
    printf("time        %s%s\n", units_format_duration(report->elapsed_ns, text), report->interrupted ? ", interrupted" : "");
    printf("operations  %" PRIu64 ", %s/s\n", report->operations, output_count((uint64_t)(per_second(report->operations, report) + 0.5), number));
    printf("data        %s, %s/s\n", units_format_bytes(report->bytes, text), units_format_bytes((uint64_t)per_second(report->bytes, report), rate));
    printf("latency    ");
    for (size_t i = 0; i < sizeof percentiles / sizeof *percentiles; i++)
        printf(" %s %s,", percentiles[i].name, units_format_duration(histogram_percentile(&report->latency, percentiles[i].percent), text));
    printf(" max %s\n", units_format_duration(report->latency.max, text));
    printf("errors      %" PRIu64, report->errors);
    for (unsigned i = 0; i < BENCH_STATUSES; i++) {
        if (report->errors_by_status[i] > 0)
            printf(", %s %" PRIu64, mcomp_status_name((enum mcomp_status)i), report->errors_by_status[i]);
    }
    putchar('\n');
    if (local > 0)
        printf("local       %s/s, read by one thread from this machine's memory, without the server\n", output_count((uint64_t)(local + 0.5), number));
}

/** What mcomp_read() does where all is on this machine. 0: it is not, or this is not about reads. */
static double measure_local(const struct cli *cli, const struct bench_plan *plan, const struct bench_report *report)
{
    struct mcomp *grid;
    if (plan->op != BENCH_READ || report->interrupted || report->errors > 0 || cli_open(cli, 1, &grid) != MCOMP_OK)
        return 0;
    double rate = bench_local_reads(grid, plan);
    mcomp_close(grid);
    return rate;
}

static enum cli_exit bench_grid(const struct cli *cli, struct mcomp *grid, const struct bench_settings *settings, struct bench_report *report)
{
    struct bench_plan plan;
    struct mcomp_error error;
    enum cli_exit code = CLI_DONE;
    mcomp_set_protect_structures(grid, !settings->force);
    if (!make_plan(cli, grid, settings, &plan) || !have_descriptors(cli, grid, &plan) || (plan.op != BENCH_READ && !overwrite_check(cli, plan.region)) ||
        (plan.op != BENCH_READ && !plan.region && !settings->force && !protection_check_range(cli, grid, plan.address, plan.places * plan.size, NULL)))
        code = CLI_FAILED;
    else if (bench_run(grid, &plan, report, &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    mcomp_region_close(plan.region);
    plan.region = NULL;
    if (code != CLI_DONE)
        return code;
    double local = measure_local(cli, &plan, report);
    if (cli->json)
        code = cli_json_done(cli, print_json(&plan, report, local));
    else
        print_text(&plan, report, local);
    if (report->interrupted)
        return CLI_INTERRUPTED;
    return report->errors > 0 ? CLI_FAILED : code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    struct mcomp *grid;
    if (!check_settings(cli, opaque))
        return CLI_USAGE;
    struct bench_report *report = malloc(sizeof *report);
    enum cli_exit code = CLI_FAILED;
    if (!report) {
        cli_message(cli, "out of memory");
    } else if (cli_open_remote(cli, &grid) == MCOMP_OK) {
        code = bench_grid(cli, grid, opaque, report);
        mcomp_close(grid);
    }
    free(report);
    return code;
}

const struct command command_bench = {
    .name = "bench",
    .summary = "measure throughput and latency",
    .description = "Keep D operations in progress on each of C connections for S seconds, and report\n"
                   "throughput, latency and errors by status. Operations go to random multiples of\n"
                   "the size within the range. One connection with depth 1 uses the synchronous\n"
                   "calls. Exits 1 if an operation failed.\n"
                   "All requests go over TCP, or with MCOMP_UNIX=yes in the environment through Unix\n"
                   "sockets to nodes on this machine. If the nodes are on this machine, --op read\n"
                   "also measures direct reads from their memory.\n"
                   "Every --op except read overwrites the range. Transactions use at most 65536\n"
                   "places of 64 bytes; txn2 also uses those at the same offsets on the next node.",
    .examples = "  mcomp bench                                   # latency of 64 B reads\n"
                "  mcomp bench --connections 8 --depth 64        # throughput\n"
                "  mcomp bench --op write --size 4KiB --address 64MiB --span 16MiB\n"
                "  mcomp bench --op write --address scratch      # only what region scratch has\n"
                "  mcomp bench --address 4096 --span 64 --json   # one address only",
    .options = ARG_TABLE(options),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run = run,
};
