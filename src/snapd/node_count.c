/* SPDX-License-Identifier: Apache-2.0 */
/* A snapshot process does not take part in adding a node. It follows the count that its server stores in the
 * segment. */
#include <inttypes.h>

#include "base/lock_guard.h"
#include "base/minmax.h"
#include "net/daemon/added_nodes.h"
#include "net/daemon/rights.h"
#include "snapd/snapd.h"

/** Loads the addresses of the nodes that have joined since the last call. */
static enum mcomp_status raise_count(const struct snapd *snapd, uint32_t count, struct err *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    LOCK_GUARD(&lock);
    if (count <= config_node_count(snapd->config))
        return MCOMP_OK;
    if (added_nodes_load(snapd->config, snapd->node, count, err) != MCOMP_OK)
        return err->code;
    config_raise_node_count(snapd->config, count);
    (void)rights_reload();
    return MCOMP_OK;
}

enum mcomp_status snapd_follow_node_count(const struct snapd *snapd, uint32_t *count, struct err *err)
{
    const struct config *config = snapd->config;
    struct segment_found found;
    /* without a segment, this node refuses every round anyway */
    (void)!segment_find(config->grid, snapd_memory(snapd), &found, NULL);
    *count = MAX(found.node_count, config->nodes);
    if (snapd->node >= *count)
        return err_set(err, MCOMP_UNAVAILABLE,
                       "node %" PRIu32 " has not joined the grid yet, or its server has not started", snapd->node);
    return raise_count(snapd, *count, err);
}
