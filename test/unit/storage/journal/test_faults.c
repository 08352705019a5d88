/* SPDX-License-Identifier: Apache-2.0 */
/** Journal I/O with a full disk, I/O errors, EINTR and short transfers. The linker wraps the system calls to inject the
 *  faults. */
#include "journal_fixture.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

ssize_t __real_pwritev(int fd, const struct iovec *parts, int count, off_t offset);
ssize_t __wrap_pwritev(int fd, const struct iovec *parts, int count, off_t offset);
ssize_t __real_pread(int fd, void *data, size_t bytes, off_t offset);
ssize_t __wrap_pread(int fd, void *data, size_t bytes, off_t offset);
int __real_fdatasync(int fd);
int __wrap_fdatasync(int fd);
int __real_posix_fallocate(int fd, off_t offset, off_t bytes);
int __wrap_posix_fallocate(int fd, off_t offset, off_t bytes);

static struct {
    uint64_t seed;  /* if not 0, inject EINTR and short transfers at random */
    int calls_left; /* writes and syncs that succeed before one fails; -1 for no failure */
    int reason;
    int read_errno; /* errno for pread(), or 0 to succeed */
    int allocate_errno;
    unsigned cached_writes; /* counts the writes without O_DIRECT */
} fault;

static int setup(void **state)
{
    memset(&fault, 0, sizeof fault);
    fault.calls_left = -1;
    return fixture_setup(state);
}

static bool inject_eintr(void)
{
    if (!fault.seed || fixture_random(&fault.seed) % 3 != 0)
        return false;
    errno = EINTR;
    return true;
}

static bool inject_failure(void)
{
    if (fault.calls_left != 0) {
        fault.calls_left -= fault.calls_left > 0;
        return false;
    }
    fault.calls_left = -1;
    errno = fault.reason;
    return true;
}

ssize_t __wrap_pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
    if (inject_eintr() || inject_failure())
        return -1;
    fault.cached_writes += !(fcntl(fd, F_GETFL) & O_DIRECT);
    if (!fault.seed)
        return __real_pwritev(fd, parts, count, offset);
    int some = 1 + (int)(fixture_random(&fault.seed) % (uint64_t)count);
    struct iovec less[3];
    memcpy(less, parts, (size_t)some * sizeof less[0]);
    if (less[some - 1].iov_len > 1)
        less[some - 1].iov_len = 1 + fixture_random(&fault.seed) % less[some - 1].iov_len;
    return __real_pwritev(fd, less, some, offset);
}

ssize_t __wrap_pread(int fd, void *data, size_t bytes, off_t offset)
{
    if (inject_eintr())
        return -1;
    errno = fault.read_errno;
    return fault.read_errno ? -1 : __real_pread(fd, data, fault.seed && bytes > 1 ? bytes / 2 : bytes, offset);
}

int __wrap_fdatasync(int fd)
{
    return inject_eintr() || inject_failure() ? -1 : __real_fdatasync(fd);
}

int __wrap_posix_fallocate(int fd, off_t offset, off_t bytes)
{
    return inject_eintr()         ? EINTR
           : fault.allocate_errno ? fault.allocate_errno
                                  : __real_posix_fallocate(fd, offset, bytes);
}

static void interrupted_calls_are_retried(void **state)
{
    struct fixture *fixture = *state;
    const struct journal_info info = {.id = 9};
    struct err err;
    fault.seed = 5;
    fixture_close(fixture);
    assert_ok(journal_create(&fixture->journal, fixture->directory, FIXTURE_NAME, JOURNAL_BYTES_MIN, JOURNAL_RESERVED,
                             &info, &err),
              err);
    for (unsigned i = 0; i < 50; i++)
        fixture_append(fixture, 0, i, 8 * i * i);
    fixture_sync(fixture);
    fixture_close(fixture);
    fixture_open(fixture);
    for (unsigned i = 0; i < 50; i++)
        fixture_expect(fixture, i, 8 * i * i);
    fixture_expect_end(fixture);
}

/* An error discards the unsynced blocks, and the caller appends them again. No record is lost, whichever call fails. */
static void records_are_written_again_after_an_error(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    uint64_t seed = 0;
    fixture_append(fixture, 0, seed++, 10000);
    fixture_sync(fixture);
    for (int calls = 0; calls < 5; calls++) {
        struct journal_location synced = *journal_next_location(fixture->journal);
        uint64_t last = journal_synced_offset(fixture->journal);
        enum mcomp_status code = MCOMP_OK;
        fault.calls_left = calls;
        fault.reason = calls % 2 ? EIO : ENOSPC;
        for (unsigned i = 0; i < 4 && code == MCOMP_OK; i++)
            code = journal_append(fixture->journal, 0, fixture_records(seed + i, 3000), 3000, &err);
        if (code == MCOMP_OK)
            code = journal_sync(fixture->journal, &err);
        assert_int_equal(code, calls % 2 ? MCOMP_INTERNAL : MCOMP_RESOURCE_EXHAUSTED);
        assert_int_equal(err.sys_errno, fault.reason);
        assert_non_null(strstr(err.text, fixture->path));
        assert_memory_equal(journal_next_location(fixture->journal), &synced, sizeof synced);
        assert_int_equal(journal_synced_offset(fixture->journal), last);
        for (unsigned i = 0; i < 4; i++)
            fixture_append(fixture, 0, seed++, 3000);
        fixture_sync(fixture);
    }
    fixture_close(fixture);
    fixture_open(fixture);
    fixture_expect(fixture, 0, 10000);
    for (uint64_t i = 1; i < seed; i++)
        fixture_expect(fixture, i, 3000);
    fixture_expect_end(fixture);
}

