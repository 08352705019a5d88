/* SPDX-License-Identifier: Apache-2.0 */
/** Long values that are being stored: their pieces are kept although no entry names them yet. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_CLAIMS_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_CLAIMS_H

#include <stdbool.h>
#include <stdint.h>

#define LONG_CLAIM_IDS 100u

/** A thread has one at a time. */
struct long_claim {
    uint64_t first; /* id of the first value */
    _Atomic uint64_t *place;
};
struct long_claim long_claim_begin(void);
void long_claim_end(const struct long_claim *claim);

/** Returns one of the claim's ids. index is below LONG_CLAIM_IDS. */
uint64_t long_claim_id(const struct long_claim *claim, uint32_t index);

/** Is this id claimed? Once it is not, it never is again. */
bool long_is_claimed(uint64_t id);

#endif
