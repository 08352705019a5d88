/* SPDX-License-Identifier: Apache-2.0 */
/** Upgrading segments from the format of release 0.1, and downgrading them again. */
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "golden.h"
#include "storage/segment/object.h"
#include "txn.h"

static void v1_segment_is_upgraded(void **state)
{
    struct fixture *fixture = *state;
    struct segment_info info;
    struct layout_header *header = golden_load(fixture);
    uint64_t id = header->fixed.id;
    const uint8_t *written = fixture_data(fixture) + 3 * STRIPE_BYTES - 100;
    assert_true(written[10] == 'w' && written[299] == 0); /* the kill really interrupted this write */
    fixture_open(fixture);
    info = segment_info(fixture->segment);
    assert_int_equal(info.writes_finished, 2);
    assert_int_equal(info.attach_count, 2);
    assert_true(info.id == id && !info.created);
    assert_int_equal(header->fixed.version, LAYOUT_VERSION);
    golden_assert_intact(fixture);
    fixture_close(fixture);
    fixture_open(fixture);
    info = segment_info(fixture->segment);
    assert_int_equal(info.writes_finished, 0);
}

static void upgrade_preserves_restore_and_loss_state(void **state)
{
    struct fixture *fixture = *state;
    struct segment_restore restore;
    struct layout_header *header = golden_load(fixture);
    atomic_store(&header->restoring, SEGMENT_RESTORE_COMPLETE);
    atomic_store(&header->restore_id, 11);
    atomic_store(&header->restore_file, 12);
    atomic_store(&header->restore_round, 13);
    atomic_store(&header->lost_s, 14);
    atomic_store(&header->lost_before, 15);
    atomic_store(&header->start_file, 16);
    fixture_open(fixture);
    assert_int_equal(segment_restore_get(fixture->segment, &restore), SEGMENT_RESTORE_COMPLETE);
    assert_true(restore.id == 11 && restore.file == 12 && restore.round == 13);
    assert_int_equal(segment_lost_s(fixture->segment), 14);
    assert_true(atomic_load(&header->lost_before) == 15 && atomic_load(&header->start_file) == 16);
    assert_int_equal(atomic_load(&header->reading.allowed) & 1u, 0);
    segment_restored(fixture->segment);
    assert_int_equal(atomic_load(&header->reading.allowed) & 1u, 1);
}

/* A segment that cannot be upgraded is left unchanged, so that the previous release can still open it. */
static void refused_segment_keeps_its_format(void **state)
{
    struct fixture *fixture = *state;
    struct layout_header *header = golden_load(fixture);
    fixture->options.nodes = 4;
    fixture_open_fails(fixture, MCOMP_FAILED_PRECONDITION, "3 nodes", NULL);
    fixture->options.nodes = 3;
    struct redo_record *redo = fixture_record(fixture, 1);
    redo->data_bytes ^= 1;
    fixture_open_fails(fixture, MCOMP_DATA_LOSS, "writer 1", NULL);
    assert_int_equal(header->fixed.version, LAYOUT_VERSION_OLD);
    redo->data_bytes ^= 1;
    fixture_open(fixture);
    golden_assert_intact(fixture);
}

static void snapshot_process_stays_attached_during_the_upgrade(void **state)
{
    struct fixture *fixture = *state;
    static uint8_t image[FIXTURE_BYTES];
    struct err err;
    golden_load(fixture);
    struct capture *capture = fixture_capture_open(fixture);
    assert_int_equal(capture_max_round(capture), 77);
    fixture_open(fixture);
    golden_assert_intact(fixture);
    fixture_cut(fixture, 78);
    assert_int_equal(fixture_capture(capture, 78, FIXTURE_BYTES, image, &err), MCOMP_OK);
    assert_true(image[24576] == 'c' && image[12288] == 15);
    assert_true(capture_is_current(capture));
    capture_close(capture);
}

/* ---- locks ---- */

/* Takes the locks that a process with read-only access can take. Returns the descriptor that holds them. */
static int lock_as_reader(const struct fixture *fixture)
{
    char path[128];
    struct flock all = {.l_type = F_RDLCK, .l_whence = SEEK_SET};
    int fd = open(fixture_path(fixture, 1, path), O_RDONLY | O_CLOEXEC);
    assert_true(fd >= 0);
    assert_int_equal(flock(fd, LOCK_EX | LOCK_NB), 0);
    assert_int_equal(fcntl(fd, F_OFD_SETLK, &all), 0);
    return fd;
}

static void reader_cannot_lock_out_server(void **state)
{
    struct fixture *fixture = *state;
    fixture_open(fixture);
    DONE(segment_write(fixture->segment, 0, 0, 4, "here", true));
    fixture_close(fixture);
    int fd = lock_as_reader(fixture);
    fixture_open(fixture);
    fixture_open_fails(fixture, MCOMP_FAILED_PRECONDITION, "in use", NULL); /* a second server is still locked out */
    struct capture *capture = fixture_capture_open(fixture);
    capture_close(capture);
    close(fd);
    char found[4];
    DONE(segment_read(fixture->segment, 0, 4, found, true));
    assert_memory_equal(found, "here", 4);
}

static void second_server_is_refused_after_lock_file_is_deleted(void **state)
{
    struct fixture *fixture = *state;
    char path[160];
    fixture_open(fixture);
    snprintf(path, sizeof path, "/dev/shm/mcomp.%s.1" OBJECT_LOCK, fixture->grid);
    assert_int_equal(unlink(path), 0);
    fixture_open_fails(fixture, MCOMP_FAILED_PRECONDITION, "in use by process", NULL);
    fixture_close(fixture);
    fixture_open(fixture);
}

/* Servers of release 0.1 take these two locks on the segment. */
static void old_and_new_servers_exclude_each_other(void **state)
{
    struct fixture *fixture = *state;
    char path[128];
    struct flock first = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_len = 1};
    golden_load(fixture);
    int fd = open(fixture_path(fixture, 1, path), O_RDWR | O_CLOEXEC);
    assert_int_equal(flock(fd, LOCK_EX | LOCK_NB), 0);
    assert_int_equal(fcntl(fd, F_OFD_SETLK, &first), 0);
    fixture_open_fails(fixture, MCOMP_FAILED_PRECONDITION, "in use by process", NULL);
    struct err err;
    assert_int_equal(segment_remove(fixture->grid, 1, &err), MCOMP_FAILED_PRECONDITION);
    close(fd);
    fixture_open(fixture);
    fd = open(path, O_RDWR | O_CLOEXEC);
    assert_int_equal(flock(fd, LOCK_EX | LOCK_NB), -1);
    close(fd);
    golden_assert_intact(fixture);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(v1_segment_is_upgraded),
        TEST(upgrade_preserves_restore_and_loss_state),
        TEST(refused_segment_keeps_its_format),
        TEST(snapshot_process_stays_attached_during_the_upgrade),
        TEST(reader_cannot_lock_out_server),
        TEST(second_server_is_refused_after_lock_file_is_deleted),
        TEST(old_and_new_servers_exclude_each_other),
    };
    return cmocka_run_group_tests_name("segment-format", tests, NULL, NULL);
}
