/* SPDX-License-Identifier: Apache-2.0 */
/** One node tells all but the addresses of the others, and those come with the refusals of reads that belong to them. */
#include "client/conn/discover.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/submit.h"
#include "config/endpoint.h"
#include "net/tls/issue.h"

#define BETWEEN ", \t\n" /* addresses */

/** A question to a node for bytes that another one has. */
struct question {
    Mcomp__V1__Read read;
    struct query query;
};

struct discovery {
    struct mcomp *grid;        /* owned */
    struct mcomp_queue *queue; /* owned */
    Mcomp__V1__StatusQuery wanted;
    struct query greeting;
    struct question *questions; /* owned; by node */
    size_t left;                /* of these */
    struct mcomp_error *error; /* caller's; may be NULL */
    enum mcomp_status status;  /* of the first failure, which is in error */

    char name[GRID_NAME_BYTES_MAX + 1];
    uint64_t segment_size, max_message;
    uint32_t nodes; /* 0: none has answered yet */
    uint32_t first; /* number of the address where one has */
    struct config_endpoint node[GRID_NODES_MAX]; /* port 0: unknown */
    struct config_endpoint second[GRID_NODES_MAX]; /* their second processes; port 0: there is none */
};

/* ---- what nodes tell ---- */

/** What is no address counts as none. */
static void take_address(struct config_endpoint *endpoint, const char *text)
{
    if (endpoint_parse(endpoint, text, NULL) != MCOMP_OK)
        endpoint->port = 0;
}

/** What the node at address `number` says of itself. The first one counts. Errors: FAILED_PRECONDITION, INVALID_ARGUMENT. */
static enum mcomp_status take_hello(struct discovery *discovery, uint32_t number, const Mcomp__V1__HelloResult *result, struct err *err)
{
    const struct config *given = &discovery->grid->config;
    if (result->nodes == 0 || result->nodes > GRID_NODES_MAX || result->node >= result->nodes || result->max_message < MESSAGE_BYTES_MIN ||
        strlen(result->grid) > GRID_NAME_BYTES_MAX || strpbrk(result->grid, "\"\\\r\n"))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it says that it is node %" PRIu32 " of %" PRIu32 ", and this client does not understand the rest",
                       result->node, result->nodes);
    if (discovery->nodes)
        return MCOMP_OK;
    bool all = given->nodes == result->nodes, twofold = result->second_address[0] != 0;
    if (all && result->node != number)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "it is node %" PRIu32 ": give the addresses of all nodes in their order, or that of one node",
                       result->node);
    memcpy(discovery->name, result->grid, strlen(result->grid) + 1);
    discovery->segment_size = result->segment_size;
    discovery->max_message = result->max_message;
    discovery->nodes = result->nodes;
    discovery->first = number;
    if (twofold) { /* which of the two was given, if any, is of no interest */
        take_address(&discovery->node[result->node], result->address);
        take_address(&discovery->second[result->node], result->second_address);
        return MCOMP_OK;
    }
    for (uint32_t i = 0; all && i < given->nodes; i++)
        discovery->node[i] = given->node[i].address;
    discovery->node[result->node] = given->node[number].address;
    return MCOMP_OK;
}

/** The node that has the bytes which another one refused to read. */
static void take_owner(struct discovery *discovery, const Mcomp__V1__WrongNode *owner)
{
    if (owner->node >= discovery->nodes)
        return;
    take_address(&discovery->node[owner->node], owner->address);
    take_address(&discovery->second[owner->node], owner->second_address);
}

/** The process at address `number` does not serve its node, and says where both processes of that node are: the other one is tried next. */
static void take_partner(struct discovery *discovery, uint32_t number, const Mcomp__V1__WrongNode *processes)
{
    struct config_endpoint *tried = &discovery->grid->config.node[number].address, other;
    take_address(&other, strcmp(tried->text, processes->second_address) == 0 ? processes->address : processes->second_address);
    if (other.port)
        *tried = other;
}

static enum mcomp_status learn(const struct conn *conn, const struct wire_response *response, struct err *err)
{
    struct discovery *discovery = conn->queue->grid->discovery;
    const Mcomp__V1__Response *full = response->full;
    if (response->status == MCOMP_OK)
        return take_hello(discovery, conn->node, full->hello, err);
    if (full && full->result_case == MCOMP__V1__RESPONSE__RESULT_WRONG_NODE && response->status == MCOMP_WRONG_NODE)
        take_owner(discovery, full->wrong_node);
    else if (full && full->result_case == MCOMP__V1__RESPONSE__RESULT_WRONG_NODE)
        take_partner(discovery, conn->node, full->wrong_node);
    return MCOMP_OK;
}

/* ---- asking ---- */

