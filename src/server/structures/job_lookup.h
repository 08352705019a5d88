/* SPDX-License-Identifier: Apache-2.0 */
/** Looks up single jobs and keys of a queue in the segment. Nothing here changes the queue. Errors: as
 *  dictionary_read_header(), and DATA_LOSS. */
#ifndef SERVER_STRUCTURES_JOB_LOOKUP_H
#define SERVER_STRUCTURES_JOB_LOOKUP_H

#include "server/structures/step.h"

/** A copy of a job and its details. The job's phase is as stored; see jobs_update_phase(). */
struct job_copy {
    struct job job; /* Its number is 0 if the job was not found. */
    struct job_details details;
    /* Journal position of the last change to the data read (see segment_journal_required_position). */
    uint64_t position;
    uint8_t value[DICT_VALUE_BYTES_MAX], key[JOB_UNIQUE_KEY_BYTES_MAX], error[JOB_ERROR_BYTES_MAX];
};

MUST_CHECK enum segment_outcome job_lookup_by_number(const struct executor *executor,
                                                     const struct structure_ref *structure, uint64_t number,
                                                     struct job_copy *copy, struct err *err);

/** Looks up the newest job that was put with the key. */
MUST_CHECK enum segment_outcome job_lookup_by_key(const struct executor *executor,
                                                  const struct structure_ref *structure, const uint8_t *key,
                                                  uint32_t key_bytes, struct job_copy *copy, struct err *err);

/** Sets *number to the job in the key's record, or to 0 if the key has no record. That job may be gone. */
MUST_CHECK enum segment_outcome job_lookup_key(const struct executor *executor, const struct structure_ref *structure,
                                               const uint8_t *key, uint32_t key_bytes, uint64_t *number,
                                               struct err *err);

/** Replaces a job's reference to a long value with the value, which it loads into the arena. Sets job->number to 0 if
 *  the job is gone by now. */
MUST_CHECK enum segment_outcome job_lookup_long_value(const struct executor *executor,
                                                      const struct structure_ref *structure, const struct dict *dict,
                                                      struct job *job, struct err *err);

#endif
