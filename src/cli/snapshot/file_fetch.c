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
#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/output/progress.h"
#include "cli/snapshot/past_time.h"
#include "cli/snapshot/snapshot.h"
#include "snapclient/download.h"
#include "storage/journal/journal.h"

#define TIMEOUT_MS 10000u
/* Retries of a point in time after a lost connection, or a rebuild that has reached another moment. */
#define TIME_RETRIES 2u
#define MARK_INTERVAL_NS UINT64_C(1000000000) /* Journal marks are at least this far apart. */

typedef Mcomp__Snapshot__V1__PullResult PullResult;

struct fetcher {
    const struct cli *cli;
    const struct config *config;
    struct download download;
    /* Per node with two snapshot processes: the one that is not in download.node. Used only for a point in time. */
    struct node_query *other;
    bool is_other_down[GRID_NODES_MAX];
    struct fetched_file *file; /* The result. Its ranges select what to fetch. */
};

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
    snprintf(temporary.partial + bytes, sizeof temporary.partial - (size_t)bytes, "/%s" SNAPSHOT_TEMPORARY_SUFFIX,
             name);
    return MCOMP_OK;
}

/* ---- points in time ---- */

/** Sets *err to the reason why a node cannot provide point-in-time data. */
static enum mcomp_status set_time_error(const struct node_query *node, uint32_t number, struct err *err)
{
    if (node->response)
        return err_set(err, MCOMP_DATA_LOSS, "the snapshot process of node %" PRIu32 " sent no data: see its log",
                       number);
    *err = node->err;
    return err->code;
}

/** Polls the selected snapshot processes until each has rebuilt the point-in-time data from its journal, or has failed.
 *  Clears `selected`. */
static void poll_rebuilds(struct fetcher *fetcher, struct node_query *queries, bool selected[GRID_NODES_MAX],
                          struct progress *progress)
{
    for (bool is_pending = true; is_pending;) {
        const exchange_request *requests[GRID_NODES_MAX] = {0};
        uint64_t done = 0;
        for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
            requests[i] = selected[i] ? download_prepare_request(&fetcher->download, i, true) : NULL;
        query_each_node(queries, fetcher->config, NULL, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL,
                        fetcher->download.timeout_ns);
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

/** With two copies, a journal has marks only for the periods in which its process served. So for each node whose data
 *  is older than it need be, asks the other snapshot process, and continues with the one that has the later mark. */
static void try_other_processes(struct fetcher *fetcher, struct progress *progress)
{
    bool asked[GRID_NODES_MAX] = {0}, selected[GRID_NODES_MAX];
    uint64_t time_ns = 0;
    (void)snapshot_is_time(fetcher->download.name, &time_ns);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        asked[i] = fetcher->download.pull[i].ranges.count &&
                   rebuilt_time(&fetcher->download.node[i]) + MARK_INTERVAL_NS <= time_ns &&
                   !fetcher->is_other_down[i] &&
                   node_query_pin_other(&fetcher->download.node[i], &fetcher->other[i], &fetcher->config->node[i]);
    memcpy(selected, asked, sizeof selected);
    poll_rebuilds(fetcher, fetcher->other, selected, progress);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
        const struct node_query other = fetcher->other[i];
        if (rebuilt_time(&other) > rebuilt_time(&fetcher->download.node[i])) {
            fetcher->other[i] = fetcher->download.node[i];
            fetcher->download.node[i] = other;
        } else if (asked[i] && !other.response &&
                   (other.err.code == MCOMP_UNAVAILABLE || other.err.code == MCOMP_DEADLINE_EXCEEDED)) {
            fetcher->is_other_down[i] = true;
            cli_message(fetcher->cli, "warning: a journal that may have a closer moment cannot be read: %s",
                        other.err.text);
        }
    }
    node_query_reset(fetcher->other, config_node_count(fetcher->config));
}

/** Waits until all required nodes have rebuilt the point-in-time data from their journals. */
static enum mcomp_status wait_for_rebuild(struct fetcher *fetcher, struct progress *progress, struct err *err)
{
    bool selected[GRID_NODES_MAX];
    memset(selected, true, sizeof selected);
    poll_rebuilds(fetcher, fetcher->download.node, selected, progress);
    try_other_processes(fetcher, progress);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        if (fetcher->download.pull[i].ranges.count && !download_node_header(&fetcher->download, i))
            return set_time_error(&fetcher->download.node[i], i, err);
    return MCOMP_OK;
}

/** Makes the required nodes agree on a point in time: the latest one, up to the time in fetcher->download.name, that
 *  all their journals contain. */
static enum mcomp_status agree_on_time(struct fetcher *fetcher, struct err *err)
{
    struct progress progress;
    enum mcomp_status status = MCOMP_OK;
    progress_begin(&progress, "make", config_total_bytes(fetcher->config), fetcher->cli->err_terminal, clock_mono_ns());
    for (bool same = false; !same && status == MCOMP_OK;) {
        uint64_t earliest_ns = UINT64_MAX, latest_ns = 0;
        node_query_reset(fetcher->download.node, config_node_count(fetcher->config));
        status = wait_for_rebuild(fetcher, &progress, err);
        for (uint32_t i = 0; i < config_node_count(fetcher->config) && status == MCOMP_OK; i++) {
            const Mcomp__Snapshot__V1__Header *header = download_node_header(&fetcher->download, i);
            earliest_ns = header && header->cut_utc_ns < earliest_ns ? header->cut_utc_ns : earliest_ns;
            latest_ns = header && header->cut_utc_ns > latest_ns ? header->cut_utc_ns : latest_ns;
        }
        same = earliest_ns == latest_ns;
        if (!same)
            snapshot_name_time(fetcher->download.name, earliest_ns);
    }
    progress_end(&progress);
    return status;
}

/** Sets *now_ns to the clock of the first node that reports it. Leaves it unchanged if none does. */
static void read_grid_clock(struct fetcher *fetcher, uint64_t *now_ns)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    uint64_t timeout_ns = download_probe_timeout_ns(&fetcher->download);
    query_all_nodes(fetcher->download.node, fetcher->config, NULL, &request,
                    MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, timeout_ns);
    for (uint32_t i = config_node_count(fetcher->config); i-- > 0;)
        if (fetcher->download.node[i].response && fetcher->download.node[i].response->round_status->clock_utc_ns)
            *now_ns = fetcher->download.node[i].response->round_status->clock_utc_ns;
    node_query_reset(fetcher->download.node, config_node_count(fetcher->config));
}

