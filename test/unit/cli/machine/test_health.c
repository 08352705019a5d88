/* SPDX-License-Identifier: Apache-2.0 */
/** The assessment of a grid's health, from made-up reports of three nodes with two copies. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "cli/machine/health.h"

#define NODES 3u
#define MIB (UINT64_C(1) << 20)

static struct grid_view view;
static struct process_state processes[NODES][2];
static struct mcomp_error outages[NODES];

static int set_up(void **state UNUSED)
{
    static const struct config config = {.nodes = NODES, .copies = 2, .segment_size = MIB};
    view = (struct grid_view){.config = &config, .survey = {.state = processes, .outage = outages, .nodes = NODES}};
    machines_from_hosts(&view.machines, (const char *[]){"a", "b", "b", "c", "c", "a"}, NODES);
    for (uint32_t i = 0; i < 2 * NODES; i++)
        processes[i / 2][i % 2] = (struct process_state){
            .has_responded = true,
            .is_serving = i % 2 == 0,
            .copy = {.role = i % 2 ? MCOMP_COPY_ROLE_BACKUP : MCOMP_COPY_ROLE_PRIMARY, .copies = 2},
            .council_members = NODES,
            .has_probes = true};
    return 0;
}

static void expect(enum health health, const char *text)
{
    health_assess(&view);
    if (!strstr(view.sentence, text))
        fail_msg("%s", view.sentence);
    assert_int_equal(view.health, health);
}

static void placement_decides_whether_a_machine_can_be_lost(void **state UNUSED)
{
    expect(HEALTH_HEALTHY, "The grid is healthy; it can lose any one machine.");
    machines_from_hosts(&view.machines, (const char *[]){"a", "b", "a", "c", "c", "a"}, NODES);
    expect(HEALTH_HEALTHY, "too many council members");
    machines_from_hosts(&view.machines, (const char *[]){"a", "b", "b", "b", "c", "a"}, NODES);
    expect(HEALTH_HEALTHY, "both copies");
    assert_false(view.can_lose_machine);
}

static void a_machine_is_down_once_all_its_servers_are(void **state UNUSED)
{
    processes[0][0].copy.copies = 1;
    expect(HEALTH_DEGRADED, "only one copy of node 0");
    assert_false(view.machine[1].copies.has[0]);
    processes[0][1] = (struct process_state){.error.status = MCOMP_UNAVAILABLE};
    expect(HEALTH_DEGRADED, "the server of node 0 on machine b does not respond;");
    processes[1][0] = processes[0][1];
    expect(HEALTH_DOWN, "machine b is down, or cannot be reached from here; the data of node 1 is unavailable");
    processes[1][1] = processes[0][0];
    expect(HEALTH_DEGRADED, "machine b is down; it cannot afford to lose another machine");
}

static void a_disk_is_full_by_its_space_or_by_an_error(void **state UNUSED)
{
    processes[1][1].disk_bytes = MIB * MIB;
    processes[1][1].disk_free_bytes = 1000 * MIB;
    expect(HEALTH_HEALTHY, "healthy");
    processes[1][1].disk_free_bytes = MIB;
    expect(HEALTH_DEGRADED, "the disk of machine c is full");
    snprintf(view.snapshot_error, sizeof view.snapshot_error, "cannot write x");
    view.snapshot_reason = REASON_DISK_FULL;
    expect(HEALTH_DEGRADED, "the disk of machine a is full (no space for a snapshot), and 1 more problem;");
}

static void certificates_expire_on_open_connections(void **state UNUSED)
{
    for (uint32_t node = 0; node < NODES; node++)
        processes[node][0].security.certificate_end_s = 1;
    expect(HEALTH_DEGRADED, "the certificate of nodes 0-2 has expired; it cannot");
    assert_non_null(strstr(view.causes.item[0].remedy, "certificates to a, b, c,"));
}

static void other_addresses_are_no_dead_machine(void **state UNUSED)
{
    view.has_other_addresses[4] = true;
    expect(HEALTH_WARNING, "machine c disagrees");
    processes[0][1] = processes[1][0] = (struct process_state){.error.status = MCOMP_UNAVAILABLE};
    view.is_elsewhere[1] = view.is_elsewhere[2] = true;
    expect(HEALTH_DOWN, "needs attention: this client has other addresses");
    assert_false(machine_is_down(&view.machine[1]));
    processes[1][1].copy.copies = 1;
    expect(HEALTH_DOWN, "is partly down: the server of node 1 on machine b does not respond");
    expect(HEALTH_DOWN, "the data of node 1 is unavailable");
}

static void a_failed_test_write_degrades_the_grid(void **state UNUSED)
{
    struct process_state *process = &processes[2][0];
    snprintf(process->disk_problem, sizeof process->disk_problem, "x");
    process->disk_reason = REASON_DISK_FULL;
    expect(HEALTH_DEGRADED, "the disk of machine c is full (x)");
    process->disk_reason = REASON_OTHER;
    expect(HEALTH_DEGRADED, "machine c cannot write to its disk (x); it cannot afford");
    process->disk_hangs = true;
    expect(HEALTH_DEGRADED, "the disk of machine c hangs (x); it cannot afford");
}

static void links_count_only_between_running_servers(void **state UNUSED)
{
    processes[2][0].link[2] = LINK_UNRESOLVED;
    expect(HEALTH_DEGRADED, "DNS fails on machine c (it cannot resolve b); it cannot afford");
    processes[2][0].link[2] = LINK_UNREACHABLE;
    expect(HEALTH_DEGRADED, "machine c cannot reach machine b; it cannot afford");
    processes[1][0].link[4] = LINK_UNREACHABLE;
    expect(HEALTH_DEGRADED, "machines b and c cannot reach each other; it cannot afford");
    processes[1][0] = (struct process_state){.error.status = MCOMP_UNAVAILABLE};
    expect(HEALTH_DOWN, "on machine b does not respond;");
}

static void a_link_that_connects_can_still_fail(void **state UNUSED)
{
    processes[2][0].link[2] = LINK_UNTRUSTED;
    expect(HEALTH_DEGRADED, "machines c and b cannot authenticate each other; it cannot afford");
    processes[2][0].link[2] = LINK_STALLED;
    expect(HEALTH_DEGRADED, "machine c connects to machine b, but large messages do not pass; it cannot afford");
    processes[1][0].slow_sync_ns = 1;
    expect(HEALTH_WARNING, "the disk of machine b is slow");
}

static void unusable_files_degrade_the_grid(void **state UNUSED)
{
    processes[0][1].certificate_problem[0] = 'x';
    expect(HEALTH_DEGRADED, "machine b has unusable certificate files (x); it can lose any one machine");
    processes[2][0].config_problem[0] = 'y';
    expect(HEALTH_DEGRADED, "machine c has an unusable mcomp.cfg (y), and 1 more problem");
}

static void rights_that_keep_differing_are_named(void **state UNUSED)
{
    for (uint32_t i = 0; i < 2 * NODES; i++) {
        processes[i / 2][i % 2].access_hash = processes[i / 2][i % 2].file_access_hash = 1;
        processes[i / 2][i % 2].access_age_ms = ROLLOUT_PAUSE_MS;
    }
    struct process_state *of_a = &processes[0][0];
    of_a->file_access_hash = 2;
    expect(HEALTH_DEGRADED, "machine a has other CAs, rights or revocations than b, c; it cannot afford");
    processes[1][0].access_age_ms--; /* a rollout */
    expect(HEALTH_HEALTHY, "it can lose any one machine");
    processes[1][0].access_age_ms++;
    of_a->access_hash = 2;
    of_a->revocations = 1;
    processes[2][1] = *of_a;
    processes[2][1].is_serving = false;
    expect(HEALTH_DEGRADED, "machine b has fewer revocations than a, and 1 more problem");
    of_a->file_access_hash = processes[2][1].file_access_hash = 0; /* unknown */
    expect(HEALTH_HEALTHY, "it can lose any one machine");
}

