/* SPDX-License-Identifier: Apache-2.0 */
/** What eight bytes may mean. */
#ifndef CLI_OUTPUT_DECODE_WORD_H
#define CLI_OUTPUT_DECODE_WORD_H

#include <stddef.h>
#include <stdint.h>

#define MEANING_LINES 5u
#define MEANING_BYTES 200u

/** Fill lines of text: integers of each width and both byte orders, floating point, times. count: bytes that are there, 1 … 8. */
void decode_word(const uint8_t *bytes, size_t count, char lines[MEANING_LINES][MEANING_BYTES]);

/** The first eight bytes as a little-endian number; fewer are padded with zeros. */
uint64_t decode_integer(const uint8_t *bytes, size_t count);

#endif
