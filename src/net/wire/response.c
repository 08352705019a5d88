/* SPDX-License-Identifier: Apache-2.0 */
/** Responses: encoders for the server, the decoder for the client. */
#include "net/wire/fields.h"
#include "net/wire/txn_fields.h"
#include "net/wire/wire.h"

#include <string.h>

/* ---- encoding ---- */

#define SHORT_RESULT_BYTES_MAX 100u /* up to here both lengths take one byte, however long the id is */

/** Prefix, id, status OK, and the header of a result of at most SHORT_RESULT_BYTES_MAX, of which the first `there` bytes are in `begin`. Returns the end of
 *  these. All behind the id is one store, which may go a few bytes beyond the end. */
static ALWAYS_INLINE uint8_t *put_short_ok(uint8_t *out, uint64_t id, uint8_t result_tag, uint64_t result_bytes, uint64_t begin, size_t there)
{
    uint8_t *at = field_put(out + 1, TAG_ID, id);
    le64_put(at, TAG_STATUS | STATUS_OK_ON_WIRE << 8 | (uint64_t)result_tag << 16 | result_bytes << 24 | begin << 32);
    *out = (uint8_t)((uint64_t)(at + 3 - out) + result_bytes);
    return at + 4 + there;
}

/** Prefix, id, status OK, and the header of the result, of which result_bytes follow. */
static ALWAYS_INLINE uint8_t *put_ok(uint8_t *out, uint64_t id, uint8_t result_tag, uint64_t result_bytes)
{
    if (result_bytes <= SHORT_RESULT_BYTES_MAX)
        return put_short_ok(out, id, result_tag, result_bytes, 0, 0);
    out = varint_put(out, field_size(id) + 2 + 1 + varint_size(result_bytes) + result_bytes);
    out = field_put(out, TAG_ID, id);
    *out++ = TAG_STATUS;
    *out++ = STATUS_OK_ON_WIRE;
    return length_put(out, result_tag, result_bytes);
}

uint8_t *wire_put_read_result_header(uint8_t *out, uint64_t id, uint64_t data_bytes)
{
    if (data_bytes - 1 < SHORT_RESULT_BYTES_MAX - 2)
        return put_short_ok(out, id, TAG_READ, 2 + data_bytes, TAG_BYTES_1 | data_bytes << 8, 2);
    out = put_ok(out, id, TAG_READ, bytes_field_header_size(data_bytes) + data_bytes);
    return data_bytes ? length_put(out, TAG_BYTES_1, data_bytes) : out;
}

uint8_t *wire_put_write_result(uint8_t *out, uint64_t id)
{
    return put_ok(out, id, TAG_WRITE, 0);
}

uint8_t *wire_put_fetch_add_result(uint8_t *out, uint64_t id, uint64_t before)
{
    out = put_ok(out, id, TAG_FETCH_ADD, field_size(before));
    return field_put(out, TAG_VARINT_1, before);
}

uint8_t *wire_put_compare_and_swap_result(uint8_t *out, uint64_t id, bool swapped, uint64_t found)
{
    out = put_ok(out, id, TAG_COMPARE_AND_SWAP, field_size(swapped) + field_size(found));
    out = field_put(out, TAG_VARINT_1, swapped);
    return field_put(out, TAG_VARINT_2, found);
}

uint8_t *wire_put_multi_result(uint8_t *out, uint64_t id, const struct txn_item *items, uint32_t reads, const uint8_t *answer)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < reads; i++)
        bytes += 1 + varint_size(items[i].length) + items[i].length;
    out = put_ok(out, id, TAG_MULTI, bytes);
    for (uint32_t i = 0; i < reads; i++) {
        out = length_put(out, TAG_BYTES_1, items[i].length);
        txn_item_copy(out, answer, items[i].length);
        out += items[i].length;
        answer += items[i].length;
    }
    return out;
}

/* ---- decoding ---- */

