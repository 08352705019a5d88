/* SPDX-License-Identifier: Apache-2.0 */
/** Appends to and reads event logs in the segment, using the logic in src/core/structures/event_log.h. Does not depend
 *  on the protocol's messages. */
#ifndef SERVER_STRUCTURES_EVENT_LOG_H
#define SERVER_STRUCTURES_EVENT_LOG_H

#include "core/structures/event_log.h"
#include "server/structures/dict_lookup.h"

/** Executes a transaction that is one DICT_APPEND step. The step's result holds the number of the new entry. */
MUST_CHECK enum segment_outcome event_log_append(const struct executor *executor, struct step_txn *txn,
                                                 struct err *err);

/** Building blocks of an append, also used by multi_step.c. */

/** Reads the log's header and looks up the current block. */
MUST_CHECK enum segment_outcome event_log_find(struct dict_lookup *lookup);
/** Returns true if the header is unchanged since event_log_find(), and otherwise sets `moved`. The header must be
 *  locked. */
MUST_CHECK bool event_log_header_unchanged(struct dict_lookup *lookup, const uint8_t *bytes);

#define LOG_ADVANCE_STORES 2u

/** A log's advance to its next block, which may overwrite the oldest entries. */
struct log_advance {
    uint8_t header[DICT_HEADER_BYTES]; /* The log's header for which the advance was planned. */
    uint64_t full_offset;              /* Segment offset of the block to close. */
    struct events_ring ring;
    struct events_block_header closed, opened;
    struct step_store store[LOG_ADVANCE_STORES]; /* Write `ring` and `closed`. The caller writes the next block. */
};

/** Plans an advance, and returns DONE if the log may make it. With the header and both blocks locked, the caller then
 *  fills in `closed` and `opened` with events_advance(). */
MUST_CHECK enum segment_outcome event_log_plan_advance(const struct dict_lookup *lookup, struct log_advance *advance);
/** Advances the log in a separate transaction. Also returns DONE if another thread has advanced the log. */
MUST_CHECK enum segment_outcome event_log_advance(struct dict_lookup *lookup);

/** Reads the log's range of entries and its use of space. */
MUST_CHECK enum segment_outcome event_log_usage(const struct executor *executor, const struct structure_ref *structure,
                                                struct structure_usage *usage, struct err *err);

/** Parameters and results of event_log_read(). */
struct event_log_query {
    uint64_t after; /* In: read the entries after this number. */
    /* In: expected time of entry `after`, or 0 for any. Out: its time if it was looked up and still exists, else 0. */
    uint64_t after_ms;
    bool wants_after_ms;  /* In: look up the time of entry `after` if there is no later entry. */
    uint32_t max_entries; /* In: maximum number of entries, or 0 for as many as fit into a reply. */
    uint32_t entries;     /* Out, like all fields below: number of entries read. */
    uint64_t number;      /* Number of the first entry read. */
    const uint8_t *bytes; /* The encoded entries in the arena, for events_parse_entry(). */
    const uint8_t *end;
    uint64_t next; /* Number that the next appended entry will get. */
    /* Segment offset that the next append writes, and its segment_page_writes() before the read. */
    uint64_t append_offset, page_writes;
    /* Journal position of the last change to the data read (see segment_journal_required_position). */
    uint64_t position;
    struct events_block_header newest;
};
/** Reads entries of a log. Errors: as dictionary_read_header(), and OUT_OF_RANGE if entry `after` does not exist yet or
 *  has a different time. */
MUST_CHECK enum segment_outcome event_log_read(const struct executor *executor, const struct structure_ref *structure,
                                               struct event_log_query *query, struct err *err);

#endif
