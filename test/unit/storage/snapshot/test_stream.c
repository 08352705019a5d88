/* SPDX-License-Identifier: Apache-2.0 */
/** The writer's streaming mode. A caller resumes a fetch at any node, of any version, so the streamed bytes of a
 *  snapshot must never change. */
#include "unit/storage/snapshot/file_fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NODES 2u
#define WINDOWS 1030u /* per node: one full index block, and the start of another */
#define K ((uint64_t)WINDOWS * SNAPSHOT_CHUNK_BYTES)
#define GOLDEN_BYTES 8528050u
#define GOLDEN_HASH UINT64_C(0xf5675cb739e9561)

struct output {
    char *data;
    size_t bytes;
    FILE *file;
};

static enum mcomp_status collect(void *arg, const void *data, size_t bytes, struct err *err UNUSED)
{
    assert_int_equal(fwrite(data, 1, bytes, ((struct output *)arg)->file), bytes);
    return MCOMP_OK;
}

static struct snapshot_writer *open_stream(struct output *output, const Mcomp__Snapshot__V1__Header *header)
{
    struct snapshot_writer *writer;
    struct err err;
    output->file = open_memstream(&output->data, &output->bytes);
    assert_non_null(output->file);
    assert_ok(snapshot_writer_open_stream(&writer, header, collect, output, &err), err);
    return writer;
}

/** Writes a snapshot with one page in each window. The nodes' chunks either alternate, or come in descending order of
 *  the nodes. */
static void save(const char *directory, const char *name, bool alternate)
{
    static uint8_t room[SNAPSHOT_CHUNK_BYTES];
    struct snapshot_writer *writer;
    struct chunk_builder builder;
    Mcomp__Snapshot__V1__Header header;
    struct err err;
    uint64_t bytes;
    assert_ok(chunk_builder_init(&builder, false, &err), err);
    assert_ok(snapshot_writer_open(&writer, directory, name, K, NODES, &err), err);
    for (uint32_t i = 0; i < NODES * WINDOWS; i++) {
        uint32_t node = alternate ? i % NODES : NODES - 1 - i / WINDOWS, window = alternate ? i / NODES : i % WINDOWS;
        Mcomp__Snapshot__V1__Chunk chunk;
        chunk_begin(&builder, node * K + (uint64_t)window * SNAPSHOT_CHUNK_BYTES, room);
        memset(chunk_page(&builder), (int)(1 + (node + window) % 255), SNAPSHOT_PAGE_BYTES);
        assert_true(chunk_keep(&builder, window % SNAPSHOT_CHUNK_PAGES));
        assert_true(chunk_end(&builder, &chunk));
        assert_ok(snapshot_writer_put(writer, &chunk, &err), err);
    }
    header_fill(&header, "demo", FIXTURE_ROUND);
    assert_ok(snapshot_writer_commit(writer, &header, &bytes, &err), err);
    chunk_builder_close(&builder);
}

/** Streams a file in address order, as a fetch does. */
static void stream_file(struct output *output, const char *path)
{
    struct snapshot_reader *reader;
    struct err err;
    assert_ok(snapshot_reader_open(&reader, path, &err), err);
    struct snapshot_writer *writer = open_stream(output, snapshot_reader_header(reader));
    for (uint64_t address = 0; address < NODES * K; address += SNAPSHOT_CHUNK_BYTES) {
        Mcomp__Snapshot__V1__Chunk chunk;
        bool found;
        assert_ok(snapshot_reader_chunk(reader, address, &chunk, &found, &err), err);
        assert_true(found);
        assert_ok(snapshot_writer_put(writer, &chunk, &err), err);
    }
    assert_ok(snapshot_writer_end_stream(writer, &err), err);
    snapshot_writer_discard(writer);
    snapshot_reader_close(reader);
    assert_int_equal(fclose(output->file), 0);
}

/** FNV-1a. A CRC-32C would not notice changes in parts that end with their own. */
static uint64_t hash_output(const struct output *output)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325);
    for (size_t i = 0; i < output->bytes; i++)
        hash = (hash ^ (uint8_t)output->data[i]) * UINT64_C(0x100000001b3);
    return hash;
}

static void every_copy_streams_the_golden_bytes(void **state)
{
    for (int alternate = 0; alternate < 2; alternate++) {
        const char *name = alternate ? "alternating" : "descending";
        struct output output;
        struct problems problems;
        save(*state, name, alternate);
        stream_file(&output, path_in(*state, name));
        assert_int_equal(output.bytes, GOLDEN_BYTES);
        assert_int_equal(hash_output(&output), GOLDEN_HASH);
        file_store(path_in(*state, "streamed"), output.data, output.bytes);
        verify_file(path_in(*state, "streamed"), &problems);
        assert_int_equal(problems.status, MCOMP_OK);
        assert_int_equal(problems.chunks, NODES * WINDOWS);
        free(output.data);
    }
}

static Mcomp__Snapshot__V1__Header header_with_pages(uint64_t pages)
{
    Mcomp__Snapshot__V1__Header header;
    header_fill(&header, "demo", FIXTURE_ROUND);
    header.segment_size = K;
    header.nodes = NODES;
    header.pages_stored = pages;
    return header;
}

static void a_stream_with_missing_pages_gets_no_trailer(void **state UNUSED)
{
    Mcomp__Snapshot__V1__Header header = header_with_pages(1);
    struct output output;
    struct err err;
    struct snapshot_writer *writer = open_stream(&output, &header);
    assert_int_equal(snapshot_writer_end_stream(writer, &err), MCOMP_DATA_LOSS);
    snapshot_writer_discard(writer);
    assert_int_equal(fclose(output.file), 0);
    assert_int_equal(output.bytes, SNAPSHOT_HEADER_BYTES);
    free(output.data);
}

static void an_oversized_header_is_refused(void **state UNUSED)
{
    static char user[SNAPSHOT_HEADER_BYTES - 200];
    Mcomp__Snapshot__V1__Header header = header_with_pages(0);
    struct snapshot_writer *writer;
    struct err err;
    memset(user, 'u', sizeof user - 1);
    header.taken_for = user;
    assert_int_equal(snapshot_writer_open_stream(&writer, &header, collect, NULL, &err), MCOMP_INVALID_ARGUMENT);
    assert_null(writer);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(every_copy_streams_the_golden_bytes, folder_begin, folder_end),
        cmocka_unit_test(a_stream_with_missing_pages_gets_no_trailer),
        cmocka_unit_test(an_oversized_header_is_refused),
    };
    return cmocka_run_group_tests_name("snapshot stream", tests, NULL, NULL);
}
