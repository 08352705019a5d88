/* SPDX-License-Identifier: Apache-2.0 */
/** Checks a plan against the state of the running grid. */
#ifndef CLI_MACHINE_PREFLIGHT_H
#define CLI_MACHINE_PREFLIGHT_H

#include "cli/machine/plan.h"
#include "mcomp.h"

struct preflight {
    struct server_report {
        bool responds;
        bool is_current;                          /* it is a primary or an in-sync backup */
        bool is_alone;                            /* it is a primary without a backup */
        bool has_difference;                      /* it has recorded a difference between its node's copies */
        bool is_outdated;                         /* it has other addresses than the file */
        bool has_other_size;                      /* its segment_size or nodes differs from the file */
        uint32_t access_hash;                     /* its config_hash_access(), or 0 if unknown */
        uint32_t joined;                          /* its node count */
        char problem[ERR_TEXT_BYTES];             /* why it does not respond */
        char revoked_serial[CONFIG_SERIAL_BYTES]; /* of our certificate, if it refuses that as revoked */
    } server[SERVERS_MAX];
};

/** Returns the NodeLocation.addresses_hash of a server that runs with `config`, and knows `nodes` nodes. */
uint32_t preflight_hash_addresses(const struct config *config, uint32_t nodes);

/** Queries the servers of plan->config in parallel. The file at its path supplies the settings for TLS. */
void preflight_query(struct preflight *state, const struct machine_plan *plan, uint32_t timeout_ms);

/** Returns true if any server of the machine has responded. */
bool preflight_is_up(const struct preflight *state, const struct machine_plan *plan, uint32_t machine);

/** Checks that the file has the size and all nodes of the running grid. Errors: FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status preflight_check_file(const struct preflight *state, const struct machine_plan *plan,
                                                  struct err *err);

/** Checks that the servers have the file's addresses, and that the moves lose no data and stop no node. Errors:
 * UNAVAILABLE if no server has responded; FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status preflight_check_moves(const struct preflight *state, const struct machine_plan *plan,
                                                   struct err *err);

/** Checks that a machine can install plan->config without undoing a change in the running grid. A file that no server
 *  has is accepted only as an update of `installed`, which may be NULL, and whose rights a server must then have.
 *  Succeeds if the grid is down. Errors: FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status preflight_check_install(const struct preflight *state, const struct machine_plan *plan,
                                                     const struct config *installed, struct err *err);

/** Like preflight_check_moves(), but accepts servers that already have the new addresses. */
MUST_CHECK enum mcomp_status preflight_check_copies(const struct preflight *state, const struct machine_plan *plan,
                                                    struct err *err);

#endif
