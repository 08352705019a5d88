/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/structure_table.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#define PROBES 64u
#define PLACE_BYTES 65536u
#define ADDITIONS_PER_SWEEP 128u

/** An entry of the hash table. It is unused if its id is 0. */
struct slot {
    _Atomic uint64_t id, offset, length, refused, epoch;
    _Atomic uint64_t was_shortened; /* A lookup has lowered `length`, so only another lookup may raise it. */
    _Atomic uint32_t next_piece;    /* See structure_table_reserve_pieces(). 0 until its first call. */
};

struct structure_table {
    pthread_mutex_t lock;                /* Held to add or remove an entry, or to change its length. */
    _Atomic uint64_t first_queue_use_us; /* Uptime at which a job queue was first used, or 0. */
    _Atomic uint64_t additions;          /* Entries added since the last sweep. */
    struct slot slots[STRUCTURES_MAX];
};

struct structure_table *structure_table_open(void)
{
    struct structure_table *table = calloc(1, sizeof *table);
    if (table)
        table->lock = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
    return table;
}

void structure_table_close(struct structure_table *table)
{
    free(table);
}

static uint64_t load_relaxed(const _Atomic uint64_t *value)
{
    return atomic_load_explicit(value, memory_order_relaxed);
}

static void store_relaxed(_Atomic uint64_t *value, uint64_t to)
{
    atomic_store_explicit(value, to, memory_order_relaxed);
}

/** Returns a structure's slot if `match_id` is its id, or a free slot for it if `match_id` is 0. The offset is part of
 *  the key, because a copy of a region has the same id. */
static struct slot *find_slot(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t match_id)
{
    for (uint32_t i = 0; i < PROBES; i++) {
        struct slot *slot = &table->slots[((id ^ offset / PLACE_BYTES) + i) % STRUCTURES_MAX];
        if (load_relaxed(&slot->id) == match_id && (match_id == 0 || load_relaxed(&slot->offset) == offset))
            return slot;
    }
    return NULL;
}

/** Returns the structure's slot, creating it if necessary, or NULL if the table is full. The caller holds the lock. */
static struct slot *find_or_add_slot(struct structure_table *table, uint64_t id, uint64_t offset)
{
    struct slot *slot = find_slot(table, id, offset, id);
    if (slot || !(slot = find_slot(table, id, offset, 0)))
        return slot;
    store_relaxed(&slot->offset, offset);
    store_relaxed(&slot->length, 0);
    store_relaxed(&slot->refused, 0);
    store_relaxed(&slot->epoch, 0);
    store_relaxed(&slot->was_shortened, false);
    atomic_store_explicit(&slot->next_piece, 0, memory_order_relaxed);
    store_relaxed(&slot->id, id);
    atomic_fetch_add_explicit(&table->additions, 1, memory_order_relaxed);
    return slot;
}

bool structure_table_register(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t length)
{
    if (!table || id == 0)
        return true;
    struct slot *slot = find_slot(table, id, offset, id);
    uint64_t known = slot ? load_relaxed(&slot->length) : 0;
    /* Some clients may not know yet that the region has grown, or that a restore has shortened it. */
    if (known >= length || (slot && load_relaxed(&slot->was_shortened)))
        return known == length;
    pthread_mutex_lock(&table->lock);
    slot = find_or_add_slot(table, id, offset);
    if (slot && load_relaxed(&slot->length) < length)
        store_relaxed(&slot->length, length);
    pthread_mutex_unlock(&table->lock);
    return true;
}

void structure_table_confirm_length(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t length,
                                    uint64_t epoch)
{
    if (!table || id == 0)
        return;
    pthread_mutex_lock(&table->lock);
    struct slot *slot = find_or_add_slot(table, id, offset);
    if (slot) {
        if (length != load_relaxed(&slot->length))
            store_relaxed(&slot->was_shortened, length < load_relaxed(&slot->length));
        store_relaxed(&slot->length, length);
        store_relaxed(&slot->epoch, epoch);
    }
    pthread_mutex_unlock(&table->lock);
}

bool structure_table_is_confirmed(struct structure_table *table, uint64_t id, uint64_t offset, uint64_t epoch)
{
    const struct slot *slot = table && id ? find_slot(table, id, offset, id) : NULL;
    return !slot || load_relaxed(&slot->epoch) == epoch;
}

uint64_t structure_table_first_queue_use(struct structure_table *table, uint64_t uptime_us)
{
    if (!table)
        return 0;
    uint64_t first_us = load_relaxed(&table->first_queue_use_us);
    return first_us == 0 && atomic_compare_exchange_strong(&table->first_queue_use_us, &first_us, uptime_us) ? uptime_us
                                                                                                             : first_us;
}

void structure_table_count_refusal(struct structure_table *table, uint64_t id, uint64_t offset)
{
    struct slot *slot = table && id ? find_slot(table, id, offset, id) : NULL;
    if (slot)
        atomic_fetch_add_explicit(&slot->refused, 1, memory_order_relaxed);
}

uint32_t structure_table_reserve_pieces(struct structure_table *table, uint64_t id, uint64_t offset, uint32_t count,
                                        uint32_t seed)
{
    struct slot *slot = table && id ? find_slot(table, id, offset, id) : NULL;
    if (!slot)
        return seed;
    if (atomic_load_explicit(&slot->next_piece, memory_order_relaxed) == 0)
        atomic_store_explicit(&slot->next_piece, seed, memory_order_relaxed);
    return atomic_fetch_add_explicit(&slot->next_piece, count, memory_order_relaxed);
}

bool structure_table_begin_sweep(struct structure_table *table)
{
    if (!table || load_relaxed(&table->additions) < ADDITIONS_PER_SWEEP)
        return false;
    store_relaxed(&table->additions, 0);
    return true;
}

bool structure_table_has(struct structure_table *table, uint64_t id, uint64_t offset)
{
    return id && find_slot(table, id, offset, id);
}

bool structure_table_get(struct structure_table *table, uint32_t index, struct structure_record *record)
{
    struct slot *slot = &table->slots[index];
    if (load_relaxed(&slot->id) == 0)
        return false;
    pthread_mutex_lock(&table->lock);
    *record = (struct structure_record){load_relaxed(&slot->id), load_relaxed(&slot->offset),
                                        load_relaxed(&slot->length), load_relaxed(&slot->refused)};
    pthread_mutex_unlock(&table->lock);
    return record->id != 0;
}

void structure_table_forget(struct structure_table *table, uint64_t id, uint64_t offset)
{
    const struct slot *slot = find_slot(table, id, offset, id);
    if (slot)
        structure_table_remove(table, (uint32_t)(slot - table->slots), id);
}

void structure_table_remove(struct structure_table *table, uint32_t index, uint64_t id)
{
    pthread_mutex_lock(&table->lock);
    if (load_relaxed(&table->slots[index].id) == id)
        store_relaxed(&table->slots[index].id, 0);
    pthread_mutex_unlock(&table->lock);
}
