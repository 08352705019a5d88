/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/file_fetch.h"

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
#include "cli/ask_all_nodes.h"
#include "cli/progress.h"
#include "cli/snapshot.h"

#define TIMEOUT_MS 10000u
#define FIRST_NS 2000000000u /* a node that is down must not keep the others waiting: it is given more time only if none of them has the file */
#define NODES_TEXT_BYTES 160u

typedef Mcomp__Snapshot__V1__PullResult PullResult;

struct fetching {
    const struct config *config;
    struct asked_node *node; /* an answer: it has the file, and this is the header */
    uint64_t timeout_ns;   /* of each question */
    const char *name; /* as the nodes know it */
    const char *file; /* what it is called here */
    struct snapshot_writer *writer;
    bool is_time;     /* each node has its own part, and no other */
    bool failed;      /* the writer has, and is of no more use */
    uint64_t address; /* to go on from */
};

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

/** Have the header from each node that has the file. */
static enum mcomp_status find_file(struct fetching *fetching, struct err *err)
{
    Mcomp__Snapshot__V1__PullFile ask = MCOMP__SNAPSHOT__V1__PULL_FILE__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE, &ask);
    uint64_t timeout_ns = fetching->timeout_ns;
    ask.name = (char *)fetching->name;
    ask.header = true;
    if (timeout_ns == 0 || timeout_ns > FIRST_NS)
        ask_node(fetching->node, fetching->config, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, FIRST_NS);
    if (count_answers(fetching) == 0)
        ask_node(fetching->node, fetching->config, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, timeout_ns);
    for (uint32_t i = 0; i < fetching->config->nodes; i++) {
        struct asked_node *node = &fetching->node[i];
        if (node->response && !node->response->pull->header) {
            asked_node_forget(node, 1);
            err_set(&node->err, MCOMP_UNIMPLEMENTED, "node %" PRIu32 " runs a version that gives files to other nodes only", i);
        }
    }
    return count_answers(fetching) > 0 ? MCOMP_OK : nobody(fetching, err);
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

/** Ask all nodes for the data of a time, which they make from their journals, until all have it. */
static enum mcomp_status await_time(struct fetching *fetching, struct progress *progress, struct err *err)
{
    Mcomp__Snapshot__V1__PullFile ask = MCOMP__SNAPSHOT__V1__PULL_FILE__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE, &ask);
    uint32_t nodes = fetching->config->nodes, ready = 0;
    ask.name = (char *)fetching->name;
    ask.header = true;
    while (ready < nodes) {
        uint64_t done = 0;
        ask_node(fetching->node, fetching->config, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, fetching->timeout_ns);
        ready = 0;
        for (uint32_t i = 0; i < nodes; i++) {
            struct asked_node *node = &fetching->node[i];
            if (!node->response || (!node->response->pull->header && !node->response->pull->made_percent))
                return refuse_time(node, i, err);
            uint32_t percent = node->response->pull->header ? 100 : node->response->pull->made_percent;
            ready += node->response->pull->header != NULL;
            done += fetching->config->segment_size / 100 * percent;
            if (!node->response->pull->header)
                asked_node_forget(node, 1);
        }
        progress_update(progress, done, clock_mono_ns());
    }
    return MCOMP_OK;
}

/** Have all nodes show the same moment: the last one until this time that all their journals have. */
static enum mcomp_status find_time(const struct cli *cli, struct fetching *fetching, char name[SNAPSHOT_NAME_BYTES], uint64_t time_ns, struct err *err)
{
    struct progress progress;
    enum mcomp_status status = MCOMP_OK;
    fetching->name = name;
    progress_begin(&progress, "make", config_grid_bytes(fetching->config), cli->err_terminal, clock_mono_ns());
    for (bool same = false; !same && status == MCOMP_OK;) {
        snapshot_name_time(name, time_ns);
        status = await_time(fetching, &progress, err);
        uint64_t first_ns = UINT64_MAX;
        same = true;
        for (uint32_t i = 0; i < fetching->config->nodes && status == MCOMP_OK; i++) {
            uint64_t own_ns = fetching->node[i].response->pull->header->cut_utc_ns;
            same = same && (i == 0 || own_ns == first_ns);
            first_ns = own_ns < first_ns ? own_ns : first_ns;
        }
        if (!same)
            asked_node_forget(fetching->node, fetching->config->nodes);
        time_ns = first_ns;
    }
    progress_end(&progress);
    return status;
}

/** What is the newest file of all nodes called? */
static enum mcomp_status find_newest(const struct cli *cli, struct fetching *fetching, char found[SNAPSHOT_NAME_BYTES], struct err *err)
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
    if (best)
        snprintf(found, SNAPSHOT_NAME_BYTES, "%s", best->newest_file);
    if (best && silent)
        cli_message(cli, "%s is the newest snapshot of the nodes that answer; others may have a newer one: %s", found, silent->text);
    enum mcomp_status status = best ? MCOMP_OK
                               : silent ? err_set(err, silent->code, "no node that answers has a snapshot: %s", silent->text)
                                        : err_set(err, MCOMP_NOT_FOUND, "no node has a snapshot: take one with 'mcomp snapshot now'");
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

