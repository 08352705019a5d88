/* SPDX-License-Identifier: Apache-2.0 */
/** Asks the leading snapshot process for a snapshot, and follows changes of the leader until there is a result.
 *
 *  It uses two connections. The response to TakeSnapshot arrives on one when the file is on disk, however long that
 *  takes. The other polls the state of the round, which shows the progress and detects an unresponsive leader. One
 *  thread at a time. */
#ifndef SNAPCLIENT_TAKE_H
#define SNAPCLIENT_TAKE_H

#include "snapclient/exchange.h"

/** The action that the next call of take_step() performs. */
enum take_state {
    TAKE_FIND_LEADER,   /* connects to the leader */
    TAKE_FOLLOW_LEADER, /* connects to the leader that a node has named */
    TAKE_REQUEST,       /* sends TakeSnapshot */
    TAKE_WAIT,          /* waits for the response on `order` */
    TAKE_CHECK,         /* polls the round, and then returns to TAKE_WAIT */
    TAKE_DONE
};

/** The caller sets the first four fields, and zeroes the others. */
struct take {
    const struct config *config;        /* borrowed */
    const struct exchange_proxy *proxy; /* borrowed; may be NULL */
    uint64_t timeout_ns;                /* how long the leader may be unresponsive; 0 for no limit */
    const char *label;                  /* borrowed; the label for the snapshot, or NULL */

    enum take_state state;
    struct exchange order, watch;
    exchange_response *round;  /* owned; the response to the last poll, or NULL */
    exchange_response *result; /* owned; in TAKE_DONE, the response to TakeSnapshot */
    uint32_t leader;           /* node to which TAKE_FOLLOW_LEADER connects */
    unsigned moves;            /* changes of the leader so far */
    unsigned unanswered;       /* requests without a response, each of which may lead to a snapshot */
};

/** Runs the next step, and blocks meanwhile. TAKE_WAIT takes at most `wait_ns`. Only a failed TAKE_FIND_LEADER may be
 *  repeated.
 *  Errors: those of exchange_open_leader() and exchange_ask(); the reason why the round has failed. */
MUST_CHECK enum mcomp_status take_step(struct take *take, uint64_t wait_ns, struct err *err);

/** Closes the connections, and frees the responses. A round that has started continues. */
void take_close(struct take *take);

#endif
