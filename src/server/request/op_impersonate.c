/* SPDX-License-Identifier: Apache-2.0 */
/** Impersonate: turns a gateway's connection into a connection of its caller. It runs on the connection's I/O thread,
 *  which closes it after a refusal. */
#include "server/request/execute.h"

#include "net/daemon/oplog_line.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"

/** Returns true if the connection has sent nothing but Hello, so that nothing was obtained with the node's rights or is
 *  counted against its tenant. */
static bool is_unused(const struct conn *conn)
{
    const stat_counter *count = conn->user.traffic.count;
    uint64_t answered =
        stat_get(&count[TRAFFIC_READS]) + stat_get(&count[TRAFFIC_WRITES]) + stat_get(&count[TRAFFIC_OTHERS]);
    return answered == 1 && conn->kept == 0 && !conn->watches && !conn->contact.number;
}

/** Gives the connection the user's rights, which it takes over, and the user's name in lists and logs. */
static void switch_user(struct conn *conn, struct rights *rights)
{
    struct oplog_client *client = &conn->caller.client;
    rights_free(conn->rights);
    conn_set_rights(conn, rights);
    client->who = rights ? connected_users_assign_number(&rights->identity) : 0;
    client->via = rights ? (uint16_t)(VIA_NODE_0 + rights->via.node) : VIA_UNKNOWN_NODE;
    connected_users_reassign(&conn->user, client);
    conn->caller.connection = conn->user.connection;
}

static enum mcomp_status impersonate(struct conn *conn, const Mcomp__V1__Impersonate *request, struct err *err)
{
    struct server *server = conn->io->server;
    struct rights *rights;
    if (!is_unused(conn))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "Impersonate must directly follow Hello");
    if (conn->stopping)
        return err_set(err, MCOMP_UNAVAILABLE, "%s", conn_stopping_text(conn));
    enum mcomp_status status =
        rights_impersonate(&rights, conn->rights, request->identity, request->serial, request->expiry_s, err);
    if (status != MCOMP_OK)
        return status;
    if (channel_recheck_peer(&conn->channel, err) != MCOMP_OK) { /* fresh rights would hide a change of the CA */
        rights_free(rights);
        return err->code;
    }
    switch_user(conn, rights);
    if (!rights)
        return MCOMP_OK; /* without TLS, the tenant is the peer's address */
    struct tenant *tenant = tenants_acquire_user(&server->tenants, &rights->identity);
    if (!tenant)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    if (conn_change_tenant(conn, tenant))
        return MCOMP_OK;
    tenants_record_refusal(&conn->io->server->tenants);
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED, SERVER_FULL_TEXT);
}

enum execute_result run_impersonate(const struct executor *executor, const struct wire_request *request,
                                    struct reply *reply)
{
    struct conn *conn = reply->caller->conn;
    Mcomp__V1__ImpersonateResult result = MCOMP__V1__IMPERSONATE_RESULT__INIT;
    struct err err;
    MC_ASSERT(!executor->may_sleep);
    enum mcomp_status status = impersonate(conn, request->full->impersonate, &err);
    if (conn->rights && executor->node->oplog)
        oplog_event(executor->node->oplog, status == MCOMP_OK ? OPLOG_LOG_IN : OPLOG_REFUSE, &conn->caller.client,
                    status);
    if (status == MCOMP_OK)
        return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_IMPERSONATE, &result);
    atomic_fetch_add(&conn->io->server->refused, 1);
    return reply_fail(executor->node, request, reply, status, err.text);
}
