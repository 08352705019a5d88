/* SPDX-License-Identifier: Apache-2.0 */
#include "net/wire/key.h"

#include <stddef.h>
#include <string.h>

#include "base/hot_path.h"
#include "base/le.h"
#include "net/wire/plain.h"
#include "net/wire/txn_fields.h"

#define COMMITTED MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_COMMITTED

/* ---- requests: each parser returns the next position, or NULL for an unsupported encoding ---- */

/** Parses the one- or two-byte length of a length-delimited field, and returns the start of its contents. A longer
 *  length is parsed as one that no message can hold. */
static ALWAYS_INLINE const uint8_t *parse_length(const uint8_t *at, ptrdiff_t *length)
{
    *length = at[0];
    if (at[0] < 0x80)
        return at + 1;
    *length = at[1] < 0x80 ? (at[0] & 0x7f) | at[1] << 7 : PTRDIFF_MAX;
    return at + 2;
}

/** Parses the length of a field. Returns the start of its contents and sets *inner to their end, which is at most
 *  `end`. */
static ALWAYS_INLINE const uint8_t *enter_field(const uint8_t *at, const uint8_t *end, const uint8_t **inner)
{
    ptrdiff_t length;
    at = parse_length(at, &length);
    if (length > end - at)
        return NULL;
    *inner = at + length;
    return at;
}

/** Like enter_field(), for a field that must be the last in its message. */
static ALWAYS_INLINE const uint8_t *enter_last_field(const uint8_t *at, const uint8_t *end)
{
    ptrdiff_t length;
    at = parse_length(at, &length);
    return length == end - at ? at : NULL;
}

static ALWAYS_INLINE const uint8_t *parse_varint(const uint8_t *at, uint64_t *value)
{
    *value = *at;
    return *at < 0x80 ? at + 1 : word_varint(at, value);
}

/** Parses an optional varint field. */
static ALWAYS_INLINE const uint8_t *parse_optional_varint(const uint8_t *at, const uint8_t *end, uint8_t tag,
                                                          uint64_t *value)
{
    return at < end && *at == tag ? parse_varint(at + 1, value) : at;
}

/** Parses the field `part`, and returns the position after it. */
static ALWAYS_INLINE const uint8_t *parse_part(const uint8_t *at, const uint8_t *end, struct wire_part *part)
{
    const uint8_t *inner;
    *part = (struct wire_part){0};
    if (*at != TAG_BYTES_1 || !(at = enter_field(at + 1, end, &inner)) ||
        !(at = parse_optional_varint(at, inner, TAG_VARINT_1, &part->address)) ||
        !(at = parse_optional_varint(at, inner, TAG_VARINT_2, &part->length)) || *at != TAG_FIXED64(3) ||
        at + 1 + FIXED64_BYTES != inner)
        return NULL;
    part->id = le64_get(at + 1);
    return inner;
}

/** Returns the position after the field Execute.id. It is parsed later, so that transactions with several steps are
 * rejected cheaply. */
static ALWAYS_INLINE const uint8_t *skip_lane(const uint8_t *at, const uint8_t *end)
{
    return at[0] == TAG_BYTES_1 && at[1] < 0x80 && at[1] < end - at - 2 ? at + 2 + at[1] : NULL;
}

/** Parses the field that skip_lane() has accepted. */
static ALWAYS_INLINE const uint8_t *parse_lane(const uint8_t *at, struct lane_id *lane)
{
    const uint8_t *inner = at + 2 + at[1];
    uint64_t session = 0, number = 0;
    lane->sequence = 0;
    if (!(at = parse_optional_varint(at + 2, inner, TAG_VARINT_1, &session)) ||
        !(at = parse_optional_varint(at, inner, TAG_VARINT_2, &number)) || *at != TAG_FIXED64(3))
        return NULL;
    lane->generation = le64_get(at + 1);
    at = parse_optional_varint(at + 1 + FIXED64_BYTES, inner, TAG_VARINT_4, &lane->sequence);
    lane->session = (uint32_t)session;
    lane->lane = (uint32_t)number;
    return at == inner && session <= UINT32_MAX && number <= UINT32_MAX ? at : NULL;
}

