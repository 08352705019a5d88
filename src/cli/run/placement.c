/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/run/placement.h"

#include <string.h>
#include <strings.h>

#include "base/text.h"
#include "config/endpoint.h"
#include "config/own_address.h"

static bool matches_host(const struct config_endpoint *address, const char *host)
{
    size_t bytes = strlen(host);
    bool is_ipv4 = host[strspn(host, "0123456789.")] == '\0';
    return strncasecmp(address->host, host, bytes) == 0 &&
           (address->host[bytes] == '\0' || (address->host[bytes] == '.' && !is_ipv4));
}

void placement_update(struct placement *placement, const struct config *config, const char *host)
{
    for (uint32_t i = 0; i < DAEMONS_MAX; i++) {
        const struct config_endpoint *address = process_get_address(config, process_get_daemon(i));
        bool is_own;
        if (!address || host)
            placement->is_local[i] = address && matches_host(address, host);
        else if (config_check_own_address(address, &is_own))
            placement->is_local[i] = is_own;
    }
}

void placement_check_isolation(struct placement *placement, const struct config *config)
{
    const struct config_endpoint *own = NULL, *other = NULL;
    for (uint32_t i = 0; i < DAEMONS_MAX; i++) {
        const struct config_endpoint *address = process_get_address(config, process_get_daemon(i));
        if (address && !endpoint_is_loopback(address))
            *(placement->is_local[i] ? &own : &other) = address;
    }
    placement->is_isolated = own && other && config_resolves_to_loopback(own) && !config_resolves_to_loopback(other);
}

bool placement_is_empty(const struct placement *placement)
{
    for (uint32_t i = 0; i < DAEMONS_MAX; i++)
        if (placement->is_local[i])
            return false;
    return true;
}

enum mcomp_status placement_explain_empty(const char *config_path, const char *host, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    if (host)
        return err_set(err, MCOMP_NOT_FOUND,
                       "no address in %s has the host %s: add its node, or correct --host or MCOMP_HOST", config_path,
                       text_quote(host, quoted));
    return err_set(err, MCOMP_NOT_FOUND,
                   "no address in %s belongs to this machine: add its node, or name its host with --host or MCOMP_HOST",
                   config_path);
}
