/* SPDX-License-Identifier: Apache-2.0 */
/** The server's cached view of its state file (server/recovery/state_file.h), which records facts about the node's
 *  memory across reboots.
 *
 *  An unwritable state directory does not prevent serving. The risk is logged, and reported by Recover, StatusQuery and
 *  the metrics. */
#ifndef SERVER_RECOVERY_NODE_STATE_H
#define SERVER_RECOVERY_NODE_STATE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/lock_guard.h"
#include "config/config.h"
#include "server/recovery/state_file.h"
#include "storage/segment/segment.h"

struct persistent_state {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum state_file_status file_status; /* result of reading the file at startup */
    bool predates_incarnations;         /* version 0.9 or earlier wrote the file that was read at startup */
    pthread_mutex_t lock;               /* protects the fields below; not held during writes */
    pthread_cond_t write_ended;
    uint64_t write_started_ns;     /* start of the write in progress, or 0 */
    uint64_t requested, completed; /* counts of background writes; a thread runs while they differ */
    struct state_file contents;    /* the file's intended contents */
    uint64_t lock_numbers_ahead;   /* lock numbers that the next write reserves; grows with their use */
    bool written;                  /* no change waits for node_state_save() */
    bool served;                   /* this process has called node_state_save() */
    bool is_damaged;               /* the file on disk is still the damaged one found at startup */
    bool was_reset;                /* there is no file because the operator reset the node */
    bool has_reset_marker;         /* the same for any shape of the grid; cleared once the process has new data */
    _Atomic bool file_is_lost;     /* there is no file, but snapshots show that the node had data; needs no lock */
    /* readable without the lock; the node started empty although snapshots have data for it */
    _Atomic bool hides_old_data;
    _Atomic uint64_t loss, loss_ns; /* copies of the file's fields, readable while the disk hangs */
    /* time of the last change in a replayed journal, until it was compared with the snapshots; otherwise 0 */
    _Atomic uint64_t replayed_ns;
    char problem[ERR_TEXT_BYTES]; /* why the last write failed, or empty */
};

/** Reads the state file. Call it before opening the segment. */
void node_state_open(struct persistent_state *state, const struct config *config, uint32_t node);

/** Waits for background writes. No other thread may still use the state. */
void node_state_close(struct persistent_state *state);

/** Returns true if the node had data, so that a missing segment means data loss. */
static inline bool node_state_had_data(const struct persistent_state *state)
{
    return state->file_status == STATE_FILE_VALID || state->file_status == STATE_FILE_DAMAGED || state->served ||
           state->file_is_lost;
}

/** Records that the node is serving, or is about to serve, this segment. Writes the file only if something changed.
 *  Thread-safe. */
void node_state_save(struct persistent_state *state, uint64_t segment_id);

/** Records whether the node has ever held data. If it has not, the segment's first write updates the file before it
 *  takes effect. Call it before the segment is in use, and node_state_save() afterwards. */
void node_state_track_first_write(struct persistent_state *state, struct segment *segment);

/** Records that the node holds data, and waits for the disk unless it hangs. Thread-safe. */
void node_state_set_written(struct persistent_state *state);

/** Returns whether the node has ever held data, as far as this process knows. Thread-safe. */
enum data_record node_state_data_record(struct persistent_state *state);

/** Updates the state of a backup whose segment is a complete copy of the node's data. Does not wait for the disk. */
void node_state_follow(struct persistent_state *state, struct segment *segment);

/** If this process was reset, makes that apply to the node: all snapshots so far have erased data. Returns true if so.
 *  Thread-safe. */
bool node_state_apply_reset(struct persistent_state *state);

/** If the node has taken part in no snapshot since a reset, abandons the snapshots up to `round` and returns true.
 *  Thread-safe. */
bool node_state_abandon_erased(struct persistent_state *state, uint32_t round);

/** If this process was reset and serves zeros, applies the reset, and abandons the snapshots that the segment knows.
 *  Call it before the segment is in use, and node_state_save() afterwards. */
void node_state_start_after_reset(struct persistent_state *state, struct segment *segment);

