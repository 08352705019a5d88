/* SPDX-License-Identifier: Apache-2.0 */
/** Dictionaries in the segment: carries out what src/core/structures works out. Knows no message. job_queue.h does the same for queues of jobs. */
#ifndef SERVER_STRUCTURES_DICTIONARY_H
#define SERVER_STRUCTURES_DICTIONARY_H

#include "core/structures/dict.h"
#include "server/request/execute.h"
#include "storage/segment/txn/transaction.h"

enum dictionary_kind { DICTIONARY_PLAIN, DICTIONARY_QUEUE, DICTIONARY_LOG, DICTIONARY_ANY };

/** The region of a dictionary, as a request names it. It lies on this node. */
struct dictionary {
    uint64_t offset, length;   /* in the segment */
    uint64_t id;               /* 0: any */
    enum dictionary_kind kind; /* what must be there */
};

/** A reading of the clock of a dictionary or queue (structure_clock.h). */
struct structure_time {
    uint64_t now_us;
    uint64_t uptime_us;     /* The machine's uptime at now_us. 0 if is_unused. */
    int64_t wall_offset_us; /* Add this to a time of the structure to get the wall-clock time. */
    bool is_stale;          /* Call structure_clock_save() before storing a time in the structure. */
    bool is_unused;         /* No time was ever stored in the structure, so no entry has expired. */
};

/** The least max_message, so that one record has room for two blocks and what else changes when room is made. */
#define DICTIONARY_MESSAGE_BYTES_MIN (256u << 10)

/* In the following functions, a segment_outcome other than DONE says that nothing was done. UNDONE: for the reason in *err. */

/** Read the head. Errors: as dict_read_head(), and NOT_FOUND for another id. */
MUST_CHECK enum segment_outcome dictionary_read(const struct executor *with, const struct dictionary *at, struct dict *dict, struct err *err);

/** Make a dictionary where all is zero, with at->id, if that is not 0; there may be one by now. */
MUST_CHECK enum segment_outcome dictionary_make(const struct executor *with, const struct dictionary *at, const struct dict_options *options, struct err *err);
/** The same for a queue of jobs. */
MUST_CHECK enum segment_outcome dictionary_make_queue(const struct executor *with, const struct dictionary *at, uint32_t attempts, struct err *err);

/** The same for a log of events. */
MUST_CHECK enum segment_outcome dictionary_make_log(const struct executor *with, const struct dictionary *at, struct err *err);

/** Sets DICT_NEEDS_… bits in the head, so that older servers refuse the region from now on. Errors: as dictionary_read(). */
MUST_CHECK enum segment_outcome dictionary_add_needs(const struct executor *with, const struct dictionary *at, uint32_t needs, struct err *err);

/** Marks the region if the step stores an entry that older servers cannot read. Call this before the step. Errors: as dictionary_read(). */
MUST_CHECK enum segment_outcome dictionary_prepare_for(const struct executor *with, const struct dictionary *at, const struct dict_step *step, struct err *err);

/** A found value, copied. */
struct dictionary_value {
    struct dict_entry entry; /* without a key */
    struct structure_time time; /* When it was read. May be all zero if the entry never expires. */
    uint64_t position;       /* of the last record of what was read (segment_journal_seen) */
    uint8_t bytes[DICT_STORED_BYTES_MAX];
};
/** *found: there is such a key. */
MUST_CHECK enum segment_outcome dictionary_get(const struct executor *with, const struct dictionary *at, const void *key, uint32_t key_bytes,
                                               struct dictionary_value *value, bool *found, struct err *err);

struct step_txn;

/** Executes a transaction that is one step on a dictionary, freeing space if necessary. Call long_steps_do() instead if long values may be involved. */
MUST_CHECK enum segment_outcome dictionary_execute(const struct executor *with, struct step_txn *txn, struct err *err);

/** Slots from `slot` on whose entries are in the same block. */
struct dictionary_run {
    struct dict dict;
    uint32_t slot, until;
    uint8_t *block;        /* of the arena: a copy up to its last entry; NULL: it has no entries */
    uint32_t block_bytes;
};
/** Copy them as they are at one instant. run->slot is set. */
MUST_CHECK enum segment_outcome dictionary_read_run(const struct executor *with, const struct dictionary *at, struct dictionary_run *run, struct err *err);

#endif
