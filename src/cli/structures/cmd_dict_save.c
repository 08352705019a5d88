/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dict save: writes all entries to a file or pipe. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/output/output.h"
#include "cli/structures/dictionary.h"
#include "cli/structures/entry_file.h"
#include "cli/structures/value.h"

struct save_settings {
    const char *name, *file;
    unsigned format;
    bool verbatim, no_expiry, no_types;
};

static const struct arg_spec options[] = {
    {.name = "format",
     .kind = ARG_CHOICE,
     .value = ENTRY_FORMATS,
     .offset = offsetof(struct save_settings, format),
     .help = "what to write; default: csv or tsv if the name of FILE\nends so, else json"},
    {.name = "verbatim",
     .kind = ARG_FLAG,
     .offset = offsetof(struct save_settings, verbatim),
     .help =
         "put no apostrophe in front of = + - @ in a csv or tsv\nfile; a spreadsheet may then run texts as formulas"},
    {.name = "no-expiry",
     .kind = ARG_FLAG,
     .offset = offsetof(struct save_settings, no_expiry),
     .help = "save entries that expire without their times, as csv\nand tsv need"},
    {.name = "no-types",
     .kind = ARG_FLAG,
     .offset = offsetof(struct save_settings, no_types),
     .help = "save numbers, bytes and JSON as text in a csv or tsv\nfile"},
};
static const struct arg_spec operands[] = {
    {.name = "NAME",
     .kind = ARG_TEXT,
     .offset = offsetof(struct save_settings, name),
     .help = "name of the dictionary"},
    {.name = "FILE",
     .kind = ARG_FILE,
     .offset = offsetof(struct save_settings, file),
     .help = "the file to write, or - for standard output"},
};
static const struct save_settings defaults = {.format = ENTRY_BY_NAME};

struct saver {
    struct out out;
    struct entry_options options;
    bool omits_expiry, omits_types;
    uint64_t saved, limits; /* `limits` counts rate limiter entries, which are skipped. */
    struct err problem;     /* Error from writing an entry. Its code is MCOMP_OK if there was none. */
};

static int save_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct saver *saver = arg;
    if (entry->value.type == MCOMP_VALUE_LIMIT) {
        saver->limits++;
        return 0;
    }
    struct mcomp_dict_entry saved = *entry;
    saved.left_ms = saver->omits_expiry ? 0 : entry->left_ms;
    if (saved.left_ms && saver->options.format != ENTRY_JSON) {
        (void)err_set(&saver->problem, MCOMP_INVALID_ARGUMENT,
                      "the dictionary has entries that expire, and csv and tsv cannot store their times: "
                      "use --format json, or add --no-expiry to save them as permanent entries");
        return 1;
    }
    if (entry->value.type != MCOMP_VALUE_TEXT && saver->options.format != ENTRY_JSON && !saver->omits_types) {
        (void)err_set(&saver->problem, MCOMP_INVALID_ARGUMENT,
                      "the dictionary has values of type %s, and csv and tsv cannot store their types: "
                      "use --format json, or add --no-types to save them as text",
                      value_type_name(&entry->value));
        return 1;
    }
    saver->saved++;
    return entry_write(&saver->out, &saver->options, &saved, &saver->problem) != MCOMP_OK || saver->out.sys_errno;
}

/** Writes all entries to the open file and commits it. Discards the file on error. */
static enum cli_exit write_file(const struct cli *cli, struct mcomp_dict *dict, struct saver *saver,
                                struct output_file *file, const char *name)
{
    struct mcomp_error error;
    struct err err;
    out_open(&saver->out, file->fd);
    saver->options.terminal = isatty(file->fd);
    enum mcomp_status status = mcomp_dict_scan(dict, 0, save_entry, saver, cli_timeout_ms(cli), &error);
    enum cli_exit code = status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
    if (code == CLI_DONE && saver->problem.code != MCOMP_OK)
        code = cli_fail_err(cli, &saver->problem);
    if (code == CLI_DONE &&
        (out_flush(&saver->out, name, &err) != MCOMP_OK || output_file_sync(file, &err) != MCOMP_OK))
        code =
            out_says_gone(err.sys_errno) && file->fd == STDOUT_FILENO ? cli_end_by_sigpipe() : cli_fail_err(cli, &err);
    if (code != CLI_DONE)
        output_file_discard(file);
    else if (output_file_commit(file, &err) != MCOMP_OK)
        code = cli_fail_err(cli, &err);
    return code;
}

static enum cli_exit report(const struct cli *cli, const struct saver *saver, const char *name)
{
    if (saver->limits)
        cli_message(cli, "%" PRIu64 " entries of limiters were left out: those limiters start from zero",
                    saver->limits);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o}", "saved", output_json_number(saver->saved),
                                                        "left_out", output_json_number(saver->limits))));
    printf("%" PRIu64 " %s saved to %s\n", saver->saved, saver->saved == 1 ? "entry" : "entries", name);
    return CLI_DONE;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct save_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct output_file file;
    struct err err;
    char name[TEXT_QUOTE_BYTES] = "standard output";
    bool to_stdout = strcmp(settings->file, "-") == 0;
    if (to_stdout && cli->json)
        return cli_quit(cli, CLI_USAGE, "FILE - and --json both use standard output: choose one");
    if (!to_stdout)
        (void)text_quote(settings->file, name);
    struct saver *saver = calloc(1, sizeof *saver);
    if (!saver)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    saver->options = (struct entry_options){.format = entry_format_of(settings->format, settings->file),
                                            .verbatim = settings->verbatim};
    saver->omits_expiry = settings->no_expiry;
    saver->omits_types = settings->no_types;
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE && output_file_open(&file, settings->file, 0, 0600, &err) != MCOMP_OK)
        code = cli_fail_err(cli, &err);
    else if (code == CLI_DONE)
        code = write_file(cli, dict, saver, &file, name);
    if (code == CLI_DONE && !to_stdout)
        code = report(cli, saver, name);
    mcomp_dict_close(dict);
    free(saver);
    return code;
}

const struct command command_dict_save = {
    .name = "dict save",
    .summary = "write all entries of a dictionary to a file",
    .description = "Write each entry of dictionary NAME on a line of FILE, which 'mcomp dict load'\n"
                   "reads again. The order means nothing. FILE is created or replaced only when it\n"
                   "is complete. The formats csv and tsv refuse entries that expire, and values\n"
                   "other than text. In them, a text that a spreadsheet would take for a formula\n"
                   "gets an apostrophe in front, which 'mcomp dict load' removes.",
    .examples = "  mcomp dict save sessions sessions.jsonl\n"
                "  mcomp dict save sessions - | jq -r .key",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run,
    .sessions = 1,
};
