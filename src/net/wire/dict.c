/* SPDX-License-Identifier: Apache-2.0 */
/** Hand-written client codec for dictionary messages. A get or put is a single round trip like a plain read, so it
 *  avoids generated code too. */
#include "net/wire/dict.h"

#include <string.h>

#include "base/bytes.h"
#include "base/le.h"
#include "net/wire/jobs.h"
#include "net/wire/plain.h"
#include "net/wire/txn_fields.h"

/* Usual sizes, from which the encoders guess how wide a length is. A wrong guess costs a move. */
#define ENVELOPE_BYTES 10u /* the fields around an operation */
#define LANE_BYTES 18u     /* the field Execute.id */

/* ---- writing ---- */

/** Like varint_put(), but faster for the values below 2^28 that nearly all fields have. Always writes at least eight
 *  bytes. */
static ALWAYS_INLINE uint8_t *put_varint(uint8_t *out, uint64_t value)
{
    if (value < 0x80) {
        le64_put(out, value);
        return out + 1;
    }
    /* each addition opens a gap for the next continuation bit */
    uint32_t word = (uint32_t)(value + (value & ~UINT64_C(0x7f)));
    if (value < 1u << 14) {
        le64_put(out, word | 0x80u);
        return out + 2;
    }
    word += word & ~0x7fffu;
    if (value < 1u << 21) {
        le64_put(out, word | 0x8080u);
        return out + 3;
    }
    word += word & ~0x7fffffu;
    if (value < 1u << 28) {
        le64_put(out, word | 0x808080u);
        return out + 4;
    }
    le64_put(out, word | 0x80808080u);
    return varint_put(out + 4, value >> 28);
}

/** Like field_put(), but may overwrite seven bytes after the field. */
static ALWAYS_INLINE uint8_t *put_varint_field(uint8_t *out, uint8_t tag, uint64_t value)
{
    if (value == 0)
        return out;
    *out = tag;
    return put_varint(out + 1, value);
}

/** Returns the position after the space for a length that is expected to be about `bytes`. */
static ALWAYS_INLINE uint8_t *skip_length(uint8_t *out, size_t bytes)
{
    return out + (bytes < 0x80 ? 1 : bytes < 1u << 14 ? 2 : 3);
}

/** Like length_fill(), with a shortcut for lengths of two bytes. */
static ALWAYS_INLINE uint8_t *fill_length(uint8_t *out, uint8_t *begin, uint8_t *end, size_t missing)
{
    size_t bytes = (size_t)(end - begin) + missing;
    if (bytes < 0x80 || bytes >= 1u << 14 || begin != out + 2)
        return length_fill(out, begin, end, missing);
    wire_put_long_length(out, bytes);
    return end;
}

static uint8_t *put_fixed64_field(uint8_t *out, uint8_t tag, uint64_t value)
{
    *out = tag;
    le64_put(out + 1, value);
    return out + 1 + FIXED64_BYTES;
}

static uint64_t double_to_bits(double real)
{
    uint64_t bits;
    memcpy(&bits, &real, sizeof bits);
    return bits;
}

static uint64_t zigzag_encode(int64_t value)
{
    return ((uint64_t)value << 1) ^ (value < 0 ? UINT64_MAX : 0);
}

static ALWAYS_INLINE uint8_t *put_bytes_field(uint8_t *out, uint8_t tag, const uint8_t *data, size_t bytes)
{
    out = length_put(out, tag, bytes);
    if (bytes <= 32)
        bytes_copy_short(out, data, bytes);
    else
        memcpy(out, data, bytes);
    return out + bytes;
}

/** Encodes a number as a oneof field, which is written even if it is 0. */
static ALWAYS_INLINE uint8_t *put_number_field(uint8_t *out, unsigned integer_field, const struct wire_value *value)
{
    if (value->type == WIRE_VALUE_REAL)
        return put_fixed64_field(out, TAG_FIXED64(integer_field + 1), double_to_bits(value->real));
    *out = WIRE_TAG_VARINT(integer_field);
    return varint_put(out + 1, zigzag_encode(value->integer));
}

static ALWAYS_INLINE uint8_t *put_value_message(uint8_t *out, const struct wire_value *value)
{
    uint8_t *begin = skip_length(out, value->bytes + 2);
    if (value->type == WIRE_VALUE_INTEGER || value->type == WIRE_VALUE_REAL)
        return length_fill(out, begin, put_number_field(begin, WIRE_VALUE_INTEGER, value), 0);
    return fill_length(out, begin,
                       put_bytes_field(begin, (uint8_t)WIRE_TAG_BYTES(value->type), value->data, value->bytes), 0);
}

