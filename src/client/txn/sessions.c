/* SPDX-License-Identifier: Apache-2.0 */
#include "client/txn/sessions.h"

#include <stdlib.h>

#include "client/conn/connect.h"
#include "client/conn/send.h"
#include "client/op.h"

void session_free(struct session *session)
{
    struct session **at = &session->conn->sessions.first;
    while (*at != session)
        at = &(*at)->next;
    *at = session->next;
    if (session->conn->sessions.recent == session)
        session->conn->sessions.recent = NULL;
    free(session);
}

static void reset_lanes(struct session *session)
{
    session->free_lanes = NULL;
    for (uint8_t i = LANES; i-- > 0;) {
        struct lane *lane = &session->lanes[i];
        *lane = (struct lane){.session = session, .next_free = session->free_lanes, .number = i};
        session->free_lanes = lane;
    }
}

/* ---- opening ---- */

static const struct role role_session;

/** Sends OpenSession with the session's client id. Returns false if out of memory. */
static bool send_open_session(struct session *session)
{
    struct mcomp_queue *queue = session->conn->queue;
    struct op *op = op_internal(queue, &role_session);
    if (!op)
        return false;
    struct piece *piece = piece_new(op, session->conn, WIRE_OP_OPEN_SESSION);
    if (!piece) {
        op_end_internal(op);
        return false;
    }
    op->session = session;
    session->op = op;
    session->state = SESSION_OPENING;
    conn_append_urgent(session->conn, piece);
    return true;
}

static void open_new_session(struct conn *conn)
{
    struct session *session = calloc(1, sizeof *session);
    if (!session)
        return;
    queue_choose_name(conn->queue, session->client);
    session->conn = conn;
    session->next = conn->sessions.first;
    conn->sessions.first = session;
    if (!send_open_session(session))
        session_free(session);
}

/** Returns true if the node may have discarded the session. */
static bool may_have_expired(const struct session *session)
{
    const struct conn *conn = session->conn;
    uint64_t idle_ns = conn->queue->now_ns - session->contact_ns;
    if (conn->queue->now_ns < session->contact_ns)
        return false;
    return idle_ns > COLLECTOR_REOPEN_NS ||
           (idle_ns > SESSION_LOST_NS && (session->epoch != conn->epoch || conn->state != CONN_READY));
}

/** Returns a session with a free lane, or NULL. Sets *args if one is being opened. Reopens idle sessions that may have
 *  expired. */
static struct session *find_usable_session(struct conn *conn, bool *args)
{
    *args = false;
    for (struct session *session = conn->sessions.first; session; session = session->next) {
        bool usable = session->state == SESSION_OPEN && session->free_lanes;
        if (usable && !may_have_expired(session))
            return session;
        if (usable && session->busy == 0)
            (void)send_open_session(session);
        if (session->state == SESSION_OPENING)
            *args = true;
    }
    return NULL;
}

bool conn_has_free_lane(struct conn *conn)
{
    bool args;
    conn->sessions.next = find_usable_session(conn, &args);
    if (!conn->sessions.next && !args && conn->queue->now_ns >= conn->sessions.retry_ns)
        open_new_session(conn);
    return conn->sessions.next;
}

const struct piece *sessions_pending_request(const struct conn *conn)
{
    for (const struct session *session = conn->sessions.first; session; session = session->next) {
        if (session->state == SESSION_OPENING)
            return TAILQ_FIRST(&session->op->pieces);
    }
    return NULL;
}

void sessions_cancel_opening(struct conn *conn)
{
    for (struct session *session = conn->sessions.first, *next; session; session = next) {
        next = session->next;
        if (session->state != SESSION_OPENING || TAILQ_FIRST(&session->op->pieces)->state != PIECE_WAITING)
            continue;
        op_end_internal(session->op);
        session_free(session);
    }
}

uint8_t *session_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    Mcomp__V1__OpenSession open = MCOMP__V1__OPEN_SESSION__INIT;
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    open.client = (ProtobufCBinaryData){QUEUE_NAME_BYTES, piece->op->session->client};
    request.op_case = MCOMP__V1__REQUEST__OP_OPEN_SESSION;
    request.open_session = &open;
    return piece_put_request(out, piece, timeout_ms, &request);
}

bool session_handle_response(struct piece *piece, const struct wire_response *response)
{
    const Mcomp__V1__OpenSessionResult *result = response->full->open_session;
    struct session *session = piece->op->session;
    if (result->generation == 0 || result->lanes < LANES)
        return false;
    if (session->generation != result->generation || session->number != result->session)
        reset_lanes(session); /* a new session: reset the sequence numbers */
    session->generation = result->generation;
    session->number = result->session;
    return true;
}

static void on_session_opened(struct piece *piece)
{
    struct session *session = piece->op->session;
    struct conn *conn = session->conn;
    piece_drop(piece);
    op_end_internal(session->op);
    session->op = NULL;
    session->state = SESSION_OPEN;
    conn->sessions.error.code = MCOMP_OK;
    conn->sessions.failures = 0;
    session->contact_ns = conn->queue->now_ns;
    session->epoch = conn->epoch;
    conn->queue->on_session(conn, true);
}

static void on_session_failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *reason)
{
    struct session *session = piece->op->session;
    struct conn *conn = session->conn;
    (void)outcome; /* an unused extra session is harmless */
    conn->sessions.error = *reason;
    conn->sessions.failures++;
    conn->sessions.retry_ns = conn->queue->now_ns + conn_backoff_ns(conn, conn->sessions.failures);
    piece_drop(piece);
    op_end_internal(session->op);
    session_free(session);
    conn->queue->on_session(conn, false);
}

/** Keeps a rejected OpenSession from pausing the connection: a node that is out of sessions can still serve other
 *  requests. */
static bool session_may_wait(const struct piece *piece UNUSED)
{
    return false;
}

static const struct role role_session = {
    .done = on_session_opened, .failed = on_session_failed, .may_wait = session_may_wait};

/* ---- lanes ---- */

struct lane *lane_acquire(struct conn *conn)
{
    struct session *session = conn->sessions.next;
    MC_ASSERT(session && session->free_lanes);
    return session_acquire_lane(session);
}

/* ---- closing ---- */

static void send_close(struct conn *conn, const struct session *session)
{
    Mcomp__V1__CloseSession close = MCOMP__V1__CLOSE_SESSION__INIT;
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    close.session = session->number;
    close.generation = session->generation;
    request.op_case = MCOMP__V1__REQUEST__OP_CLOSE_SESSION;
    request.close_session = &close;
    conn_send_last(conn, &request);
}

void sessions_close(struct conn *conn)
{
    while (conn->sessions.first) {
        struct session *session = conn->sessions.first;
        if (session->state == SESSION_OPEN && session->busy == 0)
            send_close(conn, session);
        if (session->state == SESSION_OPENING)
            op_end_internal(session->op);
        session_free(session);
        MC_ASSERT(conn->sessions.first != session);
    }
}
