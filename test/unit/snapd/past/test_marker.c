/* SPDX-License-Identifier: Apache-2.0 */
/** Tests when the marker creates marks, using fake nodes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "base/log.h"
#include "snapd/past/marker.h"
#include "snapd/round/peer.h"
#include "snapd/snapd.h"

#define NODES 3u
#define S UINT64_C(1000000000)

static struct {
    bool connected[NODES], idle[NODES];
    uint32_t pings, sent[4]; /* `sent` counts the requests of each step */
    struct peer_call last;
    uint64_t last_time_ns[NODES], last_shift_ns[NODES]; /* the newest marks that the nodes report */
} fake;

bool peers_are_connected(const struct peers *peers, uint32_t node)
{
    (void)peers;
    return fake.connected[node];
}

bool peers_await(const struct peers *peers, uint32_t node, enum peer_op op, uint32_t round)
{
    (void)peers;
    (void)node;
    (void)op;
    (void)round;
    return false;
}

bool peers_send(struct peers *peers, uint32_t node, const struct peer_call *call)
{
    (void)peers;
    assert_true(node < NODES);
    fake.pings += call->op == PEER_PING;
    if (call->op == PEER_MARK) {
        fake.sent[call->step]++;
        fake.last = *call;
    }
    return true;
}

static struct marker marker;

static int set_up(void **state)
{
    static struct config config;
    static struct snapd snapd;
    struct err err;
    (void)state;
    config = (struct config){
        .grid = "test-marker-without-segment", .nodes = NODES, .copies = 1, .journal.mode = CONFIG_JOURNAL_ALWAYS};
    snapd.config = &config;
    memset(&fake, 0, sizeof fake);
    memset(fake.connected, true, sizeof fake.connected);
    marker_init(&marker, &snapd, NULL);
    return log_open("test", LOG_ERROR, NULL, &err) == MCOMP_OK ? 0 : -1;
}

static void answer(uint32_t node, bool done, uint64_t pause_ns, uint64_t now_ns)
{
    uint8_t data[64];
    Mcomp__Snapshot__V1__MarkResult result = MCOMP__SNAPSHOT__V1__MARK_RESULT__INIT;
    result.done = done;
    result.idle = fake.idle[node];
    result.pause_ns = pause_ns;
    result.last_time_ns = fake.last_time_ns[node];
    result.last_shift_ns = fake.last_shift_ns[node];
    const struct exchange_response response = {.status = MCOMP_OK,
                                               .result = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_MARK,
                                               .data = data,
                                               .bytes = mcomp__snapshot__v1__mark_result__pack(&result, data)};
    const struct peer_call call = fake.last; /* copied, because sending may change fake.last */
    marker_on_response(&marker, node, &call, &response, now_ns);
}

#define HOLDS fake.sent[MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_HOLD]
#define NOTES fake.sent[MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_NOTE]
#define RELEASES fake.sent[MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_RELEASE]

static void timestamp_is_recorded_when_all_nodes_are_held(void **state)
{
    (void)state;
    marker_on_timer(&marker, false, S);
    assert_int_equal(HOLDS, 0); /* this daemon is not the leader, or a snapshot is starting */
    marker_on_timer(&marker, true, S);
    assert_int_equal(HOLDS, NODES);
    answer(0, true, 0, S + 1);
    answer(0, true, 0, S + 2); /* twice */
    answer(1, true, 0, S + 3);
    assert_int_equal(NOTES, 0);
    answer(2, true, 0, S + 4);
    assert_int_equal(NOTES, NODES);
    assert_true(fake.last.time_ns > 0);
    for (uint32_t i = 0; i < NODES; i++)
        answer(i, true, i == 1 ? S / 20 : 1000, S + 5);
    assert_false(marker_is_busy(&marker));
    assert_int_equal(marker_next_ns(&marker, S + 5), 2 * S + 5); /* one slow mark does not delay the next */
    assert_int_equal(RELEASES, 0);
}

static void answer_all(uint64_t now_ns)
{
    for (uint32_t i = 0; i < NODES; i++)
        answer(i, true, 0, now_ns);
}

