/* SPDX-License-Identifier: Apache-2.0 */
#include "base/text.h"
#include "net/wire/fields.h"

enum wire_frame wire_frame_peek_long(const uint8_t *bytes, size_t available, uint64_t limit, size_t *header, uint64_t *body)
{
    *header = 0;
    *body = 0;
    uint64_t length;
    int cut = 0;
    const uint8_t *at = available >= 2 && bytes[0] >= 0x80 && bytes[1] < 0x80 ? fields_long_varint(bytes, bytes + 2, &length)
                                                                              : varint_get(bytes, bytes + available, &length, &cut);
    if (!at)
        return cut ? WIRE_FRAME_PART : WIRE_FRAME_BAD;
    *body = length;
    if (length > limit)
        return WIRE_FRAME_BAD;
    *header = (size_t)(at - bytes);
    return available - *header >= length ? WIRE_FRAME_WHOLE : WIRE_FRAME_PART;
}

const uint8_t *fields_long_varint(const uint8_t *at, const uint8_t *end, uint64_t *value)
{
    int cut;
    if (end - at >= 2 && at[1] < 0x80) { /* the end of a message is often a number of two or three bytes */
        *value = (uint64_t)at[1] << 7 | (at[0] & 0x7fu);
        return at + 2;
    }
    if (end - at >= 3 && at[2] < 0x80) {
        *value = (uint64_t)at[2] << 14 | (uint64_t)(at[1] & 0x7fu) << 7 | (at[0] & 0x7fu);
        return at + 3;
    }
    return varint_get(at, end, value, &cut);
}

/** Can a message of this type have a text, itself or in a message within it? */
static bool may_have_text(const ProtobufCMessageDescriptor *type)
{
    for (unsigned i = 0; i < type->n_fields; i++)
        if (type->fields[i].type == PROTOBUF_C_TYPE_STRING || type->fields[i].type == PROTOBUF_C_TYPE_MESSAGE)
            return true;
    return false;
}

/** Make all texts of a packed message UTF-8: names and reasons come from anywhere, and protobuf's other libraries refuse the whole message for one byte.
 *  The message was packed here, and is well formed. */
static void clean_texts(const ProtobufCMessageDescriptor *type, uint8_t *at, const uint8_t *end)
{
    const ProtobufCMessageDescriptor *plain = NULL; /* without text: there may be a thousand of them, one behind the other */
    while (at < end) {
        uint64_t tag, length;
        int cut;
        at += varint_get(at, end, &tag, &cut) - at;
        unsigned wire_type = tag & 7;
        if (wire_type == 1 || wire_type == 5) {
            at += wire_type == 1 ? 8 : 4;
            continue;
        }
        at += varint_get(at, end, &length, &cut) - at;
        if (wire_type == 0)
            continue;
        const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field(type, (unsigned)(tag >> 3));
        const ProtobufCMessageDescriptor *inner = field && field->type == PROTOBUF_C_TYPE_MESSAGE ? field->descriptor : NULL;
        if (field && field->type == PROTOBUF_C_TYPE_STRING) /* NULL: a message that was decoded keeps what it did not know */
            text_make_utf8((char *)at, length);
        else if (inner && inner != plain && may_have_text(inner))
            clean_texts(inner, at, at + length);
        else if (inner)
            plain = inner;
        at += length;
    }
}

size_t wire_message_frame_bytes(const ProtobufCMessage *message)
{
    size_t bytes = protobuf_c_message_get_packed_size(message);
    return varint_size(bytes) + bytes;
}

uint8_t *wire_put_message(uint8_t *out, const ProtobufCMessage *message)
{
    return wire_put_message_within(out, SIZE_MAX, message);
}

uint8_t *wire_put_message_within(uint8_t *out, size_t room, const ProtobufCMessage *message)
{
    size_t bytes = protobuf_c_message_get_packed_size(message);
    MC_ASSERT(bytes <= room && varint_size(bytes) <= room - bytes);
    out = varint_put(out, bytes);
    uint8_t *end = out + protobuf_c_message_pack(message, out);
    clean_texts(message->descriptor, out, end);
    return end;
}

enum mcomp_status wire_status_get(uint64_t number)
{
    if (number == 0 || number > (uint64_t)MCOMP_WRONG_NODE + 1)
        return MCOMP_UNKNOWN;
    return (enum mcomp_status)(number - 1);
}
