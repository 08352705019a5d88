/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot rounds that directly followed a node's loss of memory. The last snapshot before each loss is never
 *  deleted by the retention policy. Every snapshot file contains this list, so reading the newest file is enough. */
#ifndef CORE_SNAPSHOT_LOSSES_H
#define CORE_SNAPSHOT_LOSSES_H

#include <stddef.h>
#include <stdint.h>

/* Maximum length of the list; older losses are dropped. So at most this many files are retained in addition to the
 * setting `keep`. */
#define LOSSES_MAX 8u

/** Distinct rounds in descending order, padded with 0. All zero means no loss. */
struct loss_list {
    uint32_t round[LOSSES_MAX];
};

/** Inserts a round into the list. Does nothing if `round` is 0 or already present. */
static inline void losses_add(struct loss_list *losses, uint32_t round)
{
    for (size_t i = 0; i < LOSSES_MAX && round != 0 && round != losses->round[i]; i++) {
        uint32_t displaced = losses->round[i];
        if (round < displaced)
            continue;
        losses->round[i] = round;
        round = displaced; /* shift the displaced round down */
    }
}

static inline size_t losses_count(const struct loss_list *losses)
{
    size_t count = 0;
    while (count < LOSSES_MAX && losses->round[count])
        count++;
    return count;
}

#endif
