/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/survey.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "mcomp_look.h"

#define ANSWER_TIMEOUT_MS 1000u
#define LOOK_TIMEOUT_MS 10000u /* for an answer that the node looks through its snapshots for */
#define CLIENT_NAME "mcompd/" MCOMP_VERSION

/* ---- connecting ---- */

/** Where this node reaches itself: a server that listens at all addresses does so at this one, too. */
static const char *own_host(const struct config_endpoint *listen_at)
{
    if (strcmp(listen_at->host, "0.0.0.0") == 0)
        return "127.0.0.1";
    return strcmp(listen_at->host, "::") == 0 ? "::1" : listen_at->host;
}

static void put_endpoint(FILE *out, const char *key, const char *host, uint16_t port)
{
    bool v6 = strchr(host, ':') != NULL;
    fprintf(out, " %s = \"%s%s%s:%" PRIu16 "\"", key, v6 ? "[" : "", host, v6 ? "]" : "", port);
}

/** Whether this process would say of another one that it is there itself. */
static bool is_there(const struct config_endpoint *endpoint, const struct config_endpoint *listen_at)
{
    return endpoint->port == listen_at->port && strcmp(endpoint->host, own_host(listen_at)) == 0;
}

/** What a client needs of the configuration. */
static void put_config(FILE *out, const struct config *config, uint32_t self, bool second, const struct config_endpoint *listen_at)
{
    bool taken = false; /* another process has that address, seen from elsewhere */
    for (uint32_t i = 0; i < config->nodes; i++)
        taken = taken || ((i != self || second) && is_there(&config->node[i].address, listen_at)) ||
                ((i != self || !second) && is_there(&config->node[i].second_address, listen_at));
    fprintf(out, "grid = \"%s\"\nsegment_size = %" PRIu64 "\nnodes = %" PRIu32 "\nserver { max_message = %" PRIu64 " }\n", config->grid, config->segment_size,
            config->nodes, config->server.max_message);
    if (config->security.on)
        fputs("security { }\n", out); /* the process's environment names the files */
    for (uint32_t i = 0; i < config->nodes; i++) {
        const struct config_node *node = &config->node[i];
        bool own = i == self && !taken, home = own && !second;
        fprintf(out, "node %" PRIu32 " {", i);
        put_endpoint(out, "address", home ? own_host(listen_at) : node->address.host, home ? listen_at->port : node->address.port);
        if (node->second_address.port)
            put_endpoint(out, "second_address", own && second ? own_host(listen_at) : node->second_address.host,
                         own && second ? listen_at->port : node->second_address.port);
        fputs(" }\n", out);
    }
}

static enum mcomp_status fail_file(struct mcomp_error *error, int reason)
{
    error->status = MCOMP_RESOURCE_EXHAUSTED;
    error->sys_errno = reason;
    error->node = MCOMP_NO_NODE;
    error->span_count = 0;
    snprintf(error->text, sizeof error->text, "out of memory for a configuration (errno %d)", reason);
    return error->status;
}

/** Open the grid that put_config() describes, or of each node the process `side` alone: 0 its home process, 1 its second one; -1: the grid. */
static enum mcomp_status connect_to(struct mcomp **grid, int side, const struct config *config, uint32_t self, bool second,
                                    const struct config_endpoint *listen_at, struct mcomp_error *error)
{
    const struct mcomp_options options = {.client_name = CLIENT_NAME, .timeout_ms = ANSWER_TIMEOUT_MS, .connect_timeout_ms = ANSWER_TIMEOUT_MS};
    char path[64];
    *grid = NULL;
    int fd = memfd_create("mcomp.cfg", MFD_CLOEXEC);
    FILE *out = fd >= 0 ? fdopen(fd, "w") : NULL;
    if (!out) {
        int reason = errno;
        if (fd >= 0)
            close(fd);
        return fail_file(error, reason);
    }
    put_config(out, config, self, second, listen_at);
    if (fflush(out) != 0) {
        int reason = errno;
        fclose(out);
        return fail_file(error, reason);
    }
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    enum mcomp_status status = side < 0 ? mcomp_open(grid, path, &options, error) : mcomp_open_processes(grid, path, side, &options, error);
    fclose(out);
    return status;
}

enum mcomp_status asking_connect(struct mcomp **grid, const struct config *config, uint32_t self, bool second, const struct config_endpoint *listen_at,
                                 struct mcomp_error *error)
{
    return connect_to(grid, -1, config, self, second, listen_at, error);
}

enum mcomp_status asking_connect_other(struct mcomp **grid, const struct config *config, uint32_t self, bool second, struct mcomp_error *error)
{
    const struct config_node *node = &config->node[self];
    return connect_to(grid, !second, config, self, second, second ? &node->second_address : &node->address, error);
}

/* ---- asking ---- */

