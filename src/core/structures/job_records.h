/* SPDX-License-Identifier: Apache-2.0 */
/** The records in which a job queue stores de-duplication keys and error texts. The rules in dict.h about I/O and
 *  damaged input also apply here.
 *
 *  A job's details record has its key and error text. It is in the job's slot, so both are always in one block, and it
 *  is removed with the job.
 *  A key record is in the slot of the key's hash, and has the number of the newest job that was put with the key. It
 *  outlives its job, so that completing a job changes only one block. Records whose job is gone are discarded when
 *  their block needs space.
 *
 *  Both are stored as pieces (dict_long.h) of their own kind. Programs that do not know them skip them, as they skip
 *  all pieces. */
#ifndef CORE_STRUCTURES_JOB_RECORDS_H
#define CORE_STRUCTURES_JOB_RECORDS_H

#include "core/structures/dict.h"

#define JOB_UNIQUE_KEY_BYTES_MAX 256u
#define JOB_ERROR_BYTES_MAX 1000u
/* Upper bound on the space that a record takes in its block, apart from a key and an error text. */
#define JOB_RECORD_BYTES 96u

/** Values of dict_piece.kind. */
enum job_record_kind { JOB_RECORD_DETAILS = 1, JOB_RECORD_KEY };

/** The start of every record's value. */
struct job_record_header {
    uint64_t job;      /* Number of the job. */
    uint64_t until_ms; /* The record of a periodic key is kept until this time even if the job is gone. Otherwise 0. */
};

struct job_key_record {
    struct job_record_header header;
    uint64_t put_ms; /* When the job was put; for a periodic key, its last periodic job. */
    uint64_t end_ms; /* End of the period in which it was put, or 0 if the key is not periodic. */
};

/** The contents of a details record. Both texts are borrowed, and may be empty. */
struct job_details {
    const uint8_t *key, *error;
    uint32_t key_bytes, error_bytes;
};

/** Looks up a job's details in the job's block. Returns DICT_REFUSED, with empty *details, if it has none. */
MUST_CHECK enum dict_status job_details_get(const struct dict *dict, const uint8_t *block, uint64_t number,
                                            struct job_details *details);

/** Computes the change that stores a job's details, or removes them if `details` is NULL. `first` is a change of the
 *  job itself that is not yet applied to the block; see dict_eval_second_step(). */
MUST_CHECK enum dict_status job_details_eval(const struct dict *dict, const uint8_t *block,
                                             const struct dict_change *first, uint64_t number,
                                             const struct job_details *details, uint64_t now_us,
                                             struct dict_change *change);

/** Looks up a key's record in the block of the key's hash. Returns DICT_REFUSED, with a zeroed *record, if it has
 *  none. */
MUST_CHECK enum dict_status job_key_get(const struct dict *dict, const uint8_t *block, const void *key,
                                        uint32_t key_bytes, struct job_key_record *record);

/** Computes the change that assigns a key to job `number`. period_ms is 0 unless the key is periodic. */
MUST_CHECK enum dict_status job_key_eval_assign(const struct dict *dict, const uint8_t *block, const void *key,
                                                uint32_t key_bytes, uint64_t number, uint64_t period_ms,
                                                uint64_t now_us, struct dict_change *change);

/** Returns true if a put with this period, or 0, must add no job. `job_is_active` says whether the record's job exists
 *  and has not failed. */
bool job_key_is_in_use(const struct job_key_record *record, bool job_is_active, uint64_t period_ms, uint64_t now_us);

/** Returns the end of the period that contains time_ms. */
static inline uint64_t job_period_end_ms(uint64_t time_ms, uint64_t period_ms)
{
    return time_ms - time_ms % period_ms + period_ms;
}

/** Lists the jobs whose records in this block can be discarded if the job is gone. A number may appear more than once.
 *  Returns false if the block is damaged. */
MUST_CHECK bool job_records_list(const struct dict *dict, const uint8_t *block, uint64_t now_ms,
                                 uint64_t numbers[DICT_BLOCK_PIECES_MAX], uint32_t *count);

#endif
