/* SPDX-License-Identifier: Apache-2.0 */
/** Accounting for request and reply memory, which max_buffers limits. */
#ifndef SERVER_CONN_BUFFERS_H
#define SERVER_CONN_BUFFERS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define BUFFERS_UNREAD_TEXT "the node's buffers are full of responses that clients have not read; try again later"

/** Buffer usage in bytes. Thread-safe. */
struct buffers {
    uint64_t max;         /* max_buffers; set before threads start */
    _Atomic uint64_t in;  /* Input not yet executed, plus space reserved for replies to retained requests. */
    _Atomic uint64_t out; /* Replies not yet written to their sockets. */
    _Atomic uint64_t tls; /* TLS buffers. Not counted against `max`. */
};

/** Updates a counter for a buffer whose size changed from `before` to `now`. */
static inline void buffers_account(_Atomic uint64_t *part, uint64_t before, uint64_t now)
{
    atomic_fetch_add_explicit(part, now - before, memory_order_relaxed);
}

static inline uint64_t buffers_get(const _Atomic uint64_t *part)
{
    return atomic_load_explicit(part, memory_order_relaxed);
}

/* A tenant's own usage is weighted by an extra 1/4, so a single tenant stops at 80 % and leaves space for others. */
#define BUFFERS_RESERVE_DIVISOR 4u

/** Returns true if a tenant may not use more buffer memory. `own` is its share of `in` and `out`. */
static inline bool buffers_are_full(const struct buffers *buffers, const _Atomic uint64_t *own)
{
    return buffers_get(&buffers->in) + buffers_get(&buffers->out) + buffers_get(own) / BUFFERS_RESERVE_DIVISOR >=
           buffers->max;
}

/** Returns true if the buffers may be full for some tenant. */
static inline bool buffers_are_low(const struct buffers *buffers)
{
    uint64_t all = buffers_get(&buffers->in) + buffers_get(&buffers->out);
    return all + all / BUFFERS_RESERVE_DIVISOR >= buffers->max;
}

/** Returns the error message for full buffers, which names the larger consumer. */
static inline const char *buffers_full_text(const struct buffers *buffers)
{
    return buffers_get(&buffers->in) > buffers_get(&buffers->out)
               ? "the node's buffers are full of requests that it is still receiving or executing; try again later"
               : BUFFERS_UNREAD_TEXT;
}

/** Returns how much buffer memory TLS may retain for idle connections. */
static inline uint64_t buffers_tls_share(const struct buffers *buffers)
{
    return buffers->max / 4;
}

#endif
