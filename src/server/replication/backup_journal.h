/* SPDX-License-Identifier: Apache-2.0 */
/** The journal of a process that follows the primary. Connects the messages that backup.c receives with the journal's
 *  thread (journal/follower.h). Used only on the main loop. Without a journal in the configuration, all functions do
 *  nothing and succeed. */
#ifndef SERVER_REPLICATION_BACKUP_JOURNAL_H
#define SERVER_REPLICATION_BACKUP_JOURNAL_H

#include "copies.pb-c.h"
#include "server/journal/startup.h"
#include "server/replication/disk_watch.h"

struct changes_ring;
struct metrics;

/** Set the fields up to `arg`, and zero the others. */
struct backup_journal {
    const struct config *config; /* borrowed, as are the next three */
    struct persistent_state *state;
    struct changes_ring *ring;
    struct metrics *metrics;    /* may be NULL */
    void (*changed)(void *arg); /* Called on any thread after a sync or a failure. */
    void *arg;

    struct node_journal node; /* Its writer is NULL while no journal is open. */
    struct feed *feed;        /* owned */
    struct segment *segment;  /* borrowed */
    /* History and start LSN of the primary's epoch. The history is 0 if the primary has no journal. */
    struct journal_stamp start;
    uint64_t epoch;      /* The epoch whose records the journal continues with, or 0. */
    bool starts_in_sync; /* The memory is identical to that of the new primary, which has not connected yet. */
    struct disk_probation probation;
};

/** Opens the file. Call it before segment_open(), with the same options. Errors: those of node_journal_prepare(). */
MUST_CHECK enum mcomp_status backup_journal_prepare(struct backup_journal *self, const struct segment_options *options,
                                                    struct err *err);

/** Starts the journal's thread for the open segment. `is_equal` is as for backup_follow(). Errors: those of
 *  node_journal_open(). */
MUST_CHECK enum mcomp_status backup_journal_start(struct backup_journal *self, struct segment *segment, bool is_equal,
                                                  struct err *err);

/** Writes the records that are still queued, and closes the journal. Exits the process if the disk hangs. Safe at any
 *  time. */
void backup_journal_close(struct backup_journal *self);

/** Notices a disk that fails or hangs. Call it once a second. */
void backup_journal_watch_disk(struct backup_journal *self);

/** Handles the primary's handshake. Errors: UNAVAILABLE if the journal is busy; FAILED_PRECONDITION if its disk fails,
 *  or has failed recently and this process is not the backup. */
MUST_CHECK enum mcomp_status backup_journal_connect(struct backup_journal *self,
                                                    const Mcomp__Copies__V1__Records *handshake, bool is_backup,
                                                    struct err *err);

/** Handles a later message. Call it after segment_follow(), and before the records are applied. Errors:
 *  FAILED_PRECONDITION if they must be refused. */
MUST_CHECK enum mcomp_status backup_journal_receive(struct backup_journal *self,
                                                    const Mcomp__Copies__V1__Records *records, struct err *err);

/** Fails with FAILED_PRECONDITION if the primary must be disconnected, because the disk fails. */
MUST_CHECK enum mcomp_status backup_journal_check(struct backup_journal *self, struct err *err);

/** Returns true if no message may be handled now. `changed` is called when that is over. A message has at most
 *  `message_bytes`. */
bool backup_journal_is_busy(const struct backup_journal *self, uint64_t message_bytes);

/** Describes the journal for a primary whose records have been applied up to `applied`. Returns `report`, or NULL
 *  unless both processes have a journal. */
Mcomp__Copies__V1__JournalReport *backup_journal_report(const struct backup_journal *self, uint64_t applied,
                                                        bool for_handshake, Mcomp__Copies__V1__JournalReport *report);

#endif
