/* SPDX-License-Identifier: Apache-2.0 */
/** The migration thread pauses only while clients are active and no step waits for it. */
#include "fixture.h"

#include "server/migration/pacing.h"
#include "server/migration/shared.h"

static struct config config = {.migration = CONFIG_MIGRATION_FULL};
static struct node node = {.config = &config};
static struct pacer pacer;
static uint64_t request_count;

static uint64_t get_request_count(const void *arg UNUSED)
{
    return request_count;
}

static int setup(void **state UNUSED)
{
    pacer = (struct pacer){.shared = migration_shared_open(&node), .counter = {.get = get_request_count}};
    pacer_start(&pacer);
    return pacer.shared ? 0 : -1;
}

static int teardown(void **state UNUSED)
{
    migration_shared_close(pacer.shared);
    return 0;
}

static bool pauses_after(uint64_t requests)
{
    request_count += requests;
    return pacer_yield(&pacer);
}

static void queue_demand(enum space_need need)
{
    assert_int_equal(migration_demand_space(pacer.shared, &(struct space_demand){.id = 1, .need = need}, 0, NULL),
                     SPACE_PENDING);
}

static void take_demand(void)
{
    struct space_demand demand;
    assert_true(migration_take_demand(pacer.shared, 0, &demand));
}

static void pauses_only_on_a_busy_node(void **state UNUSED)
{
    assert_false(pauses_after(4));
    assert_true(pauses_after(100));
    assert_false(pauses_after(4));
}

static void stops_pausing_once_a_step_waits(void **state UNUSED)
{
    queue_demand(SPACE_SHORT);
    take_demand();
    assert_true(pauses_after(100));
    queue_demand(SPACE_FULL);
    assert_false(pauses_after(100));
}

static void stops_pausing_for_a_full_part(void **state UNUSED)
{
    queue_demand(SPACE_FULL);
    take_demand();
    assert_false(pauses_after(100));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(pauses_only_on_a_busy_node, setup, teardown),
        cmocka_unit_test_setup_teardown(stops_pausing_once_a_step_waits, setup, teardown),
        cmocka_unit_test_setup_teardown(stops_pausing_for_a_full_part, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
