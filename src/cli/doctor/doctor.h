/* SPDX-License-Identifier: Apache-2.0 */
/** The state of mcomp doctor. query.c collects it, and cmd_doctor.c checks it. */
#ifndef CLI_DOCTOR_DOCTOR_H
#define CLI_DOCTOR_DOCTOR_H

#include "cli/inspect/findings.h"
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
    bool compares;  /* The nodes compare their copies first. */
    struct findings findings;
    char advice[ERR_TEXT_BYTES];       /* The result of advise(). */
    struct checked_process *processes; /* Owned. One for each node, then one for each responding standby. */
    struct grid_view *view;            /* Owned. */
    struct mcomp_error snapd_error;    /* Set if the nodes did not report their snapshot processes. */
};

/** The survey's entry for the process that serves a node, or for a standby, and what only the doctor asks it. */
struct checked_process {
    const struct doctor *doctor;
    const struct process_state *state; /* Zero if no process serves the node. */
    uint32_t node;
    bool is_second;
    char name[PROCESS_NAME_BYTES];
    enum mcomp_status status; /* Of the diagnosis. UNIMPLEMENTED if a standby is not ready for one. */
    struct mcomp_error error;
    struct mcomp_diagnosis diagnosis;
    bool has_recovery;
    struct mcomp_recovery recovery;
    struct mcomp_error recovery_error; /* Set unless has_recovery. */
    uint64_t request_ns, response_ns;  /* When the diagnosis was requested and received, since 1970. */
    exchange_response *round;          /* Owned. The status of the snapshot process, or NULL. */
    char snapshot_problem[ERR_TEXT_BYTES];
    bool is_snapshot_denied;                   /* snapshot_problem is about the user's rights. */
    enum reason error_reason, snapshot_reason; /* The codes for `error` and snapshot_problem. */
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

/** Refreshes doctor->view, and fills doctor->processes. Returns their number, of which the first *count are those of
 *  the nodes. */
uint32_t doctor_query(struct doctor *doctor, uint32_t *count);

#endif
