/* SPDX-License-Identifier: Apache-2.0 */
/** Proves that real messages pass to another server: completes the TLS handshake, sends its council member a query that
 *  fills a whole packet, and receives the response. The peer's own test covers large packets in the other direction.
 *  The query changes nothing, and takes no client's place on a full server. No function blocks. */
#ifndef SERVER_MONITOR_LINK_EXCHANGE_H
#define SERVER_MONITOR_LINK_EXCHANGE_H

#include "net/link/blocking.h"

enum link_result { LINK_PENDING, LINK_PASSED, LINK_BROKEN, LINK_UNTRUSTED };

/** Set `channel` to a connected socket, and zero the rest. */
struct link_exchange {
    struct channel channel;
    struct blocking_input input;
    bool has_sent;
};

/** Advances the exchange with a process of `node`. */
enum link_result link_exchange_step(struct link_exchange *exchange, const char *grid, uint32_t node);

/** Closes the connection, and frees the buffer. */
void link_exchange_close(struct link_exchange *exchange);

#endif