static ALWAYS_INLINE const uint8_t *parse_key(const uint8_t *at, const uint8_t *end, uint8_t tag,
                                              struct wire_key_request *key)
{
    const uint8_t *inner;
    if (*at != tag || !(at = enter_field(at + 1, end, &inner)))
        return NULL;
    key->key = at;
    key->key_bytes = (uint32_t)(inner - at);
    return inner;
}

static ALWAYS_INLINE const uint8_t *parse_integer(const uint8_t *at, struct wire_key_request *key)
{
    uint64_t number;
    at = parse_varint(at, &number);
    key->number = (number >> 1) ^ (number & 1 ? UINT64_MAX : 0);
    key->value_type = WIRE_VALUE_INTEGER;
    key->value = (const uint8_t *)&key->number;
    key->value_bytes = sizeof key->number;
    return at;
}

/** Parses a Value in the field with tag `field`, and returns the position after it. */
static ALWAYS_INLINE const uint8_t *parse_value(const uint8_t *at, const uint8_t *end, uint8_t field,
                                                struct wire_key_request *key)
{
    const uint8_t *inner;
    if (*at != field || !(at = enter_field(at + 1, end, &inner)) || at == inner)
        return NULL;
    uint8_t tag = *at++;
    key->value_type = (enum wire_value_type)(tag >> 3);
    switch (tag) {
    case TAG_BYTES_1:
    case TAG_BYTES_2:
    case TAG_BYTES_5:
        if (!(at = enter_last_field(at, inner)))
            return NULL;
        key->value = at;
        key->value_bytes = (uint32_t)(inner - at);
        return inner;
    case TAG_VARINT_3:
        return parse_integer(at, key) == inner ? inner : NULL;
    case TAG_FIXED64(4):
        key->number = le64_get(at);
        key->value = (const uint8_t *)&key->number;
        key->value_bytes = sizeof key->number;
        return at + sizeof key->number == inner ? inner : NULL;
    default:
        return NULL;
    }
}

/** Parses the condition of a put, and returns the position after it. */
static ALWAYS_INLINE const uint8_t *parse_condition(const uint8_t *at, struct wire_key_request *key)
{
    key->condition = (enum wire_put_condition)(*at >> 3);
    if (*at == WIRE_TAG_VARINT(WIRE_IF_VERSION))
        return parse_varint(at + 1, &key->version);
    bool is_flag = *at == WIRE_TAG_VARINT(WIRE_IF_ABSENT) || *at == WIRE_TAG_VARINT(WIRE_IF_PRESENT);
    return is_flag && at[1] == 1 ? at + 2 : NULL;
}

static ALWAYS_INLINE bool parse_step(const uint8_t *at, const uint8_t *end, struct wire_key_request *key)
{
    const uint8_t *lane = at;
    if (!(at = skip_lane(lane, end)) || *at != TAG_BYTES_2 || !(at = enter_last_field(at + 1, end)) ||
        *at != TAG_BYTES_5 || !(at = enter_last_field(at + 1, end)) || !parse_lane(lane, &key->lane) ||
        !(at = parse_part(at, end, &key->part)))
        return false;
    uint8_t tag = *at;
    key->expire_ms = 0;
    key->condition = WIRE_ALWAYS;
    if (tag == WIRE_TAG_BYTES(WIRE_STEP_APPEND)) {
        key->kind = WIRE_STEP_APPEND;
        key->key_bytes = 0;
        return (at = enter_last_field(at + 1, end)) && parse_value(at, end, TAG_BYTES_1, key) == end;
    }
    if ((tag != WIRE_TAG_BYTES(WIRE_STEP_PUT) && tag != WIRE_TAG_BYTES(WIRE_STEP_ADD)) ||
        !(at = enter_last_field(at + 1, end)) || !(at = parse_key(at, end, TAG_BYTES_1, key)))
        return false;
    if (tag == WIRE_TAG_BYTES(WIRE_STEP_PUT)) {
        key->kind = WIRE_STEP_PUT;
        if (!(at = parse_value(at, end, TAG_BYTES_2, key)) ||
            !(at = parse_optional_varint(at, end, TAG_VARINT_3, &key->expire_ms)))
            return false;
        return at == end || (at < end && parse_condition(at, key) == end);
    }
    key->kind = WIRE_STEP_ADD;
    at = *at == TAG_VARINT_2 ? parse_integer(at + 1, key) : NULL;
    return at && parse_optional_varint(at, end, TAG_VARINT_4, &key->expire_ms) == end;
}

