/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/startup.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/signals.h"
#include "server/journal/common_mark.h"
#include "server/journal/progress.h"
#include "server/recovery/node_state.h"
#include "server/request/feed.h"
#include "storage/journal/filesystem.h"
#include "storage/journal/journal.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"

_Static_assert(JOURNAL_SEGMENT_BYTES == SEGMENT_SHAPE_BYTES, "the journal's header has a segment's shape");

/** *file: NULL if there is none. */
static enum mcomp_status open_file(struct journal **file, const struct config *config, uint32_t node, struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    enum mcomp_status code = journal_open(file, config->journal.directory, journal_name(name, config->grid, node), err);
    if (code == MCOMP_NOT_FOUND)
        return MCOMP_OK;
    if (code == MCOMP_UNIMPLEMENTED)
        return err_wrap(err, code, "the journal of node %" PRIu32 " cannot be used (to do without it, move it out of %s)", node, config->journal.directory);
    return code;
}

/** Is there everything that was ever said, until it was written last? */
static bool is_whole(const struct journal *file)
{
    return file && journal_facts(file)->base.offset != 0 && !journal_facts(file)->ended;
}

/* ---- no journal any more ---- */

/** The setting says off. The memory may have had a journal, and that must not be taken for the newest data later. */
static enum mcomp_status leave(struct node_journal *own, const struct config *config, uint32_t node, const struct segment_found *found, struct state_note *note,
                               struct err *err)
{
    struct journal *file;
    bool is_there = found->exists && (found->journal || !found->lost); /* else a server made it that waited for a decision about the journal */
    bool id_is_unknown = !is_there && note->found != NOTE_WHOLE; /* then any journal may have the node's data */
    uint64_t id = found->journal ? found->journal : note->note.journal;
    if (!id && !id_is_unknown)
        return MCOMP_OK;
    enum mcomp_status code = open_file(&file, config, node, err);
    bool same = code == MCOMP_OK && file && (id_is_unknown || journal_facts(file)->id == id);
    if (!is_there && (code == MCOMP_DATA_LOSS || (code != MCOMP_OK && id)))
        return code;
    if (same && !is_there && is_whole(file)) {
        journal_close(file);
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "node %" PRIu32 " lost its memory, and its data is in the journal in %s: set journal as it was before, or move the journal away to do "
                       "without it", node, config->journal.directory);
    }
    if (id_is_unknown) {
        journal_close(file);
        return MCOMP_OK;
    }
    if (same) {
        struct journal_facts facts = *journal_facts(file);
        facts.ended = true;
        code = journal_note(file, &facts, err);
    }
    if (code != MCOMP_OK)
        log_err(LOG_WARN, "journal", "end", "", err);
    if (!same)
        log_line(LOG_WARN, "journal", "end", "", "the journal that node %" PRIu32 " had is not in %s. It is not up to date any more: delete it", node,
                 config->journal.directory);
    if (code == MCOMP_OK)
        journal_close(file);
    own->ends = found->journal != 0;
    state_note_set_journal(note, 0);
    return MCOMP_OK;
}

/* ---- coming back ---- */

/** Apply all that there is to read. */
static enum mcomp_status apply_all(struct segment *segment, struct journal *file, struct err *err)
{
    struct journal_block block;
    bool end = false;
    segment_replay_begin(segment, journal_facts(file)->base.position);
    for (;;) {
        enum mcomp_status code = journal_read(file, &block, &end, err);
        if (code == MCOMP_OK && !end)
            code = segment_apply(segment, SEGMENT_REPLAY_REIGN, block.position, block.records, block.bytes, err);
        if (code == MCOMP_OK && signals_ask_to_end())
            code = err_set(err, MCOMP_ABORTED, "the process was asked to end");
        if (code != MCOMP_OK || end)
            return code;
    }
}

/** Apply all up to the mark. What the journal has behind it will be undone there, by what its gap gets. */
static enum mcomp_status apply_until(struct segment *segment, struct journal *file, const struct config *config, uint32_t node,
                                     const struct journal_mark *mark, struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    struct journal_block block;
    struct journal *past;
    enum mcomp_status code = journal_open_marked(&past, config->journal.directory, journal_name(name, config->grid, node), mark, err);
    if (code != MCOMP_OK)
        return code;
    code = apply_all(segment, past, err);
    journal_close(past);
    for (bool end = false; code == MCOMP_OK;) {
        code = journal_read(file, &block, &end, err);
        if (code != MCOMP_OK || end)
            break;
        if (block.position + block.bytes > mark->position)
            code = segment_replay_skip(segment, block.records, block.bytes, err);
    }
    segment_replay_wait(segment, mark->last_ns);
    return code;
}

