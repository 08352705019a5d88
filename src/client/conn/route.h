/* SPDX-License-Identifier: Apache-2.0 */
/** The addresses at which a node is tried, one after the other.
 *
 *  Where the grid keeps two copies of each byte, a node has two server processes, and either of them may serve it. Both are looked up when the node is first
 *  used, and kept by the handle: a name service that is down must not be in the way when the other process takes over. They are looked up again when
 *  nobody answers at any of them. */
#ifndef CLIENT_CONN_ROUTE_H
#define CLIENT_CONN_ROUTE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>

#include "base/err.h"
#include "client/handle.h"

#define ROUTE_ADDRESSES_MAX 8u

enum process { PROCESS_HOME, PROCESS_SECOND };

/** `count` addresses; the next one to try is `at`. */
struct route {
    struct sockaddr_storage address[ROUTE_ADDRESSES_MAX];
    socklen_t bytes[ROUTE_ADDRESSES_MAX];
    size_t count, at;
    size_t turn;        /* from this one on they are those of the partner of */
    enum process first;
    bool kept;          /* they were looked up earlier, and the names may lead elsewhere by now */
};

/** Whose the current address is. */
static inline enum process route_process(const struct route *route)
{
    return route->at < route->turn ? route->first : (enum process)!route->first;
}

/** Where the node may be: with two processes first the one that served it last. only: one of its processes, or -1. May block on name look-ups. Any thread.
 *  Errors: those of config_resolve(); there are no addresses then. */
enum mcomp_status route_find(const struct mcomp *grid, uint32_t node, int only, struct route *route, struct err *err);

/** "host:port", as configured. */
const char *route_text(const struct mcomp *grid, uint32_t node, enum process process);

/** The node is served by this process: others need not look for it. */
void route_found(const struct mcomp *grid, uint32_t node, enum process process);

/** All addresses were tried in vain, or another node was found at one. answered: a process said that it does not serve the node. */
void route_lost(const struct mcomp *grid, uint32_t node, bool answered);

/** What the handle keeps; not needed with one copy. NULL: no memory. */
struct places *places_open(uint32_t nodes);
void places_close(struct places *places); /* NULL is allowed */

#endif
