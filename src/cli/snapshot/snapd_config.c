/* SPDX-License-Identifier: Apache-2.0 */
/** The configuration for commands that talk to snapshot processes. Their addresses come from mcomp.cfg, or else from a
 *  node. */
#include <stdlib.h>
#include <string.h>

#include "cli/grid_nodes.h"
#include "cli/snapshot/snapshot.h"
#include "client/conn/discover.h"
#include "client/conn/discover_snapd.h"

/** Returns true if the nodes of the connection string respond, and belong to another grid than `file`. */
static bool is_other_grid(const struct cli *cli, const struct config *file)
{
    const struct mcomp_options options = {.client_name = "mcomp/" MCOMP_VERSION,
                                          .timeout_ms = cli_timeout_ms(cli),
                                          .connect_timeout_ms = cli->url.connect_timeout_ms};
    struct config found;
    struct err err;
    char *text;
    if (cli->url.grid)
        return strcmp(cli->url.grid, file->grid) != 0;
    if (discover_config(&cli->url, &options, &text, NULL) != MCOMP_OK)
        return false;
    bool differs = config_parse_client(&found, "the grid", text, strlen(text), &err) == MCOMP_OK &&
                   strcmp(found.grid, file->grid) != 0;
    config_free(&found);
    free(text);
    return differs;
}

/** Loads the default file in place of MCOMP_URL, unless that leads to another grid. The file also works while the
 *  servers are down, with old servers, and with forwarded ports. Returns true if it was loaded. */
static bool load_file_for_variable(const struct cli *cli, struct config *config)
{
    struct err err;
    if (cli->connect != url_from_env() || config_load_client(config, config_default_path(), &err) != MCOMP_OK)
        return false;
    if (!is_other_grid(cli, config))
        return true;
    config_free(config);
    return false;
}

static enum cli_exit load_snapd_config(const struct cli *cli, struct config *config)
{
    struct mcomp_error error = {0};
    struct mcomp *grid;
    if (!cli->connect)
        return snapshot_configure(cli, config) == MCOMP_OK ? CLI_DONE : CLI_FAILED;
    if (load_file_for_variable(cli, config))
        return CLI_DONE;
    enum cli_exit code = cli_connect(cli);
    if (code != CLI_DONE)
        return code;
    if (cli_open(cli, 1, &grid) != MCOMP_OK)
        return CLI_FAILED;
    if (snapshot_configure(cli, config) != MCOMP_OK) {
        code = CLI_FAILED;
    } else if (discover_snapd_addresses(grid, config, &error) != MCOMP_OK) {
        code = cli_fail(cli, &error, false);
        config_free(config);
    }
    mcomp_close(grid);
    return code;
}

enum cli_exit snapshot_configure_snapd(const struct cli *cli, struct config *config)
{
    enum cli_exit code = load_snapd_config(cli, config);
    if (code == CLI_DONE)
        grid_nodes_update_config(cli, config);
    return code;
}
