/* SPDX-License-Identifier: Apache-2.0 */
/** Differential files: merging them with their base, damage to either, and their retention. */
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "file_fixture.h"
#include "storage/snapshot/damage.h"

#define GRID "demo"
#define PAGE SNAPSHOT_PAGE_BYTES
#define SEGMENT_BYTES (2 * SNAPSHOT_CHUNK_BYTES + 3 * PAGE) /* the last window is short */
#define SEEDS 24u

typedef Mcomp__Snapshot__V1__Chunk Chunk;

static uint8_t room[SNAPSHOT_ROOM_BYTES];

/** Returns the name of snapshot `number`, which stays valid for the whole test. */
static char *name_of(uint32_t number)
{
    static char names[16][SNAPSHOT_NAME_BYTES];
    snapshot_name(names[number], GRID, number << 8, FIXTURE_UTC_NS);
    return names[number];
}

static const char *differential_path(const char *directory, uint32_t number)
{
    char name[SNAPSHOT_NAME_BYTES];
    memcpy(name, name_of(number), sizeof name);
    assert_true(snapshot_to_differential_name(name));
    return path_in(directory, name);
}

static struct snapshot_reader *open_snapshot(const char *directory, uint32_t number)
{
    struct snapshot_reader *reader;
    struct err err;
    assert_ok(snapshot_reader_open(&reader, path_in(directory, name_of(number)), &err), err);
    return reader;
}

static struct snapshot_writer *open_writer(const struct array *array, const char *directory, uint32_t number)
{
    struct snapshot_writer *writer;
    struct err err;
    assert_ok(snapshot_writer_open(&writer, directory, name_of(number), array->segment_size, array->nodes, &err), err);
    return writer;
}

static enum mcomp_status commit(struct snapshot_writer *writer, const struct array *array, uint32_t number)
{
    Mcomp__Snapshot__V1__Header header;
    struct err err;
    header_fill(&header, GRID, number << 8);
    header.pages_stored = 0;
    for (uint64_t address = 0; address < array_size(array); address += PAGE)
        header.pages_stored += !chunk_page_is_zero(array->bytes + address);
    return snapshot_writer_commit(writer, &header, &(uint64_t){0}, &err);
}

static void save_full(const struct array *array, const char *directory, uint32_t number, bool compress)
{
    struct snapshot_writer *writer = open_writer(array, directory, number);
    array_put(array, writer, compress);
    assert_int_equal(commit(writer, array, number), MCOMP_OK);
}

/** Writes the pages that differ from the base, except those in the bitmap `missed` of each window. */
static struct snapshot_writer *write_differential(const struct array *array, const char *directory, uint32_t number,
                                                  uint32_t base_number, bool compress, uint64_t missed)
{
    struct snapshot_reader *base = open_snapshot(directory, base_number);
    struct snapshot_writer *writer = open_writer(array, directory, number);
    struct chunk_builder builder;
    struct err err;
    snapshot_writer_set_base(writer, name_of(base_number), (uint32_t)(snapshot_reader_identity(base) >> 32));
    assert_ok(chunk_builder_init(&builder, compress, &err), err);
    for (uint64_t address = 0; address < array_size(array);) {
        uint64_t changed = 0;
        Chunk chunk;
        chunk_begin(&builder, address, room);
        for (uint32_t i = 0, n = chunk_window_bytes(array->segment_size, address) / PAGE; i < n; i++, address += PAGE) {
            assert_ok(snapshot_reader_read(base, address, PAGE, chunk_page(&builder), &err), err);
            changed |= (uint64_t)(memcmp(chunk_page(&builder), array->bytes + address, PAGE) != 0) << i;
            memcpy(chunk_page(&builder), array->bytes + address, PAGE);
            chunk_keep(&builder, i);
        }
        chunk_end_delta(&builder, changed & ~missed, &chunk);
        if (changed)
            assert_ok(snapshot_writer_put(writer, &chunk, &err), err);
    }
    chunk_builder_close(&builder);
    snapshot_reader_close(base);
    return writer;
}

static void save_differential(const struct array *array, const char *directory, uint32_t number, uint32_t base_number,
                              bool compress)
{
    assert_int_equal(commit(write_differential(array, directory, number, base_number, compress, 0), array, number),
                     MCOMP_OK);
}

