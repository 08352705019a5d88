/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/common_mark.h"

#include <inttypes.h>

#include "base/lock_guard.h"

enum mcomp_status journal_recovery_wait(struct journal_recovery *back, const struct config *config, uint32_t node, struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    enum mcomp_status code = journal_get_marks(config->journal.directory, journal_name(name, config->grid, node), back->marks, &back->count,
                                               &back->age_ns, err);
    back->waits = code == MCOMP_OK;
    return code;
}

enum journal_recovery_end journal_recovery_take(struct journal_recovery *back, struct journal_mark *mark)
{
    LOCK_GUARD(&back->lock);
    enum journal_recovery_end end = back->end;
    *mark = back->mark;
    back->end = JOURNAL_RECOVERY_UNDECIDED;
    back->waits = false;
    back->count = 0;
    return end;
}

/** The newest that shows this time. NULL: none does. */
static const struct journal_mark *find_mark(const struct journal_recovery *back, uint64_t time_ns)
{
    for (uint32_t i = 0; i < back->count; i++)
        if (back->marks[i].mark.first_ns <= time_ns && time_ns <= back->marks[i].mark.last_ns)
            return &back->marks[i].mark;
    return NULL;
}

enum mcomp_status journal_recovery_decide(struct journal_recovery *back, uint64_t time_ns, struct err *err)
{
    LOCK_GUARD(&back->lock);
    const struct journal_mark *mark = time_ns ? find_mark(back, time_ns) : NULL;
    enum journal_recovery_end end = mark ? JOURNAL_RECOVERY_MARK : JOURNAL_RECOVERY_ALL;
    if (!back->waits)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "this node has no journal to come back from, or has come back");
    if (time_ns && !mark)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node's journal does not have the mark %" PRIu64, time_ns);
    if (back->end != JOURNAL_RECOVERY_UNDECIDED && (back->end != end || (mark && back->mark.position != mark->position)))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node is coming back to another moment already");
    if (back->end == JOURNAL_RECOVERY_UNDECIDED) {
        back->end = end;
        back->mark = mark ? (struct journal_mark){time_ns, time_ns, mark->position} : (struct journal_mark){0};
        back->begin(back->arg);
    }
    return MCOMP_OK;
}

enum mcomp_status journal_recovery_give_up(struct journal_recovery *back, const struct config *config, uint32_t node, struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    struct journal *file;
    LOCK_GUARD(&back->lock);
    enum mcomp_status code = journal_open(&file, config->journal.directory, journal_name(name, config->grid, node), err);
    if (code != MCOMP_OK)
        return code;
    struct journal_facts facts = *journal_facts(file);
    facts.ended = true;
    code = journal_note(file, &facts, err);
    journal_close(file);
    if (code == MCOMP_OK)
        back->begin(back->arg);
    return code;
}
