/* SPDX-License-Identifier: Apache-2.0 */
/* A per-user client sends nothing on any connection before Impersonate is accepted, and never waits for the name
 * service. */
#include "unit/client/fixture.h"

#include <semaphore.h>
#include <stdio.h>
#include <string.h>

#include "client/impersonation.h"
#include "client/regions/region_io.h"

static struct fake_grid seconds; /* the second processes */
static struct mcomp *grid;
static struct mcomp_queue *queue;

/* ---- a name service for which every host is 127.0.0.1 ---- */

static sem_t may_answer;     /* each lookup of "slow" waits for this */
static _Atomic bool is_gone; /* "gone" does not resolve */
static _Atomic unsigned failures;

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
    const struct config_endpoint loopback = {.host = "127.0.0.1", .port = endpoint->port};
    while (strcmp(endpoint->host, "slow") == 0 && sem_wait(&may_answer) != 0)
        continue;
    if (strcmp(endpoint->host, "gone") != 0 || !is_gone)
        return __real_config_resolve(&loopback, passive, out, out_len, max, count, err);
    failures++;
    return err_set(err, MCOMP_UNAVAILABLE, "no such host");
}

/* ---- helpers ---- */

static struct fake_server *home(uint32_t node)
{
    return fixture.fake.servers[node];
}

/** Opens the per-user client. `host` is the name of node 0's home process. */
static void open_client(const char *host, bool two_copies)
{
    struct config config, others;
    struct err err;
    char text[1024];
    assert_int_equal(config_load_client(&others, seconds.config_path, &err), MCOMP_OK);
    int used = snprintf(text, sizeof text, "grid = \"fake\"\nsegment_size = %llu\nnodes = %u\ncopies = %d\n",
                        (unsigned long long)K, NODES, 1 + two_copies);
    for (uint32_t i = 0; i < NODES; i++) {
        char second[64] = "";
        if (two_copies)
            snprintf(second, sizeof second, "second_address = \"second:%u\"", others.node[i].address.port);
        used += snprintf(text + used, sizeof text - (size_t)used, "node %u { address = \"%s:%u\" %s }\n", i,
                         i == 0 ? host : "other", fixture.grid->config.node[i].address.port, second);
    }
    assert_int_equal(config_parse_client(&config, "mcomp.cfg", text, (size_t)used, &err), MCOMP_OK);
    ASSERT_OK(grid_open_as(&grid, &config, NULL, &(struct identity){0}, &fixture_options, &fixture.error));
    ASSERT_OK(mcomp_queue_open(grid, &queue, &fixture.error));
    config_free(&config);
    config_free(&others);
}

static int setup(void **state)
{
    return fixture_setup(state) == 0 && fake_grid_open(&seconds, NODES, K, "") ? 0 : -1;
}

static int teardown(void **state)
{
    mcomp_queue_close(queue);
    mcomp_close(grid);
    fake_grid_close(&seconds);
    return fixture_teardown(state);
}

static void start_read(uint32_t node, struct record *record)
{
    static uint8_t data[8];
    *record = (struct record){0};
    ASSERT_OK(mcomp_queue_read(queue, node * K, data, sizeof data, 0, record_completion, record, &fixture.error));
}

static enum mcomp_status finish(const struct record *record)
{
    while (record->count == 0)
        (void)mcomp_queue_run(queue, -1);
    return record->status;
}

static enum mcomp_status read_from(uint32_t node)
{
    struct record record;
    start_read(node, &record);
    return finish(&record);
}

/** Asserts the requests that a server has received apart from Hello: I stands for Impersonate, and R for Read. */
static void assert_received(struct fake_server *server, const char *expected)
{
    char received[32] = "";
    for (unsigned i = 0; i < fake_server_requests(server) && i + 1 < sizeof received; i++) {
        enum wire_op op = fake_server_seen(server, i).op;
        received[i] = op == WIRE_OP_IMPERSONATE ? 'I' : op == WIRE_OP_READ ? 'R' : '?';
    }
    assert_string_equal(received, expected);
}

/* ---- Impersonate ---- */

