/* SPDX-License-Identifier: Apache-2.0 */
/* Positions a journal for replaying up to a past time or a mark. A running server may overwrite old checkpoints, so
 * each one is checked before it is used. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "storage/journal/internal.h"

static enum mcomp_status open_file(struct journal *journal, const char *directory, const char *name, struct err *err)
{
    struct stat st;
    if (snprintf(journal->path, sizeof journal->path, "%s/%s", directory, name) >= (int)sizeof journal->path)
        return err_sys(err, ENAMETOOLONG, "open the journal in %s", directory);
    journal->fd = open(journal->path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (journal->fd < 0 || fstat(journal->fd, &st) != 0)
        return err_sys(err, errno, "open the journal %s", journal->path);
    if ((uint64_t)st.st_size < JOURNAL_FIRST_BLOCK_AT + JOURNAL_PAGE)
        return err_set(err, MCOMP_DATA_LOSS, "the journal %s is too short", journal->path);
    journal->bytes = (uint64_t)st.st_size / JOURNAL_PAGE * JOURNAL_PAGE;
    return journal_read_header(journal, err);
}

enum mcomp_status journal_open_read_only(struct journal **out, const char *directory, const char *name, struct err *err)
{
    struct journal *journal = calloc(1, sizeof *journal);
    *out = NULL;
    if (!journal)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the journal");
    journal->fd = journal->direct = -1;
    journal->until_ns = journal->until_position = UINT64_MAX;
    journal->is_read_only = true;
    enum mcomp_status code = open_file(journal, directory, name, err);
    if (code == MCOMP_OK)
        *out = journal;
    else
        journal_close(journal);
    return code;
}

/** Sets *intact if a checkpoint and all later records have not been overwritten. The next newer checkpoint must be
 *  intact. */
static enum mcomp_status check_base_intact(struct journal *journal, uint32_t index, bool *intact, struct err *err)
{
    const struct journal_location *base = &journal->info.checkpoints[index].base,
                                  *newer = index ? &journal->info.checkpoints[index - 1].base : NULL;
    const struct journal_block_header *block;
    struct journal_block_header first;
    journal->unbuffered = true;
    enum mcomp_status code = journal_load_block(journal, base, &block, err);
    journal->unbuffered = false;
    *intact = code == MCOMP_OK && block;
    if (!*intact || !newer || base->offset < newer->offset)
        return code;
    /* The records after this checkpoint wrap around to the start of the file, where the writer may already have
     * overwritten them. */
    if (!journal_pread(journal->fd, &first, sizeof first, JOURNAL_FIRST_BLOCK_AT))
        return err_sys(err, errno, "read the journal %s", journal->path);
    *intact = first.position <= newer->position;
    return MCOMP_OK;
}

/** Opens the file, and sets *count to the number of bases that are not overwritten yet. Errors: NOT_FOUND if there is
 *  none. */
static enum mcomp_status open_reader(struct journal **out, const char *directory, const char *name, uint32_t *count,
                                     struct err *err)
{
    struct journal *journal;
    *out = NULL;
    *count = 0;
    enum mcomp_status code = journal_open_read_only(&journal, directory, name, err);
    while (code == MCOMP_OK && *count < JOURNAL_CHECKPOINTS && journal->info.checkpoints[*count].base.offset) {
        bool intact;
        code = check_base_intact(journal, *count, &intact, err);
        if (code != MCOMP_OK || !intact) /* this base and all older ones are overwritten */
            break;
        ++*count;
    }
    if (code == MCOMP_OK && *count == 0)
        code = err_set(err, MCOMP_NOT_FOUND, "the journal %s has no complete copy of the data yet", journal->path);
    if (code != MCOMP_OK) {
        journal_close(journal);
        return code;
    }
    *out = journal;
    return MCOMP_OK;
}

/** Makes journal_read() continue at a checkpoint. */
static void rewind_to(struct journal *journal, const struct journal_checkpoint *start)
{
    journal->info.base = start->base;
    journal->info.base_end = start->end;
    journal->read = 0;
    journal_drop_buffer(journal);
    journal_rewind(journal);
}

/** Passes the journal to the caller, or closes it after an error. */
static enum mcomp_status return_or_close(struct journal **out, struct journal *journal, enum mcomp_status code)
{
    *out = code == MCOMP_OK ? journal : NULL;
    if (code != MCOMP_OK)
        journal_close(journal);
    return code;
}

