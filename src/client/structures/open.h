/* SPDX-License-Identifier: Apache-2.0 */
/** Opens a dictionary, job queue or event log: finds its regions, or creates them. For enlarging them, see grow.c. */
#ifndef CLIENT_STRUCTURES_OPEN_H
#define CLIENT_STRUCTURES_OPEN_H

#include "client/structures/dict_request.h"
#include "mcomp_region.h"

/** Starts the advice at the end of an error, if only some parts of a new dictionary could be created. */
#define DICT_INCOMPLETE_TEXT "; the dictionary is incomplete"

/** Handle of a dictionary. Job queue and event log handles embed one. */
struct mcomp_dict {
    struct mcomp *grid;                 /* borrowed */
    struct structure_location location; /* its `kind` must be set before structure_handle_open() */
    bool cache;                         /* the dictionary is a cache */
    struct table_format *table;         /* borrowed; NULL unless this is a table. A width of 0 accepts any format */
    uint32_t nodes;                     /* node count of a new dictionary; 0 means 1 */
    uint32_t attempts;                  /* attempts per job that a job queue must have; 0 for any */
    bool must_exist;
    bool is_for_wait;                     /* creating the structure must not displace the queues of workers */
    bool keep;                            /* see OpenPart.keep */
    uint64_t bytes;                       /* total size of a new structure; 0 to choose it from the free memory */
    char region[MCOMP_REGION_NAME_BYTES]; /* region name of part 0 */
    char ignored_options[320];            /* see mcomp_dict_ignored_options(); empty if there are none */
};

/** Opens a structure in a caller-allocated handle. The caller first sets the options and location.kind, and calls
 *  structure_handle_close() even on failure. Errors: those of mcomp_dict_open(). */
MUST_CHECK enum mcomp_status structure_handle_open(struct mcomp_dict *dict, const char *name, uint32_t timeout_ms,
                                                   struct mcomp_error *error);
void structure_handle_close(struct mcomp_dict *dict);

/** Sets dict->ignored_options. Call it after the first lookup, before other threads use the handle. */
void structure_compare_options(struct mcomp_dict *dict);

/** Finds or creates the structure, and updates its cached location. Only `count` of *args is an input. Errors: those of
 *  mcomp_dict_open(). */
MUST_CHECK enum mcomp_status structure_locate(struct mcomp_dict *dict, struct open_part_args *args, uint32_t timeout_ms,
                                              struct mcomp_error *error);

/** Like mcomp_dict_refresh(), for a call that will be repeated. Errors: also those of region_io_check_retry(). */
MUST_CHECK enum mcomp_status structure_prepare_retry(struct mcomp_dict *dict, uint64_t deadline_ns,
                                                     struct mcomp_error *error);

/** Like structure_locate(), but leaves the handle as it is. Creates a missing structure only with `may_create`, and
 *  then as for a wait. */
MUST_CHECK enum mcomp_status structure_probe(const struct mcomp_dict *dict, bool may_create, uint32_t timeout_ms,
                                             struct mcomp_error *error);

/** Returns true if a call has failed with `status` because the structure is missing, and there is no space to create
 *  it. Then it counts as empty. Blocks if the status is RESOURCE_EXHAUSTED. */
bool structure_lacks_space(const struct mcomp_dict *dict, enum mcomp_status status, uint32_t timeout_ms);

/** Returns true if `part` is outdated, or if the structure must be looked up again. */
bool dict_has_moved(struct mcomp_dict *dict, const struct wire_part *part);

/** Returns the cached location of a job queue, an event log, or part 0 of a dictionary. */
struct wire_part dict_first_part(struct mcomp_dict *dict);

/** dict_value_to_wire() converts a value for sending, borrowing its data. dict_check_value() checks that it may be
 *  stored. */
struct wire_value dict_value_to_wire(const struct mcomp_value *value);
MUST_CHECK enum mcomp_status dict_check_value(const struct mcomp_dict *dict, const struct wire_value *value,
                                              struct err *err);

/** The parts of dict_check_value() that need no open structure. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status dict_check_value_size(const struct mcomp *grid, const struct wire_value *value,
                                                   struct err *err);
MUST_CHECK enum mcomp_status dict_check_value_syntax(const struct wire_value *value, struct err *err);

/** Checks that an expiry or delay is not a Unix time in milliseconds. `name` is that of the parameter. Errors:
 *  INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status dict_check_duration(const char *name, uint64_t ms, struct err *err);

/** Checks the length of a dictionary key. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status dict_check_key_length(size_t key_bytes, struct err *err);

/** Returns the handle that a log embeds. */
struct mcomp_dict *log_structure(struct mcomp_log *log);

/** Checks that a value fits into a log entry. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status log_check_entry_size(const struct wire_value *value, struct err *err);

/** Removes all entries of limiters, and drops a plain dictionary that holds nothing else. */
MUST_CHECK enum mcomp_status dict_drop_limiter(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error);

#endif
