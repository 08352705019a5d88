/* SPDX-License-Identifier: Apache-2.0 */
/** Opens a grid from a configuration file, a list of node addresses, or a connection string. */
#include <stdlib.h>

#include "client/conn/default_grid.h"
#include "client/conn/discover.h"
#include "client/conn/locator.h"

/** Opens a grid from a discovered configuration, which lists only nodes that have joined. */
static enum mcomp_status open_discovered(struct mcomp **grid, const char *text, const struct url *url,
                                         const struct mcomp_options *options, struct mcomp_error *error)
{
    enum mcomp_status status = grid_open(grid, &(struct grid_source){"the grid", text, url}, options, error);
    if (status != MCOMP_OK)
        return status;
    config_raise_node_count(&(*grid)->config, config_listed_nodes(&(*grid)->config));
    if (locator_set_seeds((*grid)->locator, url->addresses))
        return MCOMP_OK;
    mcomp_close(*grid);
    *grid = NULL;
    return error_memory(error);
}

/** Discovers and opens the grid at the URL's addresses. Values in the URL fill in options that are unset. */
static enum mcomp_status open_url(struct mcomp **grid, const struct url *url, const struct mcomp_options *options,
                                  struct mcomp_error *error)
{
    struct mcomp_options effective = options ? *options : (struct mcomp_options){0};
    char *text;
    effective.timeout_ms = effective.timeout_ms ? effective.timeout_ms : url->timeout_ms;
    effective.connect_timeout_ms =
        effective.connect_timeout_ms ? effective.connect_timeout_ms : url->connect_timeout_ms;
    effective.client_name = effective.client_name ? effective.client_name : url->client_name;
    enum mcomp_status status = discover_config(url, &effective, &text, error);
    if (status != MCOMP_OK)
        return status;
    status = open_discovered(grid, text, url, &effective, error);
    free(text);
    return status;
}

static enum mcomp_status parse_and_open(struct mcomp **grid, const char *text, const char *name,
                                        const struct mcomp_options *options, struct mcomp_error *error)
{
    struct url url;
    struct err err;
    if (url_parse(&url, text, name, &err) != MCOMP_OK)
        return error_from(error, MCOMP_NO_NODE, &err);
    enum mcomp_status status = open_url(grid, &url, options, error);
    url_free(&url);
    return status;
}

static enum mcomp_status open_default_grid(struct mcomp **grid, const struct mcomp_options *options,
                                           struct mcomp_error *error)
{
    char *text;
    enum mcomp_status status = default_grid_discover(options, &text, error);
    if (status != MCOMP_OK)
        return status;
    status = open_discovered(grid, text, &(struct url){.addresses = DEFAULT_GRID_ADDRESS}, options, error);
    free(text);
    return status;
}

enum mcomp_status mcomp_open(struct mcomp **grid, const char *config_path, const struct mcomp_options *options,
                             struct mcomp_error *error)
{
    if (!config_path && default_grid_applies())
        return open_default_grid(grid, options, error);
    if (!config_path && url_from_env())
        return parse_and_open(grid, url_from_env(), "MCOMP_URL", options, error);
    if (config_path && is_url(config_path))
        return parse_and_open(grid, config_path, "connection string", options, error);
    return grid_open(grid, &(struct grid_source){.path = config_path}, options, error);
}

enum mcomp_status mcomp_connect(struct mcomp **grid, const char *addresses, const struct mcomp_options *options,
                                struct mcomp_error *error)
{
    if (!addresses)
        return error_null(error, "the list of addresses");
    if (is_url(addresses))
        return parse_and_open(grid, addresses, "connection string", options, error);
    return open_url(grid, &(struct url){.addresses = addresses}, options, error);
}
