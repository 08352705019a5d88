/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/fetch.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "snapclient/download.h"
#include "storage/journal/journal.h"

/* Retries of a point in time after a lost connection, or a rebuild that has reached another moment. */
#define TIME_RETRIES 2u
#define MARK_INTERVAL_NS UINT64_C(1000000000) /* Journal marks are at least this far apart. */

typedef Mcomp__Snapshot__V1__PullResult PullResult;

struct fetcher {
    const struct fetch_options *options;
    const struct config *config;
    struct download download;
    /* Per node with two snapshot processes: the one that is not in download.node. Used only for a point in time. */
    struct node_query *other;
    bool is_other_down[GRID_NODES_MAX];
    struct fetched_file *file; /* The result. Its ranges select what to fetch. */
    const char *phase;         /* The title and size of the phase whose progress is reported. */
    uint64_t phase_bytes;
};

const char *snapshot_format_time(uint64_t utc_ns, char buf[SNAPSHOT_TIME_BYTES])
{
    time_t seconds = (time_t)(utc_ns / NS_PER_S);
    struct tm tm;
    char when[24] = "?";
    if (gmtime_r(&seconds, &tm))
        (void)strftime(when, sizeof when, "%Y-%m-%d %H:%M:%S", &tm);
    snprintf(buf, SNAPSHOT_TIME_BYTES, "%s.%03" PRIu64 " UTC", when, utc_ns % NS_PER_S / 1000000);
    return buf;
}

static void report_progress(const struct fetcher *fetcher, uint64_t done)
{
    if (fetcher->options->report_progress)
        fetcher->options->report_progress(fetcher->options->arg, fetcher->phase, done, fetcher->phase_bytes);
}

/** Starts a phase, or ends it if `title` is NULL. */
static void set_phase(struct fetcher *fetcher, const char *title, uint64_t bytes)
{
    fetcher->phase = title;
    fetcher->phase_bytes = bytes;
    report_progress(fetcher, 0);
}

PRINTF_LIKE(2, 3) static void warn(const struct fetcher *fetcher, const char *format, ...)
{
    char text[2 * ERR_TEXT_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    fetcher->options->warn(fetcher->options->arg, text);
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
static void poll_rebuilds(struct fetcher *fetcher, struct node_query *queries, bool selected[GRID_NODES_MAX])
{
    for (bool is_pending = true; is_pending;) {
        const exchange_request *requests[GRID_NODES_MAX] = {0};
        uint64_t done = 0;
        for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
            requests[i] = selected[i] ? download_prepare_request(&fetcher->download, i, true) : NULL;
        query_each_node(queries, fetcher->config, fetcher->options->proxy, requests,
                        MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, fetcher->download.timeout_ns);
        is_pending = false;
        for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
            const PullResult *result = requests[i] && queries[i].response ? queries[i].response->pull : NULL;
            selected[i] = result && !result->header && result->made_percent;
            done += fetcher->config->segment_size / 100 * (selected[i] ? result->made_percent : 100);
            if (selected[i])
                node_query_reset(&queries[i], 1);
            is_pending |= selected[i];
        }
        report_progress(fetcher, done);
    }
}

/** Returns the time of the data that a snapshot process has rebuilt, or 0. */
static uint64_t rebuilt_time(const struct node_query *query)
{
    return query->response && query->response->pull->header ? query->response->pull->header->cut_utc_ns : 0;
}

/** With two copies, a journal has marks only for the periods in which its process served. So for each node whose data
 *  is older than it need be, asks the other snapshot process, and continues with the one that has the later mark. */
static void try_other_processes(struct fetcher *fetcher)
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
    poll_rebuilds(fetcher, fetcher->other, selected);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++) {
        const struct node_query other = fetcher->other[i];
        if (rebuilt_time(&other) > rebuilt_time(&fetcher->download.node[i])) {
            fetcher->other[i] = fetcher->download.node[i];
            fetcher->download.node[i] = other;
        } else if (asked[i] && !other.response &&
                   (other.err.code == MCOMP_UNAVAILABLE || other.err.code == MCOMP_DEADLINE_EXCEEDED)) {
            fetcher->is_other_down[i] = true;
            warn(fetcher, "warning: a journal that may have a closer moment cannot be read: %s", other.err.text);
        }
    }
    node_query_reset(fetcher->other, config_node_count(fetcher->config));
}

/** Waits until all required nodes have rebuilt the point-in-time data from their journals. */
static enum mcomp_status wait_for_rebuild(struct fetcher *fetcher, struct err *err)
{
    bool selected[GRID_NODES_MAX];
    memset(selected, true, sizeof selected);
    poll_rebuilds(fetcher, fetcher->download.node, selected);
    try_other_processes(fetcher);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        if (fetcher->download.pull[i].ranges.count && !download_node_header(&fetcher->download, i))
            return set_time_error(&fetcher->download.node[i], i, err);
    return MCOMP_OK;
}

/** Makes the required nodes agree on a point in time: the latest one, up to the time in fetcher->download.name, that
 *  all their journals contain. */
