/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/copies.h"

#include <string.h>

#include "base/minmax.h"

void copy_scheduler_init(struct copy_scheduler *copies, uint32_t self, uint32_t nodes, uint32_t files)
{
    MC_ASSERT(self < nodes && nodes <= GRID_NODES_MAX && files > 0);
    memset(copies, 0, sizeof *copies);
    copies->file = copies->storage[0];
    copies->self = self;
    copy_scheduler_set_nodes(copies, nodes, files);
}

void copy_scheduler_set_nodes(struct copy_scheduler *copies, uint32_t nodes, uint32_t files)
{
    MC_ASSERT(nodes >= copies->nodes && nodes <= GRID_NODES_MAX);
    copies->nodes = nodes;
    copies->target = MIN(files - 1, nodes - 1);
}

void copy_scheduler_reset(struct copy_scheduler *copies, bool is_follower)
{
    copies->is_follower = is_follower;
    copies->files = 0;
    for (uint32_t node = 0; node < copies->nodes; node++)
        copies->node[node].until_ns = 0;
}

/** Returns the entry with the given name, or NULL. */
static const struct copy_scheduler_file *find_file(const struct copy_scheduler_file *files, uint32_t count,
                                                   const char *name)
{
    for (uint32_t i = 0; i < count; i++)
        if (strcmp(files[i].name, name) == 0)
            return &files[i];
    return NULL;
}

void copy_scheduler_set_files(struct copy_scheduler *copies, const struct snapshot_entry *entries, size_t count,
                              uint64_t now_ns)
{
    const struct copy_scheduler_file *before = copies->file;
    uint32_t known = copies->files;
    copies->file = before == copies->storage[0] ? copies->storage[1] : copies->storage[0];
    copies->files = 0;
    if (now_ns >= copies->cache_expiry_ns) { /* forget cached results: a node may have lost its disk */
        known = 0;
        copies->cache_expiry_ns = now_ns + COPIES_CACHE_NS;
    }
    for (size_t i = 0; i < count && copies->files < COPIES_FILES_MAX; i++) {
        if (!snapshot_entry_is_intact(&entries[i]))
            continue;
        const struct copy_scheduler_file *same = find_file(before, known, entries[i].name);
        struct copy_scheduler_file *file = &copies->file[copies->files++];
        if (same) {
            *file = *same;
            continue;
        }
        memset(file, 0, sizeof *file);
        memcpy(file->name, entries[i].name, sizeof file->name);
        for (uint32_t node = 1; copies->is_follower && node < GRID_NODES_MAX; node++)
            file->responded[node] = true;
    }
}

/** Returns the i-th node in the order in which copies are offered. */
static uint32_t nth_node(const struct copy_scheduler *copies, uint32_t i)
{
    return (copies->self + i) % copies->nodes;
}

/** Returns true if the file needs more copies and the node could still accept one. */
static bool could_accept(const struct copy_scheduler *copies, const struct copy_scheduler_file *file, uint32_t node)
{
    return !file->missing && file->stored < copies->target && !file->responded[node] && !copies->node[node].unusable;
}

bool copy_scheduler_pick(const struct copy_scheduler *copies, uint64_t now_ns, uint32_t *file, uint32_t *node)
{
    for (uint32_t f = 0; f < copies->files; f++) {
        const struct copy_scheduler_file *entry = &copies->file[f];
        for (uint32_t i = 1; i < copies->nodes && !entry->missing && entry->stored < copies->target; i++) {
            uint32_t to = nth_node(copies, i);
            if (entry->responded[to] || now_ns < copies->node[to].until_ns)
                continue;
            *file = f;
            *node = to;
            return true;
        }
    }
    return false;
}

void copy_scheduler_on_result(struct copy_scheduler *copies, uint32_t number, uint32_t node,
                              enum copies_outcome outcome, uint64_t now_ns)
{
    MC_ASSERT(number < copies->files && node < copies->nodes);
    struct copy_scheduler_file *file = &copies->file[number];
    uint64_t backoff_ns = 0;
    switch (outcome) {
    case COPIES_STORED:
    case COPIES_UNWANTED:
        file->responded[node] = true;
        file->stored += outcome == COPIES_STORED;
        break;
    case COPIES_SAME_DIRECTORY:
        backoff_ns = COPIES_CACHE_NS;
        break;
    case COPIES_FAILED:
        backoff_ns = copies->node[node].backoff_ns ? copies->node[node].backoff_ns : COPIES_BACKOFF_MIN_NS;
        break;
    case COPIES_SOURCE_MISSING:
        file->missing = true;
        return;
    }
    copies->node[node].unusable = outcome == COPIES_SAME_DIRECTORY;
    copies->node[node].until_ns = now_ns + backoff_ns;
    copies->node[node].backoff_ns = outcome != COPIES_FAILED ? 0 : MIN(2 * backoff_ns, COPIES_BACKOFF_MAX_NS);
}

uint64_t copy_scheduler_next_due_ns(const struct copy_scheduler *copies, uint64_t now_ns)
{
    uint64_t next_ns = UINT64_MAX;
    for (uint32_t f = 0; f < copies->files; f++) {
        const struct copy_scheduler_file *file = &copies->file[f];
        for (uint32_t i = 1; i < copies->nodes && !file->missing && file->stored < copies->target; i++) {
            uint32_t to = nth_node(copies, i);
            uint64_t at_ns = MAX(copies->node[to].until_ns, now_ns);
            if (!file->responded[to] && at_ns < next_ns)
                next_ns = at_ns;
        }
    }
    return next_ns;
}

uint32_t copy_scheduler_count_missing(const struct copy_scheduler *copies)
{
    uint32_t missing = 0;
    for (uint32_t f = 0; f < copies->files; f++) {
        bool possible = false;
        for (uint32_t i = 1; i < copies->nodes && !possible; i++)
            possible = could_accept(copies, &copies->file[f], nth_node(copies, i));
        missing += possible;
    }
    return missing;
}