/** Overwrites short and long runs of pages with zeros, compressible data or random data. */
static void change_pages(struct array *array, uint32_t runs, uint64_t *seed)
{
    while (runs-- > 0) {
        uint64_t pages = array_size(array) / PAGE, first = random_next(seed) % pages, kind = random_next(seed) % 3;
        uint64_t longest = random_next(seed) % 2 ? 3 : 150, end = first + 1 + random_next(seed) % longest;
        for (uint64_t page = first; page < end && page < pages; page++) {
            memset(array->bytes + page * PAGE, 0, PAGE);
            fill_random(array->bytes + page * PAGE, kind == 0 ? 0 : kind == 1 ? 16 : PAGE, random_next(seed));
        }
    }
}

static enum mcomp_status scrub(struct snapshot_reader *reader, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t address = 0; status == MCOMP_OK && address != UINT64_MAX;)
        status = snapshot_reader_scrub(reader, &address, err);
    return status;
}

static void assert_pages_match(struct snapshot_reader *reader, const struct array *array)
{
    for (uint64_t address = 0; address < array_size(array);) {
        uint64_t pages, next;
        const uint8_t *data;
        struct err err;
        assert_ok(snapshot_reader_pages(reader, address, room, &pages, &data, &err), err);
        assert_ok(snapshot_reader_next(reader, address, &next, &err), err);
        assert_int_equal(next == address, pages != 0);
        assert_true(data >= room && data < room + sizeof room);
        for (uint32_t i = 0, n = chunk_window_bytes(array->segment_size, address) / PAGE; i < n; i++, address += PAGE)
            assert_true(pages >> i & 1 ? memcmp(data + chunk_page_offset(pages, i), array->bytes + address, PAGE) == 0
                                       : chunk_page_is_zero(array->bytes + address));
    }
}

/** Writes the merged chunks as a full file, as a fetch does. Its header must be that of the differential. */
static void assert_fetch_matches(struct snapshot_reader *reader, const char *directory, const struct array *array)
{
    struct snapshot_writer *writer = open_writer(array, directory, 3);
    struct err err;
    Chunk chunk;
    bool found;
    for (uint64_t at = 0;; at = chunk.address + chunk_window_bytes(array->segment_size, chunk.address)) {
        assert_ok(snapshot_reader_chunk(reader, at, &chunk, &found, &err), err);
        if (!found)
            break;
        assert_ok(snapshot_writer_put(writer, &chunk, &err), err);
    }
    assert_int_equal(commit(writer, array, 2), MCOMP_OK);
    assert_holds(path_in(directory, name_of(3)), array);
    struct snapshot_reader *fetched = open_snapshot(directory, 3);
    assert_int_equal(snapshot_identity_of_copies(snapshot_reader_identity(fetched)),
                     snapshot_identity_of_copies(snapshot_reader_identity(reader)));
    snapshot_reader_close(fetched);
    assert_int_equal(unlink(path_in(directory, name_of(3))), 0);
}

static void every_way_of_reading_gives_the_model(void **state)
{
    for (uint32_t i = 0; i < SEEDS; i++) {
        struct array array = array_make(SEGMENT_BYTES, 3);
        struct problems problems;
        struct err err;
        uint64_t seed = i + 1;
        change_pages(&array, i, &seed);
        save_full(&array, *state, 1, i & 1);
        change_pages(&array, i % 7 * 2, &seed);
        save_differential(&array, *state, 2, 1, i & 2);
        assert_holds(differential_path(*state, 2), &array);
        verify_file(differential_path(*state, 2), &problems);
        assert_ok(problems.status, problems.err);

        struct snapshot_reader *reader = open_snapshot(*state, 2);
        assert_int_equal(unlink(differential_path(*state, 2)), 0); /* retention does not disturb a reader */
        assert_int_equal(unlink(path_in(*state, name_of(1))), 0);
        assert_pages_match(reader, &array);
        assert_fetch_matches(reader, *state, &array);
        assert_ok(scrub(reader, &err), err);
        snapshot_reader_close(reader);
        array_free(&array);
    }
}

