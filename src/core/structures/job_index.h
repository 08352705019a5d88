/* SPDX-License-Identifier: Apache-2.0 */
/** An index of the jobs that are due first in one block of a queue. It saves a take from reading every job of the
 *  block. The index is not stored in the region, and can always be rebuilt from the block. */
#ifndef CORE_STRUCTURES_JOB_INDEX_H
#define CORE_STRUCTURES_JOB_INDEX_H

#include <stdbool.h>
#include <stdint.h>

#define JOB_INDEX_JOBS_MAX 62u

/** A job's position in the order in which jobs are taken: by due time, and then by number. */
struct job_rank {
    uint64_t due_us;
    uint64_t number; /* 0 for no job. */
};

/** Lists the first `count` jobs of the block, not counting failed ones. All zeros is valid for any block. */
struct job_index {
    uint32_t count;
    bool is_complete;                        /* The block has no other jobs. */
    bool was_used;                           /* A take has used the index since it was built. */
    struct job_rank job[JOB_INDEX_JOBS_MAX]; /* In reverse order: the next job is last. */
};

/** Discards the contents, for example because the block has changed without the index. */
static inline void job_index_invalidate(struct job_index *index)
{
    index->count = 0;
    index->is_complete = false;
}

/** Returns the job that is `position` places after the next one. Its number and due time are 0 if it is not listed. */
static inline struct job_rank job_index_get(const struct job_index *index, uint32_t position)
{
    return position < index->count ? index->job[index->count - 1 - position] : (struct job_rank){0};
}

/** Records a job that is new in the block or has a new due time. The index grows to at most `limit` jobs, which is 1 to
 *  JOB_INDEX_JOBS_MAX. */
void job_index_add(struct job_index *index, struct job_rank job, uint32_t limit);

/** Removes a job, if it is listed. */
void job_index_remove(struct job_index *index, struct job_rank job);

#endif
