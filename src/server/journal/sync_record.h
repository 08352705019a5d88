/* SPDX-License-Identifier: Apache-2.0 */
/** Records a journal's last synced block in STATE/GRID.NODE[.second].synced, so that the next server notices a journal
 *  that was overwritten with a recent copy. The position in the state file is up to two seconds older.
 *
 *  The record is written after the journal's sync, and is never synced itself. A power cut can therefore leave it
 *  behind the journal or invalid, which proves nothing, but not ahead. Errors in writing it are ignored for the same
 *  reason. */
#ifndef SERVER_JOURNAL_SYNC_RECORD_H
#define SERVER_JOURNAL_SYNC_RECORD_H

#include "server/recovery/node_state.h"
#include "storage/journal/journal.h"

struct sync_recorder;

/** Returns true if the journal has been overwritten with a copy that lacks the recorded block. Blocks on file I/O. */
bool sync_record_shows_overwrite(const struct persistent_state *state, const struct journal *journal);

/** Starts recording for a journal that is about to be continued, and deletes a record that is ahead of it. Errors:
 *  RESOURCE_EXHAUSTED; those of pthread_create(3). */
MUST_CHECK enum mcomp_status sync_recorder_start(struct sync_recorder **recorder, const struct persistent_state *state,
                                                 const struct journal *journal, struct err *err);

/** Records the journal's last sync. Call it on the journal's thread. It never waits for another file system than the
 *  journal's. Accepts NULL. */
void sync_recorder_update(struct sync_recorder *recorder, const struct journal *journal);

/** Stops recording, and frees the recorder. Accepts NULL. */
void sync_recorder_stop(struct sync_recorder *recorder);

#endif
