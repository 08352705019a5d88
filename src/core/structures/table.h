/* SPDX-License-Identifier: Apache-2.0 */
/** Tables: dictionaries whose values are rows of weights, each followed by its optimizer's state. This file has their
 *  format, ids and number types, which docs/internals/tables.md describes. No I/O. */
#ifndef CORE_STRUCTURES_TABLE_H
#define CORE_STRUCTURES_TABLE_H

#include "base/minmax.h"
#include "core/structures/dict.h"
#include "mcomp.pb-c.h"

#define TABLE_FORMAT_AT 192u /* Offset of struct table_format in each part. */
#define TABLE_FORMAT_END 256u
#define TABLE_WIDTH_MAX 4096u
#define TABLE_FLOATS_MAX (3 * TABLE_WIDTH_MAX + 1) /* Weights and state of the longest row. */
#define TABLE_INTEGER_BYTES 8u
#define TABLE_TEXT_BYTES_MAX 1000u
/* A longer row is cut into entries of this length, and a remainder. */
#define TABLE_SEGMENT_BYTES DICT_VALUE_BYTES_MAX

/* Limits of one request. */
#define TABLE_PARTS_MAX 64u
#define TABLE_QUERIES_MAX 256u
#define TABLE_K_MAX 1000u
#define TABLE_INTEGER_RESULTS_MAX 16384u

/** A float at any address. */
typedef float table_float __attribute__((aligned(1), may_alias));

/* The values of these enums match the protocol's. */
enum table_id_type : uint8_t { TABLE_INT64 = 1, TABLE_UINT64, TABLE_TEXT };
enum table_weight_type : uint8_t { TABLE_FLOAT32 = 1, TABLE_FLOAT16, TABLE_BFLOAT16 };
enum table_optimizer : uint8_t { TABLE_NO_OPTIMIZER, TABLE_SGD, TABLE_ADAGRAD, TABLE_ROWWISE_ADAGRAD, TABLE_ADAM };
enum table_operation { TABLE_OPTIMIZE = 1, TABLE_ADD, TABLE_ASSIGN, TABLE_LOAD, TABLE_REMOVE };

/** The description of a table, as it is stored. The fields are those of the protocol's TableFormat. */
struct table_format {
    uint32_t width;
    enum table_id_type id_type;
    enum table_weight_type weight_type;
    enum table_optimizer optimizer;
    uint8_t track_idle; /* 1 if the part's header has DICT_NEEDS_ROW_TIMES, and otherwise 0. */
    uint64_t seed;
    double scale, learning_rate, epsilon, beta1, beta2;
    uint64_t reserved;
};
static_assert(offsetof(struct table_format, seed) == 8);
static_assert(TABLE_FORMAT_AT + sizeof(struct table_format) == TABLE_FORMAT_END);

/** Converts and validates a message. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status table_format_from_message(const Mcomp__V1__TableFormat *message,
                                                       struct table_format *format, struct err *err);
Mcomp__V1__TableFormat table_format_to_message(const struct table_format *format);

/** Parses the format in the first TABLE_FORMAT_END bytes of a part with this header. Errors: DATA_LOSS. */
MUST_CHECK enum mcomp_status table_format_parse(const struct dict *dict, const uint8_t *region,
                                                struct table_format *format, struct err *err);

/** Returns true if the formats are equal, except perhaps for the learning rate. */
bool table_formats_match(const struct table_format *a, const struct table_format *b);

/** Returns true if a table of the format `next` may replace one of the format `old` while that has open handles. The
 *  formats must match, but a table without an optimizer may get another seed and scale, which only servers use. */
bool table_format_can_replace(const struct table_format *old, const struct table_format *next);

/** Returns the number of floats in a row: its weights and its state. */
static inline uint32_t table_row_floats(const struct table_format *format)
{
    return format->optimizer == TABLE_ADAM              ? 3 * format->width + 1
           : format->optimizer == TABLE_ADAGRAD         ? 2 * format->width
           : format->optimizer == TABLE_ROWWISE_ADAGRAD ? format->width + 1
                                                        : format->width;
}

