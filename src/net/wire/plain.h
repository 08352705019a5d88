/* SPDX-License-Identifier: Apache-2.0 */
/** The shortest reads and writes, inline, for loops over many of them. The bytes are those of the functions in wire.h. */
#ifndef NET_WIRE_PLAIN_H
#define NET_WIRE_PLAIN_H

#include "net/wire/fields.h"

/* ---- requests ---- */

/** A time-out as it stands in a request: the same for most of those that leave together. */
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

/* In a frame of fewer than 128 bytes both lengths take one byte, and are filled in when all else stands. */

#define WIRE_SHORT_DATA_BYTES 64u /* with all numbers at their longest the frame is still that short */

/** Returns where the fields of the operation begin. */
static ALWAYS_INLINE uint8_t *wire_begin_short(uint8_t *frame, uint64_t id, const struct wire_timeout *timeout, uint8_t op_tag)
{
    uint8_t *out = field_put(frame + 1, TAG_ID, id);
    le64_put(out, timeout->field);
    out += timeout->bytes;
    *out = op_tag;
    return out + 2;
}

/** data_bytes: what the caller puts behind the end. */
static ALWAYS_INLINE uint8_t *wire_end_short(uint8_t *frame, uint8_t *op, uint8_t *end, uint64_t data_bytes)
{
    op[-1] = (uint8_t)((uint64_t)(end - op) + data_bytes);
    *frame = (uint8_t)((uint64_t)(end - frame - 1) + data_bytes);
    return end;
}

/** wire_put_read() */
static ALWAYS_INLINE uint8_t *wire_put_short_read(uint8_t *out, uint64_t id, const struct wire_timeout *timeout, uint64_t address, uint64_t length)
{
    uint8_t *op = wire_begin_short(out, id, timeout, TAG_READ);
    return wire_end_short(out, op, field_put(field_put(op, TAG_VARINT_1, address), TAG_VARINT_2, length), 0);
}

/** wire_put_write_header() for 1 to WIRE_SHORT_DATA_BYTES */
static ALWAYS_INLINE uint8_t *wire_put_short_write(uint8_t *out, uint64_t id, const struct wire_timeout *timeout, uint64_t address, uint64_t data_bytes)
{
    uint8_t *op = wire_begin_short(out, id, timeout, TAG_WRITE);
    return wire_end_short(out, op, length_put(field_put(op, TAG_VARINT_1, address), TAG_BYTES_2, data_bytes), data_bytes);
}

#define WIRE_LONG_DATA_LEAST 128u /* from here on both lengths take two bytes … */
#define WIRE_LONG_DATA_MOST 16000u /* … up to here, with all numbers at their longest */

static ALWAYS_INLINE void wire_put_long_length(uint8_t *at, uint64_t length)
{
    at[0] = (uint8_t)(length | 0x80);
    at[1] = (uint8_t)(length >> 7);
}

/** wire_put_write_header() for WIRE_LONG_DATA_LEAST to WIRE_LONG_DATA_MOST */
static ALWAYS_INLINE uint8_t *wire_put_long_write(uint8_t *frame, uint64_t id, const struct wire_timeout *timeout, uint64_t address, uint64_t data_bytes)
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

#define WIRE_SHORT_REQUEST_BYTES 32u /* so many can be read at a short request, whatever belongs to it */

/** The byte after a varint of at most seven bytes, where eight can be read; NULL: it is longer. */
static ALWAYS_INLINE const uint8_t *skip_varint(const uint8_t *at)
{
    uint64_t ends = ~le64_get(at) & 0x0080808080808080u;
    return ends ? at + ((unsigned)__builtin_ctzll(ends) >> 3) + 1 : NULL;
}

/** Is this a whole frame with a Read or a Write of 1 to WIRE_SHORT_DATA_BYTES, in the usual form? Then op, address, length, data (of a Write), region_epoch (0)
 *  and txn (NULL) are what wire_request_decode() finds. No other member of *request is set, since that would take longer than to find these. The reply needs
 *  only the field with the id, which begins the message. Returns its bytes; 0: only wire_request_decode() tells. */
static ALWAYS_INLINE uint32_t wire_take_short_request(const uint8_t *frame, struct wire_request *request)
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

/** The answer to such a request, up to the data of a Read. id: the field with it, as it came. Up to 8 bytes beyond the end are overwritten. */
static ALWAYS_INLINE uint8_t *wire_put_short_result(uint8_t *out, const uint8_t *id, uint32_t id_bytes, const struct wire_request *request)
{
    bool is_read = request->op == WIRE_OP_READ;
    uint64_t length = is_read ? request->length : 0;
    uint64_t head = is_read ? TAG_READ << 16 | (length + 2) << 24 | (uint64_t)TAG_BYTES_1 << 32 | length << 40 : TAG_WRITE << 16;
    uint32_t head_bytes = is_read ? 6 : 4;
    *out = (uint8_t)(id_bytes + head_bytes + length);
    le64_put(out + 1, le64_get(id));
    le64_put(out + 1 + id_bytes, head | TAG_STATUS | STATUS_OK_ON_WIRE << 8);
    return out + 1 + id_bytes + head_bytes;
}

#define WIRE_SHORT_ANSWER_BYTES 16u /* so many can be read at a short answer, whatever belongs to it */

struct wire_short_answer {
    uint32_t id;
    uint32_t data_bytes;
    const uint8_t *data; /* NULL: to a Write */
};

/** Is this a frame of fewer than 128 bytes with an OK answer to a Read or a Write, in the usual shape? Returns its bytes, which may not all be there; 0: only
 *  wire_frame_peek() and wire_response_decode() tell. */
static ALWAYS_INLINE size_t wire_take_short_answer(const uint8_t *at, struct wire_short_answer *answer)
{
    const uint64_t head = TAG_STATUS | STATUS_OK_ON_WIRE << 8;
    uint64_t body = at[0];
    const uint8_t *status = at[1] == TAG_ID ? short_varint(at + 2, &answer->id) : NULL;
    if (body >= 0x80 || !status)
        return 0;
    uint64_t word = le64_get(status), rest = body + 1 - (uint64_t)(status - at) - 4; /* of the result's bytes; huge if there are none */
    if (word << 16 == (head | TAG_READ << 16 | rest << 24 | (uint64_t)TAG_BYTES_1 << 32 | (rest - 2) << 40) << 16 && rest - 3 < 0x80) {
        answer->data = status + 6;
        answer->data_bytes = (uint32_t)rest - 2;
    } else if ((uint32_t)word == (head | TAG_WRITE << 16) && rest == 0) {
        answer->data = NULL;
        answer->data_bytes = 0;
    } else {
        return 0;
    }
    return body + 1;
}

#endif
