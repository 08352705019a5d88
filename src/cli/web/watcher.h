/* SPDX-License-Identifier: Apache-2.0 */
/** Runs `mcomp top` and buffers its samples of the last minutes, so that a newly opened page can draw its charts at
 *  once. */
#ifndef CLI_WEB_WATCHER_H
#define CLI_WEB_WATCHER_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "cli/web/command.h"
#include "cli/web/history.h"
#include "cli/web/responses.h"

#define WATCHER_LINES 300u       /* five minutes of samples */
#define WATCHER_BYTES (8u << 20) /* limit for all lines together; grids with many nodes retain fewer samples */

/** The thread that reads `mcomp top`, and its samples. Owned by struct web. */
struct watcher {
    pthread_t thread;
    const struct command_line *command_line; /* borrowed */
    struct history *history;                 /* borrowed; receives every sample */
    struct response_cache *responses;        /* borrowed; invalidated when a node goes down or comes back */
    int stop[2];                             /* pipe; closing its write end stops the thread */
    pthread_mutex_t lock;                    /* protects the fields below */
    pthread_cond_t updated;
    char *line[WATCHER_LINES]; /* owned; ring buffer of samples, without newlines */
    uint64_t first, next;      /* sequence numbers of the oldest and the next line, starting at 1 */
    uint64_t newest_ns;        /* when the newest line arrived, monotonic */
    json_t *view;              /* owned; machines and health of the newest sample, which the lines omit */
    size_t bytes;
    bool is_stopping;
    char problem[ERR_TEXT_BYTES]; /* why no samples are arriving, or empty */
};

/** Starts a thread that runs the command, and restarts it whenever it exits. */
MUST_CHECK enum mcomp_status watcher_open(struct watcher *watcher, const struct command_line *command_line,
                                          struct history *history, struct response_cache *responses, struct err *err);
/** Makes current and future calls of watcher_poll() return at once. Call it before joining the threads that poll. */
void watcher_cancel_polls(struct watcher *watcher);
void watcher_close(struct watcher *watcher);

/** Waits up to `wait_ms` for line number `from`, and returns all lines from there on as {"next": N, "now_ms": N,
 *  "age_ms": N, "problem": TEXT, "view": {...}, "seconds": [...]}. now_ms is this machine's wall clock, and age_ms the
 * age of the newest line. The caller frees the text. Returns NULL if out of memory. */
char *watcher_poll(struct watcher *watcher, uint64_t from, uint32_t wait_ms);

#endif
