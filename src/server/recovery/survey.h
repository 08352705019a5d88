/* SPDX-License-Identifier: Apache-2.0 */
/** Collects the recovery state of all nodes, as input for decide.h. Not thread-safe. */
#ifndef SERVER_RECOVERY_SURVEY_H
#define SERVER_RECOVERY_SURVEY_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "mcomp_recover.h"
#include "server/recovery/decide.h"
#include "server/recovery/state_file.h"

#define SURVEY_CLIENT_PREFIX "mcompd/"       /* Hello.client of these handles, before the version */
#define SURVEY_MIGRATION_SUFFIX " migration" /* Follows the version for the migration thread. */

/** Connects to the grid using the server's loaded configuration, regardless of later edits to the file. The calling
 *  process reaches itself at `listen_at`; `second` is true if it is the second process of node `self`. The caller must
 *  close *grid with mcomp_close(). On failure *grid is NULL. */
MUST_CHECK enum mcomp_status survey_connect(struct mcomp **grid, const struct config *config, uint32_t self,
                                            bool second, const struct config_endpoint *listen_at,
                                            struct mcomp_error *error);

/** Like survey_connect(), but with TLS each attempt to connect may take `tls_attempt_ms`. */
MUST_CHECK enum mcomp_status survey_connect_with_timeout(struct mcomp **grid, uint32_t tls_attempt_ms,
                                                         const struct config *config, uint32_t self, bool second,
                                                         const struct config_endpoint *listen_at,
                                                         struct mcomp_error *error);

/** Like survey_connect_with_timeout(), for the migration thread. Nodes recognize its requests, so that a snapshot does
 *  not delay them for too long. */
MUST_CHECK enum mcomp_status survey_connect_migration(struct mcomp **grid, uint32_t tls_attempt_ms,
                                                      const struct config *config, uint32_t self, bool second,
                                                      const struct config_endpoint *listen_at,
                                                      struct mcomp_error *error);

/** Like survey_connect(), but connects to each node's home process (side 0) or second process (side 1), whatever its
 *  role. */
MUST_CHECK enum mcomp_status survey_connect_side(struct mcomp **grid, int side, const struct config *config,
                                                 uint32_t self, bool second, const struct config_endpoint *listen_at,
                                                 struct mcomp_error *error);

/** Like survey_connect(), but connects to the node's other process, whatever its role. Use the handle only for recovery
 *  calls to node `self`. Errors include NOT_FOUND if the node has no other process. */
MUST_CHECK enum mcomp_status survey_connect_other(struct mcomp **grid, const struct config *config, uint32_t self,
                                                  bool second, struct mcomp_error *error);

/** Returns the node count that this process knew when it opened the handle. The handle lists exactly those nodes. */
uint32_t survey_count_nodes(const struct mcomp *grid);

struct survey {
    struct mcomp *grid;        /* borrowed */
    struct decide_node *nodes; /* owned */
    uint64_t *snapshot_ids;    /* owned; identity of each node's newest snapshot */
    /* owned; each node's unresponsive process, if any */
    char (*missing)[sizeof((struct mcomp_recovery *)NULL)->missing];
    struct rollback rollback; /* the latest rollback reported so far; sent with every snapshot query */
    uint32_t count;
    struct mcomp_error error;                /* error from the last node that did not respond */
    char problem[MCOMP_RECOVERY_TEXT_BYTES]; /* the first reported problem with a node's snapshots */
};

/** Initializes a survey of the grid. Returns false if out of memory. */
bool survey_open(struct survey *survey, struct mcomp *grid);
void survey_close(struct survey *survey);

/** Queries the nodes in order, and stops at the first that does not respond; the rest then count as unresponsive. If
 *  `scan` is set, also queries their newest snapshots. An unresponsive node blocks the call for a second, or ten with
 *  `scan`. Returns early if *stop is set. */
void survey_query_all(struct survey *survey, bool scan, const _Atomic bool *stop);

/** Like survey_query_all() with `scan`, for a grid that lost all its memory. If the grid takes snapshots and its data
 *  came from a restore, reports a snapshot problem, so that it waits for the operator rather than start empty. */
void survey_query_after_total_loss(struct survey *survey, const struct config *config, const _Atomic bool *stop);

/** Queries one node. Returns false if it does not respond. */
bool survey_query_node(struct survey *survey, uint32_t node);

/** Queries all nodes without their snapshots, continuing past nodes that do not respond. */
void survey_query_each(struct survey *survey, const _Atomic bool *stop);

/** Like survey_query_each(), but repeats it for up to 10 s while all nodes that respond serve their data, and some do
 *  not respond. One of those may be the node to recover, which has only stalled for longer than the timeout of one
 *  query. */
void survey_wait_for_unserved(struct survey *survey, const _Atomic bool *stop);

/** Queries the nodes, and returns true if all but `self` serve their data. */
bool survey_others_serve(struct survey *survey, uint32_t self, const _Atomic bool *stop);

#endif
