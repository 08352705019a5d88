/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/file_fetch.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/output/progress.h"
#include "cli/snapshot/ask_all_nodes.h"
#include "cli/snapshot/past_time.h"
#include "cli/snapshot/snapshot.h"

#define TIMEOUT_MS 10000u
/* Timeout of the first attempt, so that a dead node does not delay the fetch. Nodes get the full timeout only if none has offered the file. */
#define PROBE_TIMEOUT_NS 2000000000u
#define NODES_TEXT_BYTES 160u
#define TIME_RETRIES 2u /* Retries of a point in time after a lost connection, or a rebuild that has reached another moment. */
#define MARK_INTERVAL_NS UINT64_C(1000000000) /* Journal marks are at least this far apart. */
#define STALE_NS UINT64_C(3000000000) /* Warn if the data is this much older than requested. */

typedef Mcomp__Snapshot__V1__PullResult PullResult;

/** A PullFile request for one node, and the storage that it points to. */
struct pull_request {
    Mcomp__Snapshot__V1__PullFile pull_file;
    exchange_request request;
    struct snapshot_ranges ranges;
};

struct fetcher {
    const struct cli *cli;
    const struct config *config;
    struct node_query *node;   /* Per node. A node with a response has the data, and the response holds the header. */
    struct node_query *other;  /* Per node with two snapshot processes: the one that is not in `node`. Used only for a point in time. */
    bool is_other_down[GRID_NODES_MAX];
    struct pull_request *pull; /* Per node. */
    uint64_t timeout_ns;       /* Timeout for each request. */
    struct fetched_file *file; /* The result. Its ranges select what to fetch. */
    char name[SNAPSHOT_NAME_BYTES]; /* Name under which the nodes know the data. */
    struct snapshot_writer *writer;
    bool is_time;      /* Fetching a point in time, of which each node has only its own segment. */
    bool is_relative;  /* The requested time is relative to now. */
    bool failed;       /* The writer has failed and cannot be used any more. */
    uint64_t address;  /* Next address to fetch. */
};

/* ---- requests ---- */

static bool fetches_whole_grid(const struct fetcher *fetcher)
{
    return snapshot_ranges_contain(&fetcher->file->ranges, 0, UINT64_MAX);
}

/** Prepares a request for a node's header, or for its chunks starting at fetcher->address. Returns NULL if nothing is needed from the node. */
static exchange_request *prepare_pull(struct fetcher *fetcher, uint32_t node, bool header)
{
    struct pull_request *pull = &fetcher->pull[node];
    uint64_t size = fetcher->config->segment_size;
    if (fetcher->is_time)
        snapshot_ranges_clip(&fetcher->file->ranges, size * node, size * (node + 1), &pull->ranges);
    else
        snapshot_ranges_clip(&fetcher->file->ranges, header ? 0 : fetcher->address, UINT64_MAX, &pull->ranges);
    mcomp__snapshot__v1__pull_file__init(&pull->pull_file);
    pull->pull_file.name = fetcher->name;
    pull->pull_file.header = header;
    pull->pull_file.address = header ? 0 : fetcher->address;
    pull->pull_file.relative = fetcher->is_relative;
    pull->pull_file.n_range_start = pull->pull_file.n_range_end = fetches_whole_grid(fetcher) ? 0 : pull->ranges.count;
    pull->pull_file.range_start = pull->ranges.start;
    pull->pull_file.range_end = pull->ranges.end;
    pull->request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE, &pull->pull_file);
    return pull->ranges.count ? &pull->request : NULL;
}

/** Requests the header from each node that is needed and has not sent it yet. */
static void request_headers(struct fetcher *fetcher, uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX];
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        requests[i] = prepare_pull(fetcher, i, true);
    query_each_node(fetcher->node, fetcher->config, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, timeout_ns);
}

/** Returns the header that a node has sent, or NULL. */
static Mcomp__Snapshot__V1__Header *node_header(const struct fetcher *fetcher, uint32_t node)
{
    return fetcher->node[node].response ? fetcher->node[node].response->pull->header : NULL;
}

