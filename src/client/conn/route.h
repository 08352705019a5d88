/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves a node to the list of addresses that the client tries in turn.
 *
 *  With two copies, a node has two server processes, and either may be serving it. Both names are resolved on first use
 *  and cached in the handle, so that a DNS outage cannot block a failover. Each attempt to connect refreshes them, but
 *  waits only briefly for that. */
#ifndef CLIENT_CONN_ROUTE_H
#define CLIENT_CONN_ROUTE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>

#include "base/err.h"
#include "client/handle.h"
#include "config/addresses.h"

#define ROUTE_ADDRESSES_MAX 8u

enum process { PROCESS_HOME, PROCESS_SECOND };

/** The `count` addresses of a node; `at` is the next one to try. */
struct route {
    struct sockaddr_storage address[ROUTE_ADDRESSES_MAX];
    socklen_t bytes[ROUTE_ADDRESSES_MAX];
    size_t count, at;
    size_t split; /* addresses before this index belong to `first`, the rest to the other process */
    enum process first;
    bool cached; /* the addresses came from the cache, and may be stale */
};

/** Returns the process that the current address belongs to. */
static inline enum process route_process(const struct route *route)
{
    return route->at < route->split ? route->first : (enum process) !route->first;
}

/** Lists the node's addresses, starting with those of the process that served it last. `only` restricts the list to one
 *  process, or is -1.
 *  Waits briefly for name resolution, unless the handle is a per-user client. Thread-safe.
 *  Errors: those of resolver_find(); the list is then empty. */
enum mcomp_status route_find(const struct mcomp *grid, uint32_t node, int only, struct route *route, struct err *err);

/** Returns the current "host:port" of a process. */
const char *route_address_text(const struct mcomp *grid, uint32_t node, enum process process);

/** Changes the address of a node's home or second process for all further attempts. Returns false if out of memory. */
bool route_set_address(struct mcomp *grid, uint32_t node, enum config_process process,
                       const struct config_endpoint *address);

/** Records which process serves the node, so that other connections try it first. */
void route_record_success(const struct mcomp *grid, uint32_t node, enum process process);

/** Records that a process has just advanced a TLS handshake, so it is alive. */
void route_record_activity(const struct mcomp *grid, uint32_t node, enum process process, uint64_t now_ns);

/** Returns the time of the last route_record_activity(), or 0. The grid must have two copies. */
uint64_t route_last_activity_ns(const struct mcomp *grid, uint32_t node, enum process process);

/** Reports that every address failed, or led to the wrong node. Invalidates the cache unless `answered`, which means
 *  that a process replied that it is not serving the node. */
void route_record_failure(const struct mcomp *grid, uint32_t node, bool answered);

/** Creates the handle's address cache, which is needed only with two copies. Returns NULL if out of memory. */
struct address_cache *address_cache_open(uint32_t nodes);
void address_cache_close(struct address_cache *cache); /* accepts NULL */

/** Prepares the entry of the next node. Callers must serialize their calls. */
void address_cache_add_node(struct address_cache *cache);

#endif