/* ---- times ---- */

static const struct timeline *select_timeline(const struct journal *journal, bool by_marks)
{
    return by_marks ? &journal->clocks.marks : &journal->clocks.blocks;
}

/** Returns the earliest time that can be rebuilt from the newest `count` checkpoints, or 0. Version 0.3.0 did not
 *  record their first marks. */
static uint64_t first_readable_time(const struct journal *journal, uint32_t count, bool by_marks)
{
    uint64_t first_ns = 0;
    while (count > 0 && !first_ns) {
        const struct journal_checkpoint *start = &journal->info.checkpoints[--count];
        first_ns = by_marks && journal->header.clocks.origin_ns ? start->first_mark_ns : start->served_ns;
    }
    return first_ns;
}

/** Fails a request for a time before the oldest base. Suggests a larger journal only if older bases have been
 *  overwritten. */
static enum mcomp_status fail_too_early(const struct journal *journal, uint32_t count, uint64_t since_utc_ns,
                                        struct err *err)
{
    char since[CLOCK_TEXT_BYTES];
    clock_format_utc(since_utc_ns + 999999999u, since);
    /* there never was an older base */
    if (count < JOURNAL_CHECKPOINTS && journal->info.checkpoints[count].base.offset == 0)
        return err_set(err, MCOMP_OUT_OF_RANGE, "the journal has had all data since %s: choose a time from then on",
                       since);
    return err_set(err, MCOMP_OUT_OF_RANGE,
                   "the journal reaches back to %s: choose a time from then on. A larger journal_size keeps more",
                   since);
}

enum mcomp_status journal_get_history_start(const char *directory, const char *name, bool by_marks, uint64_t now_utc_ns,
                                            uint64_t *since_ns, struct err *err)
{
    struct journal *journal;
    uint32_t count;
    enum mcomp_status code = open_reader(&journal, directory, name, &count, err);
    if (code != MCOMP_OK)
        return code;
    (void)journal_now(journal); /* detect a clock step that the server may not have recorded yet */
    for (uint32_t i = 0; i < count; i++)
        if (journal->info.checkpoints[i].follows_damage)
            count = i + 1;
    uint64_t first_ns = journal->info.outdated ? 0 : first_readable_time(journal, count, by_marks);
    *since_ns = first_ns ? timeline_earliest_resolvable(select_timeline(journal, by_marks), first_ns, now_utc_ns) : 0;
    if (!*since_ns)
        code = err_set(err, MCOMP_NOT_FOUND, "the journal %s has no readable period that reaches to the present",
                       journal->path);
    journal_close(journal);
    return code;
}

uint64_t journal_get_unbroken_start(const char *directory, const char *name, uint64_t now_utc_ns)
{
    struct journal *journal;
    struct err ignored;
    if (journal_open_read_only(&journal, directory, name, &ignored) != MCOMP_OK)
        return 0;
    uint64_t since_ns = journal->unbroken_ns
                            ? timeline_earliest_resolvable(&journal->clocks.marks, journal->unbroken_ns, now_utc_ns)
                            : 0;
    journal_close(journal);
    return since_ns;
}

enum mcomp_status journal_find_time(const char *directory, const char *name, bool by_marks, uint64_t now_utc_ns,
                                    struct timeline_query query, struct journal_time *time, struct err *err)
{
    struct journal *journal;
    uint32_t count;
    enum mcomp_status code = open_reader(&journal, directory, name, &count, err);
    if (code != MCOMP_OK)
        return code;
    const struct timeline *timeline = select_timeline(journal, by_marks);
    const struct timeline_span *local = journal->clocks.blocks.span;
    uint64_t now_ns = journal_now(journal); /* detect a clock step that the server may not have recorded yet */
    *time = (struct journal_time){.just_stepped = local[1].from_ns && local[1].shift_ns != local[0].shift_ns &&
                                                  now_ns < local[1].until_ns + JOURNAL_MARK_NS};
    code = timeline_resolve(timeline, query, now_utc_ns, &time->steady_ns, err);
    time->shift_ns = time->steady_ns - query.utc_ns;
    time->is_future = query.utc_ns > now_utc_ns + TIMELINE_AHEAD_NS && time->shift_ns == timeline->span[0].shift_ns;
    for (uint32_t i = 1; i < TIMELINE_SPANS && timeline->span[i].from_ns; i++)
        time->has_steps |= timeline->span[i].shift_ns != timeline->span[0].shift_ns;
    journal_close(journal);
    return code;
}

