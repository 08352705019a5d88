/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/decode.h"

#include <inttypes.h>
#include <string.h>

#include "base/text.h"
#include "base/varint.h"

#define DEPTH_MAX 16u
#define FIELD_NUMBER_MAX ((1u << 29) - 1)

struct decoder {
    const ProtobufCAllocator *allocator;
    struct err *err;
    uint32_t fields;
    unsigned depth;
};

/** A field of a message that is being decoded. */
struct target {
    ProtobufCMessage *message;
    const ProtobufCFieldDescriptor *field;
};

static enum mcomp_status decode_fields(struct decoder *decoder, ProtobufCMessage *message, struct varint_cursor in);

static enum mcomp_status report_malformed(const struct decoder *decoder, const ProtobufCMessage *message)
{
    return err_set(decoder->err, MCOMP_INTERNAL,
                   "the request is not a valid %s: generate the client from the server's .proto file",
                   message->descriptor->name);
}

static enum mcomp_status report_invalid(const struct decoder *decoder, struct target target, const char *problem)
{
    return err_set(decoder->err, MCOMP_INVALID_ARGUMENT, "%s.%s %s", target.message->descriptor->short_name,
                   target.field->name, problem);
}

static void *allocate(const struct decoder *decoder, size_t bytes)
{
    void *memory = decoder->allocator->alloc(decoder->allocator->allocator_data, bytes);
    if (!memory)
        err_set(decoder->err, MCOMP_RESOURCE_EXHAUSTED,
                "the gateway has no memory left for this request: send less at a time, or raise server.max_buffers");
    return memory;
}

static ProtobufCMessage *create_message(const struct decoder *decoder, const ProtobufCMessageDescriptor *descriptor)
{
    ProtobufCMessage *message = allocate(decoder, descriptor->sizeof_message);
    if (message) { /* all defaults of proto3 are zero */
        memset(message, 0, descriptor->sizeof_message);
        message->descriptor = descriptor;
    }
    return message;
}

/* ---- storage of fields ---- */

static size_t member_bytes(ProtobufCType type)
{
    switch (type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        return sizeof(ProtobufCMessage *);
    case PROTOBUF_C_TYPE_BYTES:
        return sizeof(ProtobufCBinaryData);
    case PROTOBUF_C_TYPE_INT64:
    case PROTOBUF_C_TYPE_SINT64:
    case PROTOBUF_C_TYPE_DOUBLE:
        return sizeof(uint64_t);
    default:
        return sizeof(uint32_t);
    }
}

/** Appends a zeroed element to a repeated field, whose capacity is always a power of two. Returns NULL if there is no
 *  memory. */
static void *append_element(const struct decoder *decoder, void *member, size_t *count, size_t bytes)
{
    uint8_t *elements;
    memcpy(&elements, member, sizeof elements);
    if ((*count & (*count - 1)) == 0) {
        uint8_t *grown = allocate(decoder, (*count ? 2 * *count : 1) * bytes);
        if (!grown)
            return NULL;
        elements = *count ? memcpy(grown, elements, *count * bytes) : grown;
        memcpy(member, &elements, sizeof elements);
    }
    return memset(elements + (*count)++ * bytes, 0, bytes);
}

/** Returns where to store the next value of a field, or NULL if there is no memory. It holds the field's previous
 *  value, or zeros. */
static void *select_member(const struct decoder *decoder, struct target target)
{
    const ProtobufCFieldDescriptor *field = target.field;
    void *member = (char *)target.message + field->offset,
         *quantifier = (char *)target.message + field->quantifier_offset;
    if (field->label == PROTOBUF_C_LABEL_REPEATED)
        return append_element(decoder, member, quantifier, member_bytes(field->type));
    if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) && *(uint32_t *)quantifier != field->id) {
        *(uint32_t *)quantifier = field->id;
        memset(member, 0, member_bytes(field->type));
    }
    return member;
}

/* ---- values ---- */

