/* SPDX-License-Identifier: Apache-2.0 */
/** SipHash-1-3 (Aumasson and Bernstein, 2012). Clients that do not know the key cannot provoke collisions. */
#ifndef CORE_STRUCTURES_SIPHASH_H
#define CORE_STRUCTURES_SIPHASH_H

#include <stddef.h>
#include <stdint.h>

uint64_t siphash_1_3(uint64_t key_low, uint64_t key_high, const void *data, size_t bytes);

#endif