/** Ask the node for the next part. */
static enum mcomp_status pull_part(struct fetching *fetching, uint32_t number, bool *complete, struct err *err)
{
    Mcomp__Snapshot__V1__PullFile ask = MCOMP__SNAPSHOT__V1__PULL_FILE__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE, &ask);
    exchange_response *response;
    struct exchange *exchange = &fetching->node[number].exchange;
    uint64_t deadline_ns = exchange_deadline(fetching->timeout_ns);
    enum mcomp_status status = exchange->config ? MCOMP_OK : exchange_open(exchange, fetching->config, number, deadline_ns, err);
    ask.name = (char *)fetching->name;
    ask.address = fetching->address;
    if (status == MCOMP_OK)
        status = exchange_ask(exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, deadline_ns, &response, err);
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
        for (bool complete = false; !complete && status == MCOMP_OK;) {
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
    while (!complete) {
        while (!fetching->node[at].response)
            at = (at + 1) % fetching->config->nodes;
        if (pull_part(fetching, at, &complete, err) == MCOMP_OK) {
            failures = 0;
            progress_update(progress, snapshot_writer_pages(fetching->writer) * SNAPSHOT_PAGE_BYTES, clock_mono_ns());
        } else if (fetching->failed || ++failures == holders) {
            return err->code;
        } else {
            at = (at + 1) % fetching->config->nodes;
        }
    }
    return MCOMP_OK;
}

/** Write the file that the nodes have into the temporary folder. */
static enum mcomp_status write_file(const struct cli *cli, struct fetching *fetching, struct err *err)
{
    uint32_t first = 0;
    uint64_t bytes;
    struct progress progress;
    while (!fetching->node[first].response)
        first++;
    Mcomp__Snapshot__V1__Header *header = fetching->node[first].response->pull->header;
    for (uint32_t i = 1; fetching->is_time && i < fetching->config->nodes; i++)
        header->pages_stored += fetching->node[i].response->pull->header->pages_stored;
    enum mcomp_status status = snapshot_writer_open(&fetching->writer, temporary.folder, fetching->file, header->segment_size, header->nodes, err);
    if (status != MCOMP_OK)
        return status;
    progress_begin(&progress, "fetch", header->pages_stored * SNAPSHOT_PAGE_BYTES, cli->err_terminal, clock_mono_ns());
    status = (fetching->is_time ? pull_parts : pull_all)(fetching, &progress, err);
    progress_end(&progress);
    if (status == MCOMP_OK && snapshot_writer_pages(fetching->writer) != header->pages_stored)
        status = err_set(err, MCOMP_DATA_LOSS, "%" PRIu64 " pages came, and the file has %" PRIu64, snapshot_writer_pages(fetching->writer),
                         header->pages_stored);
    if (status == MCOMP_OK)
        status = snapshot_writer_commit(fetching->writer, header, &bytes, err);
    if (status != MCOMP_OK)
        snapshot_writer_discard(fetching->writer);
    return status;
}

static enum mcomp_status fetch(const struct cli *cli, struct fetching *fetching, int *fd, struct err *err)
{
    struct sigaction before[ENDING];
    take_signals(before);
    enum mcomp_status status = make_folder(fetching->file, err);
    if (status == MCOMP_OK) {
        status = write_file(cli, fetching, err);
        if (status == MCOMP_OK && (*fd = open(temporary.file, O_RDONLY | O_CLOEXEC)) < 0)
            status = err_sys(err, errno, "%s", temporary.file);
        remove_temporary();
    }
    give_back_signals(before);
    return status == MCOMP_OK ? status : err_wrap(err, status, "cannot fetch %s", fetching->file);
}

enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name, char found[SNAPSHOT_NAME_BYTES], int *fd,
                             struct err *err)
{
    struct fetching fetching = {.config = config, .timeout_ns = (uint64_t)cli_other_timeout_ms(cli, TIMEOUT_MS) * 1000000u, .name = found, .file = found};
    enum mcomp_status status = MCOMP_OK;
    char time[SNAPSHOT_NAME_BYTES];
    uint64_t time_ns;
    bool is_time = snapshot_is_time(name, &time_ns);
    fetching.is_time = is_time;
    fetching.node = calloc(config->nodes, sizeof *fetching.node);
    if (!fetching.node)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (strcmp(name, FILE_FETCH_NEWEST) == 0)
        status = find_newest(cli, &fetching, found, err);
    else if (is_time)
        snapshot_name(found, config->grid, 0, time_ns);
    else
        snprintf(found, SNAPSHOT_NAME_BYTES, "%s", name);
    if (status == MCOMP_OK)
        status = is_time ? find_time(cli, &fetching, time, time_ns, err) : find_file(&fetching, err);
    if (status == MCOMP_OK)
        status = fetch(cli, &fetching, fd, err);
    asked_node_close(fetching.node, config->nodes);
    free(fetching.node);
    return status;
}
