/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/job_index.h"

#include <string.h>

static bool is_after(struct job_rank a, struct job_rank b)
{
    return a.due_us != b.due_us ? a.due_us > b.due_us : a.number > b.number;
}

/** Returns the number of listed jobs that are taken after `job`. */
static uint32_t count_later_jobs(const struct job_index *index, struct job_rank job)
{
    uint32_t low = 0, high = index->count;
    /* Most jobs that are added or completed are after all listed ones. */
    if (high == 0 || !is_after(index->job[0], job))
        return 0;
    if (high > 1 && is_after(index->job[high - 2], job)) /* A take removes the next job. */
        low = high - 1;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (is_after(index->job[middle], job))
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

void job_index_add(struct job_index *index, struct job_rank job, uint32_t limit)
{
    uint32_t later = count_later_jobs(index, job);
    bool is_full = index->count >= limit;
    /* Unlisted jobs may come first, so this one cannot be listed either. */
    if (later == 0 && (is_full || !index->is_complete)) {
        index->is_complete = false;
    } else if (is_full) {
        memmove(index->job, index->job + 1, (later - 1) * sizeof job);
        index->job[later - 1] = job;
        index->is_complete = false;
    } else {
        memmove(index->job + later + 1, index->job + later, (index->count - later) * sizeof job);
        index->job[later] = job;
        index->count++;
    }
}

void job_index_remove(struct job_index *index, struct job_rank job)
{
    uint32_t at = count_later_jobs(index, job);
    if (at == index->count || index->job[at].number != job.number)
        return;
    index->count--;
    memmove(index->job + at, index->job + at + 1, (index->count - at) * sizeof job);
}
