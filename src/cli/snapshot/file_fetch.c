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
#define FIRST_NS 2000000000u /* a node that is down must not keep the others waiting: it is given more time only if none of them has the file */
#define NODES_TEXT_BYTES 160u
#define STALE_NS UINT64_C(3000000000) /* marks are a second apart, so data that is older than requested by more than this gets a warning */

typedef Mcomp__Snapshot__V1__PullResult PullResult;

/** A PullFile request for one node, with the memory that it points to. */
struct pull_request {
    Mcomp__Snapshot__V1__PullFile ask;
    exchange_request request;
    struct snapshot_ranges ranges;
};

struct fetching {
    const struct cli *cli;
    const struct config *config;
    struct asked_node *node;   /* for each node; one with a response has the data, and the response holds the header */
    struct pull_request *pull; /* for each node */
    uint64_t timeout_ns;       /* of each request */
    struct fetched_file *file; /* its ranges say what to fetch */
    char name[SNAPSHOT_NAME_BYTES]; /* as the nodes know it */
    struct snapshot_writer *writer;
    bool is_time;      /* each node has only its own segment */
    bool is_relative;  /* the time counts back from now */
    bool failed;       /* the writer has failed, and is of no more use */
    uint64_t address;  /* to go on from */
};

/* ---- requests ---- */

static bool wants_all(const struct fetching *fetching)
{
    return snapshot_ranges_contain(&fetching->file->ranges, 0, UINT64_MAX);
}

/** Prepares the request for a node's header, or for its chunks from fetching->address on. Returns NULL if nothing is wanted from the node. */
static exchange_request *prepare_pull(struct fetching *fetching, uint32_t node, bool header)
{
    struct pull_request *pull = &fetching->pull[node];
    uint64_t size = fetching->config->segment_size;
    if (fetching->is_time)
        snapshot_ranges_clip(&fetching->file->ranges, size * node, size * (node + 1), &pull->ranges);
    else
        snapshot_ranges_clip(&fetching->file->ranges, header ? 0 : fetching->address, UINT64_MAX, &pull->ranges);
    mcomp__snapshot__v1__pull_file__init(&pull->ask);
    pull->ask.name = fetching->name;
    pull->ask.header = header;
    pull->ask.address = header ? 0 : fetching->address;
    pull->ask.relative = fetching->is_relative;
    pull->ask.n_range_start = pull->ask.n_range_end = wants_all(fetching) ? 0 : pull->ranges.count;
    pull->ask.range_start = pull->ranges.start;
    pull->ask.range_end = pull->ranges.end;
    pull->request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE, &pull->ask);
    return pull->ranges.count ? &pull->request : NULL;
}

/** Requests the header from each node that is needed and has not sent it yet. */
static void ask_headers(struct fetching *fetching, uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX];
    for (uint32_t i = 0; i < fetching->config->nodes; i++)
        requests[i] = prepare_pull(fetching, i, true);
    ask_each_node(fetching->node, fetching->config, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, timeout_ns);
}

/** Returns the header that a node has sent, or NULL. */
static Mcomp__Snapshot__V1__Header *header_of(const struct fetching *fetching, uint32_t node)
{
    return fetching->node[node].response ? fetching->node[node].response->pull->header : NULL;
}

/** At least one node must have sent the header. */
static Mcomp__Snapshot__V1__Header *first_header(const struct fetching *fetching)
{
    uint32_t node = 0;
    while (!header_of(fetching, node))
        node++;
    return header_of(fetching, node);
}

/* ---- the temporary file ---- */

/** What a signal that ends the process has to remove. */
static struct {
    char folder[PATH_MAX], file[PATH_MAX], unfinished[PATH_MAX];
} temporary;

static const int ending[] = {SIGHUP, SIGINT, SIGTERM};
#define ENDING (sizeof ending / sizeof *ending)

static void remove_temporary(void)
{
    unlink(temporary.unfinished);
    unlink(temporary.file);
    rmdir(temporary.folder);
}

static void on_signal(int number)
{
    remove_temporary();
    raise(number); /* which ends the process: the handler is good for once */
}

static void take_signals(struct sigaction before[ENDING])
{
    struct sigaction action = {.sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND};
    for (size_t i = 0; i < ENDING; i++) {
        sigaction(ending[i], NULL, &before[i]);
        if (before[i].sa_handler != SIG_IGN)
            sigaction(ending[i], &action, NULL);
    }
}

