/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/watcher.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <jansson.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"

#define RESTART_MS 2000 /* delay before restarting `mcomp top` */

/* ---- sample buffer ---- */

static void drop_oldest(struct watcher *watcher)
{
    char **line = &watcher->line[watcher->first++ % WATCHER_LINES];
    watcher->bytes -= strlen(*line);
    free(*line);
    *line = NULL;
}

static const json_t *health_state(const json_t *view)
{
    const json_t *state = json_object_get(json_object_get(view, "health"), "state");
    return state ? state : json_null();
}

static void store_sample(struct watcher *watcher, const char *text, size_t bytes)
{
    json_t *sample = json_loadb(text, bytes, 0, NULL);
    /* the child also prints errors on standard output */
    bool is_sample = json_is_array(json_object_get(sample, "nodes"));
    json_t *view = json_incref(json_object_get(sample, "grid"));
    if (is_sample &&
        (history_add_sample(watcher->history, sample) || !json_equal(health_state(view), health_state(watcher->view))))
        response_cache_invalidate(watcher->responses);
    json_object_del(sample, "grid");
    char *line = is_sample ? json_dumps(sample, JSON_COMPACT) : NULL;
    json_decref(sample);
    if (!line) {
        json_decref(view);
        return;
    }
    pthread_mutex_lock(&watcher->lock);
    json_decref(watcher->view);
    watcher->view = view;
    while (watcher->first < watcher->next &&
           (watcher->next - watcher->first == WATCHER_LINES || watcher->bytes + bytes > WATCHER_BYTES))
        drop_oldest(watcher);
    watcher->line[watcher->next++ % WATCHER_LINES] = line;
    watcher->bytes += strlen(line);
    watcher->newest_ns = clock_mono_ns();
    watcher->problem[0] = '\0';
    pthread_cond_broadcast(&watcher->updated);
    pthread_mutex_unlock(&watcher->lock);
}

static void set_problem(struct watcher *watcher, const char *text)
{
    pthread_mutex_lock(&watcher->lock);
    snprintf(watcher->problem, sizeof watcher->problem, "%.*s", (int)strcspn(text, "\n"), text);
    pthread_cond_broadcast(&watcher->updated);
    pthread_mutex_unlock(&watcher->lock);
}

/* ---- child process ---- */

/** Stores the child's output lines until it exits. Returns false if the watcher is stopping. */
static bool read_lines(struct watcher *watcher, FILE *out)
{
    struct pollfd fds[] = {{.fd = fileno(out), .events = POLLIN}, {.fd = watcher->stop[0], .events = POLLIN}};
    char *line = NULL;
    size_t capacity = 0;
    ssize_t n = 0;
    /* the child flushes one line per interval, so none is left in the stdio buffer */
    while (n >= 0 && !fds[1].revents) {
        if (poll(fds, 2, -1) <= 0 || fds[1].revents || !fds[0].revents)
            continue;
        n = getline(&line, &capacity, out);
        if (n > 1)
            store_sample(watcher, line, (size_t)n - (line[n - 1] == '\n'));
    }
    free(line);
    return !fds[1].revents;
}

/** Runs `mcomp top` until it exits. Returns false if the watcher is stopping. */
static bool run_child(struct watcher *watcher)
{
    struct command command;
    struct err err;
    char problem[ERR_TEXT_BYTES] = "";
    if (command_start(&command, watcher->command_line, &err) != MCOMP_OK) {
        set_problem(watcher, err.text);
        return true;
    }
    (void)fcntl(command.err, F_SETFL, O_NONBLOCK);
    int fd = dup(command.out); /* fclose() closes the duplicate, and command_wait() the original */
    FILE *out = fd < 0 ? NULL : fdopen(fd, "r");
    bool keep_running = !out || read_lines(watcher, out);
    ssize_t n = read(command.err, problem, sizeof problem - 1);
    if (out)
        fclose(out);
    (void)command_wait(&command, true);
    if (keep_running)
        set_problem(watcher, n > 0 ? problem : "mcomp top has exited");
    return keep_running;
}

static void *watcher_main(void *arg)
{
    struct watcher *watcher = arg;
    struct pollfd stop = {.fd = watcher->stop[0], .events = POLLIN};
    while (run_child(watcher) && poll(&stop, 1, RESTART_MS) <= 0)
        continue;
    return NULL;
}

/* ---- long polling ---- */

char *watcher_poll(struct watcher *watcher, uint64_t from, uint32_t wait_ms)
{
    uint64_t until_ns = clock_mono_ns() + (uint64_t)wait_ms * NS_PER_MS;
    char *text = NULL;
    size_t bytes;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return NULL;
    pthread_mutex_lock(&watcher->lock);
    bool is_in_time = true;
    while (is_in_time && (from >= watcher->next || watcher->first == watcher->next) && !watcher->is_stopping &&
           !watcher->problem[0])
        is_in_time = clock_cond_wait(&watcher->updated, &watcher->lock, until_ns);
    json_t *problem = json_string(watcher->problem);
    fprintf(out, "{\"next\":%" PRIu64 ",\"now_ms\":%" PRIu64 ",\"age_ms\":%" PRIu64 ",\"problem\":", watcher->next,
            clock_utc_ns() / NS_PER_MS, (clock_mono_ns() - watcher->newest_ns) / NS_PER_MS);
    if (problem)
        json_dumpf(problem, out, JSON_ENCODE_ANY);
    else
        fputs("\"\"", out);
    json_decref(problem);
    fputs(",\"view\":", out);
    json_dumpf(watcher->view ? watcher->view : json_null(), out, JSON_COMPACT | JSON_ENCODE_ANY);
    fputs(",\"seconds\":[", out);
    for (uint64_t n = MAX(from, watcher->first); n < watcher->next; n++) {
        fputs(watcher->line[n % WATCHER_LINES], out);
        fputs(n + 1 < watcher->next ? "," : "", out);
    }
    pthread_mutex_unlock(&watcher->lock);
    fputs("]}", out);
    if (fclose(out) == 0)
        return text;
    free(text);
    return NULL;
}

/* ---- startup and shutdown ---- */

enum mcomp_status watcher_open(struct watcher *watcher, const struct command_line *command_line,
                               struct history *history, struct response_cache *responses, struct err *err)
{
    *watcher = (struct watcher){
        .command_line = command_line, .history = history, .responses = responses, .first = 1, .next = 1};
    if (pipe2(watcher->stop, O_CLOEXEC) != 0)
        return err_sys(err, errno, "cannot create a pipe");
    pthread_mutex_init(&watcher->lock, NULL);
    clock_cond_init(&watcher->updated);
    int rc = pthread_create(&watcher->thread, NULL, watcher_main, watcher);
    if (rc == 0)
        return MCOMP_OK;
    close(watcher->stop[0]);
    close(watcher->stop[1]);
    return err_thread(err, rc, "start the thread that watches the nodes");
}

void watcher_close(struct watcher *watcher)
{
    close(watcher->stop[1]);
    pthread_join(watcher->thread, NULL);
    close(watcher->stop[0]);
    while (watcher->first < watcher->next)
        drop_oldest(watcher);
    json_decref(watcher->view);
    pthread_cond_destroy(&watcher->updated);
    pthread_mutex_destroy(&watcher->lock);
}

void watcher_cancel_polls(struct watcher *watcher)
{
    pthread_mutex_lock(&watcher->lock);
    watcher->is_stopping = true;
    pthread_cond_broadcast(&watcher->updated);
    pthread_mutex_unlock(&watcher->lock);
}