static enum mcomp_status fill(struct node_journal *own, struct segment *segment, const struct config *config, uint32_t node, const struct journal_mark *mark,
                              struct err *err)
{
    const struct journal_facts *facts = journal_facts(own->file);
    char when[CLOCK_TEXT_BYTES];
    enum mcomp_status code = segment_check_shape(segment, facts->segment, err);
    if (code == MCOMP_OK)
        code = mark ? apply_until(segment, own->file, config, node, mark, err) : apply_all(segment, own->file, err);
    if (code != MCOMP_OK)
        return code;
    if (mark)
        log_line(LOG_WARN, "journal", "replay", "", "all nodes go back to %s: later changes are missing, as journal = \"1s\" allows",
                 clock_format_utc(journal_mark_to_utc(own->file, mark->last_ns), when));
    else if (facts->lags)
        log_line(LOG_WARN, "journal", "replay", "", "changes of the last second before the power cut may be missing, as journal = \"1s\" allows");
    if (mark || facts->lags)
        segment_replay_lacks(segment);
    segment_replay_end(segment, &(struct segment_journal){.id = facts->id, .last = journal_synced(own->file)});
    return MCOMP_OK;
}

/** mark: up to there; NULL: all. Killed in here, the memory can only be removed, and the journal is as it was. */
static enum mcomp_status replay(struct node_journal *own, const struct config *config, const struct segment_options *options, const struct journal_mark *mark,
                                struct err *err)
{
    const struct journal_facts *facts = journal_facts(own->file);
    struct segment_options follows = *options;
    struct segment *segment;
    uint64_t begin_ns = clock_mono_ns(), longest = facts->redo_bytes > options->redo_bytes ? facts->redo_bytes : options->redo_bytes;
    char keys[96];
    log_line(LOG_INFO, "journal", "replay", "", "this node lost its memory (a reboot, or /dev/shm was emptied): it is made anew from the journal");
    follows.follow = follows.replay = follows.opens_again = true;
    follows.lost = follows.restore = false;
    follows.redo_bytes = changes_record_max(longest);
    enum mcomp_status code = segment_open(&segment, &follows, err);
    if (code != MCOMP_OK)
        return code;
    code = fill(own, segment, config, options->node, mark, err);
    segment_close(segment);
    if (code != MCOMP_OK) {
        struct err ignored; /* the next server will remove it */
        (void)!segment_remove(options->grid, options->node, &ignored);
        return err_wrap(err, code, "node %" PRIu32 " lost its memory, and cannot make it anew from its journal", options->node);
    }
    snprintf(keys, sizeof keys, "bytes=%" PRIu64 " took_ms=%" PRIu64, journal_bytes(own->file) - journal_room(own->file),
             (clock_mono_ns() - begin_ns) / 1000000);
    log_line(LOG_INFO, "journal", "replay", keys, "the node has %s again", mark ? "its data of that moment" : "all its data");
    return MCOMP_OK;
}

/* ---- a new one ---- */

static enum mcomp_status make(struct node_journal *own, const struct config *config, const struct segment_options *options, struct err *err)
{
    struct journal_facts facts = {.redo_bytes = options->redo_bytes};
    char name[JOURNAL_NAME_BYTES];
    journal_name(name, config->grid, options->node);
    journal_close(own->file);
    own->file = NULL;
    while (facts.id == 0)
        if (getrandom(&facts.id, sizeof facts.id, 0) != (ssize_t)sizeof facts.id)
            return err_sys(err, errno, "get a random number");
    enum mcomp_status code = journal_remove(config->journal.directory, name, err); /* first: there may not be room for two */
    if (code == MCOMP_OK)
        code = journal_create(&own->file, config->journal.directory, name, config->journal.bytes, &facts, err);
    own->is_new = code == MCOMP_OK;
    return code;
}

/** Go on where the last server was when it was killed, or where the replay has ended. */
static enum mcomp_status go_on(struct node_journal *own, const struct config *config, const struct segment_options *options, uint64_t last, struct err *err)
{
    struct journal_facts facts = *journal_facts(own->file);
    enum mcomp_status code = journal_resume(own->file, last, err);
    if (code == MCOMP_OK)
        code = journal_resize(own->file, config->journal.bytes, err);
    if (code == MCOMP_OK && facts.redo_bytes < options->redo_bytes) {
        facts.redo_bytes = options->redo_bytes;
        code = journal_note(own->file, &facts, err);
    }
    return code;
}

/* ---- what is there ---- */

