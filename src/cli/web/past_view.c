/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/past_view.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/clock.h"
#include "cli/web/details.h"

#define TICKET_NS UINT64_C(60000000000)

/* ---- two moments ---- */

typedef enum mcomp_status past_make(const struct two_moments *moments, const struct past_question *question, json_t **json, struct err *err);

static bool take_number(const struct past_question *question, const char *name, uint64_t *number)
{
    const char *text = question->argument(question->arg, name);
    char *end;
    if (!text || text[0] < '0' || text[0] > '9')
        return false;
    *number = strtoull(text, &end, 10);
    return *end == '\0';
}

static enum mcomp_status make_places(const struct two_moments *moments, const struct past_question *question, json_t **json, struct err *err)
{
    uint64_t address, length;
    if (!take_number(question, "address", &address) || !take_number(question, "length", &length))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "address, length: use two numbers of bytes");
    return details_places(moments, address, length, json, err);
}

static enum mcomp_status make_keys(const struct two_moments *moments, const struct past_question *question, json_t **json, struct err *err)
{
    const char *name = question->argument(question->arg, "name");
    return name ? details_keys(moments, name, json, err) : err_set(err, MCOMP_INVALID_ARGUMENT, "name is missing, or is no text");
}

static const struct {
    const char *path;
    past_make *make; /* NULL: the regions */
} questions[] = {{"/api/changes", NULL}, {"/api/places", make_places}, {"/api/keys", make_keys}};

static size_t find(const char *path)
{
    size_t i = 0;
    while (i < sizeof questions / sizeof *questions && strcmp(questions[i].path, path) != 0)
        i++;
    return i;
}

bool past_has(const char *path)
{
    return find(path) < sizeof questions / sizeof *questions;
}

static enum mcomp_status make_details(struct comparisons *comparisons, past_make *make_json, const char *from, const char *to,
                                      const struct changes *changes, const struct past_question *question, json_t **json, struct err *err)
{
    struct moment *before, *after;
    enum mcomp_status code = moments_enter(comparisons->moments, from, &before, err);
    if (code != MCOMP_OK)
        return code;
    code = moments_enter(comparisons->moments, to, &after, err);
    if (code == MCOMP_OK) {
        code = make_json(&(struct two_moments){before, after, changes}, question, json, err);
        moments_leave(comparisons->moments, after);
    }
    moments_leave(comparisons->moments, before);
    return code;
}

/** With what usually changes, if the moment `usual` can still be had. */
static json_t *make_regions(struct comparisons *comparisons, const char *from, const struct changes *changes, const struct past_question *question)
{
    const char *usual = question->argument(question->arg, "usual");
    const struct changes *earlier = NULL;
    struct err err;
    if (usual && comparisons_enter(comparisons, usual, from, &earlier, &err) != MCOMP_OK)
        earlier = NULL;
    json_t *json = changes_json(changes, earlier);
    if (earlier)
        comparisons_leave(comparisons, earlier);
    return json;
}

enum mcomp_status past_get(struct comparisons *comparisons, const char *path, const struct past_question *question, struct answer *answer, struct err *err)
{
    const char *from = question->argument(question->arg, "from"), *to = question->argument(question->arg, "to");
    const struct changes *changes;
    json_t *json = NULL;
    if (!from || !to)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "from, to: use the names of two moments");
    enum mcomp_status code = comparisons_enter(comparisons, from, to, &changes, err);
    if (code != MCOMP_OK)
        return code;
    past_make *make_json = questions[find(path)].make;
    if (make_json)
        code = make_details(comparisons, make_json, from, to, changes, question, &json, err);
    else
        json = make_regions(comparisons, from, changes, question);
    comparisons_leave(comparisons, changes);
    *answer = (struct answer){.code = 200, .text = code == MCOMP_OK && json ? json_dumps(json, JSON_COMPACT) : NULL};
    answer->bytes = answer->text ? strlen(answer->text) : 0;
    json_decref(json);
    return code == MCOMP_OK && !answer->text ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory") : code;
}

/* ---- files ---- */

void tickets_make(struct tickets *tickets, const char *name, char text[TICKET_BYTES])
{
    uint8_t random[TICKET_BYTES / 2];
    MC_ASSERT(getrandom(random, sizeof random, 0) == (ssize_t)sizeof random);
    for (size_t i = 0; i < sizeof random; i++)
        snprintf(text + 2 * i, 3, "%02x", random[i]);
    pthread_mutex_lock(&tickets->lock);
    struct ticket *ticket = &tickets->ticket[tickets->next++ % (sizeof tickets->ticket / sizeof *tickets->ticket)];
    *ticket = (struct ticket){.until_ns = clock_mono_ns() + TICKET_NS};
    memcpy(ticket->text, text, sizeof ticket->text);
    snprintf(ticket->name, sizeof ticket->name, "%s", name);
    pthread_mutex_unlock(&tickets->lock);
}

bool tickets_take(struct tickets *tickets, const char *text, char name[MOMENT_NAME_BYTES])
{
    bool found = false;
    pthread_mutex_lock(&tickets->lock);
    for (size_t i = 0; i < sizeof tickets->ticket / sizeof *tickets->ticket && text[0]; i++) {
        struct ticket *ticket = &tickets->ticket[i];
        if (strcmp(ticket->text, text) != 0)
            continue;
        found = clock_mono_ns() < ticket->until_ns;
        memcpy(name, ticket->name, sizeof ticket->name);
        *ticket = (struct ticket){0};
    }
    pthread_mutex_unlock(&tickets->lock);
    return found;
}