/** Returns the stored size of one float. */
static inline uint32_t table_float_bytes(const struct table_format *format)
{
    return format->weight_type == TABLE_FLOAT32 ? 4 : 2;
}

static inline uint32_t table_row_bytes(const struct table_format *format)
{
    return table_row_floats(format) * table_float_bytes(format);
}

/** Returns the number of segments that hold the first `bytes` of a row. */
static inline uint32_t table_count_segments(uint32_t bytes)
{
    return (bytes + TABLE_SEGMENT_BYTES - 1) / TABLE_SEGMENT_BYTES;
}

/** Returns how many of the first `bytes` of a row are in this segment. */
static inline uint32_t table_segment_bytes(uint32_t bytes, uint32_t segment)
{
    uint32_t left = bytes - segment * TABLE_SEGMENT_BYTES;
    return MIN(left, TABLE_SEGMENT_BYTES);
}

/* ---- ids ---- */

/** A borrowed id, without the NUL that follows a text in a list. */
struct table_id {
    const uint8_t *data;
    uint32_t bytes;
};

/** Returns the most that an id takes in a list. */
static inline uint32_t table_listed_bytes_max(const struct table_format *format)
{
    return format->id_type == TABLE_TEXT ? TABLE_TEXT_BYTES_MAX + 1 : TABLE_INTEGER_BYTES;
}

/** Returns the most results that a search may ask for, over all its queries. */
static inline uint32_t table_results_max(const struct table_format *format)
{
    return format->id_type == TABLE_TEXT ? TABLE_K_MAX : TABLE_INTEGER_RESULTS_MAX;
}

/** Validates a list of ids, and counts them. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status table_count_ids(const struct table_format *format, const uint8_t *list, size_t bytes,
                                             size_t *count, struct err *err);

/** Returns the id at *at in a valid list, and advances *at. */
static inline struct table_id table_next_id(const struct table_format *format, const uint8_t **at)
{
    bool is_text = format->id_type == TABLE_TEXT;
    const struct table_id id = {*at, is_text ? (uint32_t)strlen((const char *)*at) : TABLE_INTEGER_BYTES};
    *at += id.bytes + is_text;
    return id;
}

/** Appends an id to a list, and returns the new end. */
static inline uint8_t *table_put_id(const struct table_format *format, uint8_t *at, struct table_id id)
{
    at = mempcpy(at, id.data, id.bytes);
    if (format->id_type == TABLE_TEXT)
        *at++ = 0;
    return at;
}

/** Returns true if stored bytes are an id of this table. */
bool table_id_is_valid(const struct table_format *format, struct table_id id);

/** Returns the key of a row's segment. If rows have several, it is built in `buffer`, which takes id.bytes + 1. */
static inline struct table_id table_segment_key(uint32_t segments, struct table_id id, uint32_t segment,
                                                uint8_t *buffer)
{
    if (segments == 1)
        return id;
    *(uint8_t *)mempcpy(buffer, id.data, id.bytes) = (uint8_t)segment;
    return (struct table_id){buffer, id.bytes + 1};
}

/* ---- numbers ---- */

/** Converts stored weights or state to floats. */
void table_decode(enum table_weight_type type, const uint8_t *stored, size_t count, table_float *floats);

/** Rounds floats to the nearest stored ones. Returns false if one is not finite then. */
MUST_CHECK bool table_encode(enum table_weight_type type, const table_float *floats, size_t count, uint8_t *stored);

bool table_is_finite(const table_float *floats, size_t count);

/** Computes the first `count` floats of a missing row, at least its weights. They are the same on every machine. */
void table_init_row(const struct table_format *format, struct table_id id, uint32_t count, table_float *floats);

#endif