static void give_back_signals(const struct sigaction before[ENDING])
{
    for (size_t i = 0; i < ENDING; i++)
        sigaction(ending[i], &before[i], NULL);
}

static enum mcomp_status make_folder(const char *name, struct err *err)
{
    const char *parent = getenv("TMPDIR");
    if (!parent || !*parent)
        parent = "/var/tmp";
    int bytes = snprintf(temporary.folder, sizeof temporary.folder, "%s/mcomp-XXXXXX", parent);
    if (bytes >= (int)(sizeof temporary.folder - SNAPSHOT_NAME_BYTES - sizeof SNAPSHOT_TEMPORARY_SUFFIX))
        return err_sys(err, ENAMETOOLONG, "TMPDIR");
    if (!mkdtemp(temporary.folder))
        return err_sys(err, errno, "cannot make a temporary folder in %s (TMPDIR names another place)", parent);
    memcpy(temporary.file, temporary.folder, (size_t)bytes);
    snprintf(temporary.file + bytes, sizeof temporary.file - (size_t)bytes, "/%s", name);
    memcpy(temporary.unfinished, temporary.folder, (size_t)bytes);
    snprintf(temporary.unfinished + bytes, sizeof temporary.unfinished - (size_t)bytes, "/%s" SNAPSHOT_TEMPORARY_SUFFIX, name);
    return MCOMP_OK;
}

/* ---- who has it? ---- */

/** "0, 1": the nodes that said that they do not have it. */
static void list_lacking(const struct fetching *fetching, char text[NODES_TEXT_BYTES])
{
    size_t used = 0;
    text[0] = 0;
    for (uint32_t i = 0; i < fetching->config->nodes && used < NODES_TEXT_BYTES; i++)
        if (fetching->node[i].err.code == MCOMP_NOT_FOUND)
            used += (size_t)snprintf(text + used, NODES_TEXT_BYTES - used, "%s%" PRIu32, used ? ", " : "", i);
}

/** No node gives the file: what each of them said. */
static enum mcomp_status nobody(const struct fetching *fetching, struct err *err)
{
    char lacking[NODES_TEXT_BYTES];
    const struct err *why = NULL;
    list_lacking(fetching, lacking);
    for (uint32_t i = 0; i < fetching->config->nodes && !why; i++)
        if (fetching->node[i].err.code != MCOMP_NOT_FOUND)
            why = &fetching->node[i].err;
    if (!why)
        return err_set(err, MCOMP_NOT_FOUND, "there is no file %s here, nor on any node (asked: %s): 'mcomp snapshot list' shows all snapshots",
                       fetching->name, lacking);
    return err_set(err, why->code, "no node gives %s (not on: %s): %s", fetching->name, lacking[0] ? lacking : "-", why->text);
}

static uint32_t count_answers(const struct fetching *fetching)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < fetching->config->nodes; i++)
        count += fetching->node[i].response != NULL;
    return count;
}

/** Returns true if the header belongs to the round in the file's name, as it does unless somebody has put another file in its place. */
static bool matches_name(const struct fetching *fetching, const Mcomp__Snapshot__V1__Header *header)
{
    return strtoul(fetching->name + strlen(fetching->config->grid) + 1, NULL, 16) == header->round && strcmp(header->grid, fetching->config->grid) == 0;
}

/** Have the header from each node that has the file. */
static enum mcomp_status find_file(struct fetching *fetching, struct err *err)
{
    uint64_t timeout_ns = fetching->timeout_ns;
    if (timeout_ns == 0 || timeout_ns > FIRST_NS)
        ask_headers(fetching, FIRST_NS);
    if (count_answers(fetching) == 0)
        ask_headers(fetching, timeout_ns);
    for (uint32_t i = 0; i < fetching->config->nodes; i++) {
        struct asked_node *node = &fetching->node[i];
        const Mcomp__Snapshot__V1__Header *header = header_of(fetching, i);
        if (!node->response || (header && matches_name(fetching, header)))
            continue;
        if (header)
            err_set(&node->err, MCOMP_DATA_LOSS, "on node %" PRIu32 ", the file of this name holds another snapshot: round %08" PRIx32, i, header->round);
        else
            err_set(&node->err, MCOMP_UNIMPLEMENTED, "node %" PRIu32 " runs a version that gives files to other nodes only", i);
        asked_node_forget(node, 1);
    }
    if (count_answers(fetching) == 0)
        return nobody(fetching, err);
    for (uint32_t i = 0; i < fetching->config->nodes; i++)
        if (!fetching->node[i].response && fetching->node[i].err.code == MCOMP_DATA_LOSS)
            cli_message(fetching->cli, "warning: one copy is damaged, so another one is used: %s", fetching->node[i].err.text);
    return MCOMP_OK;
}

