/* SPDX-License-Identifier: Apache-2.0 */
/* Goal: what is read is what was written last, whoever wrote it and whatever failed in between, and people learn which node keeps them waiting.
 * Method: a disk on fake servers that keep silent when told. */
#include "nbdkit/disk.h"

#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>

#include "client/regions/range.h"
#include "unit/client/fixture.h"

static atomic_bool wanted;
static atomic_uint looks, lines;
static char last_line[1024];

static bool is_wanted(void)
{
    atomic_fetch_add(&looks, 1);
    return atomic_load(&wanted);
}

static void say(const char *text)
{
    snprintf(last_line, sizeof last_line, "%s", text);
    atomic_fetch_add(&lines, 1);
}

static struct mcomp_region *region;

static void close_disk(struct disk *disk)
{
    disk_close(disk);
    mcomp_region_close(region);
}

static struct disk *open_disk(uint32_t timeout_ms)
{
    const struct disk_host host = {.wanted = is_wanted, .say = say};
    struct disk *disk;
    atomic_store(&wanted, true);
    atomic_store(&looks, 0);
    atomic_store(&lines, 0);
    ASSERT_OK(region_open_range(fixture.grid, 0, NODES * K, &region, &fixture.error));
    ASSERT_OK(disk_open(&disk, fixture.grid, region, timeout_ms, &host, &fixture.error));
    return disk;
}

static void assert_there(uint64_t address, const uint8_t *expected, size_t count)
{
    static uint8_t there[K];
    fake_server_peek(fixture.fake.servers[address / K], address % K, there, count);
    assert_memory_equal(there, expected, count);
}

/* Lengths and places around the borders of pieces and nodes. */
static void any_range_is_read_and_written(void **state)
{
    static const uint32_t lengths[] = {0, 1, 511, 4096, DISK_PIECE_BYTES - 1, DISK_PIECE_BYTES + 1, 40 * DISK_PIECE_BYTES + 7};
    static uint8_t out[41 * DISK_PIECE_BYTES], in[sizeof out + 2], zeros[sizeof out];
    struct disk *disk = open_disk(PATIENCE_MS);
    (void)state;
    for (size_t i = 0; i < sizeof lengths / sizeof *lengths; i++) {
        uint32_t length = lengths[i];
        uint64_t at = K - length / 2;
        memset(in, 0, sizeof in);
        fixture_fill(out, sizeof out, i);
        ASSERT_OK(disk_do(disk, DISK_ZERO, at - 1, NULL, length + 2, &fixture.error));
        ASSERT_OK(disk_do(disk, DISK_WRITE, at, out, length, &fixture.error));
        ASSERT_OK(disk_do(disk, DISK_READ, at - 1, in, length + 2, &fixture.error));
        assert_int_equal(in[0], 0);
        assert_memory_equal(in + 1, out, length);
        assert_int_equal(in[length + 1], 0);
        ASSERT_OK(disk_do(disk, DISK_ZERO, at, NULL, length, &fixture.error));
        ASSERT_OK(disk_do(disk, DISK_READ, at, in, length, &fixture.error));
        assert_memory_equal(in, zeros, length);
    }
    assert_int_equal(disk_do(disk, DISK_WRITE, NODES * K - 1, out, 2, &fixture.error), MCOMP_OUT_OF_RANGE);
    assert_int_equal(atomic_load(&lines), 0);
    close_disk(disk);
}

static unsigned executed(uint32_t node)
{
    unsigned count = 0;
    for (unsigned i = 0; i < fake_server_requests(fixture.fake.servers[node]); i++)
        count += fake_server_seen(fixture.fake.servers[node], i).op == WIRE_OP_EXECUTE;
    return count;
}

struct late {
    struct disk *disk;
    uint8_t *data;
    enum mcomp_status status;
    struct mcomp_error error;
};

static void *write_again(void *arg)
{
    struct late *late = arg;
    late->status = disk_do(late->disk, DISK_WRITE, 4096, late->data, 4096, &late->error);
    return NULL;
}

/* A write fails, and the node may have it still: the next write of these bytes is not sent before the node has said that the first will not come behind
 * it. Others are not concerned. */
static void failed_write_never_comes_late(void **state)
{
    static uint8_t first[4096], second[4096], other[4096];
    struct disk *disk = open_disk(PATIENCE_MS);
    struct late late = {.disk = disk, .data = second};
    pthread_t thread;
    (void)state;
    fixture_fill(first, sizeof first, 1);
    fixture_fill(second, sizeof second, 2);
    ASSERT_OK(disk_do(disk, DISK_WRITE, 0, first, sizeof first, &fixture.error));
    unsigned before = fake_server_requests(fixture.fake.servers[0]);
    SCRIPT(0, {.action = FAKE_IGNORE, .times = 1000000});
    atomic_store(&wanted, false); /* its client goes away */
    assert_int_equal(disk_do(disk, DISK_WRITE, 4096, first, sizeof first, &fixture.error), MCOMP_CANCELLED);
    atomic_store(&wanted, true);
    assert_true(fake_server_wait_requests(fixture.fake.servers[0], before + 1));
    assert_int_equal(executed(0), 2);

    before = atomic_load(&looks);
    assert_int_equal(pthread_create(&thread, NULL, write_again, &late), 0);
    while (atomic_load(&looks) < before + 2) /* it has asked in vain, at least once */
        ASSERT_OK(disk_do(disk, DISK_WRITE, K, other, sizeof other, &fixture.error));
    assert_int_equal(executed(0), 2);
    SCRIPT(0, {.action = FAKE_ANSWER});
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(late.status, MCOMP_OK);
    assert_int_equal(executed(0), 3);
    assert_there(4096, second, sizeof second);
    close_disk(disk);
}

