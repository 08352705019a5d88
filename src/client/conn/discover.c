/* SPDX-License-Identifier: Apache-2.0 */
/** One node's Hello response provides everything except the other nodes' addresses. Those come from its WRONG_NODE
 *  replies to reads of their memory. */
#include "client/conn/discover.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "client/conn/identify.h"
#include "client/conn/locator.h"
#include "client/conn/route.h"
#include "client/submit.h"
#include "config/endpoint.h"
#include "net/tls/issue.h"

/** A read of another node's memory, sent to provoke a WRONG_NODE reply with that node's address. */
struct owner_probe {
    Mcomp__V1__Read read;
    struct query query;
};

struct discovery {
    struct mcomp *grid;        /* owned */
    struct mcomp_queue *queue; /* owned */
    Mcomp__V1__StatusQuery status_query;
    struct query greeting;
    struct owner_probe *probes; /* owned; indexed by node */
    size_t pending;             /* probes still in flight */
    struct mcomp_error *error;  /* borrowed from the caller; may be NULL */
    enum mcomp_status status;   /* status of the first failure, which `error` describes */

    char name[GRID_NAME_BYTES_MAX + 1];
    uint64_t segment_size, max_message;
    uint32_t nodes;                                /* node count, or 0 until a node has answered */
    uint32_t initial_nodes;                        /* the setting `nodes` */
    uint32_t first;                                /* index of the address that answered first */
    uint32_t first_node;                           /* the node that answered there */
    bool has_locations;                            /* that node supports StatusQuery.locate_plus_one */
    struct config_endpoint node[GRID_NODES_MAX];   /* port 0 if not yet known */
    struct config_endpoint second[GRID_NODES_MAX]; /* addresses of the second processes; port 0 if there is none */
};

/* ---- handling responses ---- */

/** Parses an address. An invalid one is stored as port 0. */
static void parse_address(struct config_endpoint *endpoint, const char *text)
{
    if (endpoint_parse(endpoint, text, NULL) != MCOMP_OK)
        *endpoint = (struct config_endpoint){0};
}

/** Handles the Hello response from address `number`. Only the first response is used. Errors: FAILED_PRECONDITION,
 *  UNAVAILABLE. */
static enum mcomp_status handle_hello(struct discovery *discovery, uint32_t number,
                                      const Mcomp__V1__HelloResult *result, struct err *err)
{
    uint32_t count = MAX(result->node_count, result->nodes);
    if (result->nodes != 0 && result->node_count != 0 && result->node >= count)
        return err_set(err, MCOMP_UNAVAILABLE, "it is node %" PRIu32 ", which has not joined the grid yet",
                       result->node);
    if (result->nodes == 0 || count > GRID_NODES_MAX || result->node >= count ||
        result->max_message < MESSAGE_BYTES_MIN || strlen(result->grid) > GRID_NAME_BYTES_MAX ||
        strpbrk(result->grid, "\"\\\r\n"))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "it says that it is node %" PRIu32 " of %" PRIu32
                       ", and this client does not understand the rest",
                       result->node, result->nodes);
    if (discovery->nodes)
        return MCOMP_OK;
    memcpy(discovery->name, result->grid, strlen(result->grid) + 1);
    discovery->segment_size = result->segment_size;
    discovery->max_message = result->max_message;
    discovery->nodes = count;
    discovery->initial_nodes = result->nodes;
    discovery->first = number;
    discovery->first_node = result->node;
    discovery->has_locations = result->addresses_hash != 0;
    parse_address(&discovery->node[result->node], result->address);
    parse_address(&discovery->second[result->node], result->second_address);
    return MCOMP_OK;
}

/** Records the addresses of the node named in a WRONG_NODE reply. */
static void record_owner(struct discovery *discovery, const Mcomp__V1__WrongNode *owner)
{
    if (owner->node >= discovery->nodes)
        return;
    parse_address(&discovery->node[owner->node], owner->address);
    parse_address(&discovery->second[owner->node], owner->second_address);
}

/** Handles a reply from address `number` that says that its process is not the primary. From now on, both processes of
 *  its node are tried instead. */
static void switch_to_pair(struct discovery *discovery, uint32_t number, const Mcomp__V1__WrongNode *processes)
{
    struct config_endpoint home, second;
    parse_address(&home, processes->address);
    parse_address(&second, processes->second_address);
    if (home.port && second.port && route_set_address(discovery->grid, number, CONFIG_SECOND, &second))
        (void)route_set_address(discovery->grid, number, CONFIG_HOME, &home);
}

