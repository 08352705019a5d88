/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/values.h"

#include "base/text.h"

static bool is_utf8(const void *text, size_t bytes)
{
    return text_utf8_prefix(text, bytes) == bytes;
}

enum mcomp_status value_from_message(struct mcomp_value *value, const Mcomp__Api__V1__Value *message, struct err *err)
{
    switch (message ? message->kind_case : MCOMP__API__V1__VALUE__KIND__NOT_SET) {
    case MCOMP__API__V1__VALUE__KIND_DATA:
        *value = mcomp_bytes(MCOMP_VALUE_DATA, message->data.data, message->data.len);
        return MCOMP_OK;
    case MCOMP__API__V1__VALUE__KIND_TEXT:
        *value = mcomp_bytes(MCOMP_VALUE_TEXT, message->text.data, message->text.len);
        return MCOMP_OK;
    case MCOMP__API__V1__VALUE__KIND_JSON:
        *value = mcomp_bytes(MCOMP_VALUE_JSON, message->json.data, message->json.len);
        return MCOMP_OK;
    case MCOMP__API__V1__VALUE__KIND_INTEGER:
        *value = mcomp_integer(message->integer);
        return MCOMP_OK;
    case MCOMP__API__V1__VALUE__KIND_REAL:
        *value = mcomp_real(message->real);
        return MCOMP_OK;
    default:
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "value is required: set one of its fields data, text, integer, real and json");
    }
}

Mcomp__Api__V1__Value *value_to_message(Mcomp__Api__V1__Value *message, const struct mcomp_value *value)
{
    ProtobufCBinaryData bytes = {value->bytes, (uint8_t *)value->data};
    *message = (Mcomp__Api__V1__Value)MCOMP__API__V1__VALUE__INIT;
    if (value->type == MCOMP_VALUE_NONE)
        return NULL;
    if (value->type == MCOMP_VALUE_INTEGER || value->type == MCOMP_VALUE_LIMIT) {
        message->kind_case = MCOMP__API__V1__VALUE__KIND_INTEGER;
        message->integer = value->integer;
    } else if (value->type == MCOMP_VALUE_REAL) {
        message->kind_case = MCOMP__API__V1__VALUE__KIND_REAL;
        message->real = value->real;
    } else if (value->type == MCOMP_VALUE_TEXT && is_utf8(value->data, value->bytes)) {
        message->kind_case = MCOMP__API__V1__VALUE__KIND_TEXT;
        message->text = bytes;
    } else if (value->type == MCOMP_VALUE_JSON && is_utf8(value->data, value->bytes)) {
        message->kind_case = MCOMP__API__V1__VALUE__KIND_JSON;
        message->json = bytes;
    } else {
        message->kind_case = MCOMP__API__V1__VALUE__KIND_DATA;
        message->data = bytes;
    }
    return message;
}

enum mcomp_status key_from_fields(ProtobufCBinaryData *key, const char *name, ProtobufCBinaryData text,
                                  ProtobufCBinaryData binary, struct err *err)
{
    if (text.len && binary.len)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s and binary_%s are both set: set only one", name, name);
    *key = text.len ? text : binary;
    return MCOMP_OK;
}

void key_to_fields(ProtobufCBinaryData *text, ProtobufCBinaryData *binary, const void *key, size_t bytes)
{
    *(is_utf8(key, bytes) ? text : binary) = (ProtobufCBinaryData){bytes, (uint8_t *)key};
}
