/* SPDX-License-Identifier: Apache-2.0 */
/** When a session counts as abandoned: its client is idle, its connection has closed, the server has restarted, or
 *  other clients need sessions. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/limits.h"
#include "server/txn/txn_sessions.h"
#include "core/txn/collector.h"
#include "lib/run_id.h"

#define SECOND_NS UINT64_C(1000000000)
#define CONN 7u

struct fixture {
    char grid[48];
    struct segment *segment;
    struct txn_sessions *sessions;
};

static void open_txns(struct fixture *fixture)
{
    struct err err;
    if (txn_sessions_open(&fixture->sessions, fixture->segment, 1, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
}

static int setup(void **state)
{
    static struct fixture fixture;
    fixture = (struct fixture){0};
    snprintf(fixture.grid, sizeof fixture.grid, "txns-%u", test_run_id());
    struct segment_options options = {
        .grid = fixture.grid, .nodes = 1, .size = PAGE_BYTES, .writers = 1, .redo_bytes = PAGE_BYTES};
    struct err err;
    if (segment_open(&fixture.segment, &options, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    open_txns(&fixture);
    *state = &fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    txn_sessions_close(fixture->sessions);
    segment_close(fixture->segment);
    return segment_remove(fixture->grid, 0, &err) == MCOMP_OK ? 0 : -1;
}

/** Opens a session for a tenant's client on connection CONN. Returns UINT32_MAX if no session is free. */
static uint32_t open_for(struct fixture *fixture, uint64_t tenant, uint32_t client)
{
    uint8_t name[SEGMENT_CLIENT_BYTES] = {0};
    uint32_t session;
    uint64_t generation;
    struct err err;
    memcpy(name, &client, sizeof client);
    const struct txn_client opener = {.conn = CONN, .tenant = tenant, .name = name};
    enum mcomp_status code = txn_sessions_open_session(fixture->sessions, &opener, &session, &generation, &err);
    assert_true(code == MCOMP_OK || code == MCOMP_RESOURCE_EXHAUSTED);
    return code == MCOMP_OK ? session : UINT32_MAX;
}

static uint32_t open_session(struct fixture *fixture, uint32_t client)
{
    return open_for(fixture, 1, client);
}

/** Returns true if the session is abandoned `idle_ns` after the last contact with its client. */
static bool abandoned_after(const struct fixture *fixture, uint32_t session, uint64_t idle_ns)
{
    return txn_sessions_is_abandoned(fixture->sessions, session,
                                     txn_sessions_last_active_ns(fixture->sessions, session) + idle_ns);
}

static void idle_client_keeps_session_for_a_minute(void **state)
{
    struct fixture *fixture = *state;
    uint32_t session = open_session(fixture, 1);
    assert_false(abandoned_after(fixture, session, 59 * SECOND_NS));
    assert_true(abandoned_after(fixture, session, 61 * SECOND_NS));
    assert_false(abandoned_after(fixture, session + 1, 61 * SECOND_NS)); /* not in use */
}

static void disconnected_client_keeps_session_for_5_seconds(void **state)
{
    struct fixture *fixture = *state;
    uint32_t session = open_session(fixture, 1);
    uint64_t lost_ns = txn_sessions_last_active_ns(fixture->sessions, session) + 3 * SECOND_NS;
    txn_sessions_disconnect(fixture->sessions, CONN, lost_ns);
    assert_true(txn_sessions_is_disconnected(fixture->sessions, session));
    assert_false(txn_sessions_is_abandoned(fixture->sessions, session, lost_ns + 4 * SECOND_NS));
    assert_true(txn_sessions_is_abandoned(fixture->sessions, session, lost_ns + 6 * SECOND_NS));
    /* a request from another node, not from the client */
    txn_sessions_touch(fixture->sessions, session, CONN + 1, false);
    assert_true(txn_sessions_is_abandoned(fixture->sessions, session, lost_ns + 6 * SECOND_NS));
    txn_sessions_touch(fixture->sessions, session, CONN + 1, true);
    assert_false(abandoned_after(fixture, session, 59 * SECOND_NS));
}

static void session_outlasts_restart_by_a_minute(void **state)
{
    struct fixture *fixture = *state;
    uint32_t gone = open_session(fixture, 1), back = open_session(fixture, 2);
    txn_sessions_close(fixture->sessions);
    open_txns(fixture);
    assert_true(txn_sessions_is_disconnected(fixture->sessions, gone));
    assert_false(abandoned_after(fixture, gone, 59 * SECOND_NS));
    assert_true(abandoned_after(fixture, gone, 61 * SECOND_NS));
    assert_int_equal(open_session(fixture, 2), back);
    assert_false(txn_sessions_is_disconnected(fixture->sessions, back));
    /* unless others need the session */
    for (uint32_t client = 3; open_session(fixture, client) != UINT32_MAX;)
        client++;
    assert_true(abandoned_after(fixture, gone, 6 * SECOND_NS));
}

