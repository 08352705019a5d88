/* SPDX-License-Identifier: Apache-2.0 */
/** Gets of dictionaries on this machine, without their server: as direct_read.h for plain reads, and under the same conditions. */
#ifndef CLIENT_DIRECT_DIRECT_DICT_H
#define CLIENT_DIRECT_DIRECT_DICT_H

#include "client/direct/direct_read.h"
#include "client/structures/dict_request.h"

#define DICT_LOCAL_BYTES_MAX 4000u /* of a value: longer ones lie in several blocks */

struct local_entry {
    bool found;
    struct wire_value value; /* in `bytes` */
    uint8_t bytes[DICT_LOCAL_BYTES_MAX];
};

/** Get a short value without an end from this part of a dictionary that is no cache. false: ask the server, also about what is wrong. */
bool dict_local_get(const struct mcomp *grid, const struct wire_part *part, const void *key, size_t key_bytes, struct local_entry *entry);

#endif
