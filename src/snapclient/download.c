/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/download.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/text.h"
#include "base/units.h"
#include "snapclient/label.h"

/* Timeout of the first attempt, so that a dead node does not delay the fetch. Nodes get the full timeout only if none
 * has offered the file. */
#define PROBE_TIMEOUT_NS 2000000000u
#define NODES_TEXT_BYTES 160u

typedef Mcomp__Snapshot__V1__PullResult PullResult;

enum mcomp_status download_open(struct download *download, struct err *err)
{
    download->node = calloc(config_node_count(download->config), sizeof *download->node);
    download->pull = calloc(config_node_count(download->config), sizeof *download->pull);
    return download->node && download->pull ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

void download_close(struct download *download)
{
    if (download->node)
        node_query_close(download->node, config_node_count(download->config));
    free(download->node);
    free(download->pull);
}

uint64_t download_probe_timeout_ns(const struct download *download)
{
    return download->timeout_ns && download->timeout_ns < PROBE_TIMEOUT_NS ? download->timeout_ns : PROBE_TIMEOUT_NS;
}

PRINTF_LIKE(2, 3) static void warn(const struct download *download, const char *format, ...)
{
    char text[2 * ERR_TEXT_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    download->warn(download->arg, text);
}

/* ---- requests ---- */

bool download_is_whole_grid(const struct download *download)
{
    return snapshot_ranges_contain(download->ranges, 0, UINT64_MAX);
}

exchange_request *download_prepare_request(struct download *download, uint32_t node, bool header)
{
    struct pull_request *pull = &download->pull[node];
    uint64_t size = download->config->segment_size;
    if (download->is_time)
        snapshot_ranges_clip(download->ranges, size * node, size * (node + 1), &pull->ranges);
    else
        snapshot_ranges_clip(download->ranges, header ? 0 : download->address, UINT64_MAX, &pull->ranges);
    mcomp__snapshot__v1__pull_file__init(&pull->pull_file);
    pull->pull_file.name = download->name;
    pull->pull_file.header = header;
    pull->pull_file.summary = header && download->wants_summary;
    pull->pull_file.address = header ? 0 : download->address;
    pull->pull_file.relative = download->is_relative;
    pull->pull_file.n_range_start = pull->pull_file.n_range_end =
        download_is_whole_grid(download) ? 0 : pull->ranges.count;
    pull->pull_file.range_start = pull->ranges.start;
    pull->pull_file.range_end = pull->ranges.end;
    pull->request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE, &pull->pull_file);
    return pull->ranges.count ? &pull->request : NULL;
}

/** Requests the header from each node that is needed and has not sent it yet. */
static void request_headers(struct download *download, uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX];
    for (uint32_t i = 0; i < config_node_count(download->config); i++)
        requests[i] = download_prepare_request(download, i, true);
    query_each_node(download->node, download->config, download->proxy, requests,
                    MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, timeout_ns);
}

Mcomp__Snapshot__V1__Header *download_node_header(const struct download *download, uint32_t node)
{
    return download->node[node].response ? download->node[node].response->pull->header : NULL;
}

Mcomp__Snapshot__V1__Header *download_first_header(const struct download *download)
{
    uint32_t node = 0;
    while (!download_node_header(download, node))
        node++;
    return download_node_header(download, node);
}

/* ---- locating the data ---- */

/** Formats the nodes that reported NOT_FOUND as a list such as "0, 1". */
static void format_nodes_without_file(const struct download *download, char text[NODES_TEXT_BYTES])
{
    size_t used = 0;
    text[0] = 0;
    for (uint32_t i = 0; i < config_node_count(download->config) && used < NODES_TEXT_BYTES; i++)
        if (download->node[i].err.code == MCOMP_NOT_FOUND)
            used += (size_t)snprintf(text + used, NODES_TEXT_BYTES - used, "%s%" PRIu32, used ? ", " : "", i);
}

