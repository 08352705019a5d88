/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/responses.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"

#define COST_FACTOR 20u /* a response is cached for this multiple of its build time, to limit the load on the nodes */
#define LIFETIME_MAX_NS UINT64_C(10000000000)
#define ERROR_NS UINT64_C(1000000000)

struct web_response response_from_json(unsigned code, json_t *json)
{
    struct web_response response = {.code = code, .text = json ? json_dumps(json, JSON_COMPACT) : NULL};
    response.bytes = response.text ? strlen(response.text) : 0;
    json_decref(json);
    return response;
}

struct web_response response_from_error(unsigned code, const char *text)
{
    char valid[2 * ERR_TEXT_BYTES];
    snprintf(valid, sizeof valid, "%s", text);
    text_make_utf8(valid, strlen(valid));
    return response_from_json(code, json_pack("{s:s}", "error", valid));
}

void response_cache_open(struct response_cache *responses)
{
    *responses = (struct response_cache){0};
    pthread_mutex_init(&responses->lock, NULL);
    clock_cond_init(&responses->refreshed);
}

void response_cache_close(struct response_cache *responses)
{
    for (unsigned i = 0; i < RESPONSE_CACHE_ENTRIES; i++) {
        if (responses->entry[i])
            free(responses->entry[i]->response.text);
        free(responses->entry[i]);
    }
    pthread_cond_destroy(&responses->refreshed);
    pthread_mutex_destroy(&responses->lock);
}

static struct web_response copy_response(const struct web_response *from)
{
    struct web_response to = *from;
    to.text = malloc(from->bytes + 1);
    if (to.text && from->text)
        memcpy(to.text, from->text, from->bytes + 1);
    else if (to.text)
        to.text[0] = '\0';
    return to;
}

/** Returns the key's entry, reusing a free or the least recently used one if needed. Returns NULL if all entries are
 *  being refreshed, or if out of memory. */
static struct response_cache_entry *find_entry(struct response_cache *responses, const char *key)
{
    struct response_cache_entry **oldest = NULL;
    for (unsigned i = 0; i < RESPONSE_CACHE_ENTRIES; i++) {
        struct response_cache_entry *entry = responses->entry[i];
        if (entry && strcmp(entry->key, key) == 0)
            return entry;
        bool is_free = !entry || !entry->is_refreshing;
        if (is_free && (!oldest || (*oldest && (!entry || entry->used_ns < (*oldest)->used_ns))))
            oldest = &responses->entry[i];
    }
    if (!oldest)
        return NULL;
    if (*oldest)
        free((*oldest)->response.text);
    else
        *oldest = malloc(sizeof **oldest);
    if (!*oldest)
        return NULL;
    **oldest = (struct response_cache_entry){0};
    memcpy((*oldest)->key, key, strlen(key) + 1); /* response_cache_get() has checked the length */
    return *oldest;
}

static bool is_fresh(const struct response_cache *responses, const struct response_cache_entry *entry, uint64_t now_ns,
                     uint32_t cache_ms)
{
    uint64_t backoff_ns = MIN(entry->duration_ns * COST_FACTOR, LIFETIME_MAX_NS);
    uint64_t fresh_ns = (uint64_t)cache_ms * NS_PER_MS;
    bool is_complete = entry->response.code == 200 && !entry->response.warning[0];
    uint64_t lifetime_ns = !is_complete ? ERROR_NS : MAX(backoff_ns, fresh_ns);
    return entry->built_ns && entry->generation == responses->generation && now_ns < entry->built_ns + lifetime_ns;
}

static void refresh_entry(struct response_cache *responses, struct response_cache_entry *entry, response_builder *build,
                          void *arg)
{
    entry->is_refreshing = true;
    entry->generation = responses->generation;
    pthread_mutex_unlock(&responses->lock);
    uint64_t start_ns = clock_mono_ns();
    struct web_response response = build(arg);
    pthread_mutex_lock(&responses->lock);
    free(entry->response.text);
    entry->response = response;
    entry->built_ns = clock_mono_ns();
    entry->duration_ns = entry->built_ns - start_ns;
    entry->is_refreshing = false;
    pthread_cond_broadcast(&responses->refreshed);
}

struct web_response response_cache_get(struct response_cache *responses, const char *key, uint32_t cache_ms,
                                       response_builder *build, void *arg)
{
    if (strlen(key) >= RESPONSE_KEY_BYTES)
        return build(arg);
    pthread_mutex_lock(&responses->lock);
    struct response_cache_entry *entry = find_entry(responses, key);
    while (entry && entry->is_refreshing) {
        pthread_cond_wait(&responses->refreshed, &responses->lock);
        entry = find_entry(responses, key); /* the entry may have been reused for another key */
    }
    if (!entry) {
        pthread_mutex_unlock(&responses->lock);
        return build(arg);
    }
    entry->used_ns = clock_mono_ns();
    if (!is_fresh(responses, entry, entry->used_ns, cache_ms))
        refresh_entry(responses, entry, build, arg);
    struct web_response response = copy_response(&entry->response);
    pthread_mutex_unlock(&responses->lock);
    return response;
}

void response_cache_invalidate(struct response_cache *responses)
{
    pthread_mutex_lock(&responses->lock);
    responses->generation++;
    pthread_mutex_unlock(&responses->lock);
}
