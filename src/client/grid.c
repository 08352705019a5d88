/* SPDX-License-Identifier: Apache-2.0 */
/** Opening and closing the handle. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/text.h"
#include "client/conn/grid_check.h"
#include "client/conn/locator.h"
#include "client/conn/receive.h"
#include "client/conn/route.h"
#include "client/direct/direct_read.h"
#include "client/end_use.h"
#include "client/impersonation.h"
#include "client/in_server.h"
#include "client/locks/lock_session.h"
#include "client/queue.h"
#include "config/addresses.h"
#include "net/tls/files.h"

#define TIMEOUT_MS_DEFAULT 10000u
#define CONNECT_TIMEOUT_MS_DEFAULT 2000u
#define SESSIONS_DEFAULT 64u

/* ---- opening and closing ---- */

static enum mcomp_status take_options(struct mcomp *grid, const struct mcomp_options *options, struct mcomp_error *error)
{
    static const struct mcomp_options none = {0};
    const struct mcomp_options *from = options ? options : &none;
    const char *name = from->client_name ? from->client_name : GRID_LIBRARY, *program = from->client_name ? name : program_invocation_short_name;
    if (strlen(name) > GRID_CLIENT_NAME_BYTES)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "client_name is %zu bytes long; the maximum is %u",
                         strlen(name), GRID_CLIENT_NAME_BYTES);
    snprintf(grid->client_name, sizeof grid->client_name, "%s", name);
    size_t bytes = strnlen(program, sizeof grid->program - 1);
    snprintf(grid->program, sizeof grid->program, "%.*s", (int)(program[bytes] ? text_whole(program, bytes) : bytes), program);
    grid->timeout_ms = from->timeout_ms ? from->timeout_ms : TIMEOUT_MS_DEFAULT;
    grid->connect_timeout_ms = from->connect_timeout_ms ? from->connect_timeout_ms : CONNECT_TIMEOUT_MS_DEFAULT;
    grid->max_sessions = from->max_sessions ? from->max_sessions : SESSIONS_DEFAULT;
    grid->has_poll_budget = from->max_sessions == 0;
    grid->retry_writes = from->retry_writes;
    grid->protect_structures = true;
    grid->strict_values = true;
    return MCOMP_OK;
}

static enum mcomp_status load(struct config *config, const char *path, const char *text, struct err *err)
{
    return text ? config_parse_client(config, path, text, strlen(text), err) : config_load_client(config, path, err);
}

static bool has_second_processes(const struct config *config)
{
    bool found = false;
    for (uint32_t i = 0; i < config->nodes; i++)
        found = found || config->node[i].second_address.port != 0;
    return found;
}

static struct mcomp *allocate_handle(void)
{
    struct mcomp *made = calloc(1, sizeof *made);
    if (!made)
        return NULL;
    clock_cond_init(&made->calls.released);
    clock_cond_init(&made->long_polls.released);
    pthread_mutex_init(&made->lock, NULL);
    pthread_mutex_init(&made->throttles.lock, NULL);
    return made;
}

/** Sets up the rest of a handle that has its configuration and TLS context. */
static enum mcomp_status complete_handle(struct mcomp *made, const struct mcomp_options *options, struct mcomp_error *error)
{
    struct timespec tick;
    enum mcomp_status status = direct_reads_open(made, made->impersonation || (options && options->remote_only), error);
    if (status == MCOMP_OK)
        status = parse_env_flag("MCOMP_UNIX", made->local || made->impersonation, &made->unix_sockets, error);
    if (status != MCOMP_OK)
        return status;
    made->unix_sockets &= !made->security; /* whoever is at the other end: we do not go on without TLS */
    made->bytes = made->config.segment_size * config_listed_nodes(&made->config);
    made->segment = split_size(made->config.segment_size);
    clock_getres(CLOCK_MONOTONIC_COARSE, &tick);
    made->tick_ns = (uint64_t)tick.tv_sec * 1000000000u + (uint64_t)tick.tv_nsec;
    bool same_memory = options && options->same_memory;
    bool twofold = has_second_processes(&made->config);
    if (twofold)
        made->address_cache = address_cache_open(config_listed_nodes(&made->config));
    if (same_memory)
        made->segment_ids = calloc(GRID_NODES_MAX, sizeof *made->segment_ids);
    made->locator = locator_open(made);
    made->grid_check = grid_check_open(made);
    return !made->locator || !made->grid_check || (same_memory && !made->segment_ids) || (twofold && !made->address_cache) ? error_memory(error) : MCOMP_OK;
}