/** Numbers of nodes say nothing as long as only addresses are known. */
static void fail(struct discovery *discovery, const struct mcomp_error *why)
{
    char prefix[CONFIG_HOST_BYTES + 32];
    if (discovery->status != MCOMP_OK)
        return;
    discovery->status = why->status;
    if (!discovery->error)
        return;
    if (why->status == MCOMP_UNAUTHENTICATED && !discovery->grid->security) {
        error_set(discovery->error, why->status, 0, MCOMP_NO_NODE, "this grid accepts only connections with TLS: name the authority's certificate in MCOMP_CA, "
                  "and the files of yours in MCOMP_CERT and MCOMP_KEY");
        return;
    }
    const char *address = why->node < discovery->grid->config.nodes ? discovery->grid->config.node[why->node].address.text : "";
    size_t bytes = (size_t)snprintf(prefix, sizeof prefix, "node %" PRIu32 " (%s): ", why->node, address);
    bool named = strncmp(why->text, prefix, bytes) == 0;
    error_set(discovery->error, why->status, why->sys_errno, MCOMP_NO_NODE, "%s%s%s", named ? address : "", named ? ": " : "",
              named ? why->text + bytes : why->text);
}

static void greeted(void *arg, const struct mcomp_completion *completion)
{
    if (completion->status != MCOMP_OK && completion->status != MCOMP_CANCELLED)
        fail(arg, completion->error);
}

/** Until a node has said Hello. */
static enum mcomp_status greet(struct discovery *discovery)
{
    discovery->wanted = (Mcomp__V1__StatusQuery)MCOMP__V1__STATUS_QUERY__INIT;
    discovery->greeting = query_of(WIRE_OP_STATUS, &discovery->wanted, NULL, NULL);
    for (uint32_t i = 0; i < discovery->grid->config.nodes; i++) {
        struct submission to = {.kind = WIRE_OP_STATUS, .node = i, .query = &discovery->greeting};
        enum mcomp_status status = submit_later(discovery->queue, &to, MCOMP_TIMEOUT_DEFAULT, greeted, discovery, discovery->error);
        if (status != MCOMP_OK)
            return status;
    }
    while (!discovery->nodes && mcomp_queue_pending(discovery->queue) > 0)
        (void)mcomp_queue_run(discovery->queue, -1);
    mcomp_queue_cancel(discovery->queue); /* nobody waits for the others */
    if (!discovery->nodes)
        return discovery->status;
    discovery->status = MCOMP_OK; /* whatever became of others */
    return MCOMP_OK;
}

static enum mcomp_status check_name(const struct discovery *discovery, const char *wanted)
{
    if (!wanted || strcmp(wanted, discovery->name) == 0)
        return MCOMP_OK;
    return error_set(discovery->error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                     "the connection string names grid \"%s\", and the nodes belong to grid \"%s\"", wanted, discovery->name);
}

static void answered(void *arg, const struct mcomp_completion *completion)
{
    struct discovery *discovery = arg;
    discovery->left--;
    if (completion->status != MCOMP_WRONG_NODE)
        fail(discovery, completion->error);
}

static enum mcomp_status find_others(struct discovery *discovery)
{
    discovery->questions = calloc(discovery->nodes, sizeof *discovery->questions);
    if (!discovery->questions)
        return error_memory(discovery->error);
    for (uint32_t i = 0; i < discovery->nodes; i++) {
        struct question *question = &discovery->questions[i];
        struct submission to = {.kind = WIRE_OP_STATUS, .node = discovery->first, .query = &question->query};
        if (discovery->node[i].port)
            continue;
        question->read = (Mcomp__V1__Read)MCOMP__V1__READ__INIT;
        question->read.address = i * discovery->segment_size;
        question->read.length = 1;
        question->query = query_of(WIRE_OP_STATUS, &question->read, NULL, NULL); /* so that bytes, which the node has not got, would make no sense */
        question->query.request.op_case = MCOMP__V1__REQUEST__OP_READ;
        enum mcomp_status status = submit_later(discovery->queue, &to, MCOMP_TIMEOUT_DEFAULT, answered, discovery, discovery->error);
        if (status != MCOMP_OK)
            return status;
        discovery->left++;
    }
    while (discovery->left > 0)
        (void)mcomp_queue_run(discovery->queue, -1);
    for (uint32_t i = 0; i < discovery->nodes && discovery->status == MCOMP_OK; i++)
        if (!discovery->node[i].port)
            return error_set(discovery->error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE, "%s does not say where node %" PRIu32 " is",
                             discovery->grid->config.node[discovery->first].address.text, i);
    return discovery->status;
}

/* ---- configurations ---- */

/** The file with the certificate of the grid's authority. NULL: the grid is not secured. */
static const char *find_authority(const struct url *url)
{
    const char *ca = url->ca ? url->ca : getenv("MCOMP_CA");
    return ca && *ca ? ca : NULL;
}

