/* SPDX-License-Identifier: Apache-2.0 */
/** src/client/direct, by which another process reads the bytes itself: it sees what the server would have answered, or finds that it has to ask. */
#include <fcntl.h>
#include <linux/futex.h>
#include <sched.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fixture.h"
#include "client/direct/reader.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/internal.h"
#include "txn.h"

/* As a client does when the server has answered Hello. */
static bool reader_check(struct reader *reader)
{
    return reader_accept(reader, atomic_load(&reader->header->reading.allowed));
}

static bool reader_map(struct reader *reader, const struct fixture *fixture)
{
    const struct segment_info info = segment_info(fixture->segment);
    fixture_needs_robust_list();
    return reader_open(reader, fixture->grid, 1, info.id, false) && reader_accept(reader, segment_reading(fixture->segment));
}

/* False: ask the server. Both ways to read agree. */
static bool reader_take(const struct reader *reader, uint64_t offset, uint64_t length, void *buf)
{
    if (offset / STRIPE_BYTES == (offset + length - 1) / STRIPE_BYTES && reader_read(reader, offset, length, buf))
        return true;
    return reader_read_long(reader, offset, length, buf) == READER_DONE;
}

#define NOTHING "\0" /* a byte that is zero */

static bool reads(const struct reader *reader, uint64_t offset, const char *text)
{
    char buf[64];
    size_t length = text[0] ? strlen(text) : 1;
    bool read = reader_take(reader, offset, length, buf);
    assert_true(!read || memcmp(buf, text, length) == 0);
    return read;
}

static void reader_sees_what_is_written_and_asks_about_locked_stripes(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    assert_true(reader_map(&reader, fixture));
    DONE(segment_write(fixture->segment, 0, STRIPE_BYTES - 2, 5, "hello", true));
    assert_true(reads(&reader, STRIPE_BYTES - 2, "hello"));
    struct lane_id id = txn_open(fixture->segment, 1);
    txn_prepare_write(fixture->segment, &id, 100, 5, "later", LANE_REASON_NONE);
    assert_false(reads(&reader, STRIPE_BYTES - 2, "hello"));
    assert_true(reads(&reader, STRIPE_BYTES, "llo"));
    txn_decide(fixture->segment, 0, &id, true);
    assert_true(reads(&reader, 100, "later"));
    reader_close(&reader);
}

/* Its server says so of a node that had two copies once, and was filled by the other one. */
static void memory_has_the_id_that_its_bytes_had_first(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    const uint64_t own = fixture->segment->info.id, original = own + 1;
    atomic_store(&fixture->segment->header->copy.bytes_id, original);
    assert_false(reader_open(&reader, fixture->grid, 1, own, false));
    assert_true(reader_is_deleted(fixture->grid, 1, own));
    assert_true(reader_open(&reader, fixture->grid, 1, original, false));
    assert_false(reader_is_deleted(fixture->grid, 1, original));
    reader_close(&reader);
}

static void restart_restore_and_removal_are_noticed(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader, next;
    struct err err;
    assert_true(reader_map(&reader, fixture));
    assert_true(reads(&reader, 0, NOTHING));
    fixture_close(fixture);
    assert_false(reads(&reader, 0, NOTHING)); /* no server */
    assert_false(reader_check(&reader));
    fixture_open(fixture);
    assert_false(reads(&reader, 0, NOTHING)); /* another one than before */
    assert_true(reader_check(&reader));
    assert_true(reads(&reader, 0, NOTHING));

    segment_restore_begin(fixture->segment, &(struct segment_restore){.id = 1});
    assert_false(reads(&reader, 0, NOTHING));
    assert_true(segment_restore_write(fixture->segment, 0, 8, "snapshot", 0, false));
    segment_restore_complete(fixture->segment);
    assert_false(reader_check(&reader));
    segment_restored(fixture->segment);
    assert_false(reads(&reader, 0, "snapshot")); /* not even if it slept all the time */
    assert_true(reader_check(&reader));
    assert_true(reads(&reader, 0, "snapshot"));

    struct layout_header *header = fixture_map(fixture);
    fixture_close(fixture);
    layout_allow_reading(header); /* as a server that was killed leaves it, but for the mark of its death */
    atomic_store(&header->reading.server, 1);
    assert_true(reader_check(&reader));
    assert_int_equal(segment_remove(fixture->grid, 1, &err), MCOMP_OK);
    assert_false(reads(&reader, 0, NOTHING));
    fixture_open(fixture);
    assert_false(reader_check(&reader));
    assert_true(reader_map(&next, fixture));
    assert_true(reads(&next, 0, NOTHING));
    reader_close(&next);
    reader_close(&reader);
}

