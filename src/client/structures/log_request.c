/* SPDX-License-Identifier: Apache-2.0 */
/** Builds event log read requests. Appends are steps; see dict_request.c. */
#include <stdlib.h>

#include "client/structures/dict_operation.h"
#include "client/structures/structure_query.h"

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

void log_query_init(struct log_query *read, struct log_position after, uint32_t max_entries, uint32_t wait_ms)
{
    *read = (struct log_query){.query = {WIRE_OP_LOG_READ, &read->message, &read->part, 0, handle_page, &read->page},
                               .message = MCOMP__V1__LOG_READ__INIT};
    read->message.part = &read->part;
    read->message.after = after.number;
    read->message.after_time_ms = after.time_ms;
    read->message.most = max_entries;
    read->message.wait_ms = wait_ms;
}
