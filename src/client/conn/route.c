/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/route.h"

#include <stdlib.h>
#include <string.h>

#include "base/lock_guard.h"
#include "net/link/resolver.h"

#define CACHED_MAX (ROUTE_ADDRESSES_MAX / 2)

struct address_list {
    struct sockaddr_storage address[CACHED_MAX];
    socklen_t bytes[CACHED_MAX];
    size_t count;
};

struct node_addresses {
    pthread_mutex_t lock; /* guards the fields below; never held while blocking */
    struct address_list process[2];
    const struct config_node *names; /* the record that `process` was resolved from */
    bool known;                      /* the cached addresses are valid */
    enum process serving;            /* the process last known to serve the node */
    uint64_t active_ns[2];           /* when each process last advanced a TLS handshake; monotonic */
};

struct address_cache {
    uint32_t nodes;
    struct node_addresses entry[];
};

struct address_cache *address_cache_open(uint32_t nodes)
{
    struct address_cache *cache = calloc(1, sizeof *cache + GRID_NODES_MAX * sizeof *cache->entry);
    while (cache && cache->nodes < nodes)
        address_cache_add_node(cache);
    return cache;
}

void address_cache_add_node(struct address_cache *cache)
{
    pthread_mutex_init(&cache->entry[cache->nodes++].lock, NULL);
}

void address_cache_close(struct address_cache *cache)
{
    for (uint32_t i = 0; cache && i < cache->nodes; i++)
        pthread_mutex_destroy(&cache->entry[i].lock);
    free(cache);
}

static const struct config_endpoint *process_endpoint(const struct mcomp *grid, uint32_t node, enum process process)
{
    const struct config_node *at = config_addresses(&grid->config, node);
    return process == PROCESS_SECOND ? &at->second_address : &at->address;
}

const char *route_address_text(const struct mcomp *grid, uint32_t node, enum process process)
{
    return process_endpoint(grid, node, process)->text;
}

/** Resolves the names of both processes. Called without the lock, since DNS may be slow and other threads must keep
 *  using the cache.
 *  Errors: that of the last failed name, if neither resolves. */
static enum mcomp_status resolve_processes(const struct mcomp *grid, const struct config_node *names,
                                           struct address_list found[2], bool *is_stale, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (enum process process = PROCESS_HOME; process <= PROCESS_SECOND; process++) {
        const struct config_endpoint *endpoint = process == PROCESS_SECOND ? &names->second_address : &names->address;
        found[process].count = 0;
        if (endpoint->port == 0)
            continue;
        enum mcomp_status one = resolver_find(endpoint, !grid->impersonation, found[process].address,
                                              found[process].bytes, CACHED_MAX, &found[process].count, is_stale, err);
        if (one != MCOMP_OK) {
            found[process].count = 0;
            status = one;
        }
    }
    return found[PROCESS_HOME].count + found[PROCESS_SECOND].count > 0 ? MCOMP_OK : status;
}

/** Fetches the latest addresses of both processes, since either may have restarted with another one. Returns false if
 *  a lookup is still worth waiting for. */
static bool refresh_processes(const struct mcomp *grid, const struct config_node *names, struct address_list found[2])
{
    const struct config_endpoint *endpoints[] = {&names->address, &names->second_address};
    bool is_done = true;
    for (size_t i = 0; i < 2; i++)
        is_done &= resolver_refresh(endpoints[i], !grid->impersonation, found[i].address, found[i].bytes, CACHED_MAX,
                                    &found[i].count);
    return is_done;
}

/** Stores newly resolved addresses. A process whose name did not resolve keeps its old ones. */
static void store_addresses_locked(struct node_addresses *entry, const struct address_list found[2])
{
    for (enum process process = PROCESS_HOME; process <= PROCESS_SECOND; process++)
        if (found[process].count > 0)
            entry->process[process] = found[process];
}

static void update_cache_locked(struct node_addresses *entry, const struct config_node *names,
                                const struct address_list found[2])
{
    entry->names = names;
    store_addresses_locked(entry, found);
    entry->known = entry->process[PROCESS_HOME].count + entry->process[PROCESS_SECOND].count > 0;
}

static void append_addresses(struct route *route, const struct address_list *list)
{
    memcpy(&route->address[route->count], list->address, list->count * sizeof *list->address);
    memcpy(&route->bytes[route->count], list->bytes, list->count * sizeof *list->bytes);
    route->count += list->count;
}

