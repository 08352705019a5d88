/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/snapshot_argument.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/text.h"
#include "base/time_units.h"
#include "cli/data/local_file.h"
#include "cli/data/temp_file.h"
#include "cli/grid_nodes.h"
#include "cli/snapshot/file_fetch.h"
#include "cli/snapshot/past_time.h"
#include "cli/snapshot/snapshot.h"
#include "snapclient/label.h"

#define LABEL_TIMEOUT_MS 10000u

/* Length of a snapshot name after the grid name. */
#define TAIL_BYTES (sizeof "-00000100-20260203T101112Z" SNAPSHOT_SUFFIX - 1)

/** Returns true if `text` has the form of a snapshot name, for any grid. */
static bool is_snapshot_name(const char *text)
{
    char grid[GRID_NAME_BYTES_MAX + 1];
    size_t bytes = strlen(text);
    if (bytes <= TAIL_BYTES || bytes - TAIL_BYTES > GRID_NAME_BYTES_MAX || strchr(text, '/'))
        return false;
    snprintf(grid, sizeof grid, "%.*s", (int)(bytes - TAIL_BYTES), text);
    return snapshot_is_name(text, grid);
}

static enum mcomp_status fetch(const struct cli *cli, const struct config *config, const char *text,
                               const struct snapshot_part *part, uint64_t max_age_ns,
                               struct snapshot_argument *argument, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    struct fetched_file file;
    if (text[0] != '@' && strcmp(text, FILE_FETCH_NEWEST) != 0 && !snapshot_is_name(text, config->grid) &&
        !label_is_key(text))
        return err_set(err, MCOMP_NOT_FOUND,
                       "%s is not the name of a snapshot of grid %s: 'mcomp snapshot list' shows them",
                       text_quote(text, quoted), config->grid);
    enum mcomp_status status = file_fetch(cli, config, text, part, max_age_ns, &file, err);
    if (status != MCOMP_OK)
        return status;
    argument->fd = file.fd;
    argument->ranges = file.ranges;
    argument->summary = file.summary;
    snprintf(argument->path, sizeof argument->path, "/proc/self/fd/%d", argument->fd);
    snprintf(argument->name, sizeof argument->name, "%s", file.name);
    return MCOMP_OK;
}

static enum cli_exit open_remote(const struct cli *cli, const char *text, const struct snapshot_part *part,
                                 uint64_t max_age_ns, struct snapshot_argument *argument)
{
    struct config config;
    struct err err;
    *argument = (struct snapshot_argument){.fd = -1};
    enum cli_exit code = cli->connect ? snapshot_configure_snapd(cli, &config) : CLI_DONE;
    if (code != CLI_DONE)
        return code;
    if (!cli->connect && config_load_client(&config, cli->config_path, &err) != MCOMP_OK) {
        (void)err_wrap(&err, MCOMP_NOT_FOUND, "%sthe grid cannot be asked for %s",
                       label_is_key(text) ? "there is no such file here, and " : "", text);
        return cli_fail_err(cli, &err);
    }
    if (!cli->connect)
        grid_nodes_update_config(cli, &config);
    enum mcomp_status status = fetch(cli, &config, text, part, max_age_ns, argument, &err);
    config_free(&config);
    argument->is_denied = status == MCOMP_PERMISSION_DENIED && part && part->has_fallback && label_is_key(text);
    return status == MCOMP_OK ? CLI_DONE : argument->is_denied ? CLI_FAILED : cli_fail_err(cli, &err);
}