/** Returns the header from the lowest-numbered node that sent one. At least one node must have. */
static Mcomp__Snapshot__V1__Header *first_header(const struct fetcher *fetcher)
{
    uint32_t node = 0;
    while (!node_header(fetcher, node))
        node++;
    return node_header(fetcher, node);
}

/* ---- the temporary file ---- */

/** Paths to remove if a signal terminates the process. */
static struct {
    char directory[PATH_MAX], file[PATH_MAX], partial[PATH_MAX];
} temporary;

static const int fatal_signals[] = {SIGHUP, SIGINT, SIGTERM};
#define FATAL_SIGNAL_COUNT (sizeof fatal_signals / sizeof *fatal_signals)

static void remove_temporary(void)
{
    unlink(temporary.partial);
    unlink(temporary.file);
    rmdir(temporary.directory);
}

static void on_signal(int number)
{
    remove_temporary();
    raise(number); /* Terminates the process, because SA_RESETHAND has restored the default action. */
}

static void install_signal_handlers(struct sigaction saved[FATAL_SIGNAL_COUNT])
{
    struct sigaction action = {.sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND};
    for (size_t i = 0; i < FATAL_SIGNAL_COUNT; i++) {
        sigaction(fatal_signals[i], NULL, &saved[i]);
        if (saved[i].sa_handler != SIG_IGN)
            sigaction(fatal_signals[i], &action, NULL);
    }
}

static void restore_signal_handlers(const struct sigaction saved[FATAL_SIGNAL_COUNT])
{
    for (size_t i = 0; i < FATAL_SIGNAL_COUNT; i++)
        sigaction(fatal_signals[i], &saved[i], NULL);
}

static enum mcomp_status create_temp_directory(const char *name, struct err *err)
{
    const char *parent = getenv("TMPDIR");
    if (!parent || !*parent)
        parent = "/var/tmp";
    int bytes = snprintf(temporary.directory, sizeof temporary.directory, "%s/mcomp-XXXXXX", parent);
    if (bytes >= (int)(sizeof temporary.directory - SNAPSHOT_NAME_BYTES - sizeof SNAPSHOT_TEMPORARY_SUFFIX))
        return err_sys(err, ENAMETOOLONG, "TMPDIR");
    if (!mkdtemp(temporary.directory))
        return err_sys(err, errno, "cannot create a temporary directory in %s (set TMPDIR to use another)", parent);
    memcpy(temporary.file, temporary.directory, (size_t)bytes);
    snprintf(temporary.file + bytes, sizeof temporary.file - (size_t)bytes, "/%s", name);
    memcpy(temporary.partial, temporary.directory, (size_t)bytes);
    snprintf(temporary.partial + bytes, sizeof temporary.partial - (size_t)bytes, "/%s" SNAPSHOT_TEMPORARY_SUFFIX, name);
    return MCOMP_OK;
}

/* ---- locating the data ---- */

/** Formats the nodes that reported NOT_FOUND as a list such as "0, 1". */
static void format_nodes_without_file(const struct fetcher *fetcher, char text[NODES_TEXT_BYTES])
{
    size_t used = 0;
    text[0] = 0;
    for (uint32_t i = 0; i < config_node_count(fetcher->config) && used < NODES_TEXT_BYTES; i++)
        if (fetcher->node[i].err.code == MCOMP_NOT_FOUND)
            used += (size_t)snprintf(text + used, NODES_TEXT_BYTES - used, "%s%" PRIu32, used ? ", " : "", i);
}