static void servers_without_probes_promise_nothing(void **state UNUSED)
{
    processes[1][1].has_probes = false;
    expect(HEALTH_HEALTHY, "is unknown, because " UNTESTED_TEXT);
    assert_false(view.can_lose_machine);
}

static void remedies_name_the_service_or_pod(void **state UNUSED)
{
    char text[ERR_TEXT_BYTES];
    assert_string_equal(runner_format_remedy(runner_parse("compose"), REMEDY_READ_LOG, "node-1", text),
                        "run 'docker compose logs node-1' to see why");
    assert_string_equal(runner_format_remedy(RUNNER_KUBERNETES, REMEDY_READ_LOG, "mcomp-1.mcomp.grid.svc", text),
                        "run 'kubectl --namespace grid logs mcomp-1' to see why");
    assert_string_equal(runner_format_remedy(RUNNER_KUBERNETES, REMEDY_READ_LOG, "mcomp-1.mcomp", text),
                        "run 'kubectl logs mcomp-1' to see why");
    assert_string_equal(runner_format_remedy(runner_parse("helm"), REMEDY_APPLY_CONFIG, "a-1.a.grid.svc", text),
                        "run 'kubectl --namespace grid rollout restart statefulset/a'");
    assert_non_null(
        strstr(runner_format_remedy(RUNNER_HELM, REMEDY_RENEW, "a-1.a.grid.svc", text), "cronjob/a-renew "));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(placement_decides_whether_a_machine_can_be_lost, set_up),
        cmocka_unit_test_setup(a_machine_is_down_once_all_its_servers_are, set_up),
        cmocka_unit_test_setup(a_disk_is_full_by_its_space_or_by_an_error, set_up),
        cmocka_unit_test_setup(certificates_expire_on_open_connections, set_up),
        cmocka_unit_test_setup(other_addresses_are_no_dead_machine, set_up),
        cmocka_unit_test_setup(a_failed_test_write_degrades_the_grid, set_up),
        cmocka_unit_test_setup(links_count_only_between_running_servers, set_up),
        cmocka_unit_test_setup(a_link_that_connects_can_still_fail, set_up),
        cmocka_unit_test_setup(unusable_files_degrade_the_grid, set_up),
        cmocka_unit_test_setup(rights_that_keep_differing_are_named, set_up),
        cmocka_unit_test_setup(servers_without_probes_promise_nothing, set_up),
        cmocka_unit_test(remedies_name_the_service_or_pod),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