/** The name of the grid, or of the one that the client's certificate is for. */
static enum mcomp_status find_name(const struct url *url, char name[GRID_NAME_BYTES_MAX + 1], struct mcomp_error *error)
{
    const char *cert = url->cert ? url->cert : getenv("MCOMP_CERT");
    struct issue_facts facts;
    struct err err;
    if (url->grid) {
        memcpy(name, url->grid, strlen(url->grid) + 1);
        return MCOMP_OK;
    }
    if (!cert || !*cert)
        return error_set(error, MCOMP_UNAUTHENTICATED, 0, MCOMP_NO_NODE, "MCOMP_CA is set, but MCOMP_CERT is not: name the files of your certificate in "
                         "MCOMP_CERT and MCOMP_KEY");
    if (issue_look(cert, find_authority(url), "", &facts, &err) != MCOMP_OK)
        return error_from(error, MCOMP_NO_NODE, &err);
    if (facts.identity.role == IDENTITY_NONE)
        return error_set(error, MCOMP_UNAUTHENTICATED, 0, MCOMP_NO_NODE, "%s is not a certificate for a grid: make one with 'mcomp cert user NAME'", cert);
    memcpy(name, facts.identity.grid, sizeof facts.identity.grid);
    return MCOMP_OK;
}

static enum mcomp_status put_addresses(FILE *out, const char *addresses, struct mcomp_error *error)
{
    struct config_endpoint endpoint;
    struct err err;
    char text[sizeof endpoint.text + 1];
    uint32_t count = 0;
    for (const char *at = addresses + strspn(addresses, BETWEEN); *at; at += strspn(at, BETWEEN)) {
        size_t bytes = strcspn(at, BETWEEN);
        snprintf(text, sizeof text, "%.*s", (int)bytes, at);
        if (endpoint_parse(&endpoint, text, &err) != MCOMP_OK)
            return error_from(error, MCOMP_NO_NODE, &err);
        fprintf(out, "node %" PRIu32 " { address = \"%s\" }\n", count++, text);
        at += bytes;
    }
    fprintf(out, "nodes = %" PRIu32 "\n", count);
    return count ? MCOMP_OK : error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "no address of a node is given: write HOST:PORT");
}

/** A handle for which each address is a node. */
static enum mcomp_status open_asking(struct discovery *discovery, const struct url *url, const struct mcomp_options *options)
{
    char name[GRID_NAME_BYTES_MAX + 1] = "unknown", *text = NULL;
    size_t bytes;
    bool secure = find_authority(url);
    struct mcomp_options own = options ? *options : (struct mcomp_options){0};
    own.remote_only = 1;
    own.same_memory = 0;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return error_memory(discovery->error);
    enum mcomp_status status = put_addresses(out, url->addresses, discovery->error);
    if (status == MCOMP_OK && secure)
        status = find_name(url, name, discovery->error);
    fprintf(out, "grid = \"%s\"\nsegment_size = %u\n%s", name, PAGE_BYTES, secure ? "security { }\n" : "");
    if (fclose(out) != 0 && status == MCOMP_OK)
        status = error_memory(discovery->error);
    if (status == MCOMP_OK)
        status = grid_open(&discovery->grid, &(struct grid_source){"the addresses", text, url}, &own, discovery->error);
    free(text);
    if (status != MCOMP_OK)
        return status;
    discovery->grid->unix_sockets = false;
    discovery->grid->discovery = discovery;
    discovery->grid->learn = learn;
    return mcomp_queue_open(discovery->grid, &discovery->queue, discovery->error);
}

static enum mcomp_status put_config(const struct discovery *discovery, char **text)
{
    size_t bytes;
    FILE *out = open_memstream(text, &bytes);
    if (!out)
        return error_memory(discovery->error);
    fprintf(out, "grid = \"%s\"\nsegment_size = %" PRIu64 "\nnodes = %" PRIu32 "\nserver { max_message = %" PRIu64 " }\n%s", discovery->name,
            discovery->segment_size, discovery->nodes, discovery->max_message, discovery->grid->security ? "security { }\n" : "");
    if (discovery->second[0].port)
        fputs("copies = 2\n", out);
    for (uint32_t i = 0; i < discovery->nodes; i++) {
        fprintf(out, "node %" PRIu32 " { address = \"%s\"", i, discovery->node[i].text);
        if (discovery->second[i].port)
            fprintf(out, "  second_address = \"%s\"", discovery->second[i].text);
        fputs(" }\n", out);
    }
    if (fclose(out) == 0)
        return MCOMP_OK;
    free(*text);
    return error_memory(discovery->error);
}

enum mcomp_status discover(const struct url *url, const struct mcomp_options *options, char **text, struct mcomp_error *error)
{
    struct discovery *discovery = calloc(1, sizeof *discovery);
    if (!discovery)
        return error_memory(error);
    discovery->error = error;
    enum mcomp_status status = open_asking(discovery, url, options);
    if (status == MCOMP_OK)
        status = greet(discovery);
    if (status == MCOMP_OK)
        status = check_name(discovery, url->grid);
    if (status == MCOMP_OK)
        status = find_others(discovery);
    if (status == MCOMP_OK)
        status = put_config(discovery, text);
    mcomp_queue_close(discovery->queue);
    mcomp_close(discovery->grid);
    free(discovery->questions);
    free(discovery);
    return status;
}