/** Builds the error for a file that no node can provide, from the nodes' individual errors. */
static enum mcomp_status set_no_source_error(const struct fetcher *fetcher, struct err *err)
{
    char missing[NODES_TEXT_BYTES];
    const struct err *cause = NULL;
    format_nodes_without_file(fetcher, missing);
    for (uint32_t i = 0; i < config_node_count(fetcher->config) && !cause; i++)
        if (fetcher->node[i].err.code != MCOMP_NOT_FOUND)
            cause = &fetcher->node[i].err;
    if (!cause)
        return err_set(err, MCOMP_NOT_FOUND, "there is no file %s here, nor on any node (asked: %s): 'mcomp snapshot list' shows all snapshots",
                       fetcher->name, missing);
    return err_set(err, cause->code, "no node gives %s (not on: %s): %s", fetcher->name, missing[0] ? missing : "-", cause->text);
}

static uint32_t count_responses(const struct fetcher *fetcher)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        count += fetcher->node[i].response != NULL;
    return count;
}

/** Returns true if the header matches the round number in the file name. A mismatch means that the file was replaced. */
static bool matches_name(const struct fetcher *fetcher, const Mcomp__Snapshot__V1__Header *header)
{
    return strtoul(fetcher->name + strlen(fetcher->config->grid) + 1, NULL, 16) == header->round && strcmp(header->grid, fetcher->config->grid) == 0;
}

/** Gets the header from every node that has the file. */
static enum mcomp_status find_file(struct fetcher *fetcher, struct err *err)
{
    uint64_t timeout_ns = fetcher->timeout_ns;
    if (timeout_ns == 0 || timeout_ns > PROBE_TIMEOUT_NS)
        request_headers(fetcher, PROBE_TIMEOUT_NS);
    if (count_responses(fetcher) == 0)
        request_headers(fetcher, timeout_ns);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
        struct node_query *node = &fetcher->node[i];
        const Mcomp__Snapshot__V1__Header *header = node_header(fetcher, i);
        if (!node->response || (header && matches_name(fetcher, header)))
            continue;
        if (header)
            err_set(&node->err, MCOMP_DATA_LOSS, "on node %" PRIu32 ", the file of this name holds another snapshot: round %08" PRIx32, i, header->round);
        else
            err_set(&node->err, MCOMP_UNIMPLEMENTED, "node %" PRIu32 " runs a version that gives files to other nodes only", i);
        node_query_reset(node, 1);
    }
    if (count_responses(fetcher) == 0)
        return set_no_source_error(fetcher, err);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        if (!fetcher->node[i].response && fetcher->node[i].err.code == MCOMP_DATA_LOSS)
            cli_message(fetcher->cli, "warning: one copy is damaged, so another one is used: %s", fetcher->node[i].err.text);
    return MCOMP_OK;
}

#define NO_SNAPSHOT "this is not a snapshot of the grid" /* Error message with which snapshot processes up to version 0.2 reject a point in time. */

/** Sets *err to the reason why a node cannot provide point-in-time data. */
static enum mcomp_status set_time_error(const struct node_query *node, uint32_t number, struct err *err)
{
    if (node->response || node->err.code == MCOMP_UNIMPLEMENTED || strstr(node->err.text, NO_SNAPSHOT))
        return err_set(err, MCOMP_UNIMPLEMENTED,
                       "the snapshot process of node %" PRIu32 " runs an earlier version, which does not show the past: upgrade it", number);
    *err = node->err;
    return err->code;
}

/** Polls the selected snapshot processes until each has rebuilt the point-in-time data from its journal, or has failed. Clears `selected`. */
static void poll_rebuilds(struct fetcher *fetcher, struct node_query *queries, bool selected[GRID_NODES_MAX], struct progress *progress)
{
    for (bool is_pending = true; is_pending;) {
        const exchange_request *requests[GRID_NODES_MAX] = {0};
        uint64_t done = 0;
        for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
            requests[i] = selected[i] ? prepare_pull(fetcher, i, true) : NULL;
        query_each_node(queries, fetcher->config, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, fetcher->timeout_ns);
        is_pending = false;
        for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
            const PullResult *result = requests[i] && queries[i].response ? queries[i].response->pull : NULL;
            selected[i] = result && !result->header && result->made_percent;
            done += fetcher->config->segment_size / 100 * (selected[i] ? result->made_percent : 100);
            if (selected[i])
                node_query_reset(&queries[i], 1);
            is_pending |= selected[i];
        }
        progress_update(progress, done, clock_mono_ns());
    }
}

