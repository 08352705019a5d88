/* SPDX-License-Identifier: Apache-2.0 */
/** The ways to say which grid: a file, addresses of nodes, or a connection string. */
#include <stdlib.h>

#include "client/conn/discover.h"

/** Ask the nodes at these addresses, and open the grid that they belong to. What options leave out, url may say. */
static enum mcomp_status open_url(struct mcomp **grid, const struct url *url, const struct mcomp_options *options, struct mcomp_error *error)
{
    struct mcomp_options own = options ? *options : (struct mcomp_options){0};
    char *text;
    own.timeout_ms = own.timeout_ms ? own.timeout_ms : url->timeout_ms;
    own.connect_timeout_ms = own.connect_timeout_ms ? own.connect_timeout_ms : url->connect_timeout_ms;
    own.client_name = own.client_name ? own.client_name : url->client_name;
    enum mcomp_status status = discover(url, &own, &text, error);
    if (status != MCOMP_OK)
        return status;
    status = grid_open(grid, &(struct grid_source){"the grid", text, url}, &own, error);
    free(text);
    return status;
}

static enum mcomp_status parse_and_open(struct mcomp **grid, const char *text, const char *name, const struct mcomp_options *options,
                                        struct mcomp_error *error)
{
    struct url url;
    struct err err;
    if (url_parse(&url, text, name, &err) != MCOMP_OK)
        return error_from(error, MCOMP_NO_NODE, &err);
    enum mcomp_status status = open_url(grid, &url, options, error);
    url_free(&url);
    return status;
}

enum mcomp_status mcomp_open(struct mcomp **grid, const char *config_path, const struct mcomp_options *options, struct mcomp_error *error)
{
    if (!config_path && url_variable())
        return parse_and_open(grid, url_variable(), "MCOMP_URL", options, error);
    if (config_path && url_is(config_path))
        return parse_and_open(grid, config_path, "connection string", options, error);
    return grid_open(grid, &(struct grid_source){.path = config_path}, options, error);
}

enum mcomp_status mcomp_connect(struct mcomp **grid, const char *addresses, const struct mcomp_options *options, struct mcomp_error *error)
{
    if (url_is(addresses))
        return parse_and_open(grid, addresses, "connection string", options, error);
    return open_url(grid, &(struct url){.addresses = addresses}, options, error);
}
