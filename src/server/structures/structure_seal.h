/* SPDX-License-Identifier: Apache-2.0 */
/** The check that keeps steps out of a structure at the end of its migration. */
#ifndef SERVER_STRUCTURES_STRUCTURE_SEAL_H
#define SERVER_STRUCTURES_STRUCTURE_SEAL_H

#include "server/structures/dictionary.h"

/** Returns true if a migration has sealed the structure. Every step that stores into a structure locks its header,
 *  checks this, and returns STEP_SEALED. `bytes` are those of the segment. */
static inline bool structure_is_sealed(const struct structure_ref *structure, const uint8_t *bytes)
{
    return __builtin_expect(dict_is_sealed(bytes + structure->offset), 0);
}

#endif
