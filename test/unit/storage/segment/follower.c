/* SPDX-License-Identifier: Apache-2.0 */
#include "follower.h"

#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "storage/segment/internal.h"
#include "txn.h"

static void open_copy(struct follower *follower)
{
    struct err err;
    if (segment_open(&follower->copy, &follower->options, &err) != MCOMP_OK)
        fail_msg("the copy cannot be opened: %s", err.text);
}

int follower_setup(void **state)
{
    struct err err;
    struct follower *follower = calloc(1, sizeof *follower);
    if (!follower || fixture_setup_open((void **)&follower->fixture) != 0)
        return -1;
    follower->options = follower->fixture->options;
    follower->options.second = follower->options.copies = follower->options.follow = true;
    follower->options.redo_bytes = changes_record_max(FIXTURE_REDO_BYTES);
    open_copy(follower);
    segment_follow(follower->copy, FOLLOWER_EPOCH, 0);
    *state = follower;
    if (segment_changes_open(follower->fixture->segment, FOLLOWER_RING_BYTES, NULL, &err) != MCOMP_OK)
        return -1;
    follower->applied = segment_changes_start(follower->fixture->segment, true);
    return 0;
}

int follower_teardown(void **state)
{
    struct follower *follower = *state;
    struct fixture *fixture = follower->fixture;
    struct err err;
    segment_close(follower->copy);
    free(follower);
    return segment_remove(fixture->grid, fixture->options.node | SEGMENT_SECOND, &err) |
           fixture_teardown((void **)&fixture);
}

bool follower_consume(struct follower *follower, size_t max_bytes)
{
    struct err err;
    const uint8_t *records;
    size_t bytes = segment_changes_get(follower->fixture->segment, follower->applied, max_bytes, &records);
    if (bytes == 0)
        return false;
    if (segment_apply(follower->copy, FOLLOWER_EPOCH, follower->applied, records, bytes, &err) != MCOMP_OK) {
        print_error("%s\n", err.text);
        abort();
    }
    uint32_t stripe;
    while (segment_pop_mismatches(follower->copy, &stripe, 1) == 1) {
        segment_resync_mark_mismatch(follower->fixture->segment, stripe);
        atomic_store(&follower->differs[stripe], true);
    }
    atomic_store(&follower->applied, follower->applied + bytes);
    segment_changes_drop(follower->fixture->segment, follower->applied);
    return true;
}

void follower_consume_all(struct follower *follower)
{
    while (follower_consume(follower, 100000))
        continue;
}

void *follower_main(void *arg)
{
    struct follower *follower = arg;
    uint64_t random = 5;
    for (;;) {
        bool all = atomic_load(&follower->drain);
        if (!atomic_load(&follower->stop) && follower_consume(follower, fixture_random(&random) % 300000))
            continue;
        if (all || atomic_load(&follower->stop))
            return NULL;
        sched_yield();
    }
}

/* ---- resync ---- */

static uint8_t *section_start(const struct segment *segment, enum layout_kind kind, uint64_t *bytes)
{
    const struct layout_fixed *fixed = &segment->header->fixed;
    const struct layout_section *section = layout_section(fixed->section, fixed->section_count, kind);
    *bytes = section->bytes;
    return segment->object.base + section->offset;
}

void follower_corrupt(struct follower *follower, uint64_t random)
{
    static const enum layout_kind kinds[] = {LAYOUT_DATA, LAYOUT_WRITES, LAYOUT_TRANSACTIONS};
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        uint64_t bytes;
        uint8_t *start = section_start(follower->copy, kinds[i], &bytes);
        for (uint32_t slot = 0; slot < 100; slot++)
            start[fixture_random(&random) % bytes] ^= 1;
    }
    for (uint64_t at = 0; at < FIXTURE_BYTES; at += STRIPE_BYTES)
        follower->copy->bytes[at + 77] ^= 4;
    follower->was_corrupted = true;
}