/** What answers a Read, Write, FetchAdd or CompareAndSwap. false: not the plain shape. */
static bool decode_result(struct wire_response *response, enum wire_op result, struct field_cursor in)
{
    struct field_cursor data = {0};
    uint64_t swapped = 0;
    response->result = result;
    switch (result) {
    case WIRE_OP_READ:
        if (!take_bytes(&in, TAG_BYTES_1, &data))
            return false;
        response->data = data.at;
        response->data_bytes = (uint64_t)(data.end - data.at);
        return in.at == in.end;
    case WIRE_OP_FETCH_ADD:
        return take_varint(&in, TAG_VARINT_1, &response->value) && in.at == in.end;
    case WIRE_OP_COMPARE_AND_SWAP:
        if (!take_varint(&in, TAG_VARINT_1, &swapped) || !take_varint(&in, TAG_VARINT_2, &response->value))
            return false;
        response->swapped = swapped != 0;
        return in.at == in.end;
    default:
        return in.at == in.end;
    }
}

/** A response whose fields stand in the order of their numbers, each once. false: another shape (which does not mean malformed), or no memory. */
static bool decode_fast(struct wire_response *response, const uint8_t *body, size_t bytes, struct arena *arena)
{
    struct field_cursor in = {body, body + bytes}, inner = {0};
    uint64_t status = 0;
    if (!take_varint(&in, TAG_ID, &response->id) || !take_varint(&in, TAG_STATUS, &status) || status > INT32_MAX ||
        !take_bytes(&in, TAG_MESSAGE, &inner))
        return false;
    response->status = wire_status_get(status);
    if (inner.at) {
        response->message_bytes = strnlen((const char *)inner.at, (size_t)(inner.end - inner.at));
        response->message = response->message_bytes ? (const char *)inner.at : NULL;
    }
    if (in.at == in.end)
        return true;
    uint8_t tag = *in.at++;
    enum wire_op result = op_of_tag(tag);
    if (result != WIRE_OP_NONE)
        return cursor_bytes(&in, &inner) && in.at == in.end && decode_result(response, result, inner);
    if ((tag == TAG_DICT_GET_LOW || tag == TAG_DICT_GET_MANY_RESULT_LOW) && cursor_is_at(&in, TAG_DICT_GET_HIGH)) {
        response->result = tag == TAG_DICT_GET_LOW ? WIRE_OP_DICT_GET : WIRE_OP_DICT_GET_MANY;
        in.at++;
        if (!cursor_bytes(&in, &inner) || in.at != in.end)
            return false;
        response->data = inner.at;
        response->data_bytes = (uint64_t)(inner.end - inner.at);
        return true;
    }
    return tag == TAG_TXN_RESULT_LOW && cursor_is_at(&in, TAG_TXN_HIGH) && take_bytes(&in, TAG_TXN_HIGH, &inner) && in.at == in.end &&
           txn_decode_result(response, inner, arena);
}

bool wire_response_decode(struct wire_response *response, const uint8_t *body, size_t bytes, struct arena *arena)
{
    *response = (struct wire_response){0};
    if (decode_fast(response, body, bytes, arena))
        return true;
    return wire_response_decode_generated(response, body, bytes, arena);
}

/** false: no memory. */
static bool take_result(struct wire_response *response, Mcomp__V1__Response *full, struct arena *arena)
{
    switch (full->result_case) {
    case MCOMP__V1__RESPONSE__RESULT_READ:
        response->result = WIRE_OP_READ;
        response->data = full->read->data.data;
        response->data_bytes = full->read->data.len;
        break;
    case MCOMP__V1__RESPONSE__RESULT_WRITE:
        response->result = WIRE_OP_WRITE;
        break;
    case MCOMP__V1__RESPONSE__RESULT_FETCH_ADD:
        response->result = WIRE_OP_FETCH_ADD;
        response->value = full->fetch_add->before;
        break;
    case MCOMP__V1__RESPONSE__RESULT_COMPARE_AND_SWAP:
        response->result = WIRE_OP_COMPARE_AND_SWAP;
        response->value = full->compare_and_swap->found;
        response->swapped = full->compare_and_swap->swapped;
        break;
    case MCOMP__V1__RESPONSE__RESULT_TRANSACTION:
        return txn_take_result(response, full->transaction, arena);
    default:
        response->result = op_of_field(full->result_case); /* NONE: WrongNode, or nothing */
        break;
    }
    bool plain = response->result == WIRE_OP_READ || response->result == WIRE_OP_WRITE ||
                 response->result == WIRE_OP_FETCH_ADD || response->result == WIRE_OP_COMPARE_AND_SWAP || wire_result_is_raw(response->result);
    response->full = plain || (full->result_case == MCOMP__V1__RESPONSE__RESULT__NOT_SET && !full->reason) ? NULL : full;
    return true;
}