#define NO_SNAPSHOT "this is not a snapshot of the grid" /* say snapshot processes up to version 0.2 to a time */

/** Why a node does not give the data of a time. */
static enum mcomp_status refuse_time(const struct asked_node *node, uint32_t number, struct err *err)
{
    if (node->response || node->err.code == MCOMP_UNIMPLEMENTED || strstr(node->err.text, NO_SNAPSHOT))
        return err_set(err, MCOMP_UNIMPLEMENTED,
                       "the snapshot process of node %" PRIu32 " runs an earlier version, which does not show the past: upgrade it", number);
    *err = node->err;
    return err->code;
}

/** Ask the nodes that are needed for the data of a time, which they make from their journals, until all have it. */
static enum mcomp_status await_time(struct fetching *fetching, struct progress *progress, struct err *err)
{
    for (bool ready = false; !ready;) {
        uint64_t done = 0;
        ask_headers(fetching, fetching->timeout_ns);
        ready = true;
        for (uint32_t i = 0; i < fetching->config->nodes; i++) {
            struct asked_node *node = &fetching->node[i];
            uint32_t percent = 100;
            if (fetching->pull[i].ranges.count && !header_of(fetching, i)) {
                if (!node->response || !node->response->pull->made_percent)
                    return refuse_time(node, i, err);
                percent = node->response->pull->made_percent;
                ready = false;
                asked_node_forget(node, 1);
            }
            done += fetching->config->segment_size / 100 * percent;
        }
        progress_update(progress, done, clock_mono_ns());
    }
    return MCOMP_OK;
}

/** Have the nodes that are needed show the same moment: the last one until the time in fetching->name that all their journals have. */
static enum mcomp_status find_time(struct fetching *fetching, struct err *err)
{
    struct progress progress;
    enum mcomp_status status = MCOMP_OK;
    progress_begin(&progress, "make", config_grid_bytes(fetching->config), fetching->cli->err_terminal, clock_mono_ns());
    for (bool same = false; !same && status == MCOMP_OK;) {
        uint64_t earliest_ns = UINT64_MAX, latest_ns = 0;
        asked_node_forget(fetching->node, fetching->config->nodes);
        status = await_time(fetching, &progress, err);
        for (uint32_t i = 0; i < fetching->config->nodes && status == MCOMP_OK; i++) {
            const Mcomp__Snapshot__V1__Header *header = header_of(fetching, i);
            earliest_ns = header && header->cut_utc_ns < earliest_ns ? header->cut_utc_ns : earliest_ns;
            latest_ns = header && header->cut_utc_ns > latest_ns ? header->cut_utc_ns : latest_ns;
        }
        same = earliest_ns == latest_ns;
        if (!same)
            snapshot_name_time(fetching->name, earliest_ns);
    }
    progress_end(&progress);
    return status;
}

/** Sets *now_ns to the clock of the first node that reports it. Leaves it unchanged if none does. */
static void read_grid_clock(struct fetching *fetching, uint64_t *now_ns)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    uint64_t timeout_ns = fetching->timeout_ns && fetching->timeout_ns < FIRST_NS ? fetching->timeout_ns : FIRST_NS;
    ask_node(fetching->node, fetching->config, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, timeout_ns);
    for (uint32_t i = fetching->config->nodes; i-- > 0;)
        if (fetching->node[i].response && fetching->node[i].response->round_status->clock_utc_ns)
            *now_ns = fetching->node[i].response->round_status->clock_utc_ns;
    asked_node_forget(fetching->node, fetching->config->nodes);
}

/** The journals use the nodes' clocks, so these also define "now" and what is still in the future. On failure, *time_ns is 0
 *  unless the time is valid but in the future. */
