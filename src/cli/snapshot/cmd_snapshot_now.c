/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot now: ask for a snapshot and wait until it is on disk. */
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/interrupt.h"
#include "cli/output/output.h"
#include "cli/output/progress.h"
#include "cli/snapshot/snapshot.h"
#include "config/addresses.h"
#include "snapclient/listing.h"
#include "snapclient/take.h"
#include "storage/snapshot/labels.h"

#define LOOK_NS UINT64_C(100000000) /* between two looks at the round */
#define NODES_SHOWN 8u              /* the share of each is shown; of more nodes, the range */
#define START_NS UINT64_C(3000000000) /* a process that was started just before this command has so long to begin to listen */
#define LIST_NS UINT64_C(3000000000) /* timeout for the nodes' lists of files */
#define PAUSE_MS 50

typedef Mcomp__Snapshot__V1__RoundStatus RoundStatus;

struct now_settings {
    const char *label;
};

static const struct arg_spec options[] = {
    {.name = "label", .kind = ARG_TEXT, .value = "LABEL", .offset = offsetof(struct now_settings, label),
     .help = "name the snapshot, and keep it until the label is\ngiven again or deleted"},
};

struct taking {
    const struct cli *cli;
    const struct config *config;
    struct take take;
    struct interrupt interrupt;
    struct progress progress;
    char title[96];
};

/* ---- the progress line ---- */

/** "collect 40 41 39 %" */
static void format_title(struct taking *taking, const RoundStatus *status)
{
    size_t room = sizeof taking->title;
    uint64_t segment_size = taking->config->segment_size, least = UINT64_MAX, most = 0;
    int n = snprintf(taking->title, room, "%s", snapshot_phase_name(status->phase));
    if (status->phase != MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_COLLECT || status->n_node_bytes == 0)
        return;
    for (size_t i = 0; i < status->n_node_bytes; i++) {
        uint64_t share = (uint64_t)(100.0 * (double)status->node_bytes[i] / (double)segment_size);
        least = share < least ? share : least;
        most = share > most ? share : most;
        if (status->n_node_bytes <= NODES_SHOWN)
            n += snprintf(taking->title + n, room - (size_t)n, " %" PRIu64, share);
    }
    if (status->n_node_bytes > NODES_SHOWN)
        n += snprintf(taking->title + n, room - (size_t)n, " %" PRIu64 "-%" PRIu64, least, most);
    snprintf(taking->title + n, room - (size_t)n, " %%");
}

static void show(struct taking *taking, const RoundStatus *status)
{
    struct progress *progress = &taking->progress;
    uint64_t done = 0, now_ns = clock_mono_ns();
    for (size_t i = 0; i < status->n_node_bytes; i++)
        done += status->node_bytes[i];
    format_title(taking, status);
    if (done < progress->done) {
        bool drawn = progress->drawn;
        progress_begin(progress, taking->title, progress->total, progress->shown, now_ns); /* another round */
        progress->drawn = drawn;
    }
    progress_update(progress, done, now_ns);
}

/* ---- asking ---- */

/** Runs the request until there is a result. Errors: those of take_step(); CANCELLED by a signal. */
static enum mcomp_status wait_for_snapshot(struct taking *taking, struct err *err)
{
    struct take *take = &taking->take;
    uint64_t start_ns = take->timeout_ns > 0 && take->timeout_ns < START_NS ? take->timeout_ns : START_NS, end_ns = clock_mono_ns() + start_ns;
    while (take->state != TAKE_DONE) {
        enum take_state state = take->state;
        if (state == TAKE_CHECK && interrupt_take(&taking->interrupt))
            return err_set(err, MCOMP_CANCELLED, "interrupted; the snapshot continues without this command%s",
                           take->label ? ", but may not get its label" : "");
        enum mcomp_status status = take_step(take, LOOK_NS, err);
        if (status == MCOMP_OK) {
            end_ns = clock_mono_ns() + start_ns;
            if (state == TAKE_CHECK && take->round)
                show(taking, take->round->round_status);
            continue;
        }
        if (state != TAKE_FIND_LEADER || err->sys_errno != ECONNREFUSED || clock_mono_ns() >= end_ns)
            return status;
        (void)poll(&(struct pollfd){.fd = taking->interrupt.fd, .events = POLLIN}, 1, PAUSE_MS);
        if (interrupt_take(&taking->interrupt))
            return err_set(err, MCOMP_CANCELLED, "interrupted before a snapshot was requested");
    }
    return MCOMP_OK;
}

/* ---- the result ---- */

/** Returns the host of the snapshot process that wrote the file. */
static const char *get_leader_host(const struct take *take)
{
    const struct config_node *node = config_addresses(take->config, take->order.node);
    return take->order.second ? node->second_snapshot_address.host : node->snapshot_address.host;
}

static enum cli_exit print_result(struct taking *taking, const Mcomp__Snapshot__V1__TakeSnapshotResult *result)
{
    const struct cli *cli = taking->cli;
    const Mcomp__Snapshot__V1__Header *header = result->header;
    const char *host = get_leader_host(&taking->take);
    uint64_t bytes = listing_file_bytes(&taking->take.order, result->file, taking->take.timeout_ns);
    if (cli->json) {
        json_t *document = json_pack("{s:o, s:o, s:i, s:o}", "file", output_json_text(result->file), "file_bytes", output_json_number(bytes), "leader",
                                     (int)result->leader, "header", header ? snapshot_header_json(header) : json_null());
        json_object_set_new(document, "host", output_json_text(host));
        json_object_set_new(document, "directory", result->directory[0] ? output_json_text(result->directory) : json_null());
        if (taking->take.label)
            json_object_set_new(document, "label", output_json_text(taking->take.label));
        return cli_json_done(cli, output_json(document));
    }
    char size[UNITS_TEXT_BYTES], pause[UNITS_TEXT_BYTES], duration[UNITS_TEXT_BYTES];
    printf("%s", OUTPUT_ESCAPED(result->file));
    if (bytes > 0)
        printf(": %s", units_format_bytes(bytes, size));
    if (header)
        printf(" in %s, writers paused for at most %s", units_format_duration(header->duration_ns, duration),
               units_format_duration(header->longest_pause_ns, pause));
    printf(" (in %s on %s)\n", result->directory[0] ? OUTPUT_ESCAPED(result->directory) : "the snapshot directory", OUTPUT_ESCAPED(host));
    return CLI_DONE;
}

