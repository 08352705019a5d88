/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/responses.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/text.h"

#define REST 20u /* a slow answer is cached for this multiple of the time that it took, which limits the load on the nodes */
#define REST_MAX_NS UINT64_C(10000000000)
#define ERROR_NS UINT64_C(1000000000)

struct answer answer_from_json(unsigned code, json_t *json)
{
    struct answer answer = {.code = code, .text = json ? json_dumps(json, JSON_COMPACT) : NULL};
    answer.bytes = answer.text ? strlen(answer.text) : 0;
    json_decref(json);
    return answer;
}

struct answer answer_from_error(unsigned code, const char *text)
{
    char valid[2 * ERR_TEXT_BYTES];
    snprintf(valid, sizeof valid, "%s", text);
    text_make_utf8(valid, strlen(valid));
    return answer_from_json(code, json_pack("{s:s}", "error", valid));
}

void answers_open(struct answers *answers)
{
    *answers = (struct answers){0};
    pthread_mutex_init(&answers->lock, NULL);
    clock_cond_init(&answers->made);
}

void answers_close(struct answers *answers)
{
    for (unsigned i = 0; i < ANSWERS_MAX; i++) {
        if (answers->entry[i])
            free(answers->entry[i]->answer.text);
        free(answers->entry[i]);
    }
    pthread_cond_destroy(&answers->made);
    pthread_mutex_destroy(&answers->lock);
}

static struct answer copy(const struct answer *from)
{
    struct answer to = *from;
    to.text = malloc(from->bytes + 1);
    if (to.text && from->text)
        memcpy(to.text, from->text, from->bytes + 1);
    else if (to.text)
        to.text[0] = '\0';
    return to;
}

/** The entry of the key, or an unused one, or the one that has not been asked for the longest time. NULL: all are being made, or out of memory. */
static struct answers_entry *find(struct answers *answers, const char *key)
{
    struct answers_entry **oldest = NULL;
    for (unsigned i = 0; i < ANSWERS_MAX; i++) {
        struct answers_entry *entry = answers->entry[i];
        if (entry && strcmp(entry->key, key) == 0)
            return entry;
        bool is_free = !entry || !entry->is_being_made;
        if (is_free && (!oldest || (*oldest && (!entry || entry->used_ns < (*oldest)->used_ns))))
            oldest = &answers->entry[i];
    }
    if (!oldest)
        return NULL;
    if (*oldest)
        free((*oldest)->answer.text);
    else
        *oldest = malloc(sizeof **oldest);
    if (!*oldest)
        return NULL;
    **oldest = (struct answers_entry){0};
    memcpy((*oldest)->key, key, strlen(key) + 1); /* answers_get() has looked at its length */
    return *oldest;
}

static bool is_fresh(const struct answers *answers, const struct answers_entry *entry, uint64_t now_ns, uint32_t fresh_ms)
{
    uint64_t rest_ns = entry->took_ns * REST < REST_MAX_NS ? entry->took_ns * REST : REST_MAX_NS, fresh_ns = (uint64_t)fresh_ms * 1000000;
    bool is_complete = entry->answer.code == 200 && !entry->answer.warning[0];
    uint64_t lifetime_ns = !is_complete ? ERROR_NS : rest_ns > fresh_ns ? rest_ns : fresh_ns;
    return entry->made_ns && entry->generation == answers->generation && now_ns < entry->made_ns + lifetime_ns;
}

static void renew(struct answers *answers, struct answers_entry *entry, answers_make *make, void *arg)
{
    entry->is_being_made = true;
    entry->generation = answers->generation;
    pthread_mutex_unlock(&answers->lock);
    uint64_t begin_ns = clock_mono_ns();
    struct answer answer = make(arg);
    pthread_mutex_lock(&answers->lock);
    free(entry->answer.text);
    entry->answer = answer;
    entry->made_ns = clock_mono_ns();
    entry->took_ns = entry->made_ns - begin_ns;
    entry->is_being_made = false;
    pthread_cond_broadcast(&answers->made);
}

struct answer answers_get(struct answers *answers, const char *key, uint32_t fresh_ms, answers_make *make, void *arg)
{
    if (strlen(key) >= ANSWER_KEY_BYTES)
        return make(arg);
    pthread_mutex_lock(&answers->lock);
    struct answers_entry *entry = find(answers, key);
    while (entry && entry->is_being_made) {
        pthread_cond_wait(&answers->made, &answers->lock);
        entry = find(answers, key); /* another key may have its place by now */
    }
    if (!entry) {
        pthread_mutex_unlock(&answers->lock);
        return make(arg);
    }
    entry->used_ns = clock_mono_ns();
    if (!is_fresh(answers, entry, entry->used_ns, fresh_ms))
        renew(answers, entry, make, arg);
    struct answer answer = copy(&entry->answer);
    pthread_mutex_unlock(&answers->lock);
    return answer;
}

void answers_forget(struct answers *answers)
{
    pthread_mutex_lock(&answers->lock);
    answers->generation++;
    pthread_mutex_unlock(&answers->lock);
}