static bool take_delimited(struct varint_cursor *in, struct varint_cursor *content)
{
    uint64_t bytes;
    if (!varint_take(in, &bytes) || bytes > (uint64_t)(in->end - in->at))
        return false;
    *content = (struct varint_cursor){in->at, in->at + bytes};
    in->at = content->end;
    return true;
}

static enum mcomp_status decode_integer(const struct decoder *decoder, struct target target, void *member,
                                        uint64_t value)
{
    const ProtobufCFieldDescriptor *field = target.field;
    if (field->type == PROTOBUF_C_TYPE_BOOL)
        value = value != 0;
    else if (field->type == PROTOBUF_C_TYPE_SINT64)
        value = value >> 1 ^ -(value & 1);
    else if (value > INT64_MAX)
        return report_invalid(decoder, target, "must not be negative");
    else if (field->type != PROTOBUF_C_TYPE_INT64 && value > INT32_MAX)
        return report_invalid(decoder, target, "must be between 0 and 2147483647");
    if (field->type == PROTOBUF_C_TYPE_ENUM && !protobuf_c_enum_descriptor_get_value(field->descriptor, (int)value))
        return err_set(decoder->err, MCOMP_UNIMPLEMENTED,
                       "this server does not know the value %" PRIu64 " of %s.%s: upgrade the servers first", value,
                       target.message->descriptor->short_name, field->name);
    uint32_t narrow = (uint32_t)value;
    if (member_bytes(field->type) == sizeof value)
        memcpy(member, &value, sizeof value);
    else
        memcpy(member, &narrow, sizeof narrow);
    return MCOMP_OK;
}

static enum mcomp_status decode_bytes(const struct decoder *decoder, struct target target, ProtobufCBinaryData *member,
                                      struct varint_cursor content)
{
    size_t bytes = (size_t)(content.end - content.at);
    if ((target.field->flags & FIELD_FLAG_TEXT) && text_utf8_prefix((const char *)content.at, bytes) != bytes)
        return report_invalid(decoder, target, "is a string, and must be UTF-8");
    *member = (ProtobufCBinaryData){bytes, (uint8_t *)content.at};
    return MCOMP_OK;
}

/** Several occurrences of a message field are merged, as protobuf requires. */
static enum mcomp_status decode_nested(struct decoder *decoder, struct target target, void *member,
                                       struct varint_cursor content)
{
    ProtobufCMessage *nested;
    memcpy(&nested, member, sizeof(ProtobufCMessage *));
    nested = nested ? nested : create_message(decoder, target.field->descriptor);
    if (!nested)
        return MCOMP_RESOURCE_EXHAUSTED;
    memcpy(member, &nested, sizeof(ProtobufCMessage *));
    if (++decoder->depth > DEPTH_MAX)
        return report_malformed(decoder, nested);
    enum mcomp_status status = decode_fields(decoder, nested, content);
    decoder->depth--;
    return status;
}

static ProtobufCWireType wire_type_of(ProtobufCType type)
{
    switch (type) {
    case PROTOBUF_C_TYPE_MESSAGE:
    case PROTOBUF_C_TYPE_BYTES:
        return PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED;
    case PROTOBUF_C_TYPE_DOUBLE:
        return PROTOBUF_C_WIRE_TYPE_64BIT;
    case PROTOBUF_C_TYPE_FLOAT:
        return PROTOBUF_C_WIRE_TYPE_32BIT;
    default:
        MC_ASSERT(type == PROTOBUF_C_TYPE_INT32 || type == PROTOBUF_C_TYPE_INT64 || type == PROTOBUF_C_TYPE_SINT64 ||
                  type == PROTOBUF_C_TYPE_BOOL || type == PROTOBUF_C_TYPE_ENUM);
        return PROTOBUF_C_WIRE_TYPE_VARINT;
    }
}

