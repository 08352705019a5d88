/* SPDX-License-Identifier: Apache-2.0 */
/** The note of a node: what is written is read again, and whatever else stands there still says that the node had bytes. */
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

static const struct note written = {.back = {3, 0x100}, .snapshots = 1, .segment_id = 0x0123456789abcdefu, .start = {{UINT64_MAX, 7}, {1, UINT64_MAX}}};

static int setup(void **state)
{
    char *folder = strdup("/tmp/mcomp-note-XXXXXX");
    *state = folder;
    return folder && mkdtemp(folder) ? 0 : -1;
}

static int teardown(void **state)
{
    char command[128];
    snprintf(command, sizeof command, "rm -rf %s", (char *)*state);
    int code = system(command);
    free(*state);
    return code;
}

static void put(const char *path, const char *text, size_t bytes)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, text, bytes), bytes);
    close(fd);
}

static size_t get(const char *path, char *text, size_t room)
{
    int fd = open(path, O_RDONLY);
    assert_true(fd >= 0);
    ssize_t bytes = read(fd, text, room);
    close(fd);
    assert_true(bytes > 0);
    return (size_t)bytes;
}

static void it_is_read_as_written(void **state)
{
    char folder[128];
    struct note note;
    struct err err;
    snprintf(folder, sizeof folder, "%s/a/b", (char *)*state); /* neither is there */
    assert_int_equal(note_read(folder, "demo", 3, &note, &err), NOTE_NONE);
    assert_int_equal(note_write(folder, "demo", 3, &written, &err), MCOMP_OK);
    assert_int_equal(note_read(folder, "demo", 3, &note, &err), NOTE_WHOLE);
    assert_memory_equal(&note, &written, sizeof note);
    assert_int_equal(note_read(folder, "demo", 2, &note, &err), NOTE_NONE);
    assert_int_equal(note_read(folder, "other", 3, &note, &err), NOTE_NONE);
    assert_int_equal(note_write(folder, "demo", 3, &(struct note){.segment_id = 1}, &err), MCOMP_OK);
    assert_int_equal(note_read(folder, "demo", 3, &note, &err), NOTE_WHOLE);
    assert_true(note.segment_id == 1 && note.start[0].file == 0);
    assert_int_equal(note_remove(folder, "demo", 3, &err), MCOMP_OK);
    assert_int_equal(note_read(folder, "demo", 3, &note, &err), NOTE_NONE);
    assert_int_equal(note_remove(folder, "demo", 3, &err), MCOMP_OK);
}

/* Every single changed byte is found, and so is each length at which a file may have been cut. */
static void damage_is_found(void **state)
{
    char path[NOTE_PATH_BYTES], text[512];
    struct note note;
    struct err err;
    assert_int_equal(note_write(*state, "demo", 0, &written, &err), MCOMP_OK);
    size_t bytes = get(note_path(path, *state, "demo", 0), text, sizeof text);
    for (size_t i = 0; i < bytes; i++) {
        text[i] ^= 1;
        put(path, text, bytes);
        assert_int_equal(note_read(*state, "demo", 0, &note, &err), NOTE_DAMAGED);
        assert_true(note.segment_id == 0 && note.start[0].file == 0);
        text[i] ^= 1;
        put(path, text, i);
        assert_int_equal(note_read(*state, "demo", 0, &note, &err), NOTE_DAMAGED);
    }
    put(path, text, bytes);
    assert_int_equal(note_read(*state, "demo", 0, &note, &err), NOTE_WHOLE);
}

/* Something is there that is no file: so something was known of the node. */
static void a_folder_in_its_place(void **state)
{
    char path[NOTE_PATH_BYTES];
    struct note note;
    struct err err;
    assert_int_equal(mkdir(note_path(path, *state, "demo", 0), 0700), 0);
    assert_int_equal(note_read(*state, "demo", 0, &note, &err), NOTE_DAMAGED);
    assert_int_not_equal(note_write(*state, "demo", 0, &written, &err), MCOMP_OK);
    assert_non_null(strstr(err.text, path));
}

static void a_file_in_place_of_the_folder(void **state)
{
    char folder[128];
    struct note note;
    struct err err;
    snprintf(folder, sizeof folder, "%s/file", (char *)*state);
    put(folder, "x", 1);
    assert_int_equal(note_read(folder, "demo", 0, &note, &err), NOTE_NONE);
    assert_int_not_equal(note_write(folder, "demo", 0, &written, &err), MCOMP_OK);
    assert_int_equal(note_remove(folder, "demo", 0, &err), MCOMP_OK);
}

/* A file system without room: the former note stays whole. */
static void a_full_disk_leaves_the_former_note(void **state)
{
    char path[NOTE_PATH_BYTES], temporary[NOTE_PATH_BYTES + 8];
    struct note note;
    struct err err;
    assert_int_equal(note_write(*state, "demo", 0, &written, &err), MCOMP_OK);
    snprintf(temporary, sizeof temporary, "%s.tmp", note_path(path, *state, "demo", 0));
    assert_int_equal(mkdir(temporary, 0700), 0); /* it cannot be written either */
    assert_int_not_equal(note_write(*state, "demo", 0, &(struct note){.segment_id = 1}, &err), MCOMP_OK);
    assert_int_equal(note_read(*state, "demo", 0, &note, &err), NOTE_WHOLE);
    assert_memory_equal(&note, &written, sizeof note);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(it_is_read_as_written, setup, teardown),
        cmocka_unit_test_setup_teardown(damage_is_found, setup, teardown),
        cmocka_unit_test_setup_teardown(a_folder_in_its_place, setup, teardown),
        cmocka_unit_test_setup_teardown(a_file_in_place_of_the_folder, setup, teardown),
        cmocka_unit_test_setup_teardown(a_full_disk_leaves_the_former_note, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
