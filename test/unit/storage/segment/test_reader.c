/* SPDX-License-Identifier: Apache-2.0 */
/** Direct reads (src/client/direct): another process either reads what the server would have returned, or detects that
 *  it must send a request. */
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
#include "storage/segment/changes/journaled.h"
#include "storage/segment/internal.h"
#include "txn.h"

/* Revalidates the reader, as a client does after the response to Hello. */
static bool reader_check(struct reader *reader)
{
    return reader_accept_token(reader, atomic_load(&reader->header->reading.allowed));
}

static bool reader_map(struct reader *reader, const struct fixture *fixture)
{
    const struct segment_info info = segment_info(fixture->segment);
    fixture_needs_robust_list();
    return reader_open(reader, fixture->grid, 1, info.id, false) &&
           reader_accept_token(reader, segment_reading(fixture->segment));
}

/* Tries the short read path, then the long one. Returns false if a client would have to send a request instead. */
static bool reader_try_read(const struct reader *reader, uint64_t offset, uint64_t length, void *buf)
{
    if (offset / STRIPE_BYTES == (offset + length - 1) / STRIPE_BYTES &&
        reader_read(reader, reader->has_journal, offset, length, buf))
        return true;
    return reader_read_long(reader, offset, length, buf) == READER_DONE;
}

#define ZERO_BYTE "\0" /* matches a single zero byte */

static bool can_read(const struct reader *reader, uint64_t offset, const char *text)
{
    char buf[64];
    size_t length = text[0] ? strlen(text) : 1;
    bool read = reader_try_read(reader, offset, length, buf);
    assert_true(!read || memcmp(buf, text, length) == 0);
    return read;
}

static void reader_sees_writes_but_not_locked_stripes(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    assert_true(reader_map(&reader, fixture));
    DONE(segment_write(fixture->segment, 0, STRIPE_BYTES - 2, 5, "hello", true));
    assert_true(can_read(&reader, STRIPE_BYTES - 2, "hello"));
    struct lane_id id = txn_open(fixture->segment, 1);
    txn_prepare_write(fixture->segment, &id, 100, 5, "later", LANE_REASON_NONE);
    assert_false(can_read(&reader, STRIPE_BYTES - 2, "hello"));
    assert_true(can_read(&reader, STRIPE_BYTES, "llo"));
    txn_decide(fixture->segment, 0, &id, true);
    assert_true(can_read(&reader, 100, "later"));
    reader_close(&reader);
}

/* The server reports the original ID if the node was once resynced from its other copy. */
static void resynced_segment_opens_by_original_id(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    const uint64_t local_id = fixture->segment->info.id, original = local_id + 1;
    atomic_store(&fixture->segment->header->copy.bytes_id, original);
    assert_false(reader_open(&reader, fixture->grid, 1, local_id, false));
    assert_true(reader_open(&reader, fixture->grid, 1, original, false));
    assert_true(reader_is_deleted(&reader, fixture->grid, 1, local_id));
    assert_false(reader_is_deleted(&reader, fixture->grid, 1, original));
    reader_close(&reader);
}

static void restart_restore_and_removal_are_detected(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader, next;
    struct err err;
    assert_true(reader_map(&reader, fixture));
    assert_true(can_read(&reader, 0, ZERO_BYTE));
    fixture_close(fixture);
    assert_false(can_read(&reader, 0, ZERO_BYTE)); /* no server */
    assert_false(reader_check(&reader));
    fixture_open(fixture);
    assert_false(can_read(&reader, 0, ZERO_BYTE)); /* a different server instance */
    assert_true(reader_check(&reader));
    assert_true(can_read(&reader, 0, ZERO_BYTE));

    segment_restore_begin(fixture->segment, &(struct segment_restore){.id = 1});
    assert_false(can_read(&reader, 0, ZERO_BYTE));
    assert_true(segment_restore_write(fixture->segment, 0, 8, "snapshot", 0, false));
    segment_restore_complete(fixture->segment);
    assert_false(reader_check(&reader));
    segment_restored(fixture->segment);
    assert_false(can_read(&reader, 0, "snapshot")); /* even a reader that was idle throughout detects the restore */
    assert_true(reader_check(&reader));
    assert_true(can_read(&reader, 0, "snapshot"));

    struct layout_header *header = fixture_map(fixture);
    fixture_close(fixture);
    layout_allow_reading(header); /* as a killed server leaves the header, but without FUTEX_OWNER_DIED */
    atomic_store(&header->reading.server, 1);
    assert_true(reader_check(&reader));
    assert_int_equal(segment_remove(fixture->grid, 1, &err), MCOMP_OK);
    assert_false(can_read(&reader, 0, ZERO_BYTE));
    fixture_open(fixture);
    assert_false(reader_check(&reader));
    assert_true(reader_map(&next, fixture));
    assert_true(can_read(&next, 0, ZERO_BYTE));
    reader_close(&next);
    reader_close(&reader);
}

