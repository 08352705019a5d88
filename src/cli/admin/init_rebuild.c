/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/init_rebuild.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/admin/cert_files.h"
#include "cli/admin/init_plan.h"
#include "cli/admin/node_keys.h"
#include "cli/admin/rollback.h"
#include "cli/machine/machines.h"
#include "config/addresses.h"
#include "config/edit.h"

/** Stores the hosts in `after`, which must be zeroed. */
static enum mcomp_status parse_hosts(const struct machines *before, char *const *hosts, size_t count,
                                     struct machines *after, struct err *err)
{
    if (count != before->count) {
        (void)err_set(err, MCOMP_INVALID_ARGUMENT, "--rebuild needs one host for each of the grid's machines:");
        for (uint32_t i = 0; i < before->count; i++) {
            err_append(err, i ? ", " : " ");
            err_append(err, before->host[i]);
        }
        return MCOMP_INVALID_ARGUMENT;
    }
    for (size_t i = 0; i < count; i++) {
        struct config_endpoint address;
        if (init_parse_host(&address, hosts[i], err) != MCOMP_OK)
            return err->code;
        if (address.port)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "--rebuild keeps the grid's ports: omit that of %s",
                           address.text);
        if (machines_find(after, address.host) != NO_MACHINE)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "%s would replace two machines: name each host once",
                           address.host);
        memcpy(after->host[after->count++], address.host, sizeof address.host);
    }
    return MCOMP_OK;
}

enum mcomp_status init_rebuild_move_machines(const struct config *old, char *const *hosts, size_t count, char **text,
                                             struct err *err)
{
    struct {
        struct machines before, after;
    } *machines = calloc(1, sizeof *machines);
    if (!machines)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    machines_from_config(&machines->before, old);
    enum mcomp_status code = parse_hosts(&machines->before, hosts, count, &machines->after, err);
    for (uint32_t i = 0; code == MCOMP_OK && i < machines->before.nodes * CONFIG_PROCESSES; i++) {
        uint32_t node = i / CONFIG_PROCESSES;
        enum config_process process = i % CONFIG_PROCESSES;
        uint16_t port = config_endpoint_of(&old->node[node], process)->port;
        char address[CONFIG_HOST_BYTES + sizeof "[]:65535"];
        if (!port)
            continue;
        const char *host = machines->after.host[machines->before.of[node][process >= CONFIG_SECOND]];
        snprintf(address, sizeof address, strchr(host, ':') ? "[%s]:%u" : "%s:%u", host, port);
        if (!config_edit_set(text, "node", node, config_address_keys[process], address))
            code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    free(machines);
    if (code == MCOMP_OK && !rollback_count_change(text))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return code;
}

enum mcomp_status init_rebuild_replace_keys(const struct config *old, const struct config *moved, char **text,
                                            struct err *err)
{
    struct issuer *issuer = NULL;
    struct cert_paths paths;
    uint32_t revoked;
    if (!old->security.on)
        return MCOMP_OK;
    if (cert_files_ca_paths(old, &paths, err) != MCOMP_OK ||
        issuer_open(&issuer, paths.cert, paths.key, err) != MCOMP_OK) {
        err_append(err, ". Put the grid's tls directory back, or edit the addresses and omit --rebuild and the hosts");
        return err->code;
    }
    enum mcomp_status code = MCOMP_OK;
    for (uint32_t node = 0; code == MCOMP_OK && node < config_listed_nodes(old); node++) {
        code = cert_files_identity_paths(old, &(struct identity){.role = IDENTITY_NODE, .node = node}, &paths, err);
        if (code == MCOMP_OK && access(paths.cert, F_OK) == 0) /* init_export() issues missing ones */
            code = node_keys_replace(issuer, old, moved, node, err);
    }
    issuer_close(issuer);
    return code == MCOMP_OK ? node_keys_revoke(old, false, text, &revoked, err) : code;
}
