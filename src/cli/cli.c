/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/cli.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/name.h"
#include "base/units.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "client/conn/locator.h"
#include "config/config.h"

PRINTF_LIKE(2, 0) static void tell(const struct cli *cli, const char *format, va_list args)
{
    char text[2 * MCOMP_ERROR_TEXT_BYTES];
    vsnprintf(text, sizeof text, format, args);
    name_show_in_message(text, sizeof text);
    fprintf(stderr, "mcomp: %s%s%s\n", cli->command ? cli->command : "", cli->command ? ": " : "", OUTPUT_ESCAPED(text));
}

void cli_message(const struct cli *cli, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    tell(cli, format, args);
    va_end(args);
}

enum cli_exit cli_quit(const struct cli *cli, enum cli_exit code, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    tell(cli, format, args);
    va_end(args);
    return code;
}

uint32_t cli_timeout_ms(const struct cli *cli)
{
    return cli_other_timeout_ms(cli, cli->usual_timeout_ms);
}

uint32_t cli_other_timeout_ms(const struct cli *cli, uint32_t without_ms)
{
    if (cli->timeout_ns == UINT64_MAX)
        return without_ms;
    if (cli->timeout_ns == 0)
        return MCOMP_NO_TIMEOUT;
    uint64_t ms = (cli->timeout_ns - 1) / 1000000 + 1;
    return ms >= MCOMP_NO_TIMEOUT ? MCOMP_NO_TIMEOUT : (uint32_t)ms;
}

/** Returns true for the commands that monitor the grid. Their requests must not show in the figures that they report. */
static bool is_observer(const char *command)
{
    static const char *const observers[] = {"doctor", "machine list", "region list", "status", "top", "web"};
    for (size_t i = 0; command && i < sizeof observers / sizeof *observers; i++)
        if (strcmp(command, observers[i]) == 0)
            return true;
    return false;
}

static enum mcomp_status open_grid(const struct cli *cli, uint32_t sessions, bool measuring, struct mcomp **grid)
{
    struct mcomp_error error = {0};
    struct mcomp_options options = {
        .client_name = cli->url.client_name ? cli->url.client_name : "mcomp/" MCOMP_VERSION,
        .timeout_ms = cli_timeout_ms(cli),
        .connect_timeout_ms = cli->url.connect_timeout_ms,
        .max_sessions = sessions,
        .remote_only = measuring,
        .retry_writes = measuring,
    };
    if (cli_connect(cli) != CLI_DONE)
        return MCOMP_UNAVAILABLE;
    enum mcomp_status status = mcomp_open(grid, cli->config_path, &options, &error);
    if (status == MCOMP_OK) {
        (*grid)->is_observer = is_observer(cli->command);
        mcomp_set_strict_names(*grid, false);
    }
    if (status == MCOMP_OK && cli->connect && !locator_set_seeds((*grid)->locator, cli->url.addresses)) {
        mcomp_close(*grid);
        status = error_memory(&error);
    }
    if (status != MCOMP_OK)
        (void)cli_fail(cli, &error, false);
    return status;
}

enum mcomp_status cli_open(const struct cli *cli, uint32_t sessions, struct mcomp **grid)
{
    return open_grid(cli, sessions, false, grid);
}

enum mcomp_status cli_open_remote(const struct cli *cli, struct mcomp **grid)
{
    return open_grid(cli, 0, true, grid);
}

static const char *outcome_name(enum mcomp_outcome outcome)
{
    switch (outcome) {
    case MCOMP_DONE:
        return "done";
    case MCOMP_NOT_DONE:
        return "not done";
    case MCOMP_MAYBE:
        return "unknown";
    }
    return "unknown";
}

json_t *cli_error_json(const struct mcomp_error *error)
{
    json_t *spans = json_array();
    for (uint32_t i = 0; spans && i < error->span_count; i++) {
        const struct mcomp_span *span = &error->spans[i];
        json_array_append_new(spans, json_pack("{s:o, s:o, s:s}", "address", output_json_number(span->address), "length",
                                               output_json_number(span->length), "outcome", outcome_name(span->outcome)));
    }
    json_t *node = error->node == MCOMP_NO_NODE ? json_null() : json_integer(error->node);
    return json_pack("{s:s, s:o, s:o, s:i, s:o}", "status", mcomp_status_name(error->status), "text", output_json_text(error->text), "node", node, "errno",
                     error->sys_errno, "spans", spans);
}

