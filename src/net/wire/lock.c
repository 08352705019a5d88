/* SPDX-License-Identifier: Apache-2.0 */
/** Take and Release as encoders write them, and their results. Decoded, they are the same messages that generated code would have made. */
#include "net/wire/lock.h"

#include <string.h>

#include "base/le.h"

#define TAG_FIXED64(field) (uint8_t)((field) << 3 | 1)
#define FIXED64_BYTES 8u
#define STATUS_OK_ON_WIRE 1u
#define RESULT_TAG_BYTES 2u

/** The next field, if it is there. false: it is cut. */
static bool take_fixed64(struct field_cursor *in, uint8_t tag, uint64_t *value)
{
    if (!cursor_is_at(in, tag))
        return true;
    if (in->end - in->at < (ptrdiff_t)(1 + FIXED64_BYTES))
        return false;
    *value = le64_get(in->at + 1);
    in->at += 1 + FIXED64_BYTES;
    return true;
}

static bool take_uint32(struct field_cursor *in, uint8_t tag, uint32_t *value)
{
    uint64_t found = *value;
    if (!take_varint(in, tag, &found) || found > UINT32_MAX)
        return false;
    *value = (uint32_t)found;
    return true;
}

static bool take_blob(struct field_cursor *in, uint8_t tag, ProtobufCBinaryData *value)
{
    struct field_cursor bytes = {0};
    if (!take_bytes(in, tag, &bytes))
        return false;
    *value = (ProtobufCBinaryData){(size_t)(bytes.end - bytes.at), (uint8_t *)bytes.at}; /* of the frame: nobody writes to it */
    return true;
}

static bool take_text(struct field_cursor *in, uint8_t tag, char **value, struct arena *arena)
{
    struct field_cursor bytes = {0};
    if (!cursor_is_at(in, tag))
        return true;
    if (!take_bytes(in, tag, &bytes))
        return false;
    size_t length = (size_t)(bytes.end - bytes.at);
    char *text = arena_alloc(arena, length + 1);
    if (!text)
        return false;
    memcpy(text, bytes.at, length);
    text[length] = 0;
    *value = text;
    return true;
}

static bool decode_take(Mcomp__V1__Take *take, struct field_cursor in, struct arena *arena)
{
    uint64_t shared = 0;
    bool good = take_varint(&in, TAG_VARINT_1, &take->address) && take_blob(&in, TAG_BYTES_2, &take->owner) &&
                take_varint(&in, TAG_VARINT_3, &take->ticket) && take_varint(&in, TAG_VARINT_4, &shared) &&
                take_uint32(&in, WIRE_TAG_VARINT(5), &take->wait_ms) && take_uint32(&in, WIRE_TAG_VARINT(6), &take->lease_ms) &&
                take_text(&in, WIRE_TAG_BYTES(7), &take->name, arena) && take_varint(&in, WIRE_TAG_VARINT(8), &take->value) &&
                take_fixed64(&in, TAG_FIXED64(9), &take->memory) && take_varint(&in, WIRE_TAG_VARINT(10), &take->waited_us);
    take->shared = shared != 0;
    return good && in.at == in.end;
}

static bool decode_release(Mcomp__V1__Release *release, struct field_cursor in)
{
    return take_varint(&in, TAG_VARINT_1, &release->address) && take_blob(&in, TAG_BYTES_2, &release->owner) &&
           take_varint(&in, TAG_VARINT_3, &release->ticket) && take_varint(&in, TAG_VARINT_4, &release->value) &&
           take_fixed64(&in, TAG_FIXED64(5), &release->memory) && in.at == in.end;
}

bool lock_decode(struct wire_request *request, uint8_t low, struct field_cursor in, struct arena *arena)
{
    struct both {
        Mcomp__V1__Request request;
        union {
            Mcomp__V1__Take take;
            Mcomp__V1__Release release;
        };
    } *both = arena_alloc(arena, sizeof *both);
    if (!both)
        return false;
    both->request = (Mcomp__V1__Request)MCOMP__V1__REQUEST__INIT;
    both->request.id = request->id;
    both->request.timeout_ms = request->timeout_ms;
    if (low == TAG_TAKE_LOW) {
        both->take = (Mcomp__V1__Take)MCOMP__V1__TAKE__INIT;
        both->request.op_case = MCOMP__V1__REQUEST__OP_TAKE;
        both->request.take = &both->take;
        request->op = WIRE_OP_TAKE;
        if (!decode_take(&both->take, in, arena))
            return false;
        request->address = both->take.address;
    } else {
        both->release = (Mcomp__V1__Release)MCOMP__V1__RELEASE__INIT;
        both->request.op_case = MCOMP__V1__REQUEST__OP_RELEASE;
        both->request.release = &both->release;
        request->op = WIRE_OP_RELEASE;
        if (!decode_release(&both->release, in))
            return false;
        request->address = both->release.address;
    }
    request->length = ATOMIC_WORD_BYTES;
    request->full = &both->request;
    return true;
}

/* ---- results ---- */

static uint8_t *put_fixed64(uint8_t *out, uint8_t tag, uint64_t value)
{
    if (!value)
        return out;
    *out = tag;
    le64_put(out + 1, value);
    return out + 1 + FIXED64_BYTES;
}

/** All lengths take one byte: the whole frame is shorter than 128. Returns where the fields of the result begin. */
static uint8_t *begin_result(uint8_t *out, uint64_t id, uint8_t low)
{
    uint8_t *end = field_put(field_put(out + 1, TAG_ID, id), TAG_STATUS, STATUS_OK_ON_WIRE);
    end[0] = low;
    end[1] = TAG_LOCK_HIGH;
    return end + RESULT_TAG_BYTES + 1;
}

static uint8_t *end_result(uint8_t *out, uint8_t *result, uint8_t *end)
{
    result[-1] = (uint8_t)(end - result);
    *out = (uint8_t)(end - out - 1);
    return end;
}

uint8_t *wire_put_take_result(uint8_t *out, uint64_t id, const Mcomp__V1__TakeResult *result)
{
    uint8_t *begin = begin_result(out, id, TAG_TAKE_LOW);
    uint8_t *end = field_put(field_put(begin, TAG_VARINT_1, result->taken), TAG_VARINT_2, result->value);
    end = put_fixed64(field_put(end, TAG_VARINT_3, result->lease_ms), TAG_FIXED64(4), result->memory);
    return end_result(out, begin, put_fixed64(end, TAG_FIXED64(5), result->holder));
}

uint8_t *wire_put_release_result(uint8_t *out, uint64_t id, bool held)
{
    uint8_t *begin = begin_result(out, id, TAG_RELEASE_LOW);
    return end_result(out, begin, field_put(begin, TAG_VARINT_1, held));
}
