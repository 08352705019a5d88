/* SPDX-License-Identifier: Apache-2.0 */
/** The restore gate: access to a node's data while a restore starts, is taken over, is abandoned, or completes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/limits.h"
#include "lib/run_id.h"
#include "server/recovery/restore_gate.h"

#define PAGES 70u
#define WRITERS 3u

struct fixture {
    char grid[48];
    struct segment *segment;
    struct restore_gate *gate;
    struct restore_gate_claim claim, other;
};

static void open_all(struct fixture *fixture)
{
    struct segment_options options = {
        .grid = fixture->grid, .nodes = 1, .size = PAGES * PAGE_BYTES, .writers = WRITERS, .redo_bytes = PAGE_BYTES};
    struct err err;
    if (segment_open(&fixture->segment, &options, &err) != MCOMP_OK ||
        restore_gate_open(&fixture->gate, fixture->segment, WRITERS, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
}

static void close_all(struct fixture *fixture)
{
    restore_gate_unclaim(fixture->gate, &fixture->claim);
    restore_gate_unclaim(fixture->gate, &fixture->other);
    restore_gate_close(fixture->gate);
    segment_close(fixture->segment);
}

static int setup(void **state)
{
    static struct fixture fixture;
    fixture = (struct fixture){0};
    snprintf(fixture.grid, sizeof fixture.grid, "restoring-%u", test_run_id());
    open_all(&fixture);
    *state = &fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    close_all(fixture);
    return segment_remove(fixture->grid, 0, &err) == MCOMP_OK ? 0 : -1;
}

static bool is_open(struct fixture *fixture)
{
    uint32_t ticket = restore_gate_enter(fixture->gate, 0);
    if (ticket)
        restore_gate_leave(fixture->gate, 0, ticket);
    return ticket != 0;
}

static enum mcomp_status begin(struct fixture *fixture, uint64_t id)
{
    struct segment_restore requested = {.id = id, .file = 2, .round = 3};
    struct err err;
    return restore_gate_begin(fixture->gate, &requested, false, &err);
}

static enum mcomp_status store(struct fixture *fixture, uint64_t id, uint64_t page, uint64_t zero_pages)
{
    bool busy;
    struct err err;
    enum mcomp_status status =
        restore_gate_store(fixture->gate, id, page * PAGE_BYTES, 0, NULL, zero_pages * PAGE_BYTES, false, &busy, &err);
    assert_false(busy);
    return status;
}

static Mcomp__V1__RestoreState reported_state(struct fixture *fixture, uint64_t *id)
{
    Mcomp__V1__StatusResult result = MCOMP__V1__STATUS_RESULT__INIT;
    restore_gate_fill_status(fixture->gate, &result);
    *id = result.restore_id;
    return result.restore_state;
}

static void assert_state(struct fixture *fixture, Mcomp__V1__RestoreState state, uint64_t id)
{
    uint64_t actual_id;
    assert_int_equal(reported_state(fixture, &actual_id), state);
    assert_true(actual_id == id);
}

struct begin_call {
    struct fixture *fixture;
    enum mcomp_status status;
    _Atomic bool returned;
};

static void *begin_main(void *arg)
{
    struct begin_call *begin_call = arg;
    begin_call->status = begin(begin_call->fixture, 5);
    atomic_store(&begin_call->returned, true);
    return NULL;
}

/* A restore waits for threads that are already inside the gate. Most rounds would fail if it did not. */
static void restore_waits_for_active_requests(void **state)
{
    struct fixture *fixture = *state;
    for (int i = 0; i < 500; i++) {
        struct begin_call begin_call = {.fixture = fixture};
        pthread_t thread;
        restore_gate_claim(fixture->gate, &fixture->claim, 5);
        uint32_t ticket = restore_gate_enter(fixture->gate, 1);
        assert_true(ticket != 0);
        assert_int_equal(pthread_create(&thread, NULL, begin_main, &begin_call), 0);
        while (is_open(fixture))
            sched_yield();
        assert_false(atomic_load(&begin_call.returned));
        restore_gate_leave(fixture->gate, 1, ticket);
        pthread_join(thread, NULL);
        assert_int_equal(begin_call.status, MCOMP_OK);
        restore_gate_unclaim(fixture->gate, &fixture->claim);
        assert_true(is_open(fixture));
    }
}

