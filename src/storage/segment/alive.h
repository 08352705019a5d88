/* SPDX-License-Identifier: Apache-2.0 */
/** Publishes whether this process is alive through a robust futex in shared memory (see set_robust_list(2)). The kernel
 *  updates the futex when the process exits, even after SIGKILL, and does so before it releases the locks that keep the
 *  next server out. */
#ifndef STORAGE_SEGMENT_ALIVE_H
#define STORAGE_SEGMENT_ALIVE_H

#include <stdatomic.h>
#include <stdint.h>

/** Stores the calling thread's id in *word. The kernel sets FUTEX_OWNER_DIED in it when the thread exits. Stores 0
 *  (unknown) instead if robust futexes are unavailable, or if this process has already registered another word. */
void alive_register(_Atomic uint32_t *word);

/** Unregisters *word and sets it to 0. Does nothing unless this process registered it. */
void alive_unregister(_Atomic uint32_t *word);

#endif