static enum mcomp_status find_cached_route(const struct mcomp *grid, uint32_t node, int only, struct route *route,
                                           struct err *err)
{
    struct node_addresses *entry = &grid->address_cache->entry[node];
    struct address_list found[2];
    const struct config_node *names = config_addresses(&grid->config, node);
    enum mcomp_status status = MCOMP_OK;
    if (!refresh_processes(grid, names, found))
        return err_set(err, MCOMP_DEADLINE_EXCEEDED, "the name service has not answered yet");
    pthread_mutex_lock(&entry->lock);
    store_addresses_locked(entry, found);
    /* A failover probe must not depend on DNS. A per-user client never does, and may have got only one process's
     * addresses so far. */
    route->cached = !grid->impersonation && entry->names == names &&
                    (entry->known || (only >= 0 && entry->process[only].count > 0));
    if (!route->cached) {
        pthread_mutex_unlock(&entry->lock);
        status = resolve_processes(grid, names, found, &route->cached, err);
        pthread_mutex_lock(&entry->lock);
        update_cache_locked(entry, names, found);
        entry->known &= !route->cached; /* a lookup is still running */
    }
    route->first = only < 0 ? entry->serving : (enum process)only;
    append_addresses(route, &entry->process[route->first]);
    route->split = route->count;
    if (only < 0)
        append_addresses(route, &entry->process[!route->first]);
    pthread_mutex_unlock(&entry->lock);
    if (route->count > 0)
        return MCOMP_OK;
    return status != MCOMP_OK ? status
                              : err_set(err, MCOMP_UNAVAILABLE, "no address of %s is known",
                                        route_address_text(grid, node, route->first));
}

enum mcomp_status route_find(const struct mcomp *grid, uint32_t node, int only, struct route *route, struct err *err)
{
    route->count = route->at = 0;
    if (grid->address_cache)
        return find_cached_route(grid, node, only, route, err);
    route->cached = false;
    const struct config_endpoint *endpoint = process_endpoint(grid, node, PROCESS_HOME);
    enum mcomp_status status = resolver_find(endpoint, !grid->impersonation, route->address, route->bytes,
                                             ROUTE_ADDRESSES_MAX, &route->count, &route->cached, err);
    route->count = status == MCOMP_OK ? route->count : 0;
    route->first = PROCESS_HOME;
    route->split = route->count;
    return status;
}

bool route_set_address(struct mcomp *grid, uint32_t node, enum config_process process,
                       const struct config_endpoint *address)
{
    LOCK_GUARD(&grid->lock);
    struct config_node addresses = *config_addresses(&grid->config, node);
    *config_endpoint_of(&addresses, process) = *address;
    if (process == CONFIG_SECOND && !grid->address_cache)
        grid->address_cache = address_cache_open(config_listed_nodes(&grid->config));
    return (process == CONFIG_HOME || grid->address_cache) &&
           config_set_addresses(&grid->config, node, false, &addresses);
}

void route_record_success(const struct mcomp *grid, uint32_t node, enum process process)
{
    if (!grid->address_cache)
        return;
    struct node_addresses *entry = &grid->address_cache->entry[node];
    LOCK_GUARD(&entry->lock);
    entry->serving = process;
}

void route_record_activity(const struct mcomp *grid, uint32_t node, enum process process, uint64_t now_ns)
{
    if (!grid->address_cache)
        return;
    struct node_addresses *entry = &grid->address_cache->entry[node];
    LOCK_GUARD(&entry->lock);
    entry->active_ns[process] = now_ns;
}

uint64_t route_last_activity_ns(const struct mcomp *grid, uint32_t node, enum process process)
{
    struct node_addresses *entry = &grid->address_cache->entry[node];
    LOCK_GUARD(&entry->lock);
    return entry->active_ns[process];
}

void route_record_failure(const struct mcomp *grid, uint32_t node, bool answered)
{
    if (!grid->address_cache)
        return;
    struct node_addresses *entry = &grid->address_cache->entry[node];
    LOCK_GUARD(&entry->lock);
    bool complete = entry->process[PROCESS_HOME].count > 0 && (entry->process[PROCESS_SECOND].count > 0 ||
                                                               process_endpoint(grid, node, PROCESS_SECOND)->port == 0);
    entry->known = entry->known && answered && complete;
}