HOT_PATH bool wire_decode_key_request(const uint8_t *body, const uint8_t *end, struct wire_key_request *key)
{
    const uint8_t *at = *body == TAG_ID ? skip_varint(body + 1) : NULL;
    if (!at || at >= end)
        return false;
    key->id_bytes = (uint32_t)(at - body);
    if (*at == TAG_TIMEOUT && !(at = skip_varint(at + 1)))
        return false;
    uint8_t low = at[0], high = at[1];
    if (!(at = enter_last_field(at + 2, end)))
        return false;
    if (low == TAG_EXECUTE_STEPS_LOW && high == TAG_EXECUTE_STEPS_HIGH)
        return parse_step(at, end, key);
    key->kind = WIRE_STEP_GET;
    return low == TAG_DICT_GET_LOW && high == TAG_DICT_GET_HIGH && (at = parse_part(at, end, &key->part)) &&
           parse_key(at, end, TAG_BYTES_2, key) == end;
}

/** Parses the fields of a JobPut, JobTake, JobKeep, JobDone or JobRetry, and returns the position after them. */
static ALWAYS_INLINE const uint8_t *parse_job_fields(const uint8_t *at, const uint8_t *end,
                                                     struct wire_job_request *job)
{
    uint64_t refund_attempt = 0, tolerates_drop;
    if (job->kind == WIRE_JOB_PUT && !(at = parse_value(at, end, TAG_BYTES_1, &job->common)))
        return NULL;
    if (job->kind == WIRE_JOB_PUT)
        return parse_optional_varint(at, end, TAG_VARINT_2, &job->after_ms);
    if (job->kind == WIRE_JOB_TAKE) { /* tolerates_drop only concerns a take that waits, on the general path */
        at = parse_optional_varint(at, end, TAG_VARINT_2, &job->after_ms);
        return at ? parse_optional_varint(at, end, TAG_VARINT_3, &tolerates_drop) : NULL;
    }
    if (!(at = parse_optional_varint(at, end, TAG_VARINT_1, &job->number)) ||
        !(at = parse_optional_varint(at, end, TAG_VARINT_2, &job->token)))
        return NULL;
    if (job->kind != WIRE_JOB_DONE)
        at = parse_optional_varint(at, end, TAG_VARINT_3, &job->after_ms);
    if (at && job->kind == WIRE_JOB_RETRY)
        at = parse_optional_varint(at, end, TAG_VARINT_4, &refund_attempt);
    job->refund_attempt = refund_attempt != 0;
    return at;
}

bool wire_decode_job_request(const uint8_t *body, const uint8_t *end, struct wire_job_request *job)
{
    const uint8_t *at = *body == TAG_ID ? word_varint(body + 1, &job->id) : NULL, *lane, *items_end;
    if (!at || at >= end)
        return false;
    job->common.id_bytes = (uint32_t)(at - body);
    job->number = job->token = job->after_ms = job->wait_ms = 0;
    job->refund_attempt = false;
    if ((*at == TAG_TIMEOUT && !(at = skip_varint(at + 1))) || at[0] != TAG_EXECUTE_STEPS_LOW ||
        at[1] != TAG_EXECUTE_STEPS_HIGH || !(lane = enter_last_field(at + 2, end)) || !(at = skip_lane(lane, end)) ||
        *at != TAG_BYTES_2 || !(at = enter_field(at + 1, end, &items_end)) ||
        parse_optional_varint(items_end, end, TAG_VARINT_3, &job->wait_ms) != end || *at != TAG_BYTES_5 ||
        !(at = enter_last_field(at + 1, items_end)) || !parse_lane(lane, &job->common.lane) ||
        !(at = parse_part(at, items_end, &job->common.part)))
        return false;
    unsigned field = *at >> 3;
    if (field < WIRE_JOB_PUT || field > WIRE_JOB_RETRY || *at != WIRE_TAG_BYTES(field) ||
        !(at = enter_last_field(at + 1, items_end)))
        return false;
    job->kind = (enum wire_job_step_kind)field;
    return parse_job_fields(at, items_end, job) == items_end;
}

/* ---- responses ---- */