/** Returns the time of the data that a snapshot process has rebuilt, or 0. */
static uint64_t rebuilt_time(const struct node_query *query)
{
    return query->response && query->response->pull->header ? query->response->pull->header->cut_utc_ns : 0;
}

/** With two copies, a journal has marks only for the periods in which its process served. So for each node whose data is older than it need be, asks the
 *  other snapshot process, and continues with the one that has the later mark. */
static void try_other_processes(struct fetcher *fetcher, struct progress *progress)
{
    bool asked[GRID_NODES_MAX] = {0}, selected[GRID_NODES_MAX];
    uint64_t time_ns = 0;
    (void)snapshot_is_time(fetcher->name, &time_ns);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        asked[i] = fetcher->pull[i].ranges.count && rebuilt_time(&fetcher->node[i]) + MARK_INTERVAL_NS <= time_ns && !fetcher->is_other_down[i] &&
                   node_query_pin_other(&fetcher->node[i], &fetcher->other[i], &fetcher->config->node[i]);
    memcpy(selected, asked, sizeof selected);
    poll_rebuilds(fetcher, fetcher->other, selected, progress);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
        const struct node_query other = fetcher->other[i];
        if (rebuilt_time(&other) > rebuilt_time(&fetcher->node[i])) {
            fetcher->other[i] = fetcher->node[i];
            fetcher->node[i] = other;
        } else if (asked[i] && !other.response && (other.err.code == MCOMP_UNAVAILABLE || other.err.code == MCOMP_DEADLINE_EXCEEDED)) {
            fetcher->is_other_down[i] = true;
            cli_message(fetcher->cli, "warning: a journal that may have a closer moment cannot be read: %s", other.err.text);
        }
    }
    node_query_reset(fetcher->other, config_node_count(fetcher->config));
}

/** Waits until all required nodes have rebuilt the point-in-time data from their journals. */
static enum mcomp_status wait_for_rebuild(struct fetcher *fetcher, struct progress *progress, struct err *err)
{
    bool selected[GRID_NODES_MAX];
    memset(selected, true, sizeof selected);
    poll_rebuilds(fetcher, fetcher->node, selected, progress);
    try_other_processes(fetcher, progress);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        if (fetcher->pull[i].ranges.count && !node_header(fetcher, i))
            return set_time_error(&fetcher->node[i], i, err);
    return MCOMP_OK;
}

/** Makes the required nodes agree on a point in time: the latest one, up to the time in fetcher->name, that all their journals contain. */
static enum mcomp_status agree_on_time(struct fetcher *fetcher, struct err *err)
{
    struct progress progress;
    enum mcomp_status status = MCOMP_OK;
    progress_begin(&progress, "make", config_total_bytes(fetcher->config), fetcher->cli->err_terminal, clock_mono_ns());
    for (bool same = false; !same && status == MCOMP_OK;) {
        uint64_t earliest_ns = UINT64_MAX, latest_ns = 0;
        node_query_reset(fetcher->node, config_node_count(fetcher->config));
        status = wait_for_rebuild(fetcher, &progress, err);
        for (uint32_t i = 0; i < config_node_count(fetcher->config) && status == MCOMP_OK; i++) {
            const Mcomp__Snapshot__V1__Header *header = node_header(fetcher, i);
            earliest_ns = header && header->cut_utc_ns < earliest_ns ? header->cut_utc_ns : earliest_ns;
            latest_ns = header && header->cut_utc_ns > latest_ns ? header->cut_utc_ns : latest_ns;
        }
        same = earliest_ns == latest_ns;
        if (!same)
            snapshot_name_time(fetcher->name, earliest_ns);
    }
    progress_end(&progress);
    return status;
}