/** Builds the error for a file that no node can provide, from the nodes' individual errors. */
static enum mcomp_status set_no_source_error(const struct download *download, struct err *err)
{
    char missing[NODES_TEXT_BYTES];
    const struct err *cause = NULL;
    format_nodes_without_file(download, missing);
    for (uint32_t i = 0; i < config_node_count(download->config) && !cause; i++)
        if (download->node[i].err.code != MCOMP_NOT_FOUND)
            cause = &download->node[i].err;
    if (!cause)
        return err_set(
            err, MCOMP_NOT_FOUND,
            "there is no file %s here, nor on any node (asked: %s): 'mcomp snapshot list' shows all snapshots",
            download->name, missing);
    if (!missing[0])
        return err_set(err, cause->code, "cannot fetch %s: %s", download->name, cause->text);
    return err_set(err, cause->code, "cannot fetch %s (not on: %s): %s", download->name, missing, cause->text);
}

static uint32_t count_responses(const struct download *download)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config_node_count(download->config); i++)
        count += download->node[i].response != NULL;
    return count;
}

/** Returns true if the header matches the round number in the file name. A mismatch means that the file was
 *  replaced. */
static bool matches_name(const struct download *download, const Mcomp__Snapshot__V1__Header *header)
{
    return strtoul(download->name + strlen(download->config->grid) + 1, NULL, 16) == header->round &&
           strcmp(header->grid, download->config->grid) == 0;
}

/** With two copies, asks each node's home or second snapshot process for the file, whether or not it acts for the node.
 *  Its disk keeps the file through a change of roles, and such a connection stays open. Connects download->node to the
 *  processes that have the file, and returns true if there is one. Headers that were received earlier stay valid. */
static bool find_copies_of_side(struct download *download, bool second, uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX] = {0};
    uint32_t nodes = config_node_count(download->config);
    MC_ASSERT(nodes > 0);
    struct node_query *found = calloc(nodes, sizeof *found);
    bool has_copy = false;
    if (!found)
        return false;
    for (uint32_t i = 0; i < nodes; i++) {
        found[i] = (struct node_query){.is_pinned = true, .second = second};
        if (download->config->node[i].second_snapshot_address.host[0])
            requests[i] = download_prepare_request(download, i, true);
    }
    query_each_node(found, download->config, download->proxy, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL,
                    timeout_ns);
    for (uint32_t i = 0; i < nodes; i++) {
        struct node_query *node = &download->node[i], old = *node;
        if (!found[i].response || !found[i].response->pull->header ||
            !matches_name(download, found[i].response->pull->header))
            continue;
        node->exchange = found[i].exchange;
        found[i].exchange = old.exchange;
        if (!node->response) {
            node->response = found[i].response;
            found[i].response = NULL;
        }
        has_copy = true;
    }
    node_query_close(found, nodes);
    free(found);
    return has_copy;
}

/** A replaced machine does not know about earlier restores, and only the leader knows about failed rounds, so any
 *  node's report counts. */
static void merge_warnings(struct download *download)
{
    for (uint32_t i = 0; i < config_node_count(download->config); i++) {
        const PullResult *pull = download->node[i].response ? download->node[i].response->pull : NULL;
        download->is_abandoned |= pull && pull->abandoned;
        if (pull && !download->warning[0])
            text_show(download->warning, sizeof download->warning, pull->warning, strlen(pull->warning));
    }
}

enum mcomp_status download_check_age(const struct download *download, struct err *err)
{
    char age[UNITS_TEXT_BYTES], limit[UNITS_TEXT_BYTES];
    uint64_t now_ns = clock_utc_ns(), cut_ns = download_first_header(download)->cut_utc_ns;
    if (!download->max_age_ns)
        return MCOMP_OK;
    if (download->is_abandoned)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s is abandoned, because a restore has since replaced its data: take a new snapshot",
                       download->name);
    if (now_ns <= cut_ns || now_ns - cut_ns <= download->max_age_ns)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "%s is %s old, and the limit is %s: 'mcomp snapshot status' shows whether snapshots fail",
                   download->name, units_format_duration(now_ns - cut_ns, age),
                   units_format_duration(download->max_age_ns, limit));
}

enum mcomp_status download_resolve_label(struct download *download, struct err *err)
{
    char label[SNAPSHOT_NAME_BYTES];
    const struct label_request request = {
        .config = download->config, .proxy = download->proxy, .timeout_ns = download->timeout_ns, .label = label};
    memcpy(label, download->name, sizeof label);
    return label_is_key(label) ? label_request_run(&request, download->name, err) : MCOMP_OK;
}