/** Gives the segment a new journal, as a server does at its start. */
static void attach_journal(struct segment *segment)
{
    struct err err;
    assert_int_equal(segment_changes_open(segment, changes_min_capacity(FIXTURE_REDO_BYTES), NULL, &err), MCOMP_OK);
    segment_journal_attach(segment, 7);
    segment_journal_allow_reading(segment);
    (void)segment_changes_start(segment, true);
}

static void reader_sees_only_durable_stripes(void **state)
{
    struct fixture *fixture = *state;
    struct segment *segment = fixture->segment;
    struct reader reader;
    attach_journal(segment);
    assert_true(reader_map(&reader, fixture));
    assert_false(can_read(&reader, 0, ZERO_BYTE)); /* the journal does not have all data yet */
    segment_journal_set_durable(segment, 0);
    assert_true(can_read(&reader, 0, ZERO_BYTE));

    DONE(segment_write(segment, 0, STRIPE_BYTES, 5, "hello", true));
    segment_journal_set_durable(segment, segment_changes_end(segment) - 1);
    assert_false(can_read(&reader, STRIPE_BYTES, "hello"));
    assert_true(can_read(&reader, 0, ZERO_BYTE));
    segment_journal_set_durable(segment, segment_changes_end(segment));
    assert_true(can_read(&reader, STRIPE_BYTES, "hello"));

    struct lane_id id = txn_open(segment, 1);
    txn_prepare_write(segment, &id, 100, 5, "later", LANE_REASON_NONE);
    segment_journal_set_durable(segment, segment_changes_end(segment));
    txn_decide(segment, 0, &id, true);
    assert_false(can_read(&reader, 100, "later"));
    segment_journal_set_durable(segment, segment_changes_end(segment));
    assert_true(can_read(&reader, 100, "later"));

    segment_journal_invalidate(segment); /* as for the changes that a killed server did not journal */
    assert_false(can_read(&reader, 100, "later"));
    reader_close(&reader);
}

static void reader_accepts_only_servers_of_its_kind(void **state)
{
    struct fixture *fixture = *state;
    struct reader plain, journaled;
    assert_true(reader_map(&plain, fixture));
    fixture_close(fixture);
    fixture_open(fixture);
    attach_journal(fixture->segment);
    segment_journal_set_durable(fixture->segment, 0);
    assert_false(reader_check(&plain));
    assert_false(can_read(&plain, 0, ZERO_BYTE));
    assert_true(reader_map(&journaled, fixture));
    assert_true(can_read(&journaled, 0, ZERO_BYTE));

    segment_journal_detach(fixture->segment);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_false(reader_check(&journaled));
    attach_journal(fixture->segment);
    assert_true(reader_check(&journaled));
    assert_false(can_read(&journaled, 0, ZERO_BYTE)); /* the earlier server's position does not count */
    reader_close(&journaled);
    reader_close(&plain);
}

static enum reader_outcome refresh_range(const struct reader *reader, uint64_t offset, char *buf, uint64_t *seen)
{
    return reader_refresh_range(reader, offset, 5, buf, seen);
}

static void multi_range_read_retries_until_stable(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    const uint64_t near = 100, across = 3 * STRIPE_BYTES - 2;
    uint64_t seen[2] = {READER_UNSEEN, READER_UNSEEN};
    char first[5], second[5];
    assert_true(reader_map(&reader, fixture));
    DONE(segment_write(fixture->segment, 0, near, 5, "older", true));
    assert_int_equal(refresh_range(&reader, near, first, &seen[0]), READER_BUSY);
    assert_memory_equal(first, "older", 5);
    DONE(segment_write(fixture->segment, 0, near, 5, "newer", true));
    DONE(segment_write(fixture->segment, 0, across, 5, "hello", true));
    assert_int_equal(refresh_range(&reader, across, second, &seen[1]), READER_BUSY);
    assert_memory_equal(second, "hello", 5);
    assert_int_equal(refresh_range(&reader, near, first, &seen[0]), READER_BUSY);
    assert_memory_equal(first, "newer", 5);
    memset(first, 0, sizeof first);
    assert_int_equal(refresh_range(&reader, near, first, &seen[0]), READER_DONE);
    assert_int_equal(refresh_range(&reader, across, second, &seen[1]), READER_DONE);
    assert_int_equal(first[0], 0); /* not copied again */

    for (uint64_t stripe = 2; stripe < 4; stripe++) { /* a change to either of the two stripes counts */
        DONE(segment_write(fixture->segment, 0, stripe * STRIPE_BYTES + 1000, 1, "x", true));
        assert_int_equal(refresh_range(&reader, across, second, &seen[1]), READER_BUSY);
        assert_int_equal(refresh_range(&reader, across, second, &seen[1]), READER_DONE);
        struct stripe *busy = &fixture->segment->stripes[stripe];
        uint64_t before = sequence_begin(busy);
        for (int i = 0; i < 2; i++)
            assert_int_equal(refresh_range(&reader, across, second, &seen[1]), READER_BUSY);
        assert_true(seen[1] == READER_UNSEEN);
        atomic_store(&busy->sequence, before);
        assert_int_equal(refresh_range(&reader, across, second, &seen[1]), READER_BUSY);
    }
    struct lane_id id = txn_open(fixture->segment, 1);
    txn_prepare_write(fixture->segment, &id, 3 * STRIPE_BYTES + 500, 5, "later", LANE_REASON_NONE);
    assert_int_equal(refresh_range(&reader, across, second, &seen[1]), READER_LOCKED);
    txn_decide(fixture->segment, 0, &id, true);
    reader_close(&reader);
}

