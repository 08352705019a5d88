/* SPDX-License-Identifier: Apache-2.0 */
/** An in-memory index that lets repeated reads of the past skip the blocks that they do not need.
 *
 *  Reading fills the index. The caller assigns keys to the records of each block, and later selects blocks by key. The
 *  index takes under 3 MiB, whatever the journal's size. It outlives open journals, and notices when the file has been
 *  overwritten, rolled back or replaced. One open journal may use it at a time. */
#ifndef STORAGE_JOURNAL_INDEX_H
#define STORAGE_JOURNAL_INDEX_H

#include "storage/journal/journal.h"

#define JOURNAL_KEYS 4096u

/** A bitmap of keys. A key stands for a part of the data, so that a reader can skip blocks that do not change it. */
struct journal_keys {
    uint64_t bits[JOURNAL_KEYS / 64];
};

static inline void journal_keys_add(struct journal_keys *keys, uint64_t key)
{
    keys->bits[key / 64] |= UINT64_C(1) << key % 64;
}

/** Adds the keys of a block's records to *keys. */
typedef void journal_key_function(const struct journal_info *info, const uint8_t *records, size_t bytes,
                                  struct journal_keys *keys);

/** Creates an empty index. Returns NULL if out of memory. */
struct journal_index *journal_index_create(journal_key_function *find_keys);

/** Frees the index. Accepts NULL. */
void journal_index_free(struct journal_index *index);

/** Lets journal_read() skip blocks that have none of `keys`. It returns each skipped run as one block without records,
 *  with the run's last time and mark. Call it before the first read of a read-only journal. Both pointers are borrowed,
 *  and *keys may change between reads. If `index` is NULL, nothing is skipped. */
void journal_set_index(struct journal *journal, struct journal_index *index, const struct journal_keys *keys);

#endif
