/* SPDX-License-Identifier: Apache-2.0 */
/** Quoting for commands that the user copies into a shell. */
#ifndef CLI_OUTPUT_SHELL_WORD_H
#define CLI_OUTPUT_SHELL_WORD_H

#include <stdio.h>

/** Prints a word, in quotes if necessary. */
void shell_word_print(const char *word, FILE *out);

#endif
