/* SPDX-License-Identifier: Apache-2.0 */
/** Querying the nodes during recovery, and interpreting their responses. */
#include "unit/client/fixture.h"

#include "client/conn/route.h"
#include "server/recovery/survey.h"

static void snapshot_query_has_longer_timeout(void **state)
{
    const struct fake_step steps[] = {{.action = FAKE_STATUS, .status = MCOMP_INTERNAL},
                                      {.action = FAKE_STATUS, .status = MCOMP_INTERNAL}};
    const _Atomic bool stop = false;
    struct fake_grid fake;
    struct mcomp *grid;
    struct mcomp_error error;
    struct survey survey;
    (void)state;
    fixture_slow_down(200); /* the survey gives a node one second to respond */
    assert_true(fake_grid_open(&fake, 1, 1 << 20, ""));
    fake_server_script(fake.servers[0], steps, sizeof steps / sizeof *steps);
    assert_int_equal(mcomp_open(&grid, fake.config_path, &fixture_options, &error), MCOMP_OK);
    assert_true(survey_open(&survey, grid));

    survey_query_all(&survey, false, &stop);
    survey_query_all(&survey, true, &stop);
    assert_false(survey.nodes[0].answered);
    struct fake_seen quick = fake_server_seen(fake.servers[0], 0), scan = fake_server_seen(fake.servers[0], 1);
    assert_int_equal(quick.op, WIRE_OP_RECOVER);
    assert_int_equal(scan.op, WIRE_OP_RECOVER);
    assert_true(scan.timeout_ms >= 5 * quick.timeout_ms); /* the disk may be slow and have many files */

    survey_close(&survey);
    mcomp_close(grid);
    fake_grid_close(&fake);
}

/** A process reaches itself at its listen address, and the other process at the configured address. */
static void both_processes_of_a_node_are_addressed(void **state)
{
    struct config_node node = {.address = {"192.0.2.1", 7100, "192.0.2.1:7100"},
                               .second_address = {"192.0.2.2", 7110, "192.0.2.2:7110"}};
    const struct config config = {
        .grid = "fake", .segment_size = 1 << 20, .nodes = 1, .node = &node, .copies = 2, .server.max_message = 1 << 20};
    const struct config_endpoint listen_at = {"0.0.0.0", 7200, "0.0.0.0:7200"};
    struct mcomp *grid;
    struct mcomp_error error;
    (void)state;
    assert_int_equal(survey_connect(&grid, &config, 0, false, &listen_at, &error), MCOMP_OK);
    assert_string_equal(route_address_text(grid, 0, PROCESS_HOME), "127.0.0.1:7200");
    assert_string_equal(route_address_text(grid, 0, PROCESS_SECOND), "192.0.2.2:7110");
    mcomp_close(grid);
    assert_int_equal(survey_connect(&grid, &config, 0, true, &listen_at, &error), MCOMP_OK);
    assert_string_equal(route_address_text(grid, 0, PROCESS_HOME), "192.0.2.1:7100");
    assert_string_equal(route_address_text(grid, 0, PROCESS_SECOND), "127.0.0.1:7200");
    mcomp_close(grid);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(snapshot_query_has_longer_timeout),
        cmocka_unit_test(both_processes_of_a_node_are_addressed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
