/* SPDX-License-Identifier: Apache-2.0 */
/** A node's state file: it round-trips, and even a damaged file shows that the node once had data. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "server/recovery/state_file.h"

static const struct state_file written = {.rollback = {3, 0x100},
                                          .snapshots = 1,
                                          .segment_id = 0x0123456789abcdefu,
                                          .start = {{UINT64_MAX, 7}, {1, UINT64_MAX}}};

static int setup(void **state)
{
    char *directory = strdup("/tmp/mcomp-note-XXXXXX");
    *state = directory;
    return directory && mkdtemp(directory) ? 0 : -1;
}

static int teardown(void **state)
{
    char command[128];
    snprintf(command, sizeof command, "rm -rf %s", (char *)*state);
    int code = system(command);
    free(*state);
    return code;
}

static void write_file(const char *path, const char *text, size_t bytes)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, text, bytes), bytes);
    close(fd);
}

static size_t read_file(const char *path, char *text, size_t capacity)
{
    int fd = open(path, O_RDONLY);
    assert_true(fd >= 0);
    ssize_t bytes = read(fd, text, capacity);
    close(fd);
    assert_true(bytes > 0);
    return (size_t)bytes;
}

static void state_file_round_trips(void **state)
{
    char directory[128];
    struct state_file contents;
    struct err err;
    snprintf(directory, sizeof directory, "%s/a/b", (char *)*state); /* neither directory exists yet */
    assert_int_equal(state_file_read(directory, "demo", 3, &contents, &err), STATE_FILE_NONE);
    assert_int_equal(state_file_write(directory, "demo", 3, &written, &err), MCOMP_OK);
    assert_int_equal(state_file_read(directory, "demo", 3, &contents, &err), STATE_FILE_VALID);
    assert_memory_equal(&contents, &written, sizeof contents);
    assert_int_equal(state_file_read(directory, "demo", 2, &contents, &err), STATE_FILE_NONE);
    assert_int_equal(state_file_read(directory, "other", 3, &contents, &err), STATE_FILE_NONE);
    assert_int_equal(state_file_write(directory, "demo", 3, &(struct state_file){.segment_id = 1}, &err), MCOMP_OK);
    assert_int_equal(state_file_read(directory, "demo", 3, &contents, &err), STATE_FILE_VALID);
    assert_true(contents.segment_id == 1 && contents.start[0].file == 0);
    assert_int_equal(state_file_remove(directory, "demo", 3, &err), MCOMP_OK);
    assert_int_equal(state_file_read(directory, "demo", 3, &contents, &err), STATE_FILE_NONE);
    assert_int_equal(state_file_remove(directory, "demo", 3, &err), MCOMP_OK);
}

/* Detects a change in any single byte, and truncation at any length. */
static void damage_is_detected(void **state)
{
    char path[STATE_PATH_BYTES], text[512];
    struct state_file contents;
    struct err err;
    assert_int_equal(state_file_write(*state, "demo", 0, &written, &err), MCOMP_OK);
    size_t bytes = read_file(state_file_path(path, *state, "demo", 0), text, sizeof text);
    for (size_t i = 0; i < bytes; i++) {
        text[i] ^= 1;
        write_file(path, text, bytes);
        assert_int_equal(state_file_read(*state, "demo", 0, &contents, &err), STATE_FILE_DAMAGED);
        assert_true(contents.segment_id == 0 && contents.start[0].file == 0);
        text[i] ^= 1;
        write_file(path, text, i);
        assert_int_equal(state_file_read(*state, "demo", 0, &contents, &err), STATE_FILE_DAMAGED);
    }
    write_file(path, text, bytes);
    assert_int_equal(state_file_read(*state, "demo", 0, &contents, &err), STATE_FILE_VALID);
}

/* A directory at the file's path counts as a damaged state file, not as a missing one. */
static void directory_in_place_of_file_is_damage(void **state)
{
    char path[STATE_PATH_BYTES];
    struct state_file contents;
    struct err err;
    assert_int_equal(mkdir(state_file_path(path, *state, "demo", 0), 0700), 0);
    assert_int_equal(state_file_read(*state, "demo", 0, &contents, &err), STATE_FILE_DAMAGED);
    assert_int_not_equal(state_file_write(*state, "demo", 0, &written, &err), MCOMP_OK);
    assert_non_null(strstr(err.text, path));
}

static void file_in_place_of_directory_fails_writes(void **state)
{
    char directory[128];
    struct state_file contents;
    struct err err;
    snprintf(directory, sizeof directory, "%s/file", (char *)*state);
    write_file(directory, "x", 1);
    assert_int_equal(state_file_read(directory, "demo", 0, &contents, &err), STATE_FILE_NONE);
    assert_int_not_equal(state_file_write(directory, "demo", 0, &written, &err), MCOMP_OK);
    assert_int_equal(state_file_remove(directory, "demo", 0, &err), MCOMP_OK);
}

/* A failed write, as on a full disk, leaves the previous file intact. */
static void failed_write_keeps_previous_file(void **state)
{
    char path[STATE_PATH_BYTES], temporary[STATE_PATH_BYTES + 8];
    struct state_file contents;
    struct err err;
    assert_int_equal(state_file_write(*state, "demo", 0, &written, &err), MCOMP_OK);
    snprintf(temporary, sizeof temporary, "%s.tmp", state_file_path(path, *state, "demo", 0));
    assert_int_equal(mkdir(temporary, 0700), 0); /* makes writing the temporary file fail */
    assert_int_not_equal(state_file_write(*state, "demo", 0, &(struct state_file){.segment_id = 1}, &err), MCOMP_OK);
    assert_int_equal(state_file_read(*state, "demo", 0, &contents, &err), STATE_FILE_VALID);
    assert_memory_equal(&contents, &written, sizeof contents);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(state_file_round_trips, setup, teardown),
        cmocka_unit_test_setup_teardown(damage_is_detected, setup, teardown),
        cmocka_unit_test_setup_teardown(directory_in_place_of_file_is_damage, setup, teardown),
        cmocka_unit_test_setup_teardown(file_in_place_of_directory_fails_writes, setup, teardown),
        cmocka_unit_test_setup_teardown(failed_write_keeps_previous_file, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
