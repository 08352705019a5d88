/* SPDX-License-Identifier: Apache-2.0 */
/** Sends event log read requests. Appends are steps; see dict_request.c. */
#include <stdlib.h>

#include "client/call.h"
#include "client/structures/dict_operation.h"

/** Copies a read result into one allocation. Leaves *page NULL if out of memory. */
static bool handle_page(const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__LogReadResult *result = response->log_read;
    struct log_page **page = query->arg;
    size_t bytes = sizeof **page + result->n_entries * sizeof *(*page)->entries;
    for (size_t i = 0; i < result->n_entries; i++)
        bytes += dict_value_from_message(result->entries[i]->value).bytes + 1;
    *page = malloc(bytes);
    if (!*page)
        return true;
    (*page)->after_time_ms = result->after_time_ms;
    (*page)->count = result->n_entries;
    char *at = (char *)&(*page)->entries[result->n_entries];
    for (size_t i = 0; i < result->n_entries; i++) {
        const Mcomp__V1__LogEntry *entry = result->entries[i];
        const struct wire_value value = dict_value_from_message(entry->value);
        struct mcomp_log_entry *to = &(*page)->entries[i];
        *to = (struct mcomp_log_entry){.number = entry->number, .time_ms = entry->time_ms};
        dict_copy_value_to_buffer(&to->value, &value, &at);
    }
    return true;
}

enum mcomp_status log_read_page(struct mcomp *grid, const struct wire_part *part, struct log_position after, uint32_t wait_ms, struct log_page **page,
                                uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__LogRead read = MCOMP__V1__LOG_READ__INIT;
    Mcomp__V1__Part message = dict_part_to_message(part);
    read.part = &message;
    read.after = after.number;
    read.after_time_ms = after.time_ms;
    read.wait_ms = wait_ms;
    *page = NULL;
    enum mcomp_status status = call_node(grid, WIRE_OP_LOG_READ, split_node(&grid->segment, part->address), &read, handle_page, page, timeout_ms, error);
    return status == MCOMP_OK && !*page ? error_memory(error) : status;
}