/** Writes the fields `id` and `status`. */
static ALWAYS_INLINE uint8_t *put_response_header(uint8_t *out, const uint8_t *id, uint32_t id_bytes)
{
    memcpy(out, id, 16);
    out += id_bytes;
    *out++ = TAG_STATUS;
    *out++ = STATUS_OK_ON_WIRE;
    return out;
}

/** Returns the encoded size of a length-delimited field, including its tag and length. */
static ALWAYS_INLINE uint32_t delimited_field_size(uint32_t bytes)
{
    return 1 + (uint32_t)varint_size(bytes) + bytes;
}

/** Like delimited_field_size() and length_put(), for less than 16 KiB. */
static ALWAYS_INLINE uint32_t short_field_size(uint32_t bytes)
{
    return 2 + (bytes >= 0x80) + bytes;
}

static ALWAYS_INLINE uint8_t *put_short_length(uint8_t *out, uint32_t bytes)
{
    if (bytes < 0x80) {
        *out = (uint8_t)bytes;
        return out + 1;
    }
    wire_put_long_length(out, bytes);
    return out + 2;
}

static ALWAYS_INLINE uint8_t *begin_short_field(uint8_t *out, uint8_t tag, uint32_t bytes)
{
    *out = tag;
    return put_short_length(out + 1, bytes);
}

/** Like field_put(), but without a loop, which is faster for large numbers such as versions. May zero up to seven bytes
 *  after the field. */
static ALWAYS_INLINE uint8_t *put_large_field(uint8_t *out, uint8_t tag, uint64_t value)
{
    if (value - 1 >= (UINT64_C(1) << 56) - 1)
        return field_put(out, tag, value);
    size_t bytes = varint_size(value);
    uint64_t word = (value & 0x0fffffffu) | (value & 0x00fffffff0000000u) << 4; /* the inverse of varint_join() */
    word = (word & 0x00003fff00003fffu) | (word & 0x0fffc0000fffc000u) << 2;
    word = (word & 0x007f007f007f007fu) | (word & 0x3f803f803f803f80u) << 1;
    *out = tag;
    le64_put(out + 1, word | UINT64_C(0x0080808080808080) >> (64 - 8 * bytes));
    return out + 1 + bytes;
}

static inline uint64_t zigzag_encode(const uint8_t *number)
{
    uint64_t value = le64_get(number);
    return value << 1 ^ (value >> 63 ? UINT64_MAX : 0);
}

static inline uint32_t value_size(const struct wire_dict_entry *found)
{
    if (found->type == WIRE_VALUE_LIMITED_UNTIL)
        return 1 + (uint32_t)varint_size(le64_get(found->data));
    return found->type == WIRE_VALUE_INTEGER ? 1 + (uint32_t)varint_size(zigzag_encode(found->data))
           : found->type == WIRE_VALUE_REAL  ? 1 + FIXED64_BYTES
                                             : delimited_field_size(found->bytes);
}

static inline uint8_t *put_value_message(uint8_t *out, enum wire_value_type type, uint32_t bytes, const uint8_t *data)
{
    if (type == WIRE_VALUE_INTEGER) {
        *out = TAG_VARINT_3;
        return varint_put(out + 1, zigzag_encode(data));
    }
    if (type == WIRE_VALUE_REAL) {
        *out = TAG_FIXED64(4);
        memcpy(out + 1, data, FIXED64_BYTES);
        return out + 1 + FIXED64_BYTES;
    }
    if (type == WIRE_VALUE_LIMITED_UNTIL) {
        *out = WIRE_TAG_VARINT(WIRE_VALUE_LIMITED_UNTIL);
        return varint_put(out + 1, le64_get(data));
    }
    out = length_put(out, (uint8_t)WIRE_TAG_BYTES((unsigned)type), bytes);
    memcpy(out, data, bytes);
    return out + bytes;
}

