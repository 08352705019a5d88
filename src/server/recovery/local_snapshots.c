/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/local_snapshots.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *base_name(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash ? slash + 1 : path;
}

void local_snapshots_mark_bad(struct bad_snapshots *bad, const char *path)
{
    snprintf(bad->name[bad->count++ % BAD_SNAPSHOTS_MAX], SNAPSHOT_NAME_BYTES, "%s", base_name(path));
}

static bool is_bad(const struct bad_snapshots *bad, const char *name)
{
    for (size_t i = 0; i < bad->count && i < BAD_SNAPSHOTS_MAX; i++)
        if (strcmp(bad->name[i], name) == 0)
            return true;
    return false;
}

/** Selects the file if it is usable and was not abandoned. Otherwise stores the reason in snapshot->problem. Returns
 *  true if older files must not be tried, since this one is intact and has newer data. */
static bool try_snapshot(const struct config *config, const struct snapshot_entry *entry,
                         const struct rollback *rollback, struct local_snapshot *snapshot)
{
    struct snapshot_reader *reader;
    struct err err;
    bool same_shape = entry->segment_size == config->segment_size && entry->initial_nodes == config->nodes;
    snprintf(snapshot->path, sizeof snapshot->path, "%s/%s", config->snapshot.directory, entry->name);
    enum mcomp_status status = snapshot_reader_open_fitting(&reader, snapshot->path,
                                                            same_shape ? UINT64_MAX : config_total_bytes(config), &err);
    if (status != MCOMP_OK) {
        snprintf(snapshot->problem, sizeof snapshot->problem, "%s", err.text);
        return status == MCOMP_OUT_OF_RANGE && entry->round > rollback->round;
    }
    snapshot->identity = snapshot_reader_identity(reader);
    snapshot_reader_close(reader);
    bool chosen = rollback->file &&
                  snapshot_identity_of_copies(snapshot->identity) == snapshot_identity_of_copies(rollback->file);
    if (entry->round <= rollback->round && !chosen) {
        if (!snapshot->has_abandoned) /* report only the newest abandoned snapshot */
            snprintf(
                snapshot->problem, sizeof snapshot->problem,
                "a restore or reset has abandoned the earlier snapshots; 'mcomp snapshot restore %.150s' uses it anyway",
                entry->name);
        snapshot->has_abandoned = true;
        return false;
    }
    snapshot->round = entry->round;
    snapshot->cut_ns = entry->cut_utc_ns;
    snapshot->node_count = same_shape ? entry->nodes : 0;
    return true;
}

enum mcomp_status local_snapshots_check_nodes(const struct config *config, const struct local_snapshot *snapshot,
                                              uint32_t node_count, struct err *err)
{
    uint32_t listed = config_listed_nodes(config);
    if (snapshot->node_count <= node_count)
        return MCOMP_OK;
    if (snapshot->node_count <= listed)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the newest snapshot has %" PRIu32 " nodes, and node %" PRIu32
                       " has not joined: start it, or give up "
                       "the newer data with 'mcomp snapshot restore' of an older snapshot",
                       snapshot->node_count, node_count);
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "the newest snapshot has %" PRIu32 " nodes, and mcomp.cfg has no added_node %" PRIu32
                   ": add it and start "
                   "that node, or give up the newer data with 'mcomp snapshot restore' of an older snapshot",
                   snapshot->node_count, listed);
}

/** Finds the oldest snapshot that has data of `node`, in the grid's current shape. */
static void find_history(const struct config *config, uint32_t node, const struct snapshot_entry *entries, size_t count,
                         struct local_snapshot *snapshot)
{
    snapshot->history_ns = snapshot->history_round = 0;
    for (size_t i = 0; i < count; i++) { /* sorted by round, newest first */
        if (!entries[i].sound || entries[i].segment_size != config->segment_size ||
            entries[i].initial_nodes != config->nodes || entries[i].nodes <= node)
            continue;
        snapshot->history_ns = entries[i].cut_utc_ns;
        snapshot->history_round = entries[i].round;
    }
}

void local_snapshots_find_added(const struct config *config, uint32_t node, struct local_snapshot *snapshot)
{
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored; /* local_snapshots_find() reports it */
    if (node < config->nodes ||
        snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return;
    find_history(config, node, entries, count, snapshot);
    free(entries);
}

void local_snapshots_find(const struct config *config, const struct bad_snapshots *bad, const struct rollback *rollback,
                          struct local_snapshot *snapshot)
{
    struct snapshot_entry *entries;
    size_t count;
    struct err err;
    *snapshot = (struct local_snapshot){0};
    if (snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &err) != MCOMP_OK) {
        snprintf(snapshot->problem, sizeof snapshot->problem, "%s", err.text);
        return;
    }
    find_history(config, 0, entries, count, snapshot);
    size_t damaged = 0;
    while (damaged < count && !entries[damaged].sound)
        damaged++;
    /* damaged files do not reveal the grid's shape, but they prove that it had data */
    if (count > 0 && damaged == count) {
        snapshot->history_ns = entries[count - 1].cut_utc_ns;
        snapshot->history_round = entries[count - 1].round;
    }
    for (size_t i = 0; i < count; i++) {
        const char *name = is_bad(bad, entries[i].base) ? entries[i].base : entries[i].name;
        if (is_bad(bad, name))
            snprintf(snapshot->problem, sizeof snapshot->problem, "%s is damaged ('mcomp snapshot verify' tells where)",
                     name);
        else if (!entries[i].sound)
            snprintf(snapshot->problem, sizeof snapshot->problem, "%.150s: %.300s", entries[i].name,
                     entries[i].problem);
        else if (try_snapshot(config, &entries[i], rollback, snapshot))
            break;
    }
    if (!snapshot->round) {
        snapshot->path[0] = 0;
        snapshot->identity = 0;
    }
    free(entries);
}
