/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/poller.h"

#include <pthread.h>
#include <signal.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "cli/output/output.h"

#define PAUSE_NS UINT64_C(2000000000)

struct view_poller {
    struct grid_view *view;
    uint32_t timeout_ms;
    pthread_t thread;
    pthread_mutex_t lock; /* Guards the fields below. */
    pthread_cond_t changed;
    json_t *latest;
    bool has_refreshed, is_stopping;
};

/** Publishes a result, and pauses. Returns false if the thread must exit. */
static bool publish_and_pause(struct view_poller *poller, json_t *result)
{
    LOCK_GUARD(&poller->lock);
    json_decref(poller->latest);
    poller->latest = result;
    poller->has_refreshed = true;
    pthread_cond_broadcast(&poller->changed);
    uint64_t until_ns = clock_mono_ns() + PAUSE_NS;
    while (!poller->is_stopping && clock_cond_wait(&poller->changed, &poller->lock, until_ns))
        continue;
    return !poller->is_stopping;
}

/** Returns the view as it would be printed, since the results of output_json_number() cannot be read. */
static json_t *export_view(const struct grid_view *view)
{
    char *text = output_json_dump(grid_view_json(view));
    json_t *json = text ? json_loads(text, 0, NULL) : NULL;
    free(text);
    return json;
}

static void *poller_main(void *arg)
{
    struct view_poller *poller = arg;
    do
        grid_view_refresh(poller->view, poller->timeout_ms);
    while (publish_and_pause(poller, export_view(poller->view)));
    return NULL;
}

static void free_poller(struct view_poller *poller)
{
    json_decref(poller->latest);
    grid_view_close(poller->view);
    pthread_cond_destroy(&poller->changed);
    pthread_mutex_destroy(&poller->lock);
    free(poller);
}

struct view_poller *view_poller_start(const struct cli *cli, struct mcomp *grid, const struct config *config)
{
    struct view_poller *poller = malloc(sizeof *poller);
    if (!poller)
        return NULL;
    *poller = (struct view_poller){.view = grid_view_open(cli, grid, config), .timeout_ms = cli_timeout_ms(cli)};
    pthread_mutex_init(&poller->lock, NULL);
    clock_cond_init(&poller->changed);
    sigset_t all, previous; /* The thread inherits the mask, and must leave all signals to the caller. */
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    bool has_started = poller->view && pthread_create(&poller->thread, NULL, poller_main, poller) == 0;
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
    if (has_started)
        return poller;
    free_poller(poller);
    return NULL;
}

json_t *view_poller_get(struct view_poller *poller, bool waits)
{
    LOCK_GUARD(&poller->lock);
    while (waits && !poller->has_refreshed)
        pthread_cond_wait(&poller->changed, &poller->lock);
    return json_deep_copy(poller->latest);
}

void view_poller_stop(struct view_poller *poller)
{
    if (!poller)
        return;
    pthread_mutex_lock(&poller->lock);
    poller->is_stopping = true;
    pthread_cond_broadcast(&poller->changed);
    pthread_mutex_unlock(&poller->lock);
    pthread_join(poller->thread, NULL);
    free_poller(poller);
}
