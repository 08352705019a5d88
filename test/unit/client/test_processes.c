/* SPDX-License-Identifier: Apache-2.0 */
/* Tests failover on nodes with two processes. The client must find the primary, and switch when it hands over, exits or
 * stops responding.
 * Each node has a second fake server with different data, which shows which process replied. */
#include "fixture.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "client/conn/connect.h"
#include "client/conn/failover_probe.h"
#include "config/config.h"
#include "mcomp_look.h"

#define AT 4096u
#define FOLLOWS {.status = MCOMP_UNAVAILABLE}

static struct fake_grid others; /* the second processes */
static struct mcomp *grid;
static char config_path[128];

static struct fake_server *home(uint32_t node)
{
    return fixture.fake.servers[node];
}

static struct fake_server *second(uint32_t node)
{
    return others.servers[node];
}

/* These apply to the thread that connects, not to background searches. */
static _Thread_local unsigned lookup_count;
static _Thread_local bool dns_down; /* simulates a DNS outage */
static _Thread_local uint32_t
    unknown_ms; /* delay before the lookup of the second process fails; 0 if both names resolve */

enum mcomp_status __real_config_resolve(const struct config_endpoint *endpoint, bool passive,
                                        struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                        struct err *err);
enum mcomp_status __wrap_config_resolve(const struct config_endpoint *endpoint, bool passive,
                                        struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                        struct err *err);
enum mcomp_status __wrap_config_resolve(const struct config_endpoint *endpoint, bool passive,
                                        struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                        struct err *err)
{
    bool unknown = ++lookup_count % 2 == 0 && unknown_ms > 0; /* the home process is looked up first */
    if (unknown)
        fixture_skip(unknown_ms);
    if (dns_down || unknown)
        return err_set(err, MCOMP_UNAVAILABLE, "no answer from the name service");
    return __real_config_resolve(endpoint, passive, out, out_len, max, count, err);
}

static void set_hello_reply(struct fake_server *server, struct fake_hello how)
{
    fake_server_hello(server, &how);
}

/** Makes the server stop reading and replying. */
static void freeze(struct fake_server *server)
{
    set_hello_reply(server, (struct fake_hello){.silent = true});
    fake_server_pause(server, true);
}

static void open_grid(const struct mcomp_options *options)
{
    struct mcomp *second_ones;
    snprintf(config_path, sizeof config_path, "%s/two.cfg", fixture.fake.directory);
    ASSERT_OK(mcomp_open(&second_ones, others.config_path, &fixture_options, &fixture.error));
    FILE *file = fopen(config_path, "w");
    assert_non_null(file);
    fprintf(file, "grid = \"fake\"\nsegment_size = %llu\nnodes = %u\ncopies = 2\n", (unsigned long long)K, NODES);
    for (uint32_t i = 0; i < NODES; i++)
        fprintf(file, "node %u { address = \"%s\"  second_address = \"%s\" }\n", i, mcomp_node_address(fixture.grid, i),
                mcomp_node_address(second_ones, i));
    assert_int_equal(fclose(file), 0);
    mcomp_close(second_ones);
    mcomp_close(grid);
    ASSERT_OK(mcomp_open(&grid, config_path, options, &fixture.error));
}

static int setup(void **state)
{
    if (fixture_setup(state) != 0 || !fake_grid_open(&others, NODES, K, ""))
        return -1;
    for (uint32_t i = 0; i < NODES; i++) {
        fake_server_poke(home(i), AT, "home", 5);
        fake_server_poke(second(i), AT, "away", 5);
        set_hello_reply(second(i), (struct fake_hello)FOLLOWS);
    }
    grid = NULL;
    dns_down = false;
    unknown_ms = 0;
    lookup_count = 0;
    open_grid(&fixture_options);
    return 0;
}

static int teardown(void **state)
{
    int faults = 0;
    mcomp_close(grid);
    for (uint32_t i = 0; i < NODES; i++)
        faults += (int)fake_server_client_faults(second(i));
    fake_grid_close(&others);
    unlink(config_path);
    return fixture_teardown(state) == 0 && faults == 0 ? 0 : -1;
}