/** Parses a time. Journals use the nodes' clocks, so those clocks define "now" and the future. On failure, *time_ns is
 *  0 unless the time is valid but in the future. */
static enum mcomp_status parse_time(struct fetcher *fetcher, const char *text, uint64_t *time_ns, struct err *err)
{
    uint64_t now_ns = clock_utc_ns();
    *time_ns = 0;
    fetcher->download.is_relative = past_time_is_relative(text);
    enum mcomp_status status = past_time_parse(text, now_ns, time_ns, err);
    if (fetcher->download.is_relative || *time_ns > now_ns) {
        read_grid_clock(fetcher, &now_ns);
        status = past_time_parse(text, now_ns, time_ns, err);
    }
    *time_ns = status == MCOMP_OK || *time_ns > now_ns ? *time_ns : 0;
    return status;
}

/** Refuses data that is much older than requested. The writes in between may be missing, unless the grid has a single
 *  node, which needs no marks. A summary shows its own time. */
static enum mcomp_status check_moment(const struct fetcher *fetcher, uint64_t requested_ns, uint64_t shown_ns,
                                      struct err *err)
{
    char shown[SNAPSHOT_TIME_BYTES], gap[UNITS_TEXT_BYTES];
    if (requested_ns <= shown_ns + JOURNAL_HOLE_NS)
        return MCOMP_OK;
    snapshot_format_time(shown_ns, shown);
    units_format_duration(requested_ns - shown_ns, gap);
    if (config_node_count(fetcher->config) > 1 && !fetcher->download.wants_summary)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the journals lack this moment, so its data is unknown: choose another time or a snapshot, or "
                       "use the last moment before it with @%" PRIu64 " (%s, %s older than requested)",
                       shown_ns, shown, gap);
    cli_message(
        fetcher->cli,
        "warning: this is the data of %s, %s older than the requested time: the journal has no moment in between, "
        "as when a node or snapshot process is down or a restore runs",
        shown, gap);
    return MCOMP_OK;
}

/* ---- downloading ---- */

/** Fetches point-in-time data, each segment from its own node. */
static enum mcomp_status pull_segments(struct fetcher *fetcher, struct progress *progress, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < config_node_count(fetcher->config) && status == MCOMP_OK; i++) {
        uint64_t end = fetcher->config->segment_size * (i + 1);
        fetcher->download.address = fetcher->config->segment_size * i;
        for (bool complete = false;
             !complete && status == MCOMP_OK && download_skip_to_range(&fetcher->download, end);) {
            status = download_from_node(&fetcher->download, i, &complete, err);
            progress_update(progress, snapshot_writer_pages(fetcher->download.writer) * SNAPSHOT_PAGE_BYTES,
                            clock_mono_ns());
        }
    }
    return status;
}

