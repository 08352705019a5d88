/* SPDX-License-Identifier: Apache-2.0 */
/** A fake backup process that runs as a thread. It applies a primary's records, and can be paused or disconnected. */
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
    struct segment *copy; /* borrowed; only the thread uses it while running */
    int listener;         /* bound socket; listens once the thread is started */
    uint16_t port;
    pthread_t thread;
    bool running;
    struct ev_loop *loop;
    ev_io accepting;
    ev_timer watch;
    struct stream stream;         /* the latest connection */
    _Atomic bool paused;          /* if true, the thread blocks on each message until `resume` is posted */
    _Atomic bool pause_on_resync; /* like `paused`, but only for the message that starts a resync */
    sem_t resume;
    _Atomic uint32_t stalls;    /* number of messages on which the thread has blocked */
    _Atomic bool disconnect;    /* set to close the connection once */
    _Atomic bool out_of_memory; /* if true, the handshake succeeds but records are rejected */
    bool rejecting;             /* records were rejected on this connection, so later ones would leave a gap */
    _Atomic bool saw_no_epoch;  /* a primary connected before it had an epoch */
    bool lacks_leases;          /* ignores requests for read leases, as version 0.5 does; set before peer_start() */
    _Atomic bool stop;
    /* Fields of the primary's handshake on the latest connection. */
    _Atomic uint64_t reign, row;
    _Atomic bool second;
    _Atomic uint32_t connections, ended;
    _Atomic uint32_t resyncs; /* number of resyncs that the primary has started */
};

/** Reserves a loopback port. Connections are refused until peer_start(). */
void peer_open(struct peer *peer, struct segment *copy);
void peer_start(struct peer *peer);
void peer_stop(struct peer *peer);
/** Unpauses the thread. */
void peer_resume(struct peer *peer);
void peer_close(struct peer *peer);

#endif