static enum mcomp_status handle_response(const struct conn *conn, const struct wire_response *response, struct err *err)
{
    struct discovery *discovery = conn->queue->grid->discovery;
    const Mcomp__V1__Response *full = response->full;
    if (response->status == MCOMP_OK)
        return handle_hello(discovery, conn->node, full->hello, err);
    if (full && full->result_case == MCOMP__V1__RESPONSE__RESULT_WRONG_NODE && response->status == MCOMP_WRONG_NODE)
        record_owner(discovery, full->wrong_node);
    else if (full && full->result_case == MCOMP__V1__RESPONSE__RESULT_WRONG_NODE)
        switch_to_pair(discovery, conn->node, full->wrong_node);
    return MCOMP_OK;
}

/* ---- sending queries ---- */

/** Records the first failure. Removes the node number from the message, since at this stage it is only an index into
 *  the address list. */
static void record_failure(struct discovery *discovery, const struct mcomp_error *failure)
{
    char prefix[32];
    if (discovery->status != MCOMP_OK)
        return;
    discovery->status = failure->status;
    if (!discovery->error)
        return;
    if (failure->status == MCOMP_UNAUTHENTICATED && !discovery->grid->security) {
        error_set(discovery->error, failure->status, 0, MCOMP_NO_NODE,
                  "this grid accepts only connections with TLS: name the CA certificate in MCOMP_CA, "
                  "and your certificate and key in MCOMP_CERT and MCOMP_KEY");
        return;
    }
    int bytes = snprintf(prefix, sizeof prefix, "node %" PRIu32 " (", failure->node);
    const char *end = strncmp(failure->text, prefix, (size_t)bytes) == 0 ? strstr(failure->text, "): ") : NULL;
    error_set(discovery->error, failure->status, failure->sys_errno, MCOMP_NO_NODE, "%.*s%s",
              end ? (int)(end - failure->text) - bytes : 0, failure->text + bytes, end ? end + 1 : failure->text);
}

static void on_contacted(void *arg, const struct mcomp_completion *completion)
{
    if (completion->status != MCOMP_OK && completion->status != MCOMP_CANCELLED)
        record_failure(arg, completion->error);
}

/** Contacts all addresses in parallel, and waits until one node answers Hello. */
static enum mcomp_status contact_first_node(struct discovery *discovery)
{
    discovery->status_query = (Mcomp__V1__StatusQuery)MCOMP__V1__STATUS_QUERY__INIT;
    discovery->greeting = query_create(WIRE_OP_STATUS, &discovery->status_query, NULL, NULL);
    for (uint32_t i = 0; i < discovery->grid->config.nodes; i++) {
        struct submission to = {.kind = WIRE_OP_STATUS, .node = i, .query = &discovery->greeting};
        enum mcomp_status status =
            submit_async(discovery->queue, &to, MCOMP_TIMEOUT_DEFAULT, on_contacted, discovery, discovery->error);
        if (status != MCOMP_OK)
            return status;
    }
    while (!discovery->nodes && mcomp_queue_pending(discovery->queue) > 0)
        (void)mcomp_queue_run(discovery->queue, -1);
    mcomp_queue_cancel(discovery->queue); /* the other addresses are no longer needed */
    if (!discovery->nodes)
        return discovery->status;
    discovery->status = MCOMP_OK; /* ignore failures of other addresses */
    return MCOMP_OK;
}

static enum mcomp_status check_grid_name(const struct discovery *discovery, const char *expected)
{
    if (!expected || strcmp(expected, discovery->name) == 0)
        return MCOMP_OK;
    return error_set(discovery->error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                     "the connection string names grid \"%s\", and the nodes belong to grid \"%s\"", expected,
                     discovery->name);
}

/** Returns true if the addresses that the first node reports are valid in the client's network. Records a failure if
 *  they lead to another grid, and `needs_reports` is set. */
static bool is_direct(struct discovery *discovery, bool needs_reports)
{
    const struct config_endpoint *given = &discovery->grid->config.node[discovery->first].address;
    const struct config_endpoint *home = &discovery->node[discovery->first_node],
                                 *second = &discovery->second[discovery->first_node];
    const struct identify_query query = {.grid = discovery->grid, .cancel_fd = -1};
    struct identified_process process;
    if (!discovery->has_locations)
        return second->port != 0;
    /* A load balancer may lead to a dead or starting process this time, which is no sign of a tunnel. */
    if (strcmp(given->text, home->text) == 0 || strcmp(given->text, second->text) == 0 ||
        !identify_process(&query, given, &process) || !process.addresses_hash)
        return true;
    enum identify_match match = identify_compare(&query, given, &process, &process.own_address);
    if (match == IDENTIFY_OTHER_GRID && needs_reports)
        discovery->status = identify_report_other_grid(given->text, process.own_address.text, discovery->error);
    return match == IDENTIFY_SAME;
}

