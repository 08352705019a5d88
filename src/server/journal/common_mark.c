/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/common_mark.h"

#include <inttypes.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "server/join/membership.h"

/** Lets an added node roll back to any time before it joined, when it had only zeros. The marks of that time do not
 *  include it. */
static void add_mark_before_join(struct journal_recovery *recovery, const char *directory, const char *name)
{
    uint64_t joined_ns = membership_joined_ns(), since_ns;
    struct err ignored;
    if (!joined_ns || recovery->count == JOURNAL_LISTED_MARKS ||
        journal_get_history_start(directory, name, false, clock_utc_ns(), &since_ns, &ignored) != MCOMP_OK)
        return;
    /* The node may have changed throughout the time that its journal does not cover. */
    recovery->marks[recovery->count++] = (struct journal_mark_entry){
        .mark = {.first_ns = 1, .last_ns = joined_ns, .position = JOURNAL_POSITION_BEFORE_JOIN},
        .later_ns = recovery->age_ns + (since_ns > joined_ns ? since_ns - joined_ns : 0)};
}

enum mcomp_status journal_recovery_wait(struct journal_recovery *recovery, const struct config *config, uint32_t node,
                                        struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    enum mcomp_status code = journal_get_marks(config->journal.directory, journal_name(name, config->grid, node),
                                               recovery->marks, &recovery->count, &recovery->age_ns, err);
    recovery->is_waiting = code == MCOMP_OK;
    if (code == MCOMP_OK && node >= config->nodes)
        add_mark_before_join(recovery, config->journal.directory, name);
    return code;
}

enum journal_recovery_end journal_recovery_consume(struct journal_recovery *recovery, struct journal_mark *mark)
{
    LOCK_GUARD(&recovery->lock);
    enum journal_recovery_end end = recovery->end;
    *mark = recovery->mark;
    recovery->end = JOURNAL_RECOVERY_UNDECIDED;
    recovery->is_waiting = false;
    recovery->count = 0;
    return end;
}

/** Returns the newest journal mark that covers this time, or NULL. */
static const struct journal_mark *find_mark(const struct journal_recovery *recovery, uint64_t time_ns)
{
    for (uint32_t i = 0; i < recovery->count; i++)
        if (recovery->marks[i].mark.first_ns <= time_ns && time_ns <= recovery->marks[i].mark.last_ns)
            return &recovery->marks[i].mark;
    return NULL;
}

enum mcomp_status journal_recovery_decide(struct journal_recovery *recovery, uint64_t time_ns, struct err *err)
{
    LOCK_GUARD(&recovery->lock);
    const struct journal_mark *mark = time_ns ? find_mark(recovery, time_ns) : NULL;
    enum journal_recovery_end end = mark ? JOURNAL_RECOVERY_MARK : JOURNAL_RECOVERY_ALL;
    if (!recovery->is_waiting)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "this node has no journal to come back from, or has come back");
    if (time_ns && !mark)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node's journal does not have the mark %" PRIu64, time_ns);
    if (recovery->end != JOURNAL_RECOVERY_UNDECIDED &&
        (recovery->end != end || (mark && recovery->mark.position != mark->position)))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node is coming back to another moment already");
    if (recovery->end == JOURNAL_RECOVERY_UNDECIDED) {
        recovery->end = end;
        recovery->mark = mark ? (struct journal_mark){time_ns, time_ns, mark->position} : (struct journal_mark){0};
        recovery->request_restart(recovery->arg);
    }
    return MCOMP_OK;
}

enum mcomp_status journal_recovery_discard(struct journal_recovery *recovery, const struct config *config,
                                           uint32_t node, struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    struct journal *file;
    LOCK_GUARD(&recovery->lock);
    enum mcomp_status code =
        journal_open(&file, config->journal.directory, journal_name(name, config->grid, node), err);
    if (code != MCOMP_OK)
        return code;
    struct journal_info info = *journal_get_info(file);
    info.outdated = true;
    code = journal_write_info(file, &info, err);
    journal_close(file);
    if (code == MCOMP_OK)
        recovery->request_restart(recovery->arg);
    return code;
}
