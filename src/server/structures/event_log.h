/* SPDX-License-Identifier: Apache-2.0 */
/** Logs of events in the segment: carries out what src/core/structures/event_log.h works out. Knows no message. */
#ifndef SERVER_STRUCTURES_EVENT_LOG_H
#define SERVER_STRUCTURES_EVENT_LOG_H

#include "core/structures/event_log.h"
#include "server/structures/dict_lookup.h"

/** Executes a transaction that is one DICT_APPEND step. The step's result holds the number of the new entry. */
MUST_CHECK enum segment_outcome event_log_append(const struct executor *with, struct step_txn *txn, struct err *err);

/* What multi_step.h needs of an append. */

/** Find the block that is being filled. */
MUST_CHECK enum segment_outcome event_log_find(struct dict_lookup *spot);
/** The head stands still. False: it is not as it was, so spot->moved is set. */
MUST_CHECK bool event_log_stands(struct dict_lookup *spot, const uint8_t *bytes);
/** The block is full: go on in the next one. It is a transaction of its own, which changes no entry but those that are overwritten. DONE also if another thread
 *  has done it. */
MUST_CHECK enum segment_outcome event_log_go_on(struct dict_lookup *spot);

/** Reads the log's range of entries and its use of space. */
MUST_CHECK enum segment_outcome event_log_state(const struct executor *with, const struct dictionary *at, struct structure_usage *usage, struct err *err);

struct event_log_reading {
    uint64_t after;       /* in: the number before the first that is wanted */
    uint64_t after_ms;    /* in: the time that entry `after` must have; 0: any. Out: its time if that was looked up and the entry is still there, else 0 */
    bool wants_after_ms;  /* in: look the time up if there is no later entry */
    uint32_t most;        /* in: so many at most; 0: as many as go into an answer. The rest is set here: */
    uint32_t entries;     /* how many there are */
    uint64_t number;      /* of the first, if there is one */
    const uint8_t *bytes; /* of the arena: for events_take() */
    const uint8_t *end;
    uint64_t next;        /* number of the next entry to come */
    uint64_t place, seen; /* in the segment: what is stored with the next entry; segment_page_writes() there, before anything was looked at */
    uint64_t position;    /* of the last record of what was read (segment_journal_seen) */
    struct events_block newest;
};
/** Errors also: OUT_OF_RANGE, the log never got as far as `after`, or has another entry with that number. */
MUST_CHECK enum segment_outcome event_log_read(const struct executor *with, const struct dictionary *at, struct event_log_reading *reading, struct err *err);

#endif