static void assert_served_by(const char *expected, uint32_t node)
{
    char there[5];
    ASSERT_OK(mcomp_read(grid, node * K + AT, there, sizeof there, 0, &fixture.error));
    assert_string_equal(there, expected);
}

/* ---- finding the primary ---- */

static void finds_the_primary(void **state)
{
    (void)state;
    assert_served_by("home", 0);
    set_hello_reply(home(1), (struct fake_hello)FOLLOWS);
    set_hello_reply(second(1), (struct fake_hello){0});
    assert_served_by("away", 1);
    fake_server_drop_all(home(2), true);
    set_hello_reply(second(2), (struct fake_hello){0});
    assert_served_by("away", 2);
}

/** The other connections of a handle need not search for the primary again. */
static void tries_last_primary_first(void **state)
{
    struct mcomp_queue *queue;
    struct record record = {0};
    char there[5];
    (void)state;
    fixture_slow_down(100); /* if the first process is slow to reply, the other is tried too */
    set_hello_reply(home(0), (struct fake_hello)FOLLOWS);
    set_hello_reply(second(0), (struct fake_hello){0});
    assert_served_by("away", 0);
    unsigned connections = fake_server_connections(home(0));
    ASSERT_OK(mcomp_queue_open(grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_read(queue, AT, there, sizeof there, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    mcomp_queue_close(queue);
    assert_int_equal(record.status, MCOMP_OK);
    assert_string_equal(there, "away");
    assert_int_equal(fake_server_connections(home(0)), connections);
}

static void both_are_tried_until_one_serves(void **state)
{
    struct mcomp_queue *queue;
    struct record record = {0};
    char there[5];
    (void)state;
    set_hello_reply(home(0), (struct fake_hello)FOLLOWS);
    ASSERT_OK(mcomp_queue_open(grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_read(queue, AT, there, sizeof there, 0, record_completion, &record, &fixture.error));
    while (fake_server_connections(home(0)) < 3 || fake_server_connections(second(0)) < 3)
        assert_int_equal(mcomp_queue_run(queue, 10), 0);
    set_hello_reply(second(0), (struct fake_hello){0});
    run_all(queue);
    mcomp_queue_close(queue);
    assert_int_equal(record.status, MCOMP_OK);
    assert_string_equal(there, "away");
}

static void fails_without_a_primary(void **state)
{
    char there[5];
    (void)state;
    set_hello_reply(home(0), (struct fake_hello)FOLLOWS);
    GROWING_TIME_OUT(ms, strstr(fixture.error.text, "told to refuse"))
    assert_int_equal(mcomp_read(grid, AT, there, sizeof there, ms, &fixture.error), MCOMP_UNAVAILABLE);
    assert_int_equal(fixture.error.node, 0);
}

/* ---- name resolution ---- */

/** DNS is not needed once both names are resolved, even if neither process responds for a while. */
static void survives_dns_outage(void **state)
{
    struct mcomp_queue *queue;
    struct record record = {0};
    char there[5];
    (void)state;
    assert_served_by("home", 0);
    assert_int_equal(lookup_count, 2);
    dns_down = true;
    fake_server_drop_all(home(0), true);
    set_hello_reply(second(0), (struct fake_hello){0});
    assert_served_by("away", 0);
    assert_int_equal(lookup_count, 2);
    fake_server_drop_all(second(0), true);
    ASSERT_OK(mcomp_queue_open(grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_read(queue, AT, there, sizeof there, 0, record_completion, &record, &fixture.error));
    while (lookup_count < 6)
        assert_int_equal(mcomp_queue_run(queue, 10), 0);
    fake_server_listen(home(0));
    run_all(queue);
    assert_int_equal(record.status, MCOMP_OK);
    mcomp_queue_close(queue);
}

/** Lookups are slow for a container that is down. The connect timeout starts only after name resolution. */
static void slow_dns_does_not_consume_connect_timeout(void **state)
{
    struct mcomp_options options = fixture_options;
    (void)state;
    options.timeout_ms = 100 * PATIENCE_MS;
    unknown_ms = 2 * PATIENCE_MS;
    open_grid(&options);
    assert_served_by("home", 0);
}

/** A cached address may now belong to another server. The client must resolve the names again before it fails. */
static void stale_cached_address_is_resolved_again(void **state)
{
    char there[5];
    (void)state;
    assert_served_by("home", 0);
    set_hello_reply(home(0), (struct fake_hello){.other_node = true});
    fake_server_drop_all(home(0), false);
    assert_int_equal(mcomp_read(grid, AT, there, sizeof there, 0, &fixture.error), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(lookup_count, 4);
    assert_contains(fixture.error.text, "this address belongs to node 1");
}

/* ---- failover ---- */

/** When the primary exits, the client notices and switches at once. */
static void fails_over_when_primary_exits(void **state)
{
    (void)state;
    assert_served_by("home", 0);
    set_hello_reply(second(0), (struct fake_hello){0});
    fake_server_drop_all(home(0), true);
    assert_served_by("away", 0);
}

/** In a planned switchover, requests on the existing connection get "try again". No write fails. */
static void follows_planned_switchover(void **state)
{
    char there[5];
    (void)state;
    assert_served_by("home", 0);
    set_hello_reply(home(0), (struct fake_hello)FOLLOWS);
    set_hello_reply(second(0), (struct fake_hello){0});
    SCRIPT(0, {FAKE_STATUS, 1000000, MCOMP_UNAVAILABLE});
    ASSERT_OK(mcomp_write(grid, AT, "new!", 5, 0, &fixture.error));
    fake_server_peek(second(0), AT, there, sizeof there);
    assert_string_equal(there, "new!");
}

static void fails_over_when_primary_hangs(void **state)
{
    (void)state;
    assert_served_by("home", 0);
    freeze(home(0));
    set_hello_reply(second(0), (struct fake_hello){0});
    assert_served_by("away", 0);
    assert_served_by("away", 0);
    assert_served_by("home", 1);
}

/** Uses an application's queue, which sleeps in epoll. The other process takes over after a delay. */
static void queue_fails_over_when_primary_hangs(void **state)
{
    struct mcomp_queue *queue;
    struct record reads[64] = {{0}}, write = {0};
    char there[64][5];
    (void)state;
    ASSERT_OK(mcomp_queue_open(grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_read(queue, AT, there[0], 5, 0, record_completion, &reads[0], &fixture.error));
    run_all(queue);
    freeze(home(0));
    unsigned attempts = fake_server_connections(second(0));
    for (unsigned i = 0; i < 64; i++)
        ASSERT_OK(mcomp_queue_read(queue, AT, there[i], 5, 0, record_completion, &reads[i], &fixture.error));
    ASSERT_OK(mcomp_queue_write(queue, 2 * AT, "new", 4, 0, record_completion, &write, &fixture.error));
    while (fake_server_connections(second(0)) < attempts + 3)
        assert_int_equal(mcomp_queue_run(queue, 10), 0);
    set_hello_reply(second(0), (struct fake_hello){0});
    run_all(queue);
    for (unsigned i = 0; i < 64; i++) {
        assert_int_equal(reads[i].status, MCOMP_OK);
        assert_string_equal(there[i], "away");
    }
    assert_int_equal(write.status, MCOMP_UNAVAILABLE); /* the write may have been applied, so it must not be retried */
    assert_one_span(&write.error, 2 * AT, 4, MCOMP_MAYBE);
    mcomp_queue_close(queue);
}

static void writes_are_retried_on_request(void **state)
{
    struct mcomp_options options = fixture_options;
    char there[4];
    (void)state;
    options.retry_writes = 1;
    open_grid(&options);
    assert_served_by("home", 0);
    freeze(home(0));
    set_hello_reply(second(0), (struct fake_hello){0});
    ASSERT_OK(mcomp_write(grid, AT, "new", 4, 0, &fixture.error));
    fake_server_peek(second(0), AT, there, sizeof there);
    assert_string_equal(there, "new");
}

/** If the primary responds again, the client keeps the same connection. */
static void keeps_connection_when_primary_recovers(void **state)
{
    struct mcomp_queue *queue;
    struct record record = {0};
    (void)state;
    ASSERT_OK(mcomp_queue_open(grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_write(queue, AT, "1st", 4, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    unsigned connections = fake_server_connections(home(0)), attempts = fake_server_connections(second(0));
    fake_server_pause(home(0), true);
    ASSERT_OK(mcomp_queue_write(queue, AT, "2nd", 4, 0, record_completion, &record, &fixture.error));
    while (fake_server_connections(second(0)) < attempts + 3)
        assert_int_equal(mcomp_queue_run(queue, 10), 0);
    fake_server_pause(home(0), false);
    run_all(queue);
    assert_int_equal(record.count, 2);
    assert_int_equal(record.status, MCOMP_OK);
    assert_int_equal(fake_server_connections(home(0)), connections);
    mcomp_queue_close(queue);
}

/** During a slow request the client checks that the primary is alive, and does not contact the other process. */
static void slow_primary_causes_no_failover(void **state)
{
    struct mcomp_queue *queue;
    struct record record = {0};
    char there[5];
    (void)state;
    fixture_slow_down(1000); /* only fixture_skip() makes a liveness check due */
    ASSERT_OK(mcomp_queue_open(grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_read(queue, AT, there, sizeof there, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    SCRIPT(0, {.action = FAKE_HOLD});
    ASSERT_OK(mcomp_queue_read(queue, AT, there, sizeof there, 0, record_completion, &record, &fixture.error));
    mcomp_queue_flush(queue);
    assert_true(fake_server_wait_requests(home(0), 2));
    for (unsigned i = 0; i < 3; i++) {
        unsigned ping = fake_server_requests(home(0));
        fixture_skip(1000);
        assert_int_equal(mcomp_queue_run(queue, 0), 0);
        assert_true(fake_server_wait_requests(home(0), ping + 1));
        assert_int_equal(fake_server_seen(home(0), ping).op, WIRE_OP_STATUS);
        fixture_connect(); /* the server has one thread, so it has responded to the ping when this returns */
        assert_int_equal(mcomp_queue_run(queue, 0), 0);
    }
    assert_int_equal(fake_server_connections(second(0)), 0);
    fake_server_release(home(0), false);
    run_all(queue);
    assert_int_equal(record.status, MCOMP_OK);
    mcomp_queue_close(queue);
}

/** If one process neither accepts nor refuses, the client tries the other in the meantime. */
static void skips_unresponsive_process_on_connect(void **state)
{
    (void)state;
    freeze(home(0));
    set_hello_reply(second(0), (struct fake_hello){0});
    assert_served_by("away", 0);
}

/* ---- discovery from one address ---- */

/** Either process reports both addresses, even if it is not the primary. */
static void one_address_leads_to_both(void **state)
{
    struct mcomp *second_ones, *made;
    (void)state;
    ASSERT_OK(mcomp_open(&second_ones, others.config_path, &fixture_options, &fixture.error));
    struct fake_hello serves = {.nodes = 1,
                                .address = mcomp_node_address(fixture.grid, 0),
                                .second_address = mcomp_node_address(second_ones, 0)};
    struct fake_hello follows = serves;
    follows.status = MCOMP_UNAVAILABLE;
    set_hello_reply(home(0), follows);
    set_hello_reply(second(0), serves);
    ASSERT_OK(mcomp_connect(&made, serves.address, &fixture_options, &fixture.error));
    assert_string_equal(mcomp_node_address(made, 0), serves.address);
    mcomp_close(grid);
    grid = made;
    assert_served_by("away", 0);
    set_hello_reply(home(0), serves);
    set_hello_reply(second(0), follows);
    fake_server_drop_all(second(0), false);
    assert_served_by("home", 0);
    mcomp_close(second_ones);
}

/* ---- querying each process ---- */

/** Both processes answer queries, although one of them rejects Hello. */
static void each_process_can_be_queried(void **state)
{
    struct mcomp *processes;
    struct mcomp_node_status status;
    struct mcomp_copy_state copy;
    (void)state;
    for (int which = 0; which < 2; which++) {
        struct fake_server *attempts = which ? second(1) : home(1);
        ASSERT_OK(mcomp_open_processes(&processes, config_path, which, &fixture_options, &fixture.error));
        ASSERT_OK(mcomp_node_status(processes, 1, &status, 0, &fixture.error));
        ASSERT_OK(mcomp_node_copy(processes, 1, &copy, 0, &fixture.error));
        assert_int_equal(status.node, 1);
        assert_int_equal(copy.role, MCOMP_COPY_ROLE_NONE);
        assert_int_equal(fake_server_requests(attempts), 2);
        mcomp_close(processes);
    }
    assert_int_equal(mcomp_open_processes(&processes, fixture.fake.config_path, 1, &fixture_options, &fixture.error),
                     MCOMP_NOT_FOUND);
}

/** The addresses of two nodes are swapped. */
static void detects_wrong_node(void **state)
{
    struct mcomp *processes;
    struct mcomp_node_status status;
    char path[128];
    (void)state;
    snprintf(path, sizeof path, "%s/mixed.cfg", fixture.fake.directory);
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    fprintf(file, "grid = \"fake\"\nsegment_size = %llu\nnodes = 1\nnode 0 { address = \"%s\" }\n",
            (unsigned long long)K, mcomp_node_address(grid, 2));
    assert_int_equal(fclose(file), 0);
    ASSERT_OK(mcomp_open_processes(&processes, path, 0, &fixture_options, &fixture.error));
    unlink(path);
    assert_int_equal(mcomp_node_status(processes, 0, &status, 0, &fixture.error), MCOMP_FAILED_PRECONDITION);
    assert_contains(fixture.error.text, "this address belongs to node 2 of grid \"fake\"");
    mcomp_close(processes);
}

/* ---- slow connection setup ---- */

static void wait_for_socket(const struct conn *conn, short events)
{
    while (poll(&(struct pollfd){.fd = conn->socket.fd, .events = events}, 1, -1) != 1)
        continue;
}

/** Returns the connection to node 0 once it has sent Hello. The queue has not run, so no timer has. */
static struct conn *start_connecting(struct mcomp_queue **queue)
{
    static char there[5];
    static struct record record;
    ASSERT_OK(mcomp_queue_open(grid, queue, &fixture.error));
    ASSERT_OK(mcomp_queue_read(*queue, AT, there, sizeof there, 0, record_completion, &record, &fixture.error));
    mcomp_queue_flush(*queue);
    struct conn *conn = (*queue)->conns[0];
    wait_for_socket(conn, POLLOUT);
    if (conn->state == CONN_CONNECTING)
        conn_connected(conn);
    mcomp_queue_flush(*queue);
    assert_int_equal(conn->state, CONN_HELLO);
    return conn;
}

static bool probes_after(struct conn *conn, uint64_t ms)
{
    conn->queue->now_ns += ms * 1000000u;
    (void)failover_probe_check(conn);
    return conn->probe.other != NULL;
}

static void slow_client_starts_no_probe(void **state)
{
    struct mcomp_queue *queue;
    (void)state;
    struct conn *conn = start_connecting(&queue);
    wait_for_socket(conn, POLLIN);
    assert_false(probes_after(conn, 1000));
    mcomp_queue_close(queue);
}

static void other_handshakes_postpone_the_probe(void **state)
{
    struct mcomp_queue *queue;
    (void)state;
    freeze(home(0));
    struct conn *conn = start_connecting(&queue);
    route_record_activity(grid, 0, PROCESS_HOME, queue->now_ns);
    assert_false(probes_after(conn, 300));
    assert_true(probes_after(conn, 300));
    mcomp_queue_close(queue);
}

#define TEST(function) cmocka_unit_test_setup_teardown(function, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(finds_the_primary),
        TEST(tries_last_primary_first),
        TEST(both_are_tried_until_one_serves),
        TEST(fails_without_a_primary),
        TEST(survives_dns_outage),
        TEST(slow_dns_does_not_consume_connect_timeout),
        TEST(stale_cached_address_is_resolved_again),
        TEST(fails_over_when_primary_exits),
        TEST(follows_planned_switchover),
        TEST(fails_over_when_primary_hangs),
        TEST(queue_fails_over_when_primary_hangs),
        TEST(writes_are_retried_on_request),
        TEST(keeps_connection_when_primary_recovers),
        TEST(slow_primary_causes_no_failover),
        TEST(skips_unresponsive_process_on_connect),
        TEST(slow_client_starts_no_probe),
        TEST(other_handshakes_postpone_the_probe),
        TEST(one_address_leads_to_both),
        TEST(each_process_can_be_queried),
        TEST(detects_wrong_node),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