static enum mcomp_status count_field(struct decoder *decoder)
{
    if (++decoder->fields <= DECODE_FIELDS_MAX)
        return MCOMP_OK;
    return err_set(decoder->err, MCOMP_RESOURCE_EXHAUSTED, "the request has more than %u fields: send less at a time",
                   DECODE_FIELDS_MAX);
}

static enum mcomp_status decode_value(struct decoder *decoder, struct target target, struct varint_cursor *in)
{
    struct varint_cursor content;
    uint64_t value;
    void *member = count_field(decoder) == MCOMP_OK ? select_member(decoder, target) : NULL;
    if (!member)
        return MCOMP_RESOURCE_EXHAUSTED;
    switch (target.field->type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        return take_delimited(in, &content) ? decode_nested(decoder, target, member, content)
                                            : report_malformed(decoder, target.message);
    case PROTOBUF_C_TYPE_BYTES:
        return take_delimited(in, &content) ? decode_bytes(decoder, target, member, content)
                                            : report_malformed(decoder, target.message);
    case PROTOBUF_C_TYPE_DOUBLE:
        if ((size_t)(in->end - in->at) < sizeof value)
            return report_malformed(decoder, target.message);
        value = le64_get(in->at);
        in->at += sizeof value;
        memcpy(member, &value, sizeof value);
        return MCOMP_OK;
    case PROTOBUF_C_TYPE_FLOAT:
        if ((size_t)(in->end - in->at) < sizeof(float))
            return report_malformed(decoder, target.message);
        memcpy(member, in->at, sizeof(float));
        in->at += sizeof(float);
        return MCOMP_OK;
    default:
        return varint_take(in, &value) ? decode_integer(decoder, target, member, value)
                                       : report_malformed(decoder, target.message);
    }
}

static enum mcomp_status decode_packed(struct decoder *decoder, struct target target, struct varint_cursor *in)
{
    struct varint_cursor content;
    if (!take_delimited(in, &content))
        return report_malformed(decoder, target.message);
    enum mcomp_status status = content.at == content.end ? count_field(decoder) : MCOMP_OK;
    while (status == MCOMP_OK && content.at < content.end)
        status = decode_value(decoder, target, &content);
    return status;
}

/* ---- messages ---- */

static enum mcomp_status decode_fields(struct decoder *decoder, ProtobufCMessage *message, struct varint_cursor in)
{
    enum mcomp_status status = MCOMP_OK;
    while (status == MCOMP_OK && in.at < in.end) {
        uint64_t tag;
        if (!varint_take(&in, &tag) || tag >> 3 == 0 || tag >> 3 > FIELD_NUMBER_MAX ||
            (tag & 7) > PROTOBUF_C_WIRE_TYPE_32BIT)
            return report_malformed(decoder, message);
        struct target target = {message,
                                protobuf_c_message_descriptor_get_field(message->descriptor, (unsigned)(tag >> 3))};
        if (!target.field) /* skipping it could mean ignoring a condition */
            return err_set(decoder->err, MCOMP_UNIMPLEMENTED,
                           "this server does not know field %" PRIu64 " of %s: upgrade the servers first", tag >> 3,
                           message->descriptor->short_name);
        if ((tag & 7) == wire_type_of(target.field->type))
            status = decode_value(decoder, target, &in);
        else if ((tag & 7) == PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED && target.field->label == PROTOBUF_C_LABEL_REPEATED)
            status = decode_packed(decoder, target, &in);
        else
            status = report_malformed(decoder, message);
    }
    return status;
}

enum mcomp_status decode_request(ProtobufCMessage **request, const ProtobufCMessageDescriptor *descriptor,
                                 const uint8_t *data, size_t bytes, const ProtobufCAllocator *allocator,
                                 struct err *err)
{
    struct decoder decoder = {.allocator = allocator, .err = err};
    *request = create_message(&decoder, descriptor);
    if (!*request)
        return MCOMP_RESOURCE_EXHAUSTED;
    return bytes ? decode_fields(&decoder, *request, (struct varint_cursor){data, data + bytes}) : MCOMP_OK;
}
