/* SPDX-License-Identifier: Apache-2.0 */
#ifndef TEST_LIB_RUN_ID_H
#define TEST_LIB_RUN_ID_H

#include "base/random.h"

/** Returns a random number of at most nine digits, for the name of a file in /dev/shm. A process id would not do: a
 *  killed test leaves its files behind, and a later one can get the same id. The number is the same for all calls from
 *  one source file. Make the first call before starting threads. */
static inline unsigned test_run_id(void)
{
    static unsigned id;
    while (id == 0)
        random_fill(&id, sizeof id);
    return id % 1000000000;
}

#endif
