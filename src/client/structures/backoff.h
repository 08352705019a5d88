/* SPDX-License-Identifier: Apache-2.0 */
/** Random pauses, which keep clients that failed together from retrying together. */
#ifndef CLIENT_STRUCTURES_BACKOFF_H
#define CLIENT_STRUCTURES_BACKOFF_H

#include <stdint.h>

/** Returns a random number between half of `pause` and all of it. */
uint64_t backoff_jitter(uint64_t pause);

#endif
