/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/siphash.h"

#include "base/le.h"

static inline uint64_t rotate_left(uint64_t word, unsigned bits)
{
    return word << bits | word >> (64 - bits);
}

static inline void sip_round(uint64_t v[4])
{
    v[0] += v[1];
    v[2] += v[3];
    v[1] = rotate_left(v[1], 13) ^ v[0];
    v[3] = rotate_left(v[3], 16) ^ v[2];
    v[0] = rotate_left(v[0], 32);
    v[2] += v[1];
    v[0] += v[3];
    v[1] = rotate_left(v[1], 17) ^ v[2];
    v[3] = rotate_left(v[3], 21) ^ v[0];
    v[2] = rotate_left(v[2], 32);
}

static inline void absorb_word(uint64_t v[4], uint64_t word)
{
    v[3] ^= word;
    sip_round(v);
    v[0] ^= word;
}

uint64_t siphash_1_3(uint64_t key_low, uint64_t key_high, const void *data, size_t bytes)
{
    uint64_t v[4] = {key_low ^ UINT64_C(0x736f6d6570736575), key_high ^ UINT64_C(0x646f72616e646f6d),
                     key_low ^ UINT64_C(0x6c7967656e657261), key_high ^ UINT64_C(0x7465646279746573)};
    const uint8_t *at = data, *words_end = at + bytes / 8 * 8;
    for (; at < words_end; at += 8)
        absorb_word(v, le64_get(at));
    uint64_t last = (uint64_t)bytes << 56;
    if (bytes < 8) {
        for (size_t i = 0; i < bytes; i++)
            last |= (uint64_t)at[i] << 8 * i;
    } else if (bytes % 8 != 0) { /* Load the last eight bytes, and drop those that were absorbed already. */
        last |= le64_get(at + bytes % 8 - 8) >> (64 - 8 * (bytes % 8));
    }
    absorb_word(v, last);
    v[2] ^= 0xff;
    sip_round(v);
    sip_round(v);
    sip_round(v);
    return v[0] ^ v[1] ^ v[2] ^ v[3];
}
