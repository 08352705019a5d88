/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/retention.h"

#include <stdbool.h>
#include <string.h>

#include "base/time_units.h"
#include "storage/snapshot/labels.h"

static bool is_intact_full(const struct snapshot_entry *entry)
{
    return snapshot_entry_is_intact(entry) && !entry->base[0];
}

/** Returns true if a newer file is already kept for the same period. */
static bool is_period_covered(const struct snapshot_entry *entries, const uint8_t *reasons, size_t i,
                              uint64_t period_ns, uint8_t reason)
{
    uint64_t period = entries[i].cut_utc_ns / period_ns;
    while (i-- > 0)
        if ((reasons[i] & reason) && entries[i].cut_utc_ns / period_ns == period)
            return true;
    return false;
}

/** Retains the last file of each period (hour or day), for the latest `periods` periods that have a file. */
static void retain_by_period(const struct snapshot_entry *entries, size_t count, uint8_t *reasons, uint64_t period_ns,
                             uint32_t periods, uint8_t reason)
{
    for (size_t i = 0; i < count && periods > 0; i++) {
        if (!is_intact_full(&entries[i]) || is_period_covered(entries, reasons, i, period_ns, reason))
            continue;
        reasons[i] |= reason;
        periods--;
    }
}

static void retain_before_losses(const struct snapshot_entry *entries, size_t count, uint8_t *reasons)
{
    size_t newest = 0;
    while (newest < count && !entries[newest].sound)
        newest++;
    for (size_t loss = 0; newest < count && loss < losses_count(&entries[newest].losses); loss++) {
        size_t i = newest;
        while (i < count && entries[i].round >= entries[newest].losses.round[loss])
            i++;
        for (; i < count && !snapshot_entry_is_intact(&entries[i]); i++)
            reasons[i] = RETENTION_DAMAGED;
        if (i < count)
            reasons[i] |= RETENTION_LOSS;
    }
}

/** Counts the newer retained files that the same user requested. Such files are rare, so a linear scan will do. */
static uint32_t count_newer_by_user(const struct snapshot_entry *entries, const uint8_t *reasons, size_t i)
{
    uint32_t count = 0;
    for (size_t j = 0; j < i; j++)
        count += entries[j].user[0] && (reasons[j] & RETENTION_NEWEST) && strcmp(entries[j].user, entries[i].user) == 0;
    return count;
}

/** Retains the newest `full_files` full files, and the bases of all retained differentials. */
static void retain_bases(const struct snapshot_entry *entries, size_t count, uint8_t *reasons, uint32_t full_files)
{
    const char *last_base = "";
    for (size_t i = 0; i < count; i++) {
        if (full_files > 0 && is_intact_full(&entries[i])) {
            full_files--;
            reasons[i] |= reasons[i] ? 0 : RETENTION_FALLBACK;
        }
        if (!reasons[i] || !entries[i].base[0] || strcmp(entries[i].base, last_base) == 0)
            continue;
        last_base = entries[i].base;
        const struct snapshot_entry *base = snapshot_find_entry(entries + i, count - i, last_base);
        if (base)
            reasons[base - entries] |= RETENTION_BASE;
    }
}

static bool is_pinned(const struct retention *retention, const struct snapshot_entry *entry)
{
    bool is_held = retention->hold_round && entry->round >= retention->hold_round;
    return snapshot_entry_has_identity(entry, retention->restored) ||
           (entry->user[0] && (is_held || entry->round <= retention->unknown_round)) ||
           (retention->labels && label_table_has_file(retention->labels, entry->name));
}

void retention_choose(const struct retention *retention, const struct snapshot_entry *entries, size_t count,
                      uint8_t *reasons)
{
    uint32_t keep = retention->keep ? retention->keep : 1, others = 0;
    for (size_t i = 0; i < count; i++) {
        uint32_t newer = entries[i].user[0] ? count_newer_by_user(entries, reasons, i) : others;
        if (snapshot_entry_is_intact(&entries[i]))
            reasons[i] = newer < keep ? RETENTION_NEWEST : 0;
        else
            reasons[i] = newer < keep || !entries[i].is_orphan ? RETENTION_DAMAGED : 0;
        others += reasons[i] == RETENTION_NEWEST && !snapshot_is_user(entries[i].user);
        if (is_pinned(retention, &entries[i]))
            reasons[i] |= RETENTION_PINNED;
    }
    retain_by_period(entries, count, reasons, NS_PER_HOUR, retention->hourly, RETENTION_HOURLY);
    retain_by_period(entries, count, reasons, NS_PER_DAY, retention->daily, RETENTION_DAILY);
    retain_before_losses(entries, count, reasons);
    retain_bases(entries, count, reasons, keep > 1 ? 2 : 1);
}
