/* SPDX-License-Identifier: Apache-2.0 */
/* Journal timestamps: the steady clock that stamps blocks and checkpoints, and the header fields that map steady times
 * to wall-clock times. */
#include <string.h>

#include "base/minmax.h"
#include "base/steady_clock.h"
#include "base/system_time.h"
#include "storage/journal/internal.h"

/** Returns true if the clock in the header was started since the last boot, and so has kept running. */
static bool is_same_boot(const struct journal_clocks *clocks, uint64_t boot_id, uint64_t last_ns)
{
    int64_t elapsed_ns = (int64_t)(clock_ns(CLOCK_BOOTTIME) + clocks->origin_ns - last_ns);
    return boot_id == clocks->boot_id && elapsed_ns >= -STEADY_CLOCK_TOLERANCE_NS;
}

uint64_t journal_now(struct journal *journal)
{
    struct journal_clocks *clocks = &journal->clocks;
    uint64_t last_ns = MAX(journal->now_ns, journal->last_ns);
    bool measured = true;
    if (!journal->has_clock) {
        uint64_t boot_id = system_boot_id();
        last_ns = MAX(MAX(last_ns, journal->info.checkpoints[0].since_ns), timeline_newest_ns(&clocks->blocks));
        measured = is_same_boot(clocks, boot_id, last_ns);
        clocks->boot_id = boot_id;
        journal->has_clock = true;
    }
    struct steady_clock clock = {.origin_ns = clocks->origin_ns, .shift_ns = clocks->blocks.span[0].shift_ns};
    journal->now_ns =
        measured ? steady_clock_read(&clock, last_ns) : steady_clock_start(&clock, clock.shift_ns, last_ns);
    clocks->origin_ns = clock.origin_ns;
    if (timeline_observe(&clocks->blocks, last_ns, journal->now_ns, clock.shift_ns, measured) || !measured)
        journal->clocks_changed = true;
    return journal->now_ns;
}

uint64_t journal_to_utc(const struct journal *journal, uint64_t steady_ns)
{
    return steady_ns ? timeline_to_utc(&journal->clocks.blocks, steady_ns) : 0;
}

uint64_t journal_mark_to_utc(const struct journal *journal, uint64_t steady_ns)
{
    return timeline_to_utc(&journal->clocks.marks, steady_ns);
}

uint64_t journal_last_change_utc(const struct journal *journal)
{
    return journal_to_utc(journal, journal->header.synced_ns);
}

void journal_set_paused(struct journal *journal, bool paused)
{
    journal->paused = paused;
}

void journal_set_mark_timeline(struct journal *journal, const struct timeline *timeline)
{
    if (memcmp(&journal->clocks.marks, timeline, sizeof *timeline) == 0)
        return;
    journal->clocks.marks = *timeline;
    journal->clocks_changed = true;
}

uint64_t journal_get_mark_timeline(const struct journal *journal, struct timeline *timeline)
{
    *timeline = journal->clocks.marks;
    return MAX(journal->newest_mark_ns, timeline_newest_ns(timeline));
}

enum mcomp_status journal_record_times(struct journal *journal, struct err *err)
{
    const struct journal_checkpoint *newest = &journal->info.checkpoints[0];
    uint64_t now_ns = journal_now(journal);
    bool begins_serving = newest->base.offset && !newest->served_ns && !journal->paused;
    bool has_first_mark = newest->base.offset && !newest->first_mark_ns && journal->last_mark.first_ns &&
                          journal->last_mark.position >= newest->end;
    if (!begins_serving && !has_first_mark && !journal->clocks_changed)
        return MCOMP_OK;
    struct journal_info info = journal->info;
    if (begins_serving)
        info.checkpoints[0].served_ns = now_ns;
    if (has_first_mark)
        info.checkpoints[0].first_mark_ns = journal->last_mark.first_ns;
    return journal_write_info(journal, &info, err);
}
