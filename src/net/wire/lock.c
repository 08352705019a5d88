/* SPDX-License-Identifier: Apache-2.0 */
/** Hand-written codec for Take and Release in canonical encoding, and for their results. It yields the same structs as
 *  the generated decoder. */
#include "net/wire/lock.h"

#include <string.h>

#include "base/le.h"

#define RESULT_TAG_BYTES 2u

static bool decode_uint32(struct field_cursor *in, uint8_t tag, uint32_t *value)
{
    uint64_t found = *value;
    if (!take_varint(in, tag, &found) || found > UINT32_MAX)
        return false;
    *value = (uint32_t)found;
    return true;
}

static bool decode_string(struct field_cursor *in, uint8_t tag, char **value, struct arena *arena)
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
    uint64_t shared = 0, detached = 0;
    bool ok =
        take_varint(&in, TAG_VARINT_1, &take->address) && decode_blob(&in, TAG_BYTES_2, &take->owner) &&
        take_varint(&in, TAG_VARINT_3, &take->ticket) && take_varint(&in, TAG_VARINT_4, &shared) &&
        decode_uint32(&in, WIRE_TAG_VARINT(5), &take->wait_ms) &&
        decode_uint32(&in, WIRE_TAG_VARINT(6), &take->lease_ms) &&
        decode_string(&in, WIRE_TAG_BYTES(7), &take->name, arena) &&
        take_varint(&in, WIRE_TAG_VARINT(8), &take->value) && decode_fixed64(&in, TAG_FIXED64(9), &take->memory) &&
        take_varint(&in, WIRE_TAG_VARINT(10), &take->waited_us) && take_varint(&in, WIRE_TAG_VARINT(11), &detached) &&
        decode_string(&in, WIRE_TAG_BYTES(12), &take->lock, arena);
    take->shared = shared != 0;
    take->detached = detached != 0;
    return ok && in.at == in.end;
}

static bool decode_release(Mcomp__V1__Release *release, struct field_cursor in)
{
    return take_varint(&in, TAG_VARINT_1, &release->address) && decode_blob(&in, TAG_BYTES_2, &release->owner) &&
           take_varint(&in, TAG_VARINT_3, &release->ticket) && take_varint(&in, TAG_VARINT_4, &release->value) &&
           decode_fixed64(&in, TAG_FIXED64(5), &release->memory) && in.at == in.end;
}

bool lock_decode(struct wire_request *request, uint8_t low, struct field_cursor in, struct arena *arena)
{
    struct lock_request {
        Mcomp__V1__Request request;
        union {
            Mcomp__V1__Take take;
            Mcomp__V1__Release release;
        };
    } *storage = arena_alloc(arena, sizeof *storage);
    if (!storage)
        return false;
    storage->request = (Mcomp__V1__Request)MCOMP__V1__REQUEST__INIT;
    storage->request.id = request->id;
    storage->request.timeout_ms = request->timeout_ms;
    if (low == TAG_TAKE_LOW) {
        storage->take = (Mcomp__V1__Take)MCOMP__V1__TAKE__INIT;
        storage->request.op_case = MCOMP__V1__REQUEST__OP_TAKE;
        storage->request.take = &storage->take;
        request->op = WIRE_OP_TAKE;
        if (!decode_take(&storage->take, in, arena))
            return false;
        request->address = storage->take.address;
    } else {
        storage->release = (Mcomp__V1__Release)MCOMP__V1__RELEASE__INIT;
        storage->request.op_case = MCOMP__V1__REQUEST__OP_RELEASE;
        storage->request.release = &storage->release;
        request->op = WIRE_OP_RELEASE;
        if (!decode_release(&storage->release, in))
            return false;
        request->address = storage->release.address;
    }
    request->length = ATOMIC_WORD_BYTES;
    request->full = &storage->request;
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

/** Starts a response frame, and returns the position of the result's fields. The frame is shorter than 128 bytes, so
 *  every length takes one byte. */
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
    end = put_fixed64(end, TAG_FIXED64(5), result->holder);
    return end_result(out, begin, field_put(end, WIRE_TAG_VARINT(6), result->address));
}

uint8_t *wire_put_release_result(uint8_t *out, uint64_t id, bool held)
{
    uint8_t *begin = begin_result(out, id, TAG_RELEASE_LOW);
    return end_result(out, begin, field_put(begin, TAG_VARINT_1, held));
}