static enum mcomp_status parse_time(struct fetching *fetching, const char *text, uint64_t *time_ns, struct err *err)
{
    uint64_t now_ns = clock_utc_ns();
    *time_ns = 0;
    fetching->is_relative = past_time_is_relative(text);
    enum mcomp_status status = past_time_parse(text, now_ns, time_ns, err);
    if (fetching->is_relative || *time_ns > now_ns) {
        read_grid_clock(fetching, &now_ns);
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

/** Refuses to take `best`, which may be NULL, for the newest snapshot if a node has a later one that cannot be read. */
static enum mcomp_status check_newest(const struct fetching *fetching, const Mcomp__Snapshot__V1__RoundStatus *best, struct err *err)
{
    for (uint32_t i = 0; i < fetching->config->nodes; i++) {
        const Mcomp__Snapshot__V1__RoundStatus *status = fetching->node[i].response ? fetching->node[i].response->round_status : NULL;
        if (status && snapshot_is_name(status->damaged_file, fetching->config->grid) && (!best || strcmp(status->damaged_file, best->newest_file) > 0))
            return err_set(err, MCOMP_DATA_LOSS, "the newest snapshot, %s on node %" PRIu32 ", is damaged or unreadable ('mcomp snapshot list' says why): %s%s",
                           status->damaged_file, i, best ? "to use the one before it, name " : "there is no other", best ? best->newest_file : "");
    }
    return MCOMP_OK;
}

/** What is the newest file of all nodes called? */
static enum mcomp_status find_newest(struct fetching *fetching, struct err *err)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    const Mcomp__Snapshot__V1__RoundStatus *best = NULL;
    const struct err *silent = NULL;
    query.newest = true;
    ask_node(fetching->node, fetching->config, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, fetching->timeout_ns);
    for (uint32_t i = 0; i < fetching->config->nodes; i++) {
        const struct asked_node *node = &fetching->node[i];
        const Mcomp__Snapshot__V1__RoundStatus *status = node->response ? node->response->round_status : NULL;
        if (!status)
            silent = silent ? silent : &node->err;
        else if (status->newest && snapshot_is_name(status->newest_file, fetching->config->grid) && (!best || status->newest->round > best->newest->round))
            best = status;
    }
    enum mcomp_status status = check_newest(fetching, best, err);
    if (status == MCOMP_OK && !best)
        status = silent ? err_set(err, silent->code, "no node that answers has a snapshot: %s", silent->text)
                        : err_set(err, MCOMP_NOT_FOUND, "no node has a snapshot: take one with 'mcomp snapshot now'");
    if (status == MCOMP_OK && best) {
        snprintf(fetching->name, sizeof fetching->name, "%s", best->newest_file);
        if (silent)
            cli_message(fetching->cli, "%s is the newest snapshot of the nodes that answer; others may have a newer one: %s", fetching->name, silent->text);
    }
    asked_node_forget(fetching->node, fetching->config->nodes);
    return status;
}

/* ---- its bytes ---- */

static enum mcomp_status take_part(struct fetching *fetching, const PullResult *part, struct err *err)
{
    if (part->next_offset <= fetching->address && !part->complete)
        return err_set(err, MCOMP_INTERNAL, "the node answered with something else than was asked for");
    for (size_t i = 0; i < part->n_chunk && !fetching->failed; i++)
        fetching->failed = snapshot_writer_put(fetching->writer, part->chunk[i], err) != MCOMP_OK;
    fetching->address = part->next_offset;
    return fetching->failed ? err->code : MCOMP_OK;
}

/** Advances fetching->address to the next one that is wanted. Returns false if there is none before `end`. */
static bool skip_unwanted(struct fetching *fetching, uint64_t end)
{
    fetching->address = snapshot_ranges_next(&fetching->file->ranges, fetching->address);
    return fetching->address < end;
}

/** Ask the node for the next part. fetching->address must be wanted. */
static enum mcomp_status pull_part(struct fetching *fetching, uint32_t number, bool *complete, struct err *err)
{
    exchange_response *response;
    struct exchange *exchange = &fetching->node[number].exchange;
    uint64_t deadline_ns = exchange_deadline(fetching->timeout_ns);
    enum mcomp_status status = exchange->config ? MCOMP_OK : exchange_open(exchange, fetching->config, number, deadline_ns, err);
    if (status == MCOMP_OK)
        status = exchange_ask(exchange, prepare_pull(fetching, number, false), MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, deadline_ns, &response, err);
    if (status != MCOMP_OK) {
        exchange_close(exchange);
        return status;
    }
    *complete = response->pull->complete;
    /* A node keeps one moment at a time. If another client has wanted another one meanwhile, the node makes this one anew, and is asked again. */
    if (!fetching->is_time || !response->pull->made_percent)
        status = take_part(fetching, response->pull, err);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    return status;
}

/** Each node has its own part of a moment. */
static enum mcomp_status pull_parts(struct fetching *fetching, struct progress *progress, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < fetching->config->nodes && status == MCOMP_OK; i++) {
        fetching->address = fetching->config->segment_size * i;
        for (bool complete = false; !complete && status == MCOMP_OK && skip_unwanted(fetching, fetching->config->segment_size * (i + 1));) {
            status = pull_part(fetching, i, &complete, err);
            progress_update(progress, snapshot_writer_pages(fetching->writer) * SNAPSHOT_PAGE_BYTES, clock_mono_ns());
        }
    }
    return status;
}

