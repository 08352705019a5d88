/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/outside_advice.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "config/addresses.h"
#include "net/link/resolver.h"

#define PROBE_TIMEOUT_MS 300u
#define PROBED_NODES 3u
#define PROBED_ADDRESSES 4u /* How many addresses of a host name are tried. */

static bool accepts_connections(const struct config_endpoint *endpoint)
{
    const struct blocking_limit limit = {clock_mono_ns() + PROBE_TIMEOUT_MS * NS_PER_MS, -1};
    struct sockaddr_storage address[PROBED_ADDRESSES];
    socklen_t bytes[PROBED_ADDRESSES];
    struct err ignored;
    size_t count = 0;
    bool is_accepted = false;
    if (resolver_wait(endpoint, limit, address, bytes, PROBED_ADDRESSES, &count, &ignored) != MCOMP_OK)
        return false;
    for (size_t i = 0; i < count && !is_accepted; i++) {
        struct channel channel = channel_plain(-1);
        is_accepted = connector_start(&channel, &address[i], bytes[i], &ignored) == MCOMP_OK &&
                      blocking_finish_connect(&channel, NULL, CHANNEL_ANY_NODE, limit, &ignored) == MCOMP_OK;
        channel_close(&channel);
    }
    return is_accepted;
}

bool outside_advice_find(const struct config *config, char advice[ERR_TEXT_BYTES])
{
    const bool needs_ca = config->security.on && !getenv("MCOMP_CA");
    for (uint32_t node = 0; node < MIN(config->nodes, PROBED_NODES); node++) {
        const struct config_node *outside = config_outside_addresses(config, node);
        if (!outside || accepts_connections(&config_addresses(config, node)->address))
            return false;
        if (!accepts_connections(&outside->address))
            continue;
        snprintf(advice, ERR_TEXT_BYTES,
                 "to connect from outside the grid's network, set MCOMP_URL=mcomp://%.200s%s%.200s",
                 outside->address.text, needs_ca ? " and MCOMP_CA=" : "", needs_ca ? config->security.ca : "");
        return true;
    }
    return false;
}

void outside_advice_print(const struct cli *cli)
{
    char advice[ERR_TEXT_BYTES];
    struct config config;
    struct err ignored;
    if (cli->connect || config_load_client(&config, cli->config_path, &ignored) != MCOMP_OK)
        return;
    if (outside_advice_find(&config, advice))
        cli_message(cli, "%s", advice);
    config_free(&config);
}