/** Saves a small base as snapshot 1, and returns its data with one window changed and another zeroed. */
static struct array save_small_base(const char *directory)
{
    struct array array = array_make(3 * PAGE, 3);
    for (uint64_t address = 0; address < array_size(&array); address += PAGE)
        fill_random(array.bytes + address, 8, address + 1);
    save_full(&array, directory, 1, true);
    array.bytes[PAGE]++;
    memset(array.bytes + array.segment_size, 0, array.segment_size);
    return array;
}

static void assert_refused(const char *directory, const char *text)
{
    struct snapshot_reader *reader;
    struct problems problems;
    struct err err;
    if (snapshot_reader_open(&reader, differential_path(directory, 2), &err) == MCOMP_OK)
        assert_int_not_equal(snapshot_reader_check(reader, 0, snapshot_reader_grid_bytes(reader), &err), MCOMP_OK);
    snapshot_reader_close(reader);
    assert_int_equal(err.code, MCOMP_DATA_LOSS);
    assert_non_null(strstr(err.text, text));
    verify_file(differential_path(directory, 2), &problems);
    assert_int_equal(problems.status, MCOMP_DATA_LOSS);
}

static void every_flipped_bit_is_noticed(void **state)
{
    struct array array = save_small_base(*state);
    size_t bytes;
    save_differential(&array, *state, 2, 1, true);
    uint8_t *file = file_load(differential_path(*state, 2), &bytes);
    for (size_t at = 0; at < bytes; at = at == 16 ? SNAPSHOT_HEADER_BYTES : at + 1) {
        for (unsigned bit = 0; bit < 8; bit++) {
            file_patch(differential_path(*state, 2), at, &(uint8_t){(uint8_t)(file[at] ^ 1u << bit)}, 1);
            assert_refused(*state, "");
        }
        file_patch(differential_path(*state, 2), at, file + at, 1);
    }
    assert_holds(differential_path(*state, 2), &array);
    file_patch(differential_path(*state, 2), 0, "MCSNAP1", 7);
    assert_refused(*state, "malformed");
    free(file);
    array_free(&array);
}

static void missed_page_or_wrong_base_is_refused(void **state)
{
    struct array array = save_small_base(*state);
    assert_int_equal(commit(write_differential(&array, *state, 2, 1, false, 2), &array, 2), MCOMP_OK);
    assert_refused(*state, "differ from what was in memory");

    struct snapshot_writer *late = write_differential(&array, *state, 3, 1, false, 0);
    assert_int_equal(unlink(path_in(*state, name_of(1))), 0);
    assert_refused(*state, "which is missing");
    assert_int_equal(commit(late, &array, 3), MCOMP_FAILED_PRECONDITION);
    snapshot_writer_discard(late);

    save_full(&array, *state, 1, false);
    assert_refused(*state, "replaced by another snapshot");
    array_free(&array);
}

/** Applies retention. `expected` has the remaining snapshots' numbers, each followed by ! if it is damaged. */
static void assert_retained(const char *directory, struct retention retention, const char *expected)
{
    struct snapshot_entry *entries;
    struct err err;
    size_t count;
    char found[32] = "", *at = found;
    assert_ok(snapshot_retain(directory, GRID, &retention, &err), err);
    assert_ok(snapshot_list(directory, GRID, &entries, &count, &err), err);
    for (size_t i = 0; i < count; i++) {
        *at++ = (char)('0' + (entries[i].round >> 8));
        if (!snapshot_entry_is_intact(&entries[i]))
            *at++ = '!';
    }
    free(entries);
    assert_string_equal(found, expected);
}

static void retention_keeps_bases_and_a_second_full_file(void **state)
{
    struct array array = save_small_base(*state);
    struct err err;
    uint32_t highest;
    save_differential(&array, *state, 2, 1, false);
    save_full(&array, *state, 3, false);
    save_full(&array, *state, 4, false);
    for (uint32_t number = 5; number <= 7; number++)
        save_differential(&array, *state, number, 4, false);
    assert_ok(snapshot_highest_round(*state, GRID, &highest, &err), err);
    assert_int_equal(highest, 7 << 8);
    assert_retained(*state, (struct retention){.keep = 6}, "7654321");
    assert_retained(*state, (struct retention){.keep = 2}, "7643");
    assert_retained(*state, (struct retention){.keep = 1}, "74");
    save_full(&array, *state, 7, false); /* as if it were fetched into the directory */
    assert_retained(*state, (struct retention){.keep = 2}, "74");
    save_full(&array, *state, 8, false);
    assert_retained(*state, (struct retention){.keep = 1}, "8");
    assert_int_equal(folder_count(*state), 1);
    array_free(&array);
}

