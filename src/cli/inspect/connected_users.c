/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/connected_users.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/output/output.h"

/** Somebody at one address. */
struct seen {
    const char *name, *address; /* borrowed */
    int host_bytes;             /* of the address, without the port */
    uint32_t connections;
};

static int host_bytes(const char *address)
{
    const char *colon = strrchr(address, ':');
    return colon ? (int)(colon - address) : (int)strlen(address);
}

static int compare(const void *a, const void *b)
{
    const struct seen *left = a, *right = b;
    int order = strcmp(left->name, right->name);
    int bytes = left->host_bytes < right->host_bytes ? left->host_bytes : right->host_bytes;
    order = order ? order : strncmp(left->address, right->address, (size_t)bytes);
    return order ? order : left->host_bytes - right->host_bytes;
}

/** Sorted, and each once. Returns how many are left. */
static size_t merge(struct seen *seen, size_t count)
{
    size_t kept = 0;
    if (count == 0)
        return 0;
    qsort(seen, count, sizeof *seen, compare);
    for (size_t i = 1; i < count; i++) {
        if (compare(&seen[kept], &seen[i]) == 0)
            seen[kept].connections++;
        else
            seen[++kept] = seen[i];
    }
    return kept + 1;
}

static void print_seen(const struct cli *cli, const struct seen *seen, size_t count)
{
    static const struct table_column columns[] = {{"USER", false, 0}, {"CONNS", true, 0}, {"FROM", false, 0}};
    struct table table = {.columns = columns, .column_count = sizeof columns / sizeof *columns};
    struct table_cell *row = NULL;
    for (size_t i = 0; i < count && (row = table_row(&table)); i++) {
        snprintf(row[0].text, TABLE_CELL_BYTES, "%s", seen[i].name);
        snprintf(row[1].text, TABLE_CELL_BYTES, "%" PRIu32, seen[i].connections);
        snprintf(row[2].text, TABLE_CELL_BYTES, "%.*s", seen[i].host_bytes, seen[i].address);
    }
    if (row)
        table_print(&table, stdout, cli->out_terminal ? output_width(STDOUT_FILENO) : 0, cli->out_colour);
    table_free(&table);
}

void connected_users_print(const struct cli *cli, const struct connected_users *people)
{
    size_t total = 0, count = 0;
    uint32_t exposed = 0;
    for (uint32_t i = 0; i < people->count; i++) {
        total += people->nodes[i] ? people->nodes[i]->user_count : 0;
        exposed += people->nodes[i] && people->nodes[i]->exposed;
    }
    if (exposed)
        printf("no TLS: anyone who can connect to %s may read and change everything (mcomp cert --help)\n", exposed == 1 ? "the node" : "the nodes");
    struct seen *seen = total ? calloc(total, sizeof *seen) : NULL;
    if (!seen)
        return;
    for (uint32_t i = 0; i < people->count; i++) {
        const struct mcomp_security *node = people->nodes[i];
        for (uint32_t k = 0; node && k < node->user_count; k++) {
            const struct mcomp_user *user = &node->users[k];
            seen[count++] = (struct seen){user->name, user->address, host_bytes(user->address), 1};
        }
    }
    print_seen(cli, seen, merge(seen, count));
    free(seen);
}

void connected_users_add_json(json_t *object, const struct mcomp_security *security)
{
    json_t *users = json_array();
    for (uint32_t i = 0; i < security->user_count; i++)
        json_array_append_new(users, json_pack("{s:o, s:o}", "user", output_json_text(security->users[i].name), "address",
                                               output_json_text(security->users[i].address)));
    json_object_set_new(object, "secure", json_boolean(security->secure));
    json_object_set_new(object, "exposed", json_boolean(security->exposed));
    json_object_set_new(object, "partial", json_boolean(security->partial));
    json_object_set_new(object, "certificate_end_s", security->secure ? output_json_number(security->certificate_end_s) : json_null());
    json_object_set_new(object, "users", users);
}
