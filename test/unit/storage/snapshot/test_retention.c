/* SPDX-License-Identifier: Apache-2.0 */
/** Which snapshots stay. */
#include "unit/storage/snapshot/file_fixture.h"

#include <stdio.h>
#include <string.h>

#include "storage/snapshot/retention.h"

#define HOUR 3600000000000ull
#define DAY (24 * HOUR)
#define FILES_MAX 400u

/** A folder: files, the newest first. */
struct folder {
    struct snapshot_entry entry[FILES_MAX];
    size_t count;
};

static void add(struct folder *folder, const struct snapshot_entry *entry)
{
    assert_true(folder->count < FILES_MAX);
    memmove(&folder->entry[1], &folder->entry[0], folder->count++ * sizeof *entry);
    folder->entry[0] = *entry;
}

/** What snapshot_retain does with the files. */
static void prune(struct folder *folder, const struct retention *retention)
{
    uint8_t reasons[FILES_MAX];
    size_t kept = 0;
    retention_choose(retention, folder->entry, folder->count, reasons);
    for (size_t i = 0; i < folder->count; i++)
        if (reasons[i])
            folder->entry[kept++] = folder->entry[i];
    folder->count = kept;
}

/* The last 5, one an hour for a day, one a day for a month. */
static void a_month_of_snapshots(void **state)
{
    static struct folder folder;
    const struct retention retention = {.keep = 5, .hourly = 24, .daily = 30};
    const uint64_t last = FIXTURE_UTC_NS / DAY * DAY + DAY - HOUR / 6; /* 23:50 */
    (void)state;
    folder.count = 0;
    for (uint32_t i = 1; i <= 60 * 24 * 6; i++) { /* every 10 minutes, for 60 days */
        add(&folder, &(struct snapshot_entry){.sound = true, .round = i << 8, .cut_utc_ns = last - (60 * 24 * 6 - i) * (HOUR / 6)});
        prune(&folder, &retention);
    }
    assert_int_equal(folder.count, 5 + 23 + 29); /* the last of its hour and day is one of the last 5 */
    for (size_t i = 0; i < folder.count; i++) {
        uint64_t age = last - folder.entry[i].cut_utc_ns;
        assert_int_equal(age, i < 5 ? i * (HOUR / 6) : i < 28 ? (i - 4) * HOUR : (i - 27) * DAY);
    }
}

/** The same choice as its description has it, file by file. */
static uint8_t expected(const struct retention *retention, const struct folder *all, size_t at)
{
    const struct snapshot_entry *file = &all->entry[at];
    const struct snapshot_entry *newest = NULL;
    uint32_t newer = 0, hours = 0, days = 0;
    bool last_of_hour = true, last_of_day = true;
    uint8_t reasons = 0;
    if (!file->sound)
        return RETENTION_DAMAGED;
    for (size_t i = 0; i < at; i++) {
        bool new_hour = true, new_day = true;
        if (!all->entry[i].sound)
            continue;
        newest = newest ? newest : &all->entry[i];
        newer++;
        for (size_t j = 0; j < i; j++) {
            new_hour &= !all->entry[j].sound || all->entry[j].cut_utc_ns / HOUR != all->entry[i].cut_utc_ns / HOUR;
            new_day &= !all->entry[j].sound || all->entry[j].cut_utc_ns / DAY != all->entry[i].cut_utc_ns / DAY;
        }
        hours += new_hour;
        days += new_day;
        last_of_hour &= all->entry[i].cut_utc_ns / HOUR != file->cut_utc_ns / HOUR;
        last_of_day &= all->entry[i].cut_utc_ns / DAY != file->cut_utc_ns / DAY;
    }
    reasons |= newer < retention->keep ? RETENTION_NEWEST : 0;
    reasons |= last_of_hour && hours < retention->hourly ? RETENTION_HOURLY : 0;
    reasons |= last_of_day && days < retention->daily ? RETENTION_DAILY : 0;
    for (size_t i = 0; newest && i < losses_count(&newest->losses); i++) {
        bool is_last = file->round < newest->losses.round[i];
        for (size_t j = 0; j < at; j++)
            is_last &= !all->entry[j].sound || all->entry[j].round >= newest->losses.round[i];
        reasons |= is_last ? RETENTION_LOSS : 0;
    }
    return reasons;
}

static uint32_t pick(uint64_t *seed, uint32_t below)
{
    return (uint32_t)(random_next(seed) % below);
}

/** One folder with a clock that jumps, damaged files and losses of memory, pruned after each file: what stays must be what stays of all files at once. */
static void run(uint64_t seed)
{
    static struct folder all, pruned;
    const uint64_t begin = seed;
    const struct retention retention = {.keep = 1 + pick(&seed, 6), .hourly = pick(&seed, 12), .daily = pick(&seed, 8)};
    const uint64_t step = HOUR / 12 << random_next(&seed) % 8;
    uint64_t now = FIXTURE_UTC_NS;
    struct losses losses = {0};
    uint8_t reasons[FILES_MAX];
    all.count = pruned.count = 0;
    for (uint32_t i = 1; i <= 80; i++) {
        uint64_t event = random_next(&seed) % 40;
        now += random_next(&seed) % (2 * step);
        if (event == 0)
            now = random_next(&seed) % 2 ? random_next(&seed) % (4000 * DAY) : FIXTURE_UTC_NS + random_next(&seed) % (100 * DAY);
        if (event == 1)
            losses_add(&losses, i << 8);
        struct snapshot_entry entry = {.sound = event != 2, .round = i << 8, .cut_utc_ns = now, .losses = losses};
        add(&all, &entry);
        add(&pruned, &entry);
        prune(&pruned, &retention);
        size_t at = 0;
        retention_choose(&retention, all.entry, all.count, reasons);
        for (size_t j = 0; j < all.count; j++) {
            if (reasons[j] != expected(&retention, &all, j))
                fail_msg("seed %llu, file %u: round %x has reasons %x", (unsigned long long)begin, i, all.entry[j].round, reasons[j]);
            if (reasons[j] && (at == pruned.count || pruned.entry[at++].round != all.entry[j].round))
                fail_msg("seed %llu, file %u: round %x is gone", (unsigned long long)begin, i, all.entry[j].round);
        }
        assert_int_equal(at, pruned.count);
    }
}

static void any_clock_and_any_damage(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 60; seed++)
        run(seed * 7919);
}

/* Snapshots that a user asks for push out older ones of the same user, and no others. */
static void users_push_out_their_own(void **state)
{
    static struct folder folder;
    const struct retention retention = {.keep = 3};
    (void)state;
    folder.count = 0;
    for (uint32_t i = 1; i <= 40; i++) {
        struct snapshot_entry entry = {.sound = true, .round = i << 8, .cut_utc_ns = FIXTURE_UTC_NS + i};
        snprintf(entry.user, sizeof entry.user, "%s", i <= 4 ? "" : i == 5 ? "ana" : "bo");
        add(&folder, &entry);
        prune(&folder, &retention);
    }
    const uint32_t rounds[] = {40, 39, 38, 5, 4, 3, 2};
    assert_int_equal(folder.count, sizeof rounds / sizeof *rounds);
    for (size_t i = 0; i < folder.count; i++)
        assert_int_equal(folder.entry[i].round >> 8, rounds[i]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_month_of_snapshots),
        cmocka_unit_test(any_clock_and_any_damage),
        cmocka_unit_test(users_push_out_their_own),
    };
    return cmocka_run_group_tests_name("retention of snapshots", tests, NULL, NULL);
}