static enum mcomp_status pull_snapshot(struct fetcher *fetcher, struct progress *progress, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    fetcher->download.address = fetcher->download.source = 0;
    for (bool complete = false;
         !complete && status == MCOMP_OK && download_skip_to_range(&fetcher->download, UINT64_MAX);) {
        status = download_from_any_copy(&fetcher->download, &complete, err);
        if (status == MCOMP_OK)
            progress_update(progress, snapshot_writer_pages(fetcher->download.writer) * SNAPSHOT_PAGE_BYTES,
                            clock_mono_ns());
    }
    return status;
}

/** Returns an upper bound on the number of data bytes to fetch. */
static uint64_t estimate_bytes(const struct snapshot_ranges *ranges, uint64_t stored_pages)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < ranges->count; i++)
        bytes += ranges->end[i] - ranges->start[i];
    return MIN(bytes, stored_pages * SNAPSHOT_PAGE_BYTES);
}

/** Downloads the file into the temporary directory. */
static enum mcomp_status write_file(struct fetcher *fetcher, struct err *err)
{
    struct download *download = &fetcher->download;
    uint64_t bytes, pages = 0;
    struct progress progress;
    Mcomp__Snapshot__V1__Header header = *download_first_header(download);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        pages += download_node_header(download, i) ? download_node_header(download, i)->pages_stored : 0;
    pages = download->is_time ? pages : header.pages_stored;
    enum mcomp_status status = snapshot_writer_open(&download->writer, temporary.directory, fetcher->file->name,
                                                    header.segment_size, header.nodes, err);
    if (status != MCOMP_OK)
        return status;
    progress_begin(&progress, "fetch", estimate_bytes(&fetcher->file->ranges, pages), fetcher->cli->err_terminal,
                   clock_mono_ns());
    status = (download->is_time ? pull_segments : pull_snapshot)(fetcher, &progress, err);
    progress_end(&progress);
    if (status == MCOMP_OK && download_is_whole_grid(download) && snapshot_writer_pages(download->writer) != pages)
        status = err_set(err, MCOMP_DATA_LOSS, "%" PRIu64 " pages came, and the file has %" PRIu64,
                         snapshot_writer_pages(download->writer), pages);
    if (status == MCOMP_OK)
        status = snapshot_writer_commit(download->writer, &header, &bytes, err);
    if (status != MCOMP_OK)
        snapshot_writer_discard(download->writer);
    return status;
}

/** If the nodes have sent a summary, stores it in fetcher->file and clears the ranges, so that no data is fetched. */
static void use_summary(struct fetcher *fetcher)
{
    const struct download *download = &fetcher->download;
    struct file_summary sum = {0};
    for (uint32_t i = 0; i < config_node_count(fetcher->config) && (download->is_time || !sum.bytes); i++) {
        if (!download_node_header(download, i))
            continue;
        const PullResult *result = download->node[i].response->pull;
        if (!result->file_bytes)
            return;
        sum.pages += result->header->pages_stored;
        sum.chunks += result->file_chunks;
        sum.bytes += result->file_bytes;
    }
    fetcher->file->summary = sum;
    fetcher->file->ranges.count = 0;
}

/** Fetches the ranges in fetcher->file. If `part` is not NULL and turns out to need more addresses, adds them and
 *  leaves the file's fd at -1. */
