/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/survey.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/clock.h"
#include "client/in_server.h"
#include "config/addresses.h"
#include "mcomp_look.h"

#define REPLY_TIMEOUT_MS 1000u
#define STALL_NS UINT64_C(10000000000)
#define RETRY_MS 100
#define SCAN_TIMEOUT_MS 10000u /* for queries that scan the snapshot directory */
#define CLIENT_NAME SURVEY_CLIENT_PREFIX MCOMP_VERSION

/* ---- connecting ---- */

/** Returns the host at which this process reaches itself. A wildcard listen address maps to loopback. */
static const char *local_host(const struct config_endpoint *listen_at)
{
    if (strcmp(listen_at->host, "0.0.0.0") == 0 || strcmp(listen_at->host, "*") == 0)
        return "127.0.0.1";
    return strcmp(listen_at->host, "::") == 0 ? "::1" : listen_at->host;
}

static void put_endpoint(FILE *out, const char *key, const char *host, uint16_t port)
{
    bool v6 = strchr(host, ':') != NULL;
    fprintf(out, " %s = \"%s%s%s:%" PRIu16 "\"", key, v6 ? "[" : "", host, v6 ? "]" : "", port);
}

/** Returns true if `endpoint` equals the address at which this process reaches itself. */
static bool is_local_endpoint(const struct config_endpoint *endpoint, const struct config_endpoint *listen_at)
{
    return endpoint->port == listen_at->port && strcmp(endpoint->host, local_host(listen_at)) == 0;
}