enum mcomp_status grid_open(struct mcomp **grid, const struct grid_source *source, const struct mcomp_options *options, struct mcomp_error *error)
{
    struct err err;
    struct mcomp *made = allocate_handle();
    if (!made)
        return error_memory(error);
    enum mcomp_status status = take_options(made, options, error);
    if (status == MCOMP_OK && load(&made->config, source->path, source->text, &err) != MCOMP_OK)
        status = error_from(error, MCOMP_NO_NODE, &err);
    if (status == MCOMP_OK && tls_files_open_client(&made->security, &made->config, source->url, &err) != MCOMP_OK)
        status = error_from(error, MCOMP_NO_NODE, &err);
    if (status == MCOMP_OK)
        status = complete_handle(made, options, error);
    if (status == MCOMP_OK)
        *grid = made;
    else
        mcomp_close(made);
    return status;
}

enum mcomp_status grid_open_as(struct mcomp **grid, const struct config *config, struct tls_context *security, const struct identity *user,
                               const struct mcomp_options *options, struct mcomp_error *error)
{
    if (security ? user->role != IDENTITY_USER && user->role != IDENTITY_ADMIN : user->role != IDENTITY_NONE)
        return error_set(error, MCOMP_PERMISSION_DENIED, 0, MCOMP_NO_NODE,
                         "a node's certificate may call only the health service: use the certificate of a user or an administrator");
    struct mcomp *made = allocate_handle();
    if (!made)
        return error_memory(error);
    enum mcomp_status status = take_options(made, options, error);
    made->impersonation = impersonation_create(user);
    if (status == MCOMP_OK && (!made->impersonation || !config_copy_for_client(&made->config, config)))
        status = error_memory(error);
    if (status == MCOMP_OK) {
        made->security = security;
        made->follows_server = true;
        made->skips_name_checks = true; /* the gateway checks names before it converts them */
        made->strict_values = false;    /* and values before it opens their structures */
        status = complete_handle(made, options, error);
    }
    if (status == MCOMP_OK)
        *grid = made;
    else
        mcomp_close(made);
    return status;
}

void mcomp_close(struct mcomp *grid)
{
    if (!grid)
        return;
    lock_dispatcher_close(atomic_load(&grid->locker));
    pool_close(grid);
    grid_check_close(grid->grid_check);
    locator_close(grid->locator);
    receive_buffers_close(grid);
    direct_reads_close(grid->local);
    txn_throttles_destroy(&grid->throttles);
    address_cache_close(grid->address_cache);
    if (!grid->impersonation)
        tls_context_close(grid->security);
    free(grid->impersonation);
    config_free(&grid->config);
    free(grid->segment_ids);
    free(grid);
}

void grid_follow_server(struct mcomp *grid, const struct config *server)
{
    config_follow_addresses(&grid->config, server);
    grid->follows_server = true;
    grid->is_observer = true;
    grid->skips_name_checks = true;
    mcomp_set_protect_structures(grid, false);
}

void grid_select_process(const struct mcomp *grid, struct config_node *node)
{
    if (grid->targets_second)
        node->address = node->second_address;
    node->second_address = (struct config_endpoint){0};
}

void grid_set_end_usage(struct mcomp *grid, enum grid_end_usage use)
{
    grid->end_use = (uint8_t)use;
}

uint64_t mcomp_size(const struct mcomp *grid)
{
    return config_grid_bytes(&grid->config);
}

uint64_t mcomp_segment_size(const struct mcomp *grid)
{
    return grid->config.segment_size;
}

uint32_t mcomp_nodes(const struct mcomp *grid)
{
    return grid->config.nodes;
}

uint64_t mcomp_max_message(const struct mcomp *grid)
{
    return grid->config.server.max_message;
}

const char *mcomp_name(const struct mcomp *grid)
{
    return grid->config.grid;
}

const char *mcomp_node_address(const struct mcomp *grid, uint32_t node)
{
    return node < config_listed_nodes(&grid->config) ? config_addresses(&grid->config, node)->address.text : NULL;
}
