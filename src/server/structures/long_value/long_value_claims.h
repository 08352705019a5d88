/* SPDX-License-Identifier: Apache-2.0 */
/** Claims on the ids of long values that are being stored. They protect the pieces from garbage collection until an
 *  entry refers to them. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_CLAIMS_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_CLAIMS_H

#include <stdbool.h>
#include <stdint.h>

#define LONG_CLAIM_IDS 100u

/** A claim on LONG_CLAIM_IDS new ids. A thread holds at most one at a time. */
struct long_claim {
    uint64_t first; /* The first id. */
    _Atomic uint64_t *slot;
};
struct long_claim long_claim_acquire(void);
void long_claim_release(const struct long_claim *claim);

/** Returns one of the claim's ids. index is below LONG_CLAIM_IDS. */
uint64_t long_claim_id(const struct long_claim *claim, uint32_t index);

/** Returns true if the id is claimed. Only its lower half counts, so that dict_place_long_id() keeps the claim.
 *  Another value with the same lower half is merely kept a little longer. */
bool long_id_is_claimed(uint64_t id);

#endif
