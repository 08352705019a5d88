/* SPDX-License-Identifier: Apache-2.0 */
/** A request, the client that sent it, and requests that outlive their batch. */
#ifndef SERVER_REQUEST_REQUEST_H
#define SERVER_REQUEST_REQUEST_H

#include <stdbool.h>
#include <stdint.h>

#include "net/daemon/rights.h"
#include "net/wire/wire.h"
#include "server/monitor/oplog.h"
#include "server/monitor/traffic.h"
#include "server/request/waiting.h"
#include "server/request/workers.h"

struct conn;
struct restore_gate_claim;
struct tenant;

#define IN_FLIGHT_MAX 64u /* requests of one connection that are in flight; then its input waits */

/** A request on its way from the frame to the reply. While its batch is executed, it is on the stack of the I/O thread and owns nothing. */
struct request {
    struct wire_request message; /* in the arena of the thread that decoded it */
    const uint8_t *body, *end;   /* the encoded message */
    uint32_t id_bytes;           /* not 0: from wire_take_short_request(), and message has no id and no time-out */
    bool is_valid;               /* the frame holds a request */
    bool has_key;                /* from wire_key_take(), and message has only its operation */
};

/** The client that sent it. Owner: its connection; a request that outlives its batch has a copy. */
struct caller {
    struct conn *conn;                /* its connection: for what belongs to that */
    uint64_t connection;              /* number, never 0 */
    uint64_t owner;                   /* whose sessions it may name; 0: all */
    struct tenant *tenant;            /* borrowed: the user that the node is shared with */
    const struct rights *rights;      /* NULL: there are none to check, or they have been checked */
    struct restore_gate_claim *claim; /* of its connection; NULL: it has claimed what it had to */
    struct traffic *traffic;          /* where the thread that executes its requests counts them */
    struct oplog_client client;
    bool greeted;                     /* its Hello was answered */
    bool may_monitor;                 /* it may learn what other users do */
    bool may_create;                  /* Set only in a kept OpenPart: the client may write the region. */
    bool is_node;                     /* it may ask in the name of a session's owner */
};

/** A request that outlives its batch. One thread has it at a time: its I/O thread, waiting, a worker, its I/O thread. */
struct kept {
    struct task task;          /* of a worker: execute it, or refuse it */
    struct request request;    /* `message` has only numbers: each thread decodes the rest again */
    struct conn *conn;         /* borrowed; exists until the request is back */
    struct caller caller;
    uint8_t *frame;            /* owned: holds the body, if that does not stand behind this struct */
    uint64_t received_ns, deadline_ns; /* monotonic; deadline 0: none */
    uint64_t bytes;            /* counted in buffers.in until it is back */
    uint64_t room;             /* for the reply */
    uint32_t revocations;      /* of the client's rights, when it was checked. If there are more by now, it must not begin */
    bool in_flight;            /* it counts as that */
    bool waits;                /* returned by a worker: for waiter.wait */
    bool is_counted;           /* in the statistics and the operation log, */
    struct traffic traffic;    /* and here, for the connection */
    enum mcomp_status refusal; /* not OK: it is not executed any more, and this is why */
    const char *refusal_text;
    struct lane_id vote;       /* Prepare: its transaction, since other nodes may ask about it. Generation 0: they are not told */
    struct waiter waiter;
    enum mcomp_status status;  /* of the reply */
    uint8_t *reply;            /* owned; NULL when it is back: out of memory, and the connection ends */
    size_t reply_bytes;
    uint64_t position;     /* conn_note_position() */
};

/** Copy a request that was checked, and count it. frame: NULL, or the buffer from malloc() that holds it, which is taken over; *frame becomes NULL. I/O thread.
 *  NULL: out of memory. */
struct kept *request_keep(struct conn *conn, const struct request *request, uint8_t **frame, bool in_flight);

/** It does not count as in flight any more. I/O thread. */
void request_set_aside(struct kept *kept);

/** Give it back to its I/O thread, which sends the reply. Any thread. */
void request_return(struct kept *kept);

/** It is over. I/O thread. */
void request_free(struct kept *kept);

#endif
