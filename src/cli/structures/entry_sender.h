/* SPDX-License-Identifier: Apache-2.0 */
/** Pipelines updates to a dictionary. Each update is applied independently, but updates to the same key stay in
 *  order. */
#ifndef CLI_STRUCTURES_ENTRY_SENDER_H
#define CLI_STRUCTURES_ENTRY_SENDER_H

#include "cli/cli.h"
#include "mcomp_dict.h"

#define ENTRY_SENDER_SLOTS 128u /* Maximum number of updates in flight. */

struct entry_sender;

/** Results of the updates completed so far. */
struct entry_sender_stats {
    uint64_t stored, removed;
    uint64_t skipped;         /* Entries skipped under MCOMP_PUT_IF_ABSENT because the key existed. */
    uint64_t failures;        /* Number of updates that failed. */
    uint64_t failed;          /* Lowest `number` of a failed update, or 0 if none failed. */
    struct mcomp_error error; /* Error of the update identified by `failed`. */
};

/** Creates a sender, which borrows `dict`. Errors: RESOURCE_EXHAUSTED; those of mcomp_queue_open(). */
MUST_CHECK enum mcomp_status entry_sender_open(struct entry_sender **sender, const struct cli *cli, struct mcomp *grid,
                                               struct mcomp_dict *dict, enum mcomp_put_condition condition,
                                               struct mcomp_error *error);

/** Sends a copy of the entry. A value of type NONE removes the key. `number` identifies the update in errors and must
 *  not be 0. May block until earlier updates complete. */
void entry_sender_put(struct entry_sender *sender, const struct mcomp_dict_entry *entry, uint64_t number);

/** Waits for all updates in flight to complete. */
void entry_sender_finish(struct entry_sender *sender);

const struct entry_sender_stats *entry_sender_result(const struct entry_sender *sender);

/** Frees the sender, which may be NULL. No updates may be in flight. */
void entry_sender_close(struct entry_sender *sender);

#endif