static ALWAYS_INLINE uint8_t *put_part_message(uint8_t *out, const struct wire_part *part)
{
    uint8_t *begin = out + 1 + SHORT_BYTES;
    uint8_t *end = put_varint_field(put_varint_field(begin, TAG_VARINT_1, part->address), TAG_VARINT_2, part->length);
    end = put_fixed64_field(end, TAG_FIXED64(3), part->id);
    out[0] = TAG_BYTES_1;
    out[1] = (uint8_t)(end - begin);
    return end;
}

/** Encodes the tag of a length-delimited field with any number. */
static uint8_t *put_bytes_tag(uint8_t *out, unsigned field)
{
    return varint_put(out, field << 3 | 2);
}

uint8_t *wire_step_put(uint8_t *out, const struct wire_step *step)
{
    out = put_bytes_tag(put_part_message(out, &step->part), step->kind);
    if (step->kind == WIRE_STEP_CLEAR)
        return varint_put(out, 0);
    uint8_t *begin = skip_length(out, step->key_bytes + step->value.bytes + 6); /* three tags and three short lengths */
    if (step->kind == WIRE_STEP_APPEND) {
        *begin = TAG_BYTES_1;
        return length_fill(out, begin, put_value_message(begin + 1, &step->value), 0);
    }
    uint8_t *end = put_bytes_field(begin, TAG_BYTES_1, step->key, step->key_bytes);
    switch (step->kind) {
    case WIRE_STEP_PUT:
    case WIRE_STEP_PUT_KEEP_EXPIRY:
        *end = TAG_BYTES_2;
        end = field_put(put_value_message(end + 1, &step->value), TAG_VARINT_3, step->expire_ms);
        /* nodes ignore an if_version of 0 */
        end = field_put(end, TAG_VARINT_4, step->if_absent || (step->has_version && step->version == 0));
        end = field_put(end, WIRE_TAG_VARINT(5), step->if_present);
        end = field_put(end, WIRE_TAG_VARINT(6), step->version);
        end = field_put(end, WIRE_TAG_VARINT(7), step->want_before);
        break;
    case WIRE_STEP_REMOVE:
    case WIRE_STEP_CHECK:
        end = field_put(field_put(end, TAG_VARINT_2, step->version), TAG_VARINT_3,
                        step->kind == WIRE_STEP_REMOVE && step->want_before);
        break;
    case WIRE_STEP_ADD:
    case WIRE_STEP_ADD_IF_PRESENT:
        end = field_put(put_number_field(end, 2, &step->value), TAG_VARINT_4, step->expire_ms);
        break;
    case WIRE_STEP_ALLOW:
    case WIRE_STEP_ALLOW_STRICT:
        end = field_put(field_put(end, TAG_VARINT_2, step->count), TAG_VARINT_3, step->limit);
        end = field_put(end, TAG_VARINT_4, step->period_ms);
        break;
    default:
        end = field_put(end, TAG_VARINT_2, step->expire_ms);
    }
    return fill_length(out, begin, end, 0);
}

uint8_t *wire_dict_get_put(uint8_t *out, const struct wire_part *part, const uint8_t *key, size_t key_bytes)
{
    return put_bytes_field(put_part_message(out, part), TAG_BYTES_2, key, key_bytes);
}

/** Returns the length of the Part field with which a Step or DictGet begins. Its tag and its length take a byte each.
 */
static size_t part_field_bytes(const uint8_t *message)
{
    return 2u + message[1];
}

size_t wire_replace_part(uint8_t *message, size_t bytes, const struct wire_part *part)
{
    uint8_t field[WIRE_STEP_OVERHEAD_MAX];
    size_t old_bytes = part_field_bytes(message), new_bytes = (size_t)(put_part_message(field, part) - field);
    memmove(message + new_bytes, message + old_bytes, bytes - old_bytes);
    memcpy(message, field, new_bytes);
    return bytes - old_bytes + new_bytes;
}

const uint8_t *wire_find_key(const uint8_t *message, size_t bytes, bool is_get, size_t *key_bytes)
{
    const uint8_t *at = message + part_field_bytes(message);
    uint64_t number = 0;
    int cut;
    /* The key's tag and length follow. In a Step, those of the enclosing message precede them. */
    for (unsigned i = is_get ? 2 : 4; i > 0; i--)
        at = varint_get(at, message + bytes, &number, &cut);
    *key_bytes = number;
    return at;
}

