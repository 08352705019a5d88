/* SPDX-License-Identifier: Apache-2.0 */
/** Tests event logs through the C library, for test_log_library.py:
 *
 *      log_user CONFIG calls|moves|queue|replaced  Runs that group of checks, and prints the first failure.
 *      log_user CONFIG append ENTRIES              Appends entries while another thread reads them. Prints a line after
 *                                                  the first tenth.
 *
 *  Exits with 0 if all checks pass. */
#include <inttypes.h>
#include <pthread.h>

#include "library_user.h"
#include "mcomp_log.h"
#include "mcomp_region.h"

#define MANY 500u

static struct mcomp_log *open_log(const char *name, const struct mcomp_log_options *options)
{
    struct mcomp_log *log;
    EXPECT(MCOMP_OK, mcomp_log_open(grid, name, options, &log, T, &error));
    return log;
}

static void append(struct mcomp_log *log, int64_t integer)
{
    uint64_t number;
    EXPECT(MCOMP_OK, mcomp_log_append(log, mcomp_integer(integer), &number, T, &error));
    CHECK(number == (uint64_t)integer);
}

/** A reader's position in a log whose entries have their own number as value. */
struct cursor {
    uint64_t last, until; /* `until` is the entry to stop at, or 0 */
};

static int check_next_entry(void *arg, const struct mcomp_log_entry *entry)
{
    struct cursor *cursor = arg;
    CHECK(entry->number == cursor->last + 1 && entry->value.type == MCOMP_VALUE_INTEGER &&
          entry->value.integer == (int64_t)entry->number);
    CHECK(entry->time_ms > 0);
    cursor->last = entry->number;
    return cursor->last == cursor->until;
}

static int copy_value(void *arg, const struct mcomp_log_entry *entry)
{
    struct mcomp_value *value = arg;
    *value = entry->value;
    if (value->bytes > 0)
        CHECK(value->data = memcpy(malloc(value->bytes + 1), value->data, value->bytes + 1));
    return 0;
}

static void test_calls(void)
{
    const struct mcomp_log_options must_exist = {.must_exist = 1}, short_one = {.bytes = 1000};
    static char longest[60001];
    struct mcomp_log_state state;
    struct mcomp_log *log;
    EXPECT(MCOMP_NOT_FOUND, mcomp_log_open(grid, "one", &must_exist, &log, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_log_open(grid, "one", &short_one, &log, T, &error));
    log = open_log("one", NULL);
    EXPECT(MCOMP_OK, mcomp_log_status(log, &state, T, &error));
    CHECK(state.first == 1 && state.last == 0 && state.used_bytes == 0 && state.room_bytes > 0);
    const struct mcomp_value all[] = {mcomp_text("gr\xc3\xbcn"),
                                      mcomp_bytes(MCOMP_VALUE_DATA, "\0\xff", 2),
                                      mcomp_integer(INT64_MIN),
                                      mcomp_integer(0),
                                      mcomp_real(0.1),
                                      mcomp_json("{\"to\":[3,7]}"),
                                      mcomp_bytes(MCOMP_VALUE_DATA, longest, 60000)};
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        struct mcomp_value found;
        uint64_t number;
        EXPECT(MCOMP_OK, mcomp_log_append(log, all[i], &number, T, &error));
        CHECK(number == i + 1);
        EXPECT(MCOMP_OK, mcomp_log_read(log, i, 0, copy_value, &found, T, &error));
        CHECK(found.type == all[i].type && found.integer == all[i].integer && found.real == all[i].real &&
              found.bytes == all[i].bytes);
        CHECK(found.bytes == 0 || memcmp(found.data, all[i].data, found.bytes) == 0);
        if (found.bytes > 0)
            free((void *)(uintptr_t)found.data);
    }
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_log_append(log, mcomp_bytes(MCOMP_VALUE_DATA, longest, 60001), NULL, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_log_append(log, mcomp_bytes(MCOMP_VALUE_NONE, NULL, 0), NULL, T, NULL));
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read(log, 8, 0, copy_value, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_log_read(log, 7, 10, copy_value, NULL, T, &error)); /* no entry follows */
    EXPECT(MCOMP_OK, mcomp_log_status(log, &state, T, &error));
    CHECK(state.first == 1 && state.last == 7 && state.first_ms > 0);
    mcomp_log_close(log);
}