/** Copies a pipe or the standard input to a temporary file, since readers seek. It stays until the process exits. */
static enum cli_exit open_stream(const struct cli *cli, const char *text, struct snapshot_argument *argument)
{
    struct err err;
    uint64_t length;
    int fd;
    bool is_stdin = strcmp(text, "-") == 0;
    *argument = (struct snapshot_argument){.fd = -1};
    (void)snprintf(argument->name, sizeof argument->name, "%s", is_stdin ? "standard input" : text);
    if (is_stdin && isatty(STDIN_FILENO))
        return cli_quit(cli, CLI_USAGE, "standard input is a terminal: redirect it from a snapshot file");
    if (input_file_open(text, &fd, &length, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (temp_file_spool(&fd, argument->name, &length, &err) != MCOMP_OK) {
        input_file_close(fd);
        return cli_fail_err(cli, &err);
    }
    snprintf(argument->path, sizeof argument->path, "/proc/%d/fd/%d", (int)getpid(), fd);
    return CLI_DONE;
}

/** Refuses a local file whose name is also a label, since the label may have moved on since the file was fetched. A
 *  grid that cannot be asked does not prevent reading the file. */
static enum cli_exit check_is_no_label(const struct cli *cli, const char *text)
{
    char file[SNAPSHOT_NAME_BYTES];
    struct config config;
    struct err ignored;
    if (!snapshot_try_configure_snapd(cli, &config))
        return CLI_DONE;
    const struct label_request request = {
        .config = &config, .timeout_ns = cli_other_timeout_ms(cli, LABEL_TIMEOUT_MS) * NS_PER_MS, .label = text};
    const bool is_label = label_request_run(&request, file, &ignored) == MCOMP_OK;
    config_free(&config);
    return is_label ? cli_quit(cli, CLI_FAILED, "%s is both a local file and a label: write ./%s for the file, or %s",
                               text, text, file)
                    : CLI_DONE;
}

/** Returns true for "newest" and for a valid @TIME. */
static bool is_keyword(const char *text)
{
    uint64_t utc_ns;
    struct err ignored;
    return text[0] == '@' ? past_time_parse(text + 1, clock_utc_ns(), &utc_ns, &ignored) == MCOMP_OK
                          : strcmp(text, FILE_FETCH_NEWEST) == 0;
}

static enum cli_exit open_local_or_remote(const struct cli *cli, const char *text, const struct snapshot_part *part,
                                          struct snapshot_argument *argument)
{
    struct stat info;
    bool exists = stat(text, &info) == 0;
    if (exists ? S_ISFIFO(info.st_mode) : strcmp(text, "-") == 0)
        return open_stream(cli, text, argument);
    const bool is_file = exists && !S_ISDIR(info.st_mode);
    if ((!is_file && (label_is_key(text) || is_keyword(text))) ||
        (!exists && (text[0] == '@' || is_snapshot_name(text))))
        return open_remote(cli, text, part, 0, argument);
    *argument = (struct snapshot_argument){.fd = -1};
    if (is_keyword(text))
        return cli_quit(cli, CLI_FAILED,
                        "%s is both a local file and a keyword: write ./%s for the file, or rename the file to use "
                        "the grid's snapshot",
                        text, text);
    if (label_is_key(text) && check_is_no_label(cli, text) != CLI_DONE)
        return CLI_FAILED;
    (void)snprintf(argument->name, sizeof argument->name, "%s", text);
    if (snprintf(argument->path, sizeof argument->path, "%s", text) < (int)sizeof argument->path)
        return CLI_DONE;
    return cli_quit(cli, CLI_FAILED, "the path of the file is too long: give one of less than %d bytes", PATH_MAX);
}

enum cli_exit snapshot_argument_open(const struct cli *cli, const char *text, struct snapshot_argument *argument)
{
    return open_local_or_remote(cli, text, NULL, argument);
}

enum cli_exit snapshot_argument_open_remote(const struct cli *cli, const char *text, uint64_t max_age_ns,
                                            struct snapshot_argument *argument)
{
    return open_remote(cli, text, NULL, max_age_ns, argument);
}

enum cli_exit snapshot_argument_open_reader(const struct cli *cli, const char *text, const struct snapshot_part *part,
                                            struct snapshot_argument *argument, struct snapshot_reader **reader)
{
    struct err err;
    enum cli_exit code = open_local_or_remote(cli, text, part, argument);
    if (code != CLI_DONE)
        return code;
    if (snapshot_reader_open(reader, argument->path, &err) != MCOMP_OK) {
        code = snapshot_argument_fail(cli, argument, &err);
        snapshot_argument_close(argument);
    } else if (argument->fd >= 0) {
        snapshot_reader_restrict(*reader, &argument->ranges);
    }
    return code;
}

enum cli_exit snapshot_argument_fail(const struct cli *cli, const struct snapshot_argument *argument,
                                     const struct err *err)
{
    const char *at = strstr(err->text, argument->path);
    if (!at)
        return cli_fail_err(cli, err);
    struct err renamed = *err;
    renamed.text[at - err->text] = 0;
    err_append(&renamed, argument->name);
    err_append(&renamed, at + strlen(argument->path));
    return cli_fail_err(cli, &renamed);
}

void snapshot_argument_close(struct snapshot_argument *argument)
{
    if (argument->fd >= 0)
        close(argument->fd);
    argument->fd = -1;
}
