/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/cache.h"

#include <stdio.h>
#include <string.h>

#include "base/clock.h"

void shelf_open(struct shelf *shelf, const struct shelf_calls *calls)
{
    *shelf = (struct shelf){.calls = *calls};
    pthread_mutex_init(&shelf->lock, NULL);
    clock_cond_init(&shelf->news);
}

void shelf_close(struct shelf *shelf)
{
    for (struct shelf_place *place = shelf->place; place < shelf->place + SHELF_PLACES; place++)
        if (place->thing)
            shelf->calls.end(place->thing);
    pthread_cond_destroy(&shelf->news);
    pthread_mutex_destroy(&shelf->lock);
}

/** The place of the key, or a free one, or that of the thing that was used the longest time ago. NULL: all are in use. */
static struct shelf_place *find_locked(struct shelf *shelf, const char *key)
{
    struct shelf_place *oldest = NULL;
    for (struct shelf_place *place = shelf->place; place < shelf->place + SHELF_PLACES; place++) {
        if (strcmp(place->key, key) == 0)
            return place;
        if (place->users == 0 && (!oldest || place->used_ns < oldest->used_ns))
            oldest = place;
    }
    return oldest;
}

/** Make it without the lock, which others may need meanwhile. The place has a user, and so remains. */
static enum mcomp_status make_locked(struct shelf *shelf, struct shelf_place *place, const char *key, struct err *err)
{
    void *before = place->thing, *thing = NULL;
    *place = (struct shelf_place){.users = 1};
    snprintf(place->key, sizeof place->key, "%s", key);
    pthread_mutex_unlock(&shelf->lock);
    if (before)
        shelf->calls.end(before);
    enum mcomp_status code = shelf->calls.make(shelf->calls.arg, key, &thing, err);
    pthread_mutex_lock(&shelf->lock);
    place->users--;
    place->thing = thing;
    if (code != MCOMP_OK)
        *place = (struct shelf_place){0};
    pthread_cond_broadcast(&shelf->news);
    return code;
}

enum mcomp_status shelf_enter(struct shelf *shelf, const char *key, void **thing, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    *thing = NULL;
    if (strlen(key) >= SHELF_KEY_BYTES)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the name is too long");
    pthread_mutex_lock(&shelf->lock);
    struct shelf_place *place = find_locked(shelf, key);
    while (place && place->users && !place->thing) { /* another thread makes it */
        (void)clock_cond_wait(&shelf->news, &shelf->lock, UINT64_MAX);
        place = find_locked(shelf, key);
    }
    if (!place)
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "%u other moments are being looked at: try again", SHELF_PLACES);
    else if (strcmp(place->key, key) != 0)
        code = make_locked(shelf, place, key, err);
    if (code == MCOMP_OK) {
        place->users++;
        place->used_ns = clock_mono_ns();
        *thing = place->thing;
    }
    pthread_mutex_unlock(&shelf->lock);
    return code;
}

void shelf_leave(struct shelf *shelf, const void *thing)
{
    pthread_mutex_lock(&shelf->lock);
    for (struct shelf_place *place = shelf->place; place < shelf->place + SHELF_PLACES; place++)
        if (place->thing == thing)
            place->users--;
    pthread_mutex_unlock(&shelf->lock);
}

void shelf_tidy(struct shelf *shelf, uint64_t idle_ns)
{
    void *idle[SHELF_PLACES] = {0};
    uint64_t now_ns = clock_mono_ns();
    pthread_mutex_lock(&shelf->lock);
    for (unsigned i = 0; i < SHELF_PLACES; i++) {
        struct shelf_place *place = &shelf->place[i];
        if (place->thing && place->users == 0 && now_ns >= place->used_ns + idle_ns) {
            idle[i] = place->thing;
            *place = (struct shelf_place){0};
        }
    }
    pthread_mutex_unlock(&shelf->lock);
    for (unsigned i = 0; i < SHELF_PLACES; i++)
        if (idle[i])
            shelf->calls.end(idle[i]);
}
