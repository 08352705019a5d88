/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/long_value/long_value_reply.h"

#include "server/conn/buffers.h"
#include "server/conn/tenants.h"
#include "server/request/request.h"
#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_step.h"

enum segment_outcome long_reply_reserve_values(const struct executor *executor, struct reply *reply, uint64_t bytes,
                                               struct err *err)
{
    if (!executor->may_sleep && (uint64_t)(reply->limit - reply->at) < bytes && reply->spare_bytes &&
        !buffers_are_full(executor->node->buffers, &reply->caller->tenant->buffered)) {
        reply->limit += reply->spare_bytes;
        reply->spare_bytes = 0;
    }
    return long_reply_reserve(reply, bytes, err);
}

struct wire_dict_entry long_value_describe(const struct dictionary_value *value)
{
    const struct dict_entry *entry = &value->entry;
    return (struct wire_dict_entry){(enum wire_value_type)(entry->value.type & ~DICT_LONG),
                                    long_value_ref(&entry->value).bytes, NULL, entry->version,
                                    dict_entry_left_ms(entry, value->time.now_us)};
}

uint8_t *long_value_put_entry(const struct executor *executor, const struct structure_ref *structure, const void *key,
                              uint32_t key_bytes, const struct dictionary_value *value, uint8_t *out)
{
    const struct dict_long_ref ref = long_value_ref(&value->entry.value);
    const struct wire_dict_entry found = long_value_describe(value);
    struct err ignored;
    bool is_complete;
    uint8_t *gap, *end = wire_put_long_entry(out, &found, &gap);
    enum segment_outcome outcome =
        long_value_load(executor, structure, key, key_bytes, &ref, gap, &is_complete, &ignored);
    return outcome == SEGMENT_DONE && is_complete ? end : NULL;
}
