/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/copies.h"

#include <string.h>

void copies_init(struct copies *copies, uint32_t self, uint32_t nodes, uint32_t files)
{
    MC_ASSERT(self < nodes && nodes <= GRID_NODES_MAX && files > 0);
    memset(copies, 0, sizeof *copies);
    copies->file = copies->room[0];
    copies->self = self;
    copies->nodes = nodes;
    copies->wanted = files - 1 < nodes - 1 ? files - 1 : nodes - 1;
}

/** Returns the entry with the given name, or NULL. */
static const struct copies_file *find_file(const struct copies_file *files, uint32_t count, const char *name)
{
    for (uint32_t i = 0; i < count; i++)
        if (strcmp(files[i].name, name) == 0)
            return &files[i];
    return NULL;
}

void copies_set_files(struct copies *copies, const struct snapshot_entry *entries, size_t count, uint64_t now_ns)
{
    const struct copies_file *before = copies->file;
    uint32_t known = copies->files;
    copies->file = before == copies->room[0] ? copies->room[1] : copies->room[0];
    copies->files = 0;
    if (now_ns >= copies->trusted_until_ns) { /* forget cached results: a node may have lost its disk */
        known = 0;
        copies->trusted_until_ns = now_ns + COPIES_TRUST_NS;
    }
    for (size_t i = 0; i < count && copies->files < COPIES_FILES_MAX; i++) {
        if (!entries[i].sound)
            continue;
        const struct copies_file *same = find_file(before, known, entries[i].name);
        struct copies_file *file = &copies->file[copies->files++];
        if (same) {
            *file = *same;
            continue;
        }
        memset(file, 0, sizeof *file);
        memcpy(file->name, entries[i].name, sizeof file->name);
    }
}

/** Returns the i-th node in the order in which copies are offered. */
static uint32_t nth_node(const struct copies *copies, uint32_t i)
{
    return (copies->self + i) % copies->nodes;
}

/** Returns true if the file needs more copies and the node could still accept one. */
static bool could_accept(const struct copies *copies, const struct copies_file *file, uint32_t node)
{
    return !file->gone && file->kept < copies->wanted && !file->asked[node] && !copies->node[node].of_no_use;
}

bool copies_next(const struct copies *copies, uint64_t now_ns, uint32_t *file, uint32_t *node)
{
    for (uint32_t f = 0; f < copies->files; f++) {
        const struct copies_file *entry = &copies->file[f];
        for (uint32_t i = 1; i < copies->nodes && !entry->gone && entry->kept < copies->wanted; i++) {
            uint32_t to = nth_node(copies, i);
            if (entry->asked[to] || now_ns < copies->node[to].until_ns)
                continue;
            *file = f;
            *node = to;
            return true;
        }
    }
    return false;
}

void copies_on_result(struct copies *copies, uint32_t number, uint32_t node, enum copies_outcome outcome, uint64_t now_ns)
{
    MC_ASSERT(number < copies->files && node < copies->nodes);
    struct copies_file *file = &copies->file[number];
    uint64_t rest_ns = 0;
    switch (outcome) {
    case COPIES_KEPT:
    case COPIES_UNWANTED:
        file->asked[node] = true;
        file->kept += outcome == COPIES_KEPT;
        break;
    case COPIES_SHARED:
    case COPIES_UNABLE:
        rest_ns = COPIES_TRUST_NS;
        break;
    case COPIES_FAILED:
        rest_ns = copies->node[node].rest_ns ? copies->node[node].rest_ns : COPIES_BACKOFF_MIN_NS;
        break;
    case COPIES_GONE:
        file->gone = true;
        return;
    }
    copies->node[node].of_no_use = outcome == COPIES_SHARED || outcome == COPIES_UNABLE;
    copies->node[node].until_ns = now_ns + rest_ns;
    copies->node[node].rest_ns = outcome != COPIES_FAILED ? 0 : 2 * rest_ns < COPIES_BACKOFF_MAX_NS ? 2 * rest_ns : COPIES_BACKOFF_MAX_NS;
}

uint64_t copies_next_ns(const struct copies *copies, uint64_t now_ns)
{
    uint64_t next_ns = UINT64_MAX;
    for (uint32_t f = 0; f < copies->files; f++) {
        const struct copies_file *file = &copies->file[f];
        for (uint32_t i = 1; i < copies->nodes && !file->gone && file->kept < copies->wanted; i++) {
            uint32_t to = nth_node(copies, i);
            uint64_t at_ns = copies->node[to].until_ns > now_ns ? copies->node[to].until_ns : now_ns;
            if (!file->asked[to] && at_ns < next_ns)
                next_ns = at_ns;
        }
    }
    return next_ns;
}

uint32_t copies_missing(const struct copies *copies)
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
