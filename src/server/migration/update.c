/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/update.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "core/regions/entry_copy.h"

#define COMPARE_BITS 32u /* in failed_compares */

enum mcomp_status migration_fail(struct migration_context *context, enum mcomp_status code, const char *format, ...)
{
    struct err err = {.code = code};
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(err.text, sizeof err.text, format, arguments);
    va_end(arguments);
    return region_set_error(&context->call, &err);
}

void update_begin(struct update *update, struct migration_context *context)
{
    *update = (struct update){.context = context};
    update->status = mcomp_txn_begin(context->call.grid, &update->txn, context->call.error);
}

uint32_t update_compare(struct update *update, uint64_t address, const void *expected, size_t length)
{
    if (update->status == MCOMP_OK)
        update->status = mcomp_txn_compare(update->txn, address, expected, length, update->context->call.error);
    uint32_t index = update->compares++;
    return index < COMPARE_BITS ? UINT32_C(1) << index : 0;
}

void update_write(struct update *update, uint64_t address, const void *data, size_t length)
{
    if (update->status == MCOMP_OK)
        update->status = mcomp_txn_write(update->txn, address, data, length, update->context->call.error);
}

uint32_t update_directory(struct update *update, const struct region_entry *entries, size_t count)
{
    const struct region_directory *directory = &update->context->directory;
    struct region_header header = directory->header;
    update->entries = calloc(count, REGION_ENTRY_BYTES);
    update->lengths = malloc(count * sizeof *update->lengths);
    if (!update->entries || !update->lengths)
        update->status = migration_fail(update->context, MCOMP_UNAVAILABLE, "the node is out of memory");
    for (size_t i = 0; update->entries && i < count; i++) {
        const struct region_entry *entry = &entries[i];
        header.used = entry->slot < header.used ? header.used : entry->slot + 1;
        header.next_id = entry->info.id < header.next_id ? header.next_id : entry->info.id + 1;
        if (entry->state != REGION_FREE)
            region_entry_encode(entry, update->entries + i * REGION_ENTRY_BYTES);
        update_write(update, region_entry_address(directory->grid_bytes, entry->slot),
                     update->entries + i * REGION_ENTRY_BYTES, REGION_ENTRY_BYTES);
    }
    header.generation++;
    region_header_encode(&directory->header, update->directory_before);
    region_header_encode(&header, update->directory_after);
    update_write(update, region_header_address(directory->grid_bytes), update->directory_after, REGION_HEADER_BYTES);
    return update_compare(update, region_header_address(directory->grid_bytes), update->directory_before,
                          REGION_HEADER_BYTES);
}

void update_entry_copy(struct update *update, const struct region_entry *entries, size_t index)
{
    const struct mcomp_region_info *info = &entries[index].info;
    if (!update->entries || !update->lengths)
        return;
    update->lengths[index] = (struct stored_length){info->address, info->bytes};
    update_write(update, info->address + REGION_ENTRY_COPY_AT, update->entries + index * REGION_ENTRY_BYTES,
                 REGION_ENTRY_BYTES);
    update_write(update, info->address + STORED_LENGTH_AT, &update->lengths[index], sizeof *update->lengths);
}

enum mcomp_status update_commit(struct update *update)
{
    const struct region_call *call = &update->context->call;
    struct mcomp_txn_result result = {0};
    if (update->status == MCOMP_OK)
        update->status = mcomp_txn_commit(update->txn, call->timeout_ms, &result, call->error);
    for (uint32_t i = 0; result.outcome == MCOMP_TXN_COMPARE_FAILED && i < update->compares && i < COMPARE_BITS; i++)
        if (mcomp_txn_compare_found(update->txn, i, NULL) == MCOMP_TXN_DIFFERED)
            update->failed_compares |= UINT32_C(1) << i;
    mcomp_txn_end(update->txn);
    free(update->entries);
    free(update->lengths);
    /* Callers take RESOURCE_EXHAUSTED for a lack of space in the grid, but here it means that a node is overloaded. */
    if (update->status == MCOMP_RESOURCE_EXHAUSTED)
        update->status = call->error->status = MCOMP_UNAVAILABLE;
    return update->status;
}
