/* SPDX-License-Identifier: Apache-2.0 */
/** Helpers shared by the "mcomp dict" and "mcomp limiter" commands. */
#ifndef CLI_STRUCTURES_DICTIONARY_H
#define CLI_STRUCTURES_DICTIONARY_H

#include "cli/cli.h"
#include "mcomp_dict.h"

/* Operands of several commands. `settings` is the tag of the command's settings struct. */
#define DICTIONARY_NAME_OPERAND(settings) \
    {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct settings, name), .help = "name of the dictionary"}
#define DICTIONARY_KEY_OPERAND(settings) \
    {.name = "KEY", .kind = ARG_TEXT, .offset = offsetof(struct settings, key), .help = "the key, 1 to 1024 bytes"}

/** Opens a dictionary or cache, creating a dictionary if `create` is set. Reports any error. On CLI_DONE, the caller
 *  must close *dict. */
enum cli_exit dictionary_open(const struct cli *cli, struct mcomp *grid, const char *name, bool create,
                              struct mcomp_dict **dict);

/** Like dictionary_open(), for the commands of limiters. */
enum cli_exit dictionary_open_limiter(const struct cli *cli, struct mcomp *grid, const char *name, bool create,
                                      struct mcomp_dict **dict);

/** Converts the status of an operation on `key` to an exit code, and reports any error. */
enum cli_exit dictionary_report_result(const struct cli *cli, const char *name, const char *key,
                                       const struct mcomp_error *error, enum mcomp_status status);

/** Prints the dictionary's entry count and space usage, as text or JSON. */
enum cli_exit dictionary_print_state(const struct cli *cli, struct mcomp_dict *dict);

#endif
