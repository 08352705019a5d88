/* SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>
#include <string.h>

#include "cli/cli.h"

#define WIDTH 80u
#define INDENT 26 /* column at which explanations begin */

static void print_words(const char *left, const char *text)
{
    if (strlen(left) + 2 > INDENT)
        printf("%s\n%*s", left, INDENT, "");
    else
        printf("%-*s", INDENT, left);
    for (; *text; text++) {
        putchar(*text);
        if (*text == '\n')
            printf("%*s", INDENT, "");
    }
    putchar('\n');
}

/** help: NULL: that of the spec. */
static void print_option(const struct arg_spec *spec, const char *help)
{
    char left[160], letter[8] = "    ";
    if (spec->letter)
        snprintf(letter, sizeof letter, "-%c, ", spec->letter);
    snprintf(left, sizeof left, "  %s--%s%s%s", letter, spec->name, spec->value ? " " : "", spec->value ? spec->value : "");
    if (strlen(left) > WIDTH) { /* the choices get a line of their own */
        printf("  %s--%s\n", letter, spec->name);
        snprintf(left, sizeof left, "        %s", spec->value);
    }
    print_words(left, help ? help : spec->help);
}

static void print_options(const char *title, const struct arg_table *options)
{
    if (options->count == 0)
        return;
    printf("\n%s:\n", title);
    for (size_t i = 0; i < options->count; i++)
        print_option(&options->specs[i], NULL);
}

/** command: NULL: for all. */
static void print_common_options(const char *title, const struct command *command)
{
    printf("\n%s:\n", title);
    for (size_t i = 0; i < cli_common_options.count; i++) {
        const struct arg_spec *spec = &cli_common_options.specs[i];
        char help[256];
        if (spec->offset != offsetof(struct cli, timeout_ns)) {
            print_option(spec, NULL);
            continue;
        }
        double usual_s = (command && command->timeout_ms ? command->timeout_ms : CLI_TIMEOUT_DEFAULT_MS) / 1000.0;
        const char *note = command ? command->timeout_note : "for some commands less";
        snprintf(help, sizeof help, "%s; default %gs%s%s", spec->help, usual_s, note ? ", " : "", note ? note : "");
        print_option(spec, help);
    }
}

/** "read ADDR LEN" */
static void format_synopsis(const struct command *command, const char *options, char *text, size_t room)
{
    int n = snprintf(text, room, "%s%s", command->name, command->options.count > 0 ? options : "");
    for (size_t i = 0; i < command->operands.count && n >= 0 && (size_t)n < room; i++)
        n += snprintf(text + n, room - (size_t)n, command->operands.specs[i].optional ? " [%s]" : " %s", command->operands.specs[i].name);
    if (command->takes_line && n >= 0 && (size_t)n < room)
        snprintf(text + n, room - (size_t)n, " -- COMMAND...");
}

static void print_usage(const struct command *command)
{
    char synopsis[160];
    format_synopsis(command, " [OPTION]...", synopsis, sizeof synopsis);
    printf("usage: mcomp %s\n", synopsis);
}

void help_print_command(const struct command *command)
{
    char left[64];
    print_usage(command);
    printf("\n%s\n", command->description);
    for (size_t i = 0; i < command->operands.count; i++) {
        if (i == 0)
            puts("\nOperands:");
        snprintf(left, sizeof left, "  %s", command->operands.specs[i].name);
        print_words(left, command->operands.specs[i].help);
    }
    print_options("Options", &command->options);
    print_common_options("Options of every command", command);
    printf("\nExamples:\n%s\n", command->examples);
}

static void print_commands(const char *group)
{
    size_t length = group ? strlen(group) : 0;
    for (size_t i = 0; cli_commands[i]; i++) {
        const struct command *command = cli_commands[i];
        char synopsis[80], left[96];
        if (length > 0 && (strncmp(command->name, group, length) != 0 || command->name[length] != ' '))
            continue;
        format_synopsis(command, "", synopsis, sizeof synopsis);
        snprintf(left, sizeof left, "  %s", synopsis);
        print_words(left, command->summary);
    }
}

void help_print_group(const char *group)
{
    printf("usage: mcomp %s ACTION [OPTION]...\n\nActions:\n", group);
    print_commands(group);
    printf("\nSee 'mcomp help %s ACTION' for details.\n", group);
}

void help_print_overview(void)
{
    puts("usage: mcomp [-c FILE | --connect HOST:PORT] [--json] COMMAND [ARGUMENT]...\n"
         "\n"
         "Use and run a memory grid: the memory of N machines as one array of bytes.\n"
         "To try it, start a local grid with 'mcomp dev'.\n"
         "\n"
         "Commands:\n"
         "  Start a grid            dev, init, run\n"
         "  Share data and work     array, table, dict, jobs, log, lock, limiter\n"
         "  Read and write bytes    region, read, write, add, cas, txn, watch\n"
         "  Copy bytes and files    load, save\n"
         "  Check its health        status, doctor, copies\n"
         "  See what it is doing    top, web, stats, clients, map, dump\n"
         "  Back up and recover     snapshot, serve, recover\n"
         "  Administer it           machine, cert, config\n"
         "  Measure its speed       bench\n"
         "  Set up your shell       completion\n"
         "\n"
         "'mcomp help COMMAND' explains a command, with examples.\n"
         "'mcomp help --all' lists all commands, the common options and the exit status.");
}

void help_print_all(void)
{
    puts("usage: mcomp [OPTION]... COMMAND [OPTION]... [OPERAND]...\n"
         "\n"
         "Look at, change and measure a memory grid: the memory of N machines as one\n"
         "array of bytes.\n"
         "\n"
         "Commands:");
    print_commands(NULL);
    print_words("  help COMMAND", "show help for a command, with examples");
    print_words("       --all", "list all commands");
    print_common_options("Options", NULL);
    for (size_t i = 0; i < cli_first_options.count; i++)
        print_option(&cli_first_options.specs[i], NULL);
    puts("\n"
         "Addresses and lengths: 4096, 0x1000, 64KiB, 1.5GiB. Values: 42, -1, 0x2a.\n"
         "\n"
         "Exit status: 0 done, 1 failed, 2 wrong usage, 3 compare failed, 4 some node\n"
         "unreachable, 130 interrupted.");
}