uint8_t *wire_put_dict_get(uint8_t *out, uint64_t id, uint32_t timeout_ms, const uint8_t *get, size_t bytes)
{
    uint8_t *frame = skip_length(out, ENVELOPE_BYTES + bytes);
    uint8_t *end = put_varint_field(put_varint_field(frame, TAG_ID, id), TAG_TIMEOUT, timeout_ms);
    end[0] = TAG_DICT_GET_LOW;
    end[1] = TAG_DICT_GET_HIGH;
    end = fill_length(out, frame, put_varint(end + 2, bytes), bytes);
    if (!get)
        return end;
    if (bytes < 0x80)
        bytes_copy_short(end, get, bytes);
    else
        memcpy(end, get, bytes);
    return end + bytes;
}

static ALWAYS_INLINE uint8_t *put_lane_message(uint8_t *out, const struct lane_id *lane)
{
    uint8_t *begin = out + 1 + SHORT_BYTES;
    uint8_t *end = put_varint_field(put_varint_field(begin, TAG_VARINT_1, lane->session), TAG_VARINT_2, lane->lane);
    end = put_varint_field(put_fixed64_field(end, TAG_FIXED64(3), lane->generation), TAG_VARINT_4, lane->sequence);
    out[0] = TAG_BYTES_1;
    out[1] = (uint8_t)(end - begin);
    return end;
}

uint8_t *wire_put_step(uint8_t *out, uint64_t id, uint32_t timeout_ms, const struct lane_id *lane, const uint8_t *step,
                       size_t bytes, uint32_t wait_ms)
{
    size_t items = (bytes < 0x80 ? 2 : 1 + varint_size(bytes)) + bytes, rest = bytes + field_size(wait_ms);
    uint8_t *frame = skip_length(out, ENVELOPE_BYTES + LANE_BYTES + 2 + items);
    uint8_t *end = put_varint_field(put_varint_field(frame, TAG_ID, id), TAG_TIMEOUT, timeout_ms);
    end[0] = TAG_EXECUTE_STEPS_LOW;
    end[1] = TAG_EXECUTE_STEPS_HIGH;
    uint8_t *length = end + 2, *execute = skip_length(length, LANE_BYTES + 2 + items);
    end = put_lane_message(execute, lane);
    *end = TAG_BYTES_2;
    end = put_varint(end + 1, items);
    *end = TAG_BYTES_5;
    end = fill_length(out, frame, fill_length(length, execute, put_varint(end + 1, bytes), rest), rest);
    if (!step)
        return end;
    memcpy(end, step, bytes);
    return field_put(end + bytes, TAG_VARINT_3, wait_ms);
}

uint8_t *wire_batch_begin(uint8_t *out, const struct wire_part *part)
{
    return put_part_message(out, part);
}

uint8_t *wire_batch_end(uint8_t *out, uint64_t expire_ms)
{
    return field_put(out, TAG_VARINT_3, expire_ms);
}

uint8_t *wire_batch_put_item(uint8_t *out, const void *key, size_t key_bytes, const struct wire_value *value)
{
    if (!value)
        return put_bytes_field(out, TAG_BYTES_2, key, key_bytes);
    *out++ = TAG_BYTES_2;
    uint8_t *begin = out + varint_size(key_bytes + value->bytes + 6); /* three tags and three short lengths */
    uint8_t *end = put_bytes_field(begin, TAG_BYTES_1, key, key_bytes);
    *end = TAG_BYTES_2;
    return length_fill(out, begin, put_value_message(end + 1, value), 0);
}

uint8_t *wire_put_batch_header(uint8_t *out, uint64_t id, uint32_t timeout_ms, unsigned field, size_t bytes)
{
    uint8_t *frame = out + varint_size(bytes);
    uint8_t *end = field_put(field_put(frame, TAG_ID, id), TAG_TIMEOUT, timeout_ms);
    return length_fill(out, frame, varint_put(put_bytes_tag(end, field), bytes), bytes);
}

/* ---- reading: fields may come in any order, and unknown ones are skipped ---- */

struct decoded_field {
    uint64_t number;
    uint64_t value;            /* value of a varint or fixed-width field */
    struct field_cursor inner; /* contents of a length-delimited field */
};