HOT_PATH uint8_t *wire_put_get_response(uint8_t *out, const uint8_t *id, uint32_t id_bytes,
                                        const struct wire_dict_entry *found)
{
    bool is_bytes =
        found && (found->type == WIRE_VALUE_DATA || found->type == WIRE_VALUE_TEXT || found->type == WIRE_VALUE_JSON);
    uint32_t value = is_bytes ? short_field_size(found->bytes) : found ? value_size(found) : 0;
    uint32_t entry =
        found ? short_field_size(value) + (uint32_t)(field_size(found->version) + field_size(found->left_ms)) : 0;
    uint32_t result = found ? short_field_size(entry) : 0;
    out = put_response_header(put_short_length(out, id_bytes + 3 + short_field_size(result)), id, id_bytes);
    *out = TAG_DICT_GET_LOW;
    out = begin_short_field(out + 1, TAG_DICT_GET_HIGH, result);
    if (!found)
        return out;
    out = begin_short_field(begin_short_field(out, TAG_BYTES_1, entry), TAG_BYTES_2, value);
    out = put_value_message(out, found->type, found->bytes, found->data);
    return field_put(put_large_field(out, TAG_VARINT_3, found->version), TAG_VARINT_4, found->left_ms);
}

/* Space left for each length of a batch's response. The entries are moved if a length needs more or less. */
#define BATCH_LENGTH_BYTES 2u

/** Returns the size of the fields `id` and `status`, and of the result's tag. */
static size_t batch_envelope_size(uint64_t id)
{
    return field_size(id) + field_size(STATUS_OK_ON_WIRE) + 2;
}

uint8_t *wire_begin_get_many(uint8_t *out, uint64_t id)
{
    return out + BATCH_LENGTH_BYTES + batch_envelope_size(id) + BATCH_LENGTH_BYTES;
}

uint8_t *wire_put_batch_entry(uint8_t *out, const struct wire_dict_entry *found)
{
    if (!found)
        return length_put(out, TAG_BYTES_1, 0);
    uint32_t value = value_size(found),
             entry = delimited_field_size(value) + (uint32_t)(field_size(found->version) + field_size(found->left_ms));
    out = put_value_message(length_put(length_put(out, TAG_BYTES_1, entry), TAG_BYTES_2, value), found->type,
                            found->bytes, found->data);
    return field_put(field_put(out, TAG_VARINT_3, found->version), TAG_VARINT_4, found->left_ms);
}

uint8_t *wire_end_get_many(uint8_t *out, uint64_t id, uint8_t *end)
{
    const uint8_t *written = wire_begin_get_many(out, id);
    size_t bytes = (size_t)(end - written), message = batch_envelope_size(id) + varint_size(bytes) + bytes;
    uint8_t *entries = out + varint_size(message) + (message - bytes);
    if (entries != written)
        memmove(entries, written, bytes);
    out = field_put(field_put(varint_put(out, message), TAG_ID, id), TAG_STATUS, STATUS_OK_ON_WIRE);
    *out = TAG_GET_MANY_LOW;
    return length_put(out + 1, TAG_DICT_GET_HIGH, bytes) + bytes;
}

HOT_PATH void wire_put_key_record(uint8_t record[WIRE_KEY_RECORD_BYTES], bool found, uint64_t version,
                                  enum wire_value_type type, const uint8_t *sum)
{
    memset(record, 0, WIRE_KEY_RECORD_BYTES);
    uint8_t *end = put_large_field(field_put(record + 1, TAG_VARINT_1, found), TAG_VARINT_2, version);
    if (sum) {
        uint8_t *value = end + 2;
        *end = TAG_BYTES_4;
        end = put_value_message(value, type, FIXED64_BYTES, sum);
        value[-1] = (uint8_t)(end - value);
    }
    *record = (uint8_t)(end - record - 1);
}

void wire_put_append_record(uint8_t record[WIRE_KEY_RECORD_BYTES], uint64_t number)
{
    memset(record, 0, WIRE_KEY_RECORD_BYTES);
    *record = (uint8_t)(field_put(record + 1, WIRE_TAG_VARINT(6), number) - record - 1);
}

uint8_t *wire_put_step_response(uint8_t *out, const uint8_t *id, uint32_t id_bytes,
                                const uint8_t record[WIRE_KEY_RECORD_BYTES])
{
    uint8_t bytes = *record, *end = put_response_header(out + 1, id, id_bytes);
    const uint8_t header[] = {TAG_TXN_RESULT_LOW, TAG_TXN_HIGH, (uint8_t)(bytes + 4),
                              TAG_VARINT_1,       COMMITTED,    TAG_BYTES_7};
    memcpy(end, header, sizeof header);
    memcpy(end + sizeof header, record, WIRE_KEY_RECORD_BYTES);
    end += sizeof header + 1 + bytes;
    *out = (uint8_t)(end - out - 1);
    return end;
}
