/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/table.h"

#include <float.h>

#include "base/float16.h"
#include "base/text.h"
#include "core/structures/siphash.h"

#define GOLDEN_RATIO_64 UINT64_C(0x9e3779b97f4a7c15)
#define VECTOR_LANES 4u

/* ---- the format ---- */

static bool is_between(double value, double low, double high)
{
    return value >= low && value <= high;
}

/** Returns what is wrong with a format, or NULL. */
static const char *find_problem(const struct table_format *format)
{
    if (format->width < 1 || format->width > TABLE_WIDTH_MAX)
        return "the width of a table is 1 to 4096";
    if (format->id_type < TABLE_INT64 || format->id_type > TABLE_TEXT || format->weight_type < TABLE_FLOAT32 ||
        format->weight_type > TABLE_BFLOAT16 || format->optimizer > TABLE_ADAM || format->track_idle > 1 ||
        format->reserved)
        return "the table's id type, weight type or optimizer is unknown";
    if (format->optimizer && format->weight_type != TABLE_FLOAT32)
        return "16-bit weights would lose small steps: train with float32, and copy the rows for serving";
    if (!is_between(format->scale, 0, FLT_MAX) || !is_between(format->learning_rate, 0, FLT_MAX))
        return "the scale and the learning rate must be finite, and not negative";
    if (!is_between(format->epsilon, format->optimizer > TABLE_SGD ? FLT_MIN : 0, FLT_MAX))
        return "epsilon must be finite, and above 0";
    if (!(format->beta1 >= 0 && format->beta1 < 1 && format->beta2 >= 0 && format->beta2 < 1))
        return "the betas must be at least 0, and below 1";
    return NULL;
}

static uint8_t narrow_enum(int value)
{
    return value >= 0 && value < UINT8_MAX ? (uint8_t)value : UINT8_MAX;
}

enum mcomp_status table_format_from_message(const Mcomp__V1__TableFormat *message, struct table_format *format,
                                            struct err *err)
{
    *format = (struct table_format){.width = message->width,
                                    .id_type = narrow_enum((int)message->id_type),
                                    .weight_type = narrow_enum((int)message->weight_type),
                                    .optimizer = narrow_enum((int)message->optimizer),
                                    .track_idle = message->track_idle != 0,
                                    .seed = message->seed,
                                    .scale = message->scale,
                                    .learning_rate = message->learning_rate,
                                    .epsilon = message->epsilon,
                                    .beta1 = message->beta1,
                                    .beta2 = message->beta2};
    const char *problem = find_problem(format);
    return problem ? err_set(err, MCOMP_INVALID_ARGUMENT, "%s", problem) : MCOMP_OK;
}

Mcomp__V1__TableFormat table_format_to_message(const struct table_format *format)
{
    Mcomp__V1__TableFormat message = MCOMP__V1__TABLE_FORMAT__INIT;
    message.width = format->width;
    message.id_type = (Mcomp__V1__TableFormat__IdType)format->id_type;
    message.weight_type = (Mcomp__V1__TableFormat__WeightType)format->weight_type;
    message.optimizer = (Mcomp__V1__TableFormat__Optimizer)format->optimizer;
    message.track_idle = format->track_idle;
    message.seed = format->seed;
    message.scale = format->scale;
    message.learning_rate = format->learning_rate;
    message.epsilon = format->epsilon;
    message.beta1 = format->beta1;
    message.beta2 = format->beta2;
    return message;
}

enum mcomp_status table_format_parse(const struct dict *dict, const uint8_t *region, struct table_format *format,
                                     struct err *err)
{
    memcpy(format, region + TABLE_FORMAT_AT, sizeof *format);
    if (!find_problem(format) && !dict->cache && dict->has_row_times == format->track_idle &&
        dict->segments == table_count_segments(table_row_bytes(format)))
        return MCOMP_OK;
    return err_set(err, MCOMP_DATA_LOSS,
                   "the table's description is damaged: a program wrote over it. Drop the table, and restore it");
}

bool table_formats_match(const struct table_format *a, const struct table_format *b)
{
    return a->width == b->width && a->id_type == b->id_type && a->weight_type == b->weight_type &&
           a->optimizer == b->optimizer && a->seed == b->seed && a->scale == b->scale && a->epsilon == b->epsilon &&
           a->beta1 == b->beta1 && a->beta2 == b->beta2 && a->track_idle == b->track_idle;
}

bool table_format_can_replace(const struct table_format *old, const struct table_format *next)
{
    struct table_format expected = *old;
    if (!old->optimizer) {
        expected.seed = next->seed;
        expected.scale = next->scale;
    }
    return table_formats_match(&expected, next);
}

/* ---- ids ---- */

bool table_id_is_valid(const struct table_format *format, struct table_id id)
{
    if (format->id_type != TABLE_TEXT)
        return id.bytes == TABLE_INTEGER_BYTES;
    return id.bytes >= 1 && id.bytes <= TABLE_TEXT_BYTES_MAX && !memchr(id.data, 0, id.bytes) &&
           text_utf8_prefix((const char *)id.data, id.bytes) == id.bytes;
}

