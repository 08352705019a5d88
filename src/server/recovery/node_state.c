/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/node_state.h"

#include <string.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "base/log.h"
#include "base/text.h"

#define LOCK_NUMBERS_AHEAD (UINT64_C(1) << 22) /* covered by one write of the file; as many as the clock adds in half a minute */

void state_note_open(struct state_note *memory, const struct config *config, uint32_t node)
{
    struct err err;
    *memory = (struct state_note){.config = config, .node = node, .lock = PTHREAD_MUTEX_INITIALIZER};
    memory->found = note_read(config->state, config->grid, node, &memory->note, &err);
    memory->written = memory->found == NOTE_WHOLE;
    memory->is_damaged = memory->found == NOTE_DAMAGED;
    memory->was_reset = memory->found == NOTE_NONE && note_was_reset(config, node);
    if (memory->found == NOTE_DAMAGED)
        log_line(LOG_WARN, "memory", "note", "", "%s: the node assumes that it had data", err.text);
}

static enum mcomp_status write_file(struct state_note *memory, struct err *err)
{
    const struct config *config = memory->config;
    if (memory->is_damaged)
        note_preserve_damaged(config->state, config->grid, memory->node);
    enum mcomp_status code = note_write(config->state, config->grid, memory->node, &memory->note, err);
    memory->is_damaged = memory->is_damaged && code != MCOMP_OK;
    return code;
}

static void write_locked(struct state_note *memory)
{
    struct err err;
    memory->written = write_file(memory, &err) == MCOMP_OK;
    memory->problem[0] = 0;
    if (memory->written)
        return;
    text_show(memory->problem, sizeof memory->problem, err.text, strlen(err.text)); /* every client can read it */
    log_line(LOG_WARN, "memory", "note", "", "%s: after a reboot the node will not notice that it lost its memory, and may serve zeros. Make the folder "
             "writable, or set \"state\" in mcomp.cfg to another one, and restart the server", memory->problem);
}

void state_note_keep(struct state_note *memory, uint64_t segment_id)
{
    LOCK_GUARD(&memory->lock);
    memory->written = memory->written && memory->note.segment_id == segment_id;
    memory->note.segment_id = segment_id;
    memory->served = true;
    if (!memory->written)
        write_locked(memory);
}

/** Returns true if there is a valid file to update. Otherwise state_note_keep() writes the first one. */
static bool has_file_locked(const struct state_note *memory)
{
    return memory->found == NOTE_WHOLE || memory->served;
}

void state_note_set_journal(struct state_note *memory, uint64_t journal)
{
    LOCK_GUARD(&memory->lock);
    if (memory->note.journal == journal)
        return;
    memory->note.journal = journal;
    memory->note.journal_position = 0;
    if (has_file_locked(memory))
        write_locked(memory);
}

void state_note_set_journal_position(struct state_note *memory, uint64_t position)
{
    LOCK_GUARD(&memory->lock);
    if (position <= memory->note.journal_position)
        return;
    memory->note.journal_position = position;
    if (has_file_locked(memory) && memory->written) /* a directory that failed was reported once */
        write_locked(memory);
}

enum mcomp_status state_note_replace_journal(struct state_note *memory, uint64_t journal, struct err *err)
{
    LOCK_GUARD(&memory->lock);
    memory->note.journal = journal;
    memory->note.journal_position = 0;
    return write_file(memory, err);
}

enum mcomp_status state_note_check_intact(const struct state_note *memory, struct err *err)
{
    char path[NOTE_PATH_BYTES];
    if (!memory->is_damaged)
        return MCOMP_OK;
    return err_set(err, MCOMP_DATA_LOSS,
                   "the node lost its memory, and its state file %s is damaged or unreadable, so it cannot tell which snapshot has its newest data. Move "
                   "the file away to start from the newest snapshot (or with zeros, if there is none), even if you had gone back to an older one",
                   note_path(path, memory->config->state, memory->config->grid, memory->node));
}

