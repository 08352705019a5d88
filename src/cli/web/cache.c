/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/cache.h"

#include <stdio.h>
#include <string.h>

#include "base/clock.h"

void object_cache_open(struct object_cache *cache, const struct object_callbacks *callbacks)
{
    *cache = (struct object_cache){.callbacks = *callbacks};
    pthread_mutex_init(&cache->lock, NULL);
    clock_cond_init(&cache->updated);
}

void object_cache_close(struct object_cache *cache)
{
    for (struct object_slot *slot = cache->slot; slot < cache->slot + OBJECT_CACHE_SLOTS; slot++)
        if (slot->object)
            cache->callbacks.destroy(slot->object);
    pthread_cond_destroy(&cache->updated);
    pthread_mutex_destroy(&cache->lock);
}

/** Returns the key's slot, else a free slot, else the least recently used idle slot. Returns NULL if all slots are in
 *  use. */
static struct object_slot *find_locked(struct object_cache *cache, const char *key)
{
    struct object_slot *oldest = NULL;
    for (struct object_slot *slot = cache->slot; slot < cache->slot + OBJECT_CACHE_SLOTS; slot++) {
        if (strcmp(slot->key, key) == 0)
            return slot;
        if (slot->refs == 0 && (!oldest || slot->used_ns < oldest->used_ns))
            oldest = slot;
    }
    return oldest;
}

/** Creates the key's object in `slot`, evicting the old one. Releases the lock meanwhile; a temporary reference
 *  reserves the slot. */
static enum mcomp_status create_locked(struct object_cache *cache, struct object_slot *slot, const char *key,
                                       struct err *err)
{
    void *evicted = slot->object, *object = NULL;
    *slot = (struct object_slot){.refs = 1};
    snprintf(slot->key, sizeof slot->key, "%s", key);
    pthread_mutex_unlock(&cache->lock);
    if (evicted)
        cache->callbacks.destroy(evicted);
    enum mcomp_status code = cache->callbacks.create(cache->callbacks.arg, key, &object, err);
    pthread_mutex_lock(&cache->lock);
    slot->refs--;
    slot->object = object;
    if (code != MCOMP_OK)
        *slot = (struct object_slot){0};
    pthread_cond_broadcast(&cache->updated);
    return code;
}

enum mcomp_status object_cache_acquire(struct object_cache *cache, const char *key, void **object, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    *object = NULL;
    if (strlen(key) >= OBJECT_KEY_BYTES)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the name is too long");
    pthread_mutex_lock(&cache->lock);
    struct object_slot *slot = find_locked(cache, key);
    while (slot && slot->refs && !slot->object) { /* another thread is creating the object */
        (void)clock_cond_wait(&cache->updated, &cache->lock, UINT64_MAX);
        slot = find_locked(cache, key);
    }
    if (!slot)
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "%u other moments are being looked at: try again",
                       OBJECT_CACHE_SLOTS);
    else if (strcmp(slot->key, key) != 0)
        code = create_locked(cache, slot, key, err);
    if (code == MCOMP_OK) {
        slot->refs++;
        slot->used_ns = clock_mono_ns();
        *object = slot->object;
    }
    pthread_mutex_unlock(&cache->lock);
    return code;
}

void object_cache_release(struct object_cache *cache, const void *object)
{
    pthread_mutex_lock(&cache->lock);
    for (struct object_slot *slot = cache->slot; slot < cache->slot + OBJECT_CACHE_SLOTS; slot++)
        if (slot->object == object)
            slot->refs--;
    pthread_mutex_unlock(&cache->lock);
}

void object_cache_evict_idle(struct object_cache *cache, uint64_t idle_ns)
{
    void *idle[OBJECT_CACHE_SLOTS] = {0};
    uint64_t now_ns = clock_mono_ns();
    pthread_mutex_lock(&cache->lock);
    for (unsigned i = 0; i < OBJECT_CACHE_SLOTS; i++) {
        struct object_slot *slot = &cache->slot[i];
        if (slot->object && slot->refs == 0 && now_ns >= slot->used_ns + idle_ns) {
            idle[i] = slot->object;
            *slot = (struct object_slot){0};
        }
    }
    pthread_mutex_unlock(&cache->lock);
    for (unsigned i = 0; i < OBJECT_CACHE_SLOTS; i++)
        if (idle[i])
            cache->callbacks.destroy(idle[i]);
}
