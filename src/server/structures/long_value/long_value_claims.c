/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/long_value/long_value_claims.h"

#include <stdatomic.h>

#include "base/err.h"
#include "base/random.h"

#define CLAIMS_MAX 256u /* Exceeds the number of threads, so a slot is always free. */

/* Distance between the ids of a claim: the fractional bits of the square root of 2. The upper half of an id selects the
 * hash slots of the value's pieces, and one slot holds only 16 pieces, so the values of one transaction need ids that
 * are far apart. */
#define ID_STRIDE UINT64_C(0x6a09e667f3bcc909)
#define ID_STRIDE_INVERSE UINT64_C(0xef168d52208d9539)
_Static_assert(ID_STRIDE *ID_STRIDE_INVERSE == 1, "modulo 2^64");

static _Atomic uint64_t claims[CLAIMS_MAX]; /* First id of each claim, or 0 for a free slot. */
static _Atomic uint32_t used_slots;         /* Higher slots have never had a claim. */

static bool has_id(uint64_t first, uint64_t id)
{
    return (uint32_t)((id - first) * ID_STRIDE_INVERSE) < LONG_CLAIM_IDS;
}

/** Returns a random number. One system call serves many. */
static uint64_t draw_id(void)
{
    static _Thread_local uint64_t pool[32];
    static _Thread_local uint32_t left;
    if (left == 0) {
        random_fill(pool, sizeof pool);
        left = sizeof pool / sizeof *pool;
    }
    return pool[--left];
}

struct long_claim long_claim_acquire(void)
{
    uint64_t id = 0;
    while (has_id(id, 0))
        id = draw_id();
    for (uint32_t i = 0;; i = (i + 1) % CLAIMS_MAX) {
        uint64_t none = 0;
        uint32_t used = i;
        if (atomic_load(&used_slots) == i)
            atomic_compare_exchange_strong(&used_slots, &used, i + 1);
        if (atomic_compare_exchange_strong(&claims[i], &none, id))
            return (struct long_claim){id, &claims[i]};
    }
}

uint64_t long_claim_id(const struct long_claim *claim, uint32_t index)
{
    return claim->first + index * ID_STRIDE;
}

void long_claim_release(const struct long_claim *claim)
{
    atomic_store(claim->slot, 0);
}

bool long_id_is_claimed(uint64_t id)
{
    for (uint32_t i = 0, used = atomic_load(&used_slots); i < used; i++) {
        uint64_t first = atomic_load(&claims[i]);
        if (first && has_id(first, id))
            return true;
    }
    return false;
}