static uint64_t allocated_bytes(int fd)
{
    struct stat st;
    assert_int_equal(fstat(fd, &st), 0);
    return (uint64_t)st.st_blocks * 512;
}

/* A reader must not touch a removed segment's pages, or a read would crash the process with SIGBUS when /dev/shm is
 * full. */
static void reader_allocates_no_pages_after_removal(void **state)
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
    assert_false(reader_read(&reader, false, 0, 8, buf));
    assert_int_equal(reader_read_long(&reader, 0, sizeof buf, buf), READER_CHANGED);
    assert_false(reader_revalidate(&reader));
    assert_int_equal(allocated_bytes(fd), left);
    close(fd);
    reader_close(&reader);
}

/* The next server may have the same process ID, as happens in containers. */
static void reader_does_not_follow_to_the_next_server(void **state)
{
    struct fixture *fixture = *state;
    struct reader reader;
    assert_true(reader_map(&reader, fixture));
    segment_restore_begin(fixture->segment, &(struct segment_restore){.id = 1});
    assert_false(reader_revalidate(&reader)); /* reads would resume after the restore */
    fixture_close(fixture);
    fixture_open(fixture);
    segment_restore_complete(fixture->segment);
    segment_restored(fixture->segment);
    assert_false(can_read(&reader, 0, ZERO_BYTE));
    assert_true(reader_check(&reader));
    assert_true(can_read(&reader, 0, ZERO_BYTE));
    reader_close(&reader);
}

/* ---- events in the middle of a read ---- */

/* The read buffer straddles a protected page. When the copy faults on it, the signal handler runs `event` and
 * unprotects the page. */
static struct {
    uint8_t *pages; /* two pages; the second is PROT_NONE */
    struct fixture *fixture;
    struct reader *reader;
    void (*event)(void);
} trap;

#if UNDER_TSAN
/* the sanitizer cannot find a hidden symbol */
__attribute__((visibility("default"))) const char *__tsan_default_options(void);
const char *__tsan_default_options(void)
{
    return "report_signal_unsafe=0"; /* the fault occurs during a copy, with no lock held */
}
#endif

static void on_fault(int number)
{
    (void)number;
    if (trap.event)
        trap.event();
    trap.event = NULL;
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
    assert_true(reader_revalidate(trap.reader)); /* as another client thread would */
}

/* Simulates a restore that is between two stores to the stripe. */
static void store_half(void)
{
    (void)atomic_fetch_add(&trap.fixture->segment->stripes[0].sequence, LAYOUT_SEQUENCE_STORING);
}

static void replace_server(void)
{
    fixture_close(trap.fixture);
    fixture_open(trap.fixture);
    assert_true(reader_check(trap.reader)); /* as another client thread would */
}

/* Enables replication, after which another process may have newer data. */
static void enable_replication(void)
{
    struct err err;
    assert_int_equal(segment_changes_open(trap.fixture->segment, UINT64_C(4) << 20, NULL, &err), MCOMP_OK);
}

static void release_reader(void)
{
    reader_release(trap.reader);
}

static void remove_segment(void)
{
    struct err err;
    fixture_close(trap.fixture);
    assert_int_equal(segment_remove(trap.fixture->grid, 1, &err), MCOMP_OK);
}

static void mark_server_dead(void)
{
    (void)atomic_fetch_or(&trap.fixture->segment->header->reading.server, FUTEX_OWNER_DIED);
}

