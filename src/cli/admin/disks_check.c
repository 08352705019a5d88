/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/disks_check.h"

#include <inttypes.h>

#include "cli/inspect/journal_state.h"

#define SLOW_SHARE 100u  /* doctor reports a disk if more than one sync in this many is slow */
#define USUAL_RESYNCS 3u /* resyncs per hour that are normal */

void disks_check_journal(struct findings *findings, uint32_t node, const char *process,
                         const struct mcomp_journal *journal, const char *warning)
{
    const struct config *config = findings->config;
    if (warning[0])
        findings_addf(findings, node, GRADE_HINT, "journal", "node %" PRIu32 "%s: %s", node, process, warning);
    /* our configuration may lack the mode */
    bool clients_wait = config->journal.mode == CONFIG_JOURNAL_ALWAYS || config->copies > 1;
    if (clients_wait && journal->slow_syncs * SLOW_SHARE > journal->syncs)
        findings_add_effect(findings, CAUSED_BY(CAUSE_DISK_SLOW), node, GRADE_HINT, "journal",
                            "node %" PRIu32 "%s: %" PRIu64 " of %" PRIu64
                            " syncs took longer than 0.1 s, and clients waited" REMEDY ": set "
                            "journal_directory to a faster disk, or one with less other work%s",
                            node, process, journal->slow_syncs, journal->syncs,
                            config->copies > 1 ? ". If the state directory is on that disk, failovers are slow too"
                                               : "");
}

void disks_check(struct findings *findings, const struct process_survey *survey)
{
    const uint32_t count = survey->nodes;
    bool has_journal = findings->config->journal.mode != CONFIG_JOURNAL_OFF;
    uint32_t safe = 0;
    for (uint32_t i = 0; i < count; i++)
        has_journal |= journal_state_has_disks(&process_survey_get_serving(survey, i)->disks);
    if (findings->config->copies < 2 || !has_journal)
        return;
    for (uint32_t i = 0; i < count; i++) {
        const struct process_state *serving = process_survey_get_serving(survey, i);
        const struct mcomp_disks *disks = &serving->disks;
        safe += disks->count == 2;
        if (serving->copy.copies > 0 && !journal_state_has_disks(disks))
            findings_addf(findings, i, GRADE_BAD, "disks",
                          "node %" PRIu32
                          " has its data on no disk: the process that serves it has no journal. Set journal = "
                          "\"always\" on its machine, and restart it",
                          i);
        else if (serving->copy.copies == 2 && disks->count < 2)
            findings_add_effect(findings, CAUSED_BY_DISK, i, GRADE_BAD, "disks",
                                "node %" PRIu32 " has its data on %s: %s", i,
                                disks->count ? "one disk only" : "no disk", disks->text);
        if (disks->recent_resyncs > USUAL_RESYNCS)
            findings_add_effect(findings, CAUSED_BY_DISK | CAUSED_BY(CAUSE_DISK_SLOW), i, GRADE_HINT, "disks",
                                "node %" PRIu32 " has started %" PRIu32
                                " resyncs in the last hour, and had one disk meanwhile" REMEDY ": check the "
                                "disk and the network of its other process",
                                i, disks->recent_resyncs);
    }
    if (safe == count)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_OK, "disks",
                      "%" PRIu32 " of %" PRIu32 " nodes have all their data on two disks", safe, count);
}
