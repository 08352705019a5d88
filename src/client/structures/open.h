/* SPDX-License-Identifier: Apache-2.0 */
/** Where a dictionary, a queue of jobs or a log lies: its region is found, created, made longer, and found again. */
#ifndef CLIENT_STRUCTURES_OPEN_H
#define CLIENT_STRUCTURES_OPEN_H

#include "client/structures/dict_request.h"
#include "mcomp_region.h"

/** Any of them. */
struct mcomp_dict {
    struct mcomp *grid; /* borrowed */
    struct dict_home home; /* of which `kind` is set before dict_begin() */
    bool cache;         /* of a dictionary */
    uint32_t nodes;     /* of a new dictionary; 0: 1 */
    uint32_t attempts;  /* of a new queue; 0: the node's default */
    bool must_exist;
    bool allows_malformed; /* see dict_allow_malformed() */
    uint64_t bytes;     /* of a new one, on all nodes together; 0: chosen by the free memory */
    char region[MCOMP_REGION_NAME_BYTES]; /* of part 0 */
};

/** Open it, in memory of the caller, which sets all but region, and home but for its kind, and calls dict_end() in any case. Errors: as mcomp_dict_open(). */
MUST_CHECK enum mcomp_status dict_begin(struct mcomp_dict *dict, const char *name, uint32_t timeout_ms, struct mcomp_error *error);
void dict_end(struct mcomp_dict *dict);

/** Find or make it. opening: of which `count` is set. Errors: as mcomp_dict_open(). */
MUST_CHECK enum mcomp_status dict_find(struct mcomp_dict *dict, struct dict_opening *opening, uint32_t timeout_ms, struct mcomp_error *error);

/** Has it been found anew since this was its place, or does it have to be? */
bool dict_has_moved(struct mcomp_dict *dict, const struct wire_part *part);

/** Its place as it is known now: that of a queue, a log, or part 0. */
struct wire_part dict_part(struct mcomp_dict *dict);

/** The value as it is sent, which borrows from the caller's; and whether it can be stored. */
struct wire_value dict_wire_value(const struct mcomp_value *value);
MUST_CHECK enum mcomp_status dict_check_value(const struct mcomp_dict *dict, const struct wire_value *value, struct err *err);

/** Lets this handle store text that is not UTF-8, and invalid JSON. Old clients stored such values, and loading or restoring a dictionary must not lose them.
 *  Call it before other threads use the handle. */
void dict_allow_malformed(struct mcomp_dict *dict);
struct mcomp_jobs;
void jobs_allow_malformed(struct mcomp_jobs *jobs);
struct mcomp_log;
void log_allow_malformed(struct mcomp_log *log);

#endif