/** Sets *now_ns to the clock of the first node that reports it. Leaves it unchanged if none does. */
static void read_grid_clock(struct fetcher *fetcher, uint64_t *now_ns)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    uint64_t timeout_ns = fetcher->timeout_ns && fetcher->timeout_ns < PROBE_TIMEOUT_NS ? fetcher->timeout_ns : PROBE_TIMEOUT_NS;
    query_all_nodes(fetcher->node, fetcher->config, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, timeout_ns);
    for (uint32_t i = config_node_count(fetcher->config); i-- > 0;)
        if (fetcher->node[i].response && fetcher->node[i].response->round_status->clock_utc_ns)
            *now_ns = fetcher->node[i].response->round_status->clock_utc_ns;
    node_query_reset(fetcher->node, config_node_count(fetcher->config));
}

/** Parses a time. Journals use the nodes' clocks, so those clocks define "now" and the future. On failure, *time_ns is 0 unless the time is
 *  valid but in the future. */
static enum mcomp_status parse_time(struct fetcher *fetcher, const char *text, uint64_t *time_ns, struct err *err)
{
    uint64_t now_ns = clock_utc_ns();
    *time_ns = 0;
    fetcher->is_relative = past_time_is_relative(text);
    enum mcomp_status status = past_time_parse(text, now_ns, time_ns, err);
    if (fetcher->is_relative || *time_ns > now_ns) {
        read_grid_clock(fetcher, &now_ns);
        status = past_time_parse(text, now_ns, time_ns, err);
    }
    *time_ns = status == MCOMP_OK || *time_ns > now_ns ? *time_ns : 0;
    return status;
}

static void warn_if_stale(const struct cli *cli, uint64_t requested_ns, uint64_t shown_ns)
{
    char shown[SNAPSHOT_TIME_BYTES], gap[UNITS_TEXT_BYTES];
    if (requested_ns > shown_ns && requested_ns - shown_ns > STALE_NS)
        cli_message(cli, "warning: this is the data of %s, %s older than the requested time: the journal has no moment in between, "
                    "as when a node or snapshot process is down or a restore runs", snapshot_format_time(shown_ns, shown),
                    units_format_duration(requested_ns - shown_ns, gap));
}

/** Fails if a node has an unreadable snapshot that is newer than `best`, which may be NULL. */
static enum mcomp_status check_no_newer_unreadable(const struct fetcher *fetcher, const Mcomp__Snapshot__V1__RoundStatus *best, struct err *err)
{
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
        const Mcomp__Snapshot__V1__RoundStatus *status = fetcher->node[i].response ? fetcher->node[i].response->round_status : NULL;
        if (status && snapshot_is_name(status->damaged_file, fetcher->config->grid) && (!best || strcmp(status->damaged_file, best->newest_file) > 0))
            return err_set(err, MCOMP_DATA_LOSS, "the newest snapshot, %s on node %" PRIu32 ", is damaged or unreadable ('mcomp snapshot list' says why): %s%s",
                           status->damaged_file, i, best ? "to use the one before it, name " : "there is no other", best ? best->newest_file : "");
    }
    return MCOMP_OK;
}

/** Sets fetcher->name to the newest snapshot on any node. */
static enum mcomp_status find_newest(struct fetcher *fetcher, struct err *err)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    const Mcomp__Snapshot__V1__RoundStatus *best = NULL;
    const struct err *unreachable = NULL;
    query.newest = true;
    query_all_nodes(fetcher->node, fetcher->config, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, fetcher->timeout_ns);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
        const struct node_query *node = &fetcher->node[i];
        const Mcomp__Snapshot__V1__RoundStatus *status = node->response ? node->response->round_status : NULL;
        if (!status)
            unreachable = unreachable ? unreachable : &node->err;
        else if (status->newest && snapshot_is_name(status->newest_file, fetcher->config->grid) && (!best || status->newest->round > best->newest->round))
            best = status;
    }
    enum mcomp_status status = check_no_newer_unreadable(fetcher, best, err);
    if (status == MCOMP_OK && !best)
        status = unreachable ? err_set(err, unreachable->code, "no node that answers has a snapshot: %s", unreachable->text)
                        : err_set(err, MCOMP_NOT_FOUND, "no node has a snapshot: take one with 'mcomp snapshot now'");
    if (status == MCOMP_OK && best) {
        snprintf(fetcher->name, sizeof fetcher->name, "%s", best->newest_file);
        if (unreachable)
            cli_message(fetcher->cli, "%s is the newest snapshot of the nodes that answer; others may have a newer one: %s", fetcher->name, unreachable->text);
    }
    node_query_reset(fetcher->node, config_node_count(fetcher->config));
    return status;
}

