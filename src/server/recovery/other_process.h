/* SPDX-License-Identifier: Apache-2.0 */
/** The other process of a node with two copies: its machine may have the newest snapshot. All calls block, for about a second if it does not answer. */
#ifndef SERVER_RECOVERY_OTHER_PROCESS_H
#define SERVER_RECOVERY_OTHER_PROCESS_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "mcomp_recover.h"
#include "server/recovery/state_file.h"

/** Of node `self`, seen from its second process (second) or its home process. */
struct other_process {
    const struct config *config; /* borrowed */
    uint32_t self;
    bool second;
};

static inline bool other_process_exists(const struct other_process *other)
{
    return other->config->copies > 1 && other->config->node[other->self].second_address.port != 0;
}

/** "the home process at HOST:PORT" */
void other_process_describe(const struct other_process *other, char *text, size_t bytes);

/** What it has in its folder; it learns to what somebody went back. Errors: as mcomp_node_recovery(). */
MUST_CHECK enum mcomp_status other_process_look(const struct other_process *other, const struct note_back *back, struct mcomp_recovery *said,
                                                struct mcomp_error *error);

/** Have it carry out a choice with its newest snapshot, and wait until that is done. pause: waits for a moment, and returns whether to go on; doing: what the
 *  process does. Errors: also UNAVAILABLE: it has failed, and error tells why; CANCELLED. */
MUST_CHECK enum mcomp_status other_process_restore(const struct other_process *other, enum mcomp_recover_choice choice, uint64_t saved_file,
                                                   bool (*pause)(void *arg, const char *doing), void *arg, struct mcomp_error *error);

#endif
