/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/labels/store.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/test_defects.h"

struct label_store {
    struct snapd *snapd; /* borrowed */
    struct label_store_callbacks callbacks;
    pthread_mutex_t lock; /* guards the following fields, and this process's file */
    struct label_table table;
    uint32_t digest;        /* of `table` */
    uint32_t disk_digest;   /* of the files, when they were last read or written */
    uint32_t unknown_round; /* as in struct retention; 0 if the replica is complete */
    uint64_t doubts;        /* number of times that the replica was found to be possibly incomplete */
    bool is_retention_due;  /* retention has kept files because of unknown_round */
    bool has_failed;        /* the last read of the files failed, and that was logged */
    uint32_t hold_round;
    uint64_t hold_expiry_ns;
};

static void doubt_locked(struct label_store *store)
{
    store->unknown_round = UINT32_MAX;
    store->doubts++;
    store->callbacks.request_sync(store->snapd);
}

/** Merges the directory's files into the table. */
static enum mcomp_status load_locked(struct label_store *store, struct err *err)
{
    const struct config *config = store->snapd->config;
    struct label_table disk = {0};
    struct err merge_err;
    enum mcomp_status status = label_table_load(&disk, config->snapshot.directory, config->grid, err);
    if (label_table_merge(&store->table, &disk, &merge_err) != MCOMP_OK)
        status = (*err = merge_err).code;
    store->disk_digest = label_table_digest(&disk);
    store->digest = label_table_digest(&store->table);
    label_table_free(&disk);
    if (status != MCOMP_OK && !store->has_failed)
        log_line(LOG_WARN, "labels", "read", "", "all requested snapshots stay for now: %s", err->text);
    /* A synchronization also writes a file again that was deleted. */
    if (status != MCOMP_OK || store->disk_digest != store->digest)
        doubt_locked(store);
    store->has_failed = status != MCOMP_OK;
    return status;
}

/** Returns the round of the newest requested file, or 0. Other processes may know labels for such files. */
static uint32_t find_newest_request(const struct config *config)
{
    struct snapshot_entry *entries;
    struct err ignored;
    size_t count;
    uint32_t round = 0;
    if (snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return UINT32_MAX;
    for (size_t i = 0; i < count && !round; i++)
        round = entries[i].user[0] ? entries[i].round : 0;
    free(entries);
    return round;
}

enum mcomp_status label_store_create(struct label_store **out, struct snapd *snapd,
                                     struct label_store_callbacks callbacks, struct err *err)
{
    const struct config *config = snapd->config;
    struct label_store *store = calloc(1, sizeof *store);
    if (!store)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    store->snapd = snapd;
    store->callbacks = callbacks;
    pthread_mutex_init(&store->lock, NULL);
    struct err ignored; /* the next read logs it */
    bool is_read = label_table_load(&store->table, config->snapshot.directory, config->grid, &ignored) == MCOMP_OK;
    store->digest = label_table_digest(&store->table);
    store->unknown_round = is_read && !store->digest ? find_newest_request(config) : UINT32_MAX;
    *out = store;
    return MCOMP_OK;
}

void label_store_free(struct label_store *store)
{
    if (!store)
        return;
    label_table_free(&store->table);
    pthread_mutex_destroy(&store->lock);
    free(store);
}

static enum mcomp_status read_locked(struct label_store *store, struct label_table *table, struct err *err)
{
    enum mcomp_status status = load_locked(store, err);
    *table = (struct label_table){0};
    return label_table_merge(table, &store->table, err) == MCOMP_OK ? status : err->code;
}

enum mcomp_status label_store_read(struct label_store *store, struct label_table *table, struct err *err)
{
    pthread_mutex_lock(&store->lock);
    enum mcomp_status status = read_locked(store, table, err);
    pthread_mutex_unlock(&store->lock);
    return status;
}

enum mcomp_status label_store_merge(struct label_store *store, const struct label_table *records, struct err *err)
{
    const struct snapd *snapd = store->snapd;
    struct label_table merged;
    pthread_mutex_lock(&store->lock);
    enum mcomp_status status = read_locked(store, &merged, err);
    if (status == MCOMP_OK)
        status = label_table_merge(&merged, records, err);
    uint32_t digest = label_table_digest(&merged);
    bool is_changed = status == MCOMP_OK && digest != store->disk_digest;
    if (is_changed)
        status = label_table_save(&merged, snapd->config->snapshot.directory, snapd->config->grid, snapd->node,
                                  snapd->second, err);
    if (is_changed && status == MCOMP_OK) {
        const struct label_table old = store->table;
        store->table = merged;
        store->digest = store->disk_digest = digest;
        merged = old;
        store->callbacks.request_retention(store->snapd);
    } else if (is_changed) {
        doubt_locked(store);
    }
    pthread_mutex_unlock(&store->lock);
    label_table_free(&merged);
    return status;
}

uint32_t label_store_digest(struct label_store *store)
{
    pthread_mutex_lock(&store->lock);
    uint32_t digest = store->digest;
    pthread_mutex_unlock(&store->lock);
    return digest;
}

void label_store_compare(struct label_store *store, uint32_t digest)
{
    pthread_mutex_lock(&store->lock);
    if (digest != store->digest)
        doubt_locked(store);
    pthread_mutex_unlock(&store->lock);
}

bool label_store_needs_sync(struct label_store *store, uint64_t *ticket)
{
    pthread_mutex_lock(&store->lock);
    bool is_needed = store->unknown_round != 0;
    *ticket = store->doubts;
    pthread_mutex_unlock(&store->lock);
    return is_needed;
}

void label_store_confirm(struct label_store *store, uint64_t ticket)
{
    pthread_mutex_lock(&store->lock);
    if (ticket == store->doubts) {
        store->unknown_round = 0;
        if (store->is_retention_due)
            store->callbacks.request_retention(store->snapd);
        store->is_retention_due = false;
    }
    pthread_mutex_unlock(&store->lock);
}

void label_store_hold(struct label_store *store, uint32_t round)
{
    pthread_mutex_lock(&store->lock);
    if (store->hold_round && store->hold_round != round)
        store->callbacks.request_retention(store->snapd);
    store->hold_round = round;
    store->hold_expiry_ns = clock_mono_ns() + LABEL_HOLD_NS;
    pthread_mutex_unlock(&store->lock);
}

void label_store_protect(struct label_store *store, struct retention *retention, struct label_table *table)
{
    struct err ignored; /* already logged */
    /* A hold ends only after its label is stored, so it must be read before the table. */
    uint32_t own_round = atomic_load(&store->snapd->label_hold_round);
    pthread_mutex_lock(&store->lock);
    uint32_t other_round = clock_mono_ns() < store->hold_expiry_ns ? store->hold_round : 0;
    retention->hold_round = own_round && (!other_round || own_round < other_round) ? own_round : other_round;
    retention->unknown_round = read_locked(store, table, &ignored) == MCOMP_OK ? store->unknown_round : UINT32_MAX;
    retention->labels = table;
    if (DEFECT(RETENTION_TRUSTS_DAMAGED_LABELS))
        retention->unknown_round = 0;
    store->is_retention_due |= retention->unknown_round != 0;
    pthread_mutex_unlock(&store->lock);
}
