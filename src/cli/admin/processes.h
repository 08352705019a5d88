/* SPDX-License-Identifier: Apache-2.0 */
/** The survey of a grid: one status response from each server process, including those that do not serve their node.
 *  `status`, `doctor`, `copies` and the health all read it. */
#ifndef CLI_ADMIN_PROCESSES_H
#define CLI_ADMIN_PROCESSES_H

#include <jansson.h>

#include "base/time_units.h"
#include "cli/inspect/findings.h"
#include "cli/inspect/growth.h"
#include "cli/machine/runner.h"
#include "mcomp_look.h"

#define PROCESS_NAME_BYTES 40u
#define EXPIRY_WARNING_S (UINT64_C(30) * S_PER_DAY)
#define RENEW_CA_TEXT "run 'mcomp cert renew ca', copy ca.crt to all machines, and send the servers SIGHUP"

enum link_state { LINK_WORKS, LINK_STALLED, LINK_UNTRUSTED, LINK_UNREACHABLE, LINK_UNRESOLVED };

/** A process's CopyComparison (mcomp.proto). */
struct copy_comparison {
    enum {
        COMPARISON_UNREPORTED, /* The process is too old, has one copy, or does not tell this user. */
        COMPARISON_NO_BACKUP,
        COMPARISON_UNSUPPORTED,
        COMPARISON_PENDING,
        COMPARISON_EQUAL,
        COMPARISON_DIFFERENT
    } state;
    uint64_t age_ms, differing_bytes, first_address, found_ns;
};

/** What one process has reported. Zero if it was not queried. */
struct process_state {
    bool has_responded;
    struct mcomp_error error; /* Set if it was queried and has not responded. */
    enum reason error_reason, role_reason, council_reason, journal_reason, disk_reason; /* The codes for the texts. */
    bool is_serving, is_state_unsafe;
    struct mcomp_node_status status;
    struct mcomp_security security;
    struct mcomp_copy_state copy;
    struct copy_comparison comparison;
    struct mcomp_journal journal;
    struct mcomp_disks disks;
    struct node_growth growth;
    bool uses_added_nodes;    /* migration = "full" */
    uint64_t ca_end_s;        /* 0 if unknown. */
    uint32_t council_members; /* 0 if there is no council. */
    char council_problem[ERR_TEXT_BYTES];
    char role_text[ERR_TEXT_BYTES];       /* copy.text, without its limit of length. */
    char old_disk_marker[ERR_TEXT_BYTES]; /* This and the following fields are as in StatusResult. */
    char disk_directory[256], disk_problem[256], journal_warning[256];
    bool has_probes, disk_hangs, memory_deleted;
    uint64_t disk_bytes, disk_free_bytes, slow_sync_ns, delay_ns;
    char config_problem[ERR_TEXT_BYTES], certificate_problem[ERR_TEXT_BYTES];
    uint32_t access_hash, file_access_hash, revocations;
    uint64_t access_age_ms;
    uint32_t addresses_hash;            /* 0 if unknown. */
    struct config_endpoint own_address; /* Zero if unknown. */
    enum runner runner;
    uint8_t link[2 * GRID_NODES_MAX]; /* An enum link_state for each other process, at 2 * node + side. */
    bool is_snapshot_peer_unreachable[2 * GRID_NODES_MAX];
    bool refuses_connections; /* Those of other clients. */
};

struct process_survey {
    const struct cli *cli;                     /* Borrowed. */
    const struct config *config;               /* Borrowed. */
    struct mcomp *grid;                        /* Borrowed. */
    struct mcomp *handle[2];                   /* Owned. For the home and the second processes; NULL with one copy. */
    struct process_state (*state)[2];          /* Owned. By node: its home and its second process. */
    struct mcomp_error *outage;                /* Owned. By node: why no process serves it, or zero. */
    enum reason outage_reason[GRID_NODES_MAX]; /* The codes for `outage`. */
    struct config_endpoint (*reported)[2];     /* Owned. By node: the addresses that it last reported. */
    uint32_t nodes;
    enum runner runner; /* As last reported by any process. */
};

/** Returns the process that serves the node. If there is none, all its members are zero. */
static inline const struct process_state *process_survey_get_serving(const struct process_survey *survey, uint32_t node)
{
    static struct process_state none;
    const struct process_state *pair = survey->state[node];
    return pair[0].is_serving ? &pair[0] : pair[1].is_serving ? &pair[1] : &none;
}

