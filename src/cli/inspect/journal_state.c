/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/journal_state.h"

#include "cli/output/output.h"

const char *journal_state_text(const struct mcomp_journal *journal, bool is_async)
{
    static const char *const texts[] = {[MCOMP_JOURNAL_STATE_NONE] = "-",
                                        [MCOMP_JOURNAL_STATE_FIRST] = "first copy",
                                        [MCOMP_JOURNAL_STATE_WHOLE] = "always",
                                        [MCOMP_JOURNAL_STATE_FAILS] = "failed"};
    return is_async && journal->state == MCOMP_JOURNAL_STATE_WHOLE ? journal->text[0] ? "late" : "1s"
                                                                   : texts[journal->state];
}

void journal_state_add_json(json_t *object, const struct mcomp_journal *journal)
{
    static const char *const names[] = {[MCOMP_JOURNAL_STATE_FIRST] = "first",
                                        [MCOMP_JOURNAL_STATE_WHOLE] = "whole",
                                        [MCOMP_JOURNAL_STATE_FAILS] = "fails"};
    if (journal->state == MCOMP_JOURNAL_STATE_NONE)
        return;
    json_object_set_new(object, "journal", json_string(names[journal->state]));
    json_object_set_new(object, "journal_text", output_json_text(journal->text));
    json_object_set_new(object, "journal_used", output_json_number(journal->used));
    json_object_set_new(object, "journal_syncs", output_json_number(journal->syncs));
    json_object_set_new(object, "journal_unmarked_ms", output_json_number(journal->unmarked_ms));
    json_object_set_new(object, "journal_slow_syncs", output_json_number(journal->slow_syncs));
}

void journal_state_add_disks_json(json_t *object, const struct mcomp_disks *disks)
{
    if (!journal_state_has_disks(disks))
        return;
    json_object_set_new(object, "disks", json_integer(disks->count));
    json_object_set_new(object, "disks_text", output_json_text(disks->text));
}
