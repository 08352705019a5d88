/* SPDX-License-Identifier: Apache-2.0 */
#include "net/link/lookup.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "config/addresses.h"
#include "net/link/resolver.h"

enum state { STATE_NONE, STATE_ASKED, STATE_WORKS, STATE_READY };

struct lookup {
    const struct config *config; /* borrowed */
    enum lookup_of of;
    struct ev_loop *loop;        /* borrowed */
    ev_async wake;
    pthread_t thread;
    int stop_fd;          /* cancels the lookup in progress */
    pthread_mutex_t lock; /* guards: stop, state, and resolved of those that are READY */
    pthread_cond_t work;
    bool stop;
    enum state state[GRID_NODES_MAX];
    struct resolved *resolved; /* owned, GRID_NODES_MAX elements */
};

/** Returns a node in this state, or GRID_NODES_MAX if there is none. */
static uint32_t find_locked(const struct lookup *lookup, enum state state)
{
    uint32_t node = 0;
    while (node < GRID_NODES_MAX && lookup->state[node] != state)
        node++;
    return node;
}

/** Add up to `most` addresses. */
static void add(int stop_fd, struct resolved *to, const struct config_endpoint *endpoint, size_t most)
{
    size_t count = 0;
    struct err err;
    enum mcomp_status code = resolver_recall(endpoint, stop_fd, to->address + to->count, to->bytes + to->count, most, &count, &err);
    if (code == MCOMP_OK) {
        to->count += count;
        to->code = MCOMP_OK;
    } else if (to->count == 0) {
        to->code = code;
        to->err = err;
    }
}

/** second may be missing. */
static void look_up_both(int stop_fd, const struct config_endpoint *first, const struct config_endpoint *second, struct resolved *resolved)
{
    resolved->count = 0;
    resolved->twofold = second->port != 0;
    add(stop_fd, resolved, first, resolved->twofold ? LOOKUP_ADDRESSES_MAX / 2 : LOOKUP_ADDRESSES_MAX);
    if (resolved->twofold)
        add(stop_fd, resolved, second, LOOKUP_ADDRESSES_MAX / 2);
}

static void look_up(int stop_fd, enum lookup_of of, const struct config_node *node, struct resolved *resolved)
{
    const struct config_endpoint none = {0};
    if (of == LOOKUP_SERVERS)
        look_up_both(stop_fd, &node->address, &node->second_address, resolved);
    else if (of == LOOKUP_SNAPSHOT_PROCESSES)
        look_up_both(stop_fd, &node->snapshot_address, &node->second_snapshot_address, resolved);
    else if (of == LOOKUP_HOME_SNAPSHOT_PROCESSES)
        look_up_both(stop_fd, &node->snapshot_address, &none, resolved);
    else if (of == LOOKUP_SECOND_SNAPSHOT_PROCESSES)
        look_up_both(stop_fd, &node->second_snapshot_address, &none, resolved);
    else
        look_up_both(stop_fd, of == LOOKUP_HOME_PROCESSES ? &node->address : &node->second_address, &none, resolved);
}

static void *lookup_main(void *arg)
{
    struct lookup *lookup = arg;
    pthread_mutex_lock(&lookup->lock);
    while (!lookup->stop) {
        uint32_t node = find_locked(lookup, STATE_ASKED);
        if (node == GRID_NODES_MAX) {
            pthread_cond_wait(&lookup->work, &lookup->lock);
            continue;
        }
        lookup->state[node] = STATE_WORKS;
        pthread_mutex_unlock(&lookup->lock);
        look_up(lookup->stop_fd, lookup->of, config_addresses(lookup->config, node), &lookup->resolved[node]);
        pthread_mutex_lock(&lookup->lock);
        lookup->state[node] = STATE_READY;
        ev_async_send(lookup->loop, &lookup->wake);
    }
    pthread_mutex_unlock(&lookup->lock);
    return NULL;
}

void lookup_ask(struct lookup *lookup, uint32_t node)
{
    pthread_mutex_lock(&lookup->lock);
    if (lookup->state[node] == STATE_NONE)
        lookup->state[node] = STATE_ASKED;
    pthread_cond_signal(&lookup->work);
    pthread_mutex_unlock(&lookup->lock);
}

bool lookup_take(struct lookup *lookup, uint32_t *node, struct resolved *resolved)
{
    pthread_mutex_lock(&lookup->lock);
    *node = find_locked(lookup, STATE_READY);
    bool found = *node < GRID_NODES_MAX;
    if (found) {
        *resolved = lookup->resolved[*node];
        lookup->state[*node] = STATE_NONE;
    }
    pthread_mutex_unlock(&lookup->lock);
    return found;
}

static void destroy(struct lookup *lookup)
{
    ev_async_stop(lookup->loop, &lookup->wake);
    pthread_cond_destroy(&lookup->work);
    pthread_mutex_destroy(&lookup->lock);
    if (lookup->stop_fd >= 0)
        close(lookup->stop_fd);
    free(lookup->resolved);
    free(lookup);
}

enum mcomp_status lookup_start(struct lookup **out, const struct config *config, enum lookup_of of, struct ev_loop *loop,
                                 void (*wake_cb)(struct ev_loop *, ev_async *, int), void *data, struct err *err)
{
    struct lookup *lookup = calloc(1, sizeof *lookup);
    struct resolved *resolved = calloc(GRID_NODES_MAX, sizeof *resolved);
    if (!lookup || !resolved) {
        free(lookup);
        free(resolved);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the addresses of %u nodes", config->nodes);
    }
    lookup->config = config;
    lookup->of = of;
    lookup->loop = loop;
    lookup->resolved = resolved;
    pthread_mutex_init(&lookup->lock, NULL);
    pthread_cond_init(&lookup->work, NULL);
    ev_async_init(&lookup->wake, wake_cb);
    lookup->wake.data = data;
    ev_async_start(loop, &lookup->wake);
    lookup->stop_fd = eventfd(0, EFD_CLOEXEC);
    int rc = lookup->stop_fd < 0 ? errno : pthread_create(&lookup->thread, NULL, lookup_main, lookup);
    if (rc != 0) {
        destroy(lookup);
        return err_thread(err, rc, "start the thread that looks up addresses");
    }
    *out = lookup;
    return MCOMP_OK;
}

void lookup_stop(struct lookup *lookup)
{
    if (!lookup)
        return;
    pthread_mutex_lock(&lookup->lock);
    lookup->stop = true;
    pthread_cond_signal(&lookup->work);
    pthread_mutex_unlock(&lookup->lock);
    (void)eventfd_write(lookup->stop_fd, 1);
    pthread_join(lookup->thread, NULL);
    destroy(lookup);
}
