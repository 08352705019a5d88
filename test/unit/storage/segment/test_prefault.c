/* SPDX-License-Identifier: Apache-2.0 */
/** Allocating and prefaulting large segments: memory is allocated once, and pages are mapped in the background while
 *  the segment is in use. */
#include "fixture.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/signals.h"
#include "storage/segment/guard.h"
#include "storage/segment/internal.h"
#include "storage/segment/prefault.h"

#define LARGE_BYTES (UINT64_C(72) << 20) /* large enough to be allocated by several threads */
#define HOLE_AT (UINT64_C(31) << 20)
#define HOLE_BYTES (UINT64_C(5) << 20)
#define TRIES 100

static int setup(void **state)
{
    if (fixture_setup(state) != 0)
        return -1;
    struct fixture *fixture = *state;
    fixture->options.size = LARGE_BYTES;
    fixture->options.preserve_limit = 0;
    return 0;
}

/** Returns the sum, in bytes, of an smaps field such as "Rss:" over the segment's mappings. */
static uint64_t sum_smaps_field(const struct fixture *fixture, const char *name)
{
    char line[512], path[128];
    uint64_t kib, all = 0;
    bool is_segment = false;
    fixture_path(fixture, 1, path);
    FILE *file = fopen("/proc/self/smaps", "re");
    assert_non_null(file);
    while (fgets(line, sizeof line, file)) {
        if (strchr(line, '-') && strchr(line, '/'))
            is_segment = strstr(line, path) != NULL;
        else if (is_segment && strncmp(line, name, strlen(name)) == 0 && sscanf(line, "%*[^:]: %" SCNu64, &kib) == 1)
            all += kib * 1024;
    }
    fclose(file);
    return all;
}

/** Returns how many bytes of the segment are resident in this process's mappings. */
static uint64_t mapped_bytes(const struct fixture *fixture)
{
    return sum_smaps_field(fixture, "Rss:");
}

static bool is_fully_allocated(const struct fixture *fixture)
{
    char path[128];
    struct stat st;
    assert_int_equal(stat(fixture_path(fixture, 1, path), &st), 0);
    return (uint64_t)st.st_blocks * 512 >= (uint64_t)st.st_size && (uint64_t)st.st_size > LARGE_BYTES;
}

/** Returns true if the kernel can provide a huge page of shared memory right now. */
static bool has_huge_page(void)
{
    int fd = memfd_create("huge", MFD_CLOEXEC);
    assert_int_equal(ftruncate(fd, LAYOUT_HUGE_BYTES), 0);
    uint8_t *space = mmap(NULL, 2 * LAYOUT_HUGE_BYTES, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    assert_true(space != MAP_FAILED);
    uint8_t *page = space + (LAYOUT_HUGE_BYTES - (uintptr_t)space % LAYOUT_HUGE_BYTES) % LAYOUT_HUGE_BYTES;
    assert_true(mmap(page, LAYOUT_HUGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, 0) == page);
    *page = 1;
    bool has = madvise(page, LAYOUT_HUGE_BYTES, MADV_COLLAPSE) == 0;
    munmap(space, 2 * LAYOUT_HUGE_BYTES);
    close(fd);
    return has;
}

static void new_memory_consists_of_huge_pages(void **state)
{
    struct fixture *fixture = *state;
    char path[128];
    fixture_needs_populate();
    fixture_open(fixture);
    /* the kernel may have been out of huge pages */
    for (int i = 0; sum_smaps_field(fixture, "ShmemPmdMapped:") == 0; i++) {
        if (!has_huge_page())
            skip();
        assert_true(i < TRIES);
        fixture_close(fixture);
        assert_int_equal(unlink(fixture_path(fixture, 1, path)), 0);
        fixture_open(fixture);
    }
}

static void reopening_maps_only_needed_pages(void **state)
{
    struct fixture *fixture = *state;
    fixture_needs_populate();
    fixture_open(fixture);
    assert_true(is_fully_allocated(fixture));
    fixture_close(fixture);
    fixture_open(fixture);
    assert_true(mapped_bytes(fixture) < LARGE_BYTES / 4);
    fixture_close(fixture);
    fixture->options.writers++; /* the segment grows, and only the new part is touched */
    fixture_open(fixture);
    assert_true(is_fully_allocated(fixture));
    assert_true(mapped_bytes(fixture) < LARGE_BYTES / 4);
}

static void pages_are_prefaulted_in_background(void **state)
{
    struct fixture *fixture = *state;
    fixture_needs_populate();
    uint64_t word = 7, found = 0;
    fixture_open(fixture);
    fixture_close(fixture);
    fixture->options.prefault = true;
    fixture_open(fixture);
    DONE(segment_write(fixture->segment, 0, LARGE_BYTES / 2, sizeof word, &word, true));
    while (mapped_bytes(fixture) < LARGE_BYTES)
        sched_yield();
    segment_close_soon(fixture->segment);
    assert_true(mapped_bytes(fixture) < LARGE_BYTES / 4);
    DONE(segment_read(fixture->segment, LARGE_BYTES / 2, sizeof found, &found, true));
    assert_int_equal(found, word);
}

/** A sparse copy of the segment's file can have holes. */
static void holes_are_allocated_on_open(void **state)
{
    struct fixture *fixture = *state;
    fixture_needs_populate();
    char path[128];
    fixture_open(fixture);
    fixture_close(fixture);
    int fd = open(fixture_path(fixture, 1, path), O_RDWR | O_CLOEXEC);
    assert_true(fd >= 0);
    assert_int_equal(fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)HOLE_AT, (off_t)HOLE_BYTES), 0);
    close(fd);
    assert_false(is_fully_allocated(fixture));
    fixture_open(fixture);
    assert_true(is_fully_allocated(fixture));
}

