/* SPDX-License-Identifier: Apache-2.0 */
/** What programs know of where dictionaries, queues and logs are. */
#include <stdlib.h>
#include <string.h>

#include "base/crc32.h"
#include "client/engine.h"
#include "client/structures/dict_request.h"

enum mcomp_status dict_home_check_grid(const struct dict_home *home, const struct mcomp *grid, struct mcomp_error *error)
{
    if (home->grid == grid)
        return MCOMP_OK;
    const struct config *theirs = &home->grid->config, *ours = &grid->config;
    bool same = strcmp(theirs->grid, ours->grid) == 0 && theirs->nodes == ours->nodes;
    for (uint32_t node = 0; same && node < ours->nodes; node++)
        same = strcmp(theirs->node[node].address.text, ours->node[node].address.text) == 0;
    if (same)
        return MCOMP_OK;
    return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                     "the dictionary, queue or log was opened with a handle whose grid name or node addresses differ: open it with this handle");
}

uint32_t dict_home_hash(const void *key, size_t key_bytes)
{
    return crc32_of(key, key_bytes);
}

static struct home_part *part_at(struct dict_home *home, uint32_t number)
{
    return number ? &home->later[number - 1] : &home->first;
}

struct wire_part dict_home_part(struct dict_home *home, uint32_t number)
{
    struct wire_part part = {0};
    pthread_mutex_lock(&home->lock);
    if (number <= home->later_count)
        part = part_at(home, number)->part;
    pthread_mutex_unlock(&home->lock);
    return part;
}

static struct wire_part part_of_hash(struct dict_home *home, uint32_t hash)
{
    return part_at(home, (uint32_t)((uint64_t)hash * (home->later_count + 1) >> 32))->part;
}

struct wire_part dict_home_part_of(struct dict_home *home, uint32_t hash)
{
    pthread_mutex_lock(&home->lock);
    struct wire_part part = part_of_hash(home, hash);
    pthread_mutex_unlock(&home->lock);
    return part;
}

struct wire_part dict_home_part_of_key(struct dict_home *home, const void *key, size_t key_bytes)
{
    pthread_mutex_lock(&home->lock);
    struct wire_part part = home->later_count ? part_of_hash(home, crc32_of(key, key_bytes)) : home->first.part;
    pthread_mutex_unlock(&home->lock);
    return part;
}

/** Its number, as it is known now; later_count + 1: there is no such part any more. The lock is held. */
static uint32_t find_part(struct dict_home *home, const struct wire_part *part)
{
    uint32_t number = 0;
    while (number <= home->later_count && memcmp(&part_at(home, number)->part, part, sizeof *part) != 0)
        number++;
    return number;
}

void dict_home_note(struct dict_home *home, const struct wire_part *part, bool full)
{
    pthread_mutex_lock(&home->lock);
    uint32_t number = find_part(home, part);
    if (number <= home->later_count) {
        part_at(home, number)->full |= full;
        home->troubles++;
    }
    pthread_mutex_unlock(&home->lock);
}

bool dict_home_is_stale(struct dict_home *home, const struct wire_part *part)
{
    pthread_mutex_lock(&home->lock);
    bool stale = home->troubles != home->solved || (part && find_part(home, part) > home->later_count);
    pthread_mutex_unlock(&home->lock);
    return stale;
}

bool dict_home_take_full(struct dict_home *home, uint32_t *number, uint64_t *length)
{
    bool found = false;
    pthread_mutex_lock(&home->lock);
    for (uint32_t i = 0; i <= home->later_count && !found; i++) {
        struct home_part *part = part_at(home, i);
        found = part->full;
        part->full = false;
        *number = i;
        *length = part->part.length;
    }
    pthread_mutex_unlock(&home->lock);
    return found;
}

uint32_t dict_home_troubles(struct dict_home *home)
{
    pthread_mutex_lock(&home->lock);
    uint32_t troubles = home->troubles;
    pthread_mutex_unlock(&home->lock);
    return troubles;
}

void dict_home_set(struct dict_home *home, const struct wire_part *first, struct home_part *later, uint32_t later_count, uint32_t solved)
{
    pthread_mutex_lock(&home->lock);
    struct home_part *old = home->later;
    home->first = (struct home_part){.part = *first};
    home->later = later;
    home->later_count = later_count;
    home->solved = solved;
    pthread_mutex_unlock(&home->lock);
    free(old);
}
