/* SPDX-License-Identifier: Apache-2.0 */
/** NumPy's plain element types: their names, and their values as numbers and as text. Does no I/O of its own. */
#ifndef CLI_ARRAY_ELEMENT_H
#define CLI_ARRAY_ELEMENT_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include <jansson.h>

#include "base/numeric.h"
#include "mcomp_region.h"

#define ELEMENT_NAME_BYTES 64u
#define ELEMENT_REAL_BYTES 64u

struct element_type {
    char kind; /* NumPy's letter, such as 'f' or 'M'; 'f' also for bfloat16 */
    uint64_t bytes;
    bool is_big_endian;
    enum number_type number;            /* how a node computes on it after any byte swap, or 0 if it cannot */
    char unit[MCOMP_REGION_TYPE_BYTES]; /* A time's unit, such as "[ns]", or else "". */
};

/** Parses a valid type string, such as "<f8". */
struct element_type element_type_parse(const char *text);

/** Formats a type's usual name, such as "float64". Returns `name`. */
const char *element_type_name(const struct element_type *type, char name[ELEMENT_NAME_BYTES]);

/** Returns false for strings and raw bytes. The functions that return numbers need a numeric type. */
bool element_is_numeric(const struct element_type *type);

/** Returns the type of the real and the imaginary part of a complex type. Returns other types unchanged. */
struct element_type element_part_type(const struct element_type *type);

/** Returns an element's exact value: NaN for NaT, and the absolute value of a complex number. */
long double element_get_exact(const struct element_type *type, const uint8_t *element);

/** Returns true if a complex number is infinite. As in NumPy, it may also be a NaN. */
bool element_has_infinite_part(const struct element_type *type, const uint8_t *element);

/** Like element_get_exact(), but faster, and rounded. Rounding never gives 0 or an infinity. */
double element_get(const struct element_type *type, const uint8_t *element);

/** Rounds a value to a floating-point type. Here and in all texts, a bfloat16 counts as a float32. */
long double element_round(const struct element_type *type, long double value);

/** Returns the magnitude from which NumPy prints a scalar of a floating-point type with an exponent. */
long double element_scientific_from(const struct element_type *type);

/** Formats a finite value like "%e", with the fewest digits that identify it in a floating-point type. Returns the
 *  number of digits after the point. */
int element_format_shortest(const struct element_type *type, long double value, char text[ELEMENT_REAL_BYTES]);

/** Prints a number from element_get_exact() as Python's str() prints a NumPy scalar of this type. */
void element_print_number(FILE *out, const struct element_type *type, long double value);

/** Prints an element like str(), but with escapes for unsafe characters. `is_quoted` prints text like repr(). */
void element_print(FILE *out, const struct element_type *type, const uint8_t *element, bool is_quoted);

/** Return the same texts as JSON strings, or NULL if out of memory. An element's is cut after about `limit` bytes, and
 *  then ends with an ellipsis. */
json_t *element_number_json(const struct element_type *type, long double value);
json_t *element_json(const struct element_type *type, const uint8_t *element, size_t limit);

#endif
