/* SPDX-License-Identifier: Apache-2.0 */
/** List of memory losses, each recorded as the first snapshot round after the loss. The newest snapshot from before each loss is never
 *  rotated away. The list is stored in every snapshot file, so a newer file is enough to know it. */
#ifndef CORE_SNAPSHOT_LOSSES_H
#define CORE_SNAPSHOT_LOSSES_H

#include <stddef.h>
#include <stdint.h>

#define LOSSES_MAX 8u /* Older losses are dropped. Up to this many files are retained beyond `keep`. */

/** Distinct rounds in descending order, padded with 0. All zero means no loss. */
struct losses {
    uint32_t round[LOSSES_MAX];
};

/** Inserts a round into the list. Does nothing if `round` is 0 or already present. */
static inline void losses_add(struct losses *losses, uint32_t round)
{
    for (size_t i = 0; i < LOSSES_MAX && round != 0 && round != losses->round[i]; i++) {
        uint32_t displaced = losses->round[i];
        if (round < displaced)
            continue;
        losses->round[i] = round;
        round = displaced; /* shift the displaced round down */
    }
}

static inline size_t losses_count(const struct losses *losses)
{
    size_t count = 0;
    while (count < LOSSES_MAX && losses->round[count])
        count++;
    return count;
}

#endif