/** Writes the part of the configuration that a client needs. */
static void put_config(FILE *out, const struct config *config, uint32_t self, bool second,
                       const struct config_endpoint *listen_at)
{
    uint32_t count = config_node_count(config);
    bool taken = false; /* the configuration gives our local address to another process */
    for (uint32_t i = 0; i < count; i++)
        taken = taken ||
                ((i != self || second) && is_local_endpoint(&config_addresses(config, i)->address, listen_at)) ||
                ((i != self || !second) && is_local_endpoint(&config_addresses(config, i)->second_address, listen_at));
    fprintf(out,
            "grid = \"%s\"\nsegment_size = %" PRIu64 "\nnodes = %" PRIu32 "\nserver { max_message = %" PRIu64 " }\n",
            config->grid, config->segment_size, config->nodes, config->server.max_message);
    if (config->security.on)
        fputs("security { }\n", out); /* the handle shares this process's TLS context */
    for (uint32_t i = 0; i < count; i++) {
        const struct config_node *node = config_addresses(config, i);
        bool is_self = i == self && !taken, home = is_self && !second;
        fprintf(out, "%s %" PRIu32 " {", i < config->nodes ? "node" : "added_node", i);
        put_endpoint(out, "address", home ? local_host(listen_at) : node->address.host,
                     home ? listen_at->port : node->address.port);
        if (node->second_address.port)
            put_endpoint(out, "second_address", is_self && second ? local_host(listen_at) : node->second_address.host,
                         is_self && second ? listen_at->port : node->second_address.port);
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

/** Opens a client with the configuration from put_config(). `side` selects the home processes (0), the second processes
 *  (1), or normal routing (-1). */
static enum mcomp_status connect_to(struct mcomp **grid, const char *name, int side, uint32_t attempt_ms,
                                    const struct config *config, uint32_t self, bool second,
                                    const struct config_endpoint *listen_at, struct mcomp_error *error)
{
    const struct mcomp_options options = {
        .client_name = name, .timeout_ms = REPLY_TIMEOUT_MS, .connect_timeout_ms = attempt_ms};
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
    enum mcomp_status status =
        side < 0 ? mcomp_open(grid, path, &options, error) : mcomp_open_processes(grid, path, side, &options, error);
    fclose(out);
    if (status == MCOMP_OK && side < 0)
        grid_follow_server(*grid, config);
    return status;
}

enum mcomp_status survey_connect(struct mcomp **grid, const struct config *config, uint32_t self, bool second,
                                 const struct config_endpoint *listen_at, struct mcomp_error *error)
{
    return connect_to(grid, CLIENT_NAME, -1, REPLY_TIMEOUT_MS, config, self, second, listen_at, error);
}

enum mcomp_status survey_connect_with_timeout(struct mcomp **grid, uint32_t tls_attempt_ms, const struct config *config,
                                              uint32_t self, bool second, const struct config_endpoint *listen_at,
                                              struct mcomp_error *error)
{
    return connect_to(grid, CLIENT_NAME, -1, config->security.on ? tls_attempt_ms : REPLY_TIMEOUT_MS, config, self,
                      second, listen_at, error);
}

enum mcomp_status survey_connect_migration(struct mcomp **grid, uint32_t tls_attempt_ms, const struct config *config,
                                           uint32_t self, bool second, const struct config_endpoint *listen_at,
                                           struct mcomp_error *error)
{
    return connect_to(grid, CLIENT_NAME SURVEY_MIGRATION_SUFFIX, -1,
                      config->security.on ? tls_attempt_ms : REPLY_TIMEOUT_MS, config, self, second, listen_at, error);
}

enum mcomp_status survey_connect_side(struct mcomp **grid, int side, const struct config *config, uint32_t self,
                                      bool second, const struct config_endpoint *listen_at, struct mcomp_error *error)
{
    return connect_to(grid, CLIENT_NAME, side, REPLY_TIMEOUT_MS, config, self, second, listen_at, error);
}

enum mcomp_status survey_connect_other(struct mcomp **grid, const struct config *config, uint32_t self, bool second,
                                       struct mcomp_error *error)
{
    const struct config_node *node = config_addresses(config, self);
    return connect_to(grid, CLIENT_NAME, !second, REPLY_TIMEOUT_MS, config, self, second,
                      second ? &node->second_address : &node->address, error);
}

uint32_t survey_count_nodes(const struct mcomp *grid)
{
    uint32_t count = mcomp_nodes(grid);
    while (mcomp_node_address(grid, count))
        count++;
    return count;
}

/* ---- queries ---- */

bool survey_open(struct survey *survey, struct mcomp *grid)
{
    *survey = (struct survey){.grid = grid, .count = survey_count_nodes(grid)};
    survey->nodes = calloc(survey->count, sizeof *survey->nodes);
    survey->snapshot_ids = calloc(survey->count, sizeof *survey->snapshot_ids);
    survey->missing = calloc(survey->count, sizeof *survey->missing);
    if (survey->nodes && survey->snapshot_ids && survey->missing)
        return true;
    survey_close(survey);
    return false;
}

void survey_close(struct survey *survey)
{
    free(survey->nodes);
    free(survey->snapshot_ids);
    free(survey->missing);
    survey->nodes = NULL;
    survey->snapshot_ids = NULL;
    survey->missing = NULL;
}

static enum decide_data_state to_data_state(enum mcomp_restore_state state)
{
    switch (state) {
    case MCOMP_RESTORE_STATE_NONE:
    case MCOMP_RESTORE_STATE_BEGUN:
        return DECIDE_SERVED;
    case MCOMP_RESTORE_STATE_COMPLETE:
        return DECIDE_COMPLETE;
    default:
        return DECIDE_PARTIAL;
    }
}

static void set_problem(struct survey *survey, const char *problem)
{
    if (problem[0] && !survey->problem[0])
        snprintf(survey->problem, sizeof survey->problem, "%s", problem);
}

/** Fetches the marks that the node can roll back to. Returns false if it does not respond. */
static bool query_marks(struct survey *survey, uint32_t node)
{
    struct mcomp_journal_mark marks[DECIDE_MARKS];
    struct decide_node *to = &survey->nodes[node];
    size_t count = DECIDE_MARKS;
    if (mcomp_node_marks(survey->grid, node, marks, &count, REPLY_TIMEOUT_MS, &survey->error) != MCOMP_OK)
        return false;
    for (to->mark_count = 0; to->mark_count < count; to->mark_count++)
        to->mark[to->mark_count] = (struct decide_mark){marks[to->mark_count].first_ns, marks[to->mark_count].last_ns,
                                                        marks[to->mark_count].later_ns};
    return true;
}

static bool query_node(struct survey *survey, uint32_t node, bool scan)
{
    struct mcomp_recovery report;
    survey->nodes[node] = (struct decide_node){0};
    enum mcomp_status status =
        scan ? mcomp_node_recovery_back(survey->grid, node, survey->rollback.file, (uint32_t)survey->rollback.round,
                                        &report, SCAN_TIMEOUT_MS, &survey->error)
             : mcomp_node_recovery(survey->grid, node, 0, &report, REPLY_TIMEOUT_MS, &survey->error);
    if (status != MCOMP_OK)
        return false;
    survey->nodes[node] = (struct decide_node){.answered = true,
                                               .lost = report.lost_ns != 0,
                                               .restoring = report.restoring,
                                               .has_other_copy = report.has_other_copy != 0,
                                               .other_process_down = report.missing[0] != 0,
                                               .has_snapshot_problem = report.saved_problem[0] != 0,
                                               .data_state = to_data_state(report.restore_state),
                                               .restore_id = report.restore_id,
                                               .snapshot_round = report.saved_round,
                                               .mark_round = report.mark_round,
                                               .journal_round = report.journal_round,
                                               .has_journal = report.has_journal != 0,
                                               .journal_ns = report.journal_ns,
                                               .unchanged_since = report.unchanged_since};
    survey->snapshot_ids[node] = report.saved_file;
    memcpy(survey->missing[node], report.missing, sizeof report.missing);
    if (report.back_round > survey->rollback.round)
        survey->rollback = (struct rollback){report.back_file, report.back_round};
    set_problem(survey, report.saved_problem);
    if (report.has_journal && !query_marks(survey, node)) {
        survey->nodes[node] = (struct decide_node){0};
        return false;
    }
    return true;
}

bool survey_query_node(struct survey *survey, uint32_t node)
{
    return query_node(survey, node, false);
}

void survey_query_all(struct survey *survey, bool scan, const _Atomic bool *stop)
{
    uint64_t known_round;
    do { /* nodes that were asked before a rollback came to light may have offered abandoned snapshots */
        known_round = survey->rollback.round;
        memset(survey->nodes, 0, survey->count * sizeof *survey->nodes);
        for (uint32_t i = 0; i < survey->count && !atomic_load(stop); i++)
            if (!query_node(survey, i, scan))
                return;
    } while (scan && survey->rollback.round != known_round);
}

void survey_query_after_total_loss(struct survey *survey, const struct config *config, const _Atomic bool *stop)
{
    survey_query_all(survey, true, stop);
    if (survey->rollback.file && config->node[0].snapshot_address.host[0]) {
        survey->nodes[0].has_snapshot_problem = true; /* matters only if no node has a usable snapshot */
        set_problem(
            survey,
            "the data came from a restore, and no snapshot was taken since; 'mcomp snapshot restore FILE' restores it again");
    }
}

void survey_query_each(struct survey *survey, const _Atomic bool *stop)
{
    for (uint32_t i = 0; i < survey->count && !atomic_load(stop); i++)
        (void)query_node(survey, i, false);
}

void survey_wait_for_unserved(struct survey *survey, const _Atomic bool *stop)
{
    uint64_t deadline_ns = clock_mono_ns() + STALL_NS;
    for (;;) {
        bool all_answered = true, found = false;
        survey_query_each(survey, stop);
        for (uint32_t i = 0; i < survey->count; i++) {
            all_answered &= survey->nodes[i].answered;
            found |= survey->nodes[i].answered && survey->nodes[i].data_state != DECIDE_SERVED;
        }
        if (found || all_answered || atomic_load(stop) || clock_mono_ns() >= deadline_ns)
            return;
        (void)poll(NULL, 0, RETRY_MS);
    }
}

bool survey_others_serve(struct survey *survey, uint32_t self, const _Atomic bool *stop)
{
    survey_query_all(survey, false, stop);
    for (uint32_t i = 0; i < survey->count; i++)
        if (i != self && (!survey->nodes[i].answered || survey->nodes[i].data_state != DECIDE_SERVED))
            return false;
    return true;
}