/* ---- downloading ---- */

static enum mcomp_status store_chunks(struct fetcher *fetcher, const PullResult *part, struct err *err)
{
    if (part->next_offset <= fetcher->address && !part->complete)
        return err_set(err, MCOMP_INTERNAL, "the node answered with something other than what was requested");
    for (size_t i = 0; i < part->n_chunk && !fetcher->failed; i++)
        fetcher->failed = snapshot_writer_put(fetcher->writer, part->chunk[i], err) != MCOMP_OK;
    fetcher->address = part->next_offset;
    return fetcher->failed ? err->code : MCOMP_OK;
}

/** Advances fetcher->address to the next requested address. Returns false if there is none before `end`. */
static bool skip_unrequested_range(struct fetcher *fetcher, uint64_t end)
{
    fetcher->address = snapshot_ranges_next(&fetcher->file->ranges, fetcher->address);
    return fetcher->address < end;
}

/** Fetches the next batch of chunks from a node. fetcher->address must be within the requested ranges. */
static enum mcomp_status pull_batch(struct fetcher *fetcher, uint32_t number, bool *complete, struct err *err)
{
    exchange_response *response;
    struct exchange *exchange = &fetcher->node[number].exchange;
    uint64_t deadline_ns = exchange_deadline(fetcher->timeout_ns);
    enum mcomp_status status = exchange->config ? MCOMP_OK : exchange_open(exchange, fetcher->config, number, deadline_ns, err);
    if (status == MCOMP_OK)
        status = exchange_ask(exchange, prepare_pull(fetcher, number, false), MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, deadline_ns, &response, err);
    if (status != MCOMP_OK) {
        exchange_close(exchange);
        return status;
    }
    *complete = response->pull->complete;
    /* Each node caches only one rebuilt point in time. If another client has replaced ours, the node rebuilds it and the caller retries. */
    const Mcomp__Snapshot__V1__Header *header = response->pull->header;
    if (fetcher->is_time && header && header->cut_utc_ns != first_header(fetcher)->cut_utc_ns)
        status = err_set(err, MCOMP_UNAVAILABLE, "the journal of node %" PRIu32 " now gives another moment for this time: try again", number);
    else if (!fetcher->is_time || !response->pull->made_percent)
        status = store_chunks(fetcher, response->pull, err);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    return status;
}

/** Fetches point-in-time data, each segment from its own node. */
static enum mcomp_status pull_segments(struct fetcher *fetcher, struct progress *progress, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < config_node_count(fetcher->config) && status == MCOMP_OK; i++) {
        fetcher->address = fetcher->config->segment_size * i;
        for (bool complete = false; !complete && status == MCOMP_OK && skip_unrequested_range(fetcher, fetcher->config->segment_size * (i + 1));) {
            status = pull_batch(fetcher, i, &complete, err);
            progress_update(progress, snapshot_writer_pages(fetcher->writer) * SNAPSHOT_PAGE_BYTES, clock_mono_ns());
        }
    }
    return status;
}