void follower_resync(struct follower *follower)
{
    struct segment *segment = follower->fixture->segment;
    struct err err;
    segment_resync_begin(segment);
    assert_int_equal(segment_resync_checksums(segment, 99, 0, segment_stripe_count(segment), &err), MCOMP_OK);
    for (uint64_t end = segment_changes_end(segment); atomic_load(&follower->applied) < end;)
        sched_yield();
    for (uint32_t stripe = 0; stripe < segment_stripe_count(segment); stripe++)
        if (atomic_load(&follower->differs[stripe]))
            segment_resync_stripe(segment, stripe);
    segment_record_sessions(segment);
    segment_resync_end(segment);
}

/* ---- comparison ---- */

static void assert_lane(const struct follower *follower, uint64_t number)
{
    const struct sessions *original = &follower->fixture->segment->sessions, *copied = &follower->copy->sessions;
    struct layout_lane *lane = lane_at(original, number), *lane_copied = lane_at(copied, number);
    struct lane_body body, body_copied;
    uint64_t word = lane_get(lane);
    assert_int_equal(word, lane_get(lane_copied));
    if (!lane_has_body(word))
        return;
    lane_body_get(original, lane, word, &body);
    lane_body_get(copied, lane_copied, word, &body_copied);
    assert_true(lane_body_bytes(&body) == lane_body_bytes(&body_copied) && body.lock_count == body_copied.lock_count);
    if (body.page != OVERFLOW_NONE && overflow_at(&original->overflow, body.page)->reply_evicted)
        return;
    assert_memory_equal(body.participants, body_copied.participants,
                        body.participant_count * sizeof *body.participants);
    assert_memory_equal(body.locks, body_copied.locks, body.lock_count * sizeof *body.locks);
    assert_memory_equal(body.answer, body_copied.answer, body.answer_bytes);
    if (body.redo)
        assert_memory_equal(body.redo, body_copied.redo, body.redo_bytes);
}

static void assert_sessions(const struct follower *follower)
{
    const struct sessions *original = &follower->fixture->segment->sessions, *copied = &follower->copy->sessions;
    for (uint32_t i = 0; i < original->count; i++) {
        assert_int_equal(original->table[i].generation, copied->table[i].generation);
        for (uint64_t lane = 0; lane < LANES && original->table[i].generation != 0; lane++)
            assert_lane(follower, i * (uint64_t)LANES + lane);
    }
}

static void assert_section(const struct follower *follower, enum layout_kind kind)
{
    const struct segment *segment = follower->fixture->segment;
    uint64_t bytes;
    const uint8_t *original = section_start(segment, kind, &bytes),
                  *copied = section_start(follower->copy, kind, &bytes);
    for (uint64_t i = 0; i < bytes; i++)
        if (original[i] != copied[i])
            fail_msg("byte %lu of section %d is %u, in the copy %u", (unsigned long)i, kind, original[i], copied[i]);
}

/* Asserts that `copied` contains all data of `overflow`. Holes read as zeros. */
static void assert_overflow(const struct overflow_area *overflow, const struct overflow_area *copied)
{
    uint8_t original[PAGE_BYTES], actual[PAGE_BYTES];
    for (off_t at = 0, end; overflow->fd >= 0 && (at = lseek(overflow->fd, at, SEEK_DATA)) >= 0; at = end) {
        end = at + PAGE_BYTES;
        memset(actual, 0, sizeof actual);
        assert_int_equal(pread(overflow->fd, original, sizeof original, at), sizeof original);
        assert_true(copied->fd < 0 || pread(copied->fd, actual, sizeof actual, at) == sizeof actual);
        assert_memory_equal(original, actual, sizeof original);
    }
}

