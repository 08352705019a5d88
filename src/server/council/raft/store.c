/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/file_permissions.h"
#include "server/council/raft/store_file.h"

#define SLACK_BYTES (256u << 10) /* Extra growth allowed before the file is rewritten. */

static const struct store_bytes no_bytes;

/* ---- queries ---- */

uint64_t store_last_index(const struct store *store)
{
    return store->count ? store->first + store->count - 1 : store->snapshot.index;
}

const struct store_entry *store_get(const struct store *store, uint64_t index)
{
    return index >= store->first && index - store->first < store->count ? &store->entry[index - store->first] : NULL;
}

uint64_t store_term_of(const struct store *store, uint64_t index)
{
    const struct store_entry *entry = store_get(store, index);
    return entry ? entry->term : index && index == store->snapshot.index ? store->snapshot.term : 0;
}

/* ---- updates ---- */

static bool copy_bytes(struct store_bytes *to, const void *bytes, size_t count)
{
    *to = (struct store_bytes){.data = malloc(count + 1), .count = count};
    if (to->data && count)
        memcpy(to->data, bytes, count);
    return to->data != NULL;
}

bool store_set_vote(struct store *store, uint64_t term, uint64_t vote)
{
    store->term = term;
    store->vote = vote;
    return store_file_put(store, STORE_VOTE, (uint64_t[3]){term, vote, store->version}, no_bytes, no_bytes);
}

/** Discards the entries from this array position on. */
static void truncate_entries(struct store *store, size_t position)
{
    while (store->count > position)
        free(store->entry[--store->count].bytes.data);
}

bool store_put(struct store *store, uint64_t index, uint64_t term, uint32_t type, const void *bytes, size_t count)
{
    if (store->count == 0)
        store->first = index;
    if (index < store->first || index > store->first + store->count)
        return false; /* a valid log has no gaps */
    truncate_entries(store, (size_t)(index - store->first));
    if (store->count == store->capacity) {
        size_t capacity = store->capacity ? 2 * store->capacity : 64;
        struct store_entry *larger = realloc(store->entry, capacity * sizeof *larger);
        if (!larger)
            return false;
        store->entry = larger;
        store->capacity = capacity;
    }
    struct store_entry *entry = &store->entry[store->count];
    *entry = (struct store_entry){.term = term, .type = type};
    if (!copy_bytes(&entry->bytes, bytes, count))
        return false;
    store->count++;
    return store_file_put(store, STORE_ENTRY, (uint64_t[3]){index, term, type}, entry->bytes, no_bytes);
}

static void drop_snapshot(struct store *store)
{
    free(store->snapshot.voters.data);
    free(store->snapshot.bytes.data);
    store->snapshot = (struct store_snapshot){0};
}

bool store_put_snapshot(struct store *store, const struct store_snapshot *snapshot)
{
    struct store_snapshot copied = *snapshot;
    if (!copy_bytes(&copied.voters, snapshot->voters.data, snapshot->voters.count))
        return false;
    if (!copy_bytes(&copied.bytes, snapshot->bytes.data, snapshot->bytes.count)) {
        free(copied.voters.data);
        return false;
    }
    if (store_term_of(store, copied.index) != copied.term)
        truncate_entries(store, 0);
    drop_snapshot(store);
    store->snapshot = copied;
    size_t old = 0;
    while (old < store->count && store->first + old + STORE_TRAILING <= copied.index)
        free(store->entry[old++].bytes.data);
    store->count -= old;
    store->first = store->count ? store->first + old : copied.index + 1;
    if (store->count)
        memmove(store->entry, store->entry + old, store->count * sizeof *store->entry);
    return store_file_put(store, STORE_SNAPSHOT, (uint64_t[3]){copied.index, copied.term, copied.voters_index},
                          copied.voters, copied.bytes);
}

/* ---- disk ---- */

