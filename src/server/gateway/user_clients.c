/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/user_clients.h"

#include <stdlib.h>
#include <string.h>

#include "client/impersonation.h"
#include "client/queue.h"

#define IDLE_S 600.0
#define RETIRED_IDLE_S 5.0 /* time for the acknowledgements of its last transactions */

static void close_client(struct user_client *client)
{
    struct user_clients *clients = client->owner;
    ev_io_stop(clients->loop, &client->ready);
    ev_timer_stop(clients->loop, &client->idle);
    LIST_REMOVE(client, link);
    if (client->is_active)
        LIST_REMOVE(client, active_link);
    mcomp_queue_close(client->queue);
    clients->free_resources(client->resources);
    mcomp_close(client->grid);
    free(client);
}

static void on_ready(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    const struct user_client *client = watcher->data;
    (void)mcomp_queue_run(client->queue, 0);
}

static void on_idle(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct user_client *client = watcher->data;
    if (!client->is_active && mcomp_queue_pending(client->queue) == 0) /* otherwise the timer repeats */
        close_client(client);
}

static void restart_idle_timer(struct user_client *client)
{
    client->idle.repeat = client->is_retired ? RETIRED_IDLE_S : IDLE_S;
    ev_timer_again(client->owner->loop, &client->idle);
}

/** Sends everything that this iteration of the loop has submitted, with one system call for each user and node. */
static void on_flush(struct ev_loop *loop UNUSED, ev_prepare *watcher, int events UNUSED)
{
    struct user_clients *clients = watcher->data;
    for (struct user_client *client = LIST_FIRST(&clients->active), *next; client; client = next) {
        next = LIST_NEXT(client, active_link);
        mcomp_queue_flush(client->queue);
        if (client->references > 0)
            continue;
        LIST_REMOVE(client, active_link);
        client->is_active = false;
        restart_idle_timer(client);
    }
}

static struct user_client *open_client(struct user_clients *clients, const struct identity *user,
                                       struct mcomp_error *error)
{
    const struct mcomp_options options = {.client_name = "gRPC gateway"};
    struct user_client *client = calloc(1, sizeof *client);
    if (!client) {
        error_memory(error);
        return NULL;
    }
    if (grid_open_as(&client->grid, clients->config, tls_context_get_default(), user, &options, error) != MCOMP_OK ||
        queue_open(client->grid, false, &client->queue, error) != MCOMP_OK) {
        mcomp_close(client->grid);
        free(client);
        return NULL;
    }
    client->user = *user;
    client->owner = clients;
    blocking_group_init(&client->tasks);
    ev_io_init(&client->ready, on_ready, mcomp_queue_fd(client->queue), EV_READ);
    ev_init(&client->idle, on_idle);
    client->ready.data = client->idle.data = client;
    ev_io_start(clients->loop, &client->ready);
    LIST_INSERT_HEAD(&clients->all, client, link);
    return client;
}

static bool serves_user(const struct user_client *client, const struct identity *user)
{
    return !client->is_retired && client->user.role == user->role && client->user.not_after_s == user->not_after_s &&
           strcmp(client->user.serial, user->serial) == 0 && strcmp(client->user.name, user->name) == 0;
}

struct user_client *user_clients_acquire(struct user_clients *clients, const struct identity *user,
                                         struct mcomp_error *error)
{
    struct user_client *client = LIST_FIRST(&clients->all);
    while (client && !serves_user(client, user))
        client = LIST_NEXT(client, link);
    client = client ? client : open_client(clients, user, error);
    if (!client)
        return NULL;
    if (client != LIST_FIRST(&clients->all)) { /* busy users are found first */
        LIST_REMOVE(client, link);
        LIST_INSERT_HEAD(&clients->all, client, link);
    }
    user_client_retain(client);
    return client;
}

void user_client_retain(struct user_client *client)
{
    client->references++;
    if (!client->is_active)
        LIST_INSERT_HEAD(&client->owner->active, client, active_link);
    client->is_active = true;
}

void user_client_release(struct user_client *client)
{
    MC_ASSERT(client->references > 0);
    client->references--;
}

void user_clients_init(struct user_clients *clients, struct ev_loop *loop, const struct config *config,
                       void (*free_resources)(struct resource_cache *cache))
{
    *clients = (struct user_clients){.loop = loop, .config = config, .free_resources = free_resources};
    ev_prepare_init(&clients->flush, on_flush);
    clients->flush.data = clients;
    ev_prepare_start(loop, &clients->flush);
}

void user_clients_retire(struct user_clients *clients)
{
    struct user_client *client;
    LIST_FOREACH (client, &clients->all, link) {
        client->is_retired = true;
        restart_idle_timer(client);
    }
}

void user_clients_close(struct user_clients *clients)
{
    ev_prepare_stop(clients->loop, &clients->flush);
    for (struct user_client *client = LIST_FIRST(&clients->all), *next; client; client = next) {
        next = LIST_NEXT(client, link);
        mcomp_queue_flush(client->queue);
        mcomp_queue_cancel(client->queue);
        if (client->references == 0)
            close_client(client);
    }
}
