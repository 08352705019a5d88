/* SPDX-License-Identifier: Apache-2.0 */
/** A process that follows, and a primary that this test plays, over real connections. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/clock.h"
#include "copies.pb-c.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"
#include "server/replication/backup.h"
#include "net/wire/wire.h"

#define REIGN 77
#define PATIENCE_NS UINT64_C(60000000000)

struct world {
    struct config config;
    struct backup backup;
    char grid[64];
};

static void set_up(struct world *world)
{
    char text[512];
    struct err err;
    const struct council_row row = {.entry = 5, .reign = REIGN, .side = COUNCIL_HOME};
    snprintf(world->grid, sizeof world->grid, "follower-%d", getpid());
    int n = snprintf(text, sizeof text, "grid = \"%s\" segment_size = \"1MiB\" nodes = 1 copies = 2 state = \"/nonexistent\"\n"
                     "node 0 { address = \"127.0.0.1:1\" second_address = \"127.0.0.1:2\" }\n", world->grid);
    assert_int_equal(setenv(CONFIG_FEW_NODES, "1", 1), 0);
    if (config_parse(&world->config, "test.cfg", text, (size_t)n, stderr, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    world->backup = (struct backup){.config = &world->config, .side = COUNCIL_SECOND, .loop = ev_loop_new(EVFLAG_AUTO)};
    backup_open(&world->backup);
    if (backup_begin(&world->backup, &row, false, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
}

static void tear_down(struct world *world)
{
    struct err err;
    backup_close(&world->backup);
    ev_loop_destroy(world->backup.loop);
    assert_int_equal(segment_remove(world->grid, SEGMENT_SECOND, &err), MCOMP_OK);
    config_free(&world->config);
}

static int reach(struct world *world)
{
    int end[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, end), 0);
    struct channel channel = channel_plain(end[1]);
    assert_null(backup_serve(&world->backup, &channel));
    return end[0];
}

/** Returns the status of the answer; UINT32_MAX: the connection was closed. */
static uint32_t say(struct world *world, int fd, Mcomp__Copies__V1__Records *records)
{
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    uint8_t bytes[4096];
    size_t header;
    uint64_t body, end_ns = clock_mono_ns() + PATIENCE_NS;
    request.id = 9;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_RECORDS;
    request.records = records;
    (void)send(fd, bytes, (size_t)(wire_put_message(bytes, &request.base) - bytes), MSG_NOSIGNAL);
    ssize_t n;
    do {
        ev_run(world->backup.loop, EVRUN_NOWAIT);
        n = recv(fd, bytes, sizeof bytes, 0);
        assert_true(clock_mono_ns() < end_ns);
    } while (n < 0 && errno == EAGAIN);
    if (n <= 0)
        return UINT32_MAX;
    assert_int_equal(wire_frame_peek(bytes, (size_t)n, sizeof bytes, &header, &body), WIRE_FRAME_WHOLE);
    Mcomp__Copies__V1__Response *response = mcomp__copies__v1__response__unpack(NULL, body, bytes + header);
    assert_non_null(response);
    uint32_t status = response->status;
    mcomp__copies__v1__response__free_unpacked(response, NULL);
    return status;
}

static uint32_t greet(struct world *world, int fd)
{
    Mcomp__Copies__V1__Records records = MCOMP__COPIES__V1__RECORDS__INIT;
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    sender.grid = world->grid;
    sender.nodes = 1;
    sender.segment_size = world->config.segment_size;
    sender.row = 5;
    records.sender = &sender;
    records.reign = REIGN;
    return say(world, fd, &records);
}

static uint32_t begin_anew(struct world *world, int fd, uint64_t first)
{
    Mcomp__Copies__V1__Records records = MCOMP__COPIES__V1__RECORDS__INIT;
    records.reign = REIGN;
    records.first = first;
    records.anew = true;
    return say(world, fd, &records);
}

static void assert_at(const struct world *world, uint64_t position)
{
    uint64_t reign;
    assert_int_equal(segment_applied(world->backup.segment, &reign), position);
    assert_int_equal(reign, REIGN);
}

/** The network may keep them for a minute, while the primary connects again and fills the copy. */
static void records_of_an_earlier_connection_are_not_taken(void **state)
{
    struct world world;
    (void)state;
    set_up(&world);
    int earlier = reach(&world), later = reach(&world);
    assert_int_equal(greet(&world, earlier), MCOMP__V1__STATUS__STATUS_OK);
    assert_int_equal(begin_anew(&world, earlier, 0), MCOMP__V1__STATUS__STATUS_OK);
    assert_at(&world, 0);
    assert_int_equal(greet(&world, later), MCOMP__V1__STATUS__STATUS_OK);
    assert_int_equal(begin_anew(&world, later, 4096), MCOMP__V1__STATUS__STATUS_OK);
    assert_at(&world, 4096);
    assert_int_not_equal(begin_anew(&world, earlier, 0), MCOMP__V1__STATUS__STATUS_OK);
    assert_at(&world, 4096);
    assert_int_equal(begin_anew(&world, later, 8192), MCOMP__V1__STATUS__STATUS_OK);
    assert_at(&world, 8192);
    close(earlier);
    close(later);
    tear_down(&world);
}

/** Who does not say, or says something else than the council's table, changes nothing. */
static void only_the_primary_of_the_table_may_send_records(void **state)
{
    struct world world;
    (void)state;
    set_up(&world);
    int fd = reach(&world);
    assert_int_not_equal(begin_anew(&world, fd, 0), MCOMP__V1__STATUS__STATUS_OK);
    world.backup.row.reign = REIGN + 1;
    assert_int_not_equal(greet(&world, fd), MCOMP__V1__STATUS__STATUS_OK);
    world.backup.row = (struct council_row){.entry = 4, .reign = REIGN}; /* the primary has read more */
    assert_int_not_equal(greet(&world, fd), MCOMP__V1__STATUS__STATUS_OK);
    assert_int_not_equal(begin_anew(&world, fd, 0), MCOMP__V1__STATUS__STATUS_OK);
    world.backup.row.entry = 5;
    assert_int_equal(greet(&world, fd), MCOMP__V1__STATUS__STATUS_OK);
    world.backup.row = (struct council_row){.entry = 6, .reign = REIGN + 1}; /* he is deposed since */
    assert_int_not_equal(begin_anew(&world, fd, 0), MCOMP__V1__STATUS__STATUS_OK);
    close(fd);
    tear_down(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(records_of_an_earlier_connection_are_not_taken),
                                       cmocka_unit_test(only_the_primary_of_the_table_may_send_records)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