/** Fetches a snapshot file. If a node fails, continues with the next node that has the file, whose copy may be intact. */
static enum mcomp_status pull_snapshot(struct fetcher *fetcher, struct progress *progress, struct err *err)
{
    uint32_t at = 0, failures = 0, holders = count_responses(fetcher);
    bool complete = false;
    fetcher->address = 0;
    while (!complete && skip_unrequested_range(fetcher, UINT64_MAX)) {
        while (!fetcher->node[at].response)
            at = (at + 1) % config_node_count(fetcher->config);
        if (pull_batch(fetcher, at, &complete, err) == MCOMP_OK) {
            failures = 0;
            progress_update(progress, snapshot_writer_pages(fetcher->writer) * SNAPSHOT_PAGE_BYTES, clock_mono_ns());
        } else if (fetcher->failed || ++failures == holders) {
            return err->code;
        } else {
            if (err->code == MCOMP_DATA_LOSS)
                cli_message(fetcher->cli, "warning: one copy is damaged, so another one is tried: %s", err->text);
            at = (at + 1) % config_node_count(fetcher->config);
        }
    }
    return MCOMP_OK;
}

/** Returns an upper bound on the number of data bytes to fetch. */
static uint64_t estimate_bytes(const struct snapshot_ranges *ranges, uint64_t stored_pages)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < ranges->count; i++)
        bytes += ranges->end[i] - ranges->start[i];
    return bytes < stored_pages * SNAPSHOT_PAGE_BYTES ? bytes : stored_pages * SNAPSHOT_PAGE_BYTES;
}

/** Downloads the file into the temporary directory. */
static enum mcomp_status write_file(struct fetcher *fetcher, struct err *err)
{
    uint64_t bytes, pages = 0;
    struct progress progress;
    Mcomp__Snapshot__V1__Header header = *first_header(fetcher);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        pages += node_header(fetcher, i) ? node_header(fetcher, i)->pages_stored : 0;
    pages = fetcher->is_time ? pages : header.pages_stored;
    enum mcomp_status status = snapshot_writer_open(&fetcher->writer, temporary.directory, fetcher->file->name, header.segment_size, header.nodes, err);
    if (status != MCOMP_OK)
        return status;
    progress_begin(&progress, "fetch", estimate_bytes(&fetcher->file->ranges, pages), fetcher->cli->err_terminal, clock_mono_ns());
    status = (fetcher->is_time ? pull_segments : pull_snapshot)(fetcher, &progress, err);
    progress_end(&progress);
    if (status == MCOMP_OK && fetches_whole_grid(fetcher) && snapshot_writer_pages(fetcher->writer) != pages)
        status = err_set(err, MCOMP_DATA_LOSS, "%" PRIu64 " pages came, and the file has %" PRIu64, snapshot_writer_pages(fetcher->writer), pages);
    if (status == MCOMP_OK)
        status = snapshot_writer_commit(fetcher->writer, &header, &bytes, err);
    if (status != MCOMP_OK)
        snapshot_writer_discard(fetcher->writer);
    return status;
}

/** Fetches the ranges in fetcher->file. If `part` is not NULL and turns out to need more addresses, adds them and leaves the file's fd at -1. */
static enum mcomp_status fetch_ranges(struct fetcher *fetcher, const struct snapshot_part *part, struct err *err)
{
    struct fetched_file *file = fetcher->file;
    struct snapshot_reader *excerpt = NULL;
    struct sigaction saved[FATAL_SIGNAL_COUNT];
    install_signal_handlers(saved);
    enum mcomp_status status = create_temp_directory(file->name, err);
    if (status == MCOMP_OK) {
        status = write_file(fetcher, err);
        if (status == MCOMP_OK && part)
            status = snapshot_reader_open(&excerpt, temporary.file, err);
        bool is_complete = status == MCOMP_OK && !(part && snapshot_part_extend_ranges(part, excerpt, &file->ranges));
        if (is_complete && (file->fd = open(temporary.file, O_RDONLY | O_CLOEXEC)) < 0)
            status = err_sys(err, errno, "%s", temporary.file);
        snapshot_reader_close(excerpt);
        remove_temporary();
    }
    restore_signal_handlers(saved);
    return status == MCOMP_OK ? status : err_wrap(err, status, "cannot fetch %s", file->name);
}

