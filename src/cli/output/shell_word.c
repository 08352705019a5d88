/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/output/shell_word.h"

#include <string.h>

void shell_word_print(const char *word, FILE *out)
{
    const char *quote =
        word[strspn(word, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+./")] ? "'" : "";
    fputs(quote, out);
    for (; *word; word++) {
        if (*word == '\'')
            fputs("'\\''", out);
        else
            fputc(*word, out);
    }
    fputs(quote, out);
}
