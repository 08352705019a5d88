/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that the public functions refuse NULL where a program may get it from getenv() or a failed call. */
#include "fixture.h"

#include <string.h>

#include "mcomp_jobs.h"
#include "mcomp_lock.h"
#include "mcomp_log.h"
#include "mcomp_region.h"

static void assert_refused(enum mcomp_status status)
{
    assert_int_equal(status, MCOMP_INVALID_ARGUMENT);
    assert_non_null(strstr(fixture.error.text, "is NULL"));
}

static void null_is_refused(void **state)
{
    struct mcomp *grid = fixture.grid, *other;
    struct mcomp_error *error = &fixture.error;
    struct mcomp_dict *dict;
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_log *log;
    struct mcomp_lock *lock;
    struct mcomp_lock_state lock_state;
    struct mcomp_region *region;
    struct mcomp_worker *worker;
    uint64_t address;
    (void)state;
    assert_refused(mcomp_connect(&other, NULL, NULL, error));
    assert_refused(mcomp_dict_open(grid, NULL, NULL, &dict, 0, error));
    assert_refused(mcomp_jobs_open(grid, NULL, NULL, &jobs, 0, error));
    assert_refused(mcomp_log_open(grid, NULL, NULL, &log, 0, error));
    assert_refused(mcomp_region_create(grid, NULL, 8, NULL, &region, 0, error));
    assert_refused(mcomp_region_open(grid, NULL, &region, 0, error));
    assert_refused(mcomp_region_grow(grid, NULL, 8, 0, error));
    assert_refused(mcomp_region_drop(grid, NULL, 0, error));
    assert_refused(mcomp_lock_find(grid, NULL, &address, 0, error));
    assert_refused(mcomp_lock_take_named(grid, NULL, NULL, &lock, 0, error));
    assert_refused(mcomp_lock_watch_named(grid, NULL, 0, 0, &lock_state, NULL, 0, error));
    assert_refused(mcomp_worker_open(&jobs, 1, NULL, &worker, error));
}

int main(void)
{
    const struct CMUnitTest tests[] = {FIXTURE_TEST(null_is_refused)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
