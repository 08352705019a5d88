/* SPDX-License-Identifier: Apache-2.0 */
/** Which local snapshot a recovery picks: the target of a rollback, even as a copy, and never one that an intact
 *  snapshot has superseded. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "file_fixture.h"
#include "server/recovery/local_snapshots.h"

#define NODES 2u
#define K (UINT64_C(4) * SNAPSHOT_CHUNK_BYTES)
#define GRID "saved"

static uint64_t identity_of(const char *path)
{
    struct snapshot_reader *reader;
    struct err err;
    assert_ok(snapshot_reader_open(&reader, path, &err), err);
    uint64_t identity = snapshot_reader_identity(reader);
    snapshot_reader_close(reader);
    return identity;
}

static void save(const struct array *array, const char *directory, const char *name, uint32_t round)
{
    struct snapshot_writer *writer;
    struct err err;
    Mcomp__Snapshot__V1__Header header;
    uint64_t bytes;
    header_fill(&header, GRID, round);
    assert_ok(snapshot_writer_open(&writer, directory, name, K, NODES, &err), err);
    array_put(array, writer, false);
    assert_ok(snapshot_writer_commit(writer, &header, &bytes, &err), err);
}

/** Copies a snapshot as mcomp-snapd does: chunk by chunk, in address order. */
static void copy(const char *from, const char *directory, const char *name)
{
    struct snapshot_reader *reader;
    struct snapshot_writer *writer;
    struct err err;
    Mcomp__Snapshot__V1__Chunk chunk;
    uint64_t bytes, at = 0;
    bool found;
    assert_ok(snapshot_reader_open(&reader, from, &err), err);
    assert_ok(snapshot_writer_open(&writer, directory, name, K, NODES, &err), err);
    for (;;) {
        assert_ok(snapshot_reader_chunk(reader, at, &chunk, &found, &err), err);
        if (!found)
            break;
        assert_ok(snapshot_writer_put(writer, &chunk, &err), err);
        at = chunk.address + chunk_window_bytes(K, chunk.address);
    }
    Mcomp__Snapshot__V1__Header header = *snapshot_reader_header(reader);
    header.padding = (ProtobufCBinaryData){0};
    assert_ok(snapshot_writer_commit(writer, &header, &bytes, &err), err);
    snapshot_reader_close(reader);
}

static void rollback_target_is_recognized_by_its_copy(void **state)
{
    const char *directory = *state;
    char target[SNAPSHOT_NAME_BYTES], newer[SNAPSHOT_NAME_BYTES], copies[4096];
    struct config config = {.grid = GRID, .segment_size = K, .nodes = NODES};
    struct array array = array_make(K, NODES);
    struct bad_snapshots bad = {0};
    struct local_snapshot saved;
    fill_random(array.bytes, array_size(&array), 1);
    snapshot_name(target, GRID, FIXTURE_ROUND, FIXTURE_UTC_NS);
    snapshot_name(newer, GRID, FIXTURE_ROUND + 1, FIXTURE_UTC_NS);
    save(&array, directory, target, FIXTURE_ROUND);
    save(&array, directory, newer, FIXTURE_ROUND + 1);
    snprintf(copies, sizeof copies, "%s", path_in(directory, "copies"));
    copy(path_in(directory, target), copies, target);
    copy(path_in(directory, newer), copies, newer);
    uint64_t chosen = identity_of(path_in(directory, target));
    /* the copy has its chunks in a different order */
    assert_int_not_equal(identity_of(path_in(copies, target)), chosen);

    struct rollback back = {.file = chosen, .round = FIXTURE_ROUND + 1};
    snprintf(config.snapshot.directory, sizeof config.snapshot.directory, "%s", copies);
    local_snapshots_find(&config, &bad, &back, &saved);
    assert_int_equal(saved.round, FIXTURE_ROUND);
    back.file = identity_of(path_in(copies, target));
    snprintf(config.snapshot.directory, sizeof config.snapshot.directory, "%s", directory);
    local_snapshots_find(&config, &bad, &back, &saved);
    assert_int_equal(saved.round, FIXTURE_ROUND);
    back.file = 0; /* a rollback to no file excludes both snapshots */
    local_snapshots_find(&config, &bad, &back, &saved);
    assert_int_equal(saved.round, 0);
    assert_string_not_equal(saved.problem, "");
    array_free(&array);
    assert_int_equal(unlink(path_in(copies, target)) + unlink(path_in(copies, newer)) + rmdir(copies), 0);
}

static void a_snapshot_that_is_too_large_hides_older_ones_unless_it_was_abandoned(void **state)
{
    char older[SNAPSHOT_NAME_BYTES], newer[SNAPSHOT_NAME_BYTES];
    struct config config = {.grid = GRID, .segment_size = K, .nodes = NODES};
    struct array array = array_make(K, NODES);
    struct bad_snapshots bad = {0};
    struct local_snapshot found;
    struct snapshot_writer *writer;
    struct err err;
    Mcomp__Snapshot__V1__Header header;
    uint64_t bytes;
    snprintf(config.snapshot.directory, sizeof config.snapshot.directory, "%s", (const char *)*state);
    snapshot_name(older, GRID, FIXTURE_ROUND, FIXTURE_UTC_NS);
    snapshot_name(newer, GRID, FIXTURE_ROUND + 1, FIXTURE_UTC_NS);
    save(&array, *state, older, FIXTURE_ROUND);
    header_fill(&header, GRID, FIXTURE_ROUND + 1);
    assert_ok(snapshot_writer_open(&writer, *state, newer, 2 * K, NODES, &err), err);
    assert_ok(snapshot_writer_commit(writer, &header, &bytes, &err), err);

    local_snapshots_find(&config, &bad, &(struct rollback){0}, &found);
    assert_int_equal(found.round, 0);
    assert_non_null(strstr(found.problem, "does not fit"));
    local_snapshots_find(&config, &bad, &(struct rollback){identity_of(path_in(*state, older)), FIXTURE_ROUND + 1},
                         &found);
    assert_int_equal(found.round, FIXTURE_ROUND);
    array_free(&array);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(rollback_target_is_recognized_by_its_copy, folder_begin, folder_end),
        cmocka_unit_test_setup_teardown(a_snapshot_that_is_too_large_hides_older_ones_unless_it_was_abandoned,
                                        folder_begin, folder_end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
