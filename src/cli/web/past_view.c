/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/past_view.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/random.h"
#include "cli/web/details.h"

#define TICKET_NS UINT64_C(60000000000)

/* ---- comparisons ---- */

typedef enum mcomp_status diff_function(const struct past_state_pair *moments, const struct comparison_query *query,
                                        json_t **json, struct err *err);

static bool parse_parameter(const struct comparison_query *query, const char *name, uint64_t *number)
{
    const char *text = query->get_parameter(query->arg, name);
    char *end;
    if (!text || text[0] < '0' || text[0] > '9')
        return false;
    *number = strtoull(text, &end, 10);
    return *end == '\0';
}

static enum mcomp_status diff_bytes(const struct past_state_pair *moments, const struct comparison_query *query,
                                    json_t **json, struct err *err)
{
    uint64_t address, length;
    if (!parse_parameter(query, "address", &address) || !parse_parameter(query, "length", &length))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "address, length: use two numbers of bytes");
    return details_diff_bytes(moments, address, length, json, err);
}

static enum mcomp_status diff_keys(const struct past_state_pair *moments, const struct comparison_query *query,
                                   json_t **json, struct err *err)
{
    const char *name = query->get_parameter(query->arg, "name");
    return name ? details_diff_keys(moments, name, json, err)
                : err_set(err, MCOMP_INVALID_ARGUMENT, "name is missing, or is not a string");
}

static const struct {
    const char *path;
    diff_function *diff; /* NULL for the list of changed regions */
} endpoints[] = {{"/api/changes", NULL}, {"/api/places", diff_bytes}, {"/api/keys", diff_keys}};

static size_t find_endpoint(const char *path)
{
    size_t i = 0;
    while (i < sizeof endpoints / sizeof *endpoints && strcmp(endpoints[i].path, path) != 0)
        i++;
    return i;
}

bool is_comparison_endpoint(const char *path)
{
    return find_endpoint(path) < sizeof endpoints / sizeof *endpoints;
}

static enum mcomp_status run_diff(struct comparison_cache *comparisons, diff_function *diff, const char *from,
                                  const char *to, const struct changes *changes, const struct comparison_query *query,
                                  json_t **json, struct err *err)
{
    struct past_state *before, *after;
    enum mcomp_status code = past_state_acquire(comparisons->moments, from, &before, err);
    if (code != MCOMP_OK)
        return code;
    code = past_state_acquire(comparisons->moments, to, &after, err);
    if (code == MCOMP_OK) {
        code = diff(&(struct past_state_pair){before, after, changes}, query, json, err);
        past_state_release(comparisons->moments, after);
    }
    past_state_release(comparisons->moments, before);
    return code;
}

/** Lists the changed regions. As a baseline, includes the changes from the parameter `usual` to `from`, if that state
 *  is still available. */
static json_t *list_changed_regions(struct comparison_cache *comparisons, const char *from,
                                    const struct changes *changes, const struct comparison_query *query)
{
    const char *usual = query->get_parameter(query->arg, "usual");
    const struct changes *earlier = NULL;
    struct err err;
    if (usual && comparison_acquire(comparisons, usual, from, &earlier, &err) != MCOMP_OK)
        earlier = NULL;
    json_t *json = changes_json(changes, earlier);
    if (earlier)
        comparison_release(comparisons, earlier);
    return json;
}

enum mcomp_status handle_comparison_request(struct comparison_cache *comparisons, const char *path,
                                            const struct comparison_query *query, struct web_response *response,
                                            struct err *err)
{
    const char *from = query->get_parameter(query->arg, "from"), *to = query->get_parameter(query->arg, "to");
    const struct changes *changes;
    json_t *json = NULL;
    if (!from || !to)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "from, to: use the names of two moments");
    enum mcomp_status code = comparison_acquire(comparisons, from, to, &changes, err);
    if (code != MCOMP_OK)
        return code;
    diff_function *diff = endpoints[find_endpoint(path)].diff;
    if (diff)
        code = run_diff(comparisons, diff, from, to, changes, query, &json, err);
    else
        json = list_changed_regions(comparisons, from, changes, query);
    comparison_release(comparisons, changes);
    *response =
        (struct web_response){.code = 200, .text = code == MCOMP_OK && json ? json_dumps(json, JSON_COMPACT) : NULL};
    response->bytes = response->text ? strlen(response->text) : 0;
    json_decref(json);
    return code == MCOMP_OK && !response->text ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory") : code;
}

/* ---- download tickets ---- */

void download_ticket_issue(struct download_ticket_table *tickets, const char *name, char text[TICKET_BYTES])
{
    uint8_t random[TICKET_BYTES / 2];
    random_fill(random, sizeof random);
    for (size_t i = 0; i < sizeof random; i++)
        snprintf(text + 2 * i, 3, "%02x", random[i]);
    pthread_mutex_lock(&tickets->lock);
    struct download_ticket *ticket =
        &tickets->ticket[tickets->next++ % (sizeof tickets->ticket / sizeof *tickets->ticket)];
    *ticket = (struct download_ticket){.expires_ns = clock_mono_ns() + TICKET_NS};
    memcpy(ticket->secret, text, sizeof ticket->secret);
    snprintf(ticket->name, sizeof ticket->name, "%s", name);
    pthread_mutex_unlock(&tickets->lock);
}

bool download_ticket_redeem(struct download_ticket_table *tickets, const char *text, char name[PAST_STATE_NAME_BYTES])
{
    bool found = false;
    pthread_mutex_lock(&tickets->lock);
    for (size_t i = 0; i < sizeof tickets->ticket / sizeof *tickets->ticket && text[0]; i++) {
        struct download_ticket *ticket = &tickets->ticket[i];
        if (strcmp(ticket->secret, text) != 0)
            continue;
        found = clock_mono_ns() < ticket->expires_ns;
        memcpy(name, ticket->name, sizeof ticket->name);
        *ticket = (struct download_ticket){0};
    }
    pthread_mutex_unlock(&tickets->lock);
    return found;
}
