/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dict load: bulk-loads entries from a file or pipe. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/output/output.h"
#include "cli/output/progress.h"
#include "cli/structures/dictionary.h"
#include "cli/structures/entry_file.h"
#include "cli/structures/entry_sender.h"
#include "cli/structures/value.h"

struct load_settings {
    const char *name, *file;
    uint64_t expire_ns;
    unsigned format, type;
    bool if_absent, header, no_header, verbatim;
};

static const struct arg_spec options[] = {
    {.name = "format",
     .kind = ARG_CHOICE,
     .value = ENTRY_FORMATS,
     .offset = offsetof(struct load_settings, format),
     .help = "format of FILE; default: csv or tsv by its extension,\nelse json"},
    {.name = "header",
     .kind = ARG_FLAG,
     .offset = offsetof(struct load_settings, header),
     .help = "the first line of a table has the names of its columns"},
    {.name = "no-header",
     .kind = ARG_FLAG,
     .offset = offsetof(struct load_settings, no_header),
     .help = "all lines of a table are entries, even key,value"},
    {.name = "type",
     .kind = ARG_CHOICE,
     .value = VALUE_CHOICES,
     .offset = offsetof(struct load_settings, type),
     .help = "what programs get of the values in a csv or tsv file:\ndefault text"},
    {.name = "verbatim",
     .kind = ARG_FLAG,
     .offset = offsetof(struct load_settings, verbatim),
     .help = "keep an apostrophe in front of = + - @ in a csv or tsv\nfile"},
    {.name = "expire",
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct load_settings, expire_ns),
     .help = "remove the entries after this time, unless FILE has\nanother one: 90s, 12h; default: never"},
    {.name = "if-absent",
     .kind = ARG_FLAG,
     .offset = offsetof(struct load_settings, if_absent),
     .help = "leave entries alone whose key is there already"},
};
static const struct arg_spec operands[] = {
    {.name = "NAME",
     .kind = ARG_TEXT,
     .offset = offsetof(struct load_settings, name),
     .help = "name of the dictionary"},
    {.name = "FILE",
     .kind = ARG_FILE,
     .offset = offsetof(struct load_settings, file),
     .help = "the file to load, or - for standard input"},
};
static const struct load_settings defaults = {.format = ENTRY_BY_NAME};

struct loader {
    const struct cli *cli;
    const struct load_settings *settings;
    struct mcomp_dict *dict;
    struct entry_sender *sender;
};

static void flush_entries(void *arg)
{
    entry_sender_finish(arg);
}

/** Reads and sends all entries. On failure, *err describes the problem in line reader->line. */
static enum mcomp_status load_all(struct loader *loader, struct entry_reader *reader, uint64_t length, struct err *err)
{
    uint64_t default_ms = (loader->settings->expire_ns + NS_PER_MS - 1) / NS_PER_MS;
    struct mcomp_dict_entry entry;
    struct progress progress;
    bool more = true;
    uint64_t entries = 0;
    enum mcomp_status status = MCOMP_OK;
    reader->idle = flush_entries; /* Do not hold back entries while the input is slow. */
    reader->idle_arg = loader->sender;
    progress_begin(&progress, "load", length, loader->cli->err_terminal, clock_mono_ns());
    while (more && status == MCOMP_OK && !entry_sender_result(loader->sender)->failed) {
        status = entry_read(reader, &entry, &more, err);
        entry.left_ms = more && !entry.left_ms ? default_ms : entry.left_ms;
        if (status == MCOMP_OK && more)
            entry_sender_put(loader->sender, &entry, reader->line);
        if (++entries % ENTRY_SENDER_SLOTS == 0)
            progress_update(&progress, reader->bytes_read, clock_mono_ns());
    }
    entry_sender_finish(loader->sender);
    progress_end(&progress);
    return status;
}