/* A client has lost its connection in the middle of a write, comes back on another, writes the same bytes again, and something else behind that. */
static void same_bytes_wait_for_a_write_under_way(void **state)
{
    static uint8_t first[4096], second[4096];
    struct disk *disk = open_disk(PATIENCE_MS);
    struct late early = {.disk = disk, .data = first}, late = {.disk = disk, .data = second};
    pthread_t threads[2];
    (void)state;
    fixture_fill(first, sizeof first, 1);
    fixture_fill(second, sizeof second, 2);
    ASSERT_OK(disk_do(disk, DISK_WRITE, 0, first, sizeof first, &fixture.error));
    unsigned before = fake_server_requests(fixture.fake.servers[0]);
    SCRIPT(0, {.action = FAKE_HOLD}); /* and whatever comes behind it is answered */
    assert_int_equal(pthread_create(&threads[0], NULL, write_again, &early), 0);
    assert_true(fake_server_wait_requests(fixture.fake.servers[0], before + 1));
    assert_int_equal(executed(0), 2);
    before = atomic_load(&looks);
    assert_int_equal(pthread_create(&threads[1], NULL, write_again, &late), 0);
    while (atomic_load(&looks) < before + 4) /* both have looked round more than once */
        ASSERT_OK(disk_do(disk, DISK_WRITE, K, second, sizeof second, &fixture.error));
    assert_int_equal(executed(0), 2);
    fake_server_release(fixture.fake.servers[0], false);
    for (int i = 0; i < 2; i++)
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    assert_int_equal(early.status, MCOMP_OK);
    assert_int_equal(late.status, MCOMP_OK);
    assert_int_equal(executed(0), 3);
    assert_there(4096, second, sizeof second);
    close_disk(disk);
}

/* There is no descriptor for a moment. */
static void want_of_descriptors_passes(void **state)
{
    static uint8_t data[4096];
    struct disk *disk = open_disk(PATIENCE_MS);
    struct late late = {.disk = disk, .data = data};
    struct rlimit usual;
    pthread_t thread;
    (void)state;
    fixture_fill(data, sizeof data, 1);
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &usual), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){.rlim_cur = 3, .rlim_max = usual.rlim_max}), 0);
    assert_int_equal(pthread_create(&thread, NULL, write_again, &late), 0);
    while (atomic_load(&looks) < 2)
        sched_yield();
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &usual), 0);
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(late.status, MCOMP_OK);
    assert_there(4096, data, sizeof data);
    close_disk(disk);
}

/* The doubt lasts longer than the patience of who comes next. */
static void doubt_ends_with_the_time_out(void **state)
{
    static uint8_t data[4096];
    struct disk *disk = open_disk(SHORT_MS);
    (void)state;
    SCRIPT(0, {.action = FAKE_ANSWER}, {.action = FAKE_IGNORE, .times = 1000000}); /* the session is opened */
    fixture_stop_clock(0, 2); /* until the node has received the write */
    assert_int_not_equal(disk_do(disk, DISK_WRITE, 0, data, sizeof data, &fixture.error), MCOMP_OK);
    assert_int_equal(disk_do(disk, DISK_READ, 4095, data, 1, &fixture.error), MCOMP_UNAVAILABLE);
    assert_contains(fixture.error.text, "an earlier write of these bytes failed");
    assert_int_equal(executed(0), 1);
    SCRIPT(0, {.action = FAKE_ANSWER});
    enum mcomp_status status;
    do { /* the node is asked after ever longer pauses: the next one, and on a slow machine its answer, may take longer than this patience */
        status = disk_do(disk, DISK_READ, 4095, data, 1, &fixture.error);
    } while (status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED);
    ASSERT_OK(status);
    close_disk(disk);
}

static void silent_node_is_named_once(void **state)
{
    uint8_t byte;
    struct disk *disk = open_disk(PATIENCE_MS);
    (void)state;
    fixture_slow_down(4); /* disk_greet() reports every node that takes 2 s to respond */
    ASSERT_OK(disk_greet(disk, 0, NODES * K, &fixture.error));
    assert_int_equal(atomic_load(&lines), 0);
    fake_server_drop_all(fixture.fake.servers[1], true);
    ASSERT_OK(disk_greet(disk, K - 1, 2, &fixture.error));
    assert_int_equal(atomic_load(&lines), 1);
    assert_contains(last_line, "node 1 (127.0.0.1:");
    ASSERT_OK(disk_greet(disk, K - 1, 2, &fixture.error)); /* it is known, and this client need not wait for it */
    ASSERT_OK(disk_do(disk, DISK_READ, 0, &byte, 1, &fixture.error));
    assert_int_equal(atomic_load(&lines), 1);
    fake_server_listen(fixture.fake.servers[1]);
    ASSERT_OK(disk_do(disk, DISK_READ, K, &byte, 1, &fixture.error));
    assert_int_equal(atomic_load(&lines), 2);
    assert_contains(last_line, "answers again");
    fake_server_hello(fixture.fake.servers[2], &(struct fake_hello){.nodes = 9});
    fake_server_drop_all(fixture.fake.servers[2], false);
    assert_int_equal(disk_greet(disk, 0, 3 * K, &fixture.error), MCOMP_FAILED_PRECONDITION);
    close_disk(disk);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        FIXTURE_TEST(any_range_is_read_and_written),
        FIXTURE_TEST(failed_write_never_comes_late),
        FIXTURE_TEST(same_bytes_wait_for_a_write_under_way),
        FIXTURE_TEST(want_of_descriptors_passes),
        FIXTURE_TEST(doubt_ends_with_the_time_out),
        FIXTURE_TEST(silent_node_is_named_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
