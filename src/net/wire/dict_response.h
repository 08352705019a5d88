/* SPDX-License-Identifier: Apache-2.0 */
/** Inline decoders for the usual responses to gets and steps, for the client's receive loop.
 *
 *  They accept only the canonical encoding, and agree with wire.h and dict.h on everything that they accept. They check
 *  bounds after reading, so WIRE_RESPONSE_PADDING_BYTES after the input must be readable. */
#ifndef NET_WIRE_DICT_RESPONSE_H
#define NET_WIRE_DICT_RESPONSE_H

#include "net/wire/dict.h"
#include "net/wire/txn_fields.h"

#define WIRE_RESPONSE_PADDING_BYTES 16u

/** Decodes a length of one or two bytes, and returns the position after it. A longer one yields a length that exceeds
 *  every buffer. */
static ALWAYS_INLINE const uint8_t *wire_short_length(const uint8_t *at, ptrdiff_t *length)
{
    *length = at[0];
    if (at[0] < 0x80)
        return at + 1;
    *length = at[1] < 0x80 ? at[0] - 0x80 + (at[1] << 7) : PTRDIFF_MAX;
    return at + 2;
}

/** An OK response to a DictGet, or to an Execute whose single step has committed. */
struct wire_usual_response {
    uint32_t id;
    enum wire_op request;        /* WIRE_OP_DICT_GET or WIRE_OP_EXECUTE_STEPS */
    const uint8_t *result, *end; /* the DictGetResult or StepResult, which ends the frame */
};

/** Decodes the frame that starts at `at`. Returns false if it is another response, or extends beyond `limit`. */
static ALWAYS_INLINE bool wire_decode_usual_response(const uint8_t *at, const uint8_t *limit,
                                                     struct wire_usual_response *response)
{
    const uint32_t ok = TAG_STATUS | STATUS_OK_ON_WIRE << 8;
    const uint32_t committed =
        TAG_VARINT_1 | MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_COMMITTED << 8 | TAG_BYTES_7 << 16;
    ptrdiff_t length;
    at = wire_short_length(at, &length);
    if (length > limit - at)
        return false;
    const uint8_t *end = at + length;
    if (*at != TAG_ID || !(at = short_varint(at + 1, &response->id)))
        return false;
    uint32_t header = le32_get(at);
    at = wire_short_length(at + 4, &length);
    if (length != end - at)
        return false;
    if (header == (ok | TAG_DICT_GET_LOW << 16 | TAG_DICT_GET_HIGH << 24)) {
        response->request = WIRE_OP_DICT_GET;
    } else if (header == (ok | TAG_TXN_RESULT_LOW << 16 | TAG_TXN_HIGH << 24) &&
               (le32_get(at) & 0xffffffu) == committed) {
        response->request = WIRE_OP_EXECUTE_STEPS;
        at = wire_short_length(at + 3, &length);
    } else {
        return false;
    }
    response->result = at;
    response->end = end;
    return length == end - at;
}

/* The next two functions return the position after the field. That is NULL for an unusual encoding, and otherwise at
 * most `end`. */

/** Decodes an optional varint field. */
static ALWAYS_INLINE const uint8_t *wire_usual_varint(const uint8_t *at, const uint8_t *end, uint8_t tag,
                                                      uint64_t *value)
{
    if (at == end || *at != tag)
        return at;
    at = word_varint(at + 1, value);
    return at && at <= end ? at : NULL;
}

/** Decodes a Value that holds bytes or an integer. `at` points to the field's length. *value must be zero. */
static ALWAYS_INLINE const uint8_t *wire_usual_value(const uint8_t *at, const uint8_t *end, struct wire_value *value)
{
    ptrdiff_t length;
    at = wire_short_length(at, &length);
    if (length > end - at)
        return NULL;
    end = at + length;
    uint8_t tag = *at++;
    value->type = (enum wire_value_type)(tag >> 3);
    if (tag == WIRE_TAG_VARINT(WIRE_VALUE_INTEGER)) {
        uint64_t zigzag;
        at = word_varint(at, &zigzag);
        value->integer = (int64_t)(zigzag >> 1 ^ -(zigzag & 1));
        return at == end ? end : NULL;
    }
    if (tag != WIRE_TAG_BYTES(WIRE_VALUE_DATA) && tag != WIRE_TAG_BYTES(WIRE_VALUE_TEXT) &&
        tag != WIRE_TAG_BYTES(WIRE_VALUE_JSON))
        return NULL;
    value->data = wire_short_length(at, &length);
    value->bytes = (size_t)length;
    return length == end - value->data ? end : NULL;
}

/** Like wire_decode_dict_get_result(), which the caller must try if this returns false. */
static ALWAYS_INLINE bool wire_decode_usual_get_result(const uint8_t *at, const uint8_t *end,
                                                       struct wire_dict_result *result)
{
    ptrdiff_t length;
    *result = (struct wire_dict_result){.found = at != end};
    if (at == end)
        return true;
    if (*at != TAG_BYTES_1)
        return false;
    at = wire_short_length(at + 1, &length);
    return length == end - at && *at == TAG_BYTES_2 && (at = wire_usual_value(at + 1, end, &result->value)) &&
           (at = wire_usual_varint(at, end, TAG_VARINT_3, &result->version)) &&
           wire_usual_varint(at, end, TAG_VARINT_4, &result->left_ms) == end;
}

/** Like wire_decode_step_result(), which the caller must try if this returns false. Handles the results of puts, adds
 *  and appends. */
static ALWAYS_INLINE bool wire_decode_usual_step_result(const uint8_t *at, const uint8_t *end,
                                                        struct wire_dict_result *result)
{
    *result = (struct wire_dict_result){.found = end - at >= 2 && at[0] == TAG_VARINT_1 && at[1] == 1};
    at = wire_usual_varint(result->found ? at + 2 : at, end, TAG_VARINT_2, &result->stored_version);
    if (at && at != end && *at == TAG_BYTES_4)
        at = wire_usual_value(at + 1, end, &result->value);
    return at && wire_usual_varint(at, end, WIRE_TAG_VARINT(6), &result->number) == end;
}

#endif