struct reader {
    struct mcomp_log *log;
    struct cursor cursor;
};

static void *follow(void *arg)
{
    struct reader *reader = arg;
    EXPECT(MCOMP_OK, mcomp_log_read(reader->log, 0, MCOMP_NO_TIMEOUT, check_next_entry, &reader->cursor, T, &error));
    return NULL;
}

/** Appends `count` entries while a thread reads them. Prints a line after the first tenth. */
static void append_many(uint64_t count)
{
    struct mcomp_log *log = open_log("many", NULL);
    struct reader reader = {log, {.until = count}};
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, follow, &reader) == 0);
    for (uint64_t i = 1; i <= count; i++) {
        append(log, (int64_t)i);
        if (i == count / 10)
            puts("at work");
        fflush(stdout);
    }
    CHECK(pthread_join(thread, NULL) == 0 && reader.cursor.last == count);
    mcomp_log_close(log);
}

/** The log's region is dropped and recreated, then grown while in use. */
static void test_replaced_region(void)
{
    const struct mcomp_log_options options = {.bytes = MIB};
    static char data[60000];
    struct mcomp_log *log = open_log("one", &options);
    struct mcomp_log_state state;
    append(log, 1);
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "log/one", T, &error));
    append(log, 1);
    EXPECT(MCOMP_OK, mcomp_region_grow(grid, "log/one", 2 * MIB, T, &error));
    for (unsigned i = 0; i < 60; i++)
        EXPECT(MCOMP_OK, mcomp_log_append(log, mcomp_bytes(MCOMP_VALUE_DATA, data, sizeof data), NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_log_status(log, &state, T, &error));
    CHECK(state.room_bytes > MIB && state.last == 61 && state.last - state.first > 25);
    mcomp_log_close(log);
}

/** A reader learns that the log was replaced, even if the new log has grown past its position. */
static void test_replaced(void)
{
    struct mcomp_log *log = open_log("one", NULL);
    struct mcomp_log_state old, new;
    struct cursor cursor = {.last = 1};
    append(log, 1);
    EXPECT(MCOMP_OK, mcomp_log_read(log, 1, 0, check_next_entry, &cursor, T, &error));
    EXPECT(MCOMP_OK, mcomp_log_status(log, &old, T, &error));
    do {
        EXPECT(MCOMP_OK, mcomp_region_drop(grid, "log/one", T, &error));
        append(log, 1);
        EXPECT(MCOMP_OK, mcomp_log_status(log, &new, T, &error));
    } while (new.first_ms == old.first_ms);
    append(log, 2);
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read(log, 1, 0, check_next_entry, &cursor, T, &error));
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read(log, 1, 0, check_next_entry, &cursor, T, &error));
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read_skip_gaps(log, 1, 0, check_next_entry, &cursor, T, &error));
    cursor.last = 0;
    EXPECT(MCOMP_OK, mcomp_log_read(log, 0, 0, check_next_entry, &cursor, T, &error));
    cursor.last = 1;
    EXPECT(MCOMP_OK, mcomp_log_read(log, 1, 0, check_next_entry, &cursor, T, &error));
    CHECK(cursor.last == 2);
    /* A position past the end stays invalid when the log reaches it. */
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read(log, 3, 0, check_next_entry, &cursor, T, &error));
    append(log, 3);
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read(log, 3, 0, check_next_entry, &cursor, T, &error));
    mcomp_log_close(log);
}

struct slow_reader {
    struct mcomp_log *log;
    uint64_t first, last;
};