static enum mcomp_status fetch_time(struct fetcher *fetcher, const char *text, const struct snapshot_part *part, struct err *err)
{
    uint64_t requested_ns, shown_ns = 0;
    struct err refusal;
    /* Query the nodes even for a future time, which a journal can contain if the clock was set back. */
    bool is_refused = parse_time(fetcher, text, &requested_ns, &refusal) != MCOMP_OK;
    enum mcomp_status status = is_refused && (requested_ns == 0 || requested_ns == UINT64_MAX) ? refusal.code : MCOMP_OK;
    snapshot_name_time(fetcher->name, requested_ns);
    if (part)
        snapshot_part_initial_ranges(part, config_total_bytes(fetcher->config), config_grid_bytes(fetcher->config), &fetcher->file->ranges);
    for (uint32_t retries = 0; status == MCOMP_OK && fetcher->file->fd < 0;) {
        status = agree_on_time(fetcher, err);
        if (status != MCOMP_OK)
            break;
        is_refused = false;
        shown_ns = first_header(fetcher)->cut_utc_ns;
        snapshot_name(fetcher->file->name, fetcher->config->grid, 0, shown_ns);
        status = fetch_ranges(fetcher, part, err);
        if (status == MCOMP_UNAVAILABLE && !fetcher->failed && retries++ < TIME_RETRIES) { /* a node may have changed process, or moment */
            node_query_close(fetcher->node, config_node_count(fetcher->config));
            node_query_close(fetcher->other, config_node_count(fetcher->config));
            status = MCOMP_OK;
        }
    }
    if (is_refused) {
        *err = refusal;
        return refusal.code;
    }
    if (status == MCOMP_OK)
        warn_if_stale(fetcher->cli, requested_ns, shown_ns);
    return status;
}

static enum mcomp_status fetch_snapshot(struct fetcher *fetcher, const char *name, const struct snapshot_part *part, struct err *err)
{
    snprintf(fetcher->name, sizeof fetcher->name, "%s", name);
    enum mcomp_status status = strcmp(name, FILE_FETCH_NEWEST) == 0 ? find_newest(fetcher, err) : MCOMP_OK;
    if (status == MCOMP_OK)
        status = find_file(fetcher, err);
    memcpy(fetcher->file->name, fetcher->name, sizeof fetcher->name);
    const Mcomp__Snapshot__V1__Header *header = status == MCOMP_OK && part ? first_header(fetcher) : NULL;
    if (header)
        snapshot_part_initial_ranges(part, header->segment_size * header->nodes, header->segment_size * snapshot_initial_nodes(header), &fetcher->file->ranges);
    while (status == MCOMP_OK && fetcher->file->fd < 0)
        status = fetch_ranges(fetcher, part, err);
    return status;
}

enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name, const struct snapshot_part *part,
                             struct fetched_file *file, struct err *err)
{
    struct fetcher fetcher = {.cli = cli, .config = config, .timeout_ns = (uint64_t)cli_other_timeout_ms(cli, TIMEOUT_MS) * 1000000u, .file = file,
                              .is_time = name[0] == '@'};
    enum mcomp_status status;
    *file = (struct fetched_file){.fd = -1};
    snapshot_ranges_add(&file->ranges, 0, UINT64_MAX);
    fetcher.node = calloc(config_node_count(config), sizeof *fetcher.node);
    fetcher.pull = calloc(config_node_count(config), sizeof *fetcher.pull);
    fetcher.other = calloc(config_node_count(config), sizeof *fetcher.other);
    if (!fetcher.node || !fetcher.other || !fetcher.pull) {
        status = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    } else {
        status = fetcher.is_time ? fetch_time(&fetcher, name + 1, part, err) : fetch_snapshot(&fetcher, name, part, err);
        node_query_close(fetcher.node, config_node_count(config));
        node_query_close(fetcher.other, config_node_count(config));
    }
    free(fetcher.node);
    free(fetcher.other);
    free(fetcher.pull);
    return status;
}
