/* SPDX-License-Identifier: Apache-2.0 */
/** What `mcomp top` says each second, kept for some minutes, so that a new page has charts at once. */
#ifndef CLI_WEB_WATCHER_H
#define CLI_WEB_WATCHER_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "cli/web/command.h"
#include "cli/web/history.h"
#include "cli/web/responses.h"

#define WATCHER_LINES 300u          /* five minutes */
#define WATCHER_BYTES (8u << 20)    /* of all lines: a grid of many nodes has long ones, and fewer of them */

/** Owner: struct web. */
struct watcher {
    pthread_t thread;
    const struct command_words *words; /* borrowed */
    struct history *history;           /* borrowed; gets every line */
    struct answers *answers;           /* borrowed; expire when a node goes down or comes back */
    int stop[2];                       /* a pipe, which is closed to end the thread */
    pthread_mutex_t lock;              /* for all below */
    pthread_cond_t news;
    char *line[WATCHER_LINES];         /* owned; without their newlines. Line n is at n % WATCHER_LINES */
    uint64_t first, next;              /* numbers of the oldest one and of the next to come; from 1 on */
    uint64_t newest_ns;                /* when the newest line arrived, monotonic */
    size_t bytes;
    bool is_ending;
    char problem[ERR_TEXT_BYTES];      /* why there are no new ones */
};

/** Begin to run the program, and run it again whenever it ends. */
MUST_CHECK enum mcomp_status watcher_open(struct watcher *watcher, const struct command_words *words, struct history *history,
                                          struct answers *answers, struct err *err);
/** Let watcher_tell() return at once from now on: before the threads that call it are waited for. */
void watcher_end_waits(struct watcher *watcher);
void watcher_close(struct watcher *watcher);

/** {"next": N, "now_ms": N, "age_ms": N, "problem": TEXT, "seconds": [...]} with the lines from number `from` on, as soon as there is one, or after wait_ms.
 *  now_ms is this machine's wall clock, and age_ms the age of the newest line. The caller frees it; NULL: out of memory. */
char *watcher_tell(struct watcher *watcher, uint64_t from, uint32_t wait_ms);

#endif
