/* SPDX-License-Identifier: Apache-2.0 */
/** Many changes of a dictionary, of which several are under way at a time. Each takes effect by itself. Those of one key keep their order. */
#ifndef CLI_STRUCTURES_ENTRY_SENDER_H
#define CLI_STRUCTURES_ENTRY_SENDER_H

#include "cli/cli.h"
#include "mcomp_dict.h"

#define ENTRY_SENDER_SLOTS 128u /* changes under way at a time */

struct entry_sender;

/** What has become of the changes so far. */
struct entry_sent {
    uint64_t stored, removed;
    uint64_t kept;            /* were there already, with MCOMP_PUT_IF_ABSENT */
    uint64_t failed;          /* number of the first change that failed, as its caller gave it; 0: none has */
    struct mcomp_error error; /* of that one */
};

/** dict is borrowed. Errors: RESOURCE_EXHAUSTED; those of mcomp_queue_open(). */
MUST_CHECK enum mcomp_status entry_sender_open(struct entry_sender **sender, const struct cli *cli, struct mcomp *grid, struct mcomp_dict *dict,
                                               enum mcomp_put_condition condition, struct mcomp_error *error);

/** Store an entry, of which a copy is kept; one of type NONE removes the key. number: not 0. It may wait for others. False: out of memory. */
MUST_CHECK bool entry_sender_put(struct entry_sender *sender, const struct mcomp_dict_entry *entry, uint64_t number);

/** Wait until nothing is under way. */
void entry_sender_finish(struct entry_sender *sender);

const struct entry_sent *entry_sender_result(const struct entry_sender *sender);

/** Nothing is under way. NULL is allowed. */
void entry_sender_close(struct entry_sender *sender);

#endif
