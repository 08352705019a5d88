/* SPDX-License-Identifier: Apache-2.0 */
/** Tells other processes whether this one lives, by a word in shared memory: the kernel itself changes it when the process ends, also after SIGKILL, and before
 *  it gives back the locks by which the next server is kept out. That is what robust futexes are for (set_robust_list(2)). */
#ifndef STORAGE_SEGMENT_ALIVE_H
#define STORAGE_SEGMENT_ALIVE_H

#include <stdatomic.h>
#include <stdint.h>

/** Let *word be the number of the calling thread until that ends. Then it has the bit FUTEX_OWNER_DIED. It becomes 0, which says nothing, if the kernel does
 *  not help, or another word of this process has begun and not ended. */
void alive_begin(_Atomic uint32_t *word);

/** Make it 0, if it is that of this process. */
void alive_end(_Atomic uint32_t *word);

#endif