/** The servers respond to probes, but node 1 never gets its writers to stop. */
static void backs_off_after_wasted_holds(void **state)
{
    uint64_t now_ns = S, pause_ns = 0;
    (void)state;
    for (uint32_t i = 0; i < 20; i++) {
        marker_on_timer(&marker, true, now_ns);
        if (i > 0)
            answer_all(now_ns);
        assert_int_equal(HOLDS, (i + 1) * NODES);
        answer(0, true, 0, now_ns);
        marker_on_timer(&marker, true, marker_next_ns(&marker, now_ns));
        assert_false(marker_is_busy(&marker));
        pause_ns = marker_next_ns(&marker, now_ns) - now_ns;
        now_ns += pause_ns;
    }
    assert_int_equal(pause_ns, 10 * S); /* the pause keeps a 100 ms hold to one percent of the time */
    assert_int_equal(NOTES, 0);
}

static void marks_resume_as_soon_as_a_stalled_node_responds(void **state)
{
    uint64_t now_ns = S;
    (void)state;
    for (uint32_t i = 0; i < 100; i++) {
        marker_on_timer(&marker, true, now_ns);
        answer(0, true, 0, now_ns);
        now_ns = marker_next_ns(&marker, now_ns);
        marker_on_timer(&marker, true, now_ns);
        assert_int_equal(marker_next_ns(&marker, now_ns), now_ns + S);
        now_ns += S;
    }
    assert_int_equal(HOLDS, NODES); /* only the first attempt held writers */
    marker_on_timer(&marker, true, now_ns);
    answer_all(now_ns);
    answer_all(now_ns);
    assert_int_equal(NOTES, NODES);
}

/** The previous leader's clock was an hour ahead of this one. */
static void mark_is_later_than_all_existing_marks(void **state)
{
    (void)state;
    uint64_t last_ns = fake.last_time_ns[1] = clock_utc_ns() + 3600 * S;
    for (uint64_t i = 1; i <= 2; i++) {
        uint64_t before_ns = clock_utc_ns();
        marker_on_timer(&marker, true, i * S);
        answer_all(i * S);
        assert_true(fake.last.time_ns > last_ns);
        assert_in_range(fake.last.time_ns - fake.last.shift_ns, before_ns, clock_utc_ns());
        assert_int_equal(fake.last.measured, i == 2);
        last_ns = fake.last_time_ns[0] = fake.last.time_ns;
        answer_all(i * S);
    }
}

/** Creates a mark, which the last node records only if `succeeds` is set. Returns true if it was declared idle. */
static bool create_mark(bool succeeds)
{
    uint64_t now_ns = marker.next_ns;
    marker_on_timer(&marker, true, now_ns);
    while (marker.phase != MARKER_RECORDING)
        answer_all(now_ns);
    for (uint32_t i = 0; i < NODES; i++)
        answer(i, succeeds || i + 1 < NODES, 0, now_ns);
    return fake.last.idle;
}

static void idle_mark_needs_an_earlier_common_one(void **state)
{
    (void)state;
    memset(fake.idle, true, sizeof fake.idle);
    assert_false(create_mark(true));
    assert_true(create_mark(true));
    fake.idle[1] = false; /* the node has changed, or runs an older version */
    assert_false(create_mark(false));
    fake.idle[1] = true;
    assert_false(create_mark(true));
    assert_true(create_mark(true));
    fake.last_time_ns[1] = fake.last.time_ns + 1; /* an extended mark, or another leader's */
    assert_false(create_mark(true));
    assert_true(fake.last.measured);
}

static void refusal_costs_nothing(void **state)
{
    (void)state;
    for (uint64_t now_ns = S; now_ns <= 10 * S; now_ns += S) {
        marker_on_timer(&marker, true, now_ns);
        /* the node is recovering from a power failure; the next mark must not be delayed */
        answer(1, false, 0, now_ns);
        assert_int_equal(marker_next_ns(&marker, now_ns), now_ns + S);
    }
    assert_int_equal(HOLDS, NODES);
}

static void no_hold_while_a_node_is_missing(void **state)
{
    (void)state;
    fake.connected[1] = false;
    marker_on_timer(&marker, true, S);
    assert_int_equal(HOLDS, 0);
    assert_int_equal(fake.pings, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(timestamp_is_recorded_when_all_nodes_are_held, set_up),
        cmocka_unit_test_setup(backs_off_after_wasted_holds, set_up),
        cmocka_unit_test_setup(marks_resume_as_soon_as_a_stalled_node_responds, set_up),
        cmocka_unit_test_setup(mark_is_later_than_all_existing_marks, set_up),
        cmocka_unit_test_setup(idle_mark_needs_an_earlier_common_one, set_up),
        cmocka_unit_test_setup(refusal_costs_nothing, set_up),
        cmocka_unit_test_setup(no_hold_while_a_node_is_missing, set_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
