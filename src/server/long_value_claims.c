/* SPDX-License-Identifier: Apache-2.0 */
#include "server/long_value_claims.h"

#include <stdatomic.h>
#include <sys/random.h>

#include "base/err.h"

#define CLAIMS_MAX 256u /* more than there are threads */

static _Atomic uint64_t claims[CLAIMS_MAX]; /* first ids; 0: free */

struct long_claim long_claim_begin(void)
{
    uint64_t id = 0;
    while (id == 0 || id > UINT64_MAX - LONG_CLAIM_IDS)
        MC_ASSERT(getrandom(&id, sizeof id, 0) == (ssize_t)sizeof id); /* so short a request never fails once the machine has started */
    for (uint32_t i = 0;; i = (i + 1) % CLAIMS_MAX) {
        uint64_t none = 0;
        if (atomic_compare_exchange_strong(&claims[i], &none, id))
            return (struct long_claim){id, &claims[i]};
    }
}

void long_claim_end(const struct long_claim *claim)
{
    atomic_store(claim->place, 0);
}

bool long_is_claimed(uint64_t id)
{
    for (uint32_t i = 0; i < CLAIMS_MAX; i++) {
        uint64_t first = atomic_load(&claims[i]);
        if (first && id - first < LONG_CLAIM_IDS)
            return true;
    }
    return false;
}
