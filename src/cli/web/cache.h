/* SPDX-License-Identifier: Apache-2.0 */
/** A small LRU cache of reference-counted objects that are slow to create and shared by all browser tabs. Each object
 *  is created once, outside the lock, and stays until it is evicted or has been idle too long. */
#ifndef CLI_WEB_CACHE_H
#define CLI_WEB_CACHE_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define OBJECT_CACHE_SLOTS 8u
#define OBJECT_KEY_BYTES 600u

struct object_callbacks {
    /** Creates the object for `key`. May run on several threads at once. */
    enum mcomp_status (*create)(void *arg, const char *key, void **object, struct err *err);
    void (*destroy)(void *object);
    void *arg; /* borrowed */
};

struct object_slot {
    char key[OBJECT_KEY_BYTES]; /* empty if the slot is free */
    void *object;               /* owned; NULL while it is being created */
    unsigned refs;
    uint64_t used_ns;
};

/** The cache. Thread-safe. */
struct object_cache {
    struct object_callbacks callbacks;
    pthread_mutex_t lock;
    pthread_cond_t updated;
    struct object_slot slot[OBJECT_CACHE_SLOTS];
};

void object_cache_open(struct object_cache *cache, const struct object_callbacks *callbacks);
/** Destroys the cache and its objects. No object may still be in use. */
void object_cache_close(struct object_cache *cache);

/** Returns the object for `key`, creating it if necessary. On success, the caller must call object_cache_release().
 *  Errors: those of the create callback; RESOURCE_EXHAUSTED if all slots are in use. */
MUST_CHECK enum mcomp_status object_cache_acquire(struct object_cache *cache, const char *key, void **object,
                                                  struct err *err);
void object_cache_release(struct object_cache *cache, const void *object);

/** Destroys the objects that have been unused for at least `idle_ns`. */
void object_cache_evict_idle(struct object_cache *cache, uint64_t idle_ns);

#endif