static enum reader_outcome renew(const struct reader *reader, uint64_t offset, char *buf, uint64_t *seen)
{
    return reader_renew(reader, offset, 5, buf, seen);
}

static void several_ranges_are_copied_again_until_none_has_changed(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    const uint64_t near = 100, across = 3 * STRIPE_BYTES - 2;
    uint64_t seen[2] = {READER_UNSEEN, READER_UNSEEN};
    char first[5], second[5];
    assert_true(reader_map(&reader, fixture));
    DONE(segment_write(fixture->segment, 0, near, 5, "older", true));
    assert_int_equal(renew(&reader, near, first, &seen[0]), READER_BUSY);
    assert_memory_equal(first, "older", 5);
    DONE(segment_write(fixture->segment, 0, near, 5, "newer", true));
    DONE(segment_write(fixture->segment, 0, across, 5, "hello", true));
    assert_int_equal(renew(&reader, across, second, &seen[1]), READER_BUSY);
    assert_memory_equal(second, "hello", 5);
    assert_int_equal(renew(&reader, near, first, &seen[0]), READER_BUSY);
    assert_memory_equal(first, "newer", 5);
    memset(first, 0, sizeof first);
    assert_int_equal(renew(&reader, near, first, &seen[0]), READER_DONE);
    assert_int_equal(renew(&reader, across, second, &seen[1]), READER_DONE);
    assert_int_equal(first[0], 0); /* not copied again */

    for (uint64_t stripe = 2; stripe < 4; stripe++) { /* a change to either of the two stripes counts */
        DONE(segment_write(fixture->segment, 0, stripe * STRIPE_BYTES + 1000, 1, "x", true));
        assert_int_equal(renew(&reader, across, second, &seen[1]), READER_BUSY);
        assert_int_equal(renew(&reader, across, second, &seen[1]), READER_DONE);
        struct stripe *busy = &fixture->segment->stripes[stripe];
        uint64_t before = sequence_begin(busy);
        for (int i = 0; i < 2; i++)
            assert_int_equal(renew(&reader, across, second, &seen[1]), READER_BUSY);
        assert_true(seen[1] == READER_UNSEEN);
        atomic_store(&busy->sequence, before);
        assert_int_equal(renew(&reader, across, second, &seen[1]), READER_BUSY);
    }
    struct lane_id id = txn_open(fixture->segment, 1);
    txn_prepare_write(fixture->segment, &id, 3 * STRIPE_BYTES + 500, 5, "later", LANE_REASON_NONE);
    assert_int_equal(renew(&reader, across, second, &seen[1]), READER_LOCKED);
    txn_decide(fixture->segment, 0, &id, true);
    reader_close(&reader);
}

static uint64_t allocated_bytes(int fd)
{
    struct stat st;
    assert_int_equal(fstat(fd, &st), 0);
    return (uint64_t)st.st_blocks * 512;
}

/* Else a read would end the process where /dev/shm is full. */
static void reader_takes_no_memory_after_a_removal(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    struct err err;
    char path[128];
    static uint8_t buf[FIXTURE_BYTES];
    assert_true(reader_map(&reader, fixture));
    int fd = open(fixture_path(fixture, 1, path), O_RDONLY | O_CLOEXEC);
    assert_true(fd >= 0);
    fixture_close(fixture);
    assert_int_equal(segment_remove(fixture->grid, 1, &err), MCOMP_OK);
    uint64_t left = allocated_bytes(fd);
    assert_true(left < FIXTURE_BYTES);
    assert_false(reader_read(&reader, 0, 8, buf));
    assert_int_equal(reader_read_long(&reader, 0, sizeof buf, buf), READER_CHANGED);
    assert_false(reader_follow(&reader));
    assert_int_equal(allocated_bytes(fd), left);
    close(fd);
    reader_close(&reader);
}

