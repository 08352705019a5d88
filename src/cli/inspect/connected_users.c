/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/connected_users.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/minmax.h"
#include "cli/output/output.h"
#include "cli/inspect/client_table.h"

/** The connections of one user from one host. */
struct user_host {
    const char *name, *address; /* Borrowed. */
    int host_bytes;             /* Length of `address` without the port. */
    uint32_t connections;
};

static int compare_hosts(const void *a, const void *b)
{
    const struct user_host *left = a, *right = b;
    int order = strcmp(left->name, right->name);
    int bytes = MIN(left->host_bytes, right->host_bytes);
    order = order ? order : strncmp(left->address, right->address, (size_t)bytes);
    return order ? order : left->host_bytes - right->host_bytes;
}

/** Sorts the entries and merges duplicates. Returns the new count. */
static size_t merge_hosts(struct user_host *hosts, size_t count)
{
    size_t last = 0;
    if (count == 0)
        return 0;
    qsort(hosts, count, sizeof *hosts, compare_hosts);
    for (size_t i = 1; i < count; i++) {
        if (compare_hosts(&hosts[last], &hosts[i]) == 0)
            hosts[last].connections++;
        else
            hosts[++last] = hosts[i];
    }
    return last + 1;
}

static void print_hosts(const struct cli *cli, const struct user_host *hosts, size_t count)
{
    static const struct table_column columns[] = {{"USER", false, 0}, {"CONNS", true, 0}, {"FROM", false, 0}};
    struct table table = {.columns = columns, .column_count = sizeof columns / sizeof *columns};
    struct table_cell *row = NULL;
    for (size_t i = 0; i < count && (row = table_row(&table)); i++) {
        snprintf(row[0].text, TABLE_CELL_BYTES, "%s", hosts[i].name);
        snprintf(row[1].text, TABLE_CELL_BYTES, "%" PRIu32, hosts[i].connections);
        snprintf(row[2].text, TABLE_CELL_BYTES, "%.*s", hosts[i].host_bytes, hosts[i].address);
    }
    if (row)
        table_print(&table, stdout, cli->out_terminal ? output_width(STDOUT_FILENO) : 0, cli->out_colour);
    table_free(&table);
}

void connected_users_print(const struct cli *cli, const struct connected_users *users)
{
    size_t total = 0, count = 0;
    uint32_t exposed = 0;
    for (uint32_t i = 0; i < users->count; i++) {
        total += users->nodes[i]->user_count;
        exposed += users->nodes[i]->exposed != 0;
    }
    if (exposed)
        printf("no TLS: anyone who can connect to %s may read and change everything (mcomp cert --help)\n",
               exposed == 1 ? "the node" : "the nodes");
    struct user_host *hosts = total ? calloc(total, sizeof *hosts) : NULL;
    if (!hosts)
        return;
    for (uint32_t i = 0; i < users->count; i++) {
        const struct mcomp_security *node = users->nodes[i];
        for (uint32_t k = 0; k < node->user_count; k++) {
            const struct mcomp_user *user = &node->users[k];
            hosts[count++] = (struct user_host){user->name, user->address, client_host_bytes(user->address), 1};
        }
    }
    print_hosts(cli, hosts, merge_hosts(hosts, count));
    free(hosts);
}

void connected_users_add_json(json_t *object, const struct mcomp_security *security)
{
    json_t *users = json_array();
    for (uint32_t i = 0; i < security->user_count; i++)
        json_array_append_new(users, json_pack("{s:o, s:o}", "user", output_json_text(security->users[i].name),
                                               "address", output_json_text(security->users[i].address)));
    json_object_set_new(object, "secure", json_boolean(security->secure));
    json_object_set_new(object, "exposed", json_boolean(security->exposed));
    json_object_set_new(object, "partial", json_boolean(security->partial));
    json_object_set_new(object, "certificate_end_s",
                        security->secure ? output_json_number(security->certificate_end_s) : json_null());
    json_object_set_new(object, "users", users);
}