static int record_numbers(void *arg, const struct mcomp_log_entry *entry)
{
    struct slow_reader *reader = arg;
    reader->first = reader->first ? reader->first : entry->number;
    reader->last = entry->number;
    return 0;
}

/** Appends more than a log of 1 MiB holds, before it continues reading. */
static int overwrite_log(void *arg, const struct mcomp_log_entry *entry)
{
    static const char data[50000];
    const struct slow_reader *reader = arg;
    for (unsigned i = 0; i < 40; i++)
        EXPECT(MCOMP_OK,
               mcomp_log_append(reader->log, mcomp_bytes(MCOMP_VALUE_DATA, data, sizeof data), NULL, T, &error));
    return record_numbers(arg, entry);
}

static void test_gaps(void)
{
    struct mcomp_log *log = open_log("gaps", &(struct mcomp_log_options){.bytes = MIB});
    struct slow_reader reader = {.log = log};
    struct mcomp_log_state state;
    char text[64];
    append(log, 1);
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read(log, 0, 0, overwrite_log, &reader, T, &error));
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_log_read(log, 1, 0, record_numbers, &reader, T, &error));
    CHECK(reader.last == 1);
    snprintf(text, sizeof text, "%s", strstr(error.text, "left is ") + strlen("left is "));
    EXPECT(MCOMP_OK, mcomp_log_status(log, &state, T, &error));
    CHECK(strtoull(text, NULL, 10) == state.first && strstr(text, "mcomp_log_read_skip_gaps()"));

    struct slow_reader skipping = {0}, from_start = {0}, from_first = {0};
    EXPECT(MCOMP_OK, mcomp_log_read_skip_gaps(log, 1, 0, record_numbers, &skipping, T, &error));
    EXPECT(MCOMP_OK, mcomp_log_read(log, 0, 0, record_numbers, &from_start, T, &error));
    EXPECT(MCOMP_OK, mcomp_log_read(log, state.first - 1, 0, record_numbers, &from_first, T, &error));
    CHECK(skipping.first == state.first && from_start.first == state.first && from_first.first == state.first);
    CHECK(skipping.last == state.last);
    EXPECT(MCOMP_OK, mcomp_log_drop(log, T, &error));
    mcomp_log_close(log);
}

static void count_completion(void *arg, const struct mcomp_completion *completion)
{
    CHECK(completion->status == MCOMP_OK);
    ++*(unsigned *)arg;
}

static void test_queue(void)
{
    struct mcomp_log *log = open_log("one", NULL);
    struct mcomp_queue *queue;
    uint64_t number[MANY] = {0}, sum = 0;
    unsigned done = 0;
    EXPECT(MCOMP_OK, mcomp_queue_open(grid, &queue, &error));
    for (unsigned i = 0; i < MANY; i++)
        EXPECT(MCOMP_OK,
               mcomp_queue_log_append(queue, log, mcomp_text("x"), &number[i], T, count_completion, &done, &error));
    while (done < MANY)
        mcomp_queue_run(queue, -1);
    for (unsigned i = 0; i < MANY; i++)
        sum += number[i];
    CHECK(sum == (uint64_t)MANY * (MANY + 1) / 2);
    mcomp_queue_close(queue);
    mcomp_log_close(log);
}

int main(int argc, char **argv)
{
    static const struct test_group groups[] = {
        {"calls", test_calls}, {"moves", test_replaced_region},
        {"queue", test_queue}, {"replaced", test_replaced},
        {"gaps", test_gaps},   {0},
    };
    CHECK(argc >= 3);
    EXPECT(MCOMP_OK, mcomp_open(&grid, argv[1], NULL, &error));
    if (strcmp(argv[2], "append") == 0 && argc == 4)
        append_many(strtoull(argv[3], NULL, 10));
    else
        run_group(groups, argv[2]);
    mcomp_close(grid);
    return 0;
}