/** Records that the node takes part in a snapshot round. The first one after a reset abandons all earlier rounds.
 *  Thread-safe, and does not wait for the disk. */
void node_state_begin_round(struct persistent_state *state, uint32_t round);

/** Sets the id of the node's journal, or 0 for none. If a state file exists, it is updated before this returns. */
void node_state_set_journal(struct persistent_state *state, uint64_t journal);

/** Records that all journal records before `position` are durable. Also retries a failed write. Thread-safe,
 *  and does not wait for the disk. */
void node_state_set_journal_position(struct persistent_state *state, uint64_t position);

/** Sets the journal id (0 for none) and writes the file, even if no valid one existed. Errors: see
 *  state_file_write(). */
MUST_CHECK enum mcomp_status node_state_replace_journal(struct persistent_state *state, uint64_t journal,
                                                        struct err *err);

/** Records that the journal lacks acknowledged changes, and updates a valid state file. Thread-safe. */
void node_state_set_loss(struct persistent_state *state, enum journal_loss loss);

/** Describes a loss of the last day, with the remedy. Returns NULL if there was none, or the operator has restored the
 *  grid since. Thread-safe, and never blocks. */
const char *node_state_describe_loss(const struct persistent_state *state);

/** Fails with DATA_LOSS if the state file is damaged. Call it before choosing a snapshot when there is no other process
 *  to query, because only the state file records which snapshots were abandoned or already restored. */
MUST_CHECK enum mcomp_status node_state_check_intact(struct persistent_state *state, struct err *err);

/** Like segment_reserve_lock_numbers(), but the numbers also exceed all that were issued from lost memory, regardless
 *  of the clock. Writes the file for a server's first lock, and then at doubling intervals. A disk that hangs for
 *  seconds is treated like one that fails. Thread-safe. */
uint64_t node_state_reserve_lock_numbers(struct persistent_state *state, struct segment *segment, uint64_t least,
                                         uint64_t count);

/** Records the identity (`file`) and path of the snapshot that the server was started with. Call node_state_save()
 *  afterwards to persist it. */
void node_state_add_start_snapshot(struct persistent_state *state, uint64_t file, const char *path);

/** Records a manual rollback to snapshot `file`; `round` is the last round before it. Call node_state_save()
 *  afterwards. This and the getter are thread-safe. */
void node_state_set_rollback(struct persistent_state *state, uint64_t file, uint32_t round);
struct rollback node_state_rollback(struct persistent_state *state);

/** Adopts a rollback reported by another node, and persists it at once if it is later than the known one.
 *  Thread-safe. */
void node_state_merge_rollback(struct persistent_state *state, const struct rollback *rollback);

/** Reconciles the rollbacks recorded in the segment and in the state file; the later one wins. They can differ if the
 *  node's other process handled the rollback. Call node_state_save() afterwards. */
void node_state_sync_rollback(struct persistent_state *state, struct segment *segment);

/** Records that the node starts empty although some nodes could not be queried for snapshots (first_start.h). Call
 *  node_state_save() afterwards. */
void node_state_set_empty_start(struct persistent_state *state);
/** Returns the time of an unconfirmed empty start in ns since 1970, or 0 if there is none. Thread-safe. */
uint64_t node_state_empty_start_ns(struct persistent_state *state);
/** Resolves an unconfirmed empty start. Set `hides_old_data` if the node turned out to have had data, and it is too
 *  late to recover it. Thread-safe. */
void node_state_resolve_empty_start(struct persistent_state *state, bool hides_old_data);

/** Returns true if this machine's snapshot directory ever held a snapshot. Set `now` to record that it holds one now.
 *  Thread-safe. */
bool node_state_had_snapshot(struct persistent_state *state, bool now);

/** Return true if the node was previously started with this snapshot, or with a snapshot at this path, respectively. */
bool node_state_started_with_file(const struct persistent_state *state, uint64_t file);
bool node_state_started_with_path(const struct persistent_state *state, const char *path);

/** Copies the last write error, or an empty string, into `text` and returns it. After such an error, the node may serve
 *  zeros after a reboot. Thread-safe. */
const char *node_state_problem(struct persistent_state *state, char text[ERR_TEXT_BYTES]);

#endif