/** Set by serve(): true if the restore was a manual rollback. */
static bool by_hand;
static enum mcomp_status serve(struct fixture *fixture, uint64_t id)
{
    struct segment_restore restore;
    struct err err;
    return restore_gate_serve(fixture->gate, id, &by_hand, &restore, &err);
}

/* Recovery of lost nodes must never overwrite a node that still has its data. */
static void serving_node_rejects_restore_for_lost_nodes(void **state)
{
    struct fixture *fixture = *state;
    struct segment_restore requested = {.id = 5};
    struct err err;
    restore_gate_claim(fixture->gate, &fixture->claim, 5);
    assert_int_equal(restore_gate_begin(fixture->gate, &requested, true, &err), MCOMP_FAILED_PRECONDITION);
    assert_true(is_open(fixture));
    assert_int_equal(begin(fixture, 5), MCOMP_OK);
    assert_int_equal(store(fixture, 5, 0, PAGES), MCOMP_OK);
    requested.id = 6;
    restore_gate_unclaim(fixture->gate, &fixture->claim);
    restore_gate_claim(fixture->gate, &fixture->claim, 6);
    /* the node's data is incomplete now */
    assert_int_equal(restore_gate_begin(fixture->gate, &requested, true, &err), MCOMP_OK);
    assert_int_equal(store(fixture, 6, 0, PAGES), MCOMP_OK);
    assert_int_equal(restore_gate_complete(fixture->gate, 6, &err), MCOMP_OK);
    assert_int_equal(serve(fixture, 6), MCOMP_OK);
    assert_false(by_hand);
    restore_gate_unclaim(fixture->gate, &fixture->claim);
}