static enum mcomp_status agree_on_time(struct fetcher *fetcher, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    set_phase(fetcher, "make", config_total_bytes(fetcher->config));
    for (bool same = false; !same && status == MCOMP_OK;) {
        uint64_t earliest_ns = UINT64_MAX, latest_ns = 0;
        node_query_reset(fetcher->download.node, config_node_count(fetcher->config));
        status = wait_for_rebuild(fetcher, err);
        for (uint32_t i = 0; i < config_node_count(fetcher->config) && status == MCOMP_OK; i++) {
            const Mcomp__Snapshot__V1__Header *header = download_node_header(&fetcher->download, i);
            earliest_ns = header && header->cut_utc_ns < earliest_ns ? header->cut_utc_ns : earliest_ns;
            latest_ns = header && header->cut_utc_ns > latest_ns ? header->cut_utc_ns : latest_ns;
        }
        same = earliest_ns == latest_ns;
        if (!same)
            snapshot_name_time(fetcher->download.name, earliest_ns);
    }
    set_phase(fetcher, NULL, 0);
    return status;
}

void fetch_read_grid_clock(const struct fetch_options *options, uint64_t *now_ns)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    struct download download = {.config = options->config, .timeout_ns = options->timeout_ns};
    struct err ignored;
    if (download_open(&download, &ignored) == MCOMP_OK) {
        query_all_nodes(download.node, options->config, options->proxy, &request,
                        MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, download_probe_timeout_ns(&download));
        for (uint32_t i = config_node_count(options->config); i-- > 0;)
            if (download.node[i].response && download.node[i].response->round_status->clock_utc_ns)
                *now_ns = download.node[i].response->round_status->clock_utc_ns;
    }
    download_close(&download);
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
    warn(fetcher,
         "warning: this is the data of %s, %s older than the requested time: the journal has no moment in between, "
         "as when a node or snapshot process is down or a restore runs",
         shown, gap);
    return MCOMP_OK;
}

/* ---- downloading ---- */

/** Fetches point-in-time data, each segment from its own node. */
static enum mcomp_status pull_segments(struct fetcher *fetcher, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < config_node_count(fetcher->config) && status == MCOMP_OK; i++) {
        uint64_t end = fetcher->config->segment_size * (i + 1);
        fetcher->download.address = fetcher->config->segment_size * i;
        for (bool complete = false;
             !complete && status == MCOMP_OK && download_skip_to_range(&fetcher->download, end);) {
            status = download_from_node(&fetcher->download, i, &complete, err);
            report_progress(fetcher, snapshot_writer_pages(fetcher->download.writer) * SNAPSHOT_PAGE_BYTES);
        }
    }
    return status;
}

