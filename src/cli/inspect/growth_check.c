/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/growth_check.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "client/call.h"

#define LEGACY_SHOWN 8u
#define LEGACY_NAME_BYTES 96u

enum config_migration growth_common_mode(const struct node_growth *nodes, uint32_t count)
{
    enum config_migration mode = CONFIG_MIGRATION_FULL;
    for (uint32_t i = 0; i < count; i++)
        mode = nodes[i].mode < mode ? nodes[i].mode : mode;
    return mode;
}

static void check_pending(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes,
                          uint32_t count, uint32_t timeout_ms)
{
    char text[2 * GROWTH_TEXT_BYTES];
    const char *join_text = "";
    uint32_t found;
    for (uint32_t i = 0; i < count && !join_text[0]; i++)
        join_text = nodes[i].join_text;
    struct pending_node *pending =
        growth_find_pending(grid, findings->config, count, join_text, findings->runner, timeout_ms, &found);
    for (uint32_t i = 0; i < found; i++) {
        snprintf(text, sizeof text, "node %" PRIu32 " has not joined: %s", pending[i].node, pending[i].reason);
        findings_add(findings, MCOMP_NO_NODE, GRADE_HINT, "added nodes", text);
    }
    free(pending);
}

static void check_migrations(struct findings *findings, const struct node_growth *nodes, uint32_t count)
{
    char text[2 * GROWTH_TEXT_BYTES];
    for (uint32_t i = 0; i < count; i++) {
        if (growth_format_migration(&nodes[i], i, text))
            findings_add(findings, MCOMP_NO_NODE, GRADE_OK, "migration", text);
        if (!nodes[i].problem[0])
            continue;
        const char *problem = nodes[i].problem;
        const bool is_full = nodes[i].reason == REASON_GRID_FULL;
        const char *remedy = is_full && strchr(problem, ':') ? strrchr(problem, ':') : strchr(problem, 0);
        findings_add_effect(findings, is_full ? CAUSED_BY_MEMORY : 0, i, GRADE_HINT, "migration",
                            "node %" PRIu32 ", at its last attempt: %.*s" REMEDY "%s", i, (int)(remedy - problem),
                            problem, remedy);
    }
}

/* ---- legacy clients ---- */

/** The distinct programs whose library does not understand added nodes and split dictionaries. */
struct legacy_clients {
    char name[LEGACY_SHOWN][LEGACY_NAME_BYTES];
    uint32_t count;
    bool has_others; /* there are more than LEGACY_SHOWN */
    uint64_t after;  /* the last connection seen on the current node */
    bool has_more;   /* that node has further connections */
};

static void add_legacy_client(struct legacy_clients *legacy, const Mcomp__V1__ConnectedClient *client)
{
    char raw[LEGACY_NAME_BYTES], name[LEGACY_NAME_BYTES];
    const char *port = strrchr(client->address, ':');
    bool is_local = strncmp(client->address, "unix", 4) == 0;
    const char *host = is_local ? "a node's machine" : client->address;
    int host_bytes = port && !is_local ? (int)(port - host) : (int)strlen(host);
    snprintf(raw, sizeof raw, "%.40s on %.*s",
             client->program[0]   ? client->program
             : client->library[0] ? client->library
                                  : "a program",
             host_bytes, host);
    text_show(name, sizeof name, raw, strlen(raw));
    for (uint32_t i = 0; i < legacy->count; i++)
        if (strcmp(legacy->name[i], name) == 0)
            return;
    if (legacy->count < LEGACY_SHOWN)
        memcpy(legacy->name[legacy->count++], name, sizeof name);
    else
        legacy->has_others = true;
}

/** Returns false for a connection that has sent no request, such as a port probe or a client that is still connecting.
 */
static bool has_sent_request(const Mcomp__V1__ConnectedClient *client)
{
    const Mcomp__V1__Traffic *total = client->total;
    return client->program[0] || client->library[0] || client->requests ||
           (total && (total->reads || total->writes || total->others));
}

static bool handle_clients(const struct query *query, const Mcomp__V1__Response *response)
{
    struct legacy_clients *legacy = query->arg;
    const Mcomp__V1__ClientsResult *result = response->clients;
    uint64_t before = legacy->after;
    for (size_t i = 0; i < result->n_clients; i++) {
        if (!result->clients[i]->supports_growth && has_sent_request(result->clients[i]))
            add_legacy_client(legacy, result->clients[i]);
        legacy->after = result->clients[i]->connection;
    }
    legacy->has_more = result->more && legacy->after > before;
    return true;
}

static void find_legacy_clients(struct mcomp *grid, uint32_t node, struct legacy_clients *legacy, uint32_t timeout_ms)
{
    Mcomp__V1__ClientsQuery request = MCOMP__V1__CLIENTS_QUERY__INIT;
    struct mcomp_error ignored; /* other checks report a node that fails, or rights that are missing */
    legacy->after = 0;
    while (call_node(grid, WIRE_OP_CLIENTS, node, &request, handle_clients, legacy, timeout_ms, &ignored) == MCOMP_OK &&
           legacy->has_more)
        request.after = legacy->after;
}

static void check_legacy_clients(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes,
                                 uint32_t count, uint32_t timeout_ms)
{
    struct legacy_clients legacy = {0};
    char text[LEGACY_SHOWN * (LEGACY_NAME_BYTES + 2) + 200];
    for (uint32_t i = 0; i < count; i++) {
        if (nodes[i].node_count) /* an older server cannot tell the clients apart */
            find_legacy_clients(grid, i, &legacy, timeout_ms);
    }
    if (legacy.count == 0)
        return;
    char *end = stpcpy(
        text,
        "upgrade these programs to mcomp 0.4, or they fail when a structure is split or moves to an added node: ");
    for (uint32_t i = 0; i < legacy.count; i++)
        end = stpcpy(stpcpy(end, i ? ", " : ""), legacy.name[i]);
    (void)stpcpy(end, legacy.has_others ? ", and others" : "");
    findings_add(findings, MCOMP_NO_NODE, GRADE_HINT, "old clients", text);
}

void growth_check(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes, uint32_t count,
                  uint32_t timeout_ms)
{
    check_pending(findings, grid, nodes, count, timeout_ms);
    check_migrations(findings, nodes, count);
    check_legacy_clients(findings, grid, nodes, count, timeout_ms);
}
