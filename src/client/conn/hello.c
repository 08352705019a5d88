/* SPDX-License-Identifier: Apache-2.0 */
/** Hello, the first request on a connection, and Impersonate, the second one of a per-user client. */
#include "client/conn/connect.h"

#include <fnmatch.h>
#include <inttypes.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "client/conn/grid_check.h"
#include "client/conn/send.h"
#include "client/impersonation.h"

#define PROTOCOL_VERSION 1u
#define OLD_SERVERS "mcomp*/0.[0-8].*" /* values of HelloResult.server; these servers would ignore fields that they do not know */

void hello_send(struct conn *conn, uint64_t unix_key)
{
    const struct mcomp *grid = conn->queue->grid;
    Mcomp__V1__Hello hello = MCOMP__V1__HELLO__INIT;
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    hello.protocol_version = PROTOCOL_VERSION;
    hello.grid = (char *)grid->config.grid; /* not changed */
    hello.segment_size = grid->config.segment_size;
    hello.nodes = grid->config.nodes;
    hello.node_plus_one = conn->node + 1;
    if (grid->discovery) { /* nodes refuse wrong values, but not missing ones */
        hello.grid = (char *)"";
        hello.segment_size = hello.nodes = hello.node_plus_one = 0;
    }
    hello.client = (char *)grid->client_name;
    hello.program = (char *)grid->program;
    hello.library = (char *)GRID_LIBRARY;
    hello.process_id = (uint64_t)getpid();
    hello.takes_farewell = true;
    hello.supports_growth = true;
    hello.protect_structures = grid->protect_structures;
    hello.observer = grid->is_observer;
    hello.overwrites_directory = !grid->protect_structures;
    hello.unix_key = unix_key;
    hello.end_use = (Mcomp__V1__EndUse)grid->end_use;
    request.id = ID_HELLO;
    request.timeout_ms = grid->connect_timeout_ms;
    request.op_case = MCOMP__V1__REQUEST__OP_HELLO;
    request.hello = &hello;
    conn_send_first(conn, &request);
}

/** The node has the same configuration as this client. */
static enum mcomp_status check(const struct conn *conn, const Mcomp__V1__HelloResult *result, struct err *err)
{
    const struct config *config = &conn->queue->grid->config;
    if (result->protocol_version != PROTOCOL_VERSION)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node uses protocol version %" PRIu32 ", this client uses %u", result->protocol_version,
                       PROTOCOL_VERSION);
    if (strcmp(result->grid, config->grid) != 0) {
        char quoted[TEXT_QUOTE_BYTES];
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node's grid is %s, this client's is \"%s\"", text_quote(result->grid, quoted), config->grid);
    }
    if (result->segment_size != config->segment_size)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node's segment_size is %" PRIu64 ", this client's is %" PRIu64, result->segment_size,
                       config->segment_size);
    if (result->nodes != config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node's mcomp.cfg has %" PRIu32 " nodes, this client's has %" PRIu32, result->nodes, config->nodes);
    if (result->node != conn->node)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "this address belongs to node %" PRIu32 ", not to node %" PRIu32, result->node, conn->node);
    if (result->max_message < MESSAGE_BYTES_MIN)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node's max_message is %" PRIu64 ", less than the minimum of %u", result->max_message,
                       MESSAGE_BYTES_MIN);
    return MCOMP_OK;
}

/** With the option same_memory: the node has the memory that it had when this handle first reached it. */
static enum mcomp_status check_memory(const struct conn *conn, const Mcomp__V1__HelloResult *result, struct err *err)
{
    _Atomic uint64_t *ids = conn->queue->grid->segment_ids;
    uint64_t known = 0;
    if (!ids || atomic_compare_exchange_strong(&ids[conn->node], &known, result->segment_id) || known == result->segment_id)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION, "it has lost its memory since we first reached it, and all that was written there");
}

enum hello_verdict hello_validate(struct conn *conn, const struct wire_response *response)
{
    const struct mcomp *grid = conn->queue->grid;
    struct err *why = &conn->fault;
    if (response->id != ID_HELLO || (response->status == MCOMP_OK && (response->result != WIRE_OP_HELLO || conn_has_partial_frame(conn)))) {
        (void)conn_set_fault(conn, "the first response does not match Hello");
        return HELLO_INVALID;
    }
    if (response->status != MCOMP_OK)
        conn_response_error(response, why);
    if (grid->discovery && grid->on_discovery_response(conn, response, why) != MCOMP_OK)
        return HELLO_REFUSED;
    if (response->status == MCOMP_RESOURCE_EXHAUSTED || response->status == MCOMP_UNAVAILABLE)
        return HELLO_RETRY_LATER;
    if (response->status != MCOMP_OK)
        return HELLO_REFUSED;
    const Mcomp__V1__HelloResult *result = response->full->hello;
    if (fnmatch(OLD_SERVERS, result->server, 0) == 0) {
        err_set(why, MCOMP_FAILED_PRECONDITION, "the server is older than mcomp 0.9: upgrade the servers first");
        return HELLO_REFUSED;
    }
    conn->max_message = conn->max_response = result->max_message;
    if (grid->discovery)
        return HELLO_ACCEPTED;
    if (check(conn, result, why) != MCOMP_OK) {
        err_wrap(why, why->code, "configurations differ");
        return HELLO_REFUSED;
    }
    if (grid_check_admit(grid->grid_check, result, conn_is_to_second_process(conn), why) != MCOMP_OK)
        return why->code == MCOMP_UNAVAILABLE ? HELLO_RETRY_LATER : HELLO_REFUSED;
    uint32_t listed = config_listed_nodes(&grid->config);
    config_raise_node_count(&grid->config, result->node_count < listed ? result->node_count : listed);
    bool migrates = result->migration == MCOMP__V1__MIGRATION_MODE__MIGRATION_MODE_FULL;
    atomic_store_explicit(&conn->queue->grid->migrates[conn->node], migrates, memory_order_relaxed);
    if (result->max_message > grid->config.server.max_message)
        conn->max_message = grid->config.server.max_message;
    return check_memory(conn, result, why) == MCOMP_OK ? HELLO_ACCEPTED : HELLO_REFUSED;
}

void hello_send_impersonate(struct conn *conn)
{
    struct impersonation *user = conn->queue->grid->impersonation;
    Mcomp__V1__Impersonate impersonate = MCOMP__V1__IMPERSONATE__INIT;
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    impersonate.identity = user->identity;
    impersonate.serial = user->serial;
    impersonate.expiry_s = user->expiry_s;
    request.id = ID_HELLO;
    request.op_case = MCOMP__V1__REQUEST__OP_IMPERSONATE;
    request.impersonate = &impersonate;
    conn_send_first(conn, &request);
}

enum hello_verdict hello_validate_impersonate(struct conn *conn, const struct wire_response *response)
{
    if (response->id != ID_HELLO || (response->status == MCOMP_OK && response->result != WIRE_OP_IMPERSONATE)) {
        (void)conn_set_fault(conn, "the second response does not match Impersonate");
        return HELLO_INVALID;
    }
    if (response->status == MCOMP_OK)
        return HELLO_ACCEPTED;
    conn_response_error(response, &conn->fault);
    return response->status == MCOMP_RESOURCE_EXHAUSTED || response->status == MCOMP_UNAVAILABLE ? HELLO_RETRY_LATER : HELLO_REFUSED;
}
