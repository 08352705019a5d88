/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp clients, which shows traffic per client, and mcomp clients end, which closes connections. */
#include <arpa/inet.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/commands.h"
#include "cli/grid_nodes.h"
#include "cli/inspect/client_table.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"

#define SESSIONS 256u /* The maximum number of nodes in a grid. */
#define CLIENTS_PER_REQUEST 256u

struct clients_settings {
    const char *node; /* NULL for all nodes. */
    bool each;
};

struct end_settings {
    const char *client;
    const char *node;
};

#define NODE_OPTION(settings)                   \
    {.name = "node",                            \
     .kind = ARG_TEXT,                          \
     .value = "I",                              \
     .words = "self",                           \
     .offset = offsetof(struct settings, node), \
     .help = "ask only this node; self: $MCOMP_NODE, else the node\nwhose address is this machine's"}

static const struct arg_spec options[] = {
    {.name = "each",
     .kind = ARG_FLAG,
     .offset = offsetof(struct clients_settings, each),
     .help = "show each connection separately"},
    NODE_OPTION(clients_settings),
};

static const struct arg_spec end_options[] = {NODE_OPTION(end_settings)};

static const struct arg_spec end_operands[] = {
    {.name = "WHO",
     .kind = ARG_TEXT,
     .offset = offsetof(struct end_settings, client),
     .help = "a user: ana, admin/bo; or an address: 192.0.2.7,\n192.0.2.7:51234, unix:4711"},
};

/* ---- nodes ---- */

/** A request to one node, and its result. */
struct clients_query {
    struct mcomp *grid; /* Borrowed. */
    uint32_t node, timeout_ms;
    enum mcomp_status status;
    struct mcomp_error error;      /* Valid if `status` is not OK. */
    struct mcomp_client *clients;  /* Owned. */
    struct client_origin *origins; /* Owned. One for each client. */
    size_t count;
    const char *user, *address; /* Select the connections to close. */
    uint32_t ended;
};

static enum cli_exit pick_node(const struct cli *cli, struct mcomp *grid, const char *node, uint32_t *number)
{
    struct config config;
    if (snapshot_configure(cli, &config) != MCOMP_OK)
        return CLI_FAILED;
    enum cli_exit code = grid_nodes_pick(cli, grid, &config, node, number);
    config_free(&config);
    return code;
}

struct clients_queries {
    struct clients_query prototype, *query;
    void *(*worker)(void *);
};

static void query_node(void *arg, uint32_t node)
{
    const struct clients_queries *queries = arg;
    queries->query[node] = queries->prototype;
    queries->query[node].node = node;
    (void)queries->worker(&queries->query[node]);
}

/** Runs `worker` in parallel for all nodes, or only for `node` if it is not NULL. On CLI_DONE, the caller must call
 *  free_queries(). */
static enum cli_exit query_nodes(const struct cli *cli, struct mcomp *grid, const char *node, void *(*worker)(void *),
                                 struct clients_query prototype, struct clients_query **query, uint32_t *count)
{
    prototype.grid = grid;
    prototype.timeout_ms = cli_timeout_ms(cli);
    enum cli_exit code = node ? pick_node(cli, grid, node, &prototype.node) : CLI_DONE;
    if (code != CLI_DONE)
        return code;
    *count = 1;
    *query = calloc(node ? 1 : GRID_NODES_MAX, sizeof **query);
    if (!*query)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    **query = prototype;
    if (node)
        (void)worker(*query);
    else
        *count = grid_nodes_query_all(grid, NULL, prototype.timeout_ms, query_node,
                                      &(struct clients_queries){prototype, *query, worker});
    return CLI_DONE;
}

static void free_queries(struct clients_query *query, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        free(query[i].clients);
        free(query[i].origins);
    }
    free(query);
}

/** Reports each node's error and returns the exit code. CLI_UNREACHABLE takes precedence over other failures. */
static enum cli_exit report_errors(const struct cli *cli, const struct clients_query *query, uint32_t count)
{
    enum cli_exit code = CLI_DONE;
    for (uint32_t i = 0; i < count; i++) {
        enum mcomp_status status = query[i].status;
        if (status == MCOMP_OK)
            continue;
        cli_message(cli, "%s", query[i].error.text);
        if (status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED)
            code = CLI_UNREACHABLE;
        else if (code == CLI_DONE)
            code = CLI_FAILED;
    }
    return code;
}

/* ---- listing connections ---- */

