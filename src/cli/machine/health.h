/* SPDX-License-Identifier: Apache-2.0 */
/** The contents of a view, and the assessment of a grid's health from what its processes have reported. */
#ifndef CLI_MACHINE_HEALTH_H
#define CLI_MACHINE_HEALTH_H

#include "cli/admin/processes.h"
#include "cli/machine/machines.h"

#define RELOAD_FILE_TEXT "reload it ('systemctl reload mcomp', 'mcomp run --signal reload' or SIGHUP)"
#define RELOAD_ADDRESSES_TEXT RELOAD_FILE_TEXT "; new addresses need no restart"

#define ROLLOUT_PAUSE_MS 60000u /* Rights may differ between machines for this long after the last change. */

#define UNTESTED_TEXT "some servers do not test their disks and links"

enum health { HEALTH_HEALTHY, HEALTH_UNKNOWN, HEALTH_WARNING, HEALTH_DEGRADED, HEALTH_DOWN };

struct machine_state {
    struct node_set nodes, serves, copies; /* Joined nodes that have a process here, their primary, or their backup. */
    uint32_t processes, responding, silent;
    const struct process_state *disk; /* The process with the least free disk space, or NULL. */
    const char *version;              /* The oldest one, or NULL. */
    const char *problem;              /* Its first cause in a few words, or NULL. */
    uint8_t link[MACHINES_MAX];       /* By machine: the worst link_state to a server that responds to this client. */
};

static inline bool machine_is_down(const struct machine_state *machine)
{
    return machine->processes > 0 && machine->silent == machine->processes;
}

struct grid_view {
    const struct config *config;
    struct mcomp *grid;
    struct process_survey survey;
    struct machines machines;
    bool has_server_hosts;                  /* `machines` is from a server, and not from this client's addresses. */
    bool is_elsewhere[MACHINES_MAX];        /* By process: this client has tried another host than the servers name. */
    bool has_other_addresses[MACHINES_MAX]; /* By process: it differs from this client and from other processes. */
    bool has_memory;
    uint64_t free_bytes[GRID_NODES_MAX];
    char snapshot_error[ERR_TEXT_BYTES]; /* Why snapshots fail, or empty. */
    enum reason snapshot_reason;         /* The code for snapshot_error. */
    char outside_advice[ERR_TEXT_BYTES]; /* Empty unless the servers respond only at their outside addresses. */
    uint32_t snapshot_leader;            /* MCOMP_NO_NODE if unknown. */

    /* Set by health_assess(): */
    struct machine_state machine[MACHINES_MAX];
    struct causes causes;
    enum health health;
    bool is_redacted; /* The user lacks the right to monitor, so can_lose_machine is unknown. */
    bool is_untested; /* No weakness is known, but some servers have no probes, so can_lose_machine is unknown. */
    bool can_lose_machine;
    char sentence[3 * ERR_TEXT_BYTES];
};

/** Derives the machines' states, the causes and the health. No I/O. */
void health_assess(struct grid_view *view);

#endif
