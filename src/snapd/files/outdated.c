/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/files/outdated.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "base/units.h"

#define STALE_INTERVALS 3u
#define GRACE_NS UINT64_C(60000000000) /* further delay that is tolerated unless a round is known to have failed */

struct abandoned_rounds outdated_find_abandoned(const struct snapd *snapd, const struct snapshot_entry *entries,
                                                size_t count)
{
    struct segment_found found;
    (void)!segment_find(snapd->config->grid, snapd_memory(snapd), &found, NULL);
    for (size_t i = 0; i < count; i++)
        if (snapshot_entry_has_identity(&entries[i], found.back_file))
            return (struct abandoned_rounds){entries[i].round, found.back_round};
    return (struct abandoned_rounds){0, count && entries[0].round <= found.back_round ? found.back_round : 0};
}

bool outdated_lacks_restored_data(const struct snapd *snapd, struct restore_watch *watch)
{
    const struct config *config = snapd->config;
    struct segment_found found;
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored; /* A round reports it. */
    if (segment_find(config->grid, snapd_memory(snapd), &found, NULL) != MCOMP_OK || !found.whole || !found.back_file)
        return false;
    if (watch->file != found.back_file || watch->round != found.back_round) {
        *watch = (struct restore_watch){.file = found.back_file, .round = found.back_round};
        return false;
    }
    if (watch->is_checked)
        return false;
    watch->is_checked = true;
    if (snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return true;
    bool is_saved = count > 0 && entries[0].round > found.back_round;
    for (size_t i = 0; i < count; i++)
        is_saved |= snapshot_entry_has_identity(&entries[i], found.back_file);
    free(entries);
    return !is_saved;
}

static void check_age(struct snapd *snapd, const struct snapshot_entry *entry, char warning[ERR_TEXT_BYTES])
{
    char failure[ERR_TEXT_BYTES], text[2 * ERR_TEXT_BYTES], age[UNITS_TEXT_BYTES], interval[UNITS_TEXT_BYTES];
    uint64_t interval_ns = snapd->config->snapshot.interval_ns, now_ns = snapd_grid_utc_ns(snapd);
    board_get_last_error(&snapd->board, failure);
    uint64_t limit_ns = STALE_INTERVALS * (interval_ns + entry->duration_ns) + (failure[0] ? 0 : GRACE_NS);
    if (!interval_ns || now_ns <= entry->cut_utc_ns + limit_ns)
        return;
    snprintf(text, sizeof text,
             "%s, the newest snapshot on node %" PRIu32 ", is %s old, although one is due every %s: %s", entry->name,
             snapd->node, units_format_duration(now_ns - entry->cut_utc_ns, age),
             units_format_duration(interval_ns, interval), failure[0] ? failure : "see 'mcomp snapshot status'");
    text_show(warning, ERR_TEXT_BYTES, text, strlen(text));
}

bool outdated_check_file(struct snapd *snapd, const char *name, char warning[ERR_TEXT_BYTES])
{
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored; /* a listing reports it */
    warning[0] = 0;
    if (snapshot_list(snapd->config->snapshot.directory, snapd->config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return false;
    const struct snapshot_entry *entry = snapshot_find_entry(entries, count, name);
    bool is_newest = entry && entry == entries;
    bool is_abandoned = entry && outdated_is_abandoned(outdated_find_abandoned(snapd, entries, count), entry->round);
    if (is_newest && is_abandoned)
        snprintf(
            warning, ERR_TEXT_BYTES,
            "%s is abandoned: a restore or reset has since replaced its data. 'mcomp snapshot now' saves the current data",
            entry->name);
    else if (is_newest)
        check_age(snapd, entry, warning);
    free(entries);
    return is_abandoned;
}