uint64_t state_note_reserve_lock_numbers(struct state_note *memory, struct segment *segment, uint64_t least, uint64_t count)
{
    struct note *note = &memory->note;
    uint64_t segment_id = segment_info(segment).id;
    LOCK_GUARD(&memory->lock);
    if (note->lock_segment != segment_id && least <= note->lock_number)
        least = note->lock_number + 1;
    uint64_t first = segment_reserve_lock_numbers(segment, least, count);
    if (first + count > note->lock_number) {
        note->lock_number = first + count + LOCK_NUMBERS_AHEAD;
        note->lock_segment = segment_id;
        write_locked(memory);
    }
    return first;
}

/** Never 0. */
static uint64_t path_number(const char *path)
{
    return (uint64_t)crc32c(0, path, strlen(path)) | UINT64_C(1) << 32;
}

void state_note_started_with(struct state_note *memory, uint64_t file, const char *path)
{
    struct note_start *start = memory->note.start;
    size_t at = 0;
    LOCK_GUARD(&memory->lock);
    while (at < NOTE_STARTS_MAX - 1 && start[at].file && start[at].file != file)
        at++;
    memmove(start + 1, start, at * sizeof *start);
    start[0] = (struct note_start){file, path_number(path)};
    memory->written = false;
}

void state_note_went_back(struct state_note *memory, uint64_t file, uint32_t round)
{
    LOCK_GUARD(&memory->lock);
    memory->note.back = (struct note_back){file, round};
    memory->note.zeros_ns = 0;
    memory->written = false;
    memory->replaces_bytes = false;
}

void state_note_begin_with_zeros(struct state_note *memory)
{
    LOCK_GUARD(&memory->lock);
    memory->note.zeros_ns = clock_utc_ns();
    memory->written = false;
}

uint64_t state_note_zeros(struct state_note *memory)
{
    LOCK_GUARD(&memory->lock);
    return memory->note.zeros_ns;
}

void state_note_settle_zeros(struct state_note *memory, bool replaces_bytes)
{
    LOCK_GUARD(&memory->lock);
    memory->replaces_bytes = replaces_bytes;
    if (!replaces_bytes && memory->note.zeros_ns) {
        memory->note.zeros_ns = 0;
        write_locked(memory);
    }
}

bool state_note_had_snapshot(struct state_note *memory, bool now)
{
    LOCK_GUARD(&memory->lock);
    bool had = memory->note.snapshots || now;
    bool news = now && !memory->note.snapshots;
    memory->note.snapshots = had;
    if (news && has_file_locked(memory)) /* otherwise the file would replace a damaged one, or deny a journal that is being read */
        write_locked(memory);
    return had;
}

struct note_back state_note_back(struct state_note *memory)
{
    LOCK_GUARD(&memory->lock);
    return memory->note.back;
}

void state_note_learn_back(struct state_note *memory, const struct note_back *back)
{
    LOCK_GUARD(&memory->lock);
    if (back->round > memory->note.back.round) {
        memory->note.back = *back;
        write_locked(memory);
    }
}

void state_note_compare_back(struct state_note *memory, struct segment *segment)
{
    struct note_back noted = state_note_back(memory);
    uint64_t file;
    uint32_t round = segment_back(segment, &file);
    if (round > noted.round)
        state_note_went_back(memory, file, round);
    else if (round < noted.round)
        segment_set_back(segment, noted.file, (uint32_t)noted.round);
}

bool state_note_knows_file(const struct state_note *memory, uint64_t file)
{
    for (size_t i = 0; i < NOTE_STARTS_MAX; i++)
        if (memory->note.start[i].file == file)
            return true;
    return false;
}

bool state_note_knows_path(const struct state_note *memory, const char *path)
{
    for (size_t i = 0; i < NOTE_STARTS_MAX; i++)
        if (memory->note.start[i].path == path_number(path))
            return true;
    return false;
}

const char *state_note_problem(struct state_note *memory, char text[ERR_TEXT_BYTES])
{
    LOCK_GUARD(&memory->lock);
    memcpy(text, memory->problem, sizeof memory->problem);
    return text;
}
