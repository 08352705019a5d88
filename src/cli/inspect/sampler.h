/* SPDX-License-Identifier: Apache-2.0 */
/** What mcomp top shows: the nodes' counters, looked at again and again, as rates. */
#ifndef CLI_INSPECT_SAMPLER_H
#define CLI_INSPECT_SAMPLER_H

#include <stdbool.h>
#include <stdint.h>

#include "cli/machine/poller.h"
#include "config/config.h"
#include "mcomp_look.h"
#include "snapclient/exchange.h"

#define SAMPLER_HISTORY 120u

enum node_state { NODE_UP, NODE_RESTORING, NODE_AWAY, NODE_FAILED };

struct node_sample {
    uint32_t node;
    enum node_state state;
    struct mcomp_error error;        /* AWAY, FAILED */
    struct mcomp_node_status status; /* UP, RESTORING; else as it was last */
    struct mcomp_copy_state copy;    /* zero: the node has one copy of each byte, or has not told */
    bool is_hidden;                  /* the user lacks the right to monitor, so the counters and rates are unknown, and zero */
    /* Since the look before, for each second. Zero at the first look, and when the server was started anew. */
    double operations, bytes_in, bytes_out, transactions, errors;
    struct mcomp_latency latency;    /* of the applications' calls */
    struct mcomp_latency latency_all; /* of all since the server started; for the next look */
    uint64_t errors_all;             /* failed calls since the server started */
    bool latency_told;               /* the last look has latency_all */
    float history[SAMPLER_HISTORY];  /* operations, the newest at history_end - 1, round and round */
    uint32_t history_end, history_count;
};

struct sampler {
    struct mcomp *grid;          /* borrowed */
    const struct config *config; /* borrowed */
    uint32_t timeout_ms;
    uint64_t looked_ns;          /* monotonic; 0: never */
    uint32_t count;              /* number of nodes; rises when one joins */
    struct node_sample *nodes;   /* owned */
    struct node_sample all;      /* sums; state: the worst */
    exchange_response *round;    /* owned: what the process that leads snapshots says; NULL: none does */
    exchange_response *files;    /* owned: its response with the newest file, while it has led no snapshot; or NULL */
    struct view_poller *poller;  /* owned */
    json_t *view;                /* owned: machines and health, see grid_view_json(); NULL until they are known */
    bool needs_view;             /* sampler_look() waits until they are */
    bool is_round_hidden;        /* round is NULL because the user lacks the right to see snapshots */
};

/** The caller calls sampler_close(). false: no memory. */
bool sampler_open(struct sampler *sampler, const struct cli *cli, struct mcomp *grid, const struct config *config);
void sampler_close(struct sampler *sampler);

/** Ask all nodes, side by side, and the process that leads. Takes timeout_ms at most, and as much again for the latter. */
void sampler_look(struct sampler *sampler);

/** "up", "restoring", "unreachable", "failed". */
const char *node_state_name(enum node_state state);

#endif
