/* SPDX-License-Identifier: Apache-2.0 */
/** Notes which entries of a cache are read: struct dict_reads. Any thread, at any time: what two threads do at once may be lost. */
#ifndef CORE_STRUCTURES_DICT_READS_H
#define CORE_STRUCTURES_DICT_READS_H

#include <stdatomic.h>

#include "core/structures/dict.h"

static inline bool dict_reads_has(const struct dict_reads *reads, uint32_t at)
{
    uint32_t bit = at / DICT_READS_FOR_BYTES;
    return atomic_load_explicit(&reads->bits[bit / 64 - 1], memory_order_relaxed) >> bit % 64 & 1;
}

static inline void dict_reads_set(struct dict_reads *reads, uint32_t at)
{
    uint32_t bit = at / DICT_READS_FOR_BYTES;
    if (!dict_reads_has(reads, at)) /* most have it: then all processors keep the line */
        atomic_fetch_or_explicit(&reads->bits[bit / 64 - 1], UINT64_C(1) << bit % 64, memory_order_relaxed);
}

/** An entry of the block was read. key: its key there. */
static inline void dict_note_read(struct dict_reads *reads, const uint8_t *block, const uint8_t *key)
{
    dict_reads_set(reads, (uint32_t)(key - block) - DICT_ENTRY_HEAD_BYTES);
}

/** A block was written anew: take over what dict_make_room() has found. */
static inline void dict_reads_replace(struct dict_reads *reads, const struct dict_reads *by)
{
    atomic_store_explicit(&reads->swept, by->swept, memory_order_relaxed);
    for (uint32_t i = 0; i < sizeof by->bits / sizeof *by->bits; i++)
        atomic_store_explicit(&reads->bits[i], by->bits[i], memory_order_relaxed);
}

#endif
