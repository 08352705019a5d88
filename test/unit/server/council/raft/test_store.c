/* SPDX-License-Identifier: Apache-2.0 */
/** Random corruption of a voter's files: the store either opens with every durable vote and entry, or fails to open and
 *  leaves the files untouched. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "server/council/raft/store.h"

#define ENTRIES 24u
#define LAST_TERM (ENTRIES / 4)

struct file {
    char path[96];
    uint8_t content[8192];
    size_t bytes;
};

struct fixture {
    char directory[64];
    struct file log, watermark, early_log;
};

static uint64_t next_random(uint64_t *seed)
{
    *seed ^= *seed << 13;
    *seed ^= *seed >> 7;
    *seed ^= *seed << 17;
    return *seed;
}

static void load(struct file *file, const char *directory, const char *name)
{
    snprintf(file->path, sizeof file->path, "%s/%s", directory, name);
    FILE *stream = fopen(file->path, "rb");
    assert_non_null(stream);
    file->bytes = fread(file->content, 1, sizeof file->content, stream);
    assert_true(file->bytes < sizeof file->content);
    fclose(stream);
}

static void save(const struct file *file)
{
    FILE *stream = fopen(file->path, "wb");
    assert_non_null(stream);
    assert_int_equal(fwrite(file->content, 1, file->bytes, stream), file->bytes);
    assert_int_equal(fclose(stream), 0);
}

static int setup(void **state)
{
    struct fixture *fixture = calloc(1, sizeof *fixture);
    struct store store;
    struct err err;
    *state = fixture;
    snprintf(fixture->directory, sizeof fixture->directory, "/dev/shm/mcomp-test-XXXXXX");
    assert_non_null(mkdtemp(fixture->directory));
    assert_int_equal(store_open(&store, fixture->directory, "grid", 1, &err), MCOMP_OK);
    for (uint64_t index = 1; index <= ENTRIES; index++) {
        assert_true(store_set_vote(&store, index / 4, 7) &&
                    store_put(&store, index, index / 4, 1, &index, sizeof index));
        assert_int_equal(store_sync(&store, &err), MCOMP_OK);
        if (index == ENTRIES - 1)
            load(&fixture->early_log, fixture->directory, "log");
    }
    store_close(&store);
    load(&fixture->log, fixture->directory, "log");
    load(&fixture->watermark, fixture->directory, "watermark");
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    (void)unlink(fixture->log.path);
    (void)unlink(fixture->watermark.path);
    int rc = rmdir(fixture->directory);
    free(fixture);
    return rc;
}

/** Writes both files and opens the store. Returns true if it opens, with all entries intact, and false if it is
 *  rejected. */
static bool try_open(const struct fixture *fixture, const struct file *log, const struct file *watermark)
{
    struct store store;
    struct file after;
    struct err err;
    save(log);
    save(watermark);
    if (store_open(&store, fixture->directory, "grid", 1, &err) != MCOMP_OK) {
        assert_non_null(strstr(err.text, log->path));
        load(&after, fixture->directory, "log");
        assert_true(after.bytes == log->bytes && memcmp(after.content, log->content, log->bytes) == 0);
        return false;
    }
    assert_int_equal(store.term, LAST_TERM);
    assert_int_equal(store_last_index(&store), ENTRIES);
    for (uint64_t index = 1; index <= ENTRIES; index++)
        assert_memory_equal(store_get(&store, index)->bytes.data, &index, sizeof index);
    store_close(&store);
    return true;
}

static struct file corrupt_copy(const struct file *intact, uint64_t *seed)
{
    struct file file = *intact;
    size_t at = next_random(seed) % file.bytes;
    uint64_t kind = next_random(seed) % 4;
    if (kind == 0)
        file.bytes = at;
    else if (kind == 1)
        memset(file.content + at, 0, file.bytes - at < 512 ? file.bytes - at : 512);
    else
        file.content[at] ^= (uint8_t)(1u << next_random(seed) % 8);
    return file;
}

static void damaged_log_never_loses_an_entry(void **state)
{
    const struct fixture *fixture = *state;
    uint64_t seed = 1;
    unsigned refused = 0;
    for (unsigned round = 0; round < 2000; round++) {
        struct file log = corrupt_copy(&fixture->log, &seed);
        refused += !try_open(fixture, &log, &fixture->watermark);
    }
    assert_true(refused > 1900);
    assert_false(try_open(fixture, &fixture->early_log, &fixture->watermark));
}

static void damaged_watermark_is_tolerated(void **state)
{
    const struct fixture *fixture = *state;
    uint64_t seed = 2;
    for (unsigned round = 0; round < 200; round++) {
        struct file watermark = corrupt_copy(&fixture->watermark, &seed);
        assert_true(try_open(fixture, &fixture->log, &watermark));
    }
}

/** A directory written by an older version has no watermark. */
static void damage_before_a_valid_frame_needs_no_watermark(void **state)
{
    const struct fixture *fixture = *state;
    struct file none = fixture->watermark;
    none.bytes = 0;
    for (size_t at = 0; at < fixture->early_log.bytes; at++) {
        struct file log = fixture->log;
        log.content[at] ^= 0x40;
        assert_false(try_open(fixture, &log, &none));
    }
}

static void torn_frame_is_dropped(void **state)
{
    const struct fixture *fixture = *state;
    size_t frame_bytes = fixture->log.bytes - fixture->early_log.bytes;
    for (size_t written = 1; written < frame_bytes; written++) {
        struct file log = fixture->log;
        memcpy(log.content + log.bytes, fixture->log.content + fixture->early_log.bytes, written);
        log.bytes += written;
        assert_true(try_open(fixture, &log, &fixture->watermark));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(damaged_log_never_loses_an_entry), cmocka_unit_test(damaged_watermark_is_tolerated),
        cmocka_unit_test(damage_before_a_valid_frame_needs_no_watermark), cmocka_unit_test(torn_frame_is_dropped)};
    return cmocka_run_group_tests_name("council-log", tests, setup, teardown);
}