static void restore_passes_through_all_states(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    restore_gate_claim(fixture->gate, &fixture->claim, 5);
    assert_int_equal(store(fixture, 5, 0, 1), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(begin(fixture, 5), MCOMP_OK);
    assert_int_equal(begin(fixture, 5), MCOMP_OK);
    assert_false(is_open(fixture));
    assert_state(fixture, MCOMP__V1__RESTORE_STATE__RESTORE_STATE_BEGUN, 5);
    assert_int_equal(store(fixture, 5, 3, PAGES - 3), MCOMP_OK);
    assert_state(fixture, MCOMP__V1__RESTORE_STATE__RESTORE_STATE_PART, 5);
    assert_int_equal(restore_gate_complete(fixture->gate, 5, &err), MCOMP_FAILED_PRECONDITION);
    assert_non_null(strstr(err.text, "3 of 70 pages"));
    assert_int_equal(serve(fixture, 5), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(store(fixture, 5, 0, 4), MCOMP_OK);
    assert_int_equal(restore_gate_complete(fixture->gate, 5, &err), MCOMP_OK);
    assert_state(fixture, MCOMP__V1__RESTORE_STATE__RESTORE_STATE_COMPLETE, 5);
    assert_int_equal(store(fixture, 5, 0, 1), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(serve(fixture, 6), MCOMP_FAILED_PRECONDITION);
    assert_false(is_open(fixture));
    assert_int_equal(serve(fixture, 5), MCOMP_OK);
    assert_true(by_hand);
    assert_int_equal(serve(fixture, 5), MCOMP_OK);
    assert_int_equal(restore_gate_complete(fixture->gate, 5, &err), MCOMP_OK);
    assert_true(is_open(fixture));
    assert_state(fixture, MCOMP__V1__RESTORE_STATE__RESTORE_STATE_UNSPECIFIED, 5);
    assert_int_equal(begin(fixture, 5), MCOMP_FAILED_PRECONDITION); /* a late request, or a reused ID */
}

static void partial_restore_is_not_served_after_restart(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    char text[RESTORE_REASON_BYTES];
    restore_gate_claim(fixture->gate, &fixture->claim, 5);
    assert_int_equal(begin(fixture, 5), MCOMP_OK);
    close_all(fixture);
    open_all(fixture);
    assert_true(is_open(fixture)); /* no byte had changed */
    restore_gate_claim(fixture->gate, &fixture->claim, 5);
    assert_int_equal(begin(fixture, 5), MCOMP_OK);
    assert_int_equal(store(fixture, 5, 0, PAGES), MCOMP_OK);
    close_all(fixture);
    open_all(fixture);
    assert_false(is_open(fixture));
    assert_non_null(strstr(restore_gate_format_reason(fixture->gate, text), "was not completed"));
    assert_int_equal(store(fixture, 5, 0, PAGES), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(restore_gate_complete(fixture->gate, 5, &err), MCOMP_FAILED_PRECONDITION);
    restore_gate_claim(fixture->gate, &fixture->claim, 6);
    assert_int_equal(begin(fixture, 6), MCOMP_OK);
    restore_gate_unclaim(fixture->gate, &fixture->claim);
    assert_false(is_open(fixture)); /* abandoning restore 6 leaves the data of restore 5 incomplete */
    restore_gate_claim(fixture->gate, &fixture->claim, 6);
    assert_int_equal(begin(fixture, 6), MCOMP_OK);
    assert_int_equal(store(fixture, 6, 0, PAGES), MCOMP_OK);
    assert_int_equal(restore_gate_complete(fixture->gate, 6, &err), MCOMP_OK);
    close_all(fixture);
    open_all(fixture);
    assert_false(is_open(fixture));
    assert_non_null(strstr(restore_gate_format_reason(fixture->gate, text), "with the same file again"));
    assert_int_equal(serve(fixture, 6), MCOMP_OK);
    assert_true(is_open(fixture));
}

static void only_one_restore_runs_at_a_time(void **state)
{
    struct fixture *fixture = *state;
    char text[RESTORE_REASON_BYTES];
    restore_gate_claim(fixture->gate, &fixture->claim, 5);
    restore_gate_claim(fixture->gate, &fixture->other, 6);
    assert_int_equal(begin(fixture, 7), MCOMP_UNAVAILABLE); /* the restore's connection has already closed */
    assert_true(is_open(fixture));
    assert_int_equal(begin(fixture, 5), MCOMP_OK);
    assert_int_equal(begin(fixture, 6), MCOMP_UNAVAILABLE);
    assert_non_null(strstr(restore_gate_format_reason(fixture->gate, text), "is being restored"));
    assert_int_equal(store(fixture, 5, 0, 1), MCOMP_OK);
    restore_gate_unclaim(fixture->gate, &fixture->claim);
    assert_int_equal(begin(fixture, 6), MCOMP_OK);
    assert_int_equal(store(fixture, 5, 0, 1), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(store(fixture, 6, 0, 1), MCOMP_OK);
    assert_state(fixture, MCOMP__V1__RESTORE_STATE__RESTORE_STATE_PART, 6);
}

static void snapshots_and_restores_exclude_each_other(void **state)
{
    struct fixture *fixture = *state;
    assert_true(restore_gate_freeze_begin(fixture->gate));
    segment_freeze(fixture->segment);
    restore_gate_freeze_end(fixture->gate);
    restore_gate_claim(fixture->gate, &fixture->claim, 5);
    assert_int_equal(begin(fixture, 5), MCOMP_UNAVAILABLE);
    assert_true(segment_wait_drained(fixture->segment, SEGMENT_NO_TIMEOUT));
    segment_cut(fixture->segment, 0x100);
    segment_thaw(fixture->segment);
    assert_int_equal(begin(fixture, 5), MCOMP_UNAVAILABLE);
    segment_capture_end(fixture->segment, 0x100);
    assert_int_equal(begin(fixture, 5), MCOMP_OK);
    assert_false(restore_gate_freeze_begin(fixture->gate));
    restore_gate_unclaim(fixture->gate, &fixture->claim);
    assert_true(restore_gate_freeze_begin(fixture->gate));
    restore_gate_freeze_end(fixture->gate);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(restore_waits_for_active_requests, setup, teardown),
        cmocka_unit_test_setup_teardown(restore_passes_through_all_states, setup, teardown),
        cmocka_unit_test_setup_teardown(serving_node_rejects_restore_for_lost_nodes, setup, teardown),
        cmocka_unit_test_setup_teardown(partial_restore_is_not_served_after_restart, setup, teardown),
        cmocka_unit_test_setup_teardown(only_one_restore_runs_at_a_time, setup, teardown),
        cmocka_unit_test_setup_teardown(snapshots_and_restores_exclude_each_other, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