/** Reads the next field. Returns false at the end of the message (in->at == in->end) or if it is malformed (in->at !=
 *  in->end). */
static ALWAYS_INLINE bool next_field(struct field_cursor *in, struct decoded_field *field)
{
    uint64_t tag = 0;
    struct field_cursor after = *in;
    if (in->at == in->end || !cursor_varint(&after, &tag))
        return false;
    size_t fixed = (tag & 7) == 1 ? FIXED64_BYTES : 4;
    *field = (struct decoded_field){.number = tag >> 3};
    switch (tag & 7) {
    case 0:
        if (!cursor_varint(&after, &field->value))
            return false;
        break;
    case 2:
        if (!cursor_bytes(&after, &field->inner))
            return false;
        break;
    case 1:
    case 5:
        if ((size_t)(after.end - after.at) < fixed)
            return false;
        field->value = fixed == FIXED64_BYTES ? le64_get(after.at) : le32_get(after.at);
        after.at += fixed;
        break;
    default:
        return false;
    }
    *in = after;
    return true;
}

static bool decode_value(struct field_cursor in, struct wire_value *value)
{
    struct decoded_field field;
    *value = (struct wire_value){0};
    while (next_field(&in, &field)) {
        if (field.number < WIRE_VALUE_DATA || field.number > WIRE_VALUE_LIMITED_UNTIL)
            continue;
        *value = (struct wire_value){.type = (enum wire_value_type)field.number,
                                     .data = field.inner.at,
                                     .bytes = (size_t)(field.inner.end - field.inner.at)};
        if (value->type == WIRE_VALUE_INTEGER)
            value->integer = (int64_t)((field.value >> 1) ^ (field.value & 1 ? UINT64_MAX : 0));
        else if (value->type == WIRE_VALUE_REAL)
            memcpy(&value->real, &field.value, sizeof value->real);
        else
            value->integer = (int64_t)field.value;
    }
    return in.at == in.end;
}

static bool decode_entry(struct field_cursor in, struct wire_dict_result *result)
{
    struct decoded_field field;
    bool ok = true;
    while (ok && next_field(&in, &field)) {
        if (field.number == 2)
            ok = decode_value(field.inner, &result->value);
        else if (field.number == 3)
            result->version = field.value;
        else if (field.number == 4)
            result->left_ms = field.value;
    }
    return ok && in.at == in.end;
}

static bool decode_allowance(struct field_cursor in, struct wire_dict_result *result)
{
    struct decoded_field field;
    while (next_field(&in, &field)) {
        if (field.number == 1)
            result->allowed = field.value != 0;
        else if (field.number == 2)
            result->remaining = (uint32_t)field.value;
        else if (field.number == 3)
            result->retry_after_ms = field.value;
    }
    return in.at == in.end;
}

bool wire_decode_dict_get_result(const uint8_t *message, size_t bytes, struct wire_dict_result *result)
{
    struct field_cursor in = {message, message + bytes};
    struct decoded_field field;
    bool ok = true;
    *result = (struct wire_dict_result){0};
    while (ok && next_field(&in, &field)) {
        if (field.number != 1)
            continue;
        result->found = true;
        ok = decode_entry(field.inner, result);
    }
    return ok && in.at == in.end;
}

bool wire_batch_next_entry(const uint8_t **at, const uint8_t *end, struct wire_dict_result *entry)
{
    struct field_cursor in = {*at, end};
    struct decoded_field field;
    *entry = (struct wire_dict_result){0};
    while (next_field(&in, &field)) {
        if (field.number == 1 && !decode_entry(field.inner, entry))
            return false;
        *at = in.at;
        entry->found = entry->version != 0;
        if (field.number == 1)
            return true;
    }
    return false;
}

bool wire_decode_step_result(const uint8_t *message, size_t bytes, struct wire_dict_result *result)
{
    struct field_cursor in = {message, message + bytes};
    struct decoded_field field;
    bool ok = true;
    *result = (struct wire_dict_result){0};
    while (ok && next_field(&in, &field)) {
        if (field.number == 1)
            result->found = field.value != 0;
        else if (field.number == 2)
            result->stored_version = field.value;
        else if (field.number == 3)
            ok = decode_entry(field.inner, result);
        else if (field.number == 4)
            ok = decode_value(field.inner, &result->value);
        else if (field.number == 5)
            ok = decode_allowance(field.inner, result);
        else if (field.number == 6)
            result->number = field.value;
    }
    return ok && in.at == in.end;
}

