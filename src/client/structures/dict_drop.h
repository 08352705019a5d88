/* SPDX-License-Identifier: Apache-2.0 */
/** Drops structures and resets limiters, without harming other data under the same name. */
#ifndef CLIENT_STRUCTURES_DICT_DROP_H
#define CLIENT_STRUCTURES_DICT_DROP_H

#include "client/structures/open.h"

/** Removes all entries of limiters, and drops a plain dictionary that holds nothing else. */
MUST_CHECK enum mcomp_status dict_drop_limiter(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error);

#endif