static void *list_node_clients(void *arg)
{
    struct clients_query *query = arg;
    size_t more = 1;
    while (more > 0) {
        struct mcomp_client *larger = realloc(query->clients, (query->count + CLIENTS_PER_REQUEST) * sizeof *larger);
        query->clients = larger ? larger : query->clients;
        struct client_origin *origins = realloc(query->origins, (query->count + CLIENTS_PER_REQUEST) * sizeof *origins);
        query->origins = origins ? origins : query->origins;
        if (!larger || !origins) {
            query->status = MCOMP_RESOURCE_EXHAUSTED;
            snprintf(query->error.text, sizeof query->error.text, "out of memory");
            return NULL;
        }
        query->status = clients_list(query->grid, query->node, query->count ? larger[query->count - 1].connection : 0,
                                     larger + query->count, origins + query->count, CLIENTS_PER_REQUEST, &more,
                                     query->timeout_ms, &query->error);
        query->count += more;
    }
    return NULL;
}

static json_t *traffic_json(const struct mcomp_traffic *traffic)
{
    return json_pack("{s:o, s:o, s:o, s:o, s:o}", "reads", output_json_number(traffic->reads), "read_bytes",
                     output_json_number(traffic->read_bytes), "writes", output_json_number(traffic->writes),
                     "written_bytes", output_json_number(traffic->written_bytes), "others",
                     output_json_number(traffic->others));
}

/** Returns a JSON string, or JSON null if `text` is empty. */
static json_t *text_json(const char *text)
{
    return *text ? output_json_text(text) : json_null();
}

static json_t *row_json(const struct client_row *row)
{
    const struct mcomp_client *client = row->client;
    return json_pack("{s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:b, s:o}", "node",
                     json_integer(row->node), "connection", output_json_number(client->connection), "user",
                     text_json(client->user), "address", text_json(client->address), "program",
                     text_json(client->program), "library", text_json(client->library), "process_id",
                     client->process_id ? output_json_number(client->process_id) : json_null(), "connected_ms",
                     output_json_number(client->connected_ms), "requests", output_json_number(client->requests),
                     "total", traffic_json(&client->total), "rate", traffic_json(&client->rate), "grpc",
                     row->origin.is_grpc, "via", text_json(row->origin.via));
}

static enum cli_exit print_json(const struct cli *cli, const struct client_row *rows, size_t count)
{
    json_t *document = json_array();
    for (size_t i = 0; i < count; i++)
        json_array_append_new(document, row_json(&rows[i]));
    return cli_json_done(cli, output_json(document));
}

static enum cli_exit print_clients(const struct cli *cli, const struct clients_query *query, uint32_t nodes, bool each)
{
    size_t count = 0;
    for (uint32_t i = 0; i < nodes; i++)
        count += query[i].count;
    struct client_row *rows = calloc(count + 1, sizeof *rows);
    if (!rows)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    count = 0;
    for (uint32_t i = 0; i < nodes; i++)
        for (size_t at = 0; at < query[i].count; at++) {
            rows[count] = client_row_from_client(&query[i].clients[at], query[i].node);
            rows[count++].origin = query[i].origins[at];
        }
    if (!each && !cli->json)
        count = client_rows_merge(rows, count);
    client_rows_sort(rows, count);
    enum cli_exit code = CLI_DONE;
    if (cli->json)
        code = print_json(cli, rows, count);
    else if (count > 0 && !client_rows_print(cli, rows, count))
        code = CLI_FAILED;
    free(rows);
    return code;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct clients_settings *settings = opaque;
    struct clients_query *query;
    uint32_t count;
    enum cli_exit code =
        query_nodes(cli, grid, settings->node, list_node_clients, (struct clients_query){0}, &query, &count);
    if (code != CLI_DONE)
        return code;
    enum cli_exit printed = print_clients(cli, query, count, settings->each);
    code = report_errors(cli, query, count);
    free_queries(query, count);
    return code == CLI_DONE ? printed : code;
}

/* ---- closing connections ---- */

static void *close_node_clients(void *arg)
{
    struct clients_query *query = arg;
    query->status = mcomp_node_end_clients(query->grid, query->node, query->user, query->address, &query->ended,
                                           query->timeout_ms, &query->error);
    return NULL;
}

static bool is_address(const char *client_name)
{
    struct in6_addr address;
    return strchr(client_name, ':') || inet_pton(AF_INET, client_name, &address) == 1;
}

