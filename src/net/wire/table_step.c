/* SPDX-License-Identifier: Apache-2.0 */
/** Decodes a TableStep without copying its values, which are nearly all of the request. Generated code decodes the
 *  fields before them. */
#include "net/wire/txn_fields.h"

/** Returns the message, or NULL if it is malformed or does not fit into the arena. */
static void *unpack(const ProtobufCMessageDescriptor *type, struct field_cursor in, struct arena *arena)
{
    return protobuf_c_message_unpack(type, &arena->allocator, (size_t)(in.end - in.at), in.at);
}

/** Shortens a TableChange to the fields before its values. Returns false unless the values are its last field. */
static bool cut_values(struct field_cursor *change, struct field_cursor *values)
{
    struct field_cursor in = *change, ids;
    uint64_t skipped;
    if (!take_bytes(&in, TAG_BYTES_1, &ids) || !take_varint(&in, TAG_VARINT_2, &skipped) ||
        !decode_fixed64(&in, TAG_FIXED64(3), &skipped) || !take_varint(&in, TAG_VARINT_4, &skipped) ||
        !cursor_is_at(&in, TAG_BYTES_5))
        return false;
    change->end = in.at++;
    return cursor_bytes(&in, values) && in.at == in.end && values->at < values->end;
}

Mcomp__V1__Request *table_step_decode(const struct wire_request *envelope, struct field_cursor in, struct arena *arena)
{
    struct field_cursor id = {0}, change = {0}, values;
    bool has_id = cursor_is_at(&in, TAG_BYTES_1);
    if (!take_bytes(&in, TAG_BYTES_1, &id) || !take_bytes(&in, TAG_BYTES_2, &change) || in.at != in.end ||
        !cut_values(&change, &values))
        return NULL;
    Mcomp__V1__Request *full = arena_alloc(arena, sizeof *full);
    Mcomp__V1__TableStep *step = arena_alloc(arena, sizeof *step);
    if (!full || !step)
        return NULL;

    /* This memory limit is lower than the generated decoder's. A request that exceeds it falls back to that decoder,
     * so both decoders accept the same requests. */
    arena_limit(arena, (size_t)(change.end - change.at) + WIRE_DECODED_EXTRA_BYTES / 2);
    mcomp__v1__table_step__init(step);
    step->id = has_id ? unpack(&mcomp__v1__transaction_id__descriptor, id, arena) : NULL;
    step->change = unpack(&mcomp__v1__table_change__descriptor, change, arena);
    arena_limit(arena, SIZE_MAX);
    if (!step->change || (has_id && !step->id))
        return NULL;
    step->change->values = (ProtobufCBinaryData){(size_t)(values.end - values.at), (uint8_t *)values.at};

    mcomp__v1__request__init(full);
    full->id = envelope->id;
    full->timeout_ms = envelope->timeout_ms;
    full->region_epoch = envelope->region_epoch;
    full->op_case = MCOMP__V1__REQUEST__OP_TABLE_STEP;
    full->table_step = step;
    return full;
}
