/* SPDX-License-Identifier: Apache-2.0 */
/** Surveys all server processes for the view of the machines, including those that do not serve their node. */
#ifndef CLI_ADMIN_PROCESSES_H
#define CLI_ADMIN_PROCESSES_H

#include <jansson.h>

#include "cli/inspect/findings.h"
#include "cli/machine/runner.h"
#include "mcomp_look.h"

#define PROCESS_NAME_BYTES 40u
#define EXPIRY_WARNING_S (UINT64_C(30) * 86400)
#define RENEW_CA_TEXT "run 'mcomp cert renew ca', copy ca.crt to all machines, and send the servers SIGHUP"

enum link_state { LINK_WORKS, LINK_STALLED, LINK_UNTRUSTED, LINK_UNREACHABLE, LINK_UNRESOLVED };

/** What one process has reported. Zero if it was not queried. */
struct process_state {
    bool has_responded;
    struct mcomp_error error; /* Set if it was queried and has not responded. */
    enum reason error_reason, role_reason, council_reason, journal_reason, disk_reason; /* The codes for the texts. */
    bool is_serving, is_state_unsafe;
    bool is_redacted;        /* The user lacks the right to monitor. */
    bool has_backup;         /* The process believes that its node has two copies. */
    bool has_refused_growth; /* The last structure that needed more memory got none. */
    bool uses_added_nodes;   /* migration = "full" */
    char version[32];
    char journal_error[256]; /* Why it cannot write its journal, or empty. */
    enum mcomp_copy_role role;
    uint64_t certificate_end_s, ca_end_s; /* 0 if unknown. */
    uint32_t council_members;             /* 0 if there is no council, or the server is older than 0.5. */
    char council_problem[ERR_TEXT_BYTES];
    char role_text[ERR_TEXT_BYTES];       /* StatusResult.copy_text */
    char old_disk_marker[ERR_TEXT_BYTES]; /* This and the following fields are as in StatusResult. */
    char disk_directory[256], disk_problem[256];
    bool has_probes, disk_hangs, memory_deleted;
    uint64_t disk_bytes, disk_free_bytes, slow_sync_ns;
    char config_problem[ERR_TEXT_BYTES], certificate_problem[ERR_TEXT_BYTES];
    uint32_t access_hash, file_access_hash, revocations;
    uint64_t access_age_ms;
    uint32_t node_count;
    uint32_t addresses_hash;            /* 0 if unknown. */
    struct config_endpoint own_address; /* Zero if unknown. */
    enum mcomp_restore_state restore_state;
    enum runner runner;
    uint8_t link[2 * GRID_NODES_MAX]; /* An enum link_state for each other process, at 2 * node + side. */
};

struct process_survey {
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

/** Gives a handle from mcomp_open_processes() the added nodes of `config`, whose addresses a standby does not report.
 */
void processes_add_nodes(struct mcomp *handle, const struct config *config);

/** Formats "node 1" for a home process that serves its node, and otherwise a name like "node 1's second process". */
const char *process_format_name(uint32_t node, bool second, bool is_serving, char name[PROCESS_NAME_BYTES]);

/** Checks that a node's home process can vote, if it is a council member. `homes` is from mcomp_open_processes().
 *  Errors: UNAVAILABLE if it cannot; those of the query. */
MUST_CHECK enum mcomp_status process_check_vote(struct mcomp *homes, uint32_t node, uint32_t timeout_ms,
                                                struct err *err);

/** Checks that a process reports no failed test of its disks. `handle` is from mcomp_open_processes().
 *  Errors: UNAVAILABLE if it does. */
MUST_CHECK enum mcomp_status process_check_disks(struct mcomp *handle, uint32_t node, uint32_t timeout_ms,
                                                 struct err *err);

/** Explains why a node is not served, if exactly one of its processes responds. Returns false, and reports nothing, in
 *  other cases. */
bool process_survey_explain_outage(const struct process_survey *survey, uint32_t node, struct findings *findings);

/** Returns false if out of memory. The caller calls process_survey_free() in any case. */
MUST_CHECK bool process_survey_open(struct process_survey *survey, const struct cli *cli, struct mcomp *grid,
                                    const struct config *config);

/** Queries the processes of the first `nodes` nodes in parallel. `outages` is NULL, or has an error for each node that
 *  has just failed to respond. A process that is probably down gets a short timeout. */
void process_survey_run(struct process_survey *survey, uint32_t nodes, const struct mcomp_error *const *outages,
                        uint32_t timeout_ms);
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