static void requests_wait_for_the_response(void **state)
{
    struct record record;
    (void)state;
    open_client("127.0.0.1", false);
    SCRIPT(0, {FAKE_HOLD, 1, MCOMP_OK});
    start_read(0, &record);
    while (fake_server_requests(home(0)) == 0)
        (void)mcomp_queue_run(queue, 1);
    assert_int_equal(read_from(1), MCOMP_OK);
    assert_received(home(0), "I");
    fake_server_release(home(0), false);
    assert_int_equal(finish(&record), MCOMP_OK);
    assert_received(home(0), "IR");
}

static void it_is_repeated_on_each_connection(void **state)
{
    (void)state;
    open_client("127.0.0.1", false);
    SCRIPT(0, {FAKE_DROP, 1, MCOMP_OK}, {FAKE_STATUS, 1, MCOMP_RESOURCE_EXHAUSTED}, {FAKE_ANSWER, 1, MCOMP_OK},
           {FAKE_DROP, 1, MCOMP_OK});
    assert_int_equal(read_from(0), MCOMP_OK);
    assert_received(home(0), "IIIRIR");
    assert_int_equal(fake_server_connections(home(0)), 4);
}

static void a_failover_probe_sends_it(void **state)
{
    (void)state;
    open_client("127.0.0.1", true);
    fake_server_hello(home(0), &(struct fake_hello){.silent = true});
    assert_int_equal(read_from(0), MCOMP_OK);
    assert_received(home(0), "");
    assert_int_equal(fake_server_seen(seconds.servers[0], 0).op, WIRE_OP_IMPERSONATE);
}

static void a_node_that_refuses_gets_no_other_request(void **state)
{
    struct record record;
    (void)state;
    open_client("127.0.0.1", false);
    SCRIPT(1, {FAKE_STATUS, 100, MCOMP_UNIMPLEMENTED});
    start_read(1, &record);
    assert_int_equal(finish(&record), MCOMP_UNIMPLEMENTED);
    assert_int_equal(record.error.spans[0].outcome, MCOMP_NOT_DONE);
    assert_received(home(1), "I");
}

/* ---- host names ---- */

static void a_hanging_lookup_delays_only_its_node(void **state)
{
    struct record record;
    (void)state;
    open_client("slow", false);
    start_read(0, &record);
    assert_int_equal(read_from(1), MCOMP_OK);
    assert_int_equal(record.count, 0);
    sem_post(&may_answer);
    assert_int_equal(finish(&record), MCOMP_OK);
}

static void a_hanging_lookup_does_not_block_a_failover(void **state)
{
    (void)state;
    open_client("slow", true);
    fake_server_drop_all(home(0), true);
    assert_int_equal(read_from(0), MCOMP_OK);
}

static void a_name_may_come_and_go(void **state)
{
    struct record record;
    (void)state;
    is_gone = true;
    open_client("gone", false);
    start_read(0, &record);
    while (failures < 2)
        (void)mcomp_queue_run(queue, 1);
    is_gone = false;
    assert_int_equal(finish(&record), MCOMP_OK);
    is_gone = true; /* the last address stays in use */
    fake_server_drop_all(home(0), true);
    start_read(0, &record);
    for (unsigned before = failures; failures < before + 2;)
        (void)mcomp_queue_run(queue, 1);
    fake_server_listen(home(0));
    assert_int_equal(finish(&record), MCOMP_OK);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(requests_wait_for_the_response, setup, teardown),
        cmocka_unit_test_setup_teardown(it_is_repeated_on_each_connection, setup, teardown),
        cmocka_unit_test_setup_teardown(a_failover_probe_sends_it, setup, teardown),
        cmocka_unit_test_setup_teardown(a_node_that_refuses_gets_no_other_request, setup, teardown),
        cmocka_unit_test_setup_teardown(a_hanging_lookup_delays_only_its_node, setup, teardown),
        cmocka_unit_test_setup_teardown(a_hanging_lookup_does_not_block_a_failover, setup, teardown),
        cmocka_unit_test_setup_teardown(a_name_may_come_and_go, setup, teardown),
    };
    sem_init(&may_answer, 0, 0);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
