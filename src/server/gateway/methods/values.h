/* SPDX-License-Identifier: Apache-2.0 */
/** Converts keys and values between the API's messages and libmcomp. Nothing is copied. */
#ifndef SERVER_GATEWAY_METHODS_VALUES_H
#define SERVER_GATEWAY_METHODS_VALUES_H

#include <stdbool.h>

#include "api.pb-c.h"
#include "base/err.h"
#include "mcomp_dict.h"

/** Reads the required field `value` of a request. Errors: INVALID_ARGUMENT if it is absent or has no kind. */
MUST_CHECK enum mcomp_status value_from_message(struct mcomp_value *value, const Mcomp__Api__V1__Value *message,
                                                struct err *err);

/** Initializes and fills `message`, and returns it. Returns NULL if the value has type NONE. Text and JSON that are not
 *  UTF-8 become data. */
Mcomp__Api__V1__Value *value_to_message(Mcomp__Api__V1__Value *message, const struct mcomp_value *value);

/** Selects whichever of the fields NAME and binary_NAME is set; *key is empty if neither is. Errors: INVALID_ARGUMENT
 *  if both are. */
MUST_CHECK enum mcomp_status key_from_fields(ProtobufCBinaryData *key, const char *name, ProtobufCBinaryData text,
                                             ProtobufCBinaryData binary, struct err *err);

/** Stores a key in the field `text` if it is UTF-8, and otherwise in the field `binary`. */
void key_to_fields(ProtobufCBinaryData *text, ProtobufCBinaryData *binary, const void *key, size_t bytes);

#endif
