/* SPDX-License-Identifier: Apache-2.0 */
/** What nodes are asked, and what their answers are taken for. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "lib/fake_server.h"
#include "client/conn/route.h"
#include "server/recovery/survey.h"

/** The fake server is one of the first release: it refuses Recover, and answers StatusQuery. */
static void a_look_for_snapshots_may_take_longer_and_earlier_versions_tell_nothing(void **state)
{
    const struct fake_step steps[] = {{.action = FAKE_STATUS, .status = MCOMP_UNIMPLEMENTED}, {.action = FAKE_ANSWER},
                                      {.action = FAKE_STATUS, .status = MCOMP_UNIMPLEMENTED}, {.action = FAKE_ANSWER}};
    const _Atomic bool stop = false;
    struct fake_grid fake;
    struct mcomp *grid;
    struct mcomp_error error;
    struct survey asking;
    (void)state;
    assert_true(fake_grid_open(&fake, 1, 1 << 20, ""));
    fake_server_script(fake.servers[0], steps, sizeof steps / sizeof *steps);
    assert_int_equal(mcomp_open(&grid, fake.config_path, NULL, &error), MCOMP_OK);
    assert_true(survey_open(&asking, grid));

    survey_query_all(&asking, false, &stop);
    assert_true(asking.nodes[0].answered && !asking.nodes[0].saved_problem);
    survey_query_all(&asking, true, &stop);
    assert_true(asking.nodes[0].answered && asking.nodes[0].saved_problem); /* it may have some */
    struct fake_seen quick = fake_server_seen(fake.servers[0], 0), look = fake_server_seen(fake.servers[0], 2);
    assert_int_equal(quick.op, WIRE_OP_RECOVER);
    assert_int_equal(look.op, WIRE_OP_RECOVER);
    assert_true(look.timeout_ms >= 5 * quick.timeout_ms); /* a disk may be slow, and have many files */

    survey_close(&asking);
    mcomp_close(grid);
    fake_grid_close(&fake);
}

/** A process finds itself where it listens, and its partner where the configuration has it. */
static void each_of_two_processes_finds_the_other(void **state)
{
    struct config_node node = {.address = {"192.0.2.1", 7100, "192.0.2.1:7100"}, .second_address = {"192.0.2.2", 7110, "192.0.2.2:7110"}};
    const struct config config = {.grid = "fake", .segment_size = 1 << 20, .nodes = 1, .node = &node, .copies = 2, .server.max_message = 1 << 20};
    const struct config_endpoint listen_at = {"0.0.0.0", 7200, "0.0.0.0:7200"};
    struct mcomp *grid;
    struct mcomp_error error;
    (void)state;
    assert_int_equal(survey_connect(&grid, &config, 0, false, &listen_at, &error), MCOMP_OK);
    assert_string_equal(route_text(grid, 0, PROCESS_HOME), "127.0.0.1:7200");
    assert_string_equal(route_text(grid, 0, PROCESS_SECOND), "192.0.2.2:7110");
    mcomp_close(grid);
    assert_int_equal(survey_connect(&grid, &config, 0, true, &listen_at, &error), MCOMP_OK);
    assert_string_equal(route_text(grid, 0, PROCESS_HOME), "192.0.2.1:7100");
    assert_string_equal(route_text(grid, 0, PROCESS_SECOND), "127.0.0.1:7200");
    mcomp_close(grid);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_look_for_snapshots_may_take_longer_and_earlier_versions_tell_nothing),
        cmocka_unit_test(each_of_two_processes_finds_the_other),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
