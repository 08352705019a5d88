/* SPDX-License-Identifier: Apache-2.0 */
/** Interprets up to eight bytes as various data types. */
#ifndef CLI_OUTPUT_DECODE_WORD_H
#define CLI_OUTPUT_DECODE_WORD_H

#include <stddef.h>
#include <stdint.h>

#define DECODE_LINES 5u
#define DECODE_LINE_BYTES 200u

/** Formats the bytes as integers of each width and byte order, as floating point, and as timestamps. `count` is 1 to
 *  8. */
void decode_word(const uint8_t *bytes, size_t count, char lines[DECODE_LINES][DECODE_LINE_BYTES]);

/** Returns the first eight bytes as a little-endian integer, padded with zeros if there are fewer. */
uint64_t decode_integer(const uint8_t *bytes, size_t count);

#endif
