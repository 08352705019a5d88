/* SPDX-License-Identifier: Apache-2.0 */
/** Memory that nodes have lost, as snapshots tell it: for each loss the first round behind it. The newest snapshot from before each of them is never rotated
 *  away. The list travels in the files, so whoever has a newer file knows it. */
#ifndef CORE_SNAPSHOT_LOSSES_H
#define CORE_SNAPSHOT_LOSSES_H

#include <stddef.h>
#include <stdint.h>

#define LOSSES_MAX 8u /* older ones are forgotten: as many files more than `keep` can stay */

/** Rounds, each once, the last first; 0 behind them. All zero: there was none. */
struct losses {
    uint32_t round[LOSSES_MAX];
};

/** round 0 adds nothing. */
static inline void losses_add(struct losses *losses, uint32_t round)
{
    for (size_t i = 0; i < LOSSES_MAX && round != 0 && round != losses->round[i]; i++) {
        uint32_t there = losses->round[i];
        if (round < there)
            continue;
        losses->round[i] = round;
        round = there; /* goes one place on */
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
