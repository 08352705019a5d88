/* SPDX-License-Identifier: Apache-2.0 */
/** The inside of serving: threads, nodes, connections. Private to serve. */
#ifndef CLI_SNAPSHOT_SERVE_INTERNAL_H
#define CLI_SNAPSHOT_SERVE_INTERNAL_H

#include <ev.h>
#include <pthread.h>
#include <stdbool.h>

#include "cli/snapshot/serve/serve.h"
#include "net/daemon/listener.h"
#include "net/link/stream.h"
#include "net/wire/wire.h"

#define SERVE_NAME "mcomp-serve/" MCOMP_VERSION

struct serve_thread;

/** One node of the grid that the file shows. Owner: serve; used by its thread only, once that runs. */
struct serve_node {
    struct serve_thread *thread; /* borrowed */
    uint32_t number;
    struct listener listener;
    uint32_t connections; /* open */
    uint64_t accepted, requests, errors, bytes;
};

struct serve_conn {
    struct serve_conn *next, *prev;
    struct serve_node *node; /* borrowed */
    struct stream stream;
    bool hello_done;
    bool stopped;       /* the stream is closed; freed by the next tick, since the stream may be at work */
    uint64_t finish_ns; /* when it began to be finished */
};

/** One loop and its share of the nodes. Owner: serve. */
struct serve_thread {
    struct serve *serve; /* borrowed */
    pthread_t thread;
    bool running;
    struct ev_loop *loop; /* owned */
    ev_async stop;
    ev_timer tick;
    struct snapshot_reader *reader; /* owned */
    struct arena arena;             /* for the request at hand */
    struct serve_conn *first;       /* owned */
};

struct serve {
    struct config config;
    char *text; /* owned; config as a file */
    uint64_t identity; /* of the file */
    uint64_t start_ns;
    struct serve_thread *thread; /* owned, threads */
    struct serve_node *node;     /* owned; one for each node */
    unsigned threads;
    bool checks_user; /* Refuse clients of other users and machines. */
};

/* ---- conn.c ---- */

/** Of struct listener_calls; arg is the node. */
const struct listener_refusal *serve_conn_open(void *arg, struct channel *channel);
void serve_conn_refuse(void *arg, struct channel *channel, enum mcomp_status code, const char *why);

/** Once a second, on the thread's loop: close what is over, and connections that stall. */
void serve_conns_tick(struct serve_thread *thread);
/** Close all of the thread. */
void serve_conns_close(struct serve_thread *thread);

/* ---- answer.c ---- */

/** The answer to the request of a frame; counts it. NULL: memory is short. Takes memory of the thread's arena. */
struct outgoing *serve_answer(struct serve_conn *conn, const uint8_t *body, size_t bytes);
/** An answer without a result. NULL: memory is short. */
struct outgoing *serve_answer_error(uint64_t id, enum mcomp_status status, const char *text);

#endif
