/* SPDX-License-Identifier: Apache-2.0 */
/** The reasons for which a grid is not healthy. */
#ifndef CLI_MACHINE_CAUSE_H
#define CLI_MACHINE_CAUSE_H

#include "base/err.h"
#include "base/limits.h"

struct node_set {
    bool has[GRID_NODES_MAX];
};

/** Causes are reported in this order. An earlier kind can explain a later one. */
enum cause_kind {
    CAUSE_CERTIFICATE_EXPIRED,
    CAUSE_CERTIFICATE_REVOKED,
    CAUSE_JOURNALS_DIFFER,
    CAUSE_GRID_DOWN,
    CAUSE_MACHINE_DOWN,
    CAUSE_DISK_FULL,
    CAUSE_DISK_HUNG,
    CAUSE_DISK_FAILED,
    CAUSE_PROCESS_DOWN,
    CAUSE_CONNECTIONS_FULL,
    CAUSE_CLIENT_ADDRESSES,
    CAUSE_SERVER_ADDRESSES,
    CAUSE_DNS_FAILED,
    CAUSE_LINK_DOWN,
    CAUSE_NODE_UNAVAILABLE,
    CAUSE_COPIES_DIFFER,
    CAUSE_RIGHTS_DIFFER,
    CAUSE_CONFIG_FILE,
    CAUSE_CERTIFICATE_FILE,
    CAUSE_MEMORY_DELETED,
    CAUSE_GRID_FULL,
    CAUSE_DISK_SLOW,
    CAUSE_COUNCIL,
    CAUSE_ONE_COPY,
    CAUSE_SNAPSHOT_LINK_DOWN,
    CAUSE_SNAPSHOTS,
    CAUSE_MEMORY_LOW,
    CAUSE_CERTIFICATE_EXPIRING,
    CAUSE_KINDS
};

/* Sets of kinds. */
#define CAUSED_BY(kind) (1u << (kind))
#define CAUSED_BY_DISK (CAUSED_BY(CAUSE_DISK_FULL) | CAUSED_BY(CAUSE_DISK_HUNG) | CAUSED_BY(CAUSE_DISK_FAILED))
#define CAUSED_BY_NETWORK (CAUSED_BY(CAUSE_DNS_FAILED) | CAUSED_BY(CAUSE_LINK_DOWN))
#define CAUSED_BY_FILE (CAUSED_BY(CAUSE_CONFIG_FILE) | CAUSED_BY(CAUSE_CERTIFICATE_FILE))
#define CAUSED_BY_MEMORY (CAUSED_BY(CAUSE_GRID_FULL) | CAUSED_BY(CAUSE_MEMORY_LOW))
#define CAUSED_BY_MACHINE                                                                                    \
    (CAUSED_BY(CAUSE_CERTIFICATE_EXPIRED) | CAUSED_BY(CAUSE_GRID_DOWN) | CAUSED_BY(CAUSE_CLIENT_ADDRESSES) | \
     CAUSED_BY(CAUSE_MACHINE_DOWN) | CAUSED_BY(CAUSE_CERTIFICATE_REVOKED) | CAUSED_BY(CAUSE_JOURNALS_DIFFER))
#define CAUSED_BY_OUTAGE                                                                      \
    (CAUSED_BY_MACHINE | CAUSED_BY_DISK | CAUSED_BY_NETWORK | CAUSED_BY(CAUSE_PROCESS_DOWN) | \
     CAUSED_BY(CAUSE_CONNECTIONS_FULL))

#define CAUSES_MAX 64u

struct cause {
    enum cause_kind kind;
    const char *name;      /* The kind in JSON. */
    const char *check;     /* Its check in `mcomp doctor`, or NULL if that has more detailed findings of its own. */
    const char *host;      /* NULL unless it is about one machine. */
    struct node_set nodes; /* The nodes that it affects. */
    bool degrades;         /* It makes the grid degraded, or worse. */
    bool is_latent;        /* `mcomp doctor` reports it only together with a consequence. */
    char text[ERR_TEXT_BYTES], remedy[ERR_TEXT_BYTES];
};

struct causes {
    uint32_t count;
    struct cause item[CAUSES_MAX];
};

/** Returns the first cause of one of these kinds that affects the node, or NULL. UINT32_MAX stands for any node. */
static inline const struct cause *causes_find(const struct causes *causes, unsigned kinds, uint32_t node)
{
    for (const struct cause *cause = causes->item; cause < causes->item + causes->count; cause++)
        if ((kinds & CAUSED_BY(cause->kind)) && (node >= GRID_NODES_MAX || cause->nodes.has[node]))
            return cause;
    return NULL;
}

#endif