static enum cli_exit exit_of(enum mcomp_status status)
{
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED ? CLI_UNREACHABLE : CLI_FAILED;
}

/** What a failed call left behind, one line for each range. */
static void tell_spans(const struct mcomp_error *error)
{
    bool untouched = true;
    for (uint32_t i = 0; i < error->span_count; i++)
        untouched &= error->spans[i].outcome == MCOMP_NOT_DONE || error->spans[i].length == 0;
    if (untouched) {
        fputs("  nothing was changed\n", stderr);
        return;
    }
    for (uint32_t i = 0; i < error->span_count; i++) {
        const struct mcomp_span *span = &error->spans[i];
        char size[UNITS_TEXT_BYTES];
        fprintf(stderr, "  %-9s 0x%" PRIx64 " to 0x%" PRIx64 " (%s)\n", outcome_name(span->outcome), span->address,
                span->address + span->length - (span->length > 0), units_format_bytes(span->length, size));
    }
}

enum cli_exit cli_fail(const struct cli *cli, const struct mcomp_error *error, bool changes)
{
    cli_message(cli, "%s", error->text[0] ? error->text : mcomp_status_text(error->status));
    if (changes)
        tell_spans(error);
    if (cli->json)
        (void)output_json(json_pack("{s:o}", "error", cli_error_json(error)));
    return exit_of(error->status);
}

enum cli_exit cli_fail_err(const struct cli *cli, const struct err *err)
{
    struct mcomp_error error = {.status = err->code, .sys_errno = err->sys_errno, .node = MCOMP_NO_NODE};
    snprintf(error.text, sizeof error.text, "%s", err->text);
    return cli_fail(cli, &error, false);
}

bool cli_is_agreed(void)
{
    char answer[16];
    if (!fgets(answer, sizeof answer, stdin))
        return false;
    answer[strcspn(answer, "\r\n")] = 0;
    return strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0;
}

enum cli_exit cli_json_done(const struct cli *cli, bool printed)
{
    if (printed)
        return CLI_DONE;
    if (!ferror(stdout))
        cli_message(cli, "out of memory while writing JSON");
    return CLI_FAILED;
}

bool cli_print_table(const struct cli *cli, struct table *table, bool filled)
{
    if (filled)
        table_print(table, stdout, cli->out_terminal ? output_width(STDOUT_FILENO) : 0, cli->out_colour);
    else
        cli_message(cli, "out of memory");
    table_free(table);
    return filled;
}

enum cli_exit cli_end_by_sigpipe(void)
{
    signal(SIGPIPE, SIG_DFL);
    raise(SIGPIPE);
    return CLI_FAILED;
}

enum cli_exit cli_finish_output(const struct cli *cli, enum cli_exit code)
{
    bool failed = ferror(stdout) != 0;
    int earlier = errno; /* of the write that failed, as a rule */
    errno = 0;
    if (fflush(stdout) == 0 && !failed)
        return code;
    int reason = errno ? errno : earlier;
    if (out_says_gone(reason) || out_is_gone(STDOUT_FILENO))
        return cli_end_by_sigpipe();
    clearerr(stdout); /* it is told once */
    cli_message(cli, "cannot write to standard output: %s", reason ? strerror(reason) : "an earlier write failed");
    return code == CLI_DONE ? CLI_FAILED : code;
}

bool cli_fit_size(const struct cli *cli, uint64_t size, uint64_t address, uint64_t *length)
{
    char text[UNITS_TEXT_BYTES], have[OUTPUT_BYTES_BYTES], want[OUTPUT_BYTES_BYTES];
    struct err err;
    if (address > size) {
        (void)err_set(&err, MCOMP_OUT_OF_RANGE, "address 0x%" PRIx64 " is outside the grid of %s: valid addresses are 0 to 0x%" PRIx64, address,
                      units_format_bytes(size, text), size - 1);
    } else if (*length != ARG_ALL && *length > size - address) {
        (void)err_set(&err, MCOMP_OUT_OF_RANGE, "%s from 0x%" PRIx64 " on do not fit in the grid of %s: at most %s fit", output_bytes(*length, want), address,
                      units_format_bytes(size, text), output_bytes(size - address, have));
    } else {
        *length = *length == ARG_ALL ? size - address : *length;
        return true;
    }
    (void)cli_fail_err(cli, &err);
    return false;
}
