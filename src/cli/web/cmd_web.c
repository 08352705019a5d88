/* SPDX-License-Identifier: Apache-2.0 */
/** The `mcomp web` command, which shows the grid in a browser. */
#include "base/clock.h"
#include "base/crc32c.h"
#include "base/time_units.h"
#include "cli/web/cmd_web.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <jansson.h>

#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/interrupt.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "client/handle.h"
#include "net/tls/issue.h"
#include "snapclient/ask_all_nodes.h"

#define PROGRAM "/proc/self/exe"
#define CERTIFICATE_POLL_MS 2000
#define PEM_BYTES_MAX 65536u
#define LIST_TIMEOUT_NS UINT64_C(5000000000)
#define SESSIONS 32u

struct web_settings {
    const char *listen, *url, *certificate, *key;
    bool write, plain_http;
};

static const struct web_settings web_defaults = {.listen = "127.0.0.1:7180"};

static const struct arg_spec web_option_list[] = {
    {.name = "listen",
     .letter = 'l',
     .kind = ARG_TEXT,
     .value = "HOST:PORT",
     .offset = offsetof(struct web_settings, listen),
     .help = "address of the page; default 127.0.0.1:7180"},
    {.name = "url",
     .kind = ARG_TEXT,
     .value = "URL",
     .offset = offsetof(struct web_settings, url),
     .help = "address at which a reverse proxy offers the page"},
    {.name = "cert",
     .kind = ARG_FILE,
     .value = "FILE",
     .offset = offsetof(struct web_settings, certificate),
     .help = "certificate for https, in PEM. Addresses that other\nmachines can reach need one"},
    {.name = "key",
     .kind = ARG_FILE,
     .value = "FILE",
     .offset = offsetof(struct web_settings, key),
     .help = "the certificate's private key"},
    {.name = "plain-http",
     .kind = ARG_FLAG,
     .offset = offsetof(struct web_settings, plain_http),
     .help = "allow any address without a certificate, as in a\ncontainer whose port is published on 127.0.0.1"},
    {.name = "write",
     .letter = 'w',
     .kind = ARG_FLAG,
     .offset = offsetof(struct web_settings, write),
     .help = "let the page change something: try jobs again, take\nand restore snapshots"},
};

/** Reads a PEM file of up to PEM_BYTES_MAX bytes. On success, the caller frees *text. */
static enum mcomp_status read_pem(const char *path, char **text, struct err *err)
{
    int fd;
    uint64_t length;
    enum mcomp_status code = input_file_open(path, &fd, &length, err);
    if (code != MCOMP_OK)
        return code;
    *text = calloc(1, PEM_BYTES_MAX + 1);
    ssize_t n = *text ? read(fd, *text, PEM_BYTES_MAX) : -1;
    input_file_close(fd);
    if (n > 0)
        return MCOMP_OK;
    free(*text);
    *text = NULL;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: this is not a PEM file", path);
}

static uint32_t hash_pems(const char *certificate, const char *key)
{
    return crc32c(crc32c(0, certificate, strlen(certificate)), key, strlen(key));
}

static bool is_regular_file(const char *path)
{
    struct stat info;
    return stat(path, &info) == 0 && S_ISREG(info.st_mode);
}

/** Checks only the dates, since the browsers' CAs are not known here. */
static enum mcomp_status check_dates(const char *path, struct err *err)
{
    struct certificate_info info;
    int64_t now_s = (int64_t)(clock_utc_ns() / NS_PER_S);
    enum mcomp_status code = certificate_inspect(path, path, "", &info, err);
    if (code == MCOMP_OK && (now_s < info.not_before_s || now_s > info.identity.not_after_s))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s has expired, or is not valid yet", path);
    return code;
}

/** Loads the certificate and its key if their hash differs from *hash, and updates that. Reports a failure unless the
 *  hash is *refused_hash. */
static void renew_certificate(struct web *web, const struct web_options *options, uint32_t *hash,
                              uint32_t *refused_hash)
{
    char *certificate = NULL, *key = NULL;
    struct err err;
    if (is_regular_file(options->certificate_path) && is_regular_file(options->key_path) &&
        read_pem(options->certificate_path, &certificate, &err) == MCOMP_OK &&
        read_pem(options->key_path, &key, &err) == MCOMP_OK && certificate && key &&
        hash_pems(certificate, key) != *hash) {
        uint32_t found = hash_pems(certificate, key);
        enum mcomp_status code = check_dates(options->certificate_path, &err);
        if (code == MCOMP_OK) {
            *hash = found;
            code = web_set_certificate(web, certificate, key, &err);
        }
        if (code != MCOMP_OK && found != *refused_hash)
            fprintf(stderr, "mcomp web: %s. The previous certificate remains in use\n", err.text);
        *refused_hash = code == MCOMP_OK ? 0 : found;
    }
    free(certificate);
    free(key);
}

/** Implements web_find_journal_start. `arg` is the configuration of the grid's handle, whose node count may rise at any
 *  time. */
