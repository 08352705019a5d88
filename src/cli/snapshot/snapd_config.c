/* SPDX-License-Identifier: Apache-2.0 */
/** The configuration for commands that talk to snapshot processes. Their addresses come from mcomp.cfg, or else from a
 *  node. */
#include <string.h>

#include "cli/grid_nodes.h"
#include "cli/snapshot/snapshot.h"
#include "client/conn/identify.h"
#include "client/conn/discover_snapd.h"
#include "config/endpoint.h"

/** Fails if the grid is reached through a forwarded port, and another server is at the address that it reports for
 *  itself. The snapshot addresses that it reports would then lead to that server's grid. */
static enum cli_exit check_reported_addresses(const struct cli *cli, const struct mcomp *grid,
                                              const struct config *config)
{
    const struct identify_query query = {.grid = grid, .cancel_fd = -1};
    struct identified_process chosen, other;
    struct err err;
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        const struct config_node *node = &config->node[i];
        bool may_be_forwarded =
            strstr(cli->url.addresses, node->address.text) &&
            (endpoint_is_loopback(&node->address) || strcmp(node->address.host, node->snapshot_address.host) != 0);
        if (!may_be_forwarded || !identify_process(&query, &node->address, &chosen))
            continue;
        if (strcmp(node->address.text, chosen.own_address.text) == 0 ||
            !identify_process(&query, &chosen.own_address, &other) || other.segment_id == chosen.segment_id)
            break;
        (void)err_set(&err, MCOMP_FAILED_PRECONDITION,
                      "the node at %s calls itself %s, which is another grid from here: forward its snapshot port too, "
                      "and name both ports in a file for --config",
                      node->address.text, chosen.own_address.text);
        return cli_fail_err(cli, &err);
    }
    return CLI_DONE;
}

static enum cli_exit load_snapd_config(const struct cli *cli, struct config *config)
{
    struct mcomp_error error = {0};
    struct mcomp *grid;
    if (!cli->connect)
        return snapshot_configure(cli, config) == MCOMP_OK ? CLI_DONE : CLI_FAILED;
    /* A file also works while the servers are down, and with forwarded ports. */
    if (cli_load_matching_file(cli, config))
        return CLI_DONE;
    enum cli_exit code = cli_connect(cli);
    if (code != CLI_DONE)
        return code;
    if (cli_open(cli, 1, &grid) != MCOMP_OK)
        return CLI_FAILED;
    if (snapshot_configure(cli, config) != MCOMP_OK)
        code = CLI_FAILED;
    else if (discover_snapd_addresses(grid, config, &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    else
        code = check_reported_addresses(cli, grid, config);
    if (code != CLI_DONE)
        config_free(config);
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

bool snapshot_try_configure_snapd(const struct cli *cli, struct config *config)
{
    struct mcomp_error ignored;
    struct mcomp *grid = NULL;
    struct err err;
    if (cli_load_matching_file(cli, config))
        return true;
    if (!cli_try_connect(cli) || config_load_client(config, cli->config_path, &err) != MCOMP_OK)
        return false;
    const bool has_addresses = !cli->connect || (cli_open(cli, 1, &grid) == MCOMP_OK &&
                                                 discover_snapd_addresses(grid, config, &ignored) == MCOMP_OK);
    mcomp_close(grid);
    if (!has_addresses)
        config_free(config);
    return has_addresses;
}