bool wire_step_result_find(const uint8_t **message, size_t *bytes)
{
    struct field_cursor in = {*message, *message + *bytes}, found;
    if (*bytes == 0 || !cursor_bytes(&in, &found))
        return false;
    *message = found.at;
    *bytes = (size_t)(found.end - found.at);
    return true;
}

bool dict_find_raw(const uint8_t *body, size_t bytes, unsigned number, struct wire_blob *found)
{
    struct field_cursor in = {body, body + bytes};
    struct decoded_field field;
    *found = (struct wire_blob){0};
    while (next_field(&in, &field))
        if (field.number == number && field.inner.at)
            *found = (struct wire_blob){(uint64_t)(field.inner.end - field.inner.at), field.inner.at};
    return found->data;
}

/* ---- job queues ---- */

size_t wire_job_step_max_bytes(const struct wire_job_step *step)
{
    return WIRE_STEP_OVERHEAD_MAX + step->value.bytes + step->text_bytes;
}

uint8_t *wire_job_step_put(uint8_t *out, const struct wire_part *part, const struct wire_job_step *step)
{
    out = put_bytes_tag(put_part_message(out, part), step->kind);
    uint8_t *begin = out + varint_size(step->value.bytes + step->text_bytes), *end = begin;
    switch (step->kind) {
    case WIRE_JOB_PUT:
    case WIRE_JOB_PUT_UNIQUE:
        *end = TAG_BYTES_1;
        end = field_put(put_value_message(end + 1, &step->value), TAG_VARINT_2, step->delay_ms);
        if (step->text_bytes > 0)
            end = put_bytes_field(end, TAG_BYTES_3, step->text, step->text_bytes);
        end = field_put(end, TAG_VARINT_4, step->period_ms);
        break;
    case WIRE_JOB_TAKE:
        end = field_put(end, TAG_VARINT_2, step->lease_ms);
        break;
    case WIRE_JOB_KEEP:
    case WIRE_JOB_DONE:
    case WIRE_JOB_CLEAR:
        end = field_put(field_put(field_put(end, TAG_VARINT_1, step->number), TAG_VARINT_2, step->token), TAG_VARINT_3,
                        step->lease_ms);
        break;
    case WIRE_JOB_RETRY:
        end = field_put(field_put(end, TAG_VARINT_1, step->number), TAG_VARINT_2, step->token);
        end = field_put(field_put(end, TAG_VARINT_3, step->delay_ms), TAG_VARINT_4, step->refund_attempt);
        if (step->text_bytes > 0)
            end = put_bytes_field(end, TAG_BYTES_5, step->text, step->text_bytes);
        break;
    case WIRE_JOB_CANCEL:
        *end = TAG_VARINT_1; /* a oneof field is written even if it is 0 */
        end = step->text_bytes > 0 ? put_bytes_field(end, TAG_BYTES_2, step->text, step->text_bytes)
                                   : varint_put(end + 1, step->number);
        break;
    }
    return length_fill(out, begin, end, 0);
}

static bool decode_job(struct field_cursor in, struct wire_job *job)
{
    struct decoded_field field;
    bool ok = true;
    while (ok && next_field(&in, &field)) {
        switch (field.number) {
        case 1:
            job->number = field.value;
            break;
        case 2:
            job->token = field.value;
            break;
        case 3:
            job->attempts = (uint32_t)field.value;
            break;
        case 4:
            ok = job->has_value = field.inner.at && decode_value(field.inner, &job->value);
            break;
        case 5:
            job->phase = (uint32_t)field.value;
            break;
        case 6:
            job->due_ms = field.value;
            break;
        default:
            break;
        }
    }
    return ok && in.at == in.end;
}

bool wire_decode_job_result(const uint8_t *message, size_t bytes, struct wire_job_result *result)
{
    struct field_cursor in = {message, message + bytes};
    struct decoded_field field;
    bool ok = true;
    *result = (struct wire_job_result){0};
    while (ok && next_field(&in, &field)) {
        switch (field.number) {
        case 1:
            result->found = field.value != 0;
            break;
        case 6:
            result->number = field.value;
            break;
        case 7:
            ok = result->job_count++ > 0 || decode_job(field.inner, &result->job);
            break;
        case 8:
            result->next_period_ms = field.value;
            break;
        default:
            break;
        }
    }
    return ok && in.at == in.end;
}
