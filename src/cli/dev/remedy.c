/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/remedy.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/** Prints a word for a shell. Control characters are spelled as $'\ooo', so that they do not reach the terminal. */
static void print_word(const char *word)
{
    const char *quote =
        word[strspn(word, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+./")] ? "'" : "";
    fputs(quote, stderr);
    for (const unsigned char *at = (const unsigned char *)word; *at; at++) {
        if (*at == '\'')
            fputs("'\\''", stderr);
        else if (*at < ' ' || *at == 0x7f)
            fprintf(stderr, "'$'\\%03o''", *at);
        else
            fputc(*at, stderr);
    }
    fputs(quote, stderr);
}

void remedy_print_server_command(const struct local_grid *grid, uint32_t node, const char *option)
{
    fputs("  ", stderr);
    print_word(grid->programs.server);
    fputs(" --config ", stderr);
    print_word(grid->config_path);
    fprintf(stderr, " --node %" PRIu32 " %s\n", node, option);
}

void remedy_print_recover_command(const struct local_grid *grid)
{
    fputs("  mcomp --config ", stderr);
    print_word(grid->config_path);
    fputs(" recover\n", stderr);
}

void remedy_print_start_command(const char *data_path)
{
    fputs("  mcomp dev --data ", stderr);
    print_word(data_path);
    fputc('\n', stderr);
}
