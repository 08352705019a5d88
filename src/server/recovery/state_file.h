/* SPDX-License-Identifier: Apache-2.0 */
/** A node's state file records that the node has data, and which segment holds it. The file survives a reboot, so a
 *  server that finds it without a segment knows that data was lost. A first start finds neither.
 *
 *  The file is DIRECTORY/GRID.NODE.memory or GRID.NODE.second.memory, and has a few lines of text with a CRC-32C. These
 *  functions block on file I/O. Calls for the same node must be serialized. */
#ifndef SERVER_RECOVERY_STATE_FILE_H
#define SERVER_RECOVERY_STATE_FILE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"

#define STATE_PATH_BYTES 4352u

#define STATE_STARTS_MAX 8u
#define STATE_FILE_SECOND (UINT32_C(1) << 31) /* flag in a node number that selects its second process */

/** A snapshot that a server was started with. */
struct start_snapshot {
    uint64_t file; /* the snapshot's identity, or 0 for an unused entry */
    uint64_t path; /* hash of the path that was given */
};

/** A manual rollback to a snapshot, or a start with zeros after a reset. It abandons all other earlier snapshots. */
struct rollback {
    uint64_t file;  /* the snapshot's identity, or 0 if none was used */
    uint64_t round; /* last round before the rollback, or 0 if there was no rollback */
};

/** Why a node's journal lacks acknowledged changes. The values are stored. */
enum journal_loss { JOURNAL_LOSS_NONE, JOURNAL_LOSS_SALVAGE, JOURNAL_LOSS_OLD_DISK };

struct state_file {
    struct rollback rollback;
    uint64_t snapshots;        /* 1 if this machine's snapshot directory ever held a snapshot */
    uint64_t segment_id;       /* the segment that holds the data, or held it until it was lost */
    uint64_t empty_start_ns;   /* time of an unconfirmed or mistaken empty start, in ns since 1970; else 0 */
    uint64_t journal;          /* id of the node's journal, or 0 if none */
    uint64_t journal_position; /* the journal had all records before this position; a shorter file is an old copy */
    uint64_t loss, loss_ns;    /* the last enum journal_loss, and when it was found, in ns since 1970 */
    uint64_t lock_number;      /* upper bound on the lock numbers issued, or 0 if none were */
    uint64_t lock_segment;     /* id of the segment that has the exact number */
    struct start_snapshot start[STATE_STARTS_MAX]; /* most recent first */
    bool is_unwritten;                             /* the node has never held data, so a reboot loses nothing */
    bool awaits_snapshot;                          /* the node has taken part in no snapshot since it was reset */
    bool knows_incarnations; /* a version after 0.9 wrote the file; see core/council/incarnation.h */
};

/** What a process knows about the node's past. A process that does not serve sends this as
 *  RecoverResult.unchanged_since, which older versions leave 0. */
enum data_record {
    DATA_RECORD_WRITTEN,  /* the node has held data, or may have */
    DATA_RECORD_NONE,     /* the process has no state file */
    DATA_RECORD_UNWRITTEN /* the node had never held data while this process had a role */
};

enum state_file_status {
    STATE_FILE_NONE, /* no file: the node never had data, or was reset */
    STATE_FILE_VALID,
    STATE_FILE_DAMAGED, /* the file exists, so the node had data; the output is zeroed, and err has the reason */
    STATE_FILE_UNKNOWN  /* the directory cannot be searched; err has the reason */
};

enum state_file_status state_file_read(const char *directory, const char *grid, uint32_t node,
                                       struct state_file *contents, struct err *err);

/** Creates or replaces the state file atomically and durably, creating the directory if needed. Errors: those of
 *  open(2), write(2), fsync(2) and rename(2), with the path. */
MUST_CHECK enum mcomp_status state_file_write(const char *directory, const char *grid, uint32_t node,
                                              const struct state_file *contents, struct err *err);

/** Hard-links a damaged state file as GRID.NODE.memory.damaged, so that state_file_write() does not destroy it. Best
 *  effort. */
void state_file_preserve_damaged(const char *directory, const char *grid, uint32_t node);

/** Deletes the state file, the saved names and the record of the last sync, as if the node never had data. Succeeds if
 * there is none. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status state_file_remove(const char *directory, const char *grid, uint32_t node, struct err *err);

/** Records that the operator deliberately deleted the node's data, by creating GRID.NODE.reset for the grid's current
 *  shape. The next state file removes that marker. Errors: see state_file_write(). */
MUST_CHECK enum mcomp_status state_file_record_reset(const struct config *config, uint32_t node, struct err *err);
bool state_file_was_reset(const struct config *config, uint32_t node);

/** Like state_file_was_reset(), for any shape of the grid. */
bool state_file_has_reset_marker(const struct config *config, uint32_t node);

/** Removes the marker of a reset, if there is one. Best effort. */
void state_file_remove_reset_marker(const char *directory, const char *grid, uint32_t node);

/** Formats the path of the saved region directory (name_saver.h) into `path` and returns it. */
const char *state_file_names_path(char path[STATE_PATH_BYTES], const char *directory, const char *grid, uint32_t node);

/** Formats the path of the record of the journal's last sync (sync_record.h) into `path` and returns it. */
const char *state_file_synced_path(char path[STATE_PATH_BYTES], const char *directory, const char *grid, uint32_t node);

/** Formats the state file's path into `path` and returns it. */
const char *state_file_path(char path[STATE_PATH_BYTES], const char *directory, const char *grid, uint32_t node);

#endif
