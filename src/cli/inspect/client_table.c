/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/client_table.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/output/output.h"

/* ---- rows ---- */

struct client_row client_row_from_client(const struct mcomp_client *client, uint32_t node)
{
    return (struct client_row){.client = client,
                               .node = node,
                               .connections = 1,
                               .requests = client->requests,
                               .connected_ms = client->connected_ms,
                               .total = client->total,
                               .rate = client->rate};
}

int client_host_bytes(const char *address)
{
    const char *colon = strrchr(address, ':');
    return colon ? (int)(colon - address) : (int)strlen(address);
}

static int compare_texts(const char *a, int a_bytes, const char *b, int b_bytes)
{
    int order = strncmp(a, b, (size_t)MIN(a_bytes, b_bytes));
    return order ? order : a_bytes - b_bytes;
}

static int compare_programs(const void *a, const void *b)
{
    const struct client_row *left_row = a, *right_row = b;
    const struct mcomp_client *left = left_row->client, *right = right_row->client;
    int order = strcmp(left->user, right->user);
    order = order ? order : strcmp(left_row->origin.via, right_row->origin.via);
    order = order ? order : strcmp(left->program, right->program);
    order = order ? order : strcmp(left->library, right->library);
    order = order ? order : (left->process_id > right->process_id) - (left->process_id < right->process_id);
    return order ? order
                 : compare_texts(left->address, client_host_bytes(left->address), right->address,
                                 client_host_bytes(right->address));
}

static void add_traffic(struct mcomp_traffic *to, const struct mcomp_traffic *from)
{
    to->reads += from->reads;
    to->read_bytes += from->read_bytes;
    to->writes += from->writes;
    to->written_bytes += from->written_bytes;
    to->others += from->others;
}

size_t client_rows_merge(struct client_row *rows, size_t count)
{
    size_t merged = 0;
    qsort(rows, count, sizeof *rows, compare_programs);
    for (size_t i = 0; i < count; i++) {
        struct client_row *row = merged ? &rows[merged - 1] : NULL;
        if (!row || compare_programs(row, &rows[i]) != 0) {
            rows[merged] = rows[i];
            rows[merged++].node = CLIENT_ANY_NODE;
            continue;
        }
        row->connections += rows[i].connections;
        row->requests += rows[i].requests;
        row->connected_ms = MAX(row->connected_ms, rows[i].connected_ms);
        add_traffic(&row->total, &rows[i].total);
        add_traffic(&row->rate, &rows[i].rate);
    }
    return merged;
}

static int compare_bytes(const struct mcomp_traffic *a, const struct mcomp_traffic *b)
{
    uint64_t left = a->read_bytes + a->written_bytes, right = b->read_bytes + b->written_bytes;
    return (left < right) - (left > right);
}

static int compare_rows(const void *a, const void *b)
{
    const struct client_row *left = a, *right = b;
    int order = compare_bytes(&left->rate, &right->rate);
    order = order ? order : compare_bytes(&left->total, &right->total);
    order = order ? order : compare_programs(a, b);
    return order ? order : (left->node > right->node) - (left->node < right->node);
}

void client_rows_sort(struct client_row *rows, size_t count)
{
    qsort(rows, count, sizeof *rows, compare_rows);
}

/* ---- the table ---- */

enum {
    COLUMN_NODE,
    COLUMN_USER,
    COLUMN_PROGRAM,
    COLUMN_PROCESS,
    COLUMN_ADDRESS,
    COLUMN_CONNECTIONS,
    COLUMN_AGE,
    COLUMN_REQUESTS,
    COLUMN_WRITE_RATE,
    COLUMN_READ_RATE,
    COLUMN_OPERATION_RATE,
    COLUMN_WRITTEN,
    COLUMN_READ,
    COLUMN_WRITES,
    COLUMN_READS,
    COLUMN_LIBRARY,
    COLUMNS
};

