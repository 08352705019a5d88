/* SPDX-License-Identifier: Apache-2.0 */
/** What all commands of mcomp share: the options in front, exit codes, and how failures are told. */
#ifndef CLI_CLI_H
#define CLI_CLI_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "base/err.h"
#include "cli/args.h"
#include "config/url.h"
#include "mcomp.h"

struct config;
struct table;

enum cli_exit {
    CLI_DONE = 0,
    CLI_FAILED = 1,
    CLI_USAGE = 2,          /* the command line itself is wrong */
    CLI_COMPARE_FAILED = 3, /* cas found another value */
    CLI_UNREACHABLE = 4,    /* a node could not be reached, or did not answer within the time-out */
    CLI_INTERRUPTED = 130   /* by SIGINT or SIGTERM, as a shell reports it */
};

#define CLI_TIMEOUT_DEFAULT_MS 10000u

/** One run of mcomp. */
struct cli {
    const char *command; /* "read", in front of messages; NULL while unknown */
    const char *config_path; /* NULL: config_default_path() */
    const char *connect;     /* addresses or a connection string to learn the configuration from; NULL: there is a file */
    bool is_default_grid;    /* there is no configuration at all, so connect is the default address */
    struct url url;          /* what connect says */
    uint64_t timeout_ns; /* of each call, 0 = none; UINT64_MAX = not given */
    uint32_t usual_timeout_ms; /* without --timeout: that of the command */
    bool json, help, version;
    bool out_terminal, err_terminal; /* standard output and error are terminals */
    bool out_colour;
    char **line; /* what stands behind "--", for a command that takes_line; NULL: nothing does */
};

/** A command: everything that parsing, help and dispatch need. */
struct command {
    const char *name;    /* "read", or two words: "config check" */
    const char *summary; /* half a line */
    const char *description; /* lines of help */
    const char *examples;    /* lines of help */
    struct arg_table options, operands;
    const void *defaults; /* the settings before parsing; NULL: zeros */
    size_t settings_bytes;
    /** One of the two; run_on_grid gets a handle with `sessions` sessions, as cli_open() makes it, and does not close it. */
    enum cli_exit (*run)(const struct cli *cli, const void *settings);
    enum cli_exit (*run_on_grid)(const struct cli *cli, struct mcomp *grid, const void *settings);
    uint32_t sessions;
    uint32_t timeout_ms;      /* of each call without --timeout; 0: CLI_TIMEOUT_DEFAULT_MS. Help names it */
    const char *timeout_note; /* what help says of other time-outs of this command; NULL: it has one */
    bool takes_line; /* another command stands behind "--" */
    bool wants_file; /* it needs more of mcomp.cfg than --connect can learn */
    bool without_grid; /* it may need no grid, and asks for none before cli_open() */
};

#define CLI_SETTINGS_BYTES_MAX 256u

/** The commands, in the order of help; the list ends with NULL. */
extern const struct command *const cli_commands[];

/** "mcomp: COMMAND: what is wrong: what would be right" on standard error. */
void cli_message(const struct cli *cli, const char *format, ...) PRINTF_LIKE(2, 3);
/** The same as the last words of a command, which returns what this does: code. */
enum cli_exit cli_quit(const struct cli *cli, enum cli_exit code, const char *format, ...) PRINTF_LIKE(3, 4);

/** The time-out for calls, milliseconds as mcomp.h wants them: that of --timeout, else the command's. */
uint32_t cli_timeout_ms(const struct cli *cli);
/** The same for calls that have another one without --timeout, which the command's timeout_note tells. */
uint32_t cli_other_timeout_ms(const struct cli *cli, uint32_t without_ms);

/** Decide which grid the command is for. wants_file: as in struct command. */
MUST_CHECK enum cli_exit cli_choose_grid(struct cli *cli, bool wants_file);

/** Learn the configuration from the nodes at cli->connect, if that is set, once. From then on it is at cli->config_path. */
MUST_CHECK enum cli_exit cli_connect(const struct cli *cli);

/** Like cli_connect(), but prints nothing. Returns false if it fails. */
bool cli_try_connect(const struct cli *cli);

/** Loads the default file if MCOMP_URL has selected the grid, and the file lists all its addresses. Returns true if so, and the caller frees *file. */
MUST_CHECK bool cli_load_matching_file(const struct cli *cli, struct config *file);

/** Reports that the command needs the whole configuration file, which the nodes do not provide. */
enum cli_exit cli_refuse_connect(const struct cli *cli);

/** Open the grid of the configuration, with sessions for `sessions` calls at a time (0: the library's default).
 *  Owns: on OK the caller calls mcomp_close(). Failures are told as by cli_fail(). */
MUST_CHECK enum mcomp_status cli_open(const struct cli *cli, uint32_t sessions, struct mcomp **grid);
/** The same to measure: the handle asks the nodes for every read, also those on this machine, and sends writes again after a lost connection, since what they
 *  store means nothing. */
MUST_CHECK enum mcomp_status cli_open_remote(const struct cli *cli, struct mcomp **grid);

/** Tell a failure: its text, what became of the ranges if `changes` (the call would have changed the grid), and with --json an object
 *  {"error": …} on standard output. Returns the exit code that fits the status. */
enum cli_exit cli_fail(const struct cli *cli, const struct mcomp_error *error, bool changes);

/** The same for an error of our own. */
enum cli_exit cli_fail_err(const struct cli *cli, const struct err *err);

/** Read the answer to a question from standard input: was it y or yes? */
bool cli_is_agreed(void);

/** JSON of an error: status, text, node, errno, and spans if there are any. NULL when memory is short. */
struct json_t *cli_error_json(const struct mcomp_error *error);

/** CLI_DONE, or CLI_FAILED with a message when output_json() could not print. */
enum cli_exit cli_json_done(const struct cli *cli, bool printed);

/** Nobody reads our output any more: end as cat does, by SIGPIPE, without a word. Returns only when the signal is blocked. */
enum cli_exit cli_end_by_sigpipe(void);

/** Write what is buffered for standard output, at the end or on the way. Returns the code, or another than CLI_DONE if it cannot be written, which is told;
 *  ends by SIGPIPE if nobody reads it. */
enum cli_exit cli_finish_output(const struct cli *cli, enum cli_exit code);

/** Print a table as wide as the terminal, and free it. filled: false: memory was short, and that is told instead. Returns filled. */
bool cli_print_table(const struct cli *cli, struct table *table, bool filled);

/** The range [address, address+length) must lie in a grid, or an image of one, of size bytes; ARG_ALL becomes what is left from address on. Tells what is
 *  wrong. */
MUST_CHECK bool cli_fit_size(const struct cli *cli, uint64_t size, uint64_t address, uint64_t *length);

/** --version, --help, help COMMAND. */
void help_print_overview(void);
void help_print_all(void);
void help_print_command(const struct command *command);
void help_print_group(const char *group);
extern const struct arg_table cli_common_options, cli_first_options;

#endif