static void idle_sessions_expire_sooner_when_full(void **state)
{
    struct fixture *fixture = *state;
    uint32_t limit = segment_session_limit(fixture->segment);
    for (uint32_t i = 0; i < limit; i++)
        assert_true(open_session(fixture, i) < limit);
    assert_false(abandoned_after(fixture, 0, 6 * SECOND_NS));
    assert_int_equal(open_session(fixture, limit), UINT32_MAX);
    assert_false(abandoned_after(fixture, 0, 4 * SECOND_NS));
    assert_true(abandoned_after(fixture, 0, 6 * SECOND_NS));
    /* no client has asked for a session recently */
    assert_false(txn_sessions_is_abandoned(fixture->sessions, 0, clock_mono_ns() + 30 * SECOND_NS));
}

static void largest_tenant_loses_sessions_first(void **state)
{
    struct fixture *fixture = *state;
    uint32_t limit = segment_session_limit(fixture->segment), client = 0;
    while (client < limit)
        assert_true(open_for(fixture, 1, client++) < limit);
    for (uint32_t i = 0; i < limit / 2; i++)
        assert_true(open_for(fixture, 2, client++) < limit);
    assert_int_equal(open_for(fixture, 2, client++), UINT32_MAX); /* both tenants now have equally many */
    assert_int_equal(open_for(fixture, 1, client++), UINT32_MAX);
    assert_true(open_for(fixture, 3, client++) < limit);
}

static void disconnected_sessions_are_not_evicted(void **state)
{
    struct fixture *fixture = *state;
    uint32_t limit = segment_session_limit(fixture->segment);
    for (uint32_t i = 0; i < limit; i++)
        assert_true(open_for(fixture, 1, i) < limit);
    txn_sessions_disconnect(fixture->sessions, CONN, clock_mono_ns());
    assert_int_equal(open_for(fixture, 2, limit), UINT32_MAX);
}

/** Executes `message` on the session's lane 0, for an empty transaction shared with one other node. Returns the
 *  outcome. */
static enum txn_says execute_message(struct fixture *fixture, uint32_t session, enum txn_message message,
                                     uint64_t sequence)
{
    struct lane_view view;
    struct segment_items items = {0};
    struct txn_sessions_result said;
    segment_session_lock(fixture->segment, session);
    segment_lane_view(fixture->segment, session, 0, &view);
    const struct lane_id id = {.session = session, .generation = view.generation, .sequence = sequence};
    const struct lane_participant participants[] = {{.node = 0, .id = id}, {.node = 1, .id = id}};
    const struct txn_request work = {.message = message,
                                     .id = id,
                                     .items = &items,
                                     .participants = participants,
                                     .participant_count = 2,
                                     .conn = CONN};
    assert_int_equal(txn_sessions_apply(fixture->sessions, 0, true, &work, &said), SEGMENT_DONE);
    segment_session_unlock(fixture->segment, session);
    return said.answer.says;
}

static void multi_node_sessions_are_revoked_before_reuse(void **state)
{
    struct fixture *fixture = *state;
    uint32_t limit = segment_session_limit(fixture->segment), revoked = 0;
    for (uint32_t i = 0; i < limit; i++) {
        uint32_t session = open_for(fixture, 1, i);
        assert_int_equal(execute_message(fixture, session, TXN_PREPARE, 1), TXN_PREPARED);
        assert_int_equal(execute_message(fixture, session, TXN_COMMIT, 1), TXN_COMMITTED);
        assert_false(abandoned_after(fixture, session, SECOND_NS));
    }
    assert_int_equal(open_for(fixture, 2, limit), UINT32_MAX);
    for (uint32_t i = 0; i < limit; i++) {
        bool soon = abandoned_after(fixture, i, SECOND_NS);
        revoked += soon;
        /* a transaction in progress may finish */
        assert_int_equal(execute_message(fixture, i, TXN_COMMIT, 1), TXN_COMMITTED);
        assert_int_equal(execute_message(fixture, i, TXN_PREPARE, 2), soon ? TXN_NO_SESSION : TXN_PREPARED);
    }
    assert_in_range(revoked, 1, limit / 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(idle_client_keeps_session_for_a_minute, setup, teardown),
        cmocka_unit_test_setup_teardown(disconnected_client_keeps_session_for_5_seconds, setup, teardown),
        cmocka_unit_test_setup_teardown(session_outlasts_restart_by_a_minute, setup, teardown),
        cmocka_unit_test_setup_teardown(idle_sessions_expire_sooner_when_full, setup, teardown),
        cmocka_unit_test_setup_teardown(largest_tenant_loses_sessions_first, setup, teardown),
        cmocka_unit_test_setup_teardown(disconnected_sessions_are_not_evicted, setup, teardown),
        cmocka_unit_test_setup_teardown(multi_node_sessions_are_revoked_before_reuse, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