/** Normalizes "ana", "user/ana" and "user ana" to "user ana". `user` must have space for `client` plus the prefix "user
 *  ". */
static void normalize_user(const char *client_name, char *user, size_t size)
{
    snprintf(user, size, "%s%s", strpbrk(client_name, "/ ") ? "" : "user ", client_name);
    char *slash = strchr(user, '/');
    if (slash)
        *slash = ' ';
}

static enum cli_exit print_closed(const struct cli *cli, const struct clients_query *query, uint32_t count,
                                  const char *client_name)
{
    uint64_t ended = 0;
    json_t *document = json_array();
    for (uint32_t i = 0; i < count; i++) {
        ended += query[i].ended;
        if (query[i].status == MCOMP_OK)
            json_array_append_new(document, json_pack("{s:i, s:o}", "node", (int)query[i].node, "ended",
                                                      output_json_number(query[i].ended)));
        else
            json_array_append_new(document, json_pack("{s:i, s:o}", "node", (int)query[i].node, "error",
                                                      cli_error_json(&query[i].error)));
    }
    if (cli->json)
        return cli_json_done(cli, output_json(document));
    json_decref(document);
    if (ended > 0)
        printf("%" PRIu64 " connection%s ended\n", ended, ended == 1 ? "" : "s");
    return ended > 0 ? CLI_DONE : cli_quit(cli, CLI_FAILED, "%s has no connection: see 'mcomp clients'", client_name);
}

static enum cli_exit run_end(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct end_settings *settings = opaque;
    char user[sizeof((struct mcomp_client *)0)->user];
    struct clients_query prototype = {0}, *query;
    uint32_t count;
    if (!settings->client[0] || strlen(settings->client) + sizeof "user " > sizeof user)
        return cli_quit(cli, CLI_USAGE, "WHO is neither a user nor an address: see 'mcomp clients'");
    normalize_user(settings->client, user, sizeof user);
    if (is_address(settings->client))
        prototype.address = settings->client;
    else
        prototype.user = user;
    enum cli_exit code = query_nodes(cli, grid, settings->node, close_node_clients, prototype, &query, &count);
    if (code != CLI_DONE)
        return code;
    code = report_errors(cli, query, count);
    enum cli_exit printed =
        code == CLI_DONE || cli->json ? print_closed(cli, query, count, settings->client) : CLI_DONE;
    free_queries(query, count);
    return code == CLI_DONE ? printed : code;
}

/* ---- the commands ---- */

const struct command command_clients = {
    .name = "clients",
    .timeout_ms = 2000,
    .summary = "show which programs read and write how much",
    .description = "Show the programs that are connected to the servers, those first that move most\n"
                   "bytes now: user, program and process, machine, number of connections, and what\n"
                   "they read and write, per second over the last 5 to 10 seconds and in total since\n"
                   "they connected. A narrow terminal shows fewer columns. Reads that programs on a\n"
                   "node's machine make directly from its memory are not counted.\n"
                   "A gRPC caller has the program gRPC. What its gateway reads and writes for it is\n"
                   "shown separately, as in \"user ana via node 1\".\n"
                   "With --json, show each connection separately.\n"
                   "Exits 4 if a node did not answer; the others are still shown.",
    .examples = "  mcomp clients\n"
                "  mcomp clients --each --node 2\n"
                "  mcomp --json clients | jq '.[] | select(.rate.written_bytes > 1e6) | .address'",
    .options = ARG_TABLE(options),
    .settings_bytes = sizeof(struct clients_settings),
    .run_on_grid = run,
    .sessions = SESSIONS,
};

const struct command command_clients_end = {
    .name = "clients end",
    .timeout_ms = 2000,
    .summary = "close the connections of a user or an address",
    .description = "Close all connections of a user, or from an address. On a grid with a section\n"
                   "security, this takes the certificate of an administrator or a node.\n"
                   "Programs connect again, as after any lost connection. To keep a user out, first\n"
                   "remove its section from mcomp.cfg, or revoke its certificate, on all machines.\n"
                   "Exits 1 if there was no such connection, 4 if a node did not answer.",
    .examples = "  mcomp clients end ana\n"
                "  mcomp clients end 192.0.2.7:51234",
    .options = ARG_TABLE(end_options),
    .operands = ARG_TABLE(end_operands),
    .settings_bytes = sizeof(struct end_settings),
    .run_on_grid = run_end,
    .sessions = SESSIONS,
};
