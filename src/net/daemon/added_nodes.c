/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/added_nodes.h"

#include <inttypes.h>
#include <string.h>
#include <sys/stat.h>

#include "config/addresses.h"
#include "config/file_status.h"

/** Loads the file into *fresh, and checks that it lists at least `count` nodes of the running grid. The caller frees
 *  *fresh in any case. */
static enum mcomp_status reread(struct config *fresh, const struct config *config, uint32_t self, uint32_t count,
                                struct err *err)
{
    struct stat info;
    *fresh = (struct config){0};
    if (config_stat(config->path, &info) && !S_ISREG(info.st_mode)) /* a pipe would block */
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "node %" PRIu32 " cannot reread %s, which is not a regular file: restart it with one", self,
                       config->path);
    if (config_load(fresh, config->path, NULL, err) != MCOMP_OK)
        return err_wrap(err, err->code, "node %" PRIu32 " cannot use its configuration", self);
    if (strcmp(fresh->grid, config->grid) != 0 || fresh->segment_size != config->segment_size ||
        fresh->nodes != config->nodes || fresh->copies != config->copies)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "node %" PRIu32
                       " finds another grid, segment_size, nodes or copies in %s than it runs with: change "
                       "them back, and only append added_node sections",
                       self, config->path);
    if (config_listed_nodes(fresh) < count)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "node %" PRIu32 " has no added_node %" PRIu32 " in %s: copy the new file there", self,
                       config_listed_nodes(fresh), config->path);
    return MCOMP_OK;
}

enum mcomp_status added_nodes_read(const struct config *config, uint32_t self, uint32_t number,
                                   struct config_node *addresses, struct err *err)
{
    struct config fresh;
    enum mcomp_status code = reread(&fresh, config, self, number + 1, err);
    if (code == MCOMP_OK)
        *addresses = fresh.node[number];
    config_free(&fresh);
    return code;
}

enum mcomp_status added_nodes_load(const struct config *config, uint32_t self, uint32_t count, struct err *err)
{
    struct config fresh;
    enum mcomp_status code = reread(&fresh, config, self, count, err);
    for (uint32_t node = config_node_count(config); code == MCOMP_OK && node < count; node++)
        if (node != self)
            config_set_added_node(config, node, &fresh.node[node]);
    if (code == MCOMP_OK && !config_reload_addresses(config, &fresh))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the nodes' addresses");
    config_free(&fresh);
    return code;
}
