/* SPDX-License-Identifier: Apache-2.0 */
/** A step that has waited for the migration thread gets its verdict, however long it takes to run the step again. */
#include "fixture.h"

#include <time.h>

#include "base/clock.h"
#include "server/migration/shared.h"
#include "server/structures/dict_lookup.h"

static time_t now_s = 100;

int __wrap_clock_gettime(clockid_t clock, struct timespec *time);
void __wrap_waiting_notify_migration(struct waiting *waiting);
void __wrap_structure_table_count_refusal(struct structure_table *table, uint64_t id, uint64_t offset);

int __wrap_clock_gettime(clockid_t clock UNUSED, struct timespec *time)
{
    *time = (struct timespec){.tv_sec = now_s};
    return 0;
}

void __wrap_waiting_notify_migration(struct waiting *waiting UNUSED)
{
}
void __wrap_structure_table_count_refusal(struct structure_table *table UNUSED, uint64_t id UNUSED,
                                          uint64_t offset UNUSED)
{
}

static void a_verdict_expires_only_for_later_requests(void **state UNUSED)
{
    static struct config config = {.migration = CONFIG_MIGRATION_FULL};
    struct node node = {.config = &config};
    node.migration = migration_shared_open(&node);
    const struct executor waiter = {.node = &node, .received_ns = clock_mono_ns()}, newcomer = {.node = &node};
    const struct structure_ref structure = {.length = 1 << 20};
    const struct dict dict = {.id = 1};
    struct space_demand demand;
    assert_int_equal(dict_lookup_report_full(&waiter, &structure, &dict), SEGMENT_MIGRATING);
    assert_true(migration_take_demand(node.migration, 0, &demand));
    (void)migration_answer_demand(node.migration, SPACE_REFUSED, REASON_NONE, "", false);
    assert_int_equal(dict_lookup_report_full(&newcomer, &structure, &dict), SEGMENT_DONE);

    now_s += 60;
    assert_int_equal(dict_lookup_report_full(&waiter, &structure, &dict), SEGMENT_DONE);
    assert_int_equal(dict_lookup_report_full(&newcomer, &structure, &dict), SEGMENT_MIGRATING);
    migration_shared_close(node.migration);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_verdict_expires_only_for_later_requests)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
