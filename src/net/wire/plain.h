/* SPDX-License-Identifier: Apache-2.0 */
/** Inline codec for short reads and writes, for use in hot loops. It produces the same bytes as the functions in
 *  wire.h. */
#ifndef NET_WIRE_PLAIN_H
#define NET_WIRE_PLAIN_H

#include "net/wire/fields.h"

/* ---- requests ---- */

/** A pre-encoded timeout field. Most requests in a batch share the same one. */
struct wire_timeout {
    uint64_t field;
    size_t bytes;
};

static inline struct wire_timeout wire_timeout(uint32_t timeout_ms)
{
    uint8_t field[8] = {0};
    size_t bytes = (size_t)(field_put(field, TAG_TIMEOUT, timeout_ms) - field);
    return (struct wire_timeout){le64_get(field), bytes};
}

/* In a frame shorter than 128 bytes, both lengths take one byte and are filled in last. */

#define WIRE_SHORT_DATA_BYTES                                                              \
    64u /* largest payload that keeps the frame under 128 bytes, whatever its other fields \
         */

/** Starts a short request frame. Returns the position of the operation's fields. */
static ALWAYS_INLINE uint8_t *wire_begin_short(uint8_t *frame, uint64_t id, const struct wire_timeout *timeout,
                                               uint8_t op_tag)
{
    uint8_t *out = field_put(frame + 1, TAG_ID, id);
    le64_put(out, timeout->field);
    out += timeout->bytes;
    *out = op_tag;
    return out + 2;
}

/** Fills in the lengths of a short frame. `data_bytes` is the payload that the caller will append at `end`. */
static ALWAYS_INLINE uint8_t *wire_end_short(uint8_t *frame, uint8_t *op, uint8_t *end, uint64_t data_bytes)
{
    op[-1] = (uint8_t)((uint64_t)(end - op) + data_bytes);
    *frame = (uint8_t)((uint64_t)(end - frame - 1) + data_bytes);
    return end;
}

/** Inline version of wire_put_read(). */
static ALWAYS_INLINE uint8_t *wire_put_short_read(uint8_t *out, uint64_t id, const struct wire_timeout *timeout,
                                                  uint64_t address, uint64_t length)
{
    uint8_t *op = wire_begin_short(out, id, timeout, TAG_READ);
    return wire_end_short(out, op, field_put(field_put(op, TAG_VARINT_1, address), TAG_VARINT_2, length), 0);
}

/** Inline version of wire_put_write_header(), for 1 to WIRE_SHORT_DATA_BYTES of data. */
static ALWAYS_INLINE uint8_t *wire_put_short_write(uint8_t *out, uint64_t id, const struct wire_timeout *timeout,
                                                   uint64_t address, uint64_t data_bytes)
{
    uint8_t *op = wire_begin_short(out, id, timeout, TAG_WRITE);
    return wire_end_short(out, op, length_put(field_put(op, TAG_VARINT_1, address), TAG_BYTES_2, data_bytes),
                          data_bytes);
}

#define WIRE_LONG_DATA_MIN 128u /* smallest payload for which both lengths take two bytes */
#define WIRE_LONG_DATA_MAX                                                                     \
    16000u /* largest payload for which both lengths take two bytes, whatever the other fields \
            */

static ALWAYS_INLINE void wire_put_long_length(uint8_t *at, uint64_t length)
{
    at[0] = (uint8_t)(length | 0x80);
    at[1] = (uint8_t)(length >> 7);
}

/** Inline version of wire_put_write_header(), for WIRE_LONG_DATA_MIN to WIRE_LONG_DATA_MAX bytes of data. */
static ALWAYS_INLINE uint8_t *wire_put_long_write(uint8_t *frame, uint64_t id, const struct wire_timeout *timeout,
                                                  uint64_t address, uint64_t data_bytes)
{
    uint8_t *body = frame + 2, *out = field_put(body, TAG_ID, id);
    le64_put(out, timeout->field);
    out += timeout->bytes;
    *out = TAG_WRITE;
    uint8_t *op = out + 3, *end = length_put(field_put(op, TAG_VARINT_1, address), TAG_BYTES_2, data_bytes);
    wire_put_long_length(op - 2, (uint64_t)(end - op) + data_bytes);
    wire_put_long_length(frame, (uint64_t)(end - body) + data_bytes);
    return end;
}

#define WIRE_SHORT_REQUEST_BYTES 32u /* bytes that must be readable at a short request, regardless of its length */

