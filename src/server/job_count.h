/* SPDX-License-Identifier: Apache-2.0 */
/** Counting the jobs of a queue, one block after the other. */
#ifndef SERVER_JOB_COUNT_H
#define SERVER_JOB_COUNT_H

#include "server/job_queue.h"

struct job_counts {
    uint64_t waiting, delayed, taken, failed;
};

/** Add the jobs of a block, as they are at one instant. now_us: by the queue's clock. copy: work space. UNDONE: the block is damaged, and *err says where. */
MUST_CHECK enum segment_outcome job_count_block(const struct executor *with, const struct dictionary *at, const struct dict *dict, uint32_t block,
                                                uint64_t now_us, uint8_t copy[DICT_BLOCK_BYTES], struct job_counts *counts, struct err *err);

#endif
