/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/exchange.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "base/text.h"
#include "base/varint.h"
#include "storage/snapshot/format.h"

typedef Mcomp__Snapshot__V1__Response Response;

/* ---- status numbers ---- */

Mcomp__Snapshot__V1__Status exchange_status_put(enum mcomp_status status)
{
    switch (status) {
    case MCOMP_OK: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_OK;
    case MCOMP_INVALID_ARGUMENT:
    case MCOMP_OUT_OF_RANGE: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_INVALID_ARGUMENT;
    case MCOMP_NOT_FOUND: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_NOT_FOUND;
    case MCOMP_RESOURCE_EXHAUSTED: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_RESOURCE_EXHAUSTED;
    case MCOMP_PERMISSION_DENIED: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_PERMISSION_DENIED;
    case MCOMP_UNAUTHENTICATED: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_UNAUTHENTICATED;
    case MCOMP_FAILED_PRECONDITION:
    case MCOMP_ALREADY_EXISTS: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_FAILED_PRECONDITION;
    case MCOMP_ABORTED: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_ABORTED;
    case MCOMP_UNIMPLEMENTED: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_UNIMPLEMENTED;
    case MCOMP_UNAVAILABLE:
    case MCOMP_DEADLINE_EXCEEDED: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_UNAVAILABLE;
    case MCOMP_DATA_LOSS: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_DATA_LOSS;
    default: return MCOMP__SNAPSHOT__V1__STATUS__STATUS_INTERNAL;
    }
}

enum mcomp_status exchange_status_get(uint64_t number)
{
    return number >= 1 && number <= (uint64_t)MCOMP_UNAUTHENTICATED + 1 ? (enum mcomp_status)(number - 1) : MCOMP_UNKNOWN;
}

/* ---- answers, written ---- */

struct outgoing *exchange_result(uint64_t id, Response *response)
{
    response->id = id;
    response->status = MCOMP__SNAPSHOT__V1__STATUS__STATUS_OK;
    return outgoing_message(&response->base);
}

struct outgoing *exchange_answer(uint64_t id, enum mcomp_status status, const char *text)
{
    char cut[EXCHANGE_TEXT_BYTES_MAX + 1];
    Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    response.id = id;
    response.status = exchange_status_put(status);
    size_t bytes = strnlen(text, EXCHANGE_TEXT_BYTES_MAX);
    if (text[bytes])
        bytes = text_whole(text, bytes);
    memcpy(cut, text, bytes);
    cut[bytes] = '\0';
    response.message = cut;
    return outgoing_message(&response.base);
}

/* ---- reading fields ---- */

struct field {
    uint32_t number;
    unsigned type;       /* of the wire: 0 varint, 1 eight bytes, 2 length-delimited, 5 four bytes */
    uint64_t value;      /* of the first, second and last */
    const uint8_t *data; /* of type 2 */
    size_t bytes;
};

enum { TYPE_VARINT = 0, TYPE_64 = 1, TYPE_BYTES = 2, TYPE_32 = 5 };

static bool take_fixed(struct varint_cursor *in, uint64_t *value, size_t bytes)
{
    if ((size_t)(in->end - in->at) < bytes)
        return false;
    *value = 0;
    memcpy(value, in->at, bytes); /* little-endian, as the machine */
    in->at += bytes;
    return true;
}

/** The next field; only called when there is one. false: malformed. Groups, which proto3 does not have, are. */
static bool take_field(struct varint_cursor *in, struct field *field)
{
    uint64_t tag, length;
    if (!varint_take(in, &tag) || tag >> 3 == 0 || tag > UINT32_MAX)
        return false;
    field->number = (uint32_t)(tag >> 3);
    field->type = tag & 7;
    switch (field->type) {
    case TYPE_VARINT: return varint_take(in, &field->value);
    case TYPE_64: return take_fixed(in, &field->value, 8);
    case TYPE_32: return take_fixed(in, &field->value, 4);
    case TYPE_BYTES:
        if (!varint_take(in, &length) || length > (uint64_t)(in->end - in->at))
            return false;
        field->data = in->at;
        field->bytes = (size_t)length;
        in->at += length;
        return true;
    default: return false;
    }
}

static bool is(const struct field *field, uint32_t number, unsigned type)
{
    return field->number == number && field->type == type;
}

/* ---- answers, read ---- */

/** Is this field one of Response.result? Others are from a later version, and passed over. */
static bool is_result(const struct field *field)
{
    const ProtobufCFieldDescriptor *known =
        protobuf_c_message_descriptor_get_field(&mcomp__snapshot__v1__response__descriptor, field->number);
    return known && known->flags & PROTOBUF_C_FIELD_FLAG_ONEOF && field->type == TYPE_BYTES;
}

