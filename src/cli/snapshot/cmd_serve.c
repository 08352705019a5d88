/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp serve: a snapshot file as a grid that can be read. */
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <jansson.h>

#include "base/units.h"
#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/interrupt.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "cli/snapshot/serve/serve.h"
#include "cli/snapshot/snapshot.h"
#include "cli/snapshot/snapshot_argument.h"
#include "config/endpoint.h"

struct serve_settings {
    const char *file, *listen, *write_config;
    bool is_public;
};

static const struct serve_settings serve_defaults = {.listen = "127.0.0.1:7300"};

static const struct arg_spec serve_options[] = {
    {.name = "listen", .letter = 'l', .kind = ARG_TEXT, .value = "HOST:PORT", .offset = offsetof(struct serve_settings, listen),
     .help = "address of node 0; the other nodes use the ports\n"
             "after it; default 127.0.0.1:7300. With a folder as\n"
             "HOST, the ports are Unix sockets in it"},
    {.name = "public", .kind = ARG_FLAG, .offset = offsetof(struct serve_settings, is_public),
     .help = "serve everyone who can reach the ports; by default,\n"
             "only your own programs on this machine"},
    {.name = "write-config", .letter = 'w', .kind = ARG_FILE, .value = "PATH", .offset = offsetof(struct serve_settings, write_config),
     .help = "write an mcomp.cfg for clients to this file, or - for\n"
             "standard output, once all ports are open"},
};

static const struct arg_spec serve_operands[] = {
    {.name = "FILE", .kind = ARG_FILE, .offset = offsetof(struct serve_settings, file), .help = SNAPSHOT_ARGUMENT_HELP},
};

static enum mcomp_status write_config(const char *path, const char *text, struct err *err)
{
    struct output_file file;
    enum mcomp_status code = output_file_open(&file, path, strlen(text), 0666, err);
    if (code != MCOMP_OK)
        return code;
    int sys_errno = out_write_all(file.fd, text, strlen(text));
    code = sys_errno ? err_sys(err, sys_errno, "cannot write to %s", path) : output_file_sync(&file, err);
    if (code == MCOMP_OK)
        return output_file_commit(&file, err);
    output_file_discard(&file);
    return code;
}

/** Where other programs of this user can read the file, as long as it is served: one that was fetched has no name. */
static void find_path(const struct snapshot_argument *argument, char path[PATH_MAX])
{
    if (argument->fd < 0)
        (void)snprintf(path, PATH_MAX, "%s", argument->path);
    else
        (void)snprintf(path, PATH_MAX, "/proc/%d/fd/%d", (int)getpid(), argument->fd);
}

static enum cli_exit tell_ready(const struct cli *cli, const struct serve_settings *settings, const struct snapshot_argument *argument,
                                const struct serve *serve)
{
    const struct config *config = serve_config(serve);
    const Mcomp__Snapshot__V1__Header *header = serve_header(serve);
    const char *first = config->node[0].address.text, *last = config->node[config_node_count(config) - 1].address.text;
    char size[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES], round[32] = "";
    FILE *out = settings->write_config && strcmp(settings->write_config, "-") == 0 ? stderr : stdout; /* the configuration stands alone */
    if (cli->json) {
        char path[PATH_MAX];
        find_path(argument, path);
        json_t *json = json_pack("{s:s, s:o, s:o, s:o, s:s, s:s}", "event", "ready", "file", output_json_text(settings->file), "path",
                                 output_json_text(path), "header", snapshot_header_json(header), "first", first, "last", last);
        enum cli_exit code = cli_json_done(cli, output_json_line(json, out));
        return code == CLI_DONE ? cli_finish_output(cli, code) : code;
    }
    if (header->round)
        snprintf(round, sizeof round, " (round %08" PRIx32 ")", header->round);
    fprintf(out, "grid %s as of %s%s, read-only: %" PRIu32 " node%s with %s each on %s%s%s\n", config->grid,
            snapshot_format_time(header->cut_utc_ns, when), round, config_node_count(config), config_node_count(config) == 1 ? "" : "s",
            units_format_bytes(config->segment_size, size), first, config_node_count(config) == 1 ? "" : " to ", config_node_count(config) == 1 ? "" : last);
    if (!settings->write_config)
        fprintf(out, "clients need this mcomp.cfg (--write-config PATH writes it to a file):\n\n%s\n", serve_config_text(serve));
    fprintf(out, "press Ctrl-C to stop\n");
    return cli_finish_output(cli, CLI_DONE);
}