bool asking_open(struct asking *asking, struct mcomp *grid)
{
    *asking = (struct asking){.grid = grid, .count = mcomp_nodes(grid)};
    asking->nodes = calloc(asking->count, sizeof *asking->nodes);
    asking->saved_file = calloc(asking->count, sizeof *asking->saved_file);
    asking->missing = calloc(asking->count, sizeof *asking->missing);
    if (asking->nodes && asking->saved_file && asking->missing)
        return true;
    asking_close(asking);
    return false;
}

void asking_close(struct asking *asking)
{
    free(asking->nodes);
    free(asking->saved_file);
    free(asking->missing);
    asking->nodes = NULL;
    asking->saved_file = NULL;
    asking->missing = NULL;
}

static enum decide_bytes bytes_of(enum mcomp_restore_state state)
{
    switch (state) {
    case MCOMP_RESTORE_STATE_NONE:
    case MCOMP_RESTORE_STATE_BEGUN:
        return DECIDE_SERVED;
    case MCOMP_RESTORE_STATE_COMPLETE:
        return DECIDE_COMPLETE;
    default:
        return DECIDE_PART;
    }
}

static void note_problem(struct asking *asking, const char *problem)
{
    if (problem[0] && !asking->problem[0])
        snprintf(asking->problem, sizeof asking->problem, "%s", problem);
}

/** A server of the first release knows nothing of lost memory, and does not report its snapshots: it may have some. */
static enum mcomp_status ask_old(struct asking *asking, uint32_t node, bool look)
{
    struct mcomp_node_status said;
    enum mcomp_status status = mcomp_node_status(asking->grid, node, &said, ANSWER_TIMEOUT_MS, &asking->error);
    if (status == MCOMP_OK)
        asking->nodes[node] = (struct decide_node){.answered = true,
                                                   .restoring = said.restore_state == MCOMP_RESTORE_STATE_BEGUN,
                                                   .saved_problem = look,
                                                   .bytes = bytes_of(said.restore_state),
                                                   .restore_id = said.restore_id};
    if (status == MCOMP_OK && look)
        note_problem(asking, "a server of an earlier version does not report its snapshots: upgrade it");
    return status;
}

/** What it can come back to from its journal. false: it does not answer any more. */
static bool ask_marks(struct asking *asking, uint32_t node)
{
    struct mcomp_journal_mark marks[DECIDE_MARKS];
    struct decide_node *to = &asking->nodes[node];
    size_t count = DECIDE_MARKS;
    if (mcomp_node_marks(asking->grid, node, marks, &count, ANSWER_TIMEOUT_MS, &asking->error) != MCOMP_OK)
        return false;
    for (to->mark_count = 0; to->mark_count < count; to->mark_count++)
        to->mark[to->mark_count] = (struct decide_mark){marks[to->mark_count].first_ns, marks[to->mark_count].last_ns, marks[to->mark_count].later_ns};
    return true;
}

static bool ask(struct asking *asking, uint32_t node, bool look)
{
    struct mcomp_recovery said;
    asking->nodes[node] = (struct decide_node){0};
    enum mcomp_status status =
        look ? mcomp_node_recovery_back(asking->grid, node, asking->back.file, (uint32_t)asking->back.round, &said, LOOK_TIMEOUT_MS, &asking->error)
             : mcomp_node_recovery(asking->grid, node, 0, &said, ANSWER_TIMEOUT_MS, &asking->error);
    if (status == MCOMP_UNIMPLEMENTED)
        return ask_old(asking, node, look) == MCOMP_OK;
    if (status != MCOMP_OK)
        return false;
    asking->nodes[node] = (struct decide_node){.answered = true,
                                               .lost = said.lost_ns != 0,
                                               .restoring = said.restoring,
                                               .misses_process = said.missing[0] != 0,
                                               .saved_problem = said.saved_problem[0] != 0,
                                               .bytes = bytes_of(said.restore_state),
                                               .restore_id = said.restore_id,
                                               .saved_round = said.saved_round,
                                               .mark_round = said.mark_round,
                                               .journal_round = said.journal_round,
                                               .has_journal = said.has_journal != 0,
                                               .journal_ns = said.journal_ns,
                                               .unchanged_since = said.unchanged_since};
    asking->saved_file[node] = said.saved_file;
    memcpy(asking->missing[node], said.missing, sizeof said.missing);
    if (said.back_round > asking->back.round)
        asking->back = (struct note_back){said.back_file, said.back_round};
    note_problem(asking, said.saved_problem);
    if (said.has_journal && !ask_marks(asking, node)) {
        asking->nodes[node] = (struct decide_node){0};
        return false;
    }
    return true;
}

bool asking_one(struct asking *asking, uint32_t node)
{
    return ask(asking, node, false);
}

void asking_all(struct asking *asking, bool look, const _Atomic bool *stop)
{
    memset(asking->nodes, 0, asking->count * sizeof *asking->nodes);
    for (uint32_t i = 0; i < asking->count && !atomic_load(stop); i++)
        if (!ask(asking, i, look))
            return;
}

void asking_each(struct asking *asking, const _Atomic bool *stop)
{
    for (uint32_t i = 0; i < asking->count && !atomic_load(stop); i++)
        (void)ask(asking, i, false);
}
