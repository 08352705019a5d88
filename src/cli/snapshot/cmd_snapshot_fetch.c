/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot fetch: downloads a snapshot from the nodes to a local file. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file_permissions.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/interrupt.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "cli/snapshot/file_fetch.h"
#include "cli/snapshot/snapshot_argument.h"

#define COPY_BUFFER_BYTES (1u << 20)
#define AGE_NOT_GIVEN UINT64_MAX

struct fetch_settings {
    const char *name, *file;
    uint64_t max_age_ns;
};

static const struct fetch_settings defaults = {.file = ".", .max_age_ns = AGE_NOT_GIVEN};

static const struct arg_spec options[] = {
    {.name = "max-age",
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct fetch_settings, max_age_ns),
     .help = "fail if the snapshot is older than this, or if a\nrestore has abandoned it"},
};

static const struct arg_spec operands[] = {
    {.name = "NAME",
     .kind = ARG_TEXT,
     .offset = offsetof(struct fetch_settings, name),
     .words = FILE_FETCH_NEWEST,
     .help = "a name or label that 'snapshot list' shows,\n'newest', or a time: @16:44:10, @-5min"},
    {.name = "FILE",
     .optional = true,
     .kind = ARG_FILE,
     .offset = offsetof(struct fetch_settings, file),
     .help = "the file to write, or a directory to write it into\n(default: this one), or - for standard output"},
};

/** Copies the rest of `from` to `to`. Errors: those of read(2) and write(2); CANCELLED on a signal. */
static enum mcomp_status copy_bytes(int from, int to, const char *name, struct interrupt *interrupt, struct err *err)
{
    uint8_t *buffer = malloc(COPY_BUFFER_BYTES);
    enum mcomp_status status = buffer ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    while (status == MCOMP_OK) {
        ssize_t n = read(from, buffer, COPY_BUFFER_BYTES);
        int reason = n < 0 ? errno : n > 0 ? out_write_all(to, buffer, (size_t)n) : 0;
        if (interrupt_take(interrupt))
            status = err_set(err, MCOMP_CANCELLED, "interrupted");
        else if (reason != 0)
            status = err_sys(err, reason, "cannot write to %s", name);
        else if (n == 0)
            break;
    }
    free(buffer);
    return status;
}

/** A snapshot has every user's data, so it must not inherit the mode of a file that is open to all. Access for only a
 *  group is deliberate, and stays. */
static enum mcomp_status restrict_access(const struct cli *cli, const struct output_file *file, struct err *err)
{
    struct stat st;
    if (file->direct || stat(file->path, &st) != 0 || !(st.st_mode & S_IRWXO))
        return MCOMP_OK;
    /* The old file changes too, since the data may have to be copied into it. */
    if (fchmod(file->fd, 0600) != 0 || chmod(file->path, 0600) != 0)
        return err_set(err, MCOMP_PERMISSION_DENIED,
                       "%s is open to all users, so nothing was written: have its owner run 'chmod o=' on it, or name "
                       "another file",
                       file->path);
    cli_message(cli, "%s was open to all users, and now has mode 600", file->path);
    return MCOMP_OK;
}

/** Copies the fetched snapshot to `path`. Errors: those of copy_bytes() and of creating the file. */
static enum mcomp_status write_copy(const struct cli *cli, const struct snapshot_argument *argument, const char *path,
                                    uint64_t bytes, struct interrupt *interrupt, struct err *err)
{
    struct output_file file;
    enum mcomp_status status = output_file_open(&file, path, bytes, 0600, err);
    if (status != MCOMP_OK)
        return status;
    status = restrict_access(cli, &file, err);
    if (status == MCOMP_OK)
        status = copy_bytes(argument->fd, file.fd, strcmp(path, "-") == 0 ? "standard output" : path, interrupt, err);
    if (status == MCOMP_OK)
        status = output_file_sync(&file, err);
    if (status == MCOMP_OK)
        return output_file_commit(&file, err);
    output_file_discard(&file);
    return status;
}

static enum cli_exit report_done(const struct cli *cli, const struct snapshot_argument *argument, const char *path,
                                 uint64_t bytes)
{
    char size[UNITS_TEXT_BYTES];
    if (cli->json)
        return cli_json_done(cli,
                             output_json(json_pack("{s:o, s:o, s:o}", "name", output_json_text(argument->name), "file",
                                                   output_json_text(path), "bytes", output_json_number(bytes))));
    if (cli->out_terminal && strcmp(path, "-") != 0)
        printf("%s with %s fetched to %s\n", OUTPUT_ESCAPED(argument->name), units_format_bytes(bytes, size), path);
    return CLI_DONE;
}

