/* SPDX-License-Identifier: Apache-2.0 */
/** The state of mcomp doctor. query.c collects it, and cmd_doctor.c checks it. */
#ifndef CLI_DOCTOR_DOCTOR_H
#define CLI_DOCTOR_DOCTOR_H

#include "cli/admin/disks_check.h"
#include "cli/inspect/findings.h"
#include "cli/inspect/growth.h"
#include "cli/machine/health.h"
#include "cli/machine/view.h"
#include "mcomp_look.h"
#include "mcomp_recover.h"
#include "snapclient/exchange.h"

#define ALL_LINKS_NODES 16u /* Up to this many nodes, each probes all others. */

struct doctor {
    const struct cli *cli;
    const struct config *config;
    struct mcomp *grid;
    bool all_links; /* Each node probes all others, however many there are. */
    struct findings findings;
    char advice[ERR_TEXT_BYTES];       /* The result of advise(). */
    struct checked_process *processes; /* Owned. One for each node, then one for each responding standby. */
    struct grid_view *view;            /* Owned. */
    struct node_growth *growth;        /* Owned. GRID_NODES_MAX elements. */
    struct disks_report *disks;        /* Owned. One for each node. */
    struct mcomp_error snapd_error;    /* Set if the nodes did not report their snapshot processes. */
};

/** What the process that serves a node, or a standby, has reported. */
struct checked_process {
    const struct doctor *doctor;
    uint32_t node;
    char name[PROCESS_NAME_BYTES];
    enum mcomp_status status;
    struct mcomp_error error;
    struct mcomp_diagnosis diagnosis;
    bool has_recovery; /* Version 0.1 does not report its recovery state. */
    struct mcomp_recovery recovery;
    struct mcomp_error recovery_error; /* Set unless has_recovery. */
    struct mcomp_security security;
    struct mcomp_copy_state copy; /* Zero with copies = 1, or if unknown. */
    struct mcomp_journal journal; /* Zero without a journal, or if unknown. */
    char journal_warning[256];    /* About the journal's file system, or empty. */
    char server[64];              /* The program and its version, or empty if unknown. */
    uint64_t oplog_dropped;       /* Lines missing from the operation log. */
    uint64_t delay_ns;            /* The server's longest recent wait for a CPU. */
    enum mcomp_restore_state restore_state;
    uint64_t request_ns, response_ns; /* When the diagnosis was requested and received, since 1970. */
    exchange_response *round;         /* Owned. The status of the snapshot process, or NULL. */
    char snapshot_problem[ERR_TEXT_BYTES];
    bool is_snapshot_denied; /* snapshot_problem is about the user's rights. */
    /* The codes for `error`, copy.text and snapshot_problem. */
    enum reason error_reason, copy_reason, snapshot_reason;
};

static inline bool is_down(const struct checked_process *process)
{
    return process->status == MCOMP_UNAVAILABLE || process->status == MCOMP_DEADLINE_EXCEEDED;
}

static inline bool is_denied(const struct checked_process *process)
{
    return process->status == MCOMP_PERMISSION_DENIED;
}

/** Returns true if a probe has failed although the peer's server is up. */
static inline bool is_broken_link(const struct mcomp_peer_state *peer, const struct checked_process *processes,
                                  uint32_t count)
{
    return !peer->round_trip_ns && peer->node < count && !is_down(&processes[peer->node]);
}

/** Queries all nodes in parallel, fills the first entries of doctor->processes, and returns their number. */
uint32_t doctor_query_nodes(struct doctor *doctor);

/** Refreshes doctor->view, and appends the responding standbys to the `count` processes. Returns the new total. */
uint32_t doctor_query_standbys(struct doctor *doctor, uint32_t count);

#endif
