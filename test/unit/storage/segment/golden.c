/* SPDX-License-Identifier: Apache-2.0 */
#include "golden.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "txn.h"

#define PREPARED_OFFSET (2 * STRIPE_BYTES - 50)
#define WRITTEN_OFFSET (3 * STRIPE_BYTES - 100)

struct layout_header *golden_load(struct fixture *fixture)
{
    char path[128];
    uint64_t part[2];
    static uint8_t bytes[65536];
    fixture->options.redo_bytes = PAGE_BYTES;
    fixture->options.writers = 3;
    int fd = open(fixture_path(fixture, fixture->options.node, path), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    FILE *file = fopen(MCOMP_GOLDEN, "rbe");
    assert_true(fd >= 0 && file);
    struct layout_header plan;
    layout_plan(&plan, &fixture->options);
    assert_int_equal(ftruncate(fd, 0), 0);
    assert_int_equal(ftruncate(fd, (off_t)layout_object_bytes(&plan)), 0);
    while (fread(part, sizeof part, 1, file) == 1) {
        assert_true(part[1] <= sizeof bytes && fread(bytes, part[1], 1, file) == 1);
        assert_int_equal(pwrite(fd, bytes, part[1], (off_t)part[0]), part[1]);
    }
    fclose(file);
    close(fd);
    struct layout_header *header = fixture_map(fixture);
    assert_int_equal(header->fixed.version, LAYOUT_VERSION_OLD);
    memset(header->fixed.grid, 0, sizeof header->fixed.grid);
    memcpy(header->fixed.grid, fixture->grid, strlen(fixture->grid));
    layout_seal(&header->fixed);
    return header;
}

static void expect_pattern(uint8_t *image, uint64_t offset, uint64_t length)
{
    for (uint64_t i = offset; i < offset + length; i++)
        image[i] = (uint8_t)(i * 7 + i / 251);
}

/* Asserts the state of a client's lane. The session is looked up by the client's name. */
static void assert_lane(struct segment *segment, uint8_t client, enum lane_state state, enum lane_reason reason)
{
    struct lane_id id = txn_open(segment, client);
    id.sequence--;
    struct lane_view view = txn_view(segment, &id);
    assert_int_equal(view.sequence, 1);
    assert_int_equal(view.state, state);
    assert_int_equal(view.reason, reason);
}

void golden_assert_intact(struct fixture *fixture)
{
    static uint8_t expected[FIXTURE_BYTES], found[FIXTURE_BYTES];
    struct segment *segment = fixture->segment;
    memset(expected, 0, sizeof expected);
    expect_pattern(expected, 0, 2 * PAGE_BYTES);
    expect_pattern(expected, STRIPE_BYTES - 100, 200);
    expect_pattern(expected, FIXTURE_BYTES - 1000, 1000);
    expected[12288] = 15;
    memcpy(expected + 16384, "executed", 8);
    memset(expected + WRITTEN_OFFSET, 'w', 300);
    memset(expected + 24576, 'c', 200);

    assert_int_equal(segment_read(segment, PREPARED_OFFSET, 100, found, true), SEGMENT_LOCKED);
    struct lane_id prepared = txn_open(segment, 2);
    assert_lane(segment, 1, LANE_COMMITTED, LANE_REASON_NONE);
    assert_lane(segment, 2, LANE_PREPARED, LANE_REASON_NONE);
    assert_lane(segment, 3, LANE_COMMITTED, LANE_REASON_NONE);
    assert_lane(segment, 4, LANE_ABORTED, LANE_TOLD);
    assert_int_equal(segment_page_writes(segment, 0), 1);
    assert_int_equal(segment_page_writes(segment, 12288), 3);
    assert_int_equal(segment_max_round(segment), 77);

    prepared.sequence--;
    txn_decide(segment, 0, &prepared, true);
    memset(expected + PREPARED_OFFSET, 'p', 100);
    DONE(segment_read(segment, 0, FIXTURE_BYTES, found, true));
    assert_memory_equal(found, expected, FIXTURE_BYTES);
}