void follower_assert_equal(struct follower *follower)
{
    const struct segment *segment = follower->fixture->segment, *copy = follower->copy;
    const struct layout_header *original = segment->header, *copied = copy->header;
    uint64_t reign;
    assert_int_equal(follower->applied, segment_changes_end(segment));
    assert_int_equal(segment_applied_position(copy, &reign), follower->applied);
    assert_int_equal(reign, FOLLOWER_EPOCH);
    assert_section(follower, LAYOUT_DATA);
    assert_section(follower, LAYOUT_WRITES);
    assert_sessions(follower);
    if (!follower->was_corrupted)
        assert_section(follower, LAYOUT_TRANSACTIONS);
    for (uint32_t i = CHANGE_ROUND; i <= CHANGE_OWNER; i++)
        assert_memory_equal((const uint8_t *)original + change_fields[i].offset,
                            (const uint8_t *)copied + change_fields[i].offset, change_fields[i].bytes);
    assert_int_equal(original->cap_word >> 1, copied->cap_word >> 1);
    assert_int_equal(copied->cap_word & 1, 0);
    assert_int_equal(copied->copy.bytes_id, original->copy.bytes_id ? original->copy.bytes_id : original->fixed.id);
    if (follower->was_corrupted)
        return;
    assert_overflow(&segment->sessions.overflow, &copy->sessions.overflow);
    assert_overflow(&copy->sessions.overflow, &segment->sessions.overflow);
}

/* ---- takeover ---- */

/* Copies a shared memory object, preserving holes. */
static void copy_object(int from, int to)
{
    static uint8_t bytes[1u << 20];
    struct stat st;
    assert_int_equal(fstat(from, &st), 0);
    assert_true(ftruncate(to, 0) == 0 && ftruncate(to, st.st_size) == 0);
    for (off_t at = 0, end; (at = lseek(from, at, SEEK_DATA)) >= 0; at = end) {
        end = lseek(from, at, SEEK_HOLE);
        end = end - at > (off_t)sizeof bytes ? at + (off_t)sizeof bytes : end;
        assert_int_equal(pread(from, bytes, (size_t)(end - at), at), end - at);
        assert_int_equal(pwrite(to, bytes, (size_t)(end - at), at), end - at);
    }
}

/* Saved contents of one of the copy's shared memory objects. */
struct saved_object {
    char path[160];
    int fd; /* -1 if the object did not exist */
};

static struct saved_object save_object(const struct follower *follower, const char *end)
{
    struct saved_object saved = {.fd = -1};
    snprintf(saved.path, sizeof saved.path, "/dev/shm/mcomp.%s.1.second%s", follower->options.grid, end);
    int fd = open(saved.path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return saved;
    saved.fd = memfd_create("saved", MFD_CLOEXEC);
    assert_true(saved.fd >= 0);
    copy_object(fd, saved.fd);
    close(fd);
    return saved;
}

static void restore_object(const struct saved_object *saved)
{
    if (saved->fd < 0) {
        unlink(saved->path);
        return;
    }
    int fd = open(saved->path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    assert_true(fd >= 0);
    copy_object(saved->fd, fd);
    close(fd);
    close(saved->fd);
}

void follower_assert_takeover_fails(struct follower *follower)
{
    struct err err;
    segment_close(follower->copy);
    follower->options.follow = false;
    assert_int_equal(segment_open(&follower->copy, &follower->options, &err), MCOMP_FAILED_PRECONDITION);
    assert_non_null(strstr(err.text, "not whole"));
    follower->options.follow = true;
    open_copy(follower);
}

uint32_t follower_check_takeover(struct follower *follower)
{
    segment_close(follower->copy);
    struct saved_object object = save_object(follower, ""), overflow = save_object(follower, OBJECT_RECORDS);
    follower->options.follow = false;
    open_copy(follower);
    uint32_t prepared = txn_prepared(follower->copy);
    segment_close(follower->copy);
    restore_object(&object);
    restore_object(&overflow);
    follower->options.follow = true;
    open_copy(follower);
    return prepared;
}
