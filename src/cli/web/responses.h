/* SPDX-License-Identifier: Apache-2.0 */
/** HTTP responses, and a cache that shares them between browser tabs, so that the load on the grid does not grow with
 *  the number of tabs. */
#ifndef CLI_WEB_RESPONSES_H
#define CLI_WEB_RESPONSES_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

#include "base/err.h"

#define RESPONSE_CACHE_ENTRIES 64u
#define RESPONSE_KEY_BYTES 2500u /* fits a command line with a dictionary's name and a key */

struct web_response {
    unsigned code; /* HTTP status */
    char *text;    /* body; owned; NULL if out of memory */
    size_t bytes;
    bool is_truncated;            /* the body was truncated */
    char warning[ERR_TEXT_BYTES]; /* why the response is incomplete, or empty */
};

/** Builds a response from a JSON document, and releases the document. `json` may be NULL after an allocation
 *  failure. */
struct web_response response_from_json(unsigned code, json_t *json);

/** Builds a response with the body {"error": TEXT}. */
struct web_response response_from_error(unsigned code, const char *text);

struct response_cache_entry {
    char key[RESPONSE_KEY_BYTES];
    struct web_response response;
    uint64_t built_ns, used_ns, duration_ns; /* built_ns is 0 until there is a response */
    uint64_t generation;                     /* the cache's generation when the refresh started */
    bool is_refreshing;
};

/** The response cache. Owned by struct web; thread-safe. */
struct response_cache {
    pthread_mutex_t lock;
    pthread_cond_t refreshed;
    uint64_t generation;                                        /* incremented by response_cache_invalidate() */
    struct response_cache_entry *entry[RESPONSE_CACHE_ENTRIES]; /* owned; NULL if unused */
};

void response_cache_open(struct response_cache *responses);
void response_cache_close(struct response_cache *responses);

/** Callback that builds a response. It may block. */
typedef struct web_response response_builder(void *arg);

/** Returns a copy of the cached response for `key`; the caller frees its text. If the response has expired, one caller
 *  rebuilds it while the others wait. Responses expire after `cache_ms`, slow ones after up to 10 s, and errors after a
 *  second. Keys that are too long bypass the cache. */
struct web_response response_cache_get(struct response_cache *responses, const char *key, uint32_t cache_ms,
                                       response_builder *build, void *arg);

/** Expires all responses, including those being built. Call it when the grid has changed. */
void response_cache_invalidate(struct response_cache *responses);

#endif