enum mcomp_status table_count_ids(const struct table_format *format, const uint8_t *list, size_t bytes, size_t *count,
                                  struct err *err)
{
    if (format->id_type != TABLE_TEXT) {
        *count = bytes / TABLE_INTEGER_BYTES;
        return bytes % TABLE_INTEGER_BYTES ? err_set(err, MCOMP_INVALID_ARGUMENT, "the table's ids have 8 bytes each")
                                           : MCOMP_OK;
    }
    *count = 0;
    for (size_t at = 0; at < bytes; ++*count) {
        size_t length = strnlen((const char *)list + at, bytes - at);
        if (length == bytes - at || length > TABLE_TEXT_BYTES_MAX ||
            !table_id_is_valid(format, (struct table_id){list + at, (uint32_t)length}))
            return err_set(err, MCOMP_INVALID_ARGUMENT, "id %zu is not a text of 1 to %u bytes of UTF-8 without NUL",
                           *count, TABLE_TEXT_BYTES_MAX);
        at += length + 1;
    }
    return MCOMP_OK;
}

/* ---- numbers ---- */

/** Converts up to VECTOR_LANES 16-bit floats. Stored ones are finite. */
static ALWAYS_INLINE void decode_lanes(enum table_weight_type type, const uint8_t *stored, size_t count,
                                       table_float *floats)
{
    half_vector narrow = {};
    memcpy(&narrow, stored, count * sizeof(uint16_t));
    const f32_vector wide = type == TABLE_FLOAT16 ? from_finite_f16(narrow) : from_bf16(narrow);
    memcpy(floats, &wide, count * sizeof(float));
}

void table_decode(enum table_weight_type type, const uint8_t *stored, size_t count, table_float *floats)
{
    size_t at = 0;
    if (type == TABLE_FLOAT32) {
        memcpy(floats, stored, count * sizeof(float));
        return;
    }
    for (; at + VECTOR_LANES <= count; at += VECTOR_LANES)
        decode_lanes(type, stored + at * sizeof(uint16_t), VECTOR_LANES, floats + at);
    if (at < count)
        decode_lanes(type, stored + at * sizeof(uint16_t), count - at, floats + at);
}

/** Rounds up to VECTOR_LANES floats to 16 bits. Returns false if a result is not finite. */
static ALWAYS_INLINE bool encode_lanes(enum table_weight_type type, const table_float *floats, size_t count,
                                       uint8_t *stored)
{
    f32_vector wide = {};
    memcpy(&wide, floats, count * sizeof(float));
    const half_vector narrow = type == TABLE_FLOAT16 ? to_f16(wide) : to_bf16(wide);
    const uint16_t infinity = type == TABLE_FLOAT16 ? FLOAT16_INFINITY : BFLOAT16_INFINITY;
    memcpy(stored, &narrow, count * sizeof(uint16_t));
    return (uint64_t)((narrow & infinity) == infinity) == 0;
}

bool table_encode(enum table_weight_type type, const table_float *floats, size_t count, uint8_t *stored)
{
    size_t at = 0;
    if (type == TABLE_FLOAT32) {
        memcpy(stored, floats, count * sizeof(float));
        return table_is_finite(floats, count);
    }
    for (; at + VECTOR_LANES <= count; at += VECTOR_LANES)
        if (!encode_lanes(type, floats + at, VECTOR_LANES, stored + at * sizeof(uint16_t)))
            return false;
    return at == count || encode_lanes(type, floats + at, count - at, stored + at * sizeof(uint16_t));
}

static inline uint32_t bits_of(float value)
{
    uint32_t bits;
    memcpy(&bits, &value, sizeof bits);
    return bits;
}

/* Adding 1 to an exponent of all ones carries into the sign. */
bool table_is_finite(const table_float *floats, size_t count)
{
    u32_vector carries = {}, bits;
    size_t at = 0;
    for (; at + VECTOR_LANES <= count; at += VECTOR_LANES) {
        memcpy(&bits, floats + at, sizeof bits);
        carries |= (bits & FLOAT_INFINITY) + (UINT32_C(1) << 23);
    }
    uint32_t carry = carries[0] | carries[1] | carries[2] | carries[3];
    for (; at < count; at++)
        carry |= (bits_of(floats[at]) & FLOAT_INFINITY) + (UINT32_C(1) << 23);
    return !(carry & FLOAT_SIGN);
}

/** The output function of SplitMix64 (Steele, Lea and Flood, 2014). */
static inline uint64_t mix(uint64_t bits)
{
    bits = (bits ^ bits >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    bits = (bits ^ bits >> 27) * UINT64_C(0x94d049bb133111eb);
    return bits ^ bits >> 31;
}

void table_init_row(const struct table_format *format, struct table_id id, uint32_t count, table_float *floats)
{
    uint32_t width = format->scale > 0 ? format->width : 0;
    uint64_t state = siphash_1_3(format->seed, 0, id.data, id.bytes);
    float unit = (float)format->scale * 0x1p-23f;
    for (uint32_t i = 0; i < width; i += 2) {
        uint64_t bits = mix(state += GOLDEN_RATIO_64);
        floats[i] = (float)((int32_t)(uint32_t)bits >> 8) * unit;
        if (i + 1 < width)
            floats[i + 1] = (float)((int32_t)(uint32_t)(bits >> 32) >> 8) * unit;
    }
    memset(floats + width, 0, (count - width) * sizeof(float));
}