enum mcomp_status download_find_copies(struct download *download, struct err *err)
{
    uint64_t timeout_ns = download->timeout_ns;
    if (timeout_ns == 0 || timeout_ns > PROBE_TIMEOUT_NS)
        request_headers(download, PROBE_TIMEOUT_NS);
    if (count_responses(download) == 0)
        request_headers(download, timeout_ns);
    for (int second = 0; second < 2 && count_responses(download) == 0; second++)
        (void)find_copies_of_side(download, second, download_probe_timeout_ns(download));
    for (uint32_t i = 0; i < config_node_count(download->config); i++) {
        struct node_query *node = &download->node[i];
        const Mcomp__Snapshot__V1__Header *header = download_node_header(download, i);
        if (!node->response || (header && matches_name(download, header)))
            continue;
        if (header)
            err_set(&node->err, MCOMP_DATA_LOSS,
                    "on node %" PRIu32 ", the file of this name holds another snapshot: round %08" PRIx32, i,
                    header->round);
        else
            err_set(&node->err, MCOMP_INTERNAL, "node %" PRIu32 " sent the file without its header", i);
        node_query_reset(node, 1);
    }
    if (count_responses(download) == 0)
        return set_no_source_error(download, err);
    merge_warnings(download);
    for (uint32_t i = 0; i < config_node_count(download->config); i++)
        if (!download->node[i].response && download->node[i].err.code == MCOMP_DATA_LOSS)
            warn(download, "warning: one copy is damaged, so another one is used: %s", download->node[i].err.text);
    return MCOMP_OK;
}

/** Fails if a node has an unreadable snapshot that is newer than download->name, which may be empty. */
static enum mcomp_status check_no_newer_unreadable(const struct download *download, struct err *err)
{
    for (uint32_t i = 0; i < config_node_count(download->config); i++) {
        const Mcomp__Snapshot__V1__RoundStatus *status =
            download->node[i].response ? download->node[i].response->round_status : NULL;
        if (status && snapshot_is_name(status->damaged_file, download->config->grid) &&
            strcmp(status->damaged_file, download->name) > 0)
            return err_set(err, MCOMP_DATA_LOSS,
                           "the newest snapshot, %s on node %" PRIu32
                           ", is damaged or unreadable ('mcomp snapshot list' says why): %s%s",
                           status->damaged_file, i,
                           download->name[0] ? "to use the one before it, name " : "there is no other", download->name);
    }
    return MCOMP_OK;
}

/** Sets download->name to any newer snapshot that a process has which does not act for its node. After a change of
 *  roles, a machine may have only such processes. Names sort by age. */
static void find_newer_on_standbys(struct download *download)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    uint32_t nodes = config_node_count(download->config);
    struct node_query *other = calloc(nodes, sizeof *other);
    if (!other)
        return;
    query_other_processes(download->node, other, download->config, download->proxy, &request,
                          MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, download_probe_timeout_ns(download));
    for (uint32_t i = 0; i < nodes; i++) {
        for (size_t j = 0; other[i].response && j < other[i].response->list->n_file; j++) {
            const Mcomp__Snapshot__V1__ListResult__File *file = other[i].response->list->file[j];
            if (file->header && snapshot_is_name(file->name, download->config->grid) &&
                strcmp(file->name, download->name) > 0)
                snprintf(download->name, sizeof download->name, "%s", file->name);
        }
    }
    node_query_close(other, nodes);
    free(other);
}