/** Decides which of the given addresses stay in use. The nodes without one get the addresses that the grid reports. */
static void keep_given_addresses(struct discovery *discovery)
{
    const struct config *given = &discovery->grid->config;
    const struct config_endpoint *first = &config_addresses(given, discovery->first)->address;
    uint32_t count = discovery->nodes, node = discovery->first_node;
    bool is_pair = discovery->second[node].port != 0;
    bool lists_all = given->nodes == count || (is_pair && given->nodes == 2 * count);
    bool is_in_order = discovery->first == node && (lists_all || given->nodes == discovery->initial_nodes);
    bool keeps_list = is_in_order && !is_pair;
    if (!(keeps_list && lists_all) && is_direct(discovery, !lists_all) && !keeps_list)
        return;
    discovery->node[node] = *first;
    if (!lists_all && !is_in_order)
        return;
    discovery->second[node].port = 0;
    for (uint32_t i = 0; i < given->nodes; i++)
        (i < count ? discovery->node : discovery->second)[i % count] = given->node[i].address;
}

static void on_probe_done(void *arg, const struct mcomp_completion *completion)
{
    struct discovery *discovery = arg;
    discovery->pending--;
    if (completion->status != MCOMP_WRONG_NODE)
        record_failure(discovery, completion->error);
}

static enum mcomp_status discover_other_nodes(struct discovery *discovery)
{
    keep_given_addresses(discovery);
    if (discovery->status != MCOMP_OK)
        return discovery->status;
    discovery->probes = calloc(discovery->nodes, sizeof *discovery->probes);
    if (!discovery->probes)
        return error_memory(discovery->error);
    for (uint32_t i = 0; i < discovery->nodes; i++) {
        struct owner_probe *probe = &discovery->probes[i];
        struct submission to = {.kind = WIRE_OP_STATUS, .node = discovery->first, .query = &probe->query};
        if (discovery->node[i].port)
            continue;
        probe->read = (Mcomp__V1__Read)MCOMP__V1__READ__INIT;
        probe->read.address = i * discovery->segment_size;
        probe->read.length = 1;
        /* submitted as a status query, so that a reply with data counts as invalid */
        probe->query = query_create(WIRE_OP_STATUS, &probe->read, NULL, NULL);
        probe->query.request.op_case = MCOMP__V1__REQUEST__OP_READ;
        enum mcomp_status status =
            submit_async(discovery->queue, &to, MCOMP_TIMEOUT_DEFAULT, on_probe_done, discovery, discovery->error);
        if (status != MCOMP_OK)
            return status;
        discovery->pending++;
    }
    while (discovery->pending > 0)
        (void)mcomp_queue_run(discovery->queue, -1);
    for (uint32_t i = 0; i < discovery->nodes && discovery->status == MCOMP_OK; i++)
        if (!discovery->node[i].port)
            return error_set(discovery->error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                             "%s does not say where node %" PRIu32 " is",
                             discovery->grid->config.node[discovery->first].address.text, i);
    return discovery->status;
}

/* ---- generating configurations ---- */

/** Returns the path of the CA certificate, or NULL if the grid does not use TLS. */
static const char *find_ca_path(const struct url *url)
{
    const char *ca = url->ca ? url->ca : getenv("MCOMP_CA");
    return ca && *ca ? ca : NULL;
}

/** Determines the grid's name from the connection string, or else from the client's certificate. */
static enum mcomp_status find_grid_name(const struct url *url, char name[GRID_NAME_BYTES_MAX + 1],
                                        struct mcomp_error *error)
{
    const char *cert = url->cert ? url->cert : getenv("MCOMP_CERT");
    struct certificate_info info;
    struct err err;
    if (url->grid) {
        memcpy(name, url->grid, strlen(url->grid) + 1);
        return MCOMP_OK;
    }
    if (!cert || !*cert)
        return error_set(error, MCOMP_UNAUTHENTICATED, 0, MCOMP_NO_NODE,
                         "MCOMP_CA is set, but MCOMP_CERT is not: name the files of your certificate in "
                         "MCOMP_CERT and MCOMP_KEY");
    if (certificate_inspect(cert, find_ca_path(url), "", &info, &err) != MCOMP_OK)
        return error_from(error, MCOMP_NO_NODE, &err);
    if (info.identity.role == IDENTITY_NONE)
        return error_set(error, MCOMP_UNAUTHENTICATED, 0, MCOMP_NO_NODE,
                         "%s is not a certificate for a grid: make one with 'mcomp cert user NAME'", cert);
    memcpy(name, info.identity.grid, sizeof info.identity.grid);
    return MCOMP_OK;
}