static enum mcomp_status find_journal_start(const void *arg, uint64_t *start_ns, struct err *err)
{
    const struct config *config = arg;
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    uint32_t count = config_node_count(config);
    struct node_query *queries = calloc(GRID_NODES_MAX, sizeof *queries);
    enum mcomp_status code = MCOMP_OK;
    if (!queries)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    query_all_nodes(queries, config, NULL, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, LIST_TIMEOUT_NS);
    for (uint32_t i = 0; code == MCOMP_OK && i < count; i++)
        if (!queries[i].response)
            code = err_set(err, queries[i].err.code, "%s", queries[i].err.text);
    *start_ns = code == MCOMP_OK ? query_history_start(queries, config, LIST_TIMEOUT_NS) : 0;
    node_query_close(queries, GRID_NODES_MAX);
    free(queries);
    return code;
}

/** Prints the URL, then waits until a signal arrives or the reader of standard output exits. */
static enum cli_exit serve_until_stopped(const struct cli *cli, struct web *web, const struct web_options *options,
                                         struct interrupt *interrupt)
{
    uint32_t hash = options->certificate_path ? hash_pems(options->certificate, options->key) : 0, refused_hash = 0;
    struct pollfd fds[] = {{.fd = interrupt->fd, .events = POLLIN}, {.fd = STDOUT_FILENO, .events = 0}};
    enum cli_exit code = CLI_DONE;
    if (cli->json)
        code = cli_json_done(
            cli, output_json_line(json_pack("{s:s, s:s}", "event", "ready", "address", web_address(web)), stdout));
    else
        printf("%s\npress Ctrl-C to stop\n", web_address(web));
    code = cli_finish_output(cli, code);
    while (code == CLI_DONE && !interrupt_take(interrupt) && !(fds[1].revents & OUT_GONE))
        if (poll(fds, 2, CERTIFICATE_POLL_MS) == 0 && options->certificate_path)
            renew_certificate(web, options, &hash, &refused_hash);
    return code;
}

static enum cli_exit serve(const struct cli *cli, struct mcomp *grid, struct web_options *options)
{
    struct interrupt interrupt;
    struct web *web;
    struct err err;
    char program[4096];
    ssize_t n = readlink(PROGRAM, program, sizeof program - 1);
    if (n < 0)
        return CLI_FAILED;
    program[n] = '\0';
    options->grid_args[0] = cli->connect ? "--connect" : "--config";
    options->grid_args[1] = cli->connect ? cli->connect : cli->config_path ? cli->config_path : config_default_path();
    options->grid = grid;
    options->grid_name = mcomp_name(grid);
    options->program = program;
    options->find_journal_start = find_journal_start;
    options->journal_arg = &grid->config;
    enum cli_exit code = CLI_DONE;
    if (interrupt_open(&interrupt, &err) != MCOMP_OK) {
        code = cli_fail_err(cli, &err);
    } else {
        code = web_open(&web, options, &err) == MCOMP_OK ? serve_until_stopped(cli, web, options, &interrupt)
                                                         : cli_fail_err(cli, &err);
        web_close(web);
        interrupt_close(&interrupt);
    }
    return code;
}

enum cli_exit web_serve_until_stopped(const struct cli *cli, struct web_options *options)
{
    struct mcomp *grid;
    if (cli_open(cli, SESSIONS, &grid) != MCOMP_OK)
        return CLI_FAILED;
    enum cli_exit code = serve(cli, grid, options);
    mcomp_close(grid);
    return code;
}

static enum cli_exit run_web(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct web_settings *settings = opaque;
    struct web_options options = {.write = settings->write, .plain_http = settings->plain_http, .url = settings->url};
    struct err err;
    char *certificate = NULL, *key = NULL;
    if (endpoint_parse_listen(&options.listen, settings->listen, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--listen: %s", err.text);
    if (!settings->certificate != !settings->key)
        return cli_quit(cli, CLI_USAGE, "--cert and --key belong together: give both");
    if (settings->certificate && (read_pem(settings->certificate, &certificate, &err) != MCOMP_OK ||
                                  read_pem(settings->key, &key, &err) != MCOMP_OK)) {
        free(certificate);
        return cli_fail_err(cli, &err);
    }
    options.certificate = certificate;
    options.key = key;
    options.certificate_path = settings->certificate;
    options.key_path = settings->key;
    enum cli_exit code = serve(cli, grid, &options);
    free(certificate);
    free(key);
    return code;
}

const struct command command_web = {
    .name = "web",
    .summary = "show the grid in a browser",
    .description = "Serve a page that shows the grid's memory live, with its regions, dictionaries,\n"
                   "queues, nodes and clients. Prints the address to open; without the token in it,\n"
                   "the page shows nothing.",
    .examples = "  mcomp web\n"
                "  mcomp web --write --listen 127.0.0.1:8000",
    .options = ARG_TABLE(web_option_list),
    .defaults = &web_defaults,
    .settings_bytes = sizeof(struct web_settings),
    .run_on_grid = run_web,
    .sessions = SESSIONS,
};
