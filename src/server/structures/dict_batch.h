/* SPDX-License-Identifier: Apache-2.0 */
/** Reads or changes many keys of one dictionary, each in a transaction of its own. Does not depend on the protocol's
 *  messages.
 *
 *  The header is read once and then validated by its stripe's sequence number, and the data of later keys is
 *  prefetched. A key that meets a conflict or anything unusual takes the same path as a single request. */
#ifndef SERVER_STRUCTURES_DICT_BATCH_H
#define SERVER_STRUCTURES_DICT_BATCH_H

#include "server/structures/dict_lookup.h"

#define DICT_BATCH_WINDOW 32u /* Keys that are prefetched together. */

struct dict_batch_key {
    const uint8_t *data;
    uint32_t bytes;
    uint64_t hash; /* Set by dict_batch_prefetch(). */
};

struct dict_batch {
    const struct executor *executor;
    struct structure_ref structure;
    struct dict dict; /* The header as last read. */
    /* The region's bytes in the segment, or NULL if the header could not be read without locks. */
    const uint8_t *region;
    struct segment_glance seq_check; /* Validates `dict`, `time` and is_sealed. */
    struct structure_time time;
    bool is_sealed;
};

/** Starts a batch. Errors: as dictionary_read_header(). */
MUST_CHECK enum segment_outcome dict_batch_begin(struct dict_batch *batch, const struct executor *executor,
                                                 const struct structure_ref *structure, struct err *err);

/** Computes the hashes of up to DICT_BATCH_WINDOW keys, and prefetches their entries. */
void dict_batch_prefetch(const struct dict_batch *batch, struct dict_batch_key *keys, uint32_t count, bool for_change);

/** Like dictionary_get(). A long value is not loaded. */
MUST_CHECK enum segment_outcome dict_batch_get(struct dict_batch *batch, const struct dict_batch_key *key,
                                               struct dictionary_value *value, bool *found, struct err *err);

/** Prefetches the first bytes of a key's value. Call it some time after dict_batch_prefetch(). */
void dict_batch_prefetch_value(const struct dict_batch *batch, const struct dict_batch_key *key, uint32_t bytes);

/** Copies the first `bytes` of a value of `value_bytes` without locks, and raises *position to that in the journal of
 *  what it has read. Returns false if a writer interfered, or if anything is unusual. */
MUST_CHECK bool dict_batch_try_copy(struct dict_batch *batch, const struct dict_batch_key *key, uint32_t value_bytes,
                                    uint32_t bytes, uint8_t *out, bool *found, uint64_t *position);

/** Executes a PUT or REMOVE without conditions, and sets *found to whether the key existed.
 *  Returns MIGRATING if the part is full or sealed. Unless the outcome is DONE, the key is unchanged. */
MUST_CHECK enum segment_outcome dict_batch_change(struct dict_batch *batch, const struct dict_step *step, bool *found,
                                                  struct err *err);

#endif