static void recorded_damage_lasts_as_long_as_the_file(void **state)
{
    struct array array = save_small_base(*state);
    struct place places[8];
    struct err err, failure;
    save_differential(&array, *state, 2, 1, false);
    (void)file_places(path_in(*state, name_of(1)), places, 8);
    assert_int_equal(places[2].address, array.segment_size); /* the zeroed window, which the merge does not need */
    file_patch(path_in(*state, name_of(1)), places[2].offset + places[2].bytes - 4, "junk", 4);
    assert_retained(*state, (struct retention){.keep = 1}, "21");

    struct snapshot_reader *reader = open_snapshot(*state, 2);
    assert_int_equal(scrub(reader, &err), MCOMP_DATA_LOSS);
    assert_string_equal(snapshot_reader_failed_base(reader), name_of(1));
    assert_ok(damage_record(reader, err.text, &failure), failure);
    snapshot_reader_close(reader);
    assert_retained(*state, (struct retention){.keep = 1}, "2!1!");
    assert_holds(differential_path(*state, 2), &array);

    save_full(&array, *state, 3, false);
    assert_retained(*state, (struct retention){.keep = 1}, "31!");
    assert_int_equal(unlink(path_in(*state, name_of(1))), 0);
    assert_retained(*state, (struct retention){.keep = 1}, "3");
    assert_int_equal(folder_count(*state), 1);
    array_free(&array);
}

static void recorded_damage_follows_the_contents(void **state)
{
    struct array array = save_small_base(*state);
    struct place places[8];
    struct err err, failure;
    char intact[4];
    (void)file_places(path_in(*state, name_of(1)), places, 8);
    const off_t offset = (off_t)(places[2].offset + places[2].bytes - sizeof intact);
    int fd = open(path_in(*state, name_of(1)), O_RDWR);
    assert_int_equal(pread(fd, intact, sizeof intact, offset), sizeof intact);
    assert_int_equal(pwrite(fd, "junk", sizeof intact, offset), sizeof intact);
    struct snapshot_reader *reader = open_snapshot(*state, 1);
    assert_int_equal(scrub(reader, &err), MCOMP_DATA_LOSS);
    assert_ok(damage_record(reader, err.text, &failure), failure);

    struct stat before, after;
    assert_int_equal(fstat(fd, &before), 0);
    do { /* until the file system's clock has ticked */
        assert_int_equal(futimens(fd, NULL), 0);
        assert_int_equal(fstat(fd, &after), 0);
    } while (memcmp(&before.st_ctim, &after.st_ctim, sizeof after.st_ctim) == 0);
    assert_true(damage_find(reader, failure.text));
    assert_string_equal(failure.text, err.text);

    assert_int_equal(pwrite(fd, intact, sizeof intact, offset), sizeof intact);
    assert_int_equal(futimens(fd, (struct timespec[]){before.st_atim, before.st_mtim}), 0); /* as `cp -p` does */
    assert_false(damage_find(reader, failure.text));
    close(fd);
    snapshot_reader_close(reader);
    array_free(&array);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(every_way_of_reading_gives_the_model, folder_begin, folder_end),
        cmocka_unit_test_setup_teardown(every_flipped_bit_is_noticed, folder_begin, folder_end),
        cmocka_unit_test_setup_teardown(missed_page_or_wrong_base_is_refused, folder_begin, folder_end),
        cmocka_unit_test_setup_teardown(retention_keeps_bases_and_a_second_full_file, folder_begin, folder_end),
        cmocka_unit_test_setup_teardown(recorded_damage_lasts_as_long_as_the_file, folder_begin, folder_end),
        cmocka_unit_test_setup_teardown(recorded_damage_follows_the_contents, folder_begin, folder_end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
