/* SPDX-License-Identifier: Apache-2.0 */
/** SipHash-1-3 (Aumasson and Bernstein, 2012): a hash that clients cannot steer as long as they do not know the key. */
#ifndef CORE_STRUCTURES_SIPHASH_H
#define CORE_STRUCTURES_SIPHASH_H

#include <stddef.h>
#include <stdint.h>

uint64_t siphash_1_3(uint64_t key_low, uint64_t key_high, const void *data, size_t bytes);

#endif
