/* SPDX-License-Identifier: Apache-2.0 */
/** Letters of 5 by 7 dots, for pictures. */
#ifndef CLI_OUTPUT_LETTERS_H
#define CLI_OUTPUT_LETTERS_H

#include <stdbool.h>
#include <stdint.h>

#define LETTER_COLUMNS 5u
#define LETTER_ROWS 7u

/** Is there a dot? Column 0 is at the left, row 0 at the top. What is not ASCII is a box. */
bool letter_dot(char letter, uint32_t column, uint32_t row);

#endif
