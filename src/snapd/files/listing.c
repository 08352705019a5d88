/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/files/listing.h"

#include <stdio.h>
#include <stdlib.h>

#include "snapclient/listing.h"
#include "snapd/exchange.h"
#include "snapd/files/files.h"
#include "snapd/files/outdated.h"
#include "snapd/labels/store.h"
#include "snapd/past/pull.h"
#include "storage/snapshot/file.h"

void listing_fill_header(Mcomp__Snapshot__V1__Header *header, const struct snapshot_entry *entry, const char *grid)
{
    mcomp__snapshot__v1__header__init(header);
    header->grid = (char *)grid;
    header->round = entry->round;
    header->cut_utc_ns = entry->cut_utc_ns;
    header->segment_size = entry->segment_size;
    header->nodes = entry->nodes;
    header->initial_nodes = entry->initial_nodes == entry->nodes ? 0 : entry->initial_nodes;
    header->duration_ns = entry->duration_ns;
    header->longest_pause_ns = entry->longest_pause_ns;
    header->pages_stored = entry->pages_stored;
    header->page_bytes = SNAPSHOT_PAGE_BYTES;
    header->chunk_bytes = SNAPSHOT_CHUNK_BYTES;
}

static void fill_file(Mcomp__Snapshot__V1__ListResult__File *file, Mcomp__Snapshot__V1__Header *header, struct snapshot_entry *entry, const char *grid)
{
    mcomp__snapshot__v1__list_result__file__init(file);
    file->name = entry->name;
    file->bytes = entry->sound ? entry->merged_bytes : entry->bytes;
    file->differential_bytes = entry->base[0] ? entry->bytes : 0;
    file->base_name = entry->base;
    file->requested = entry->user[0] != 0;
    if (!snapshot_entry_is_intact(entry)) {
        file->problem = entry->problem;
        return;
    }
    listing_fill_header(header, entry, grid);
    file->header = header;
}

struct listed {
    Mcomp__Snapshot__V1__ListResult__File file;
    Mcomp__Snapshot__V1__Header header;
};

/** Gives the file its labels, and stores their pointers from `next` on. Returns the first unused element. */
static char **add_labels(Mcomp__Snapshot__V1__ListResult__File *file, const struct label_table *labels, const char *user, char **next)
{
    file->label = next;
    for (size_t i = 0; i < labels->count; i++) {
        const struct label *label = &labels->label[i];
        const char *name = label_name_for(label, user);
        if (name && strcmp(label->file, file->name) == 0)
            file->label[file->n_label++] = (char *)name;
    }
    return next + file->n_label;
}

/** Returns File.copy_id. As in a Copy request, the inode and the modification time identify a copy. */
static uint64_t get_copy_id(const char *directory, const char *name)
{
    char path[FILES_PATH_BYTES];
    struct stat st;
    snprintf(path, sizeof path, "%s/%s", directory, name);
    if (!snapshot_stat(path, &st))
        return 0;
    return st.st_ino * UINT64_C(0x9e3779b97f4a7c15) + (uint64_t)st.st_mtim.tv_sec * 1000000000u + (uint64_t)st.st_mtim.tv_nsec;
}

/** Adds the user's labels without a file to list->missing. `listed` and `names` must have space for one element for each. */
static void add_missing(Mcomp__Snapshot__V1__ListResult *list, const struct label_table *labels, const char *user, struct listed *listed, char **names)
{
    for (size_t i = 0; i < labels->count; i++) {
        const struct label *label = &labels->label[i];
        const char *name = label->file[0] ? label_name_for(label, user) : NULL;
        if (!name || listing_find(list->file, list->n_file, label->file))
            continue;
        Mcomp__Snapshot__V1__ListResult__File *file = &listed[list->n_missing].file;
        mcomp__snapshot__v1__list_result__file__init(file);
        file->name = (char *)label->file;
        file->label = &names[list->n_missing];
        file->label[file->n_label++] = (char *)name;
        list->missing[list->n_missing++] = file;
    }
}

/** Drops the oldest entries without a label, until at most LISTING_FILES_MAX are left. Returns their number. */
static size_t limit_entries(struct snapshot_entry *entries, size_t count, const struct label_table *labels)
{
    for (size_t i = count; count > LISTING_FILES_MAX && i-- > 0;)
        if (!label_table_has_file(labels, entries[i].name))
            memmove(&entries[i], &entries[i + 1], (--count - i) * sizeof *entries);
    return count;
}

/** NULL: out of memory. */
static struct outgoing *make_list(uint64_t id, struct snapshot_entry *entries, size_t count, struct snapd *snapd, const char *user)
{
    struct label_table labels;
    struct err problem;
    Mcomp__Snapshot__V1__ListResult list = MCOMP__SNAPSHOT__V1__LIST_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    Mcomp__Snapshot__V1__Verification verified;
    char verified_name[SNAPSHOT_NAME_BYTES];
    list.verified = board_get_verified(&snapd->board, &verified, verified_name);
    if (label_store_read(snapd->labels, &labels, &problem) != MCOMP_OK)
        list.label_problem = problem.text;
    count = limit_entries(entries, count, &labels);
    struct listed *listed = calloc(count + labels.count + 1, sizeof *listed);
    list.file = calloc(count + labels.count + 1, sizeof *list.file);
    char **names = calloc(labels.count + 1, sizeof *names), **next_name = names;
    struct outgoing *out = NULL;
    if (listed && list.file && names) {
        const struct abandoned_rounds abandoned = outdated_find_abandoned(snapd, entries, count);
        for (size_t i = 0; i < count; i++) {
            fill_file(&listed[i].file, &listed[i].header, &entries[i], snapd->config->grid);
            listed[i].file.abandoned = outdated_is_abandoned(abandoned, entries[i].round);
            next_name = add_labels(&listed[i].file, &labels, user, next_name);
            if (listed[i].file.n_label > 0)
                listed[i].file.copy_id = get_copy_id(snapd->config->snapshot.directory, entries[i].name);
            list.file[i] = &listed[i].file;
        }
        list.n_file = count;
        list.missing = list.file + count;
        add_missing(&list, &labels, user, listed + count, next_name);
        list.past_since_ns = past_earliest_time_ns(snapd);
        list.unbroken_since_ns = past_unbroken_time_ns(snapd);
        response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST;
        response.list = &list;
        out = exchange_result(id, &response);
    }
    free(names);
    label_table_free(&labels);
    free(list.file);
    free(listed);
    return out;
}

struct outgoing *listing_answer(struct snapd *snapd, uint64_t id, const char *user)
{
    const struct config *config = snapd->config;
    struct snapshot_entry *entries = NULL;
    size_t count = 0;
    struct err err;
    if (snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &err) != MCOMP_OK)
        return exchange_answer(id, exchange_status_of_work(err.code), err.text);
    struct outgoing *out = make_list(id, entries, count, snapd, user);
    free(entries);
    return out;
}
