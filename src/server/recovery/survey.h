/* SPDX-License-Identifier: Apache-2.0 */
/** What all nodes say of their memory, for decide.h. Belongs to one thread. */
#ifndef SERVER_RECOVERY_SURVEY_H
#define SERVER_RECOVERY_SURVEY_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "mcomp_recover.h"
#include "server/recovery/decide.h"
#include "server/recovery/state_file.h"

/** A client of the grid as the server's configuration has it, whatever became of the file since. The process, of node `self`, reaches itself where it listens;
 *  second: it is the node's second one.
 *  Owns: the caller gives *grid back with mcomp_close(); NULL on failure. */
MUST_CHECK enum mcomp_status asking_connect(struct mcomp **grid, const struct config *config, uint32_t self, bool second,
                                            const struct config_endpoint *listen_at, struct mcomp_error *error);

/** The same for the node's other process alone, whatever that does for the node now: mcomp_node_recovery() and what goes with it, of node `self` only.
 *  Errors: also NOT_FOUND: the node has none. */
MUST_CHECK enum mcomp_status asking_connect_other(struct mcomp **grid, const struct config *config, uint32_t self, bool second, struct mcomp_error *error);

struct asking {
    struct mcomp *grid;        /* borrowed */
    struct decide_node *nodes; /* owned */
    uint64_t *saved_file;      /* owned; by node */
    char (*missing)[sizeof ((struct mcomp_recovery *)NULL)->missing]; /* owned; by node */
    struct note_back back;     /* the last time that somebody took a node back, as far as they tell: each that is asked for its snapshots learns it */
    uint32_t count;
    struct mcomp_error error;  /* of the last node that did not answer */
    char problem[MCOMP_RECOVERY_TEXT_BYTES]; /* of the first node whose snapshots cannot be used */
};

/** false: no memory. */
bool asking_open(struct asking *asking, struct mcomp *grid);
void asking_close(struct asking *asking);

/** Ask one node after the other, up to the first that does not answer: the others then count as silent, too. look: also for their newest snapshots. Blocks, for
 *  a second where a node is silent, and for ten with `look`; ends early when *stop is set. */
void asking_all(struct asking *asking, bool look, const _Atomic bool *stop);

/** Ask this node alone. false: it does not answer. */
bool asking_one(struct asking *asking, uint32_t node);

/** The same as asking_all(), but go on behind a node that does not answer. */
void asking_each(struct asking *asking, const _Atomic bool *stop);

#endif
