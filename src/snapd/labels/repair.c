/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/labels/repair.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/log.h"
#include "config/addresses.h"
#include "config/keepers.h"
#include "snapclient/listing.h"
#include "snapd/files/files.h"
#include "storage/snapshot/damage.h"

#define LIST_TIMEOUT_NS UINT64_C(20000000000)
#define PULL_TIMEOUT_NS UINT64_C(60000000000)
#define DEFERRALS_PER_PROCESS 3u /* runs to wait for each process that is ahead in line to make a missing copy */
#define PROCESSES_MAX (2 * GRID_NODES_MAX)

/** The responses of all snapshot processes to List. The second processes follow the home processes. */
struct survey {
    uint32_t nodes;
    struct node_query process[PROCESSES_MAX];
};

/** The copies of one file, according to a survey. */
struct census {
    uint32_t source[PROCESSES_MAX]; /* one process for each copy, starting with the intact ones */
    const ListedFile *copy[PROCESSES_MAX];
    uint32_t sources, intact;
    uint32_t ahead; /* damaged copies, and processes that get to make a missing copy before this one does */
};

/** A copy in progress. */
struct transfer {
    const struct repair *repair;
    const struct survey *survey;
    const struct census *census;
    const char *name;
    uint32_t current; /* index of the source in use */
    struct exchange exchange;
};

/* ---- finding copies ---- */

/** Returns NULL if there is no memory. */
static struct survey *open_survey(const struct repair *repair)
{
    const struct config *config = repair->snapd->config;
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    struct err err;
    uint32_t joined;
    if (snapd_follow_node_count(repair->snapd, &joined, &err) != MCOMP_OK)
        log_err(LOG_DEBUG, "labels", "nodes", "", &err);
    struct survey *survey = calloc(1, sizeof *survey);
    if (!survey)
        return NULL;
    survey->nodes = config_node_count(config);
    for (size_t second = 0; second < 2; second++) {
        const exchange_request *requests[GRID_NODES_MAX] = {0};
        struct node_query *queries = &survey->process[second * survey->nodes];
        for (uint32_t node = 0; node < survey->nodes; node++) {
            queries[node] = (struct node_query){.is_pinned = true, .second = second};
            if (!second || config_addresses(config, node)->second_snapshot_address.host[0])
                requests[node] = &request;
        }
        query_each_node(queries, config, repair->proxy, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST,
                        LIST_TIMEOUT_NS);
        for (uint32_t node = 0; node < survey->nodes; node++)
            exchange_close(&queries[node].exchange);
    }
    return survey;
}

static void close_survey(struct survey *survey)
{
    if (survey)
        node_query_close(survey->process, 2 * survey->nodes);
    free(survey);
}

static const char *get_host(const struct config *config, uint32_t node, bool second)
{
    const struct config_node *addresses = config_addresses(config, node);
    return second ? addresses->second_address.host : addresses->address.host;
}

static const char *get_process_host(const struct config *config, const struct survey *survey, uint32_t process)
{
    return get_host(config, process % survey->nodes, process >= survey->nodes);
}

/** Returns true if the census already has this copy from a process that shares its directory. Older versions report no
 *  copy_id, and are assumed to share a directory with the rest of their machine. */
static bool is_counted(const struct config *config, const struct survey *survey, const struct census *census,
                       uint32_t process, const ListedFile *file)
{
    for (uint32_t i = 0; i < census->sources; i++) {
        const ListedFile *other = census->copy[i];
        bool is_same_host =
            strcmp(get_process_host(config, survey, process), get_process_host(config, survey, census->source[i])) == 0;
        if (file->copy_id && other->copy_id ? file->copy_id == other->copy_id
                                            : is_same_host && !file->header == !other->header)
            return true;
    }
    return false;
}

/** Adds the intact or the damaged copies to the census. */
static void add_sources(const struct config *config, const struct survey *survey, const char *name, bool intact,
                        struct census *census)
{
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const exchange_response *response = survey->process[i].response;
        const ListedFile *file = response ? listing_find(response->list->file, response->list->n_file, name) : NULL;
        if (!file || (file->header != NULL) != intact || is_counted(config, survey, census, i, file))
            continue;
        census->copy[census->sources] = file;
        census->source[census->sources++] = i;
    }
}

