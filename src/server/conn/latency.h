/* SPDX-License-Identifier: Apache-2.0 */
/** Measures requests from their arrival until their replies may be sent, which includes the wait for the journal and
 * the backup. Only the connection's owner may call these functions. */
#ifndef SERVER_CONN_LATENCY_H
#define SERVER_CONN_LATENCY_H

#include <stdbool.h>
#include <stdint.h>

#include "net/wire/wire.h"

struct conn;

/** Requests of one operation that arrived together, and whose replies are in the connection's output buffer. */
struct deferred_latency {
    uint64_t start_ns;
    uint32_t count;
    enum wire_op op;
};

/** A connection's measurements. Times are monotonic. */
struct conn_latency {
    uint64_t arrived_ns;               /* When the input that was received last became readable. */
    uint64_t readable_ns;              /* Since when input has waited behind unconfirmed replies, or 0. */
    struct deferred_latency *deferred; /* owned */
    uint32_t count, capacity;
    bool is_off; /* The client set Hello.observer. */
};

/** Defers the measurement of `count` requests until latency_record_deferred(). Omits them if out of memory. */
void latency_defer(struct conn *conn, enum wire_op op, uint32_t count, uint64_t start_ns);

/** Calls latency_defer() for all requests in the I/O thread's batch of statistics, and empties that. */
void latency_defer_batch(struct conn *conn);

/** Records the deferred requests as completed at `now_ns`. */
void latency_record_deferred(struct conn *conn, uint64_t now_ns);

#endif