static const struct table_column columns[COLUMNS] = {
    [COLUMN_NODE] = {"NODE", true, 0},
    [COLUMN_USER] = {"USER", false, 0},
    [COLUMN_PROGRAM] = {"PROGRAM", false, 0},
    [COLUMN_PROCESS] = {"PID", true, 5},
    [COLUMN_ADDRESS] = {"FROM", false, 0},
    [COLUMN_CONNECTIONS] = {"CONNS", true, 3},
    [COLUMN_AGE] = {"FOR", true, 4},
    [COLUMN_REQUESTS] = {"WAITING", true, 7},
    [COLUMN_WRITE_RATE] = {"WRITTEN/s", true, 0},
    [COLUMN_READ_RATE] = {"READ/s", true, 0},
    [COLUMN_OPERATION_RATE] = {"OPS/s", true, 2},
    [COLUMN_WRITTEN] = {"WRITTEN", true, 1},
    [COLUMN_READ] = {"READ", true, 1},
    [COLUMN_WRITES] = {"WRITES", true, 8},
    [COLUMN_READS] = {"READS", true, 8},
    [COLUMN_LIBRARY] = {"LIBRARY", false, 9},
};

static void put_text(struct table_cell *cell, const char *text, int bytes, const char *fallback)
{
    snprintf(cell->text, TABLE_CELL_BYTES, "%.*s", *text ? bytes : (int)strlen(fallback), *text ? text : fallback);
}

static void fill_cells(struct table_cell *cells, const struct client_row *row)
{
    const struct mcomp_client *client = row->client;
    bool each = row->node != CLIENT_ANY_NODE;
    snprintf(cells[COLUMN_NODE].text, TABLE_CELL_BYTES, "%" PRIu32, row->node);
    char user[sizeof client->user + sizeof " via " + sizeof row->origin.via];
    snprintf(user, sizeof user, "%s%s%s", client->user,
             !*row->origin.via ? ""
             : *client->user   ? " via "
                               : "via ",
             row->origin.via);
    put_text(&cells[COLUMN_USER], user, TABLE_CELL_BYTES - 1, "-");
    put_text(&cells[COLUMN_PROGRAM], client->program, TABLE_CELL_BYTES - 1, "unknown");
    put_text(&cells[COLUMN_LIBRARY], client->library, TABLE_CELL_BYTES - 1, "unknown");
    put_text(&cells[COLUMN_ADDRESS], client->address,
             each ? (int)TABLE_CELL_BYTES - 1 : client_host_bytes(client->address), "unknown");
    if (client->process_id)
        snprintf(cells[COLUMN_PROCESS].text, TABLE_CELL_BYTES, "%" PRIu64, client->process_id);
    else
        put_text(&cells[COLUMN_PROCESS], "", 0, "-");
    units_format_duration(row->connected_ms * NS_PER_MS, cells[COLUMN_AGE].text);
    units_format_bytes(row->rate.written_bytes, cells[COLUMN_WRITE_RATE].text);
    units_format_bytes(row->rate.read_bytes, cells[COLUMN_READ_RATE].text);
    units_format_bytes(row->total.written_bytes, cells[COLUMN_WRITTEN].text);
    units_format_bytes(row->total.read_bytes, cells[COLUMN_READ].text);
    output_count(row->connections, cells[COLUMN_CONNECTIONS].text);
    output_count(row->requests, cells[COLUMN_REQUESTS].text);
    output_count(row->rate.reads + row->rate.writes + row->rate.others, cells[COLUMN_OPERATION_RATE].text);
    output_count(row->total.writes, cells[COLUMN_WRITES].text);
    output_count(row->total.reads, cells[COLUMN_READS].text);
}

bool client_rows_print(const struct cli *cli, const struct client_row *rows, size_t count)
{
    size_t first = count > 0 && rows[0].node == CLIENT_ANY_NODE ? COLUMN_NODE + 1 : COLUMN_NODE, done = 0;
    struct table table = {.columns = columns + first, .column_count = COLUMNS - first};
    struct table_cell *shown = NULL;
    for (; done < count && (shown = table_row(&table)) != NULL; done++) {
        struct table_cell cells[COLUMNS] = {0};
        fill_cells(cells, &rows[done]);
        memcpy(shown, cells + first, table.column_count * sizeof *shown);
    }
    return cli_print_table(cli, &table, done == count);
}