static enum mcomp_status refuse_other(const struct config *config, uint32_t node, const char *than, struct err *err)
{
    return err_set(err, MCOMP_FAILED_PRECONDITION, "the journal in %s belongs to other data than %s of node %" PRIu32 ": move it away if it is not needed",
                   config->journal.directory, than, node);
}

static enum mcomp_status refuse_bypassed(const struct config *config, uint32_t node, struct err *err)
{
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "node %" PRIu32 " lost its memory, and the journal in %s is outdated: the node has run without it since. Move the journal away to recover "
                   "from a snapshot, or run 'mcompd --salvage-journal' to use its old data", node, config->journal.directory);
}

static enum mcomp_status refuse_missing(const struct config *config, uint32_t node, bool memory, struct err *err)
{
    if (memory)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the journal of node %" PRIu32 " is not in %s: mount that disk. If it is gone, start the server once with journal = \"off\", which "
                       "keeps the memory", node, config->journal.directory);
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "node %" PRIu32 " lost its memory, and its journal is not in %s: mount that disk. If it is gone, set journal = \"off\", start the server, "
                   "and run 'mcomp recover'", node, config->journal.directory);
}

/** The memory is there. */
static enum mcomp_status find_for_memory(struct node_journal *own, const struct config *config, const struct segment_options *options,
                                         const struct segment_found *found, const struct state_note *note, struct err *err)
{
    if (!found->journal)
        return is_whole(own->file) ? refuse_other(config, options->node, "the memory", err) : make(own, config, options, err);
    if (!own->file && note->found == NOTE_WHOLE && !note->note.journal) /* mcompd --salvage-journal has set it aside */
        return make(own, config, options, err);
    if (!own->file)
        return refuse_missing(config, options->node, true, err);
    if (journal_facts(own->file)->id != found->journal)
        return refuse_other(config, options->node, "the memory", err);
    if (!is_whole(own->file))
        return make(own, config, options, err);
    enum mcomp_status code = go_on(own, config, options, found->journal_last, err);
    if (code != MCOMP_OK || journal_writer_has_room(own->file, config->segment_size, feed_room(config)))
        return code;
    log_line(LOG_WARN, "journal", "create", "", "there is no room for new data in the journal, since servers were ended again and again: it is made anew");
    own->is_urgent = true;
    return make(own, config, options, err);
}

/** The journal may lack what other nodes know of: its end is decided with them. */
static enum mcomp_status wait_for_others(struct node_journal *own, const struct config *config, uint32_t node, struct state_note *note,
                                         struct journal_recovery *back, struct err *err)
{
    log_line(LOG_WARN, "journal", "replay", "",
             "this node lost its memory (a reboot, or /dev/shm was emptied): how far its journal counts depends on the other nodes");
    state_note_set_journal(note, journal_facts(own->file)->id);
    journal_close(own->file);
    own->file = NULL;
    note->is_missed = true;
    return journal_recovery_wait(back, config, node, err);
}

/** The memory is gone, or there was none, or it was made in place of lost memory and is of no use. */
static enum mcomp_status find_alone(struct node_journal *own, const struct config *config, const struct segment_options *options,
                                    const struct segment_found *found, struct state_note *note, struct journal_recovery *back, struct err *err)
{
    struct journal_mark mark;
    uint64_t noted = note->note.journal;
    enum journal_recovery_end end = journal_recovery_take(back, &mark);
    if (!own->file && noted)
        return refuse_missing(config, options->node, false, err);
    if (!is_whole(own->file))
        return make(own, config, options, err);
    if (noted && noted != journal_facts(own->file)->id)
        return refuse_other(config, options->node, "the last memory", err);
    if (!noted && note->found == NOTE_WHOLE)
        return refuse_bypassed(config, options->node, err);
    if (end == JOURNAL_RECOVERY_UNDECIDED && config->nodes > 1 && journal_facts(own->file)->lags)
        return wait_for_others(own, config, options->node, note, back, err);
    enum mcomp_status code = found->exists ? segment_remove(options->grid, options->node, err) : MCOMP_OK;
    if (code == MCOMP_OK)
        code = replay(own, config, options, end == JOURNAL_RECOVERY_MARK ? &mark : NULL, err);
    own->came_back = code == MCOMP_OK;
    return code == MCOMP_OK ? go_on(own, config, options, journal_synced(own->file), err) : code;
}