static void take_census(const struct snapd *snapd, const struct survey *survey, const char *name, struct census *census)
{
    const struct config *config = snapd->config;
    bool is_candidate[PROCESSES_MAX] = {false};
    *census = (struct census){0};
    add_sources(config, survey, name, true, census);
    census->intact = census->sources;
    add_sources(config, survey, name, false, census);
    census->ahead = census->sources - census->intact;
    for (uint32_t i = 0; i < snapd->node + (snapd->second ? survey->nodes : 0) && i < 2 * survey->nodes; i++) {
        const exchange_response *response = survey->process[i].response;
        const char *host = get_process_host(config, survey, i);
        is_candidate[i] = response && listing_find(response->list->missing, response->list->n_missing, name) &&
                          config_keeps_snapshots(config, host);
        for (uint32_t j = 0; j < i && is_candidate[i]; j++) /* each machine counts once */
            is_candidate[i] = !is_candidate[j] || strcmp(get_process_host(config, survey, j), host) != 0;
        census->ahead += is_candidate[i];
    }
}

/* ---- copying ---- */

/** Sends a PullFile to the current source, and then to the others until one succeeds. Damaged copies are thus combined,
 *  unless all have lost the same chunk. */
static enum mcomp_status pull(struct transfer *transfer, uint64_t address, bool header, exchange_response **response,
                              struct err *err)
{
    const struct config *config = transfer->repair->snapd->config;
    Mcomp__Snapshot__V1__PullFile params = MCOMP__SNAPSHOT__V1__PULL_FILE__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE, &params);
    params.name = (char *)transfer->name;
    params.address = address;
    params.header = header;
    for (uint32_t tried = 1;; tried++) {
        uint32_t process = transfer->census->source[transfer->current], nodes = transfer->survey->nodes;
        uint64_t deadline_ns = exchange_deadline(PULL_TIMEOUT_NS);
        enum mcomp_status status = MCOMP_OK;
        if (!transfer->exchange.config)
            status = exchange_open_process(&transfer->exchange, config, transfer->repair->proxy, process % nodes,
                                           process >= nodes, deadline_ns, err);
        if (status == MCOMP_OK)
            status = exchange_ask(&transfer->exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL,
                                  deadline_ns, response, err);
        if (status == MCOMP_OK || tried == transfer->census->sources)
            return status;
        exchange_close(&transfer->exchange);
        transfer->current = (transfer->current + 1) % transfer->census->sources;
    }
}

/** Pulls all chunks into the writer, which verifies them. */
static enum mcomp_status pull_chunks(struct transfer *transfer, struct snapshot_writer *writer, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    uint64_t address = 0;
    for (bool is_complete = false; !is_complete && status == MCOMP_OK;) {
        exchange_response *response;
        if (!exchange_pause(transfer->repair->proxy, 0))
            return err_set(err, MCOMP_CANCELLED, "the process is stopping");
        status = pull(transfer, address, false, &response, err);
        if (status != MCOMP_OK)
            return status;
        const Mcomp__Snapshot__V1__PullResult *part = response->pull;
        if (part->next_offset <= address && !part->complete)
            status = err_set(err, MCOMP_INTERNAL, "the response of the node that has the file makes no progress");
        for (size_t i = 0; i < part->n_chunk && status == MCOMP_OK; i++)
            status = snapshot_writer_put(writer, part->chunk[i], err);
        address = part->next_offset;
        is_complete = part->complete;
        mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    }
    return status;
}

static enum mcomp_status write_copy(struct transfer *transfer, Mcomp__Snapshot__V1__Header *header, bool replaces,
                                    struct err *err)
{
    const struct config *config = transfer->repair->snapd->config;
    struct snapshot_writer *writer;
    uint64_t bytes = transfer->census->copy[transfer->current]->bytes;
    if (!header || header->round != snapshot_round_of_name(transfer->name, config->grid) ||
        strcmp(header->grid, config->grid) != 0)
        return err_set(err, MCOMP_DATA_LOSS, "on node %" PRIu32 ", the file of this name holds another snapshot",
                       transfer->exchange.node);
    enum mcomp_status status = (replaces ? snapshot_writer_open_replacement : snapshot_writer_open)(
        &writer, config->snapshot.directory, transfer->name, header->segment_size, header->nodes, err);
    if (status == MCOMP_OK)
        status = files_check_free_space(config, bytes, err);
    if (status == MCOMP_OK)
        status = pull_chunks(transfer, writer, err);
    if (status == MCOMP_OK && snapshot_writer_pages(writer) != header->pages_stored)
        status = err_set(err, MCOMP_DATA_LOSS, "%" PRIu64 " pages arrived, but the file has %" PRIu64,
                         snapshot_writer_pages(writer), header->pages_stored);
    if (status == MCOMP_OK)
        status = snapshot_writer_commit(writer, header, &bytes, err);
    if (status != MCOMP_OK)
        snapshot_writer_discard(writer);
    return status;
}