/** Skips a varint of up to seven bytes. Returns NULL if it is longer. Eight bytes must be readable. */
static ALWAYS_INLINE const uint8_t *skip_varint(const uint8_t *at)
{
    uint64_t ends = ~le64_get(at) & 0x0080808080808080u;
    return ends ? at + ((unsigned)__builtin_ctzll(ends) >> 3) + 1 : NULL;
}

/** Decodes a complete frame if it is a canonical Read or Write of 1 to WIRE_SHORT_DATA_BYTES. For speed, it sets only
 *  op, address, length, data, region_epoch (0) and txn (NULL), to the same values as wire_request_decode(). Returns the
 *  length of the id field, which starts the message and is all that the reply needs. Returns 0 if the caller must fall
 *  back to wire_request_decode(). */
static ALWAYS_INLINE uint32_t wire_decode_short_request(const uint8_t *frame, struct wire_request *request)
{
    const uint8_t *end = frame + 1 + *frame, *at = frame[1] == TAG_ID ? skip_varint(frame + 2) : NULL;
    if (*frame >= 0x80 || !at)
        return 0;
    uint32_t id_bytes = (uint32_t)(at - frame - 1);
    if (*at == TAG_TIMEOUT && !(at = skip_varint(at + 1)))
        return 0;
    uint8_t tag = *at;
    uint64_t address = 0;
    if (at[1] != end - at - 2)
        return 0;
    at += 2;
    if (*at == TAG_VARINT_1 && !(at = word_varint(at + 1, &address)))
        return 0;
    uint64_t length = at[1];
    const uint8_t *data = at + 2;
    if (length - 1 >= WIRE_SHORT_DATA_BYTES)
        return 0;
    if (tag == TAG_READ && *at == TAG_VARINT_2 && data == end)
        request->op = WIRE_OP_READ;
    else if (tag == TAG_WRITE && *at == TAG_BYTES_2 && data + length == end)
        request->op = WIRE_OP_WRITE;
    else
        return 0;
    request->region_epoch = 0;
    request->address = address;
    request->length = length;
    request->data = data;
    request->txn = NULL;
    return id_bytes;
}

/* ---- responses ---- */

/** Encodes the response to a short request, except for the data of a Read. `id` points to the request's encoded id
 *  field. May overwrite up to 8 bytes past the end. */
static ALWAYS_INLINE uint8_t *wire_put_short_result(uint8_t *out, const uint8_t *id, uint32_t id_bytes,
                                                    const struct wire_request *request)
{
    bool is_read = request->op == WIRE_OP_READ;
    uint64_t length = is_read ? request->length : 0;
    uint64_t header =
        is_read ? TAG_READ << 16 | (length + 2) << 24 | (uint64_t)TAG_BYTES_1 << 32 | length << 40 : TAG_WRITE << 16;
    uint32_t header_bytes = is_read ? 6 : 4;
    *out = (uint8_t)(id_bytes + header_bytes + length);
    le64_put(out + 1, le64_get(id));
    le64_put(out + 1 + id_bytes, header | TAG_STATUS | STATUS_OK_ON_WIRE << 8);
    return out + 1 + id_bytes + header_bytes;
}

#define WIRE_SHORT_RESPONSE_BYTES 16u /* bytes that must be readable at a short response, regardless of its length */

struct wire_short_response {
    uint32_t id;
    uint32_t data_bytes;
    const uint8_t *data; /* NULL for a Write */
};

/** Decodes a canonical OK response to a Read or Write, in a frame shorter than 128 bytes. Returns the frame's length;
 *  the frame may not have arrived completely. Returns 0 if the caller must fall back to wire_frame_peek() and
 *  wire_response_decode(). */
static ALWAYS_INLINE size_t wire_decode_short_response(const uint8_t *at, struct wire_short_response *response)
{
    const uint64_t header = TAG_STATUS | STATUS_OK_ON_WIRE << 8;
    uint64_t body = at[0];
    const uint8_t *status = at[1] == TAG_ID ? short_varint(at + 2, &response->id) : NULL;
    if (body >= 0x80 || !status)
        return 0;
    /* length of the result; wraps around if there is none */
    uint64_t word = le64_get(status), result_bytes = body + 1 - (uint64_t)(status - at) - 4;
    if (word << 16 ==
            (header | TAG_READ << 16 | result_bytes << 24 | (uint64_t)TAG_BYTES_1 << 32 | (result_bytes - 2) << 40)
                << 16 &&
        result_bytes - 3 < 0x80) {
        response->data = status + 6;
        response->data_bytes = (uint32_t)result_bytes - 2;
    } else if ((uint32_t)word == (header | TAG_WRITE << 16) && result_bytes == 0) {
        response->data = NULL;
        response->data_bytes = 0;
    } else {
        return 0;
    }
    return body + 1;
}

#endif