static enum mcomp_status wait_with_progress(struct taking *taking, struct err *err)
{
    taking->title[0] = 0;
    progress_begin(&taking->progress, taking->title, config_total_bytes(taking->config), taking->cli->err_terminal, clock_mono_ns());
    enum mcomp_status status = wait_for_snapshot(taking, err);
    progress_end(&taking->progress);
    return status;
}

static enum cli_exit run_taking(struct taking *taking)
{
    struct err err;
    enum mcomp_status status = wait_with_progress(taking, &err);
    enum cli_exit code = status == MCOMP_OK ? print_result(taking, taking->take.result->take_snapshot) : cli_fail_err(taking->cli, &err);
    if (taking->interrupt.taken)
        code = CLI_INTERRUPTED;
    take_close(&taking->take);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct now_settings *settings = opaque;
    struct config config;
    struct err err;
    if (settings->label && label_check_name(settings->label, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--label: %s", err.text);
    enum cli_exit code = snapshot_configure_snapd(cli, &config);
    if (code != CLI_DONE)
        return code;
    struct taking taking = {.cli = cli, .config = &config, .take = {.config = &config, .timeout_ns = snapshot_timeout_ns(cli), .label = settings->label}};
    if (interrupt_open(&taking.interrupt, &err) == MCOMP_OK) {
        code = run_taking(&taking);
        interrupt_close(&taking.interrupt);
    } else {
        code = cli_fail_err(cli, &err);
    }
    config_free(&config);
    return code;
}

/** Returns true if the leader responds, and takes snapshots by itself. */
static bool has_periodic_snapshots(const struct config *config, uint64_t timeout_ns)
{
    struct exchange exchange = {0};
    exchange_response *round;
    struct err ignored;
    if (exchange_open_leader(&exchange, config, NULL, timeout_ns, &round, &ignored) != MCOMP_OK)
        return false;
    bool is_periodic = round->round_status->interval_ns > 0;
    mcomp__snapshot__v1__response__free_unpacked(round, NULL);
    exchange_close(&exchange);
    return is_periodic;
}

/** Returns true if a node lists an intact file of this snapshot. */
static bool is_on_nodes(const struct config *config, const Mcomp__Snapshot__V1__Header *header)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    uint32_t nodes = config_node_count(config);
    struct node_query *listed = calloc(nodes, sizeof *listed);
    if (!listed)
        return false;
    query_all_nodes(listed, config, NULL, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, LIST_NS);
    bool is_found = false;
    for (uint32_t node = 0; node < nodes; node++)
        for (size_t i = 0; listed[node].response && i < listed[node].response->list->n_file; i++) {
            const Mcomp__Snapshot__V1__Header *other = listed[node].response->list->file[i]->header;
            is_found |= other && other->round == header->round && other->cut_utc_ns == header->cut_utc_ns;
        }
    node_query_close(listed, nodes);
    free(listed);
    return is_found;
}

bool snapshot_take_after_restore(const struct cli *cli, const Mcomp__Snapshot__V1__Header *restored)
{
    struct cli without_json = *cli; /* a failure must not add a second document to the caller's output */
    struct config config;
    struct err err;
    without_json.json = false;
    if (snapshot_configure_snapd(&without_json, &config) != CLI_DONE)
        return false;
    struct taking taking = {.cli = cli, .config = &config, .take = {.config = &config, .timeout_ns = snapshot_timeout_ns(cli)}};
    bool is_periodic = has_periodic_snapshots(&config, taking.take.timeout_ns);
    bool is_stored = is_periodic && is_on_nodes(&config, restored);
    if (is_periodic && !is_stored && interrupt_open(&taking.interrupt, &err) == MCOMP_OK) {
        is_stored = wait_with_progress(&taking, &err) == MCOMP_OK;
        if (!is_stored)
            cli_message(cli, "the data is restored, but the snapshot of it has not completed: %s", err.text);
        else if (!cli->json)
            printf("saved the restored data as the snapshot %s\n", OUTPUT_ESCAPED(taking.take.result->take_snapshot->file));
        take_close(&taking.take);
        interrupt_close(&taking.interrupt);
    }
    config_free(&config);
    return is_stored;
}

const struct command command_snapshot_now = {
    .name = "snapshot now",
    .without_grid = true,
    .summary = "take a snapshot and wait until it is on disk",
    .description = "Ask the leading snapshot process for a snapshot of the current state, and wait\n"
                   "until the file is on disk. Prints its name, size and duration, how long writers\n"
                   "were paused, and the directory and machine that have the file. Shows progress on\n"
                   "a terminal. --timeout limits how long the process may be silent, not how long\n"
                   "the snapshot takes. If this command is interrupted, the snapshot continues.\n"
                   "Exits 4 if no leading snapshot process can be reached.",
    .examples = "  mcomp snapshot now\n"
                "  mcomp snapshot now --label best\n"
                "  mcomp --json snapshot now | jq -r .file",
    .options = ARG_TABLE(options),
    .settings_bytes = sizeof(struct now_settings),
    .run = run,
};
