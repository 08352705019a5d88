/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/past_view.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/random.h"
#include "base/units.h"
#include "cli/web/contents/array_diff.h"
#include "cli/web/contents/table_diff.h"

#define TICKET_NS UINT64_C(60000000000)

/* ---- comparisons ---- */

typedef enum mcomp_status diff_function(const struct past_state_pair *moments, const struct diff_request *request,
                                        json_t **json, struct err *err);

static const struct {
    const char *path;
    diff_function *diff; /* NULL for the list of changed regions */
} endpoints[] = {{"/api/changes", NULL},
                 {"/api/places", details_diff_bytes},
                 {"/api/keys", details_diff_keys},
                 {"/api/array-changes", array_diff},
                 {"/api/table-changes", table_diff}};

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
                                  const char *to, const struct changes *changes, const struct web_query *query,
                                  json_t **json, struct err *err)
{
    struct past_state *before, *after;
    const char *page = query_get(query, "page");
    struct diff_request request = {.name = query_require(query, "name", err),
                                   .lists_all_rows = query_get(query, "all_rows") != NULL};
    if (!request.name)
        return err->code;
    if (page && (units_parse_integer(page, &request.page, err) != MCOMP_OK || request.page > UINT32_MAX))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "page: use a number from 0 on");
    enum mcomp_status code = past_state_acquire(comparisons->moments, from, &before, err);
    if (code != MCOMP_OK)
        return code;
    code = past_state_acquire(comparisons->moments, to, &after, err);
    if (code == MCOMP_OK) {
        code = diff(&(struct past_state_pair){before, after, changes}, &request, json, err);
        past_state_release(comparisons->moments, after);
    }
    past_state_release(comparisons->moments, before);
    return code;
}

/** Lists the changed regions. As a baseline, includes the changes from the parameter `usual` to `from`, if that state
 *  is still available. */
static json_t *list_changed_regions(struct comparison_cache *comparisons, const char *from,
                                    const struct changes *changes, const struct web_query *query)
{
    const char *usual = query_get(query, "usual");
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
                                            const struct web_query *query, json_t **json, struct err *err)
{
    const char *from = query_get(query, "from"), *to = query_get(query, "to");
    const struct changes *changes;
    if (!from || !to)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "from, to: use the names of two moments");
    enum mcomp_status code = comparison_acquire(comparisons, from, to, &changes, err);
    if (code != MCOMP_OK)
        return code;
    diff_function *diff = endpoints[find_endpoint(path)].diff;
    if (diff)
        code = run_diff(comparisons, diff, from, to, changes, query, json, err);
    else
        *json = list_changed_regions(comparisons, from, changes, query);
    comparison_release(comparisons, changes);
    return code;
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
