/* SPDX-License-Identifier: Apache-2.0 */
/** Creates, reads and changes dictionaries in the segment, using the logic in src/core/structures. Does not depend on
 *  the protocol's messages. */
#ifndef SERVER_STRUCTURES_DICTIONARY_H
#define SERVER_STRUCTURES_DICTIONARY_H

#include "core/structures/table.h"
#include "server/request/execute.h"
#include "storage/segment/txn/transaction.h"

/** The region of a dictionary, queue or log on this node, as specified by a request. */
struct structure_ref {
    uint64_t offset, length;   /* Position in the segment. */
    uint64_t id;               /* Expected id, or 0 for any. */
    enum dictionary_kind kind; /* Expected kind of structure. */
};

/** A reading of the clock of a dictionary or queue (structure_clock.h). */
struct structure_time {
    uint64_t now_us;
    uint64_t uptime_us;     /* The machine's uptime at now_us. 0 if is_unused. */
    int64_t wall_offset_us; /* Add this to a time of the structure to get the wall-clock time. */
    bool is_stale;          /* Call structure_clock_save() before storing a time in the structure. */
    bool is_unused;         /* No time was ever stored in the structure, so no entry has expired. */
};

/** Minimum for max_message. One redo record must hold two blocks and the table changes that freeing space causes. */
#define DICTIONARY_MESSAGE_BYTES_MIN (256u << 10)

/** For the functions below, any outcome other than SEGMENT_DONE means that nothing was changed. With SEGMENT_UNDONE,
 *  *err has the reason. */

/** Reads and parses the region's header. Errors: as dict_parse_header(), and NOT_FOUND if the id differs. */
MUST_CHECK enum segment_outcome dictionary_read_header(const struct executor *executor,
                                                       const struct structure_ref *structure, struct dict *dict,
                                                       struct err *err);

/** Creates a structure of the kind structure->kind if the region's header is all zeros, and otherwise does nothing. Its
 *  id is structure->id, or random if that is 0. `options` applies to a dictionary, `attempts` to a queue (else it is
 *  0), and `expected_bytes` (see dict_expect_length) to both. For a log, that is its capacity (log_capacity.h), or 0 if
 * the user has given a size. `table` is the format of a table, and otherwise NULL. */
MUST_CHECK enum segment_outcome dictionary_create(const struct executor *executor,
                                                  const struct structure_ref *structure,
                                                  const struct dict_options *options, const struct table_format *table,
                                                  uint32_t attempts, uint64_t expected_bytes, struct err *err);

/** Sets DICT_NEEDS_… bits in the header, so that older servers refuse the region from now on. Errors: as
 *  dictionary_read_header(). */
MUST_CHECK enum segment_outcome dictionary_require_features(const struct executor *executor,
                                                            const struct structure_ref *structure, uint32_t needs,
                                                            struct err *err);

/** Marks the region if the step stores an entry that older servers cannot read. Call this before the step. Errors: as
 *  dictionary_read_header(). */
MUST_CHECK enum segment_outcome dictionary_require_step_features(const struct executor *executor,
                                                                 const struct structure_ref *structure,
                                                                 const struct dict_step *step, struct err *err);

/** A copy of the entry that dictionary_get() has found. */
struct dictionary_value {
    struct dict_entry entry;    /* The entry's key pointer is not valid. */
    struct structure_time time; /* When it was read. May be all zero if the entry never expires. */
    /* Journal position of the last change to the data read (see segment_journal_required_position). */
    uint64_t position;
    uint8_t bytes[DICT_STORED_BYTES_MAX];
};
/** Looks up a key and copies its entry to *value. Sets *found to whether the key exists. */
MUST_CHECK enum segment_outcome dictionary_get(const struct executor *executor, const struct structure_ref *structure,
                                               const void *key, uint32_t key_bytes, struct dictionary_value *value,
                                               bool *found, struct err *err);

struct step_txn;

/** Executes a transaction that is one step on a dictionary, freeing space if necessary. Call execute_with_long_values()
 *  instead if long values may be involved. */
MUST_CHECK enum segment_outcome dictionary_execute(const struct executor *executor, struct step_txn *txn,
                                                   struct err *err);

/** A run of consecutive slots, [slot, until), that map to the same block. */
struct dictionary_run {
    struct dict dict;
    uint32_t slot, until;
    uint8_t *block; /* Copy of the block's used bytes in the arena, or NULL if it has no entries. */
    uint32_t block_bytes;
};
/** Reads the run that starts at run->slot, and its block, atomically. */
MUST_CHECK enum segment_outcome dictionary_read_run(const struct executor *executor,
                                                    const struct structure_ref *structure, struct dictionary_run *run,
                                                    struct err *err);

#endif