static enum mcomp_status pull_snapshot(struct fetcher *fetcher, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    fetcher->download.address = fetcher->download.source = 0;
    for (bool complete = false;
         !complete && status == MCOMP_OK && download_skip_to_range(&fetcher->download, UINT64_MAX);) {
        status = download_from_any_copy(&fetcher->download, &complete, err);
        if (status == MCOMP_OK)
            report_progress(fetcher, snapshot_writer_pages(fetcher->download.writer) * SNAPSHOT_PAGE_BYTES);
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

/** Downloads the file, and sets its descriptor. */
static enum mcomp_status write_file(struct fetcher *fetcher, struct err *err)
{
    struct download *download = &fetcher->download;
    uint64_t pages = 0;
    Mcomp__Snapshot__V1__Header header = *download_first_header(download);
    for (uint32_t i = 0; i < config_node_count(fetcher->config); i++)
        pages += download_node_header(download, i) ? download_node_header(download, i)->pages_stored : 0;
    pages = download->is_time ? pages : header.pages_stored;
    enum mcomp_status status = snapshot_writer_open_unlinked(&download->writer, fetcher->options->directory,
                                                             header.segment_size, header.nodes, err);
    if (status != MCOMP_OK)
        return status;
    set_phase(fetcher, "fetch", estimate_bytes(&fetcher->file->ranges, pages));
    status = (download->is_time ? pull_segments : pull_snapshot)(fetcher, err);
    set_phase(fetcher, NULL, 0);
    if (status == MCOMP_OK && download_is_whole_grid(download) && snapshot_writer_pages(download->writer) != pages)
        status = err_set(err, MCOMP_DATA_LOSS, "%" PRIu64 " pages came, and the file has %" PRIu64,
                         snapshot_writer_pages(download->writer), pages);
    if (status == MCOMP_OK)
        status = snapshot_writer_finish_unlinked(download->writer, &header, &fetcher->file->fd, err);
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

/** Fetches the ranges in fetcher->file. If the caller turns out to need more addresses, adds them and leaves the file's
 *  fd at -1. */
static enum mcomp_status fetch_ranges(struct fetcher *fetcher, struct err *err)
{
    const struct fetch_options *options = fetcher->options;
    struct fetched_file *file = fetcher->file;
    struct snapshot_reader *excerpt = NULL;
    char path[sizeof "/proc/self/fd/2147483647"];
    if (fetcher->download.wants_summary)
        use_summary(fetcher);
    enum mcomp_status status = write_file(fetcher, err);
    if (status == MCOMP_OK && options->select_ranges) {
        snprintf(path, sizeof path, "/proc/self/fd/%d", file->fd);
        status = snapshot_reader_open(&excerpt, path, err);
        if (status != MCOMP_OK || options->extend_ranges(options->arg, excerpt, &file->ranges)) {
            close(file->fd);
            file->fd = -1;
        }
        snapshot_reader_close(excerpt);
    }
    return status == MCOMP_OK ? status : err_wrap(err, status, "cannot fetch %s", file->name);
}

static enum mcomp_status fetch_time(struct fetcher *fetcher, uint64_t requested_ns, struct err *err)
{
    const struct fetch_options *options = fetcher->options;
    enum mcomp_status status = MCOMP_OK;
    uint64_t shown_ns = 0;
    snapshot_name_time(fetcher->download.name, requested_ns);
    if (options->select_ranges)
        options->select_ranges(options->arg, config_total_bytes(fetcher->config), config_grid_bytes(fetcher->config),
                               &fetcher->file->ranges);
    for (uint32_t retries = 0; status == MCOMP_OK && fetcher->file->fd < 0;) {
        status = agree_on_time(fetcher, err);
        if (status != MCOMP_OK)
            break;
        shown_ns = download_first_header(&fetcher->download)->cut_utc_ns;
        snapshot_name(fetcher->file->name, fetcher->config->grid, 0, shown_ns);
        status = fetch_ranges(fetcher, err);
        /* a node may have changed process, or moment */
        if (status == MCOMP_UNAVAILABLE && !fetcher->download.failed && retries++ < TIME_RETRIES) {
            node_query_close(fetcher->download.node, config_node_count(fetcher->config));
            node_query_close(fetcher->other, config_node_count(fetcher->config));
            status = MCOMP_OK;
        }
    }
    if (status == MCOMP_OK && (status = check_moment(fetcher, requested_ns, shown_ns, err)) != MCOMP_OK) {
        close(fetcher->file->fd);
        fetcher->file->fd = -1;
    }
    return status;
}

static enum mcomp_status fetch_snapshot(struct fetcher *fetcher, const char *name, struct err *err)
{
    const struct fetch_options *options = fetcher->options;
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
        warn(fetcher, "warning: %s", fetcher->download.warning);
    memcpy(fetcher->file->name, fetcher->download.name, sizeof fetcher->download.name);
    const Mcomp__Snapshot__V1__Header *header =
        status == MCOMP_OK && options->select_ranges ? download_first_header(&fetcher->download) : NULL;
    if (header)
        options->select_ranges(options->arg, header->segment_size * header->nodes,
                               header->segment_size * snapshot_initial_nodes(header), &fetcher->file->ranges);
    while (status == MCOMP_OK && fetcher->file->fd < 0)
        status = fetch_ranges(fetcher, err);
    return status;
}

/** Call close_fetcher() even if this fails. */
static enum mcomp_status open_fetcher(struct fetcher *fetcher, const struct fetch_options *options, bool is_time,
                                      struct fetched_file *file, struct err *err)
{
    const struct config *config = options->config;
    *fetcher = (struct fetcher){.options = options, .config = config, .file = file};
    fetcher->download = (struct download){.config = config,
                                          .proxy = options->proxy,
                                          .timeout_ns = options->timeout_ns,
                                          .ranges = &file->ranges,
                                          .warn = options->warn,
                                          .arg = options->arg,
                                          .max_age_ns = options->max_age_ns,
                                          .is_time = is_time,
                                          .wants_summary = options->summary_only};
    *file = (struct fetched_file){.fd = -1};
    if (is_time && options->without_counts) {
        for (uint32_t i = 0; i < config_node_count(config); i++) /* each node must still have the moment */
            snapshot_ranges_add(&file->ranges, config->segment_size * i, config->segment_size * i + 1);
    } else {
        snapshot_ranges_add(&file->ranges, 0, UINT64_MAX);
    }
    fetcher->other = calloc(config_node_count(config), sizeof *fetcher->other);
    return fetcher->other ? download_open(&fetcher->download, err)
                          : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

static void close_fetcher(struct fetcher *fetcher)
{
    download_close(&fetcher->download);
    if (fetcher->other)
        node_query_close(fetcher->other, config_node_count(fetcher->config));
    free(fetcher->other);
}

enum mcomp_status fetch_named(const struct fetch_options *options, const char *name, struct fetched_file *file,
                              struct err *err)
{
    struct fetcher fetcher;
    enum mcomp_status status = open_fetcher(&fetcher, options, false, file, err);
    if (status == MCOMP_OK)
        status = fetch_snapshot(&fetcher, name, err);
    close_fetcher(&fetcher);
    return status;
}

enum mcomp_status fetch_past(const struct fetch_options *options, uint64_t time_ns, bool is_relative,
                             struct fetched_file *file, struct err *err)
{
    struct fetcher fetcher;
    enum mcomp_status status = open_fetcher(&fetcher, options, true, file, err);
    fetcher.download.is_relative = is_relative;
    if (status == MCOMP_OK)
        status = fetch_time(&fetcher, time_ns, err);
    close_fetcher(&fetcher);
    return status;
}
