/* SPDX-License-Identifier: Apache-2.0 */
/** When a session counts as forsaken: its client is silent, its connection is gone, its server was another, or others want a session. */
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
    snprintf(fixture.grid, sizeof fixture.grid, "txns-%d", (int)getpid());
    struct segment_options options = {.grid = fixture.grid, .nodes = 1, .size = PAGE_BYTES, .writers = 1, .redo_bytes = PAGE_BYTES};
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

/** The session of client number `client` of a tenant, opened over connection CONN; UINT32_MAX: there is none free. */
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

/** Is it forsaken when so much time has passed since its client was heard? */
static bool forsaken_after(const struct fixture *fixture, uint32_t session, uint64_t silent_ns)
{
    return txn_sessions_is_forsaken(fixture->sessions, session, txn_sessions_contact_ns(fixture->sessions, session) + silent_ns);
}

static void silent_client_keeps_it_for_a_minute(void **state)
{
    struct fixture *fixture = *state;
    uint32_t session = open_session(fixture, 1);
    assert_false(forsaken_after(fixture, session, 59 * SECOND_NS));
    assert_true(forsaken_after(fixture, session, 61 * SECOND_NS));
    assert_false(forsaken_after(fixture, session + 1, 61 * SECOND_NS)); /* nobody's */
}

static void lost_client_keeps_it_for_5_seconds(void **state)
{
    struct fixture *fixture = *state;
    uint32_t session = open_session(fixture, 1);
    uint64_t lost_ns = txn_sessions_contact_ns(fixture->sessions, session) + 3 * SECOND_NS;
    txn_sessions_lose(fixture->sessions, CONN, lost_ns);
    assert_true(txn_sessions_is_lost(fixture->sessions, session));
    assert_false(txn_sessions_is_forsaken(fixture->sessions, session, lost_ns + 4 * SECOND_NS));
    assert_true(txn_sessions_is_forsaken(fixture->sessions, session, lost_ns + 6 * SECOND_NS));
    txn_sessions_touch(fixture->sessions, session, CONN + 1, false); /* another node asks */
    assert_true(txn_sessions_is_forsaken(fixture->sessions, session, lost_ns + 6 * SECOND_NS));
    txn_sessions_touch(fixture->sessions, session, CONN + 1, true);
    assert_false(forsaken_after(fixture, session, 59 * SECOND_NS));
}

static void end_of_the_server_is_the_end_of_its_connections(void **state)
{
    struct fixture *fixture = *state;
    uint32_t gone = open_session(fixture, 1), back = open_session(fixture, 2);
    txn_sessions_close(fixture->sessions);
    open_txns(fixture);
    assert_true(txn_sessions_is_lost(fixture->sessions, gone));
    assert_false(forsaken_after(fixture, gone, 4 * SECOND_NS));
    assert_true(forsaken_after(fixture, gone, 6 * SECOND_NS));
    assert_int_equal(open_session(fixture, 2), back);
    assert_false(forsaken_after(fixture, back, 59 * SECOND_NS));
}

static void silent_clients_make_room_for_others(void **state)
{
    struct fixture *fixture = *state;
    uint32_t most = segment_session_limit(fixture->segment);
    for (uint32_t i = 0; i < most; i++)
        assert_true(open_session(fixture, i) < most);
    assert_false(forsaken_after(fixture, 0, 6 * SECOND_NS));
    assert_int_equal(open_session(fixture, most), UINT32_MAX);
    assert_false(forsaken_after(fixture, 0, 4 * SECOND_NS));
    assert_true(forsaken_after(fixture, 0, 6 * SECOND_NS));
    assert_false(txn_sessions_is_forsaken(fixture->sessions, 0, clock_mono_ns() + 30 * SECOND_NS)); /* nobody has asked for long */
}

static void tenant_with_most_gives_way(void **state)
{
    struct fixture *fixture = *state;
    uint32_t most = segment_session_limit(fixture->segment), client = 0;
    while (client < most)
        assert_true(open_for(fixture, 1, client++) < most);
    for (uint32_t i = 0; i < most / 2; i++)
        assert_true(open_for(fixture, 2, client++) < most);
    assert_int_equal(open_for(fixture, 2, client++), UINT32_MAX); /* both have the same */
    assert_int_equal(open_for(fixture, 1, client++), UINT32_MAX);
    assert_true(open_for(fixture, 3, client++) < most);
}

static void what_a_lost_client_may_ask_about_stays(void **state)
{
    struct fixture *fixture = *state;
    uint32_t most = segment_session_limit(fixture->segment);
    for (uint32_t i = 0; i < most; i++)
        assert_true(open_for(fixture, 1, i) < most);
    txn_sessions_lose(fixture->sessions, CONN, clock_mono_ns());
    assert_int_equal(open_for(fixture, 2, most), UINT32_MAX);
}

/** Carry out a message about the session's lane 0, in a transaction without items that this node shares with another one. */
static enum txn_says act(struct fixture *fixture, uint32_t session, enum txn_message message, uint64_t sequence)
{
    struct lane_view view;
    struct segment_items items = {0};
    struct txn_said said;
    segment_session_lock(fixture->segment, session);
    segment_lane_view(fixture->segment, session, 0, &view);
    const struct lane_id id = {.session = session, .generation = view.generation, .sequence = sequence};
    const struct lane_participant participants[] = {{.node = 0, .id = id}, {.node = 1, .id = id}};
    const struct txn_work work = {.message = message, .id = id, .items = &items, .participants = participants, .participant_count = 2, .conn = CONN};
    assert_int_equal(txn_sessions_act(fixture->sessions, 0, true, &work, &said), SEGMENT_DONE);
    segment_session_unlock(fixture->segment, session);
    return said.answer.says;
}

static void what_other_nodes_may_ask_about_is_collected_first(void **state)
{
    struct fixture *fixture = *state;
    uint32_t most = segment_session_limit(fixture->segment), revoked = 0;
    for (uint32_t i = 0; i < most; i++) {
        uint32_t session = open_for(fixture, 1, i);
        assert_int_equal(act(fixture, session, TXN_PREPARE, 1), TXN_PREPARED);
        assert_int_equal(act(fixture, session, TXN_COMMIT, 1), TXN_COMMITTED);
        assert_false(forsaken_after(fixture, session, SECOND_NS));
    }
    assert_int_equal(open_for(fixture, 2, most), UINT32_MAX);
    for (uint32_t i = 0; i < most; i++) {
        bool soon = forsaken_after(fixture, i, SECOND_NS);
        revoked += soon;
        assert_int_equal(act(fixture, i, TXN_COMMIT, 1), TXN_COMMITTED); /* what has begun goes on */
        assert_int_equal(act(fixture, i, TXN_PREPARE, 2), soon ? TXN_NO_SESSION : TXN_PREPARED);
    }
    assert_in_range(revoked, 1, most / 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(silent_client_keeps_it_for_a_minute, setup, teardown),
        cmocka_unit_test_setup_teardown(lost_client_keeps_it_for_5_seconds, setup, teardown),
        cmocka_unit_test_setup_teardown(end_of_the_server_is_the_end_of_its_connections, setup, teardown),
        cmocka_unit_test_setup_teardown(silent_clients_make_room_for_others, setup, teardown),
        cmocka_unit_test_setup_teardown(tenant_with_most_gives_way, setup, teardown),
        cmocka_unit_test_setup_teardown(what_a_lost_client_may_ask_about_stays, setup, teardown),
        cmocka_unit_test_setup_teardown(what_other_nodes_may_ask_about_is_collected_first, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
