/* SPDX-License-Identifier: Apache-2.0 */
/** Things that take long to make, and that several pages use: each is made once, outside of the lock, and kept until its place is needed or it was idle. */
#ifndef CLI_WEB_CACHE_H
#define CLI_WEB_CACHE_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define SHELF_PLACES 8u
#define SHELF_KEY_BYTES 600u

struct shelf_calls {
    /** Make the thing of this key. Any thread; several at a time. */
    enum mcomp_status (*make)(void *arg, const char *key, void **thing, struct err *err);
    void (*end)(void *thing);
    void *arg; /* borrowed */
};

struct shelf_place {
    char key[SHELF_KEY_BYTES]; /* "": the place is free */
    void *thing;               /* owned; NULL: it is being made */
    unsigned users;
    uint64_t used_ns;
};

/** Any thread. */
struct shelf {
    struct shelf_calls calls;
    pthread_mutex_t lock;
    pthread_cond_t news;
    struct shelf_place place[SHELF_PLACES];
};

void shelf_open(struct shelf *shelf, const struct shelf_calls *calls);
/** Nothing may be in use. */
void shelf_close(struct shelf *shelf);

/** Owns: on OK the caller gives the thing back with shelf_leave(). Errors: those of make(); RESOURCE_EXHAUSTED: all places are in use. */
MUST_CHECK enum mcomp_status shelf_enter(struct shelf *shelf, const char *key, void **thing, struct err *err);
void shelf_leave(struct shelf *shelf, const void *thing);

/** End what has not been used for so long. */
void shelf_tidy(struct shelf *shelf, uint64_t idle_ns);

#endif
