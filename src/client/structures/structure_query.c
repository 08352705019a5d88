/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/structure_query.h"

#include "client/call.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"

/** Sets the query's part, and returns its node. */
static uint32_t locate_query(struct mcomp_dict *dict, const struct structure_query *query)
{
    const struct wire_part part = location_part_for_hash(&dict->location, query->hash);
    *query->part = dict_part_to_message(&part);
    return split_node(&dict->grid->segment, part.address);
}

bool structure_query_is_stale(struct mcomp_dict *dict, const struct structure_query *query, enum mcomp_status status)
{
    if (status == MCOMP_NOT_FOUND)
        location_mark_stale(&dict->location,
                            &(struct wire_part){query->part->address, query->part->length, query->part->id}, false);
    return status == MCOMP_NOT_FOUND;
}

enum mcomp_status structure_query_submit(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                         const struct structure_query *query, struct query *storage,
                                         uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                         struct mcomp_error *error)
{
    struct submission submission = {.kind = query->kind, .node = locate_query(dict, query), .query = storage};
    *storage = query_create(query->kind, query->message, query->take, query->arg);
    return submit_async(queue, &submission, timeout_ms, callback, arg, error);
}

enum mcomp_status structure_query(struct mcomp_dict *dict, const struct structure_query *query, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    struct open_part_args args = {0};
    for (;;) {
        enum mcomp_status status = call_node(dict->grid, query->kind, locate_query(dict, query), query->message,
                                             query->take, query->arg, region_io_remaining_ms(deadline_ns), error);
        if (!structure_query_is_stale(dict, query, status))
            return status;
        status = region_io_check_retry(deadline_ns, STRUCTURE_KEPT_MOVING, error);
        if (status == MCOMP_OK)
            status = structure_locate(dict, &args, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_OK)
            return status;
    }
}
