/* SPDX-License-Identifier: Apache-2.0 */
/** Selects the grid for a command from --config, --connect, MCOMP_URL, the default files or the default address, in
 *  that order. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/time_units.h"
#include "cli/admin/cert_files.h"
#include "cli/cli.h"
#include "client/conn/default_grid.h"
#include "client/conn/discover.h"
#include "client/regions/directory_access.h"
#include "config/config.h"
#include "config/endpoint.h"
#include "net/tls/files.h"

#define DISCOVERED_PATH "the grid" /* Pseudo-path of the configuration fetched from the nodes. */

enum cli_exit cli_refuse_connect(const struct cli *cli)
{
    return cli_quit(cli, CLI_USAGE, "--connect: this command needs the file mcomp.cfg: name it with --config");
}

/** Exports the URL's certificate paths, so that every handle that this process opens uses them. */
static bool set_certificates(const struct url *url)
{
    return (!url->ca || setenv("MCOMP_CA", url->ca, 1) == 0) &&
           (!url->cert || setenv("MCOMP_CERT", url->cert, 1) == 0) &&
           (!url->key || setenv("MCOMP_KEY", url->key, 1) == 0);
}

static enum cli_exit apply_url(struct cli *cli, const char *name)
{
    struct err err;
    if (url_parse(&cli->url, cli->connect, name, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "%s", err.text);
    if (!set_certificates(&cli->url))
        return cli_quit(cli, CLI_FAILED, "out of memory");
    if (cli->timeout_ns == UINT64_MAX && cli->url.timeout_ms)
        cli->timeout_ns = cli->url.timeout_ms * NS_PER_MS;
    return CLI_DONE;
}

enum cli_exit cli_choose_grid(struct cli *cli, bool wants_file)
{
    const char *variable = cli->connect || cli->config_path ? NULL : url_from_env();
    tls_files_set_fallback(cert_files_find_node_certificate);
    if (cli->config_path && !cli->connect && is_url(cli->config_path)) {
        cli->connect = cli->config_path;
        cli->config_path = NULL;
    }
    if (cli->connect && cli->config_path)
        return cli_quit(cli, CLI_USAGE, "--connect is for a grid without --config: leave one of them out");
    if (cli->connect && wants_file)
        return cli_refuse_connect(cli);
    if (variable && wants_file)
        cli->config_path = config_default_path(); /* Name the file explicitly, or the library would use MCOMP_URL. */
    else if (variable)
        cli->connect = variable;
    cli->is_default_grid = !cli->connect && !cli->config_path && !wants_file && default_grid_applies();
    if (cli->is_default_grid)
        cli->connect = DEFAULT_GRID_ADDRESS;
    if (!cli->connect)
        return CLI_DONE;
    cli->config_path = DISCOVERED_PATH;
    cli->url.addresses = cli->connect;
    return variable || is_url(cli->connect) ? apply_url(cli, variable ? "MCOMP_URL" : "connection string") : CLI_DONE;
}

static enum mcomp_status discover(const struct cli *cli, char **text, struct mcomp_error *error)
{
    const struct mcomp_options options = {.client_name = "mcomp/" MCOMP_VERSION,
                                          .timeout_ms = cli_timeout_ms(cli),
                                          .connect_timeout_ms = cli->url.connect_timeout_ms};
    return cli->is_default_grid ? default_grid_discover(&options, text, error)
                                : discover_config(&cli->url, &options, text, error);
}

static enum mcomp_status learn_config(const struct cli *cli, struct mcomp_error *error)
{
    static bool connected;
    struct err err;
    char *text;
    if (!cli->connect || connected)
        return MCOMP_OK;
    const enum mcomp_status status = discover(cli, &text, error);
    if (status != MCOMP_OK)
        return status;
    connected = config_keep(DISCOVERED_PATH, text, &err) == MCOMP_OK;
    free(text);
    return connected ? MCOMP_OK : region_set_error(&(struct region_call){.error = error}, &err);
}

enum cli_exit cli_connect(const struct cli *cli)
{
    struct mcomp_error error = {0};
    return learn_config(cli, &error) == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
}

bool cli_try_connect(const struct cli *cli)
{
    return learn_config(cli, &(struct mcomp_error){0}) == MCOMP_OK;
}

static const char *canonical_host(const struct config_endpoint *address)
{
    return strcmp(address->host, "localhost") == 0 ? "127.0.0.1" : address->host;
}

static bool is_same_address(const struct config_endpoint *a, const struct config_endpoint *b)
{
    return a->port == b->port && strcmp(canonical_host(a), canonical_host(b)) == 0;
}

static bool lists_server(const struct config *file, const struct config_endpoint *address)
{
    for (uint32_t i = 0; i < config_listed_nodes(file); i++)
        if (is_same_address(address, &file->node[i].address) || is_same_address(address, &file->node[i].second_address))
            return true;
    return false;
}

static bool lists_all_servers(const struct config *file, const char *addresses)
{
    struct config_endpoint address;
    char text[sizeof address.text];
    for (const char *at = addresses; *at; at += strspn(at, ",")) {
        size_t bytes = strcspn(at, ",");
        snprintf(text, sizeof text, "%.*s", (int)bytes, at);
        if (endpoint_parse(&address, text, NULL) != MCOMP_OK || !lists_server(file, &address))
            return false;
        at += bytes;
    }
    return true;
}

/** Returns true if the connection string, or a node that responds there, names a grid other than `file`. */
static bool has_other_name(const struct cli *cli, const struct config *file)
{
    struct config found;
    struct err err;
    char *text;
    if (cli->url.grid)
        return strcmp(cli->url.grid, file->grid) != 0;
    if (discover(cli, &text, NULL) != MCOMP_OK)
        return false;
    bool differs = config_parse_client(&found, DISCOVERED_PATH, text, strlen(text), &err) == MCOMP_OK &&
                   strcmp(found.grid, file->grid) != 0;
    config_free(&found);
    free(text);
    return differs;
}

bool cli_load_matching_file(const struct cli *cli, struct config *file)
{
    struct err err;
    if (!cli->connect || cli->connect != url_from_env() ||
        config_load_client(file, config_default_path(), &err) != MCOMP_OK)
        return false;
    /* The name alone proves nothing: grids that come from one template share it. */
    if (lists_all_servers(file, cli->url.addresses) && !has_other_name(cli, file))
        return true;
    config_free(file);
    return false;
}
