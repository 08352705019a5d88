/* SPDX-License-Identifier: Apache-2.0 */
#include "net/wire/long_entry.h"

#include "net/wire/txn_fields.h"

/** Returns the encoded size of a length-delimited field whose tag has one byte. */
static size_t nested_size(size_t bytes)
{
    return 1 + varint_size(bytes) + bytes;
}

static size_t entry_size(const struct wire_dict_entry *found)
{
    return nested_size(nested_size(found->bytes)) + field_size(found->version) + field_size(found->left_ms);
}

uint8_t *wire_put_long_entry(uint8_t *out, const struct wire_dict_entry *found, uint8_t **gap)
{
    out = length_put(length_put(out, TAG_BYTES_1, entry_size(found)), TAG_BYTES_2, nested_size(found->bytes));
    *gap = length_put(out, (uint8_t)WIRE_TAG_BYTES((unsigned)found->type), found->bytes);
    return field_put(field_put(*gap + found->bytes, TAG_VARINT_3, found->version), TAG_VARINT_4, found->left_ms);
}

uint8_t *wire_begin_long_get(uint8_t *out, uint64_t id, const struct wire_dict_entry *found)
{
    size_t result = nested_size(entry_size(found));
    out = varint_put(out, field_size(id) + field_size(STATUS_OK_ON_WIRE) + 1 + nested_size(result));
    out = field_put(field_put(out, TAG_ID, id), TAG_STATUS, STATUS_OK_ON_WIRE);
    *out = TAG_DICT_GET_LOW;
    return length_put(out + 1, TAG_DICT_GET_HIGH, result);
}
