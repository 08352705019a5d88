/* SPDX-License-Identifier: Apache-2.0 */
#include "server/job_count.h"

#include "server/dict_lookup.h"

struct counting {
    uint64_t now_us, started_us;
    struct job_counts *counts;
    bool is_damaged;
};

static void count_one(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct counting *counting = arg;
    struct job_counts *counts = counting->counts;
    struct job job;
    (void)hash;
    if (!jobs_of_entry(entry, &job))
        counting->is_damaged = true;
    else if (job.phase == JOB_FAILED)
        counts->failed++;
    else if (jobs_due_us(&job, counting->started_us) <= counting->now_us)
        counts->waiting++;
    else if (job.phase == JOB_TAKEN)
        counts->taken++;
    else
        counts->delayed++;
}

enum segment_outcome job_count_block(const struct executor *with, const struct dictionary *at, const struct dict *dict, uint32_t block,
                                     uint64_t now_us, uint8_t copy[DICT_BLOCK_BYTES], struct job_counts *counts, struct err *err)
{
    struct counting counting = {.now_us = now_us, .started_us = job_queue_started_us(), .counts = counts};
    uint64_t offset = at->offset + dict_block_at(dict, block);
    enum segment_outcome outcome = segment_read(with->node->segment, offset, DICT_BLOCK_BYTES, copy, with->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_each(dict, copy, 0, count_one, &counting) == DICT_DONE && !counting.is_damaged) /* 0: jobs never expire */
        return SEGMENT_DONE;
    dict_lookup_damaged(with, offset, err);
    return SEGMENT_UNDONE;
}
