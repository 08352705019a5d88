/* SPDX-License-Identifier: Apache-2.0 */
#include "client/direct/direct_read.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "mcomp_look.h"

#define SHORT_TRIES 200 /* attempts under concurrent writes; together they cost a tenth of a request to the server */
#define LONG_TRIES 2
#define SHORT_BYTES 8192u /* longer copies are too likely to be invalidated by a writer */

struct node_mapping {
    struct reader reader; /* must be the first member */
    uint64_t id;          /* id of the mapped memory */
    struct node_mapping *next;
};

/* ---- opening and closing ---- */

enum mcomp_status parse_env_flag(const char *variable, bool otherwise, bool *enabled, struct mcomp_error *error)
{
    const char *value = getenv(variable);
    bool is_no = value && strcmp(value, "no") == 0, is_yes = value && strcmp(value, "yes") == 0;
    *enabled = is_yes || (otherwise && !is_no);
    if (is_no || is_yes || !value || !*value)
        return MCOMP_OK;
    return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the environment variable %s must be yes or no",
                     variable);
}

enum mcomp_status direct_reads_open(struct mcomp *grid, bool remote_only, struct mcomp_error *error)
{
    bool enabled;
    atomic_store(&grid->only_reader, &reader_none);
    for (uint32_t node = 0; node <= GRID_NODES_MAX; node++)
        atomic_store_explicit(&grid->reader[node], &reader_none, memory_order_relaxed);
    enum mcomp_status status = parse_env_flag("MCOMP_LOCAL", true, &enabled, error);
    if (status != MCOMP_OK || !enabled || remote_only)
        return status;
    struct direct_reads *created = calloc(1, sizeof *created);
    if (!created)
        return error_memory(error);
    pthread_mutex_init(&created->lock, NULL);
    grid->local = created;
    return MCOMP_OK;
}

void direct_reads_close(struct direct_reads *local)
{
    if (!local)
        return;
    for (struct node_mapping *mapping = local->mappings, *next; mapping; mapping = next) {
        next = mapping->next;
        reader_close(&mapping->reader);
        free(mapping);
    }
    pthread_mutex_destroy(&local->lock);
    free(local);
}

/* ---- tracking local nodes ---- */

/** Maps the memory that the node announced. Returns NULL if it is not on this machine or not accessible. */
static struct node_mapping *map_node(const struct mcomp *grid, uint32_t node, uint64_t id, uint64_t allowed)
{
    struct node_mapping *created = calloc(1, sizeof *created);
    if (!created)
        return NULL;
    created->id = id;
    if (reader_open(&created->reader, grid->config.grid, node, id, !grid->config.security.on) &&
        reader_accept_token(&created->reader, allowed))
        return created;
    reader_close(&created->reader);
    free(created);
    return NULL;
}

static struct node_mapping *find_mapping(struct mcomp *grid, uint32_t node)
{
    struct reader *reader = atomic_load(&grid->reader[node]);
    return reader == &reader_none ? NULL : (struct node_mapping *)(void *)reader;
}

static void set_reader(struct mcomp *grid, uint32_t node, struct reader *reader)
{
    struct reader *only = &reader_none;
    uint32_t readers = 0;
    atomic_store(&grid->reader[node], reader);
    for (uint32_t i = 0; i < config_listed_nodes(&grid->config); i++) {
        struct reader *other = atomic_load(&grid->reader[i]);
        if (other != &reader_none) {
            only = other;
            readers++;
        }
    }
    atomic_store(&grid->only_reader, readers == 1 ? only : &reader_none);
}

/* Stops direct reads of a node and releases its memory. Safe while other threads are reading. */
static void release_mapping(struct mcomp *grid, uint32_t node, struct node_mapping *mapping)
{
    set_reader(grid, node, &reader_none);
    reader_release(&mapping->reader);
}

void direct_reads_update_node(struct mcomp *grid, uint32_t node, uint64_t id, uint64_t allowed)
{
    struct direct_reads *local = grid->local;
    if (!local)
        return;
    LOCK_GUARD(&local->lock);
    struct node_mapping *mapping = find_mapping(grid, node);
    if (mapping && mapping->id == id && allowed != 0) {
        /* If only the server has changed meanwhile, its Hello response will update the mapping. */
        struct reader *reader = &mapping->reader;
        if (reader_accept_token(reader, allowed) ||
            !(reader_journal_has_changed(reader) || reader_is_deleted(reader, grid->config.grid, node, id)))
            return;
    }
    if (mapping)
        release_mapping(grid, node, mapping);
    if (allowed != 0 && (mapping = map_node(grid, node, id, allowed))) {
        mapping->next = local->mappings;
        local->mappings = mapping;
        set_reader(grid, node, &mapping->reader);
    }
}

void direct_reads_revalidate(struct mcomp *grid, uint32_t node)
{
    if (reader_revalidate(atomic_load(&grid->reader[node])))
        return;
    struct direct_reads *local = grid->local;
    LOCK_GUARD(&local->lock);
    struct node_mapping *mapping = find_mapping(grid, node);
    if (mapping && !reader_revalidate(&mapping->reader) &&
        reader_is_deleted(&mapping->reader, grid->config.grid, node, mapping->id))
        release_mapping(grid, node, mapping);
}

int mcomp_node_is_local(struct mcomp *grid, uint32_t node)
{
    return node < config_listed_nodes(&grid->config) && reader_revalidate(atomic_load(&grid->reader[node]));
}

int mcomp_node_uses_unix(struct mcomp *grid, uint32_t node)
{
    return node < config_listed_nodes(&grid->config) &&
           atomic_load_explicit(&grid->by_unix[node], memory_order_relaxed);
}

/* ---- reading ---- */

static bool read_atomically(struct reader *reader, uint64_t offset, void *buffer, uint64_t length)
{
    for (int tries = length <= SHORT_BYTES ? SHORT_TRIES : LONG_TRIES; tries > 0; tries--) {
        enum reader_outcome outcome = reader_read_long(reader, offset, length, buffer);
        if (outcome == READER_DONE)
            return true;
        if (outcome == READER_LOCKED || (outcome == READER_CHANGED && !reader_revalidate(reader)))
            return false;
    }
    return false;
}

bool direct_read_with_retries(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length)
{
    uint64_t offset, max_atomic = grid->config.server.max_message; /* longer reads need not be atomic */
    if (!grid->local || length == 0 || !split_in_grid(grid->bytes, address, length))
        return false;
    uint32_t node = (uint32_t)split_place(&grid->segment, address, &offset);
    struct reader *reader = atomic_load(&grid->reader[node]);
    if (reader == &reader_none || length > grid->segment.bytes - offset)
        return false;
    for (uint64_t done = 0, part; done < length; done += part) {
        part = MIN(length - done, max_atomic);
        if (!read_atomically(reader, offset + done, (uint8_t *)buffer + done, part)) {
            direct_reads_revalidate(grid, node);
            return false;
        }
    }
    return true;
}
