/* SPDX-License-Identifier: Apache-2.0 */
/** The memory of requests and replies, which max_buffers limits. This is the one place that counts it. */
#ifndef SERVER_CONN_BUFFERS_H
#define SERVER_CONN_BUFFERS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define BUFFERS_UNREAD_TEXT "the node's buffers are full of responses that clients have not read; try again later"

/** Bytes. Any thread. */
struct buffers {
    uint64_t max;         /* max_buffers; set before threads start */
    _Atomic uint64_t in;  /* received, but not executed yet, and room for the replies of kept requests */
    _Atomic uint64_t out; /* of replies that sockets have not accepted */
    _Atomic uint64_t tls; /* what TLS works with. This comes on top of max */
};

/** A part has another size now. */
static inline void buffers_count(_Atomic uint64_t *part, uint64_t before, uint64_t now)
{
    atomic_fetch_add_explicit(part, now - before, memory_order_relaxed);
}

static inline uint64_t buffers_get(const _Atomic uint64_t *part)
{
    return atomic_load_explicit(part, memory_order_relaxed);
}

#define BUFFERS_KEPT 4u /* what a tenant has counts one part in so many more: a single one leaves a fifth, and there is always some room for the next */

/** own: the part of `in` and `out` that belongs to a tenant. Is there no room for more of it? */
static inline bool buffers_are_full(const struct buffers *buffers, const _Atomic uint64_t *own)
{
    return buffers_get(&buffers->in) + buffers_get(&buffers->out) + buffers_get(own) / BUFFERS_KEPT >= buffers->max;
}

/** May they be full for some tenant? */
static inline bool buffers_are_short(const struct buffers *buffers)
{
    uint64_t all = buffers_get(&buffers->in) + buffers_get(&buffers->out);
    return all + all / BUFFERS_KEPT >= buffers->max;
}

/** Why a reply has no room: what takes most of it. */
static inline const char *buffers_full_text(const struct buffers *buffers)
{
    return buffers_get(&buffers->in) > buffers_get(&buffers->out)
               ? "the node's buffers are full of requests that it is still receiving or executing; try again later"
               : BUFFERS_UNREAD_TEXT;
}

/** What TLS may keep for connections that are idle. */
static inline uint64_t buffers_tls_share(const struct buffers *buffers)
{
    return buffers->max / 4;
}

#endif