static void sigterm_aborts_allocation(void **state)
{
    struct fixture *fixture = *state;
    fixture_needs_populate();
    struct stat st;
    char path[128];
    sigset_t before;
    signals_block(&before);
    assert_int_equal(kill(getpid(), SIGTERM), 0);
    assert_true(signals_stop_pending());
    fixture_open_fails(fixture, MCOMP_ABORTED, "asked to end", NULL);
    assert_int_equal(stat(fixture_path(fixture, 1, path), &st), -1);
    const struct timespec now = {0};
    sigset_t term;
    sigemptyset(&term);
    sigaddset(&term, SIGTERM);
    assert_int_equal(sigtimedwait(&term, NULL, &now), SIGTERM);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    fixture_open(fixture);
}

/** The SIGBUS handler must run even in a thread that blocks asynchronous signals. */
static void unbacked_page_does_not_crash_thread(void **state)
{
    struct fixture *fixture = *state;
    fixture_needs_populate();
    char path[128], byte;
    sigset_t before;
    int fd = open(fixture_path(fixture, 1, path), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    assert_true(fd >= 0);
    void *mapped = mmap(NULL, PAGE_BYTES, PROT_READ, MAP_SHARED, fd, 0);
    assert_true(mapped != MAP_FAILED);
    guard_install_handler();
    signals_block(&before);
    assert_false(guard_copy_out(&byte, mapped, 1));
    struct prefault *prefault = prefault_start(mapped, PAGE_BYTES, fd);
    assert_non_null(prefault);
    prefault_stop(prefault);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    munmap(mapped, PAGE_BYTES);
    close(fd);
}

/** A segment rebuilt from a journal is fully allocated too, but writing through the descriptor saves the kernel from
 *  zeroing the pages first. */
static void memory_can_be_filled_without_being_mapped(void **state)
{
    struct fixture *fixture = *state;
    fixture_needs_populate();
    static uint8_t bytes[3 * PAGE_BYTES + 100];
    fixture->options.follow = fixture->options.replay = true;
    fixture_open(fixture);
    struct object *object = &fixture->segment->object;
    uint64_t offset = (uint64_t)(fixture->segment->bytes - object->base) + HOLE_AT + 50;
    assert_true(is_fully_allocated(fixture));
    uint64_t mapped = mapped_bytes(fixture);
    memset(bytes, 'x', sizeof bytes);
    object_write(object, offset, bytes, sizeof bytes);
    assert_true(mapped_bytes(fixture) < mapped + sizeof bytes); /* other threads may have mapped a page */
    assert_memory_equal(object->base + offset, bytes, sizeof bytes);
    assert_int_equal(object->base[offset - 1] | object->base[offset + sizeof bytes], 0);

    struct object read_only = *object;
    read_only.fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
    memset(bytes, 'y', sizeof bytes);
    object_write(&read_only, offset, bytes, sizeof bytes);
    assert_memory_equal(object->base + offset, bytes, sizeof bytes);
    close(read_only.fd);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(new_memory_consists_of_huge_pages, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(reopening_maps_only_needed_pages, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(pages_are_prefaulted_in_background, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(memory_can_be_filled_without_being_mapped, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(holes_are_allocated_on_open, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(sigterm_aborts_allocation, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(unbacked_page_does_not_crash_thread, setup, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
