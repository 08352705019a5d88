/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/snapshot_check.h"

#include <inttypes.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "base/units.h"
#include "config/keepers.h"
#include "storage/snapshot/file.h"

#define CHECK "snapshots"
#define SMALL_FILE_BYTES (UINT64_C(1) << 20) /* smaller snapshots gain little from differentials */
#define SMALL_DAILY_BYTES (UINT64_C(1) << 30)
#define SHORT_ROUND_NS UINT64_C(2000000000) /* shorter rounds say more about the machine's load than about the grid */
#define BUSY_PERCENT 25u

/** Reports a machine that may have to store the next snapshot, but could not. The leader has its own check. */
static void check_keeper_space(struct findings *findings, const Mcomp__Snapshot__V1__RoundStatus *status)
{
    const struct config *config = findings->config;
    char free_text[UNITS_TEXT_BYTES], need_text[UNITS_TEXT_BYTES];
    uint64_t need = 2 * config_total_bytes(config);
    if (status->leader == status->node || config->snapshot.shared || config->snapshot.copies < 2 ||
        status->directory_problem[0] || status->directory_free_bytes >= need ||
        !config_keeps_snapshots(config, config->node[status->node].address.host))
        return;
    findings_addf(findings, status->node, GRADE_HINT, CHECK,
                  "node %" PRIu32 " keeps copies, and has %s of free disk space; the copy of a full grid may need %s",
                  status->node, units_format_bytes(status->directory_free_bytes, free_text),
                  units_format_bytes(need, need_text));
}

void snapshot_check_files(struct findings *findings, const Mcomp__Snapshot__V1__RoundStatus *status, bool has_recovered)
{
    char when[CLOCK_TEXT_BYTES];
    check_keeper_space(findings, status);
    if (has_recovered && status->damaged_files)
        findings_addf(findings, status->node, GRADE_BAD, CHECK,
                      "the recovery may have fallen back to older data, because node %" PRIu32
                      " has damaged snapshots: see 'mcomp snapshot list'. Before you delete them, try 'mcomp snapshot "
                      "fetch NAME', which combines the intact parts of all copies",
                      status->node);
    else if (snapshot_is_name(status->damaged_file, findings->config->grid))
        findings_addf(findings, status->node, GRADE_BAD, CHECK,
                      "its newest one, %s, is damaged or unreadable: 'mcomp snapshot list' says why; take another with "
                      "'mcomp snapshot now'",
                      status->damaged_file);
    else if (status->damaged_files)
        findings_addf(findings, status->node, status->is_newest_damaged ? GRADE_BAD : GRADE_HINT, CHECK,
                      "node %" PRIu32 " has %" PRIu32
                      " damaged snapshot%s, %s its newest one: 'mcomp snapshot list' names the "
                      "files; check the disk, %sand delete those without a label",
                      status->node, status->damaged_files, status->damaged_files == 1 ? "" : "s",
                      status->is_newest_damaged ? "including" : "but not",
                      status->is_newest_damaged ? "run 'mcomp snapshot now', " : "");
    else if (status->verified)
        findings_addf(findings, status->node, GRADE_OK, CHECK, "node %" PRIu32 " verified its newest one at %s",
                      status->node, clock_format_utc(status->verified->utc_ns, when));
}

void snapshot_check_schedule(struct findings *findings, const Mcomp__Snapshot__V1__RoundStatus *leader)
{
    char text[UNITS_TEXT_BYTES];
    if (leader->stamps_failed)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_BAD, CHECK,
                      "memory has changed without a write, so differentials are off: the log of mcomp-snapd on node "
                      "%" PRIu32 " has the address (op=stamps); check the RAM there, and restart that process",
                      leader->node);
    if (leader->full_overdue)
        findings_add(findings, MCOMP_NO_NODE, GRADE_HINT, CHECK,
                     "a full file is overdue, because the last attempt failed: 'mcomp snapshot now' tries again, and "
                     "says why");
    if (leader->paced_ns)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, CHECK,
                      "the latest one slowed a node's writers for %s: to avoid that, raise snapshot.preserve_limit, or "
                      "give the snapshots and the state a faster disk",
                      units_format_duration(leader->paced_ns, text));
    if (!leader->interval_ns || !leader->newest)
        return;
    double daily_bytes = (double)leader->newest_bytes * NS_PER_DAY / (double)leader->interval_ns;
    if (!leader->full_interval_ns && leader->newest_bytes >= SMALL_FILE_BYTES && daily_bytes >= SMALL_DAILY_BYTES)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, CHECK,
                      "they write %s a day to each disk that keeps them: set snapshot { full_interval = \"1h\" } to "
                      "store only changes between full files; backups should then use 'mcomp snapshot fetch'",
                      units_format_bytes(daily_bytes < 0x1p63 ? (uint64_t)daily_bytes : INT64_MAX, text));
    if (leader->busy_percent > BUSY_PERCENT && leader->newest->duration_ns >= SHORT_ROUND_NS)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, CHECK,
                      "they run %" PRIu32
                      " %% of the time: raise snapshot.interval, which is %s, and use a journal for "
                      "the changes in between",
                      leader->busy_percent, units_format_duration(leader->interval_ns, text));
}
