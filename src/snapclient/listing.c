/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/listing.h"

#include <stdlib.h>
#include <string.h>

#include "config/addresses.h"

/** Names start with the round's number at a fixed width, so they sort by age. */
static int newest_first(const void *left, const void *right)
{
    const struct file_copy *a = left, *b = right;
    int order = strcmp(b->file->name, a->file->name);
    if (order != 0)
        return order;
    if (!a->file->header != !b->file->header)
        return a->file->header ? -1 : 1;
    return a->node < b->node ? -1 : a->node > b->node;
}

struct file_copy *listing_merge(const struct node_query *listed, uint32_t nodes, size_t *count)
{
    size_t total = 0;
    *count = 0;
    for (uint32_t i = 0; i < nodes; i++)
        total += listed[i].response ? listed[i].response->list->n_file : 0;
    struct file_copy *copies = calloc(total + 1, sizeof *copies);
    if (!copies)
        return NULL;
    for (uint32_t i = 0; i < nodes; i++)
        for (size_t j = 0; listed[i].response && j < listed[i].response->list->n_file; j++)
            copies[(*count)++] = (struct file_copy){.file = listed[i].response->list->file[j], .node = i};
    qsort(copies, total, sizeof *copies, newest_first);
    return copies;
}

static const char *get_home_host(const struct config *config, uint32_t node)
{
    return config_addresses(config, node)->snapshot_address.host;
}

/** Returns the first node whose home is the machine of this node's second process, or else the node itself. */
static uint32_t find_host_node(const struct config *config, uint32_t node)
{
    const char *host = config_addresses(config, node)->second_snapshot_address.host;
    for (uint32_t i = 0; i < config_node_count(config) && strcmp(get_home_host(config, node), host) != 0; i++)
        if (strcmp(get_home_host(config, i), host) == 0)
            return i;
    return node;
}

struct file_copy *listing_merge_processes(const struct node_query *listed, const struct config *config, size_t *count)
{
    uint32_t nodes = config_node_count(config);
    size_t total;
    struct file_copy *copies = listing_merge(listed, 2 * nodes, &total);
    *count = 0;
    if (!copies)
        return NULL;
    for (struct file_copy *copy = copies; copy < copies + total; copy++)
        copy->node =
            listed[copy->node].exchange.second ? find_host_node(config, copy->node % nodes) : copy->node % nodes;
    qsort(copies, total, sizeof *copies, newest_first);
    for (size_t i = 0; i < total; i++)
        if (*count == 0 || newest_first(&copies[*count - 1], &copies[i]) != 0)
            copies[(*count)++] = copies[i];
    return copies;
}

const ListedFile *listing_find(ListedFile *const *files, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp(files[i]->name, name) == 0)
            return files[i];
    return NULL;
}

/** Returns true if an intact copy has the label, or is the label's file. Either is enough, because the processes learn
 *  of a new or moved label one after another. Sets lost->is_damaged. */
static bool has_intact_copy(const struct node_query *listed, uint32_t processes, struct lost_label *lost)
{
    for (uint32_t i = 0; i < processes; i++)
        for (size_t j = 0; listed[i].response && j < listed[i].response->list->n_file; j++) {
            const ListedFile *file = listed[i].response->list->file[j];
            bool matches = strcmp(file->name, lost->file) == 0;
            for (size_t k = 0; k < file->n_label && !matches; k++)
                matches = strcmp(file->label[k], lost->label) == 0;
            if (matches && file->header)
                return true;
            lost->is_damaged |= matches;
        }
    return false;
}

/** Appends the file's labels to `labels`, except those that are already there. */
static void add_new_labels(const ListedFile *file, struct lost_label *labels, size_t *count)
{
    for (size_t i = 0; i < file->n_label; i++) {
        size_t at = 0;
        while (at < *count && strcmp(labels[at].label, file->label[i]) != 0)
            at++;
        if (at == *count)
            labels[(*count)++] = (struct lost_label){.label = file->label[i], .file = file->name};
    }
}

/** Returns a process's files and then its missing ones by a common index, or NULL after the last. */
static const ListedFile *get_entry(const struct node_query *listed, size_t index)
{
    const Mcomp__Snapshot__V1__ListResult *list = listed->response ? listed->response->list : NULL;
    if (!list || index >= list->n_file + list->n_missing)
        return NULL;
    return index < list->n_file ? list->file[index] : list->missing[index - list->n_file];
}

struct lost_label *listing_find_lost_labels(const struct node_query *listed, uint32_t processes, size_t *count)
{
    const ListedFile *file;
    size_t capacity = 0, suspects = 0;
    *count = 0;
    for (uint32_t i = 0; i < processes; i++)
        for (size_t j = 0; (file = get_entry(&listed[i], j)); j++)
            capacity += file->n_label;
    struct lost_label *lost = calloc(capacity + 1, sizeof *lost);
    if (!lost)
        return NULL;
    for (uint32_t i = 0; i < processes; i++)
        for (size_t j = 0; (file = get_entry(&listed[i], j)); j++)
            if (!file->header)
                add_new_labels(file, lost, &suspects);
    for (size_t i = 0; i < suspects; i++)
        if (!has_intact_copy(listed, processes, &lost[i]))
            lost[(*count)++] = lost[i];
    return lost;
}

uint32_t listing_count_machines(const struct config *config, const uint32_t *nodes, size_t count)
{
    uint32_t machines = 0;
    for (size_t i = 0; i < count; i++) {
        size_t first = 0;
        while (strcmp(get_home_host(config, nodes[first]), get_home_host(config, nodes[i])) != 0)
            first++;
        machines += first == i;
    }
    return config->snapshot.shared ? 1 : machines;
}

uint64_t listing_file_bytes(struct exchange *exchange, const char *name, uint64_t timeout_ns)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    exchange_response *response = NULL;
    struct err ignored;
    uint64_t bytes = 0;
    if (exchange_ask(exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, exchange_deadline(timeout_ns),
                     &response, &ignored) != MCOMP_OK)
        return 0;
    for (size_t i = 0; i < response->list->n_file; i++)
        if (strcmp(response->list->file[i]->name, name) == 0)
            bytes = response->list->file[i]->bytes;
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    return bytes;
}