static enum cli_exit save_snapshot(const struct cli *cli, const struct snapshot_argument *argument, const char *file)
{
    if (cli->out_terminal && strcmp(file, "-") == 0)
        return cli_quit(cli, CLI_USAGE,
                        "standard output is a terminal, and a snapshot is binary: name a file, or use a pipe");
    char path[PATH_MAX];
    struct stat st;
    struct interrupt interrupt;
    struct err err;
    bool is_directory = strcmp(file, "-") != 0 && stat(file, &st) == 0 && S_ISDIR(st.st_mode);
    const char *slash = is_directory && file[strlen(file) - 1] != '/' ? "/" : "";
    if (snprintf(path, sizeof path, "%s%s%s", file, slash, is_directory ? argument->name : "") >= (int)sizeof path)
        return cli_quit(cli, CLI_FAILED, "the path of the file is too long: give one of less than %d bytes", PATH_MAX);
    if (fstat(argument->fd, &st) != 0) {
        (void)err_sys(&err, errno, "%s", argument->name);
        return cli_fail_err(cli, &err);
    }
    if (interrupt_open(&interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum mcomp_status status = write_copy(cli, argument, path, (uint64_t)st.st_size, &interrupt, &err);
    interrupt_close(&interrupt);
    if (status == MCOMP_OK)
        return report_done(cli, argument, path, (uint64_t)st.st_size);
    enum cli_exit code = out_says_gone(err.sys_errno) ? cli_end_by_sigpipe() : cli_fail_err(cli, &err);
    return status == MCOMP_CANCELLED ? CLI_INTERRUPTED : code;
}

/** Checks that the output file can be created, to avoid a wasted download. Reports any error. */
static bool check_writable(const struct cli *cli, const char *file)
{
    char directory[PATH_MAX];
    struct stat st, entry;
    struct err err;
    const char *slash = strrchr(file, '/');
    bool exists = stat(file, &st) == 0;
    /* Without an extension, the name may be that of a directory for backups that was never created. */
    if (strcmp(file, "-") != 0 && lstat(file, &entry) == 0 && S_ISREG(entry.st_mode) && entry.st_size > 0 &&
        !strchr(slash ? slash : file, '.')) {
        cli_message(cli,
                    "%s is a file, and was not replaced: to keep each backup, name an existing directory; to replace "
                    "one file, give it an extension such as .mcsnap",
                    file);
        return false;
    }
    if (strcmp(file, "-") == 0 || (exists && !S_ISDIR(st.st_mode)))
        return true;
    if (exists)
        snprintf(directory, sizeof directory, "%s", file);
    else
        snprintf(directory, sizeof directory, "%.*s", slash ? (int)(slash - file) + 1 : 1, slash ? file : ".");
    if (access(directory, W_OK | X_OK) == 0)
        return true;
    (void)err_path(&err, errno, directory, "cannot create a file in folder %s", directory);
    (void)cli_fail_err(cli, &err);
    return false;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct fetch_settings *settings = opaque;
    struct snapshot_argument argument;
    if (cli->json && strcmp(settings->file, "-") == 0)
        return cli_quit(cli, CLI_USAGE, "FILE - and --json both use standard output: choose one");
    if (settings->max_age_ns == 0)
        return cli_quit(cli, CLI_USAGE, "no snapshot is as new as --max-age 0: give a time such as 1h, or omit it");
    uint64_t max_age_ns = settings->max_age_ns == AGE_NOT_GIVEN ? 0 : settings->max_age_ns;
    if (max_age_ns && settings->name[0] == '@')
        return cli_quit(cli, CLI_USAGE, "--max-age applies to snapshots, and not to a time: omit it");
    if (!check_writable(cli, settings->file))
        return CLI_FAILED;
    enum cli_exit code = snapshot_argument_open_remote(cli, settings->name, max_age_ns, &argument);
    if (code == CLI_DONE) {
        code = save_snapshot(cli, &argument, settings->file);
        snapshot_argument_close(&argument);
    }
    return code;
}

const struct command command_snapshot_fetch = {
    .name = "snapshot fetch",
    .without_grid = true,
    .summary = "copy a snapshot from the nodes into a file",
    .description = "Fetch a snapshot from a node that has it, and write it to FILE. All data is\n"
                   "verified, and FILE is created or replaced only when it is complete and on disk.\n"
                   "Needs space for a second copy in $TMPDIR, by default /var/tmp.",
    .examples = "  mcomp snapshot fetch newest .\n"
                "  mcomp snapshot fetch --max-age 1h newest newest.mcsnap\n"
                "  mcomp snapshot fetch newest - | zstd > newest.zst",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run = run,
};