bool exchange_response_decode(struct exchange_response *response, const uint8_t *body, size_t bytes)
{
    struct varint_cursor in = {body, body + bytes};
    struct field field;
    uint64_t status = 0;
    *response = (struct exchange_response){.text = ""};
    while (in.at < in.end) {
        if (!take_field(&in, &field))
            return false;
        if (is(&field, 1, TYPE_VARINT)) {
            response->id = field.value;
        } else if (is(&field, 2, TYPE_VARINT)) {
            status = field.value;
        } else if (is(&field, 3, TYPE_BYTES)) {
            response->text = (const char *)field.data;
            response->text_bytes = field.bytes;
        } else if (is_result(&field)) {
            response->result = field.number;
            response->data = field.data;
            response->bytes = field.bytes;
        }
    }
    response->status = exchange_status_get(status);
    return true;
}

bool exchange_round_decode(struct exchange_round *round, const struct exchange_response *response)
{
    struct varint_cursor in = {response->data, response->data + response->bytes};
    struct field field;
    *round = (struct exchange_round){0};
    if (response->status != MCOMP_OK || response->result != MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS)
        return false;
    while (in.at < in.end) {
        if (!take_field(&in, &field))
            return false;
        if (is(&field, 1, TYPE_VARINT))
            round->node = (uint32_t)field.value;
        else if (is(&field, 2, TYPE_VARINT))
            round->leader = (uint32_t)field.value;
        else if (is(&field, 17, TYPE_BYTES))
            round->has_directory_problem = field.bytes > 0;
    }
    return true;
}

struct outgoing *exchange_greeting(const char *grid)
{
    Mcomp__Snapshot__V1__Request request = MCOMP__SNAPSHOT__V1__REQUEST__INIT;
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    request.id = UINT64_MAX;
    request.grid = (char *)grid;
    request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY;
    request.round_query = &query;
    return outgoing_message(&request.base);
}

enum mcomp_status exchange_check_greeting(uint32_t node, const struct exchange_response *response, struct err *err)
{
    struct exchange_round round;
    if (response->status != MCOMP_OK)
        return err_set(err, response->status, "%.*s", (int)response->text_bytes, response->text);
    if (exchange_round_decode(&round, response) && round.node != node)
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " answers there, not node %" PRIu32, round.node, node);
    return MCOMP_OK;
}

/* ---- PullResult, written: [head] ([room for the chunk's head][pages])… [tail], each part at the end of its room ---- */

#define HEAD_BYTES 64u /* prefix of the frame, Response and PullResult up to the first chunk */
#define TAIL_BYTES 48u
#define CHUNK_BYTES (FORMAT_CHUNK_HEAD_BYTES_MAX + SNAPSHOT_CHUNK_BYTES)

enum { /* number << 3 | wire type */
    TAG_ID = 1 << 3,
    TAG_STATUS = 2 << 3,
    TAG_PULL = 11 << 3 | 2,
    TAG_NEXT_OFFSET = 1 << 3,
    TAG_COMPLETE = 3 << 3,
    TAG_PRESERVED = 4 << 3,
    TAG_HEADER = 5 << 3 | 2,
    TAG_STAMP_TOKEN = 9 << 3 | 1,
    TAG_UNCHANGED = 10 << 3,
    TAG_PACED = 13 << 3,
    TAG_CUT = 8 << 3
};

static uint8_t *put_number(uint8_t *out, uint8_t tag, uint64_t value)
{
    if (!value)
        return out;
    *out++ = tag;
    return varint_put(out, value);
}

struct outgoing *exchange_pull_begin(uint32_t windows)
{
    MC_ASSERT(windows >= 1 && windows <= EXCHANGE_PULL_CHUNKS);
    struct outgoing *out = outgoing_make(HEAD_BYTES + TAIL_BYTES + (size_t)windows * CHUNK_BYTES);
    if (out)
        outgoing_add(out, out->memory + HEAD_BYTES, 0); /* the head, once it is known */
    return out;
}

/** Where the room of the next chunk begins: pages of one that is not full leave theirs. */
static uint8_t *next_room(const struct outgoing *out)
{
    const struct iovec *last = &out->part[out->parts - 1];
    return (uint8_t *)last->iov_base + last->iov_len;
}

uint8_t *exchange_pull_room(const struct outgoing *out)
{
    return next_room(out) + FORMAT_CHUNK_HEAD_BYTES_MAX;
}

void exchange_pull_add(struct outgoing *out, const Mcomp__Snapshot__V1__Chunk *chunk)
{
    MC_ASSERT(chunk->data.data == exchange_pull_room(out) && out->parts <= EXCHANGE_PULL_CHUNKS);
    uint8_t record[FORMAT_CHUNK_HEAD_BYTES_MAX];
    size_t bytes = format_chunk_head_put(record, chunk);
    /* A record's chunk has the same number as PullResult's; only the record's own length goes. */
    uint64_t length;
    int cut;
    const uint8_t *field = varint_get(record, record + bytes, &length, &cut);
    size_t head = (size_t)(record + bytes - field);
    uint8_t *at = chunk->data.data - head;
    memcpy(at, field, head);
    outgoing_add(out, at, head + chunk->data.len);
}

