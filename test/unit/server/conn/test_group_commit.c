/* SPDX-License-Identifier: Apache-2.0 */
/** When an I/O thread wakes the receivers that its replies wait for. */
#include "fixture.h"

#include <stdlib.h>
#include <string.h>

#include "server/conn/group_commit.h"
#include "server/conn/io_thread.h"

struct env {
    struct receiver receiver; /* must be first: wake_cb() casts it to struct env */
    uint32_t wakeups;
    struct fixture *fixture;
    struct server server;
    struct io_thread io;
};

static void wake_cb(struct receiver *receiver, bool spins UNUSED)
{
    ((struct env *)(void *)receiver)->wakeups++;
}

static int setup(void **state)
{
    struct env *env = aligned_alloc(_Alignof(struct env), sizeof *env);
    struct err err;
    assert_non_null(env);
    memset(env, 0, sizeof *env);
    assert_int_equal(fixture_setup_open((void **)&env->fixture), 0);
    env->server.config.segment_size = FIXTURE_BYTES;
    env->server.config.server.max_message = FIXTURE_REDO_BYTES;
    const struct feed_options options = {.config = &env->server.config, .segment = env->fixture->segment};
    assert_int_equal(feed_open(&env->server.node.feed, &options, &err), MCOMP_OK);
    env->receiver.wake = wake_cb;
    feed_add_receiver(env->server.node.feed, &env->receiver);
    (void)feed_start_awaiting(env->server.node.feed, &env->receiver);
    env->server.node.journal = (struct journal_writer *)(void *)env; /* never dereferenced */
    env->io.server = &env->server;
    env->io.loop = ev_loop_new(EVFLAG_AUTO);
    group_commit_open(&env->io);
    *state = env;
    return 0;
}

static int teardown(void **state)
{
    struct env *env = *state;
    struct fixture *fixture = env->fixture;
    ev_loop_destroy(env->io.loop);
    feed_close(env->server.node.feed);
    free(env);
    return fixture_teardown((void **)&fixture);
}

static void request(struct env *env)
{
    const struct feed_ticket ticket = group_commit_request(&env->io, 8, false);
    assert_false(feed_has_confirmed(env->server.node.feed, &ticket));
}

static void request_cb(struct ev_loop *loop UNUSED, ev_prepare *watcher, int events UNUSED)
{
    request(watcher->data);
}

static void tickets_share_a_wakeup(void **state)
{
    struct env *env = *state;
    for (uint32_t round = 0; round < 3; round++) {
        request(env);
        assert_int_equal(env->wakeups, round);
        request(env);
        ev_invoke_pending(env->io.loop);
        assert_int_equal(env->wakeups, round + 1);
    }
}

static void old_group_is_closed_by_the_next_ticket(void **state)
{
    struct env *env = *state;
    request(env);
    env->io.group_commit.first_ns = 0;
    request(env);
    assert_int_equal(env->wakeups, 1);
    request(env);
    ev_invoke_pending(env->io.loop);
    assert_int_equal(env->wakeups, 2);
}

/** Time slices run in a prepare watcher, which is the last thing that the loop does before it polls. */
static void receivers_are_woken_before_the_loop_sleeps(void **state)
{
    struct env *env = *state;
    ev_prepare prepare;
    ev_prepare_init(&prepare, request_cb);
    prepare.data = env;
    ev_feed_event(env->io.loop, &prepare, EV_PREPARE);
    ev_invoke_pending(env->io.loop);
    assert_int_equal(env->wakeups, 1);
}

static void nothing_is_delayed_without_a_journal(void **state)
{
    struct env *env = *state;
    env->server.node.journal = NULL;
    request(env);
    assert_int_equal(env->wakeups, 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {TEST(tickets_share_a_wakeup), TEST(old_group_is_closed_by_the_next_ticket),
                                       TEST(receivers_are_woken_before_the_loop_sleeps),
                                       TEST(nothing_is_delayed_without_a_journal)};
    return cmocka_run_group_tests_name("group-commit", tests, NULL, NULL);
}