static enum cli_exit report(const struct loader *loader, const struct entry_reader *reader, enum mcomp_status status,
                            const struct err *err)
{
    const struct cli *cli = loader->cli;
    const struct entry_sender_stats *sent = entry_sender_result(loader->sender);
    char before[96] = "nothing was stored";
    if (sent->stored)
        snprintf(before, sizeof before, "%" PRIu64 " %s stored; after a correction, load the file again", sent->stored,
                 sent->stored == 1 ? "entry was" : "entries were");
    if (sent->failed) {
        struct mcomp_error error = sent->error;
        snprintf(error.text, sizeof error.text, "line %" PRIu64 ": %.300s; %s", sent->failed, sent->error.text, before);
        return cli_fail(cli, &error, false);
    }
    if (status != MCOMP_OK)
        return cli_quit(cli, CLI_FAILED, "line %" PRIu64 ": %s; %s", reader->line ? reader->line : 1, err->text,
                        before);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o}", "stored", output_json_number(sent->stored),
                                                        "kept", output_json_number(sent->skipped))));
    printf("%" PRIu64 " %s stored", sent->stored, sent->stored == 1 ? "entry" : "entries");
    if (loader->settings->if_absent)
        printf(", %" PRIu64 " were there already", sent->skipped);
    putchar('\n');
    return CLI_DONE;
}

static enum cli_exit load_entries(struct loader *loader, struct mcomp *grid, struct entry_reader *reader,
                                  uint64_t length)
{
    enum mcomp_put_condition condition = loader->settings->if_absent ? MCOMP_PUT_IF_ABSENT : MCOMP_PUT_ALWAYS;
    struct mcomp_error error;
    struct err err;
    enum cli_exit code = dictionary_open(loader->cli, grid, loader->settings->name, true, &loader->dict);
    if (code != CLI_DONE)
        return code;
    if (entry_sender_open(&loader->sender, loader->cli, grid, loader->dict, condition, &error) != MCOMP_OK)
        return cli_fail(loader->cli, &error, false);
    enum mcomp_status status = load_all(loader, reader, length, &err);
    return report(loader, reader, status, &err);
}

static enum cli_exit load_file(const struct cli *cli, struct mcomp *grid, const struct load_settings *settings, int fd,
                               uint64_t length)
{
    struct loader loader = {.cli = cli, .settings = settings};
    struct entry_reader *reader = calloc(1, sizeof *reader);
    struct err err;
    if (!reader)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    const struct entry_options file_options = {.format = entry_format_of(settings->format, settings->file),
                                               .by_name = settings->format == ENTRY_BY_NAME,
                                               .header = settings->header,
                                               .no_header = settings->no_header,
                                               .verbatim = settings->verbatim,
                                               .type = settings->type};
    /* The JSON reader checks values itself. It passes only those in base64 unchecked, so that saved ones come back. */
    mcomp_set_strict_values(grid, file_options.format != ENTRY_JSON);
    enum mcomp_status status = entry_reader_open(reader, fd, &file_options, &err);
    enum cli_exit code = status == MCOMP_OK ? load_entries(&loader, grid, reader, length)
                                            : cli_quit(cli, CLI_FAILED, "line %" PRIu64 ": %s; nothing was stored",
                                                       reader->line ? reader->line : 1, err.text);
    entry_sender_close(loader.sender);
    mcomp_dict_close(loader.dict);
    entry_reader_close(reader);
    free(reader);
    return code;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct load_settings *settings = opaque;
    struct err err;
    uint64_t length;
    int fd;
    if (entry_format_of(settings->format, settings->file) == ENTRY_JSON &&
        (settings->header || settings->type != VALUE_TEXT))
        return cli_quit(
            cli, CLI_USAGE,
            "--%s is for tables, and the file is read as JSON: leave it out, or add --format csv, csv-semicolon or tsv",
            settings->header ? "header" : "type");
    if (settings->header && settings->no_header)
        return cli_quit(cli, CLI_USAGE, "--header and --no-header cannot be combined: use one of them");
    if (input_file_open(settings->file, &fd, &length, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum cli_exit code = load_file(cli, grid, settings, fd, length);
    input_file_close(fd);
    return code;
}

const struct command command_dict_load = {
    .name = "dict load",
    .summary = "store many entries from a file in a dictionary",
    .description = "Store all entries of FILE in dictionary NAME, in place of those with the same\n"
                   "keys. If there is no such dictionary, it is created. FILE has an entry on each\n"
                   "line, as 'mcomp dict save' writes them, or it is one JSON object, or a table\n"
                   "with two columns: keys and values. At the first wrong line, the command stops\n"
                   "and says what is wrong. Other lines may have been stored, but a table in a file\n"
                   "is checked first. Correct the line and run the command again.",
    .examples = "  mcomp dict load sessions sessions.jsonl\n"
                "  mcomp dict load prices prices.csv --header --type real\n"
                "  jq -c '{key: .id, value: .}' users.json | mcomp dict load users -",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run,
    .sessions = 1,
};
