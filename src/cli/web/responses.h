/* SPDX-License-Identifier: Apache-2.0 */
/** Answers that all open pages share, so that the grid is asked once, however many pages there are. */
#ifndef CLI_WEB_RESPONSES_H
#define CLI_WEB_RESPONSES_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

#include "base/err.h"

#define ANSWERS_MAX 64u
#define ANSWER_KEY_BYTES 2300u /* a command with a name and a key of a dictionary */

struct answer {
    unsigned code;       /* of HTTP */
    char *text;          /* owned; NULL: out of memory */
    size_t bytes;
    bool is_cut;         /* there was more */
    char warning[ERR_TEXT_BYTES]; /* why the answer is incomplete, or empty */
};

/** Serializes a document, and releases the reference to it. `json` may be NULL after an allocation failure. */
struct answer answer_from_json(unsigned code, json_t *json);

/** Returns {"error": TEXT}. */
struct answer answer_from_error(unsigned code, const char *text);

struct answers_entry {
    char key[ANSWER_KEY_BYTES];
    struct answer answer;
    uint64_t made_ns, used_ns, took_ns; /* made_ns 0: there is no answer yet */
    uint64_t generation;                /* of the cache when work on the answer started */
    bool is_being_made;
};

/** Owner: struct web. Any thread. */
struct answers {
    pthread_mutex_t lock;
    pthread_cond_t made;
    uint64_t generation; /* counts the calls of answers_forget() */
    struct answers_entry *entry[ANSWERS_MAX]; /* owned; NULL: unused */
};

void answers_open(struct answers *answers);
void answers_close(struct answers *answers);

/** Make an answer; it may take long. */
typedef struct answer answers_make(void *arg);

/** Returns a copy of the cached answer for this key; the caller frees its text. An expired answer is never returned: one caller renews it while the others
 *  wait. Answers expire after fresh_ms, slow ones after up to 10 s, and errors after a second. Keys that are too long are not cached. */
struct answer answers_get(struct answers *answers, const char *key, uint32_t fresh_ms, answers_make *make, void *arg);

/** Expires all answers, including those in progress. Call it when the grid has changed. */
void answers_forget(struct answers *answers);

#endif