enum mcomp_status journal_open_at_time(struct journal **out, const char *directory, const char *name, uint64_t until_ns,
                                       struct err *err)
{
    struct journal *journal;
    uint32_t count, i = 0;
    enum mcomp_status code = open_reader(&journal, directory, name, &count, err);
    if (code != MCOMP_OK)
        return return_or_close(out, journal, code);
    while (i < count && journal->info.checkpoints[i].since_ns > until_ns)
        i++;
    if (i == count)
        return return_or_close(out, journal,
                               fail_too_early(journal, count,
                                              journal_to_utc(journal, journal->info.checkpoints[count - 1].since_ns),
                                              err));
    rewind_to(journal, &journal->info.checkpoints[i]);
    journal->until_ns = until_ns;
    return return_or_close(out, journal, MCOMP_OK);
}

bool journal_has_later_block(const struct journal *journal)
{
    return journal->reached_limit;
}

/* ---- marks ---- */

/** Finds the last mark after the base that is not later than `until_ns`. Stops at the end, or at a later mark, which
 *  sets *has_later. */
static enum mcomp_status find_mark(struct journal *journal, uint64_t until_ns, struct journal_mark *found,
                                   bool *has_later, struct err *err)
{
    struct journal_block block;
    for (bool end = false;;) {
        enum mcomp_status code = journal_read(journal, &block, &end, err);
        if (code != MCOMP_OK || end)
            return code;
        for (uint32_t i = 0; i < JOURNAL_MARKS; i++) {
            const struct journal_mark *mark = &block.mark[i];
            *has_later = mark->first_ns > until_ns;
            if (*has_later)
                return MCOMP_OK;
            if (mark->position >= journal->info.base_end)
                journal_mark_advance(found, mark);
        }
    }
}

static enum mcomp_status fail_no_mark(const struct journal *journal, uint32_t count, uint64_t until_ns, struct err *err)
{
    uint64_t first_ns = first_readable_time(journal, count, true);
    if (first_ns > until_ns)
        return fail_too_early(journal, count, timeline_to_utc(&journal->clocks.marks, first_ns), err);
    return err_set(
        err, MCOMP_OUT_OF_RANGE,
        "the journals of all nodes have no moment in common up to this time: the snapshot processes were not all there. "
        "Choose a later time");
}

enum mcomp_status journal_open_at_last_mark(struct journal **out, const char *directory, const char *name,
                                            struct journal_index *index, uint64_t until_ns, struct journal_mark *found,
                                            bool *is_final, struct err *err)
{
    struct journal *journal;
    static const struct journal_keys no_keys;
    const struct journal_checkpoint *start = NULL;
    uint32_t count;
    *found = (struct journal_mark){0};
    *is_final = false;
    enum mcomp_status code = open_reader(&journal, directory, name, &count, err);
    for (uint32_t i = 0; code == MCOMP_OK && i < count && !found->first_ns; i++) {
        start = &journal->info.checkpoints[i];
        /* This checkpoint is too new, and an older one covers the same marks. */
        if (i + 1 < count && (start->first_mark_ns ? start->first_mark_ns : start->since_ns) > until_ns)
            continue;
        rewind_to(journal, start);
        journal_set_index(journal, index, &no_keys);
        journal->until_mark_ns = until_ns;
        code = find_mark(journal, until_ns, found, is_final, err);
        journal_set_index(journal, NULL, NULL);
    }
    if (code == MCOMP_OK && !found->first_ns)
        code = fail_no_mark(journal, count, until_ns, err);
    if (code == MCOMP_OK) {
        *is_final |= found->last_ns >= until_ns;
        found->last_ns = MIN(found->last_ns, until_ns);
        rewind_to(journal, start);
        journal->until_position = found->position;
    }
    return return_or_close(out, journal, code);
}

/* ---- rolling back to a mark ---- */

/** A ring buffer of the newest marks after a base. */
struct mark_ring {
    struct journal_mark_entry at[JOURNAL_LISTED_MARKS];
    uint64_t written_ns[JOURNAL_LISTED_MARKS]; /* when the block with each mark was written */
    uint64_t count;                            /* number of marks added, including overwritten ones */
};