/** Returns what the process that serves the node reports about copies, or zeros if the configuration has one copy. */
static inline const struct mcomp_copy_state *process_survey_get_copy(const struct process_survey *survey, uint32_t node)
{
    static const struct mcomp_copy_state none;
    return survey->config->copies > 1 ? &process_survey_get_serving(survey, node)->copy : &none;
}

/** Returns true if the process believes that its node has two copies. */
static inline bool process_has_backup(const struct process_state *process)
{
    return process->copy.copies > 1;
}

/** Returns true if the process believes that it is a backup, but its primary serves without it. A backup that is cut
 *  off from the council does not learn that. */
static inline bool process_is_dropped(const struct process_state *process, const struct process_state *partner)
{
    return process->copy.role == MCOMP_COPY_ROLE_BACKUP && partner->copy.role == MCOMP_COPY_ROLE_PRIMARY &&
           !process_has_backup(partner);
}

/** Returns the unresolved difference between a node's copies that either process reports, or NULL. */
static inline const struct copy_comparison *process_survey_get_difference(const struct process_survey *survey,
                                                                          uint32_t node)
{
    const struct process_state *pair = survey->state[node];
    const bool second = pair[1].copy.role == MCOMP_COPY_ROLE_PRIMARY; /* the primary's report is the newer one */
    if (pair[second].comparison.differing_bytes)
        return &pair[second].comparison;
    return pair[!second].comparison.differing_bytes ? &pair[!second].comparison : NULL;
}

/** Queries one process, with a handle of either kind. Errors: those of mcomp_node_status(), in state->error. */
enum mcomp_status process_query(struct mcomp *grid, uint32_t node, struct process_state *state, uint32_t timeout_ms);

/** Gives a handle from mcomp_open_processes() the added nodes of `config`, whose addresses a standby does not report.
 */
void processes_add_nodes(struct mcomp *handle, const struct config *config);

/** Formats "node 1" for a home process that serves its node, and otherwise a name like "node 1's second process". */
const char *process_format_name(uint32_t node, bool second, bool is_serving, char name[PROCESS_NAME_BYTES]);

/** Checks that a node's home process can vote, if it is a council member. Errors: UNAVAILABLE. */
MUST_CHECK enum mcomp_status process_check_vote(const struct process_state *home, uint32_t node, struct err *err);

/** Explains why a node is not served, if exactly one of its processes responds. Returns false, and reports nothing, in
 *  other cases. */
bool process_survey_explain_outage(const struct process_survey *survey, uint32_t node, struct findings *findings);

/** Returns false if out of memory. The caller calls process_survey_free() in any case. */
MUST_CHECK bool process_survey_open(struct process_survey *survey, const struct cli *cli, struct mcomp *grid,
                                    const struct config *config);

/** Queries both processes of all joined nodes, and adds these nodes to the configuration. A process that is probably
 *  down gets a short timeout. */
void process_survey_run(struct process_survey *survey, uint32_t timeout_ms);

/** Like process_survey_run() for the first `nodes` nodes, but does not wait again for a node that had an outage. */
void process_survey_repeat(struct process_survey *survey, uint32_t nodes, uint32_t timeout_ms);

/** Queries only the process that serves this node. */
void process_survey_query_node(struct process_survey *survey, uint32_t node, uint32_t timeout_ms);

/** Opens survey->handle, unless it is open, and gives it the added nodes. Errors: those of mcomp_open_processes(). */
MUST_CHECK enum mcomp_status process_survey_open_handles(struct process_survey *survey, struct mcomp_error *error);

/** Queries both processes of the first `nodes` nodes at their own addresses, without waiting for one to serve. The
 *  handles must be open. Sets neither is_serving nor the outages. */
void process_survey_query_pairs(struct process_survey *survey, uint32_t nodes, uint32_t timeout_ms);

void process_survey_free(struct process_survey *survey);

/** Reports whether the council has a leader and all its members, and the processes that cannot reach it or
 *  that it has found to run on old disks. */
void process_survey_check_council(const struct process_survey *survey, struct findings *findings);

/** Reports the node and CA certificates that expire within 30 days. Returns true if there are any. */
bool process_survey_check_certificates(const struct process_survey *survey, struct findings *findings);

/** Reports one certificate if it expires within 30 days, and then returns true. `end_s` is 0 if unknown. */
bool certificate_check_expiry(struct findings *findings, uint32_t node, const char *owner, uint64_t end_s,
                              const char *remedy);

/** Adds the member "processes" to a node's JSON object, if the survey covers the node. */
void process_survey_add_json(const struct process_survey *survey, uint32_t node, json_t *object);

#endif
