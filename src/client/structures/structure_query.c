/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/structure_query.h"

#include "client/call.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"

enum mcomp_status structure_query(struct mcomp_dict *dict, const struct structure_query *query, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    struct open_part_args args = {0};
    for (;;) {
        const struct wire_part part = location_part_for_hash(&dict->location, query->hash);
        *query->part = dict_part_to_message(&part);
        enum mcomp_status status = call_node(dict->grid, query->kind, split_node(&dict->grid->segment, part.address), query->message, query->take, query->arg,
                                             region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_NOT_FOUND)
            return status;
        location_mark_stale(&dict->location, &part, false);
        status = structure_locate(dict, &args, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_OK)
            return status;
    }
}
