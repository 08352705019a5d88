/* SPDX-License-Identifier: Apache-2.0 */
/** Admission checks for requests that arrive before Hello, above max_connections, or during shutdown. */

#include <string.h>

#include "copies.pb-c.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"
#include "server/join/responder.h"
#include "server/recovery/survey.h"
#include "server/request/admission.h"

#define REFUSAL_PAUSE_NS 2000000u /* Requests closer together than this count as one pipelined batch. */

const char *conn_stopping_text(const struct conn *conn)
{
    return conn->displaced
               ? "the node has reached max_connections, and this user has the most: another user needs this connection"
               : NODE_STOPPING_TEXT;
}

/** Returns true if the request opens another server's connection to the council, or is about adding a node. */
static bool is_from_peer(const struct request *request)
{
    Mcomp__Copies__V1__Request *found =
        mcomp__copies__v1__request__unpack(NULL, (size_t)(request->end - request->body), request->body);
    bool matches = found && (found->op_case == MCOMP__COPIES__V1__REQUEST__OP_ASK ||
                             found->op_case == MCOMP__COPIES__V1__REQUEST__OP_JOIN ||
                             found->op_case == MCOMP__COPIES__V1__REQUEST__OP_JOIN_NODE);
    mcomp__copies__v1__request__free_unpacked(found, NULL);
    return matches;
}

/** Returns true for the Hello of a server's own client, such as the region service. With TLS, its certificate has
 *  already given it a reserved connection. */
static bool is_from_server(const struct conn *conn, const struct request *request)
{
    return !conn->rights && request->is_valid && request->message.op == WIRE_OP_HELLO &&
           strncmp(request->message.full->hello->client, SURVEY_CLIENT_PREFIX, strlen(SURVEY_CLIENT_PREFIX)) == 0;
}

static bool close_with_error(struct conn *conn, const struct request *request, enum mcomp_status status,
                             const char *text)
{
    conn_answer_error(conn, &request->message, status, text);
    conn->state = CONN_CLOSING;
    return false;
}

/** Refuses the connection as the acceptor does: with id 0, which makes a client close its spare connections, and
 * without counting a failed request. */
static void refuse_excess(struct conn *conn)
{
    struct server *server = conn->io->server;
    uint8_t *out = conn_reserve(conn, REPLY_SMALL_BYTES);
    if (out)
        conn_commit(conn, reply_put_error_for(&server->node, &conn->caller, out, &(struct wire_request){0},
                                              MCOMP_RESOURCE_EXHAUSTED, SERVER_FULL_TEXT));
    atomic_fetch_add(&server->refused, 1);
    tenants_record_refusal(&server->tenants);
    conn->state = CONN_CLOSING;
}

/** Checks that the first request on a Unix socket is a Hello with the key that the node sends over TCP. */
static bool check_unix_key(struct conn *conn, const struct request *request)
{
    const struct wire_request *message = &request->message;
    conn->unproven = !request->is_valid || message->op != WIRE_OP_HELLO ||
                     message->full->hello->unix_key != conn->io->server->node.unix_key;
    if (conn->unproven)
        return close_with_error(
            conn, request, MCOMP_UNAUTHENTICATED,
            "the first request on a Unix socket must be Hello with the unix_key that the node sends over TCP");
    return true;
}

static bool admit_first_request(struct conn *conn, const struct request *request)
{
    const struct server *server = conn->io->server;
    struct err err;
    if (!request->is_valid && is_tls_client_hello(request->body, (size_t)(request->end - request->body))) {
        conn_log(conn, MCOMP_UNAUTHENTICATED, "hello", CHANNEL_NO_TLS_TEXT);
        return close_with_error(conn, request, MCOMP_UNAUTHENTICATED, CHANNEL_NO_TLS_TEXT);
    }
    if (request->is_valid && admission_validate(&server->node, &conn->caller, &request->message, &err) != MCOMP_OK &&
        (server->council ? is_from_peer(request)
                         : join_is_request(request->body, (size_t)(request->end - request->body)))) {
        conn->state = CONN_LEAVING;
        return false;
    }
    return true;
}

bool conn_admit(struct conn *conn, const struct request *request)
{
    if (conn->unproven && !check_unix_key(conn, request))
        return false;
    if (conn->excess && !is_from_peer(request)) /* max_connections applies to ordinary clients */
        conn->excess =
            !is_from_server(conn, request) && !tenants_evict_for(&conn->io->server->tenants, conn->caller.tenant);
    if (conn->excess && !is_from_peer(request)) {
        refuse_excess(conn);
        return false;
    }
    if (conn->refusing && request->is_valid && !(server_operations[request->message.op].flags & OP_DURING_SHUTDOWN)) {
        conn->refusals += conn->received_ns > conn->refused_ns + REFUSAL_PAUSE_NS;
        conn->refused_ns = conn->received_ns;
        conn_answer_error(conn, &request->message, MCOMP_UNAVAILABLE, conn_stopping_text(conn));
        if (request->message.op == WIRE_OP_IMPERSONATE)
            conn->state = CONN_CLOSING;
        return false;
    }
    return conn->caller.hello_done || admit_first_request(conn, request);
}

/* ---- rights ---- */

void conn_set_rights(struct conn *conn, struct rights *rights)
{
    conn->rights = rights;
    conn->caller.rights = conn->caller.held_rights = rights;
    conn->caller.has_patterns = rights_have_patterns(rights);
    conn->caller.owner = rights ? rights->owner : 0;
    conn->caller.may_monitor = !rights || rights->privileges & MAY_MONITOR;
    conn->caller.is_node = rights && rights->privileges & MAY_BE_NODE;
}

bool conn_refresh_rights(struct conn *conn)
{
    struct rights *rights = NULL;
    struct err err;
    if (!rights_are_stale(conn->rights))
        return true;
    /* The certificate is checked last, so that a later change of the CA makes the new rights stale. */
    if (rights_renew(&rights, conn->rights, &err) != MCOMP_OK ||
        channel_recheck_peer(&conn->channel, &err) != MCOMP_OK) {
        rights_free(rights);
        conn_log(conn, err.code, "close", err.text);
        atomic_fetch_add(&conn->revocations, 1);
        conn->broken = true;
        return false;
    }
    if (!rights_include(rights, conn->rights))
        /* waiting requests were authorized by the old rights and must be retried */
        atomic_fetch_add(&conn->revocations, 1);
    rights_free(conn->rights);
    conn_set_rights(conn, rights);
    return true;
}