static enum mcomp_status copy_file(struct transfer *transfer, bool replaces, struct err *err)
{
    char record[FILES_PATH_BYTES];
    exchange_response *response;
    enum mcomp_status status = pull(transfer, 0, true, &response, err);
    if (status == MCOMP_OK) {
        status = write_copy(transfer, response->pull->header, replaces, err);
        mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    }
    exchange_close(&transfer->exchange);
    if (status != MCOMP_OK)
        return status;
    snprintf(record, sizeof record, "%s/%s" DAMAGE_SUFFIX, transfer->repair->snapd->config->snapshot.directory,
             transfer->name);
    (void)unlink(record);
    log_line(LOG_INFO, "labels", "repair", "", "replaced a %s copy of %s", replaces ? "damaged" : "missing",
             transfer->name);
    return MCOMP_OK;
}

/* ---- deciding ---- */

enum copy_state {
    COPY_KEPT, /* intact, or not for this process to touch: a valid file of another snapshot, or an inaccessible one */
    COPY_DAMAGED,
    COPY_MISSING
};

static enum copy_state inspect_copy(const struct config *config, const char *name)
{
    char path[FILES_PATH_BYTES], problem[ERR_TEXT_BYTES];
    struct snapshot_reader *reader;
    struct err err;
    snprintf(path, sizeof path, "%s/%s", config->snapshot.directory, name);
    enum mcomp_status status = snapshot_reader_open(&reader, path, &err);
    if (status == MCOMP_NOT_FOUND)
        return COPY_MISSING;
    if (status != MCOMP_OK)
        return status == MCOMP_DATA_LOSS || err.sys_errno == EIO ? COPY_DAMAGED : COPY_KEPT;
    bool is_damaged = damage_find(reader, problem) &&
                      snapshot_reader_header(reader)->round == snapshot_round_of_name(name, config->grid);
    snapshot_reader_close(reader);
    return is_damaged ? COPY_DAMAGED : COPY_KEPT;
}

/** Returns true if this process should make a copy that it lacks. Sets *is_deferred if it leaves a needed one to the
 *  processes ahead of it. If those keep failing, its turn comes. */
static bool should_add_copy(const struct repair *repair, const struct census *census, bool *is_deferred)
{
    uint32_t target = repair->snapd->config->snapshot.copies;
    if (census->sources == 0 || census->intact >= target)
        return false;
    bool is_due = census->ahead < target - census->intact + repair->deferrals / DEFERRALS_PER_PROCESS;
    *is_deferred |= !is_due;
    return is_due;
}

uint64_t repair_run(struct repair *repair, const struct label_table *labels)
{
    const struct snapd *snapd = repair->snapd;
    const struct config *config = snapd->config;
    bool is_keeper = config_keeps_snapshots(config, get_host(config, snapd->node, snapd->second));
    bool is_deferred = false, has_failed = false;
    struct survey *survey = NULL;
    uint64_t wasted_ns = 0;
    for (size_t i = 0; i < labels->count && !config->snapshot.shared && exchange_pause(repair->proxy, 0); i++) {
        const char *name = labels->label[i].file;
        struct census census;
        struct err err;
        enum copy_state state = label_table_is_first_for_file(labels, i) ? inspect_copy(config, name) : COPY_KEPT;
        if (state == COPY_KEPT || (state == COPY_MISSING && !is_keeper))
            continue;
        if (!survey && !(survey = open_survey(repair)))
            break;
        take_census(snapd, survey, name, &census);
        /* A damaged copy cannot be its own source. */
        if (state == COPY_DAMAGED ? census.intact == 0 && census.sources < 2
                                  : !should_add_copy(repair, &census, &is_deferred))
            continue;
        struct transfer transfer = {.repair = repair, .survey = survey, .census = &census, .name = name};
        uint64_t start_ns = clock_mono_ns();
        if (copy_file(&transfer, state == COPY_DAMAGED, &err) == MCOMP_OK || err.code == MCOMP_CANCELLED)
            continue;
        log_line(repair->has_failed ? LOG_DEBUG : LOG_WARN, "labels", "repair", "",
                 "cannot replace a copy of %s, which has the label %s: %s", name, labels->label[i].key, err.text);
        has_failed = true;
        wasted_ns += clock_mono_ns() - start_ns;
    }
    close_survey(survey);
    repair->deferrals = is_deferred ? repair->deferrals + 1 : 0;
    repair->has_failed = has_failed;
    return wasted_ns;
}