/** Pull all of it. A node that fails is followed by the next that has the file: it may be damaged, or gone, in one place and whole in another. */
static enum mcomp_status pull_all(struct fetching *fetching, struct progress *progress, struct err *err)
{
    uint32_t at = 0, failures = 0, holders = count_answers(fetching);
    bool complete = false;
    fetching->address = 0;
    while (!complete && skip_unwanted(fetching, UINT64_MAX)) {
        while (!fetching->node[at].response)
            at = (at + 1) % fetching->config->nodes;
        if (pull_part(fetching, at, &complete, err) == MCOMP_OK) {
            failures = 0;
            progress_update(progress, snapshot_writer_pages(fetching->writer) * SNAPSHOT_PAGE_BYTES, clock_mono_ns());
        } else if (fetching->failed || ++failures == holders) {
            return err->code;
        } else {
            if (err->code == MCOMP_DATA_LOSS)
                cli_message(fetching->cli, "warning: one copy is damaged, so another one is tried: %s", err->text);
            at = (at + 1) % fetching->config->nodes;
        }
    }
    return MCOMP_OK;
}

/** Returns how many bytes of data to expect at most. */
static uint64_t estimate_bytes(const struct snapshot_ranges *ranges, uint64_t stored_pages)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < ranges->count; i++)
        bytes += ranges->end[i] - ranges->start[i];
    return bytes < stored_pages * SNAPSHOT_PAGE_BYTES ? bytes : stored_pages * SNAPSHOT_PAGE_BYTES;
}

/** Write the file that the nodes have into the temporary folder. */
static enum mcomp_status write_file(struct fetching *fetching, struct err *err)
{
    uint64_t bytes, pages = 0;
    struct progress progress;
    Mcomp__Snapshot__V1__Header header = *first_header(fetching);
    for (uint32_t i = 0; i < fetching->config->nodes; i++)
        pages += header_of(fetching, i) ? header_of(fetching, i)->pages_stored : 0;
    pages = fetching->is_time ? pages : header.pages_stored;
    enum mcomp_status status = snapshot_writer_open(&fetching->writer, temporary.folder, fetching->file->name, header.segment_size, header.nodes, err);
    if (status != MCOMP_OK)
        return status;
    progress_begin(&progress, "fetch", estimate_bytes(&fetching->file->ranges, pages), fetching->cli->err_terminal, clock_mono_ns());
    status = (fetching->is_time ? pull_parts : pull_all)(fetching, &progress, err);
    progress_end(&progress);
    if (status == MCOMP_OK && wants_all(fetching) && snapshot_writer_pages(fetching->writer) != pages)
        status = err_set(err, MCOMP_DATA_LOSS, "%" PRIu64 " pages came, and the file has %" PRIu64, snapshot_writer_pages(fetching->writer), pages);
    if (status == MCOMP_OK)
        status = snapshot_writer_commit(fetching->writer, &header, &bytes, err);
    if (status != MCOMP_OK)
        snapshot_writer_discard(fetching->writer);
    return status;
}

