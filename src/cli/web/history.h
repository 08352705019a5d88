/* SPDX-License-Identifier: Apache-2.0 */
/** The grid's activity and events since `mcomp web` started, for the timeline. Times are monotonic, and are sent to the
 *  browser as ages. */
#ifndef CLI_WEB_HISTORY_H
#define CLI_WEB_HISTORY_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include <jansson.h>

#include "base/limits.h"

#define HISTORY_SLOT_S 5u
#define HISTORY_SECONDS (7u * 86400u)
#define HISTORY_SLOTS (HISTORY_SECONDS / HISTORY_SLOT_S)
#define HISTORY_EVENTS 256u
#define HISTORY_TEXT_BYTES 160u

struct history_slot {
    uint32_t number; /* monotonic seconds / HISTORY_SLOT_S; detects stale slots of the ring */
    uint32_t samples;
    float operations; /* sum of the samples' operations per second */
};

struct history_event {
    uint64_t from_ns, to_ns; /* equal for an event without duration */
    bool is_outage;
    char text[HISTORY_TEXT_BYTES];
};

/** The process that last served a node. */
struct history_server {
    uint64_t process_id, uptime_ms; /* `uptime_ms` is 0 if none has been seen */
    bool is_second;
};

/** Recorded activity and events. Thread-safe. */
struct history {
    pthread_mutex_t lock;
    struct history_slot slot[HISTORY_SLOTS];
    struct history_event event[HISTORY_EVENTS]; /* ring buffer */
    uint64_t events;                            /* number of events recorded so far */
    uint64_t outage; /* number of the current outage's event, counted from 1, or 0 if all nodes are up */
    struct history_server server[GRID_NODES_MAX];
    uint64_t first_sample_ns;
    bool has_been_up; /* a sample has shown no outage */
};

/** Initializes the history, which must be zero-filled. */
void history_open(struct history *history);
void history_close(struct history *history);

/** Records one sample from `mcomp --json top`. Returns true if an outage has started, changed or ended. */
bool history_add_sample(struct history *history, const json_t *sample);

/** Records an event without duration. */
void history_add_event(struct history *history, const char *text);

/** Returns the last `seconds` as {"end_ms": N, "step_ms": N, "activity": [operations per second or null, newest first],
 *  "events": [{"text": TEXT, "outage": B, "from_age_ms": N, "to_age_ms": N}, last recorded first]}. The newest step
 * ends end_ms from now. The caller owns the reference. */
json_t *history_json(struct history *history, uint32_t seconds);

#endif