/* Its successor may have the same number, as in containers. */
static void reader_does_not_follow_to_the_next_server(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    assert_true(reader_map(&reader, fixture));
    segment_restore_begin(fixture->segment, &(struct segment_restore){.id = 1});
    assert_false(reader_follow(&reader)); /* but will read once the restore is over */
    fixture_close(fixture);
    fixture_open(fixture);
    segment_restore_complete(fixture->segment);
    segment_restored(fixture->segment);
    assert_false(reads(&reader, 0, NOTHING));
    assert_true(reader_check(&reader));
    assert_true(reads(&reader, 0, NOTHING));
    reader_close(&reader);
}

/* ---- what comes while a reader has copied one half and not the other ----
 * Its buffer ends in a page that may not be written yet. The copy runs into that page; the handler of the fault lets something happen, and allows the page. */

static struct {
    uint8_t *pages; /* two; the second one is closed */
    struct fixture *fixture;
    struct reader *reader;
    void (*happens)(void);
} trap;

#if UNDER_TSAN
__attribute__((visibility("default"))) const char *__tsan_default_options(void); /* hidden, the sanitizer would not find it */
const char *__tsan_default_options(void)
{
    return "report_signal_unsafe=0"; /* the fault is in a copy, which holds no lock */
}
#endif

static void on_fault(int number)
{
    (void)number;
    if (trap.happens)
        trap.happens();
    trap.happens = NULL;
    mprotect(trap.pages + PAGE_BYTES, PAGE_BYTES, PROT_READ | PROT_WRITE);
}

static void write_new(void)
{
    DONE(segment_write(trap.fixture->segment, 0, 0, 3, "new", false));
}

static void begin_restore(void)
{
    segment_restore_begin(trap.fixture->segment, &(struct segment_restore){.id = 1});
}

static void restore(void)
{
    begin_restore();
    segment_restore_complete(trap.fixture->segment);
    segment_restored(trap.fixture->segment);
    assert_true(reader_follow(trap.reader)); /* another thread */
}

/* One who restores is between two of his stores into the stripe. */
static void store_half(void)
{
    (void)atomic_fetch_add(&trap.fixture->segment->stripes[0].sequence, LAYOUT_SEQUENCE_STORING);
}

static void replace_server(void)
{
    fixture_close(trap.fixture);
    fixture_open(trap.fixture);
    assert_true(reader_check(trap.reader)); /* another thread */
}

/* From then on another process may have newer bytes. */
static void begin_copies(void)
{
    struct err err;
    assert_int_equal(segment_changes_open(trap.fixture->segment, UINT64_C(4) << 20, NULL, &err), MCOMP_OK);
}

static void withdraw(void)
{
    reader_release(trap.reader);
}

static void remove_memory(void)
{
    struct err err;
    fixture_close(trap.fixture);
    assert_int_equal(segment_remove(trap.fixture->grid, 1, &err), MCOMP_OK);
}

static void die(void)
{
    (void)atomic_fetch_or(&trap.fixture->segment->header->reading.server, FUTEX_OWNER_DIED);
}

static bool reads_while(void (*happens)(void), bool shortly)
{
    uint8_t *buf = trap.pages + PAGE_BYTES - READER_SHORT_BYTES / 2;
    assert_int_equal(mprotect(trap.pages + PAGE_BYTES, PAGE_BYTES, PROT_NONE), 0);
    trap.happens = happens;
    bool read = shortly ? reader_read(trap.reader, 0, READER_SHORT_BYTES, buf) : reader_read_long(trap.reader, 0, READER_SHORT_BYTES, buf) == READER_DONE;
    assert_null(trap.happens);
    return read;
}

