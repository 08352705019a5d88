/* SPDX-License-Identifier: Apache-2.0 */
#include "journal_fixture.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define SECTOR 512u
#define RECORDS_MAX (8u << 20)

int fixture_setup(void **state)
{
    struct fixture *fixture = calloc(1, sizeof *fixture);
    const struct journal_info info = {.id = FIXTURE_ID, .bytes_id = 7, .redo_bytes = 4096, .segment = "the segment"};
    struct err err;
    *state = fixture;
    /* Power loss is simulated, so the file need not be on a real disk. */
    snprintf(fixture->directory, sizeof fixture->directory, "/dev/shm/mcomp-test-XXXXXX");
    if (!mkdtemp(fixture->directory))
        return -1;
    snprintf(fixture->path, sizeof fixture->path, "%s/%s", fixture->directory, FIXTURE_NAME);
    if (journal_create(&fixture->journal, fixture->directory, FIXTURE_NAME, JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &info,
                       &err) != MCOMP_OK) {
        print_error("%s\n", err.text);
        return -1;
    }
    fixture_mark_durable(fixture);
    return 0;
}

int fixture_teardown(void **state)
{
    struct fixture *fixture = *state;
    char command[128];
    fixture_close(fixture);
    snprintf(command, sizeof command, "rm -rf '%s'", fixture->directory);
    free(fixture->disk);
    free(fixture);
    return system(command); /* NOLINT: the fixture created this path */
}

void fixture_open(struct fixture *fixture)
{
    struct err err;
    assert_ok(journal_open(&fixture->journal, fixture->directory, FIXTURE_NAME, &err), err);
}

void fixture_close(struct fixture *fixture)
{
    journal_close(fixture->journal);
    fixture->journal = NULL;
}

uint64_t fixture_random(uint64_t *seed)
{
    *seed ^= *seed >> 12;
    *seed ^= *seed << 25;
    *seed ^= *seed >> 27;
    return *seed * UINT64_C(0x2545f4914f6cdd1d);
}

const uint8_t *fixture_records(uint64_t seed, size_t bytes)
{
    static uint64_t words[RECORDS_MAX / sizeof(uint64_t)];
    uint64_t random = seed * 2 + 1;
    assert_true(bytes % 8 == 0 && bytes <= sizeof words);
    for (size_t i = 0; i < bytes / 8; i++)
        words[i] = fixture_random(&random);
    return (const uint8_t *)words;
}

void fixture_append(struct fixture *fixture, uint32_t flags, uint64_t seed, size_t bytes)
{
    struct err err;
    assert_ok(journal_append(fixture->journal, flags, fixture_records(seed, bytes), bytes, &err), err);
}

void fixture_sync(struct fixture *fixture)
{
    struct err err;
    assert_ok(journal_sync(fixture->journal, &err), err);
}

void fixture_expect(struct fixture *fixture, uint64_t seed, size_t bytes)
{
    struct journal_block block;
    struct err err;
    bool end;
    assert_ok(journal_read(fixture->journal, &block, &end, &err), err);
    assert_false(end);
    assert_int_equal(block.bytes, bytes);
    assert_int_equal((uintptr_t)block.records % 8, 0);
    assert_memory_equal(block.records, fixture_records(seed, bytes), bytes);
}

void fixture_expect_end(struct fixture *fixture)
{
    struct journal_block block;
    struct err err;
    bool end;
    assert_ok(journal_read(fixture->journal, &block, &end, &err), err);
    assert_true(end);
}

uint8_t *fixture_read_file(const struct fixture *fixture, size_t *bytes)
{
    struct stat st;
    int fd = open(fixture->path, O_RDONLY);
    assert_true(fd >= 0 && fstat(fd, &st) == 0);
    uint8_t *content = malloc((size_t)st.st_size);
    assert_int_equal(read(fd, content, (size_t)st.st_size), st.st_size);
    close(fd);
    *bytes = (size_t)st.st_size;
    return content;
}

void fixture_write_file(const struct fixture *fixture, const uint8_t *content, size_t bytes)
{
    int fd = open(fixture->path, O_WRONLY | O_TRUNC);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, content, bytes), bytes);
    close(fd);
}

void fixture_mark_durable(struct fixture *fixture)
{
    free(fixture->disk);
    fixture->disk = fixture_read_file(fixture, &fixture->disk_bytes);
}

void fixture_cut_power(struct fixture *fixture, uint64_t *seed)
{
    size_t bytes;
    uint8_t *content = fixture_read_file(fixture, &bytes);
    uint64_t kind = fixture_random(seed) % 3; /* fraction of the sectors that reached the disk: most, half or few */
    assert_int_equal(bytes, fixture->disk_bytes);
    for (size_t at = 0; at < bytes; at += SECTOR) {
        if (memcmp(content + at, fixture->disk + at, SECTOR) == 0)
            continue;
        uint64_t random = fixture_random(seed) % 100;
        if (random < (kind == 0 ? 3 : kind == 1 ? 50 : 97))
            memcpy(content + at, fixture->disk + at, SECTOR);
        else if (random == 99)
            memset(content + at, 0, SECTOR);
    }
    fixture_write_file(fixture, content, bytes);
    free(content);
    fixture_mark_durable(fixture);
}