static void tell_end(const struct cli *cli, const struct serve_counts *counts)
{
    char size[UNITS_TEXT_BYTES];
    if (cli->json)
        (void)output_json_line(json_pack("{s:s, s:o, s:o, s:o, s:o}", "event", "end", "connections", output_json_number(counts->connections), "requests",
                                         output_json_number(counts->requests), "errors", output_json_number(counts->errors), "bytes",
                                         output_json_number(counts->bytes)), stderr);
    else
        cli_message(cli, "served %" PRIu64 " connection%s, %" PRIu64 " request%s (%" PRIu64 " refused), %s", counts->connections,
                    counts->connections == 1 ? "" : "s", counts->requests, counts->requests == 1 ? "" : "s", counts->errors,
                    units_format_bytes(counts->bytes, size));
}

/** Wait for a signal, or for standard output to be closed by its reader: a script that is gone needs no grid. */
static void wait_for_end(struct interrupt *interrupt)
{
    struct pollfd fds[] = {{.fd = interrupt->fd, .events = POLLIN}, {.fd = STDOUT_FILENO, .events = 0}};
    while (!interrupt_take(interrupt) && !(fds[1].revents & OUT_GONE))
        (void)poll(fds, 2, -1);
}

static enum cli_exit serve_until_stopped(const struct cli *cli, const struct serve_settings *settings, const struct snapshot_argument *argument,
                                         struct serve *serve, struct interrupt *interrupt)
{
    struct err err;
    if (serve_start(serve, settings->is_public, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (settings->write_config && write_config(settings->write_config, serve_config_text(serve), &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum cli_exit code = tell_ready(cli, settings, argument, serve);
    if (code == CLI_DONE)
        wait_for_end(interrupt);
    return code;
}

static enum cli_exit serve_file(const struct cli *cli, const struct serve_settings *settings, const struct snapshot_argument *argument,
                                const struct config_endpoint *first)
{
    struct serve *serve;
    struct serve_counts counts = {0};
    struct interrupt interrupt;
    struct err err;
    if (serve_open(&serve, argument->path, argument->name, first, &err) != MCOMP_OK || interrupt_open(&interrupt, &err) != MCOMP_OK) {
        serve_close(serve, NULL);
        return snapshot_argument_fail(cli, argument, &err);
    }
    enum cli_exit code = serve_until_stopped(cli, settings, argument, serve, &interrupt);
    serve_close(serve, &counts);
    if (code == CLI_DONE)
        tell_end(cli, &counts);
    interrupt_close(&interrupt);
    return code;
}

static enum cli_exit run_serve(const struct cli *cli, const void *opaque)
{
    struct serve_settings settings = *(const struct serve_settings *)opaque;
    struct config_endpoint first;
    struct snapshot_argument argument;
    struct err err;
    if (endpoint_parse_served(&first, settings.listen, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--listen: %s", err.text);
    if (settings.is_public && first.host[0] == '/')
        return cli_quit(cli, CLI_USAGE, "--public needs a network address: sockets in a folder are always private");
    enum cli_exit code = snapshot_argument_open(cli, settings.file, &argument);
    if (code != CLI_DONE)
        return code;
    settings.file = argument.name;
    code = serve_file(cli, &settings, &argument, &first);
    snapshot_argument_close(&argument);
    return code;
}

const struct command command_serve = {
    .name = "serve",
    .summary = "serve a snapshot file as a read-only grid",
    .description = "Serve the data in a snapshot file over the same protocol as a grid, so that\n"
                   "every client, tool and language can read the past. A name that 'snapshot list'\n"
                   "shows is first fetched from a node that has it. @TIME is the grid at any moment\n"
                   "that its journal still has. k, N and the grid's name are those of the file; each\n"
                   "node has its own port. Writes are refused with PERMISSION_DENIED; transactions\n"
                   "that only compare and read work. All data is verified when it is read: requests\n"
                   "for a damaged chunk fail with DATA_LOSS. Runs until SIGINT or SIGTERM, or until\n"
                   "the reader of its standard output exits.",
    .examples = "  mcomp serve yesterday.mcsnap --write-config past.cfg\n"
                "  mcomp -c past.cfg read 0x1000 64 --hex\n"
                "  mcomp serve newest --listen 127.0.0.1:7400",
    .options = ARG_TABLE(serve_options),
    .operands = ARG_TABLE(serve_operands),
    .defaults = &serve_defaults,
    .settings_bytes = sizeof serve_defaults,
    .run = run_serve,
    .without_grid = true,
};