static enum mcomp_status find_with_journal(struct node_journal *own, const struct config *config, const struct segment_options *options,
                                           const struct segment_found *found, struct state_note *note, struct journal_recovery *back, struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    if (journal_filesystem_is_volatile(config->journal.directory))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%s is in memory (tmpfs), which a power cut empties: set journal_directory to a folder on a disk",
                       config->journal.directory);
    enum mcomp_status code = open_file(&own->file, config, options->node, err);
    if (code == MCOMP_OK && own->file && journal_facts(own->file)->id == note->note.journal)
        code = journal_expect_position(own->file, note->note.journal_position, err);
    if (code != MCOMP_OK)
        return code;
    bool alone = !found->exists || (found->lost && !found->journal && is_whole(own->file));
    code = alone ? find_alone(own, config, options, found, note, back, err) : find_for_memory(own, config, options, found, note, err);
    if (code != MCOMP_OK || !own->file)
        return code;
    state_note_set_journal(note, journal_facts(own->file)->id);
    own->warning = journal_filesystem_warning(config->journal.directory, journal_name(name, config->grid, options->node));
    if (own->warning)
        log_line(LOG_WARN, "journal", "open", "", "%s", own->warning);
    return MCOMP_OK;
}

static enum mcomp_status add_remedy(enum mcomp_status code, struct err *err)
{
    if (code == MCOMP_DATA_LOSS)
        err_append(err, ". The file is unchanged. Run 'mcompd --salvage-journal' to continue with what is usable");
    return code;
}

enum mcomp_status node_journal_find(struct node_journal *own, const struct config *config, const struct segment_options *options, struct state_note *note,
                                    struct journal_recovery *back, struct err *err)
{
    struct segment_found found;
    enum mcomp_status code = segment_find(options->grid, options->node, &found, err);
    if (code == MCOMP_OK && found.exists && found.replaying) { /* the last server did not come to its end */
        code = segment_remove(options->grid, options->node, err);
        found = (struct segment_found){0};
    }
    if (code != MCOMP_OK)
        return code;
    if (config->journal.mode == CONFIG_JOURNAL_OFF)
        return add_remedy(leave(own, config, options->node, &found, note, err), err);
    code = find_with_journal(own, config, options, &found, note, back, err);
    if (code != MCOMP_OK)
        node_journal_close(own);
    return add_remedy(code, err);
}

enum mcomp_status node_journal_retire(const struct config *config, uint32_t node, struct state_note *note, struct err *err)
{
    struct node_journal none = {0};
    struct segment_found found;
    enum mcomp_status code = segment_find(config->grid, node, &found, err);
    if (code != MCOMP_OK || found.journal) /* segment_open() refuses such memory, so its journal stays valid */
        return code;
    return add_remedy(leave(&none, config, node, &found, note, err), err);
}

/* ---- life ---- */

enum mcomp_status node_journal_open(struct node_journal *own, const struct config *config, struct segment *segment, struct feed *feed,
                                    struct state_note *note, struct err *err)
{
    struct journal_facts facts = *journal_facts(own->file);
    struct journal_writer_options options = {.lax = config->journal.mode == CONFIG_JOURNAL_1S,
                                             .segment = segment,
                                             .feed = feed,
                                             .journal = own->file,
                                             .is_new = own->is_new,
                                             .room = feed_room(config)};
    if (own->is_new)
        segment_get_shape(segment, facts.segment);
    facts.lags |= options.lax; /* before the first reply */
    bool knows_start = facts.start[0].base.offset == facts.base.offset && facts.start[0].base.position == facts.base.position;
    if (!knows_start) /* an older version has made the base */
        journal_facts_start(&facts, &(struct journal_start){.base = facts.base, .end = facts.base_end, .since_ns = journal_now(own->file)});
    enum mcomp_status code = journal_note(own->file, &facts, err); /* in any case: this repairs a damaged or outdated header page */
    if (code != MCOMP_OK)
        return code;
    if (own->is_new) {
        segment_journal_begin(segment, facts.id);
    } else {
        (void)segment_journal_resume(segment, journal_next(own->file)->position);
    }
    own->file = NULL;
    code = journal_writer_open(&own->writer, &options, err);
    return code == MCOMP_OK ? journal_progress_start(&own->progress, own->writer, note, err) : code;
}

void node_journal_close(struct node_journal *own)
{
    journal_progress_stop(own->progress);
    own->progress = NULL;
    journal_writer_free(own->writer);
    own->writer = NULL;
    journal_close(own->file);
    own->file = NULL;
}

enum mcomp_status node_journal_remove(const struct config *config, uint32_t node, struct err *err)
{
    char name[JOURNAL_NAME_BYTES];
    return journal_remove(config->journal.directory, journal_name(name, config->grid, node), err);
}
