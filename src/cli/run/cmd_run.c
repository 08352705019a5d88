/* SPDX-License-Identifier: Apache-2.0 */
/** The `mcomp run` command, which runs this machine's share of a grid. */
#include <signal.h>
#include <stdlib.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/run/placement.h"
#include "cli/run/service.h"
#include "config/endpoint.h"

enum run_check { CHECK_ALIVE, CHECK_READY, CHECK_SETTLED, CHECK_NONE };

enum run_signal { SIGNAL_RELOAD, SIGNAL_STOP, SIGNAL_NONE };

struct run_settings {
    const char *host, *listen;
    unsigned check, signal;
    bool list;
};

static const struct run_settings defaults = {.check = CHECK_NONE, .signal = SIGNAL_NONE};

static const struct arg_spec options[] = {
    {.name = "host",
     .kind = ARG_TEXT,
     .value = "NAME",
     .offset = offsetof(struct run_settings, host),
     .help = "this machine's host in mcomp.cfg; default\n$MCOMP_HOST, or any with a local address"},
    {.name = "listen",
     .kind = ARG_TEXT,
     .value = "HOST",
     .offset = offsetof(struct run_settings, listen),
     .help = "address to listen on, or * for all; default\n$MCOMP_LISTEN, or each process's own"},
    {.name = "list",
     .kind = ARG_FLAG,
     .offset = offsetof(struct run_settings, list),
     .help = "only list this machine's processes"},
    {.name = "check",
     .kind = ARG_CHOICE,
     .value = "alive|ready|settled",
     .offset = offsetof(struct run_settings, check),
     .help = "only probe the running service; exit with 0 or 1"},
    {.name = "signal",
     .kind = ARG_CHOICE,
     .value = "reload|stop",
     .offset = offsetof(struct run_settings, signal),
     .help = "only reload or stop the running service"},
};

/** Returns an option's value, or else that of an environment variable. Returns NULL instead of an empty string. */
static const char *get_setting(const char *option, const char *variable)
{
    const char *value = option ? option : getenv(variable);
    return value && value[0] ? value : NULL;
}

static enum cli_exit list_daemons(const struct cli *cli, const struct run_instance *instance)
{
    struct placement placement = {0};
    struct config config;
    struct err err;
    if (config_load(&config, instance->config_path, NULL, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    placement_update(&placement, &config, instance->host);
    if (placement_is_empty(&placement)) {
        config_free(&config);
        (void)placement_explain_empty(instance->config_path, instance->host, &err);
        return cli_fail_err(cli, &err);
    }
    json_t *list = cli->json ? json_array() : NULL;
    for (uint32_t i = 0; i < DAEMONS_MAX; i++) {
        char name[DAEMON_NAME_BYTES];
        if (!placement.is_local[i])
            continue;
        const char *address = process_get_address(&config, process_get_daemon(i))->text;
        process_format_daemon(process_get_daemon(i), name);
        if (cli->json)
            json_array_append_new(list, json_pack("{s:s, s:s}", "name", name, "address", address));
        else
            printf("%-22s %s\n", name, address);
    }
    config_free(&config);
    return cli->json ? cli_json_done(cli, output_json(list)) : CLI_DONE;
}

static enum cli_exit check_health(const struct cli *cli, const struct run_instance *instance, enum run_check check)
{
    static const char *const states[] = {"alive", "ready", "settled"};
    const char *state = states[check];
    struct health_report report;
    struct err err;
    enum mcomp_status code = check == CHECK_SETTLED ? health_check_settled(instance, cli_timeout_ms(cli), &err)
                                                    : health_fetch(instance, cli_timeout_ms(cli), &report, &err);
    if (code != MCOMP_OK ||
        (check == CHECK_READY && health_check_ready(instance, &report, cli_timeout_ms(cli), &err) != MCOMP_OK)) {
        (void)cli_fail_err(cli, &err);
        return CLI_FAILED; /* Docker defines only the exit codes 0 and 1 for health checks */
    }
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:b}", state, 1)));
    puts(state);
    return CLI_DONE;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct run_settings *settings = opaque;
    const struct run_instance instance = {.config_path = cli->config_path ? cli->config_path : config_default_path(),
                                          .host = get_setting(settings->host, "MCOMP_HOST")};
    const char *listen = get_setting(settings->listen, "MCOMP_LISTEN");
    char address[SERVICE_LISTEN_BYTES];
    struct config_endpoint endpoint;
    struct err err;
    if (listen && endpoint_parse_listen(&endpoint, service_format_listen(listen, 1, address), &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--listen and MCOMP_LISTEN take a host without a port, such as 0.0.0.0");
    if (settings->list && settings->check != CHECK_NONE)
        return cli_quit(cli, CLI_USAGE, "--list and --check cannot be combined");
    if (settings->signal != SIGNAL_NONE) {
        if (settings->list || settings->check != CHECK_NONE)
            return cli_quit(cli, CLI_USAGE, "--signal cannot be combined with --list or --check");
        if (health_signal(&instance, settings->signal == SIGNAL_STOP ? SIGTERM : SIGHUP, cli_timeout_ms(cli), &err) !=
            MCOMP_OK)
            return cli_fail_err(cli, &err);
        return cli->json ? cli_json_done(cli, output_json(json_object())) : CLI_DONE;
    }
    if (settings->list)
        return list_daemons(cli, &instance);
    if (settings->check != CHECK_NONE)
        return check_health(cli, &instance, (enum run_check)settings->check);
    return service_run(&instance, listen ? &endpoint : NULL, &err) == MCOMP_OK ? CLI_DONE : cli_fail_err(cli, &err);
}

const struct command command_run_service = {
    .name = "run",
    .summary = "run this machine's processes of a grid",
    .description = "Start the servers and snapshot processes that mcomp.cfg places on this machine,\n"
                   "including those of nodes that are added later, and restart any that exits or\n"
                   "hangs. SIGHUP reloads them. SIGTERM and Ctrl-C stop them; their data stays.",
    .examples = "  mcomp run\n"
                "  mcomp run --list",
    .options = ARG_TABLE(options),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run = run,
    .wants_file = true,
};