void exchange_pull_end(struct outgoing *out, uint64_t id, const struct exchange_pull *pull)
{
    uint8_t *tail = next_room(out);
    uint8_t *end = put_number(tail, TAG_COMPLETE, pull->complete);
    end = put_number(end, TAG_PRESERVED, pull->pages_preserved);
    if (pull->cut_utc_ns) {
        end = put_number(end, TAG_HEADER, 1 + varint_size(pull->cut_utc_ns)); /* its length */
        end = put_number(end, TAG_CUT, pull->cut_utc_ns);
    }
    if (pull->stamp_token) {
        *end++ = TAG_STAMP_TOKEN;
        le64_put(end, pull->stamp_token);
        end += sizeof pull->stamp_token;
    }
    end = put_number(end, TAG_UNCHANGED, pull->unchanged_windows);
    end = put_number(end, TAG_PACED, pull->paced_ns);
    outgoing_add(out, tail, (size_t)(end - tail));

    uint8_t offset[1 + VARINT_BYTES_MAX], fields[HEAD_BYTES], head[HEAD_BYTES];
    size_t offset_bytes = (size_t)(put_number(offset, TAG_NEXT_OFFSET, pull->next_offset) - offset);
    uint64_t inner = offset_bytes + out->bytes;
    uint8_t *at = put_number(fields, TAG_ID, id);
    at = put_number(at, TAG_STATUS, MCOMP__SNAPSHOT__V1__STATUS__STATUS_OK);
    *at++ = TAG_PULL;
    at = varint_put(at, inner);
    memcpy(at, offset, offset_bytes);
    size_t fields_bytes = (size_t)(at - fields) + offset_bytes;
    at = varint_put(head, fields_bytes - offset_bytes + inner);
    memcpy(at, fields, fields_bytes);
    size_t head_bytes = (size_t)(at - head) + fields_bytes;
    uint8_t *begin = out->memory + HEAD_BYTES - head_bytes;
    memcpy(begin, head, head_bytes);
    out->part[0] = (struct iovec){.iov_base = begin, .iov_len = head_bytes};
    out->bytes += head_bytes;
}

/* ---- PullResult, read ---- */

static bool decode_chunk(Mcomp__Snapshot__V1__Chunk *chunk, const uint8_t *data, size_t bytes)
{
    struct varint_cursor in = {data, data + bytes};
    struct field field;
    mcomp__snapshot__v1__chunk__init(chunk);
    while (in.at < in.end) {
        if (!take_field(&in, &field))
            return false;
        if (is(&field, 1, TYPE_VARINT))
            chunk->address = field.value;
        else if (is(&field, 2, TYPE_64))
            chunk->pages = field.value;
        else if (is(&field, 3, TYPE_32))
            chunk->crc32c = (uint32_t)field.value;
        else if (is(&field, 4, TYPE_VARINT) && field.value <= INT32_MAX)
            chunk->compression = (Mcomp__Snapshot__V1__Compression)field.value;
        else if (is(&field, 5, TYPE_32))
            chunk->data_crc32c = (uint32_t)field.value;
        else if (is(&field, 6, TYPE_BYTES))
            chunk->data = (ProtobufCBinaryData){.len = field.bytes, .data = (uint8_t *)field.data};
        else if (is(&field, 7, TYPE_VARINT))
            chunk->is_delta = field.value != 0;
        else if (is(&field, 8, TYPE_64))
            chunk->window_pages = field.value;
        else if (is(&field, 9, TYPE_32))
            chunk->window_crc32c = (uint32_t)field.value;
    }
    return true;
}

bool exchange_pull_decode(struct exchange_pull *pull, const uint8_t *data, size_t bytes)
{
    struct varint_cursor in = {data, data + bytes};
    struct field field;
    pull->next_offset = pull->pages_preserved = pull->paced_ns = pull->stamp_token = 0;
    pull->complete = false;
    pull->chunks = pull->unchanged_windows = 0;
    while (in.at < in.end) {
        if (!take_field(&in, &field))
            return false;
        if (is(&field, 1, TYPE_VARINT)) {
            pull->next_offset = field.value;
        } else if (is(&field, 2, TYPE_BYTES)) {
            if (pull->chunks == EXCHANGE_PULL_CHUNKS || !decode_chunk(&pull->chunk[pull->chunks++], field.data, field.bytes))
                return false;
        } else if (is(&field, 3, TYPE_VARINT)) {
            pull->complete = field.value != 0;
        } else if (is(&field, 4, TYPE_VARINT)) {
            pull->pages_preserved = field.value;
        } else if (is(&field, 9, TYPE_64)) {
            pull->stamp_token = field.value;
        } else if (is(&field, 10, TYPE_VARINT)) {
            pull->unchanged_windows = (uint32_t)field.value;
        } else if (is(&field, 13, TYPE_VARINT)) {
            pull->paced_ns = field.value;
        }
    }
    return true;
}
