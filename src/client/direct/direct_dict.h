/* SPDX-License-Identifier: Apache-2.0 */
/** Direct reads of dictionary entries on this machine, bypassing the server. The conditions in direct_read.h apply. */
#ifndef CLIENT_DIRECT_DIRECT_DICT_H
#define CLIENT_DIRECT_DIRECT_DICT_H

#include "client/direct/direct_read.h"
#include "client/structures/dict_request.h"

#define DIRECT_VALUE_BYTES_MAX 4000u /* Longer values span several blocks, and are not read directly. */

struct direct_entry {
    bool found;
    struct wire_value value; /* Points into `bytes`. */
    uint8_t bytes[DIRECT_VALUE_BYTES_MAX];
};

/** Reads a key directly from one part of a dictionary. Returns false if the caller must ask the server instead: for
 *  caches, long values, entries with an expiry time, and any error. */
bool direct_dict_get(const struct mcomp *grid, const struct wire_part *part, const void *key, size_t key_bytes,
                     struct direct_entry *entry);

#endif
