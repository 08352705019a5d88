/* SPDX-License-Identifier: Apache-2.0 */
/** What a node remembers of its memory across a reboot: the note in its state folder (server/recovery/state_file.h), as the server uses it.
 *
 *  A state folder that cannot be written keeps nobody from serving: what that may cost is logged, and told by Recover, StatusQuery and metrics. */
#ifndef SERVER_RECOVERY_NODE_STATE_H
#define SERVER_RECOVERY_NODE_STATE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/lock_guard.h"
#include "config/config.h"
#include "server/recovery/state_file.h"
#include "storage/segment/segment.h"

struct state_note {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum note_found found; /* at the start of the process */
    pthread_mutex_t lock;  /* guards what follows, and the file */
    struct note note;      /* as it is, or should be, on the disk */
    bool written;          /* it is */
    bool served;           /* by this process: state_note_keep() */
    bool is_damaged;       /* the file on the disk is still the damaged one that was found at the start */
    bool was_reset;        /* there is no note because somebody deleted the node's bytes */
    bool is_missed;        /* there is none, but snapshots show that the node had bytes */
    _Atomic bool replaces_bytes; /* any thread may look. note.zeros_ns: the zeros stand where others have bytes of the node in their snapshots */
    char problem[ERR_TEXT_BYTES]; /* why it could not be written; empty: it was */
};

/** Read the note, before the segment is opened. */
void state_note_open(struct state_note *memory, const struct config *config, uint32_t node);

/** Whether the node had bytes: if there is no segment, they are lost. */
static inline bool state_note_had_bytes(const struct state_note *memory)
{
    return memory->found == NOTE_WHOLE || memory->found == NOTE_DAMAGED || memory->served || memory->is_missed;
}

/** The node serves its bytes, or is about to: they are in this segment. Writes only what is new. Any thread. */
void state_note_keep(struct state_note *memory, uint64_t segment_id);

/** The journal that has the bytes, too; 0: none. If there is a note, it says so when this returns. */
void state_note_set_journal(struct state_note *memory, uint64_t journal);

/** Records that the journal has all records before `position` on its disk. Blocks for a sync. Any thread. */
void state_note_set_journal_position(struct state_note *memory, uint64_t position);

/** Records a new journal id (0: none) in any case, even if there was no valid file. Errors: as note_write(). */
MUST_CHECK enum mcomp_status state_note_replace_journal(struct state_note *memory, uint64_t journal, struct err *err);

/** For a node that is about to choose a snapshot for its lost memory, with no other process to ask. Only the state file says which snapshots were abandoned,
 *  and which were restored before. Errors: DATA_LOSS, the file is damaged. */
MUST_CHECK enum mcomp_status state_note_check_intact(const struct state_note *memory, struct err *err);

/** As segment_reserve_lock_numbers(), but the numbers are also higher than all that were given with memory that is lost, whatever the clock says. Writes the
 *  file for the first lock of a server, and then once in millions. Any thread. */
uint64_t state_note_reserve_lock_numbers(struct state_note *memory, struct segment *segment, uint64_t least, uint64_t count);

/** At the start: bytes are those of a snapshot. file tells it from others, path is how it was named. To be followed by state_note_keep(). */
void state_note_started_with(struct state_note *memory, uint64_t file, const char *path);

/** Somebody took the node back to a snapshot; round: the last before. To be followed by state_note_keep(). Any thread, like the next. */
void state_note_went_back(struct state_note *memory, uint64_t file, uint32_t round);
struct note_back state_note_back(struct state_note *memory);

/** The same happened to another node. Noted at once if it is later than what is known. Any thread. */
void state_note_learn_back(struct state_note *memory, const struct note_back *back);

/** The node's other process may have been told that, and not this one: the bytes know. Whichever is older learns it, bytes or note. To be followed by
 *  state_note_keep(). */
void state_note_compare_back(struct state_note *memory, struct segment *segment);

/** The memory begins with zeros, and not all nodes could be asked whether it had bytes (first_start.h). To be followed by state_note_keep(). */
void state_note_begin_with_zeros(struct state_note *memory);
/** When it did, nanoseconds since 1970; 0: it did not, or that is settled. Any thread, like the next. */
uint64_t state_note_zeros(struct state_note *memory);
/** All were asked. replaces_bytes: the zeros are wrong, and cannot be helped. */
void state_note_settle_zeros(struct state_note *memory, bool replaces_bytes);

/** Whether there ever was a snapshot in this machine's folder. now: there is one, which is noted. Any thread. */
bool state_note_had_snapshot(struct state_note *memory, bool now);

/** Whether the node was started before with this snapshot, or with one that had this path. */
bool state_note_knows_file(const struct state_note *memory, uint64_t file);
bool state_note_knows_path(const struct state_note *memory, const char *path);

/** Why after a reboot the node may serve zeros, or an empty text. Returns text. Any thread. */
const char *state_note_problem(struct state_note *memory, char text[ERR_TEXT_BYTES]);

#endif
