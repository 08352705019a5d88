/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves host names within a time limit, which getaddrinfo() lacks.
 *
 *  The process remembers the last addresses of each name, and refreshes them on a short-lived thread whenever they are
 *  asked for. Each name has at most one thread, so one that hangs delays no other. The functions are thread-safe. */
#ifndef NET_LINK_RESOLVER_H
#define NET_LINK_RESOLVER_H

#include "config/config.h"
#include "net/link/blocking.h"

#define RESOLVER_POLL_MS 5u      /* how often a caller should check for the result of a lookup */
#define RESOLVER_REFRESH_MS 200u /* how long a caller that has older addresses waits for that result */

/** Like config_resolve(), but waits for at most RESOLVER_POLL_MS, and then returns the last known addresses. Without
 *  `may_wait`, it does so at once, even if the name no longer resolves. Sets *is_stale if the name service has not
 *  confirmed the result lately, and otherwise leaves it.
 *  Errors: DEADLINE_EXCEEDED if the lookup is still running; UNAVAILABLE; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status resolver_find(const struct config_endpoint *endpoint, bool may_wait,
                                           struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                           bool *is_stale, struct err *err);

/** Like config_resolve(), within the limit. Settles for the last known addresses after half of the time.
 *  Errors: UNAVAILABLE, CANCELLED, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status resolver_wait(const struct config_endpoint *endpoint, struct blocking_limit limit,
                                           struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                           struct err *err);

/** Like config_resolve(), but if the name service fails or takes RESOLVER_REFRESH_MS, returns the last addresses that
 *  the name had with any port. Without those, it waits until `cancel_fd` is readable.
 *  Errors: UNAVAILABLE, CANCELLED, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status resolver_recall(const struct config_endpoint *endpoint, int cancel_fd,
                                             struct sockaddr_storage *out, socklen_t *out_len, size_t max,
                                             size_t *count, struct err *err);

/** Looks up a known name again, unless that was done in the last second. Returns false if the caller should wait for
 * the result, and call again. Otherwise stores the last known addresses, of which an IP address has none. With
 * `may_wait`, it blocks for up to RESOLVER_POLL_MS. */
bool resolver_refresh(const struct config_endpoint *endpoint, bool may_wait, struct sockaddr_storage *out,
                      socklen_t *out_len, size_t max, size_t *count);

/** Returns true if the host is a name whose addresses can change. */
bool resolver_may_move(const struct config_endpoint *endpoint);

/** Returns how often a name has resolved to an address that it did not have before. Starts another lookup, but never
 *  blocks. */
uint32_t resolver_count_moves(const struct config_endpoint *endpoint);

#endif
