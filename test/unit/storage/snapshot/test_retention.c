/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot retention policy. */
#include "unit/storage/snapshot/file_fixture.h"

#include <stdio.h>
#include <string.h>

#include "storage/snapshot/retention.h"

#define HOUR 3600000000000ull
#define DAY (24 * HOUR)
#define FILES_MAX 400u

/** Model of a snapshot directory, newest file first. */
struct directory {
    struct snapshot_entry entry[FILES_MAX];
    size_t count;
};

static void add(struct directory *directory, const struct snapshot_entry *entry)
{
    assert_true(directory->count < FILES_MAX);
    memmove(&directory->entry[1], &directory->entry[0], directory->count++ * sizeof *entry);
    directory->entry[0] = *entry;
}

/** Removes the files that snapshot_retain() would delete. */
static void prune(struct directory *directory, const struct retention *retention)
{
    uint8_t reasons[FILES_MAX];
    size_t kept = 0;
    retention_choose(retention, directory->entry, directory->count, reasons);
    for (size_t i = 0; i < directory->count; i++)
        if (reasons[i])
            directory->entry[kept++] = directory->entry[i];
    directory->count = kept;
}

/* Keeps the newest 5 snapshots, one per hour for a day, and one per day for a month. */
static void hourly_and_daily_snapshots_are_retained(void **state)
{
    static struct directory directory;
    const struct retention retention = {.keep = 5, .hourly = 24, .daily = 30};
    const uint64_t last = FIXTURE_UTC_NS / DAY * DAY + DAY - HOUR / 6; /* 23:50 */
    (void)state;
    directory.count = 0;
    for (uint32_t i = 1; i <= 60 * 24 * 6; i++) { /* every 10 minutes, for 60 days */
        add(&directory, &(struct snapshot_entry){
                            .sound = true, .round = i << 8, .cut_utc_ns = last - (60 * 24 * 6 - i) * (HOUR / 6)});
        prune(&directory, &retention);
    }
    assert_int_equal(directory.count, 5 + 23 + 29); /* the newest hourly and daily snapshots are among the newest 5 */
    for (size_t i = 0; i < directory.count; i++) {
        uint64_t age = last - directory.entry[i].cut_utc_ns;
        assert_int_equal(age, i < 5 ? i * (HOUR / 6) : i < 28 ? (i - 4) * HOUR : (i - 27) * DAY);
    }
}

/** Reference implementation of the policy. Returns the reasons to retain file `at`. */
static uint8_t expected_reasons(const struct retention *retention, const struct directory *all, size_t at)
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

static uint32_t random_below(uint64_t *seed, uint32_t below)
{
    return (uint32_t)(random_next(seed) % below);
}

/** Simulates clock jumps, damaged files and memory losses. Pruning after each snapshot must retain the same files as
 *  pruning once at the end. */
static void run_simulation(uint64_t seed)
{
    static struct directory all, pruned;
    const uint64_t begin = seed;
    const struct retention retention = {
        .keep = 1 + random_below(&seed, 6), .hourly = random_below(&seed, 12), .daily = random_below(&seed, 8)};
    const uint64_t step = HOUR / 12 << random_next(&seed) % 8;
    uint64_t now = FIXTURE_UTC_NS;
    struct loss_list losses = {0};
    uint8_t reasons[FILES_MAX];
    all.count = pruned.count = 0;
    for (uint32_t i = 1; i <= 80; i++) {
        uint64_t event = random_next(&seed) % 40;
        now += random_next(&seed) % (2 * step);
        if (event == 0)
            now = random_next(&seed) % 2 ? random_next(&seed) % (4000 * DAY)
                                         : FIXTURE_UTC_NS + random_next(&seed) % (100 * DAY);
        if (event == 1)
            losses_add(&losses, i << 8);
        struct snapshot_entry entry = {.sound = event != 2, .round = i << 8, .cut_utc_ns = now, .losses = losses};
        add(&all, &entry);
        add(&pruned, &entry);
        prune(&pruned, &retention);
        size_t at = 0;
        retention_choose(&retention, all.entry, all.count, reasons);
        for (size_t j = 0; j < all.count; j++) {
            if (reasons[j] != expected_reasons(&retention, &all, j))
                fail_msg("seed %llu, file %u: round %x has reasons %x", (unsigned long long)begin, i,
                         all.entry[j].round, reasons[j]);
            if (reasons[j] && (at == pruned.count || pruned.entry[at++].round != all.entry[j].round))
                fail_msg("seed %llu, file %u: round %x is gone", (unsigned long long)begin, i, all.entry[j].round);
        }
        assert_int_equal(at, pruned.count);
    }
}

static void pruning_matches_model_despite_clock_jumps_and_damage(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 60; seed++)
        run_simulation(seed * 7919);
}

/* A user's snapshots evict only older snapshots of the same user. */
static void users_evict_only_their_own_snapshots(void **state)
{
    static struct directory directory;
    const struct retention retention = {.keep = 3};
    (void)state;
    directory.count = 0;
    for (uint32_t i = 1; i <= 40; i++) {
        struct snapshot_entry entry = {.sound = true, .round = i << 8, .cut_utc_ns = FIXTURE_UTC_NS + i};
        snprintf(entry.user, sizeof entry.user, "%s", i <= 4 ? "" : i == 5 ? "ana" : "bo");
        add(&directory, &entry);
        prune(&directory, &retention);
    }
    const uint32_t rounds[] = {40, 39, 38, 5, 4, 3, 2};
    assert_int_equal(directory.count, sizeof rounds / sizeof *rounds);
    for (size_t i = 0; i < directory.count; i++)
        assert_int_equal(directory.entry[i].round >> 8, rounds[i]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(hourly_and_daily_snapshots_are_retained),
        cmocka_unit_test(pruning_matches_model_despite_clock_jumps_and_damage),
        cmocka_unit_test(users_evict_only_their_own_snapshots),
    };
    return cmocka_run_group_tests_name("retention of snapshots", tests, NULL, NULL);
}