static void what_comes_in_the_middle_of_a_read_is_noticed(void **state)
{
    static void (*const noticed[])(void) = {write_new, begin_restore, restore, replace_server, begin_copies, withdraw, remove_memory};
    struct fixture *fixture = *state;
    struct sigaction action = {.sa_handler = on_fault, .sa_flags = SA_NODEFER};
    struct reader reader;
    assert_int_equal(sigaction(SIGSEGV, &action, NULL), 0);
    trap.pages = mmap(NULL, 2 * PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    assert_true(trap.pages != MAP_FAILED);
    trap.fixture = fixture;
    trap.reader = &reader;
    for (size_t i = 0; i < 2 * sizeof noticed / sizeof noticed[0]; i++) {
        assert_true(reader_map(&reader, fixture));
        assert_true(reads_while(NULL, i % 2));
        assert_false(reads_while(noticed[i / 2], i % 2));
        reader_close(&reader);
        if (fixture->segment)
            fixture_close(fixture);
        assert_int_equal(segment_remove(fixture->grid, 1, &(struct err){0}), MCOMP_OK);
        fixture_open(fixture);
    }
    for (int shortly = 0; shortly < 2; shortly++) {
        assert_true(reader_map(&reader, fixture));
        begin_restore();
        assert_false(reader_follow(&reader)); /* knows already what will stand there when the restore is over */
        assert_false(reads_while(NULL, shortly));
        assert_false(reads_while(store_half, shortly));
        fixture_close(fixture);
        assert_int_equal(segment_remove(fixture->grid, 1, &(struct err){0}), MCOMP_OK);
        fixture_open(fixture);
        reader_close(&reader);
    }
    assert_true(reader_map(&reader, fixture));
    assert_true(reads_while(die, true)); /* nobody has changed anything since: it is the last answer of the dead */
    assert_false(reads_while(NULL, true));
    reader_close(&reader);
    munmap(trap.pages, 2 * PAGE_BYTES);
}

/* ---- beside a server that is killed again and again ---- */

#define PLACE (STRIPE_BYTES - 100)
#define LENGTH 200u
#define KILLS 10
#define VALUES 5u /* that must be seen of each server */

/* Write the next number all over a range, and go on until the end. */
static void write_numbers(struct fixture *fixture)
{
    struct err err;
    uint32_t numbers[LENGTH / sizeof(uint32_t)], last;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (segment_open(&fixture->segment, &fixture->options, &err) != MCOMP_OK)
        _exit(1);
    DONE(segment_read(fixture->segment, PLACE, sizeof last, &last, true));
    for (uint32_t number = last + 1;; number++) {
        for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
            numbers[i] = number;
        DONE(segment_write(fixture->segment, number % 2, PLACE, LENGTH, numbers, true));
        sched_yield(); /* so that the reader gets a chance where there is one processor */
    }
}

/* Read until so many different numbers were seen; none is ever half there, nor older than the one before. */
static void read_numbers(struct reader *reader, uint32_t *last)
{
    uint32_t numbers[LENGTH / sizeof(uint32_t)];
    for (uint32_t seen = 0; seen < VALUES;) {
        if (!reader_take(reader, PLACE, LENGTH, numbers)) {
            do
                sched_yield();
            while (!reader_check(reader));
            continue;
        }
        for (size_t i = 1; i < sizeof numbers / sizeof numbers[0]; i++)
            assert_int_equal(numbers[i], numbers[0]);
        assert_true(numbers[0] >= *last);
        seen += numbers[0] > *last;
        *last = numbers[0];
        sched_yield();
    }
}

static void reader_never_sees_half_a_write_nor_an_old_one_while_servers_are_killed(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    uint32_t last = 0;
    uint8_t byte;
    assert_true(reader_map(&reader, fixture));
    fixture_close(fixture);
    for (int i = 0; i < KILLS; i++) {
        pid_t server = fork();
        assert_true(server >= 0);
        if (server == 0)
            write_numbers(fixture);
        read_numbers(&reader, &last);
        kill(server, SIGKILL);
        assert_int_equal(waitpid(server, NULL, 0), server);
        assert_false(reader_take(&reader, PLACE, 1, &byte)); /* who has died answers nobody */
        assert_false(reader_check(&reader));
    }
    reader_close(&reader);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup_open, fixture_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(reader_sees_what_is_written_and_asks_about_locked_stripes),
        TEST(memory_has_the_id_that_its_bytes_had_first),
        TEST(restart_restore_and_removal_are_noticed),
        TEST(several_ranges_are_copied_again_until_none_has_changed),
        TEST(reader_takes_no_memory_after_a_removal),
        TEST(reader_does_not_follow_to_the_next_server),
        TEST(what_comes_in_the_middle_of_a_read_is_noticed),
        TEST(reader_never_sees_half_a_write_nor_an_old_one_while_servers_are_killed),
    };
    return cmocka_run_group_tests_name("segment-reader", tests, NULL, NULL);
}
