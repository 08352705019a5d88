/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp machine check: the steps of a change that wait until data and snapshots are safe. */
#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "cli/commands.h"
#include "cli/machine/backups.h"
#include "cli/output/output.h"

#define QUERY_TIMEOUT_MS 3000
#define RETRY_MS 500

struct check_settings {
    bool can_stop, access;
    const char *installed;
    uint64_t wait_ns;
};

struct check {
    struct config current, earlier, installed;
    struct machine_plan plan;
    struct preflight state;
};

static enum mcomp_status load_plan(struct check *self, const struct cli *cli, bool can_stop, struct err *err)
{
    char path[CONFIG_PATH_BYTES + sizeof ".before"];
    if (config_load(&self->current, cli->config_path, NULL, err) != MCOMP_OK)
        return err->code;
    snprintf(path, sizeof path, "%s.before", self->current.path);
    if (can_stop && config_load(&self->earlier, path, NULL, err) != MCOMP_OK)
        return err_wrap(err, err->code, "no change by 'mcomp machine' is in progress");
    plan_compare(&self->plan, can_stop ? &self->earlier : &self->current, &self->current);
    return MCOMP_OK;
}

static enum mcomp_status wait_until_safe(struct check *self, const struct cli *cli, uint64_t wait_ns, struct err *err)
{
    uint64_t start_ns = clock_mono_ns(), timeout_ns = cli_timeout_ms(cli) * NS_PER_MS;
    char reported[ERR_TEXT_BYTES] = "";
    for (;;) {
        preflight_query(&self->state, &self->plan, cli_timeout_ms(cli));
        enum mcomp_status code = preflight_check_copies(&self->state, &self->plan, err);
        if (code == MCOMP_OK)
            code = backups_replicate(&self->plan, &self->state, timeout_ns, wait_ns ? start_ns + wait_ns : UINT64_MAX,
                                     err);
        if (code == MCOMP_OK && plan_has_moves(&self->plan)) { /* copying can take long */
            preflight_query(&self->state, &self->plan, cli_timeout_ms(cli));
            code = preflight_check_copies(&self->state, &self->plan, err);
        }
        if (code == MCOMP_OK || code == MCOMP_PERMISSION_DENIED || clock_mono_ns() - start_ns >= wait_ns)
            return code;
        if (strcmp(reported, err->text) != 0)
            cli_message(cli, "waiting: %s", err->text);
        memcpy(reported, err->text, sizeof reported);
        (void)poll(NULL, 0, RETRY_MS);
    }
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct check_settings *settings = opaque;
    if (settings->installed && !settings->access)
        return cli_quit(cli, CLI_USAGE, "--replaces needs --access");
    struct check *self = calloc(1, sizeof *self);
    struct err err;
    if (!self)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum mcomp_status code = load_plan(self, cli, settings->can_stop, &err);
    if (code == MCOMP_OK && settings->installed)
        code = config_load(&self->installed, settings->installed, NULL, &err);
    if (code == MCOMP_OK && settings->access) {
        preflight_query(&self->state, &self->plan, cli_timeout_ms(cli));
        code = preflight_check_install(&self->state, &self->plan, settings->installed ? &self->installed : NULL, &err);
    } else if (code == MCOMP_OK) {
        code = wait_until_safe(self, cli, settings->wait_ns, &err);
    }
    config_free(&self->current);
    config_free(&self->earlier);
    config_free(&self->installed);
    free(self);
    if (code != MCOMP_OK)
        return cli_fail_err(cli, &err);
    return cli->json ? cli_json_done(cli, output_json(json_pack("{s:b}", "safe", 1))) : CLI_DONE;
}

static const struct arg_spec options[] = {
    {.name = "can-stop",
     .kind = ARG_FLAG,
     .offset = offsetof(struct check_settings, can_stop),
     .help = "also check that the moving processes can stop"},
    {.name = "access",
     .kind = ARG_FLAG,
     .offset = offsetof(struct check_settings, access),
     .help = "only compare the file with the servers'"},
    {.name = "replaces",
     .kind = ARG_FILE,
     .value = "FILE",
     .offset = offsetof(struct check_settings, installed),
     .help = "with --access, also accept an update of this\nfile, if a server has its rights"},
    {.name = "wait",
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct check_settings, wait_ns),
     .help = "keep trying for this long"},
};

const struct command command_machine_check = {
    .name = "machine check",
    .wants_file = true,
    .timeout_ms = QUERY_TIMEOUT_MS,
    .summary = "copy the snapshots that a change endangers",
    .description = "Have each kept snapshot copied until snapshot.copies machines have it. The\n"
                   "commands that change machines print this one among their steps.",
    .examples = "  mcomp machine check --wait 1h",
    .options = ARG_TABLE(options),
    .defaults = &(const struct check_settings){0},
    .settings_bytes = sizeof(struct check_settings),
    .run = run,
};