static enum mcomp_status write_address_config(FILE *out, const char *addresses, struct mcomp_error *error)
{
    struct config_endpoint endpoint;
    struct err err;
    char text[sizeof endpoint.text + 1];
    uint32_t count = 0;
    for (const char *at = addresses + strspn(addresses, ADDRESS_SEPARATORS); *at;
         at += strspn(at, ADDRESS_SEPARATORS)) {
        size_t bytes = strcspn(at, ADDRESS_SEPARATORS);
        snprintf(text, sizeof text, "%.*s", (int)bytes, at);
        if (endpoint_parse(&endpoint, text, &err) != MCOMP_OK)
            return error_from(error, MCOMP_NO_NODE, &err);
        fprintf(out, "node %" PRIu32 " { address = \"%s\" }\n", count++, text);
        at += bytes;
    }
    fprintf(out, "nodes = %" PRIu32 "\n", count);
    return count ? MCOMP_OK
                 : error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                             "no address of a node is given: write HOST:PORT");
}

/** Opens a temporary handle that treats each given address as one node. */
static enum mcomp_status open_bootstrap_handle(struct discovery *discovery, const struct url *url,
                                               const struct mcomp_options *options)
{
    char name[GRID_NAME_BYTES_MAX + 1] = "unknown", *text = NULL;
    size_t bytes;
    bool secure = find_ca_path(url);
    struct mcomp_options effective = options ? *options : (struct mcomp_options){0};
    effective.remote_only = 1;
    effective.same_memory = 0;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return error_memory(discovery->error);
    enum mcomp_status status = write_address_config(out, url->addresses, discovery->error);
    if (status == MCOMP_OK && secure)
        status = find_grid_name(url, name, discovery->error);
    fprintf(out, "grid = \"%s\"\nsegment_size = %u\n%s", name, PAGE_BYTES, secure ? "security { }\n" : "");
    if (fclose(out) != 0 && status == MCOMP_OK)
        status = error_memory(discovery->error);
    if (status == MCOMP_OK)
        status = grid_open(&discovery->grid, &(struct grid_source){"the addresses", text, url}, &effective,
                           discovery->error);
    free(text);
    if (status != MCOMP_OK)
        return status;
    discovery->grid->unix_sockets = false;
    discovery->grid->discovery = discovery;
    discovery->grid->on_discovery_response = handle_response;
    return mcomp_queue_open(discovery->grid, &discovery->queue, discovery->error);
}

static enum mcomp_status write_config(const struct discovery *discovery, char **text)
{
    size_t bytes;
    FILE *out = open_memstream(text, &bytes);
    if (!out)
        return error_memory(discovery->error);
    fprintf(out,
            "grid = \"%s\"\nsegment_size = %" PRIu64 "\nnodes = %" PRIu32 "\nserver { max_message = %" PRIu64 " }\n%s",
            discovery->name, discovery->segment_size, discovery->initial_nodes, discovery->max_message,
            discovery->grid->security ? "security { }\n" : "");
    if (discovery->second[0].port)
        fputs("copies = 2\n", out);
    for (uint32_t i = 0; i < discovery->nodes; i++) {
        fprintf(out, "%s %" PRIu32 " { address = \"%s\"", i < discovery->initial_nodes ? "node" : "added_node", i,
                discovery->node[i].text);
        if (discovery->second[i].port)
            fprintf(out, "  second_address = \"%s\"", discovery->second[i].text);
        fputs(" }\n", out);
    }
    if (fclose(out) == 0)
        return MCOMP_OK;
    free(*text);
    return error_memory(discovery->error);
}

enum mcomp_status discover_config(const struct url *url, const struct mcomp_options *options, char **text,
                                  struct mcomp_error *error)
{
    struct discovery *discovery = calloc(1, sizeof *discovery);
    if (!discovery)
        return error_memory(error);
    discovery->error = error;
    enum mcomp_status status = open_bootstrap_handle(discovery, url, options);
    if (status == MCOMP_OK)
        status = contact_first_node(discovery);
    if (status == MCOMP_OK)
        status = check_grid_name(discovery, url->grid);
    if (status == MCOMP_OK)
        status = discover_other_nodes(discovery);
    if (status == MCOMP_OK)
        status = write_config(discovery, text);
    mcomp_queue_close(discovery->queue);
    mcomp_close(discovery->grid);
    free(discovery->probes);
    free(discovery);
    return status;
}