enum mcomp_status download_find_newest(struct download *download, struct err *err)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    const Mcomp__Snapshot__V1__RoundStatus *best = NULL;
    const struct err *unreachable = NULL;
    query.newest = true;
    query_all_nodes(download->node, download->config, download->proxy, &request,
                    MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, download->timeout_ns);
    for (uint32_t i = 0; i < config_node_count(download->config); i++) {
        const struct node_query *node = &download->node[i];
        const Mcomp__Snapshot__V1__RoundStatus *status = node->response ? node->response->round_status : NULL;
        if (!status)
            unreachable = unreachable ? unreachable : &node->err;
        else if (status->newest && snapshot_is_name(status->newest_file, download->config->grid) &&
                 (!best || status->newest->round > best->newest->round))
            best = status;
    }
    snprintf(download->name, sizeof download->name, "%s", best ? best->newest_file : "");
    find_newer_on_standbys(download);
    enum mcomp_status status = check_no_newer_unreadable(download, err);
    if (status == MCOMP_OK && !download->name[0])
        status = unreachable
                     ? err_set(err, unreachable->code, "no node that answers has a snapshot: %s", unreachable->text)
                     : err_set(err, MCOMP_NOT_FOUND, "no node has a snapshot: take one with 'mcomp snapshot now'");
    if (status == MCOMP_OK && unreachable)
        warn(download, "%s is the newest snapshot of the nodes that answer; others may have a newer one: %s",
             download->name, unreachable->text);
    if (status != MCOMP_OK)
        download->name[0] = 0;
    node_query_reset(download->node, config_node_count(download->config));
    return status;
}

/* ---- downloading ---- */

static enum mcomp_status store_chunks(struct download *download, const PullResult *part, struct err *err)
{
    if (part->next_offset <= download->address && !part->complete)
        return err_set(err, MCOMP_INTERNAL, "the node answered with something other than what was requested");
    for (size_t i = 0; i < part->n_chunk && !download->failed; i++)
        download->failed = snapshot_writer_put(download->writer, part->chunk[i], err) != MCOMP_OK;
    download->address = part->next_offset;
    return download->failed ? err->code : MCOMP_OK;
}

bool download_skip_to_range(struct download *download, uint64_t end)
{
    download->address = snapshot_ranges_next(download->ranges, download->address);
    return download->address < end;
}

enum mcomp_status download_from_node(struct download *download, uint32_t number, bool *complete, struct err *err)
{
    exchange_response *response;
    struct exchange *exchange = &download->node[number].exchange;
    uint64_t deadline_ns = exchange_deadline(download->timeout_ns);
    enum mcomp_status status =
        exchange->config ? MCOMP_OK
                         : exchange_open(exchange, download->config, download->proxy, number, deadline_ns, err);
    if (status == MCOMP_OK)
        status = exchange_ask(exchange, download_prepare_request(download, number, false),
                              MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, deadline_ns, &response, err);
    if (status != MCOMP_OK) {
        exchange_close(exchange);
        return status;
    }
    *complete = response->pull->complete;
    /* Each node caches only one rebuilt point in time. If another client has replaced ours, the node rebuilds it and
     * the caller retries. */
    const Mcomp__Snapshot__V1__Header *header = response->pull->header;
    if (download->is_time && header && header->cut_utc_ns != download_first_header(download)->cut_utc_ns)
        status = err_set(err, MCOMP_UNAVAILABLE,
                         "the journal of node %" PRIu32 " now gives another moment for this time: try again", number);
    else if (!download->is_time || !response->pull->made_percent)
        status = store_chunks(download, response->pull, err);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    return status;
}

static enum mcomp_status try_each_copy(struct download *download, bool *complete, struct err *err)
{
    uint32_t nodes = config_node_count(download->config);
    for (uint32_t untried = count_responses(download);; download->source = (download->source + 1) % nodes) {
        if (!download->node[download->source].response)
            continue;
        if (download_from_node(download, download->source, complete, err) == MCOMP_OK)
            return MCOMP_OK;
        if (download->failed || --untried == 0)
            return err->code;
        if (err->code == MCOMP_DATA_LOSS)
            warn(download, "warning: one copy is damaged, so another one is tried: %s", err->text);
    }
}

enum mcomp_status download_from_any_copy(struct download *download, bool *complete, struct err *err)
{
    enum mcomp_status status = try_each_copy(download, complete, err);
    for (int second = 0; second < 2 && status != MCOMP_OK && status != MCOMP_DATA_LOSS && !download->failed; second++)
        if (find_copies_of_side(download, second, download_probe_timeout_ns(download)))
            status = try_each_copy(download, complete, err);
    return status;
}