static enum mcomp_status rewrite_file(struct store *store, struct err *err)
{
    const struct store_snapshot *snapshot = &store->snapshot;
    const struct store_bytes grid = {(uint8_t *)store->grid, strlen(store->grid)};
    store->out.count = 0;
    bool ok =
        store_file_put(store, STORE_BEGIN, (uint64_t[3]){1, store->id, store->node}, grid, no_bytes) &&
        store_file_put(store, STORE_VOTE, (uint64_t[3]){store->term, store->vote, store->version}, no_bytes, no_bytes);
    if (ok && snapshot->index)
        ok = store_file_put(store, STORE_SNAPSHOT,
                            (uint64_t[3]){snapshot->index, snapshot->term, snapshot->voters_index}, snapshot->voters,
                            snapshot->bytes);
    for (size_t i = 0; ok && i < store->count; i++) {
        const struct store_entry *entry = &store->entry[i];
        ok = store_file_put(store, STORE_ENTRY, (uint64_t[3]){store->first + i, entry->term, entry->type}, entry->bytes,
                            no_bytes);
    }
    return ok ? store_file_replace(store, err)
              : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %s", store->directory);
}

enum mcomp_status store_sync(struct store *store, struct err *err)
{
    if (store->out.count) {
        store->version++; /* stored in the vote item */
        if (!store_set_vote(store, store->term, store->vote))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %s", store->directory);
    }
    if (store->file_bytes > 2 * store->rewritten_bytes + SLACK_BYTES)
        return rewrite_file(store, err);
    return store->out.count ? store_file_append(store, err) : MCOMP_OK;
}

static enum mcomp_status open_directory(struct store *store, struct err *err)
{
    if (!durable_file_create_directory(store->directory))
        return err_path(err, errno, store->directory, "cannot create the directory %s", store->directory);
    store->directory_fd = open(store->directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (store->directory_fd < 0)
        return err_path(err, errno, store->directory, "cannot open the directory %s", store->directory);
    if (flock(store->directory_fd, LOCK_EX | LOCK_NB) == 0)
        return MCOMP_OK;
    return errno == EWOULDBLOCK ? err_set(err, MCOMP_FAILED_PRECONDITION,
                                          "%s is in use by another server: stop that one first", store->directory)
                                : err_sys(err, errno, "cannot lock the directory %s", store->directory);
}

enum mcomp_status store_open(struct store *store, const char *directory, const char *grid, uint32_t node,
                             struct err *err)
{
    *store = (struct store){.node = node, .directory_fd = -1, .fd = -1, .watermark_fd = -1, .first = 1};
    snprintf(store->directory, sizeof store->directory, "%s", directory);
    snprintf(store->grid, sizeof store->grid, "%s", grid);
    enum mcomp_status code = open_directory(store, err);
    if (code == MCOMP_OK)
        code = store_file_read(store, err);
    if (code == MCOMP_NOT_FOUND) {
        code = MCOMP_OK;
        while (code == MCOMP_OK && store->id == 0)
            if (getrandom(&store->id, sizeof store->id, 0) != (ssize_t)sizeof store->id)
                code = err_sys(err, errno, "cannot get random numbers");
    }
    if (code == MCOMP_OK && getrandom(&store->run, sizeof store->run, 0) != (ssize_t)sizeof store->run)
        code = err_sys(err, errno, "cannot get random numbers");
    if (store->version == 0) /* the log is new, or was written by a release up to 0.4 */
        store->version = store->run << 32 | 1;
    store->opened_version = store->version;
    if (code == MCOMP_OK)
        code = rewrite_file(store, err);
    if (code != MCOMP_OK)
        store_close(store);
    return code;
}

void store_close(struct store *store)
{
    truncate_entries(store, 0);
    free(store->entry);
    drop_snapshot(store);
    free(store->out.data);
    if (store->fd >= 0)
        close(store->fd);
    if (store->watermark_fd >= 0)
        close(store->watermark_fd);
    if (store->directory_fd >= 0)
        close(store->directory_fd);
    *store = (struct store){.directory_fd = -1, .fd = -1, .watermark_fd = -1, .first = 1};
}