static bool read_with_event(void (*event)(void), bool short_path)
{
    uint8_t *buf = trap.pages + PAGE_BYTES - READER_SHORT_BYTES / 2;
    assert_int_equal(mprotect(trap.pages + PAGE_BYTES, PAGE_BYTES, PROT_NONE), 0);
    trap.event = event;
    bool read = short_path ? reader_read(trap.reader, false, 0, READER_SHORT_BYTES, buf)
                           : reader_read_long(trap.reader, 0, READER_SHORT_BYTES, buf) == READER_DONE;
    assert_null(trap.event);
    return read;
}

static void events_during_read_are_detected(void **state)
{
    static void (*const events[])(void) = {write_new,          begin_restore,  restore,       replace_server,
                                           enable_replication, release_reader, remove_segment};
    struct fixture *fixture = *state;
    struct sigaction action = {.sa_handler = on_fault, .sa_flags = SA_NODEFER};
    struct reader reader;
    assert_int_equal(sigaction(SIGSEGV, &action, NULL), 0);
    trap.pages = mmap(NULL, 2 * PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    assert_true(trap.pages != MAP_FAILED);
    trap.fixture = fixture;
    trap.reader = &reader;
    for (size_t i = 0; i < 2 * sizeof events / sizeof events[0]; i++) {
        assert_true(reader_map(&reader, fixture));
        assert_true(read_with_event(NULL, i % 2));
        assert_false(read_with_event(events[i / 2], i % 2));
        reader_close(&reader);
        if (fixture->segment)
            fixture_close(fixture);
        assert_int_equal(segment_remove(fixture->grid, 1, &(struct err){0}), MCOMP_OK);
        fixture_open(fixture);
    }
    for (int short_path = 0; short_path < 2; short_path++) {
        assert_true(reader_map(&reader, fixture));
        begin_restore();
        /* the reader already has the value that will be valid after the restore */
        assert_false(reader_revalidate(&reader));
        assert_false(read_with_event(NULL, short_path));
        assert_false(read_with_event(store_half, short_path));
        fixture_close(fixture);
        assert_int_equal(segment_remove(fixture->grid, 1, &(struct err){0}), MCOMP_OK);
        fixture_open(fixture);
        reader_close(&reader);
    }
    assert_true(reader_map(&reader, fixture));
    /* nothing has changed since, so the data is as valid as the dead server's last response */
    assert_true(read_with_event(mark_server_dead, true));
    assert_false(read_with_event(NULL, true));
    reader_close(&reader);
    munmap(trap.pages, 2 * PAGE_BYTES);
}

/* ---- reading while servers are repeatedly killed ---- */

#define OFFSET (STRIPE_BYTES - 100)
#define LENGTH 200u
#define KILLS 10
#define VALUES 5u /* distinct values to read from each server */

/* Fills a range with increasing numbers until the process is killed. */
static void write_numbers(struct fixture *fixture)
{
    struct err err;
    uint32_t numbers[LENGTH / sizeof(uint32_t)], last;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (segment_open(&fixture->segment, &fixture->options, &err) != MCOMP_OK)
        _exit(1);
    DONE(segment_read(fixture->segment, OFFSET, sizeof last, &last, true));
    for (uint32_t number = last + 1;; number++) {
        for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
            numbers[i] = number;
        DONE(segment_write(fixture->segment, number % 2, OFFSET, LENGTH, numbers, true));
        sched_yield(); /* let the reader run on a single CPU */
    }
}

/* Reads until VALUES distinct numbers were seen. Asserts that no read is torn or older than the previous one. */
static void read_numbers(struct reader *reader, uint32_t *last)
{
    uint32_t numbers[LENGTH / sizeof(uint32_t)];
    for (uint32_t seen = 0; seen < VALUES;) {
        if (!reader_try_read(reader, OFFSET, LENGTH, numbers)) {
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

static void no_torn_or_stale_reads_while_servers_are_killed(void **state)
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
        assert_false(reader_try_read(&reader, OFFSET, 1, &byte)); /* reads fail once the server is dead */
        assert_false(reader_check(&reader));
    }
    reader_close(&reader);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup_open, fixture_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(reader_sees_writes_but_not_locked_stripes), TEST(resynced_segment_opens_by_original_id),
        TEST(restart_restore_and_removal_are_detected),  TEST(multi_range_read_retries_until_stable),
        TEST(reader_allocates_no_pages_after_removal),   TEST(reader_does_not_follow_to_the_next_server),
        TEST(events_during_read_are_detected),           TEST(no_torn_or_stale_reads_while_servers_are_killed),
        TEST(reader_sees_only_durable_stripes),          TEST(reader_accepts_only_servers_of_its_kind),
    };
    return cmocka_run_group_tests_name("segment-reader", tests, NULL, NULL);
}