static enum mcomp_status fetch_ranges(struct fetcher *fetcher, const struct snapshot_part *part, struct err *err)
{
    struct fetched_file *file = fetcher->file;
    struct snapshot_reader *excerpt = NULL;
    struct sigaction saved[FATAL_SIGNAL_COUNT];
    if (fetcher->download.wants_summary)
        use_summary(fetcher);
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

static enum mcomp_status fetch_time(struct fetcher *fetcher, const char *text, const struct snapshot_part *part,
                                    struct err *err)
{
    uint64_t requested_ns, shown_ns = 0;
    struct err refusal;
    /* Query the nodes even for a future time, which a journal can contain if the clock was set back. */
    bool is_refused = parse_time(fetcher, text, &requested_ns, &refusal) != MCOMP_OK;
    enum mcomp_status status =
        is_refused && (requested_ns == 0 || requested_ns == UINT64_MAX) ? refusal.code : MCOMP_OK;
    snapshot_name_time(fetcher->download.name, requested_ns);
    if (part)
        snapshot_part_initial_ranges(part, config_total_bytes(fetcher->config), config_grid_bytes(fetcher->config),
                                     &fetcher->file->ranges);
    for (uint32_t retries = 0; status == MCOMP_OK && fetcher->file->fd < 0;) {
        status = agree_on_time(fetcher, err);
        if (status != MCOMP_OK)
            break;
        is_refused = false;
        shown_ns = download_first_header(&fetcher->download)->cut_utc_ns;
        snapshot_name(fetcher->file->name, fetcher->config->grid, 0, shown_ns);
        status = fetch_ranges(fetcher, part, err);
        /* a node may have changed process, or moment */
        if (status == MCOMP_UNAVAILABLE && !fetcher->download.failed && retries++ < TIME_RETRIES) {
            node_query_close(fetcher->download.node, config_node_count(fetcher->config));
            node_query_close(fetcher->other, config_node_count(fetcher->config));
            status = MCOMP_OK;
        }
    }
    if (is_refused) {
        *err = refusal;
        return refusal.code;
    }
    if (status == MCOMP_OK && (status = check_moment(fetcher, requested_ns, shown_ns, err)) != MCOMP_OK) {
        close(fetcher->file->fd);
        fetcher->file->fd = -1;
    }
    return status;
}

static enum mcomp_status fetch_snapshot(struct fetcher *fetcher, const char *name, const struct snapshot_part *part,
                                        struct err *err)
{
    const bool is_newest = strcmp(name, FILE_FETCH_NEWEST) == 0;
    snprintf(fetcher->download.name, sizeof fetcher->download.name, "%s", name);
    enum mcomp_status status =
        is_newest ? download_find_newest(&fetcher->download, err) : download_resolve_label(&fetcher->download, err);
    if (status == MCOMP_OK)
        status = download_find_copies(&fetcher->download, err);
    if (status == MCOMP_OK)
        status = download_check_age(&fetcher->download, err);
    if (status == MCOMP_OK && is_newest && fetcher->download.is_abandoned)
        status =
            err_set(err, MCOMP_FAILED_PRECONDITION,
                    "%s is abandoned, because a restore or reset has since replaced its data: take a new snapshot with "
                    "'mcomp snapshot now', or give this name instead of 'newest'",
                    fetcher->download.name);
    if (status == MCOMP_OK && is_newest && fetcher->download.warning[0])
        cli_message(fetcher->cli, "warning: %s", fetcher->download.warning);
    memcpy(fetcher->file->name, fetcher->download.name, sizeof fetcher->download.name);
    const Mcomp__Snapshot__V1__Header *header =
        status == MCOMP_OK && part ? download_first_header(&fetcher->download) : NULL;
    if (header)
        snapshot_part_initial_ranges(part, header->segment_size * header->nodes,
                                     header->segment_size * snapshot_initial_nodes(header), &fetcher->file->ranges);
    while (status == MCOMP_OK && fetcher->file->fd < 0)
        status = fetch_ranges(fetcher, part, err);
    return status;
}

static void print_warning(const void *cli, const char *text)
{
    cli_message(cli, "%s", text);
}

enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name,
                             const struct snapshot_part *part, uint64_t max_age_ns, struct fetched_file *file,
                             struct err *err)
{
    struct fetcher fetcher = {.cli = cli, .config = config, .file = file};
    fetcher.download = (struct download){.config = config,
                                         .timeout_ns = (uint64_t)cli_other_timeout_ms(cli, TIMEOUT_MS) * NS_PER_MS,
                                         .ranges = &file->ranges,
                                         .warn = print_warning,
                                         .arg = cli,
                                         .max_age_ns = max_age_ns,
                                         .is_time = name[0] == '@',
                                         .wants_summary = part && part->summary_only};
    *file = (struct fetched_file){.fd = -1};
    if (fetcher.download.is_time && part && part->without_counts) {
        for (uint32_t i = 0; i < config_node_count(config); i++) /* each node must still have the moment */
            snapshot_ranges_add(&file->ranges, config->segment_size * i, config->segment_size * i + 1);
    } else {
        snapshot_ranges_add(&file->ranges, 0, UINT64_MAX);
    }
    if (fetcher.download.wants_summary)
        part = NULL;
    fetcher.other = calloc(config_node_count(config), sizeof *fetcher.other);
    if (!fetcher.other)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status status = download_open(&fetcher.download, err);
    if (status == MCOMP_OK)
        status = fetcher.download.is_time ? fetch_time(&fetcher, name + 1, part, err)
                                          : fetch_snapshot(&fetcher, name, part, err);
    download_close(&fetcher.download);
    node_query_close(fetcher.other, config_node_count(config));
    free(fetcher.other);
    return status;
}
