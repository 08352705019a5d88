/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/listing.h"

#include <stdlib.h>
#include <string.h>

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
