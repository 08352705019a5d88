/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp limiter: rate limiters, which are stored in dictionaries. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/time_units.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/dictionary.h"
#include "client/structures/open.h"

struct limiter_settings {
    const char *name, *key;
    uint64_t limit, period_ns, count;
    bool strict, token_bucket;
};

#define NAME_OPERAND \
    {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct limiter_settings, name), .help = "name of the limiter"}

/* ---- allow, peek ---- */

static const struct limiter_settings defaults = {.count = 1};
static const struct arg_spec options[] = {
    {.name = "count",
     .kind = ARG_COUNT,
     .value = "N",
     .min = 1,
     .max = UINT32_MAX,
     .offset = offsetof(struct limiter_settings, count),
     .help = "ask for this many calls at once; default 1"},
    {.name = "strict",
     .kind = ARG_FLAG,
     .offset = offsetof(struct limiter_settings, strict),
     .help = "allow at most LIMIT in any period; this is the default"},
    {.name = "token-bucket",
     .kind = ARG_FLAG,
     .offset = offsetof(struct limiter_settings, token_bucket),
     .help = "allow LIMIT per period on average, and up to twice as\nmany in one"},
};
static const struct arg_spec operands[] = {
    NAME_OPERAND,
    DICTIONARY_KEY_OPERAND(limiter_settings),
    {.name = "LIMIT",
     .kind = ARG_COUNT,
     .min = 1,
     .max = UINT32_MAX,
     .offset = offsetof(struct limiter_settings, limit),
     .help = "calls allowed per period"},
    {.name = "PERIOD",
     .kind = ARG_DURATION,
     .offset = offsetof(struct limiter_settings, period_ns),
     .help = "length of the period: 60s, 1h"},
};

static enum cli_exit print_allowance(const struct cli *cli, const struct mcomp_allowance *allowance)
{
    char wait[UNITS_TEXT_BYTES];
    if (cli->json && !output_json(json_pack("{s:b, s:o, s:o}", "allowed", allowance->allowed, "left",
                                            output_json_number(allowance->left), "retry_after_ms",
                                            output_json_number(allowance->retry_after_ms))))
        return cli_json_done(cli, false);
    if (!cli->json && allowance->allowed)
        printf("allowed, %" PRIu32 " left\n", allowance->left);
    else if (!cli->json)
        printf("denied, %" PRIu32 " left, try again in %s\n", allowance->left,
               units_format_duration(allowance->retry_after_ms * NS_PER_MS, wait));
    return allowance->allowed ? CLI_DONE : CLI_COMPARE_FAILED;
}

static enum cli_exit ask_limiter(const struct cli *cli, struct mcomp *grid, const struct limiter_settings *settings,
                                 bool peek)
{
    const struct mcomp_limit limit = {.count = (uint32_t)settings->count,
                                      .most = (uint32_t)settings->limit,
                                      .period_ms = args_ceil_ms(settings->period_ns)};
    const size_t key_bytes = strlen(settings->key);
    const bool is_strict = !settings->token_bucket;
    struct mcomp_dict *dict = NULL;
    struct mcomp_allowance allowance;
    struct mcomp_error error;
    if (settings->strict && settings->token_bucket)
        return cli_quit(cli, CLI_USAGE, "--strict and --token-bucket cannot be combined: use one of them");
    if (limit.count > limit.most)
        return cli_quit(cli, CLI_USAGE, "--count is larger than LIMIT, so it would never be allowed");
    if (limit.period_ms == 0)
        return cli_quit(cli, CLI_USAGE, "PERIOD must be longer than 0");
    enum cli_exit code = dictionary_open_limiter(cli, grid, settings->name, !peek, &dict);
    if (code != CLI_DONE)
        return code;
    enum mcomp_status status =
        peek
            ? mcomp_dict_peek(dict, settings->key, key_bytes, limit, is_strict, &allowance, cli_timeout_ms(cli), &error)
            : (is_strict ? mcomp_dict_allow : mcomp_dict_allow_bursts)(dict, settings->key, key_bytes, limit,
                                                                       &allowance, cli_timeout_ms(cli), &error);
    mcomp_dict_close(dict);
    return status == MCOMP_OK ? print_allowance(cli, &allowance) : cli_fail(cli, &error, false);
}

static enum cli_exit run_allow(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    return ask_limiter(cli, grid, opaque, false);
}

const struct command command_limiter_allow = {
    .name = "limiter allow",
    .summary = "count a call, if the rate limit allows it",
    .description = "Count a call for KEY in limiter NAME, which is created if necessary. If the call\n"
                   "would exceed LIMIT per PERIOD, count nothing and exit with 3.",
    .examples = "  mcomp limiter allow logins ana 10 60s && echo welcome",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run_allow,
    .sessions = 1,
};

static enum cli_exit run_peek(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    return ask_limiter(cli, grid, opaque, true);
}

const struct command command_limiter_peek = {
    .name = "limiter peek",
    .summary = "show whether a call would be allowed",
    .description = "Show how many calls KEY has left in limiter NAME, without counting one. Exits\n"
                   "with 3 if 'mcomp limiter allow' would deny the call.",
    .examples = "  mcomp limiter peek logins ana 10 60s",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run_peek,
    .sessions = 1,
};

/* ---- reset ---- */

static const struct arg_spec reset_operands[] = {NAME_OPERAND, DICTIONARY_KEY_OPERAND(limiter_settings)};

static enum cli_exit run_reset(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct limiter_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error;
    enum cli_exit code = dictionary_open_limiter(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE &&
        mcomp_dict_reset(dict, settings->key, strlen(settings->key), cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(
            cli, output_json(json_pack("{s:o}", "reset", output_json_bytes(settings->key, strlen(settings->key)))));
    mcomp_dict_close(dict);
    return code;
}

const struct command command_limiter_reset = {
    .name = "limiter reset",
    .summary = "give a key its whole limit again",
    .description = "Forget the calls that limiter NAME has counted for KEY.",
    .examples = "  mcomp limiter reset logins ana",
    .operands = ARG_TABLE(reset_operands),
    .settings_bytes = sizeof(struct limiter_settings),
    .run_on_grid = run_reset,
    .sessions = 1,
};

/* ---- drop ---- */

static const struct arg_spec drop_operands[] = {NAME_OPERAND};

static enum cli_exit run_drop(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct limiter_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error;
    enum cli_exit code = dictionary_open_limiter(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE && dict_drop_limiter(dict, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o}", "dropped", output_json_text(settings->name))));
    mcomp_dict_close(dict);
    return code;
}

const struct command command_limiter_drop = {
    .name = "limiter drop",
    .summary = "delete a limiter and free its memory",
    .description = "Delete limiter NAME, without asking. Other entries of dictionary NAME stay. A\n"
                   "program that goes on using the limiter creates an empty one.",
    .examples = "  mcomp limiter drop logins",
    .operands = ARG_TABLE(drop_operands),
    .settings_bytes = sizeof(struct limiter_settings),
    .run_on_grid = run_drop,
    .sessions = 1,
};