/** Of results about dictionaries, keep the bytes as they stand in the message. */
static void take_raw(struct wire_response *response, const uint8_t *body, size_t bytes)
{
    struct wire_blob found;
    unsigned field = response->result == WIRE_OP_DICT_GET ? MCOMP__V1__RESPONSE__RESULT_DICT_GET : MCOMP__V1__RESPONSE__RESULT_DICT_GET_MANY;
    if (wire_result_is_raw(response->result) && dict_find_raw(body, bytes, field, &found)) {
        response->data = found.data;
        response->data_bytes = found.bytes;
    } else if (response->txn && dict_find_raw(body, bytes, MCOMP__V1__RESPONSE__RESULT_TRANSACTION, &found)) {
        (void)dict_find_raw(found.data, found.bytes, TAG_BYTES_7 >> 3, &response->txn->step);
    }
}

bool wire_response_decode_generated(struct wire_response *response, const uint8_t *body, size_t bytes, struct arena *arena)
{
    *response = (struct wire_response){0};
    arena_limit(arena, bytes + WIRE_DECODED_EXTRA_BYTES);
    Mcomp__V1__Response *full = mcomp__v1__response__unpack(&arena->allocator, bytes, body);
    bool ok = full && take_result(response, full, arena);
    arena_limit(arena, SIZE_MAX);
    if (!ok)
        return false;
    take_raw(response, body, bytes);
    response->id = full->id;
    response->status = wire_status_get((uint64_t)(uint32_t)full->status);
    if (full->message && full->message[0]) {
        response->message = full->message;
        response->message_bytes = strlen(full->message);
    }
    return true;
}

enum wire_op wire_response_plain(const uint8_t *body, size_t bytes, uint64_t *id, const uint8_t **data, uint64_t *data_bytes)
{
    struct field_cursor in = {body, body + bytes}, result, inner;
    *id = 0;
    if (!take_varint(&in, TAG_ID, id) || in.end - in.at < 4 || in.at[0] != TAG_STATUS || in.at[1] != STATUS_OK_ON_WIRE)
        return WIRE_OP_NONE;
    uint8_t tag = in.at[2];
    in.at += 3;
    if (tag == TAG_WRITE)
        return in.end - in.at == 1 && *in.at == 0 ? WIRE_OP_WRITE : WIRE_OP_NONE;
    if (tag != TAG_READ || !cursor_bytes(&in, &result) || in.at != in.end || !cursor_is_at(&result, TAG_BYTES_1))
        return WIRE_OP_NONE;
    result.at++;
    if (!cursor_bytes(&result, &inner) || result.at != result.end)
        return WIRE_OP_NONE;
    *data = inner.at;
    *data_bytes = (uint64_t)(inner.end - inner.at);
    return WIRE_OP_READ;
}

bool wire_response_peek_read(const uint8_t *body, size_t available, size_t bytes, uint64_t *id, size_t *data_at,
                             uint64_t *data_bytes)
{
    struct field_cursor in = {body, body + available};
    uint64_t status, result_bytes, length;
    *id = 0;
    if (in.at < in.end && *in.at == TAG_ID) {
        in.at++;
        if (!cursor_varint(&in, id))
            return false;
    }
    if (in.end - in.at < 2 || *in.at++ != TAG_STATUS || !cursor_varint(&in, &status) || status != STATUS_OK_ON_WIRE)
        return false;
    if (in.at == in.end || *in.at++ != TAG_READ || !cursor_length(&in, &result_bytes) ||
        result_bytes != bytes - (uint64_t)(in.at - body))
        return false;
    if (in.at == in.end || *in.at++ != TAG_BYTES_1 || !cursor_length(&in, &length) ||
        length != bytes - (uint64_t)(in.at - body))
        return false;
    *data_at = (size_t)(in.at - body);
    *data_bytes = length;
    return true;
}