static void add_mark(struct mark_ring *ring, const struct journal_mark *mark, uint64_t written_ns)
{
    const struct journal_mark_entry *last = ring->count ? &ring->at[(ring->count - 1) % JOURNAL_LISTED_MARKS] : NULL;
    /* a mark at the same position replaces the previous entry */
    ring->count += !last || last->mark.position != mark->position;
    uint64_t at = (ring->count - 1) % JOURNAL_LISTED_MARKS;
    ring->at[at].mark = *mark;
    ring->written_ns[at] = written_ns;
}

/** Collects the marks after the checkpoint, and sets *changed_ns to the time of the last client change. Times are
 *  relative to the checkpoint, and exclude periods in which the node was not serving, because rolling back a restore's
 *  writes loses no client work. */
static enum mcomp_status read_marks(struct journal *journal, struct mark_ring *ring, uint64_t *changed_ns,
                                    struct err *err)
{
    struct journal_block block, previous = {.paused = true};
    uint64_t served_ns = 0;
    *ring = (struct mark_ring){0};
    *changed_ns = 0;
    for (bool end = false;; previous = block) {
        enum mcomp_status code = journal_read(journal, &block, &end, err);
        if (code != MCOMP_OK || end)
            return code;
        if (!block.paused && !previous.paused && block.time_ns > previous.time_ns &&
            block.position >= journal->info.base_end)
            served_ns += block.time_ns - previous.time_ns;
        if (block.bytes > 0 && !block.in_gap && !block.paused)
            *changed_ns = served_ns;
        /* Ignore the idle mark that was extended during a rollback. It may cover another node's mark whose changes were
         * undone, and a second rollback would bring them back. */
        if (block.in_gap && block.paused)
            continue;
        for (uint32_t i = 0; i < JOURNAL_MARKS; i++)
            if (block.mark[i].first_ns && block.mark[i].position >= journal->info.base_end)
                add_mark(ring, &block.mark[i], served_ns);
    }
}

/** Copies the marks from the ring, newest first, and returns their number. */
static uint32_t copy_marks(const struct mark_ring *ring, uint64_t changed_ns,
                           struct journal_mark_entry marks[JOURNAL_LISTED_MARKS])
{
    uint32_t count = 0;
    for (uint64_t i = ring->count; i > 0 && count < JOURNAL_LISTED_MARKS; i--, count++) {
        uint64_t at = (i - 1) % JOURNAL_LISTED_MARKS;
        marks[count] = ring->at[at];
        marks[count].later_ns = changed_ns > ring->written_ns[at] ? changed_ns - ring->written_ns[at] : 0;
    }
    return count;
}

enum mcomp_status journal_get_marks(const char *directory, const char *name,
                                    struct journal_mark_entry marks[JOURNAL_LISTED_MARKS], uint32_t *count,
                                    uint64_t *age_ns, struct err *err)
{
    struct mark_ring ring = {0};
    struct journal *journal;
    uint32_t bases;
    *age_ns = 0;
    enum mcomp_status code = open_reader(&journal, directory, name, &bases, err);
    for (uint32_t i = 0; code == MCOMP_OK && i < bases && ring.count < JOURNAL_LISTED_MARKS; i++) {
        struct mark_ring from_base;
        uint64_t changed_ns;
        rewind_to(journal, &journal->info.checkpoints[i]);
        code = read_marks(journal, &from_base, &changed_ns, err);
        if (code == MCOMP_DATA_LOSS && i > 0) { /* damage before the newest base does not affect a replay */
            code = MCOMP_OK;
            break;
        }
        ring = from_base;
        *age_ns = changed_ns;
    }
    *count = code == MCOMP_OK ? copy_marks(&ring, *age_ns, marks) : 0;
    journal_close(journal);
    return code;
}

enum mcomp_status journal_open_at_mark(struct journal **out, const char *directory, const char *name,
                                       const struct journal_mark *mark, struct err *err)
{
    struct journal *journal;
    uint32_t count, i = 0;
    enum mcomp_status code = open_reader(&journal, directory, name, &count, err);
    if (code != MCOMP_OK)
        return return_or_close(out, journal, code);
    while (i < count && journal->info.checkpoints[i].end > mark->position)
        i++;
    if (i == count)
        return return_or_close(
            out, journal,
            err_set(err, MCOMP_OUT_OF_RANGE, "the journal %s has no base before the mark any more", journal->path));
    rewind_to(journal, &journal->info.checkpoints[i]);
    journal->until_position = mark->position;
    return return_or_close(out, journal, MCOMP_OK);
}
