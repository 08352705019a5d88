/* SPDX-License-Identifier: Apache-2.0 */
#include "core/snapshot/leader.h"

#include "base/err.h"

void leader_init(struct leader *leader, uint32_t self, uint32_t nodes, uint64_t takeover_ns, uint64_t now_ns)
{
    MC_ASSERT(nodes <= GRID_NODES_MAX && self < nodes);
    uint64_t interval_ns = takeover_ns / LEADER_PINGS;
    *leader = (struct leader){.self = self, .nodes = nodes, .leads = self == 0, .interval_ns = interval_ns > 0 ? interval_ns : 1, .ping_ns = now_ns};
}

void leader_on_heard(struct leader *leader, uint32_t node)
{
    MC_ASSERT(node < leader->nodes);
    if (node >= leader->self)
        return;
    leader->unanswered[node] = 0;
    leader->leads = false;
}

/** The first node before this one that is not silent; self: all are. */
static uint32_t followed(const struct leader *leader)
{
    uint32_t node = 0;
    while (node < leader->self && leader->unanswered[node] == LEADER_PINGS)
        node++;
    return node;
}

void leader_on_told(struct leader *leader, uint32_t node, uint32_t says)
{
    leader_on_heard(leader, node);
    if (node == followed(leader) && says < node)
        leader->unanswered[says] = LEADER_PINGS - 1; /* silent, as far as this node knows: it is asked once more */
}

bool leader_on_time(struct leader *leader, uint64_t now_ns)
{
    if (leader->self == 0 || now_ns < leader->ping_ns)
        return false;
    uint32_t first = followed(leader);
    bool alone = first == leader->self, doubt = !alone && leader->unanswered[first] > 0;
    for (uint32_t i = 0; i < leader->self; i++) {
        uint8_t *unanswered = &leader->unanswered[i];
        leader->asks[i] = alone || doubt || i == first;
        if (!leader->asks[i] || *unanswered == LEADER_PINGS)
            continue;
        (*unanswered)++;
        if (i != first && *unanswered == 1)
            *unanswered = 2; /* asked one ping later than the first, and given up with it */
    }
    leader->leads = alone;
    leader->ping_ns = now_ns + leader->interval_ns;
    return true;
}

uint64_t leader_next_ns(const struct leader *leader)
{
    return leader->self == 0 ? UINT64_MAX : leader->ping_ns;
}

uint32_t leader_node(const struct leader *leader)
{
    if (leader->leads)
        return leader->self;
    uint32_t node = followed(leader);
    return node < leader->self ? node : leader->self - 1; /* silent as the others; this node is about to find that out */
}
