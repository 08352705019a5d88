/* SPDX-License-Identifier: Apache-2.0 */
/** The other process of a node as a thread: takes the records of a primary, and can be silent, or cut off. */
#ifndef TEST_SERVER_PARTNER_PEER_H
#define TEST_SERVER_PARTNER_PEER_H

#include <ev.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "net/link/stream.h"
#include "storage/segment/segment.h"

struct peer {
    struct segment *copy;     /* borrowed; the thread's while it runs */
    int listener;             /* bound; listens once the thread runs */
    uint16_t port;
    pthread_t thread;
    bool runs;
    struct ev_loop *loop;
    ev_io accepting;
    ev_timer watch;
    struct stream stream;     /* the last connection */
    _Atomic bool silent;      /* the thread stands still with each message, until `go_on` is posted */
    sem_t go_on;
    _Atomic uint32_t kept;    /* messages with which it has stood still */
    _Atomic bool cut;         /* close the connection once */
    _Atomic bool full;        /* it greets back, but has no memory for what it is sent */
    _Atomic bool stop;
    /* what the primary has said first, on the last connection */
    _Atomic uint64_t reign, row;
    _Atomic bool second;
    _Atomic uint32_t connections, ended;
    _Atomic uint32_t fillings; /* how often the copy was to begin anew */
};

/** Reserve a port of this machine: who connects there is refused until the thread runs. */
void peer_open(struct peer *peer, struct segment *copy);
void peer_start(struct peer *peer);
void peer_stop(struct peer *peer);
/** Be silent no more. */
void peer_go_on(struct peer *peer);
void peer_close(struct peer *peer);

#endif
