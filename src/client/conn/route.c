/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/route.h"

#include <stdlib.h>
#include <string.h>

#include "base/lock_guard.h"

#define KEPT_MAX (ROUTE_ADDRESSES_MAX / 2)

struct kept {
    struct sockaddr_storage address[KEPT_MAX];
    socklen_t bytes[KEPT_MAX];
    size_t count;
};

struct place {
    pthread_mutex_t lock; /* guards the rest; never held while waiting for anything */
    struct kept process[2];
    bool known;           /* as far as it can be */
    enum process serves;  /* as far as anybody knows */
};

struct places {
    uint32_t nodes;
    struct place place[];
};

struct places *places_open(uint32_t nodes)
{
    struct places *places = calloc(1, sizeof *places + nodes * sizeof *places->place);
    if (!places)
        return NULL;
    places->nodes = nodes;
    for (uint32_t i = 0; i < nodes; i++)
        pthread_mutex_init(&places->place[i].lock, NULL);
    return places;
}

void places_close(struct places *places)
{
    for (uint32_t i = 0; places && i < places->nodes; i++)
        pthread_mutex_destroy(&places->place[i].lock);
    free(places);
}

static const struct config_endpoint *endpoint_of(const struct mcomp *grid, uint32_t node, enum process process)
{
    const struct config_node *at = &grid->config.node[node];
    return process == PROCESS_SECOND ? &at->second_address : &at->address;
}

const char *route_text(const struct mcomp *grid, uint32_t node, enum process process)
{
    return endpoint_of(grid, node, process)->text;
}

/** Ask the name service about both. It may take long to answer or to fail, and others must go on with what is known meanwhile: no lock is held.
 *  Errors: of the last name, if there is no address of either. */
static enum mcomp_status look_up(const struct mcomp *grid, uint32_t node, struct kept found[2], struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (enum process process = PROCESS_HOME; process <= PROCESS_SECOND; process++) {
        const struct config_endpoint *endpoint = endpoint_of(grid, node, process);
        found[process].count = 0;
        if (endpoint->port == 0)
            continue;
        enum mcomp_status one = config_resolve(endpoint, false, found[process].address, found[process].bytes, KEPT_MAX, &found[process].count, err);
        if (one != MCOMP_OK) {
            found[process].count = 0;
            status = one;
        }
    }
    return found[PROCESS_HOME].count + found[PROCESS_SECOND].count > 0 ? MCOMP_OK : status;
}

/** What could not be looked up stays as it was. */
static void keep_locked(struct place *place, const struct kept found[2])
{
    for (enum process process = PROCESS_HOME; process <= PROCESS_SECOND; process++)
        if (found[process].count > 0)
            place->process[process] = found[process];
    place->known = place->process[PROCESS_HOME].count + place->process[PROCESS_SECOND].count > 0;
}

static void add(struct route *route, const struct kept *kept)
{
    memcpy(&route->address[route->count], kept->address, kept->count * sizeof *kept->address);
    memcpy(&route->bytes[route->count], kept->bytes, kept->count * sizeof *kept->bytes);
    route->count += kept->count;
}

static enum mcomp_status find(const struct mcomp *grid, uint32_t node, int only, struct route *route, struct err *err)
{
    struct place *place = &grid->places->place[node];
    struct kept found[2];
    enum mcomp_status status = MCOMP_OK;
    pthread_mutex_lock(&place->lock);
    route->kept = place->known || (only >= 0 && place->process[only].count > 0); /* a scout is in a hurry */
    if (!route->kept) {
        pthread_mutex_unlock(&place->lock);
        status = look_up(grid, node, found, err);
        pthread_mutex_lock(&place->lock);
        keep_locked(place, found);
    }
    route->first = only < 0 ? place->serves : (enum process)only;
    add(route, &place->process[route->first]);
    route->turn = route->count;
    if (only < 0)
        add(route, &place->process[!route->first]);
    pthread_mutex_unlock(&place->lock);
    if (route->count > 0)
        return MCOMP_OK;
    return status != MCOMP_OK ? status : err_set(err, MCOMP_UNAVAILABLE, "no address of %s is known", route_text(grid, node, route->first));
}

enum mcomp_status route_find(const struct mcomp *grid, uint32_t node, int only, struct route *route, struct err *err)
{
    route->count = route->at = 0;
    if (grid->places)
        return find(grid, node, only, route, err);
    enum mcomp_status status = config_resolve(&grid->config.node[node].address, false, route->address, route->bytes, ROUTE_ADDRESSES_MAX, &route->count, err);
    route->count = status == MCOMP_OK ? route->count : 0;
    route->first = PROCESS_HOME;
    route->kept = false;
    route->turn = route->count;
    return status;
}

void route_found(const struct mcomp *grid, uint32_t node, enum process process)
{
    if (!grid->places)
        return;
    struct place *place = &grid->places->place[node];
    LOCK_GUARD(&place->lock);
    place->serves = process;
}

void route_lost(const struct mcomp *grid, uint32_t node, bool answered)
{
    if (!grid->places)
        return;
    struct place *place = &grid->places->place[node];
    LOCK_GUARD(&place->lock);
    bool complete = place->process[PROCESS_HOME].count > 0 && (place->process[PROCESS_SECOND].count > 0 || endpoint_of(grid, node, PROCESS_SECOND)->port == 0);
    place->known = place->known && answered && complete;
}