/** Fetches the ranges of fetching->file. If they lack addresses of `part`, which may be NULL, adds those and leaves the file's fd at -1. */
static enum mcomp_status fetch(struct fetching *fetching, const struct snapshot_part *part, struct err *err)
{
    struct fetched_file *file = fetching->file;
    struct snapshot_reader *excerpt = NULL;
    struct sigaction before[ENDING];
    take_signals(before);
    enum mcomp_status status = make_folder(file->name, err);
    if (status == MCOMP_OK) {
        status = write_file(fetching, err);
        if (status == MCOMP_OK && part)
            status = snapshot_reader_open(&excerpt, temporary.file, err);
        bool is_complete = status == MCOMP_OK && !(part && snapshot_part_extend(part, excerpt, &file->ranges));
        if (is_complete && (file->fd = open(temporary.file, O_RDONLY | O_CLOEXEC)) < 0)
            status = err_sys(err, errno, "%s", temporary.file);
        snapshot_reader_close(excerpt);
        remove_temporary();
    }
    give_back_signals(before);
    return status == MCOMP_OK ? status : err_wrap(err, status, "cannot fetch %s", file->name);
}

static enum mcomp_status fetch_time(struct fetching *fetching, const char *text, const struct snapshot_part *part, struct err *err)
{
    uint64_t requested_ns, shown_ns = 0;
    struct err refusal;
    /* A journal has times that are in the future if the clock has been set back, so the nodes are asked even then. */
    bool is_refused = parse_time(fetching, text, &requested_ns, &refusal) != MCOMP_OK;
    enum mcomp_status status = is_refused && (requested_ns == 0 || requested_ns == UINT64_MAX) ? refusal.code : MCOMP_OK;
    snapshot_name_time(fetching->name, requested_ns);
    if (part)
        snapshot_part_start(part, config_grid_bytes(fetching->config), &fetching->file->ranges);
    while (status == MCOMP_OK && fetching->file->fd < 0) {
        status = find_time(fetching, err);
        if (status != MCOMP_OK)
            break;
        is_refused = false;
        shown_ns = first_header(fetching)->cut_utc_ns;
        snapshot_name(fetching->file->name, fetching->config->grid, 0, shown_ns);
        status = fetch(fetching, part, err);
    }
    if (is_refused) {
        *err = refusal;
        return refusal.code;
    }
    if (status == MCOMP_OK)
        warn_if_stale(fetching->cli, requested_ns, shown_ns);
    return status;
}

static enum mcomp_status fetch_snapshot(struct fetching *fetching, const char *name, const struct snapshot_part *part, struct err *err)
{
    snprintf(fetching->name, sizeof fetching->name, "%s", name);
    enum mcomp_status status = strcmp(name, FILE_FETCH_NEWEST) == 0 ? find_newest(fetching, err) : MCOMP_OK;
    if (status == MCOMP_OK)
        status = find_file(fetching, err);
    memcpy(fetching->file->name, fetching->name, sizeof fetching->name);
    if (status == MCOMP_OK && part)
        snapshot_part_start(part, first_header(fetching)->segment_size * first_header(fetching)->nodes, &fetching->file->ranges);
    while (status == MCOMP_OK && fetching->file->fd < 0)
        status = fetch(fetching, part, err);
    return status;
}

enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name, const struct snapshot_part *part,
                             struct fetched_file *file, struct err *err)
{
    struct fetching fetching = {.cli = cli, .config = config, .timeout_ns = (uint64_t)cli_other_timeout_ms(cli, TIMEOUT_MS) * 1000000u, .file = file,
                                .is_time = name[0] == '@'};
    enum mcomp_status status;
    *file = (struct fetched_file){.fd = -1};
    snapshot_ranges_add(&file->ranges, 0, UINT64_MAX);
    fetching.node = calloc(config->nodes, sizeof *fetching.node);
    fetching.pull = calloc(config->nodes, sizeof *fetching.pull);
    if (!fetching.node || !fetching.pull) {
        status = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    } else {
        status = fetching.is_time ? fetch_time(&fetching, name + 1, part, err) : fetch_snapshot(&fetching, name, part, err);
        asked_node_close(fetching.node, config->nodes);
    }
    free(fetching.node);
    free(fetching.pull);
    return status;
}