static void header_is_intact_after_write_error(void **state)
{
    struct fixture *fixture = *state;
    struct journal_info info = *journal_get_info(fixture->journal);
    struct err err;
    for (int calls = 0; calls < 2; calls++) {
        fault.calls_left = calls;
        fault.reason = EIO;
        info.redo_bytes = 77;
        assert_int_equal(journal_write_info(fixture->journal, &info, &err), MCOMP_INTERNAL);
        assert_int_equal(journal_get_info(fixture->journal)->redo_bytes, 4096);
    }
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_int_equal(journal_get_info(fixture->journal)->redo_bytes, 77);
}

static void read_error_is_not_mistaken_for_the_end(void **state)
{
    struct fixture *fixture = *state;
    struct journal *journal;
    struct journal_block block;
    struct err err;
    bool end;
    fixture_append(fixture, 0, 1, 104);
    fault.read_errno = EIO;
    fixture_close(fixture);
    assert_int_equal(journal_open(&journal, fixture->directory, FIXTURE_NAME, &err), MCOMP_INTERNAL);
    fault.read_errno = 0;
    fixture_open(fixture);
    fault.read_errno = EIO;
    assert_int_equal(journal_read(fixture->journal, &block, &end, &err), MCOMP_INTERNAL);
    assert_int_equal(journal_resume(fixture->journal, JOURNAL_FIRST_BLOCK_AT, &err), MCOMP_INTERNAL);
    fault.read_errno = 0;
    fixture_expect(fixture, 1, 104);
}

static void disk_full_error_reports_required_size(void **state)
{
    struct fixture *fixture = *state;
    const struct journal_info info = {.id = 9};
    struct journal *journal;
    struct err err;
    char name[300];
    fault.allocate_errno = ENOSPC;
    assert_int_equal(
        journal_create(&journal, fixture->directory, "other", 5 * JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &info, &err),
        MCOMP_RESOURCE_EXHAUSTED);
    assert_non_null(strstr(err.text, "needs 5242880 bytes"));
    snprintf(name, sizeof name, "%s/other.new", fixture->directory);
    assert_int_not_equal(access(name, F_OK), 0);
    assert_int_equal(journal_resize(fixture->journal, 5 * JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &err),
                     MCOMP_RESOURCE_EXHAUSTED);
    fixture_append(fixture, 0, 1, 104); /* the journal still works at its old size */
    fixture_sync(fixture);
}

/* Probing by allocation would briefly fill the disk for other processes. */
static void free_space_is_checked_before_allocating(void **state)
{
    struct fixture *fixture = *state;
    const struct journal_info info = {.id = 9};
    struct journal *journal;
    struct err err;
    fault.allocate_errno = EIO;
    assert_int_equal(
        journal_create(&journal, fixture->directory, "other", UINT64_C(1) << 60, JOURNAL_RESERVED, &info, &err),
        MCOMP_RESOURCE_EXHAUSTED);
    assert_int_equal(journal_resize(fixture->journal, UINT64_C(1) << 60, JOURNAL_RESERVED, &err),
                     MCOMP_RESOURCE_EXHAUSTED);
}

/* A long block is written in pieces. One of them may fail, or be the first for which direct I/O is refused. */
static void long_blocks_bypass_the_page_cache(void **state)
{
    struct fixture *fixture = *state;
    const size_t bytes = 5 * JOURNAL_BLOCK_BYTES / 2 + 8;
    struct err err;
    assert_ok(journal_resize(fixture->journal, 4 * bytes, JOURNAL_SPARSE, &err), err);
    fixture_append(fixture, 0, 1, 8);
    fault.cached_writes = 0;
    fixture_append(fixture, 0, 2, 8);
    fixture_sync(fixture);
    if (fault.cached_writes > 0)
        skip(); /* the file system has no direct I/O */
    fault.calls_left = 1;
    fault.reason = EIO;
    assert_int_equal(journal_append(fixture->journal, 0, fixture_records(3, bytes), bytes, &err), MCOMP_INTERNAL);
    fixture_append(fixture, 0, 4, bytes);
    assert_int_equal(fault.cached_writes, 0);
    fault.calls_left = 1;
    fault.reason = EINVAL;
    fixture_append(fixture, 0, 5, bytes);
    assert_int_equal(fault.cached_writes, 2);
    fixture_sync(fixture);
    fixture_close(fixture);
    fixture_open(fixture);
    fixture_expect(fixture, 1, 8);
    fixture_expect(fixture, 2, 8);
    fixture_expect(fixture, 4, bytes);
    fixture_expect(fixture, 5, bytes);
    fixture_expect_end(fixture);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, fixture_teardown)
    const struct CMUnitTest tests[] = {
        TEST(interrupted_calls_are_retried),         TEST(records_are_written_again_after_an_error),
        TEST(header_is_intact_after_write_error),    TEST(read_error_is_not_mistaken_for_the_end),
        TEST(disk_full_error_reports_required_size), TEST(free_space_is_checked_before_allocating),
        TEST(long_blocks_bypass_the_page_cache),
    };
    return cmocka_run_group_tests_name("journal-faults", tests, NULL, NULL);
}
