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

#define AGAIN_MS 2000 /* after the program has ended */

/* ---- lines ---- */

static void drop_oldest(struct watcher *watcher)
{
    char **line = &watcher->line[watcher->first++ % WATCHER_LINES];
    watcher->bytes -= strlen(*line);
    free(*line);
    *line = NULL;
}

static void keep(struct watcher *watcher, const char *text, size_t bytes)
{
    json_t *sample = json_loadb(text, bytes, 0, NULL);
    bool is_sample = json_is_array(json_object_get(sample, "nodes")); /* an error is printed on standard output, too */
    if (is_sample && history_add_sample(watcher->history, sample))
        answers_forget(watcher->answers);
    json_decref(sample);
    char *line = is_sample ? strndup(text, bytes) : NULL;
    if (!line)
        return;
    pthread_mutex_lock(&watcher->lock);
    while (watcher->first < watcher->next && (watcher->next - watcher->first == WATCHER_LINES || watcher->bytes + bytes > WATCHER_BYTES))
        drop_oldest(watcher);
    watcher->line[watcher->next++ % WATCHER_LINES] = line;
    watcher->bytes += strlen(line);
    watcher->newest_ns = clock_mono_ns();
    watcher->problem[0] = '\0';
    pthread_cond_broadcast(&watcher->news);
    pthread_mutex_unlock(&watcher->lock);
}

static void note_problem(struct watcher *watcher, const char *text)
{
    pthread_mutex_lock(&watcher->lock);
    snprintf(watcher->problem, sizeof watcher->problem, "%.*s", (int)strcspn(text, "\n"), text);
    pthread_cond_broadcast(&watcher->news);
    pthread_mutex_unlock(&watcher->lock);
}

/* ---- the program ---- */

/** Read lines until it ends. False: the watcher does. */
static bool read_lines(struct watcher *watcher, FILE *out)
{
    struct pollfd fds[] = {{.fd = fileno(out), .events = POLLIN}, {.fd = watcher->stop[0], .events = POLLIN}};
    char *line = NULL;
    size_t room = 0;
    ssize_t n = 0;
    while (n >= 0 && !fds[1].revents) { /* the program flushes each line, and they come one at a time: none waits in the buffer of `out` */
        if (poll(fds, 2, -1) <= 0 || fds[1].revents || !fds[0].revents)
            continue;
        n = getline(&line, &room, out);
        if (n > 1)
            keep(watcher, line, (size_t)n - (line[n - 1] == '\n'));
    }
    free(line);
    return !fds[1].revents;
}

/** Run it once. False: the watcher is ending. */
static bool run(struct watcher *watcher)
{
    struct command command;
    struct err err;
    char problem[ERR_TEXT_BYTES] = "";
    if (command_start(&command, watcher->words, &err) != MCOMP_OK) {
        note_problem(watcher, err.text);
        return true;
    }
    (void)fcntl(command.err, F_SETFL, O_NONBLOCK);
    int fd = dup(command.out); /* fclose() closes one of them */
    FILE *out = fd < 0 ? NULL : fdopen(fd, "r");
    bool goes_on = !out || read_lines(watcher, out);
    ssize_t n = read(command.err, problem, sizeof problem - 1);
    if (out)
        fclose(out);
    (void)command_end(&command, true);
    if (goes_on)
        note_problem(watcher, n > 0 ? problem : "mcomp top has ended");
    return goes_on;
}

static void *watcher_main(void *arg)
{
    struct watcher *watcher = arg;
    struct pollfd stop = {.fd = watcher->stop[0], .events = POLLIN};
    while (run(watcher) && poll(&stop, 1, AGAIN_MS) <= 0)
        continue;
    return NULL;
}

/* ---- pages ---- */

char *watcher_tell(struct watcher *watcher, uint64_t from, uint32_t wait_ms)
{
    uint64_t until_ns = clock_mono_ns() + (uint64_t)wait_ms * 1000000;
    char *text = NULL;
    size_t bytes;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return NULL;
    pthread_mutex_lock(&watcher->lock);
    bool is_in_time = true;
    while (is_in_time && (from >= watcher->next || watcher->first == watcher->next) && !watcher->is_ending && !watcher->problem[0])
        is_in_time = clock_cond_wait(&watcher->news, &watcher->lock, until_ns);
    json_t *problem = json_string(watcher->problem);
    fprintf(out, "{\"next\":%" PRIu64 ",\"now_ms\":%" PRIu64 ",\"age_ms\":%" PRIu64 ",\"problem\":", watcher->next, clock_utc_ns() / 1000000,
            (clock_mono_ns() - watcher->newest_ns) / 1000000);
    if (problem)
        json_dumpf(problem, out, JSON_ENCODE_ANY);
    else
        fputs("\"\"", out);
    json_decref(problem);
    fputs(",\"seconds\":[", out);
    for (uint64_t n = from > watcher->first ? from : watcher->first; n < watcher->next; n++) {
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

/* ---- life ---- */

enum mcomp_status watcher_open(struct watcher *watcher, const struct command_words *words, struct history *history, struct answers *answers,
                               struct err *err)
{
    *watcher = (struct watcher){.words = words, .history = history, .answers = answers, .first = 1, .next = 1};
    if (pipe2(watcher->stop, O_CLOEXEC) != 0)
        return err_sys(err, errno, "cannot make a pipe");
    pthread_mutex_init(&watcher->lock, NULL);
    clock_cond_init(&watcher->news);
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
    pthread_cond_destroy(&watcher->news);
    pthread_mutex_destroy(&watcher->lock);
}

void watcher_end_waits(struct watcher *watcher)
{
    pthread_mutex_lock(&watcher->lock);
    watcher->is_ending = true;
    pthread_cond_broadcast(&watcher->news);
    pthread_mutex_unlock(&watcher->lock);
}
