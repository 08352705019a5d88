/* SPDX-License-Identifier: Apache-2.0 */
/** Runs a function for many nodes in parallel, one thread each, so that an unresponsive node does not delay the
 *  others. */
#ifndef BASE_PARALLEL_H
#define BASE_PARALLEL_H

#include <stddef.h>

/** Calls work() on each of the `count` array elements of size `item_bytes`, and waits for all of them. If a thread
 *  cannot be created, its element is processed on the calling thread. */
void run_parallel(void *(*work)(void *item), void *items, size_t item_bytes, size_t count);

#endif
